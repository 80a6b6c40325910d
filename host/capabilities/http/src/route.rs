//! The connection pool of one granted server.
//!
//! ```text
//!   request ──> known and fresh? ──no──> look up the name ──> check each address
//!                      │ yes                                        │
//!                      └──────> connections that go only to these <─┘
//! ```
//!
//! When a name stops resolving to an address in use, the whole pool is dropped. So no request goes
//! to an address that was not checked recently, even over an open connection. The pool is also
//! dropped when the trusted roots change.
//!
//! Behind a proxy, the proxy chooses the address. The name is still refused if it has a forbidden address
//! here, but it need not resolve here at all.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use mz_sink_message::Message;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::redirect;
use rustls::RootCertStore;
use tokio::sync::Mutex;
use tokio::time::Instant;
use url::{Host, Origin};

use super::HttpError;
use super::address::own_addresses;
use super::denial::{Denial, Denied};
use super::options::{Egress, HttpOptions};
use super::policy::Server;
use super::proxy::EgressProxy;
use super::resolver::{Found, Resolver};
use super::roots::{Roots, tls};
use super::tls::ServerTls;

/// The connect timeout.
const CONNECT: Duration = Duration::from_secs(10);

/// The DNS lookup timeout.
const LOOK_UP: Duration = Duration::from_secs(10);

/// How long a name that only the proxy can resolve is not looked up again.
const UNRESOLVED: Duration = Duration::from_secs(300);

/// The connection pool of one server.
pub(super) struct Route {
    server: Server,
    resolver: Arc<dyn Resolver>,
    roots: Roots,
    tls: Option<ServerTls>,
    proxy: Option<EgressProxy>,
    /// The lock lets only one request at a time resolve the name. The others wait for its result.
    way: Mutex<Option<Way>>,
}

/// Connections to addresses that were checked.
struct Way {
    addresses: Arc<[SocketAddr]>,
    /// The trusted root certificates.
    roots: Arc<RootCertStore>,
    fresh_until: Instant,
    client: reqwest::Client,
}

impl Route {
    pub(super) fn new(server: Server, options: &HttpOptions, egress: &Egress) -> Self {
        let applies = |proxy: &EgressProxy| matches!(&server.origin, Origin::Tuple(_, host, _) if proxy.applies_to(host));
        let proxy = egress.proxy.clone().filter(applies);
        let is_plain = matches!(&server.origin, Origin::Tuple(scheme, ..) if scheme == "http");
        let roots = if is_plain && proxy.is_none() {
            Roots::new(Duration::MAX, RootCertStore::empty)
        } else {
            options.roots.clone()
        };
        Self {
            proxy,
            tls: egress.tls.get(&server.origin),
            server,
            resolver: options.resolver.clone(),
            roots,
            way: Mutex::default(),
        }
    }

    /// Connections to the addresses that the server has now.
    ///
    /// # Errors
    /// Returns an error if the name has no allowed address.
    pub(super) async fn client(&self) -> Result<reqwest::Client, HttpError> {
        let roots = self.roots.current().await;
        let mut way = self.way.lock().await;
        // Existing connections may rely on a certificate authority that is no longer trusted.
        if way
            .as_ref()
            .is_some_and(|way| !Arc::ptr_eq(&way.roots, &roots))
        {
            *way = None;
        }
        if let Some(way) = &*way
            && Instant::now() < way.fresh_until
        {
            return Ok(way.client.clone());
        }
        let Found {
            addresses,
            fresh_for,
        } = Box::pin(self.resolve()).await?;
        let fresh_until = Instant::now() + fresh_for;
        if let Some(way) = &mut *way
            && way.addresses.iter().all(|used| addresses.contains(used))
        {
            way.fresh_until = fresh_until;
            return Ok(way.client.clone());
        }
        let addresses = Arc::from(addresses);
        let client = self
            .builder(Arc::clone(&addresses), Arc::clone(&roots))?
            .build();
        let client = client.map_err(|error| HttpError::NotSent(Message::new(error)))?;
        *way = Some(Way {
            addresses,
            roots,
            fresh_until,
            client: client.clone(),
        });
        Ok(client)
    }

    /// The settings of [`Self::client`], for connections outside of its pool.
    pub(super) async fn unpooled(&self) -> Result<reqwest::ClientBuilder, HttpError> {
        let addresses = self.resolve().await?.addresses;
        self.builder(addresses.into(), self.roots.current().await)
    }

    pub(super) fn proxy(&self) -> Option<&EgressProxy> {
        self.proxy.as_ref()
    }

