//! The checkpoint records which tables have rows, so that an emptied one stops the sink.

use mz_sink_guest::{Info, Sink};
use serde_json::json;

use crate::deployment::{deployed, t};
use crate::rows::TestBatch;
use crate::world::{World, defaults, permanent};

const COLUMNS: &str = "id integer, v text";
const RECORD: &str =
    "SELECT jsonb_object_keys(tables_with_rows) FROM mz_wasm_sink WHERE recorded_at = committed_at";

/// Gives the checkpoint table the columns that it had up to 0.1.8.
const DOWNGRADE: &str = "ALTER TABLE mz_wasm_sink DROP tables_with_rows, DROP recorded_at";

impl World {
    /// Returns and clears the log.
    pub fn take_logs(&self) -> String {
        std::mem::take(&mut *self.server.logs.lock().unwrap()).join("\n")
    }

    /// Returns and clears the kinds of the reported suspicions.
    pub fn take_suspicions(&self) -> String {
        std::mem::take(&mut *self.server.suspicions.lock().unwrap()).join(" ")
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_that_is_emptied_between_two_runs_stops_the_sink_whatever_follows() {
    for change in [
        "TRUNCATE t; CREATE INDEX ON t (v)",
        "TRUNCATE t; ANALYZE t",
        "DELETE FROM t",
    ] {
        let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|a"]);
        world.run(change);
        assert_eq!(permanent(world.check().0).0, "table-changed");
        world.start().unwrap();
        let (_, text) = permanent(world.write(&[]));
        assert!(text.contains("was truncated"), "{change}");
        // `check` would show what follows a semicolon as the whole remedy.
        assert!(!text.contains("; "), "{text}");
        world.follow_advice(&text);
        world.start().unwrap();
        world.write(&["0 + 2|b"]).unwrap();
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_table_of_an_empty_view_can_be_created_again_as_by_an_upgrade_of_the_server() {
    for config in [defaults(), json!({ "soft_delete_column": "gone" })] {
        let mut world = deployed(t(COLUMNS), config, &["0 + 1|a"]);
        world.write(&["0 - 1"]).unwrap();
        // `pg_upgrade` makes every catalog entry newer than the checkpoint's row, and drops the statistics.
        world.run("CREATE TABLE new (LIKE t INCLUDING ALL); DROP TABLE t; ALTER TABLE new RENAME TO t; TRUNCATE t");
        world.start().unwrap();
        world.write(&["0 + 2|b"]).unwrap();
        assert_eq!(world.query(RECORD), ["t"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_repair_lets_the_sink_continue_after_a_truncation_and_a_replay_does_not() {
    for (nonce, continues) in [("released-1-2-repair", true), ("released-1-2", false)] {
        let mut world = World::open(t(COLUMNS), defaults(), "");
        world.snapshot(&["0 + 1|a"]).unwrap();
        world.run("TRUNCATE t");
        permanent(world.write(&[]));
        let frontier = world.frontier;
        let next = json!({ "nonce": nonce }).to_string();
        let info = Info {
            lower: frontier - 1,
            upper: frontier,
            committed: Some(frontier),
            rows: 1,
            ..Info::default()
        };
        let mut batch = TestBatch::new(&world.views, info, &world.rows(&["0 + 1|a"]), 1);
        let sink = world.sink.as_mut().unwrap();
        sink.write(&mut batch, world.checkpoint.as_deref(), &next)
            .unwrap();
        world.start().unwrap();
        assert_eq!(world.write(&["0 + 2|b"]).is_ok(), continues);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_record_commits_with_the_rows_and_the_checkpoint() {
    let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|a"]);
    world.run(
        "CREATE FUNCTION crash() RETURNS trigger LANGUAGE plpgsql AS
           'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); RETURN NULL; END';
         CREATE CONSTRAINT TRIGGER crash AFTER UPDATE OF tables_with_rows ON mz_wasm_sink
           INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION crash()",
    );
    world.write(&["0 - 1"]).unwrap_err();
    assert_eq!(world.query(&format!("{RECORD}; TABLE t")), ["t", "1|a"]);
    world.run("DROP TRIGGER crash ON mz_wasm_sink");
    world.server.disconnect();

    // The commit succeeds, and its worker does not learn that.
    let before = world.checkpoint.clone();
    let mut other = world.sink.take();
    world.start().unwrap();
    world.write(&["0 - 1"]).unwrap();
    assert_ne!(world.checkpoint, before);
    std::mem::swap(&mut world.sink, &mut other);
    world.write(&["0 + 2|b"]).unwrap();
    assert_eq!(world.query(RECORD), ["t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_checkpoint_table_of_an_earlier_release_gets_the_record_with_the_first_commit() {
    let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|a"]);
    world.run(DOWNGRADE);
    assert_eq!(world.warnings().unwrap(), [""; 0]);
    world.start().unwrap();
    world.write(&[]).unwrap();
    assert_eq!(world.query(RECORD), ["t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_checkpoint_table_that_is_busy_at_an_upgrade_gets_the_record_later() {
    let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|a"]);
    world.run(DOWNGRADE);
    world.run("BEGIN; TABLE mz_wasm_sink");
    world.start().unwrap();
    for _ in 0..5 {
        world.write(&[]).unwrap();
    }
    assert_eq!(world.take_logs().matches("tries again").count(), 3);
    world.run("COMMIT");
    for _ in 0..3 {
        world.write(&[]).unwrap();
    }
    assert_eq!(world.query(RECORD), ["t"]);
    world.run("TRUNCATE t");
    world.start().unwrap();
    assert_eq!(permanent(world.write(&[])).0, "table-changed");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_checkpoint_table_that_must_stay_as_it_is_still_works() {
    for is_published in [false, true] {
        let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|a"]);
        world.run(DOWNGRADE);
        if is_published {
            world.run("CREATE PUBLICATION p FOR TABLE mz_wasm_sink");
        } else {
            world.disown();
        }
        world.start().unwrap();
        world.write(&["0 + 2|b"]).unwrap();
        assert_eq!(world.take_suspicions(), "standing");
        assert_eq!(world.warnings().unwrap(), [""; 0]);

        // A running worker remembers its tables.
        world.run("TRUNCATE t");
        let (_, text) = permanent(world.write(&["0 + 3|c"]));
        world.follow_advice(&text);
        world.run(
            "ALTER TABLE mz_wasm_sink ADD tables_with_rows jsonb, ADD recorded_at timestamptz",
        );
        world.start().unwrap();
        world.write(&["0 + 3|c"]).unwrap();
        assert_eq!(world.query(RECORD), ["t"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_archive_whose_highest_keys_are_marked_still_has_rows() {
    let rows = Vec::from_iter((1..=150).map(|id| format!("0 + {id}|a")));
    let deletes = Vec::from_iter((2..=150).map(|id| format!("0 - {id}")));
    let rows = rows.iter().map(String::as_str);
    let deletes = deletes.iter().map(String::as_str);
    let config = json!({ "soft_delete_column": "gone" });
    let mut world = deployed(t(COLUMNS), config, &Vec::from_iter(rows));
    world.write(&Vec::from_iter(deletes)).unwrap();
    world.run("TRUNCATE t");
    assert_eq!(permanent(world.write(&[])).0, "table-changed");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_that_is_empty_at_an_upgrade_causes_a_suspicion() {
    let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|a"]);
    world.run(&format!("{DOWNGRADE}; TRUNCATE t"));
    world.start().unwrap();
    world.write(&[]).unwrap();
    assert_eq!(world.take_suspicions(), "once");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_cascade_or_a_dropped_partition_may_empty_a_table_and_a_truncation_of_it_may_not() {
    let child = "CREATE TABLE p (v text PRIMARY KEY); INSERT INTO p VALUES ('a'), ('b');
        CREATE TABLE t (id int PRIMARY KEY, v text REFERENCES p ON DELETE CASCADE)";
    let partitioned = "CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY RANGE (id);
        CREATE TABLE t1 PARTITION OF t FOR VALUES FROM (0) TO (2); CREATE TABLE t2 PARTITION OF t DEFAULT";
    for (tables, expiry) in [
        (child, "DELETE FROM p WHERE v = 'a'"),
        (partitioned, "DROP TABLE t1"),
    ] {
        let mut world = World::new(t(COLUMNS), defaults(), tables);
        world.deploy(&["0 + 1|a"]).unwrap();
        world.run(expiry);
        world.check().0.unwrap();
        world.start().unwrap();
        world.write(&["0 - 1", "0 + 2|b"]).unwrap();
        assert!(world.take_suspicions().ends_with("once"), "{expiry}");

        world.run("TRUNCATE t");
        world.start().unwrap();
        assert_eq!(permanent(world.write(&[])).0, "table-changed");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_commit_of_an_earlier_release_ends_the_record_and_a_command_of_this_one_does_not() {
    let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|a"]);
    world.start().unwrap();
    world.commit_with(&[], Vec::new(), 0).unwrap();
    assert_eq!(world.query(RECORD), ["t"]);

    // Release 0.1.8 commits the delete of the last row.
    world.run(
        "DELETE FROM t; UPDATE mz_wasm_sink SET checkpoint = 'of 0.1.8', committed_at = now()",
    );
    for _ in 0..2 {
        world.start().unwrap();
        world.commit_with(&[], Vec::new(), 0).unwrap();
        assert_eq!(world.take_suspicions(), "once");
    }
    world.write(&["0 + 2|b"]).unwrap();
    assert_eq!(world.query(RECORD), ["t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_truncation_that_leaves_rows_causes_one_suspicion() {
    let tables = "CREATE TABLE t (id int PRIMARY KEY, v text) PARTITION BY RANGE (id);
        CREATE TABLE t1 PARTITION OF t FOR VALUES FROM (0) TO (2); CREATE TABLE t2 PARTITION OF t DEFAULT";
    for (tables, change) in [
        ("", "TRUNCATE t; INSERT INTO t VALUES (1, 'a'); ANALYZE t"),
        (tables, "TRUNCATE t2"),
    ] {
        let mut world = World::open(t(COLUMNS), defaults(), tables);
        for is_reopened in [false, true] {
            world.snapshot(&["0 + 1|a", "0 + 2|b"]).unwrap();
            world.run(change);
            if is_reopened {
                world.start().unwrap();
            }
            world.write(&[]).unwrap();
            assert_eq!(world.take_suspicions(), "once", "{change}");
            world.start().unwrap();
            world.write(&[]).unwrap();
            assert_eq!(world.take_suspicions(), "");
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_rewrite_by_the_sink_causes_no_suspicion() {
    let mut world = deployed(t("id integer, v integer"), defaults(), &["0 + 1|1"]);
    world.swap("id integer, v bigint", &["0 + 1|1"]).unwrap();
    world.start().unwrap();
    world.write(&[]).unwrap();
    assert_eq!(world.take_suspicions(), "");
}
