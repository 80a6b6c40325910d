//! The SQS and Pub/Sub sinks, on fakes that inject faults and on moto and Google's emulator.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

mod delivery;
mod fakes;
mod faults;
mod metadata;
mod vendors;

use std::ffi::OsStr;

use e2e::{API_KEY_VARIABLE, CANARY, Ended, Host, PATIENCE, World};
use queue_sim::{Message, Server, Service};
use serde_json::Value;

const FIFO: (Service, &str) = (Service::Sqs, "orders.fifo");
const STANDARD: (Service, &str) = (Service::Sqs, "orders");
const TOPIC: (Service, &str) = (Service::PubSub, "orders");

const SOURCE: &str = "source = { object = 'a', key = ['k'] }";

/// The tables `a` and `b`, and a fake with one queue.
struct Site {
    world: World,
    server: Server,
    service: Service,
    queue: &'static str,
}

impl Site {
    async fn new((service, queue): (Service, &'static str)) -> Self {
        let world = World::simulated(Default::default()).await.unwrap();
        for name in ["a", "b"] {
            let create =
                format!("CREATE TABLE {name} (k text, v text) WITH (RETAIN HISTORY FOR '1h')");
            world.sql(&[&create]).await.unwrap();
        }
        let server = Server::start(service).await.unwrap();
        server.create(queue);
        Self {
            world,
            server,
            service,
            queue,
        }
    }

    /// Writes `ID.toml`. `settings` are dotted keys, and include the source.
    fn configure(&self, id: &str, settings: &str) {
        let config = format!(
            "sink_id = '{id}'\ncomponent.file = 'builtin:{}'\ncheckpoint.store = 'file:{id}.checkpoint'\n\
             dead_letter.path = '{id}.letters'\ncommit.idle_interval = '50ms'\n\
             retry = {{ min_backoff = '10ms', max_backoff = '100ms' }}\n{settings}\n{}",
            self.service.sink(),
            self.service
                .config(&self.server.url(), self.queue, API_KEY_VARIABLE),
        );
        std::fs::write(self.world.file(&format!("{id}.toml")), config).unwrap();
    }

    fn start(&self, line: &str) -> Host {
        let words: Vec<_> = line.split(' ').map(OsStr::new).collect();
        let variables = [
            ("MATERIALIZE_URL", self.world.url()),
            ("AWS_ACCESS_KEY_ID", "AKIDTEST"),
            ("AWS_SECRET_ACCESS_KEY", CANARY),
        ];
        let folder = self.world.file("");
        Host::start_from(&folder, &words, &folder, &variables).unwrap()
    }

    async fn command(&self, line: &str) -> Ended {
        self.start(line).end(PATIENCE).await.unwrap()
    }

    /// Starts a sink, and waits until it has committed the tables as they are.
    async fn run(&self, id: &str) -> Host {
        let mut host = self.start(&format!("run --config {id}.toml"));
        self.caught_up(id, &mut host).await;
        host
    }

    async fn caught_up(&self, id: &str, host: &mut Host) {
        let rows = self.world.sql(&["SELECT mz_now(), count(*) FROM a"]).await;
        let now: u64 = rows.unwrap()[0][0].as_ref().unwrap().parse().unwrap();
        let frontier = || {
            let text =
                std::fs::read_to_string(self.world.file(&format!("{id}.checkpoint"))).ok()?;
            let (_, rest) = text.split_once(r#""frontier":""#)?;
            rest.split('"').next()?.parse::<u64>().ok()
        };
        host.until("a commit", async |_| frontier() > Some(now))
            .await;
    }

    async fn sql(&self, statement: &str) {
        self.world.sql(&[statement]).await.unwrap();
    }

    fn messages(&self) -> Vec<Message> {
        self.server.messages(self.queue)
    }

    fn events(&self) -> Vec<Value> {
        self.messages().iter().map(event).collect()
    }
}

fn event(message: &Message) -> Value {
    serde_json::from_slice(&message.body).unwrap()
}

async fn stop(host: Host) {
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean();
}
