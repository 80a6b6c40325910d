//! Follows the guides of the built-in sinks, and compares the output that they show.

use std::ffi::OsStr;

use e2e::{Host, PATIENCE, World, edited};
use redis_server::Server;
use serde_json::Value;

use super::{blocks, read};

/// Runs the statements of a block, and then `run --once` with `config` if there is one yet.
async fn apply(world: &World, sql: &str, config: &str) {
    let statements = sql.split(';').map(str::trim).filter(|sql| !sql.is_empty());
    for statement in statements {
        world.sql(&[statement]).await.unwrap();
    }
    if !config.is_empty() {
        command(world, "run --once", config).await;
    }
}

async fn command(world: &World, line: &str, config: &str) {
    std::fs::write(world.file("mz-wasm-sink.toml"), config).unwrap();
    succeed(world, line).await;
}

async fn succeed(world: &World, line: &str) {
    let words = Vec::from_iter(line.split(' ').map(OsStr::new));
    let folder = world.file("");
    let host = Host::start_from(
        &folder,
        &words,
        &folder,
        &[
            ("MATERIALIZE_URL", world.url()),
            ("AWS_ACCESS_KEY_ID", "id"),
            ("AWS_SECRET_ACCESS_KEY", "secret"),
        ],
    );
    let ended = host.unwrap().end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{line}: {}", ended.output);
}

/// The commands of a console block without their program, each with its output.
fn transcript(block: &str) -> impl Iterator<Item = (&str, &str)> {
    block.split("$ ").skip(1).map(|part| {
        let (line, output) = part.split_once('\n').unwrap();
        (line.split_once(' ').unwrap().1, output.trim())
    })
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn the_redis_guide_shows_what_its_five_lookups_return() {
    let world = World::simulated(Default::default()).await.unwrap();
    let redis = Server::start(&[]).await.unwrap();
    let mut config = String::new();
    let mut lookups = 0;
    for (language, block) in blocks(&read("sinks/redis/GUIDE.md")) {
        match language {
            "sql" => apply(&world, block, &config).await,
            "toml" => {
                config = edited(block, "redis://localhost:6379", &redis.url());
                apply(&world, "", &config).await;
            }
            _ => {
                for (words, output) in transcript(block) {
                    let found = redis.cli(&Vec::from_iter(words.split(' '))).await;
                    assert_eq!(found.unwrap(), output, "{words}");
                    lookups += 1;
                }
            }
        }
    }
    assert_eq!(lookups, 5);
    command(&world, "verify", &config).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn the_history_guide_shows_what_its_queries_return() {
    const URL: &str = "postgres://mz_sink@localhost/app";
    let world = World::simulated(Default::default()).await.unwrap();
    let database = postgres_server::database().await.unwrap();
    let mut run = String::new();
    let mut queries = 0;
    for (language, block) in blocks(&read("sinks/postgres/HISTORY.md")) {
        let block = block.replace(URL, &database.url());
        match language {
            "sql" => apply(&world, &block, "").await,
            "sh" => {
                run = format!(
                    "{} --once",
                    block.trim().trim_start_matches("mz-wasm-sink ")
                );
                succeed(&world, &run).await;
            }
            "toml" => command(&world, "run --once", &block).await,
            _ => {
                succeed(&world, &run).await;
                let (query, shown) = block.trim_start_matches("app=> ").split_once('\n').unwrap();
                let mut psql = std::process::Command::new(database.cluster().program("psql"));
                let psql = psql.args(["--no-psqlrc", "-Pfooter=off", "-c", query, &database.url()]);
                let found = String::from_utf8(psql.output().unwrap().stdout).unwrap();
                let lines = |text: &str| {
                    Vec::from_iter(
                        text.trim_end()
                            .lines()
                            .map(|line| line.trim_end().to_owned()),
                    )
                };
                assert_eq!(lines(&found), lines(shown));
                queries += 1;
            }
        }
    }
    assert_eq!(queries, 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_opensearch_guide_shows_what_each_tenant_finds() {
    let world = World::simulated(Default::default()).await.unwrap();
    let server = opensearch_sim::Server::start(Default::default())
        .await
        .unwrap();
    let url = server.url();
    let mut config = String::new();
    let mut searches = 0;
    for (language, block) in blocks(&read("sinks/opensearch/GUIDE.md")) {
        let block = block.replace("http://localhost:9200", &url);
        match (language, config.split_once("[sink]")) {
            ("sql", _) => apply(&world, &block, &config).await,
            ("toml", None) => {
                config = block;
                apply(&world, "", &config).await;
            }
            ("toml", Some((head, _))) => {
                config = format!("{head}{block}");
                command(&world, "resnapshot --yes", &config).await;
            }
            _ => {
                for (address, output) in transcript(&block) {
                    let response = reqwest::get(edited(address, "localhost:9200", &url)).await;
                    let found: Value = response.unwrap().json().await.unwrap();
                    assert_eq!(format!(r#"{{"count":{},...}}"#, found["count"]), output);
                    searches += 1;
                }
            }
        }
    }
    assert_eq!(searches, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_webhook_guide_shows_the_only_request() {
    let world = World::simulated(Default::default()).await.unwrap();
    let receiver = event_receiver::Server::start().await.unwrap();
    let mut config = String::new();
    let mut shown = Vec::new();
    for (language, block) in blocks(&read("sinks/webhook/GUIDE.md")) {
        match language {
            "sql" => apply(&world, block, &config).await,
            "toml" => {
                config = block.replace("https://chat.example.com", &receiver.url());
                apply(&world, "", &config).await;
            }
            _ => shown.push(block.trim().to_owned()),
        }
    }
    let received = receiver.received();
    let bodies = received
        .iter()
        .map(|request| String::from_utf8_lossy(&request.body));
    assert_eq!(Vec::from_iter(bodies), shown);
    assert_eq!(shown.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_sqs_guide_shows_each_message() {
    let world = World::simulated(Default::default()).await.unwrap();
    let server = queue_sim::Server::start(queue_sim::Service::Sqs)
        .await
        .unwrap();
    server.create("orders.fifo");
    let url = server.url() + &queue_sim::Service::Sqs.path("orders.fifo");
    let mut run = String::new();
    let mut shown = 0;
    for (language, block) in blocks(&read("sinks/sqs/GUIDE.md")) {
        match language {
            "sql" => apply(&world, block, "").await,
            "sh" => {
                let (line, _) = block.rsplit_once(' ').unwrap();
                run = format!("{} {url} --once", line.trim_start_matches("mz-wasm-sink "));
            }
            _ => {
                succeed(&world, &run).await;
                let messages = server.messages("orders.fifo");
                shown += 1;
                assert_eq!(messages.len(), shown);
                let mut event: Value = serde_json::from_slice(&messages[shown - 1].body).unwrap();
                // Between two runs, a table without retained history has a resync.
                for name in ["timestamp", "count", "idempotency_key", "resync"] {
                    event.as_object_mut().unwrap().remove(name);
                }
                assert_eq!(event, serde_json::from_str::<Value>(block).unwrap());
            }
        }
    }
    assert_eq!(shown, 3);
}
