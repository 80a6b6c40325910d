//! Neither the sink nor its advice destroys the only copy of a row.

use mz_sink_guest::Level;
use serde_json::{Value, json};

use crate::deployment::{deployed, t};
use crate::inspection::script;
use crate::rows::view;
use crate::world::{World, defaults, permanent};

const COLUMNS: &str = "id integer, v text";

fn soft() -> Value {
    json!({ "soft_delete_column": "gone" })
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_advised_purges_keep_a_parent_whose_child_is_still_in_its_view() {
    let views = vec![
        view("t", COLUMNS, &["id"]),
        view("c", "id integer, t integer", &["id"]),
    ];
    let mut world = deployed(views, soft(), &["0 + 1|a", "0 + 2|b", "1 + 7|1"]);
    world.run("ALTER TABLE c ADD FOREIGN KEY (t) REFERENCES t ON DELETE CASCADE DEFERRABLE");
    world.write(&["0 - 1", "0 - 2"]).unwrap();
    world.run("UPDATE t SET gone = '2000-01-01'");
    let warning = world.warnings().unwrap().concat();
    assert!(warning.contains(r#"["c_t_fkey"], even rows"#), "{warning}");
    world.config = defaults();
    for advice in [warning, permanent(world.check().0).1] {
        world.follow_advice(&advice);
        assert_eq!(
            world.query("SELECT id FROM t; SELECT id FROM c"),
            ["1", "7"]
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_table_of_a_removed_view_is_called_droppable_only_without_marked_rows() {
    for (rows, is_droppable) in [(&[][..], false), (&["0 + 1|b"], true)] {
        let views = ["t", "u"].map(|name| view(name, COLUMNS, &["id"]));
        let mut world = deployed(views.into(), soft(), &["0 + 1|a"]);
        world.deploy(rows).unwrap();
        world.views.remove(0);
        world.deploy(&[]).unwrap();
        let logs = world.server.logs.lock().unwrap().concat();
        assert_eq!(logs.contains("you can drop"), is_droppable, "{logs}");
        assert_eq!(logs.contains("exist nowhere else"), !is_droppable, "{logs}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn marked_rows_keep_their_times_when_a_column_gains_or_loses_its_time_zone() {
    let local = "id integer, at timestamp without time zone";
    let zoned = "id integer, at timestamp with time zone";
    let mut world = World::new(t(local), soft(), "");
    world.run(&format!(
        "ALTER DATABASE {} SET timezone = 'Asia/Tokyo'",
        world.database.name()
    ));
    world.deploy(&["0 + 1|2020-01-02 03:04:05.678"]).unwrap();
    for columns in [zoned, local] {
        world.swap(columns, &[]).unwrap();
        assert_eq!(
            world.query("SELECT extract(epoch FROM at) FROM t"),
            ["1577934245.678000"]
        );
    }
    let (code, text) = permanent(world.swap("id integer, at date", &[]));
    assert!(code == "marked-rows" && !text.contains("Delete"), "{text}");
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_key_with_a_null_group_can_gain_a_column() {
    const ALL: &str = "SELECT g, h, gone IS NOT NULL FROM t ORDER BY g, h";
    let mut world = deployed(t("g text, h text"), soft(), &["0 + NULL|x", "0 + a|NULL"]);
    world.views = vec![view("t", "g text, h text", &["g", "h"])];
    world.check().0.unwrap();
    world.deploy(&["0 + NULL|x", "0 + b|y"]).unwrap();
    assert_eq!(world.query(ALL), ["a|NULL|t", "b|y|f", "NULL|x|f"]);

    world.views = vec![view("t", "g text, h text, i text", &["g", "h", "i"])];
    world.views[0].columns[2].nullable = false;
    assert_eq!(script(&world.check().1).replace(';', ""), "");
    world.deploy(&["0 + b|z|1"]).unwrap();
    assert_eq!(world.query(ALL), ["a|NULL|t", "b|y|t", "b|z|f", "NULL|x|t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_null_group_of_a_new_key_column_overwrites_no_marked_row() {
    let mut world = deployed(t("g text, v text"), soft(), &["0 + NULL|x", "0 + a|old"]);
    world.deploy(&["0 + NULL|x"]).unwrap();
    world.views = vec![view("t", "g text, v text, h text", &["g", "h"])];
    let (code, text) = permanent(world.deploy(&["0 + a|new|NULL"]));
    assert!(code == "ddl-refused" && !text.contains("DELETE"), "{text}");
    world.follow_advice(&text);
    world.run("UPDATE t SET h = 'all' WHERE gone IS NOT NULL");
    world.deploy(&["0 + a|new|NULL"]).unwrap();
    let rows = world.query("SELECT v, gone IS NOT NULL FROM t ORDER BY v");
    assert_eq!(rows, ["new|f", "old|t", "x|t"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_advice_for_rows_without_a_new_key_keeps_them() {
    let mut world = deployed(t(COLUMNS), soft(), &["0 + 1|a"]);
    world.views = vec![view("t", "id integer, v text, k integer", &["id", "k"])];
    let (_, text) = permanent(world.deploy(&["0 + 2|b|7"]));
    world.follow_advice(&text);
    world.deploy(&["0 + 2|b|7"]).unwrap();
    assert_eq!(
        world.query("SELECT v FROM old_t; SELECT v FROM t"),
        ["a", "b"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_application_keeps_an_index_when_the_script_makes_a_constraint_partial() {
    for constraint in ["UNIQUE", "UNIQUE DEFERRABLE", "UNIQUE NULLS NOT DISTINCT"] {
        let table = format!("CREATE TABLE t (id int PRIMARY KEY, v text {constraint})");
        let world = World::new(t(COLUMNS), soft(), &table);
        world.run(&script(&world.check().1));
        let plan = world.query("SET enable_seqscan = off; EXPLAIN SELECT * FROM t WHERE v = 'a'");
        assert!(plan.concat().contains("Index Cond"), "{plan:?}");
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_that_does_not_own_the_tables_learns_all_statements_at_once() {
    let views = |columns| Vec::from(["a", "b", "c"].map(|name| view(name, columns, &["id"])));
    let mut world = deployed(views(COLUMNS), defaults(), &["0 + 1|a"]);
    world.disown();
    world.config = soft();
    world.views = views("id integer, v text, w text");
    let (outcome, checked) = world.check();
    assert_eq!(permanent(outcome).0, "ddl-refused");

    assert_eq!(permanent(world.deploy(&[])).0, "ddl-refused");
    let listed = std::mem::take(&mut *world.server.findings.lock().unwrap());
    assert_eq!(
        listed
            .iter()
            .filter(|finding| finding.level == Level::Error)
            .count(),
        6
    );
    assert_eq!(script(&listed), script(&checked));
    world.run(&script(&checked));
    world.deploy(&["0 + 2|b|c"]).unwrap();
    assert_eq!(
        world.query("SELECT id, w, gone IS NOT NULL FROM a ORDER BY id"),
        ["1|NULL|t", "2|c|f"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn check_prints_the_statements_that_a_run_executes() {
    let mut world = deployed(t("id integer, v integer"), soft(), &["0 + 1|1"]);
    world.views = vec![view("t", "id integer, v bigint, w text", &["id", "v"])];
    let warnings = world.warnings().unwrap();
    let [warning] = &warnings[..] else {
        panic!("the old key is dropped, so it blocks no row: {warnings:?}");
    };
    world.deploy(&["0 + 1|2|a"]).unwrap();
    let planned = format!("{:?}", warning.split_once("it will run ").unwrap().1);
    let logs = world.server.logs.lock().unwrap().concat();
    assert!(logs.contains(&planned), "{planned}\n{logs}");
}
