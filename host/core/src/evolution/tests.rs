use serde_json::{Value, json};

use super::*;
use crate::admission::{Lookup, admit, admit_command};
use crate::catalog::column_type;
use crate::checkpoint::{Annotations, Nonce};
use crate::session::SessionError;
use crate::steer::{self, Operator};
use crate::types::{Column, Envelope};

const OPERATOR: Operator = Operator {
    command: 1,
    beyond: 9,
};
const OLD: &str = "k integer, v text";

/// Builds an object whose shard is derived from `columns`, so that different columns mean a
/// different object. The key is `k`, or else the first column.
fn object(columns: &str) -> (Object, View, ViewIdentity) {
    let column = |text: &str| {
        let (name, ty) = text.split_once(' ').unwrap();
        (
            Column {
                name: name.into(),
                ty: column_type(ty, -1),
                nullable: true,
            },
            ty.to_owned(),
        )
    };
    let object = Object {
        id: columns.into(),
        full_name: ["d", "s", "t"].map(Into::into),
        shard: Some(columns.into()),
        retention: std::time::Duration::ZERO,
        index: None,
        frontiers: None,
        has_own_timeline: false,
        columns: columns.split(", ").map(column).collect(),
    };
    let key = if columns.contains("k ") {
        "k"
    } else {
        &object.columns[0].0.name
    };
    let view = object.view("t", &[key.into()], Envelope::Upsert).unwrap();
    let identity = object.identity(&view, Envelope::Upsert);
    (object, view, identity)
}

fn stored(policy: &SchemaPolicy) -> Checkpoint {
    let views = vec![object(OLD).2];
    let annotations = Annotations::default().next(&policy.settings, &views);
    Checkpoint {
        nonce: Nonce::of_worker("w", 1, annotations),
        views,
        ..steer::reset(None, "s", "d", Vec::new(), OPERATOR)
    }
}

fn config() -> SessionConfig {
    SessionConfig::new("s".into(), "d".into(), Vec::new(), Envelope::Upsert)
}

fn outcome(
    policy: &SchemaPolicy,
    stored: &Checkpoint,
    columns: &str,
    config: &SessionConfig,
) -> &'static str {
    let (object, view, _) = object(columns);
    match policy.reconcile(stored, &object, view, config) {
        Ok(reconciled) if reconciled.needs_snapshot() => "snapshot",
        Ok(_) => "resume",
        Err(error) => SessionError::from(error).code(),
    }
}

#[test]
fn the_constant_key_gives_way_wherever_the_sink_would_follow_its_object() {
    const FOLLOWS: &str = r#"{ "mz:schema-changes": true }"#;
    const TAKES_KEY: &str = r#"{ "mz:singleton-key": true }"#;
    for (schema, case, expected) in [
        (FOLLOWS, "follow swap", "snapshot"),
        (FOLLOWS, "refollow swap", "snapshot"),
        (FOLLOWS, "replacement", "snapshot"),
        (TAKES_KEY, "follow swap events", "snapshot"),
        (FOLLOWS, "swap", "schema-mismatch"),
        (TAKES_KEY, "follow swap", "schema-mismatch"),
        (FOLLOWS, "follow swap shared", "schema-mismatch"),
        (FOLLOWS, "follow", "configuration-changed"),
    ] {
        let has = |word| case.split(' ').any(|other| other == word);
        let mut policy = SchemaPolicy::declared(
            OnSchemaChange::Stop,
            &Declaration::parse(schema),
            &json!({}),
        );
        if has("follow") {
            policy.on_change = OnSchemaChange::Follow;
        }
        policy.other_rows = has("shared").then_some(OtherRows::Keep);
        let mut config = config();
        config.identity.refollow = has("refollow");
        if has("events") {
            config.guarantee = Guarantee::AtLeastOnce;
        }
        let mut stored = stored(&policy);
        let then = &mut stored.views[0];
        then.key = vec![SINGLETON_KEY.into()];
        then.columns.push((SINGLETON_KEY.into(), "integer".into()));
        if has("swap") || has("replacement") {
            then.id = "filtered".into();
        }
        if has("swap") {
            then.shard = Some("filtered".into());
        }
        assert_eq!(outcome(&policy, &stored, OLD, &config), expected, "{case}");
        let (object, view, _) = object(OLD);
        let lookup = Lookup {
            environment: None,
            views: vec![(&object, view)],
        };
        assert!(admit_command(&stored, lookup, &policy, &config).is_err());
    }
}

