//! Tables that exist already, and tables that change while the sink runs.

use mz_sink_core::types::View;
use mz_sink_guest::Error;
use serde_json::json;

use crate::rows::view;
use crate::server::RUNTIME;
use crate::world::{World, defaults, permanent};

fn orders() -> Vec<View> {
    vec![view(
        "orders",
        "id integer, total numeric, at timestamp without time zone",
        &["id"],
    )]
}

#[test]
fn a_table_that_cannot_hold_the_view_is_refused_with_the_reason_and_the_remedy() {
    let columns = "id int PRIMARY KEY, total numeric, at timestamp";
    let tables = [
        (
            "CREATE TABLE orders (id int PRIMARY KEY, total numeric)",
            "ADD COLUMN \"at\" timestamp",
        ),
        (
            "CREATE TABLE orders (id int, total numeric, at timestamp)",
            "ADD PRIMARY KEY (\"id\")",
        ),
        (
            "CREATE TABLE orders (id int PRIMARY KEY DEFERRABLE, total numeric, at timestamp)",
            "checked at once",
        ),
        (
            "CREATE TABLE orders (id int PRIMARY KEY, total uuid, at timestamp)",
            "uuid, into which PostgreSQL cannot read a value of the type numeric",
        ),
        (
            "CREATE TABLE orders (id int PRIMARY KEY GENERATED ALWAYS AS IDENTITY, total numeric, \
             at timestamp)",
            "GENERATED ALWAYS",
        ),
        (
            "CREATE TABLE orders (id int, total numeric, at timestamp, part int, \
             PRIMARY KEY (id, part)) PARTITION BY LIST (part)",
            "partition columns",
        ),
        ("CREATE VIEW orders AS SELECT 1 AS id", "is a view"),
        (
            &format!("CREATE UNLOGGED TABLE orders ({columns})"),
            "SET LOGGED",
        ),
        (
            &format!("CREATE TABLE orders ({columns}, mine int NOT NULL)"),
            "\"mine\"",
        ),
        (
            &format!(
                "CREATE TABLE orders ({columns}); ALTER TABLE orders ENABLE ROW LEVEL SECURITY; \
                 ALTER TABLE orders FORCE ROW LEVEL SECURITY"
            ),
            "BYPASSRLS",
        ),
    ];
    for (before, expected) in tables {
        let mut world = World::new(orders(), defaults(), before);
        let (code, text) = permanent(world.start());
        assert_eq!(code, "table-does-not-fit", "{before}");
        assert!(text.contains(expected), "{before}: {text}");
    }
}

#[test]
fn a_table_of_the_user_with_more_columns_is_written_to_and_they_stay() {
    let before = "
        CREATE TABLE sales (order_id bigint, total numeric(40, 2), at timestamp, region text
          DEFAULT 'eu', serial int GENERATED ALWAYS AS IDENTITY, note text NOT NULL DEFAULT '',
          PRIMARY KEY (order_id)) PARTITION BY RANGE (order_id);
        CREATE TABLE sales_1 PARTITION OF sales DEFAULT";
    let mut orders = orders();
    orders[0].columns[1].ty = mz_sink_core::types::ColumnType::Numeric(Some(2));
    let config =
        json!({ "tables": { "orders": { "name": "sales", "rename": { "id": "order_id" } } } });
    let mut world = World::open(orders, config, before);
    world.snapshot(&["0 + 1|2.5|NULL", "0 + 2|3|NULL"]).unwrap();
    world.run("UPDATE sales SET note = 'mine'");
    world.write(&["0 + 1|4|NULL"]).unwrap();
    world.snapshot(&["0 + 1|5|NULL", "0 + 2|3|NULL"]).unwrap();
    let all = "SELECT order_id, total, region, serial, note FROM sales ORDER BY 1";
    assert_eq!(world.query(all), ["1|5.00|eu|1|mine", "2|3.00|eu|2|mine"]);
    let row = json!({"id": 1, "total": "5", "at": null});
    assert_eq!(world.read_back(0, 1)[0], row);
}

