//! Results, for people and for scripts.

use std::time::Duration;

use serde::{Serialize, Serializer};

use crate::events::DeliveryCheck;
use crate::rules::Rule;

/// A contract violation that a run has found.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The argument of `--only` that repeats the failing run.
    pub id: String,
    /// The line of the contract that is broken.
    #[serde(serialize_with = "id_of")]
    pub rule: &'static Rule,
    /// What was wrong.
    pub what: String,
    /// Some of the rows, events or checks that were wrong.
    pub details: Vec<String>,
    /// The smallest scenario that was found to show it.
    pub scenario: String,
    /// The trace of that scenario: calls of the sink, its requests without values, and faults.
    pub trace: Vec<String>,
}

fn id_of<S: Serializer>(rule: &&'static Rule, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_str(rule.id)
}

/// What one run has left in a real target.
#[derive(Clone, Debug, Serialize)]
pub struct Leftover {
    /// The name of its checkpoint, if the sink stores one.
    pub sink_id: String,
    /// The names of its views.
    pub views: Vec<String>,
}

/// One line of the results.
#[derive(Clone, Debug, Serialize)]
pub struct Test {
    /// The argument of `--only` that selects this test.
    pub id: String,
    /// What it is about.
    pub about: String,
    /// How often the scenario was played.
    pub runs: u64,
    /// How long that took.
    #[serde(rename = "seconds", serialize_with = "seconds")]
    pub took: Duration,
    /// Notes about behaviour of the sink that may be intended.
    pub notes: Vec<String>,
    /// What is wrong, if something is.
    pub finding: Option<Finding>,
    /// Whether the sink has stopped a run for an acceptable reason, which a note gives.
    #[serde(skip)]
    pub was_stopped: bool,
    /// The most that one of its runs could verify of what the sink has delivered.
    #[serde(skip)]
    pub delivery_check: DeliveryCheck,
}

impl Test {
    /// Whether the test has no finding, but could not have noticed a lost event or update.
    #[must_use]
    pub fn is_unverified(&self) -> bool {
        let is_blind = matches!(
            self.delivery_check,
            DeliveryCheck::Counted | DeliveryCheck::KeysOnly
        );
        self.finding.is_none() && !self.was_stopped && is_blind
    }

    /// Whether a run has ended without a finding before its scenario did.
    #[must_use]
    pub fn has_ended_early(&self) -> bool {
        self.finding.is_none() && self.was_stopped
    }
}

fn seconds<S: Serializer>(took: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_f64((took.as_secs_f64() * 1000.0).round() / 1000.0)
}
