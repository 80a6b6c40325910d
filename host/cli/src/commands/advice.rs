//! Words an error's remedy for the arguments that the program was started with.

use clap::ArgMatches;
use clap::parser::ValueSource;
use mz_sink_message::redact::HIDDEN;
use mz_sink_message::{Audience, Form, Part, shell_word};
use mz_sink_runtime::{Builtin, Failure};

use super::hidden_values::{Disclosure, VALUE, placeholder, without_secrets};

/// The errors of a second sink that has the id of the first.
const SHARED_ID: [&str; 5] = [
    "component-changed",
    "configuration-changed",
    "fenced",
    "foreign-state",
    "settings-changed",
];

/// The commands whose arguments select a sink as those of advised commands do.
const SELECTING: [&str; 11] = [
    "check",
    "checkpoint",
    "dlq",
    "explain",
    "inspect",
    "resend",
    "resnapshot",
    "retire",
    "run",
    "status",
    "verify",
];

const FILES: [&str; 3] = ["config", "config_dir", "sink"];
const ENDPOINTS: [&str; 5] = ["from", "query", "name", "to", "key"];
const OVERRIDES: [&str; 5] = ["set", "secret", "allow", "sink_id", "other_rows"];

/// The command that is running, and its arguments.
pub struct Invocation<'a> {
    command: &'a str,
    matches: &'a ArgMatches,
}

impl<'a> Invocation<'a> {
    pub fn new(mut matches: &'a ArgMatches) -> Self {
        let command = matches.subcommand_name().unwrap_or_default();
        while let Some((_, inner)) = matches.subcommand() {
            matches = inner;
        }
        Self { command, matches }
    }

    fn has(&self, id: &str) -> bool {
        self.matches.ids().any(|known| known == id)
            && self.matches.value_source(id) == Some(ValueSource::CommandLine)
    }

    fn values(&self, id: &str) -> Vec<String> {
        let raw = self.has(id).then(|| self.matches.get_raw(id)).flatten();
        Vec::from_iter(
            raw.into_iter()
                .flatten()
                .map(|value| value.to_string_lossy().into_owned()),
        )
    }

    fn options(&self, ids: &[&str], disclosure: Disclosure) -> String {
        let mut options = String::new();
        for id in ids {
            for value in self.values(id) {
                let value = without_secrets(id, value, disclosure);
                // As a word of its own, such a value would be taken for an option.
                let separator = if value.starts_with('-') { '=' } else { ' ' };
                options += &format!(
                    " --{}{separator}{}",
                    id.replace('_', "-"),
                    shell_word(&value)
                );
            }
        }
        options
    }

    /// Refuses an advised command that was pasted with its placeholders.
    ///
    /// # Errors
    /// Returns an error that names the option.
    pub fn refuse_placeholders(&self) -> Result<(), Failure> {
        for id in ["to", "query", "set", "secret", "allow"] {
            if let Some(found) = self
                .values(id)
                .iter()
                .find_map(|value| placeholder(id, value))
            {
                let problem = format!("--{id} still has the placeholder {found}");
                return Err(
                    Failure::usage("arguments", problem).advise("replace it with the real value")
                );
            }
        }
        Ok(())
    }

    /// The reader of the final error and of reports.
    pub fn audience(&self) -> Audience {
        let positional = [self.values("component"), self.values("first")].concat();
        if positional.iter().any(|name| Builtin::named(name).is_some()) {
            self.audience_with(Disclosure::BuiltinSettings)
        } else {
            self.audience_with(Disclosure::HostSettings)
        }
    }

    /// The reader of the log, which is often collected and kept.
    pub fn log_audience(&self) -> Audience {
        self.audience_with(Disclosure::NoText)
    }

