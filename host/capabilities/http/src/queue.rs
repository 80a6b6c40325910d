//! Holds a request back until rate limits, pauses and other requests allow it. None of this time counts
//! towards the request's timeout.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use mz_sink_config::RequestQuota;
use mz_sink_message::Message;
use mz_sink_sandbox::budget::{Budget, Held};
use mz_sink_sandbox::interpose::Interposed;
use mz_sink_sandbox::{Hazard, Reporter, RequestOutcome};
use tokio::sync::SemaphorePermit;
use tracing::Span;
use url::Origin;

use super::exchange::{Shared, timeout_remedy};
use super::pause::{OriginQueue, Ticket};
use super::quota::Quotas;
use super::rate::{RateLimiters, Waiter};
use super::request::PreparedRequest;
use super::{HttpError, Response, placeholder, retry_after};

/// The most bytes of a body that are searched for a placeholder.
const MAX_LOGIN_BYTES: usize = 4096;

/// The quotas and pauses of a sink, which all its clients share.
#[derive(Debug, Default)]
pub struct SinkQueue {
    quotas: Quotas,
    /// Has only granted origins. `None` if the guest handles 429 responses itself.
    origins: Option<Mutex<HashMap<Arc<Origin>, Arc<OriginQueue>>>>,
    retries: AtomicU64,
}

impl SinkQueue {
    /// With `retries_throttled`, a request that gets a 429 is sent again after a pause.
    pub fn new(quotas: &[RequestQuota], retries_throttled: bool) -> Self {
        Self {
            quotas: Quotas::new(quotas),
            origins: retries_throttled.then(Mutex::default),
            retries: AtomicU64::new(0),
        }
    }

    /// Returns how many 429 responses the sink has not seen, because the host repeated the request.
    pub fn retries(&self) -> u64 {
        self.retries.load(Relaxed)
    }

    fn of_origin(&self, request: &PreparedRequest) -> Option<Arc<OriginQueue>> {
        let origins = self.origins.as_ref()?.lock();
        let mut origins = origins.unwrap_or_else(PoisonError::into_inner);
        Some(
            origins
                .entry(request.destination.origin.clone())
                .or_default()
                .clone(),
        )
    }
}

/// A request that is ready to be sent.
pub(super) struct PendingRequest {
    pub(super) shared: Arc<Shared>,
    pub(super) queue: Arc<SinkQueue>,
    pub(super) ready: PreparedRequest,
    pub(super) limiters: RateLimiters,
    pub(super) budget: Budget,
    pub(super) interposer: Interposed,
    pub(super) reporter: Option<Reporter>,
}

impl PendingRequest {
    /// Sends the request when it is its turn, and again after a 429 if the sink's queue does that.
    pub(super) async fn send(&mut self) -> Result<Response, HttpError> {
        let shared = self.shared.clone();
        let origin = self.queue.of_origin(&self.ready);
        let mut ticket = origin.as_deref().map(OriginQueue::ticket);
        loop {
            let slot = self.wait_for_turn(&shared, &mut ticket).await;
            let traffic = &self.budget.usage().traffic;
            // The slot is kept until the origin's queue knows the outcome, so that the next request
            // sees a pause.
            let _slot = slot.inspect_err(|_| {
                traffic.record(RequestOutcome::NotSent);
                traffic.record_refusal(false);
            })?;
            self.budget.usage().pass_gate().await;
            let is_mutation = !self.ready.destination.method.is_safe();
            if is_mutation {
                traffic.record_mutation();
            }
            let result = self.attempt().await;
            let outcome = outcome(&result);
            self.budget.usage().traffic.record(outcome);
            if outcome == RequestOutcome::Accepted && !is_mutation {
                self.budget.usage().traffic.record_read();
            }
            // A sink may retry for minutes before it reports the failure.
            if let (Some(reporter), Err(HttpError::MaybeSent(text))) = (&self.reporter, &result)
                && text.remedy() == timeout_remedy()
            {
                reporter.warn(Hazard::RequestTimedOut, &text.to_string());
            }
            let response = result.as_ref().ok();
            if let Some(response) = response {
                Span::current().record("status", response.status);
                self.explain_refusal(response.status);
            }
            if let Some(refusal) = response.filter(|response| response.status == 429) {
                self.budget.usage().traffic.record_refusal(is_mutation);
                let asked = retry_after::parse(&refusal.headers);
                if ticket.as_mut().is_some_and(|ticket| ticket.refused(asked)) {
                    self.queue.retries.fetch_add(1, Relaxed);
                    self.budget.usage().traffic.record_repeated();
                    continue;
                }
            } else if let Some(ticket) = ticket {
                ticket.accepted();
            }
            return result;
        }
    }

