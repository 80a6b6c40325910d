//! Errors as data.

use mz_sink_message::Audience;

use super::*;

fn refusal(text: &str) -> ConfigError {
    Config::parse(text, Path::new("my.toml"), |_| None).unwrap_err()
}

#[test]
fn a_message_keeps_its_field_and_its_remedy_apart() {
    let message = refusal("").message();
    let field = |file: &str| ConfigError::field_in(&message, Path::new(file));
    assert_eq!((field("my.toml"), field("my")), (Some("sink_id"), None));
    let layout = message.layout(&Audience::default());
    assert_eq!(layout.summary, "my.toml:1: sink_id: is missing");
    assert_eq!(
        layout.help.unwrap(),
        "add it; `mz-wasm-sink example-config` explains every setting"
    );
}

#[test]
fn only_a_top_level_name_without_a_correction_is_an_unknown_section() {
    for (line, expected) in [
        ("table = 1", Some("table")),
        ("comit = {}", None),
        ("retry.table = 1", None),
    ] {
        let error = refusal(&format!("{VIEWS}{line}"));
        assert_eq!(error.unknown_section().as_deref(), expected, "{error}");
    }
}

#[test]
fn a_conflict_has_both_settings_as_its_causes() {
    let error = refusal(&format!("{VIEWS}retry.min_backoff = '1h'"));
    let violation = error.violation().unwrap();
    assert!(!violation.is_missing);
    assert_eq!(
        Vec::from_iter(violation.causes()),
        ["retry.max_backoff", "retry.min_backoff"]
    );
    assert!(refusal("").violation().unwrap().is_missing);
}

#[test]
fn violations_of_the_schema_name_their_settings() {
    let schema =
        r#"{"properties": {"url": {}}, "required": ["url"], "additionalProperties": false}"#;
    let config = parse(&format!("{VIEWS}sink.tabel = 1")).unwrap();
    let violations = config.sink_violations(schema).unwrap();
    let mut found = Vec::from_iter(
        violations
            .iter()
            .map(|violation| (&*violation.field, violation.is_missing)),
    );
    found.sort();
    assert_eq!(found, [("sink.tabel", false), ("sink.url", true)]);
}

#[test]
fn an_error_names_no_rust_type() {
    for (line, expected) in [
        ("limits.handles = -1", "a whole number of at least 0;"),
        (
            "retry.attempts = 'many'",
            "a whole number from 0 to 4294967295;",
        ),
        ("grants.nat64 = 1", "a list;"),
    ] {
        let error = refusal(&format!("{VIEWS}{line}")).to_string();
        assert!(error.contains(&format!("expected {expected}")), "{error}");
    }
}

#[test]
fn the_example_is_advised_only_for_files_that_it_covers() {
    for (file, is_covered) in [
        ("d/tenants/acme.toml", false),
        ("d/serve.toml", false),
        ("d/sinks/acme/a.toml", false),
        ("tenants.toml", true),
    ] {
        let error = ConfigError::at(Path::new(file), None, "a", "is wrong").to_string();
        assert_eq!(error.contains("example-config"), is_covered, "{error}");
    }
}
