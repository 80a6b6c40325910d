//! Backward-compatible wrappers for the preflight checks. They keep the signatures of earlier
//! releases, which take a [`SourcePolicy`].

use mz_sink_protocol::catalog::{Object, ResolvedObject};
use mz_sink_protocol::recovery::Forecast;
use mz_sink_protocol::session::{SessionConfig, SourcePolicy};
use mz_sink_protocol::types::{Envelope, Frontier, View};

use super::{Finding, RetentionSupport, check_checkpoint, check_history, check_key};

/// A configured view together with its catalog object.
#[derive(Clone, Debug)]
pub struct Seen {
    /// The catalog object that the view reads.
    pub object: Object,
    /// The object's kind as SQL spells it, such as `TABLE`.
    pub kind: String,
    /// The view as the sink sees it.
    pub view: View,
}

/// Checks whether a run can continue from the `stored` checkpoint. Returns the findings, and the
/// frontier from which the run would resume.
pub fn checkpoint(
    stored: Option<&str>,
    config: &SessionConfig,
    seen: &[Seen],
) -> (Vec<Finding>, Option<Frontier>) {
    checkpoint_with(stored, config, &SourcePolicy::default(), seen)
}

/// Like [`checkpoint`], for a session with a source policy.
pub fn checkpoint_with(
    stored: Option<&str>,
    config: &SessionConfig,
    policy: &SourcePolicy,
    seen: &[Seen],
) -> (Vec<Finding>, Option<Frontier>) {
    let resolved = |entry: Seen| (ResolvedObject::new(entry.object, entry.kind), entry.view);
    let (objects, views): (Vec<_>, Vec<_>) = seen.iter().cloned().map(resolved).unzip();
    let spec = policy.to_spec(config);
    check_checkpoint(&Forecast::new(&spec, config, &objects), stored, &views)
}

/// Reports whether `key` is proved unique by Materialize, checked for duplicates at run time, or
/// trusted to be unique. Returns a warning if none of these applies.
pub fn key_proof(found: &ResolvedObject, key: &[String], policy: &SourcePolicy) -> Finding {
    let config = SessionConfig::new(String::new(), String::new(), Vec::new(), Envelope::Upsert);
    check_key(&policy.to_spec(&config), found, key)
}

/// Like [`fitness`](super::fitness), but also considers read transactions that hold back
/// compaction, the refresh schedule, and whether the server supports `RETAIN HISTORY`.
pub fn resumability(
    found: &ResolvedObject,
    support: RetentionSupport,
    config: &SessionConfig,
    policy: &SourcePolicy,
) -> Vec<Finding> {
    let objects = std::slice::from_ref(found);
    let spec = policy.to_spec(config);
    check_history(&Forecast::new(&spec, config, objects), found, support)
}
