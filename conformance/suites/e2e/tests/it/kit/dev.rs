//! `dev` leaves the data and the state of the deployed sink alone.

use std::io::Write as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use e2e::{Ended, PATIENCE, Postgres, Wait, edited, guest, program};

use super::{EVENTS, KV, Kit, says};

/// Starts `dev`, and types a table with the key `id` and one row.
pub(super) fn start(component: &Path, config: &Path, table: &str) -> Child {
    let mut command = Command::new(program().unwrap());
    command
        .arg("dev")
        .arg(component)
        .arg("--config")
        .arg(config)
        .env("STATE_DIRECTORY", config.with_file_name("user-state"));
    command
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    let mut dev = command.spawn().unwrap();
    let typed = format!(
        "CREATE TABLE {table} (id int, v text) WITH (RETAIN HISTORY FOR '1h');\n\
         INSERT INTO {table} VALUES (7, 'typed');\n"
    );
    dev.stdin
        .as_mut()
        .unwrap()
        .write_all(typed.as_bytes())
        .unwrap();
    dev
}

pub(super) async fn end(dev: Child) -> Ended {
    let ended = tokio::task::spawn_blocking(|| dev.wait_with_output())
        .await
        .unwrap()
        .unwrap();
    let [stdout, stderr] =
        [ended.stdout, ended.stderr].map(|bytes| String::from_utf8(bytes).unwrap());
    Ended::new(ended.status.code(), stdout, stderr)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_live_table_and_its_worker_are_not_disturbed() {
    let postgres = Postgres::start().await.unwrap();
    let world = &postgres.world;
    let table = world.table(&[("id", "int"), ("v", "text")]).await.unwrap();
    let insert = |id| format!("INSERT INTO {} VALUES ({id}, 'live')", table.name);
    world.sql(&[&insert(1)]).await.unwrap();
    let config = format!(
        "source.refollow = true\n{}",
        postgres.config(&[&table]).unwrap()
    );
    let mut host = postgres.host_with(&config).unwrap();
    let before = postgres.caught_up(&[&table], &mut host).await.unwrap();

    let mut dev = start(
        &guest("postgres").unwrap(),
        &world.file("mz-wasm-sink.toml"),
        &table.name,
    );
    let reader = postgres.connect().await.unwrap();
    let own_table = async || {
        let found = reader.query(
            "SELECT tablename::text FROM pg_tables WHERE tablename LIKE 'dev%'",
            &[],
        );
        found
            .await
            .unwrap()
            .first()
            .map(|row| row.get::<_, String>(0))
    };
    let mut wait = Wait::new("the row of `dev`");
    loop {
        if let Some(name) = own_table().await
            && reader
                .query_one(&format!("SELECT FROM {name} WHERE id = 7"), &[])
                .await
                .is_ok()
        {
            break;
        }
        if dev.try_wait().unwrap().is_some() {
            panic!("{}", end(dev).await.output);
        }
        wait.pending(()).await.unwrap();
    }
    let target = format!("REAL PostgreSQL server {}", postgres.proxy.address());
    dev.stdin.as_mut().unwrap().write_all(b"rows;\n").unwrap();
    says(
        &end(dev).await,
        0,
        &[&target, "as the sink \"e2e-dev", "typed"],
    );
    assert_eq!(own_table().await, None);

    let view = table.name.rsplit('.').next().unwrap();
    let file = world.file("per-view.toml");
    let deployed = std::fs::read_to_string(world.file("mz-wasm-sink.toml")).unwrap();
    let per_view = format!("{deployed}\n[sink.tables.{view}]\nname = '{view}'\n");
    for (overrides, code, message) in [
        ("", 2, "help: add `tables = {}` to [test.sink]"),
        ("[test.sink]\ntables = {}", 0, "as the sink \"e2e-dev"),
    ] {
        std::fs::write(&file, format!("{per_view}{overrides}")).unwrap();
        let dev = start(&guest("postgres").unwrap(), &file, &table.name);
        says(&end(dev).await, code, &[message]);
    }

    world.sql(&[&insert(2)]).await.unwrap();
    let after = postgres.caught_up(&[&table], &mut host).await.unwrap();
    assert_eq!(after.epoch, before.epoch);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_target_that_ignores_the_sink_id_is_refused_when_it_is_in_use() {
    let server = kv_sim::Server::start(kv_sim::Options::default())
        .await
        .unwrap();
    let world = e2e::World::start().await.unwrap();
    let table = world.table(&[("id", "int"), ("v", "text")]).await.unwrap();
    let config = edited(KV, "emulate = ", "# ").replace("http://127.0.0.1:7070", &server.url());
    let config = edited(&config, "materialize.public.items", &table.name);
    let kit = Kit::new(
        "kv-rust",
        &format!("materialize.url = '{}'\n{config}", world.url()),
    );
    let mut host = e2e::Host::start_component(&kit.component, &kit.file("kit.toml")).unwrap();
    host.until("a stored value", async |_| {
        server
            .contents("kit")
            .is_some_and(|store| !store.values.is_empty())
    })
    .await;
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap();

    let version = server.contents("kit").unwrap().version;
    let ended = end(start(&kit.component, &kit.file("kit.toml"), &table.name)).await;
    says(&ended, 2, &["the target is in use", &server.url()]);
    assert_eq!(server.contents("kit").unwrap().version, version);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn the_checkpoint_file_and_the_dead_letters_are_not_touched() {
    let real = event_receiver::Server::start().await.unwrap();
    let files = "checkpoint.store = 'file:checkpoint'\ndead_letter.path = 'letters'";
    let config = format!("{files}\n{EVENTS}url = 'https://example.com'");
    let kit = Kit::new(
        "events",
        &config.replace("https://example.com", &real.url()),
    );
    let ended = end(start(&kit.component, &kit.file("kit.toml"), "items")).await;
    says(&ended, 0, &["(in memory)"]);
    assert!(real.received().is_empty());
    assert!(!kit.file("checkpoint").exists() && !kit.file("letters").exists());
    assert!(!kit.file("user-state").exists());
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_person_is_asked_before_events_go_to_a_real_server() {
    let real = event_receiver::Server::start().await.unwrap();
    let url = real.url();
    let config = format!(
        "sink_id = 's'\ncheckpoint.store = 'file:checkpoint'\ngrants.http = ['{url}']\n\
         source = {{ object = 'items', key = ['id'] }}\nsink.url = '{url}'"
    );
    let kit = Kit::new("webhook", &config);
    let program = program().unwrap();
    let file = kit.file("kit.toml");
    let dev = format!("{program:?} dev {:?} --config {file:?}", kit.component);
    // `script` provides the terminal.
    let mut terminal = Command::new("script")
        .args(["--quiet", "--return", "--command", &dev, "/dev/null"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let typed = b"n\nCREATE TABLE items (id int);\nINSERT INTO items VALUES (1);\n";
    terminal.stdin.as_mut().unwrap().write_all(typed).unwrap();
    says(&end(terminal).await, 1, &["[y/N]", "nothing was sent"]);
    assert_eq!(real.arrived(), 0);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_script_sees_each_of_its_writes_in_the_target() {
    let kit = Kit::new("kv-rust", KV);
    let mut dev = start(&kit.component, &kit.file("kit.toml"), "items");
    let script = "UPDATE items SET v = 'a;'; rows; -- first\nUPDATE items SET v = 'last'";
    let input = dev.stdin.as_mut().unwrap();
    input.write_all(script.as_bytes()).unwrap();
    says(&end(dev).await, 0, &[r#""v":"a;""#, r#""v":"last""#]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_script_may_use_the_current_time_and_end_its_lines_with_carriage_returns() {
    let kit = Kit::new("kv-rust", KV);
    let mut dev = start(&kit.component, &kit.file("kit.toml"), "items");
    let script = "-- a comment\rINSERT INTO items -- another\rVALUES (8, now());\r\
                  UPDATE items SET v = current_timestamp WHERE id = 7;\r";
    let input = dev.stdin.as_mut().unwrap();
    input.write_all(script.as_bytes()).unwrap();
    says(
        &end(dev).await,
        0,
        &[r#""id":7,"v":"20"#, r#""id":8,"v":"20"#],
    );
}
