#![allow(clippy::disallowed_methods)]

use proptest::prelude::*;

use super::*;

fn lines(message: &Message, audience: &Audience) -> String {
    let layout = message.layout(audience);
    let help = layout.help.map(|help| format!("help: {help}"));
    let lines = [layout.summary].into_iter().chain(layout.details);
    Vec::from_iter(lines.chain(help)).join("\n")
}

#[test]
fn text_is_split_into_summary_detail_and_help() {
    for (text, expected) in [
        ("no such sink", "no such sink"),
        (
            "a.toml:3: key: must be a list",
            "a.toml:3: key: must be a list",
        ),
        (
            "the disk is full; free some space",
            "the disk is full\nhelp: free some space",
        ),
        (
            "the required history is no longer available: could not find a valid timestamp for \
             the query; Constraints: lower: (Storage inputs: [u1]). Run `resnapshot`. It is safe",
            "the required history is no longer available\ncould not find a valid timestamp for the \
             query; Constraints: lower: (Storage inputs: [u1])\nhelp: run `resnapshot`. It is safe",
        ),
        (
            "it was deleted. If the sink is needed, start it again",
            "it was deleted\nhelp: if the sink is needed, start it again",
        ),
        (
            "column \"a; set b\" (x. Run y) is é",
            "column \"a; set b\" (x. Run y) is é",
        ),
        (
            "invalid password; hint: Check it",
            "invalid password\nhelp: check it",
        ),
        (
            "no schema; run CREATE SCHEMA s; GRANT x",
            "no schema\nhelp: run CREATE SCHEMA s; GRANT x",
        ),
        ("too large; filter [\"And\"]", "too large\nfilter [\"And\"]"),
        (
            "the sink failed in write (full): the disk is full; free some space",
            "the disk is full\nthe sink failed in write (full)\nhelp: free some space",
        ),
        (r#"no "\"x; run y\"" here"#, r#"no "\"x; run y\"" here"#),
        ("", ""),
    ] {
        let message = Message::from_server("sink-retryable", text);
        assert_eq!(lines(&message, &Audience::default()), expected);
        assert_eq!(message.to_string(), text);
    }
}

#[test]
fn the_settings_of_a_guests_advice_have_whole_values() {
    for (advice, expected) in [
        (
            "set sink.statuses = { 422 = \"a; b\" }, or stop",
            "sink.statuses={ 422 = \"a; b\" }",
        ),
        ("raise buffer.spill.", "buffer.spill="),
        (
            "set source.refollow = true to go on",
            "source.refollow=true",
        ),
        ("set `a = \"b\"` in [sink]", "sink.a=\"b\""),
        (
            "set another `name` in [sink.tables.\"t\"]",
            "sink.tables.\"t\".name=",
        ),
        (
            "set `env = \"...\"` and `hosts = [\"https://a\"]` in [secrets.k], or stop",
            "secrets.k.env=\"...\" secrets.k.hosts=[\"https://a\"]",
        ),
        ("check sink.wasm, ./sink.x and materialize.public.name", ""),
        ("check \"source.key\" and my_source.key", ""),
    ] {
        let text = format!("source.items differs; {advice}");
        let message = Message::parse(&text);
        let settings = message.parts().filter_map(|part| match part {
            Part::Setting { name, value, .. } => {
                Some(format!("{name}={}", value.as_deref().unwrap_or("")))
            }
            _ => None,
        });
        assert_eq!(Vec::from_iter(settings).join(" "), expected);
        assert_eq!(message.to_string(), text);
    }
}

#[test]
fn a_remedy_is_rendered_for_its_audience() {
    let parts = [
        setting("source.key"),
        assign("buffer.spill", "\"1GiB\""),
        command_with("resnapshot", ["--view", "a b"]),
    ];
    let message = Message::new("it is gone").about("source.object");
    let message = message.advise_with("fix {}, set {}, or run {}", parts);
    let flags = Audience {
        form: Form::Flags,
        sink: " redis --from t --to URL".into(),
        ..Audience::default()
    };
    for (audience, expected) in [
        (
            Audience::default(),
            "source.object: it is gone; fix source.key, set buffer.spill = \"1GiB\", or run \
             `mz-wasm-sink resnapshot --view 'a b'`",
        ),
        (
            flags,
            "--from: it is gone; fix --key, set buffer.spill = \"1GiB\", or run `mz-wasm-sink \
             resnapshot redis --from t --to URL --view 'a b'`",
        ),
        (
            Audience::of_named(Form::Tenant, "a/s"),
            "source.object: it is gone; fix source.key, set buffer.spill = \"1GiB\", or run \
             `mz-wasm-sink resnapshot a/s --view 'a b'`. Only the operator can change buffer.spill",
        ),
        (
            Audience::of_named(Form::Resource, "a/s"),
            "spec.source.object: it is gone; fix spec.source.key, set spec.buffer.spill = \"1GiB\" \
             of the SinkTenant, or run `mz-wasm-sink resnapshot a/s --view 'a b'`",
        ),
        (Audience::library(), "it is gone"),
    ] {
        assert_eq!(message.text(&audience), expected);
    }
}

#[test]
fn advised_commands_name_the_sink_and_its_server_once() {
    let audience = Audience {
        server: " --server U".into(),
        ..Audience::of_named(Form::Tenant, "a/s")
    };
    for (advised, expected) in [
        (
            "mz-wasm-sink resnapshot --view v",
            "mz-wasm-sink resnapshot a/s --view v --server U",
        ),
        (
            "mz-wasm-sink checkpoint reset",
            "mz-wasm-sink checkpoint reset a/s",
        ),
        ("mz-wasm-sink retire", "mz-wasm-sink retire"),
        ("pause", "mz-wasm-sink pause a/s --server U"),
        ("status", "status"),
        ("paused", "paused"),
        ("mz-wasm-sink sinks", "mz-wasm-sink sinks"),
    ] {
        let message = Message::parse(&format!("it stopped; run `{advised}` now"));
        let expected = format!("it stopped; run `{expected}` now");
        assert_eq!(message.text(&audience), expected);
    }
}

#[test]
fn a_sink_named_retirement_keeps_the_option_of_an_older_server() {
    let audience = Audience {
        server: " --server U".into(),
        ..Audience::of_named(Form::File, "a/retirement")
    };
    let message = Message::from_server("", "it stopped; run `mz-wasm-sink dlq list a/retirement`");
    assert!(
        message
            .text(&audience)
            .ends_with("dlq list a/retirement --server U`")
    );
}

#[test]
fn a_guest_cannot_advise_a_destructive_or_unknown_command() {
    for advised in [
        "`mz-wasm-sink status --json $(touch marker)`",
        "mz-wasm-sink status --json $(touch marker)",
        "`mz-wasm-sink retire`",
        "`mz-wasm-sink checkpoint reset`",
        "`mz-wasm-sink dlq discard --all`",
        "`mz-wasm-sink verify --repair --yes`",
        "`resnapshot --yes`",
        "`mz-wasm-sink pause other/sink`",
        "`mz-wasm-sink status --server https://h`",
        "`mz-wasm-sink remove s`",
    ] {
        let message = Message::from_guest(&format!("it stopped; run {advised}"));
        let expected = format!("it stopped\nrun “{}”", advised.trim_matches('`'));
        assert_eq!(
            lines(&message, &Audience::of_named(Form::File, "a/s")),
            expected
        );
    }
}

#[test]
fn a_message_that_is_cut_keeps_its_remedy_and_gains_none() {
    let long = Message::new("x".repeat(1000) + "; run `mz-wasm-sink pause`");
    assert!(long.clone().bounded(300).remedy().is_empty());
    let cut = long.advise_with("{}", [command("check")]).bounded(300);
    assert!(cut.to_string().len() <= 300);
    assert_eq!(cut.remedy(), [command("check")]);
}

#[test]
fn a_sink_that_restarts_by_itself_is_not_advised_to_restart() {
    let message = Message::new("it failed").advise_restart("; ", "restart it");
    assert_eq!(message.to_string(), "it failed; restart it");
    let audience = Audience {
        restarts: true,
        ..Audience::default()
    };
    assert_eq!(lines(&message, &audience), "it failed");
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        ..ProptestConfig::default()
    })]

    #[test]
    fn parsing_loses_nothing(
        text in "(; set |[`\"é =.,{}\\[\\]]|sink\\.a| = |\\[sink\\]| in |“|”){0,24}"
    ) {
        let message = Message::parse(&text);
        prop_assert_eq!(message.to_string(), text);
        message.layout(&Audience::of_named(Form::Resource, "a/s"));
    }
}
