//! The PostgreSQL sink goes on whatever happens to its server.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::{Host, PATIENCE, Postgres, Table, edited};
use postgres_server::{Cluster, Options, PgBouncer, PoolMode};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// A sink with a table, on a server of its own.
async fn setting(cluster: &Cluster) -> (Postgres, Table) {
    let database = cluster.database().await.unwrap();
    let postgres = Postgres::with(&database, "postgres").await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    (postgres, table)
}

/// Starts the sink. It tries again for as long as a server may be away.
fn patient(postgres: &Postgres, table: &Table) -> Host {
    let config = postgres.config(&[table]).unwrap();
    let config = edited(&config, "attempts = 10", "attempts = 1000");
    postgres.host_with(&config).unwrap()
}

async fn insert(postgres: &Postgres, table: &Table, k: usize) {
    let insert = format!("INSERT INTO {} VALUES ({k}, 'v{k}')", table.name);
    postgres.world.sql(&[&insert]).await.unwrap();
}

/// When commits are lost, the sink stops, so that somebody can see it. The next one goes on.
async fn started_again(host: Host, postgres: &Postgres, table: &Table) -> Host {
    let ended = host.end(PATIENCE).await.unwrap();
    assert!(
        ended.output.contains("error[checkpoint-went-back]"),
        "{}",
        ended.output
    );
    patient(postgres, table)
}