#[test]
fn a_command_advises_running_a_sink_that_would_follow_the_change() {
    for (policy, advice) in [
        (SchemaPolicy::following(), "run the sink until"),
        (SchemaPolicy::default(), "source.on_schema_change"),
    ] {
        let (object, view, _) = object("k integer, v text, w date");
        let lookup = Lookup {
            environment: None,
            views: vec![(&object, view)],
        };
        let mut stored = stored(&policy);
        stored.views[0].needs_snapshot = false;
        let error = admit_command(&stored, lookup, &policy, &config()).unwrap_err();
        assert!(error.to_string().contains(advice), "{error}");
    }
}

#[test]
fn lossless_changes_are_followed_and_resnapshot_accepts_exactly_one_other() {
    let policy = SchemaPolicy::following();
    let stored = stored(&policy);
    for (columns, expected) in [
        (OLD, "resume"),
        ("k integer, v text, w date", "snapshot"),
        ("k integer", "snapshot"),
        ("v text, k numeric", "snapshot"),
        ("k smallint, v text", "schema-mismatch"),
        ("k real, v text", "schema-mismatch"),
        ("v text", "configuration-changed"),
    ] {
        assert_eq!(
            outcome(&policy, &stored, columns, &config()),
            expected,
            "{columns}"
        );
        let accepted = steer::accept_changes(&stored, &[object(columns).2], &[], OPERATOR).unwrap();
        for (next, expected) in [
            (columns, "snapshot"),
            (OLD, "snapshot"),
            ("k uuid", "schema-mismatch"),
        ] {
            assert_eq!(
                outcome(&SchemaPolicy::default(), &accepted, next, &config()),
                expected,
                "{columns}, then {next}"
            );
        }
    }
}

#[test]
fn events_are_sent_again_only_with_refollow() {
    let policy = SchemaPolicy::following();
    let mut config = config();
    config.guarantee = Guarantee::AtLeastOnce;
    assert_eq!(
        outcome(&policy, &stored(&policy), "k bigint", &config),
        "resume"
    );
    config.identity.refollow = true;
    assert_eq!(
        outcome(&policy, &stored(&policy), "k bigint", &config),
        "snapshot"
    );
}

#[test]
fn ignored_columns_stay_out_when_others_change() {
    let policy = SchemaPolicy::following();
    let mut config = config();
    config.identity.ignore_new_columns = true;
    let (object, view, _) = object("private text, k bigint");
    let view = policy
        .reconcile(&stored(&policy), &object, view, &config)
        .unwrap()
        .view;
    assert_eq!(
        (view.columns.len(), view.key_names()),
        (1, vec!["k".to_owned()])
    );
}

