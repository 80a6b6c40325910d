//! Triggers that skip rows, or change other rows of the batch.

use mz_sink_guest::ReadBack;
use serde_json::{Value, json};

use crate::deployment::t;
use crate::world::{World, defaults, permanent};

/// Moves the rows from 10 on to another table.
const MOVER: &str = "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE moved (LIKE t);
    CREATE FUNCTION route() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
      IF NEW.id < 10 THEN RETURN NEW; END IF; INSERT INTO public.moved SELECT NEW.*; RETURN NULL; END $$;
    CREATE TRIGGER route BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION route();
    CREATE TRIGGER quiet BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION suppress_redundant_updates_trigger()";

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_a_trigger_moves_elsewhere_is_refused_on_every_path() {
    let mut world = World::open(t("id integer, v text"), defaults(), MOVER);
    let warnings = world.warnings().unwrap().concat();
    assert!(warnings.contains(r#"the trigger "route""#), "{warnings}");
    let rows = ["0 + 1|a", "0 + 10|b"];
    // A `COPY`, a snapshot into a table with rows, and changes.
    for is_snapshot in [true, true, false] {
        let (code, text) = permanent(world.commit(&world.rows(&rows), is_snapshot));
        assert!(
            code == "row-refused" && text.contains(r#"["route"], which has skipped"#),
            "{text}"
        );
        assert!(world.server.failed_row.lock().unwrap().ends_with("(10)"));
        // An update that changes nothing may be skipped.
        world.commit(&world.rows(&rows[..1]), is_snapshot).unwrap();
    }
    world.config = json!({ "on_violation": "reject" });
    world.start().unwrap();
    world.snapshot(&rows).unwrap();
    assert_eq!(world.rejections(), [(1, "refused-by-database")]);
    assert_eq!(world.query("TABLE t; TABLE moved"), ["1|a"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_trigger_can_change_a_parent_that_the_same_batch_changes() {
    let table = "CREATE TABLE t (own int GENERATED ALWAYS AS IDENTITY, id int PRIMARY KEY, parent int, v text,
          replies int NOT NULL DEFAULT 0);
        CREATE FUNCTION tally() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
          UPDATE public.t SET replies = replies + CASE TG_OP WHEN 'INSERT' THEN 1 ELSE -1 END
          WHERE id = coalesce(NEW.parent, OLD.parent);
          RETURN coalesce(NEW, OLD); END $$;
        CREATE TRIGGER tally BEFORE INSERT OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION tally()";
    let mut world = World::open(t("id integer, parent integer, v text"), defaults(), table);
    world.snapshot(&["0 + 5|NULL|old"]).unwrap();
    world
        .write(&["0 + 2|5|reply", "0 + 5|NULL|edited"])
        .unwrap();
    assert_eq!(
        world.query("SELECT id, v, replies FROM t ORDER BY id"),
        ["2|reply|0", "5|edited|1"]
    );
    world.write(&["0 - 2", "0 - 5"]).unwrap();
    assert_eq!(world.query("TABLE t"), [""; 0]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_trigger_that_filters_rows_causes_a_suspicion_on_every_path() {
    let table = "CREATE TABLE t (id int PRIMARY KEY, v text); CREATE TABLE log (id int);
        CREATE FUNCTION screen() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
          IF NEW.id >= 10 OR NEW IS NOT DISTINCT FROM OLD THEN RETURN NULL; END IF;
          INSERT INTO public.log VALUES (NEW.id); RETURN NEW; END $$;
        CREATE TRIGGER screen BEFORE INSERT OR UPDATE ON t FOR EACH ROW EXECUTE FUNCTION screen()";
    let mut world = World::new(t("id integer, v text"), defaults(), table);
    assert_eq!(world.warnings().unwrap(), [""; 0]);
    let rows = ["0 + 1|a", "0 + 10|b"];
    // A `COPY`, a snapshot into a table with rows, and changes.
    for is_snapshot in [true, true, false] {
        world.start().unwrap();
        world.commit(&world.rows(&rows), is_snapshot).unwrap();
        assert_eq!(world.take_suspicions(), "once");
    }
    world.write(&["0 + 1|b", "0 + 2|c"]).unwrap();
    assert_eq!(world.take_suspicions(), "");
    assert_eq!(world.query("TABLE t"), ["1|b", "2|c"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_update_causes_a_suspicion_on_every_path_only_if_a_trigger_skips_it() {
    // An upsert, a `MERGE`, and the statement for a table that `MERGE` cannot write.
    for (events, rule) in [
        ("UPDATE", ""),
        ("INSERT OR UPDATE", ""),
        (
            "INSERT OR UPDATE",
            "CREATE RULE note AS ON DELETE TO t DO ALSO NOTIFY t",
        ),
    ] {
        let table = format!(
            "CREATE TABLE t (id int PRIMARY KEY, v text); {rule};
             CREATE FUNCTION screen() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               IF NEW.v = 'skipped' THEN RETURN NULL; END IF; RETURN NEW; END $$;
             CREATE TRIGGER screen BEFORE {events} ON t FOR EACH ROW EXECUTE FUNCTION screen()"
        );
        let mut world = World::open(t("id integer, v text"), defaults(), &table);
        world.in_chunk = 100_000;
        world.snapshot(&["0 + 0|first"]).unwrap();
        for (is_snapshot, others) in [(true, 1), (false, 2), (false, 30_000)] {
            for (value, expected) in [("skipped", "once"), (&format!("kept {others}"), "")] {
                let mut rows = vec![format!("0 + 0|{value}")];
                rows.extend((1..=others).map(|id| format!("0 + {id}|other")));
                world.commit(&world.rows(&rows), is_snapshot).unwrap();
                assert_eq!(
                    world.take_suspicions(),
                    expected,
                    "{events} {rule} {others}"
                );
            }
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_comparison_learns_which_columns_a_trigger_sets() {
    let columns = "id integer, a text, b text";
    let mut world = World::open(t(columns), defaults(), "");
    for (when, body, expected) in [
        ("BEFORE", "NEW.a := 'x'", json!(["a"])),
        ("BEFORE", "-- a note\n new.\"b\" = NEW.a", json!(["b"])),
        (
            "BEFORE",
            "IF NEW.a = 'NEW.a := 1' THEN NEW.B := ''; END IF",
            json!(["b"]),
        ),
        (
            "BEFORE",
            "SELECT 1, 2 INTO STRICT NEW.a, NEW.b",
            json!(["a", "b"]),
        ),
        (
            "BEFORE",
            "NEW := jsonb_populate_record(NEW, '{}')",
            json!(["id", "a", "b"]),
        ),
        (
            "BEFORE",
            "INSERT INTO log VALUES (NEW.a); UPDATE log SET a = NEW.a",
            Value::Null,
        ),
        ("AFTER", "NEW.a := 'x'", Value::Null),
        (
            "AFTER",
            "UPDATE public.t SET b = 'x' WHERE id = NEW.id",
            json!(["b"]),
        ),
    ] {
        world.run(&format!(
            "DROP FUNCTION IF EXISTS act CASCADE;
             CREATE FUNCTION act() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN NEW; END $$;
             CREATE TRIGGER act {when} INSERT ON t FOR EACH ROW EXECUTE FUNCTION act()"
        ));
        world.start().unwrap();
        let page = world.sink.as_mut().unwrap().rows(0, None, 1).unwrap();
        let page: Value = serde_json::from_str(&page.rows).unwrap();
        assert_eq!(
            page[0]["mz:influences"]["trigger_columns"], expected,
            "{body}"
        );
    }
}
