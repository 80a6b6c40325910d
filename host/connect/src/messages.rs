//! Refuses a message of the server that is too long, before it is received, and feeds the [`RowTap`].
//!
//! tokio-postgres receives every message whole, and a single row can have a gigabyte. It shows the
//! bytes of a connection to nobody but its connector for TLS. So it is told that there always is TLS,
//! and the [`Connector`] agrees with the server on whether there really is.

use std::convert::Infallible;
use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio_postgres::Socket;
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};
use tokio_postgres_rustls::MakeRustlsConnect;

use crate::tap::{self, RowTap};

/// Asks the server for TLS: the length of this message, and the number of the request.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// The kind of a message, and its length without the kind.
const HEAD: usize = 5;

const DATA_ROW: u8 = b'D';
const READY_FOR_QUERY: u8 = b'Z';

/// The size of an idle connection's buffer.
const MIN_INPUT: usize = 1 << 10;

type Encrypted = <MakeRustlsConnect as MakeTlsConnect<Socket>>::Stream;
type Handshake = <MakeRustlsConnect as MakeTlsConnect<Socket>>::TlsConnect;

/// The server has begun to send a message that is longer than allowed. Both are in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the server sent a message of {length} bytes, but the limit is {allowed}")]
pub struct TooLong {
    /// What the server announced.
    pub length: usize,
    /// The longest message that is allowed.
    pub allowed: usize,
}

/// Starts TLS as asked for, and watches the messages of the server.
#[derive(Clone)]
pub(crate) struct Connector<T = MakeRustlsConnect> {
    tls: T,
    mode: SslMode,
    negotiation: SslNegotiation,
    longest: usize,
    tap: RowTap,
}

impl Connector {
    /// For a library that agrees on TLS with the server itself. Messages may have any length.
    pub fn new(tls: MakeRustlsConnect) -> Self {
        Self::watching(tls, SslMode::Require, SslNegotiation::Direct, usize::MAX)
    }

    /// For a library that is told that there always is TLS (`Require` and `Direct`).
    pub fn watching(
        tls: MakeRustlsConnect,
        mode: SslMode,
        negotiation: SslNegotiation,
        longest: usize,
    ) -> Self {
        Self {
            tls,
            mode,
            negotiation,
            longest,
            tap: RowTap::default(),
        }
    }

    /// The connection gets this tap instead of one that nobody reads.
    pub(crate) fn with_tap(self, tap: RowTap) -> Self {
        Self { tap, ..self }
    }

    pub fn disable_tls(&mut self) {
        self.mode = SslMode::Disable;
    }

    pub fn into_tls(self) -> MakeRustlsConnect {
        self.tls
    }
}

impl MakeTlsConnect<Socket> for Connector {
    type Stream = Messages;
    type TlsConnect = Connector<Handshake>;
    type Error = Infallible;

    fn make_tls_connect(&mut self, host: &str) -> Result<Connector<Handshake>, Infallible> {
        Ok(Connector {
            tls: MakeTlsConnect::<Socket>::make_tls_connect(&mut self.tls, host)?,
            mode: self.mode,
            negotiation: self.negotiation,
            longest: self.longest,
            tap: self.tap.clone(),
        })
    }
}

impl TlsConnect<Socket> for Connector<Handshake> {
    type Stream = Messages;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<Messages>> + Send>>;

    fn connect(self, mut socket: Socket) -> Self::Future {
        Box::pin(async move {
            let has_tls = match (self.mode, self.negotiation) {
                (SslMode::Disable, _) => false,
                (_, SslNegotiation::Direct) => true,
                _ => {
                    socket.write_all(&SSL_REQUEST).await?;
                    socket.read_u8().await? == b'S'
                }
            };
            if !has_tls && self.mode == SslMode::Require {
                return Err(io::Error::other("server does not support TLS"));
            }
            let bytes = match has_tls {
                true => Bytes::Encrypted(Box::new(self.tls.connect(socket).await?)),
                false => Bytes::Plain(socket),
            };
            Ok(Messages {
                bytes,
                longest: self.longest,
                head: Vec::with_capacity(HEAD),
                body: 0,
                kind: 0,
                is_tapped: false,
                tap: self.tap,
                input: vec![0; MIN_INPUT],
                unread: 0..0,
            })
        })
    }
}

enum Bytes {
    Plain(Socket),
    Encrypted(Box<Encrypted>),
}

/// The bytes of a connection. Reading fails when the server announces a message that is too long.
pub(crate) struct Messages {
    bytes: Bytes,
    longest: usize,
    /// What was received of the head of the next message.
    head: Vec<u8>,
    /// What is still to come of the body of the last one.
    body: usize,
    /// The kind of the last message, and whether it goes to the tap.
    kind: u8,
    is_tapped: bool,
    tap: RowTap,
    input: Vec<u8>,
    /// The part of `input` that has not been passed on.
    unread: Range<usize>,
}