#[test]
fn only_settings_of_the_view_count_and_an_upgrade_changes_none() {
    let schema = json!({
        "mz:stored-settings": ["mode", "tables/{view}", "fields/{column}", "embed/*/model"],
        "properties": { "mode": { "default": "a" } },
    });
    let policy = |settings: &Value| {
        SchemaPolicy::declared(
            OnSchemaChange::Follow,
            &Declaration::parse(&schema.to_string()),
            settings,
        )
    };
    for (settings, expected) in [
        (
            json!({ "mode": "a", "timeout": 1, "embed": [{ "batch": 2 }] }),
            "resume",
        ),
        (
            json!({ "tables": { "u": 1, "t": {} }, "fields": { "u.v": 1, "w": 1 } }),
            "resume",
        ),
        (json!({ "mode": "b" }), "settings-changed"),
        (json!({ "tables": { "t": 1 } }), "settings-changed"),
        (json!({ "fields": { "t.v": 1 } }), "settings-changed"),
        (json!({ "fields": ["v"] }), "settings-changed"),
        (json!({ "embed": [{ "model": "m" }] }), "settings-changed"),
    ] {
        let without = policy(&json!({}));
        let with = policy(&settings);
        let after = |then, now| outcome(now, &stored(then), OLD, &config());
        let released = SchemaPolicy::default();
        assert_eq!(
            [after(&without, &with), after(&with, &without)],
            [expected; 2],
            "{settings}"
        );
        assert_eq!(
            [after(&with, &with), after(&released, &with)],
            ["resume"; 2],
            "{settings}"
        );
    }
}

#[test]
fn a_component_that_stops_tracking_one_setting_still_notices_the_others() {
    let policy = |schema: Value, settings: Value| {
        SchemaPolicy::declared(
            OnSchemaChange::Follow,
            &Declaration::parse(&schema.to_string()),
            &settings,
        )
    };
    let stored = stored(&policy(
        json!({ "mz:stored-settings": ["a", "b"] }),
        json!({ "b": 1 }),
    ));
    for (settings, expected) in [
        (json!({ "b": 2 }), "resume"),
        (json!({ "a": 1, "b": 1 }), "settings-changed"),
    ] {
        let schema = json!({ "mz:stored-settings": ["a"], "mz:former-stored-settings": ["b"] });
        assert_eq!(
            outcome(&policy(schema, settings), &stored, OLD, &config()),
            expected
        );
    }
}

#[test]
fn damaged_annotations_are_refused() {
    let mut stored = stored(&SchemaPolicy::following());
    for nonce in ["w-1 {", r#"w-1 {"settings":1}"#, "w-1 "] {
        stored.nonce = nonce.into();
        let error = Checkpoint::parse(&stored.encode().unwrap(), "s").unwrap_err();
        assert!(error.to_string().contains("annotations"), "{error}");
    }
}

#[test]
fn a_leased_sink_is_bound_to_the_settings_that_locate_its_target() {
    let policy = |schema: &Value, settings: &Value, database: &str| {
        let mut policy = SchemaPolicy::declared(
            OnSchemaChange::Stop,
            &Declaration::parse(&schema.to_string()),
            settings,
        );
        let connections = [("postgres.main.url".to_owned(), database.to_owned())];
        policy.settings.bind_to_target(connections.into());
        policy
    };
    let first = json!({"url": "https://u:p@a/", "index": "i", "batch": 1});
    let undeclared = json!({});
    let declared = json!({"mz:stored-settings": ["format"]});
    for (schema, name, value, expected) in [
        (&undeclared, "url", json!("https://u:rotated@a"), "resume"),
        (&undeclared, "batch", json!(2), "resume"),
        (&undeclared, "url", json!("https://b"), "settings-changed"),
        (&undeclared, "index", json!("j"), "settings-changed"),
        (&undeclared, "prefix", json!("new"), "settings-changed"),
        (&declared, "index", json!("j"), "resume"),
        (&declared, "url", json!("https://b"), "settings-changed"),
    ] {
        let stored = stored(&policy(schema, &first, "d"));
        let mut settings = first.clone();
        settings[name] = value;
        let now = policy(schema, &settings, "d");
        assert_eq!(
            outcome(&now, &stored, OLD, &config()),
            expected,
            "{settings}"
        );
        let moved = policy(schema, &first, "other");
        assert_eq!(outcome(&moved, &stored, OLD, &config()), "settings-changed");
    }
    // A checkpoint from an earlier release does not record the target, so the sink resumes.
    let earlier = stored(&SchemaPolicy::default());
    let now = policy(&undeclared, &first, "d");
    assert_eq!(outcome(&now, &earlier, OLD, &config()), "resume");
}

