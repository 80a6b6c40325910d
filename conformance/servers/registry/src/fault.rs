//! What can go wrong between a client and a registry.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use futures::stream::{self, StreamExt as _};
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Full, StreamBody};
use hyper::body::Frame;
use hyper::header::{CONTENT_LENGTH, LOCATION};
use hyper::{Response, StatusCode};

/// The body of an answer, which can break off.
pub(crate) type Body = UnsyncBoxBody<Bytes, io::Error>;

/// What happens instead of the registry's answer, or to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The client is sent to the same path at another server, such as `https://127.0.0.1:8080`.
    Redirect(String),
    /// This status without a body.
    Status(u16),
    /// This text instead.
    Answer(String),
    /// No answer at all.
    Silence,
    /// A byte every 50 ms.
    Slow,
    /// The connection ends after so many bytes.
    Cut(usize),
    /// The last byte is another one.
    Changed,
    /// Zeros follow without an end.
    Endless,
}

/// A complete body.
pub(crate) fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into())
        .map_err(|never| match never {})
        .boxed_unsync()
}

impl Fault {
    /// The answer, if the registry is not asked.
    pub(crate) async fn instead(&self, path: &str) -> Option<Response<Body>> {
        let mut response = Response::new(full(""));
        match self {
            Self::Redirect(server) => {
                *response.status_mut() = StatusCode::TEMPORARY_REDIRECT;
                let place = format!("{server}{path}").try_into().ok()?;
                response.headers_mut().insert(LOCATION, place);
            }
            Self::Status(status) => *response.status_mut() = StatusCode::from_u16(*status).ok()?,
            Self::Answer(text) => *response.body_mut() = full(text.clone()),
            Self::Silence => std::future::pending().await,
            _ => return None,
        }
        Some(response)
    }

    /// Spoils an answer of the registry.
    pub(crate) fn spoil(&self, response: &mut Response<Body>, mut bytes: Vec<u8>) {
        let body = match self {
            Self::Slow => {
                let bytes = stream::iter(bytes).then(|byte| async move {
                    tokio::time::sleep(Duration::from_millis(50)).await;
                    Ok(Frame::data(Bytes::from(vec![byte])))
                });
                BodyExt::boxed_unsync(StreamBody::new(Box::pin(bytes)))
            }
            Self::Cut(length) => {
                bytes.truncate(*length);
                let part = Ok(Frame::data(Bytes::from(bytes)));
                let end = Err(io::Error::other("cut off"));
                BodyExt::boxed_unsync(StreamBody::new(stream::iter([part, end])))
            }
            Self::Endless => {
                response.headers_mut().remove(CONTENT_LENGTH);
                let zeros = Bytes::from(vec![0; 1 << 16]);
                let more = stream::repeat_with(move || Ok(Frame::data(zeros.clone())));
                let first = stream::iter([Ok(Frame::data(Bytes::from(bytes)))]);
                BodyExt::boxed_unsync(StreamBody::new(first.chain(more)))
            }
            _ => {
                if let Some(last) = bytes.last_mut() {
                    *last ^= 1;
                }
                full(bytes)
            }
        };
        *response.body_mut() = body;
    }
}
