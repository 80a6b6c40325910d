//! The released checks, which take a [`SourcePolicy`].

use super::{Finding, RetentionSupport};
use crate::catalog::{Object, ResolvedObject};
use crate::recovery::Forecast;
use crate::session::{SessionConfig, SourcePolicy};
use crate::types::{Envelope, Frontier, View};

/// What is known of one configured view.
#[derive(Clone, Debug)]
pub struct Seen {
    /// The object.
    pub object: Object,
    /// Its kind in SQL.
    pub kind: String,
    /// As the sink sees it.
    pub view: View,
}

/// What the target's checkpoint means for a run, and the frontier from which it would resume.
pub fn checkpoint(
    stored: Option<&str>,
    config: &SessionConfig,
    seen: &[Seen],
) -> (Vec<Finding>, Option<Frontier>) {
    checkpoint_with(stored, config, &SourcePolicy::default(), seen)
}

/// [`checkpoint`] for a session with a source policy.
pub fn checkpoint_with(
    stored: Option<&str>,
    config: &SessionConfig,
    policy: &SourcePolicy,
    seen: &[Seen],
) -> (Vec<Finding>, Option<Frontier>) {
    let resolved = |it: Seen| (ResolvedObject::new(it.object, it.kind), it.view);
    let (objects, views): (Vec<_>, Vec<_>) = seen.iter().cloned().map(resolved).unzip();
    Forecast::new(&policy.to_spec(config), config, &objects).check_checkpoint(stored, &views)
}

/// Whether `key` stays unique: proved by Materialize, watched, trusted, or none of these.
pub fn key_proof(found: &ResolvedObject, key: &[String], policy: &SourcePolicy) -> Finding {
    let config = SessionConfig::new(String::new(), String::new(), Vec::new(), Envelope::Upsert);
    policy.to_spec(&config).check_key(found, key)
}

/// [`fitness`](super::fitness), taking holds, the refresh schedule and the server's features into account.
pub fn resumability(
    found: &ResolvedObject,
    support: RetentionSupport,
    config: &SessionConfig,
    policy: &SourcePolicy,
) -> Vec<Finding> {
    let objects = std::slice::from_ref(found);
    Forecast::new(&policy.to_spec(config), config, objects).check_history(found, support)
}
