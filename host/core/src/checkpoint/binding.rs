//! What a claim records so that the next start recognizes its sink. Internal to the host; not a stable API.

use serde::{Deserialize, Serialize};

use super::Checkpoint;
use crate::catalog::ResolvedObject;
use crate::owner::{Hex, Owner, QueryDigest, ReceiverDigest, RelativeAddressDigest};

/// Where a lookup has found the configured views.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The id of the Materialize environment.
    pub environment: Option<String>,
    /// The sorted full names of the objects that a query names.
    pub inputs: Vec<[String; 3]>,
    /// The [release](crate::spelling::release) of the server.
    pub release: Option<u32>,
}

impl Origin {
    /// The origin of the objects of one sink.
    pub fn of(objects: &[ResolvedObject]) -> Self {
        let queries = objects.iter().filter(|it| it.object.is_query());
        let inputs = queries.flat_map(ResolvedObject::named);
        let mut inputs: Vec<_> = inputs.map(|it| it.full_name.clone()).collect();
        inputs.sort();
        Self {
            environment: objects.first().and_then(|it| it.environment.clone()),
            inputs,
            release: objects.first().and_then(|it| it.release),
        }
    }
}

/// Where an event sink sends its events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    /// A digest of the settings that locate it.
    pub digest: ReceiverDigest,
    /// Whether a flag has set it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_from_flag: bool,
}

/// Digests of a query and of what its names have resolved to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryNames {
    /// Of its SQL.
    pub text: QueryDigest,
    /// Of [`Origin::inputs`].
    pub inputs: Hex<8>,
}

/// The facts that tie a checkpoint to its source, its receiver and its stores.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Binding {
    /// `None` unless the sink sends events.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receiver: Option<Receiver>,
    /// `None` unless the sink reads a query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query: Option<QueryNames>,
    /// Whether a named store has this sink's dead letters under its address, and not under its id alone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_own_partition: bool,
    /// `None` unless the dead letters are in a table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relative_address: Option<RelativeAddressDigest>,
    /// Whether the last writer was configured for typed values. A reset records no other settings.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_typed_values: bool,
    /// [`Origin::release`], if the sink stores rows under keys that another one may spell differently.
    /// The session records it, so a claim leaves it empty.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<u32>,
}

/// What a writer's claim puts into the checkpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// Whose the state is.
    pub owner: Owner,
    /// The facts of this start.
    pub binding: Binding,
    /// Whether another sink has written to the target since this one did.
    pub needs_snapshot: bool,
}

impl Claim {
    /// Records this in a command's checkpoint. A command adopts only missing facts, so that it does not
    /// hide a change from the next worker, except that a request for snapshots accepts a query's names.
    pub fn annotate(self, checkpoint: &mut Checkpoint) {
        let keeps_rows = checkpoint.views.iter().any(|view| !view.needs_snapshot);
        checkpoint.annotate(|annotations| {
            let recorded = annotations.binding.unwrap_or_default();
            annotations.owner = Some(self.owner);
            annotations.binding = Some(Binding {
                receiver: recorded.receiver.or(self.binding.receiver),
                query: recorded.query.filter(|_| keeps_rows).or(self.binding.query),
                // Even a missing one can tell the next worker to take a snapshot.
                release: recorded.release,
                ..self.binding
            });
        });
    }
}

/// What a stored checkpoint says about its sink. Older releases record less, and a damaged one nothing.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claimed {
    /// Whose its state is.
    pub owner: Option<Owner>,
    /// The environment that its rows come from.
    pub environment: Option<String>,
    /// The name of the component that has written them.
    pub component: Option<String>,
    /// The facts of the last claim.
    pub binding: Option<Binding>,
    /// The tag that its ledger lists.
    pub tag: Option<String>,
    /// Whether every view gets a snapshot next.
    pub awaits_snapshot: bool,
}

impl Claimed {
    /// Reads a stored checkpoint.
    pub fn of(text: &str) -> Self {
        let Ok(checkpoint) = serde_json::from_str::<Checkpoint>(text) else {
            return Self::default();
        };
        let annotations = checkpoint.annotations();
        Self {
            owner: annotations.owner,
            environment: annotations.environment,
            component: annotations.component.map(|it| it.name),
            binding: annotations.binding,
            tag: annotations.ledger,
            awaits_snapshot: checkpoint.frontier.is_none()
                || checkpoint.views.iter().all(|view| view.needs_snapshot),
        }
    }
}
