//! Wraps a sink to record its calls in the trace.

use std::fmt::Write as _;
use std::sync::Arc;

use mz_sink_core::batch::{BatchInfo, BatchRows, PullError, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::chunk::Chunk;
use mz_sink_core::types::{Frontier, View};
use mz_sink_driver::{Page, ReadBack, Retire, Sink};
use mz_sink_sandbox::Hazard;

use crate::record::Strike;
use crate::tap::Tap;

/// The error code of a call that finds no instance, because an earlier call has crashed.
const NOT_OPEN: &str = "not-open";

/// A sink in a worker.
pub(crate) struct Watched<S> {
    pub(crate) sink: S,
    pub(crate) tap: Arc<Tap>,
    pub(crate) sink_id: String,
    /// The names of the views, from `open`.
    pub(crate) views: Vec<String>,
}

/// The most rows of a page that is read back. Scenarios have views with more.
const PAGE: u32 = 100;

impl<S> Watched<S> {
    fn ended<T>(&self, call: &str, result: &Result<T, SinkError>, what: &str) {
        let ended = match result {
            Ok(_) => what.to_owned(),
            Err(error) => told(error, &self.sink_id),
        };
        self.tap.note(&format!("{call} returns {ended}"));
        if let Err(SinkError::Trapped(failure) | SinkError::Limit(failure)) = result
            && failure.code != NOT_OPEN
        {
            self.tap.strike(Strike::Trap(failure.clone()));
        }
    }

    /// Abbreviates a checkpoint to its epoch, nonce and frontier.
    fn shown(&self, stored: Option<&str>) -> String {
        shown(stored, &self.sink_id)
    }
}

/// A checkpoint, short enough for a line.
pub(crate) fn shown(stored: Option<&str>, sink_id: &str) -> String {
    let Some(text) = stored else {
        return "no checkpoint".into();
    };
    match Checkpoint::parse(text, sink_id) {
        Ok(found) => {
            let nonce = found.nonce.id().rsplit('-').next().unwrap_or_default();
            let frontier = found.frontier.map_or("the start".into(), |f| f.to_string());
            format!("checkpoint {}.{nonce} at {frontier}", found.epoch)
        }
        Err(_) => format!("a string of {} bytes that is not a checkpoint", text.len()),
    }
}

/// Formats a sink's error for the trace.
pub(crate) fn told(error: &SinkError, sink_id: &str) -> String {
    let (kind, failure) = match error {
        SinkError::Conflict(found) => {
            return format!("conflict: it found {}", shown(found.as_deref(), sink_id));
        }
        SinkError::Store(text) => return text.to_string(),
        SinkError::Retryable(failure) => ("retryable", failure),
        SinkError::Permanent(failure) => ("permanent", failure),
        SinkError::Unknown(failure) => ("unknown", failure),
        SinkError::Trapped(failure) => ("a crash", failure),
        SinkError::Limit(failure) => ("a host limit", failure),
        other => return format!("{other:?}"),
    };
    format!("{kind}: {} ({})", failure.message, failure.code)
}

/// Summarizes a batch for the trace.
fn batch(info: &BatchInfo, views: &[String]) -> String {
    let mut text = match info.rows {
        0 => "no rows".to_owned(),
        1 => "1 row".to_owned(),
        rows => format!("{rows} rows"),
    };
    let snapshots = info.snapshot_of.iter();
    let snapshots = snapshots.filter_map(|view| views.get(*view as usize));
    let snapshots: Vec<_> = snapshots.map(String::as_str).collect();
    if !snapshots.is_empty() {
        // Writing to a string cannot fail.
        let _ = write!(text, ", snapshot of {}", snapshots.join(" and "));
    }
    text
}

impl<S: Sink> Sink for Watched<S> {
    async fn open(&mut self, views: &[View]) -> Result<Option<String>, SinkError> {
        self.views = views.iter().map(|view| view.name.clone()).collect();
        let _call = self.tap.record.activity.begin_call();
        let opened = self.sink.open(views).await;
        let stored = opened.as_ref().ok().and_then(Option::as_deref);
        self.tap.record.gets(stored);
        self.ended("open", &opened, &self.shown(stored));
        opened
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        let _call = self.tap.record.activity.begin_call();
        let read = self.sink.checkpoint().await;
        let stored = read.as_ref().ok().and_then(Option::as_deref);
        self.tap.record.gets(stored);
        self.ended("checkpoint", &read, &self.shown(stored));
        read
    }

    async fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        self.tap.note(&format!(
            "write ({}) replacing {}",
            batch(rows.info(), &self.views),
            self.shown(expected.as_deref())
        ));
        self.tap.record.log().checkpoints.insert(next.clone());
        let next_shown = self.shown(Some(&next));
        let given = next.clone();
        let has_rows = rows.info().rows > 0;
        let rows = Box::new(Pulled {
            rows,
            tap: self.tap.clone(),
        });
        let _call = self.tap.record.activity.begin_call();
        let written = self.sink.write(rows, expected, next).await;
        match &written {
            Ok(()) => {
                self.tap.record.log().take_failure_details();
                if has_rows {
                    self.tap.record.activity.record_step(given);
                }
            }
            Err(SinkError::Conflict(None)) => {}
            Err(SinkError::Conflict(Some(found))) => {
                self.tap.record.log().returned.insert(found.clone());
            }
            Err(error) => {
                self.tap.record.log().failed.insert(given);
                // An SDK's guard has failed the write, where the host would only have warned.
                if let SinkError::Retryable(failure) | SinkError::Permanent(failure) = error {
                    let mut hazards = [Hazard::RequestOpen, Hazard::RequestFailed].into_iter();
                    if let Some(hazard) = hazards.find(|hazard| hazard.code() == failure.code) {
                        self.tap.record.warns(hazard, &failure.message.to_string());
                    }
                }
            }
        }
        self.ended("write", &written, &format!("success with {next_shown}"));
        written
    }

    async fn maintain(&mut self, committed: Frontier) -> Result<(), SinkError> {
        let _call = self.tap.record.activity.begin_call();
        let maintained = self.sink.maintain(committed).await;
        self.ended("maintenance", &maintained, "success");
        maintained
    }

    fn hooks(&self) -> mz_sink_driver::Hooks {
        self.sink.hooks()
    }

    async fn close(&mut self) {
        let _call = self.tap.record.activity.begin_call();
        self.sink.close().await;
    }
}