#[test]
fn a_role_without_privileges_is_told_which_grant_it_needs() {
    let mut world = World::new(orders(), defaults(), "");
    let role = format!("{}_other", world.database.name());
    let cluster = world.database.cluster();
    RUNTIME.block_on(cluster.create_role(&role)).unwrap();
    let owner = world.server.url.clone();
    let other = cluster.url(&role, world.database.name());
    world.server.url = other.clone();
    let (code, text) = permanent(world.start());
    assert_eq!(code, "missing-privilege");
    assert!(
        text.ends_with(&format!(
            "GRANT USAGE, CREATE ON SCHEMA \"public\" TO \"{role}\""
        )),
        "{text}"
    );
    world.server.url = owner;
    world.start().unwrap();
    world.server.url = other;
    let (_, text) = permanent(world.start());
    assert!(
        text.contains("GRANT SELECT, INSERT, UPDATE, DELETE ON"),
        "{text}"
    );
    let remedy = |text: &str| text.split_once("run ").unwrap().1.to_owned();
    world.run(&remedy(&text));
    let (_, text) = permanent(world.start());
    world.run(&remedy(&text));
    world.start().unwrap();
    world.snapshot(&["0 + 1|2|NULL"]).unwrap();
}

#[test]
fn the_advice_for_a_missing_or_closed_schema_can_be_pasted() {
    for (before, expected) in [
        ("", "no-schema"),
        ("CREATE SCHEMA app", "missing-privilege"),
    ] {
        let mut world = World::new(orders(), json!({ "schema": "app" }), before);
        let role = format!("{}_other", world.database.name());
        let cluster = world.database.cluster();
        RUNTIME.block_on(cluster.create_role(&role)).unwrap();
        world.server.url = cluster.url(&role, world.database.name());
        let (code, text) = permanent(world.start());
        assert_eq!(code, expected);
        world.run(text.split_once("run ").unwrap().1);
        world.start().unwrap();
    }
}

#[test]
fn names_that_postgresql_would_cut_or_mix_up_are_refused() {
    let long = "n".repeat(64);
    for (tables, expected) in [
        (json!({ "orders": { "name": long } }), "64 bytes"),
        (
            json!({ "orders": { "rename": { "id": long } } }),
            "64 bytes",
        ),
        (
            json!({ "orders": { "rename": { "id": "total" } } }),
            "two columns",
        ),
        (json!({ "orders": { "rename": { "idd": "x" } } }), "\"idd\""),
        (
            json!({ "orders": { "name": "mz_wasm_sink" } }),
            "used twice",
        ),
        (json!({ "order": {} }), "does not read"),
    ] {
        let mut world = World::new(orders(), json!({ "tables": tables }), "");
        let (_, text) = permanent(world.start());
        assert!(text.contains(expected), "{text}");
    }
    // Everything else is a name, whatever it looks like.
    let odd = "Or\"ders; DROP TABLE x.ü";
    let config = json!({ "tables": { "orders": { "name": odd, "rename": { "id": "select" } } } });
    let mut world = World::open(orders(), config, "");
    world.snapshot(&["0 + 1|2|NULL"]).unwrap();
    world.snapshot(&["0 + 1|3|NULL"]).unwrap();
    assert_eq!(
        world.query("SELECT \"select\" FROM \"Or\"\"ders; DROP TABLE x.ü\""),
        ["1"]
    );
}

#[test]
fn a_dropped_table_is_noticed_and_never_silently_created_again() {
    let mut world = World::open(orders(), defaults(), "");
    world.snapshot(&["0 + 1|2|NULL"]).unwrap();
    world.run("DROP TABLE orders");
    let (code, _) = permanent(world.write(&["0 + 2|2|NULL"]));
    assert_eq!(code, "table-changed");
    let (code, text) = permanent(world.start());
    assert_eq!(code, "table-gone");
    world.run(text.split_once("run ").unwrap().1);
    world.start().unwrap();
    assert_eq!(world.checkpoint, None);
    world.snapshot(&["0 + 1|2|NULL"]).unwrap();
}

