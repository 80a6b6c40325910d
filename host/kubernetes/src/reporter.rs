//! Sends status writes, Events and deletions of Leases, without making the controller wait for them.

use std::time::{Duration, Instant};

use serde::Serialize;
use serde_json::Value;
use tokio::task::JoinSet;

use crate::api::{ApiServer, Kind};
use crate::cluster::{Key, Metadata};
use crate::events::EventSender;
use crate::status::Urgency;
use crate::throttle::Throttle;

/// Failures are logged at most this often.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub struct StatusWrite {
    kind: Kind,
    resource_version: String,
    status: Value,
}

impl StatusWrite {
    pub fn new(kind: Kind, metadata: &Metadata, status: &impl Serialize) -> Self {
        Self {
            kind,
            resource_version: metadata.resource_version.clone(),
            status: serde_json::json!(status),
        }
    }
}

/// Nothing is retried here: the controller asks again for as long as a resource differs.
pub struct Reporter {
    pub api: ApiServer,
    pub events: EventSender,
    throttle: Throttle,
    requests: JoinSet<Result<(), String>>,
    warned: Option<Instant>,
}

impl Reporter {
    pub fn new(api: ApiServer, events: EventSender) -> Self {
        Self {
            api,
            events,
            throttle: Throttle::new(Instant::now()),
            requests: JoinSet::new(),
            warned: None,
        }
    }

    /// Starts as many of the writes as the throttle allows.
    pub fn write(&mut self, writes: Vec<(Key, Urgency, StatusWrite)>) {
        while let Some(finished) = self.requests.try_join_next() {
            if let Ok(Err(error)) = finished {
                self.warn(&format!("a write to the API server failed: {error}"));
            }
        }
        for ((namespace, name), write) in self.throttle.select(writes, Instant::now()) {
            let api = self.api.clone();
            self.requests.spawn(async move {
                let key = (&*namespace, &*name);
                let version = &write.resource_version;
                api.write_status(write.kind, key, version, write.status)
                    .await
            });
        }
    }

    pub fn expire(&mut self, pod: String, resource_version: String) {
        tracing::warn!(%pod, "the Lease of another pod has expired");
        let api = self.api.clone();
        let deletion = async move { api.delete_lease(&pod, Some(resource_version)).await };
        self.requests.spawn(deletion);
    }

    /// Logs a failure, unless one was logged recently.
    pub fn warn(&mut self, message: &str) {
        if self.warned.is_none_or(|at| at.elapsed() > WARNING_INTERVAL) {
            self.warned = Some(Instant::now());
            tracing::warn!("{message}");
        }
    }
}
