//! Kubernetes Events about Sinks. They are best effort: those beyond the rate limits are dropped, and
//! a failed write is not retried.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use k8s_openapi::jiff::Timestamp;
use mz_sink_admin::Record;
use serde_json::{Value, json};
use tokio::sync::mpsc;

use crate::api::{ApiServer, FIELD_MANAGER, GROUP, VERSION};
use crate::cluster::{Key, Metadata};
use crate::status::{SinkStatus, camel_case};

/// A sink gets this many Events with one reason at once, and then one in each [`REASON_INTERVAL`].
const REASON_BURST: u32 = 5;
const REASON_INTERVAL: Duration = Duration::from_secs(5 * 60);

/// The pause between two writes of a pod.
const WRITE_INTERVAL: Duration = Duration::from_millis(100);
const QUEUE_LENGTH: usize = 2048;

#[derive(Debug, PartialEq, Eq)]
pub struct Event {
    reason: String,
    message: String,
    is_warning: bool,
}

/// Finds the Events of one sink, and limits their rate.
#[derive(Default)]
pub struct EventRecorder {
    /// The pod and the `Stalled` reason of the last status. The stored status lags behind it.
    previous: Option<(Option<String>, Option<String>)>,
    /// The message and count of each entry of the worker's event log that has been seen.
    seen: Vec<(String, u32)>,
    /// For each reason, when its whole burst is available again.
    refilled: BTreeMap<String, Instant>,
}

impl EventRecorder {
    /// Compares the next status with the stored one, which another pod may have written.
    pub fn forget_status(&mut self) {
        self.previous = None;
    }

    /// The Events for a new status. `is_handover` says that its previous pod is still alive.
    pub fn of_status(
        &mut self,
        stored: &SinkStatus,
        next: &SinkStatus,
        is_handover: bool,
        now: Instant,
    ) -> Vec<Event> {
        let outline = |status: &SinkStatus| {
            (
                status.pod.clone(),
                status.stalled().map(|(reason, _)| reason),
            )
        };
        let previous = self.previous.replace(outline(next));
        let (pod, stalled) = previous.unwrap_or_else(|| outline(stored));
        let mut events = Vec::new();
        if let Some((from, to)) = pod.zip(next.pod.as_ref()).filter(|(from, to)| from != *to) {
            let (reason, cause) = if is_handover {
                ("Moved", "")
            } else {
                ("FailedOver", ", which is gone,")
            };
            events.push(Event {
                reason: reason.into(),
                message: format!("Moved from pod {from}{cause} to pod {to}"),
                is_warning: !is_handover,
            });
        }
        if let Some((reason, message)) = next
            .stalled()
            .filter(|next| Some(&next.0) != stalled.as_ref())
        {
            events.push(Event {
                reason: "Stalled".into(),
                message: format!("{reason}: {message}"),
                is_warning: true,
            });
        }
        self.limit(events, now)
    }

    /// The Events for the new entries of the worker's event log.
    pub fn of_worker(&mut self, record: &Record, now: Instant) -> Vec<Event> {
        let log = record.progress.events();
        let entries = log
            .iter()
            .map(|entry| (entry.message.to_string(), entry.count));
        let seen = std::mem::replace(&mut self.seen, entries.collect());
        let entries = log.into_iter().zip(&self.seen);
        // A start would double the Events of every move.
        let new = entries.filter(|(entry, id)| !seen.contains(id) && entry.kind != "started");
        let events = new.map(|(entry, _)| Event {
            reason: camel_case(entry.kind),
            message: entry.message.into(),
            is_warning: entry.is_warning,
        });
        let events = events.collect();
        self.limit(events, now)
    }

    fn limit(&mut self, mut events: Vec<Event>, now: Instant) -> Vec<Event> {
        events.retain(|event| {
            let refilled = self.refilled.entry(event.reason.clone()).or_insert(now);
            let next = now.max(*refilled) + REASON_INTERVAL;
            let is_allowed = next <= now + REASON_BURST * REASON_INTERVAL;
            if is_allowed {
                *refilled = next;
            }
            is_allowed
        });
        events
    }
}

/// Queues Events for the API server.
pub struct EventSender {
    pod: String,
    queue: mpsc::Sender<(String, Value)>,
}

impl EventSender {
    pub fn send(&self, (namespace, name): &Key, sink: &Metadata, event: Event) {
        let now = format!("{:.0}", Timestamp::now());
        let event = json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": { "generateName": format!("{name}-") },
            "involvedObject": {
                "apiVersion": format!("{GROUP}/{VERSION}"),
                "kind": "Sink",
                "namespace": namespace,
                "name": name,
                "uid": sink.uid,
            },
            "type": if event.is_warning { "Warning" } else { "Normal" },
            "reason": event.reason,
            "message": event.message,
            "source": { "component": FIELD_MANAGER },
            "reportingComponent": FIELD_MANAGER,
            "reportingInstance": self.pod,
            "firstTimestamp": now,
            "lastTimestamp": now,
            "count": 1,
        });
        let _ = self.queue.try_send((namespace.clone(), event));
    }
}

/// Returns a sender, and the task that writes its Events until the sender is dropped.
pub fn channel(api: ApiServer, pod: String) -> (EventSender, impl Future<Output = ()>) {
    let (queue, mut queued) = mpsc::channel::<(String, Value)>(QUEUE_LENGTH);
    let writer = async move {
        let mut is_failing = false;
        while let Some((namespace, event)) = queued.recv().await {
            let created = api.create_event(&namespace, &event).await;
            if let (Err(error), false) = (&created, is_failing) {
                tracing::warn!("cannot create Events: {error}");
            }
            is_failing = created.is_err();
            tokio::time::sleep(WRITE_INTERVAL).await;
        }
    };
    (EventSender { pod, queue }, writer)
}

#[cfg(test)]
mod tests {
    use mz_sink_admin::Name;

    use super::*;

    #[test]
    fn a_crash_loop_is_limited_and_hides_no_other_event() {
        let name = Name {
            tenant: "acme".into(),
            sink: "a".into(),
        };
        let record = Record::new(name, "acme.a".into(), false);
        let mut recorder = EventRecorder::default();
        let start = Instant::now();
        let mut reasons = Vec::new();
        for second in 0..=600 {
            record.progress.record_warning("retry", "Retried");
            if second == 100 {
                record.progress.record_event("view-error", "Once");
            }
            let events = recorder.of_worker(&record, start + Duration::from_secs(second));
            reasons.extend(events.into_iter().map(|event| event.reason));
        }
        assert_eq!(
            reasons.join(" "),
            "Retry Retry Retry Retry Retry ViewError Retry Retry"
        );
    }

    #[test]
    fn a_move_is_reported_once_although_the_stored_status_lags() {
        let [stored, next] = ["a", "b"].map(|pod| {
            let mut status = SinkStatus::default();
            status.pod = Some(pod.into());
            status
        });
        for (is_handover, reason) in [(true, "Moved"), (false, "FailedOver")] {
            let mut recorder = EventRecorder::default();
            let mut events = || recorder.of_status(&stored, &next, is_handover, Instant::now());
            assert_eq!(events()[0].reason, reason);
            assert_eq!(events(), []);
        }
    }
}
