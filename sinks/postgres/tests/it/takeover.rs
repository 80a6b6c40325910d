//! One sink owns a table: takeovers, tenants, and what `retire` drops.

use mz_sink_guest::{Info, Retire, Sink};
use serde_json::{Value, json};

use crate::deployment::{deployed, t};
use crate::rows::{TestBatch, view};
use crate::server::RUNTIME;
use crate::world::{Outcome, World, defaults, permanent};

const ALL: &str = "SELECT * FROM t ORDER BY 1";
const COLUMNS: &str = "id integer, x text";
const CREATE: &str = "CREATE TABLE t (id integer PRIMARY KEY, x text)";
const TABLES: &str = "SELECT tablename FROM pg_tables \
                      WHERE schemaname = 'public' AND tablename <> 'mz_wasm_sink' ORDER BY 1";

/// A sink that keeps running beside the one of the world.
struct Worker {
    sink: crate::world::Opened,
    checkpoint: String,
}

impl Worker {
    /// Commits one row, and keeps the text of the checkpoint.
    fn write(&mut self, world: &World, row: &str) -> Outcome {
        let info = Info {
            lower: world.frontier,
            upper: world.frontier + 1,
            committed: Some(world.frontier),
            rows: 1,
            ..Info::default()
        };
        let mut batch = TestBatch::new(&t(COLUMNS), info, &world.rows(&[row]), 1);
        self.sink
            .write(&mut batch, Some(&self.checkpoint), &self.checkpoint)
    }
}

impl World {
    fn detach(&mut self) -> Worker {
        Worker {
            sink: self.sink.take().unwrap(),
            checkpoint: self.checkpoint.take().unwrap(),
        }
    }

    fn deploy_as(&mut self, sink_id: &'static str, config: Value, rows: &[&str]) -> Outcome {
        self.sink_id = sink_id;
        self.config = config;
        self.deploy(rows)
    }

    /// Retires a sink as the host does. Returns what it has listed and logged.
    pub fn retire(&mut self, sink_id: &'static str, keep_data: bool) -> String {
        self.sink_id = sink_id;
        self.start().unwrap();
        self.server.logs.lock().unwrap().clear();
        let sink = self.sink.as_mut().unwrap();
        let listed = sink.belongings().unwrap();
        let mut held: Value = serde_json::from_str(self.checkpoint.as_ref().unwrap()).unwrap();
        held["nonce"] = format!("held-{}", held["nonce"].as_str().unwrap()).into();
        let info = Info {
            committed: Some(self.frontier),
            ..Info::default()
        };
        let held = held.to_string();
        let mut batch = TestBatch::new(&[], info, &[], 1);
        sink.write(&mut batch, self.checkpoint.as_deref(), &held)
            .unwrap();
        sink.retire(&held, keep_data).unwrap();
        format!("{listed:?} {:?}", self.server.logs.lock().unwrap())
    }
}

