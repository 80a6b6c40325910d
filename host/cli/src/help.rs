//! Groups the commands in `--help`, which clap lists under a single heading.

use clap::Command;

const GROUPS: [(&str, &[&str]); 6] = [
    ("Basic", &["demo", "init", "check", "run"]),
    ("Monitoring", &["sinks", "status", "logs", "verify", "tail"]),
    (
        "Operating",
        &[
            "pause",
            "resume",
            "restart",
            "resnapshot",
            "dlq",
            "checkpoint",
            "retire",
        ],
    ),
    (
        "Multi-tenant",
        &["serve", "plan", "apply", "deploy", "remove"],
    ),
    (
        "Development",
        &["new", "build", "test", "dev", "record", "inspect"],
    ),
    // Also takes every command that is not listed.
    ("Other", &[]),
];

/// Replaces the list of commands with one list for each group.
pub fn grouped(command: Command) -> Command {
    let styles = command.get_styles();
    let (header, literal) = (styles.get_header(), styles.get_literal());
    let visible = || command.get_subcommands().filter(|it| !it.is_hide_set());
    let width = visible().map(|it| it.get_name().len()).max().unwrap_or(0);
    let is_listed = |it: &Command| {
        GROUPS
            .iter()
            .any(|(_, names)| names.contains(&it.get_name()))
    };
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (title, names) in GROUPS {
        template += &format!("\n{header}{title} Commands:{header:#}\n");
        let listed = names
            .iter()
            .filter_map(|name| command.find_subcommand(name));
        let others = visible().filter(|it| names.is_empty() && !is_listed(it));
        for member in listed.chain(others) {
            let about = member
                .get_about()
                .map(ToString::to_string)
                .unwrap_or_default();
            let summary = about.split(". ").next().unwrap_or_default();
            template += &format!(
                "  {literal}{:width$}{literal:#}  {summary}\n",
                member.get_name()
            );
        }
    }
    template += &format!("\n{header}Options:{header:#}\n{{options}}");
    command.help_template(template)
}