impl<S: ReadBack> ReadBack for Watched<S> {
    async fn rows(
        &mut self,
        view: u32,
        after: Option<Vec<u8>>,
        max: u32,
    ) -> Result<Option<Page>, SinkError> {
        let most = max.min(PAGE);
        let _call = self.tap.record.activity.begin_call();
        let page = self.sink.rows(view, after, most).await?;
        let rows = page.as_ref().map(|page| &page.rows);
        self.tap.record.activity.record_step((view, rows));
        if let Some(page) = page.as_ref().filter(|page| page.next.is_none()) {
            let rows = mz_sink_compare::count(&page.rows).unwrap_or(0);
            self.tap.record.reads_last_page(rows, most);
        }
        Ok(page)
    }
}

impl<S: Retire> Retire for Watched<S> {
    async fn belongings(&mut self) -> Result<Option<Vec<String>>, SinkError> {
        let _call = self.tap.record.activity.begin_call();
        self.sink.belongings().await
    }

    async fn retire(&mut self, expected: &str, keep_data: bool) -> Result<bool, SinkError> {
        let _call = self.tap.record.activity.begin_call();
        self.sink.retire(expected, keep_data).await
    }
}

/// Rows whose rejections are in the trace.
struct Pulled {
    rows: Box<dyn BatchRows>,
    tap: Arc<Tap>,
}

impl BatchRows for Pulled {
    fn info(&self) -> &BatchInfo {
        self.rows.info()
    }

    fn resync_of(&self) -> &[u32] {
        self.rows.resync_of()
    }

    fn origin_checkpoint(&self, view: u32) -> Option<&str> {
        self.rows.origin_checkpoint(view)
    }

    fn next(&mut self, max_bytes: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        self.rows.next(max_bytes)
    }

    fn acknowledge(&mut self, rows: std::ops::Range<u64>) {
        self.tap.record.activity.record_step(&rows);
        self.rows.acknowledge(rows);
    }

    fn rewind(&mut self) {
        self.rows.rewind();
    }

    fn piece(&self) -> Option<mz_sink_core::batch::Piece> {
        self.rows.piece()
    }

    fn reject(&mut self, row: u64, category: &str, message: &str) -> Result<u64, PullError> {
        self.tap
            .note(&format!("rejects row {row}: {message} ({category})"));
        self.rows.reject(row, category, message)
    }
}
