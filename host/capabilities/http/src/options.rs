//! Options of the HTTP client.

use std::sync::Arc;
use std::time::Duration;

use http::HeaderMap;

use super::endpoint_override::EndpointOverride;
use super::keyring::KeyStore;
use super::policy::HttpPolicy;
use super::proxy::EgressProxy;
use super::rate::HttpRate;
use super::resolver::{Resolver, SystemResolver};
use super::roots::Roots;
use super::secrets::Secret;
use super::signing::SigningRule;
use super::tls::TlsSettings;

/// Adds the headers that name the running trace, such as `traceparent`.
pub type TraceHeaders = fn(&mut HeaderMap);

/// The grants and limits of a client.
#[derive(Debug)]
pub struct HttpOptions {
    /// The allow-list.
    pub policy: HttpPolicy,
    /// Secrets, and where they may go.
    pub secrets: Vec<Secret>,
    /// Request signing rules.
    pub signing: Vec<SigningRule>,
    /// Reloads secrets and signing keys; `None` if they never change.
    pub keys: Option<Arc<dyn KeyStore>>,
    /// Trusted root certificates. Default: the system's.
    pub roots: Roots,
    /// The DNS resolver. Default: the system's.
    pub resolver: Arc<dyn Resolver>,
    /// Endpoint overrides, used only in tests.
    pub stand_ins: Vec<EndpointOverride>,
    /// The sink's overall rate limit.
    pub rate: HttpRate,
    /// Longest time for a whole exchange, and for waiting before it.
    pub timeout: Duration,
    /// Bytes of a request body, at most.
    pub request_bytes: usize,
    /// Bytes of a response body, at most.
    pub response_bytes: usize,
    /// Bytes of the URL and the headers of a request, and of the headers of a response, at most;
    /// each header counts 32 bytes more.
    pub header_bytes: usize,
    /// Exchanges at the same time. Further ones wait.
    pub in_flight: usize,
    /// Adds trace headers for the grants that enable `trace`; `None` if tracing is off.
    pub trace_headers: Option<TraceHeaders>,
}

impl Default for HttpOptions {
    fn default() -> Self {
        Self {
            policy: HttpPolicy::default(),
            secrets: Vec::new(),
            signing: Vec::new(),
            keys: None,
            roots: Roots::default(),
            resolver: Arc::new(SystemResolver),
            stand_ins: Vec::new(),
            rate: HttpRate::default(),
            timeout: Duration::from_secs(60),
            request_bytes: 64 << 20,
            response_bytes: 64 << 20,
            header_bytes: 64 << 10,
            in_flight: 16,
            trace_headers: None,
        }
    }
}

/// How connections leave the host. Separate from [`HttpOptions`], whose fields are frozen because
/// callers construct it with struct literals.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Egress {
    /// CA files and client certificates of single servers.
    pub tls: TlsSettings,
    /// The egress proxy, if there is one.
    pub proxy: Option<EgressProxy>,
}
