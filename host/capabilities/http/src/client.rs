//! Starts granted requests. `exchange` sends them.

use std::collections::HashMap;
use std::sync::Arc;

use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::task::JoinHandle;
use tracing::Instrument as _;
use url::Origin;

use super::address::AddressRules;
use super::destination::DestinationCache;
use super::exchange::Shared;
use super::keyring::Keyring;
use super::observed::ObservedRequest;
use super::options::{Egress, HttpOptions, TraceHeaders};
use super::policy::Server;
use super::queue::{PendingRequest, SinkQueue};
use super::rate::{RateLimiter, RateLimiters};
use super::request::{self, PreparedRequest};
use super::route::Route;
use super::{HttpError, Request, Response, retry_after};
use mz_sink_sandbox::budget::Budget;
use mz_sink_sandbox::interpose::{Call, Interposed};
use mz_sink_sandbox::{Hazard, OpenRequest, Reporter, RequestOutcome, ResponseHead};

/// Why the client cannot be set up.
#[derive(Debug, thiserror::Error)]
#[error("the HTTP client cannot be set up: {0}")]
pub struct HttpSetupError(String);

/// Sends the HTTP requests that the grants allow. Clones share connections and limits.
#[derive(Clone)]
pub struct HttpClient {
    pub(super) shared: Arc<Shared>,
    /// The rate limit that all sinks of the tenant share.
    tenant: RateLimiter,
    queue: Arc<SinkQueue>,
    trace_headers: Option<TraceHeaders>,
    needs_bodies: bool,
}

impl std::fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HttpClient")
            .field("policy", &self.shared.options.policy)
            .finish_non_exhaustive()
    }
}

/// A running request. Dropping it cancels it, but the server may still process it.
pub struct Exchange {
    task: JoinHandle<Result<Response, HttpError>>,
    open: Option<(OpenRequest, ObservedRequest)>,
    /// The task's result, if [`Self::ready`] has already taken it.
    outcome: Option<Result<Response, HttpError>>,
}

impl Drop for Exchange {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Exchange {
    /// Waits for the response.
    ///
    /// # Errors
    /// See [`HttpError`].
    pub async fn wait(mut self) -> Result<Response, HttpError> {
        match self.outcome.take() {
            Some(outcome) => outcome,
            None => self.join().await,
        }
    }

    /// Waits at most `timeout`, and returns whether the exchange has ended.
    pub(crate) async fn ready(&mut self, timeout: std::time::Duration) -> bool {
        // Even a timeout of zero would wait for the next tick of tokio's timer.
        if self.outcome.is_none() && (self.task.is_finished() || !timeout.is_zero()) {
            self.outcome = tokio::time::timeout(timeout, self.join()).await.ok();
        }
        self.outcome.is_some()
    }

    async fn join(&mut self) -> Result<Response, HttpError> {
        let lost = |_| HttpError::MaybeSent("the request was cancelled".into());
        let result = (&mut self.task).await.map_err(lost).flatten();
        if let Some((open, observed)) = self.open.take() {
            observed.finish(&result);
            match &result {
                Err(HttpError::TooFast { wait, .. }) => {
                    open.rate_limited(retry_after::to_millis(*wait));
                }
                _ => open.finish(result.as_ref().ok().map(head)),
            }
        }
        result
    }
}

fn head(response: &Response) -> ResponseHead {
    ResponseHead {
        status: response.status,
        retry_after_ms: retry_after::parse(&response.headers).map(retry_after::to_millis),
    }
}

/// Connects a request to the guest's call that makes it.
pub(crate) struct Caller<'a> {
    pub(crate) interposer: Interposed,
    pub(crate) reporter: &'a Reporter,
    pub(crate) open: OpenRequest,
}

impl HttpClient {
    /// A client that is granted nothing.
    pub fn deny_all() -> Self {
        Self::with(HashMap::new(), HttpOptions::default(), Keyring::default())
    }

    /// A client with these grants.
    ///
    /// # Errors
    /// Returns an error if there are too many secrets to mask.
    pub fn new(options: HttpOptions) -> Result<Self, HttpSetupError> {
        Self::with_egress(options, &Egress::default())
    }

    /// A client with per-server TLS settings and a proxy.
    ///
    /// # Errors
    /// As [`Self::new`].
    pub fn with_egress(mut options: HttpOptions, egress: &Egress) -> Result<Self, HttpSetupError> {
        let servers = options.policy.servers().into_iter();
        let routes = servers.map(|server| {
            let origin = server.origin.clone();
            let route = Route::new(server, &options, egress);
            (origin, route)
        });
        let mut routes: HashMap<_, _> = routes.collect();
        let secrets = std::mem::take(&mut options.secrets);
        let signing = std::mem::take(&mut options.signing);
        let servers = routes.keys().cloned().collect();
        let keyring = Keyring::new((secrets, signing), options.keys.take(), servers)
            .map_err(|error| HttpSetupError(error.to_string()))?;
        for endpoint in &options.stand_ins {
            let server = Server {
                origin: endpoint.server.origin(),
                addresses: AddressRules::default(),
            };
            let route = Route::new(server, &options, egress);
            routes.insert(endpoint.server.origin(), route);
        }
        Ok(Self::with(routes, options, keyring))
    }

