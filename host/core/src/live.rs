//! A live subscription, which only prints changes. It can read any query, and has no target and no
//! checkpoint, so it is never resumed.
//!
//! ```text
//!   row ──> held ──closed──> batch ──> lines, each a whole JSON object
//!             └─ too much for memory: to disk; too much for the disk: the end
//! ```
//!
//! Changes are printed only once their timestamp is closed. Slow output applies no backpressure to
//! the subscription, so that the server never has to buffer rows.

use std::sync::Arc;
use std::time::Duration;

use crate::chunk::Chunk;
use crate::cut;
use crate::decode::{Decoder, Fields};
use crate::fetch::{Fetch, Fetched};
use crate::json;
use crate::release::{Accepted, Held, Segment, SegmentId, Start, StreamError};
use crate::scan::Scan;
use crate::slice::Relation;
use crate::types::{Column, ColumnType, Envelope, Frontier, Timestamp, View};

#[cfg(test)]
mod tests;

/// The version of the output format, incremented when the meaning of a line changes.
const FORMAT: u32 = 1;

/// The source and the resource limits of a live subscription.
#[derive(Clone, Debug)]
pub struct LiveConfig {
    /// The relation to subscribe to, as SQL. See [`crate::statements::by_id`] and
    /// [`crate::statements::by_query`].
    pub of: String,
    /// The object's columns from the catalog. `None` for a query, whose column types are unknown,
    /// so that all values are treated as text.
    pub columns: Option<Vec<Column>>,
    /// The columns that identify a row (upsert envelope); empty for the diff envelope.
    pub key: Vec<String>,
    /// Whether the subscription begins with a snapshot.
    pub with_snapshot: bool,
    /// The timestamp at which the subscription begins. Defaults to the current time.
    pub as_of: Option<Timestamp>,
    /// The exclusive timestamp at which the subscription ends.
    pub up_to: Option<Frontier>,
    /// How often a new frontier is shown while there are no changes.
    pub idle_interval: Duration,
    /// The maximum bytes of changes to buffer in memory.
    pub memory_bytes: usize,
    /// The maximum bytes of changes to spill to disk.
    pub spill_bytes: u64,
}

/// Why a live subscription failed. The error never contains row values.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum LiveError {
    /// The stream violated the SUBSCRIBE protocol.
    #[error("the change stream is invalid: {0}")]
    Stream(#[from] StreamError),
    /// The output is read more slowly than changes arrive, or one timestamp is too large.
    #[error(
        "more than {limit} bytes of changes are waiting to be printed; read standard output \
         faster, narrow the query, or raise --spill"
    )]
    TooSlow {
        /// The limit on disk, in bytes.
        limit: u64,
    },
    /// A configured key column is not in the result.
    #[error("the result has no column {column:?}; it has {columns}")]
    NoKeyColumn {
        /// The configured key column.
        column: String,
        /// The result's column names, separated by commas.
        columns: String,
    },
}

/// The next action that the caller must perform on the connection.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Next {
    /// Run a FETCH statement.
    Fetch {
        /// The SQL text.
        sql: String,
        /// How long to wait for a row before treating the connection as dead.
        silence: Duration,
    },
    /// The stream has ended, and all timestamps that were read are closed.
    End,
}

/// A batch of changes at closed timestamps, ready to be printed.
#[derive(Clone, Debug)]
pub struct LiveBatch {
    /// The upper frontier of the previous batch; `None` for the first batch.
    pub lower: Option<Frontier>,
    /// The exclusive upper frontier. This batch completes all changes before it.
    pub upper: Frontier,
    /// Whether this batch is the initial snapshot.
    pub is_snapshot: bool,
    /// The changes, in time order.
    pub segments: Vec<Segment>,
    /// The key violations: keys that several rows shared at one timestamp. Each is stored as a row
    /// with values only in its key columns.
    pub key_violations: Vec<Arc<Chunk>>,
}

