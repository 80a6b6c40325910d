//! Sends a request and reads the response, within limits. An error says whether the server may have
//! processed the request.

use std::error::Error as _;
use std::time::{Duration, SystemTime};

use hyper::ext::ReasonPhrase;
use mz_sink_message::{Message, Part, fill, setting};
use reqwest::StatusCode;
use reqwest::header::{
    ACCEPT_ENCODING, CONTENT_ENCODING, CONTENT_LENGTH, HeaderMap, HeaderName, HeaderValue, RANGE,
};
use tokio::time::{Instant, timeout_at};
use url::Url;

use super::body::{self, Body};
use super::destination::{Destination, DestinationCache};
use super::keyring::Keyring;
use super::options::HttpOptions;
use super::quota::Quotas;
use super::rate::{RateLimiter, RateLimiters, Time, Waiter};
use super::request::{HEADER, PreparedRequest};
use super::route::Route;
use super::{HttpError, Response, gateway, retry_after};
use mz_sink_message::excerpt::causes;
use mz_sink_sandbox::Limit;
use mz_sink_sandbox::budget::{Budget, Held};
use std::collections::HashMap;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use url::Origin;

/// How long a successful response may take for a body that the sink does not need. Reading the body to its
/// end keeps the connection usable.
const OPTIONAL_BODY_WAIT: Duration = Duration::from_secs(1);

/// The remedy for a request that has reached `limits.http_timeout`.
pub(super) fn timeout_remedy() -> Vec<Part> {
    fill(
        "if it needs longer, raise {}",
        [setting("limits.http_timeout")],
    )
}

/// The state that all clones of a client share.
pub(super) struct Shared {
    /// Connection pools of the granted servers.
    pub(super) routes: HashMap<Origin, Route>,
    pub(super) options: HttpOptions,
    pub(super) destinations: DestinationCache,
    pub(super) keyring: Keyring,
    /// The rate limits of the sink and of each grant.
    pub(super) limiter: RateLimiter,
    pub(super) of_grants: Vec<RateLimiter>,
    pub(super) slots: Semaphore,
    /// The runtime for requests. The sink's own threads may be busy with other sinks.
    pub(super) runtime: Option<Handle>,
}

impl Shared {
    /// Sends a request that has left the queue.
    pub(super) async fn exchange(
        &self,
        ready: &mut PreparedRequest,
        (limiters, quotas): (&RateLimiters, &Quotas),
        budget: &Budget,
    ) -> Result<Response, HttpError> {
        let ends = Instant::now() + ready.timeout;
        if !ready.has_credentials() {
            return self.attempt(ready, (limiters, ends), budget).await;
        }
        let fresh = timeout_at(ends, self.keyring.fresh()).await;
        ready.renew(fresh.map_err(|_| {
            let timeout = ready.timeout;
            HttpError::NotSent(format!("the secrets were not reloaded within {timeout:?}").into())
        })?);
        self.authorize(ready, ends).await?;
        let response = self.attempt(ready, (limiters, ends), budget).await?;
        if !refuses_credentials(&response, !ready.signing.is_empty()) {
            return Ok(response);
        }
        match timeout_at(ends, Box::pin(self.replace_refused(ready))).await {
            Ok(Ok(true)) => {
                drop(response);
                let queued_at = Instant::now();
                quotas.take(Waiter::new(budget.usage())).await?;
                let ends = ends + queued_at.elapsed();
                self.authorize(ready, ends).await?;
                self.attempt(ready, (limiters, ends), budget).await
            }
            Ok(Ok(false)) if !self.keyring.is_stale() => Ok(response),
            Ok(Err(error)) => Err(error),
            // Return a retryable error: a sink treats the status as final, but the secret's source
            // may recover.
            _ => Err(HttpError::NotSent(
                Message::new(format!(
                    "the server responded with {}, and the secrets cannot be reloaded",
                    response.status
                ))
                .advise("check their files and commands"),
            )),
        }
    }

    /// Gives a request the current token of its rule's identity, if it has one.
    async fn authorize(&self, ready: &mut PreparedRequest, ends: Instant) -> Result<(), HttpError> {
        let rule = ready.signing.first();
        let Some(rule) = rule.filter(|rule| rule.identity().is_some()) else {
            return Ok(());
        };
        let obtain = async {
            let error = match rule.with_token().await {
                Err(error) => error,
                obtained => return obtained,
            };
            // The key may have been rotated in a source that is not watched, such as a command.
            let other = self.keyring.instead_of(&ready.credentials).await;
            match other.as_ref().and_then(|other| other.rule(rule.name())) {
                Some(rule) => rule.with_token().await,
                None => Err(error),
            }
        };
        // Boxes keep the rare paths out of the future that is copied and allocated for every request.
        let signing = timeout_at(ends, Box::pin(obtain)).await.map_err(|_| {
            rule.no_credentials(
                Message::new(format!("none arrived within {:?}", ready.timeout))
                    .advise("check that this machine can reach the identity's endpoint"),
            )
        })??;
        if let Some(rule) = signing {
            let masked = self.keyring.mask_token(&rule);
            masked.map_err(|error| rule.no_credentials(Message::new(error)))?;
            ready.signing = vec![rule];
        }
        Ok(())
    }

