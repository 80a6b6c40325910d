//! The requests of one kind that are in flight.

use std::collections::VecDeque;

/// Requests in flight, oldest first, with a limit on the memory that they hold.
pub(super) struct Lane<T> {
    requests: VecDeque<(T, usize)>,
    bytes: usize,
    max_bytes: usize,
}

impl<T> Lane<T> {
    pub(super) fn new(max_bytes: usize) -> Self {
        Self {
            requests: VecDeque::new(),
            bytes: 0,
            max_bytes,
        }
    }

    /// Adds a request that holds `bytes`, or will when its response arrives.
    pub(super) fn push(&mut self, request: T, bytes: usize) {
        self.bytes += bytes;
        self.requests.push_back((request, bytes));
    }

    /// Removes the oldest request.
    pub(super) fn pop(&mut self) -> Option<T> {
        let (request, bytes) = self.requests.pop_front()?;
        self.bytes -= bytes;
        Some(request)
    }

    pub(super) fn is_full(&self, max_requests: usize) -> bool {
        self.bytes >= self.max_bytes || self.requests.len() >= max_requests
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &T> {
        self.requests.iter().map(|(request, _)| request)
    }
}