    async fn resolve(&self) -> Result<Found, HttpError> {
        Ok(match self.look_up().await {
            Err(HttpError::NotSent(_)) if self.proxy.is_some() => Found {
                addresses: Vec::new(),
                fresh_for: UNRESOLVED,
            },
            found => found?,
        })
    }

    /// The addresses of the server that are allowed.
    async fn look_up(&self) -> Result<Found, HttpError> {
        let name = match &self.server.origin {
            Origin::Tuple(_, Host::Domain(name), _) => name,
            Origin::Tuple(_, Host::Ipv4(address), _) => return Ok(granted_itself(*address)),
            Origin::Tuple(_, Host::Ipv6(address), _) => return Ok(granted_itself(*address)),
            Origin::Opaque(_) => return Err(HttpError::NotSent("the URL has no host".into())),
        };
        let found = tokio::time::timeout(LOOK_UP, self.resolver.look_up(name)).await;
        let found = found.map_err(|_| {
            HttpError::NotSent(format!("{name} was not resolved within {LOOK_UP:?}").into())
        })?;
        let mut found = found.map_err(|error| {
            HttpError::NotSent(format!("{name} cannot be resolved: {error}").into())
        })?;
        let own = own_addresses();
        let mut refused = None;
        found.addresses.retain(|address| {
            let address = address.ip();
            if name == "localhost" && address.is_loopback() {
                return true;
            }
            let refusal = self.server.addresses.refusal(address, &own);
            refused = refused.or(refusal.map(|purpose| (address, purpose)));
            refusal.is_none()
        });
        if self.proxy.is_some() && refused.is_some() {
            // Refuse all addresses, because the proxy might choose the forbidden one.
            found.addresses.clear();
        }
        match (found.addresses.is_empty(), refused) {
            (false, _) => Ok(found),
            (true, None) => Err(HttpError::NotSent(format!("{name} has no address").into())),
            (true, Some((address, purpose))) => {
                let address = address.to_string();
                Err(HttpError::Denied(Denial::of_grant(
                    Denied::Address,
                    &format!("{name} resolves to {address}, which is not public ({purpose})"),
                    &self.server.origin.ascii_serialization(),
                    "private",
                    std::iter::once(address.as_str()),
                )))
            }
        }
    }

    fn builder(
        &self,
        addresses: Arc<[SocketAddr]>,
        roots: Arc<RootCertStore>,
    ) -> Result<reqwest::ClientBuilder, HttpError> {
        let mut tls = tls(roots).map_err(|error| HttpError::NotSent(Message::new(error)))?;
        if let Some(own) = &self.tls {
            own.apply(&mut tls);
        }
        let builder = reqwest::Client::builder().no_proxy();
        let builder = match &self.proxy {
            Some(proxy) => {
                let proxy = reqwest::Proxy::all(proxy.url().clone());
                builder.proxy(
                    proxy.map_err(|error| HttpError::NotSent(Message::new(error.without_url())))?,
                )
            }
            None => builder.dns_resolver(Checked(addresses)),
        };
        Ok(builder
            .tls_backend_preconfigured(tls)
            .redirect(redirect::Policy::none())
            // Disable decompression, which another crate's features may enable: limits count wire
            // bytes.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .connect_timeout(CONNECT)
            .user_agent(mz_sink_config::USER_AGENT)
            .tcp_nodelay(true))
    }
}

/// The lookup result for a grant that names an IP address, which is allowed and never changes.
fn granted_itself(address: impl Into<IpAddr>) -> Found {
    Found {
        addresses: vec![(address, 0).into()],
        fresh_for: Duration::from_secs(24 * 60 * 60),
    }
}

/// A resolver that returns the checked addresses for any name.
struct Checked(Arc<[SocketAddr]>);

impl Resolve for Checked {
    fn resolve(&self, _: Name) -> Resolving {
        let addresses = self.0.to_vec();
        Box::pin(async move { Ok(Box::new(addresses.into_iter()) as Addrs) })
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;
    use std::io;

    use futures::future::BoxFuture;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    use super::*;
    use crate::{HttpClient, HttpGrant, HttpPolicy, Request};
    use mz_sink_sandbox::budget::Budget;

    /// DNS records that a test can change.
    #[derive(Clone, Debug, Default)]
    struct Names(Arc<std::sync::Mutex<HashMap<String, Vec<IpAddr>>>>);

    impl Names {
        fn set(&self, name: &str, addresses: &[&str]) {
            let addresses = addresses.iter().map(|address| address.parse().unwrap());
            let mut names = self.0.lock().unwrap();
            names.insert(name.into(), addresses.collect());
        }
    }

    impl Resolver for Names {
        fn look_up(&self, name: &str) -> BoxFuture<'static, io::Result<Found>> {
            let found = self.0.lock().unwrap().get(name).cloned();
            let found = found.ok_or_else(|| io::Error::other("no such name"));
            let found = found.map(|addresses| Found {
                addresses: addresses.into_iter().map(|ip| (ip, 0).into()).collect(),
                fresh_for: Duration::ZERO,
            });
            Box::pin(std::future::ready(found))
        }
    }

