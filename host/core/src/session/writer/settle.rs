//! Determines the outcome of a write in flight from the checkpoint text that the target holds.

use super::{InFlight, NextCall, Outcome, Purpose, State, Writer};
use crate::batch::{Failure, SinkError};
use crate::checkpoint::{Checkpoint, ViewIdentity};
use crate::planted::{self, Planted};
use crate::session::command::Notice;
use crate::session::{Context, SessionError};
use crate::types::Frontier;

/// How the checkpoint in the target relates to this worker's write in flight.
#[derive(Debug, PartialEq)]
enum Comparison {
    /// The checkpoint is unchanged, so the write was not applied.
    Expected,
    /// This worker wrote the checkpoint, and its frontier is at or past the write's frontier.
    Committed(String),
    /// This worker wrote the checkpoint in an earlier attempt, which was applied late.
    Earlier {
        text: String,
        frontier: Option<Frontier>,
    },
    /// An operator's CLI command wrote the checkpoint. Such a command releases the sink when it
    /// finishes.
    Command { epoch: u64 },
    /// The checkpoint is missing, invalid, outdated or from another worker.
    Stop(SessionError),
}

impl Writer {
    /// Commits, retries or abandons the write in flight, depending on the `stored` checkpoint text.
    pub(super) fn settle(
        &mut self,
        stored: Option<&str>,
        mut in_flight: Box<InFlight>,
        cx: &mut Context,
    ) -> Outcome {
        match self.compare(stored, &in_flight) {
            Comparison::Committed(text) => self.commit(text, in_flight, cx),
            Comparison::Expected => {
                let error = match in_flight.unknown.clone() {
                    Some(failure) => SinkError::Unknown(failure),
                    None => SinkError::Retryable(Failure {
                        code: "not-applied".into(),
                        message: "the write did not reach the target".into(),
                        retry_after_ms: None,
                    }),
                };
                self.retry("write", error, NextCall::Write(in_flight), cx)
            }
            Comparison::Earlier { text, frontier } => {
                // Count this against the retry budget, so that a faulty sink that always reports an
                // earlier checkpoint cannot cause an endless loop.
                if !self.retries.again(&self.config.retry, cx.now) {
                    let error = SinkError::Retryable(Failure {
                        code: "not-applied".into(),
                        message: "every retry finds an earlier attempt in the target".into(),
                        retry_after_ms: None,
                    });
                    return self.retries_exhausted(SessionError::of_sink("write", error));
                }
                self.ledger.stored_tag = crate::ledger::tag(&text);
                self.expected = Some(text);
                if frontier == self.committed {
                    return self.send_again(in_flight, cx);
                }
                self.committed = frontier;
                // The late attempt may have committed a snapshot under the current generation, so
                // the next snapshot needs a new generation.
                self.has_raised_generation = false;
                self.done_segments.extend(in_flight.segments);
                self.state = State::Ready;
                Outcome::Rewound {
                    snapshot_of: in_flight.info.snapshot_of,
                }
            }
            Comparison::Command { epoch } => {
                cx.tell(Notice::TakenByCommand { epoch });
                self.follows_command = true;
                self.done_segments.extend(in_flight.segments);
                self.state = State::Unopened;
                if self.is_returned_unchanged(stored) {
                    Outcome::Returned
                } else {
                    Outcome::Taken
                }
            }
            Comparison::Stop(_) if self.rebase_claim(stored, &mut in_flight) => {
                self.send_again(in_flight, cx)
            }
            // A claim can lose the race against another claim or against a commit of the previous
            // worker. Read the checkpoint again after a backoff instead of failing.
            Comparison::Stop(
                SessionError::Fenced { found, .. } | SessionError::CheckpointWentBack { found, .. },
            ) if in_flight.purpose == Purpose::Claim => {
                cx.tell(Notice::ClaimLost { epoch: found });
                // A lower epoch means that the claim lost to an ordinary commit of the previous
                // worker, which keeps committing until the claim succeeds. That worker is not
                // competing for the epoch, so the loss does not count against the retry budget.
                if found < self.epoch {
                    self.retries.reset();
                }
                let jitter = self.entropy.unit();
                let wait = self
                    .retries
                    .next_wait(&self.config.retry, cx.now, None, jitter);
                let Some(wait) = wait else {
                    let epoch = self.epoch;
                    return Outcome::Failed(SessionError::Fenced { found, epoch });
                };
                self.wait(cx.now, wait, NextCall::Open(None));
                Outcome::Nothing
            }
            // A volatile target has lost commits, so restart from what it still holds. Each restart
            // uses the retry budget, which prevents an endless loop if the target never keeps a
            // commit.
            Comparison::Stop(
                SessionError::CheckpointLost | SessionError::CheckpointWentBack { .. },
            ) if self.spec.is_volatile && self.retries.again(&self.config.retry, cx.now) => {
                cx.tell(Notice::TargetLostData);
                self.done_segments.extend(in_flight.segments);
                self.has_abandoned = false;
                self.state = State::Unopened;
                Outcome::Taken
            }
            Comparison::Stop(error) => Outcome::Failed(error),
        }
    }

    /// Returns whether an operator command has released the sink without changing the state that
    /// this worker had committed.
    fn is_returned_unchanged(&self, stored: Option<&str>) -> bool {
        let parse = |text: Option<&str>| Checkpoint::parse(text?, &self.config.sink_id).ok();
        let both = parse(stored).zip(parse(self.expected.as_deref()));
        both.is_some_and(|(found, own)| {
            found.is_released()
                && (found.frontier, found.generation) == (own.frontier, own.generation)
                && found.views == own.views
                && found.annotations() == own.annotations()
        })
    }

