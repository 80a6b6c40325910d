//! What a test can order for the next requests.

use std::time::Duration;

use bytes::Bytes;

/// What happens to a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fault {
    /// It is received, and the connection is closed without an answer.
    LoseAnswer,
    /// It is received, and the client never gets an answer. The connection stays open.
    NeverAnswer,
    /// It is received, and the answer comes so much later.
    Delay(Duration),
    /// It is received, and the answer has a body of ten bytes, with such a pause before each.
    SlowBody(Duration),
    /// It is received, and these bytes are sent instead of an answer. Then the connection is closed.
    Garble(Bytes),
    /// Nothing is received, and the connection is closed.
    Cut,
    /// Nothing is received, and the connection is reset.
    Reset,
    /// Nothing is received, and the client gets this status.
    Status(u16),
    /// Nothing is received, and the client gets this answer.
    Refuse {
        /// The status.
        status: u16,
        /// A header.
        header: (&'static str, &'static str),
        /// The body.
        body: &'static str,
    },
}

impl Fault {
    /// Whether the request is processed nevertheless.
    pub(crate) fn lets_pass(&self) -> bool {
        match self {
            Self::LoseAnswer
            | Self::NeverAnswer
            | Self::Delay(_)
            | Self::SlowBody(_)
            | Self::Garble(_) => true,
            Self::Cut | Self::Reset | Self::Status(_) | Self::Refuse { .. } => false,
        }
    }

    /// An answer with so many headers, which is otherwise a good one.
    #[must_use]
    pub fn many_headers(count: usize) -> Self {
        let headers: String = (0..count).map(|n| format!("x-{n}: 1\r\n")).collect();
        Self::Garble(format!("HTTP/1.1 204 No Content\r\n{headers}\r\n").into())
    }

    /// A good answer with a body of so many bytes.
    #[must_use]
    pub fn large_answer(bytes: usize) -> Self {
        let head = format!("HTTP/1.1 200 OK\r\ncontent-length: {bytes}\r\n\r\n");
        Self::Garble([head.as_bytes(), &vec![b'x'; bytes]].concat().into())
    }

    /// The beginning of a good answer.
    #[must_use]
    pub fn close_early() -> Self {
        let answer = "HTTP/1.1 200 OK\r\ncontent-length: 100\r\n\r\nonly the beginning";
        Self::Garble(Bytes::from_static(answer.as_bytes()))
    }
}
