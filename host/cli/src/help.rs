//! Groups the commands in `--help`, which clap lists under a single heading.

use clap::Command;
use clap::error::{ContextKind, ErrorKind};

const GROUPS: [(&str, &[&str]); 6] = [
    ("Basic", &["demo", "init", "check", "run"]),
    (
        "Monitoring",
        &["sinks", "status", "logs", "explain", "verify", "tail"],
    ),
    (
        "Operating",
        &[
            "pause",
            "resume",
            "restart",
            "resend",
            "resnapshot",
            "dlq",
            "checkpoint",
            "retire",
        ],
    ),
    (
        "Multi-tenant",
        &["serve", "plan", "apply", "deploy", "rollback", "remove"],
    ),
    (
        "Development",
        &[
            "new", "build", "test", "dev", "emulate", "record", "inspect",
        ],
    ),
    // Also takes every command that is not listed.
    ("Other", &[]),
];

/// The end of the help of `run` and `init`.
pub const EXAMPLES: &str = "\
Examples of arguments:
  Any component:
    sink.wasm --from items --key id --to http://127.0.0.1:7070/stores/items
  Another table or schema:
    postgres --from orders --to URL --set sink.tables.orders.name=o2 --set sink.schema=reporting
  A bearer token from the variable API_TOKEN:
    webhook --from orders --to URL --secret token=API_TOKEN --set 'sink.headers.authorization=Bearer {{secret:token}}'
  Some columns only:
    postgres --query 'SELECT id, total FROM orders' --name orders --key id --to URL
  Several views:
    postgres --from orders --from lines --key orders=id --key lines=order_id,line --to URL";

/// Names the full program if `mz-wasm-sink-server` lacks the requested command.
pub fn explained(error: clap::Error) -> clap::Error {
    let name = error
        .get(ContextKind::InvalidSubcommand)
        .map(ToString::to_string);
    let is_first = |name: &String| {
        std::env::args_os()
            .nth(1)
            .is_some_and(|first| first == **name)
    };
    let is_known = |name: &String| GROUPS.iter().any(|(_, names)| names.contains(&&**name));
    match name.filter(|name| {
        error.kind() == ErrorKind::InvalidSubcommand && is_first(name) && is_known(name)
    }) {
        Some(name) => clap::Error::raw(
            error.kind(),
            format!(
                "mz-wasm-sink-server does not include `{name}`\n  help: run `mz-wasm-sink {name}`\n"
            ),
        ),
        None => error,
    }
}

/// Replaces the list of commands with one list for each group.
pub fn grouped(command: Command) -> Command {
    let styles = command.get_styles();
    let header = styles.get_header();
    let literal = styles.get_literal();
    let visible = || {
        command
            .get_subcommands()
            .filter(|subcommand| !subcommand.is_hide_set())
    };
    let width = visible()
        .map(|subcommand| subcommand.get_name().len())
        .max()
        .unwrap_or(0);
    let is_listed = |subcommand: &Command| {
        GROUPS
            .iter()
            .any(|(_, names)| names.contains(&subcommand.get_name()))
    };
    let mut template = String::from("{about}\n\n{usage-heading} {usage}\n");
    for (title, names) in GROUPS {
        template += &format!("\n{header}{title} Commands:{header:#}\n");
        let listed = names
            .iter()
            .filter_map(|name| command.find_subcommand(name));
        let others = visible().filter(|subcommand| names.is_empty() && !is_listed(subcommand));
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