#[test]
fn switching_the_form_of_values_needs_a_requested_snapshot() {
    let policy = |schema, form| {
        let mut policy = SchemaPolicy::declared(
            OnSchemaChange::Follow,
            &Declaration::parse(schema),
            &json!({}),
        );
        policy.set_value_form(form);
        policy
    };
    let mut events = config();
    events.guarantee = Guarantee::AtLeastOnce;
    let text = ValueForm::Text;
    let typed = ValueForm::Typed;
    // A component upgrade may change `mz:stored-settings` at the same time, so test both schemas.
    for schema in ["{}", r#"{"mz:stored-settings":["format"]}"#] {
        for (then, now, config) in [(text, typed, &events), (typed, text, &config())] {
            let mut stored = stored(&policy("{}", then));
            stored.frontier = Some(1);
            assert_eq!(ValueForm::of(&stored), then);
            assert_eq!(
                outcome(&policy(schema, then), &stored, OLD, config),
                "resume"
            );
            let switched = policy(schema, now);
            assert_eq!(outcome(&switched, &stored, OLD, config), "settings-changed");
            stored.views[0].needs_snapshot = true;
            assert_eq!(outcome(&switched, &stored, OLD, config), "snapshot");
        }
    }
}

#[test]
fn the_advice_covers_every_view_with_changed_settings() {
    let mut policy = SchemaPolicy::following();
    let mut stored = stored(&policy);
    let (object, view, _) = object(OLD);
    let views = ["a", "b", "c d"].map(|name| View {
        name: name.into(),
        ..view.clone()
    });
    stored.views = views
        .iter()
        .map(|view| object.identity(view, Envelope::Upsert))
        .collect();
    policy.set_value_form(ValueForm::Typed);
    let lookup = Lookup {
        environment: None,
        views: views.map(|view| (&object, view)).into(),
    };
    for (at, flags) in ["", " --view b --view 'c d'", " --view 'c d'"]
        .into_iter()
        .enumerate()
    {
        let error = admit(&stored, lookup.clone(), &policy, &config()).unwrap_err();
        assert!(
            error.to_string().contains(&format!("resnapshot{flags}`")),
            "{error}"
        );
        assert_eq!(SessionError::from(error).code(), "settings-changed");
        stored.views[at].needs_snapshot = true;
    }
    admit(&stored, lookup, &policy, &config()).unwrap();
}

#[test]
fn element_types_count_where_both_sides_have_them() {
    for (from, to, expected) in [
        ("list", "text list", true),
        ("integer list", "bigint list", true),
        ("record(a: text)", "record(a: text?)", true),
        ("record(a: text)", "record(b: text)", false),
        ("text list", "integer list", false),
        ("map", "text list", false),
        ("int4range", "daterange", false),
    ] {
        assert_eq!(widens(from, to), expected, "{from} to {to}");
    }
}

#[test]
fn the_warning_names_only_columns_that_the_switch_would_change() {
    let (object, ..) = object("k date, tags text[], doc jsonb, ids list");
    for (setting, is_declared, expected) in [
        (None, true, Some("--typed-values")),
        (Some(true), false, Some("has no effect")),
        (Some(true), true, None),
        (Some(false), true, None),
        (None, false, None),
    ] {
        let schema = r#"{"mz:native-types":["array"]}"#;
        let mut policy = SchemaPolicy::declared(
            OnSchemaChange::Stop,
            &Declaration::parse(schema),
            &json!({}),
        );
        policy.set_value_form(ValueForm::resolve(setting, is_declared));
        let warning = policy.text_form_warning(&object);
        assert_eq!(warning.is_some(), expected.is_some(), "{setting:?}");
        if let Some((warning, remedy)) = warning.zip(expected) {
            assert!(
                warning.to_string().contains(r#"gets "doc", "ids" in"#)
                    && warning.to_string().contains(remedy),
                "{warning}"
            );
        }
    }
}
