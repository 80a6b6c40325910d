//! Writes the dead letters of duplicated keys, and clears them.
//!
//! Both are durable before the commit that passes their time, so a restart repeats whichever is missing.

use std::collections::VecDeque;
use std::sync::Arc;

use super::Reader;
use crate::chunk::Chunk;
use crate::cut::Taken;
use crate::dead_letter::KEY_VIOLATION;
use crate::decode::DecodeError;
use crate::duplicates::{Key, ResolvedViolations};
use crate::ledger::{Layout, RowCodec};
use crate::release::Segment;
use crate::session::command::{Command, DeadLetter};
use crate::session::key_watch::{KeyWatch, WatchMode};
use crate::session::writer::Reload;
use crate::session::{OnKeyViolation, SessionConfig, SessionError};
use crate::types::{Envelope, Timestamp, View};

impl Reader {
    /// `None` if the view's key is not watched.
    pub(super) fn watch_mode(&self, view: usize) -> Option<WatchMode> {
        let (spec, config) = (&self.spec, &self.config);
        let is_watched = spec.relies_on_key(config, &config.views[view])
            && spec.watches_key(&self.objects[view], &self.views[view].key_names());
        is_watched.then(|| match config.envelope {
            Envelope::Diff => WatchMode::FirstRow,
            Envelope::Upsert if spec.keeps_duplicated_keys() => WatchMode::Withhold,
            Envelope::Upsert => WatchMode::Delete,
        })
    }

    pub(super) fn report_violation(
        &mut self,
        chunk: Arc<Chunk>,
        out: &mut VecDeque<Command>,
    ) -> Result<(), SessionError> {
        self.backlog.withheld_at = chunk.timestamps.first().copied();
        out.push_back(key_violation(chunk, &self.views, &self.config)?);
        Ok(())
    }

    /// Reports a violation under the diff envelope, which has no row for one.
    pub(super) fn report_key(
        &mut self,
        index: usize,
        time: Timestamp,
        key: &Key,
        out: &mut VecDeque<Command>,
    ) -> Result<(), SessionError> {
        // The snapshot of a scheduled view is dated forward.
        let time = time.max(self.backlog.held[index].snapshot_at().unwrap_or(0));
        let view = &self.views[index];
        let codec = RowCodec::new(view, &Layout::identifying(view), 0);
        let mut chunk = Chunk::new(index as u32, view.columns.iter().map(|c| &c.ty));
        let key = codec.key_of_values(view, key).unwrap_or_default();
        if codec.push_row(&key, (time, 0, -1), &mut chunk).is_err() {
            let (column, ty) = (view.key_names().join(", "), "key".into());
            return Err(SessionError::Stream {
                object: self.config.views[index].object.clone(),
                error: DecodeError::BadValue { column, ty }.into(),
            });
        }
        self.report_violation(Arc::new(chunk), out)
    }

    /// Clears the dead letters of the keys that have become unique.
    pub(super) fn clear_resolved(&mut self, view: usize, out: &mut VecDeque<Command>) {
        let watch = self.streams[view].watch.as_mut();
        let keys = watch.map(KeyWatch::take_resolved).unwrap_or_default();
        if !keys.is_empty() && self.spec.keeps_duplicated_keys() {
            let resolved =
                ResolvedViolations::of_keys(&self.config.sink_id, &self.views[view], keys);
            out.push_back(Command::ClearViolations(resolved));
        }
    }

    /// Passes the duplicates of a batch's snapshots to the ledger, and clears all earlier ones. A view
    /// that is not watched may have replaced one that was.
    pub(super) fn take_duplicates(
        &mut self,
        taken: &Taken,
        reload: &mut Reload,
        out: &mut VecDeque<Command>,
    ) {
        for index in &taken.snapshot_of {
            let keys = self.streams[*index as usize].duplicates.take();
            reload.duplicates.extend(keys.map(|keys| (*index, keys)));
            // A rebuild restores no row.
            if let Some(time) = taken.snapshot_at
                && self.spec.keeps_duplicated_keys()
                && !reload.is_rebuild
            {
                let view = &self.views[*index as usize];
                let resolved =
                    ResolvedViolations::before_snapshot(&self.config.sink_id, view, time);
                out.push_back(Command::ClearViolations(resolved));
            }
        }
    }
}

/// The dead letter for a duplicated key, or the error if the policy is to stall.
pub(in crate::session) fn key_violation(
    chunk: Arc<Chunk>,
    views: &Arc<[View]>,
    config: &SessionConfig,
) -> Result<Command, SessionError> {
    if config.on_key_violation == OnKeyViolation::Stall {
        return Err(SessionError::KeyViolation {
            object: config.views[chunk.view as usize].object.clone(),
            time: chunk.timestamps[0],
        });
    }
    let effect = match config.envelope {
        Envelope::Upsert => "none of them is written",
        Envelope::Diff => "only one of them is sent",
    };
    Ok(Command::DeadLetter(Box::new(DeadLetter {
        views: views.clone(),
        segments: vec![Segment::alone(chunk)],
        category: KEY_VIOLATION.into(),
        message: format!("several rows have this key, so {effect}: source.key must be unique"),
    })))
}
