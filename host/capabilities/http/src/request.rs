//! Checks a request and prepares it for sending. No I/O happens here.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mz_sink_message::Message;
use reqwest::Method;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use url::Url;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::basic::Login;
use super::credentials::{Credentials, RequestedCredential};
use super::destination::{Destination, DestinationCache, parse_method};
use super::options::HttpOptions;
use super::policy::Granted;
use super::signing::SigningRule;
use super::{HttpError, Request, headers};
use mz_sink_sandbox::budget::{Budget, Held, Permit};
use mz_sink_sandbox::{Limit, RequestId};

/// Bytes that each header counts in addition to its name and value, as in HTTP/2.
pub(super) const HEADER: usize = 32;

/// Most headers of a request. `HeaderMap` panics when it gets more than about 24,000.
const MOST_HEADERS: usize = 10_000;

/// The headers that are added to every request: `accept`, `accept-encoding`, `content-length`, `host` and
/// `user-agent`. Room for them saves rebuilding the map.
const ADDED_HEADERS: usize = 5;

/// The approximate host memory of an exchange in bytes, without its URL, headers and body.
const EXCHANGE: usize = 16 << 10;

/// The warning does not quote the URL, because the placeholder may come from a row.
const PLACEHOLDER_IN_URL: &str = "a URL contains a `{{secret:NAME}}` placeholder, which was sent \
    literally, because the host replaces placeholders only in headers; unless it comes from a row, \
    send the secret in a header";

/// A request with its secrets inserted. Has no `Debug`, so that they cannot be logged.
pub(super) struct PreparedRequest {
    pub(super) destination: Arc<Destination>,
    /// The number of the grant that allows it.
    pub(super) grant: usize,
    pub(super) headers: HeaderMap,
    /// Which headers have a secret, with its name.
    secrets: Vec<(HeaderName, String)>,
    /// Basic authentication with a secret.
    login: Option<Login>,
    /// For the operator, if a placeholder is sent literally.
    pub(super) warning: Option<String>,
    /// The credentials that the secrets were taken from.
    pub(super) credentials: Arc<Credentials>,
    /// The rules that sign the request when it is sent. A rule with an identity is the only one.
    pub(super) signing: Vec<SigningRule>,
    /// Owns its memory permit, and is kept in case the request must be resent.
    pub(super) body: Bytes,
    pub(super) timeout: Duration,
    /// Whether the response is useless without its whole body.
    pub(super) needs_body: bool,
    /// Accounts for the memory of everything but the body.
    _permit: Permit,
}

impl PreparedRequest {
    /// Whether it has a secret or a signature.
    pub(super) fn has_credentials(&self) -> bool {
        !self.secrets.is_empty() || self.login.is_some() || !self.signing.is_empty()
    }

    /// Omits the origin and the headers, because a retry may go to another node or be signed again.
    pub(super) fn id(&self) -> RequestId {
        let destination = &self.destination;
        RequestId {
            route: destination.route_hash,
            content: xxh3_64_with_seed(&self.body, destination.query_hash),
            bytes: self.body.len(),
            is_read: matches!(destination.method, Method::GET | Method::HEAD),
        }
    }

    /// Replaces the request's secrets and signing rules with those of `credentials`.
    pub(super) fn renew(&mut self, credentials: Arc<Credentials>) {
        for (header, name) in &self.secrets {
            if let Some(secret) = credentials.secret(name) {
                self.headers.insert(header, secret.sent.clone());
            }
        }
        if let Some(login) = &self.login
            && let Ok(header) = login.header(&credentials, &self.destination.url)
        {
            self.headers.insert(AUTHORIZATION, header);
        }
        for rule in &mut self.signing {
            if let Some(renewed) = credentials.rule(rule.name()) {
                *rule = renewed.clone();
            }
        }
        self.credentials = credentials;
    }
}

/// Bytes of the URL and the headers so far.
struct Head<'a> {
    bytes: usize,
    allowed: usize,
    budget: &'a Budget,
}

impl Head<'_> {
    fn add(&mut self, bytes: usize) -> Result<(), HttpError> {
        self.bytes = self.bytes.saturating_add(bytes);
        let wanted = self.bytes as u64;
        let allowed = self.allowed as u64;
        let usage = self.budget.usage();
        Ok(usage.check(Limit::HttpHeaders, wanted, allowed)?)
    }
}

