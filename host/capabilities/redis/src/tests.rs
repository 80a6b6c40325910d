//! The host functions with real servers.

use mz_sink_config::Config;
use mz_sink_sandbox::{Capability, HostState, Limits};
use redis_server::Server;

use crate::RedisClient;
use crate::bindings::wire::{Argument, Command, Host, RedisError, Value};
use crate::host::{RedisHost, Sessions};

struct Guest(RedisClient, Sessions, HostState);

impl Guest {
    fn new(server: &Server, settings: &str) -> Self {
        let text = format!(
            "sink_id = 's'\nmaterialize.url = 'postgres://h'\nsource.object = 't'\n[capabilities.redis.main]\nurl = '{}'\n{settings}",
            server.url()
        );
        let config = Config::parse(&text, "c.toml".as_ref(), |_| None).expect("a configuration");
        Self(
            RedisClient::configure(&config).expect("a client"),
            Sessions::default(),
            HostState::detached(Limits::default()),
        )
    }

    fn host(&mut self) -> RedisHost<'_> {
        RedisHost {
            endpoints: &self.0.endpoints,
            sessions: &mut self.1,
            host: &mut self.2,
        }
    }

    /// Runs commands whose words are separated by `|`, and shows their replies.
    async fn run(
        &mut self,
        is_transaction: bool,
        commands: &[&str],
    ) -> Result<Vec<String>, RedisError> {
        let commands = commands.iter().copied().map(command).collect();
        let values = if is_transaction {
            self.host().transaction("main".into(), commands).await
        } else {
            self.host().pipeline("main".into(), commands).await
        };
        Ok(values.expect("no trap")?.into_iter().map(shown).collect())
    }

    async fn queue(&mut self, words: &str) -> Result<(), RedisError> {
        let queued = self
            .host()
            .queue_pipeline("main".into(), vec![command(words)])
            .await;
        queued.expect("no trap")
    }

    async fn finish(&mut self) -> Result<String, RedisError> {
        let values = self.host().finish_pipeline("main".into()).await;
        Ok(values.expect("no trap")?.into_iter().map(shown).collect())
    }
}

fn command(words: &str) -> Command {
    let words = words.split('|');
    words.map(|word| Argument::Text(word.into())).collect()
}

fn shown(value: Value) -> String {
    match value {
        Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
        Value::Error(text) => text,
        other => format!("{other:?}").replace("Value::", ""),
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn queued_pipelines_are_sent_without_waiting_and_run_in_order() {
    let server = Server::start(&[]).await.expect("a server");
    let mut guest = Guest::new(&server, "");
    guest.queue("BLPOP|gate|0").await.expect("queued");
    for _ in 1..64 {
        guest.queue("INCR|n").await.expect("queued");
    }
    let refused = guest.queue("INCR|n").await;
    assert!(matches!(refused, Err(RedisError::Limit(_))), "{refused:?}");
    // The server has received 31 commands of 21 bytes behind the blocked one.
    let received = server.wait_for(&["CLIENT", "LIST"], "qbuf=651 ").await;
    received.expect("overlapping requests");
    server.cli(&["LPUSH", "gate", ""]).await.expect("a reply");
    guest.finish().await.expect("a reply");
    assert_eq!(guest.run(false, &["GET|n"]).await.expect("a reply"), ["63"]);
    for n in 1..64 {
        assert_eq!(guest.finish().await.expect("a reply"), format!("Int({n})"));
    }
    assert!(matches!(guest.finish().await, Err(RedisError::Invalid(_))));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn pipelines_behind_a_lost_one_do_not_run_on_a_new_connection() {
    let server = Server::start(&[]).await.expect("a server");
    let mut guest = Guest::new(&server, "");
    guest.queue("BLPOP|gate|0").await.expect("queued");
    guest.queue("INCR|n").await.expect("queued");
    server
        .wait_for(&["CLIENT", "LIST"], "cmd=blpop")
        .await
        .expect("blocked");
    server
        .cli(&["CLIENT", "KILL", "TYPE", "normal"])
        .await
        .expect("killed");
    guest.queue("INCR|n").await.expect("queued");
    guest.run(false, &["PING"]).await.expect("a new connection");
    guest.queue("INCR|n").await.expect("queued");
    for _ in 0..4 {
        guest.finish().await.expect_err("lost");
    }
    guest.queue("INCR|n").await.expect("queued");
    assert_eq!(guest.finish().await.expect("a reply"), "Int(1)");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn queued_pipelines_wait_for_memory_instead_of_exceeding_the_limit() {
    let server = Server::start(&[]).await.expect("a server");
    let mut guest = Guest::new(&server, "");
    guest.2 = HostState::detached(Limits {
        host_memory: 1 << 20,
        ..Limits::default()
    });
    guest.queue("BLPOP|gate|0.2").await.expect("queued");
    let append = format!("APPEND|k|{}", "x".repeat(200_000));
    for _ in 0..5 {
        guest.queue(&append).await.expect("queued");
    }
    let length = guest.run(false, &["STRLEN|k"]).await;
    assert_eq!(length.expect("a reply"), ["Int(1000000)"]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_command_without_a_reply_is_not_repeated_and_the_next_call_reconnects() {
    let server = Server::start(&[]).await.expect("a server");
    let mut guest = Guest::new(&server, "timeout = '2s'\nmax_request = '1KiB'");
    let result = guest.run(false, &["INCR|n", "BLPOP|empty|0"]).await;
    assert!(
        matches!(result, Err(RedisError::OutcomeUnknown(_))),
        "{result:?}"
    );
    let result = guest
        .run(false, &["INCR|n", &format!("ECHO|{}", "x".repeat(1024))])
        .await;
    assert!(matches!(result, Err(RedisError::Limit(_))), "{result:?}");
    assert_eq!(guest.run(false, &["GET|n"]).await.expect("a reply"), ["1"]);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_cluster_routes_transactions_and_follows_no_redirect_to_a_stranger() {
    let nodes = Server::cluster().await.expect("a cluster");
    let stranger = Server::start(&[]).await.expect("a server");
    let mut guest = Guest::new(&nodes[0], "");
    // One for each primary.
    for tag in ["a", "b", "c"] {
        let replies = guest
            .run(
                true,
                &[&format!("SET|{{{tag}}}1|x"), &format!("INCR|{{{tag}}}2")],
            )
            .await;
        assert_eq!(replies.expect("replies"), ["OK", "Int(1)"]);
        // The host takes `USAGE` for the key, and is redirected.
        let replies = guest
            .run(false, &[&format!("MEMORY|USAGE|{{{tag}}}1")])
            .await
            .expect("a reply");
        assert!(replies[0].starts_with("Int("), "{replies:?}");
    }
    for code in ["MOVED", "ASK"] {
        let script = format!(
            "EVAL|return redis.error_reply('{code} 1 127.0.0.1:{}')|1|a",
            stranger.port
        );
        let replies = guest.run(false, &[&script]).await.expect("a reply");
        assert!(replies[0].starts_with(code), "{replies:?}");
    }
    let statistics = stranger.cli(&["INFO", "stats"]).await.expect("statistics");
    assert!(
        statistics.contains("total_connections_received:1\r"),
        "{statistics}"
    );
}
