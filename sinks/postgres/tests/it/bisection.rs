//! The server finds the refused rows by itself, with the same results as the sink.

use std::sync::atomic::Ordering;

use serde_json::json;

use crate::rows::view;
use crate::server::{RUNTIME, Sent};
use crate::world::{World, permanent};

const ROWS: usize = 3000;

const TABLE: &str = "CREATE DOMAIN positive AS int CHECK (VALUE > 0);
    CREATE TABLE t (id int PRIMARY KEY, n smallint CHECK (n <> 13), name text NOT NULL,
      code varchar(3), other varchar(3), p positive)";

/// The values after the key, each with another fault.
const FAULTS: [&str; 6] = [
    "13|a|b|c|1",
    "1|NULL|b|c|1",
    "70000|a|b|c|1",
    "1|a|long|c|1",
    "1|a|b|long|1",
    "1|a|b|c|0",
];

/// Each makes the sink write in another way.
const WRITERS: [&str; 3] = [
    "",
    "ALTER TABLE t ADD own serial; CREATE INDEX ON t (n, id)",
    "CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS
       'BEGIN ASSERT NEW.id % 1000 <> 7; RETURN NEW; END';
     CREATE TRIGGER guard BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION guard()",
];

fn open(before: &str) -> World {
    let columns = "id integer, n integer, name text, code text, other text, p integer";
    let views = vec![view("t", columns, &["id"])];
    let mut world = World::new(views, json!({ "on_violation": "reject" }), before);
    world.in_chunk = ROWS;
    world.start().unwrap();
    world
}

/// Puts of which one in `step` has one of these `faults`.
fn puts(rows: usize, step: usize, faults: &[&str]) -> Vec<String> {
    let put = |id: usize| {
        let fault = (id % step == step / 2).then(|| faults[id / step % faults.len()]);
        let values = fault.unwrap_or(r#"1|"a", {\} NULL|b|NULL|1"#);
        format!("0 + {id}|{values}")
    };
    Vec::from_iter((0..rows).map(put))
}

impl World {
    fn count_sent(&mut self, changes: &[String], is_snapshot: bool) -> Sent {
        *self.server.sent.lock().unwrap() = Sent::default();
        self.commit(&self.rows(changes), is_snapshot).unwrap();
        std::mem::take(&mut self.server.sent.lock().unwrap())
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn refused_rows_cost_no_statements_of_their_own() {
    for (writer, fault) in WRITERS.into_iter().zip([FAULTS[0], FAULTS[3], FAULTS[1]]) {
        let mut world = open(&format!("{TABLE}; {writer}"));
        // The block pauses twice a second, so a busy machine would send it more often.
        world.server.is_clock_stopped.store(true, Ordering::Relaxed);
        let changes = puts(ROWS, 10, &[fault]);
        let size: usize = changes.iter().map(String::len).sum();
        for is_snapshot in [true, false] {
            let sent = world.count_sent(&changes, is_snapshot);
            let refused = world.rejected.len();
            assert!(refused >= ROWS / 10);
            // The sink's own bisection takes more than 15 statements for each refused row.
            assert!(sent.statements < 2 * refused, "{sent:?} {writer}");
            assert!(sent.bytes < 8 * size, "{sent:?} {writer}");
            let stored = world.query("SELECT count(*) FROM t");
            assert_eq!(stored, [(ROWS - refused).to_string()]);
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_snapshot_stops_copying_soon_after_its_first_refused_row() {
    let [clean, refused] = [false, true].map(|has_fault| {
        let mut world = open(TABLE);
        world.in_chunk = 50;
        let mut rows = puts(1000, usize::MAX, &[]);
        if has_fault {
            rows[120] = format!("0 + 120|{}", FAULTS[0]);
        }
        let sent = world.count_sent(&rows, true);
        let stored = 1000 - usize::from(has_fault);
        assert_eq!(world.query("SELECT count(*) FROM t"), [stored.to_string()]);
        sent.copied_bytes
    });
    assert!(refused < clean / 4, "{refused} of {clean} bytes");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_results_are_the_same_for_a_role_that_may_not_use_plpgsql() {
    for writer in WRITERS {
        let results = ["", "REVOKE USAGE ON LANGUAGE plpgsql FROM PUBLIC"].map(|revoke| {
            let mut world = open(&format!("{TABLE}; {writer}"));
            RUNTIME.block_on(async {
                let superuser = world.database.connect_as_superuser().await.unwrap();
                superuser.batch_execute(revoke).await.unwrap();
            });
            let sent = world.count_sent(&puts(1100, 30, &FAULTS), true);
            let rows = world.query("SELECT id, n, name, code, other, p FROM t ORDER BY id");
            (sent.statements, world.rejected, rows)
        });
        let [(few, rejected, rows), (many, expected, expected_rows)] = results;
        assert!(few < many, "{few} and {many} statements");
        assert_eq!(rejected, expected);
        assert_eq!(rows, expected_rows);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_a_trigger_skips_between_refused_ones_causes_a_suspicion() {
    let filter = "CREATE FUNCTION filter() RETURNS trigger LANGUAGE plpgsql AS
          'BEGIN RETURN CASE WHEN NEW.id <> 70 THEN NEW END; END';
        CREATE TRIGGER filter BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION filter()";
    let mut world = open(&format!("{TABLE}; {filter}"));
    world.count_sent(&puts(100, 10, &FAULTS[..1]), true);
    assert_eq!(world.rejected.len(), 10);
    assert_eq!(world.query("SELECT count(*) FROM t"), ["89"]);
    assert_eq!(world.take_suspicions(), "once");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_error_that_is_not_about_a_row_ends_the_bisection() {
    let guard = "CREATE FUNCTION guard() RETURNS trigger LANGUAGE plpgsql AS
          'BEGIN IF NEW.id = 70 THEN RAISE insufficient_privilege; END IF; RETURN NEW; END';
        CREATE TRIGGER guard BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION guard()";
    let mut world = open(&format!("{TABLE}; {guard}"));
    let rows = world.rows(&puts(100, 10, &FAULTS[..1]));
    assert_eq!(permanent(world.commit(&rows, false)).0, "missing-privilege");
    assert_eq!(world.query("SELECT count(*) FROM t"), ["0"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_snapshot_moves_the_keys_of_its_stale_rows_to_the_server() {
    let table = "CREATE TABLE t (id text PRIMARY KEY, v varchar(1), own text)";
    let views = vec![view("t", "id text, v text", &["id"])];
    let config = json!({ "on_violation": "reject", "on_rejected_snapshot": "accept" });
    let mut world = World::open(views, config, table);
    world.in_chunk = 100;
    let puts =
        |rows: usize, v: &str| Vec::from_iter((0..rows).map(|id| format!("0 + {id:01000}|{v}")));
    world.count_sent(&puts(3001, "a"), true);
    // The sink itself refuses trailing spaces, so the snapshot stays on the fast path.
    let sent = world.count_sent(&puts(3000, "b "), true);
    assert_eq!(world.rejected.len(), 3000);
    assert!(sent.max_bytes < 3 << 19, "{sent:?}");
    assert_eq!(
        world.query("SELECT v, count(*) FROM t GROUP BY v"),
        ["a|3000"]
    );
}
