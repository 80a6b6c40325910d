//! Sends texts to one embeddings service, and finds out whether a failure is caused by the service,
//! the size of a request or one of its texts.
//!
//! A failure counts against a request's texts only if the service then embeds a *test text*. The
//! request is split until a text is alone, and that text is rejected after several such *strikes*.
//! Each strike needs one more test than the last. Otherwise a load balancer with one broken backend
//! could route every attempt of the text to that backend, and every test to a working one.

use std::cell::Cell;
use std::rc::Rc;
use std::sync::Arc;

use super::batch_limit::{Oversize, split_point};
use super::protocol::Fault;
use super::{Embedded, Embedder, Refusal};
use crate::guard::HANDLED;
use crate::requests::{InFlight, RequestLoop, Requests, Split};
use crate::throttle::{Round, Throttle};
use crate::{Clock, Error, Exchange, Failure, Http, HttpError, Level, Log, Response, Result};

pub(super) const TEST_TEXT: &str = "probe";

/// The size up to which the test text matches a throttled text. Any quota per minute is larger.
const MAX_TEST_BYTES: usize = 4096;

/// The maximum number of texts to send before the service is known to return vectors of the
/// configured size. With more texts, a single text is sent first as a probe, because vectors of the
/// wrong size are billed too.
const PROBE_ABOVE: usize = 4;

/// The memory budget for the responses of all requests in flight.
const MAX_RESPONSE_BYTES: usize = 96 << 20;
/// The approximate size of one vector element in a JSON response.
const JSON_NUMBER_BYTES: usize = 16;

/// The number of consecutive refusals of the test text that stop the sink.
const MAX_FAILED_TESTS: u32 = 5;

/// How long a service without `Retry-After` may throttle a size that it has never accepted, before
/// the sink sends smaller requests.
const NEW_SIZE_WAIT_MS: u64 = 5_000;
/// How long the service may throttle everything before the texts are suspected: just over a minute,
/// the period in which quotas are renewed.
const QUOTA_PERIOD_MS: u64 = 65_000;
/// How long a single text may be throttled before it is suspected. No test is sent in that time, so
/// that the text has the whole quota. The throttle gives up after five minutes.
const TEXT_WAIT_MS: u64 = 3 * QUOTA_PERIOD_MS;

/// The content of one request. Each text has a tag `T`.
pub(super) struct Job<'a, T> {
    pub embedder: &'a Embedder,
    pub texts: Vec<String>,
    pub tags: Vec<T>,
    history: History,
}

/// The failures of a job's texts so far, and the evidence against them.
#[derive(Clone, Default)]
struct History {
    retries: u32,
    /// The latest failure that may have been caused by the texts.
    suspicion: Option<Refusal>,
    /// While this is not zero, the job sends the test text instead of its own.
    tests_due: u32,
    failed_tests: u32,
    strikes: u32,
    /// Whether the job has waited out a quota period behind another job, and so needs none of its own.
    has_waited: bool,
    /// When the texts were first throttled, since a test has last cleared them.
    throttled_ms: Option<u64>,
    parent: Option<Rc<Parent>>,
}

/// A request that was split. If the service accepts all its texts, only its size was at fault.
struct Parent {
    unaccepted: Cell<usize>,
    texts: usize,
    cause: Oversize,
}

impl<'a, T> Job<'a, T> {
    pub fn new(embedder: &'a Embedder) -> Self {
        Self {
            embedder,
            texts: Vec::new(),
            tags: Vec::new(),
            history: History::default(),
        }
    }

    /// Returns the test text. A short one would pass a nearly used-up quota of tokens, and so prove
    /// nothing against a throttled text.
    fn test_text(&self) -> String {
        let suspicion = self.history.suspicion.as_ref();
        let bytes = match &self.texts[..] {
            [text] if suspicion.is_some_and(Refusal::is_throttling) => text.len(),
            _ => 0,
        };
        let padding = bytes.min(MAX_TEST_BYTES).saturating_sub(TEST_TEXT.len());
        TEST_TEXT.to_owned() + &" a".repeat(padding.div_ceil(2))
    }

    fn become_parent(&mut self, cause: Oversize) {
        let unaccepted = Cell::new(self.texts.len());
        let texts = self.texts.len();
        self.history.parent = Some(Rc::new(Parent {
            unaccepted,
            texts,
            cause,
        }));
    }
}

