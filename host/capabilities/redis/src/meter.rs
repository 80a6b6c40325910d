//! Charges replies to the sink's memory budget while they arrive.

use std::io;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use memchr::memmem;
use mz_sink_sandbox::Exceeded;
use mz_sink_sandbox::budget::{Budget, Permit};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// Memory per byte read: two for the read buffer, which grows by doubling, and one for the value.
const PER_BYTE: usize = 3;

/// An element takes as little as three bytes on the wire, but has a slot in two growing vectors.
const PER_LINE: usize = 128;

/// What has been read since the last [`Meter::take`]. Clones share it.
#[derive(Clone)]
pub(crate) struct Meter {
    budget: Budget,
    charged: Arc<Mutex<Result<Permit, Exceeded>>>,
}

impl Meter {
    pub(crate) fn new(budget: &Budget) -> Self {
        Self {
            charged: Arc::new(Mutex::new(Ok(budget.nothing()))),
            budget: budget.clone(),
        }
    }

    /// Takes the permit for the replies so far, or the limit that they have exceeded.
    pub(crate) fn take(&self) -> Result<Permit, Exceeded> {
        std::mem::replace(&mut self.charged(), Ok(self.budget.nothing()))
    }

    fn charged(&self) -> MutexGuard<'_, Result<Permit, Exceeded>> {
        self.charged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn charge(&self, bytes: &[u8]) -> io::Result<()> {
        let lines = memmem::find_iter(bytes, b"\r\n").count();
        let mut charged = self.charged();
        match (
            &mut *charged,
            self.budget.take(bytes.len() * PER_BYTE + lines * PER_LINE),
        ) {
            (Ok(permit), Ok(more)) => {
                permit.join(more);
                return Ok(());
            }
            (Ok(_), Err(exceeded)) => *charged = Err(exceeded),
            (Err(_), _) => {}
        }
        Err(io::ErrorKind::OutOfMemory.into())
    }
}

/// A stream whose reads fail once the budget is exhausted.
pub(crate) struct Metered<S>(pub(crate) S, pub(crate) Meter);

impl<S: AsyncRead + Unpin> AsyncRead for Metered<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        ready!(Pin::new(&mut self.0).poll_read(context, buffer))?;
        let charged = self.1.charge(&buffer.filled()[before..]);
        if charged.is_err() {
            buffer.set_filled(before);
        }
        Poll::Ready(charged)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Metered<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.0).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.0).poll_shutdown(context)
    }
}
