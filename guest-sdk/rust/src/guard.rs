//! Tracks the HTTP requests that a `DocumentStore` or `EventTarget` makes during one call. If the
//! sink ignores a failed request, the call still fails, so that no rows are lost. The JavaScript and
//! Python SDKs have the same rule, which the section "Failed requests" of `guest-sdk/README.md` states.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::rc::Rc;

use crate::{
    Clock, Error, Exchange, Failure, Http, HttpError, Level, Log, Request, Response, Result,
};

/// A row that the sink has rejected.
pub(crate) struct Rejection {
    pub(crate) id: String,
    pub(crate) category: String,
    pub(crate) message: String,
}

/// The log field that tells the host, which also watches for ignored failures, that one was handled.
pub(crate) const HANDLED: &str = "mz:handled";

/// A request that is in flight or has failed.
struct Tracked {
    fingerprint: u64,
    /// `None` while the request is in flight.
    error: Option<Error>,
    /// The request's body, if it got a server error.
    failed_body: Option<Vec<u8>>,
    is_rejected: bool,
}

/// The requests that are still in flight, or that failed and were not retried successfully.
#[derive(Clone, Default)]
struct Unresolved(Rc<RefCell<Vec<Tracked>>>);

/// Wraps the host during one call of the sink, and records the call's requests and rejected rows.
pub(crate) struct Guard<'a, H> {
    host: &'a H,
    unresolved: Unresolved,
    rejections: RefCell<Vec<Rejection>>,
}

/// A row that was rejected, with its position in the batch.
pub(crate) type Rejected = (u64, Rejection);

