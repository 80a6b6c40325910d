//! Sends requests to a registry, and follows where it leads within limits.

use std::error::Error as _;
use std::net::{IpAddr, SocketAddr};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use mz_sink_connect::tls::{CaFile, client_config, system_roots, system_verifier};
use mz_sink_message::Message;
use reqwest::dns::{Addrs, Name, Resolve, Resolving};
use reqwest::header::{ACCEPT, AUTHORIZATION, HeaderValue, LOCATION};
use reqwest::{Response, StatusCode, redirect};
use rustls::{ClientConfig, DEFAULT_VERSIONS};
use url::{Host, Url};

use crate::access::{self, AuthMethod};
use crate::error::FetchError;
use crate::options::{Login, MayReach, Options, Proxy};

/// How long connecting may take.
const CONNECT: Duration = Duration::from_secs(10);
/// How long a server may send nothing.
const SILENCE: Duration = Duration::from_secs(30);
/// Redirects for one request, at most.
const REDIRECTS: usize = 5;
/// Media types of manifests and of lists of manifests, and everything for the rest.
const ACCEPTED: &str = "application/vnd.oci.image.manifest.v1+json, \
                        application/vnd.oci.image.index.v1+json, */*";
/// The longest answer of a login service, in bytes.
const TOKEN: u64 = 1 << 20;
/// The registry with the names `docker.io/…` is at another host.
const DOCKER_HUB: [&str; 2] = ["docker.io", "registry-1.docker.io"];

/// Speaks to one registry about one repository.
pub(crate) struct Client {
    http: reqwest::Client,
    /// Where the registry is, such as `https://ghcr.io/`.
    registry: Url,
    /// The registry, for messages.
    pub server: String,
    repository: String,
    login: Option<Login>,
    may_reach: MayReach,
    has_proxy: bool,
    /// What the registry accepts. It goes to no other server.
    authorization: Option<HeaderValue>,
    /// Whether the last password began or ended with whitespace.
    is_password_padded: bool,
}

impl Client {
    pub fn new(options: &Options, proxy: Option<Proxy>) -> Result<Self, FetchError> {
        let host = match options.registry.as_str() {
            name if name == DOCKER_HUB[0] => DOCKER_HUB[1],
            other => other,
        };
        let setup = |error: &dyn std::fmt::Display| FetchError::Setup(Message::new(error));
        let registry = Url::parse(&format!("https://{host}/")).map_err(|error| setup(&error))?;
        let mut builder = reqwest::Client::builder().no_proxy();
        if let Some(Proxy { url, applies_to }) = proxy.clone() {
            builder = builder.proxy(reqwest::Proxy::custom(move |target| {
                applies_to(&target.host()?.to_owned()).then(|| url.clone())
            }));
        }
        let http = builder
            .tls_backend_preconfigured(tls(options.certificates.as_deref())?)
            .dns_resolver(Names {
                proxy: proxy.as_ref().map(|proxy| place(&proxy.url).to_owned()),
                registry: registry.host_str().unwrap_or_default().to_owned(),
                may_reach: options.may_reach.clone(),
            })
            // They are followed here, where each place is checked.
            .redirect(redirect::Policy::none())
            // Digests are those of the bytes that are sent.
            .no_gzip()
            .no_brotli()
            .no_zstd()
            .no_deflate()
            .connect_timeout(CONNECT)
            .read_timeout(SILENCE)
            .user_agent(concat!("mz-wasm-sink/", env!("CARGO_PKG_VERSION")))
            .build()
            .map_err(|error| setup(&error))?;
        Ok(Self {
            http,
            registry,
            server: options.registry.clone(),
            repository: options.repository.clone(),
            login: options.login.clone(),
            may_reach: options.may_reach.clone(),
            has_proxy: proxy.is_some(),
            authorization: None,
            is_password_padded: false,
        })
    }

    /// Asks for a part of the repository, such as `manifests/sha256:…`. Logs in if that is necessary.
    pub async fn get(&mut self, part: &str) -> Result<Response, FetchError> {
        let path = format!("v2/{}/{part}", self.repository);
        let url = self.registry.join(&path);
        let url = url.map_err(|error| FetchError::Setup(Message::new(error)))?;
        let mut response = self.send(url.clone()).await?;
        if response.status() == StatusCode::UNAUTHORIZED && self.authorization.is_none() {
            let method = access::auth_method(response.headers(), &self.repository);
            if let Some(method) = method {
                self.log_in(method).await?;
                response = self.send(url).await?;
            }
        }
        let server = self.server.clone();
        match response.status() {
            StatusCode::OK => Ok(response),
            StatusCode::NOT_FOUND => Err(FetchError::Missing {
                server,
                what: format!("{}/{part}", self.repository),
            }),
            StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN => {
                Err(self.refused(server, response.status()))
            }
            status => Err(FetchError::Status {
                server,
                status: status.as_u16(),
            }),
        }
    }

