//! Views whose columns or keys change, and views that are removed.

use mz_sink_guest::Error;
use serde_json::json;

use crate::deployment::{deployed, t};
use crate::rows::view;
use crate::server::RUNTIME;
use crate::world::{World, defaults, permanent};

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

#[test]
#[ignore = "needs PostgreSQL"]
fn the_applications_table_outlasts_its_view_unchanged() {
    let views = ["a", "b"].map(|name| view(name, "id integer", &["id"]));
    let mut world = World::new(
        views.into(),
        defaults(),
        "CREATE TABLE b (id integer PRIMARY KEY)",
    );
    world.deploy(&["0 + 1", "1 + 1"]).unwrap();
    world.run(
        "INSERT INTO b VALUES (9); ALTER TABLE a ADD FOREIGN KEY (id) REFERENCES b DEFERRABLE",
    );
    let removed = world.views.pop().unwrap();
    world.deploy(&["0 + 9"]).unwrap();
    assert_eq!(world.query("TABLE b ORDER BY id"), ["1", "9"]);
    let keys = "SELECT conname FROM pg_constraint WHERE contype = 'f'";
    assert_eq!(world.query(keys), ["a_id_fkey"]);

    world.views.push(removed);
    permanent(world.deploy(&["0 + 1", "1 + 1"]));
    assert_eq!(world.query("TABLE b ORDER BY id"), ["1", "9"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_key_of_a_published_table_changes() {
    for before in [
        "",
        "ALTER TABLE t ADD mine text",
        "ALTER TABLE t ADD UNIQUE (k)",
        "ALTER TABLE t ADD UNIQUE (k), ADD mine text",
        "ALTER TABLE t REPLICA IDENTITY USING INDEX t_pkey",
        "ALTER TABLE t REPLICA IDENTITY FULL",
    ] {
        let mut world = deployed(t("id integer, k text"), defaults(), &["0 + 1|a", "0 + 2|b"]);
        world.run(before);
        RUNTIME.block_on(async {
            let superuser = world.database.connect_as_superuser().await.unwrap();
            let publish = superuser.batch_execute("CREATE PUBLICATION p FOR ALL TABLES");
            publish.await.unwrap();
        });
        world
            .swap("k text, id integer", &["0 + a|3", "0 + c|3"])
            .expect(before);
        assert_eq!(
            world.query("SELECT k, id FROM t ORDER BY k"),
            ["a|3", "c|3"]
        );
        world.deploy(&["0 + c|4"]).expect(before);
        assert_eq!(world.query("SELECT k, id FROM t"), ["c|4"]);
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_publication_that_filters_by_the_old_key_is_named() {
    let mut world = deployed(t("id integer, k text"), defaults(), &["0 + 1|a"]);
    RUNTIME.block_on(async {
        let superuser = world.database.connect_as_superuser().await.unwrap();
        let publish = superuser.batch_execute("CREATE PUBLICATION p FOR TABLE t WHERE (id > 0)");
        publish.await.unwrap();
    });
    let error = world.swap("k text, id integer", &["0 + a|3"]).err();
    let error = format!("{error:?}");
    assert!(error.contains("row filter or column list"), "{error}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_schema_change_that_a_reader_blocks_names_the_table_and_asks_for_a_retry() {
    let a = || view("a", "id integer", &["id"]);
    for after in [
        vec![a(), view("t", "id integer, v text", &["id"])],
        vec![a()],
    ] {
        let views = vec![a(), view("t", "id integer", &["id"])];
        let mut world = deployed(views, json!({ "lock_timeout_ms": 20 }), &["1 + 1"]);
        world.run("BEGIN; TABLE t");
        world.views = after;
        let Err(Error::Retryable(failure)) = world.deploy(&[]) else {
            panic!("the reader does not block it");
        };
        assert!(
            failure.text().contains(r#""public"."t" (lock timeout)"#),
            "{failure:?}"
        );
        assert!(failure.retry_after_ms.is_some());
        world.run("COMMIT");
        world.deploy(&[]).unwrap();
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_without_temporary_tables_is_given_the_grant_by_check_and_by_a_snapshot() {
    let mut world = deployed(t("id integer"), defaults(), &["0 + 1"]);
    let name = world.database.name().to_owned();
    world.run(&format!(
        "REVOKE TEMPORARY ON DATABASE {name} FROM PUBLIC, {name}"
    ));
    let warnings = world.warnings().unwrap();
    assert!(warnings[0].ends_with(&format!("run GRANT TEMPORARY ON DATABASE {name} TO {name}")));
    for (columns, row) in [("id integer", "0 + 2"), ("id integer, v text", "0 + 2|a")] {
        let (_, message) = permanent(world.swap(columns, &[row]));
        assert_eq!(message, warnings[0]);
    }
    world.follow_advice(&warnings[0]);
    world.deploy(&["0 + 2|a"]).unwrap();
    assert!(world.warnings().unwrap().is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_kept_column_does_not_make_the_row_of_a_rejected_update_stale() {
    let rows = ["0 + 1|a|x", "0 + 2|b|y", "0 + 3|c|z", "0 + 4|d|w"];
    let keep = json!({ "on_removed_column": "keep" });
    let mut world = deployed(t("id integer, v text, old text"), keep, &rows);
    world.run("ALTER TABLE t ALTER v SET NOT NULL, ADD UNIQUE (v)");
    world
        .swap(
            "id integer, v text",
            &["0 + 1|\0", "0 + 2|b", "0 + 3|c", "0 + 4|d"],
        )
        .unwrap();
    // The rows 3 and 4 pass a value on, and do not lose the kept column for that.
    world.write(&["0 + 2|\0", "0 + 3|d", "0 + 4|e"]).unwrap();
    assert_eq!(world.query(ALL), ["3|d|z", "4|e|w"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_key_of_a_parent_is_widened_while_its_child_gets_a_row() {
    let views = |ty: &str| {
        vec![
            view("t", &format!("id {ty}"), &["id"]),
            view("c", "id integer, t integer", &["id"]),
        ]
    };
    let mut world = deployed(views("integer"), defaults(), &["0 + 1", "1 + 7|1"]);
    world.run("ALTER TABLE c ADD FOREIGN KEY (t) REFERENCES t DEFERRABLE");
    world.views = views("bigint");
    world
        .deploy(&["0 + 1", "0 + 2", "1 + 7|1", "1 + 8|2"])
        .unwrap();
    assert_eq!(
        world.query("SELECT c.id, pg_typeof(t.id) FROM c JOIN t ON c.t = t.id ORDER BY 1"),
        ["7|bigint", "8|bigint"]
    );
}
