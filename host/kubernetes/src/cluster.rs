//! This pod's copy of the resources.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use k8s_openapi::ByteString;
use k8s_openapi::jiff::Timestamp;
use mz_sink_admin::Pause;
use mz_sink_config::tenants::DEFAULT_SINKS;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::api::{Change, Kind, Object, parse_or_default};
use crate::lease::DRAINING_ANNOTATION;
use crate::membership::{LEASE_DURATION, Lease, Membership};
use crate::placement::{self, Placeable};
use crate::status::{SinkStatus, TenantStatus};

/// Changing the value of this annotation restarts a sink.
const RESTART_ANNOTATION: &str = "sink.materialize.com/restart";
const PAUSED_UNTIL_ANNOTATION: &str = "sink.materialize.com/paused-until";
const PAUSE_REASON_ANNOTATION: &str = "sink.materialize.com/pause-reason";

/// The namespace, which is empty for a cluster-scoped resource, and the name.
pub type Key = (String, String);

/// What both custom resources have.
#[derive(Debug, Default)]
pub struct Metadata {
    pub uid: String,
    pub generation: i64,
    pub resource_version: String,
    /// Seconds since the epoch.
    pub created: i64,
    /// See [`placement::resource_hash`].
    pub hash: u64,
}

#[derive(Debug, Default)]
pub struct SinkResource {
    pub metadata: Metadata,
    /// JSON.
    pub spec: Arc<str>,
    /// The pause that is in effect.
    pub pause: Option<Pause>,
    pub restart: Option<String>,
    pub status: SinkStatus,
}

impl SinkResource {
    pub fn placeable(&self) -> Placeable<'_> {
        Placeable {
            hash: self.metadata.hash,
            reported_pod: self.status.pod.as_deref(),
            // Only its pod has the history that a paused sink holds, the version before a rejected
            // spec, or the progress of a snapshot.
            is_pinned: self.pause.is_some()
                || self.status.rejects(self.metadata.generation)
                || matches!(self.status.state.as_deref(), Some("snapshot" | "queued")),
        }
    }
}

#[derive(Debug, Default)]
pub struct TenantResource {
    pub metadata: Metadata,
    /// JSON.
    pub spec: Arc<str>,
    pub namespaces: BTreeSet<String>,
    pub max_sinks: usize,
    pub status: TenantStatus,
}

#[derive(Default)]
pub struct Secret {
    pub resource_version: String,
    pub data: BTreeMap<String, ByteString>,
}

#[derive(Default)]
pub struct Cluster {
    pub tenants: BTreeMap<String, TenantResource>,
    pub sinks: BTreeMap<Key, SinkResource>,
    pub secrets: BTreeMap<String, Secret>,
    pub members: Membership,
    /// Leases to delete, with their versions.
    pub expired: Vec<(String, String)>,
    listed: BTreeSet<Kind>,
    has_changed: bool,
}

impl Cluster {
    pub fn new(pod: String) -> Self {
        Self {
            members: Membership::new(pod),
            ..Self::default()
        }
    }

    /// Whether every kind has been listed once.
    pub fn is_complete(&self) -> bool {
        self.listed.len() == Kind::ALL.len()
    }

    /// Whether anything but the renewal of a Lease has happened since the last call.
    pub fn take_change(&mut self) -> bool {
        for sink in self.sinks.values_mut() {
            self.has_changed |= sink.pause.take_if(|pause| pause.has_ended()).is_some();
        }
        self.members.take_change() | std::mem::take(&mut self.has_changed)
    }

    pub fn update(&mut self, kind: Kind, change: Change, now: Instant) {
        self.has_changed |= kind != Kind::Lease;
        match change {
            Change::Listed(objects) => {
                self.listed.insert(kind);
                match kind {
                    Kind::Tenant => self.tenants.clear(),
                    Kind::Sink => self.sinks.clear(),
                    Kind::Secret => self.secrets.clear(),
                    Kind::Lease => {
                        let names: BTreeSet<_> =
                            objects.iter().map(|object| key(object).1).collect();
                        self.members.retain(|name| names.contains(name));
                    }
                }
                for object in objects {
                    self.insert(kind, object, now);
                }
            }
            Change::Applied(object) => self.insert(kind, *object, now),
            Change::Deleted(object) => self.remove(kind, &key(&object)),
            Change::Failed(_) => {}
        }
    }

    fn remove(&mut self, kind: Kind, key: &Key) {
        match kind {
            Kind::Tenant => drop(self.tenants.remove(&key.1)),
            Kind::Sink => drop(self.sinks.remove(key)),
            Kind::Secret => drop(self.secrets.remove(&key.1)),
            Kind::Lease => self.members.retain(|name| name != key.1),
        }
    }

