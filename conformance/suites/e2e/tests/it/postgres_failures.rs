//! The PostgreSQL sink keeps rows and checkpoint together, whatever happens to its connection.
//! `cargo xtask soak postgres` kills workers and servers.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::{Host, PATIENCE, Postgres, Random, edited};
use pg_proxy::{Action, Cut, Side, Target};

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// The connection is cut before and after each message of a commit. The same worker
/// must go on, with nothing missing and nothing twice. Readers must see whole commits only.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn any_message_of_a_commit_can_be_lost() {
    let postgres = Postgres::start().await.unwrap();
    let world = &postgres.world;
    let proxy = &postgres.proxy;
    let a = world.table(&COLUMNS).await.unwrap();
    let b = world.table(&COLUMNS).await.unwrap();
    let tables = [&a, &b];
    // The key exists already, so that every commit has the same messages.
    let change = async |k: usize, host: &mut Host| {
        let update = format!("UPDATE {} SET v = 'v{k}' WHERE k = 1", a.name);
        world.sql(&[&update]).await.unwrap();
        let reader = postgres.connect().await.unwrap();
        let read = format!("SELECT v FROM {} WHERE k = 1", a.name);
        host.until("the update", async |_| {
            reader
                .query_one(&read, &[])
                .await
                .unwrap()
                .get::<_, String>(0)
                == format!("v{k}")
        })
        .await;
        postgres.look(&tables).await.unwrap().unwrap().epoch
    };
    let insert = |table: &str| format!("INSERT INTO {table} VALUES (1, 'a'), (2, 'b')");
    world
        .sql(&[&insert(&a.name), &insert(&b.name)])
        .await
        .unwrap();
    // A commit without rows would have other messages.
    let config = postgres.config(&tables).unwrap();
    let config = edited(
        &config,
        "idle_interval = \"50ms\"",
        "idle_interval = \"5min\"",
    );
    let mut host = postgres.host_with(&config).unwrap();
    postgres.caught_up(&tables, &mut host).await.unwrap();

    let epoch = change(0, &mut host).await;
    proxy.clear_messages();
    change(1, &mut host).await;
    let commit = proxy.messages();
    assert!(commit.len() > 10, "{commit:?}");
    let trips = proxy.round_trips();
    assert!(
        trips <= 3,
        "{trips} round trips for a small commit: {commit:?}"
    );

    let cuts = [Action::CutBefore(Cut::Reset), Action::CutAfter(Cut::Close)];
    for message in e2e::share((0..commit.len()).rev()) {
        for (at, action) in cuts.into_iter().enumerate() {
            let lost = proxy.on(Target::like(&commit, message), action);
            assert_eq!(change(2 + 2 * message + at, &mut host).await, epoch);
            assert!(lost.has_fired(), "{action:?} {:?}", commit[message]);
        }
    }
}

/// The same for a first start, which creates the tables and copies a snapshot. It takes some of the
/// messages at random; with `E2E_EVERY=1`, all of them.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn any_message_of_a_first_start_can_be_lost() {
    let every = std::env::var("E2E_EVERY").map_or(if e2e::is_full() { 12 } else { 37 }, |every| {
        every.parse().unwrap()
    });
    let postgres = Postgres::start().await.unwrap();
    let proxy = &postgres.proxy;
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let rows: Vec<_> = (0..500).map(|k| format!("({k}, 'v{k}')")).collect();
    let insert = format!("INSERT INTO {} VALUES {}", table.name, rows.join(", "));
    postgres.world.sql(&[&insert]).await.unwrap();
    let owner = postgres.connect().await.unwrap();
    let again = format!("DROP TABLE IF EXISTS {}, mz_wasm_sink", table.name);
    let start = async || {
        owner.batch_execute(&again).await.unwrap();
        proxy.clear_messages();
        let mut host = postgres.host(&[&table]).unwrap();
        postgres.caught_up(&[&table], &mut host).await.unwrap();
        host.kill_9().unwrap();
        proxy.messages()
    };
    let mut first = start().await;
    // Up to the commit after the COPY. How many commits without rows follow depends on the time.
    let copied = first.iter().rposition(|message| message.kind == 'd');
    first.truncate(copied.expect("a COPY") + 8);
    let offset = Random::new().below(every as u64) as usize;
    for message in (offset..first.len()).step_by(every) {
        let cut = match message % 2 {
            0 => Action::CutBefore(Cut::Reset),
            _ => Action::CutAfter(Cut::Close),
        };
        let lost = proxy.on(Target::like(&first, message), cut);
        start().await;
        assert!(lost.has_fired(), "{cut:?} {:?}", first[message]);
    }
}

