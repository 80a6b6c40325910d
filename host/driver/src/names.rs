//! Detects swapped objects and added table columns by subscribing to the catalog. All sinks of a
//! role share one subscription.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use mz_sink_core::catalog::Names;
use mz_sink_core::decode::Fields;
use mz_sink_core::retry::RetryPolicy;
use mz_sink_core::server_error::ServerError;
use mz_sink_core::session::{Event, WatchedNames};
use mz_sink_core::statements;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::look_up::log_in;
use crate::progress::Progress;
use crate::source::{BlockEnd, RowBlock, Source};

/// How long the catalog subscription may be silent before its connection counts as dead. A working
/// subscription reports progress every second.
const SILENCE: Duration = Duration::from_secs(30);

/// How long to collect newly watched names before subscribing, because each change to the set needs
/// a new subscription.
const BATCH_WINDOW: Duration = Duration::from_millis(200);

/// The longest delay between reconnects. It is short, so that a swapped object is detected soon
/// after Materialize is back.
const MAX_BACKOFF: Duration = Duration::from_secs(3);

/// How long a failure must last before it is reported, so that a quick reconnect logs no warning.
const GRACE: Duration = Duration::from_secs(5);

/// A handle to the task that watches the catalog for swapped objects. Dropping the last handle
/// closes the connection.
#[derive(Clone)]
pub struct NameWatch {
    requests: mpsc::UnboundedSender<Watcher>,
    _task: Arc<JoinSet<()>>,
}

struct Watcher {
    watched: WatchedNames,
    events: mpsc::UnboundedSender<Event>,
    progress: Arc<Progress>,
    /// The names that were last sent to this worker.
    reported: Option<Names>,
}

impl NameWatch {
    /// Starts the task on the current runtime. It connects only while a worker has names to watch.
    pub fn spawn(source: impl Source) -> Self {
        let (requests, inbox) = mpsc::unbounded_channel();
        Self {
            requests,
            _task: Arc::new(JoinSet::from_iter([run(source, inbox)])),
        }
    }

    /// Sets the names to watch for the worker that receives `events`. Returns `None` if the task has
    /// panicked.
    pub(crate) fn watch(
        &self,
        watched: WatchedNames,
        events: mpsc::UnboundedSender<Event>,
        progress: Arc<Progress>,
    ) -> Option<()> {
        let watcher = Watcher {
            watched,
            events,
            progress,
            reported: None,
        };
        self.requests.send(watcher).ok()
    }
}

struct Watchers {
    inbox: mpsc::UnboundedReceiver<Watcher>,
    all: Vec<Watcher>,
    /// When the subscription started failing, and the number of failures since.
    failing: Option<(Instant, u32)>,
}

async fn run(mut source: impl Source, inbox: mpsc::UnboundedReceiver<Watcher>) {
    let mut watchers = Watchers {
        inbox,
        all: Vec::new(),
        failing: None,
    };
    loop {
        watchers.update();
        if watchers.all.is_empty() {
            watchers.failing = None;
            let Some(first) = watchers.inbox.recv().await else {
                return;
            };
            watchers.all.push(first);
        }
        let backoff = |(_, failures)| RetryPolicy::default().backoff(failures, 0.2);
        let wait = watchers.failing.map(backoff);
        sleep(wait.map_or(BATCH_WINDOW, |wait| wait.min(MAX_BACKOFF))).await;
        let ended = watchers.follow(&mut source).await;
        source.disconnect().await;
        if let Err(error) = ended {
            watchers.failed(&error);
        }
    }
}

impl Watchers {
    fn update(&mut self) {
        while let Ok(new) = self.inbox.try_recv() {
            self.all.retain(|old| !old.events.same_channel(&new.events));
            self.all.push(new);
        }
        self.all.retain(|watcher| !watcher.events.is_closed());
    }

    fn tables(&self) -> impl Iterator<Item = &String> {
        self.all
            .iter()
            .flat_map(|watcher| watcher.watched.tables.keys())
    }

