//! The sink reports every finding at once, and each statement that it prints works.

use mz_sink_guest::Level;
use serde_json::json;

use crate::deployment::{deployed, t};
use crate::rows::view;
use crate::server::{Finding, RUNTIME};
use crate::world::{World, defaults, permanent};

const COLUMNS: &str = "k integer, v integer";

pub fn script(findings: &[Finding]) -> String {
    String::from_iter(findings.iter().map(|finding| format!("{};", finding.sql)))
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_role_without_any_privilege_gets_all_grants_and_fixes_at_once() {
    let tables = "CREATE SCHEMA app;
        CREATE UNLOGGED TABLE app.a (id serial PRIMARY KEY, k int, v int GENERATED ALWAYS AS IDENTITY);
        CREATE TABLE app.b (k int PRIMARY KEY DEFERRABLE);
        CREATE TABLE app.c (k int PRIMARY KEY, v int REFERENCES app.c)";
    let views = ["a", "b", "c", "new"].map(|name| view(name, COLUMNS, &["k"]));
    let mut world = World::new(views.into(), json!({ "schema": "app" }), tables);
    let role = format!("{}_other", world.database.name());
    let cluster = world.database.cluster();
    RUNTIME.block_on(cluster.create_role(&role)).unwrap();
    world.server.url = cluster.url(&role, world.database.name());

    let (outcome, findings) = world.check();
    assert_eq!(permanent(outcome).1, findings[0].text);
    assert_eq!(findings.len(), 11, "{findings:#?}");
    world.run(&script(&findings));
    assert!(matches!(world.check(), (Ok(()), findings) if findings.is_empty()));
    world
        .deploy(&["0 + 1|1", "1 + 1|1", "2 + 1|2", "2 + 2|1", "3 + 1|1"])
        .unwrap();
    world.write(&["0 + 1|2", "1 + 1|2"]).unwrap();
    assert_eq!(world.query("TABLE app.a; TABLE app.b"), ["1|1|2", "1|2"]);
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_script_makes_a_parent_logged_before_its_child() {
    let tables = "CREATE UNLOGGED TABLE c (k int PRIMARY KEY, v int REFERENCES c);
        CREATE UNLOGGED TABLE b (k int PRIMARY KEY, v int REFERENCES c);
        CREATE UNLOGGED TABLE a (k int PRIMARY KEY, v int REFERENCES b)";
    let views = ["a", "b", "c"].map(|name| view(name, COLUMNS, &["k"]));
    let world = World::new(views.into(), defaults(), tables);
    world.run(&script(&world.check().1));
    assert!(matches!(world.check(), (Ok(()), findings) if findings.is_empty()));
}

#[test]
#[ignore = "needs PostgreSQL"]
fn each_printed_statement_makes_the_table_fit_and_keeps_its_rows() {
    let mut world = World::new(t(COLUMNS), json!({ "on_existing": "replace" }), "");
    for (columns, is_in_script) in [
        ("id serial PRIMARY KEY, k int, v int", true),
        (
            "id text PRIMARY KEY DEFAULT 'own', k int UNIQUE, v int",
            true,
        ),
        ("k int, v int", true),
        ("k int PRIMARY KEY", true),
        (
            "k int UNIQUE, v int, UNIQUE NULLS NOT DISTINCT (k) DEFERRABLE",
            true,
        ),
        (
            "k int PRIMARY KEY, v int GENERATED ALWAYS AS IDENTITY",
            true,
        ),
        (
            "k int PRIMARY KEY, v int GENERATED ALWAYS AS (k * 2) STORED",
            false,
        ),
    ] {
        world.run(&format!(
            "DROP TABLE IF EXISTS t, mz_wasm_sink; CREATE TABLE t ({columns}, own text DEFAULT 'new');
             INSERT INTO t (k, own) VALUES (1, 'mine')"
        ));
        if columns.starts_with("id text") {
            world.run("ALTER TABLE t ALTER id DROP DEFAULT");
        }
        let (_, findings) = world.check();
        let [Finding { text, sql, .. }] = &findings[..] else {
            panic!("{columns}: {findings:#?}");
        };
        let printed = text
            .split_once("run ")
            .unwrap()
            .1
            .split(". ")
            .next()
            .unwrap();
        assert_eq!(sql, if is_in_script { printed } else { "" });
        world.run(printed);
        world.deploy(&["0 + 1|5"]).unwrap();
        world.write(&["0 + 1|6", "0 + 2|7"]).unwrap();
        assert_eq!(
            world.query("SELECT k, v, own FROM t ORDER BY k"),
            ["1|6|mine", "2|7|new"],
            "{columns}"
        );
    }
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_problem_without_a_safe_fix_is_described_and_not_in_the_script() {
    let world = World::new(t(COLUMNS), json!({ "on_existing": "replace" }), "");
    for (table, expected) in [
        (
            "(k int, v int); INSERT INTO t VALUES (1), (1)",
            "duplicated or NULL",
        ),
        (
            "(k int, v int); INSERT INTO t VALUES (NULL)",
            "duplicated or NULL",
        ),
        (
            "(k int, v int) PARTITION BY LIST (v)",
            r#"partition columns ("v")"#,
        ),
        (
            "(k int, v int) PARTITION BY LIST ((k % 2))",
            "by an expression",
        ),
        (
            "(id int PRIMARY KEY, k int UNIQUE, v int)",
            "a default that differs",
        ),
        (
            "(k int PRIMARY KEY, v int); CREATE RULE r AS ON UPDATE TO t DO ALSO NOTIFY t",
            r#"the rule "r""#,
        ),
    ] {
        world.run(&format!("DROP TABLE IF EXISTS t; CREATE TABLE t {table}"));
        let (_, findings) = world.check();
        assert!(
            findings
                .iter()
                .any(|finding| finding.text.contains(expected)),
            "{findings:#?}"
        );
        assert!(
            findings.iter().all(|finding| finding.sql.is_empty()),
            "{findings:#?}"
        );
    }
    world.run("DROP RULE r ON t");
    assert!(world.check().1.is_empty());
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_missing_column_is_an_error_unless_a_snapshot_will_add_it() {
    let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|1"]);
    world.views = t("k integer, v integer, w text");
    let warnings = world.warnings().unwrap();
    assert!(
        matches!(&warnings[..], [plan] if plan.ends_with(r#"ADD COLUMN "w" text"#)),
        "{warnings:?}"
    );

    world.views = t(COLUMNS);
    world.rename(json!({ "v": "w" }));
    let warnings = world.warnings().unwrap();
    assert!(
        matches!(&warnings[..], [plan] if plan.ends_with(r#"RENAME "v" TO "w""#)),
        "{warnings:?}"
    );

    world.config = defaults();
    world.run("ALTER TABLE t DROP v");
    let (_, findings) = world.check();
    assert!(
        matches!(&findings[..], [Finding { level: Level::Error, sql, .. }] if sql.is_empty()),
        "{findings:#?}"
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_table_of_another_sink_gets_no_fix() {
    let mut world = deployed(t(COLUMNS), defaults(), &["0 + 1|1"]);
    world.sink_id = "other";
    world.views = t("j text");
    let (outcome, findings) = world.check();
    assert_eq!(permanent(outcome).0, "table-taken");
    assert_eq!(script(&findings), ";");
}

#[test]
#[ignore = "needs PostgreSQL 18: the step `pgvector` of `cargo xtask test` runs it"]
fn a_key_without_overlaps_needs_a_plain_constraint_too_in_postgresql_18() {
    let table = "CREATE TABLE t (k int4range, during int4range, v int, PRIMARY KEY (k, during WITHOUT OVERLAPS))";
    let mut world = World::new(
        vec![view(
            "t",
            "k text, during text, v integer",
            &["k", "during"],
        )],
        defaults(),
        table,
    );
    let (outcome, findings) = world.check();
    assert_eq!(permanent(outcome).0, "table-does-not-fit");
    world.run(&script(&findings));
    world.deploy(&["0 + [1,2)|[0,9)|1"]).unwrap();
    world.write(&["0 + [1,2)|[0,9)|2"]).unwrap();
    world
        .write(&["0 + [1,2)|[0,5)|2", "0 - [1,2)|[0,9)", "0 + [1,2)|[5,9)|3"])
        .unwrap();
    assert_eq!(
        world.query("SELECT during, v FROM t ORDER BY v"),
        ["[0,5)|2", "[5,9)|3"]
    );
}

#[test]
#[ignore = "needs PostgreSQL"]
fn the_first_check_of_an_archive_is_complete_although_the_role_may_not_read() {
    let tables = "CREATE SCHEMA app; CREATE TABLE app.a (k int PRIMARY KEY, v int UNIQUE);
        CREATE TABLE app.b (k int PRIMARY KEY, v int REFERENCES app.a ON DELETE CASCADE)";
    let views = ["a", "b"].map(|name| view(name, COLUMNS, &["k"]));
    let config = json!({ "schema": "app", "soft_delete_column": "gone" });
    let mut world = World::new(views.into(), config, tables);
    world.disown();
    let findings = world.check().1;
    assert!(
        findings
            .iter()
            .any(|finding| finding.text.starts_with("a purge"))
    );
    world.run(&script(&findings));
    world.deploy(&["0 + 1|1", "1 + 1|1"]).unwrap();
    world.write(&["0 - 1", "0 + 2|1"]).unwrap();

    // Only the rows show whether a column of the application may hold the marks.
    world.run("CREATE TABLE app.c (k int PRIMARY KEY, v int, gone timestamptz)");
    world.views.push(view("c", COLUMNS, &["k"]));
    let findings = world.check().1;
    assert!(
        findings
            .iter()
            .any(|finding| finding.text.contains("repeat `check`"))
    );
    assert!(!script(&findings).contains("COMMENT"), "{findings:#?}");
}