impl<T> Split for Job<'_, T> {
    fn split_off(&mut self, at: usize) -> Self {
        Self {
            embedder: self.embedder,
            texts: self.texts.split_off(at),
            tags: self.tags.split_off(at),
            history: self.history.clone(),
        }
    }
}

/// A pending response, and the time at which its request started.
type Pending<H> = (Result<<H as Http>::Exchange, HttpError>, u64);

/// The requests to one URL.
pub(super) struct Endpoint<'a, H: Http, T> {
    pub requests: Requests<'a, H, Job<'a, T>, Pending<H>>,
    /// The results of the last response, until the caller takes them.
    pub results: Option<(&'a Embedder, Vec<(T, Embedded)>)>,
    timeout_ms: u32,
    /// The time since which the service has been rate-limiting requests without any success.
    starved_ms: Option<u64>,
    /// The error to report if no dialect yields vectors of the configured size.
    wrong_size: Option<Error>,
}

/// The context is the number of requests that may start, which all endpoints share.
impl<'a, H: Http + Clock + Log, T> RequestLoop<'a, H, usize> for Endpoint<'a, H, T> {
    type Job = Job<'a, T>;
    type Pending = Pending<H>;
    type Error = Error;

    fn requests(&mut self) -> &mut Requests<'a, H, Job<'a, T>, Pending<H>> {
        &mut self.requests
    }

    /// Returns no job during a pause, so that the caller can read responses and store vectors.
    fn next_job(&mut self, free_slots: &mut usize) -> Result<Option<Job<'a, T>>> {
        let requests = &mut self.requests;
        let Some(Job {
            embedder, texts, ..
        }) = requests.waiting.front()
        else {
            return Ok(None);
        };
        let is_confirmed = embedder.is_size_confirmed.get();
        let size = match texts.len() {
            texts if texts > PROBE_ABOVE && !is_confirmed => 1,
            texts => texts.min(embedder.batch_limit.get()),
        };
        // While the service is rate-limiting, a request that is larger than any accepted so far
        // must be the only one in flight. Only then does a 429 show that this request alone exceeds
        // the quota.
        let must_go_alone = !is_confirmed
            || (self.starved_ms.is_some() && !embedder.batch_limit.has_accepted(size));
        if *free_slots == 0
            || (must_go_alone && !requests.in_flight.is_empty())
            || requests.throttle.remaining_ms(requests.host) > 0
        {
            return Ok(None);
        }
        let Some(mut job) = requests.pop_ready() else {
            return Ok(None);
        };
        if job.texts.len() > size && job.history.tests_due == 0 {
            requests.waiting.push_front(job.split_off(size));
        }
        *free_slots -= 1;
        Ok(Some(job))
    }

    fn start(&mut self, job: &mut Job<'a, T>) -> Result<Option<(Pending<H>, usize)>> {
        let host = self.requests.host;
        let test = [job.test_text()];
        let texts = if job.history.tests_due > 0 {
            &test[..]
        } else {
            &job.texts
        };
        self.requests.throttle.pace(host);
        let exchange = host.start(job.embedder.request(texts, self.timeout_ms));
        let bytes = texts.len() * job.embedder.settings.dimensions as usize * JSON_NUMBER_BYTES;
        Ok(Some(((exchange, self.now_ms()), bytes)))
    }

    fn receive(&mut self, request: InFlight<Job<'a, T>, Pending<H>>, _: &mut usize) -> Result {
        let mut job = request.job;
        let (exchange, started_ms) = request.pending;
        let embedder = job.embedder;
        let is_test = job.history.tests_due > 0;
        let has_no_rows = is_test || embedder.is_check();
        let response = exchange.and_then(Exchange::wait);
        let vectors = match &response {
            Ok(Response {
                status: 200, body, ..
            }) => embedder.vectors(if is_test { 1 } else { job.texts.len() }, body),
            Ok(response) => Err(embedder.failed(response, has_no_rows)),
            Err(error) => Err(embedder.unanswered(error.clone())),
        };
        let (fault, error) = match vectors {
            Ok(vectors) => {
                if is_test {
                    self.pass_test(job);
                } else {
                    self.accept(job, vectors, started_ms);
                }
                return Ok(());
            }
            Err(failed) => failed,
        };
        if fault == Fault::WrongSize
            || (fault == Fault::Invalid && has_no_rows && embedder.has_unconfirmed_parameter())
        {
            if fault == Fault::WrongSize {
                self.wrong_size = Some(error.clone());
            }
            if !embedder.try_next_dialect() {
                return Err(self.wrong_size.take().unwrap_or(error));
            }
            self.requests.waiting.push_front(job);
            return Ok(());
        }
        let failure = match &error {
            Error::Retryable(failure) | Error::Permanent(failure)
                if fault != Fault::Fatal && !embedder.is_check() =>
            {
                failure
            }
            _ => return Err(error),
        };
        let history = &mut job.history;
        let is_retryable = matches!(error, Error::Retryable(_));
        match fault {
            Fault::Throttled if is_test => {
                // A rate limit that also applies to the test text clears the texts of having caused it.
                if history
                    .suspicion
                    .take_if(|refusal| refusal.is_throttling())
                    .is_some()
                {
                    history.tests_due = 0;
                    history.strikes = 0;
                    history.parent = None;
                    history.throttled_ms = None;
                    // The test is not repeated, which the host would report as an ignored failure.
                    let message = "a test text was throttled";
                    (self.requests.host).log(Level::Trace, message, &[(HANDLED, "")]);
                }
            }
            Fault::Throttled if !self.suspects_texts(&mut job, request.round) => {
                return self.retry_throttled(job, request.round, failure);
            }
            Fault::Temporary => {}
            _ if is_test => {
                job.history.tests_due = 0;
                job.history.failed_tests += 1;
                if !is_retryable && job.history.failed_tests >= MAX_FAILED_TESTS {
                    return Err(error);
                }
            }
            Fault::Ambiguous if is_retryable && job.history.retries == 0 => {}
            // Such a request is not billed, so bisect it without tests.
            Fault::Invalid if job.texts.len() > 1 => {
                let texts = job.texts.len();
                embedder.batch_limit.refused(texts);
                job.become_parent(Oversize::Refused);
                self.requests.split(job, split_point(texts));
                return Ok(());
            }
            _ => {
                if fault == Fault::Throttled && job.history.suspicion.is_none() {
                    job.become_parent(Oversize::Throttled);
                }
                job.history.suspicion = response.ok().as_ref().map(Refusal::of);
                job.history.tests_due = job.history.strikes + 1;
                job.history.has_waited = false;
                self.requests.waiting.push_front(job);
                return Ok(());
            }
        }
        self.retry(job, request.round, failure, fault)
    }
}

