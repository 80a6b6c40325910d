use proptest::prelude::*;

use super::*;

fn lines(message: &Message, audience: &Audience) -> String {
    let layout = message.layout(audience);
    let help = layout.help.map(|help| format!("help: {help}"));
    let lines = [layout.summary].into_iter().chain(layout.details);
    Vec::from_iter(lines.chain(help)).join("\n")
}

#[test]
fn a_message_is_split_into_summary_detail_and_help() {
    let full = || Message::new("the disk is full");
    for (message, expected) in [
        (
            Message::new("a.toml:3: key: must be a list"),
            "a.toml:3: key: must be a list",
        ),
        (
            full().advise("free some space"),
            "the disk is full\nhelp: free some space",
        ),
        (
            Message::new(
                "the required history is no longer available: could not find a valid timestamp \
                 for the query; Constraints: lower: (Storage inputs: [u1])",
            )
            .advise("Run `resnapshot`. It is safe"),
            "the required history is no longer available\ncould not find a valid timestamp for the \
             query; Constraints: lower: (Storage inputs: [u1])\nhelp: run `resnapshot`. It is safe",
        ),
        (
            Message::new("column \"a; set b\" (x. Run y) is é"),
            "column \"a; set b\" (x. Run y) is é",
        ),
        (full().advise("GRANT x"), "the disk is full\nhelp: GRANT x"),
        (
            full()
                .advise("free it")
                .in_call("the sink failed in write (full)".into()),
            "the disk is full\nthe sink failed in write (full)\nhelp: free it",
        ),
        (
            Message::new(r#"no "\"x; run y\"" here"#),
            r#"no "\"x; run y\"" here"#,
        ),
        (Message::new(""), ""),
    ] {
        assert_eq!(lines(&message, &Audience::default()), expected);
    }
}

#[test]
fn nothing_in_a_problem_becomes_help_or_a_command() {
    let audience = Audience::of_named(Form::Resource, "a/s");
    for (text, expected) in [
        (
            "it failed; run `mz-wasm-sink resnapshot`, or set source.key",
            "it failed\nrun `mz-wasm-sink resnapshot`, or set source.key",
        ),
        ("it failed; help: run x", "it failed; help: run x"),
        ("it failed.   Help: run x", "it failed.   Help: run x"),
    ] {
        assert_eq!(lines(&Message::new(text), &audience), expected);
    }
}

#[test]
fn each_assignment_of_a_list_names_its_table() {
    let parts = assign_all_in("secrets.k", &[("a", "1"), ("b", "2"), ("c", "3")]);
    let message = Message::new("it is missing").advise_parts(parts);
    let expected = "it is missing; `a = 1`, `b = 2` and `c = 3` in [secrets.k]. Only the operator \
                    can change secrets.k.a, secrets.k.b, secrets.k.c";
    assert_eq!(
        message.text(&Audience::of_named(Form::Tenant, "a/s")),
        expected
    );
}

#[test]
fn joined_messages_have_the_last_remedy() {
    let plain = |problem: &str| Message::new(problem);
    let advised = |problem: &str| plain(problem).advise(format!("fix {problem}"));
    for (joined, expected) in [
        (plain("a").and(plain("b")), "a\nb"),
        (plain("a").and(advised("b")), "a\nb\nhelp: fix b"),
        (advised("a").and(plain("b")), "a\nb\nhelp: fix a"),
        (advised("a").and(advised("b")), "a\nfix a; b\nhelp: fix b"),
    ] {
        assert_eq!(lines(&joined, &Audience::default()), expected);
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
            "set source.refollow = true to continue",
            "source.refollow=true",
        ),
        (
            "set `sink.a = \"b\"` and `source.key`",
            "sink.a=\"b\" source.key=",
        ),
        ("set `a = \"b\"` in [sink]", "sink.a=\"b\""),
        (
            "set another `name` in [sink.tables.\"t\"]",
            "sink.tables.\"t\".name=",
        ),
        (
            "run COMMENT ON TABLE t IS '(owned by mz-wasm-sink a)' or set sink.b",
            "sink.b=",
        ),
        ("check sink.wasm, ./sink.x and materialize.public.name", ""),
        ("check \"source.key\", `é source.key` and my_source.key", ""),
    ] {
        let message = Message::new("source.items differs").advise_as_guest(advice);
        let settings = message.parts().filter_map(|part| match part {
            Part::Setting { name, value, .. } => {
                Some(format!("{name}={}", value.as_deref().unwrap_or("")))
            }
            _ => None,
        });
        assert_eq!(Vec::from_iter(settings).join(" "), expected);
        assert_eq!(
            message.to_string(),
            format!("source.items differs; {advice}")
        );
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
        ("mz-wasm-sink check", "mz-wasm-sink check a/s"),
        ("status", "status"),
        ("mz-wasm-sink sinks", "mz-wasm-sink sinks"),
    ] {
        let message = Message::new("it stopped").advise_as_guest(&format!("run `{advised}` now"));
        let expected = format!("it stopped; run `{expected}` now");
        assert_eq!(message.text(&audience), expected);
    }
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
        "\"`mz-wasm-sink retire`\"",
        "sink.a = \"`mz-wasm-sink retire`\"",
        "`mz-wasm-sink run --yes`",
        "`mz-wasm-sink pause other/sink`",
        "`mz-wasm-sink status --server https://h`",
        "`mz-wasm-sink remove s`",
    ] {
        let message = Message::new("it stopped").advise_as_guest(&format!("run {advised}"));
        let expected = format!("it stopped\nrun {advised}");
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
    fn a_guests_remedy_loses_nothing(
        text in "a(; set |mz-wasm-sink |[`\"é =.,{}\\[\\]]|sink\\.a| = |\\[sink\\]| in |“|”){0,24}"
    ) {
        let message = Message::new("p").advise_as_guest(&text);
        prop_assert_eq!(message.to_string(), format!("p; {text}"));
        message.layout(&Audience::of_named(Form::Resource, "a/s"));
    }
}
