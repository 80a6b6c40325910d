//! The data that a worker or operator command records when it claims a checkpoint. The next run
//! uses this data to recognize the same sink.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Checkpoint;
use crate::catalog::ResolvedObject;
use crate::owner::{Hex, Owner, QueryDigest, ReceiverDigest, RelativeAddressDigest};

/// Describes where a sink's rows come from: the Materialize environment, its release, and the
/// objects that the configured queries read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Origin {
    /// The id of the Materialize environment.
    pub environment: Option<String>,
    /// The sorted full names of the objects that the configured queries refer to.
    pub inputs: Vec<[String; 3]>,
    /// The [release](crate::spelling::release) of the server.
    pub release: Option<u32>,
}

impl Origin {
    /// Derives the origin from the resolved objects of one sink.
    pub fn of(objects: &[ResolvedObject]) -> Self {
        let queries = objects.iter().filter(|found| found.object.is_query());
        let inputs = queries.flat_map(ResolvedObject::named);
        let mut inputs: Vec<_> = inputs.map(|input| input.full_name.clone()).collect();
        inputs.sort();
        Self {
            environment: objects.first().and_then(|found| found.environment.clone()),
            inputs,
            release: objects.first().and_then(|found| found.release),
        }
    }
}

/// Identifies the destination of an event sink's events.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receiver {
    /// A digest of the settings that locate the receiver.
    pub digest: ReceiverDigest,
    /// Whether a command-line flag selected the receiver.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_from_flag: bool,
}

/// Digests of a configured query and of the objects that its names resolved to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryNames {
    /// The digest of the query's SQL.
    pub text: QueryDigest,
    /// The digest of [`Origin::inputs`].
    pub inputs: Hex<8>,
}

/// The query, event receiver and stores that a sink was configured with. The checkpoint records
/// them so that the next run can detect a change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Binding {
    /// The destination of the events. `None` unless this is an event sink.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub receiver: Option<Receiver>,
    /// The digests of the configured query. `None` unless the sink reads a query.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub query: Option<QueryNames>,
    /// Whether this sink's entries in a named dead-letter store are keyed by the location of its
    /// checkpoint, rather than by the sink id alone.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_own_partition: bool,
    /// A digest of the checkpoint's location relative to the dead-letter database. `None` unless
    /// dead letters are stored in a table.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub relative_address: Option<RelativeAddressDigest>,
    /// Whether the last writer was configured for typed values. This is the only setting that a
    /// checkpoint reset records.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_typed_values: bool,
    /// The server's [`Origin::release`], recorded only if another release may print the sink's keys
    /// differently. The session sets this field, so it is `None` in a [`Claim`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<u32>,
}

/// A digest for each setting, by its name in the configuration.
pub type SettingDigests = BTreeMap<String, Hex<8>>;

/// The settings that may select a sink's rows or name their destination. The checkpoint records
/// them so that a command with other flags is not mistaken for the same sink.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Routing {
    /// The settings that apply to all views.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub settings: SettingDigests,
    /// The source and the own settings of each view, by its name.
    pub views: BTreeMap<String, SettingDigests>,
}

/// The data that a writer adds to the checkpoint when it claims a new epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The owner of the sink's state, such as its ledger and dead letters.
    pub owner: Owner,
    /// The source, receiver and stores with which this writer started.
    pub binding: Binding,
    /// The routing with which this writer started. `None` if no flag can configure the sink.
    pub routing: Option<Routing>,
    /// Whether a snapshot is needed because another sink has written to the target after this
    /// sink's last write.
    pub needs_snapshot: bool,
}

impl Claim {
    /// Records the claim in a checkpoint that an operator command writes. An already recorded
    /// receiver, query or routing is not overwritten, so that the next worker can still detect a
    /// change. However, the views that await a snapshot take the current values.
    pub fn annotate(&self, checkpoint: &mut Checkpoint) {
        let keeps_rows = checkpoint.views.iter().any(|view| !view.needs_snapshot);
        let routing = if keeps_rows {
            self.routing_of_snapshots(checkpoint)
        } else {
            self.routing.clone()
        };
        checkpoint.annotate(|annotations| {
            let recorded = annotations.binding.unwrap_or_default();
            annotations.routing = routing;
            annotations.owner = Some(self.owner);
            let mut binding = self.binding;
            if keeps_rows {
                binding.receiver = recorded.receiver.or(binding.receiver);
                binding.query = recorded.query.or(binding.query);
            }
            // Keep the recorded release even if it is `None`, because a missing release can make
            // the next worker take a snapshot.
            binding.release = recorded.release;
            annotations.binding = Some(binding);
        });
    }

    /// Returns the recorded routing, with the current settings of the views that await a snapshot.
    fn routing_of_snapshots(&self, checkpoint: &Checkpoint) -> Option<Routing> {
        let mut recorded = checkpoint.annotations().routing.clone()?;
        let current = self.routing.as_ref()?;
        for view in checkpoint.views.iter().filter(|view| view.needs_snapshot) {
            match current.views.get(&view.name) {
                Some(settings) => recorded.views.insert(view.name.clone(), settings.clone()),
                None => recorded.views.remove(&view.name),
            };
        }
        Some(recorded)
    }
}

/// The data of the last [`Claim`], as read from a stored checkpoint. Older releases record fewer
/// fields. For a corrupt checkpoint, all fields have their default values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Claimed {
    /// The owner of the sink's state, such as its ledger and dead letters.
    pub owner: Option<Owner>,
    /// The Materialize environment that the target's rows come from.
    pub environment: Option<String>,
    /// The name of the component that wrote the target's rows.
    pub component: Option<String>,
    /// The source, receiver and stores that the last claim recorded.
    pub binding: Option<Binding>,
    /// The routing that the last claim recorded.
    pub routing: Option<Routing>,
    /// The names of the views that the checkpoint lists.
    pub views: Vec<String>,
    /// Whether the sink has committed a frontier.
    pub has_committed: bool,
    /// The tag of the last batch recorded in the ledger. A ledger matches the checkpoint if its
    /// manifest lists this tag.
    pub tag: Option<String>,
    /// Whether the next run begins with a snapshot of every view.
    pub awaits_snapshot: bool,
}

impl Claimed {
    /// Extracts the claim data from an encoded checkpoint.
    pub fn of(text: &str) -> Self {
        let Ok(checkpoint) = serde_json::from_str::<Checkpoint>(text) else {
            return Self::default();
        };
        let annotations = checkpoint.nonce.into_annotations();
        Self {
            owner: annotations.owner,
            environment: annotations.environment,
            component: annotations.component.map(|component| component.name),
            binding: annotations.binding,
            routing: annotations.routing,
            views: checkpoint
                .views
                .iter()
                .map(|view| view.name.clone())
                .collect(),
            has_committed: checkpoint.frontier.is_some(),
            tag: annotations.ledger,
            awaits_snapshot: checkpoint.frontier.is_none()
                || checkpoint.views.iter().all(|view| view.needs_snapshot),
        }
    }
}
