//! The work of each statement is linear in its batch, whatever the planner believes.

use serde_json::json;

use crate::rows::view;
use crate::server::RUNTIME;
use crate::world::{World, defaults};

const TABLE_ROWS: usize = 1200;

/// The number of updates, of deletes and of inserts in a batch.
const CHANGES: usize = 30;

/// The key of the view, and the end of the table's definition.
const SHAPES: [(&[&str], &str); 9] = [
    (&["c"], "UNIQUE (c))"),
    (&["a", "b"], "UNIQUE (a, b))"),
    (&["a", "b", "c"], "UNIQUE (a, b, c))"),
    (&["b", "a"], "UNIQUE NULLS NOT DISTINCT (a, b))"),
    (&["a", "b"], "own text); CREATE UNIQUE INDEX ON t (a, b DESC)"),
    (
        &["a", "b"],
        "UNIQUE (a, b)) PARTITION BY RANGE (b); CREATE TABLE t1 PARTITION OF t FOR VALUES FROM (0) TO (600);
         CREATE TABLE t2 PARTITION OF t DEFAULT",
    ),
    (&["a", "b", "c"], "own text); CREATE UNIQUE INDEX ON t (a, b, c DESC)"),
    (
        &["a", "b", "c"],
        "UNIQUE (a, b, c)) PARTITION BY LIST (a); CREATE TABLE t1 PARTITION OF t FOR VALUES IN (0);
         CREATE TABLE t2 PARTITION OF t DEFAULT",
    ),
    (&[], "mz_row_id uuid PRIMARY KEY, mz_count bigint NOT NULL)"),
];

const OTHER_INDEXES: &str =
    "CREATE INDEX ON t (a); CREATE INDEX ON t (b); CREATE INDEX ON t (a, c);
    CREATE INDEX ON t (gone); CREATE INDEX ON t (v) WHERE gone IS NULL";

/// Each makes the sink write in another way.
const WRITERS: [&str; 3] = [
    "",
    "ALTER TABLE t ADD id serial",
    "CREATE TRIGGER keep BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION keep()",
];

/// Fresh statistics, none, those of a table with only marked rows, and those of an empty one.
const STATISTICS: [&str; 4] = [
    "ANALYZE t",
    "",
    "UPDATE t SET gone = now(); ANALYZE t; UPDATE t SET gone = NULL",
    "BEGIN; DELETE FROM t; ANALYZE t; ROLLBACK",
];

impl World {
    /// Commits `changes`, and checks that no statement reads more than `max_rows` rows.
    fn assert_reads(&mut self, changes: &[String], is_snapshot: bool, max_rows: usize, case: &str) {
        *self.server.reads.lock().unwrap() = Some(Vec::new());
        self.commit(&self.rows(changes), is_snapshot).unwrap();
        let reads = self.server.reads.lock().unwrap().take().unwrap();
        assert!(!reads.is_empty());
        for (sql, rows) in reads {
            assert!(rows <= max_rows as f64, "{rows} rows for {case}\n{sql}");
        }
    }
}

/// Selects a third of the cases, as the matrices of the end-to-end tests do, or all in a full run.
pub fn is_in_share(case: &usize) -> bool {
    let rotation = std::env::var("E2E_ROTATION").map_or(0, |text| text.parse().unwrap());
    std::env::var_os("E2E_FULL").is_some() || (case + case / 3) % 3 == rotation % 3
}

