//! Translates an error's advice, which is written for a sink with a file, into flags.

use mz_sink_runtime::Failure;

/// The errors of a second sink that has the id of the first.
const SHARED_ID: [&str; 5] = [
    "component-changed",
    "configuration-changed",
    "fenced",
    "foreign-state",
    "settings-changed",
];

/// The notes to print below an error.
pub fn notes(matches: &clap::ArgMatches, error: &Failure) -> Vec<String> {
    let has = |flag: &str| matches.ids().any(|id| id == flag);
    match matches.subcommand() {
        // Other errors come after it has written the file.
        Some(("init", _)) if error.code() != "config" => Vec::new(),
        Some((_, inner)) => notes(inner, error),
        // These already name their flags.
        None if error.code() == "arguments" => Vec::new(),
        None => {
            let mut notes = if has("to") {
                notes_for(error.text())
            } else {
                Vec::new()
            };
            // A sink that finds a checkpoint but not its table advises a resnapshot.
            let may_share_id = SHARED_ID.contains(&error.code())
                || (error.is_permanent() && error.text().contains("resnapshot"));
            if (has("to") || has("set")) && may_share_id {
                notes
                    .push("if this is meant to be a second sink, give it its own --sink-id".into());
            }
            if has("sink_id") && error.code() == "checkpoint-unusable" {
                notes.push(
                    "a checkpoint file belongs to one id; add --set checkpoint.store=file:PATH"
                        .into(),
                );
            }
            notes
        }
    }
}

fn is_host_setting(path: &str) -> bool {
    let start = format!("{} = ", path.rsplit('.').next().unwrap_or(path));
    let mut lines = crate::config::EXAMPLE.lines();
    lines.any(|line| line.trim_start_matches("# ").starts_with(&start))
}

fn notes_for(message: &str) -> Vec<String> {
    const SECTIONS: &str = "admin buffer capabilities checkpoint commit component dead_letter grants ledger \
        limits materialize postgres registries retry secrets signing sink source";
    const FLAGS: [(&str, &str); 7] = [
        ("sink_id", "--sink-id"),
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
        notes.push("give that command the same sink and flags".into());
    }
    let words = message.split(|c: char| !c.is_alphanumeric() && c != '_' && c != '.');
    let words: Vec<_> = words.map(|word| word.trim_end_matches('.')).collect();
    let flags = FLAGS.iter().filter(|(setting, _)| words.contains(setting));
    notes.extend(flags.map(|(setting, flag)| format!("on the command line, {setting} is {flag}")));
    let is_setting = |word: &&str| {
        let (section, name) = word.split_once('.').unwrap_or_default();
        SECTIONS.split(' ').any(|it| it == section)
// The names of files and objects can also begin with that of a section.
&& if section == "sink" { !["checkpoint", "toml", "wasm"].contains(&name) } else {
    (section != "materialize" || !name.contains('.')) && is_host_setting(name)
}
            && FLAGS.iter().all(|(setting, _)| setting != word)
    };
    let mut flags = Vec::new();
    for setting in words.into_iter().filter(is_setting) {
        let advised = message.split_once(&format!("{setting} = "));
        let value = advised.and_then(|(_, rest)| rest.split([' ', ',', ';']).next());
        let flag = format!("--set {setting}={}", value.unwrap_or("VALUE"));
        if !flags.contains(&flag) {
            flags.push(flag);
        }
    }
    if message.contains("headers = [") {
        notes.push("to grant a header, pass --set 'grants.http[0].headers=[\"NAME\"]'".into());
    } else if message.contains("[grants]") || message.contains("denied: ") {
        notes.push("to grant a URL with all methods, pass --allow URL".into());
    } else if message.contains("[secrets") {
        notes.push("to add a secret, pass --secret NAME=ENV_VAR".into());
    } else if let Some((before, rest)) = message.split_once(" in [sink")
        && let Some((table, _)) = rest.split_once(']')
    {
        let name = before
            .strip_suffix('`')
            .and_then(|it| it.rsplit('`').next());
        let name = name.unwrap_or("KEY");
        let (name, value) = name.split_once(" = ").unwrap_or((name, "VALUE"));
        notes.push(format!(
            "on the command line, use --set 'sink{table}.{name}={value}'"
        ));
    } else if !flags.is_empty() {
        notes.push(format!("on the command line, use {}", flags.join(" ")));
    } else if message.contains(" = \"") {
        notes.push("to change a setting, pass --set SECTION.KEY=VALUE".into());
    }
    notes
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
            (
                "too large; raise buffer.spill",
                &["--set buffer.spill=VALUE"],
            ),
            (
                "set source.refollow = true to go on",
                &["--set source.refollow=true"],
            ),
            ("add [grants] http = [\"http://h\"]", &["--allow"]),
            ("add [secrets.key]", &["--secret"]),
            ("set `a = \"b\"` in [sink]", &["--set 'sink.a=\"b\"'"]),
            ("cannot read sink.wasm", &[]),
            ("materialize.public.name and source.items differ", &[]),
            (
                "set another `name` in [sink.tables.\"t\"]",
                &["--set 'sink.tables.\"t\".name=VALUE'"],
            ),
            (
                "run `mz-wasm-sink resnapshot`, or set on_x = \"y\"",
                &["same sink", "--set"],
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
