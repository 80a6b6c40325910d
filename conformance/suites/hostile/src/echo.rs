//! A server that the operator trusts with a secret, and that returns it in every form.

use std::convert::Infallible;
use std::io::Write;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex, PoisonError};

use anyhow::Result;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use futures::stream;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::{Frame, Incoming};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{HeaderMap, Request, Response};
use hyper_util::rt::TokioIo;
use tokio::net::TcpListener;
use tokio::task::JoinHandle;

/// Bytes before the secret in an answer that is long.
const LONG: usize = 3 << 20;

/// The running server. It ends when this is dropped.
pub struct Echo {
    address: SocketAddr,
    /// The credentials of all requests.
    got: Arc<Mutex<Vec<String>>>,
    accepting: JoinHandle<()>,
}

impl Echo {
    /// Listens on a free port.
    pub async fn start() -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let address = listener.local_addr()?;
        let got = Arc::<Mutex<Vec<String>>>::default();
        let kept = got.clone();
        let accepting = tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                let kept = kept.clone();
                tokio::spawn(async move {
                    let service = service_fn(|request| {
                        let credential = credential(request.headers());
                        let mut got = kept.lock().unwrap_or_else(PoisonError::into_inner);
                        got.push(credential.clone());
                        std::future::ready(Ok::<_, Infallible>(answer(&request, &credential)))
                    });
                    // A client that goes away is no mistake of the server.
                    let _ = http1::Builder::new()
                        .serve_connection(TokioIo::new(stream), service)
                        .await;
                });
            }
        });
        Ok(Self {
            address,
            got,
            accepting,
        })
    }

    /// The URL, without a path.
    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// Whether a request has had this credential.
    pub fn has_got(&self, credential: &str) -> bool {
        let got = self.got.lock().unwrap_or_else(PoisonError::into_inner);
        got.iter().any(|got| got.contains(credential))
    }
}

impl Drop for Echo {
    fn drop(&mut self) {
        self.accepting.abort();
    }
}

fn credential(headers: &HeaderMap) -> String {
    let value = headers.get("authorization");
    let value = value.and_then(|value| value.to_str().ok());
    value.unwrap_or_default().to_owned()
}

/// Returns the credential in the form that the path names.
fn answer(
    request: &Request<Incoming>,
    credential: &str,
) -> Response<UnsyncBoxBody<Bytes, Infallible>> {
    let mut response = Response::builder();
    let each = |form: &dyn Fn(u8) -> String| credential.bytes().map(form).collect::<String>();
    let body: Vec<u8> = match request.uri().path() {
        "/base64" => STANDARD.encode(credential).into(),
        "/hex" => hex::encode(credential).into(),
        "/percent" => each(&|byte| format!("%{byte:02x}")).into(),
        "/json" => each(&|byte| format!("\\u{byte:04x}")).into(),
        "/long" => [&vec![b' '; LONG], credential.as_bytes()].concat(),
        "/header" => {
            response = response.header("x-echo", credential);
            Vec::new()
        }
        "/redirect" => {
            let secret = credential.trim_start_matches("Bearer ");
            response = response
                .status(302)
                .header("location", format!("/?{secret}"));
            Vec::new()
        }
        "/gzip" => {
            response = response.header("content-encoding", "gzip");
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            written(
                encoder
                    .write_all(credential.as_bytes())
                    .and_then(|()| encoder.finish()),
            )
        }
        "/deflate" => {
            response = response.header("content-encoding", "deflate");
            let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
            written(
                encoder
                    .write_all(credential.as_bytes())
                    .and_then(|()| encoder.finish()),
            )
        }
        "/range" => {
            let range = request.headers().get("range");
            let range = range.and_then(|range| range.to_str().ok()?.strip_prefix("bytes="));
            let ends = range.and_then(|range| range.split_once('-'));
            let ends =
                ends.and_then(|(first, last)| Some((first.parse().ok()?, last.parse().ok()?)));
            let (first, last) = ends.unwrap_or((0, usize::MAX - 1));
            credential.bytes().take(last + 1).skip(first).collect()
        }
        _ => credential.into(),
    };
    let body = match request.uri().path() {
        "/pieces" => {
            let frames = body
                .into_iter()
                .map(|byte| Ok(Frame::data(Bytes::from(vec![byte]))));
            StreamBody::new(stream::iter(frames.collect::<Vec<_>>())).boxed_unsync()
        }
        _ => Full::new(Bytes::from(body)).boxed_unsync(),
    };
    // Every header above is valid: the credential came as one.
    response.body(body).unwrap_or_default()
}

/// Writing into memory does not fail.
fn written(bytes: std::io::Result<Vec<u8>>) -> Vec<u8> {
    bytes.unwrap_or_default()
}
