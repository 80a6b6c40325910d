//! `mz-wasm-sink completions` and `man`: what a shell can know of this program.

use clap::Command;
use clap_complete::Shell;
use mz_sink_runtime::Failure;

use crate::output;

/// Prints the script that completes arguments.
///
/// # Errors
/// When standard output cannot be written.
pub fn completions(shell: Shell, mut command: Command) -> Result<(), Failure> {
    let mut script = Vec::new();
    let name = command.get_name().to_owned();
    clap_complete::generate(shell, &mut command, name, &mut script);
    output::print(&String::from_utf8_lossy(&script))
}

/// Prints the manual page: the program, and then each command with its arguments.
///
/// # Errors
/// When standard output cannot be written.
pub fn manual(mut command: Command) -> Result<(), Failure> {
    command.build();
    let failed = |error: std::io::Error| Failure::failed("output", error.to_string());
    let mut page = Vec::new();
    clap_mangen::Man::new(command.clone())
        .render(&mut page)
        .map_err(failed)?;
    for command in command
        .get_subcommands()
        .filter(|command| !command.is_hide_set())
    {
        let man = clap_mangen::Man::new(command.clone());
        let title = format!(".SH {}\n", command.get_name().to_uppercase());
        page.extend_from_slice(title.as_bytes());
        man.render_description_section(&mut page).map_err(failed)?;
        man.render_synopsis_section(&mut page).map_err(failed)?;
        man.render_options_section(&mut page).map_err(failed)?;
    }
    output::print(&String::from_utf8_lossy(&page))
}