fn assert_linear_work() {
    let keep = "CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END'";
    let mut world = World::new(Vec::new(), defaults(), keep);
    // Each shape meets all statistics, with and without other indexes. The rest rotates.
    for case in (0..SHAPES.len() * STATISTICS.len() * 2).filter(is_in_share) {
        let (key, shape) = SHAPES[case / 8];
        let statistics = STATISTICS[case % 4];
        let indexes = ["", OTHER_INDEXES][case / 4 % 2];
        let writer = WRITERS[case % 3];
        let is_archive = case % 4 == 2 || (case / 8 + case / 4 + case) % 2 == 1;
        let create = format!(
            "CREATE TABLE t (a int, b int, c int, v text, gone timestamptz, {shape}; {indexes}; {writer}"
        );
        world.run(&format!("DROP TABLE IF EXISTS t, mz_wasm_sink; {create}"));
        world.views = vec![view("t", "a integer, b integer, c integer, v text", key)];
        world.config = json!({ "soft_delete_column": is_archive.then_some("gone") });
        world.start().unwrap();

        // A third of the rows share their `a`, and a third their `b`. With three columns in the key, those
        // share their `a` too.
        let common = if shape.contains("NULLS") { "NULL" } else { "0" };
        let change = |op: char, v: &'static str| {
            move |n: usize| match n % 3 {
                0 => format!("0 {op} {n}|{n}|{n}|{v}"),
                1 => format!("0 {op} {common}|{n}|{n}|{v}"),
                _ if key.len() == 3 => format!("0 {op} {common}|{common}|{n}|{v}"),
                _ => format!("0 {op} {n}|{common}|{n}|{v}"),
            }
        };
        let all = Vec::from_iter((1..=TABLE_ROWS).map(change('+', "old")));
        world.commit(&world.rows(&all), true).unwrap();
        world.run(statistics);
        let case = format!("{create}; {statistics}; archive: {is_archive}");

        let range = |first: usize| first..first + CHANGES;
        let changes = (range(1000).map(change('+', "new")))
            .chain(range(1100).map(change('-', "old")))
            .chain(range(2000).map(change('+', "new")));
        world.assert_reads(&Vec::from_iter(changes), false, 4 * CHANGES, &case);
        let counts = "SELECT count(*) FILTER (WHERE v = 'new'), count(*) FROM t WHERE gone IS NULL";
        let live = TABLE_ROWS + if key.is_empty() { CHANGES } else { 0 };
        assert_eq!(
            world.query(counts),
            [format!("{}|{live}", 2 * CHANGES)],
            "{case}"
        );

        let kept = Vec::from_iter((1150..1250).map(change('+', "new")));
        world.assert_reads(&kept, true, 2 * TABLE_ROWS, &case);
        assert_eq!(world.query(counts), ["100|100"], "{case}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn no_statement_reads_more_rows_than_its_batch_needs() {
    assert_linear_work();
}

#[test]
#[ignore = "needs PostgreSQL 18: the step `pgvector` of `cargo xtask test` runs it"]
fn no_statement_reads_more_rows_than_its_batch_needs_in_postgresql_18() {
    assert_linear_work();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn parents_and_their_children_are_found_by_their_indexes() {
    for statistics in ["ANALYZE", "", "BEGIN; DELETE FROM t; ANALYZE; ROLLBACK"] {
        let tables = "CREATE TABLE t (a int, b int, PRIMARY KEY (a, b)); CREATE INDEX ON t (a);
            CREATE TABLE c (id int PRIMARY KEY, a int, b int, FOREIGN KEY (a, b) REFERENCES t ON DELETE CASCADE DEFERRABLE);
            CREATE INDEX ON c (b, a)";
        let views = vec![
            view("t", "a integer, b integer", &["a", "b"]),
            view("c", "id integer, a integer, b integer", &["id"]),
        ];
        let mut world = World::open(views, defaults(), tables);
        let rows = |op: char, count: usize| {
            let parents = (0..count).map(|n| format!("0 {op} 0|{n}"));
            Vec::from_iter(parents.chain((0..count).map(|n| format!("1 {op} {n}|0|{n}"))))
        };
        world
            .commit(&world.rows(&rows('+', TABLE_ROWS)), true)
            .unwrap();
        world.run(statistics);
        world.assert_reads(&rows('-', CHANGES), false, 2 * CHANGES, statistics);
        world.assert_reads(&rows('+', 100), true, 2 * TABLE_ROWS, statistics);
        assert_eq!(
            world.query("SELECT count(*) FROM t FULL JOIN c USING (a, b)"),
            ["100"]
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_the_application_updates_meanwhile_is_still_changed() {
    let table = "CREATE TABLE t (id serial, a int, b int, v text, own text, UNIQUE (a, b)); CREATE INDEX ON t (b)";
    let views = vec![view("t", "a integer, b integer, v text", &["a", "b"])];
    let mut world = World::open(views, defaults(), table);
    world.snapshot(&["0 + 1|1|old"]).unwrap();
    for (change, expected) in [("0 + 1|1|new", &["1|new|mine"][..]), ("0 - 1|1", &[])] {
        let other = RUNTIME.block_on(world.database.connect()).unwrap();
        RUNTIME
            .block_on(other.batch_execute("BEGIN; UPDATE t SET own = 'mine'"))
            .unwrap();
        let commit_when_blocking = "DO $$ BEGIN WHILE NOT EXISTS (
            SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))
            LOOP PERFORM pg_sleep(0.01); END LOOP; END $$; COMMIT";
        RUNTIME.spawn(async move { other.batch_execute(commit_when_blocking).await });
        world.write(&[change]).unwrap();
        assert_eq!(world.query("SELECT id, v, own FROM t"), expected);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn triggers_run_with_the_usual_planner_settings() {
    let table = "CREATE TABLE t (a int, b int, v text, PRIMARY KEY (a, b)); CREATE INDEX ON t (b);
        CREATE TABLE seen (settings text);
        CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
          INSERT INTO public.seen SELECT concat_ws(' ', current_setting('enable_seqscan'), current_setting('enable_sort'),
            current_setting('enable_nestloop'), current_setting('random_page_cost'));
          RETURN coalesce(NEW, OLD); END $$;
        CREATE TRIGGER note BEFORE INSERT OR UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION note()";
    let views = vec![view("t", "a integer, b integer, v text", &["a", "b"])];
    let mut world = World::open(views, defaults(), table);
    world
        .snapshot(&["0 + 1|1|a", "0 + 2|2|a", "0 + 3|3|a"])
        .unwrap();
    world.write(&["0 + 4|4|a", "0 + 1|1|b", "0 - 2|2"]).unwrap();
    world
        .snapshot(&["0 + 1|1|c", "0 + 4|4|a", "0 + 5|5|a"])
        .unwrap();
    assert_eq!(
        world.query("SELECT settings, count(*) FROM seen GROUP BY 1"),
        ["on on on 4|9"]
    );
}