/// Checks a request and puts the secrets in.
pub(super) fn prepare(
    request: Request,
    options: &HttpOptions,
    destinations: &DestinationCache,
    credentials: Arc<Credentials>,
    budget: &Budget,
) -> Result<PreparedRequest, HttpError> {
    let method = parse_method(&request.method)?;
    let mut head = Head {
        bytes: 0,
        allowed: options.header_bytes,
        budget,
    };
    // The length is checked first, because parsing a long URL takes time and memory.
    head.add(request.url.len())?;
    let destination = destinations.check(method, request.url, &options.policy)?;
    let url = &destination.url;
    let mut granted = options.policy.entries(&destination.grants);
    let wanted = request.body.len() as u64;
    let allowed = options.request_bytes as u64;
    let usage = budget.usage();
    usage.check(Limit::HttpRequest, wanted, allowed)?;
    let (mut headers, secrets, signing) =
        fill(&request.headers, url, &credentials, &mut granted, &mut head)?;
    // Rows can reach a URL or a login, so a placeholder that is not replaced there is no error.
    let (login, warning) = match log_in(&mut headers, url, &credentials) {
        Ok(login) => {
            let is_in_url = destination.has_placeholder;
            (login, is_in_url.then(|| PLACEHOLDER_IN_URL.into()))
        }
        Err(reason) => {
            let warning = "a placeholder in Basic authentication was sent literally";
            (None, Some(format!("{warning}: {reason}")))
        }
    };
    if login.is_some() {
        head.add(headers[AUTHORIZATION].len())?;
    }
    let body = Held::new(budget.take(request.body.capacity())?, request.body);
    Ok(PreparedRequest {
        grant: granted.number(),
        needs_body: true,
        headers,
        secrets,
        login,
        warning,
        signing: signing.into_iter().cloned().collect(),
        body: Bytes::from_owner(body),
        timeout: request
            .timeout_ms
            .map_or(options.timeout, |ms| Duration::from_millis(ms.into()))
            .min(options.timeout),
        destination,
        credentials,
        _permit: budget.take(EXCHANGE + head.bytes)?,
    })
}

/// Replaces the encoded placeholders of Basic authentication, if there are any.
fn log_in(
    headers: &mut HeaderMap,
    url: &Url,
    credentials: &Credentials,
) -> Result<Option<Login>, Message> {
    // A sensitive value is a secret that the host has inserted, and not the guest's text.
    let header = headers
        .get(AUTHORIZATION)
        .filter(|header| !header.is_sensitive());
    let header = header.and_then(|header| header.to_str().ok());
    let Some(login) = header.map_or(Ok(None), Login::parse)? else {
        return Ok(None);
    };
    headers.insert(AUTHORIZATION, login.header(credentials, url)?);
    Ok(Some(login))
}

/// Headers, those of them that have a secret, and the rules by which the request is to be signed.
type Filled<'a> = (HeaderMap, Vec<(HeaderName, String)>, Vec<&'a SigningRule>);

fn fill<'a>(
    headers: &[(String, String)],
    url: &Url,
    credentials: &'a Credentials,
    granted: &mut Granted<'_>,
    head: &mut Head<'_>,
) -> Result<Filled<'a>, HttpError> {
    let invalid = |message: Message| Err(HttpError::Invalid(message));
    if headers.len() > MOST_HEADERS {
        return invalid(format!("there are more than {MOST_HEADERS} headers").into());
    }
    let mut map = HeaderMap::with_capacity(headers.len() + ADDED_HEADERS);
    let mut secrets = Vec::new();
    let mut signing = Vec::new();
    let mut unusual = Vec::new();
    for (name, text) in headers {
        head.add(name.len() + text.len() + HEADER)?;
        let name = HeaderName::from_bytes(name.as_bytes())
            .map_err(|_| HttpError::Invalid("a header name is not valid".into()))?;
        let is_usual = headers::is_usual(&name);
        if !is_usual && headers::is_of_host(&name) {
            return invalid(format!("the header {name} is set by the host").into());
        }
        match credentials.asked(&name, text, url)? {
            None => {
                if !is_usual {
                    unusual.push(name.clone());
                }
                let value = HeaderValue::from_str(text).map_err(|_| {
                    HttpError::Invalid(
                        format!("the value of the header {name} is not valid").into(),
                    )
                })?;
                map.append(name, value);
            }
            Some(RequestedCredential::Secret(secret)) => {
                head.add(secret.sent.len().saturating_sub(text.len()))?;
                map.append(secret.header.clone(), secret.sent.clone());
                secrets.push((secret.header.clone(), secret.name.clone()));
            }
            Some(RequestedCredential::Signatures(rules)) => {
                if !std::mem::replace(&mut signing, rules).is_empty() {
                    return invalid("a request can have only one signature".into());
                }
            }
        }
    }
    granted.headers(&unusual)?;
    let is_repeated = |name: &&HeaderName| map.get_all(*name).iter().count() > 1;
    if let Some(name) = secrets.iter().map(|(name, _)| name).find(is_repeated) {
        return invalid(
            format!("the header {name} contains a secret, so it must appear only once").into(),
        );
    }
    for rule in &signing {
        rule.check(&map)?;
    }
    Ok((map, secrets, signing))
}
