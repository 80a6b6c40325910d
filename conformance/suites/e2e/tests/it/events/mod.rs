//! Sinks that send events: each arrives at least once, whatever breaks.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod checkpoints;
mod endpoints;
mod flink;
mod matrix;
mod takeover;
mod webhook;

use e2e::{Ended, Host, PATIENCE, Table, World, edited, guest};
use event_receiver::Server;

const COLUMNS: [(&str, &str); 2] = [("k", "int NOT NULL"), ("v", "text")];

/// The host keeps the checkpoint here.
const CHECKPOINT: &str = "[checkpoint]\nstore = \"file:events.checkpoint\"";

/// A table whose changes a component sends to a receiver.
struct Events {
    world: World,
    table: Table,
    receiver: Server,
    component: &'static str,
}

impl Events {
    async fn start(component: &'static str) -> Self {
        let world = World::start().await.unwrap();
        Self {
            table: world.table(&COLUMNS).await.unwrap(),
            receiver: Server::start().await.unwrap(),
            world,
            component,
        }
    }

    /// A configuration with more settings of the sink, and with other sections.
    fn config(&self, sink: &str, sections: &str) -> String {
        let url = self.receiver.url();
        let sink = format!("url = \"{url}/hook\"\n{sink}\n");
        let component = guest(self.component).unwrap();
        let config = self.world.config_for(&component, &self.table, &url, &sink);
        edited(
            &config.unwrap(),
            "[retry]",
            &format!("{sections}\n\n[retry]"),
        )
    }

    fn host(&self, config: &str) -> Host {
        let file = self.world.config_file(config).unwrap();
        Host::start_component(&guest(self.component).unwrap(), &file).unwrap()
    }

    async fn insert(&self, key: u64) {
        let insert = format!("INSERT INTO {} VALUES ({key}, 'v{key}')", self.table.name);
        self.world.sql(&[&insert]).await.unwrap();
    }

    /// Waits for the first commit of rows.
    async fn committed(&self, host: &mut Host) {
        let file = self.world.file("events.checkpoint");
        let has_frontier = |_: &_| {
            let text = std::fs::read_to_string(&file).unwrap_or_default();
            text.contains(r#""frontier":""#)
        };
        self.until(host, "a commit", has_frontier).await;
    }

    /// Waits for something that the sink does.
    async fn until(&self, host: &mut Host, what: &str, is_done: impl Fn(&Server) -> bool) {
        host.until(what, async |_| is_done(&self.receiver)).await;
    }
}

async fn stopped(host: Host) -> Ended {
    host.terminate().unwrap();
    let ended = host.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(0), "{}", ended.output);
    ended
}
