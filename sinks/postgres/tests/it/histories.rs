//! Tables that keep every version of a row. Times are milliseconds, and the first snapshot is at 109.

use mz_sink_guest::{ReadBack, Retire};
use serde_json::{Value, json};

use crate::deployment::{deployed, t};
use crate::rows::view;
use crate::server::RUNTIME;
use crate::world::{Outcome, World, permanent};

const KINDS: [&str; 2] = ["scd2", "log"];

fn settings(kind: &str) -> Value {
    json!({ "tables": { "t": { "history": kind } }, "on_violation": "reject" })
}

/// A history of `id integer, v text` whose first snapshot has these rows.
fn history(kind: &str, rows: &[&str]) -> World {
    let mut world = World::open(t("id integer, v text"), settings(kind), "");
    world.state(rows).unwrap();
    world
}

fn time(column: &str, uncertain: &str) -> String {
    format!(
        "coalesce(trim_scale(extract(epoch FROM nullif({column}, 'infinity')) * 1000)::text, '') \
         || CASE WHEN {uncertain} THEN '?' ELSE '' END"
    )
}

impl World {
    /// Commits a snapshot, whose rows have the last time of its batch.
    fn state(&mut self, rows: &[&str]) -> Outcome {
        let mut rows = self.rows(rows);
        rows.iter_mut().for_each(|row| row.time = self.frontier + 9);
        self.commit(&rows, true)
    }

    /// Writes rows of a repair or a replay, each with its own time.
    fn command(&mut self, rows: &[(u64, &str)]) -> Outcome {
        let mut parsed = self.rows(&Vec::from_iter(rows.iter().map(|(_, row)| *row)));
        for (row, (time, _)) in parsed.iter_mut().zip(rows) {
            row.time = *time;
        }
        self.commit_with(&parsed, Vec::new(), 0)
    }

    /// The rows of the history, with `?` after an uncertain time.
    fn versions(&self) -> String {
        let (times, order) = if self.config["tables"]["t"]["history"] == "scd2" {
            let from = time("valid_from", "mz_from_uncertain");
            let to = time("valid_to", "mz_to_uncertain");
            (format!("{from}, '..', {to}"), "valid_from")
        } else {
            let time = time("mz_time", "mz_time_uncertain");
            (format!("mz_op, '@', {time}"), "mz_time")
        };
        let query = format!("SELECT concat(id, v, ' ', {times}) FROM t ORDER BY id, {order}");
        self.query(&query).join(", ")
    }

    fn open_rows(&mut self) -> String {
        let rows = self.read_back(0, 2);
        let rows = rows
            .iter()
            .map(|row| format!("{}{}", row["id"], row["v"].as_str().unwrap()));
        Vec::from_iter(rows).join(" ")
    }

