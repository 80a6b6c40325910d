//! The server that clients see. It has a certificate, knows who may ask, and spoils answers.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::Context;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use http_body_util::BodyExt as _;
use hyper::body::Incoming;
use hyper::header::{AUTHORIZATION, HOST, HeaderValue, WWW_AUTHENTICATE};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, Request, Response, StatusCode, client};
use hyper_util::rt::TokioIo;
use rustls::ServerConfig;
use rustls::pki_types::PrivateKeyDer;
use tokio::net::{TcpListener, TcpStream, UnixStream};
use tokio::task::{JoinHandle, JoinSet};
use tokio_rustls::TlsAcceptor;

use crate::fault::{Body, Fault, full};

/// The user whom the registry knows.
pub const USER: &str = "robot";
/// The password of this user. Nothing but a login may contain it.
pub const PASSWORD: &str = "canary-registry-password-51c8";
/// The token that a login gives. Only the registry may get it.
pub const TOKEN: &str = "canary-registry-token-7d02";

/// Who may ask.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// Everybody.
    Open,
    /// Who sends the password with each request.
    Password,
    /// Who got a token for the password.
    Token,
}

/// A request that has arrived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Seen {
    /// The path.
    pub path: String,
    /// The header `Authorization`.
    pub authorization: Option<String>,
}

/// A server with a certificate for `localhost` and `127.0.0.1`.
pub struct Front {
    address: SocketAddr,
    certificate: String,
    shared: Arc<Shared>,
    accepting: JoinHandle<()>,
}

struct Shared {
    address: SocketAddr,
    registry: PathBuf,
    state: Mutex<State>,
}

struct State {
    access: Access,
    faults: Vec<(String, Fault)>,
    seen: Vec<Seen>,
}

impl Front {
    /// Starts a server before the registry at a socket.
    pub(crate) async fn start(registry: PathBuf) -> anyhow::Result<Self> {
        let names = ["localhost", "127.0.0.1"].map(String::from);
        let identity = rcgen::generate_simple_self_signed(names)?;
        let key = PrivateKeyDer::try_from(identity.signing_key.serialize_der());
        let key = key.map_err(anyhow::Error::msg)?;
        let tls =
            ServerConfig::builder_with_provider(Arc::new(mz_sink_connect::tls::crypto_provider()))
                .with_safe_default_protocol_versions()?
                .with_no_client_auth()
                .with_single_cert(vec![identity.cert.der().clone()], key)?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let shared = Arc::new(Shared {
            address,
            registry,
            state: Mutex::new(State {
                access: Access::Open,
                faults: Vec::new(),
                seen: Vec::new(),
            }),
        });
        let acceptor = TlsAcceptor::from(Arc::new(tls));
        Ok(Self {
            address,
            certificate: identity.cert.pem(),
            accepting: tokio::spawn(accept(listener, acceptor, shared.clone())),
            shared,
        })
    }

    /// The port.
    #[must_use]
    pub fn port(&self) -> u16 {
        self.address.port()
    }

    /// Its certificate, PEM. It is its own authority.
    #[must_use]
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// Changes who may ask.
    pub fn set_access(&self, access: Access) {
        self.shared.state().access = access;
    }

    /// Spoils the answers to all requests whose path contains this text.
    pub fn add_fault(&self, path: &str, fault: Fault) {
        self.shared.state().faults.push((path.to_owned(), fault));
    }

    /// Answers as the registry does.
    pub fn clear_faults(&self) {
        self.shared.state().faults.clear();
    }

    /// Takes the requests that have arrived since the last call.
    #[must_use]
    pub fn seen(&self) -> Vec<Seen> {
        std::mem::take(&mut self.shared.state().seen)
    }
}

impl Drop for Front {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

async fn accept(listener: TcpListener, tls: TlsAcceptor, shared: Arc<Shared>) {
    // Dropped when this task ends, which closes the connections.
    let mut connections = JoinSet::new();
    while let Ok((stream, _)) = listener.accept().await {
        connections.spawn(serve(stream, tls.clone(), shared.clone()));
    }
}

async fn serve(stream: TcpStream, tls: TlsAcceptor, shared: Arc<Shared>) {
    // A client that does not trust the certificate goes away here.
    let Ok(stream) = tls.accept(stream).await else {
        return;
    };
    let service = service_fn(|request| shared.answer(request));
    // Many tests end a connection early.
    let _ = http1::Builder::new()
        .serve_connection(TokioIo::new(stream), service)
        .await;
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn answer(&self, request: Request<Incoming>) -> anyhow::Result<Response<Body>> {
        let path = request.uri().to_string();
        let authorization = request.headers().get(AUTHORIZATION);
        let authorization = authorization
            .and_then(|value| value.to_str().ok())
            .map(String::from);
        let (access, fault) = {
            let mut state = self.state();
            state.seen.push(Seen {
                path: path.clone(),
                authorization: authorization.clone(),
            });
            let fault = state.faults.iter().find(|(part, _)| path.contains(part));
            (state.access, fault.map(|(_, fault)| fault.clone()))
        };
        let password = BASE64.encode(format!("{USER}:{PASSWORD}"));
        let has = |expected: String| authorization.as_ref() == Some(&expected);
        if let Some(fault) = &fault
            && let Some(answer) = fault.instead(&path).await
        {
            return Ok(answer);
        }
        if path.starts_with("/token?") {
            let is_known = has(format!("Basic {password}"));
            let answer = format!(r#"{{"token":"{TOKEN}","expires_in":300}}"#);
            return Ok(match is_known && path.contains("scope=repository") {
                true => Response::new(full(answer)),
                false => status(StatusCode::UNAUTHORIZED),
            });
        }
        let (is_allowed, challenge) = match access {
            Access::Open => (true, String::new()),
            Access::Password => (
                has(format!("Basic {password}")),
                "Basic realm=\"test\"".into(),
            ),
            Access::Token => {
                let realm = format!("https://localhost:{}/token", self.address.port());
                let challenge = format!("Bearer realm=\"{realm}\",service=\"test\"");
                (has(format!("Bearer {TOKEN}")), challenge)
            }
        };
        if !is_allowed {
            let mut answer = status(StatusCode::UNAUTHORIZED);
            answer
                .headers_mut()
                .insert(WWW_AUTHENTICATE, challenge.try_into()?);
            return Ok(answer);
        }
        let (mut answer, bytes) = self.forward(request).await?;
        match fault {
            Some(fault) => fault.spoil(&mut answer, bytes),
            None => *answer.body_mut() = full(bytes),
        }
        Ok(answer)
    }

    /// Asks the registry itself.
    async fn forward(
        &self,
        mut request: Request<Incoming>,
    ) -> anyhow::Result<(Response<Body>, Vec<u8>)> {
        let headers = request.headers_mut();
        headers.remove(AUTHORIZATION);
        headers.insert("x-forwarded-proto", HeaderValue::from_static("https"));
        headers.get(HOST).context("a request without a host")?;
        let is_head = request.method() == Method::HEAD;
        let stream = UnixStream::connect(&self.registry).await?;
        let (mut sender, connection) = client::conn::http1::handshake(TokioIo::new(stream)).await?;
        tokio::spawn(connection);
        let (head, body) = sender.send_request(request).await?.into_parts();
        let bytes = match is_head {
            true => Vec::new(),
            false => body.collect().await?.to_bytes().to_vec(),
        };
        Ok((Response::from_parts(head, full("")), bytes))
    }
}

fn status(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(full(""));
    *response.status_mut() = status;
    response
}
