//! The body of a response, which a fault can cut off.

use std::pin::Pin;
use std::task::{Context, Poll};

use bytes::Bytes;
use hyper::body::{Body, Frame, SizeHint};

use crate::exchange::Cut;

/// A body whose length is announced. If it is cut, the connection is closed after the first half.
pub(crate) struct Content {
    left: Bytes,
    is_cut: bool,
}

impl Content {
    pub(crate) fn new(data: Bytes, is_cut: bool) -> Self {
        Self { left: data, is_cut }
    }
}

impl Body for Content {
    type Data = Bytes;
    type Error = Cut;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        _: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Cut>>> {
        let mut data = std::mem::take(&mut self.left);
        if self.is_cut {
            data.truncate(data.len() / 2);
        }
        Poll::Ready(match (data.is_empty(), self.is_cut) {
            (false, _) => Some(Ok(Frame::data(data))),
            (true, false) => None,
            (true, true) => Some(Err(Cut::Close)),
        })
    }

    fn is_end_stream(&self) -> bool {
        !self.is_cut && self.left.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.left.len() as u64)
    }
}