    fn audience_with(&self, disclosure: Disclosure) -> Audience {
        let options = |ids: &[&str]| self.options(ids, disclosure);
        let has_endpoints = self.has("to");
        let mut audience = Audience {
            form: if has_endpoints {
                Form::Flags
            } else {
                Form::File
            },
            // `status` starts no sink, so its errors must not advise starting one again.
            restarts: self.command == "status",
            ..Audience::default()
        };
        if !SELECTING.contains(&self.command) {
            return audience;
        }
        // The first argument of `dlq replay` may be an id.
        let mut first = self.values("first");
        first.retain(|value| !value.chars().all(|c| c.is_ascii_hexdigit()));
        let mut positional = self.values("component").into_iter().chain(first);
        let component = positional
            .next()
            .map(|name| format!(" {}", shell_word(&name)));
        let component = component.unwrap_or_default();
        audience.sink = component.clone() + &options(&FILES);
        if has_endpoints {
            audience.sink += &options(&ENDPOINTS);
        } else if self.has("config") {
            audience.running = options(&["config"]);
        } else {
            let named = self.values("sink").pop();
            audience.running = named.map_or(component, |name| format!(" {}", shell_word(&name)));
        }
        audience.sink += &options(&OVERRIDES);
        if self.has("typed_values") {
            audience.sink += " --typed-values";
        }
        audience
    }

    /// The notes to print below an error.
    pub fn notes(&self, error: &Failure) -> Vec<String> {
        // Errors of arguments name their flags, and `init` has written its file before most others.
        if error.code() == "arguments" || (self.command == "init" && error.code() != "config") {
            return Vec::new();
        }
        let audience = error.audience();
        let mut notes = Vec::new();
        let message = error.message();
        let commands = message
            .parts()
            .filter(|part| matches!(part, Part::Command { .. }));
        for part in message.remedy().iter().chain(commands) {
            let note = match part {
                Part::Setting { name, value, .. }
                    if audience.form == Form::Flags
                        && (value.is_some() || audience.alias(name).is_none()) =>
                {
                    note_for(name, value.as_deref())
                }
                Part::Command { name, .. } => {
                    if !audience.command_line(name, "").contains(HIDDEN) {
                        continue;
                    }
                    format!("replace {HIDDEN} by what you passed here")
                }
                _ => continue,
            };
            if !notes.contains(&note) {
                notes.push(note);
            }
        }
        // A sink that finds a checkpoint but not its table advises a resnapshot as the first step.
        let advises_snapshot = matches!(
            error.message().remedy(),
            [Part::Text(verb), Part::Command { name: "resnapshot", .. }, ..]
                if !verb.trim().contains(' ')
        );
        let may_share_id =
            SHARED_ID.contains(&error.code()) || (error.is_permanent() && advises_snapshot);
        if (self.has("to") || self.has("set")) && may_share_id {
            notes.push("if this is meant to be a second sink, give it its own --sink-id".into());
        }
        if self.has("sink_id") && error.code() == "checkpoint-unusable" {
            notes.push(
                "a checkpoint file belongs to one id; add --set checkpoint.store=file:PATH".into(),
            );
        }
        notes
    }
}

/// How to change a setting with flags. `value` is TOML.
fn note_for(name: &str, value: Option<&str>) -> String {
    let set = |name: &str, value: &str| format!("--set {}", shell_word(&format!("{name}={value}")));
    let path: Vec<_> = name.split('.').collect();
    let flag = match (path.as_slice(), value) {
        (["postgres", _, "password_secret"], _) => {
            return "with --from, put the password in --to or in PGPASSWORD".into();
        }
        (["capabilities", "redis", _, "password_secret"], _) => {
            return "with --from, put the password in --to or in REDISCLI_AUTH".into();
        }
        (["secrets", secret, "env"], _) => {
            format!("--secret {}", shell_word(&format!("{secret}=ENV_VAR")))
        }
        (["grants", "http"], value) => {
            let entry = value.and_then(|value| value.strip_prefix('[')?.strip_suffix(']'));
            let entry = entry.unwrap_or("URL");
            // `{ url = "URL", KEY = VALUES }` changes the grant of `--to`, which is the first.
            let change = entry
                .strip_suffix(" }")
                .and_then(|entry| entry.split_once("\", "));
            match change.and_then(|(_, change)| change.split_once(" = ")) {
                Some((key, values)) => set(&format!("grants.http[0].{key}"), values),
                None => format!("--allow {}", shell_word(entry.trim_matches('"'))),
            }
        }
        (_, value) => set(name, value.unwrap_or(VALUE)),
    };
    format!("on the command line, use {flag}")
}

