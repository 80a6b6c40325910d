//! Keeps writes in flight, and repeats those that fail temporarily. They share the client's throttle, so
//! they wait once and are repeated together.

use mz_sink_guest::convergent::Unsent;
use mz_sink_guest::throttle::{Round, is_throttling};
use mz_sink_guest::{Batch, Clock, Error, Failure, Http, Log};

use super::pipeline::Part;
use super::writes::{Write, Writes};
use crate::client::{Trouble, Writing};

/// How long the responses of turbopuffer may go unread while the sink waits for embeddings.
const OVERDUE_NS: u64 = 10_000_000_000;

/// A write to turbopuffer.
pub(super) enum Job<'a> {
    Upsert {
        write: Write<'a>,
        rows: Vec<u32>,
        /// Whether an earlier attempt may have stored the rows.
        is_repeated: bool,
    },
    Patch(Part<'a>),
}

pub(super) struct InFlight<'a, E> {
    job: Job<'a>,
    round: Round,
    writing: Result<Writing<E>, Trouble>,
}

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    /// Starts a write once there is room for it.
    pub(super) fn submit<B: Batch>(
        &mut self,
        job: Job<'a>,
        body: Vec<u8>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        self.patches += usize::from(matches!(job, Job::Patch(_)));
        while self.lane.is_full(self.client.throttle.limit()) {
            self.settle_oldest(batch)?;
        }
        self.launch(job, body);
        Ok(())
    }

    fn launch(&mut self, job: Job<'a>, body: Vec<u8>) {
        let input = match &job {
            Job::Upsert { write, .. } => &write.input,
            Job::Patch(part) => &part.input,
        };
        let (round, bytes) = (self.client.admit(), body.len());
        let writing = self.client.start_write_of_rows(&input.place.name, body);
        self.lane.push(
            InFlight {
                job,
                round,
                writing,
            },
            bytes,
        );
    }

    /// Waits for the oldest write, and repeats the failed ones that there is room for. Returns false if
    /// no write is left.
    pub(super) fn settle_oldest<B: Batch>(&mut self, batch: &mut B) -> Result<bool, Unsent> {
        let Some(oldest) = self.lane.pop() else {
            return Ok(false);
        };
        self.settle(oldest, batch)?;
        while !self.lane.is_full(self.client.throttle.limit())
            && let Some(job) = self.failed.pop_front()
        {
            let body = match &job {
                Job::Upsert { write, rows, .. } => self.body(write, rows)?,
                Job::Patch(part) => self.patch_body(part, &part.rows)?,
            };
            self.launch(job, body);
        }
        Ok(true)
    }

    /// Reads the responses that have arrived, or all if no write has been confirmed for a while. Behind a
    /// slow embeddings service, the lane would take too long to fill, and the host would see no progress.
    pub(super) fn settle_due<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        let now_ns = self.client.host().monotonic_ns();
        let is_overdue = now_ns.saturating_sub(self.confirmed_ns) >= OVERDUE_NS;
        let is_due = |oldest: &InFlight<'a, H::Exchange>| {
            is_overdue || oldest.writing.as_ref().is_ok_and(Writing::has_response)
        };
        while self.lane.iter().next().is_some_and(is_due) {
            self.settle_oldest(batch)?;
        }
        Ok(())
    }

    /// Lets the writes of a failed batch complete, so that its retry finds their vectors.
    pub(super) fn let_writes_complete(&mut self) {
        while let Some(request) = self.lane.pop() {
            // The caller reports the first error.
            let _ = request.writing.and_then(Writing::wait);
        }
    }

    fn settle<B: Batch>(
        &mut self,
        request: InFlight<'a, H::Exchange>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let InFlight {
            mut job,
            round,
            writing,
        } = request;
        let response = writing.and_then(Writing::wait);
        match response.as_ref().err().and_then(Trouble::passing) {
            Some(failure) if self.repeats(&job, round, failure) => {
                if !self.client.back_off(round, failure) {
                    return Err(Error::Retryable(failure.clone()).into());
                }
                if let Job::Upsert { is_repeated, .. } = &mut job {
                    *is_repeated = true;
                }
                self.failed.push_back(job);
                return Ok(());
            }
            None if response.is_ok() => self.client.throttle.succeeded(),
            _ => {}
        }
        match job {
            Job::Upsert {
                write,
                rows,
                is_repeated,
            } => {
                let written = match response {
                    Ok(written) => written.rows_upserted(),
                    Err(trouble) => {
                        self.client.throttle.shrink();
                        return self.recover(&write, &rows, trouble, batch);
                    }
                };
                self.accepted(&write, &rows, batch);
                self.confirmed_ns = self.client.host().monotonic_ns();
                // In a new namespace, only a repeated request finds documents that its condition skips.
                if write.input.place.is_new && !is_repeated && written != rows.len() as u64 {
                    let message = format!(
                        "turbopuffer wrote only {written} of {} rows of a snapshot",
                        rows.len()
                    );
                    return Err(Error::retryable("incomplete-load", message).into());
                }
                Ok(())
            }
            Job::Patch(part) => {
                self.patches -= 1;
                self.receive_patch(&part, response, batch)
            }
        }
    }

    /// Whether a write that has failed temporarily is sent again as it is.
    fn repeats(&self, job: &Job<'a>, round: Round, failure: &Failure) -> bool {
        let Job::Upsert { write, rows, .. } = job else {
            return true;
        };
        if !is_throttling(failure) {
            return self.is_costly_to_repeat(write.table);
        }
        let may_exceed_token_rate = rows.len() > 1
            && write.is_embedded(rows)
            && self.client.throttle.is_still_failing(round);
        self.client.waits_for_quota.get() && !may_exceed_token_rate
    }
}