impl<'a, H: Http + Clock + Log, T> Endpoint<'a, H, T> {
    pub fn new(host: &'a H, timeout_ms: u32, max_in_flight: usize) -> Self {
        let throttle = Arc::new(Throttle::new(max_in_flight));
        Self {
            requests: Requests::new(host, throttle, MAX_RESPONSE_BYTES),
            results: None,
            timeout_ms,
            starved_ms: None,
            wrong_size: None,
        }
    }

    /// Returns whether the only waiting job has failed repeatedly, so that new texts should overtake it.
    pub fn is_stuck(&self) -> bool {
        let waiting = &self.requests.waiting;
        waiting.len() == 1 && waiting[0].history.retries > 1
    }

    fn now_ms(&self) -> u64 {
        self.requests.throttle.now_ms(self.requests.host)
    }

    fn accept(&mut self, job: Job<'a, T>, vectors: Vec<Embedded>, started_ms: u64) {
        self.requests.throttle.succeeded();
        // Lower the concurrency after a slow response. If the service processes requests one at a
        // time, the last requests in flight would otherwise time out.
        if self.now_ms().saturating_sub(started_ms) > u64::from(self.timeout_ms / 2) {
            self.requests.throttle.shrink();
        }
        job.embedder.batch_limit.accepted(vectors.len());
        if let Some(parent) = &job.history.parent {
            parent.unaccepted.update(|texts| texts - vectors.len());
            if parent.unaccepted.get() == 0 {
                self.lower_limit(job.embedder, parent.texts, parent.cause);
            }
        }
        self.finish(job, vectors);
    }

