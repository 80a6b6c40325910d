//! Tracks the HTTP requests that a `DocumentStore` or `EventTarget` makes during one call. If the
//! sink ignores a failed request, the call still fails, so that no rows are lost.

use std::cell::RefCell;
use std::collections::BTreeMap;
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

/// The fingerprint of a request, and its error. The error is `None` while the request is in flight.
type Tracked = (u64, Option<Error>);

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
/// status resolves the failure.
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
    if let Some((_, error)) = guard.unresolved.0.take().pop() {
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

/// Hashes a request so that its retries can be recognised. The origin and the headers are omitted,
/// because a retry may go to another node or be signed again.
fn fingerprint(request: &Request) -> u64 {
    let path = request.url.splitn(4, '/').nth(3);
    let mut hasher = DefaultHasher::new();
    (&request.method, path, &request.body).hash(&mut hasher);
    hasher.finish()
}

fn ignored(outcome: &str, retry_after_ms: Option<u32>) -> Error {
    let message =
        format!("the sink ignored a request that got {outcome}; check each one with `success()?`");
    Error::Retryable(Failure::new("request-failed", message).retry_after_ms(retry_after_ms))
}

impl Unresolved {
    fn record(&self, fingerprint: u64, result: Result<&Response, &HttpError>) {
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
        unresolved.retain(|(other, _)| *other != fingerprint);
        unresolved.extend(error.map(|error| (fingerprint, Some(error))));
    }
}

pub(crate) struct GuardedExchange<E> {
    exchange: E,
    fingerprint: u64,
    unresolved: Unresolved,
}

impl<E: Exchange> Exchange for GuardedExchange<E> {
    fn wait(self) -> Result<Response, HttpError> {
        let result = self.exchange.wait();
        self.unresolved.record(self.fingerprint, result.as_ref());
        result
    }
}

impl<H: Http> Http for Guard<'_, H> {
    type Exchange = GuardedExchange<H::Exchange>;

    fn start(&self, request: Request) -> Result<Self::Exchange, HttpError> {
        let (fingerprint, unresolved) = (fingerprint(&request), self.unresolved.clone());
        let exchange = self.host.start(request);
        let exchange = exchange.inspect_err(|error| unresolved.record(fingerprint, Err(error)))?;
        unresolved.0.borrow_mut().push((fingerprint, None));
        Ok(GuardedExchange {
            exchange,
            fingerprint,
            unresolved,
        })
    }

    fn send(&self, request: Request) -> Result<Response, HttpError> {
        let fingerprint = fingerprint(&request);
        let result = self.host.send(request);
        self.unresolved.record(fingerprint, result.as_ref());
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
        self.host.log(level, message, fields);
    }

    fn record_rejection(&self, id: &str, category: &str, message: &str) -> bool {
        // Treat the most recent unresolved request as handled, unless it is still in flight. The
        // rejected row may have caused that request's server error, and rejecting the row is how a
        // sink handles such an error.
        let mut unresolved = self.unresolved.0.borrow_mut();
        unresolved.pop_if(|(_, error)| error.is_some());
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