    /// Returns whether there are other credentials for a request that a server has refused.
    async fn replace_refused(&self, ready: &mut PreparedRequest) -> Result<bool, HttpError> {
        let refused = ready.signing.first().cloned();
        let other = self.keyring.instead_of(&ready.credentials).await;
        let has_other_secrets = other.is_some();
        if let Some(other) = other {
            ready.renew(other);
        }
        let has_other_token = match (ready.signing.first(), &refused) {
            (Some(rule), Some(refused)) => rule.replace_token(refused).await?,
            _ => false,
        };
        Ok(has_other_secrets || has_other_token)
    }

    async fn attempt(
        &self,
        ready: &PreparedRequest,
        (limiters, ends): (&RateLimiters, Instant),
        budget: &Budget,
    ) -> Result<Response, HttpError> {
        let Destination {
            method,
            url,
            origin,
            ..
        } = &*ready.destination;
        let body = &ready.body;
        let timeout = ready.timeout;
        let stand_ins = self.options.stand_ins.iter();
        let endpoint = stand_ins.filter_map(|endpoint| endpoint.url(url)).next();
        let place = endpoint.as_ref().unwrap_or(url);
        let other_origin = endpoint.as_ref().map(Url::origin);
        let Some(route) = self.routes.get(other_origin.as_ref().unwrap_or(origin)) else {
            return Err(HttpError::Denied(self.options.policy.other_place(url)));
        };
        let client = timeout_at(ends, route.client()).await.map_err(|_| {
            HttpError::NotSent(
                format!("{} was not resolved within {timeout:?}", address(url)).into(),
            )
        })??;
        let mut headers = ready.headers.clone();
        let now = SystemTime::now();
        for rule in &ready.signing {
            rule.sign(method, url, &mut headers, body, now)?;
        }
        // A byte range of a compressed body cannot be decoded.
        let encoding = match headers.contains_key(RANGE) {
            true => "identity",
            false => body::ACCEPTED,
        };
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static(encoding));
        budget.usage().traffic.record_sent(body.len());
        let exchange = async {
            let mut request = reqwest::Request::new(method.clone(), place.clone());
            *request.headers_mut() = headers;
            *request.body_mut() = Some(body.clone().into());
            gateway::declare_empty_body(&mut request);
            let response = client.execute(request).await;
            let response = response.map_err(|e| self.failure(e, url))?;
            gateway::check_forwarded(&response).map_err(HttpError::NotSent)?;
            self.read(response, ready, (limiters, ends), budget).await
        };
        // It is not known here whether anything was sent, so the server may have processed the
        // request.
        timeout_at(ends, exchange).await.map_err(|_| {
            let problem = Message::new(format!(
                "no answer within {timeout:?} from {}",
                address(url)
            ));
            // A sink can choose a shorter timeout, which the setting would not change.
            if timeout != self.options.timeout {
                return HttpError::MaybeSent(problem);
            }
            let problem = problem.append(", which may get the request again");
            HttpError::MaybeSent(problem.advise_parts(timeout_remedy()))
        })?
    }

    /// Reads the response in parts, as long as the limits allow more.
    async fn read(
        &self,
        mut response: reqwest::Response,
        ready: &PreparedRequest,
        (limiters, ends): (&RateLimiters, Instant),
        budget: &Budget,
    ) -> Result<Response, HttpError> {
        let url = &ready.destination.url;
        let usage = budget.usage();
        let size =
            |(name, value): (&HeaderName, &HeaderValue)| name.as_str().len() + value.len() + HEADER;
        let head: usize = response.headers().iter().map(size).sum();
        let allowed = self.options.header_bytes as u64;
        usage.check(Limit::HttpHeaders, head as u64, allowed)?;
        let permit = budget.take(head)?;
        let mut headers = std::mem::take(response.headers_mut());
        let allowed = self.options.response_bytes as u64;
        let may_know = !self.keyring.current().mask(url).is_empty();
        let status = response.status();
        let half_left = ends.saturating_duration_since(Instant::now()) / 2;
        let body_ends = if ready.needs_body {
            ends
        } else if status.is_success() {
            Instant::now() + half_left.min(OPTIONAL_BODY_WAIT)
        } else {
            // The body explains the error, and can show that it is only throttling.
            Instant::now() + half_left
        };
        let reading = async {
            let mut body = Body::new(&encoding(&headers), may_know, budget, allowed)?;
            let mut received = 0;
            while let Some(part) = response.chunk().await.map_err(|e| self.failure(e, url))? {
                received += part.len();
                usage.traffic.record_received(part.len());
                let time = Time {
                    until: Some(ends),
                    allowed: self.options.timeout,
                };
                limiters.receive(part.len(), received, time, usage).await?;
                let mut part = &part[..];
                while !part.is_empty() {
                    part = &part[body.add(part)?..];
                    if !part.is_empty() {
                        tokio::task::yield_now().await;
                    }
                }
            }
            body.finish()
        };
        let (body, is_decoded) = match timeout_at(body_ends, reading).await {
            Ok(Ok(read)) => read,
            _ if !ready.needs_body => (Held::empty(budget), true),
            Ok(Err(error)) => return Err(error),
            Err(_) => {
                return Err(HttpError::MaybeSent(
                    format!(
                        "{} responded with {}, but its body did not end within {:?}",
                        address(url),
                        status.as_u16(),
                        ready.timeout
                    )
                    .into(),
                ));
            }
        };
        let credentials = match may_know {
            true => self.keyring.newest().await,
            false => self.keyring.current(),
        };
        let mask = credentials.mask(url);
        let (body, is_masked) = body::clean(body, mask, budget, allowed).await?;
        let reason = response.extensions().get::<ReasonPhrase>();
        let reason = reason.map(ReasonPhrase::as_bytes).unwrap_or_default();
        let status =
            gateway::normalized_status(response.status(), reason, &headers, &body).as_u16();
        if is_decoded {
            headers.remove(CONTENT_ENCODING);
        }
        // The original length is now wrong, and would reveal the length of a masked secret.
        if is_decoded || is_masked {
            headers.remove(CONTENT_LENGTH);
        }
        let headers = headers.iter().map(|(name, value)| {
            let value = String::from_utf8_lossy(value.as_bytes()).into_owned();
            (mask.text(name.as_str().to_owned()), mask.text(value))
        });
        let mut headers: Vec<_> = headers.collect();
        retry_after::normalize(&mut headers);
        Ok(Response {
            status,
            headers: Held::new(permit, headers),
            body,
        })
    }

    /// Converts a transport error. The message contains neither the path nor secrets.
    fn failure(&self, error: reqwest::Error, url: &Url) -> HttpError {
        let not_sent = error.is_connect() || error.is_builder();
        let mut text = describe(error.with_url(url.clone()));
        // The guest reads this, so the proxy is named by its setting.
        if self
            .routes
            .get(&url.origin())
            .and_then(Route::proxy)
            .is_some()
        {
            text = text.after("through grants.proxy: ");
        }
        let credentials = self.keyring.current();
        let mask = credentials.mask(url);
        let text = text.map_text(|text| mask.text(text.into()));
        match not_sent {
            true => HttpError::NotSent(text),
            false => HttpError::MaybeSent(text),
        }
    }
}

