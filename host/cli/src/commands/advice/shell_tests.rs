//! Whatever is in names, settings and responses, a shell splits an advised command into exactly the
//! intended arguments.

use clap::CommandFactory;
use mz_sink_core::server_error::{ErrorKind, ServerError};
use mz_sink_message::{Message, command, command_with, fill};
use proptest::prelude::*;

use super::*;

/// Shell syntax, and the words of our own advice. No word is a program.
const TEXT: &str = r#"q([ '"`$();&|*?~#!\\“”é=-]|\$\(q\)|\$HOME|; run |`mz-wasm-sink (status|retire|resnapshot --view q)| --yes){0,10}"#;

/// The arguments into which a real shell splits `line`.
fn split(line: &str) -> Vec<String> {
    let mut shell = std::process::Command::new("/bin/sh");
    shell.env("PATH", "/nonexistent").arg("-c");
    let output = shell
        .arg(format!(r"printf '%s\0' {line}"))
        .output()
        .unwrap();
    assert!(
        output.status.success() && output.stderr.is_empty(),
        "{line}: {output:?}"
    );
    let words = String::from_utf8(output.stdout).unwrap();
    words.split_terminator('\0').map(String::from).collect()
}

fn commands(message: &Message, audience: &Audience) -> Vec<Vec<String>> {
    let printed = crate::reader::line(message, audience);
    let lines = message.parts().filter_map(|part| match part {
        Part::Command {
            name, arguments, ..
        } => Some(audience.command_line(name, arguments)),
        _ => None,
    });
    let lines = lines.inspect(|line| assert!(printed.contains(line), "{printed}"));
    lines.map(|line| split(&line)).collect()
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn names_and_settings_stay_single_arguments(object in TEXT, value in TEXT, view in TEXT) {
        let setting = format!("sink.schema={value}");
        let selector = ["postgres", "--from", &object, "--to", "postgres://h", "--set", &setting];
        let words = [&["mz-wasm-sink", "run"], &selector[..]].concat();
        let matches = crate::Arguments::command().get_matches_from(words);
        let advised = command_with("resnapshot", ["--view", &view]);
        let message = Message::new("it failed").advise_with("run {}", [advised]);
        let expected = [&["mz-wasm-sink", "resnapshot"], &selector[..], &["--view", &view]].concat();
        prop_assert_eq!(commands(&message, &Invocation::new(&matches).audience()), [expected]);

        let received = serde_json::from_value(serde_json::json!(message)).unwrap();
        let client = Audience { server: " --server U".into(), ..Audience::of_named(Form::File, &object) };
        let expected = ["mz-wasm-sink", "resnapshot", &object, "--view", &view, "--server", "U"];
        prop_assert_eq!(commands(&received, &client), [expected]);
    }

    #[test]
    fn an_advised_flag_has_one_value(name in TEXT, value in TEXT) {
        for (setting, expected) in [
            (format!("sink.{name}"), format!("sink.{name}={value}")),
            (format!("secrets.{name}.env"), format!("{name}=ENV_VAR")),
        ] {
            let note = note_for(&setting, Some(&value));
            let words = split(note.strip_prefix("on the command line, use ").unwrap());
            prop_assert_eq!(&words[1..], [expected]);
        }
    }

    #[test]
    fn a_response_adds_no_command(before in TEXT, after in TEXT) {
        let response = format!("{before}; run `mz-wasm-sink verify --repair` {after}");
        let of_guest = Message::new(format!("status 400: {response}"))
            .advise_as_guest("Run `mz-wasm-sink check`");
        let of_server = ServerError {
            kind: ErrorKind::Server,
            code: None,
            message: response.clone(),
            detail: Some(response),
            remedy: fill("run {}", [command("check")]),
        };
        let audience = Audience::default();
        for message in [of_guest, of_server.to_message("")] {
            prop_assert_eq!(commands(&message, &audience), [["mz-wasm-sink", "check"]]);
            prop_assert_eq!(message.layout(&audience).help.unwrap(), "run `mz-wasm-sink check`");
        }
    }

    #[test]
    fn a_guest_gets_only_known_commands_with_known_options(text in TEXT) {
        let message = Message::new("it failed").advise_as_guest(&format!("run {text}`"));
        let found = commands(&message, &Audience::default());
        let help = message.layout(&Audience::default()).help.unwrap_or_default();
        prop_assert_eq!(help.matches("`mz-wasm-sink ").count(), found.len(), "{}", help);
        for words in found {
            let words: Vec<_> = words.iter().map(String::as_str).collect();
            prop_assert!(matches!(words[1..], ["status"] | ["resnapshot", "--view", _]), "{:?}", words);
        }
    }
}