    /// Reads an answer of at most so many bytes.
    pub async fn read(
        &self,
        mut response: Response,
        what: &'static str,
        limit: u64,
    ) -> Result<Vec<u8>, FetchError> {
        let mut bytes = Vec::new();
        while let Some(part) = response.chunk().await.map_err(|e| self.lost(&e))? {
            bytes.extend_from_slice(&part);
            if bytes.len() as u64 > limit {
                return Err(FetchError::TooLong {
                    server: self.server.clone(),
                    what,
                    allowed: limit,
                });
            }
        }
        Ok(bytes)
    }

    /// The error for an answer that did not come, or not to its end.
    pub fn lost(&self, error: &reqwest::Error) -> FetchError {
        let mut reason = String::new();
        let mut source = error.source();
        while let Some(inner) = source {
            if let Some(RefusedAddress { name, address }) = inner.downcast_ref() {
                return self.elsewhere(name, address);
            }
            // The last one says most.
            reason = inner.to_string();
            source = inner.source();
        }
        if error.is_timeout() {
            reason = match error.is_connect() {
                true => format!("could not connect within {CONNECT:?}"),
                false => format!("it sent nothing for {SILENCE:?}"),
            };
        }
        FetchError::Lost {
            server: self.server.clone(),
            reason,
        }
    }

    /// Sends a request, and follows redirects. Registries often keep components on other servers.
    async fn send(&self, mut url: Url) -> Result<Response, FetchError> {
        for _ in 0..=REDIRECTS {
            let mut request = self.http.get(url.clone()).header(ACCEPT, ACCEPTED);
            if let Some(authorization) = &self.authorization
                && url.origin() == self.registry.origin()
            {
                request = request.header(AUTHORIZATION, authorization);
            }
            let response = request.send().await.map_err(|error| self.lost(&error))?;
            if !response.status().is_redirection() {
                return Ok(response);
            }
            let location = response.headers().get(LOCATION);
            let location = location.and_then(|location| location.to_str().ok());
            url = match location.and_then(|location| url.join(location).ok()) {
                Some(next) => self.allowed(next).await?,
                None => return Ok(response),
            };
        }
        Err(FetchError::Elsewhere {
            server: self.server.clone(),
            place: place(&url).to_owned(),
            reason: Message::new(format!("after {REDIRECTS} redirects")).advise("try again later"),
        })
    }

    /// Gets what the registry accepts as a proof.
    async fn log_in(&mut self, method: AuthMethod) -> Result<(), FetchError> {
        let password = match &self.login {
            None => None,
            Some(login) => {
                let read = login.password.clone();
                let read = tokio::task::spawn_blocking(move || read()).await;
                let password = read.map_err(|error| FetchError::Password(Message::new(error)))?;
                Some((&login.username, password.map_err(FetchError::Password)?))
            }
        };
        self.is_password_padded = password
            .as_ref()
            .is_some_and(|(_, text)| text.trim() != text);
        let request = match method {
            AuthMethod::Password => {
                let Some((username, password)) = password else {
                    return Err(self.refused(self.server.clone(), StatusCode::UNAUTHORIZED));
                };
                // The library makes the header, and is not used to send it.
                let request = self.http.get(self.registry.clone());
                let request = request.basic_auth(username, Some(password)).build();
                let request = request.map_err(|error| FetchError::Setup(Message::new(error)))?;
                self.authorization = request.headers().get(AUTHORIZATION).cloned();
                return Ok(());
            }
            AuthMethod::Token(url) => {
                let request = self.http.get(self.allowed(url).await?);
                match password {
                    Some((username, password)) => request.basic_auth(username, Some(password)),
                    None => request,
                }
            }
        };
        let response = request.send().await.map_err(|error| self.lost(&error))?;
        if response.status() != StatusCode::OK {
            let service = format!("the login service of {}", self.server);
            return Err(match response.status() {
                status
                    if status.is_client_error() && !matches!(status.as_u16(), 407 | 408 | 429) =>
                {
                    self.refused(service, status)
                }
                status => FetchError::Status {
                    server: service,
                    status: status.as_u16(),
                },
            });
        }
        let answer = self.read(response, "a token", TOKEN).await?;
        let answer: Option<access::Answer> = serde_json::from_slice(&answer).ok();
        let token = answer.and_then(access::Answer::token);
        let header = token.and_then(|token| HeaderValue::try_from(format!("Bearer {token}")).ok());
        let mut header = header.ok_or_else(|| FetchError::Lost {
            server: self.server.clone(),
            reason: "its login service returned no token".to_owned(),
        })?;
        header.set_sensitive(true);
        self.authorization = Some(header);
        Ok(())
    }

