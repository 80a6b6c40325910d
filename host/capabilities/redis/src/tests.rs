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

    /// Runs commands whose words are separated by `|`, and shows their replies.
    async fn run(
        &mut self,
        is_transaction: bool,
        commands: &[&str],
    ) -> Result<Vec<String>, RedisError> {
        let command = |words: &&str| {
            words
                .split('|')
                .map(|word| Argument::Text(word.into()))
                .collect()
        };
        let commands: Vec<Command> = commands.iter().map(command).collect();
        let mut host = RedisHost {
            endpoints: &self.0.endpoints,
            sessions: &mut self.1,
            host: &mut self.2,
        };
        let values = if is_transaction {
            host.transaction("main".into(), commands).await
        } else {
            host.pipeline("main".into(), commands).await
        };
        let shown = |value| match value {
            Value::Bytes(bytes) => String::from_utf8_lossy(&bytes).into_owned(),
            Value::Error(text) => text,
            other => format!("{other:?}").replace("Value::", ""),
        };
        Ok(values.expect("no trap")?.into_iter().map(shown).collect())
    }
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
    let (nodes, stranger) = (
        Server::cluster().await.expect("a cluster"),
        Server::start(&[]).await.expect("a server"),
    );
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
