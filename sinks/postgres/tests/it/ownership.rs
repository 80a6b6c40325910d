//! Columns of the application and tables of other sinks are not taken over.

use serde_json::json;

use crate::deployment::{deployed, t};
use crate::rows::view;
use crate::world::{World, defaults, permanent};

const ALL: &str = "SELECT * FROM t ORDER BY 1";
const NARROW: &str = "id integer, x text";
const WIDE: &str = "id integer, x text, note text";

fn with_note(config: serde_json::Value) -> World {
    let world = deployed(t(NARROW), config, &["0 + 1|a"]);
    world.run("ALTER TABLE t ADD note text; UPDATE t SET note = 'mine'");
    world
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_new_column_stops_at_the_users_values_and_each_advice_works() {
    for (advice, expected) in [
        ("rename it", "1|b|mine|new"),
        ("set rename", "1|b|mine|new"),
        ("give up", "1|b|new"),
        ("empty it", "1|b|new"),
    ] {
        let mut world = with_note(defaults());
        let (code, text) = permanent(world.swap(WIDE, &["0 + 1|b|new"]));
        assert_eq!(code, "column-taken");
        assert_eq!(world.query(ALL), ["1|a|mine"]);
        match advice {
            "rename it" => world.run("ALTER TABLE t RENAME note TO mine"),
            "set rename" => world.rename(json!({ "note": "theirs" })),
            "give up" => world.follow_advice(&text),
            _ => world.run("UPDATE t SET note = NULL"),
        }
        world.deploy(&["0 + 1|b|new"]).unwrap();
        assert_eq!(world.query(ALL), [expected], "{advice}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_rollback_does_not_drop_the_users_column() {
    let mut world = with_note(json!({ "on_removed_column": "drop" }));
    permanent(world.swap(WIDE, &["0 + 1|b|new"]));
    world.swap(NARROW, &["0 + 1|c"]).unwrap();
    assert_eq!(world.query(ALL), ["1|c|mine"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_changed_rename_stops_at_the_users_values() {
    for (before, mine, after) in [
        (json!({}), "note", json!({ "x": "note" })),
        (json!({ "x": "x1" }), "note", json!({ "x": "note" })),
        (
            json!({ "id": "k" }),
            "note",
            json!({ "id": "k", "x": "note" }),
        ),
        (
            json!({ "id": "k1", "x": "x1" }),
            "note",
            json!({ "id": "k2", "x": "note" }),
        ),
        (json!({ "x": "x1" }), "x", json!({})),
        (json!({ "x": "x1" }), "x", json!({ "x": "x2" })),
    ] {
        let config = json!({ "tables": { "t": { "rename": before } } });
        let mut world = deployed(t(NARROW), config, &["0 + 1|a"]);
        world.run(&format!("ALTER TABLE t ADD {mine} text DEFAULT 'mine'"));
        world.rename(after.clone());
        // A restart must not forget it.
        for _ in 0..2 {
            assert_eq!(
                permanent(world.deploy(&["0 + 1|b"])).0,
                "column-taken",
                "{before} to {after}"
            );
        }
        world.rename(before);
        world.deploy(&["0 + 1|b"]).unwrap();
        assert_eq!(world.query(ALL), ["1|b|mine"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn unchanged_renames_are_still_the_sinks_when_another_changes() {
    let mut world = with_note(json!({ "tables": { "t": { "rename": { "id": "k" } } } }));
    for name in ["x1", "x2"] {
        world.rename(json!({ "id": "k", "x": name }));
        world.deploy(&["0 + 1|b"]).unwrap();
        assert_eq!(
            world.query(&format!("SELECT k, {name}, note FROM t")),
            ["1|b|mine"]
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_kept_column_returns_and_keeps_the_users_comment() {
    let mut world = deployed(t(WIDE), defaults(), &["0 + 1|a|old"]);
    world.run(r"COMMENT ON COLUMN t.note IS 'it''s a \ note'");
    for _ in 0..2 {
        world.swap(NARROW, &["0 + 1|a"]).unwrap();
        world.swap(WIDE, &["0 + 1|a|new"]).unwrap();
    }
    assert_eq!(world.query(ALL), ["1|a|new"]);
    assert_eq!(
        world.query("SELECT col_description('t'::regclass, 3)"),
        [r"it's a \ note (written by mz-wasm-sink as text)"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_that_does_not_own_the_table_follows_with_the_printed_statements() {
    let keep = json!({ "on_removed_column": "keep" });
    let mut world = deployed(t(NARROW), keep, &["0 + 1|a"]);
    world.disown();
    let mut follow = |columns, row, code: Option<&str>| {
        if let Some(code) = code {
            let (found, text) = permanent(world.swap(columns, &[row]));
            assert_eq!(found, code);
            world.follow_advice(&text);
        }
        world.swap(columns, &[row]).unwrap();
    };
    follow(WIDE, "0 + 1|a|old", Some("ddl-refused"));
    follow(NARROW, "0 + 1|b", None);
    follow(WIDE, "0 + 1|c|new", Some("column-taken"));
    assert_eq!(world.query(ALL), ["1|c|new"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_of_another_sink_is_refused_whatever_it_holds() {
    let named = json!({ "tables": { "u": { "name": "t" } } });
    for (first, config, rows, second) in [
        ("t", defaults(), &[][..], NARROW),
        ("t", defaults(), &["0 + 1|a"], NARROW),
        ("t", defaults(), &["0 + 1|a"], WIDE),
        ("t", defaults(), &["0 + 1|a"], "x text, id integer"),
        ("u", named, &[], NARROW),
    ] {
        let mut world = deployed(vec![view(first, NARROW, &["id"])], config, rows);
        world.sink_id = "second";
        world.views = t(second);
        world.config = defaults();
        let (code, text) = permanent(world.deploy_from("other", &[]));
        assert_eq!(code, "table-taken", "{text}");
        assert!(
            text.contains("\"test\"") && !text.contains("on_existing") && !text.contains("ALTER"),
            "{text}"
        );
        assert_eq!(world.query("SELECT sink_id FROM mz_wasm_sink"), ["test"]);
        world.config = json!({ "tables": { "t": { "name": "t2" } } });
        world.deploy_from("other", &[]).unwrap();
        assert_eq!(world.query(ALL).len(), rows.len());
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_is_free_if_the_other_sink_has_another_name_or_is_deleted() {
    let mut world = deployed(
        t(NARROW),
        json!({ "tables": { "t": { "name": "t2" } } }),
        &[],
    );
    world.sink_id = "second";
    world.config = defaults();
    world.deploy_from("other", &[]).unwrap();
    world.sink_id = "third";
    let (_, text) = permanent(world.deploy(&[]));
    world.follow_advice(&text);
    world.deploy(&[]).unwrap();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_added_view_or_a_new_name_does_not_take_a_table_over() {
    for rows in [&[][..], &["0 + 1|a"]] {
        let mut world = deployed(t(NARROW), defaults(), rows);
        world.sink_id = "second";
        world.views = vec![view("u", NARROW, &["id"])];
        world.deploy_from("other", &[]).unwrap();
        world.views.extend(t(NARROW));
        assert_eq!(permanent(world.deploy_from("other", &[])).0, "table-taken");
        world.views.pop();
        world.config = json!({ "tables": { "u": { "name": "t" } } });
        assert_eq!(permanent(world.deploy_from("other", &[])).0, "table-taken");
        world.run(
            "DELETE FROM mz_wasm_sink WHERE sink_id = 'test'; INSERT INTO t VALUES (9, 'mine')",
        );
        assert_eq!(
            permanent(world.deploy_from("other", &[])).0,
            "table-not-empty"
        );
    }
}
