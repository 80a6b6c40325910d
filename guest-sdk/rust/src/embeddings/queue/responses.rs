//! Handles a response of the embeddings service: accepts its vectors, or retries, splits or
//! diagnoses the request.

use std::cell::Cell;
use std::rc::Rc;

use super::{Attempt, EmbeddingQueue, Event, Rejected, Texts};
use crate::embeddings::batch_limit::{Oversize, split_point};
use crate::embeddings::{Embedded, Embedder};
use crate::{Clock, Error, Failure, Http, HttpError, Level, Log, Response};

/// How long to retry a rate-limited request before splitting it, if the service has accepted a
/// request of this size before. The wait is just over a minute, the period in which quotas are
/// renewed. Splitting sooner would waste quota at a service that counts requests.
const KNOWN_SIZE_WAIT_MS: u64 = 65_000;

/// How long to retry a rate-limited request before splitting it, if the service has never accepted
/// a request of this size and sends no `Retry-After`.
const NEW_SIZE_WAIT_MS: u64 = 5_000;

impl<'a, H: Http + Clock + Log, T> EmbeddingQueue<'a, H, T> {
    /// Handles a response. Returns the request's results, or `None` after queueing the request to
    /// be retried, split or diagnosed.
    pub(super) fn receive(
        &mut self,
        attempt: Attempt<'a, T>,
        response: Result<Response, HttpError>,
    ) -> Option<Event<'a, T>> {
        let service = self.service(attempt.request.embedder);
        let texts = attempt.request.texts.len();
        let status = response.as_ref().ok().map(|response| response.status);
        let error = match (&response, status) {
            (Ok(response), Some(200)) => match service.vectors(texts, &response.body) {
                Ok(vectors) => return Some(self.accept(attempt, vectors)),
                Err(_) => None,
            },
            (_, Some(400 | 413 | 422)) if texts == 1 => {
                return Some(self.examine(attempt, response));
            }
            (_, Some(400 | 413 | 422)) => {
                let parent = Some(Rc::new(Rejected {
                    is_confirmed: attempt.is_confirmed,
                    texts,
                    accepted_texts: Cell::new(0),
                }));
                self.split(Texts {
                    parent,
                    ..attempt.request
                });
                return None;
            }
            // A 500 on a retry may be caused by one of the texts, so diagnose it instead of
            // retrying again.
            (_, Some(500)) if attempt.request.has_failed => None,
            (Ok(response), _) => Some(service.failed(response.status, response)),
            (Err(HttpError::Limit(_)), _) => None,
            (Err(error), _) => Some(service.unanswered(error)),
        };
        match error {
            Some(Error::Retryable(failure)) => self.retry(attempt, failure, status == Some(429)),
            _ => self.unexplained.push_back((attempt, response)),
        }
        None
    }

    fn accept(&mut self, attempt: Attempt<'a, T>, vectors: Vec<Embedded>) -> Event<'a, T> {
        let request = attempt.request;
        request.throttle.succeeded();
        // Lower the concurrency after a slow response. If the service processes requests one at a
        // time, the last requests in flight would otherwise time out.
        if self.now_ms().saturating_sub(attempt.started_ms) > u64::from(self.timeout_ms / 2) {
            request.throttle.shrink();
        }
        request.embedder.batch_limit.accepted(vectors.len());
        if let Some(parent) = &request.parent {
            parent.accepted_texts.update(|texts| texts + vectors.len());
            if parent.is_confirmed && parent.accepted_texts.get() == parent.texts {
                self.lower_limit(request.embedder, parent.texts, Oversize::Refused);
            }
        }
        self.deliver(request, vectors)
    }

    /// Diagnoses a failed request, to find out whether its texts, its parameters or the service are
    /// at fault. Diagnosis may resend the texts, so this returns any results that it obtains for
    /// them.
    pub(super) fn examine(
        &mut self,
        attempt: Attempt<'a, T>,
        response: Result<Response, HttpError>,
    ) -> Event<'a, T> {
        let (request, mut results) = (attempt.request, Vec::new());
        let outcome = self.service(request.embedder).resume(
            &request.texts,
            attempt.size_parameter,
            response,
            request
                .parent
                .as_ref()
                .is_some_and(|parent| parent.accepted_texts.get() > 0),
            &mut results,
        );
        match outcome {
            Ok(()) => request.throttle.succeeded(),
            Err(error) => self.fail(error),
        }
        self.deliver(request, results)
    }

    fn deliver(&mut self, request: Texts<'a, T>, results: Vec<Embedded>) -> Event<'a, T> {
        let now_ms = self.now_ms();
        self.unflushed_ms.get_or_insert(now_ms);
        (self.unsettled_ms, self.starved_ms) = (Some(now_ms), None);
        Event::Embedded(
            request.embedder,
            request.tags.into_iter().zip(results).collect(),
        )
    }

    fn retry(&mut self, attempt: Attempt<'a, T>, failure: Failure, is_throttled: bool) {
        let exceeds_quota = is_throttled && self.exceeds_quota(&attempt, &failure);
        let (mut request, mut cause) = (attempt.request, failure.clone());
        if is_throttled {
            cause.code = "throttled".into();
        }
        request.has_failed |= !is_throttled;
        let (embedder, texts) = (request.embedder, request.texts.len());
        let gives_up = !request.throttle.failed(self.host, attempt.round, &cause);
        // Lower the limit on texts per request if this request exceeds the quota, or if we give up
        // on a rate-limited request of a size that was never accepted. Without the second case, the
        // host would forever retry an oversized request whose `Retry-After` is too long to wait
        // for.
        if exceeds_quota
            || (gives_up && is_throttled && texts > 1 && !embedder.batch_limit.has_accepted(texts))
        {
            self.starved_ms = None;
            self.lower_limit(embedder, texts, Oversize::Throttled);
        }
        if gives_up {
            self.fail(Error::Retryable(failure));
        } else if exceeds_quota {
            self.split(request);
        } else {
            self.waiting.push_front(request);
        }
    }

    /// Returns whether a throttled request has waited for so long that it may never fit the quota.
    fn exceeds_quota(&mut self, attempt: &Attempt<'a, T>, failure: &Failure) -> bool {
        let Texts {
            embedder,
            throttle,
            texts,
            ..
        } = &attempt.request;
        let now_ms = throttle.now_ms(self.host);
        let waited_ms = now_ms.saturating_sub(*self.starved_ms.get_or_insert(now_ms));
        let required_ms = match failure.retry_after_ms {
            _ if embedder.batch_limit.has_accepted(texts.len()) => KNOWN_SIZE_WAIT_MS,
            Some(_) => 0,
            None => NEW_SIZE_WAIT_MS,
        };
        texts.len() > 1
            && waited_ms >= required_ms
            && throttle.is_still_failing(attempt.round)
            && self.in_flight.is_empty()
    }

    fn split(&mut self, mut request: Texts<'a, T>) {
        let second = request.split_off(split_point(request.texts.len()));
        self.waiting.push_front(second);
        self.waiting.push_front(request);
    }

    fn lower_limit(&self, embedder: &Embedder, texts: usize, cause: Oversize) {
        if embedder.batch_limit.lower(texts, cause) {
            let message = "the embeddings service accepts fewer texts in a request than `batch_texts`, so the sink sends smaller requests";
            let limit = embedder.batch_limit.get().to_string();
            let fields = [
                ("attribute", &*embedder.settings.attribute),
                ("texts", &limit),
            ];
            self.host.log(Level::Info, message, &fields);
        }
    }
}
