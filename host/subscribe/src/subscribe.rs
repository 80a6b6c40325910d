//! The builder and the stream.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::Stream;
use mz_sink_connect::{ConnectOptions, Names};
use mz_sink_core::catalog::ObjectRef;
use mz_sink_core::retry::RetryPolicy;
use mz_sink_core::session::{OnKeyViolation, SessionConfig, ViewConfig};
use mz_sink_core::types::{Envelope, Guarantee};
use mz_sink_source::materialize::Materialize;
use tokio::sync::mpsc;
use tokio::task::JoinSet;

use crate::batch::Batch;
use crate::error::{Error, Kind};
use crate::session::{self, Request};
use crate::token::{self, SINK_ID};

/// Parts that are prepared ahead of the consumer.
const QUEUED_PARTS: usize = 4;

/// Describes a subscription. Begin with [`views`](Self::views) or [`query`](Self::query), and end with
/// [`start`](Self::start).
#[derive(Clone)]
#[must_use]
pub struct Subscribe {
    request: Request,
    key: Vec<String>,
    keys_by_view: BTreeMap<String, Vec<String>>,
    password: Option<String>,
    token: Option<String>,
}

impl Subscribe {
    /// Reads tables, sources, views or materialized views at common timestamps. Each name is
    /// `object`, `schema.object` or `database.schema.object`.
    pub fn views(names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self::new(
            names
                .into_iter()
                .map(|name| ObjectRef::Named(name.into()))
                .collect(),
        )
    }

    /// Reads one SELECT, as a view named `query`.
    pub fn query(sql: &str) -> Self {
        Self::new(vec![ObjectRef::query(sql)])
    }

    fn new(objects: Vec<ObjectRef>) -> Self {
        let views = objects.iter().map(|object| ViewConfig {
            object: object.label().into(),
            name: Some(object.label().into()),
            key: Vec::new(),
        });
        let config = SessionConfig {
            guarantee: Guarantee::Transactional,
            allow_short_retention: true,
            on_key_violation: OnKeyViolation::Stall,
            memory_bytes: 32 << 20,
            ..SessionConfig::new(
                SINK_ID.into(),
                String::new(),
                views.collect(),
                Envelope::Diff,
            )
        };
        Self {
            request: Request {
                objects,
                config,
                spill_dir: std::env::temp_dir(),
                retries_forever: false,
            },
            key: Vec::new(),
            keys_by_view: BTreeMap::new(),
            password: None,
            token: None,
        }
    }

    /// Continues after the batch with this [token](Batch::token). A view that cannot be resumed is
    /// replaced by a new snapshot, and so is every view with `None`.
    pub fn resume(mut self, token: Option<&str>) -> Self {
        self.token = token.map(Into::into);
        self
    }

    /// Asks for upserts by these columns, which every view must have. A diff of 1 then sets the key's
    /// row, and -1 deletes it and has NULL in the other columns. A duplicate ends the subscription with
    /// `key-violation`.
    pub fn key(mut self, columns: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.key = columns.into_iter().map(Into::into).collect();
        self
    }

    /// Overrides [`key`](Self::key) for one view. If any view has a key, all need one.
    pub fn key_of(
        mut self,
        view: impl Into<String>,
        columns: impl IntoIterator<Item = impl Into<String>>,
    ) -> Self {
        let key = columns.into_iter().map(Into::into).collect();
        self.keys_by_view.insert(view.into(), key);
        self
    }

    /// Waits out any outage, even one before the first connection. By default, the stream ends if its
    /// first connection fails, or ten retries in a row. Errors that a retry cannot fix still end it.
    pub fn retry_forever(mut self) -> Self {
        self.request.retries_forever = true;
        self
    }

    /// Shortens the backoff for tests.
    pub fn retry_policy(mut self, policy: RetryPolicy) -> Self {
        self.request.config.retry = policy;
        self
    }

    /// Overrides the password in the URL.
    pub fn password(mut self, password: impl Into<String>) -> Self {
        self.password = Some(password.into());
        self
    }

    /// Sets the cluster that runs the subscription. The default is that of the role.
    pub fn cluster(mut self, name: impl Into<String>) -> Self {
        self.request.config.cluster = Some(name.into());
        self
    }

    /// Ends the stream at this frontier, in milliseconds since the epoch.
    pub fn up_to(mut self, frontier: u64) -> Self {
        self.request.config.up_to = Some(frontier);
        self
    }

