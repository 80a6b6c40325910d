//! The setting `schema`, and the types `bytes` and `{}f16`.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use std::cell::RefCell;
use std::rc::Rc;

use mz_sink_guest::testing::{ChunkBatch, set_value_types};
use mz_sink_guest::{
    ColumnType, Context, Diagnose, Info, Maintain, PackedBytes, ReadBack, Sink, Values,
};
use serde_json::{Value, json};
use turbopuffer_sink::Turbopuffer;

use crate::support::world::{SERVICE, World, as_snapshot, body, has_rows, rows_at, titled};
use crate::support::*;

/// The response to a query of the active namespace.
fn query(world: &World, mut query: Value) -> Value {
    query["limit"] = json!(10);
    world.call(
        "POST",
        &format!("/v2/namespaces/{}/query", world.active_name()),
        &query,
    )
}

/// The ids of the documents that a query finds.
fn ids(world: &World, body: Value) -> Value {
    let found = query(world, body);
    let rows = found["rows"]
        .as_array()
        .unwrap_or_else(|| panic!("{found}"));
    rows.iter().map(|row| row["id"].clone()).collect()
}

/// A world whose view has a key and a column `c` of this SQL type.
fn with_column(sql: &str, settings: Value) -> World {
    let ty = match sql {
        "jsonb" => ColumnType::Json,
        "bytea" => ColumnType::Bytes,
        _ => ColumnType::Other(sql.into()),
    };
    let mut world = World::new(settings);
    world.view = view("v", 1, &[("id", ColumnType::Uint64), ("c", ty)]);
    set_value_types(&world.view, &["uint8", sql]);
    world
}

/// Checks that the sink has reported one finding with each of these texts since the last call.
#[track_caller]
fn assert_findings(world: &World, expected: &[&str]) {
    let findings = world.findings.take();
    assert_eq!(findings.len(), expected.len(), "{findings:?}");
    for (finding, text) in findings.iter().zip(expected) {
        assert!(finding.contains(text), "{text}: {finding}");
    }
}

/// Loads a snapshot, and returns its batch.
fn load(world: &World, values: &[&str]) -> ChunkBatch {
    let mut batch = as_snapshot(rows_at(100, values));
    world.run(&mut batch).unwrap();
    batch
}

#[test]
fn an_option_that_the_sink_does_not_know_is_sent_to_an_idle_namespace() {
    let mut world = World::new(json!({}));
    load(&world, &["narwhal"]);
    world.settings["schema"] = json!({"title": {"glbo": true}});
    let mut sink = world.run(&mut ChunkBatch::default()).unwrap();
    let error = sink.maintain(101).unwrap_err().to_string();
    assert!(error.contains("glbo"), "{error}");
}

#[test]
fn fuzzy_and_regex_indexes_reach_an_idle_namespace_and_every_later_snapshot() {
    let titles = ["The walrus den", "SKU-0042", "narwhal"];
    let fuzzy = |text: &str| {
        let distances =
            json!([{"min_query_chars": 3, "distance": 0}, {"min_query_chars": 6, "distance": 1}]);
        json!({"filters": ["title", "Fuzzy", text, {"max_edit_distance": distances}]})
    };
    let regex = json!({"filters": ["title", "Regex", r"^SKU-\d+$"]});
    let mut world = World::new(json!({}));
    load(&world, &titles);
    for body in [fuzzy("walrus"), regex.clone()] {
        assert_eq!(query(&world, body)["status"], "error");
    }

    world.settings["schema"] = json!({"title": {"type": "string", "fuzzy": true, "regex": true}});
    let mut sink = world.run(&mut ChunkBatch::default()).unwrap();
    assert!(
        world
            .warnings(&mut sink)
            .concat()
            .contains("has not reached")
    );
    sink.maintain(101).unwrap();
    assert_eq!(world.warnings(&mut sink), [""; 0]);
    for _ in 0..2 {
        assert_eq!(ids(&world, fuzzy("walrys")), json!([1]));
        assert_eq!(ids(&world, fuzzy("wolrys")), json!([]));
        assert_eq!(ids(&world, fuzzy("narw")), json!([3]));
        assert_eq!(ids(&world, regex.clone()), json!([2]));
        load(&world, &titles);
    }
}

