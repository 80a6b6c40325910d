#![allow(clippy::unwrap_used)]

use super::*;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Kind {
    Events,
    Keyed,
    Leased,
}

fn routes(kind: Kind, schema: &Value, settings: &str) -> Routes {
    let text = format!(
        "sink_id = 's'\nmaterialize.url = 'postgres://h'\n\
         source.views = [{{ object = 'orders' }}, {{ object = 'tokens' }}]\n[sink]\n{settings}"
    );
    let config = Config::parse(&text, "c.toml".as_ref(), |_| None).unwrap();
    let declaration = Declaration::parse(&schema.to_string());
    Routes::new(
        &config,
        schema,
        &declaration,
        kind == Kind::Events,
        kind == Kind::Leased,
    )
}

/// Returns whether the two `[sink]` tables route the view `orders` differently.
fn differ(kind: Kind, schema: &Value, then: &str, now: &str) -> bool {
    let recorded = routes(kind, schema, then).current;
    let changed = routes(kind, schema, now).changed_settings(&recorded, &["orders".into()]);
    !changed.is_empty()
}

#[test]
fn a_setting_without_declarations_counts_unless_it_looks_like_tuning() {
    use Kind::{Events, Keyed, Leased};
    for (kind, then, now, expected) in [
        (Events, "when = 'a'", "", true),
        (Events, "where.tenant = 7", "where.tenant = 9", true),
        (Events, "url = 'https://h?a'", "url = 'https://h?b'", true),
        (
            Events,
            "url = 'https://u:a@h'",
            "url = 'https://u:b@h'",
            false,
        ),
        (Events, "audience = 'a'", "audience = 'b'", true),
        (Events, "chatId = 1", "chatId = 2", true),
        (Events, "log_group = 'a'", "log_group = 'b'", true),
        (Events, "", "streams.orders = 'o'", true),
        (Events, "", "streams.tokens = 't'", false),
        (
            Events,
            "",
            "batch_size = 10\nverbose = true\nlinger = '5s'\nchunk = '1MiB'",
            false,
        ),
        (
            Events,
            "",
            "logLevel = 'debug'\napi_key = 'k'\nheaders.a = 'b'\nbody = 'b'",
            false,
        ),
        (
            Keyed,
            "url = 'https://a'\nhost = 'a'",
            "url = 'https://b'\nhost = 'b'",
            false,
        ),
        (Keyed, "prefix = 'a'", "prefix = 'b'", true),
        (Leased, "table_id = 1", "table_id = 2", true),
        (Leased, "", "page_size = 2", false),
        (Leased, "prefix = 'a'", "prefix = 'b'", false),
    ] {
        let found = differ(kind, &Value::Null, then, now);
        assert_eq!(found, expected, "{kind:?}: {then} to {now}");
    }
}

#[test]
fn a_schema_overrides_the_guess() {
    let schema = json!({
        "$defs": { "Speed": { "oneOf": [] } },
        "properties": {
            "note": { "mz:affects": "nothing" },
            "minimum": { "mz:affects": "rows" },
            "style": { "enum": ["a", "b"] },
            "speed": { "$ref": "#/$defs/Speed" },
            "deletes": { "mz:affects": "nothing", "enum": ["send", "ignore"], "default": "send" },
        },
    });
    for (settings, expected) in [
        ("note = 'a'\nstyle = 'b'\nspeed = 'fast'", false),
        ("minimum = 5", true),
        ("deletes = 'send'", false),
        ("deletes = 'ignore'", true),
    ] {
        assert_eq!(
            differ(Kind::Events, &schema, "", settings),
            expected,
            "{settings}"
        );
    }
}

#[test]
fn a_new_declaration_is_not_a_change() {
    let recorded = routes(Kind::Events, &Value::Null, "note = 'a'").current;
    let schema = json!({ "properties": { "note": { "mz:affects": "nothing" } } });
    let upgraded = routes(Kind::Events, &schema, "note = 'a'");
    assert_eq!(upgraded.changed_settings(&recorded, &[]), BTreeSet::new());
}