    /// Sets how often an empty batch reports progress while nothing changes. The default is 10 s.
    pub fn idle_interval(mut self, interval: Duration) -> Self {
        self.request.config.idle_commit_interval = interval;
        self
    }

    /// Sets how much is buffered for a slow consumer before reading pauses. The defaults are 32 MiB of
    /// memory, and 4 GiB in the system's temporary directory.
    pub fn buffer(mut self, memory_bytes: usize, disk_bytes: u64, dir: impl Into<PathBuf>) -> Self {
        self.request.config.memory_bytes = memory_bytes;
        self.request.config.spill_bytes = disk_bytes;
        self.request.spill_dir = dir.into();
        self
    }

    /// Starts to read in the background from a URL such as `postgres://user@host:6875/materialize`.
    ///
    /// # Errors
    /// `arguments` for an invalid URL, list of views or set of keys, or outside of a Tokio runtime, and
    /// `bad-token`. The stream reports everything else, including a failure to connect.
    pub fn start(mut self, url: &str) -> Result<Subscription, Error> {
        let names = Names {
            url: "the URL".into(),
            password: "Subscribe::password".into(),
        };
        let options = ConnectOptions::parse(names, url, self.password.take());
        let options = options.map_err(|error| Error::new(Kind::Arguments, error))?;
        self.start_with(Materialize::new(options, None))
    }

    /// Starts with a source that is already configured.
    pub fn start_with(mut self, source: Materialize) -> Result<Subscription, Error> {
        self.assign_keys()?;
        let names: Vec<_> = self.request.objects.iter().map(ObjectRef::label).collect();
        if names.is_empty() || (1..names.len()).any(|at| names[..at].contains(&names[at])) {
            return Err(Error::new(
                Kind::Arguments,
                "name at least one view, and each only once",
            ));
        }
        let checkpoint = self
            .token
            .as_ref()
            .map(|token| token::decode(token, &names))
            .transpose()?;
        let runtime = tokio::runtime::Handle::try_current();
        let runtime = runtime.map_err(|error| Error::new(Kind::Arguments, error))?;
        let (consumer, batches) = mpsc::channel(QUEUED_PARTS);
        let mut task = JoinSet::new();
        let session = session::run(self.request, source, checkpoint, consumer);
        task.spawn_on(session, &runtime);
        Ok(Subscription { batches, task })
    }

    fn assign_keys(&mut self) -> Result<(), Error> {
        let config = &mut self.request.config;
        for view in &mut config.views {
            let own = self.keys_by_view.remove(&view.object);
            view.key = own.unwrap_or_else(|| self.key.clone());
        }
        if let Some(name) = self.keys_by_view.keys().next() {
            let message = format!("a key is given for {name:?}, which is not in this subscription");
            return Err(Error::new(Kind::Arguments, message));
        }
        if config.views.iter().all(|view| view.key.is_empty()) {
            return Ok(());
        }
        if let Some(view) = config.views.iter().find(|view| view.key.is_empty()) {
            let message = format!("{:?} has no key", view.object);
            return Err(
                Error::new(Kind::Arguments, message).advise("give one to all views or none")
            );
        }
        config.envelope = Envelope::Upsert;
        Ok(())
    }
}

/// Omits the password and the text of a query.
impl fmt::Debug for Subscribe {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Subscribe")
            .field("views", &self.request.config.views)
            .field("key", &self.key)
            .field("keys_by_view", &self.keys_by_view)
            .finish_non_exhaustive()
    }
}

/// A [`Stream`] of batches, which ends after an error or at [`Subscribe::up_to`]. It retries temporary
/// errors itself. Waiting for a batch is cancel safe, and dropping the stream closes its connections.
#[derive(Debug)]
#[must_use]
pub struct Subscription {
    batches: mpsc::Receiver<Batch>,
    task: JoinSet<Result<(), Error>>,
}

impl Stream for Subscription {
    type Item = Result<Batch, Error>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(batch) = ready!(self.batches.poll_recv(context)) {
            return Poll::Ready(Some(Ok(batch)));
        }
        Poll::Ready(match ready!(self.task.poll_join_next(context)) {
            None | Some(Ok(Ok(()))) => None,
            Some(Ok(Err(error))) => Some(Err(error)),
            Some(Err(error)) => Some(Err(Error::new(Kind::Internal, error))),
        })
    }
}
