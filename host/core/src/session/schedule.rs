//! Decides when the sink is called: commits, heartbeats and maintenance.

use std::time::Duration;

use super::{Now, Outcome, Session};
use crate::hold;
use crate::retry::Entropy;

/// The minimum time between heartbeats. Commits need no such floor, because the source's progress
/// limits their rate.
const MIN_HEARTBEAT: Duration = Duration::from_secs(1);

/// How often Materialize advances frontiers, for all subscriptions at the same moment.
const SOURCE_TICK: Duration = Duration::from_secs(1);

/// The schedule for idle commits, which only advance the frontier. It has one slot per `period`, at
/// a random `phase`.
#[derive(Debug)]
pub(super) struct IdleSlots {
    period: Duration,
    phase: Duration,
    /// When the read frontier first advanced past the last batch's upper frontier, or `None` if it
    /// has not advanced yet.
    advanced_at: Option<Now>,
}

impl IdleSlots {
    /// Returns when to start an idle commit that is due at `due`. This is the later of two slots:
    /// the last slot at or before `due`, and the first slot after the read frontier advanced.
    fn slot(&self, due: Now, now: Now) -> Now {
        let after = due
            .saturating_sub(self.period)
            .max(self.advanced_at.unwrap_or(now));
        let into_period =
            (after.as_nanos() + self.phase.as_nanos()).checked_rem(self.period.as_nanos());
        after.saturating_add(self.period - Duration::from_nanos(into_period.unwrap_or(0) as u64))
    }
}

impl Session {
    /// Shifts each commit without rows by up to a second, so that the sinks of one process do not
    /// all commit at the moment when Materialize advances its frontiers. `seed` must differ between
    /// the sinks.
    pub fn spread_idle_commits(&mut self, seed: u64) {
        let period = self.config.idle_interval().min(SOURCE_TICK);
        self.idle_slots = Some(IdleSlots {
            period,
            phase: period.mul_f64(Entropy::new(seed).unit()),
            advanced_at: None,
        });
    }

    fn next_idle_commit(&self) -> Now {
        let after = |interval| self.writer.last_commit().saturating_add(interval);
        let due = after(self.config.idle_interval());
        let slot = self
            .idle_slots
            .as_ref()
            .map_or(due, |slots| slots.slot(due, self.cx.now));
        slot.max(after(self.config.commit_interval))
    }

    fn note_advance(&mut self) {
        if let Some(slots) = &mut self.idle_slots {
            let is_ahead = self.reader.closed() > self.reader.backlog.lower;
            slots.advanced_at = is_ahead.then(|| slots.advanced_at.unwrap_or(self.cx.now));
        }
    }

    /// Returns when the next commit may start, or `None` if there is nothing to commit.
    pub(super) fn next_commit(&self) -> Option<Now> {
        if !self.writer.is_ready() {
            return self.next_extension().map(|(at, _)| at);
        }
        if self.writer.has_unrecorded_gap() {
            return Some(self.writer.last_commit());
        }
        let heartbeat = self.config.idle_interval().max(MIN_HEARTBEAT);
        let heartbeat = self.writer.last_commit().saturating_add(heartbeat);
        if self.reader.is_awaiting_replacement() {
            return Some(heartbeat);
        }
        let closed = self.reader.closed()?;
        // A snapshot replaces rows even if it does not advance the frontier.
        let has_snapshot = self.reader.backlog.has_snapshot();
        if !has_snapshot
            && self
                .reader
                .backlog
                .lower
                .is_some_and(|lower| closed <= lower)
        {
            // A scheduled view's frontier does not advance between refreshes, so heartbeats replace
            // the idle commits.
            return self.reader.awaits_refresh().then_some(heartbeat);
        }
        // Ignore the commit interval for a snapshot, for the final batch, and when the buffers are
        // full.
        let is_last = self.reader.is_ended() || self.reader.goal.is_some_and(|goal| goal <= closed);
        let at_once = has_snapshot || is_last || self.reader.is_full();
        // Commit promptly if that moves the committed frontier into the history that the hold
        // protects. Until then, a reconnect would need a snapshot.
        let reaches_hold =
            self.held_from
                .zip(self.reader.backlog.lower)
                .is_some_and(|(time, lower)| {
                    !hold::protects(time, lower) && hold::protects(time, closed)
                });
        let interval = if at_once {
            Duration::ZERO
        } else if self.reader.backlog.has_closed_rows()
            || self.reader.backlog.has_withheld_below(closed)
            || reaches_hold
            || self.reader.unblocks_rebuild(closed)
            || self.reader.is_scheduled()
        {
            self.config.commit_interval
        } else {
            return Some(self.next_idle_commit());
        };
        let due = self.writer.last_commit().saturating_add(interval);
        Some(due.max(self.writer.gap_end()))
    }

    /// Returns when newly arrived rows may be added to a batch that the sink has deferred, and the
    /// maximum number of bytes to add.
    fn next_extension(&self) -> Option<(Now, usize)> {
        let extension = self.writer.next_extension(self.reader.backlog.lower?)?;
        let is_ordinary = !self.must_reopen
            && !self.reader.backlog.has_snapshot()
            && !self.reader.is_loading()
            && !self.reader.is_rebuilding()
            && self.reader.expired.is_empty();
        (is_ordinary && self.reader.backlog.has_closed_rows()).then_some(extension)
    }

    /// Returns whether the session must wait for the sink before it stops. A shutdown also
    /// completes a deferred write if the deadline allows, so that the next start repeats nothing.
    /// After a failure, such as a lost dead letter, a deferred write must not commit.
    pub(super) fn awaits_sink(&self) -> bool {
        let is_shutdown = matches!(self.ending, Some(Outcome::ShutDown));
        let continues_in_time = self.writer.is_deferred() && self.writer.timeout() < self.ends_by;
        self.writer.is_in_flight() || (is_shutdown && continues_in_time)
    }

    /// Starts maintenance if it is due. Maintenance takes priority over the next write, because a
    /// sink under steady load is never idle.
    pub(super) fn maintain_if_due(&mut self) {
        let due = self.writer.next_maintenance();
        if self.ending.is_none() && due.is_some_and(|at| at <= self.cx.now) {
            self.writer.maintain(&mut self.cx);
        }
    }

    pub(super) fn write_if_due(&mut self) {
        self.note_advance();
        if self.next_commit().is_none_or(|at| at > self.cx.now) {
            return;
        }
        self.writer.begin_write(self.cx.now);
        let extension = self.next_extension();
        let config = &self.config;
        let cx = &mut self.cx;
        let has_effects = (self.reader.backlog.has_closed_rows()
            || self.reader.backlog.has_snapshot())
            && !self.reader.is_rebuilding();
        let written = if let Some((_, max_bytes)) = extension {
            match self.reader.take(max_bytes, cx) {
                Some((taken, ..)) => self.writer.extend(taken, cx),
                None => return,
            }
        } else if has_effects && self.writer.has_foreign_tag() {
            // The checkpoint refers to a ledger that will not record this batch, so remove that
            // reference before writing any rows.
            self.writer.discard_ledger();
            self.writer.heartbeat(cx)
        } else if let Some((taken, lower, reload)) = self.reader.take(config.max_commit_bytes, cx) {
            self.writer.write(taken, lower, reload, cx)
        } else if self.reader.awaits_refresh()
            || self.reader.is_awaiting_replacement()
            || self.writer.has_unrecorded_gap()
        {
            self.writer.heartbeat(cx)
        } else {
            return;
        };
        self.note_advance();
        if let Err(error) = written {
            self.writer.stop();
            self.fail(error);
            self.pump();
        }
    }
}
