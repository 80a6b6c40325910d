//! Reads the catalog for many sinks of one role, in batches and over one connection.

use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::catalog::{self, LookUpResult, ObjectName};
use mz_sink_core::server_error::ServerError;
use mz_sink_core::session::{CatalogRequest, CatalogResponse, Event};
use mz_sink_core::statements;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::Instant;

use crate::look_up::{log_in, run_batch, show_cluster};
use crate::source::Source;
use crate::timers::shortened;

/// The interval between catalog polls. Jitter is subtracted from it, so that tenants do not poll in
/// sync.
const POLL_INTERVAL: Duration = Duration::from_secs(60);
const MAX_JITTER_MS: u64 = 6000;

/// How long a lookup waits for others to join its batch.
const BATCH_WINDOW: Duration = Duration::from_millis(50);

/// The most requests in one batch of lookups, which bounds the size of a statement.
const MAX_BATCH: usize = 256;

/// A handle to the task that reads the catalog for many sinks. Dropping the last handle closes the
/// connection.
#[derive(Clone)]
pub struct SharedCatalog {
    requests: mpsc::UnboundedSender<(CatalogRequest, ReplyTo)>,
    _task: Arc<JoinSet<()>>,
}

struct ReplyTo {
    id: u64,
    events: mpsc::UnboundedSender<Event>,
}

impl ReplyTo {
    fn send(self, response: CatalogResponse) {
        // A send error only means that the worker has ended.
        let _ = self.events.send(Event::Catalog {
            id: self.id,
            response,
        });
    }
}

impl SharedCatalog {
    /// Starts the task on the current runtime. The jitter comes from `seed`.
    pub fn spawn(source: impl Source, cluster: Option<String>, seed: u64) -> Self {
        let (requests, inbox) = mpsc::unbounded_channel();
        let interval = shortened(POLL_INTERVAL - Duration::from_millis(seed % MAX_JITTER_MS));
        let reader = CatalogReader {
            source,
            cluster,
            polls: Vec::new(),
        };
        Self {
            requests,
            _task: Arc::new(JoinSet::from_iter([reader.run(inbox, interval)])),
        }
    }

    /// Queues a request, whose response arrives on `events`. Returns `None` if the task has
    /// panicked.
    pub(crate) fn send(
        &self,
        id: u64,
        request: CatalogRequest,
        events: mpsc::UnboundedSender<Event>,
    ) -> Option<()> {
        self.requests.send((request, ReplyTo { id, events })).ok()
    }
}

struct CatalogReader<S> {
    source: S,
    cluster: Option<String>,
    /// The requests that wait for the next poll: a session's catalog ids, and where to send the
    /// response.
    polls: Vec<(Vec<String>, ReplyTo)>,
}

impl<S: Source> CatalogReader<S> {
    async fn run(
        mut self,
        mut inbox: mpsc::UnboundedReceiver<(CatalogRequest, ReplyTo)>,
        interval: Duration,
    ) {
        let mut poll_at = Instant::now() + interval;
        loop {
            tokio::select! {
                biased;
                () = tokio::time::sleep_until(poll_at) => {
                    self.poll().await;
                    poll_at = Instant::now() + interval;
                }
                Some(first) = inbox.recv() => {
                    tokio::time::sleep(BATCH_WINDOW).await;
                    let others = std::iter::from_fn(|| inbox.try_recv().ok());
                    self.handle([first].into_iter().chain(others).take(MAX_BATCH).collect()).await;
                }
            }
        }
    }

    async fn handle(&mut self, requests: Vec<(CatalogRequest, ReplyTo)>) {
        let mut names = Vec::new();
        let mut waiting = Vec::new();
        for (request, reply) in requests {
            self.polls
                .retain(|(_, earlier)| !earlier.events.same_channel(&reply.events));
            match request {
                CatalogRequest::Poll(ids) => self.polls.push((ids, reply)),
                CatalogRequest::LookUp(own) => {
                    waiting.push((own.len(), reply));
                    names.extend(own);
                }
            }
        }
        if waiting.is_empty() {
            return;
        }
        let mut results = self.look_up(names).await.map(Vec::into_iter);
        for (count, reply) in waiting {
            reply.send(CatalogResponse::LookedUp(match &mut results {
                Ok(results) => Ok(results.take(count).collect()),
                Err(error) => Err(error.clone()),
            }));
        }
    }

    /// Reconnects, and looks up `names`. Sessions request lookups after a failure, and the same
    /// failure may have broken the shared connection.
    async fn look_up(&mut self, names: Vec<ObjectName>) -> Result<Vec<LookUpResult>, ServerError> {
        self.source.disconnect().await;
        log_in(&mut self.source, self.cluster.as_deref()).await?;
        let cluster = show_cluster(&mut self.source).await?;
        run_batch(&mut self.source, names, &cluster).await
    }

    /// Polls frontiers and names for all waiting sessions. If that fails, their requests stay
    /// queued for the next poll.
    async fn poll(&mut self) {
        self.polls.retain(|(_, reply)| !reply.events.is_closed());
        if self.polls.is_empty() {
            return self.source.disconnect().await;
        }
        let succeeded = self.try_poll().await.is_some()
            || (log_in(&mut self.source, self.cluster.as_deref())
                .await
                .is_ok()
                && self.try_poll().await.is_some());
        if !succeeded {
            tracing::debug!("cannot poll the catalog");
            self.source.disconnect().await;
        }
    }

    async fn try_poll(&mut self) -> Option<()> {
        let ids = || {
            self.polls
                .iter()
                .flat_map(|(ids, _)| ids)
                .map(String::as_str)
        };
        let frontiers = statements::frontiers(ids());
        let names = statements::names(ids());
        let frontiers = self.source.run(&frontiers).await.ok()?;
        let frontiers = Arc::new(catalog::frontiers(&frontiers).ok()?);
        let names = self.source.run(&names).await.ok()?;
        let names = Arc::new(catalog::names(&names).ok()?);
        for (_, reply) in self.polls.drain(..) {
            reply.send(CatalogResponse::Polled(frontiers.clone(), names.clone()));
        }
        Some(())
    }
}
