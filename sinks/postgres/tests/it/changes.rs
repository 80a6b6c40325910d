//! Ordinary changes.

use mz_sink_guest::Error;
use serde_json::json;

use crate::rows::view;
use crate::server::RUNTIME;
use crate::world::{World, defaults, permanent};

fn people() -> Vec<mz_sink_core::types::View> {
    vec![view("people", "id integer, name text, email text", &["id"])]
}

const ALL: &str = "SELECT * FROM people ORDER BY id";

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_and_checkpoint_commit_together_in_three_round_trips() {
    let mut world = World::open(people(), defaults(), "");
    world.snapshot(&["0 + 1|Ada|a", "0 + 2|Bob|NULL"]).unwrap();
    world.server.calls.lock().unwrap().clear();
    world.write(&["0 + 2|Bo|b", "0 - 1", "0 + 3|Cy|c"]).unwrap();
    assert_eq!(
        *world.server.calls.lock().unwrap(),
        ["begin", "run", "commit"]
    );
    assert_eq!(world.query(ALL), ["2|Bo|b", "3|Cy|c"]);
    let stored = "SELECT sink_id, checkpoint, frontier FROM mz_wasm_sink";
    assert_eq!(world.query(stored), ["test|checkpoint 120|120"]);
    world.start().unwrap();
    assert_eq!(world.checkpoint.as_deref(), Some("checkpoint 120"));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_worker_that_was_overtaken_changes_nothing_and_learns_the_checkpoint() {
    let mut world = World::open(people(), defaults(), "");
    world.snapshot(&["0 + 1|Ada|a"]).unwrap();
    world.run("UPDATE mz_wasm_sink SET checkpoint = 'of another'");
    // Its row would also be refused, which must not hide the reason.
    world.run("ALTER TABLE people ADD CHECK (name <> 'x')");
    for change in ["0 + 1|y|y", "0 + 1|x|x"] {
        let error = world.write(&[change]).unwrap_err();
        assert_eq!(error, Error::Conflict(Some("of another".into())));
    }
    world.run("DELETE FROM mz_wasm_sink");
    let error = world.write(&["0 + 1|y|y"]).unwrap_err();
    assert_eq!(error, Error::Conflict(None));
    world.checkpoint = Some("of another".into());
    assert_eq!(world.query(ALL), ["1|Ada|a"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn only_one_of_two_first_workers_wins() {
    let mut world = World::open(people(), defaults(), "");
    world.write(&[]).unwrap();
    world.checkpoint = None;
    let error = world.write(&[]).unwrap_err();
    assert_eq!(error, Error::Conflict(Some("checkpoint 110".into())));
}

/// The other one commits its first rows after this one has found no checkpoint.
#[test]
#[ignore = "needs PostgreSQL"]
fn the_rows_of_another_first_worker_are_no_reason_to_stop() {
    let mut world = World::open(people(), defaults(), "");
    let other = RUNTIME.block_on(world.database.connect()).unwrap();
    let first = "BEGIN; LOCK people; INSERT INTO people VALUES (1, 'Ada', 'a');
                 INSERT INTO mz_wasm_sink (sink_id, checkpoint) VALUES ('test', 'of another')";
    RUNTIME.block_on(other.batch_execute(first)).unwrap();
    let commits = RUNTIME.spawn(async move {
        let waiting = "SELECT FROM pg_locks WHERE NOT granted AND relation = 'people'::regclass";
        while other.query(waiting, &[]).await.unwrap().is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        other.batch_execute("COMMIT").await.unwrap();
    });
    world.start().unwrap();
    RUNTIME.block_on(commits).unwrap();
    let error = world.write(&["0 + 1|x|x"]).unwrap_err();
    assert_eq!(error, Error::Conflict(Some("of another".into())));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn keys_move_to_their_neighbours() {
    let mut world = World::open(people(), defaults(), "");
    world.run("ALTER TABLE people ADD UNIQUE (email)");
    world
        .snapshot(&["0 + 1|Ada|a", "0 + 2|Bob|b", "0 + 3|Cy|c"])
        .unwrap();
    // UPDATE people SET id = id + 1
    world
        .write(&["0 - 1", "0 + 2|Ada|a", "0 + 3|Bob|b", "0 + 4|Cy|c"])
        .unwrap();
    assert_eq!(world.query(ALL), ["2|Ada|a", "3|Bob|b", "4|Cy|c"]);
}

/// Each way to make room for a unique value, with a table that needs it.
#[test]
#[ignore = "needs PostgreSQL"]
fn unique_values_change_places_between_two_rows_of_different_chunks() {
    let tables = [
        "",
        "ALTER TABLE people ADD UNIQUE (email)",
        "ALTER TABLE people ADD UNIQUE (email) DEFERRABLE",
        "ALTER TABLE people ADD UNIQUE (email), ALTER email SET NOT NULL",
        "ALTER TABLE people ADD UNIQUE (email), ADD note text DEFAULT 'kept'",
        "ALTER TABLE people ADD UNIQUE (email), ADD CHECK (email IS NOT NULL)",
        "CREATE UNIQUE INDEX ON people (lower(email))",
        "ALTER TABLE people ADD EXCLUDE (email WITH =)",
    ];
    for table in tables {
        let mut world = World::open(people(), defaults(), "");
        world.run(table);
        world.start().unwrap();
        world.in_chunk = 1;
        world.snapshot(&["0 + 1|Ada|a", "0 + 2|Bob|b"]).unwrap();
        world.write(&["0 + 1|Ada|b", "0 + 2|Bob|a"]).unwrap();
        let found = world.query("SELECT id, name, email FROM people ORDER BY id");
        assert_eq!(found, ["1|Ada|b", "2|Bob|a"], "{table}");
        // The same in a new snapshot, into the table that has rows and one more.
        world.write(&["0 + 3|Cy|c"]).unwrap();
        world.snapshot(&["0 + 1|Ada|a", "0 + 2|Bob|b"]).unwrap();
        let found = world.query("SELECT id, name, email FROM people ORDER BY id");
        assert_eq!(found, ["1|Ada|a", "2|Bob|b"], "{table}");
    }
}

/// With such a constraint, the rows cannot all give their values up at the same time. Needs
/// PostgreSQL 15.
#[test]
#[ignore = "needs PostgreSQL"]
fn unique_values_change_places_even_if_only_one_row_may_have_null() {
    let mut world = World::open(people(), defaults(), "");
    world.run("ALTER TABLE people ADD UNIQUE NULLS NOT DISTINCT (email)");
    world.start().unwrap();
    world.snapshot(&["0 + 1|Ada|a", "0 + 2|Bob|b"]).unwrap();
    world.write(&["0 + 1|Ada|b", "0 + 2|Bob|a"]).unwrap();
    assert_eq!(world.query(ALL), ["1|Ada|b", "2|Bob|a"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_that_others_refer_to_are_never_deleted_while_they_stay() {
    let mut world = World::open(people(), defaults(), "");
    world.run(
        "ALTER TABLE people ADD UNIQUE (email);
         CREATE TABLE notes (id int REFERENCES people ON DELETE CASCADE)",
    );
    world.start().unwrap();
    world.snapshot(&["0 + 1|Ada|a", "0 + 2|Bob|b"]).unwrap();
    world.run("INSERT INTO notes VALUES (1), (2)");
    world.write(&["0 + 1|Ada|b", "0 + 2|Bob|a"]).unwrap();
    world.snapshot(&["0 + 1|Ada|a", "0 + 2|Bob|b"]).unwrap();
    assert_eq!(world.query("SELECT * FROM notes ORDER BY id"), ["1", "2"]);
    // If others refer to the unique value itself, nothing safe is left, and the error says so.
    world.run(
        "CREATE TABLE letters (email text REFERENCES people (email) ON UPDATE CASCADE);
         INSERT INTO letters VALUES ('a')",
    );
    world.start().unwrap();
    let (code, text) = permanent(world.write(&["0 + 1|Ada|b", "0 + 2|Bob|a"]));
    assert_eq!(code, "row-refused");
    assert!(
        text.contains("people_email_key") && text.contains("DEFERRABLE"),
        "{text}"
    );
    assert_eq!(world.query("SELECT * FROM letters"), ["a"]);
    assert_eq!(world.query("SELECT * FROM notes ORDER BY id"), ["1", "2"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_refused_row_stops_the_sink_or_becomes_a_dead_letter() {
    let rules = [
        ("CHECK (name <> 'bad')", "people_name_check"),
        ("UNIQUE (name)", "people_name_key"),
    ];
    for (rule, constraint) in rules {
        let mut world = World::open(people(), defaults(), "");
        world.run(&format!("ALTER TABLE people ADD {rule}"));
        world.start().unwrap();
        let before = ["0 + 1|Ada|a", "0 + 2|bad|b"];
        let before = if rule.starts_with('U') {
            &before[..]
        } else {
            &before[..1]
        };
        world.snapshot(before).unwrap();
        let changes: Vec<String> = (3..40).map(|id| format!("0 + {id}|n{id}|e{id}")).collect();
        let mut changes: Vec<&str> = changes.iter().map(String::as_str).collect();
        changes.insert(20, "0 + 1|bad|new");
        let (code, text) = permanent(world.write(&changes));
        assert_eq!(code, "row-refused");
        assert!(text.contains(constraint) && !text.contains("bad"), "{text}");
        assert_eq!(world.query(ALL).len(), before.len());

        world.config = json!({ "on_violation": "reject" });
        world.start().unwrap();
        world.write(&changes).unwrap();
        assert_eq!(world.rejections(), [(20, "refused-by-database")]);
        assert!(
            world.rejected[0].2.contains(constraint),
            "{:?}",
            world.rejected
        );
        // The row that was there for this key is gone: it is not what the view has.
        let found = world.query(ALL);
        assert_eq!(found.len(), before.len() - 1 + 37);
        assert!(!found.iter().any(|row| row.starts_with("1|")), "{found:?}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_a_trigger_refuses_is_rejected_and_its_text_is_not_told() {
    for code in ["P0001", "23514", "45000", "ZZ001"] {
        let mut world = World::open(people(), json!({ "on_violation": "reject" }), "");
        world.run(&format!(
            "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               IF NEW.name = 'bad' THEN RAISE 'no %', NEW.email USING ERRCODE = '{code}'; END IF;
               RETURN NEW; END $$;
             CREATE TRIGGER t BEFORE INSERT ON people FOR EACH ROW EXECUTE FUNCTION refuse()"
        ));
        world.write(&["0 + 1|bad|secret", "0 + 2|Bob|b"]).unwrap();
        assert_eq!(world.query(ALL), ["2|Bob|b"], "{code}");
        assert_eq!(world.rejections(), [(0, "refused-by-database")], "{code}");
        let (_, _, text) = &world.rejected[0];
        assert!(
            text.contains("a trigger") && !text.contains("secret"),
            "{text}"
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_is_referred_to_cannot_be_deleted_and_the_error_names_the_constraint() {
    for on_violation in ["stop", "reject"] {
        let mut world = World::open(people(), json!({ "on_violation": on_violation }), "");
        world.run("CREATE TABLE notes (id int REFERENCES people)");
        world.start().unwrap();
        world.snapshot(&["0 + 1|Ada|a"]).unwrap();
        world.run("INSERT INTO notes VALUES (1)");
        let (_, text) = permanent(world.write(&["0 - 1"]));
        assert!(text.contains("notes_id_fkey"), "{text}");
        assert_eq!(world.query(ALL), ["1|Ada|a"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn what_postgresql_cannot_store_is_rejected_or_replaced() {
    let changes = ["0 + 1|a\0b|x", "0 + 2|Bob|b", "0 + NULL|Cy|c"];
    let mut world = World::open(people(), json!({ "on_violation": "reject" }), "");
    // This view needs the primary key, so the key cannot become NULL.
    world.run("CREATE VIEW grouped AS SELECT * FROM people GROUP BY id");
    world.snapshot(&["0 + 1|Ada|a"]).unwrap();
    world.write(&changes).unwrap();
    assert_eq!(world.query(ALL), ["2|Bob|b"]);
    assert_eq!(
        world.rejections(),
        [(0, "nul-character"), (2, "null-in-key")]
    );

    world.config = json!({ "on_nul": "replace" });
    world.start().unwrap();
    world.write(&changes[..2]).unwrap();
    assert_eq!(world.query(ALL), ["1|a\u{fffd}b|x", "2|Bob|b"]);
    let (code, _) = permanent(world.write(&changes));
    assert_eq!(code, "null-in-key");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn several_views_commit_in_one_transaction_whatever_refers_to_what() {
    let views = vec![
        view("lines", "line integer, order_id integer", &["line"]),
        view("orders", "id integer", &["id"]),
    ];
    let mut world = World::open(views, defaults(), "");
    world.run("ALTER TABLE lines ADD CONSTRAINT of_order FOREIGN KEY (order_id) REFERENCES orders");
    let (_, text) = permanent(world.start());
    let remedy = "ALTER TABLE \"public\".\"lines\" ALTER CONSTRAINT \"of_order\" DEFERRABLE";
    assert!(text.contains(remedy), "{text}");
    world.run(remedy);
    world.start().unwrap();
    world.snapshot(&["0 + 1|7", "1 + 7"]).unwrap();
    world
        .write(&["0 + 1|8", "0 + 2|9", "1 - 7", "1 + 8", "1 + 9"])
        .unwrap();
    assert_eq!(
        world.query("SELECT * FROM lines ORDER BY 1"),
        ["1|8", "2|9"]
    );
    let (_, text) = permanent(world.write(&["0 + 3|10"]));
    assert!(text.contains("of_order"), "{text}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_without_a_key_are_counted() {
    let views = vec![view("log", "a integer, b text", &[])];
    let mut world = World::open(views, defaults(), "");
    let all = "SELECT a, b, mz_count FROM log ORDER BY a, b NULLS FIRST";
    for in_chunk in [1, 1000] {
        world.in_chunk = in_chunk;
        world
            .snapshot(&[
                "0 3 1|x",
                "0 + 1|NULL",
                "0 + NULL|NULL",
                "0 +@1 1|x",
                "0 -@2 1|NULL",
            ])
            .unwrap();
        assert_eq!(world.query(all), ["1|x|4", "NULL|NULL|1"]);
        world
            .snapshot(&["0 + 1|x", "0 + 2|x", "0 -@1 1|x"])
            .unwrap();
        assert_eq!(world.query(all), ["2|x|1"]);
    }
    world.snapshot(&["0 4 1|x", "0 + NULL|NULL"]).unwrap();
    world
        .write(&["0 -2 1|x", "0 + 2|", "0 + NULL|NULL", "0 -@1 2|"])
        .unwrap();
    assert_eq!(world.query(all), ["1|x|2", "NULL|NULL|2"]);
    let rows = [json!({"a": 1, "b": "x"}), json!({"a": null, "b": null})];
    for page in [1, 2, 3, 10] {
        let mut found = world.read_back(0, page);
        found.sort_by_key(|row| row["a"].is_null());
        assert_eq!(
            found,
            [&rows[0], &rows[0], &rows[1], &rows[1]].map(Clone::clone)
        );
    }
    world.write(&["0 -2 1|x", "0 -2 NULL|NULL"]).unwrap();
    assert!(world.query(all).is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_write_waits_for_the_worker_before_it_and_then_learns_its_checkpoint() {
    let mut world = World::open(people(), defaults(), "");
    world.snapshot(&["0 + 1|Ada|a"]).unwrap();
    let other = RUNTIME.block_on(world.database.connect()).unwrap();
    let replace = "BEGIN; UPDATE mz_wasm_sink SET checkpoint = 'of another'";
    RUNTIME.block_on(other.batch_execute(replace)).unwrap();
    let commits = RUNTIME.spawn(async move {
        let waiting = "SELECT FROM pg_locks WHERE NOT granted AND locktype = 'transactionid'";
        while other.query(waiting, &[]).await.unwrap().is_empty() {
            tokio::time::sleep(std::time::Duration::from_millis(5)).await;
        }
        other.batch_execute("COMMIT").await.unwrap();
    });
    let error = world.write(&["0 + 1|x|x"]).unwrap_err();
    assert_eq!(error, Error::Conflict(Some("of another".into())));
    RUNTIME.block_on(commits).unwrap();
    assert_eq!(world.query(ALL), ["1|Ada|a"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_error_that_passes_is_tried_again() {
    let mut world = World::open(people(), json!({ "on_violation": "reject" }), "");
    world.snapshot(&["0 + 1|Ada|a"]).unwrap();
    for code in ["40001", "40P01", "55P03", "53100"] {
        world.run(&format!(
            "CREATE OR REPLACE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS
             $$ BEGIN RAISE EXCEPTION 'x' USING ERRCODE = '{code}'; END $$;
             CREATE OR REPLACE TRIGGER t BEFORE INSERT ON people EXECUTE FUNCTION fail()"
        ));
        let error = world.write(&["0 + 2|Bob|b"]).unwrap_err();
        assert!(matches!(error, Error::Retryable(_)), "{code}: {error:?}");
    }
    assert!(world.rejected.is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_batch_of_many_pieces_stops_at_the_first_when_another_worker_is_ahead() {
    let mut world = World::open(people(), defaults(), "");
    world.snapshot(&["0 + 0|a|0"]).unwrap();
    world.in_chunk = 1;
    let long = "x".repeat(3 << 20);
    let rows: Vec<_> = (0..6).map(|id| format!("0 + {id}|{long}|{id}")).collect();
    let rows: Vec<_> = rows.iter().map(String::as_str).collect();
    let calls = |world: &World| std::mem::take(&mut *world.server.calls.lock().unwrap());
    calls(&world);
    world.write(&rows).unwrap();
    assert_eq!(calls(&world), ["begin", "run", "run", "run", "commit"]);
    let found = world.query("SELECT count(*), min(length(name)) FROM people");
    assert_eq!(found, [format!("6|{}", 3 << 20)]);
    world.run("UPDATE mz_wasm_sink SET checkpoint = 'of another'");
    let error = world.write(&rows).unwrap_err();
    assert_eq!(error, Error::Conflict(Some("of another".into())));
    assert_eq!(calls(&world), ["begin", "run", "run alone"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_key_that_is_too_long_for_the_index_is_refused_alone() {
    let views = vec![view("words", "word text", &["word"])];
    let mut world = World::open(views, json!({ "on_violation": "reject" }), "");
    // Random digits, because the server compresses the rest.
    let long = world.query("SELECT string_agg(md5(n::text), '') FROM generate_series(1, 400) n");
    let rows = [format!("0 + {}", long[0]), "0 + short".into()];
    let rows = rows.each_ref().map(String::as_str);
    for way in ["snapshot into the empty table", "snapshot", "changes"] {
        match way {
            "changes" => world.write(&rows).unwrap(),
            _ => world.snapshot(&rows).unwrap(),
        }
        assert_eq!(world.rejections(), [(0, "refused-by-database")], "{way}");
        assert_eq!(world.query("SELECT word FROM words"), ["short"]);
    }
}
