//! NULL in a key is a value like any other.

use mz_sink_core::types::View;
use mz_sink_guest::Error;
use serde_json::json;

use crate::deployment::{deployed, t};
use crate::rows::view;
use crate::world::{World, defaults, permanent};

const ALL: &str = "SELECT * FROM t ORDER BY t";
const CONSTRAINTS: &str = "SELECT pg_get_constraintdef(oid) FROM pg_constraint \
                           WHERE conrelid = 't'::regclass AND contype IN ('p', 'u')";

fn three() -> Vec<View> {
    let columns = "a integer, b text, c integer, v text";
    vec![view("t", columns, &["a", "b", "c"])]
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_table_keeps_its_primary_key_until_the_first_null() {
    let mut world = deployed(t("g text, n integer"), defaults(), &["0 + a|1"]);
    world.write(&["0 + b|2", "0 - NULL|NULL"]).unwrap();
    assert_eq!(world.query(CONSTRAINTS), ["PRIMARY KEY (g)"]);

    world.write(&["0 - a|NULL", "0 + NULL|3"]).unwrap();
    assert_eq!(world.query(CONSTRAINTS), ["UNIQUE NULLS NOT DISTINCT (g)"]);
    world.write(&["0 + NULL|4"]).unwrap();
    assert_eq!(world.query(ALL), ["b|2", "NULL|4"]);
    world.start().unwrap();
    world.write(&["0 - NULL|NULL", "0 - b|NULL"]).unwrap();
    assert!(world.query(ALL).is_empty());
    assert!(world.rejected.is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn every_pattern_of_nulls_is_written_found_and_read_back_on_every_path() {
    const TABLE: &str =
        "CREATE TABLE t (a int, b text, c int, v text, UNIQUE NULLS NOT DISTINCT (a, b, c)";
    let values = |at: usize| ["1", "2", "NULL"][at % 3];
    let keys = Vec::from_iter((0..27).map(|at| [at / 9, at / 3, at].map(values).join("|")));
    for before in [
        String::new(),
        format!("{TABLE})"),
        // Updates come first.
        format!("{TABLE}, id serial)"),
        // Rows exchange their values on the slow path.
        format!("{TABLE}, UNIQUE (v))"),
    ] {
        let mut world = World::open(three(), defaults(), &before);
        let check = |world: &mut World, expected: &[String]| {
            let rows = world.query("SELECT '0 + ' || array_to_string(ARRAY[a::text, b, c::text, v], '|', 'NULL') FROM t ORDER BY a, b, c");
            assert_eq!(rows, expected, "{before}");
            let whole = world.read_back(0, 100);
            assert_eq!(whole.len(), expected.len());
            for page in [1, 4] {
                assert_eq!(world.read_back(0, page), whole, "{before}");
            }
        };
        let puts = |shift: usize, step: usize| {
            let put = |at| format!("0 + {}|v{}", keys[at], (at + shift) % 27);
            Vec::from_iter((0..27).step_by(step).map(put))
        };
        let commit = |world: &mut World, rows: &[String], is_snapshot| {
            let rows = world.rows(&Vec::from_iter(rows.iter().map(String::as_str)));
            world.commit(&rows, is_snapshot).unwrap();
        };
        for (rows, is_snapshot) in [
            (puts(0, 1), true),
            (puts(1, 1), false),
            (puts(2, 2), true),
            (puts(2, 1), true),
        ] {
            commit(&mut world, &rows, is_snapshot);
            check(&mut world, &rows);
        }
        let deletes = (1..27)
            .step_by(2)
            .map(|at| format!("0 - {}|NULL", keys[at]));
        commit(&mut world, &Vec::from_iter(deletes), false);
        check(&mut world, &puts(2, 2));
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn changes_with_nulls_read_only_their_own_rows() {
    for more in ["", "ALTER TABLE t ADD id serial;"] {
        let mut world = deployed(three(), defaults(), &["0 + NULL|NULL|NULL|x"]);
        world.run(&format!(
            "{more} INSERT INTO t SELECT nullif(i % 2, 0), nullif(i % 3, 0), i, 'x' FROM generate_series(1, 20000) i;
             ANALYZE t;
             CREATE TABLE reads (n bigint);
             CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               INSERT INTO public.reads SELECT seq_scan * 20000 + idx_tup_fetch FROM pg_stat_xact_user_tables
                 WHERE relname = 't';
               RETURN NULL; END $$;
             CREATE CONSTRAINT TRIGGER note AFTER UPDATE ON mz_wasm_sink INITIALLY DEFERRED
               FOR EACH ROW EXECUTE FUNCTION note()"
        ));
        world.start().unwrap();
        // The counters of a session include its earlier transactions.
        world.server.disconnect();
        let or_null = |value: usize| {
            if value == 0 {
                "NULL".into()
            } else {
                value.to_string()
            }
        };
        let change = |i: usize| {
            format!(
                "0 {} {}|{}|{i}|y",
                if i.is_multiple_of(5) { '-' } else { '+' },
                or_null(i % 2),
                or_null(i % 3)
            )
        };
        let changes = Vec::from_iter((1..=300).map(change));
        world
            .write(&Vec::from_iter(changes.iter().map(String::as_str)))
            .unwrap();
        assert_eq!(
            world.query("SELECT count(*), count(*) FILTER (WHERE v = 'y') FROM t"),
            ["19941|240"]
        );
        let reads = world.query("SELECT n FROM reads");
        assert!(reads[0].parse::<u32>().unwrap() <= 600, "{more} {reads:?}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_null_can_arrive_with_a_schema_change_and_the_key_can_change_afterwards() {
    let mut world = deployed(t("g text, n integer"), defaults(), &["0 + a|1"]);
    world
        .swap("g text, n integer, m integer", &["0 + NULL|1|2"])
        .unwrap();
    assert_eq!(world.query(ALL), ["NULL|1|2"]);

    let columns = "g text, n integer, m integer";
    world.views = vec![
        view("t", columns, &["n"]),
        view("added", "k integer", &["k"]),
    ];
    world
        .deploy(&["0 + x|NULL|2", "0 + x|1|2", "1 + NULL"])
        .unwrap();
    assert_eq!(world.query(CONSTRAINTS), ["UNIQUE NULLS NOT DISTINCT (n)"]);
    assert_eq!(world.query("TABLE added"), ["NULL"]);

    world.views[0] = view("t", columns, &["m"]);
    world.deploy(&["0 + x|1|2", "0 + x|1|3"]).unwrap();
    assert_eq!(world.query(CONSTRAINTS), ["PRIMARY KEY (m)"]);
    assert_eq!(world.query(ALL), ["x|1|2", "x|1|3"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_parent_with_a_null_key_is_deleted_after_its_children() {
    let views = vec![
        view("t", "g text", &["g"]),
        view("c", "id integer, g text", &["id"]),
    ];
    let mut world = deployed(
        views,
        defaults(),
        &["0 + NULL", "0 + a", "0 + b", "1 + 1|a"],
    );
    world.run("ALTER TABLE c ADD FOREIGN KEY (g) REFERENCES t (g) ON DELETE CASCADE DEFERRABLE");
    world.write(&["0 - NULL", "0 - a", "1 + 1|b"]).unwrap();
    assert_eq!(
        world.query("SELECT * FROM t FULL JOIN c USING (g)"),
        ["b|1"]
    );
    world.write(&["0 + NULL"]).unwrap();
    world.snapshot(&["0 + NULL"]).unwrap();
    assert_eq!(world.query(ALL), ["NULL"]);
    world.snapshot(&[]).unwrap();
    assert!(world.query(ALL).is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_primary_key_that_others_need_stays_and_the_remedy_works() {
    for (before, after, reason, remedy) in [
        (
            "CREATE TABLE t (g text PRIMARY KEY, n int)",
            "",
            "constraints that are yours",
            None,
        ),
        (
            "CREATE TABLE t (g text UNIQUE, n int)",
            "",
            "constraints that are yours",
            None,
        ),
        (
            "",
            "CREATE PUBLICATION p FOR TABLE t",
            "replica identity",
            None,
        ),
        (
            "",
            "CREATE TABLE mine (g text REFERENCES t)",
            "mine_g_fkey",
            Some("ALTER TABLE mine DROP CONSTRAINT mine_g_fkey"),
        ),
        (
            "",
            "CREATE VIEW mine AS SELECT * FROM t GROUP BY g",
            "view mine",
            Some("DROP VIEW mine"),
        ),
    ] {
        let mut world = World::new(t("g text, n integer"), defaults(), before);
        world.deploy(&["0 + a|1"]).unwrap();
        world.run(after);
        let constraints = world.query(CONSTRAINTS);
        let changes = ["0 + NULL|2", "0 + a|3"];
        let (code, text) = permanent(world.write(&changes));
        assert_eq!(code, "null-in-key");
        assert!(
            text.contains("column \"g\"") && text.contains(reason),
            "{text}"
        );

        world.config = json!({ "on_violation": "reject" });
        world.start().unwrap();
        world.write(&changes).unwrap();
        assert_eq!(world.rejections(), [(0, "null-in-key")]);
        assert_eq!(world.query(CONSTRAINTS), constraints);
        match remedy {
            Some(remedy) => world.run(remedy),
            None => world.follow_advice(&world.rejected[0].2),
        }
        world.write(&changes).unwrap();
        assert_eq!(world.query(ALL), ["a|3", "NULL|2"], "{reason}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_fenced_worker_alters_nothing_and_a_crash_after_the_change_loses_nothing() {
    let mut world = deployed(t("g text, n integer"), defaults(), &["0 + a|1"]);
    let own = world.checkpoint.replace("outdated".into());
    assert!(matches!(
        world.write(&["0 + NULL|2"]),
        Err(Error::Conflict(_))
    ));
    assert_eq!(world.query(CONSTRAINTS), ["PRIMARY KEY (g)"]);

    // The session ends after the change of the key, and before the rows are committed.
    world.checkpoint.clone_from(&own);
    world.run(
        "CREATE FUNCTION crash() RETURNS trigger LANGUAGE plpgsql AS
           'BEGIN PERFORM pg_terminate_backend(pg_backend_pid()); RETURN NEW; END';
         CREATE TRIGGER crash AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION crash()",
    );
    world.write(&["0 + NULL|2"]).unwrap_err();
    assert_eq!(world.query(CONSTRAINTS), ["UNIQUE NULLS NOT DISTINCT (g)"]);
    world.run("DROP TRIGGER crash ON t");
    world.start().unwrap();
    assert_eq!(world.checkpoint, own);
    world.write(&["0 + NULL|2"]).unwrap();
    assert_eq!(world.query(ALL), ["a|1", "NULL|2"]);
}