    /// Bodies are large and mostly rows, so only those of refused requests are searched for placeholders.
    fn explain_refusal(&self, status: u16) {
        let start = &self.ready.body[..self.ready.body.len().min(MAX_LOGIN_BYTES)];
        if let Some(reporter) = &self.reporter
            && matches!(status, 400 | 401 | 403)
            && placeholder::is_in(start)
        {
            reporter.warn(
                Hazard::PlaceholderSent,
                &Hazard::placeholder_in_body().to_string(),
            );
            reporter.explain(Hazard::placeholder_in_body());
        }
    }

    async fn wait_for_turn<'a>(
        &self,
        shared: &'a Shared,
        ticket: &mut Option<Ticket<'_>>,
    ) -> Result<SemaphorePermit<'a>, HttpError> {
        let usage = self.budget.usage();
        let waiter = Waiter::new(usage);
        let closed = |wait| HttpError::TooFast {
            setting: self.ready.destination.origin.ascii_serialization(),
            wait,
        };
        loop {
            if let Some(ticket) = ticket {
                ticket.admit(usage).await.map_err(closed)?;
            }
            let bytes = self.ready.body.len();
            let timeout = shared.options.timeout;
            self.limiters.send(bytes, timeout, waiter).await?;
            // The semaphore is never closed.
            let slot = shared.slots.acquire().await;
            let slot = slot.map_err(|error| HttpError::NotSent(Message::new(error)))?;
            if !ticket.as_ref().is_some_and(Ticket::is_revoked) {
                // This comes last, so that the request is counted at the time when it is sent.
                self.queue.quotas.take(waiter).await?;
                return Ok(slot);
            }
        }
    }

    async fn attempt(&mut self) -> Result<Response, HttpError> {
        let interposer = self.interposer.as_ref();
        if let Some(wait) = interposer.and_then(|interposer| interposer.exhausted_quota()) {
            return self.quota_response(wait);
        }
        let limits = (&self.limiters, &self.queue.quotas);
        (self.shared.exchange(&mut self.ready, limits, &self.budget)).await
    }

    /// The response of a target whose quota an interposer simulates.
    fn quota_response(&self, wait: Duration) -> Result<Response, HttpError> {
        let millis = retry_after::to_millis(wait);
        let headers = [
            ("retry-after", millis.div_ceil(1000)),
            ("retry-after-ms", millis),
        ];
        let headers = headers.map(|(name, value)| (name.to_owned(), value.to_string()));
        Ok(Response {
            status: 429,
            headers: Held::new(self.budget.take(128)?, headers.into()),
            body: Held::empty(&self.budget),
        })
    }
}

fn outcome(result: &Result<Response, HttpError>) -> RequestOutcome {
    match result {
        Ok(response) => match response.status {
            ..400 => RequestOutcome::Accepted,
            400..500 => RequestOutcome::Rejected,
            500.. => RequestOutcome::ServerError,
        },
        // A limit that was met before the request was sent counts as refused.
        Err(HttpError::MaybeSent(_) | HttpError::Limit(_)) => RequestOutcome::NoAnswer,
        Err(_) => RequestOutcome::NotSent,
    }
}