/// The state machine of a live subscription. The caller does all I/O.
#[derive(Debug)]
pub struct Live {
    config: LiveConfig,
    stream: Option<Stream>,
    lower: Option<Frontier>,
    fetch: Fetch,
    has_ended: bool,
    last_shown: Duration,
    /// The in-memory size of the batch that is currently being printed, in bytes.
    printing_bytes: usize,
    spilled: u64,
}

/// The decoding and buffering state, created when the first row reveals the result's columns.
#[derive(Debug)]
struct Stream {
    names: Vec<String>,
    view: Arc<View>,
    decoder: Decoder,
    held: Held,
    key_violations: Vec<(Timestamp, Arc<Chunk>)>,
}

impl Live {
    /// Creates a subscription that has not read any rows yet.
    pub fn new(mut config: LiveConfig) -> Self {
        let columns = config.columns.as_deref().unwrap_or_default();
        for name in &mut config.key {
            if let Some(position) = crate::catalog::column_position(columns.iter(), name) {
                name.clone_from(&columns[position].name);
            }
        }
        let mut seen = std::collections::BTreeSet::new();
        config.key.retain(|name| seen.insert(name.clone()));
        Self {
            config,
            stream: None,
            lower: None,
            fetch: Fetch::LIVE,
            has_ended: false,
            last_shown: Duration::ZERO,
            printing_bytes: 0,
            spilled: 0,
        }
    }

    /// Returns the maximum bytes of changes to buffer in memory.
    pub fn memory_bytes(&self) -> usize {
        self.config.memory_bytes
    }

    /// Returns the statements that open the subscription's cursor.
    pub fn statements(&self) -> [String; 2] {
        self.scan().statements()
    }

    /// Returns the subscription as one piece.
    pub fn scan(&self) -> Scan {
        let config = self.config.clone();
        let relation = Relation::live(config.of, config.key, config.with_snapshot);
        let start = config.as_of.map_or(Start::Snapshot, Start::SnapshotAt);
        Scan::new(relation, start, config.up_to)
    }

    /// Returns the next action. `fetched` is the row count and duration of the last FETCH, or
    /// `None` right after the cursor was opened.
    ///
    /// # Errors
    /// Returns an error if the stream ended before any timestamp was closed.
    pub fn next(&mut self, fetched: Option<(u64, Duration)>) -> Result<Next, LiveError> {
        let (rows, took) = fetched.unwrap_or((1, Duration::ZERO));
        if self.fetch.complete(rows > 0, took) == Fetched::Ended {
            return self.finish().map(|()| Next::End);
        }
        let (sql, silence) = self.fetch.statement();
        Ok(Next::Fetch { sql, silence })
    }

    /// Closes all timestamps at the end of the stream. Fails as [`Self::next`] does.
    pub fn finish(&mut self) -> Result<(), LiveError> {
        if let Some(stream) = &mut self.stream {
            stream.held.finish()?;
        }
        self.has_ended = true;
        Ok(())
    }

    /// Decodes and buffers one row. `names` are the column names of the result.
    ///
    /// # Errors
    /// Returns a [`LiveError`] if the row is invalid or a key column is missing.
    pub fn handle_row(
        &mut self,
        names: &[String],
        row: &(impl Fields + ?Sized),
    ) -> Result<(), LiveError> {
        let stream = match &mut self.stream {
            Some(stream) if stream.names == names => stream,
            Some(stream) => {
                stream.decoder = Decoder::new(&stream.view, envelope(&self.config), names)
                    .map_err(StreamError::from)?;
                stream.names = names.to_vec();
                stream
            }
            None => self.stream.insert(Stream::new(&self.config, names)?),
        };
        let accepted = stream.held.accept(&stream.decoder, row);
        if let Accepted::KeyViolation(chunk) = accepted.map_err(|e| e.at(&stream.decoder, row))? {
            stream.key_violations.push((chunk.timestamps[0], chunk));
        }
        Ok(())
    }

