//! The requests in flight to one service.

use mz_sink_guest::convergent::Window;

/// The memory for each request that may be in flight. Larger requests leave room for fewer.
const BYTES_PER_REQUEST: usize = 4 << 20;
const MIN_BYTES: usize = 64 << 20;

/// A [`Window`] that is also limited in bytes.
pub(super) struct Lane<T> {
    window: Window<(T, usize)>,
    bytes: usize,
    max_bytes: usize,
}

impl<T> Lane<T> {
    pub(super) fn new(max_requests: usize) -> Self {
        Self {
            window: Window::new(max_requests),
            bytes: 0,
            max_bytes: (max_requests * BYTES_PER_REQUEST).max(MIN_BYTES),
        }
    }

    /// Adds a request whose body or expected response has `bytes`.
    pub(super) fn push(&mut self, request: T, bytes: usize) {
        self.bytes += bytes;
        self.window.push((request, bytes));
    }

    /// Removes the oldest request.
    pub(super) fn pop(&mut self) -> Option<T> {
        let (request, bytes) = self.window.pop()?;
        self.bytes -= bytes;
        Some(request)
    }

    /// Removes the oldest request if there is no room for another.
    pub(super) fn excess(&mut self) -> Option<T> {
        if self.bytes >= self.max_bytes {
            return self.pop();
        }
        let (request, bytes) = self.window.excess()?;
        self.bytes -= bytes;
        Some(request)
    }

    /// Halves the number of requests in flight after a failure, and slowly raises it after successes.
    pub(super) fn adapt(&mut self, has_succeeded: bool) {
        if has_succeeded {
            self.window.succeeded();
        } else {
            self.window.shrink();
        }
    }
}
