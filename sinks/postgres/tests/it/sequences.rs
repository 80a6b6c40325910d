//! Tables with an id of their own beside the view's key.

use serde_json::json;

use crate::rows::view;
use crate::server::RUNTIME;
use crate::world::{World, permanent};

const ALL: &str = "SELECT id, sku, name FROM items ORDER BY sku";

/// The table `items` with two rows, and with `id` as the type of its own id.
fn items(id: &str) -> World {
    let schema = format!(
        "CREATE SEQUENCE ids; CREATE DOMAIN item_id AS int DEFAULT nextval('ids');
         CREATE FUNCTION next_id() RETURNS int LANGUAGE plpgsql AS $$ BEGIN RETURN nextval('public.ids'); END $$;
         CREATE TABLE items (id {id} UNIQUE, sku int UNIQUE, name text NOT NULL UNIQUE)"
    );
    let views = vec![view("items", "sku integer, name text", &["sku"])];
    let mut world = World::open(views, json!({ "on_violation": "reject" }), &schema);
    world.snapshot(&["0 + 10|tea", "0 + 20|coffee"]).unwrap();
    world
}

#[test]
#[ignore = "needs PostgreSQL"]
fn updates_use_no_ids() {
    for id in [
        "serial",
        "int GENERATED ALWAYS AS IDENTITY",
        "item_id",
        "int DEFAULT next_id()",
    ] {
        let mut world = items(id);
        world.write(&["0 + 10|green tea", "0 + 20|mocha"]).unwrap();
        world.write(&["0 + 30|mocha", "0 + 20|latte"]).unwrap();
        assert_eq!(
            world.query(ALL),
            ["1|10|green tea", "2|20|latte", "3|30|mocha"],
            "{id}"
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_exhausted_sequence_stops_only_inserts_and_rejects_no_row() {
    let mut world = items("smallint GENERATED ALWAYS AS IDENTITY");
    world.run("SELECT setval('items_id_seq', 32767)");
    world.write(&["0 + 10|green tea"]).unwrap();
    let (code, text) = permanent(world.write(&["0 + 30|cocoa"]));
    assert_eq!(code, "sqlstate-2200h", "{text}");
    assert!(world.rejections().is_empty());
    world.run("ALTER TABLE items ALTER id TYPE bigint");
    world.start().unwrap();
    world.write(&["0 + 30|cocoa"]).unwrap();
    assert_eq!(
        world.query(ALL),
        ["1|10|green tea", "2|20|coffee", "32768|30|cocoa"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn triggers_fire_as_in_a_table_without_a_sequence() {
    let [with, without] = ["serial", "int"].map(|id| {
        let mut world = items(id);
        world.run(
            "CREATE TABLE fired (event text);
             CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               INSERT INTO public.fired VALUES (concat_ws(' ', TG_WHEN, TG_OP, TG_LEVEL, NEW.name));
               RETURN NEW; END $$",
        );
        for (when, level) in [("BEFORE", "ROW"), ("AFTER", "ROW"), ("BEFORE", "STATEMENT"), ("AFTER", "STATEMENT")] {
            world.run(&format!(
                "CREATE TRIGGER {when}_{level} {when} INSERT OR UPDATE ON items FOR EACH {level} EXECUTE FUNCTION note()"
            ));
        }
        world.write(&["0 + 10|green tea", "0 + 30|cocoa"]).unwrap();
        world.query("SELECT event FROM fired ORDER BY event")
    });
    assert_eq!((with.len(), &with), (9, &without));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_is_inserted_concurrently_is_updated() {
    let mut world = items("serial");
    let other = RUNTIME.block_on(world.database.connect()).unwrap();
    let insert = "BEGIN; INSERT INTO items (sku, name) VALUES (30, 'theirs')";
    RUNTIME.block_on(other.batch_execute(insert)).unwrap();
    let commit_when_blocking = "DO $$ BEGIN WHILE NOT EXISTS (
        SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))
        LOOP PERFORM pg_sleep(0.01); END LOOP; END $$; COMMIT";
    RUNTIME.spawn(async move { other.batch_execute(commit_when_blocking).await });
    world.write(&["0 + 30|cocoa"]).unwrap();
    assert_eq!(world.query(ALL)[2..], ["3|30|cocoa"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_missing_grant_on_a_sequence_is_named_at_the_start() {
    for (id, needs_grant) in [
        ("serial", true),
        ("int GENERATED ALWAYS AS IDENTITY", false),
    ] {
        let mut world = items(id);
        let role = format!("{}_other", world.database.name());
        let cluster = world.database.cluster();
        RUNTIME.block_on(cluster.create_role(&role)).unwrap();
        world.server.url = cluster.url(&role, world.database.name());
        world.run(&format!(
            "GRANT ALL ON ALL TABLES IN SCHEMA public TO {role}"
        ));
        if needs_grant {
            let (_, text) = permanent(world.start());
            world.run(text.split_once("run ").unwrap().1);
        }
        world.start().unwrap();
        world.write(&["0 + 10|green tea", "0 + 30|cocoa"]).unwrap();
        assert_eq!(world.query(ALL).len(), 3);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_insert_trigger_that_reads_the_id_gets_a_new_one() {
    for (condition, body) in [
        ("", "IF NEW.id = 1 THEN RETURN NULL; END IF; RETURN NEW"),
        ("", "IF (NEW).id = 1 THEN RETURN NULL; END IF; RETURN NEW"),
        (
            "",
            "IF to_jsonb(new)->>'id' = '1' THEN RETURN NULL; END IF; RETURN NEW",
        ),
        ("WHEN (NEW.id = 1)", "RETURN NULL"),
    ] {
        let mut world = with_trigger(condition, body);
        world.write(&["0 + 10|green tea"]).unwrap();
        let rows = world.query(ALL);
        assert_eq!(rows, ["1|10|green tea", "2|20|coffee"], "{condition}{body}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_insert_trigger_that_reads_other_columns_uses_no_ids() {
    let mut world = with_trigger("", "NEW.name := trim(NEW.name); RETURN NEW");
    world.write(&["0 + 10|green tea"]).unwrap();
    world.write(&["0 + 30|mocha"]).unwrap();
    let rows = world.query(ALL);
    assert_eq!(rows, ["1|10|green tea", "2|20|coffee", "3|30|mocha"]);
}

/// The table `items` with a `BEFORE INSERT` trigger.
fn with_trigger(condition: &str, body: &str) -> World {
    let mut world = items("serial");
    world.run(&format!(
        "CREATE FUNCTION screen() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; END $$;
         CREATE TRIGGER screen BEFORE INSERT ON items FOR EACH ROW {condition} EXECUTE FUNCTION screen()"
    ));
    world.start().unwrap();
    world
}
