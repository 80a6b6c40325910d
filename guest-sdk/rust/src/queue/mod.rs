//! Shared code for sinks that publish each change as one message to a queue with an HTTP API.
//!
//! ```text
//!  batch ─► EventReader ─► Queue::message ─► Backlog ─────► Delivery ──► Queue::outcomes
//!           (keys, JSON)   (wire format)     (packs         (order,      (accepted, retry,
//!                                             requests)      retries)     reject or stop)
//! ```
//!
//! A [`Queue`] knows only its service's wire format and limits. The host keeps the checkpoint.

mod backlog;
mod metadata;
mod publisher;

use std::num::NonZeroUsize;

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use sha2::{Digest, Sha256};

pub use crate::delivery::Outcome;
use crate::delivery::{Progress, Snapshot};
use crate::documents::Host;
use crate::event_format::{Change, EventFormat};
use crate::wording::report_finding;
use crate::{
    Batch, Context, Description, Diagnose, Error, Failure, Http, Level, Request, Response, Result,
    Sink,
};
use metadata::ViewMetadata;
pub use metadata::{Metadata, MetadataRules, MetadataSettings, TextRule};
use publisher::Publisher;

/// The maximum length of a view name, chosen to leave room within the 1,024 bytes of a Pub/Sub
/// attribute or ordering key.
const MAX_VIEW_NAME_BYTES: usize = 1000;

/// The protocol of a message queue service. A sink implements this trait on its settings type.
pub trait Queue: DeserializeOwned + JsonSchema {
    /// The name of the sink.
    const NAME: &str;
    /// The service's limits on a request.
    const LIMITS: Limits;
    /// The service's rules for attributes and ordering groups.
    const METADATA: MetadataRules;

    /// Validates the settings, and returns the options that are common to all queues.
    fn options(&self) -> Result<Options>;

    /// Returns the settings that take attributes and the ordering group from columns.
    fn metadata(&self) -> MetadataSettings<'_>;

    /// Encodes a change as a message. `body` is the change's JSON.
    fn message(&self, change: &Change, body: String, metadata: &Metadata<'_>) -> Result<Message>;

    /// Builds the request that sends `entries`, a comma-separated list of [`Message::entry`]
    /// values.
    fn request(&self, entries: &str) -> Request;

    /// Interprets a response. `positions` are the batch positions of the request's rows, in order.
    fn outcomes(&self, response: &Response, positions: &[u64]) -> Outcomes;

    /// Runs the checks of [`Diagnose::diagnose`] against the queue, and returns warnings. Sends no
    /// message.
    fn diagnose(&self, host: &impl Http) -> Result<Vec<Failure>>;
}

/// The settings that are common to all queue sinks.
#[derive(Clone, Copy)]
pub struct Options {
    /// The format of each message's body.
    pub event_format: EventFormat,
    /// Whether the rows of the initial snapshot are sent as messages.
    pub snapshot: Snapshot,
    /// The maximum number of concurrent requests.
    pub in_flight: NonZeroUsize,
    /// The maximum size of a change's JSON. A larger change becomes a dead letter.
    pub max_bytes: Option<usize>,
}

/// A service's limits on one request. Sizes are in the unit of [`Message::size`].
#[derive(Clone, Copy)]
pub struct Limits {
    /// Which messages may share a request.
    pub packing: Packing,
    /// The maximum number of messages in a request.
    pub request_messages: usize,
    /// The maximum total size of a request with several messages.
    pub request_bytes: usize,
    /// The maximum size of one message. A larger message becomes a dead letter.
    pub message_bytes: usize,
}

/// Which messages may share a request.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Packing {
    /// A request has at most one message from each ordering group. The service can fail one message
    /// and accept the next, so two messages of one group could be reordered.
    DistinctGroups,
    /// All messages of a request are from one group, and the service accepts all or none.
    SingleGroup,
}

/// A change, encoded for the queue service.
pub struct Message {
    /// The message's ordering group. The message is sent only when each earlier message of the
    /// group has been accepted or rejected, or is in the same request.
    pub group: String,
    /// The message's part of a request body.
    pub entry: String,
    /// The message's size, as the service counts it towards its limits.
    pub size: usize,
}

/// The outcomes of the messages in one request.
pub enum Outcomes {
    /// One outcome for all messages. If several messages are rejected together, they are resent in
    /// halves to find the message at fault.
    All(Outcome),
    /// One outcome for each message, in order.
    Each(Vec<Outcome>),
}

/// Returns a digest of the view's name and the row's key. The digest is the same for every sink and
/// every run.
pub fn key_digest(change: &Change) -> [u8; 32] {
    // A view name has no control characters, so the newline is an unambiguous separator.
    let parts = [change.view.name.as_str(), "\n", &change.key];
    let digest = parts.iter().fold(Sha256::new(), Sha256::chain_update);
    digest.finalize().into()
}

/// Splits an HTTP URL into its origin and its path. Returns `None` if the URL is invalid, or has
/// credentials, a query or a fragment.
pub fn split_url(url: &str) -> Option<(&str, &str)> {
    let rest = url
        .strip_prefix("https://")
        .or_else(|| url.strip_prefix("http://"))?;
    let path = rest.find('/').map_or("", |slash| &rest[slash..]);
    let is_plain = |c: char| c.is_ascii_graphic() && !"@?#\\\"".contains(c);
    (rest.len() > path.len() && url.chars().all(is_plain))
        .then(|| url.split_at(url.len() - path.len()))
}

/// Adapts a [`Queue`] to [`Sink`]: `export!(QueueSink<Imports, MyQueue>, Diagnose)`.
pub struct QueueSink<H, Q> {
    host: H,
    context: Context<Q>,
    options: Options,
    /// The templates of each view.
    metadata: Vec<ViewMetadata>,
    progress: Progress,
}

impl<H: Host, Q: Queue> Sink for QueueSink<H, Q> {
    type Host = H;
    type Config = Q;

    fn describe() -> Description {
        Description::of_events(Q::NAME, env!("CARGO_PKG_VERSION"))
    }

    fn open(host: H, mut context: Context<Q>) -> Result<(Self, Option<String>)> {
        let options = context.config.options()?;
        context.views = options.event_format.own_views(context.views)?;
        let is_refused = |c: char| c.is_control() || matches!(c, '\u{fffe}' | '\u{ffff}');
        let mut names = context.views.iter().map(|view| &view.name);
        if let Some(name) =
            names.find(|name| name.len() > MAX_VIEW_NAME_BYTES || name.contains(is_refused))
        {
            let message = format!("the view name {name:?} cannot be a message attribute");
            return Err(Error::permanent("invalid-config", message).advise(format!(
                "give the view a `name` of at most {MAX_VIEW_NAME_BYTES} bytes without control \
                 characters"
            )));
        }
        let settings = context.config.metadata();
        let has_previous_rows = options.event_format != EventFormat::Plain;
        let metadata =
            ViewMetadata::of_views(&settings, &Q::METADATA, &context.views, has_previous_rows)?;
        let sink = Self {
            host,
            context,
            options,
            metadata,
            progress: Progress::default(),
        };
        Ok((sink, None))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    fn write<B: Batch>(&mut self, batch: &mut B, expected: Option<&str>, next: &str) -> Result {
        Publisher::new(self, batch, (expected, next)).run()
    }
}

impl<H: Host, Q: Queue> Diagnose for QueueSink<H, Q> {
    fn diagnose(&mut self) -> Result<Vec<String>> {
        for warning in self.context.config.diagnose(&self.host)? {
            report_finding(&self.host, Level::Warn, &warning, "");
        }
        Ok(Vec::new())
    }
}
