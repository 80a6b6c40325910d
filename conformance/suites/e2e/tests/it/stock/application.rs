//! The sink writes to the tables that an application has created.

use e2e::PATIENCE;

use super::scenario::{QUICK, Scenario, TABLE};

const TABLES: &str = "countries cities venues halls seats genres artists shows customers orders tickets \
                      payments reviews coupons visits";

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_schema_of_15_tables_needs_one_check_and_one_script() {
    const CREATED: &str = "(SELECT created_at FROM venues WHERE k = 1)";
    let s = Scenario::start().await;
    let for_each = |template: &str, separator: &str| {
        Vec::from_iter(TABLES.split(' ').map(|name| template.replace('#', name))).join(separator)
    };
    s.sql(&for_each(
        "CREATE TABLE $a.# (k int NOT NULL, up int, v text); INSERT INTO $a.# VALUES (1, 1, 'a')",
        ";",
    ))
    .await;
    s.in_target(include_str!("application.sql")).await;
    let views = for_each("{ object = '$a.#', key = ['k'] }", ", ");
    s.configure(&[&format!("source.views = [{views}]"), QUICK]);

    // 13 foreign keys, three keys, a default, a column, an identity and the log.
    let stopped = s.command("run --once", 1).await;
    assert_eq!(
        stopped.matches("; run ALTER").count() + stopped.matches("help: run ALTER").count(),
        20,
        "{stopped}"
    );
    assert!(
        stopped.contains("one SQL script fixes 20 errors") && stopped.contains("fills it"),
        "{stopped}"
    );
    let checked = s.spawn("check").end(PATIENCE).await.unwrap();
    assert!(
        checked.stdout.contains("\n20 errors, "),
        "{}",
        checked.output
    );
    s.in_target(&checked.stdout[checked.stdout.find("\n-- ").unwrap()..])
        .await;

    let mut host = s.run("(SELECT k, v FROM visits)", "(1,a)").await;
    let created = s.rows(CREATED).await;
    s.sql(&for_each(
        "UPDATE $a.# SET v = 'b'; INSERT INTO $a.# VALUES (2, 2, 'c')",
        ";",
    ))
    .await;
    s.delivered(&mut host, "(SELECT k, v FROM visits)", "(1,b) (2,c)")
        .await;
    assert_eq!(
        s.rows("(SELECT id FROM venues UNION SELECT id FROM tickets)")
            .await,
        "(1) (2)"
    );
    assert_eq!(s.rows(CREATED).await, created);
    s.command("verify", 0).await;

    s.sql("INSERT INTO $a.countries VALUES (7654321, 1, 'too long')")
        .await;
    let output = host.end(PATIENCE).await.unwrap().output;
    assert_eq!(output.matches("fills it").count(), 1, "{output}");
    for part in [
        r#""public"."countries""#,
        r#"column "v""#,
        "The key of the row is shown by",
    ] {
        assert!(output.contains(part), "{output}");
    }
    assert!(!output.contains("7654321"), "{output}");
    let failure = s.command("status --failure", 0).await;
    assert!(
        failure.contains(r#"has the key ("k") = (7654321)"#),
        "{failure}"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn verify_names_a_trigger_that_changes_or_skips_rows_and_a_truncated_table_is_filled_again() {
    let s = Scenario::start().await;
    s.configure(&[TABLE, QUICK]);
    s.in_target(
        "CREATE TABLE t (id int PRIMARY KEY, v text);
         CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.v := upper(NEW.v); RETURN NEW; END $$;
         CREATE TRIGGER shout BEFORE UPDATE ON t FOR EACH ROW EXECUTE FUNCTION shout()",
    )
    .await;
    let mut host = s.run("t", "(1,a) (2,b)").await;
    s.sql("UPDATE $a.t SET v = 'c' WHERE id = 1").await;
    s.delivered(&mut host, "t", "(1,C) (2,b)").await;
    for command in ["verify", "verify --repair --yes"] {
        let output = s.command(command, 1).await;
        let is_named = output.contains(r#"that the sink writes: "shout""#);
        assert!(is_named && !output.contains("resnapshot"), "{output}");
    }
    s.in_target(
        "DROP TRIGGER shout ON t; DELETE FROM t WHERE id = 1;
         CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
         CREATE TRIGGER skip BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION skip()",
    )
    .await;
    assert!(
        s.command("verify", 1)
            .await
            .contains(r#"that the sink writes: "skip""#)
    );
    let output = s.command("verify --repair --yes", 1).await;
    assert!(output.contains("a trigger may change or skip"), "{output}");
    s.in_target("DROP TRIGGER skip ON t").await;
    s.command("verify --repair --yes", 0).await;

    s.in_target("TRUNCATE t").await;
    let output = host.end(PATIENCE).await.unwrap().output;
    assert!(output.contains("was truncated"), "{output}");
    assert!(s.command("check", 1).await.contains("was truncated"));
    let output = s.command("resnapshot --yes", 0).await;
    assert!(output.contains("a table has lost data"), "{output}");
    s.run("t", "(1,c) (2,b)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_emptied_table_fails_a_run_with_nothing_to_commit_until_it_is_repaired() {
    let s = Scenario::start().await;
    s.sql("CREATE VIEW $a.k (id, v) AS VALUES (1, 'a'), (2, 'b')")
        .await;
    s.configure(&["source = { object = '$a.k', key = ['id'], on_schema_change = 'stop' }"]);
    s.command("run --once", 0).await;
    s.in_target("TRUNCATE k; CREATE INDEX ON k (v)").await;
    for command in ["run --once", "run"] {
        let output = s.command(command, 1).await;
        assert!(output.contains("was truncated"), "{output}");
    }
    s.command("verify --repair --yes", 0).await;
    s.command("run --once", 0).await;
    assert_eq!(s.rows("k").await, "(1,a) (2,b)");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_skipped_row_fails_a_run_although_the_view_retains_no_history() {
    let s = Scenario::start().await;
    s.configure(&[TABLE]);
    s.in_target(
        "CREATE TABLE t (id int PRIMARY KEY, v text);
         CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RETURN NULL; END $$;
         CREATE TRIGGER skip BEFORE INSERT ON t FOR EACH ROW WHEN (NEW.id = 1) EXECUTE FUNCTION skip()",
    )
    .await;
    assert!(s.command("run --once", 1).await.contains("1 missing"));
    s.in_target("DROP TRIGGER skip ON t").await;
    s.history_lost().await;
    s.command("verify --repair --yes", 0).await;
    s.command("run --once", 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_snapshot_after_lost_history_fills_an_emptied_table() {
    let s = Scenario::start().await;
    s.configure(&[TABLE]);
    s.command("run --once", 0).await;
    s.in_target("TRUNCATE t").await;
    s.history_lost().await;
    s.command("run --once", 0).await;
    assert_eq!(s.rows("t").await, "(1,a) (2,b)");
}