#[test]
fn an_unknown_option_is_sent_as_it_is_and_its_refusal_is_reported() {
    for attribute in ["title", "meaning"] {
        let mut world = World::embedding(SERVICE);
        world.settings["schema"] = json!({attribute: {"phonetic": {"language": "de"}}});
        let error = world.write(as_snapshot(rows_at(100, &["a"]))).unwrap_err();
        assert!(error.to_string().contains("phonetic"), "{error}");
    }
}

#[test]
fn a_refused_option_is_blamed_on_the_setting_wherever_it_is_sent() {
    for options in [json!({"phonetic": true}), json!({"sparse_knn": {}})] {
        let mut world = World::new(json!({}));
        load(&world, &["a"]);
        world.settings["schema"] = json!({"title": options});
        for batch in [rows_at(200, &["b"]), as_snapshot(rows_at(200, &["b"]))] {
            let error = world.write(batch).unwrap_err().to_string();
            assert!(
                error.contains("in `schema`") && !error.contains("billing"),
                "{error}"
            );
        }
    }
}

#[test]
fn settings_that_would_change_what_is_written_are_refused() {
    for (sql, settings, expected) in [
        (
            "bytea",
            json!({"schema": {"c": {"type": "bytes"}}}),
            "use `types`",
        ),
        (
            "bytea",
            json!({"schema": {"c": {"embed": "m"}}}),
            "`transforms`",
        ),
        (
            "bytea",
            json!({"schema": {"d": {"fuzzy": true}}}),
            "no view has",
        ),
        (
            "bytea",
            json!({"types": {"c": "{}f16"}}),
            "cannot be converted",
        ),
        (
            "bytea[]",
            json!({"types": {"c": "bytes"}}),
            "cannot be converted",
        ),
        (
            "jsonb",
            json!({"types": {"c": "bytes"}}),
            "cannot be converted",
        ),
    ] {
        let world = with_column(sql, settings);
        let context = Context {
            sink_id: "sink-1".into(),
            config: config(world.settings.clone()),
            views: vec![world.view.clone()],
        };
        let error = Turbopuffer::open(&world, context).err().unwrap();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

#[test]
fn a_text_array_with_a_long_element_is_kept_once_it_is_unfilterable() {
    let long = "x".repeat(5000);
    let mut world = with_column("text[]", json!({}));
    let rejected = load(&world, &[&format!("{{{long}}}")]).rejected;
    assert!(
        rejected[0].message.contains("`filterable = false`"),
        "{rejected:?}"
    );
    world.settings["schema"] = json!({"c": {"filterable": false}});
    world
        .write(rows_at(200, &[&format!("{{{long}}}")]))
        .unwrap();
    assert_eq!(world.active()[0]["c"], json!([long]));
}

#[test]
fn an_object_or_a_map_of_numbers_is_a_sparse_vector() {
    for (sql, values) in [
        (
            "jsonb",
            [
                r#"{"1":0.5,"7":2}"#,
                r#"{"7":3}"#,
                "{}",
                "[1]",
                r#"{"1":1e9}"#,
            ],
        ),
        (
            "map[text=>numeric]",
            ["{1=>0.5,7=>2}", "{7=>3}", "{}", "{1=>NULL}", "{1=>NaN}"],
        ),
    ] {
        let world = with_column(sql, json!({"types": {"c": "{}f16"}}));
        let rejected = load(&world, &values).rejected;
        let rejected = Vec::from_iter(rejected.iter().map(|row| (row.row, &*row.category)));
        assert_eq!(
            rejected,
            [(3, "not-a-vector"), (4, "not-a-vector")],
            "{sql}"
        );
        assert_eq!(world.active()[0]["c"], json!({"1": 0.5, "7": 2.0}));
        let nearest = json!({"rank_by": ["c", "SparseKNN", {"7": 1.0}]});
        assert_eq!(ids(&world, nearest), json!([2, 1]));
        let page = world.open(world.view.clone()).0.rows(0, None, 9).unwrap();
        assert!(!page.rows.contains(r#""c":"#), "{}", page.rows);
    }
}

#[test]
fn a_bytea_can_be_stored_as_bytes_and_read_back() {
    let world = with_column("bytea", json!({"types": {"c": "bytes"}}));
    let bytes = Values::Bytes(PackedBytes::new(vec![0, 2], vec![0, 255]).unwrap());
    let mut batch = as_snapshot(changes(vec![full(Values::Uints(vec![1])), full(bytes)], 1));
    let page = world.run(&mut batch).unwrap().rows(0, None, 9).unwrap();
    assert!(page.rows.contains(r#""c":"\\x00ff""#), "{}", page.rows);
    let path = format!("/v2/namespaces/{}/metadata", world.active_name());
    assert_eq!(
        world.call("GET", &path, &json!({}))["schema"]["c"]["type"],
        "bytes"
    );
}

#[test]
fn sparse_vectors_that_are_refused_for_their_length_are_dead_letters() {
    let vector =
        |terms: usize| Value::from_iter((0..terms).map(|term| (term.to_string(), 1))).to_string();
    let longest = vector(1024);
    let long = vector(1025);
    let world = with_column("jsonb", json!({"types": {"c": "{}f16"}}));
    assert_eq!(load(&world, &[&*long; 40]).rejected.len(), 40);
    assert!(load(&world, &[&*longest; 2]).rejected.is_empty());
    let mut changes = rows_at(200, &[&*long; 40]);
    world.run(&mut changes).unwrap();
    assert_eq!(changes.rejected.len(), 40);
    assert!(
        changes.rejected[0]
            .message
            .contains("`c` has more than 1024 terms")
    );
    assert!(
        world
            .active()
            .iter()
            .all(|document| document["deleted"] == true)
    );
}

#[test]
fn a_full_text_index_changes_in_place_at_the_start_of_a_sink_that_awaits_a_refresh() {
    let mut world = World::new(json!({}));
    load(&world, &["walruses"]);
    let namespace = world.active_name();
    let tomorrow = NOW + 86_400_000;
    let metadata = format!("/v2/namespaces/{namespace}/metadata");
    for setting in [
        json!(true),
        json!({"stemming": true}),
        json!(true),
        json!(false),
    ] {
        world.settings["full_text_search"] = json!({"title": setting});
        let (mut sink, stored) = world.open(titled());
        let info = Info {
            lower: tomorrow,
            upper: tomorrow,
            committed: Some(tomorrow),
            ..Info::default()
        };
        let claim = format!("claim {setting}");
        sink.write(&mut ChunkBatch::new(info, []), stored.as_deref(), &claim)
            .unwrap();
        let schema = world.call("GET", &metadata, &json!({}))["schema"].take();
        let expected = if setting == false {
            Value::Null
        } else {
            setting
        };
        assert_eq!(schema["title"]["full_text_search"], expected);
        assert_eq!(world.warnings(&mut world.open(titled()).0), [""; 0]);
    }
    assert_eq!(world.namespaces(), [namespace]);
}

#[test]
fn check_names_every_attribute_whose_options_are_refused_and_leaves_nothing() {
    let mut world = World::embedding("turbopuffer");
    let view = view(
        "v",
        1,
        &[
            ("id", ColumnType::Uint64),
            ("title", ColumnType::Text),
            ("n", ColumnType::Int64),
        ],
    );
    world.settings["schema"] =
        json!({"title": {"glbo": true}, "n": {"regex": true}, "meaning": {"ann": true}});
    let error = world.open(view.clone()).0.diagnose().unwrap_err();
    assert!(error.to_string().contains("in `schema`"), "{error}");
    assert_findings(&world, &["`n` of `v`", "`title` of `v`"]);
    world.settings["schema"] = json!({"title": {"glob": true}, "meaning": {"ann": true}});
    assert_eq!(world.warnings(&mut world.open(view).0), [""; 0]);
    assert_eq!(world.namespaces(), [""; 0]);
}

#[test]
fn every_unusable_column_is_named_and_embed_is_left_to_transforms() {
    let mut world = World::embedding("turbopuffer");
    world.settings["schema"] = json!({"title": {"embed": {"model": "other"}}});
    world.settings["types"] = json!({"typo": "int"});
    let text = |name| (name, ColumnType::Text);
    let context = Context {
        sink_id: "sink-1".into(),
        config: config(world.settings.clone()),
        views: vec![titled(), view("w", 1, &["k", "deleted", "$x"].map(text))],
    };
    assert!(Turbopuffer::open(&world, context).is_err());
    let expected = [
        "`deleted` of `w`",
        "`$x` of `w`",
        "`typo`",
        "`title` of `v`; use `transforms`",
    ];
    assert_findings(&world, &expected);
}

#[test]
fn turbopuffer_judges_the_options_of_a_full_text_index_in_check() {
    let mut world = World::new(json!({}));
    for options in [
        json!({"language": "klingon"}),
        json!({"tokenizer": "word"}),
        json!({"tokenizer": "pre_tokenized_array"}),
        json!({"max_token_length": 255}),
    ] {
        world.settings["full_text_search"] = json!({"title": options});
        let error = world.open(titled()).0.diagnose().unwrap_err().to_string();
        assert!(error.contains("`full_text_search`"), "{options}: {error}");
        assert_findings(&world, &["`title` of `v`"]);
    }
    assert_eq!(world.namespaces(), [""; 0]);

    let options = json!({"language": "tamil", "max_token_length": 254, "k2": 1});
    world.settings["full_text_search"] = json!({"title": options});
    world.open(titled()).0.diagnose().unwrap();
    assert_findings(&world, &["unknown option `k2` for `title`"]);
    load(&world, &["a"]);
    let metadata = format!("/v2/namespaces/{}/metadata", world.active_name());
    let metadata = world.call("GET", &metadata, &json!({}));
    assert_eq!(metadata["schema"]["title"]["full_text_search"], options);
}

#[test]
fn a_deployed_sink_keeps_an_embed_that_overrides_its_transform() {
    let mut world = World::embedding("turbopuffer");
    load(&world, &["a"]);
    let (mut sink, stored) = world.open(titled());
    let deployed = json!({"nonce": "", "views": [{"name": "v", "key": ["id"], "columns": []}]});
    let mut claim = ChunkBatch::new(Info::default(), []);
    sink.write(&mut claim, stored.as_deref(), &deployed.to_string())
        .unwrap();
    drop(sink);
    world.settings["schema"] = json!({"title": {"embed": {"model": "other"}}});
    let sent = Rc::new(RefCell::new(Value::Null));
    let model = sent.clone();
    world.intercept(move |_, request| {
        if has_rows(request) {
            model.replace(body(request)["schema"]["title"]["embed"]["model"].take());
        }
        None
    });
    load(&world, &["b"]);
    assert_eq!(sent.take(), "other");
}

#[test]
fn check_only_warns_and_leaves_nothing_if_the_key_may_not_delete() {
    let world = World::new(json!({"schema": {"title": {"glob": true}}}));
    world.intercept(|_, request| {
        (request.method == "DELETE").then(|| answer(403, json!({"error": "no"})))
    });
    let warnings = world.warnings(&mut world.open(titled()).0);
    assert!(warnings[0].contains("were not checked"), "{warnings:?}");
    assert_eq!(world.namespaces(), [""; 0]);
}

#[test]
fn valid_options_do_not_hide_a_refusal_of_the_rest_of_the_schema() {
    let world = World::new(json!({"schema": {"title": {"glob": true}}}));
    world.intercept(|_, request| {
        (body(request)["create_namespace"] == false).then(|| answer(400, json!({"error": "no"})))
    });
    world.open(titled()).0.diagnose().unwrap_err();
}
