//! Referential actions must never reach a row whose parent is still in its view.

use serde_json::{Value, json};

use crate::rows::view;
use crate::world::{World, defaults, permanent};

/// customers ← orders ← lines, and the application's notes on orders.
fn shop(config: Value) -> World {
    let views = vec![
        view("customers", "id integer, email text", &["id"]),
        view("orders", "id integer, customer integer, code text", &["id"]),
        view("lines", "id integer, of_order integer", &["id"]),
    ];
    let tables = "
        CREATE TABLE customers (id int PRIMARY KEY, email text NOT NULL UNIQUE);
        CREATE TABLE orders (id int PRIMARY KEY, customer int CHECK (customer > 0)
          REFERENCES customers ON DELETE CASCADE DEFERRABLE, code varchar(3) UNIQUE);
        CREATE TABLE lines (id int PRIMARY KEY,
          of_order int REFERENCES orders ON DELETE CASCADE DEFERRABLE);
        CREATE TABLE notes (of_order int REFERENCES orders ON DELETE CASCADE)";
    let mut world = World::open(views, config, tables);
    world
        .snapshot(&["0 + 1|a", "1 + 10|1|x", "2 + 100|10"])
        .unwrap();
    world.run("INSERT INTO notes VALUES (10)");
    world
}

const ORDER: &str =
    "SELECT orders.* FROM orders JOIN lines ON of_order = orders.id JOIN notes USING (of_order)";

