//! An adaptive limit on the number of requests in flight.

use std::collections::VecDeque;

/// A queue of the requests in flight, oldest first. The limit on their number halves when the
/// target is overloaded, and grows back slowly.
#[derive(Debug)]
pub struct Window<T> {
    requests: VecDeque<T>,
    limit: usize,
    max_in_flight: usize,
    /// The number of requests that have succeeded since `limit` last changed.
    succeeded: usize,
}

impl<T> Window<T> {
    /// Creates a window that allows at most `most` requests in flight.
    #[must_use]
    pub fn new(most: usize) -> Self {
        Window {
            requests: VecDeque::new(),
            limit: most.max(1),
            max_in_flight: most.max(1),
            succeeded: 0,
        }
    }

    /// Removes and returns the oldest request if the window is full. Wait for that request, and
    /// repeat until this returns `None`.
    pub fn excess(&mut self) -> Option<T> {
        match self.requests.len() >= self.limit {
            true => self.requests.pop_front(),
            false => None,
        }
    }

    /// Adds a request that was started.
    pub fn push(&mut self, request: T) {
        self.requests.push_back(request);
    }

    /// Removes and returns the oldest request.
    pub fn pop(&mut self) -> Option<T> {
        self.requests.pop_front()
    }

    /// Halves the limit on requests in flight. Call this when the target reports overload.
    pub fn shrink(&mut self) {
        self.limit = (self.limit / 2).max(1);
        self.succeeded = 0;
    }

    /// Records a successful request. After a full window of successes, the limit grows by one.
    pub fn succeeded(&mut self) {
        self.succeeded += 1;
        if self.succeeded >= self.limit && self.limit < self.max_in_flight {
            self.limit += 1;
            self.succeeded = 0;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Window;

    /// Returns how many requests the window currently allows in flight.
    fn room(window: &mut Window<()>) -> usize {
        while window.pop().is_some() {}
        let mut room = 0;
        while window.excess().is_none() {
            window.push(());
            room += 1;
        }
        room
    }

    #[test]
    fn an_overloaded_target_gets_fewer_requests_and_slowly_more_again() {
        let mut window = Window::new(4);
        assert_eq!(room(&mut window), 4);
        window.shrink();
        assert_eq!(room(&mut window), 2);
        for _ in 0..5 {
            window.shrink();
        }
        assert_eq!(room(&mut window), 1);
        for (successes, expected) in [(1, 2), (1, 2), (1, 3), (3, 4), (9, 4)] {
            for _ in 0..successes {
                window.succeeded();
            }
            assert_eq!(room(&mut window), expected);
        }
    }
}
