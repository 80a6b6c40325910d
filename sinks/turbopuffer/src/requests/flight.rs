//! Encodes writes for the request loop, and interprets their responses.

use mz_sink_guest::convergent::Unsent;
use mz_sink_guest::requests::{InFlight, RequestLoop, Requests, Split};
use mz_sink_guest::throttle::is_throttling;
use mz_sink_guest::{Batch, Clock, Error, Http, Log};

use super::writes::{Content, Write, Writes};
use crate::client::{Operation, Pending, Trouble};

/// How long the responses of turbopuffer may go unread while the sink waits for embeddings.
const OVERDUE_NS: u64 = 10_000_000_000;

/// A write to turbopuffer.
pub(super) struct Job<'a> {
    pub(super) write: Write<'a>,
    pub(super) rows: Vec<u32>,
    /// The body of its next request, or empty until it is encoded.
    body: Vec<u8>,
    /// Whether an earlier attempt had these rows.
    pub(super) is_repeated: bool,
}

impl<'a> Job<'a> {
    pub(super) fn new(write: Write<'a>, rows: Vec<u32>) -> Self {
        Self {
            write,
            rows,
            body: Vec::new(),
            is_repeated: false,
        }
    }

    pub(super) fn is_patch(&self) -> bool {
        matches!(self.write.content, Content::Patch { .. })
    }
}

impl Split for Job<'_> {
    fn split_off(&mut self, at: usize) -> Self {
        Self {
            is_repeated: self.is_repeated,
            ..Self::new(self.write.clone(), self.rows.split_off(at))
        }
    }
}

impl<'a, H: Http + Clock + Log, B: Batch> RequestLoop<'a, H, B> for Writes<'a, H> {
    type Job = Job<'a>;
    type Pending = Pending<H::Exchange>;
    type Error = Unsent;

    fn requests(&mut self) -> &mut Requests<'a, H, Job<'a>, Pending<H::Exchange>> {
        &mut self.requests
    }

    /// Encodes the next write while the others are in flight, and splits it until it fits.
    fn next_job(&mut self, batch: &mut B) -> Result<Option<Job<'a>>, Unsent> {
        while let Some(mut job) = self
            .requests
            .waiting
            .pop_front_if(|job| job.body.is_empty())
        {
            // Each response can change the limit.
            let limit = job.write.row_limit(&job.rows).get();
            let rows = job.rows.len();
            if rows > limit {
                self.requests.split(job, limit);
                continue;
            }
            let body = self.body(&job.write, &job.rows)?;
            let bytes = body.len();
            let fits = bytes <= self.config.max_request_bytes as usize;
            if fits || matches!(job.write.content, Content::Tombstones) {
                self.started += usize::from(!job.is_repeated);
                self.client
                    .waits_for_quota
                    .update(|waits| waits || self.started > 1);
                self.bytes_per_row = bytes / rows;
                job.body = body;
                self.requests.waiting.push_front(job);
            } else if rows > 1 {
                self.requests.split(job, rows / 2);
            } else {
                let message = format!(
                    "the row needs a request of {bytes} bytes, which exceeds `max_request_bytes`"
                );
                let position = job.write.input.chunk.position(job.rows[0] as usize);
                batch.reject(position, "row-too-large", &message)?;
                // Hide the older document of the key.
                if job.write.input.hides_rejected {
                    job.write.content = Content::Tombstones;
                    self.requests.waiting.push_front(job);
                }
            }
        }
        Ok(self.requests.pop_ready())
    }

    fn start(&mut self, job: &mut Job<'a>) -> Result<Option<(Self::Pending, usize)>, Unsent> {
        if job.write.is_embedded(&job.rows) {
            self.takeover.check()?;
        }
        let bytes = job.body.len();
        let body = std::mem::take(&mut job.body);
        let name = &job.write.input.place.name;
        let writing = self.client.start_write(name, body, Operation::WriteRows);
        Ok(Some((writing, bytes)))
    }

    fn receive(
        &mut self,
        request: InFlight<Job<'a>, Self::Pending>,
        batch: &mut B,
    ) -> Result<(), Unsent> {
        let mut job = request.job;
        let round = request.round;
        let response = request.pending.wait();
        match response.as_ref().err().and_then(Trouble::passing) {
            Some(failure)
                if self.is_costly_to_repeat(job.write.table)
                    || (is_throttling(failure) && self.client.waits_for_quota.get()) =>
            {
                // A request that is throttled again may exceed the token rate by itself.
                if is_throttling(failure)
                    && job.write.is_embedded(&job.rows)
                    && self.client.throttle.is_still_failing(round)
                {
                    job.write
                        .row_limit(&job.rows)
                        .lower(job.rows.len().div_ceil(2));
                }
                job.is_repeated = true;
                return Ok(self.requests.retry(job, round, failure)?);
            }
            None if response.is_ok() => self.client.throttle.succeeded(),
            _ => {}
        }
        if job.is_patch() {
            return self.receive_patch(job, response, batch);
        }
        let write = &job.write;
        let input = &job.write.input;
        let rows = &job.rows;
        let written = match response {
            Ok(written) => written.rows_upserted.unwrap_or(0),
            Err(Trouble::RowsRejected(..)) => {
                self.client.throttle.shrink();
                return self.recover(write, rows, batch);
            }
            Err(trouble) => return Err(self.explain(trouble, input.chunk.view(), &input.place)),
        };
        self.accepted(write, rows, batch);
        self.confirmed_ns = self.client.host().monotonic_ns();
        // In a new namespace, only a repeated request finds documents that its condition skips.
        if input.place.is_new && !job.is_repeated && written != rows.len() as u64 {
            let message = format!(
                "turbopuffer wrote only {written} of {} rows of a snapshot",
                rows.len()
            );
            return Err(Error::retryable("incomplete-load", message).into());
        }
        Ok(())
    }
}

impl<'a, H: Http + Clock + Log> Writes<'a, H> {
    /// Reads the responses that have arrived, or all if no write has been confirmed for a while. Behind a
    /// slow embeddings service, the host would otherwise see no progress.
    pub(super) fn settle_due<B: Batch>(&mut self, batch: &mut B) -> Result<(), Unsent> {
        let now_ns = self.client.host().monotonic_ns();
        let is_overdue = now_ns.saturating_sub(self.confirmed_ns) >= OVERDUE_NS;
        let is_due = |oldest: &InFlight<_, Pending<H::Exchange>>| {
            is_overdue || oldest.pending.has_response()
        };
        while self.requests.in_flight.front().is_some_and(is_due) {
            self.advance(batch)?;
        }
        Ok(())
    }

    /// Lets the writes of a failed batch complete, so that its retry finds their vectors.
    pub(super) fn let_writes_complete(&mut self) {
        for request in self.requests.in_flight.drain(..) {
            // The caller reports the first error.
            let _ = request.pending.wait();
        }
    }
}