#[test]
#[ignore = "needs PostgreSQL"]
fn a_row_that_moves_away_from_a_deleted_parent_keeps_its_children() {
    let mut world = shop(defaults());
    world.server.calls.lock().unwrap().clear();
    world.write(&["0 - 1", "0 + 2|b", "1 + 10|2|x"]).unwrap();
    assert_eq!(
        *world.server.calls.lock().unwrap(),
        ["begin", "run", "commit"]
    );
    assert_eq!(world.query(ORDER), ["10|2|x"]);
    // The new parent needs the unique value of the old one.
    world.write(&["0 - 2", "0 + 3|b", "1 + 10|3|x"]).unwrap();
    assert_eq!(world.query(ORDER), ["10|3|x"]);
    world
        .snapshot(&["0 + 4|b", "1 + 10|4|x", "2 + 100|10"])
        .unwrap();
    assert_eq!(world.query(ORDER), ["10|4|x"]);
    assert_eq!(world.query("TABLE customers"), ["4|b"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_parent_stays_while_its_child_is_in_a_view() {
    let mut world = shop(defaults());
    let (_, text) = permanent(world.write(&["0 - 1"]));
    assert!(text.contains("orders_customer_fkey"), "{text}");
    let key = r#"the row of the table "public"."customers" has the key ("id") = (1)"#;
    assert_eq!(*world.server.failed_row.lock().unwrap(), key);
    world.config = json!({ "on_violation": "reject" });
    world.start().unwrap();
    world.write(&["0 - 1", "1 - 10"]).unwrap();
    assert_eq!(
        world.rejections(),
        [(0, "still-referenced"), (1, "still-referenced")]
    );
    world.snapshot(&["2 + 100|10"]).unwrap();
    assert_eq!(world.query(ORDER), ["10|1|x"]);
    world.snapshot(&[]).unwrap();
    assert!(world.query("TABLE customers; TABLE notes").is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_rejected_update_leaves_the_referenced_row_intact_and_reports_it_as_stale() {
    for (on_violation, update) in [
        ("stop", "1 + 10|1|\0"),
        ("reject", "1 + 10|-1|y"),
        ("reject", "1 + 10|1|long"),
        ("reject", "1 + 10|1|abc "),
    ] {
        let mut world = shop(json!({ "on_violation": on_violation }));
        for write in [World::write, World::snapshot] {
            write(&mut world, &["0 + 1|a", update, "2 + 100|10"]).unwrap();
            assert_eq!(world.query(ORDER), ["10|1|x"], "{update}");
            assert!(matches!(&world.rejected[..], [(1, _, text)] if text.contains("stale")));
        }
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_rejected_update_keeps_the_columns_of_the_application() {
    let table = "CREATE TABLE t (id int PRIMARY KEY, v text, mine text)";
    let mut world = World::open(
        vec![view("t", "id integer, v text", &["id"])],
        defaults(),
        table,
    );
    world.snapshot(&["0 + 1|a"]).unwrap();
    world.run("UPDATE t SET mine = 'mine'");
    world.write(&["0 + 1|\0"]).unwrap();
    assert_eq!(world.query("TABLE t"), ["1|a|mine"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_cycle_with_megabytes_of_keys_is_deleted_across_partitions() {
    let table = "
        CREATE TABLE t (id text COLLATE \"C\" PRIMARY KEY, next text COLLATE \"POSIX\")
          PARTITION BY HASH (id);
        CREATE TABLE t0 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 0);
        CREATE TABLE t1 PARTITION OF t FOR VALUES WITH (MODULUS 2, REMAINDER 1);
        CREATE TABLE u (id text PRIMARY KEY, next text REFERENCES t ON DELETE RESTRICT DEFERRABLE);
        ALTER TABLE t ADD FOREIGN KEY (next) REFERENCES u ON DELETE RESTRICT DEFERRABLE";
    let views = ["t", "u"].map(|name| view(name, "id text, next text", &["id"]));
    let mut world = World::open(views.into(), defaults(), table);
    world.in_chunk = 100;
    for (op, count) in [("+", "1300"), ("-", "0")] {
        let row = |n| {
            format!(
                "{} {op} {:x<1900}|{:x<1900}",
                n / 1300,
                n % 1300,
                (n + 1) % 1300
            )
        };
        let rows: Vec<_> = (0..2600).map(row).collect();
        world
            .write(&rows.iter().map(String::as_str).collect::<Vec<_>>())
            .unwrap();
        assert_eq!(
            world.query("SELECT count(*) FROM t; SELECT count(*) FROM u"),
            [count; 2]
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn foreign_keys_that_no_order_makes_safe_are_refused_at_the_start() {
    let views = vec![
        view("a", "id integer, u integer", &["id"]),
        view("b", "id integer, u integer", &["id"]),
        view("counted", "u integer", &[]),
    ];
    let mut world = World::open(views, defaults(), "");
    world.run(
        "ALTER TABLE a ADD UNIQUE (u); ALTER TABLE counted ADD UNIQUE (u);
         CREATE TABLE app (id int PRIMARY KEY REFERENCES a ON DELETE CASCADE, u int)",
    );
    for (from, to, action, expected) in [
        ("app", "a (u)", "DELETE CASCADE", "ON DELETE NO ACTION"),
        ("app", "a (u)", "UPDATE SET NULL", "ON UPDATE NO ACTION"),
        ("b", "a (u)", "UPDATE CASCADE", "ON UPDATE NO ACTION"),
        ("app", "counted (u)", "DELETE SET NULL", "has no key"),
        ("b", "app", "DELETE CASCADE", "can cascade through"),
    ] {
        let add = format!("ALTER TABLE {from} ADD CONSTRAINT fk FOREIGN KEY (u) REFERENCES {to}");
        let drop = format!("ALTER TABLE {from} DROP CONSTRAINT fk");
        world.run(&format!("{add} ON {action} DEFERRABLE"));
        let (code, text) = permanent(world.start());
        assert_eq!(code, "table-does-not-fit");
        assert!(text.contains(expected) && text.contains("\"fk\""), "{text}");
        world.run(&format!("{drop}; {add} DEFERRABLE"));
        world.start().unwrap();
        world.run(&drop);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_key_violation_keeps_a_referenced_row_and_deletes_any_other() {
    let schema = schemars::schema_for!(postgres_sink::Settings);
    assert_eq!(schema.get("mz:key-violations"), Some(&json!(true)));
    // The refused row makes the sink write the batch a second time.
    for (other, rejected) in [("1 + 11|1|y", 0), ("1 + 11|-1|y", 1)] {
        let mut world = shop(json!({ "on_violation": "reject" }));
        let rows = ["0 + 1|a", "1 -2 10", "1 -2 NULL", other, "2 -2 100"];
        let order = "SELECT * FROM orders WHERE id = 10; TABLE notes; TABLE lines";
        for write in [World::write, World::snapshot] {
            world.write(&["2 + 100|10"]).unwrap();
            write(&mut world, &rows).unwrap();
            assert_eq!(world.query(order), ["10|1|x", "10"]);
            assert_eq!(world.rejected.len(), rejected);
        }
        world.run("TRUNCATE customers, mz_wasm_sink CASCADE");
        world.start().unwrap();
        world.snapshot(&rows).unwrap();
        assert!(world.query(order).is_empty());
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_of_a_table_that_inherits_are_neither_read_nor_changed() {
    let mut world = shop(defaults());
    world.run(
        "CREATE TABLE old_orders () INHERITS (orders); CREATE TABLE old_lines () INHERITS (lines);
         INSERT INTO old_orders VALUES (10, 1, 'old'), (11, 1, 'old');
         INSERT INTO old_lines VALUES (100, 10), (101, 10)",
    );
    let archive = "TABLE old_orders; TABLE old_lines";
    let before = world.query(archive);
    world
        .snapshot(&["0 + 1|a", "1 + 10|1|x", "1 + 11|1|y", "2 + 100|11"])
        .unwrap();
    world.write(&["1 + 10|1|y", "1 + 11|1|x"]).unwrap();
    assert_eq!(world.read_back(1, 10).len(), 2);
    world
        .write(&["0 - 1", "1 - 10", "1 - 11", "2 - 100"])
        .unwrap();
    assert_eq!(world.query(archive), before);
    world.run("DELETE FROM mz_wasm_sink");
    world.start().unwrap();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_parent_that_is_replaced_a_batch_before_its_child_moves_needs_a_snapshot() {
    for on_violation in ["stop", "reject"] {
        let mut world = shop(json!({ "on_violation": on_violation }));
        world
            .write(&["0 - 1", "0 +@1 2|a", "1 +@2 10|2|x"])
            .unwrap();
        assert!(world.rejected.is_empty());
        let replaced = world.write(&["0 - 2", "0 + 4|a"]);
        let (_, text) = permanent(replaced.and_then(|()| world.write(&["1 + 10|4|x"])));
        assert!(
            text.contains("orders_customer_fkey") && text.contains("resnapshot"),
            "{text}"
        );
        world
            .snapshot(&["0 + 4|a", "1 + 10|4|x", "2 + 100|10"])
            .unwrap();
        assert_eq!(world.query(ORDER), ["10|4|x"]);
    }
}

/// PostgreSQL 18 has a SQLSTATE of its own for this.
#[test]
#[ignore = "needs PostgreSQL"]
fn a_delete_that_restrict_forbids_is_explained() {
    let mut world = shop(defaults());
    world.run("CREATE TABLE app (line int REFERENCES lines ON DELETE RESTRICT); INSERT INTO app VALUES (100)");
    let (_, text) = permanent(world.write(&["2 - 100"]));
    for part in [r#""public"."lines""#, "app_line_fkey", "still referenced"] {
        assert!(text.contains(part), "{text}");
    }
}
