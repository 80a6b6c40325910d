//! Checks the method and URL of a request, once for consecutive requests that share them.
//!
//! The result depends only on those two strings and on the policy, which never changes for a client.
//! Headers, secrets, addresses and limits are checked for every request.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use reqwest::Method;
use url::{Origin, Position, Url};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::policy::{HttpPolicy, METHODS};
use super::{HttpError, placeholder, reading};

/// The longest URL that is cached, because no budget accounts for the cache.
const MAX_CACHED_URL_BYTES: usize = 1024;

/// A method and a URL that are valid and granted.
pub(super) struct Destination {
    pub(super) method: Method,
    pub(super) url: Url,
    /// The origin of `url`.
    pub(super) origin: Arc<Origin>,
    /// The numbers of the grants that allow the method and the URL. Never empty.
    pub(super) grants: Vec<usize>,
    /// A hash of the method and the path.
    pub(super) route_hash: u64,
    /// A hash of the method, the path and the query.
    pub(super) query_hash: u64,
    /// Whether the URL contains the placeholder of a secret.
    pub(super) has_placeholder: bool,
}

pub(super) fn parse_method(name: &str) -> Result<Method, HttpError> {
    let method = Method::from_bytes(name.as_bytes()).ok();
    let method = method.filter(|method| METHODS.contains(&method.as_str()));
    method.ok_or_else(|| {
        HttpError::Invalid(format!("the method must be one of {}", METHODS.join(", ")).into())
    })
}

impl Destination {
    fn check(method: Method, url: &str, policy: &HttpPolicy) -> Result<Self, HttpError> {
        let invalid = |problem: String| HttpError::Invalid(problem.into());
        let url = reading::read(url).map_err(|error| invalid(format!("the URL {error}")))?;
        let grants = policy.granted(&url, &method)?.numbers();
        // `http::Uri` rejects some URLs that `Url` accepts.
        http::Uri::try_from(url.as_str())
            .map_err(|error| invalid(format!("the URL cannot be sent: {error}")))?;
        let hash = |seed, text: &str| xxh3_64_with_seed(text.as_bytes(), seed);
        let route_hash = hash(hash(0, method.as_str()), url.path());
        Ok(Self {
            origin: Arc::new(url.origin()),
            grants,
            route_hash,
            query_hash: hash(route_hash, url.query().unwrap_or_default()),
            has_placeholder: placeholder::is_in(url[Position::BeforePath..].as_bytes()),
            method,
            url,
        })
    }
}

/// The last destination that a client has checked, with its URL as the guest wrote it.
#[derive(Default)]
pub(super) struct DestinationCache(Mutex<Option<(String, Arc<Destination>)>>);

impl DestinationCache {
    /// Checks a method and a URL. `policy` must be the same in every call.
    pub(super) fn check(
        &self,
        method: Method,
        url: String,
        policy: &HttpPolicy,
    ) -> Result<Arc<Destination>, HttpError> {
        if let Some((last_url, last)) = &*self.last()
            && *last_url == url
            && last.method == method
        {
            return Ok(last.clone());
        }
        let destination = Arc::new(Destination::check(method, &url, policy)?);
        if url.capacity() <= MAX_CACHED_URL_BYTES {
            *self.last() = Some((url, destination.clone()));
        }
        Ok(destination)
    }

    fn last(&self) -> MutexGuard<'_, Option<(String, Arc<Destination>)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use mz_sink_sandbox::budget::Budget;

    use super::*;
    use crate::{Denied, HttpClient, HttpGrant, HttpOptions, Request};

    const URL: &str = "https://example.com/hooks";

    fn policy() -> HttpPolicy {
        let grant = HttpGrant {
            methods: Some(vec!["POST".into()]),
            ..HttpGrant::to(URL)
        };
        HttpPolicy::parse(&[grant], &[]).unwrap()
    }

    #[test]
    fn a_repeated_url_is_checked_once_unless_it_is_long() {
        let policy = policy();
        let cache = DestinationCache::default();
        let check = |url: &str| cache.check(Method::POST, url.into(), &policy).unwrap();
        assert!(Arc::ptr_eq(&check(URL), &check(URL)));
        let long = format!("{URL}/{}", "a".repeat(MAX_CACHED_URL_BYTES));
        assert_eq!(check(&long).url.as_str(), long);
        assert!(!Arc::ptr_eq(&check(&long), &check(&long)));
    }

    #[test]
    fn a_granted_request_does_not_let_a_similar_one_pass() {
        let options = HttpOptions {
            policy: policy(),
            ..HttpOptions::default()
        };
        let client = HttpClient::new(options).unwrap();
        let budget = Budget::new(1 << 20, Arc::default());
        let check = |method: &str, url: &str, header: &str| {
            let request = Request {
                method: method.into(),
                url: url.into(),
                headers: vec![(header.into(), "1".into())],
                body: Vec::new(),
                timeout_ms: None,
            };
            client.check(request, &budget)
        };
        for (method, url, header, code) in [
            ("PUT", URL, "accept", Denied::Method),
            ("POST", &format!("{URL}2"), "accept", Denied::Place),
            ("POST", URL, "x-tenant", Denied::Header),
        ] {
            assert_eq!(check("POST", URL, "accept"), Ok(()));
            for _ in 0..2 {
                let refusal = check(method, url, header);
                assert!(matches!(refusal, Err(HttpError::Denied(denial)) if denial.code == code));
            }
        }
    }
}