impl Messages {
    /// Passes on the received bytes, to the tap or to the library, until `out` is full.
    fn route(&mut self, out: &mut ReadBuf<'_>) -> Result<(), TooLong> {
        let mut tap = self.tap.state();
        while let Some(&first) = self.input[self.unread.clone()].first() {
            if self.head.is_empty() && self.body == 0 {
                self.kind = first;
                self.is_tapped = first == DATA_ROW && tap.wanted == Some(tap.request);
                if self.is_tapped {
                    let rows = complete_rows(&self.input[self.unread.clone()], self.longest);
                    tap.rows.extend_from_slice(rows);
                    self.unread.start += rows.len();
                    if !rows.is_empty() {
                        continue;
                    }
                }
            }
            let is_head = self.body == 0;
            let missing = if is_head {
                HEAD - self.head.len()
            } else {
                self.body
            };
            let room = if self.is_tapped {
                usize::MAX
            } else {
                out.remaining()
            };
            let length = missing.min(room).min(self.unread.len());
            if length == 0 {
                break;
            }
            let part = &self.input[self.unread.start..][..length];
            self.unread.start += length;
            if !self.is_tapped {
                out.put_slice(part);
            } else if tap.wanted == Some(tap.request) {
                tap.rows.extend_from_slice(part);
            }
            if !is_head {
                self.body -= length;
                continue;
            }
            self.head.extend_from_slice(part);
            if let [_, a, b, c, d] = self.head[..] {
                let (length, allowed) = (u32::from_be_bytes([a, b, c, d]) as usize, self.longest);
                if length > allowed {
                    return Err(TooLong { length, allowed });
                }
                // The length includes itself.
                self.body = length.saturating_sub(HEAD - 1);
                self.head.clear();
                tap.request += u64::from(self.kind == READY_FOR_QUERY);
            }
        }
        if !tap.rows.is_empty() {
            tap.consumer.take().into_iter().for_each(Waker::wake);
        }
        Ok(())
    }

    /// Reads into `input`, which is large only while the server keeps filling it.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut tap = self.tap.state();
        if tap.rows.len() >= tap::CAPACITY {
            tap.producer = Some(context.waker().clone());
            return Poll::Pending;
        }
        drop(tap);
        if self.kind == READY_FOR_QUERY && self.input.len() > MIN_INPUT {
            self.input = vec![0; MIN_INPUT];
        } else if self.unread.end == self.input.len() && self.input.len() < tap::CAPACITY {
            self.input = vec![0; 4 * self.input.len()];
        }
        self.unread = 0..0;
        let mut buffer = ReadBuf::new(&mut self.input);
        ready!(match &mut self.bytes {
            Bytes::Plain(socket) => Pin::new(socket).poll_read(context, &mut buffer),
            Bytes::Encrypted(stream) => Pin::new(stream).poll_read(context, &mut buffer),
        })?;
        self.unread = 0..buffer.filled().len();
        Poll::Ready(Ok(()))
    }
}

/// The complete `DataRow` messages of a valid length at the start of `bytes`, which can be copied at once.
fn complete_rows(bytes: &[u8], longest: usize) -> &[u8] {
    let mut rest = bytes;
    while let [DATA_ROW, a, b, c, d, ..] = *rest {
        let length = u32::from_be_bytes([a, b, c, d]) as usize;
        if length < HEAD || length > longest || length >= rest.len() {
            break;
        }
        rest = &rest[1 + length..];
    }
    &bytes[..bytes.len() - rest.len()]
}

impl AsyncRead for Messages {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        while buffer.filled().len() == before && buffer.remaining() > 0 {
            if self.unread.is_empty() {
                ready!(self.poll_fill(context))?;
                if self.unread.is_empty() {
                    break;
                }
            }
            self.route(buffer).map_err(io::Error::other)?;
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Messages {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        match &mut self.bytes {
            Bytes::Plain(socket) => Pin::new(socket).poll_write(context, bytes),
            Bytes::Encrypted(stream) => Pin::new(stream).poll_write(context, bytes),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.bytes {
            Bytes::Plain(socket) => Pin::new(socket).poll_flush(context),
            Bytes::Encrypted(stream) => Pin::new(stream).poll_flush(context),
        }
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        match &mut self.bytes {
            Bytes::Plain(socket) => Pin::new(socket).poll_shutdown(context),
            Bytes::Encrypted(stream) => Pin::new(stream).poll_shutdown(context),
        }
    }
}

impl TlsStream for Messages {
    fn channel_binding(&self) -> ChannelBinding {
        match &self.bytes {
            Bytes::Plain(_) => ChannelBinding::none(),
            Bytes::Encrypted(stream) => stream.channel_binding(),
        }
    }
}
