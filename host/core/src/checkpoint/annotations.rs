//! Annotations: the checkpoint's record of its owner, environment, component, settings, accepted
//! changes, ledger, gaps and pause.
//!
//! Annotations are stored in the [nonce](super::Nonce), because every release refuses a checkpoint
//! with an unknown field, but ignores an unknown annotation.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use serde_json::json;

use super::binding::{Binding, Routing};
use super::component::Component;
use super::digest::{Digests, digest};
use super::settings::{FULL_NAME, StoredSettings, changed};
use super::target::ClaimedTarget;
use super::{Checkpoint, StoredPause};
use crate::catalog::CatalogError;
use crate::owner::Owner;
use crate::typed;
use crate::types::{Frontier, Timestamp};
use crate::view_identity::ViewIdentity;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Annotations {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) owner: Option<Owner>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) binding: Option<Binding>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) routing: Option<Routing>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) component: Option<Component>,
    /// The new component name that an operator has accepted as a rename.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) renamed_to: Option<String>,
    /// The id of the Materialize environment that the rows come from.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) environment: Option<String>,
    /// A digest of the setting paths that the sink lists in `mz:stored-settings`.
    #[serde(skip_serializing_if = "Option::is_none")]
    paths: Option<String>,
    /// For each view, the digests of the settings with which its rows were written. Views that have
    /// no such settings are omitted.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    settings: BTreeMap<String, Digests>,
    /// The digests of numeric settings, by setting name. Recorded for a leased sink, whose
    /// checkpoint is stored outside its target, because a number such as a table id may identify
    /// the target.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) numbers: Option<Digests>,
    /// The digests of the [endpoints](super::endpoints) that computed the stored embeddings. Empty
    /// in checkpoints of older releases.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) endpoints: Digests,
    /// By setting name, the digests of the templates that route rows by key. `None` in checkpoints
    /// of older releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) templates: Option<BTreeMap<String, String>>,
    /// The schema changes that an operator has accepted for each view's next snapshot, by view
    /// name. Each value is a digest of the view's new object, key and columns.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    accepted: BTreeMap<String, String>,
    /// The tag of the last batch that the [ledger](crate::ledger) has recorded. Releases without
    /// ledger support drop the tag, which invalidates the ledger.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) ledger: Option<String>,
    /// Whether a shared target has accepted a put of every key that the views have at the frontier,
    /// because none was refused or skipped since their last snapshot or resync. Releases up to 0.1.9
    /// do not record that, so their checkpoints prove nothing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_put_all_keys: bool,
    /// The id of the [load](crate::ledger::Load) that may have begun but has not been committed.
    /// Releases that cannot continue a load drop the id, so that the load starts again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) load: Option<String>,
    /// The views whose resync may have begun but has not been committed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) resync: BTreeSet<String>,
    /// The names of up to 100 removed views. If one returns, an event sink may not omit its snapshot,
    /// and a leased sink writes its other views again.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) removed: BTreeSet<String>,
    /// The views that were removed from an event sink together with the addition of views whose snapshots
    /// have not been committed.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) replaced: BTreeSet<String>,
    /// By view name, the frontier at which a view's changes begin, while that is beyond the committed
    /// frontier. The view's omitted snapshot was read just below it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) starts: BTreeMap<String, Frontier>,
    /// By view name, the timestamp of an added view's omitted snapshot, from the start of its read until it
    /// is committed. The view's later changes are lost unless it is read at that timestamp again.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) omitted_at: BTreeMap<String, Timestamp>,
    /// The timestamp of each view's last snapshot, recorded under the diff envelope. A snapshot
    /// supersedes the view's earlier dead letters.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub snapshots: BTreeMap<String, Timestamp>,
    /// The time range of the dead letters already replayed, by view name. Recorded for a target
    /// that counts rows and cannot be read back. A crash can leave replayed dead letters in the
    /// store, and a second replay would count their rows twice.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replayed: BTreeMap<String, (Timestamp, Timestamp)>,
    /// The target that a leased sink has claimed. `None` in checkpoints of older releases.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) target: Option<ClaimedTarget>,
    /// The views whose next snapshot an operator has allowed to delete the rows of other writers.
    /// Each value is the digest of a leased sink's location at that time, and is otherwise empty.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) replace: BTreeMap<String, String>,
    /// The most recent gap in the delivered history, which the `status` command shows.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) gap: Option<Gap>,
    /// An operator's pause, until a worker claims the sink.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) pause: Option<StoredPause>,
}

/// A range of timestamps for which the sink did not receive the individual changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Gap {
    /// The committed frontier before the gap.
    pub lower: Frontier,
    /// The committed frontier after the gap was closed.
    pub upper: Frontier,
    /// The cause of the gap, as a [`GapCause::name`](crate::ledger::GapCause::name).
    pub cause: String,
    /// Whether the gap was closed by a resync rather than a snapshot.
    pub resync: bool,
    /// The number of rows that were written to close the gap.
    pub rows: u64,
}

fn fingerprint(view: &ViewIdentity) -> String {
    digest(&json!([
        view.object,
        view.shard,
        view.envelope,
        view.key,
        view.columns
    ]))
}