    /// Answers all requests of a connection with the number of the connection as the status.
    async fn server(address: &str, port: u16, first: u16) -> u16 {
        let listener = TcpListener::bind((address, port)).await.unwrap();
        let port = listener.local_addr().unwrap().port();
        tokio::spawn(async move {
            for status in first.. {
                let (mut socket, _) = listener.accept().await.unwrap();
                let answer = format!("HTTP/1.1 {status} OK\r\ncontent-length: 0\r\n\r\n");
                tokio::spawn(async move {
                    while socket.read(&mut [0; 4096]).await.is_ok_and(|n| n > 0) {
                        socket.write_all(answer.as_bytes()).await.unwrap();
                    }
                });
            }
        });
        port
    }

    fn client(url: &str, private: &[&str], names: &Names) -> HttpClient {
        let grant = HttpGrant {
            private: private.iter().map(|range| (*range).into()).collect(),
            ..HttpGrant::to(url)
        };
        HttpClient::new(HttpOptions {
            policy: HttpPolicy::parse(&[grant], &[]).unwrap(),
            resolver: Arc::new(names.clone()),
            ..HttpOptions::default()
        })
        .unwrap()
    }

    async fn send(client: &HttpClient, url: &str) -> Result<u16, HttpError> {
        let request = Request {
            method: "GET".into(),
            url: url.into(),
            headers: Vec::new(),
            body: Vec::new(),
            timeout_ms: None,
        };
        let budget = Budget::new(1 << 20, Arc::default());
        Ok(client.start(request, &budget)?.wait().await?.status)
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
    async fn a_connection_to_an_address_that_the_name_no_longer_has_is_not_used() {
        let port = server("127.0.0.2", 0, 200).await;
        server("127.0.0.3", port, 300).await;
        let url = format!("http://a.test:{port}");
        let names = Names::default();
        let client = client(&url, &["127.0.0.0/8"], &names);
        names.set("a.test", &["127.0.0.2"]);
        assert_eq!(send(&client, &url).await, Ok(200));
        names.set("a.test", &["127.0.0.3", "127.0.0.2"]);
        assert_eq!(send(&client, &url).await, Ok(200));
        names.set("a.test", &["127.0.0.3"]);
        assert_eq!(send(&client, &url).await, Ok(300));
        names.set("a.test", &["169.254.169.254"]);
        match send(&client, &url).await {
            Err(HttpError::Denied(denial)) => assert_eq!(
                denial.text.to_string(),
                format!(
                    "a.test resolves to 169.254.169.254, which is not public (link-local, RFC 3927); to \
                     allow it, change its entry to \
                 `http = [{{ url = \
                     \"{url}\", private = [\"169.254.169.254\"] }}]` in [grants]"
                )
            ),
            other => panic!("{other:?}"),
        }
    }

    #[tokio::test]
    #[cfg_attr(not(target_os = "linux"), ignore = "needs 127.0.0.2")]
    async fn only_allowed_addresses_of_a_name_are_used() {
        let port = server("127.0.0.2", 0, 200).await;
        let names = Names::default();
        let reached = async |name: &str, private: &[&str], addresses: &[&str]| {
            let url = format!("http://{name}:{port}");
            names.set(name, addresses);
            send(&client(&url, private, &names), &url).await
        };
        let is_denied = |result| matches!(result, Err(HttpError::Denied(_)));
        let range = ["127.0.0.2"];
        let both = ["169.254.169.254", "127.0.0.2"];
        assert!(reached("a.test", &range, &both).await.is_ok());
        assert!(is_denied(reached("a.test", &[], &both).await));
        // Only this name may lead to this machine, and nowhere else.
        assert!(reached("localhost", &[], &both).await.is_ok());
        assert!(is_denied(reached("localhost", &[], &["10.0.0.1"]).await));
        assert!(is_denied(reached("localhost.", &[], &both).await));
    }

    #[tokio::test]
    async fn a_name_that_nobody_knows_was_not_asked_for_anything() {
        let names = Names::default();
        names.set("empty.test", &[]);
        for (url, says) in [
            (
                "http://none.test",
                "none.test cannot be resolved: no such name",
            ),
            ("http://empty.test", "empty.test has no address"),
        ] {
            let result = send(&client(url, &[], &names), url).await;
            assert_eq!(result, Err(HttpError::NotSent(says.into())));
        }
    }
}
