//! Writes dead letters for duplicated keys, and clears them when the keys become unique. Also writes
//! those of withheld rows, which the driver clears once it has delivered their rows.
//!
//! The updates are durable before the commit that passes their timestamp, so a restart repeats any
//! update that is missing.

use std::sync::Arc;

use super::Reader;
use crate::chunk::Chunk;
use crate::cut::Taken;
use crate::dead_letter::{DISPLACED, KEY_VIOLATION, OWN_KEY_DUPLICATED, WITHHELD};
use crate::decode::DecodeError;
use crate::duplicates::{Key, ResolvedViolations};
use crate::ledger::{Layout, RowCodec};
use crate::release::{CHUNK_BYTES, Segment};
use crate::session::command::{Command, DeadLetter, Notice};
use crate::session::key_watch::WatchMode;
use crate::session::writer::Reload;
use crate::session::{Context, OnKeyViolation, SessionConfig, SessionError};
use crate::types::{Envelope, Op, Timestamp, View};

impl Reader {
    /// Returns how the view's duplicated keys are handled, or `None` if its key is not watched.
    pub(super) fn watch_mode(&self, view: usize) -> Option<WatchMode> {
        let spec = &self.spec;
        let config = &self.config;
        let is_watched = spec.relies_on_key(config, &config.views[view])
            && spec.watches_key(&self.objects[view], &self.views[view].own_key_names());
        // A sink that stops at a duplicated key does so before it gets the delete.
        let stops = config.on_key_violation == OnKeyViolation::Stall;
        is_watched.then(|| match config.envelope {
            Envelope::Diff => WatchMode::FirstRow,
            Envelope::Upsert if stops || !spec.watches_and_keeps_keys() => WatchMode::Delete,
            Envelope::Upsert if spec.stores_rows() => WatchMode::Replace,
            Envelope::Upsert => WatchMode::Withhold,
        })
    }

    /// Records a delete that stands for a duplicated key, or a put that is withheld. Such rows are
    /// buffered, so that many dead letters share one write.
    pub(super) fn report_violation(
        &mut self,
        row: &Chunk,
        cx: &mut Context,
    ) -> Result<(), SessionError> {
        check_violation(row, 0, &self.views[row.view as usize], &self.config)?;
        self.backlog.withheld_at = row.timestamps.first().copied();
        let view = row.view as usize;
        let violations = match row.op(0) {
            Op::Put => &mut self.streams[view].withheld,
            Op::Delete => &mut self.streams[view].violations,
        };
        let violations = violations.get_or_insert_with(|| row.empty_like());
        violations.push_from(row, 0);
        if violations.byte_len() >= CHUNK_BYTES {
            self.write_letters(view, cx);
        }
        Ok(())
    }

    /// Records the put of a row that has made way for another row of its key.
    pub(super) fn report_displaced(&mut self, row: &Chunk, cx: &mut Context) {
        let view = row.view as usize;
        let displaced = &mut self.streams[view].displaced;
        let displaced = displaced.get_or_insert_with(|| row.empty_like());
        displaced.push_from(row, 0);
        if displaced.byte_len() >= CHUNK_BYTES {
            self.write_letters(view, cx);
        }
    }

    /// Records a delete that stands for a duplicate of a routed view's own key. The key watch limits their number.
    pub(super) fn report_own_key(&mut self, row: &Chunk) -> Result<(), SessionError> {
        check_violation(row, 0, &self.views[row.view as usize], &self.config)?;
        self.backlog.withheld_at = row.timestamps.first().copied();
        let own_keys = &mut self.streams[row.view as usize].own_keys;
        own_keys
            .get_or_insert_with(|| row.empty_like())
            .push_from(row, 0);
        Ok(())
    }

    fn write_letters(&mut self, view: usize, cx: &mut Context) {
        if let Some(rows) = self.streams[view].own_keys.take() {
            cx.push(dead_letters(rows, &self.views, OWN_KEY_DUPLICATED.into()));
        }
        if let Some(rows) = self.streams[view].displaced.take() {
            cx.push(dead_letters(rows, &self.views, DISPLACED.into()));
        }
        if let Some(rows) = self.streams[view].violations.take() {
            cx.push(key_violations(rows, &self.views, self.watch_mode(view)));
        }
        if let Some(rows) = self.streams[view].withheld.take() {
            cx.push(dead_letters(rows, &self.views, WITHHELD.into()));
        }
    }

