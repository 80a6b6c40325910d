//! Waits while another worker or a command writes to the target.

use std::collections::VecDeque;
use std::time::Duration;

use super::{State, Then, Writer};
use crate::checkpoint::Checkpoint;
use crate::session::Now;
use crate::session::command::{Command, Notice};

/// A command that has written nothing for so long was interrupted.
const COMMAND_PATIENCE: Duration = Duration::from_secs(60);

/// How often the checkpoint of a command is read.
const COMMAND_LOOK: Duration = Duration::from_secs(1);

impl Writer {
    /// Whether this worker waits for another one or for a command.
    pub(in crate::session) fn is_watching(&self) -> bool {
        self.watched.is_some()
    }

    /// Whether the sink is being opened by a worker that stops if it finds no checkpoint.
    pub(in crate::session) fn polls_checkpoint(&self) -> bool {
        self.is_opening_to_claim() && (self.follows_command || self.is_watching())
    }

    /// Whether this worker waits, at least for a while, if it finds a command's checkpoint now.
    pub(in crate::session) fn waits_for_command(&self, now: Now) -> bool {
        let waited = |(_, since): &(String, Now)| now.saturating_sub(*since);
        self.watched.as_ref().map(waited) < Some(COMMAND_PATIENCE / 2)
    }

    /// Whether this worker has tried to claim the sink.
    pub(in crate::session) fn has_epoch(&self) -> bool {
        self.epoch > 0
    }

    /// Whether this worker has to wait, because the checkpoint that was found may be that of a
    /// worker that goes on, or of a command. It is read again later: once it has stayed the same for
    /// long enough, the other one counts as gone. If it is not, it is fenced like any other, so that
    /// a wrong guess costs time and no data.
    pub(in crate::session) fn stands_by(
        &mut self,
        now: Now,
        found: &Checkpoint,
        out: &mut VecDeque<Command>,
    ) -> bool {
        let (patience, look) = match self.config.patience() {
            _ if found.is_held() => (COMMAND_PATIENCE, COMMAND_LOOK),
            Some(patience) if !found.is_released() && !self.has_abandoned => (patience, patience),
            _ => return false,
        };
        let Some(text) = &self.expected else {
            return false;
        };
        match &self.watched {
            Some((watched, since)) if watched == text => {
                if now.saturating_sub(*since) >= patience {
                    return false;
                }
            }
            watched => {
                if watched.is_none() {
                    out.push_back(Command::Tell(Notice::StandingBy {
                        epoch: found.epoch,
                        patience,
                    }));
                }
                self.watched = Some((text.clone(), now));
            }
        }
        self.state = State::Waiting {
            until: now.saturating_add(look),
            then: Then::Claim,
        };
        true
    }
}