    /// Evicts chunks until the buffer is within its memory limit, and returns them for the caller
    /// to write to disk.
    ///
    /// # Errors
    /// Returns [`LiveError::TooSlow`] if the spilled changes exceed the disk limit.
    pub fn spill(&mut self) -> Result<Vec<(SegmentId, Arc<Chunk>)>, LiveError> {
        let mut spilled = Vec::new();
        let Some(stream) = &mut self.stream else {
            return Ok(spilled);
        };
        while stream.held.memory_bytes() + self.printing_bytes > self.config.memory_bytes {
            let Some((id, chunk, bytes)) = stream.held.spill_newest() else {
                break;
            };
            self.spilled += bytes as u64;
            spilled.push((id, chunk));
        }
        if self.spilled > self.config.spill_bytes {
            let limit = self.config.spill_bytes;
            return Err(LiveError::TooSlow { limit });
        }
        Ok(spilled)
    }

    /// Returns the next batch of closed changes, if any. While there are no changes, returns an
    /// empty batch with the new frontier once per `idle_interval`. Call this only after the
    /// previous batch was passed to [`Self::shown`].
    pub fn take(&mut self, now: Duration) -> Option<LiveBatch> {
        let stream = self.stream.as_mut()?;
        let closed = stream.held.closed()?;
        let is_due = self.lower.is_none()
            || self.has_ended
            || stream.held.has_rows_below(closed)
            || now.saturating_sub(self.last_shown) >= self.config.idle_interval;
        if !is_due {
            return None;
        }
        let mut taken = cut::take(
            std::slice::from_mut(&mut stream.held),
            self.lower,
            usize::MAX,
        )?;
        let mut is_snapshot = taken.snapshot_at.is_some();
        if is_snapshot && !self.config.with_snapshot {
            // No snapshot was requested, so the batch just taken is empty and only marks the start
            // time. Take the changes after that time instead.
            is_snapshot = false;
            let lower = self.lower.or(Some(taken.upper));
            let more = cut::take(std::slice::from_mut(&mut stream.held), lower, usize::MAX);
            taken = more.unwrap_or(taken);
        }
        let upper = taken.upper;
        let closed = stream
            .key_violations
            .extract_if(.., |(time, _)| *time < upper);
        let key_violations = closed.map(|(_, chunk)| chunk).collect();
        let in_memory = taken.segments.iter().filter(|s| s.chunk.is_some());
        self.printing_bytes = in_memory.map(|s| s.bytes).sum();
        self.last_shown = now;
        Some(LiveBatch {
            lower: self.lower.replace(upper),
            upper,
            is_snapshot,
            segments: taken.segments,
            key_violations,
        })
    }

    /// Returns the time at which to call [`Self::take`] if no row arrives earlier, so that the new
    /// frontier is printed. Returns `None` if the frontier has not advanced.
    pub fn idle_until(&self) -> Option<Duration> {
        let closed = self.stream.as_ref()?.held.closed()?;
        let has_moved = self.lower.is_none_or(|lower| closed > lower);
        has_moved.then(|| self.last_shown.saturating_add(self.config.idle_interval))
    }

    /// Records that `batch` has been printed. Returns the spilled segments that can be deleted from
    /// disk.
    pub fn shown(&mut self, batch: &LiveBatch) -> Vec<SegmentId> {
        self.printing_bytes = 0;
        let on_disk = batch.segments.iter().filter(|s| s.chunk.is_none());
        let ids = on_disk.map(|segment| {
            self.spilled = self.spilled.saturating_sub(segment.bytes as u64);
            segment.id
        });
        ids.collect()
    }

    /// Returns the view that describes the result's columns, or `None` before the first row.
    pub fn view(&self) -> Option<Arc<View>> {
        self.stream.as_ref().map(|stream| stream.view.clone())
    }
}

