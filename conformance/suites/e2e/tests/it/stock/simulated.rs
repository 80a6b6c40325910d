//! Scenarios that need the simulators: temporary errors, catalog load, and other kinds of sinks.

mod large;

use std::time::Duration;

use e2e::{Directory, Kv, PATIENCE, Table, World, edited, guest};
use materialize_sim::{Control, Failure, Logins};

use super::scenario::{QUICK, ROWS, Scenario, TABLE, exits, spawn, stock};

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn refused_logins_are_retried_once_a_connection_has_worked() {
    let (s, control) = Scenario::simulated().await;
    s.configure(&[TABLE, QUICK]);
    let mut host = s.run("t", ROWS).await;
    for (v, failure) in [
        ("x", Failure::connection_limit(2, 5)),
        ("y", Failure::invalid_password()),
        (
            "z",
            Failure::new("28000", "failed to fetch OIDC provider configuration"),
        ),
    ] {
        control.set_logins(Logins::Refused(failure));
        let before = control.logins();
        control.kill_subscriptions();
        host.until("retries", async |_| control.logins() >= before + 2)
            .await;
        control.start();
        s.sql(&format!("UPDATE $a.t SET v = '{v}'")).await;
        s.delivered(&mut host, "t", &format!("(1,{v}) (2,{v})"))
            .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_password_that_stays_invalid_ends_the_sink() {
    let (s, control) = Scenario::simulated().await;
    s.configure(&[TABLE, &edited(QUICK, "1000", "3")]);
    let host = s.run("t", ROWS).await;
    control.set_logins(Logins::Refused(Failure::invalid_password()));
    control.kill_connections();
    let ended = host.end(PATIENCE).await.unwrap();
    assert!(matches!(ended.code, Some(1 | 3)), "{ended:?}");
    // Without a connection that has worked, it is not retried.
    let before = control.logins();
    s.command("run", 1).await;
    assert_eq!(control.logins(), before + 1);
    control.start();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_cluster_without_a_replica_is_retried() {
    let (s, control) = Scenario::simulated().await;
    s.configure(&[TABLE, QUICK]);
    let mut host = s.run("t", ROWS).await;
    control.pause_cluster("quickstart", true);
    control.kill_connections();
    host.until_logged("no replica").await;
    control.pause_cluster("quickstart", false);
    s.sql("DELETE FROM $a.t WHERE id = 1").await;
    s.delivered(&mut host, "t", "(2,b)").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_invalid_id_goes_back_to_the_name_lookup() {
    let (s, control) = Scenario::simulated().await;
    s.configure(&[TABLE, QUICK]);
    control
        .fail_next_subscription(&s.expand("$a.t"), Failure::invalid_id("u1"))
        .unwrap();
    s.run("t", ROWS).await;
    let statements = control.statements();
    let mut later = statements
        .iter()
        .skip_while(|sql| !sql.starts_with("FETCH"));
    assert!(later.any(|sql| sql.contains("mz_object_fully_qualified_names")));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_shard_that_is_not_listed_yet_is_looked_up_again() {
    let (s, control) = Scenario::simulated().await;
    s.configure(&[TABLE, QUICK]);
    control.hide_shards(2);
    s.run("t", ROWS).await;
    let shard = "(SELECT checkpoint::jsonb #>> '{views,0,shard}' IS NOT NULL FROM mz_wasm_sink)";
    assert_eq!(s.rows(shard).await, "(t)");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_undecodable_value_names_its_view_column_and_timestamp() {
    let (s, control) = Scenario::simulated().await;
    s.sql("CREATE TABLE $a.shifts (id int, starts time); INSERT INTO $a.shifts VALUES (0, NULL)")
        .await;
    s.configure(&["source = { object = '$a.shifts', key = ['id'] }"]);
    let host = s.run("shifts", "(0,)").await;
    let row = vec![Some("1".to_owned()), Some("canary".to_owned())];
    let time = control
        .apply(&s.expand("$a.shifts"), vec![(row, 1)])
        .unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    let error = ended.error();
    let output = &ended.output;
    let names = ["shifts", "starts", &time.to_string()];
    assert!(names.iter().all(|name| error.contains(name)), "{output}");
    assert!(!output.contains("canary"), "{output}");
}

fn is_catalog_query(sql: &str) -> bool {
    sql.contains("mz_internal.") || sql.contains("mz_catalog.")
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_catalog_queries_of_a_start_do_not_depend_on_the_number_of_views() {
    let mut counts = Vec::new();
    for views in [2, 12] {
        let (s, control) = Scenario::simulated().await;
        let mut list = Vec::new();
        for n in 0..views {
            s.table(&format!("$a.t{n}"), "(1, 'a')").await;
            list.push(format!("{{ object = '$a.t{n}', key = ['id'] }}"));
        }
        s.configure(&[&format!("source.views = [{}]", list.join(", "))]);
        s.run("t0", "(1,a)").await;
        let statements = control.statements();
        let start = statements
            .iter()
            .take_while(|sql| !sql.contains("SUBSCRIBE"));
        counts.push(start.filter(|sql| is_catalog_query(sql)).count());
    }
    assert_eq!(counts[0], counts[1]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn more_columns_than_a_checkpoint_can_name_are_refused_before_reading() {
    let (s, control) = Scenario::simulated().await;
    let columns: Vec<_> = (0..40).map(|at| format!("c{at:050} text")).collect();
    let columns = columns.join(", ");
    let mut views = Vec::new();
    for n in 0..30 {
        s.sql(&format!(
            "CREATE TABLE $a.w{n} (id int NOT NULL, {columns})"
        ))
        .await;
        views.push(format!("{{ object = '$a.w{n}', key = ['id'] }}"));
    }
    s.configure(&[&format!("source.views = [{}]", views.join(", "))]);
    let output = s.command("run", 1).await;
    for expected in [
        "error[checkpoint-unusable]",
        "the limit is 65536",
        "split the views over several sinks",
    ] {
        assert!(output.contains(expected), "{output}");
    }
    let is_read = |sql: &String| sql.contains("SUBSCRIBE") && !is_catalog_query(sql);
    assert!(!control.statements().iter().any(is_read));
}

/// The goal of 1 query/s for 10 tenants allows each tenant 6 a minute, however many sinks it has.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn idle_sinks_of_a_tenant_share_their_catalog_queries() {
    // Thirty subscriptions make the usual fast clock expensive.
    let options = materialize_sim::Options {
        tick: Duration::from_millis(500),
        ..Default::default()
    };
    let world = World::ticking(options).await.unwrap();
    let control = world.control().unwrap();
    let kv = Kv::with(world, "kv-rust").await.unwrap();
    let directory = Directory::with(kv, 15, 30).await.unwrap();
    directory.seed_cache(directory.kv.component()).unwrap();
    directory.commit_rarely().unwrap();
    let mut host = directory.serve_in(&[], &[(e2e::SPEEDUP, "4")]).unwrap();
    for (_, _, kv) in &directory.sinks {
        kv.committed(0, &mut host).await.unwrap();
    }
    let load = |control: &Control| {
        (
            control
                .statements()
                .iter()
                .filter(|sql| is_catalog_query(sql))
                .count(),
            control.logins(),
        )
    };
    let before = load(&control);
    host.until("a periodic lookup", async |_| load(&control).0 > before.0)
        .await;
    tokio::time::sleep(Duration::from_secs(10)).await;
    let after = load(&control);
    assert!(
        after.0 - before.0 <= 12 && after.1 - before.1 <= 4,
        "{before:?}, then {after:?}"
    );
}

async fn stock_world() -> (World, Table) {
    let world = World::simulated(stock()).await.unwrap();
    world
        .sql(&[
            "CREATE TABLE t (k int NOT NULL, v text)",
            "INSERT INTO t VALUES (1, 'a'), (2, 'b')",
        ])
        .await
        .unwrap();
    (
        world,
        Table {
            name: "t".into(),
            columns: vec!["k".into(), "v".into()],
        },
    )
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_convergent_sink_resyncs_after_a_longer_stop() {
    let (world, table) = stock_world().await;
    let config = world.config_file(&world.config(&table).unwrap()).unwrap();
    let mut host = spawn("run", "turbopuffer", &config);
    world.committed(0, &mut host).await.unwrap();
    host.kill_9().unwrap();
    world
        .sql(&["UPDATE t SET k = 3 WHERE k = 1"])
        .await
        .unwrap();
    world.lose_history("t").await.unwrap();
    let mut host = spawn("run", "turbopuffer", &config);
    world
        .committed(world.now(&table).await.unwrap(), &mut host)
        .await
        .unwrap();
    host.until_logged("resynced").await;
    exits(spawn("verify", "turbopuffer", &config), 0).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn an_event_sink_that_would_stall_is_refused_unless_the_user_opts_in() {
    let (world, table) = stock_world().await;
    let receiver = event_receiver::Server::start().await.unwrap();
    let sink = format!(
        "url = '{}/hook'\n[checkpoint]\nstore = 'file:checkpoint'",
        receiver.url()
    );
    let config = world
        .config_for(&guest("events").unwrap(), &table, &receiver.url(), &sink)
        .unwrap();
    let config = edited(&config, "[source]", "[source]\non_history_loss = 'stop'");
    let run = |config: &str| spawn("run", "events", &world.config_file(config).unwrap());
    let output = exits(run(&config), 1).await;
    assert!(output.contains("allow_short_retention"), "{output}");
    let mut host = run(&edited(
        &config,
        "[source]",
        "[source]\nallow_short_retention = true",
    ));
    host.until("events", async |_| !receiver.received().is_empty())
        .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_sink_waits_for_a_view_whose_error_has_its_own_sqlstate() {
    let (s, control) = Scenario::simulated().await;
    control.set_specific_sqlstates(true);
    super::values::waits_for_the_view(&s, "").await;
}
