//! Queues remote commands by tenant, because each opens connections to stores that all tenants share.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use axum::http::StatusCode;
use mz_sink_message::Message;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::access::{Caller, Scope};
use crate::problem::Problem;

/// Commands of one tenant that run at the same time.
pub(crate) const MAX_RUNNING: usize = 4;

/// Commands of one tenant that wait. Each holds one of the listener's connections.
pub(crate) const MAX_WAITING: usize = 100;

/// A tenant, and whether the operator is the caller. A tenant cannot delay the operator.
type Key = (String, bool);

/// The queues of the tenants that have commands in progress.
#[derive(Default)]
pub(crate) struct CommandQueues(Mutex<HashMap<Key, Weak<Queue>>>);

struct Queue {
    /// Permits for running and waiting commands together.
    admitted: Arc<Semaphore>,
    running: Arc<Semaphore>,
}

/// Lets a command run. Dropping it starts the next one.
pub(crate) struct Permit {
    _permits: [OwnedSemaphorePermit; 2],
    _queue: Arc<Queue>,
}

impl CommandQueues {
    /// Waits for the commands that arrived earlier. Fails at once if the queue is full.
    pub(crate) async fn acquire(&self, tenant: &str, caller: &Caller) -> Result<Permit, Problem> {
        let queue = self.queue((tenant.into(), caller.scope == Scope::Operator));
        let admitted = queue.admitted.clone().try_acquire_owned().map_err(|_| {
            let text = Message::new(format!(
                "{MAX_WAITING} commands for this tenant are already waiting"
            ))
            .advise("try again when some have finished");
            Problem::new(StatusCode::TOO_MANY_REQUESTS, "too-many-commands", text)
        })?;
        let running = queue.running.clone().acquire_owned().await;
        let running =
            running.map_err(|error| Problem::failed("not-finished", Message::new(error)))?;
        Ok(Permit {
            _permits: [admitted, running],
            _queue: queue,
        })
    }

    fn queue(&self, key: Key) -> Arc<Queue> {
        let mut queues = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(queue) = queues.get(&key).and_then(Weak::upgrade) {
            return queue;
        }
        queues.retain(|_, queue| queue.strong_count() > 0);
        let queue = Arc::new(Queue {
            admitted: Arc::new(Semaphore::new(MAX_RUNNING + MAX_WAITING)),
            running: Arc::new(Semaphore::new(MAX_RUNNING)),
        });
        queues.insert(key, Arc::downgrade(&queue));
        queue
    }
}