/// With `synchronous_commit = off`, a crash takes back rows and checkpoint together.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn commits_that_the_server_has_lost_are_written_again() {
    let options = Options {
        settings: vec![("synchronous_commit", "off"), ("wal_writer_delay", "10s")],
        ..Options::default()
    };
    let mut cluster = Cluster::start(options).await.unwrap();
    let (postgres, table) = setting(&cluster).await;
    let mut host = patient(&postgres, &table);
    // A crash that also takes the first checkpoint is `checkpoint-lost`, so flush that one.
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    let flush = "SET synchronous_commit = on; CREATE TABLE flushed ()";
    let client = postgres.connect().await.unwrap();
    client.batch_execute(flush).await.unwrap();
    let mut lost = 0;
    for k in 0..8 {
        // On a busy machine, the server may flush before it is killed.
        if k >= 2 && lost > 0 {
            break;
        }
        insert(&postgres, &table, k).await;
        let before = postgres.caught_up(&[&table], &mut host).await.unwrap();
        host.pause(true).unwrap();
        cluster.kill().await.unwrap();
        cluster.restart().await.unwrap();
        let after = postgres.look(&[&table]).await.unwrap();
        host.pause(false).unwrap();
        // The lost commit may also be one that came between `before` and the pause.
        if after.is_none_or(|after| after.frontier < before.frontier)
            || postgres.caught_up(&[&table], &mut host).await.is_err()
        {
            lost += 1;
            host = started_again(host, &postgres, &table).await;
        }
        postgres.caught_up(&[&table], &mut host).await.unwrap();
    }
    assert!(lost > 0, "the server has lost nothing");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_standby_is_written_to_when_it_was_promoted() {
    let mut primary = Cluster::start(Options::default()).await.unwrap();
    let (mut postgres, table) = setting(&primary).await;
    let mut host = patient(&postgres, &table);
    insert(&postgres, &table, 1).await;
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    let standby = primary.standby().await.unwrap();
    let admin = standby.connect().await.unwrap();
    // The sink commits nothing that the standby does not get.
    host.pause(true).unwrap();
    let last = postgres.look(&[&table]).await.unwrap();
    postgres.move_to(standby.address());
    e2e::until("the last commit on the standby", async || {
        postgres.look(&[&table]).await.unwrap() == last
    })
    .await;
    primary.kill().await.unwrap();
    host.pause(false).unwrap();
    insert(&postgres, &table, 2).await;
    host.until_logged("trying again").await;
    admin.batch_execute("SELECT pg_promote()").await.unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_server_without_a_free_connection_is_tried_again() {
    let options = Options {
        settings: vec![("max_connections", "8")],
        ..Options::default()
    };
    let cluster = Cluster::start(options).await.unwrap();
    let (postgres, table) = setting(&cluster).await;
    let mut others = Vec::new();
    while let Ok(other) = postgres.connect().await {
        others.push(other);
    }
    insert(&postgres, &table, 1).await;
    let mut host = patient(&postgres, &table);
    host.until_logged("sqlstate-53300").await;
    drop(others);
    postgres.caught_up(&[&table], &mut host).await.unwrap();
}

/// Only root can have a small disk.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "mounts a file system: `cargo xtask test --only privileged`"]
async fn privileged_a_full_disk_is_tried_again_until_there_is_space() {
    let options = Options {
        small_disk: Some(10 << 20),
        ..Options::default()
    };
    let cluster = Cluster::start(options).await.unwrap();
    let (postgres, table) = setting(&cluster).await;
    let owner = postgres.connect().await.unwrap();
    let create = format!(
        "SET default_tablespace = small; CREATE TABLE {} (k int PRIMARY KEY, v text);
         CREATE TABLE other AS SELECT repeat('x', 1000) FROM generate_series(1, 8000)",
        table.name
    );
    owner.batch_execute(&create).await.unwrap();
    let mut host = patient(&postgres, &table);
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    let rows: Vec<_> = (0..20_000)
        .map(|k| format!("({k}, 'a value of some length')"))
        .collect();
    let insert = format!("INSERT INTO {} VALUES {}", table.name, rows.join(", "));
    postgres.world.sql(&[&insert]).await.unwrap();
    host.until_logged("sqlstate-53100").await;
    owner.batch_execute("DROP TABLE other").await.unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_sink_works_through_a_pooler_that_changes_its_connection() {
    let cluster = Cluster::start(Options::default()).await.unwrap();
    let (postgres, table) = setting(&cluster).await;
    let pooler = PgBouncer::start(&cluster, PoolMode::Transaction)
        .await
        .unwrap();
    postgres.proxy.set_server(pooler.address());
    for k in 0..3 {
        insert(&postgres, &table, k).await;
        let mut host = patient(&postgres, &table);
        postgres.caught_up(&[&table], &mut host).await.unwrap();
        insert(&postgres, &table, 10 + k).await;
        postgres.caught_up(&[&table], &mut host).await.unwrap();
    }
}

/// The certificate is checked in full for every connection.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_certificate_of_the_server_may_change() {
    let name = vec!["localhost".to_owned()];
    let options = Options {
        tls_names: name.clone(),
        ..Options::default()
    };
    let cluster = Cluster::start(options).await.unwrap();
    let (postgres, table) = setting(&cluster).await;
    let config = postgres.config(&[&table]).unwrap();
    let config = edited(&config, "attempts = 10", "attempts = 1000");
    // The proxy cannot read encrypted connections.
    let [proxy, server] = [postgres.proxy.address(), cluster.address()];
    let authority = cluster.authority_file();
    let database = &postgres.database;
    let config = edited(
        &config,
        &format!("@{proxy}/{database}"),
        &format!(
            "@localhost:{}/{database}?sslmode=verify-full&sslrootcert={}",
            server.port(),
            authority.display()
        ),
    );
    let mut host = postgres.host_with(&config).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    let admin = cluster.connect().await.unwrap();
    let end = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
               WHERE usename = $1 AND application_name = 'mz-wasm-sink'";
    for (k, name) in [name.clone(), vec!["elsewhere".into()], name]
        .iter()
        .enumerate()
    {
        cluster.replace_certificate(name).await.unwrap();
        admin.query(end, &[database]).await.unwrap();
        insert(&postgres, &table, k).await;
        match k {
            1 => host.until_logged("cannot trust").await,
            _ => drop(postgres.caught_up(&[&table], &mut host).await.unwrap()),
        }
    }
}