    fn insert(&mut self, kind: Kind, object: Object, now: Instant) {
        /// The fields that every pod needs, of any kind.
        #[derive(Default, Deserialize)]
        #[serde(rename_all = "camelCase")]
        struct Spec {
            state: Option<Box<RawValue>>,
            namespaces: Option<Box<RawValue>>,
            sinks: Option<Box<RawValue>>,
            lease_duration_seconds: Option<Box<RawValue>>,
        }
        let key = key(&object);
        // Somebody's finalizer keeps it, but its user has deleted it.
        if object.metadata.deletion_timestamp.is_some() {
            return self.remove(kind, &key);
        }
        let created = object.metadata.creation_timestamp.as_ref();
        let metadata = Metadata {
            uid: object.metadata.uid.clone().unwrap_or_default(),
            generation: object.metadata.generation.unwrap_or_default(),
            resource_version: object.metadata.resource_version.clone().unwrap_or_default(),
            created: created.map_or(0, |time| time.0.as_second()),
            hash: placement::resource_hash(&key.0, &key.1),
        };
        let fields: Spec = parse_or_default(object.spec.as_deref());
        let spec = object.spec.as_deref().map_or("{}", RawValue::get).into();
        match kind {
            Kind::Tenant => {
                let namespaces: Option<_> = parse_or_default(fields.namespaces.as_deref());
                let max_sinks: Option<_> = parse_or_default(fields.sinks.as_deref());
                let tenant = TenantResource {
                    metadata,
                    spec,
                    namespaces: namespaces.unwrap_or_else(|| [key.1.clone()].into()),
                    max_sinks: max_sinks.unwrap_or(DEFAULT_SINKS),
                    status: parse_or_default(object.status.as_deref()),
                };
                self.tenants.insert(key.1, tenant);
            }
            Kind::Sink => {
                let sink = SinkResource {
                    metadata,
                    spec,
                    pause: declared_pause(
                        parse_or_default::<String>(fields.state.as_deref()) == "paused",
                        object
                            .annotation(PAUSED_UNTIL_ANNOTATION)
                            .map(String::as_str),
                        object
                            .annotation(PAUSE_REASON_ANNOTATION)
                            .map(String::as_str),
                    ),
                    restart: object.annotation(RESTART_ANNOTATION).cloned(),
                    status: parse_or_default(object.status.as_deref()),
                };
                self.sinks.insert(key, sink);
            }
            Kind::Secret => {
                let secret = Secret {
                    resource_version: metadata.resource_version,
                    data: object.data.unwrap_or_default(),
                };
                self.secrets.insert(key.1, secret);
            }
            Kind::Lease => {
                let seconds: Option<_> = parse_or_default(fields.lease_duration_seconds.as_deref());
                let draining = object.annotation(DRAINING_ANNOTATION);
                let lease = Lease {
                    resource_version: metadata.resource_version,
                    duration: seconds.map_or(LEASE_DURATION, Duration::from_secs),
                    is_draining: draining.is_some_and(|value| value == "true"),
                };
                self.expired
                    .extend(self.members.observe(&key.1, lease, now));
            }
        }
    }
}

/// Returns the pause that `spec.state` or the time `until` asks for. A time never ends a pause by
/// `spec.state`, because it may be left from an earlier one. An invalid time pauses the sink for good.
fn declared_pause(is_paused: bool, until: Option<&str>, reason: Option<&str>) -> Option<Pause> {
    if is_paused {
        return Some(Pause::new(reason, None));
    }
    let Ok(until) = until?.parse::<Timestamp>() else {
        let reason = format!("the annotation {PAUSED_UNTIL_ANNOTATION} is not an RFC 3339 time");
        return Some(Pause::new(Some(&reason), None));
    };
    let pause = Pause::new(reason, Some(until.as_millisecond().try_into().ok()?));
    (!pause.has_ended()).then_some(pause)
}

fn key(object: &Object) -> Key {
    let metadata = &object.metadata;
    let or_empty = |part: &Option<String>| part.clone().unwrap_or_default();
    (or_empty(&metadata.namespace), or_empty(&metadata.name))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_annotation_pauses_until_its_time_and_never_ends_a_paused_state() {
        let past = Some("2020-01-01T00:00:00Z");
        assert_eq!(declared_pause(false, None, Some("old")), None);
        assert_eq!(declared_pause(false, past, None), None);
        assert_eq!(declared_pause(true, past, None), Some(Pause::default()));
        assert_eq!(
            declared_pause(false, Some("2200-01-01T00:00:00Z"), Some("disk")),
            Some(Pause::new(Some("disk"), Some(7_258_118_400_000)))
        );
        let invalid = declared_pause(false, Some("2h"), None).unwrap();
        assert!(invalid.until.is_none() && invalid.reason.unwrap().contains("RFC 3339"));
    }

    #[test]
    fn the_end_of_a_pause_is_a_change() {
        let mut cluster = Cluster::default();
        let sink = SinkResource {
            pause: Some(Pause::new(None, Some(1))),
            ..SinkResource::default()
        };
        cluster.sinks.insert(Key::default(), sink);
        assert!(cluster.take_change() && !cluster.take_change());
        assert_eq!(cluster.sinks[&Key::default()].pause, None);
    }
}
