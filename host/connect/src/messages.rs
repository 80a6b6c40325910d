//! Refuses a message of the server that is too long, before it is received.
//!
//! tokio-postgres receives every message whole, and a single row can have a gigabyte. It shows the
//! bytes of a connection to nobody but its connector for TLS. So it is told that there always is TLS,
//! and the [`Connector`] agrees with the server on whether there really is.

use std::convert::Infallible;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, ReadBuf};
use tokio_postgres::Socket;
use tokio_postgres::config::{SslMode, SslNegotiation};
use tokio_postgres::tls::{ChannelBinding, MakeTlsConnect, TlsConnect, TlsStream};
use tokio_postgres_rustls::MakeRustlsConnect;

/// Asks the server for TLS: the length of this message, and the number of the request.
const SSL_REQUEST: [u8; 8] = [0, 0, 0, 8, 4, 210, 22, 47];

/// The kind of a message, and its length without the kind.
const HEAD: usize = 5;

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
        }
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
}

impl Messages {
    fn check(&mut self, mut received: &[u8]) -> Result<(), TooLong> {
        while !received.is_empty() {
            let skipped = self.body.min(received.len());
            self.body -= skipped;
            received = &received[skipped..];
            let (head, rest) = received.split_at(received.len().min(HEAD - self.head.len()));
            self.head.extend_from_slice(head);
            received = rest;
            if let [_, a, b, c, d] = self.head[..] {
                let length = u32::from_be_bytes([a, b, c, d]) as usize;
                if length > self.longest {
                    return Err(TooLong {
                        length,
                        allowed: self.longest,
                    });
                }
                // The length includes itself.
                self.body = length.saturating_sub(HEAD - 1);
                self.head.clear();
            }
        }
        Ok(())
    }
}

impl AsyncRead for Messages {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(match &mut self.bytes {
            Bytes::Plain(socket) => Pin::new(socket).poll_read(context, buffer),
            Bytes::Encrypted(stream) => Pin::new(stream).poll_read(context, buffer),
        })?;
        let checked = self.check(&buffer.filled()[before..]);
        Poll::Ready(checked.map_err(io::Error::other))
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
