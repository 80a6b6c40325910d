//! What all requests to a server share.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::exchange::Api;
use crate::fault::Faults;
use crate::requests::RequestLog;

pub(crate) struct Shared {
    pub(crate) api: Arc<dyn Api>,
    faults: Mutex<Faults>,
    requests: Mutex<RequestLog>,
}

impl Shared {
    pub(crate) fn new(api: Arc<dyn Api>) -> Self {
        Self {
            api,
            faults: Mutex::default(),
            requests: Mutex::default(),
        }
    }

    pub(crate) fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn requests(&self) -> MutexGuard<'_, RequestLog> {
        self.requests.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
