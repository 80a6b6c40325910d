//! `--from` and `--to`: a built-in sink without a configuration file.

use std::path::Path;

use mz_sink_runtime::scaffold::{Scaffold, SourceObject};
use mz_sink_runtime::{Builtin, Failure};
use mz_sink_supervisor::locate::LocatedSink;

use crate::commands::runtime::block_on_thread;
use crate::config::ComponentPlace;

/// Stands for the configuration file in messages.
const ORIGIN: &str = "(command line)";

/// Explains how to follow an error's advice, which is written for a sink with a file, under `--from`.
pub fn notes(matches: &clap::ArgMatches, error: &Failure) -> Vec<String> {
    match matches.subcommand() {
        Some(("init", _)) => Vec::new(),
        Some((_, inner)) => notes(inner, error),
        None if matches.ids().any(|id| id == "to") => notes_for(error.text()),
        None => Vec::new(),
    }
}

fn notes_for(message: &str) -> Vec<String> {
    const SECTIONS: &str =
        "buffer checkpoint commit dead_letter grants ledger limits retry sink source";
    const FLAGS: [(&str, &str); 6] = [
        ("source.query", "--query"),
        ("source.object", "--from"),
        ("source.key", "--key"),
        ("materialize.url", "MATERIALIZE_URL"),
        ("postgres.main.url", "--to"),
        ("capabilities.redis.main.url", "--to"),
    ];
    if message.contains("password_secret") {
        let variable = if message.contains("postgres.") {
            "PGPASSWORD"
        } else {
            "REDISCLI_AUTH"
        };
        return vec![format!(
            "with --from, put the password in --to or in {variable}"
        )];
    }
    let mut notes = Vec::new();
    let mentions = |command| {
        ["`", "`mz-wasm-sink "]
            .iter()
            .any(|it| message.contains(&format!("{it}{command}")))
    };
    if ["check", "dlq", "resnapshot", "retire", "status", "verify"]
        .into_iter()
        .any(mentions)
    {
        notes.push(
            "give that command the same sink, --key and --to, and --from or --query and --name"
                .into(),
        );
    }
    let words = message.split(|c: char| !c.is_alphanumeric() && c != '_' && c != '.');
    let words: Vec<_> = words.map(|word| word.trim_end_matches('.')).collect();
    let flags = FLAGS.iter().filter(|(setting, _)| words.contains(setting));
    notes.extend(flags.map(|(setting, flag)| format!("on the command line, {setting} is {flag}")));
    let needs_file = |word: &&str| {
        let section = word.split_once('.').unwrap_or_default().0;
        SECTIONS.split(' ').any(|it| it == section)
            && FLAGS.iter().all(|(setting, _)| setting != word)
    };
    if message.contains(" = \"") || words.iter().any(needs_file) {
        notes.push(
            "to change a setting, give the same arguments to `init` and edit its file".into(),
        );
    }
    notes
}

/// The source and the target.
#[derive(Default, clap::Args)]
pub struct Endpoints {
    /// Use no configuration file: read this object from MATERIALIZE_URL with a built-in sink.
    #[arg(
        long,
        value_name = "OBJECT",
        group = "origin",
        requires = "to",
        conflicts_with = "config"
    )]
    from: Option<String>,
    /// Read this SELECT instead of `--from`.
    #[arg(
        long,
        value_name = "SQL",
        group = "origin",
        requires_all = ["to", "name"],
        conflicts_with = "config"
    )]
    query: Option<String>,
    /// The name of `--query` in the target. It also identifies the sink.
    #[arg(long, requires = "query", conflicts_with_all = ["from", "config"])]
    name: Option<String>,
    /// The target of `--from`: a URL, or a turbopuffer region.
    #[arg(
        long,
        value_name = "URL",
        requires = "origin",
        conflicts_with = "config"
    )]
    to: Option<String>,
    /// The key columns of `--from`, separated by commas. Default: the key that Materialize has
    /// proved unique.
    #[arg(
        long,
        value_name = "COLUMNS",
        value_delimiter = ',',
        requires = "origin",
        conflicts_with = "config"
    )]
    key: Vec<String>,
}

impl Endpoints {
    /// Whether they are given.
    pub fn is_given(&self) -> bool {
        self.to.is_some()
    }

    /// Derives the sink if they are given.
    ///
    /// # Errors
    /// Returns an error if the component is not built in, or an endpoint cannot be used.
    pub fn derive(
        &self,
        component: Option<&ComponentPlace>,
    ) -> Result<Option<(LocatedSink, Scaffold)>, Failure> {
        let Some(to) = &self.to else {
            return Ok(None);
        };
        let builtin = component.and_then(|it| Builtin::named(&it.to_string()));
        let (component, builtin) = component.zip(builtin).ok_or_else(|| {
            let text = format!(
                "--from needs a built-in sink; use one of {}, or --config for another",
                Builtin::names()
            );
            Failure::usage("arguments", text)
        })?;
        let source = match self.query.as_ref().zip(self.name.as_ref()) {
            Some((sql, name)) => block_on_thread(SourceObject::look_up_query(sql, name))?,
            None => block_on_thread(SourceObject::look_up(
                self.from.as_deref().unwrap_or_default(),
            ))?,
        };
        let scaffold = Scaffold::new(builtin, &source, &self.key, to)?;
        if let Some(reason) = scaffold.preset.needs_file {
            return Err(Failure::usage("arguments", reason));
        }
        let text = scaffold.toml();
        let config = scaffold.parse(&text, Path::new(ORIGIN))?;
        Ok(Some((
            LocatedSink::derived(component.clone(), config, text),
            scaffold,
        )))
    }
}

/// What was derived, one line each.
pub fn summary(scaffold: &Scaffold) -> [String; 4] {
    [
        format!("sink id  {}", scaffold.sink_id),
        format!("source   {}", scaffold.object),
        format!("key      {}", scaffold.key.join(", ")),
        format!("grant    {}", scaffold.preset.grant),
    ]
}

#[cfg(test)]
mod tests {
    use super::notes_for;

    #[test]
    fn a_note_appears_only_where_it_helps() {
        for (message, expected) in [
            ("Materialize is unreachable; start the sink again", &[][..]),
            ("--to is not a URL; percent-encode the password", &[]),
            (
                "login failed; set postgres.main.password_secret",
                &["PGPASSWORD"],
            ),
            (
                "Redis refused the login; set password_secret",
                &["REDISCLI_AUTH"],
            ),
            ("no key; set source.key", &["--key"]),
            ("unreachable; check postgres.main.url", &["--to"]),
            ("see `mz-wasm-sink example-config`", &[]),
            ("too large; raise buffer.spill", &["`init`"]),
            (
                "run `mz-wasm-sink resnapshot`, or set on_x = \"y\"",
                &["same sink", "`init`"],
            ),
        ] {
            let notes = notes_for(message);
            assert_eq!(notes.len(), expected.len(), "{message}: {notes:?}");
            for (note, expected) in notes.iter().zip(expected) {
                assert!(note.contains(expected), "{message}: {note}");
            }
        }
    }
}