    /// Dates a dead letter no earlier than the view's snapshot. For a scheduled view, the snapshot's
    /// timestamp lies in the future.
    pub(super) fn letter_time(&self, view: usize, time: Timestamp) -> Timestamp {
        time.max(self.backlog.held[view].snapshot_at().unwrap_or(0))
    }

    /// Returns the delete that stands for a duplicated key which the stream does not report.
    pub(super) fn delete_of(
        &self,
        index: usize,
        time: Timestamp,
        key: &Key,
    ) -> Result<Chunk, SessionError> {
        let time = self.letter_time(index, time);
        let view = &self.views[index];
        let codec = RowCodec::new(view, &Layout::identifying(view), 0);
        let mut chunk = Chunk::new(index as u32, view.columns.iter().map(|c| &c.ty));
        let key = codec.key_of_values(view, key).unwrap_or_default();
        if codec.push_row(&key, (time, 0, -1), &mut chunk).is_err() {
            let column = view.key_names().join(", ");
            let ty = "key".into();
            return Err(SessionError::Stream {
                object: self.config.views[index].object.clone(),
                error: DecodeError::BadValue { column, ty }.into(),
            });
        }
        Ok(chunk)
    }

    /// Writes the buffered dead letters, and clears the dead letters of keys that have become
    /// unique.
    pub(super) fn update_letters(&mut self, view: usize, cx: &mut Context) {
        self.write_letters(view, cx);
        let Some(watch) = &mut self.streams[view].watch else {
            return;
        };
        if let keys @ 1.. = watch.take_unlisted() {
            let object = self.objects[view].object.name();
            cx.tell(Notice::UnlistedDuplicates { object, keys });
        }
        let keys = watch.take_resolved();
        if !keys.is_empty() && self.spec.watches_and_keeps_keys() {
            let resolved =
                ResolvedViolations::of_keys(&self.config.sink_id, &self.views[view], keys);
            cx.push(Command::ClearViolations(resolved));
        }
    }

    /// For each snapshot in `taken`, moves the view's duplicated keys into `reload` for the ledger,
    /// and clears the view's older key-violation dead letters. This includes views without a key
    /// watch, because they may have replaced a watched view.
    pub(super) fn take_duplicates(&mut self, taken: &Taken, reload: &mut Reload, cx: &mut Context) {
        for index in &taken.snapshot_of {
            let keys = self.streams[*index as usize].duplicates.take();
            // A ledger rebuild writes no rows to the target, so it resolves no violation.
            if let Some(time) = taken.snapshot_at
                && self.spec.watches_and_keeps_keys()
                && !reload.is_rebuild
            {
                let view = &self.views[*index as usize];
                let mut resolved =
                    ResolvedViolations::before_snapshot(&self.config.sink_id, view, time);
                if let Some(keys) = &keys {
                    resolved.keep_displacements(view, keys);
                }
                cx.push(Command::ClearViolations(resolved));
            }
            reload.duplicates.extend(keys.map(|keys| (*index, keys)));
        }
    }
}

/// Returns a key-violation error for `row` if the policy is to stop on duplicated keys.
pub(in crate::session) fn check_violation(
    chunk: &Chunk,
    row: usize,
    view: &View,
    config: &SessionConfig,
) -> Result<(), SessionError> {
    if config.on_key_violation == OnKeyViolation::Stall {
        return Err(SessionError::KeyViolation {
            object: config.views[chunk.view as usize].object.clone(),
            view: view.name.clone(),
            time: chunk.timestamps[row],
        });
    }
    Ok(())
}

/// Builds the command that writes dead letters for rows with duplicated keys.
pub(in crate::session) fn key_violations(
    rows: Chunk,
    views: &Arc<[View]>,
    mode: Option<WatchMode>,
) -> Command {
    let effect = match mode {
        Some(WatchMode::Replace) => "at most one of them is written",
        Some(WatchMode::FirstRow) => "only one of them is sent",
        _ => "none of them is written",
    };
    let message = format!("several rows have this key, so {effect}: source.key must be unique");
    dead_letters(rows, views, message)
}

fn dead_letters(rows: Chunk, views: &Arc<[View]>, message: String) -> Command {
    Command::DeadLetter(Box::new(DeadLetter {
        views: views.clone(),
        segments: vec![Segment::alone(Arc::new(rows))],
        category: KEY_VIOLATION.into(),
        message,
    }))
}