    /// Subscribes to the watched names and reports their changes. Returns when no worker is left,
    /// or when a worker needs a name or table that the subscription does not cover.
    async fn follow<S: Source>(&mut self, source: &mut S) -> Result<(), ServerError> {
        self.update();
        let all = self.all.iter().flat_map(|watcher| &watcher.watched.names);
        let watched: BTreeSet<_> = all.cloned().collect();
        if watched.is_empty() {
            return Ok(());
        }
        let tables: BTreeSet<_> = self.tables().cloned().collect();
        // No cluster is needed: Materialize always runs this subscription on its catalog cluster.
        log_in(source, None).await?;
        for statement in statements::subscribe_names(&watched, tables.iter().map(String::as_str)) {
            source.run(&statement).await?;
        }
        let mut catalog = Catalog::default();
        let mut block = S::Block::default();
        loop {
            source.fetch(&statements::fetch_or_end()).await?;
            let mut rows = 0;
            loop {
                let end = source.next_block(&mut block, SILENCE).await?;
                for row in block.rows() {
                    rows += 1;
                    catalog.apply(&row).ok_or_else(malformed)?;
                }
                if end == BlockEnd::Complete {
                    break;
                }
            }
            if rows == 0 {
                return Err(malformed());
            }
            self.update();
            let mut needed = self.all.iter().flat_map(|watcher| &watcher.watched.names);
            if self.all.is_empty()
                || needed.any(|name| !watched.contains(name))
                || self.tables().any(|id| !tables.contains(id))
            {
                return Ok(());
            }
            if let Some(names) = &catalog.closed {
                self.report(
                    names,
                    &catalog.columns,
                    std::mem::take(&mut catalog.has_changed),
                );
            }
        }
    }

    fn report(&mut self, names: &Names, columns: &BTreeMap<String, usize>, has_changed: bool) {
        let has_recovered = self.failing.take().is_some();
        for watcher in &mut self.all {
            if has_recovered || watcher.reported.is_none() {
                watcher.progress.set_names_unchecked(None);
            }
            if !has_changed && watcher.reported.is_some() {
                continue;
            }
            let tables = &watcher.watched.tables;
            let is_altered = |id: &str| tables.contains_key(id) && columns.get(id) > tables.get(id);
            let own = names
                .iter()
                .filter(|(id, name)| watcher.watched.names.contains(name) && !is_altered(id));
            let own: Names = own.map(|(id, name)| (id.clone(), name.clone())).collect();
            if watcher.reported.replace(own.clone()).as_ref() != Some(&own) {
                // A send error only means that the worker has ended.
                let _ = watcher.events.send(Event::Names(Arc::new(own)));
            }
        }
    }

    fn failed(&mut self, error: &ServerError) {
        let (since, failures) = self.failing.get_or_insert((Instant::now(), 0));
        *failures = failures.saturating_add(1);
        if since.elapsed() < GRACE {
            return;
        }
        let message = error
            .to_message("the names of the views cannot be watched, so a swap may go unnoticed: ");
        let mut is_new = false;
        for watcher in &self.all {
            is_new |= watcher
                .progress
                .set_names_unchecked(Some((*since, &message)));
        }
        if is_new {
            tracing::warn!(code = "names-unchecked", "{message}");
        }
    }
}

fn malformed() -> ServerError {
    ServerError {
        kind: mz_sink_core::server_error::ErrorKind::Connection,
        code: None,
        message: "the subscription to the catalog ended or sent an unexpected row".into(),
        detail: None,
        remedy: Vec::new(),
    }
}

/// The state of the watched catalog entries, built from the subscription's rows.
#[derive(Default)]
struct Catalog {
    /// The time of the snapshot, from the first progress row.
    as_of: Option<u64>,
    /// Changes whose timestamp is not complete yet, as `(time, is_insert, id, name)`.
    open: BTreeSet<(u64, bool, String, [String; 3])>,
    /// The object names by id, as of the last complete timestamp. `None` until the snapshot is
    /// complete.
    closed: Option<Names>,
    /// The number of columns of each watched table.
    columns: BTreeMap<String, usize>,
    has_changed: bool,
}

impl Catalog {
    /// Applies one row of the subscription. Returns `None` if the row is malformed.
    fn apply(&mut self, row: &impl Fields) -> Option<()> {
        let text = |at| Some(std::str::from_utf8(row.get(at)?).ok()?.to_owned());
        let time: u64 = text(0)?.parse().ok()?;
        if row.get(1)? != b"t" {
            let is_insert = !row.get(2)?.starts_with(b"-");
            let name = [text(4)?, text(5)?, text(6)?];
            self.open.insert((time, is_insert, text(3)?, name));
        } else if time > *self.as_of.get_or_insert(time) {
            self.has_changed |= self.closed.is_none();
            let names = self.closed.get_or_insert_default();
            // The retractions of a timestamp sort before its insertions.
            for (_, is_insert, id, name) in self.open.extract_if(.., |change| change.0 < time) {
                if name[1].is_empty() {
                    let count = self.columns.entry(id).or_default();
                    *count = count.checked_add_signed(if is_insert { 1 } else { -1 })?;
                } else if is_insert {
                    names.insert(id, name);
                } else {
                    names.remove(&id);
                }
                self.has_changed = true;
            }
        }
        Some(())
    }
}
