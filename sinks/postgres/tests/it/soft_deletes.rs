//! A row that leaves its view is marked, and nothing but the user destroys a marked row.

use mz_sink_guest::Error;
use serde_json::{Value, json};

use crate::deployment::{deployed, t};
use crate::rows::view;
use crate::world::{World, defaults, permanent};

const COLUMNS: &str = "id integer, v text";
const ALL: &str = "SELECT id, v, gone IS NOT NULL FROM t ORDER BY id";
const RECORDS: &str = "SELECT sink_id FROM mz_wasm_sink WHERE sink_id <> 'test'";
const COMMENT: &str = "COMMENT ON COLUMN t.gone IS 'mine'";

fn soft() -> Value {
    json!({ "soft_delete_column": "gone", "on_violation": "reject" })
}

/// A table with the row 1, and the marked row 2.
fn archive() -> World {
    let mut world = deployed(t(COLUMNS), soft(), &["0 + 1|a", "0 + 2|b"]);
    world.deploy(&["0 + 1|a"]).unwrap();
    assert_eq!(world.query(ALL), ["1|a|f", "2|b|t"]);
    world
}

impl World {
    /// Follows the advice for a snapshot that is refused because it could overwrite marked rows.
    fn accept_new_key(&mut self, rows: &[&str]) {
        let (code, text) = permanent(self.deploy(rows));
        assert!(
            code == "marked-rows" && text.contains("another key"),
            "{text}"
        );
        self.follow_advice(&text);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn changes_snapshots_and_repairs_mark_rows_and_leave_existing_marks_alone() {
    const TIME: &str = "SELECT gone FROM t WHERE id = 1";
    for before in [
        "",
        "CREATE TABLE t (id int PRIMARY KEY, v text, serial serial)",
        "CREATE TABLE t (id int UNIQUE NULLS NOT DISTINCT, v text, gone timestamp)",
    ] {
        let mut world = World::open(t(COLUMNS), soft(), before);
        assert!(world.read_back(0, 1).is_empty());
        world
            .snapshot(&["0 + 1|a", "0 + 2|b", "0 + 3|c", "0 + 4|d"])
            .unwrap();
        world
            .write(&["0 - 1|NULL", "0 - 2|NULL", "0 - 9|NULL"])
            .unwrap();
        assert_eq!(world.query(ALL), ["1|a|t", "2|b|t", "3|c|f", "4|d|f"]);
        let time = world.query(TIME);

        // The row 2 returns unchanged.
        world.snapshot(&["0 + 2|b", "0 + 4|d"]).unwrap();
        assert_eq!(world.query(ALL), ["1|a|t", "2|b|f", "3|c|t", "4|d|f"]);
        let repair = world.rows(&["0 - 1|NULL", "0 - 2|NULL", "0 + 3|new"]);
        world.commit_with(&repair, Vec::new(), 0).unwrap();
        assert_eq!(world.query(ALL), ["1|a|t", "2|b|t", "3|new|f", "4|d|f"]);
        let live = [json!({ "id": 3, "v": "new" }), json!({ "id": 4, "v": "d" })];
        assert_eq!(world.read_back(0, 1), live, "{before}");

        world.snapshot(&[]).unwrap();
        assert_eq!(world.query(ALL), ["1|a|t", "2|b|t", "3|new|t", "4|d|t"]);
        assert_eq!(world.query(TIME), time, "{before}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_without_a_key_is_marked_when_its_last_copy_leaves() {
    const COUNTS: &str = "SELECT v, mz_count, gone IS NOT NULL FROM t ORDER BY v";
    let mut world = World::open(vec![view("t", "v text", &[])], soft(), "");
    world.snapshot(&["0 2 a", "0 2 b", "0 1 c"]).unwrap();
    world.write(&["0 -1 a", "0 -2 b"]).unwrap();
    assert_eq!(world.query(COUNTS), ["a|1|f", "b|0|t", "c|1|f"]);
    world.snapshot(&["0 3 b", "0 1 c"]).unwrap();
    assert_eq!(world.query(COUNTS), ["a|0|t", "b|3|f", "c|1|f"]);
    world.write(&["0 1 a", "0 -3 b"]).unwrap();
    assert_eq!(world.query(COUNTS), ["a|1|f", "b|0|t", "c|1|f"]);
    assert_eq!(world.read_back(0, 1).len(), 2);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_rejected_row_is_marked_with_its_last_values_while_others_exchange_theirs() {
    for rule in ["", "NOT NULL"] {
        let before = format!(
            "CREATE TABLE t (id int PRIMARY KEY, v text {rule}, n int CHECK (n > 0), gone timestamptz);
             CREATE UNIQUE INDEX ON t (v) WHERE gone IS NULL"
        );
        let mut world = World::open(t("id integer, v text, n integer"), soft(), &before);
        world
            .snapshot(&["0 + 1|a|1", "0 + 2|b|1", "0 + 3|c|1", "0 + 4|d|1"])
            .unwrap();
        world
            .write(&["0 + 1|b|1", "0 + 2|a|1", "0 + 3|x|0", "0 + 4|\0|1"])
            .unwrap();
        assert_eq!(
            world.query(ALL),
            ["1|b|f", "2|a|f", "3|c|t", "4|d|t"],
            "{rule}"
        );
        assert_eq!(
            world.rejections(),
            [(2, "refused-by-database"), (3, "nul-character")]
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_marked_parent_takes_no_child_with_it() {
    let views = vec![
        view("t", COLUMNS, &["id"]),
        view("c", "id integer, t integer", &["id"]),
    ];
    let mut world = deployed(views, soft(), &["0 + 1|a", "1 + 7|1"]);
    world.run("ALTER TABLE c ADD FOREIGN KEY (t) REFERENCES t ON DELETE CASCADE DEFERRABLE");
    world.write(&["0 - 1|NULL", "1 - 7|NULL"]).unwrap();
    assert_eq!(world.query(ALL), ["1|a|t"]);
    assert_eq!(world.query("SELECT id, gone IS NOT NULL FROM c"), ["7|t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn only_a_current_worker_adds_the_column_and_an_owner_can_do_it_instead() {
    let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|a"]);
    world.config = soft();
    world.start().unwrap();
    let own = world.checkpoint.replace("outdated".into());
    assert!(matches!(
        world.write(&["0 - 1|NULL"]),
        Err(Error::Conflict(_))
    ));
    assert_eq!(world.query("TABLE t"), ["1|a"]);

    world.disown();
    world.start().unwrap();
    assert_eq!(world.checkpoint, own);
    let (code, text) = permanent(world.write(&["0 - 1|NULL"]));
    assert_eq!(code, "ddl-refused");
    world.follow_advice(&text);
    world.start().unwrap();
    world.write(&["0 - 1|NULL"]).unwrap();
    assert_eq!(world.query(ALL), ["1|a|t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_column_of_the_user_is_not_taken() {
    let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|a"]);
    world.config = soft();
    for column in ["boolean", "timestamptz DEFAULT now()"] {
        world.run(&format!("ALTER TABLE t ADD gone {column}"));
        assert_eq!(permanent(world.start()).0, "table-does-not-fit");
        world.run("ALTER TABLE t DROP gone");
    }
    world.run("ALTER TABLE t ADD gone timestamptz; UPDATE t SET gone = now()");
    let (code, text) = permanent(world.deploy(&["0 + 1|a"]));
    assert_eq!(
        (&*code, world.query(ALL)),
        ("column-taken", vec!["1|a|t".into()])
    );
    world.follow_advice(&text);
    world.deploy(&["0 + 1|a"]).unwrap();
    assert_eq!(world.query(ALL), ["1|a|f"]);

    world.config["soft_delete_column"] = "v".into();
    assert_eq!(permanent(world.start()).0, "same-name");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn without_the_setting_nothing_is_written_until_the_marked_rows_are_purged() {
    for (sink_id, config) in [
        ("test", defaults()),
        ("test", json!({ "soft_delete_column": "other" })),
        ("successor", json!({ "on_existing": "replace" })),
    ] {
        let mut world = archive();
        world.sink_id = sink_id;
        world.config = config;
        assert_eq!(permanent(world.warnings().map(drop)).0, "marked-rows");
        let (code, text) = permanent(world.deploy(&["0 + 1|c"]));
        assert_eq!(code, "marked-rows");
        assert_eq!(world.query(ALL), ["1|a|f", "2|b|t"]);
        world.follow_advice(&text);
        world.deploy(&["0 + 1|c"]).unwrap();
        assert_eq!(world.query(ALL), ["1|c|f"]);

        world.config = soft();
        world.deploy(&[]).unwrap();
        assert_eq!(world.query(ALL), ["1|c|t"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn retire_keeps_a_table_until_its_marked_rows_are_purged() {
    for config in [soft(), defaults()] {
        let mut world = archive();
        world.config = config;
        assert!(world.retire("test", false).contains("marked as deleted"));
        assert_eq!(world.query(ALL), ["1|a|f", "2|b|t"]);
    }
    let mut world = archive();
    world.run("DELETE FROM t WHERE gone IS NOT NULL");
    world.retire("test", false);
    assert_eq!(world.query("SELECT to_regclass('t')"), ["NULL"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_changed_key_or_type_keeps_the_marked_rows_or_stops() {
    let mut world = archive();
    world.views = vec![view("t", COLUMNS, &["v"])];
    world.accept_new_key(&["0 + 3|c"]);
    world.deploy(&["0 + 3|c"]).unwrap();
    let rows = ["1|a|t", "2|b|t", "3|c|f"];
    assert_eq!(world.query(ALL), rows);

    world.views = t("k integer, id integer, v text");
    world.accept_new_key(&["0 + 5|3|c"]);
    let (code, text) = permanent(world.deploy(&["0 + 5|3|c"]));
    assert!(
        code == "ddl-refused" && text.contains("keeps deleted rows"),
        "{text}"
    );
    assert_eq!(world.query(ALL), rows);

    let mut world = archive();
    let (code, text) = permanent(world.swap("id integer, v integer", &["0 + 1|7"]));
    assert_eq!(code, "marked-rows");
    world.follow_advice(&text);
    world.deploy(&["0 + 1|7"]).unwrap();
    assert_eq!(
        world.query("SELECT v_old, v FROM t ORDER BY id"),
        ["a|7", "b|NULL"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_dropped_column_of_marks_needs_a_snapshot() {
    let mut world = archive();
    world.write(&["0 + 3|c"]).unwrap();
    world.run("ALTER TABLE t DROP gone");
    assert_eq!(permanent(world.write(&["0 + 4|d"])).0, "table-changed");
    world.start().unwrap();
    world.snapshot(&["0 + 1|a"]).unwrap();
    assert_eq!(world.query(ALL), ["1|a|f", "2|b|t", "3|c|t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn check_gives_the_partial_index_for_a_constraint_that_marked_rows_would_block() {
    for constraint in [
        "ALTER TABLE t ADD UNIQUE (v)",
        "ALTER TABLE t ADD UNIQUE (v) DEFERRABLE",
        "CREATE UNIQUE INDEX ON t (lower(v)) WHERE id > 0 OR id < 0",
    ] {
        let before = format!(
            "CREATE TABLE t (id int PRIMARY KEY, v text, own serial UNIQUE, UNIQUE (id, v)); {constraint}"
        );
        let mut world = World::new(t(COLUMNS), soft(), &before);
        let warnings = world.warnings().unwrap();
        // The other one announces the new column.
        assert_eq!(warnings.len(), 2, "{warnings:?}");
        let (_, remedy) = warnings[0].split_once("; ").unwrap();
        world.run(remedy.strip_prefix("run ").unwrap());
        world.deploy(&["0 + 1|a"]).unwrap();
        assert_eq!(world.warnings().unwrap(), [""; 0]);
        world.write(&["0 - 1|NULL", "0 + 2|a"]).unwrap();
        assert_eq!(world.query(ALL), ["1|a|t", "2|a|f"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_column_of_marks_that_is_dropped_between_two_runs_needs_a_snapshot() {
    for (change, config, rows) in [
        ("DROP gone", soft(), 2),
        ("DROP gone, ADD gone timestamptz", soft(), 2),
        ("DROP gone", defaults(), 1),
    ] {
        let mut world = archive();
        world.run(&format!("ALTER TABLE t {change}"));
        world.config = config;
        assert_eq!(permanent(world.warnings().map(drop)).0, "table-changed");
        for _ in 0..2 {
            world.start().unwrap();
            let (code, text) = permanent(world.write(&["0 + 3|c"]));
            assert!(
                code == "table-changed" && text.contains("resnapshot"),
                "{text}"
            );
        }
        world.deploy(&["0 + 1|a"]).unwrap();
        world.start().unwrap();
        world.write(&["0 + 1|b"]).unwrap();
        assert_eq!(world.read_back(0, 9), [json!({ "id": 1, "v": "b" })]);
        assert_eq!(world.query("TABLE t").len(), rows, "{change}");
    }

    let mut world = archive();
    world.run("DELETE FROM t WHERE gone IS NOT NULL; ALTER TABLE t DROP gone");
    world.start().unwrap();
    let (_, text) = permanent(world.write(&["0 - 1|NULL"]));
    world.follow_advice(&text);
    world.start().unwrap();
    world.write(&["0 - 1|NULL"]).unwrap();
    assert_eq!(world.query(ALL), ["1|a|t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_renamed_column_keeps_its_marks_without_a_snapshot() {
    let mut world = archive();
    world.run("ALTER TABLE t RENAME gone TO left_at");
    world.config["soft_delete_column"] = "left_at".into();
    world.start().unwrap();
    world.write(&["0 + 3|c"]).unwrap();
    assert_eq!(
        world.query("SELECT id FROM t WHERE left_at IS NOT NULL"),
        ["2"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_replaced_comment_gets_its_mark_back_if_the_role_owns_the_table() {
    for (is_owner, comment) in [
        (true, "mine (soft deletes of mz-wasm-sink)"),
        (false, "mine"),
    ] {
        let mut world = archive();
        world.run(COMMENT);
        if !is_owner {
            world.disown();
        }
        world.start().unwrap();
        // A run without new data only takes an epoch.
        world.commit_with(&[], Vec::new(), 0).unwrap();
        assert_eq!(
            world.query("SELECT col_description('t'::regclass, 3)"),
            [comment]
        );
        world.write(&["0 + 3|c"]).unwrap();
        assert_eq!(world.query(ALL), ["1|a|f", "2|b|t", "3|c|f"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn marked_rows_stay_protected_after_the_comment_is_replaced() {
    for (sink_id, config) in [
        ("test", defaults()),
        ("test", json!({ "soft_delete_column": "other" })),
        ("successor", json!({ "on_existing": "replace" })),
    ] {
        let mut world = archive();
        world.run(COMMENT);
        world.sink_id = sink_id;
        world.config = config;
        let (code, text) = permanent(world.deploy(&["0 + 1|c"]));
        assert_eq!(code, "marked-rows");
        assert_eq!(world.query(ALL), ["1|a|f", "2|b|t"]);
        world.follow_advice(&text);
        world.deploy(&["0 + 1|c"]).unwrap();
    }

    // The table of a removed view has another name.
    let mut world = archive();
    world.views.push(view("u", COLUMNS, &["id"]));
    world.deploy(&["0 + 1|a"]).unwrap();
    world.run(COMMENT);
    world.views.remove(0);
    world.deploy(&[]).unwrap();
    assert!(world.retire("test", false).contains("marked as deleted"));
    let records = world.query(RECORDS);
    assert!(
        matches!(&records[..], [id] if id.contains("t_removed_")),
        "{records:?}"
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_record_of_a_dropped_table_does_not_apply_to_its_replacement() {
    let mut world = archive();
    assert_eq!(world.query(RECORDS), ["soft deletes of t"]);
    world.run("DROP TABLE t");
    world.config = defaults();
    world.deploy(&["0 + 1|a"]).unwrap();
    world.write(&["0 + 2|b"]).unwrap();
    assert_eq!(world.query(RECORDS), [""; 0]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_changed_key_overwrites_a_marked_row_only_with_the_consent_of_the_user() {
    for sink_id in ["test", "successor"] {
        let mut world = archive();
        world.run("ALTER TABLE t ADD UNIQUE (v)");
        world.config["on_existing"] = "replace".into();
        world.sink_id = sink_id;
        world.views = vec![view("t", COLUMNS, &["v"])];
        assert_eq!(permanent(world.deploy(&["0 + 5|b"])).0, "marked-rows");
        assert_eq!(world.query(ALL), ["1|a|f", "2|b|t"]);
        world.accept_new_key(&["0 + 5|b"]);
        world.deploy(&["0 + 5|b"]).unwrap();
        assert_eq!(world.query(ALL), ["1|a|t", "5|b|f"]);
    }

    // The row 2 has left the view while the sink was stopped, so it has no mark yet.
    let mut world = deployed(t(COLUMNS), soft(), &["0 + 1|a", "0 + 2|b"]);
    world.views = vec![view("t", COLUMNS, &["v"])];
    assert_eq!(permanent(world.warnings().map(drop)).0, "marked-rows");
    assert_eq!(permanent(world.deploy(&["0 + 5|b"])).0, "marked-rows");
    world.config["tables"]["t"]["name"] = "u".into();
    world.deploy(&["0 + 5|b"]).unwrap();
    assert_eq!(world.query(ALL), ["1|a|f", "2|b|f"]);

    // Rows that differ in `id` also differ in a key that includes it.
    let mut world = archive();
    world.views = vec![view("t", COLUMNS, &["v", "id"])];
    world.deploy(&["0 + 5|b"]).unwrap();
    assert_eq!(world.query(ALL), ["1|a|t", "2|b|t", "5|b|f"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn only_the_user_deletes_rows_that_have_no_value_for_a_new_key() {
    let rows = ["0 + 1|a", "0 + 2|NULL", "0 + 3|c"];
    for (columns, key, snapshot, expected) in [
        (
            COLUMNS,
            &["v"][..],
            &rows[..2],
            &["1|a|f", "2|NULL|f", "3|c|t"][..],
        ),
        (COLUMNS, &[], &rows, &["1|a|f", "2|NULL|f", "3|c|f"]),
        (
            "id integer, v text, k integer",
            &["k"],
            &["0 + 1|a|7"],
            &["1|a|f"],
        ),
    ] {
        let mut world = deployed(t(COLUMNS), soft(), &rows);
        world.views = vec![view("t", columns, key)];
        if !key.is_empty() {
            world.accept_new_key(snapshot);
        }
        let (code, text) = permanent(world.deploy(snapshot));
        assert_eq!(permanent(world.warnings().map(drop)).1, text);
        assert!(!text.contains("(NULL"), "{text}");
        assert_eq!((&*code, world.query(ALL).len()), ("ddl-refused", 3));
        world.follow_advice(&text);
        world.deploy(snapshot).unwrap();
        assert_eq!(world.query(ALL), expected, "{key:?}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_advice_keeps_marked_rows_when_the_view_loses_its_key() {
    let mut world = archive();
    world.views = vec![view("t", COLUMNS, &[])];
    for rows in ["marked rows", "rows"] {
        let (code, text) = permanent(world.deploy(&["0 + 1|a"]));
        assert_eq!(code, "ddl-refused");
        assert!(text.contains(&format!("has {rows} without")), "{text}");
        world.follow_advice(&text);
    }
    world.deploy(&["0 + 1|a"]).unwrap();
    assert_eq!(world.query(ALL), ["1|a|f", "2|b|t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_key_column_that_cannot_get_its_new_type_is_not_advised_to_be_renamed() {
    let mut world = deployed(t("id text, v text"), soft(), &["0 + a1|a", "0 + 2|b"]);
    let (code, text) = permanent(world.swap(COLUMNS, &["0 + 2|b"]));
    assert_eq!(code, "marked-rows");
    assert!(
        text.contains("another `name`") && !text.contains("RENAME"),
        "{text}"
    );
    world.config["tables"]["t"]["name"] = "u".into();
    world.deploy(&["0 + 2|b"]).unwrap();
    assert_eq!(
        world.query("SELECT id FROM t ORDER BY v; SELECT id FROM u"),
        ["a1", "2", "2"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_can_still_exchange_values_after_the_advice_for_a_deferrable_constraint() {
    for timing in ["DEFERRABLE", "DEFERRABLE INITIALLY DEFERRED"] {
        let before = format!(
            "CREATE TABLE t (id int PRIMARY KEY, v varchar(9) NOT NULL, \"N\" int DEFAULT 0, UNIQUE (v, \"N\") {timing})"
        );
        let mut world = World::new(t(COLUMNS), soft(), &before);
        let warning = world.warnings().unwrap().remove(0);
        let exclude = format!("EXCLUDE (v WITH =, \"N\" WITH =) WHERE (gone IS NULL) {timing}");
        assert!(warning.ends_with(&exclude), "{warning}");
        world.follow_advice(&warning);
        world.deploy(&["0 + 1|a", "0 + 2|b"]).unwrap();
        world.write(&["0 + 1|b", "0 + 2|a"]).unwrap();
        assert_eq!(world.query(ALL), ["1|b|f", "2|a|f"]);
    }
}
