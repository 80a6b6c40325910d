//! Views whose columns or keys change, and views that are removed.

use serde_json::json;

use crate::deployment::{deployed, t};
use crate::rows::view;
use crate::world::{defaults, permanent};

const ALL: &str = "SELECT * FROM t ORDER BY 1";

#[test]
#[ignore = "needs PostgreSQL"]
fn a_stale_row_keeps_a_retyped_value_that_the_new_type_holds() {
    for (from, value, to, expected) in [
        (
            "date",
            "2020-01-01",
            "timestamp without time zone",
            "2020-01-01 00:00:00",
        ),
        ("integer", "7", "bigint", "7"),
        ("date", "2020-01-01", "text", "2020-01-01"),
        ("text", "7", "integer", "7"),
        ("text", "seven", "integer", "NULL"),
        ("bigint", "9000000000", "integer", "9000000000"),
        ("double precision", "1.5", "integer", "NULL"),
    ] {
        let columns = |ty| format!("id integer, d {ty}, s text");
        let mut world = deployed(
            t(&columns(from)),
            defaults(),
            &[&format!("0 + 1|{value}|a")],
        );
        world.run("ALTER TABLE t ADD mine text DEFAULT 'm'");
        world.rename(json!({ "d": "renamed" }));
        world.swap(&columns(to), &["0 + 1|NULL|a\0"]).unwrap();
        assert_eq!(
            world.query(ALL),
            [format!("1|{expected}|a|m")],
            "{from} to {to}"
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_kept_column_returns_with_another_type() {
    for (from, old, to, new) in [
        ("integer", "7", "bigint", "9000000000"),
        ("integer", "7", "text", "seven"),
        ("text", "seven", "integer", "7"),
        ("uint8", "7", "numeric", "1.5"),
        ("bigint", "9000000000", "integer", "7"),
    ] {
        let mut world = deployed(
            t(&format!("id integer, y {from}")),
            defaults(),
            &[&format!("0 + 1|{old}")],
        );
        world.swap("id integer", &["0 + 1"]).unwrap();
        world
            .swap(&format!("id integer, y {to}"), &[&format!("0 + 1|{new}")])
            .unwrap();
        assert_eq!(world.query(ALL), [format!("1|{new}")], "{from} to {to}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_kept_column_that_returns_unchanged_keeps_the_users_type() {
    let mut world = deployed(t("id integer, y integer"), defaults(), &["0 + 1|7"]);
    world.run("ALTER TABLE t ALTER y TYPE smallint");
    world.swap("id integer", &["0 + 1"]).unwrap();
    world.swap("id integer, y integer", &["0 + 1|8"]).unwrap();
    assert_eq!(world.query("SELECT y, pg_typeof(y) FROM t"), ["8|smallint"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_kept_column_does_not_prevent_a_key_on_a_new_column() {
    let mut world = deployed(t("id integer, y text"), defaults(), &["0 + 1|a"]);
    world.swap("id integer", &["0 + 1"]).unwrap();
    world.swap("k text, id integer", &["0 + new|1"]).unwrap();
    assert_eq!(world.query("SELECT k, id FROM t"), ["new|1"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn rows_with_the_users_values_must_be_given_a_new_key_or_deleted() {
    for (is_filled, expected) in [(true, "new|1|m"), (false, "new|1|NULL")] {
        let mut world = deployed(t("id integer"), defaults(), &["0 + 1"]);
        world.run("ALTER TABLE t ADD mine text; UPDATE t SET mine = 'm'");
        let (code, text) = permanent(world.swap("k text, id integer", &["0 + new|1"]));
        assert_eq!(code, "ddl-refused");
        if is_filled {
            world.follow_advice(&text);
            assert!(permanent(world.deploy(&["0 + new|1"])).1.contains("UPDATE"));
            world.run("UPDATE t SET k = 'new'");
        } else {
            world.run("DELETE FROM t");
        }
        world.deploy(&["0 + new|1"]).unwrap();
        assert_eq!(world.query("SELECT k, id, mine FROM t"), [expected]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_key_column_follows_each_change_of_its_rename() {
    let config = json!({ "tables": { "t": { "rename": { "id": "k1" } } } });
    let mut world = deployed(t("id integer, x text"), config, &["0 + 1|a"]);
    world.run("ALTER TABLE t ADD mine text; UPDATE t SET mine = 'm'");
    for (rename, name) in [(json!({ "id": "k2" }), "k2"), (json!({}), "id")] {
        world.rename(rename);
        world.deploy(&["0 + 1|b"]).unwrap();
        assert_eq!(world.query(ALL), ["1|b|m"]);
        assert_eq!(world.query(&format!("SELECT {name} FROM t")), ["1"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_removed_table_loses_its_foreign_keys_with_live_tables_and_its_views_are_named() {
    for action in ["NO ACTION", "CASCADE"] {
        let views = ["a", "c", "b"].map(|name| view(name, "id integer, up integer", &["id"]));
        let mut world = deployed(views.into(), defaults(), &["0 + 1|1", "1 + 1|1", "2 + 1|1"]);
        world.run(&format!(
            "ALTER TABLE b ADD FOREIGN KEY (up) REFERENCES a ON DELETE {action} DEFERRABLE;
             ALTER TABLE c ADD FOREIGN KEY (up) REFERENCES b ON DELETE {action} DEFERRABLE;
             CREATE TABLE mine (id int REFERENCES b ON DELETE CASCADE); INSERT INTO mine VALUES (1);
             CREATE VIEW direct AS TABLE b; CREATE VIEW indirect AS TABLE direct"
        ));
        world.views.pop();
        world.deploy(&["0 + 2|2", "1 + 2|2"]).unwrap();
        assert_eq!(world.query("TABLE indirect"), ["1|1"]);
        assert_eq!(world.query("TABLE mine"), ["1"]);
        let keys = "SELECT conname FROM pg_constraint WHERE contype = 'f'";
        assert_eq!(world.query(keys), ["mine_id_fkey"]);
        let logs = world.server.logs.lock().unwrap().join("\n");
        assert!(
            logs.contains("direct, indirect") && !logs.contains("was altered"),
            "{logs}"
        );
    }
}
