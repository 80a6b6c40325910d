//! Takes the `DataRow` messages of one request out of a connection, before tokio-postgres sees them.
//!
//! The library reads 8 KiB at a time, wakes its caller for each, and allocates for every row. For a large
//! result, that costs as much as decoding the values.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};

/// The connection reads no further while this many bytes and a whole message wait, so that the server slows down.
pub(crate) const CAPACITY: usize = 256 << 10;

#[derive(Default)]
pub(crate) struct State {
    /// How many `ReadyForQuery` messages have arrived, which is the number of the current request.
    pub(crate) request: u64,
    /// The request whose rows are taken.
    pub(crate) wanted: Option<u64>,
    /// Whole messages, except that the last one may be incomplete.
    pub(crate) rows: Vec<u8>,
    /// The length of the whole messages in `rows`.
    pub(crate) whole: usize,
    pub(crate) producer: Option<Waker>,
    pub(crate) consumer: Option<Waker>,
}

/// The shared end of a connection's tap.
#[derive(Clone, Default)]
pub struct RowTap(Arc<Mutex<State>>);

impl RowTap {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The number of the next request of an idle connection. Each simple query adds one.
    pub fn next_request(&self) -> u64 {
        self.state().request
    }

    /// Takes the rows of this request from now on, or of none. Earlier rows are discarded.
    pub fn select(&self, request: Option<u64>) {
        let mut state = self.state();
        state.wanted = request;
        state.rows = Vec::new();
        state.whole = 0;
        state.producer.take().into_iter().for_each(Waker::wake);
    }

    /// Appends the whole messages that have arrived to `rows`. If that is empty, they are not copied.
    pub fn poll_take(&self, context: &Context<'_>, rows: &mut Vec<u8>) -> Poll<()> {
        let mut state = self.state();
        if state.whole == 0 {
            state.consumer = Some(context.waker().clone());
            return Poll::Pending;
        }
        let whole = std::mem::take(&mut state.whole);
        let incomplete = state.rows.split_off(whole);
        let mut taken = std::mem::replace(&mut state.rows, incomplete);
        if rows.is_empty() {
            *rows = taken;
        } else {
            rows.append(&mut taken);
        }
        state.producer.take().into_iter().for_each(Waker::wake);
        Poll::Ready(())
    }
}