/// A commit that hangs ends in the statement timeout. If it never reaches the server, the transaction
/// keeps its locks there until the idle timeout.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_server_that_does_not_answer_is_given_up() {
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let config = postgres.config(&[&table]).unwrap();
    let config = edited(
        &config,
        "[sink]",
        "statement_timeout = \"500ms\"\nidle_timeout = \"1s\"\n\n[sink]",
    );
    let mut host = postgres.host_with(&config).unwrap();
    postgres.caught_up(&[&table], &mut host).await.unwrap();
    for (k, side) in [Side::Frontend, Side::Backend].into_iter().enumerate() {
        let held = postgres
            .proxy
            .on(Target::any(side).with("COMMIT"), Action::Hold);
        let insert = format!("INSERT INTO {} VALUES ({k}, 'v')", table.name);
        postgres.world.sql(&[&insert]).await.unwrap();
        postgres.caught_up(&[&table], &mut host).await.unwrap();
        assert!(held.has_fired());
        held.release();
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn of_two_workers_the_older_is_fenced_and_writes_nothing_more() {
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let insert = |k: u32| format!("INSERT INTO {} VALUES ({k}, 'v')", table.name);
    postgres.world.sql(&[&insert(1)]).await.unwrap();
    // The older worker can be paused in the middle of a transaction.
    let config = postgres.config(&[&table]).unwrap();
    let config = edited(&config, "[sink]", "idle_timeout = \"2s\"\n\n[sink]");
    let mut older = postgres.host_with(&config).unwrap();
    let before = postgres.caught_up(&[&table], &mut older).await.unwrap();
    older.pause(true).unwrap();
    let mut newer = postgres.host(&[&table]).unwrap();
    postgres.world.sql(&[&insert(2)]).await.unwrap();
    let after = postgres.caught_up(&[&table], &mut newer).await.unwrap();
    assert!(after.epoch > before.epoch);
    older.pause(false).unwrap();
    postgres.world.sql(&[&insert(3)]).await.unwrap();
    let ended = older.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(3), "{}", ended.output);
    assert!(ended.output.contains("fenced"), "{}", ended.output);
    postgres.caught_up(&[&table], &mut newer).await.unwrap();
}

/// The example in TypeScript, whose users create the table.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_sink_in_typescript_keeps_rows_and_checkpoint_together() {
    let database = postgres_server::database().await.unwrap();
    let postgres = Postgres::with(&database, "postgres-typescript").await;
    let postgres = postgres.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let create = format!("CREATE TABLE {} (k int PRIMARY KEY, v text)", table.name);
    let owner = postgres.connect().await.unwrap();
    owner.batch_execute(&create).await.unwrap();
    let insert = |k: u32| format!("INSERT INTO {} VALUES ({k}, 'v'), (-{k}, NULL)", table.name);
    let config = postgres.config(&[&table]).unwrap() + "connection = \"main\"\n";
    let mut last = 0;
    for round in 0..3 {
        postgres
            .world
            .sql(&[&insert(10 * round + 1)])
            .await
            .unwrap();
        let mut host = postgres.host_with(&config).unwrap();
        let seen = postgres.caught_up(&[&table], &mut host).await.unwrap();
        assert!(seen.epoch > last);
        last = seen.epoch;
        for (k, action) in [
            (2, Action::CutBefore(Cut::Reset)),
            (3, Action::CutAfter(Cut::Close)),
        ] {
            let commit = Target::any(Side::Frontend).with("COMMIT");
            let lost = postgres.proxy.on(commit, action);
            let update = format!("UPDATE {} SET v = '{round}'", table.name);
            postgres
                .world
                .sql(&[&update, &insert(10 * round + k)])
                .await
                .unwrap();
            postgres.caught_up(&[&table], &mut host).await.unwrap();
            assert!(lost.has_fired());
        }
        host.kill_9().unwrap();
    }
}

/// A proxy acknowledges packets even after it has lost its own connection to the server.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_connection_that_a_proxy_has_lost_is_replaced() {
    let postgres = Postgres::start().await.unwrap();
    let table = postgres.world.table(&COLUMNS).await.unwrap();
    let mut host = postgres.host(&[&table]).unwrap();
    let before = postgres.caught_up(&[&table], &mut host).await.unwrap();
    let held = (postgres.proxy).on(Target::frontend('Q').with("BEGIN"), Action::Hold);
    let insert = format!("INSERT INTO {} VALUES (1, 'a')", table.name);
    postgres.world.sql(&[&insert]).await.unwrap();
    // This gives up long before statement_timeout.
    let after = postgres.caught_up(&[&table], &mut host).await.unwrap();
    assert!(held.has_fired());
    assert_eq!(after.epoch, before.epoch);
}
