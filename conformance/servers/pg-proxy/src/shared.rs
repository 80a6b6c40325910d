//! What the connections of a proxy share.

use std::net::SocketAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use crate::fault::Plan;
use crate::message::Message;

/// The server, the planned faults, and the messages that came.
pub(crate) struct Shared {
    server: Mutex<SocketAddr>,
    pub plan: Plan,
    messages: Mutex<Vec<Message>>,
}

impl Shared {
    pub fn new(server: SocketAddr) -> Self {
        Self {
            server: Mutex::new(server),
            plan: Plan::default(),
            messages: Mutex::default(),
        }
    }

    pub fn server(&self) -> MutexGuard<'_, SocketAddr> {
        self.server.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn messages(&self) -> MutexGuard<'_, Vec<Message>> {
        self.messages.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