#[cfg(test)]
#[cfg(not(server_only))]
mod shell_tests;

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use mz_sink_message::Message;

    use super::*;

    fn advice(arguments: &str, remedy: &str) -> (String, Vec<String>) {
        let words = ["mz-wasm-sink"].into_iter().chain(arguments.split(' '));
        let matches = crate::Arguments::command().get_matches_from(words);
        let invocation = Invocation::new(&matches);
        let message = Message::new("it failed").advise_as_guest(remedy);
        let error = Failure::failed("code", message).for_audience(&invocation.audience());
        (error.text().into(), invocation.notes(&error))
    }

    #[test]
    fn an_advised_command_selects_the_same_sink_without_its_secrets() {
        for (arguments, selector) in [
            ("run --once", ""),
            ("run a.wasm -c b.toml", " a.wasm --config b.toml"),
            ("dlq list --sink a/s", " --sink a/s"),
            ("checkpoint import --from saved a.toml", " a.toml"),
            (
                "run redis --from t --to redis://h --key a,b --set sink.a=[1] --typed-values",
                " redis --from t --to redis://h --key a,b --set 'sink.a=[1]' --typed-values",
            ),
            (
                "run postgres --from t --to postgres://u:hunter2@h/d",
                " postgres --from t --to postgres://u:HIDDEN@h/d",
            ),
            (
                "run webhook --from t --to https://h/?k=hunter2 --set sink.headers.x-key=hunter2",
                " webhook --from t --to HIDDEN --set sink.headers.x-key=HIDDEN",
            ),
        ] {
            let (text, notes) = advice(arguments, "run `mz-wasm-sink resnapshot`");
            let expected = format!("it failed; run `mz-wasm-sink resnapshot{selector}`");
            assert_eq!(text, expected);
            assert_eq!(notes.len(), usize::from(selector.contains(HIDDEN)));
        }
    }

    #[test]
    fn a_rejected_row_is_no_sign_of_a_second_sink() {
        let words = "mz-wasm-sink run postgres --from t --to postgres://h".split(' ');
        let matches = crate::Arguments::command().get_matches_from(words);
        for (problem, verb, notes) in [
            ("the table t does not exist", "run", 1),
            ("a row was rejected", "Correct the row and run", 0),
        ] {
            let message =
                Message::new(problem).advise_as_guest(&format!("{verb} `mz-wasm-sink resnapshot`"));
            let error = Failure::needs_operator("sink-permanent", message);
            assert_eq!(Invocation::new(&matches).notes(&error).len(), notes);
        }
    }

    #[test]
    fn an_advised_setting_becomes_a_flag() {
        for (remedy, expected) in [
            ("start the sink again", &[][..]),
            ("set source.key", &[]),
            ("set postgres.main.password_secret", &["PGPASSWORD"]),
            ("raise buffer.spill", &["--set buffer.spill=VALUE"]),
            (
                "set sink.statuses = { 422 = \"retry\" }",
                &["--set 'sink.statuses={ 422 = \"retry\" }'"],
            ),
            (
                "add `http = [\"http://h\"]` in [grants]",
                &["--allow http://h"],
            ),
            (
                "change `http = [{ url = \"http://h\", headers = [\"a\", \"b\"] }]` in [grants]",
                &["--set 'grants.http[0].headers=[\"a\", \"b\"]'"],
            ),
            (
                "set `env = \"...\"` in [secrets.k], and secrets.k.hosts = [\"http://h\"]",
                &[
                    "--secret k=ENV_VAR",
                    "--set 'secrets.k.hosts=[\"http://h\"]'",
                ],
            ),
            (
                "set another `name` in [sink.tables.\"t\"]",
                &["--set 'sink.tables.\"t\".name=VALUE'"],
            ),
        ] {
            let flags = "run webhook --from t --to http://h";
            let (_, notes) = advice(flags, remedy);
            assert_eq!(notes.len(), expected.len(), "{remedy}: {notes:?}");
            for (note, expected) in notes.iter().zip(expected) {
                assert!(note.ends_with(expected), "{remedy}: {note}");
            }
        }
    }
}