    fn with(routes: HashMap<Origin, Route>, options: HttpOptions, keyring: Keyring) -> Self {
        let slots = Semaphore::new(options.in_flight.clamp(1, Semaphore::MAX_PERMITS));
        Self {
            tenant: RateLimiter::default(),
            queue: Arc::default(),
            trace_headers: options.trace_headers,
            needs_bodies: true,
            shared: Arc::new(Shared {
                routes,
                limiter: RateLimiter::new(options.rate),
                of_grants: options.policy.rates().map(RateLimiter::new).collect(),
                options,
                destinations: DestinationCache::default(),
                keyring,
                slots,
                runtime: Handle::try_current().ok(),
            }),
        }
    }

    /// Also applies a rate limit that all sinks of a tenant share.
    pub fn set_tenant_limiter(&mut self, tenant: RateLimiter) {
        self.tenant = tenant;
    }

    /// Applies the sink's quotas and pauses.
    pub fn set_queue(&mut self, queue: Arc<SinkQueue>) {
        self.queue = queue;
    }

    /// Replaces [`HttpOptions::trace_headers`].
    pub fn set_trace_headers(&mut self, trace_headers: Option<TraceHeaders>) {
        self.trace_headers = trace_headers;
    }

    /// Makes a response whose body is late or broken count by its status, with an empty body.
    pub fn make_bodies_optional(&mut self) {
        self.needs_bodies = false;
    }

    /// Bytes of a request body, at most.
    pub(crate) fn request_bytes(&self) -> usize {
        self.shared.options.request_bytes
    }

    /// Bytes of the URL and the headers of a request, at most.
    pub(crate) fn header_bytes(&self) -> usize {
        self.shared.options.header_bytes
    }

    /// Checks whether a request would be sent. This sends nothing, resolves no name and does not
    /// wait.
    ///
    /// # Errors
    /// Returns an error if the request is refused.
    pub fn check(&self, request: Request, budget: &Budget) -> Result<(), HttpError> {
        self.prepare(request, budget).map(drop)
    }

    fn prepare(&self, request: Request, budget: &Budget) -> Result<PreparedRequest, HttpError> {
        let Shared {
            options,
            destinations,
            keyring,
            ..
        } = &*self.shared;
        request::prepare(request, options, destinations, keyring.current(), budget)
    }

    /// Starts a request, on the tokio runtime in which the client was made if there was one. `budget`
    /// is the memory that the host may hold for it and for its response.
    ///
    /// # Errors
    /// Returns an error if the request is refused before anything is sent.
    ///
    /// # Panics
    /// When the client was made outside of a tokio runtime, and is used outside of one.
    pub fn start(&self, request: Request, budget: &Budget) -> Result<Exchange, HttpError> {
        self.start_with(request, budget, None)
    }

    /// Like [`Self::start`], for a guest.
    pub(crate) fn start_with(
        &self,
        request: Request,
        budget: &Budget,
        caller: Option<Caller<'_>>,
    ) -> Result<Exchange, HttpError> {
        let ready = self.prepare(request, budget);
        let mut ready =
            ready.inspect_err(|_| budget.usage().traffic.record(RequestOutcome::NotSent))?;
        ready.needs_body = self.needs_bodies;
        let reporter = caller.as_ref().map(|caller| caller.reporter.clone());
        let (interposer, open) = caller.map_or((None, None), |mut caller| {
            if let Some(warning) = &ready.warning {
                caller.reporter.warn(Hazard::PlaceholderSent, warning);
            }
            let id = ready.id();
            caller.open.sent(id);
            let observed = ObservedRequest::start(caller.reporter.responses(), &ready, id.content);
            (caller.interposer, Some((caller.open, observed)))
        });
        let span = tracing::info_span!(
            "http",
            method = %ready.destination.method,
            host = ready.destination.url.host_str(),
            status = tracing::field::Empty
        );
        let policy = &self.shared.options.policy;
        if let Some(add) = self.trace_headers
            && policy.traces(ready.grant)
        {
            span.in_scope(|| add(&mut ready.headers));
        }
        let shared = self.shared.clone();
        let budget = budget.clone();
        let of_grant = shared.of_grants.get(ready.grant).cloned();
        let limiters = RateLimiters([
            ("grants.http.rate", of_grant.unwrap_or_default()),
            ("limits.http_rate", shared.limiter.clone()),
            ("http_rate", self.tenant.clone()),
        ]);
        let runtime = self.shared.runtime.clone().unwrap_or_else(Handle::current);
        let mut sending = PendingRequest {
            shared,
            queue: self.queue.clone(),
            ready,
            limiters,
            budget,
            interposer: interposer.clone(),
            reporter,
        };
        let task = match interposer {
            None => runtime.spawn(async move { sending.send().await }.instrument(span)),
            Some(interposer) => {
                let action = interposer.before(Call::Http {
                    method: sending.ready.destination.method.as_str(),
                    url: sending.ready.destination.url.as_str(),
                    body: &sending.ready.body,
                });
                runtime.spawn(sending.through(interposer, action).instrument(span))
            }
        };
        Ok(Exchange {
            task,
            open,
            outcome: None,
        })
    }
}