impl Annotations {
    /// Returns the annotations for a worker's next checkpoint, which lists `views`.
    pub(crate) fn next(&self, settings: &StoredSettings, views: &[ViewIdentity]) -> Self {
        let mut next = self.clone();
        next.pause = None;
        let is_listed = |name: &String| views.iter().any(|view| view.name == *name);
        let awaiting = views.iter().filter(|view| view.needs_snapshot);
        let awaits_snapshot = |name: &String| awaiting.clone().any(|view| view.name == *name);
        next.accepted.retain(|name, _| awaits_snapshot(name));
        next.snapshots.retain(|name, _| is_listed(name));
        next.starts.retain(|name, _| is_listed(name));
        next.replayed.retain(|name, _| is_listed(name));
        next.replace.retain(|name, _| is_listed(name));
        if settings.component.is_some() && settings.component != self.component {
            next.component = settings.component.clone();
            next.renamed_to = None;
        }
        next.paths = settings.paths_digest();
        next.numbers = settings.numbers.clone();
        next.endpoints = settings.endpoints.next(&self.endpoints);
        let digests = |view: &ViewIdentity| (view.name.clone(), settings.of_view(view));
        let digests = views.iter().map(digests);
        next.settings = digests.filter(|(_, digests)| !digests.is_empty()).collect();
        next
    }

    /// Returns a digest of everything that determines what a snapshot of `views` writes, and where.
    pub(crate) fn digest_of_load(
        &self,
        settings: &StoredSettings,
        views: &[ViewIdentity],
    ) -> String {
        let next = self.next(settings, views);
        let views: Vec<_> = views
            .iter()
            .map(|view| (&view.name, fingerprint(view)))
            .collect();
        digest(&json!([
            views,
            settings.target,
            next.component,
            next.environment,
            next.binding,
            next.settings,
            next.numbers,
            next.target
        ]))
    }

    /// Adds the views that `earlier` lists or has removed, and keeps those that `views` lacks.
    pub(crate) fn record_removed(&mut self, earlier: Option<&Checkpoint>, views: &[ViewIdentity]) {
        let Some(earlier) = earlier else { return };
        let listed = earlier.views.iter().map(|view| view.name.clone());
        let names = listed.chain(earlier.annotations().removed.iter().cloned());
        let names = names.chain(std::mem::take(&mut self.removed));
        let is_gone = |name: &String| views.iter().all(|view| view.name != *name);
        self.removed = names.filter(is_gone).take(100).collect();
    }

    /// Returns the frontier from which the view `name` resumes, if the sink resumes from `committed`.
    pub fn start_of(&self, name: &str, committed: Frontier) -> Frontier {
        (self.starts.get(name)).map_or(committed, |start| committed.max(*start))
    }

    pub(crate) fn accept(&mut self, view: &ViewIdentity) {
        self.accepted.insert(view.name.clone(), fingerprint(view));
    }

    pub(crate) fn accepts(&self, view: &ViewIdentity) -> bool {
        self.accepted.get(&view.name) == Some(&fingerprint(view))
    }

    /// Refuses a component that differs from the recorded component, unless the operator has
    /// accepted a rename. Checkpoints of older releases record no component, and always pass.
    pub(crate) fn check_component(&self, now: &StoredSettings) -> Result<(), CatalogError> {
        let Some((then, now)) = self.component.as_ref().zip(now.component.as_ref()) else {
            return Ok(());
        };
        let may_be_rename = now.has_guarantee_of(then);
        if now == then || (may_be_rename && self.renamed_to.as_ref() == Some(&now.name)) {
            return Ok(());
        }
        Err(CatalogError::OtherComponent {
            then: then.to_string(),
            now: now.to_string(),
            may_be_rename,
        })
    }

    pub(crate) fn check_settings(
        &self,
        now: &StoredSettings,
        view: &ViewIdentity,
    ) -> Result<(), CatalogError> {
        let changed = self.changed_settings(now, view);
        if changed.is_empty() {
            return Ok(());
        }
        Err(CatalogError::SettingsChanged {
            view: view.name.clone(),
            settings: changed.join(", "),
        })
    }

    /// Copies the component, settings and endpoints from `other`, if `other` records a component.
    pub(crate) fn inherit_writer(&mut self, other: &Self) {
        if other.component.is_some() {
            self.component.clone_from(&other.component);
            self.paths.clone_from(&other.paths);
            self.settings.clone_from(&other.settings);
            self.endpoints.clone_from(&other.endpoints);
        }
    }

    /// Returns the names of the settings that have changed since the view's rows were written.
    pub(crate) fn changed_settings(
        &self,
        now: &StoredSettings,
        view: &ViewIdentity,
    ) -> Vec<String> {
        let mut then = self.settings.get(&view.name).cloned().unwrap_or_default();
        let is_comparable = now.adapt(self.paths.as_deref(), &mut then);
        let mut names = changed(&view.name, &then, &now.of_view(view));
        // If the sink declares a different list of stored settings, their digests are not
        // comparable. Only the typed-values setting is independent of that list.
        if !is_comparable {
            names.retain(|name| name == typed::SETTING);
        }
        names
    }

    /// Returns whether the last worker delivered typed values.
    pub(crate) fn has_typed_values(&self) -> bool {
        let path = format!("{FULL_NAME}{}", typed::SETTING);
        self.settings
            .values()
            .any(|digests| digests.contains_key(&path))
    }
}