/// Some services respond to expired credentials with 403, and some of AWS with 400 and an error code.
fn refuses_credentials(response: &Response, is_signed: bool) -> bool {
    match StatusCode::from_u16(response.status) {
        Ok(StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => true,
        Ok(StatusCode::BAD_REQUEST) if is_signed => {
            let start = &response.body[..response.body.len().min(1024)];
            String::from_utf8_lossy(start).contains("ExpiredToken")
        }
        _ => false,
    }
}

/// The host and the port. The rest of a URL can hold row values.
fn address(url: &Url) -> String {
    let port = url.port_or_known_default().unwrap_or_default();
    format!("{}:{port}", url.host_str().unwrap_or_default())
}

/// Describes an error with the server's address, its causes and advice.
pub(super) fn describe(error: reqwest::Error) -> Message {
    let server = error.url().map(address);
    let error = error.without_url();
    let mut text = match server {
        Some(server) if error.is_connect() => format!("cannot connect to {server}"),
        Some(server) => format!("{error} ({server})"),
        None => error.to_string(),
    };
    text.extend(error.source().map(|cause| format!(": {}", causes(cause))));
    let message = Message::new(&text);
    if let Some(advice) = super::tls::advice(&text) {
        message.advise(advice)
    } else if text.contains("tcp connect error") {
        message.advise("check the URL and that the server is up")
    } else if text.contains("proxy authorization required") {
        message.advise(gateway::PROXY_LOGIN_ADVICE)
    } else {
        message
    }
}

/// All `content-encoding` headers, joined with commas.
fn encoding(headers: &HeaderMap) -> String {
    let encodings = headers.get_all(CONTENT_ENCODING).iter();
    let encodings = encodings.map(|encoding| String::from_utf8_lossy(encoding.as_bytes()));
    encodings.collect::<Vec<_>>().join(", ")
}
