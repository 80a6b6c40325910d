//! Rebuilds a missing ledger by reading the views at a time when they equal the target's contents.
//!
//! ```text
//!   hold the present ──> ordinary commits pass it ──> read all views just below the frontier
//! ```
//!
//! A replaced worker may have sent changes that this worker's ledger never recorded. None of those
//! changes is later than the held time, so the target equals the views once the committed frontier
//! has passed that time.

use std::time::Duration;

use super::{Plan, Reader};
use crate::ledger::{LedgerBug, has_ledger_bug};
use crate::release::resume_as_of;
use crate::session::command::Notice;
use crate::session::{Context, Now};
use crate::types::{Frontier, Timestamp};

/// The delay after the first failed rebuild. The delay doubles with each attempt, because every
/// attempt reads all views in full.
const BACKOFF: Duration = Duration::from_secs(5);
const MAX_DOUBLINGS: u32 = 10;

#[derive(Debug, Default)]
pub(super) struct Rebuild {
    /// The timestamp that the side connection holds for the rebuild.
    pub(super) held: Option<Timestamp>,
    /// Whether the snapshots that are being read are for the ledger.
    pub(super) is_reading: bool,
    attempts: u32,
    not_before: Now,
}

impl Reader {
    /// Advances the ledger rebuild by one step. The caller must ensure that no write is in flight.
    pub(in crate::session) fn rebuild_ledger(&mut self, committed: Frontier, cx: &mut Context) {
        if !self.is_following() || self.closed().is_none() || committed >= self.config.end() {
            return;
        }
        let held = if self.side.is_holding() {
            self.rebuild.held
        } else {
            None
        };
        match held {
            Some(held) if held < committed || has_ledger_bug(LedgerBug::RebuiltTooEarly) => {
                self.rebuild.attempts = (self.rebuild.attempts + 1).min(MAX_DOUBLINGS);
                let wait = BACKOFF * (1 << (self.rebuild.attempts - 1));
                self.rebuild.not_before = cx.now.saturating_add(wait);
                self.rebuild.held = None;
                self.rebuild.is_reading = true;
                cx.tell(Notice::RebuildingLedger);
                for stream in &mut self.streams {
                    stream.disconnect(cx);
                }
                // Read just below the committed frontier, except for scheduled views. Their
                // committed frontier is the next refresh, which lies in the future, so they are
                // read at the timestamp that the side connection holds.
                let read_at = if self.is_scheduled() {
                    held
                } else {
                    resume_as_of(committed)
                };
                let plan = Plan {
                    from: Some(committed),
                    snapshots: (0..self.streams.len()).collect(),
                    read_at: Some(read_at),
                    ..Plan::default()
                };
                self.size_or_start(plan, cx);
            }
            None if self.side.is_idle() && self.rebuild.not_before <= cx.now => {
                self.rebuild.not_before = cx.now.saturating_add(BACKOFF);
                self.side.hold(&self.objects, cx);
            }
            _ => {}
        }
    }

    /// Takes a snapshot of all views instead of a rebuild, so that the new ledger has only the keys
    /// whose puts the target accepts. The caller must ensure that no write is in flight.
    pub(in crate::session) fn snapshot_for_ledger(&mut self, cx: &mut Context) {
        // A snapshot reads the present, which may be beyond `up_to`.
        if !self.is_following() || self.config.up_to.is_some() {
            return;
        }
        cx.tell(Notice::PuttingRowsAgain);
        for view in 0..self.streams.len() {
            self.expired.add_snapshot(view);
        }
        self.reconnect(cx);
    }

    /// Returns whether a commit up to `closed` would let the ledger rebuild begin.
    pub(in crate::session) fn unblocks_rebuild(&self, closed: Frontier) -> bool {
        self.side.is_holding() && self.rebuild.held.is_some_and(|held| held < closed)
    }

    /// Returns whether a rebuild is running or about to begin, as opposed to backing off after a
    /// failure.
    pub(in crate::session) fn may_rebuild(&self) -> bool {
        self.rebuild.is_reading || self.closed().is_none() || !self.side.is_idle()
    }

    pub(in crate::session) fn is_rebuilding(&self) -> bool {
        self.rebuild.is_reading
    }
}