    /// Abandons a failed write whose rows are no longer available. The worker then claims a new
    /// epoch, which fences any attempt at that write that could still be applied. The next snapshot
    /// gets a new generation.
    pub(in crate::session) fn abandon(&mut self) -> Outcome {
        match std::mem::replace(&mut self.state, State::Unopened) {
            State::Writing(in_flight) => self.done_segments.extend(in_flight.segments),
            other => return self.unexpected("Written", other),
        }
        self.has_abandoned = true;
        Outcome::Taken
    }

    /// Makes the writer reopen the sink after the next lookup and claim a new epoch, unless another
    /// worker has taken over.
    pub(in crate::session) fn reclaim(&mut self) {
        self.state = State::Unopened;
        self.has_abandoned = true;
    }

    /// Checks that this worker may claim the sink again. After abandoning a write, the worker must
    /// not take the sink back from another worker. After an operator's CLI command has retired the
    /// sink, the worker must not revive it.
    pub(super) fn check_reclaim(&self, found: Option<&Checkpoint>) -> Result<(), SessionError> {
        if self.follows_command && found.is_none() {
            return Err(SessionError::CheckpointLost);
        }
        if !self.has_abandoned || (self.spec.is_volatile && found.is_none()) {
            return Ok(());
        }
        let found = found.ok_or(SessionError::CheckpointLost)?;
        if found.nonce.writer() == self.worker || found.is_held() || found.is_released() {
            return Ok(());
        }
        Err(SessionError::Fenced {
            found: found.epoch,
            epoch: self.epoch,
        })
    }

    /// Classifies the stored checkpoint. The text is parsed only if it equals neither the expected
    /// text nor the text of the write in flight.
    fn compare(&self, stored: Option<&str>, in_flight: &InFlight) -> Comparison {
        if stored == Some(&in_flight.next_text) {
            return Comparison::Committed(in_flight.next_text.clone());
        }
        if stored == self.expected.as_deref() {
            return Comparison::Expected;
        }
        let Some(text) = stored else {
            return Comparison::Stop(SessionError::CheckpointLost);
        };
        let found = match Checkpoint::parse(text, &self.config.sink_id) {
            Ok(found) => found,
            Err(error) => return Comparison::Stop(error.into()),
        };
        let ours = found.epoch == self.epoch
            && (found.nonce.writer() == self.worker || planted::is(Planted::EpochOfAnother));
        let went_back = SessionError::CheckpointWentBack {
            found: found.epoch,
            epoch: self.epoch,
        };
        let is_of_command = found.is_held() || found.is_released();
        if found.epoch < self.epoch {
            Comparison::Stop(went_back)
        } else if !ours && in_flight.purpose != Purpose::Claim && is_of_command {
            Comparison::Command { epoch: found.epoch }
        } else if !ours {
            Comparison::Stop(SessionError::Fenced {
                found: found.epoch,
                epoch: self.epoch,
            })
        } else if found.frontier >= in_flight.next.frontier {
            Comparison::Committed(text.into())
        } else if found.frontier < self.committed {
            Comparison::Stop(went_back)
        } else {
            Comparison::Earlier {
                text: text.into(),
                frontier: found.frontier,
            }
        }
    }

    pub(super) fn commit(
        &mut self,
        text: String,
        mut in_flight: Box<InFlight>,
        cx: &mut Context,
    ) -> Outcome {
        // Reset the retry budget immediately only after real progress. Otherwise a sink that
        // alternates between empty commits and failures would be retried forever.
        match in_flight.is_progress() {
            true => self.retries.reset(),
            false => self.retries.reset_if_old(&self.config.retry, cx.now),
        }
        let snapshots = self.counted_snapshots(&in_flight);
        self.annotations.snapshots.extend(snapshots);
        self.annotations.has_put_all_keys = in_flight.has_put_all_keys;
        self.ledger_committed(&text, &mut in_flight, cx);
        self.expected = Some(text);
        self.last_commit = cx.now;
        self.done_segments.append(&mut in_flight.segments);
        self.state = State::Ready;
        match in_flight.purpose {
            Purpose::Claim if in_flight.rebases > 0 => {
                self.reclaim();
                return Outcome::Taken;
            }
            Purpose::Claim => {
                // An earlier worker may have raised the generation without committing its snapshot,
                // so the next snapshot must raise it again.
                self.has_raised_generation = false;
                self.busy.since = cx.now;
                self.watched = None;
                self.follows_command = false;
                self.has_abandoned = false;
                if let Some(warning) = self.ledger.warning.take() {
                    cx.tell(warning);
                }
                cx.tell(Notice::Claimed {
                    epoch: self.epoch,
                    frontier: self.committed,
                });
            }
            Purpose::Heartbeat => {}
            Purpose::Generation => self.has_raised_generation = true,
            Purpose::Batch | Purpose::Skip => {
                let info = in_flight.info;
                self.committed = Some(info.upper);
                self.has_committed = true;
                if !info.snapshot_of.is_empty() {
                    self.has_raised_generation = false;
                    self.replaced(&info.snapshot_of, &in_flight.next.views);
                }
                cx.tell(Notice::Committed {
                    rows: info.rows,
                    bytes: info.bytes,
                    frontier: info.upper,
                });
            }
        }
        Outcome::Nothing
    }

    /// Records that a snapshot of `views` has committed. `written` identifies the objects that the
    /// snapshot read. These can differ from the current objects, because a view may have been
    /// replaced again during the write.
    fn replaced(&mut self, views: &[u32], written: &[ViewIdentity]) {
        for view in views {
            let index = *view as usize;
            self.announced.remove(&index);
            let current = &self.identities[index];
            match written.iter().find(|written| written.name == current.name) {
                Some(written) if written != current => {
                    self.former.insert(*view, Some(written.clone()));
                }
                _ => drop(self.former.remove(view)),
            }
        }
    }
}