    fn finish(&mut self, job: Job<'a, T>, results: Vec<Embedded>) {
        self.starved_ms = None;
        self.results = Some((job.embedder, job.tags.into_iter().zip(results).collect()));
    }

    /// Records that the service has embedded the test text. After the last test that is due, the
    /// suspicion counts against the job's texts.
    fn pass_test(&mut self, mut job: Job<'a, T>) {
        let history = &mut job.history;
        let texts = job.texts.len();
        history.tests_due -= 1;
        history.failed_tests = 0;
        if history.tests_due == 0 {
            self.requests.throttle.succeeded();
            if texts > 1 {
                return self.requests.split(job, split_point(texts));
            }
            history.strikes += 1;
            let strikes = history.strikes;
            if let Some(refusal) = history
                .suspicion
                .take_if(|refusal| strikes >= refusal.max_strikes())
            {
                return self.finish(job, vec![Embedded::Refused(refusal)]);
            }
        }
        self.requests.waiting.push_front(job);
    }

    /// Returns for how long the service has throttled everything, if it has just throttled a request
    /// that was alone.
    fn starved_for_ms(&mut self, round: Round) -> Option<u64> {
        let now_ms = self.now_ms();
        let since_ms = *self.starved_ms.get_or_insert(now_ms);
        (self.requests.in_flight.is_empty() && self.requests.throttle.is_still_failing(round))
            .then_some(now_ms.saturating_sub(since_ms))
    }

    /// Returns whether a throttled request may never pass, because of one of its texts.
    fn suspects_texts(&mut self, job: &mut Job<'a, T>, round: Round) -> bool {
        let now_ms = self.now_ms();
        let history = &mut job.history;
        let throttled_ms = *history.throttled_ms.get_or_insert(now_ms);
        let is_starved = self.starved_for_ms(round) >= Some(QUOTA_PERIOD_MS);
        if is_starved {
            for other in self.requests.waiting.iter_mut() {
                other.history.has_waited = other.history.retries > 0;
            }
        }
        if job.texts.len() == 1 {
            return now_ms.saturating_sub(throttled_ms) >= TEXT_WAIT_MS;
        }
        // The halves of a suspected request are tested at once.
        let is_suspected = (history.suspicion.as_ref()).is_some_and(Refusal::is_throttling);
        job.embedder.batch_limit.has_accepted(job.texts.len())
            && (is_starved || history.has_waited || is_suspected)
    }

    fn retry_throttled(&mut self, job: Job<'a, T>, round: Round, failure: &Failure) -> Result {
        let embedder = job.embedder;
        let texts = job.texts.len();
        let retries = job.history.retries;
        let required_ms = failure.retry_after_ms.map_or(NEW_SIZE_WAIT_MS, |_| 0);
        let is_starved = self.starved_for_ms(round) >= Some(required_ms);
        let retried = self.retry(job, round, failure, Fault::Throttled);
        // A size that was never accepted may exceed the whole quota. If its `Retry-After` is too long
        // to wait for, the host would retry that size forever.
        if (is_starved || retried.is_err())
            && !embedder.batch_limit.has_accepted(texts)
            && texts > 1
        {
            self.starved_ms = None;
            self.lower_limit(embedder, texts, Oversize::Throttled);
        }
        if retries > 0 && retried.is_ok() {
            // Let the other requests overtake one that is throttled again.
            self.requests.waiting.rotate_left(1);
        }
        retried
    }

    fn retry(
        &mut self,
        mut job: Job<'a, T>,
        round: Round,
        failure: &Failure,
        fault: Fault,
    ) -> Result {
        job.history.retries += 1;
        let mut cause = failure.clone();
        if fault == Fault::Throttled {
            cause.code = "throttled".into();
        }
        let retried = self.requests.retry(job, round, &cause);
        retried.map_err(|_| Error::Retryable(failure.clone()))
    }

    fn lower_limit(&self, embedder: &Embedder, texts: usize, cause: Oversize) {
        if embedder.batch_limit.lower(texts, cause) {
            let message = "the embeddings service accepts fewer texts in a request than `batch_texts`, so the sink sends smaller requests";
            let limit = embedder.batch_limit.get().to_string();
            let fields = [
                ("attribute", &*embedder.settings.attribute),
                ("texts", &limit),
            ];
            self.requests.host.log(Level::Info, message, &fields);
        }
    }
}
