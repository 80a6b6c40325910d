//! Refuses a message of the server that is too long, before it is received, and feeds the [`RowTap`].
//!
//! tokio-postgres receives every message whole, and a single row can have a gigabyte.

use std::io;
use std::ops::Range;
use std::pin::Pin;
use std::task::{Context, Poll, Waker, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::error::TooLong;
use crate::tap::{self, RowTap};
use crate::transport::Stream;

/// The kind of a message, and its length without the kind.
const HEAD: usize = 5;

const DATA_ROW: u8 = b'D';
const READY_FOR_QUERY: u8 = b'Z';

/// The size of an idle connection's buffer.
const MIN_INPUT: usize = 1 << 10;

/// The bytes of a connection. Reading fails when the server announces a message that is too long.
pub(crate) struct Messages {
    stream: Box<dyn Stream>,
    /// The library's first write is its startup message, but the login has already sent one.
    discards_write: bool,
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
    /// The library reads `received` first.
    pub(crate) fn new(
        stream: Box<dyn Stream>,
        mut received: Vec<u8>,
        longest: usize,
        tap: RowTap,
    ) -> Self {
        let unread = 0..received.len();
        received.resize(received.len().max(MIN_INPUT), 0);
        Self {
            stream,
            discards_write: true,
            longest,
            head: Vec::with_capacity(HEAD),
            body: 0,
            kind: 0,
            is_tapped: false,
            tap,
            input: received,
            unread,
        }
    }

    /// Passes on the received bytes, to the tap or to the library, until `out` is full.
    fn route(&mut self, out: &mut ReadBuf<'_>) -> Result<(), TooLong> {
        let mut tap = self.tap.state();
        while let Some(&first) = self.input[self.unread.clone()].first() {
            if self.head.is_empty() && self.body == 0 {
                tap.whole = tap.rows.len();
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
                let length = u32::from_be_bytes([a, b, c, d]) as usize;
                let allowed = self.longest;
                if length > allowed {
                    return Err(TooLong { length, allowed });
                }
                // The length includes itself.
                self.body = length.saturating_sub(HEAD - 1);
                self.head.clear();
                tap.request += u64::from(self.kind == READY_FOR_QUERY);
            }
        }
        if self.head.is_empty() && self.body == 0 {
            tap.whole = tap.rows.len();
        }
        if tap.whole > 0 {
            tap.consumer.take().into_iter().for_each(Waker::wake);
        }
        Ok(())
    }

    /// Reads into `input`, which is large only while the server keeps filling it.
    fn poll_fill(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let mut tap = self.tap.state();
        if tap.rows.len() >= tap::CAPACITY && tap.whole > 0 {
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
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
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
        if std::mem::take(&mut self.discards_write) {
            return Poll::Ready(Ok(bytes.len()));
        }
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
