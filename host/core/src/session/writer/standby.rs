//! Waits while another worker or an operator command writes to the target.

use std::time::Duration;

use super::{NextCall, Writer};
use crate::checkpoint::{Checkpoint, StoredPause};
use crate::session::command::Notice;
use crate::session::{Context, Now};

/// How long an operator's CLI command may leave the checkpoint unchanged before the command is
/// assumed to have been interrupted.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(60);

/// How often the checkpoint is read while an operator command holds the sink.
const COMMAND_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How often the checkpoint is read while it has a pause.
const PAUSE_POLL_INTERVAL: Duration = Duration::from_secs(5);

/// How many takeover timeouts a standby waits for a [hidden load](Writer::is_load_hidden).
const HIDDEN_LOAD_TIMEOUTS: u32 = 30;

impl Writer {
    /// Returns whether this worker is standing by for another worker or an operator command.
    pub(in crate::session) fn is_watching(&self) -> bool {
        self.watched.is_some()
    }

    /// Returns whether the sink is being opened to poll a checkpoint that must exist. The worker
    /// stops if the checkpoint is missing.
    pub(in crate::session) fn polls_checkpoint(&self) -> bool {
        self.is_opening_to_claim() && (self.follows_command || self.is_watching())
    }

    /// Returns whether this worker would keep waiting if it found the sink claimed by an operator's
    /// CLI command. As a safety margin, the result is true only during the first half of
    /// [`COMMAND_TIMEOUT`].
    pub(in crate::session) fn waits_for_command(&self, now: Now) -> bool {
        let waited = |(_, since): &(String, Now)| now.saturating_sub(*since);
        self.watched.as_ref().map(waited) < Some(COMMAND_TIMEOUT / 2)
    }

    /// Restarts the wait for the other writer, as a change of its checkpoint would.
    pub(in crate::session) fn extend_standby(&mut self, now: Now) {
        self.sees_renewals = true;
        if let Some((_, since)) = &mut self.watched {
            *since = now;
        }
    }

    /// Returns whether `found` announces a load whose progress this standby cannot see, and which a
    /// takeover would stop. Two workers would keep interrupting each other's attempts at such a load.
    fn is_load_hidden(&self, found: &Checkpoint) -> bool {
        // An added view is missing from the checkpoint until its snapshot commits.
        let is_loading = found.frontier.is_none()
            || found.views.len() < self.identities.len()
            || found.views.iter().any(|view| view.needs_snapshot)
            || !found.annotations().resync.is_empty();
        is_loading && !self.sees_renewals && self.spec.watches_own_checkpoint()
    }

    /// Schedules another read of a checkpoint that has a `pause`, which a command has written.
    pub(in crate::session) fn wait_for_resume(&mut self, pause: StoredPause, cx: &mut Context) {
        cx.tell(Notice::Paused(pause));
        self.watched = None;
        self.follows_command = true;
        self.wait(cx.now, PAUSE_POLL_INTERVAL, NextCall::Open(None));
    }

    /// Returns whether this worker has tried to claim the sink.
    pub(in crate::session) fn has_epoch(&self) -> bool {
        self.epoch > 0
    }

    /// Returns whether this worker must wait because the checkpoint `found` may belong to a live
    /// worker or an operator's CLI command. If so, schedules another read of the checkpoint. The
    /// checkpoint's owner is assumed dead once the checkpoint has stayed unchanged for the takeover
    /// timeout. If the owner is in fact alive, this worker's claim fences it, so a wrong guess
    /// costs time but no data.
    pub(in crate::session) fn stands_by(&mut self, found: &Checkpoint, cx: &mut Context) -> bool {
        let (patience, poll_interval) = match self.config.takeover_timeout() {
            _ if found.is_held() => (COMMAND_TIMEOUT, COMMAND_POLL_INTERVAL),
            _ if found.is_released() || self.has_abandoned => return false,
            Some(timeout) if self.is_load_hidden(found) => {
                (timeout.saturating_mul(HIDDEN_LOAD_TIMEOUTS), timeout)
            }
            Some(timeout) => (timeout, timeout),
            None => return false,
        };
        let Some(text) = &self.expected else {
            return false;
        };
        match &self.watched {
            Some((watched, since)) if watched == text => {
                if cx.now.saturating_sub(*since) >= patience {
                    return false;
                }
            }
            watched => {
                if watched.is_none() {
                    cx.tell(Notice::StandingBy {
                        epoch: found.epoch,
                        patience,
                    });
                }
                self.watched = Some((text.clone(), cx.now));
            }
        }
        self.wait(cx.now, poll_interval, NextCall::Open(None));
        true
    }
}
