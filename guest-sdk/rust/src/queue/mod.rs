//! Sinks for message queues with an HTTP API, one message for each change. Internal; not a stable API.
//!
//! ```text
//!  batch ─► EventReader ─► Queue::message ─► Backlog ─────► Delivery ──► Queue::outcomes
//!           (keys, JSON)   (wire format)     (packs         (order,      (accepted, retry,
//!                                             requests)      retries)     reject or stop)
//! ```
//!
//! A [`Queue`] knows only its service's wire format and limits. The host keeps the checkpoint.

mod backlog;
mod publisher;

use std::num::NonZeroUsize;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

pub use crate::delivery::Outcome;
use crate::delivery::{Change, EventReader, Progress, Snapshot};
use crate::documents::Host;
use crate::event_format::EventFormat;
use crate::{
    Batch, Context, Description, Diagnose, Envelope, Error, Guarantee, Http, Request, Response,
    Result, Sink,
};
use publisher::Publisher;

/// Leaves room within the 1,024 bytes of a Pub/Sub attribute or ordering key.
const MAX_VIEW_NAME_BYTES: usize = 1000;

/// A message queue, implemented by the sink's settings.
pub trait Queue: DeserializeOwned + JsonSchema {
    /// The name of the sink.
    const NAME: &str;
    /// What fits into a request.
    const LIMITS: Limits;

    /// Checks the settings, and returns those that all queues have.
    fn options(&self) -> Result<Options>;

    /// Encodes a change, whose JSON is `body`.
    fn message(&self, change: &Change, body: String) -> Result<Message>;

    /// The request that sends these entries, which are separated by commas.
    fn request(&self, entries: &str) -> Request;

    /// Interprets the response to a request with the rows at these positions.
    fn outcomes(&self, response: &Response, positions: &[u64]) -> Outcomes;

    /// As [`Diagnose::diagnose`]. It must not send a message.
    fn diagnose(&self, host: &impl Http) -> Result<Vec<String>>;
}

/// The settings that all queues have.
#[derive(Clone, Copy)]
pub struct Options {
    /// What a message says about a change.
    pub event_format: EventFormat,
    /// Whether the first snapshot is sent.
    pub snapshot: Snapshot,
    /// The number of concurrent requests.
    pub in_flight: NonZeroUsize,
    /// A change with more JSON becomes a dead letter.
    pub max_bytes: Option<usize>,
}

/// What fits into a request. Sizes are in the unit of [`Message::size`].
#[derive(Clone, Copy)]
pub struct Limits {
    /// Which messages may share it.
    pub packing: Packing,
    /// The number of messages.
    pub request_messages: usize,
    /// The total size, if there are several messages.
    pub request_bytes: usize,
    /// A larger message becomes a dead letter.
    pub message_bytes: usize,
}

/// Which messages may share a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Packing {
    /// Each is from another group, because one can fail while the next is accepted.
    DistinctGroups,
    /// All are from one group, and the service accepts all or none.
    SingleGroup,
}

/// An encoded change.
pub struct Message {
    /// A message is sent only when the earlier ones of its group are settled, or in their request.
    pub group: String,
    /// Its part of a request's body.
    pub entry: String,
    /// What counts towards the service's limits.
    pub size: usize,
}

/// What became of a request.
pub enum Outcomes {
    /// The same for all messages. Several rejected ones are sent again in halves, to find the cause.
    All(Outcome),
    /// One for each message, in order.
    Each(Vec<Outcome>),
}

/// A digest of the view's name and the row's key, which is the same for every sink and every run.
pub fn key_digest(change: &Change) -> [u8; 32] {
    // A name has no control characters, so the separator is unambiguous.
    let parts = [change.view.name.as_str(), "\n", &change.key];
    let digest = parts.iter().fold(Sha256::new(), Sha256::chain_update);
    digest.finalize().into()
}

/// Splits an HTTP URL without a login, query or fragment into its origin and its path.
pub fn split_url(url: &str) -> Option<(&str, &str)> {
    let rest = url
        .strip_prefix("https://")
        .or_else(|| url.strip_prefix("http://"))?;
    let path = rest.find('/').map_or("", |slash| &rest[slash..]);
    let is_plain = |c: char| c.is_ascii_graphic() && !"@?#\\\"".contains(c);
    (rest.len() > path.len() && url.chars().all(is_plain))
        .then(|| url.split_at(url.len() - path.len()))
}

/// A [`Queue`] as a sink: `export!(QueueSink<Imports, MyQueue>, Diagnose)`.
pub struct QueueSink<H, Q> {
    host: H,
    context: Context<Q>,
    options: Options,
    progress: Progress,
}

impl<H: Host, Q: Queue> Sink for QueueSink<H, Q> {
    type Host = H;
    type Config = Q;

    fn describe() -> Description {
        Description {
            name: Q::NAME.into(),
            version: env!("CARGO_PKG_VERSION").into(),
            guarantee: Guarantee::AtLeastOnce,
            envelope: Envelope::Upsert,
            netted: false,
        }
    }

    fn open(host: H, mut context: Context<Q>) -> Result<(Self, Option<String>)> {
        let options = context.config.options()?;
        context.views = options.event_format.own_views(context.views)?;
        let is_refused = |c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}');
        let mut names = context.views.iter().map(|view| &view.name);
        if let Some(name) =
            names.find(|it| it.len() > MAX_VIEW_NAME_BYTES || it.contains(is_refused))
        {
            let message = format!(
                "the view name {name:?} cannot be a message attribute; give the view a `name` of at \
                 most {MAX_VIEW_NAME_BYTES} bytes without control characters"
            );
            return Err(Error::permanent("invalid-config", message));
        }
        let sink = Self {
            host,
            context,
            options,
            progress: Progress::default(),
        };
        Ok((sink, None))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    fn write<B: Batch>(&mut self, batch: &mut B, _: Option<&str>, _: &str) -> Result {
        let (context, options) = (&self.context, self.options);
        let reader = EventReader::new(context, batch, options.event_format, options.snapshot);
        let (queue, progress) = (&context.config, &mut self.progress);
        Publisher::new(&self.host, queue, options, batch, reader, progress).run()
    }
}

impl<H: Host, Q: Queue> Diagnose for QueueSink<H, Q> {
    fn diagnose(&mut self) -> Result<Vec<String>> {
        self.context.config.diagnose(&self.host)
    }
}
