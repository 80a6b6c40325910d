//! Each SDK's bindings for Redis, with a real server.

use e2e::{Host, PATIENCE, World, edited, guest};
use redis_server::Server;

/// How each fixture shows the replies of its pipeline and transaction, and `is-cluster`.
const REPORT: &str = "[OK,9007199254740993,[-1,[é,nil,[]],],[9007199254740994,OK]] false";

/// The name of the configured connection, the server's `maxmemory`, and what the error of the sink
/// contains. Only the last case writes, and it ends with a transaction that the server refuses.
const CASES: [(&str, &str, &[&str]); 3] = [
    ("other", "0", &["redis-denied", "[capabilities.redis.main]"]),
    ("main", "1", &["redis-out-of-memory", "maxmemory"]),
    ("main", "0", &["redis-refused", "ERR unknown command"]),
];

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components and their compilers"]
async fn each_sdk_sends_commands_and_reports_errors() {
    let world = World::start().await.unwrap();
    let table = world.table(&[("k", "int"), ("v", "text")]).await.unwrap();
    for language in ["javascript", "python", "c", "go"] {
        let component = guest(&format!("trouble-{language}")).unwrap();
        let server = Server::start(&[]).await.unwrap();
        let sink = "in = \"write\"\ntrouble = \"redis\"\n";
        // The sink sends no HTTP requests in this mode.
        let config = world.config_for(&component, &table, "http://127.0.0.1:1", sink);
        let config = edited(&config.unwrap(), "attempts = 10", "attempts = 1");
        for (index, (connection, maxmemory, says)) in CASES.into_iter().enumerate() {
            let set = server.cli(&["CONFIG", "SET", "maxmemory", maxmemory]).await;
            assert_eq!(set.unwrap(), "OK");
            let url = server.url();
            let config = format!("{config}\n[capabilities.redis.{connection}]\nurl = \"{url}\"\n");
            let file = world.file(&format!("{language}-{index}.toml"));
            std::fs::write(&file, config).unwrap();
            let host = Host::start_component(&component, &file).unwrap();
            let ended = host.end(PATIENCE).await.unwrap();
            let error = ended.error();
            for text in says {
                assert!(error.contains(text), "{language}: {}", ended.output);
            }
        }
        for (command, expected) in [
            (&["GET", "report"][..], REPORT),
            (&["--no-raw", "GET", "copy"][..], r#""\x00\xff""#),
            (&["EXISTS", "aborted"][..], "0"),
        ] {
            let found = server.cli(command).await.unwrap();
            assert_eq!(found, expected, "{language}: {command:?}");
        }
        let origin = server.cli(&["GET", "origin"]).await.unwrap();
        assert!(!origin.is_empty(), "{language} has no origin");
    }
}