fn replace() -> Value {
    json!({ "on_existing": "replace" })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_second_sink_needs_replace_even_for_an_empty_table() {
    for config in [defaults(), json!({ "checkpoint_table": "other" })] {
        let mut world = deployed(t(COLUMNS), defaults(), &[]);
        let mut first = world.detach();
        let (code, text) = permanent(world.deploy_as("second", config, &["0 + 2|b"]));
        assert_eq!(code, "table-taken");
        assert!(text.contains("on_existing = \"replace\""), "{text}");
        first.write(&world, "0 + 1|a").unwrap();
        assert_eq!(world.query(ALL), ["1|a"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_displaced_sink_stops_and_stays_stopped_until_the_table_is_handed_back() {
    let elsewhere = json!({ "on_existing": "replace", "checkpoint_table": "a (b)" });
    for config in [replace(), elsewhere] {
        let mut world = deployed(t(COLUMNS), replace(), &["0 + 1|a"]);
        let mut first = world.detach();
        first.write(&world, "0 + 1|b").unwrap();
        world.deploy_as("second", config, &["0 + 2|b"]).unwrap();
        let mut second = world.detach();

        let (code, text) = permanent(first.write(&world, "0 + 3|c"));
        assert_eq!(code, "table-taken-over");
        assert!(text.contains("\"second\""), "{text}");
        let restarted = world.deploy_as("test", replace(), &["0 + 3|c"]);
        assert_eq!(permanent(restarted).0, "table-taken-over");
        second.write(&world, "0 + 4|d").unwrap();
        assert_eq!(world.query(ALL), ["2|b", "4|d"]);

        world.retire("test", true);
        world.deploy(&["0 + 5|e"]).unwrap();
        assert_eq!(permanent(second.write(&world, "0 + 6|f")).0, code);
        assert_eq!(world.query(ALL), ["5|e"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_takeover_waits_for_the_open_transaction_of_the_owner() {
    let mut world = deployed(t(COLUMNS), defaults(), &[]);
    let owner = RUNTIME.block_on(world.database.connect()).unwrap();
    let write = "BEGIN; UPDATE mz_wasm_sink SET frontier = 1; INSERT INTO t VALUES (1, 'late')";
    RUNTIME.block_on(owner.batch_execute(write)).unwrap();
    let commit = RUNTIME.spawn(async move {
        let blocks = "SELECT FROM pg_locks \
                      WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
        while owner.query(blocks, &[]).await.unwrap().is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        owner.batch_execute("COMMIT").await.unwrap();
    });
    world.deploy_as("second", replace(), &["0 + 2|b"]).unwrap();
    assert_eq!(world.query("SELECT min(frontier) FROM mz_wasm_sink"), ["1"]);
    RUNTIME.block_on(commit).unwrap();
    assert_eq!(world.query(ALL), ["2|b"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_tenant_takes_over_only_from_its_own_sinks() {
    let mut world = World::new(t(COLUMNS), defaults(), "");
    for (owner, taker, is_allowed) in [
        ("acme.a", "acme.b", true),
        ("acme.a", "operator", true),
        ("acme.a", "acme2.a", false),
        ("operator", "acme.a", false),
    ] {
        for is_recorded in [true, false] {
            world.run("DROP TABLE IF EXISTS t, mz_wasm_sink, own");
            world.deploy_as(owner, defaults(), &["0 + 1|a"]).unwrap();
            if !is_recorded {
                world.run("COMMENT ON TABLE t IS NULL");
            }
            let config = json!({ "on_existing": "replace", "checkpoint_table": "own" });
            let outcome = world.deploy_as(taker, config, &["0 + 2|b"]);
            assert_eq!(world.query(ALL), [if is_allowed { "2|b" } else { "1|a" }]);
            if !is_allowed {
                let (code, text) = permanent(outcome);
                assert!(code == "table-taken" && !text.contains(owner), "{text}");
            }
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_that_does_not_own_the_table_takes_over_with_the_printed_statement() {
    let mut world = World::open(t(COLUMNS), defaults(), CREATE);
    world.disown();
    world.deploy(&["0 + 1|a"]).unwrap();
    let mut first = world.detach();
    let (code, text) = permanent(world.deploy_as("second", replace(), &["0 + 2|b"]));
    assert_eq!(code, "table-taken");
    first.write(&world, "0 + 1|b").unwrap();
    world.follow_advice(&text);
    world.deploy(&["0 + 2|b"]).unwrap();
    assert_eq!(
        permanent(first.write(&world, "0 + 3|c")).0,
        "table-taken-over"
    );
    assert_eq!(world.query(ALL), ["2|b"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_predecessor_neither_drops_nor_renames_the_table_of_its_successor() {
    let both = || [t(COLUMNS), vec![view("u", COLUMNS, &["id"])]].concat();
    for removes_view in [false, true] {
        let mut world = deployed(both(), defaults(), &["0 + 1|a"]);
        world.views = t(COLUMNS);
        world.deploy_as("second", replace(), &["0 + 2|b"]).unwrap();
        world.swap("id integer, x date", &["0 + 2|NULL"]).unwrap();
        world.views = both();
        if removes_view {
            world.views.remove(0);
            world.deploy_as("test", defaults(), &[]).unwrap();
        }
        let report = world.retire("test", false);
        assert_eq!(report.contains("another sink"), !removes_view, "{report}");
        assert_eq!(world.query(TABLES), ["t"]);
        assert_eq!(world.query(ALL), ["2|NULL"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn retire_drops_only_what_the_sink_has_created() {
    let recreate = format!("DROP TABLE t; {CREATE}");
    for (before, after, reason) in [
        ("", "", None),
        (CREATE, "", Some("it is yours")),
        ("", &*recreate, Some("it is yours")),
        ("", "COMMENT ON TABLE t IS NULL", Some("older release")),
        ("", "ALTER TABLE t ADD mine text", Some("has columns")),
    ] {
        for is_removed in [false, true] {
            let mut world = World::new(t(COLUMNS), defaults(), before);
            world.deploy(&["0 + 1|a"]).unwrap();
            // An added view, and a column that has left its view.
            for columns in ["id integer, x text, y text", COLUMNS] {
                world.views = [t(COLUMNS), vec![view("u", columns, &["id"])]].concat();
                world.deploy(&["0 + 1|a"]).unwrap();
            }
            world.run(after);
            if is_removed {
                world.views.remove(0);
                world.deploy(&[]).unwrap();
            }
            let report = world.retire("test", false);
            let expected = match reason {
                Some("has columns") if is_removed => "is kept",
                Some(reason) if !is_removed => reason,
                // The application's table has ceased to be the sink's concern with its view.
                _ => "table",
            };
            assert!(report.contains(expected), "{report}");
            assert_eq!(world.query(TABLES).len(), reason.iter().len(), "{report}");
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn retire_names_the_table_of_a_view_that_is_no_longer_configured() {
    let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|a"]);
    world.views = vec![view("u", COLUMNS, &["id"])];
    let report = world.retire("test", false);
    assert!(
        report.contains("is kept: its view is no longer"),
        "{report}"
    );
    assert_eq!(world.query(TABLES), ["t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn of_two_sinks_from_an_older_release_the_last_writer_becomes_the_owner() {
    let mut world = deployed(t(COLUMNS), defaults(), &[]);
    world.deploy_as("second", replace(), &["0 + 2|b"]).unwrap();
    world.deploy_as("third", replace(), &["0 + 3|c"]).unwrap();
    world.run("COMMENT ON TABLE t IS 'mine'");
    let comment = "SELECT obj_description('t'::regclass)";

    world.retire("test", false);
    assert_eq!(world.query(comment), ["mine"]);
    world.deploy_as("third", defaults(), &["0 + 4|d"]).unwrap();
    assert_eq!(
        world.query(comment),
        ["mine (owned by mz-wasm-sink third@mz_wasm_sink)"]
    );
    let restarted = world.deploy_as("second", replace(), &[]);
    assert_eq!(permanent(restarted).0, "table-taken-over");
    assert_eq!(world.query(ALL), ["4|d"]);
}
