//! The state that all requests share.

use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::fault::Faults;
use crate::store::Stores;

/// The stores and the fault rules.
pub(crate) struct Shared {
    pub(crate) body_bytes: usize,
    stores: Mutex<Stores>,
    faults: Mutex<Faults>,
}

impl Shared {
    pub(crate) fn new(body_bytes: usize) -> Self {
        Self {
            body_bytes,
            stores: Mutex::default(),
            faults: Mutex::default(),
        }
    }

    pub(crate) fn stores(&self) -> MutexGuard<'_, Stores> {
        self.stores.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
