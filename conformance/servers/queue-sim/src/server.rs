//! A running fake, and what a test can see of it.

use std::io;
use std::net::Ipv4Addr;
use std::ops::Deref;
use std::sync::Arc;

use emulator::Api;

use crate::pubsub::PubSub;
use crate::queue::{Message, Queue, Queues};
use crate::sqs::Sqs;

/// A cloud queue service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Amazon SQS. A queue whose name ends in `.fifo` is a FIFO queue.
    Sqs,
    /// Google Pub/Sub.
    PubSub,
}

impl Service {
    /// The name of the built-in sink for it.
    pub fn sink(self) -> &'static str {
        match self {
            Self::Sqs => "sqs",
            Self::PubSub => "pubsub",
        }
    }

    /// The path of a queue or topic, in the account or project that tests use.
    pub fn path(self, name: &str) -> String {
        match self {
            Self::Sqs => format!("/123456789012/{name}"),
            Self::PubSub => format!("/v1/projects/test-project/topics/{name}"),
        }
    }

    /// The grants and settings of a sink for a queue or topic at `origin`, as dotted keys. The
    /// environment variable `key_variable` is both parts of the AWS credentials.
    pub fn config(self, origin: &str, name: &str, key_variable: &str) -> String {
        let path = self.path(name);
        match self {
            Self::Sqs => format!(
                "grants.http = [{{ url = '{origin}', headers = ['x-amz-target'] }}]
secrets.aws_id.env = '{key_variable}'
secrets.aws_key.env = '{key_variable}'
signing.aws = {{ type = 'aws-v4', region = 'us-east-1', service = 'sqs', hosts = ['{origin}'], \
access_key_secret = 'aws_id', secret = 'aws_key' }}
sink.queue_url = '{origin}{path}'
"
            ),
            Self::PubSub => format!(
                "grants.http = ['{origin}{path}:publish']
sink.endpoint = '{origin}'
sink.topic = '{}'
",
                path.trim_start_matches("/v1/")
            ),
        }
    }
}

/// A running fake. Dropping it stops it. It has all functions of [`emulator::Server`], such as
/// `add_faults`.
pub struct Server {
    server: emulator::Server,
    service: Service,
    queues: Queues,
}

impl Server {
    /// Listens on a free port of 127.0.0.1, on the current tokio runtime.
    ///
    /// # Errors
    /// Returns an error if there is no free port.
    pub async fn start(service: Service) -> io::Result<Self> {
        let queues = Queues::default();
        let api: Arc<dyn Api> = match service {
            Service::Sqs => Arc::new(Sqs::new(queues.clone())),
            Service::PubSub => Arc::new(PubSub::new(queues.clone())),
        };
        Ok(Self {
            server: emulator::Server::start((Ipv4Addr::LOCALHOST, 0).into(), api).await?,
            service,
            queues,
        })
    }

    /// Creates a queue or topic unless it exists, and returns its URL.
    pub fn create(&self, name: &str) -> String {
        let path = self.service.path(name);
        self.queues.lock().entry(path.clone()).or_default();
        self.url() + &path
    }

    /// Deletes a queue or topic with its messages.
    pub fn delete(&self, name: &str) {
        self.queues.lock().remove(&self.service.path(name));
    }

    /// Sets the `MaximumMessageSize` of an SQS queue, or restores the default.
    pub fn set_max_message_bytes(&self, name: &str, bytes: Option<usize>) {
        self.with(name, |queue| queue.max_message_bytes = bytes);
    }

    /// The messages of a queue or topic in the order of their arrival, including consumed ones.
    pub fn messages(&self, name: &str) -> Vec<Message> {
        self.with(name, |queue| queue.messages.clone())
    }

    /// How many messages a FIFO queue has accepted but dropped as duplicates.
    pub fn deduplicated(&self, name: &str) -> usize {
        self.with(name, |queue| queue.deduplicated)
    }

    fn with<T: Default>(&self, name: &str, access: impl FnOnce(&mut Queue) -> T) -> T {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&self.service.path(name));
        queue.map(access).unwrap_or_default()
    }
}

impl Deref for Server {
    type Target = emulator::Server;

    fn deref(&self) -> &Self::Target {
        &self.server
    }
}