    fn holes(&self) -> usize {
        self.query("SELECT FROM mz_wasm_sink_history WHERE hole IS NOT NULL")
            .len()
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn every_change_is_stored_at_its_time_however_it_is_chunked() {
    let expected = [
        "1a 109?..110, 1b 110..112, 1c 112..113, 1d 115.., 2x 109?..111, 3y 111..114, NULL",
        "1a insert@109?, 1b update@110, 1c update@112, 1 delete@113, 1d insert@115, \
         2x insert@109?, 2 delete@111, 3y insert@111, 3 delete@114, NULL",
    ];
    let of_null = ["n 111..116, o 116..", "n insert@111, o update@116"];
    for ((kind, expected), of_null) in KINDS.into_iter().zip(expected).zip(of_null) {
        for in_chunk in [1, 3, 1000] {
            let mut world = history(kind, &["0 + 1|a", "0 + 2|x"]);
            world.in_chunk = in_chunk;
            let changes = [
                "0 +@0 1|b",
                "0 -@1 2|NULL",
                "0 +@1 3|y",
                "0 +@1 NULL|n",
                "0 +@2 1|c",
                "0 -@3 1|NULL",
                "0 -@4 3|NULL",
                "0 +@5 1|d",
                "0 +@6 NULL|o",
            ];
            world.write(&changes).unwrap();
            assert_eq!(world.versions(), expected.replace("NULL", of_null));
            assert_eq!(world.open_rows(), "1d nullo");
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_snapshot_or_a_repair_adds_only_what_differs() {
    let expected = [
        "1a 109?..129?, 2b 109?..119?, 2B 119?..119.001?, 2C 119.001?..129?, 3c 109?..119?, 4d 119?..119.001?",
        "1a insert@109?, 1 delete@129?, 2b insert@109?, 2B update@119?, 2C update@119.001?, 2 delete@129?, \
         3c insert@109?, 3 delete@119?, 4d insert@119?, 4 delete@119.001?",
    ];
    for (kind, expected) in KINDS.into_iter().zip(expected) {
        let mut world = history(kind, &["0 + 1|a", "0 + 2|b", "0 + 3|c"]);
        world.state(&["0 + 1|a", "0 + 2|B", "0 + 4|d"]).unwrap();
        let repair = ["0 + 1|a", "0 + 2|C", "0 - 3|NULL", "0 - 4|NULL"];
        world.command(&repair.map(|row| (119, row))).unwrap();
        assert_eq!(world.open_rows(), "1a 2C");
        world.state(&[]).unwrap();
        assert_eq!(world.versions(), expected);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_unchanged_row_of_any_type_gets_no_new_version() {
    let columns = "id integer, a numeric, b text, c jsonb, d double precision, e interval, f text";
    let row = r#"0 + 1|1.5|abc|{"b": 1, "a": 2}|NaN|1 month|7"#;
    for kind in KINDS {
        let mut config = settings(kind);
        config["tables"]["t"]["types"] =
            json!({ "a": "numeric(10,2)", "b": "varchar(3)", "f": "bigint" });
        let mut world = World::open(t(columns), config, "");
        world.state(&[row]).unwrap();
        world.state(&[row]).unwrap();
        assert_eq!(world.query("SELECT count(*) FROM t"), ["1"]);
        world.state(&[&row.replace("1 month", "30 days")]).unwrap();
        assert_eq!(world.query("SELECT count(*) FROM t"), ["2"]);
        world.config["on_rejected_snapshot"] = "accept".into();
        world.start().unwrap();
        let too_long = row.replace("1 month", "30 days").replace("abc", "abcd");
        world.state(&[&too_long]).unwrap();
        assert_eq!(world.rejections(), [(0, "refused-by-database")]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_replay_puts_rejected_versions_at_their_own_times() {
    let changes = [
        "0 +@0 1|bad1",
        "0 +@0 2|bad2",
        "0 +@0 3|bad3",
        "0 +@1 4|bad4",
        "0 +@2 1|bad5",
        "0 -@3 2|NULL",
        "0 +@4 1|good",
    ];
    let letters = [
        (110, "0 + 1|bad1"),
        (110, "0 + 2|bad2"),
        (110, "0 + 3|bad3"),
        (111, "0 + 4|bad4"),
        (112, "0 + 1|bad5"),
        (130, "0 + 5|bad6"),
    ];
    let expected = [
        "1a 109?..110, 1bad1 110..112, 1bad5 112..114, 1good 114.., 2bad2 110..113, \
         3c 109?..110, 3bad3 110..129?, 3c 129?.., 4bad4 111..129?, 5bad6 130..",
        "1a insert@109?, 1bad1 update@110, 1bad5 update@112, 1good update@114, 2bad2 insert@110, 2 delete@113, \
         3c insert@109?, 3bad3 update@110, 3c update@129?, 4bad4 insert@111, 4 delete@129?, 5bad6 insert@130",
    ];
    for (kind, expected) in KINDS.into_iter().zip(expected) {
        for in_chunk in [1, 1000] {
            let mut world = history(kind, &["0 + 1|a", "0 + 3|c"]);
            world.in_chunk = in_chunk;
            world.run("ALTER TABLE t ADD CONSTRAINT strict CHECK (v !~ 'bad')");
            world.write(&changes).unwrap();
            assert_eq!(world.rejected.len(), 5);
            world.state(&["0 + 1|good", "0 + 3|c"]).unwrap();
            world.write(&["0 + 5|bad6"]).unwrap();
            world.command(&letters).unwrap();
            assert_eq!((world.rejected.len(), world.holes()), (6, 6));

            world.run("ALTER TABLE t DROP CONSTRAINT strict");
            world.command(&letters[4..]).unwrap();
            // A replay whose process died after the commit is repeated.
            for _ in 0..2 {
                world.command(&letters).unwrap();
                assert_eq!((world.rejected.len(), world.holes()), (0, 0));
                assert_eq!(world.versions(), expected);
            }
            world.command(&[(115, "0 + 1|rolled back")]).unwrap();
            assert_eq!(world.rejections(), [(0, "no-place")]);
            assert_eq!(world.versions(), expected);
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_snapshots_reject_again_is_one_version_however_it_is_stored() {
    let row = "0 + 1|bad";
    let letters = [(110, row), (129, row), (139, row)];
    let expected = [
        "1a 109?..110, 1bad 110..",
        "1a insert@109?, 1bad update@110",
    ];
    // Without a dead letter, a snapshot stores the row. The last write is that of a repair.
    let first_writes = [
        &letters[..],
        &letters[..1],
        &letters[1..2],
        &letters[2..],
        &[],
        &[(149, row)],
    ];
    for (kind, expected) in KINDS.into_iter().zip(expected) {
        for first in first_writes {
            let mut world = history(kind, &["0 + 1|a"]);
            world.run("ALTER TABLE t ADD CONSTRAINT strict CHECK (v !~ 'bad')");
            world.write(&[row]).unwrap();
            for _ in 0..2 {
                world.state(&[row]).unwrap();
                assert_eq!((world.rejected.len(), world.holes()), (1, 1));
            }
            world.write(&[]).unwrap();
            world.command(&letters).unwrap();
            assert_eq!((world.rejected.len(), world.holes()), (3, 1));

            world.run("ALTER TABLE t DROP CONSTRAINT strict");
            world.command(&[(115, "0 + 1|rolled back")]).unwrap();
            assert_eq!(world.rejections(), [(0, "no-place")]);
            if first.is_empty() {
                world.state(&[row]).unwrap();
            } else {
                world.command(first).unwrap();
            }
            assert_eq!((world.versions(), world.holes()), (expected.into(), 0));
            world.command(&letters).unwrap();
            assert_eq!(
                (world.versions(), world.rejected.len()),
                (expected.into(), 0)
            );
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_rejected_row_whose_partition_is_gone_is_stored_by_the_next_snapshot() {
    let mut world = partitioned("log");
    world.state(&["0 + 1|a"]).unwrap();
    world.run("ALTER TABLE t ADD CONSTRAINT strict CHECK (v !~ 'bad')");
    world.write(&["0 + 1|bad"]).unwrap();
    world.run("DROP TABLE t1; ALTER TABLE t DROP CONSTRAINT strict");
    world.state(&["0 + 1|bad"]).unwrap();
    assert_eq!(world.versions(), "1bad update@129?");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_key_that_could_not_be_stored_gets_its_whole_history_later() {
    let expected = ["70000a 110..111", "70000a insert@110, 70000 delete@111"];
    for (kind, expected) in KINDS.into_iter().zip(expected) {
        let mut world = history(kind, &[]);
        world.run("ALTER TABLE t ALTER id TYPE smallint");
        world.write(&["0 +@0 70000|a", "0 -@1 70000|NULL"]).unwrap();
        assert_eq!(world.versions(), "");
        world.run("ALTER TABLE t ALTER id TYPE integer");
        world.command(&[(110, "0 + 70000|a")]).unwrap();
        assert_eq!(world.versions(), expected);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_refused_version_stops_the_sink_by_default() {
    for kind in KINDS {
        let mut world = history(kind, &["0 + 1|a"]);
        world.config["on_violation"] = "stop".into();
        world.run("ALTER TABLE t ADD CHECK (v <> 'bad')");
        world.start().unwrap();
        let before = world.versions();
        assert_eq!(permanent(world.write(&["0 + 1|bad"])).0, "row-refused");
        assert_eq!(world.versions(), before);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_older_checkpoint_repeats_no_version_and_an_older_snapshot_stops() {
    for kind in KINDS {
        let mut world = history(kind, &["0 + 1|a"]);
        world.write(&["0 +@1 1|b", "0 +@5 1|c"]).unwrap();
        world.frontier = 110;
        world
            .write(&["0 +@1 1|b", "0 +@5 1|c", "0 +@7 1|d"])
            .unwrap();
        assert_eq!(
            world.query("SELECT string_agg(v, '' ORDER BY v) FROM t"),
            ["abcd"]
        );
        world.frontier = 100;
        assert_eq!(permanent(world.state(&["0 + 1|e"])).0, "history-time");
        assert_eq!(permanent(world.state(&[])).0, "history-time");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn no_schema_change_touches_a_closed_version() {
    for kind in KINDS {
        let mut config = settings(kind);
        config["on_removed_column"] = "drop".into();
        let mut world = deployed(t("id integer, v text"), config, &["0 + 1|a", "0 + 2|b"]);
        world.deploy(&["0 + 1|c", "0 + 2|b"]).unwrap();
        let all = "SELECT concat(id, v, w) FROM t ORDER BY 1";
        (world.swap(
            "id integer, v text, w integer",
            &["0 + 1|c|NULL", "0 + 2|b|7"],
        ))
        .unwrap();
        assert_eq!(world.query(all), ["1a", "1c", "2b", "2b7"]);
        world
            .swap("id bigint, w bigint", &["0 + 1|NULL", "0 + 2|8"])
            .unwrap();
        assert_eq!(world.query(all), ["1a", "1c", "28", "2b", "2b7"]);

        let lossy = world.swap("id bigint, w bigint, v integer", &["0 + 1|NULL|3"]);
        assert_eq!(permanent(lossy).0, "marked-rows");
        for columns in ["w bigint, id bigint", "other integer, id bigint, w bigint"] {
            let (code, text) = permanent(world.swap(columns, &[]));
            assert_eq!(code, "history-table", "{text}");
            assert!(text.contains("another key"), "{text}");
        }
        assert_eq!(world.query(all), ["1a", "1c", "28", "2b", "2b7"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_never_becomes_or_stops_being_a_history() {
    let kinds = [json!(null), json!("scd2"), json!("log")];
    for (from, to) in kinds
        .iter()
        .flat_map(|from| kinds.iter().map(move |to| (from, to)))
    {
        let config =
            |kind| json!({ "tables": { "t": { "history": kind } }, "on_existing": "replace" });
        let mut world = deployed(t("id integer, v text"), config(from), &["0 + 1|a"]);
        world.config = config(to);
        if from == to {
            continue;
        }
        let before = world.query("TABLE t");
        for columns in ["id integer, v text", "id integer, w text"] {
            let (code, text) = permanent(world.swap(columns, &["0 + 2|b"]));
            assert_eq!(code, "history-table", "{from} to {to}: {text}");
            assert!(text.contains("another `name`"), "{text}");
        }
        assert_eq!(world.query("TABLE t"), before);
        world.config["tables"]["t"]["name"] = "u".into();
        world.swap("id integer, v text", &["0 + 2|b"]).unwrap();
        assert_eq!(world.query("SELECT id, v FROM u"), ["2|b"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_history_needs_a_key_and_free_column_names() {
    let open =
        |columns, key| World::new(vec![view("t", columns, key)], settings("scd2"), "").start();
    assert_eq!(permanent(open("id integer", &[])).0, "no-key");
    assert_eq!(
        permanent(open("id integer, valid_to date", &["id"])).0,
        "same-name"
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn retire_keeps_a_history_unless_it_is_empty() {
    for (rows, tables) in [(&["0 + 1|a"][..], "1"), (&[], "0")] {
        let mut world = deployed(t("id integer, v text"), settings("scd2"), rows);
        let checkpoint = world.checkpoint.clone().unwrap();
        world
            .sink
            .as_mut()
            .unwrap()
            .retire(&checkpoint, false)
            .unwrap();
        assert_eq!(world.query("SELECT count(to_regclass('t'))"), [tables]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_version_that_a_trigger_skips_is_refused() {
    for kind in KINDS {
        let mut world = history(kind, &["0 + 1|a"]);
        world.run(
            "CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS
                 'BEGIN RETURN CASE WHEN NEW.v = ''skip'' THEN NULL ELSE NEW END; END';
             CREATE TRIGGER skip BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION skip()",
        );
        world.start().unwrap();
        let changes = ["0 +@0 1|skip", "0 +@1 1|c", "0 -@2 1|NULL"];
        world.write(&changes).unwrap();
        assert_eq!(world.rejections().len(), 1);
        world.state(&["0 + 2|skip", "0 + 3|x"]).unwrap();
        assert_eq!(world.holes(), 2);

        world.run("DROP TRIGGER skip ON t");
        world.start().unwrap();
        world.command(&[(110, "0 + 1|skip")]).unwrap();
        assert!(world.versions().contains("1skip"));
        assert_eq!(world.holes(), 1);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_role_needs_no_privilege_to_delete() {
    for kind in KINDS {
        let mut world = history(kind, &["0 + 1|a", "0 + 2|x"]);
        world.run("REVOKE DELETE ON t FROM CURRENT_USER");
        assert_eq!(
            world.query("SELECT has_table_privilege('t', 'DELETE')::text"),
            ["false"]
        );
        world.start().unwrap();
        world.write(&["0 + 1|b"]).unwrap();
        world.state(&["0 + 1|c"]).unwrap();
        assert_eq!(world.open_rows(), "1c");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_foreign_key_from_old_versions_to_current_rows_gets_a_warning() {
    let views = vec![
        view("t", "id integer, v text", &["id"]),
        view("parents", "id text", &["id"]),
    ];
    let mut world = World::open(views, settings("scd2"), "");
    world.state(&[]).unwrap();
    world.run("ALTER TABLE t ADD FOREIGN KEY (v) REFERENCES parents DEFERRABLE");
    let warnings = world.warnings().unwrap().concat();
    assert!(
        warnings.contains("while an old version refers"),
        "{warnings}"
    );
    world.start().unwrap();
}

/// A history with a partition for the times before 120, which `check` has completed.
fn partitioned(kind: &str) -> World {
    let column = if kind == "scd2" {
        "valid_to"
    } else {
        "mz_time"
    };
    let bound = |ms: u32| format!("('1970-01-01 00:00:00.{ms}+00')");
    let (early, late) = (bound(120), bound(999));
    let create = format!(
        "CREATE TABLE t ({column} timestamptz) PARTITION BY RANGE ({column});
         CREATE TABLE t1 PARTITION OF t FOR VALUES FROM (MINVALUE) TO {early};
         CREATE TABLE t2 PARTITION OF t FOR VALUES FROM {early} TO {late}"
    );
    let mut world = World::new(t("id integer, v text"), settings(kind), &create);
    let (outcome, findings) = world.check();
    assert!(outcome.is_err());
    findings.iter().for_each(|finding| world.run(&finding.sql));
    assert_eq!(world.warnings().unwrap(), [""; 0]);
    world.start().unwrap();
    world
}

#[test]
#[ignore = "needs PostgreSQL"]
fn old_partitions_can_be_dropped_while_the_sink_runs() {
    let expected = [
        "1b 110..120, 1c 120..130, 1d 130.., 2x 109?..",
        "1c update@120, 1d update@130, 2x insert@149?",
    ];
    for (kind, expected) in KINDS.into_iter().zip(expected) {
        let mut world = partitioned(kind);
        world.state(&["0 + 1|a", "0 + 2|x"]).unwrap();
        world.write(&["0 + 1|b"]).unwrap();
        world.write(&["0 + 1|c"]).unwrap();
        world.run("DROP TABLE t1");
        world.write(&["0 + 1|d"]).unwrap();
        if kind == "log" {
            let missing = br#"{"mz:missing": [{"id": "1"}, {"id": "2"}]}"#;
            let expired = world.sink.as_mut().unwrap().rows(0, Some(missing), 10);
            assert_eq!(expired.unwrap().rows, "[1]");
        }
        world.state(&["0 + 1|d", "0 + 2|x"]).unwrap();
        assert_eq!(world.versions(), expected);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_version_is_closed_although_the_application_updates_it_meanwhile() {
    let mut world = history("scd2", &["0 + 1|a"]);
    world.run("ALTER TABLE t ADD note text");
    world.write(&["0 + 2|b"]).unwrap();
    let application = RUNTIME.block_on(world.database.connect()).unwrap();
    let update = application.batch_execute("BEGIN; UPDATE t SET note = 'mine'");
    RUNTIME.block_on(update).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| {
            let is_blocking = "SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid))";
            RUNTIME.block_on(async {
                while application.execute(is_blocking, &[]).await.unwrap() == 0 {}
                application.batch_execute("COMMIT").await.unwrap();
            });
        });
        world.write(&["0 - 1|NULL"]).unwrap();
    });
    assert_eq!(world.versions(), "1a 109?..120, 2b 110..");
}

/// `HISTORY_VERSIONS` sets the number of closed versions, for a run with millions of them.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_commit_reads_no_closed_version() {
    let closed = std::env::var("HISTORY_VERSIONS").unwrap_or("20000".into());
    let epoch = "timestamptz 'epoch' - g * interval '1 second'";
    let rows = Vec::from_iter((0..200).map(|id| format!("0 + {id}|a")));
    let rows = Vec::from_iter(rows.iter().map(String::as_str));
    let changes = |round: usize| {
        let ids = (0..20).map(|at| round * 20 + at);
        let changes = ids.flat_map(|id| {
            [
                format!("0 + {id}|b"),
                format!("0 - {}|NULL", id + 100),
                format!("0 + {}|c", id + 200),
            ]
        });
        vec![Vec::from_iter(changes)]
    };
    for (kind, own, index) in [
        (
            "scd2",
            format!("{epoch} - interval '1 second', {epoch}, false, false"),
            "valid_to",
        ),
        ("log", format!("'update', {epoch}, false"), "mz_time"),
    ] {
        let mut world = history(kind, &rows);
        world.run("ALTER TABLE t SET (autovacuum_enabled = off)");
        world.write(&["0 + 999|first"]).unwrap();
        let without = world.cost(&changes(0)).rows;
        world.run(&format!(
            "INSERT INTO t SELECT g % 200, 'old', {own} FROM generate_series(1, {closed}) g"
        ));
        let setups = [
            "",
            &format!("CREATE INDEX ON t ({index})"),
            "ANALYZE t",
            "BEGIN; DELETE FROM t; ANALYZE t; ROLLBACK",
        ];
        for (round, setup) in (1..).zip(setups) {
            world.run(setup);
            // The first commit checks the altered table again.
            world.write(&[&format!("0 + 999|{round}")]).unwrap();
            let with = world.cost(&changes(round)).rows;
            assert!(
                with <= without,
                "{kind}, {setup}: {with} rows instead of {without}"
            );
        }
    }
}