fn envelope(config: &LiveConfig) -> Envelope {
    match config.key.is_empty() {
        true => Envelope::Diff,
        false => Envelope::Upsert,
    }
}

impl Stream {
    fn new(config: &LiveConfig, names: &[String]) -> Result<Self, LiveError> {
        let of_subscribe = ["mz_timestamp", "mz_progressed", "mz_diff", "mz_state"];
        let by_name = || {
            // SUBSCRIBE's three metadata columns come first. Later columns with the same names
            // belong to the query, and are kept.
            let own = names.iter().enumerate();
            let own = own.filter(|(i, name)| *i > 2 || !of_subscribe.contains(&name.as_str()));
            own.map(|(_, name)| Column {
                name: name.clone(),
                ty: ColumnType::Text,
                nullable: true,
            })
            .collect()
        };
        let columns: Vec<Column> = config.columns.clone().unwrap_or_else(by_name);
        let position = |column: &String| {
            let found = columns.iter().position(|c| c.name == *column);
            found.ok_or_else(|| LiveError::NoKeyColumn {
                column: column.clone(),
                columns: mz_sink_message::names::quoted(columns.iter().map(|c| &c.name)),
            })
        };
        let key = config.key.iter().map(position).collect::<Result<_, _>>()?;
        let view = View {
            name: String::new(),
            columns,
            key,
            joined: 0,
            keeps_history: false,
        };
        let start = match (config.as_of, config.with_snapshot) {
            (Some(as_of), true) => Start::SnapshotAt(as_of),
            // Without the snapshot, changes come strictly after AS OF.
            (Some(as_of), false) => Start::Resume(as_of.saturating_add(1)),
            (None, _) => Start::Snapshot,
        };
        let decoder = Decoder::new(&view, envelope(config), names).map_err(StreamError::from)?;
        let empty = Chunk::new(0, view.columns.iter().map(|c| &c.ty));
        let mut held = Held::new(empty, start);
        if let Some(end) = config.up_to {
            held.set_end(end);
        }
        Ok(Self {
            names: names.to_vec(),
            view: Arc::new(view),
            decoder,
            held,
            key_violations: Vec::new(),
        })
    }
}

/// Encodes a batch as one JSON line, or one part of a batch that is too large for a single line.
///
/// The line is an object with these fields: `format`; `lower` and `upper`, which bound the
/// timestamps (`lower` is null in the first batch); `snapshot`; `last`, which is false if more
/// lines of this batch follow; `key_violations`, if there are any; and `rows`, in the form
/// described in [`json`]. Numbers beyond 2^53 are strings.
pub fn line(batch: &LiveBatch, view: &View, rows: Option<(&Chunk, u64)>, is_last: bool) -> Vec<u8> {
    let exact = |n: u64| match n > 1 << 53 {
        true => format!("\"{n}\""),
        false => n.to_string(),
    };
    let mut out = format!(
        "{{\"format\":{FORMAT},\"lower\":{},\"upper\":{},\"snapshot\":{},\"last\":{is_last}",
        batch.lower.map_or_else(|| "null".into(), exact),
        exact(batch.upper),
        batch.is_snapshot,
    )
    .into_bytes();
    if is_last && !batch.key_violations.is_empty() {
        out.extend_from_slice(b",\"key_violations\":[");
        for (i, chunk) in batch.key_violations.iter().enumerate() {
            if i > 0 {
                out.push(b',');
            }
            let mut row = Vec::new();
            json::write_rows(chunk, view, 0, 0..1, &mut row);
            out.extend_from_slice(&row[1..row.len() - 1]);
        }
        out.push(b']');
    }
    out.extend_from_slice(b",\"rows\":");
    match rows {
        Some((chunk, first)) => json::write_rows(chunk, view, first, 0..chunk.rows(), &mut out),
        None => out.extend_from_slice(b"[]"),
    }
    out.extend_from_slice(b"}\n");
    out
}
