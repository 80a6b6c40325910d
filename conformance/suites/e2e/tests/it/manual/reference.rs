//! Generates the command reference from the help of every command.

use super::{HELP_TEXTS, PROGRAM, assert_generated};

/// The options that the manual prints only once. Each group has a heading, the command whose help
/// supplies the text, and the names of its options.
const SHARED_OPTIONS: [(&str, &str, &str); 6] = [
    (
        "Sink options",
        "check",
        "[SINK] --config --config-dir --sink",
    ),
    (
        "Setting options",
        "check",
        "--set --secret --allow --sink-id --typed-values --other-rows",
    ),
    (
        "Source and target options",
        "check",
        "--from --query --name --to --key",
    ),
    (
        "Server options",
        "sinks",
        "--url --token-env --ca-file --socket",
    ),
    (
        "Dead letter options",
        "dlq list",
        "--file --sink-id --partition",
    ),
    (
        "Materialize options",
        "tail",
        "--url --config --password-env --cluster",
    ),
];

/// The indentation of a description that `--help` prints below its option.
const DESCRIPTION_INDENT: &str = "          ";

/// The non-empty lines of a help text, with each option and its description joined into one entry.
fn entries(help: &str) -> Vec<String> {
    let mut entries: Vec<String> = Vec::new();
    for line in help.lines().filter(|line| !line.is_empty()) {
        match entries.last_mut() {
            Some(entry) if line.starts_with(DESCRIPTION_INDENT) => {
                entry.push('\n');
                entry.push_str(line);
            }
            _ => entries.push(line.to_owned()),
        }
    }
    entries
}

/// Whether an entry describes the argument or long option `name`.
fn describes(entry: &str, name: &str) -> bool {
    entry.split_whitespace().find(|word| !word.ends_with(',')) == Some(name)
}

/// The names and entries of the options that `names` lists, from the help of a subcommand.
fn options<'a>(subcommand: &str, names: &'a str) -> Vec<(&'a str, String)> {
    let entries = entries(&HELP_TEXTS[&format!("{PROGRAM} {subcommand}")]);
    names
        .split(' ')
        .map(|name| {
            let entry = entries.iter().find(|entry| describes(entry, name));
            (name, entry.unwrap().clone())
        })
        .collect()
}

/// Joins entries into a fenced block, without the headings that have no entries left.
fn help_block(entries: &[String]) -> String {
    let sections: Vec<_> = entries
        .chunk_by(|_, next| next.starts_with(' '))
        .map(|section| section.join("\n"))
        .filter(|section| !["Arguments:", "Options:"].contains(&section.as_str()))
        .collect();
    format!("```text\n{}\n```", sections.join("\n\n"))
}

/// Removes the lists of subcommands, which repeat their descriptions, and returns them as links.
fn take_subcommands(command: &str, entries: &mut Vec<String>) -> Vec<String> {
    let mut lists = Vec::new();
    while let Some(start) = entries
        .iter()
        .position(|entry| entry.ends_with("Commands:"))
    {
        let heading = entries.remove(start);
        let count = entries[start..]
            .iter()
            .take_while(|line| line.starts_with(' '));
        let listed: Vec<_> = entries.drain(start..start + count.count()).collect();
        let names = listed
            .iter()
            .filter_map(|line| line.split_whitespace().next());
        let links: Vec<_> = names
            .filter(|name| *name != "help")
            .map(|name| format!("[`{name}`](#{}-{name})", command.replace(' ', "-")))
            .collect();
        lists.push(format!("\n\n{heading} {}", links.join(", ")));
    }
    lists
}

/// A command's help, in which links replace the shared options. An option counts as shared only if
/// its description is the same, because a name such as `--url` has several meanings.
fn command_section(command: &str, help: &str) -> String {
    let mut own = entries(help);
    own.retain(|entry| !describes(entry, "--help"));
    let subcommands = take_subcommands(command, &mut own);
    let mut links = Vec::new();
    for (heading, subcommand, names) in SHARED_OPTIONS {
        let group = options(subcommand, names);
        let mut taken = Vec::new();
        for (name, shared) in &group {
            let position = own
                .iter()
                .position(|entry| entry.split_whitespace().eq(shared.split_whitespace()));
            if let Some(position) = position {
                own.remove(position);
                taken.push(format!("`{name}`"));
            }
        }
        if taken.is_empty() {
            continue;
        }
        let anchor = heading.to_lowercase().replace(' ', "-");
        let link = format!("[{heading}](#{anchor})");
        links.push(if taken.len() == group.len() {
            link
        } else {
            format!("{link} (only {})", taken.join(", "))
        });
    }
    let mut section = format!("## {command}\n\n{}", help_block(&own));
    section.extend(subcommands);
    if links.is_empty() {
        section
    } else {
        format!("{section}\n\nAlso takes: {}.", links.join("; "))
    }
}

#[test]
fn reference_of_commands_is_current() {
    let mut sections: Vec<_> = HELP_TEXTS
        .iter()
        .map(|(command, help)| command_section(command, help))
        .collect();
    for (heading, subcommand, names) in SHARED_OPTIONS {
        let entries: Vec<_> = options(subcommand, names)
            .into_iter()
            .map(|(_, entry)| entry)
            .collect();
        sections.push(format!("## {heading}\n\n{}", help_block(&entries)));
    }
    assert_generated("host/docs/commands.md", "help", &sections.join("\n\n"));
}
