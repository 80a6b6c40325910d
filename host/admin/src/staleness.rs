//! The part of a status that says why a sink's data is old.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

/// An object whose frontier stands still in Materialize, although it has no refresh schedule.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
pub struct Stale {
    /// The object.
    object: String,
    /// The age of its data, in milliseconds.
    age_ms: u64,
    /// Up to three of its sources that are not running.
    sources: Vec<StoppedSource>,
    /// The same as a sentence.
    text: String,
}

/// A source in Materialize that is not running.
#[derive(Clone, Serialize, Deserialize, ToSchema)]
struct StoppedSource {
    /// Its full name; `null` if it is outside the tenant's objects.
    name: Option<String>,
    /// Its status in Materialize, such as `paused` or `stalled`.
    status: String,
}

impl From<mz_sink_driver::Staleness> for Stale {
    fn from(staleness: mz_sink_driver::Staleness) -> Self {
        let text = staleness.to_string();
        let age = staleness.age();
        let sources = staleness.sources.into_iter().map(|source| StoppedSource {
            name: source.name,
            status: source.status,
        });
        Self {
            object: staleness.object,
            age_ms: age.as_millis() as u64,
            sources: sources.collect(),
            text,
        }
    }
}