#[test]
fn a_delete_of_a_row_that_was_hidden_meanwhile_is_refused() {
    let mut world = World::open(orders(), defaults(), "");
    world.snapshot(&["0 + 1|2|NULL"]).unwrap();
    let security = |verb: &str| format!("ALTER TABLE orders {verb} ROW LEVEL SECURITY");
    world.run(&security("ENABLE"));
    world.run(&security("FORCE"));
    let (_, text) = permanent(world.write(&["0 - 1"]));
    assert!(text.contains("row-level security"), "{text}");
    world.run(&security("DISABLE"));
    world.write(&["0 - 1"]).unwrap();
    assert!(world.query("SELECT * FROM orders").is_empty());
}

#[test]
fn a_column_that_the_host_may_leave_out_is_missed_only_by_a_write() {
    let mut world = World::open(orders(), defaults(), "");
    world.snapshot(&["0 + 1|2|NULL"]).unwrap();
    world.run("ALTER TABLE orders DROP at");
    world.start().unwrap();
    let (_, text) = permanent(world.write(&["0 + 1|2|NULL"]));
    assert!(text.contains("ADD COLUMN \"at\""), "{text}");
    assert!(text.contains("resnapshot"), "{text}");
    world.views[0].columns.pop();
    world.start().unwrap();
    world.write(&["0 + 1|3"]).unwrap();
}

#[test]
fn a_server_that_only_reads_is_tried_again() {
    let mut world = World::open(orders(), defaults(), "");
    world.snapshot(&["0 + 1|2|NULL"]).unwrap();
    let name = world.database.name().to_owned();
    world.run(&format!(
        "ALTER DATABASE {name} SET default_transaction_read_only = on"
    ));
    world.server.disconnect();
    for outcome in [world.write(&["0 + 1|3|NULL"]), world.start()] {
        assert!(matches!(outcome, Err(Error::Retryable(_))), "{outcome:?}");
    }
}

#[test]
fn a_key_must_have_a_collation_that_tells_all_texts_apart() {
    let before = "CREATE COLLATION alike (provider = icu, locale = 'und-u-ks-level2',
                    deterministic = false);
                  CREATE TABLE words (word text COLLATE alike PRIMARY KEY)";
    let views = vec![view("words", "word text", &["word"])];
    let (_, text) = permanent(World::new(views, defaults(), before).start());
    assert!(text.contains("collation"), "{text}");
}

/// PostgreSQL cuts them off without an error, so that two keys could become one.
#[test]
fn a_text_with_more_spaces_than_its_column_can_hold_is_refused() {
    let before = "CREATE TABLE words (word varchar(3) PRIMARY KEY, note varchar(3))";
    let views = vec![view("words", "word text, note text", &["word"])];
    let mut world = World::open(views, json!({ "on_violation": "reject" }), before);
    let rows = ["0 + abc|x", "0 + abc |y", "0 + d|äb  ", "0 + äöü|   "];
    for way in ["copied", "compared", "changed"] {
        match way {
            "changed" => world.write(&rows).unwrap(),
            _ => world.snapshot(&rows).unwrap(),
        }
        assert_eq!(
            world.rejections(),
            [(1, "too-long"), (2, "too-long")],
            "{way}"
        );
        let found = world.query("SELECT word, note || '<' FROM words ORDER BY word COLLATE \"C\"");
        assert_eq!(found, ["abc|x<", "äöü|   <"], "{way}");
    }
    world.config = defaults();
    world.start().unwrap();
    let (code, text) = permanent(world.write(&rows[2..]));
    assert_eq!(code, "too-long");
    assert!(text.contains("varchar(3)"), "{text}");
}

#[test]
fn a_real_in_a_column_for_doubles_keeps_its_digits_on_every_way() {
    let before = "CREATE TABLE points (id int PRIMARY KEY, x double precision)";
    let views = vec![view("points", "id integer, x real", &["id"])];
    let mut world = World::open(views, defaults(), before);
    world.snapshot(&["0 + 1|0.1"]).unwrap();
    world.write(&["0 + 2|0.1"]).unwrap();
    assert_eq!(world.query("SELECT x FROM points"), ["0.1", "0.1"]);
}

#[test]
fn an_interval_cannot_be_a_key() {
    let views = vec![view("waits", "every interval", &["every"])];
    let (_, text) = permanent(World::new(views, defaults(), "").start());
    assert!(text.contains("30 days"), "{text}");
}