    /// Checks a place that the registry has named.
    async fn allowed(&self, url: Url) -> Result<Url, FetchError> {
        let place = place(&url);
        if url.scheme() != "https" {
            return Err(FetchError::Elsewhere {
                server: self.server.clone(),
                place: place.to_owned(),
                reason: Message::new("without encryption")
                    .advise("the registry's operator must fix that"),
            });
        }
        // Names are checked when they are resolved.
        let address = match url.host() {
            Some(Host::Ipv4(address)) => IpAddr::from(address),
            Some(Host::Ipv6(address)) => IpAddr::from(address),
            // The proxy resolves the name itself, so the check has to come first.
            Some(Host::Domain(name)) if self.has_proxy => {
                let found = tokio::net::lookup_host((name.to_owned(), 0)).await;
                let mut addresses = found.into_iter().flatten().map(|found| found.ip());
                match addresses.find(|address| !(self.may_reach)(*address)) {
                    Some(forbidden) => forbidden,
                    None => return Ok(url),
                }
            }
            _ => return Ok(url),
        };
        match url.host() == self.registry.host() || (self.may_reach)(address) {
            true => Ok(url),
            false => Err(self.elsewhere(place, &address)),
        }
    }

    fn elsewhere(&self, place: &str, address: &IpAddr) -> FetchError {
        FetchError::Elsewhere {
            server: self.server.clone(),
            place: place.to_owned(),
            reason: Message::new(format!("at {address}, which is not a public address"))
                .advise("if that is expected, add it to `private` of this registry"),
        }
    }

    fn refused(&self, server: String, status: StatusCode) -> FetchError {
        FetchError::Refused {
            server,
            repository: self.repository.clone(),
            status: status.as_u16(),
            remedy: match self.login {
                Some(_) if self.is_password_padded => {
                    "check password_secret: the password begins or ends with whitespace"
                }
                Some(_) => "check username and password_secret of this registry",
                None => {
                    "check the name, or add the registry with username and password_secret to the \
                     configuration"
                }
            },
        }
    }
}

/// The host of a URL, for messages. The rest can have a password.
fn place(url: &Url) -> &str {
    url.host_str().unwrap_or(url.scheme())
}

/// Resolves names. The operator has chosen the registry and the proxy, so they may be anywhere. The
/// registry has chosen all others.
struct Names {
    registry: String,
    proxy: Option<String>,
    may_reach: MayReach,
}

/// A name stands only for addresses that may not be reached.
#[derive(Debug, thiserror::Error)]
#[error("{name} resolves to {address}")]
struct RefusedAddress {
    name: String,
    address: IpAddr,
}

impl Resolve for Names {
    fn resolve(&self, name: Name) -> Resolving {
        let is_chosen =
            name.as_str() == self.registry || self.proxy.as_deref() == Some(name.as_str());
        let may_reach = self.may_reach.clone();
        Box::pin(async move {
            let found = tokio::net::lookup_host((name.as_str(), 0)).await?;
            let found: Vec<SocketAddr> = found.collect();
            let is_allowed = |found: &SocketAddr| is_chosen || may_reach(found.ip());
            let allowed: Vec<_> = found.iter().copied().filter(is_allowed).collect();
            match (allowed.is_empty(), found.first()) {
                (true, Some(refused)) => Err(RefusedAddress {
                    name: name.as_str().to_owned(),
                    address: refused.ip(),
                }
                .into()),
                _ => Ok(Box::new(allowed.into_iter()) as Addrs),
            }
        })
    }
}

/// Trusts the authorities of the system, and those in a file.
/// How a client checks the certificates of servers: with the authorities that the system trusts, and
/// with those in a PEM file.
///
/// # Errors
/// When the file cannot be used.
pub fn tls(file: Option<&Path>) -> Result<ClientConfig, FetchError> {
    let file = file.map(CaFile::open).transpose();
    let file =
        file.map_err(|error| FetchError::Setup(Message::new(error).advise("check certificates")))?;
    let verifier = system_verifier(Arc::new(system_roots()), file);
    client_config(DEFAULT_VERSIONS, verifier)
        .map_err(|error| FetchError::Setup(Message::new(error)))
}
