//! Read holds: an object stays readable at the timestamp at which an open transaction has read it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use crate::lock;

/// The times at which an object is held, each with the number of holds.
#[derive(Default)]
pub(crate) struct Holds(Mutex<BTreeMap<u64, usize>>);

impl Holds {
    /// The earliest held time.
    pub(crate) fn earliest(&self) -> Option<u64> {
        lock(&self.0).keys().next().copied()
    }
}

/// Keeps an object readable at a time until it is dropped.
pub(crate) struct Hold {
    holds: Arc<Holds>,
    time: u64,
}

impl Hold {
    pub(crate) fn new(holds: Arc<Holds>, time: u64) -> Self {
        *lock(&holds.0).entry(time).or_default() += 1;
        Self { holds, time }
    }

    /// Whether this is one of `holds`.
    pub(crate) fn is_among(&self, holds: &Arc<Holds>) -> bool {
        Arc::ptr_eq(&self.holds, holds)
    }
}

impl Drop for Hold {
    fn drop(&mut self) {
        let mut holds = lock(&self.holds.0);
        if let Some(count) = holds.get_mut(&self.time) {
            *count -= 1;
            if *count == 0 {
                holds.remove(&self.time);
            }
        }
    }
}
