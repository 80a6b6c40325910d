//! Opens a connection to a granted server as a request would, and sends nothing on it.
//!
//! reqwest connects only for a request. A layer around its connector therefore inspects the finished
//! connection and returns an error in its place, so the request never gets one.

use std::error::Error;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use mz_sink_message::Message;
use tokio::io::AsyncReadExt as _;
use tower::BoxError;
use tower::util::AndThenLayer;
use url::Url;

use crate::exchange::describe;
use crate::{HttpClient, HttpError};

/// A TLS 1.3 server refuses a client certificate only after the client has finished its handshake,
/// and a port forwarder without a backend closes a connection only after accepting it.
const REFUSAL_WAIT: Duration = Duration::from_millis(300);

/// How far a successful handshake got.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Handshake {
    /// A TCP connection to the server was opened.
    Tcp,
    /// The TLS handshake with the server has completed.
    Tls,
    /// Without TLS there is no tunnel, so only a request makes the proxy connect to the server.
    ProxyOnly,
}

#[derive(Debug, thiserror::Error)]
#[error("the connection was established")]
struct Established;

impl HttpClient {
    /// Resolves the server of `url`, connects and completes TLS. The error is for the operator.
    pub async fn handshake(&self, url: &Url) -> Result<Handshake, Message> {
        let explain = |error: HttpError| match error {
            HttpError::Denied(denial) => denial.text,
            error => error.guest_message().advise("check the URL"),
        };
        let Some(route) = self.shared.routes.get(&url.origin()) else {
            return Err(self.shared.options.policy.other_place(url).text);
        };
        let builder = route.unpooled().await.map_err(explain)?;
        let client = builder.connector_layer(AndThenLayer::new(discard)).build();
        let request = client
            .map_err(describe)?
            .head(url.origin().ascii_serialization());
        match (request.send().await, route.proxy()) {
            (Err(error), proxy) if !is_established(&error) => Err(match proxy {
                Some(proxy) => {
                    let proxy = proxy.url().origin().ascii_serialization();
                    format!("through the proxy {proxy}: {}", describe(error)).into()
                }
                None => describe(error),
            }),
            _ if url.scheme() == "https" => Ok(Handshake::Tls),
            (_, Some(_)) => Ok(Handshake::ProxyOnly),
            (_, None) => Ok(Handshake::Tcp),
        }
    }
}

async fn discard<C: hyper::rt::Read + Unpin>(connection: C) -> Result<C, BoxError> {
    let mut connection = TokioIo::new(connection);
    match tokio::time::timeout(REFUSAL_WAIT, connection.read_u8()).await {
        Ok(Err(error)) => Err(format!("the server closed the connection: {error}").into()),
        Ok(Ok(_)) | Err(_) => Err(Established.into()),
    }
}

fn is_established(error: &(dyn Error + 'static)) -> bool {
    error.is::<Established>() || error.source().is_some_and(is_established)
}
