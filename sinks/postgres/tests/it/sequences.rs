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
        "int DEFAULT nextval('public.ids'::text)",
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
fn the_plain_upsert_is_used_unless_its_proposal_could_matter() {
    for (column, is_upsert) in [
        ("text", true),
        ("timestamptz NOT NULL DEFAULT now()", true),
        ("uuid NOT NULL DEFAULT gen_random_uuid()", true),
        ("timestamp(3) DEFAULT CURRENT_TIMESTAMP", true),
        ("bigint NOT NULL DEFAULT 0", true),
        ("varchar(9) NOT NULL DEFAULT 'it''s'", true),
        ("text[] DEFAULT '{}'", true),
        ("oid DEFAULT lo_create(0)", false),
        (
            "text DEFAULT 'a' || pg_notify('b', 'c')::text || 'd'",
            false,
        ),
        ("int GENERATED ALWAYS AS (100 / (sku + id)) STORED", false),
        ("int GENERATED ALWAYS AS (sku * 2) STORED NOT NULL", false),
        ("int DEFAULT 1 CHECK (extra < sku)", false),
        ("int DEFAULT 1 CHECK (items IS NOT NULL)", false),
        ("int DEFAULT nextval('public.ids'::text)", false),
        ("int DEFAULT currval('public.ids'::text)", false),
        ("int DEFAULT lastval()", false),
        ("int DEFAULT next_id()", false),
        ("item_id", false),
    ] {
        let mut world = items("int");
        world.run(&format!(
            "UPDATE items SET id = nextval('ids'); ALTER TABLE items ADD extra {column};
             CREATE TABLE queries (query text);
             CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               INSERT INTO public.queries VALUES (current_query()); RETURN NULL; END $$;
             CREATE TRIGGER note AFTER UPDATE ON items FOR EACH ROW EXECUTE FUNCTION note()"
        ));
        world.start().unwrap();
        world.write(&["0 + 10|green tea"]).unwrap();
        let queries = world.query("SELECT query FROM queries");
        assert_eq!(queries[0].starts_with("INSERT"), is_upsert, "{column}");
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
fn triggers_see_an_update_only_as_an_update() {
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
    assert_eq!(with, without);
    assert_eq!(with.len(), 8, "{with:?}");
    assert!(!with.contains(&"BEFORE INSERT ROW green tea".into()));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_trigger_sees_a_row_that_was_inserted_before_the_update() {
    let mut world = items("int");
    world.run(
        "CREATE FUNCTION last() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
           NEW.name := (SELECT count(*) FROM public.items); RETURN NEW; END $$;
         CREATE TRIGGER last BEFORE INSERT OR UPDATE ON items FOR EACH ROW EXECUTE FUNCTION last()",
    );
    world.start().unwrap();
    world.write(&["0 + 5|new", "0 + 10|changed"]).unwrap();
    assert_eq!(world.query("SELECT name FROM items WHERE sku = 10"), ["3"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_is_inserted_or_deleted_concurrently_is_written() {
    for (theirs, ours, expected) in [
        (
            "INSERT INTO items (sku, name) VALUES (30, 'theirs')",
            "0 + 30|cocoa",
            "3|30|cocoa",
        ),
        (
            "DELETE FROM items WHERE sku = 20",
            "0 + 20|cocoa",
            "3|20|cocoa",
        ),
    ] {
        for mut world in [items("serial"), with_trigger("UPDATE", "", "RETURN NEW")] {
            let other = RUNTIME.block_on(world.database.connect()).unwrap();
            RUNTIME
                .block_on(other.batch_execute(&format!("BEGIN; {theirs}")))
                .unwrap();
            let commit_when_blocking = "DO $$ BEGIN WHILE NOT EXISTS (
                SELECT FROM pg_locks WHERE NOT granted AND pg_backend_pid() = ANY (pg_blocking_pids(pid)))
                LOOP PERFORM pg_sleep(0.01); END LOOP; END $$; COMMIT";
            RUNTIME.spawn(async move { other.batch_execute(commit_when_blocking).await });
            world.write(&[ours]).unwrap();
            assert_eq!(world.query(ALL).last().unwrap(), expected);
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_update_evaluates_no_default() {
    let mut world = items("serial");
    world.run("ALTER TABLE items ADD label text; ALTER TABLE items ALTER label SET DEFAULT 'N-' || currval('public.items_id_seq')");
    // A new session has no current value.
    world.server.disconnect();
    world.start().unwrap();
    world.write(&["0 + 10|green tea"]).unwrap();
    world.write(&["0 + 30|cocoa", "0 + 20|mocha"]).unwrap();
    assert_eq!(
        world.query("SELECT id, name, label FROM items ORDER BY id"),
        ["1|green tea|NULL", "2|mocha|NULL", "3|cocoa|N-3"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_is_updated_although_its_defaults_would_not_do_for_a_new_one() {
    for table in [
        "items (sku int UNIQUE, name text, org int DEFAULT current_setting('app.org')::int)",
        "items (sku int UNIQUE, name text, org int NOT NULL DEFAULT current_setting('app.org', true)::int)",
        "orgs (sku int, name text, org int DEFAULT 2) PARTITION BY LIST (org);
         CREATE TABLE items PARTITION OF orgs (UNIQUE (sku)) FOR VALUES IN (1)",
    ] {
        let views = vec![view("items", "sku integer, name text", &["sku"])];
        let mut world = World::open(views, json!({}), &format!("CREATE TABLE {table}"));
        world.snapshot(&[]).unwrap();
        world.run("INSERT INTO items VALUES (10, 'tea', 1)");
        world.write(&["0 + 10|green tea"]).unwrap();
        assert_eq!(world.query("TABLE items"), ["10|green tea|1"], "{table}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn changes_use_the_index_of_the_key_whatever_its_collation() {
    for (ty, key) in [("text", "k#"), ("text[]", "{k#}")] {
        // A deferred trigger sees the counters of the sink's transaction.
        let schema = format!(
            "CREATE TABLE items (id serial, sku {ty} NOT NULL, name text);
             CREATE UNIQUE INDEX ON items (sku COLLATE \"C\");
             CREATE TABLE reads (rows bigint);
             CREATE FUNCTION count_reads() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               INSERT INTO public.reads SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables
               WHERE relname = 'items'; RETURN NULL; END $$;
             CREATE CONSTRAINT TRIGGER count_reads AFTER UPDATE ON items DEFERRABLE FOR EACH ROW
               WHEN (NEW.id = 1) EXECUTE FUNCTION count_reads()"
        );
        let views = vec![view("items", &format!("sku {ty}, name text"), &["sku"])];
        let mut world = World::open(views, json!({}), &schema);
        let rows = |count: u32, name: &str| {
            Vec::from_iter(
                (0..count).map(|n| format!("0 + {}|{name}", key.replace('#', &n.to_string()))),
            )
        };
        let old = rows(4000, "old");
        let new = rows(500, "new");
        world
            .snapshot(&Vec::from_iter(old.iter().map(String::as_str)))
            .unwrap();
        world.run("ANALYZE items");
        world.server.disconnect();
        world
            .write(&Vec::from_iter(new.iter().map(String::as_str)))
            .unwrap();
        // The sink reads one extra row to detect that the table is not empty.
        assert_eq!(world.query("SELECT rows FROM reads"), ["501"], "{ty}");
        assert_eq!(world.read_back(0, 1500).len(), 4000);
    }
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
        let mut world = with_trigger("INSERT", condition, body);
        world.write(&["0 + 10|green tea"]).unwrap();
        let rows = world.query(ALL);
        assert_eq!(rows, ["1|10|green tea", "2|20|coffee"], "{condition}{body}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn an_insert_trigger_keeps_its_creation_times_and_costs_no_ids() {
    for events in ["INSERT", "INSERT OR UPDATE OF name"] {
        let mut world = with_trigger(
            events,
            "",
            "IF TG_OP = 'INSERT' THEN NEW.created := NEW.name; END IF; RETURN NEW",
        );
        world.run("ALTER TABLE items ADD created text NOT NULL DEFAULT 'old'");
        assert_eq!(world.warnings().unwrap(), [""; 0]);
        // The trigger alone fills the column.
        world.run("ALTER TABLE items ALTER created DROP DEFAULT");
        assert!(
            world
                .warnings()
                .unwrap()
                .concat()
                .contains(r#"such as "screen" fills it"#)
        );
        world.write(&["0 + 10|green tea", "0 + 20|mocha"]).unwrap();
        world.write(&["0 + 30|cocoa"]).unwrap();
        world.write(&["0 + 30|chocolate"]).unwrap();
        assert_eq!(
            world.query("TABLE items ORDER BY id"),
            [
                "1|10|green tea|old",
                "2|20|mocha|old",
                "3|30|chocolate|cocoa"
            ]
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_is_found_by_its_whole_key_although_one_prefix_has_most_rows() {
    // A row trigger makes the sink use another statement.
    for level in ["STATEMENT", "ROW WHEN (NEW.item = 300)"] {
        let schema = format!(
            "CREATE TABLE items (id serial PRIMARY KEY, customer int, item int, name text, UNIQUE (customer, item));
             CREATE INDEX ON items (customer);
             CREATE TABLE reads (rows bigint);
             CREATE FUNCTION count_reads() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
               INSERT INTO public.reads SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables
               WHERE relname = 'items'; RETURN NULL; END $$;
             CREATE TRIGGER count_reads AFTER UPDATE ON items FOR EACH {level} EXECUTE FUNCTION count_reads()"
        );
        let views = vec![view(
            "items",
            "item integer, customer integer, name text",
            &["item", "customer"],
        )];
        let mut world = World::open(views, json!({}), &schema);
        world.snapshot(&[]).unwrap();
        world.run(
            "INSERT INTO items (customer, item) SELECT n, 1 FROM generate_series(2, 20000) n
             UNION ALL SELECT 1, n FROM generate_series(1, 1000) n; ANALYZE items",
        );
        world.server.disconnect();
        let rows = Vec::from_iter((1..=300).map(|item| format!("0 + {item}|1|new")));
        world
            .write(&Vec::from_iter(rows.iter().map(String::as_str)))
            .unwrap();
        // Each row is read once to lock it.
        assert_eq!(world.query("SELECT rows FROM reads"), ["600"], "{level}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_exchange_a_nullable_unique_value_beside_other_unique_columns() {
    let schema = "CREATE TABLE items (id serial PRIMARY KEY, sku int UNIQUE, name text UNIQUE,
        code int NOT NULL UNIQUE, token text DEFAULT gen_random_uuid()); CREATE UNIQUE INDEX ON items (lower(token))";
    let views = vec![view(
        "items",
        "sku integer, name text, code integer",
        &["sku"],
    )];
    let mut world = World::open(views, json!({}), schema);
    world
        .snapshot(&["0 + 10|tea|1", "0 + 20|coffee|2"])
        .unwrap();
    world.write(&["0 + 10|coffee|2", "0 + 20|tea|3"]).unwrap();
    assert_eq!(world.query(ALL), ["1|10|coffee", "2|20|tea"]);
    world
        .snapshot(&["0 + 10|tea|2", "0 + 20|coffee|3"])
        .unwrap();
    assert_eq!(world.query(ALL), ["1|10|tea", "2|20|coffee"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_trigger_that_fires_for_updates_costs_no_ids_whatever_its_source() {
    for (body, name) in [
        (
            "-- stamp the new row\n NEW.name := upper(NEW.name); RETURN NEW",
            "GREEN TEA",
        ),
        (
            "IF TG_OP = 'UPDATE' THEN RETURN NULL; END IF; RETURN NEW",
            "tea",
        ),
    ] {
        let mut world = with_trigger("INSERT OR UPDATE", "", body);
        world.write(&["0 + 10|green tea"]).unwrap();
        world.write(&["0 + 30|3"]).unwrap();
        assert_eq!(
            world.query(ALL),
            [&format!("1|10|{name}"), "2|20|coffee", "3|30|3"]
        );
        assert_eq!(world.warnings().unwrap(), [""; 0]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_trigger_does_not_expose_an_update_to_a_check_of_the_defaults() {
    let mut world = items("int");
    world.run(
        "ALTER TABLE items ADD note text CHECK (note IS NOT NULL OR name <> 'mocha');
         UPDATE items SET note = 'ok';
         CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NEW; END $$;
         CREATE TRIGGER keep BEFORE INSERT OR UPDATE ON items FOR EACH ROW EXECUTE FUNCTION keep()",
    );
    world.start().unwrap();
    world.write(&["0 + 20|mocha"]).unwrap();
    assert_eq!(world.query(ALL)[1], "NULL|20|mocha");
}

/// The table `items` with three rows, and with a nullable unique `name` whose changes run `body`.
fn with_watched_name(body: &str) -> World {
    let schema = format!(
        "CREATE TABLE items (id serial PRIMARY KEY, sku int UNIQUE, name text UNIQUE,
           price int CHECK (price > 0), renamed int DEFAULT 0);
         CREATE FUNCTION watch() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; RETURN NEW; END $$;
         CREATE TRIGGER watch BEFORE UPDATE ON items FOR EACH ROW
           WHEN (NEW.name IS DISTINCT FROM OLD.name) EXECUTE FUNCTION watch()"
    );
    let views = vec![view(
        "items",
        "sku integer, name text, price integer",
        &["sku"],
    )];
    let mut world = World::open(views, json!({ "on_violation": "reject" }), &schema);
    world
        .snapshot(&["0 + 1|a|1", "0 + 2|b|1", "0 + 3|c|1"])
        .unwrap();
    world
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_trigger_sees_null_only_in_rows_that_exchange_their_values() {
    let mut world = with_watched_name("NEW.renamed := OLD.renamed + 1");
    let all = "SELECT name, price, renamed FROM items ORDER BY sku";
    // A refused row.
    world.write(&["0 + 1|a|0", "0 + 2|b|2"]).unwrap();
    assert_eq!(world.query(all), ["a|1|0", "b|2|0", "c|1|0"]);
    // A duplicate.
    world.write(&["0 + 1|c|2", "0 + 2|b|3"]).unwrap();
    assert_eq!(world.query(all), ["a|1|0", "b|3|0", "c|1|0"]);
    // A new row takes a value that a later update gives up.
    world.write(&["0 + 4|c|1", "0 + 3|d|1"]).unwrap();
    assert_eq!(world.query(all), ["a|1|0", "b|3|0", "d|1|1", "c|1|0"]);
    world
        .write(&["0 + 1|b|1", "0 + 2|a|1", "0 + 3|d|2"])
        .unwrap();
    assert_eq!(world.query(all), ["b|1|2", "a|1|2", "d|2|1", "c|1|0"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_trigger_or_generated_column_that_refuses_null_does_not_stop_the_sink() {
    let generated = with_watched_name("NULL");
    generated.run("DROP TRIGGER watch ON items; ALTER TABLE items ADD shout text NOT NULL GENERATED ALWAYS AS (upper(name)) STORED");
    for mut world in [
        with_watched_name("IF NEW.name IS NULL THEN RAISE 'no name'; END IF"),
        generated,
    ] {
        world
            .write(&["0 + 1|b|1", "0 + 2|a|1", "0 + 3|d|1"])
            .unwrap();
        assert_eq!(world.query(ALL), ["1|1|a", "2|2|b", "3|3|d"]);
        assert_eq!(world.rejections().len(), 2);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_rule_that_replaces_deletes_is_a_warning() {
    let world = items("int");
    world.run("CREATE RULE keep AS ON DELETE TO items DO INSTEAD NOTHING");
    let warnings = world.warnings().unwrap().concat();
    assert!(
        warnings.contains(r#"the rule "keep", which replaces a DELETE"#),
        "{warnings}"
    );
}

/// The table `items` with a `BEFORE` row trigger.
fn with_trigger(events: &str, condition: &str, body: &str) -> World {
    let mut world = items("serial");
    world.run(&format!(
        "CREATE FUNCTION screen() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {body}; END $$;
         CREATE TRIGGER screen BEFORE {events} ON items FOR EACH ROW {condition} EXECUTE FUNCTION screen()"
    ));
    world.start().unwrap();
    world
}