/// Runs `call` with a guarded host, and returns the rows that it rejected. `rows` lists the id and
/// the batch position of each row that the call may reject.
///
/// Fails if `call` returns success while a request is unresolved: still in flight, refused by the
/// host, or failed with a 408, 425, 429, 5xx or no response. A later identical request with another
/// status resolves the failure, and so can a rejected row or [`HANDLED`].
pub(crate) fn guarded<'a, 'r, H>(
    host: &'a H,
    rows: impl IntoIterator<Item = (&'r str, u64)>,
    call: impl FnOnce(&Guard<'a, H>) -> Result,
) -> Result<Vec<Rejected>> {
    let guard = Guard {
        host,
        unresolved: Unresolved::default(),
        rejections: RefCell::default(),
    };
    call(&guard)?;
    if let Some(Tracked { error, .. }) = unhandled(guard.unresolved.0.take()) {
        let message =
            "the sink returned while a request was still open; call `wait` on every exchange";
        return Err(error.unwrap_or_else(|| Error::permanent("request-open", message)));
    }
    let rejections = guard.rejections.into_inner();
    if rejections.is_empty() {
        return Ok(Vec::new());
    }
    let positions: BTreeMap<_, _> = rows.into_iter().collect();
    let rejected = rejections.into_iter().map(|rejection| {
        let position = *positions.get(&*rejection.id).ok_or_else(unknown_row)?;
        Ok((position, rejection))
    });
    rejected.collect()
}

/// Returns a request that must fail the call. Each rejected row excuses one server error, and with it those
/// of the larger requests that it was split from.
fn unhandled(mut requests: Vec<Tracked>) -> Option<Tracked> {
    let rejections = requests
        .iter()
        .filter(|request| request.is_rejected)
        .count();
    let is_inexcusable = |request: &Tracked| rejections == 0 || request.failed_body.is_none();
    let at = requests.iter().rposition(is_inexcusable).or_else(|| {
        let bodies = requests.iter().flat_map(|request| &request.failed_body);
        let bodies: Vec<_> = bodies.map(|body| (body.len(), words(body))).collect();
        let is_split = |(size, whole): &(usize, BTreeSet<&[u8]>)| {
            (bodies.iter()).any(|(part_size, part)| {
                part_size < size && !part.is_empty() && part.is_subset(whole)
            })
        };
        let mut unsplit = (0..bodies.len()).filter(|at| !is_split(&bodies[*at]));
        unsplit.nth(rejections)
    })?;
    Some(requests.swap_remove(at))
}

/// The words of a body, by which its parts are recognised in any format.
fn words(body: &[u8]) -> BTreeSet<&[u8]> {
    let words = body.split(|byte| byte.is_ascii() && !byte.is_ascii_alphanumeric());
    words.filter(|word| !word.is_empty()).collect()
}

/// Hashes a request so that its retries can be recognised. The origin and the headers are omitted,
/// because a retry may go to another node or be signed again.
fn fingerprint(request: &Request) -> u64 {
    let path = request.url.splitn(4, '/').nth(3);
    let mut hasher = DefaultHasher::new();
    (&request.method, path, &request.body).hash(&mut hasher);
    hasher.finish()
}

fn ignored(outcome: &str, retry_after_ms: Option<u32>) -> Error {
    let message = format!("the sink ignored a request that got {outcome}");
    Error::Retryable(
        Failure::new("request-failed", message)
            .advise(
                "check each one with `success()?`, or call `host.mark_handled()` if you have \
                 dealt with it",
            )
            .retry_after_ms(retry_after_ms),
    )
}

impl Unresolved {
    fn record(&self, fingerprint: u64, body: Vec<u8>, result: Result<&Response, &HttpError>) {
        let is_server_error = result.is_ok_and(|response| response.status >= 500);
        let error = match result {
            Ok(response) if matches!(response.status, 408 | 425 | 429 | 500..) => Some(ignored(
                &format!("status {}", response.status),
                response.retry_after_ms(),
            )),
            Ok(_) => None,
            Err(HttpError::NotSent(_) | HttpError::MaybeSent(_)) => {
                Some(ignored("no response", None))
            }
            Err(refused) => Some(refused.clone().into()),
        };
        let mut unresolved = self.0.borrow_mut();
        unresolved.retain(|request| request.fingerprint != fingerprint);
        unresolved.extend(error.map(|error| Tracked {
            fingerprint,
            error: Some(error),
            failed_body: is_server_error.then_some(body),
            is_rejected: false,
        }));
    }
}

pub(crate) struct GuardedExchange<E> {
    exchange: E,
    fingerprint: u64,
    body: Vec<u8>,
    unresolved: Unresolved,
}

impl<E: Exchange> Exchange for GuardedExchange<E> {
    fn wait(self) -> Result<Response, HttpError> {
        let result = self.exchange.wait();
        self.unresolved
            .record(self.fingerprint, self.body, result.as_ref());
        result
    }
}

impl<H: Http> Http for Guard<'_, H> {
    type Exchange = GuardedExchange<H::Exchange>;

    fn start(&self, request: Request) -> Result<Self::Exchange, HttpError> {
        let fingerprint = fingerprint(&request);
        let unresolved = self.unresolved.clone();
        let body = request.body.clone();
        let exchange = self.host.start(request);
        let exchange =
            exchange.inspect_err(|error| unresolved.record(fingerprint, Vec::new(), Err(error)))?;
        unresolved.0.borrow_mut().push(Tracked {
            fingerprint,
            error: None,
            failed_body: None,
            is_rejected: false,
        });
        Ok(GuardedExchange {
            exchange,
            fingerprint,
            body,
            unresolved,
        })
    }

    fn send(&self, request: Request) -> Result<Response, HttpError> {
        let fingerprint = fingerprint(&request);
        let body = request.body.clone();
        let result = self.host.send(request);
        self.unresolved.record(fingerprint, body, result.as_ref());
        result
    }
}

impl<H: Clock> Clock for Guard<'_, H> {
    fn now_ms(&self) -> u64 {
        self.host.now_ms()
    }

    fn monotonic_ns(&self) -> u64 {
        self.host.monotonic_ns()
    }

    fn sleep_ms(&self, milliseconds: u32) {
        self.host.sleep_ms(milliseconds);
    }
}

impl<H: Log> Log for Guard<'_, H> {
    fn log(&self, level: Level, message: &str, fields: &[(&str, &str)]) {
        if matches!(fields, [(HANDLED, _)]) {
            // A denied request cannot be handled.
            let mut unresolved = self.unresolved.0.borrow_mut();
            let can_handle = |request: &Tracked| matches!(request.error, Some(Error::Retryable(_)));
            if let Some(at) = unresolved.iter().rposition(can_handle) {
                unresolved.remove(at);
            }
        }
        self.host.log(level, message, fields);
    }

    fn record_rejection(&self, id: &str, category: &str, message: &str) -> bool {
        // A row can make a server fail, and rejecting it is how the sink handles that response.
        let mut unresolved = self.unresolved.0.borrow_mut();
        let is_open =
            |request: &&mut Tracked| request.failed_body.is_some() && !request.is_rejected;
        if let Some(request) = unresolved.iter_mut().rfind(is_open) {
            request.is_rejected = category != crate::documents::AWAITS_RECORD;
        }
        self.rejections.borrow_mut().push(Rejection {
            id: id.into(),
            category: category.into(),
            message: message.into(),
        });
        true
    }
}

pub(crate) fn unknown_row() -> Error {
    let message = "`reject` needs the id of a row that the running `put`, `delete` or `send` got";
    Error::permanent("unknown-row", message)
}
