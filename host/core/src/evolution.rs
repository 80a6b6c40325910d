//! Decides how a sink continues when views, columns or settings differ from its checkpoint.
//!
//! A checkpoint describes what the target holds. Until its snapshot commits, a changed view
//! therefore keeps its old identity in the checkpoint, and an added view has none. After a crash or
//! a rollback before that commit, the next start compares against the same state.

#[cfg(test)]
mod tests;

use std::sync::Arc;

use mz_sink_message::{Message, assign, fill, setting, short_command, text};
use serde::Deserialize;

pub use crate::checkpoint::{digest::address, settings::StoredSettings};

use crate::admission::Templates;
use crate::catalog::singleton::SINGLETON_KEY;
use crate::catalog::{CatalogError, Change, Object, Reconciled, Routing, ViewSetting};
use crate::checkpoint::target::OtherRows;
use crate::checkpoint::{Checkpoint, ViewIdentity};
use crate::declaration::{Declaration, TYPED_VALUES};
use crate::declared::DeclaredColumns;
use crate::session::SessionConfig;
use crate::typed::{SETTING, ValueForm, are_same_columns, lacks_element_types, widens};
use crate::types::{Guarantee, View};
use crate::view_identity::is_query;

/// What to do when another object takes a view's name, or its columns change.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[non_exhaustive]
pub enum OnSchemaChange {
    /// Stop the sink with an error.
    #[default]
    Stop,
    /// Follow the change, unless the key changed or a column's type was narrowed.
    Follow,
}

/// The schema changes that the operator allows and the sink supports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SchemaPolicy {
    /// The operator's `source.on_schema_change` setting.
    pub on_change: OnSchemaChange,
    /// Whether the sink declares `mz:schema-changes`.
    pub sink_follows: bool,
    /// The sink's settings that affect stored rows.
    pub settings: StoredSettings,
    /// The operator's `target.other_rows` setting.
    pub other_rows: Option<OtherRows>,
    /// Whether the setting that the sink names in `mz:embeddings` has an entry.
    pub(crate) computes_embeddings: bool,
    /// Whether the sink declares `mz:singleton-key`.
    pub(crate) declares_constant_key: bool,
    pub(crate) templates: Templates,
    pub(crate) routing: Arc<Routing>,
    /// The setting that the sink names in `mz:history`.
    pub(crate) histories: Arc<ViewSetting>,
    pub(crate) value_form: ValueForm,
    /// The types that the sink stores identically whether it receives text or typed values.
    pub(crate) native_types: Vec<String>,
    /// The columns that the sink reads, if it declares them.
    pub columns: Option<Arc<DeclaredColumns>>,
}

impl SchemaPolicy {
    /// Returns a policy that follows every change that can be followed.
    pub fn following() -> Self {
        Self {
            on_change: OnSchemaChange::Follow,
            sink_follows: true,
            ..Self::default()
        }
    }

    /// Builds the policy of a sink with this declaration. `settings` is its `[sink]` table.
    pub fn declared(
        on_change: OnSchemaChange,
        declaration: &Declaration,
        settings: &serde_json::Value,
    ) -> Self {
        let histories = declaration.history.as_ref();
        let histories = histories.map(|path| ViewSetting::select(settings, path));
        Self {
            on_change,
            histories: Arc::new(histories.unwrap_or_default()),
            computes_embeddings: !declaration.embeddings_in(settings).is_empty(),
            declares_constant_key: declaration.takes_constant_key,
            sink_follows: declaration.follows_schema_changes,
            settings: StoredSettings::new(declaration, settings),
            other_rows: None,
            templates: Templates::of(settings),
            routing: Arc::new(Routing::new(declaration.routing.as_ref(), settings)),
            value_form: ValueForm::Text,
            native_types: declaration.native_types.clone(),
            // A component with an invalid declaration of its columns fails to load.
            columns: declaration.columns.clone().unwrap_or_default(),
        }
    }

    /// Returns whether the settings ask for the history of any view.
    pub fn has_histories(&self) -> bool {
        !self.histories.is_empty()
    }

    /// Selects whether the sink receives text or typed values. Call this only once. Checkpoints
    /// record the choice, so switching needs a snapshot.
    pub fn set_value_form(&mut self, form: ValueForm) {
        self.value_form = form;
        if form.is_typed() {
            self.settings.bind_flag(SETTING);
        }
    }

    /// Returns whether the sink receives text or typed values.
    pub fn value_form(&self) -> ValueForm {
        self.value_form
    }

    /// Returns a warning that names the columns that are delivered as text although the operator
    /// may expect typed values.
    pub fn text_form_warning(&self, object: &Object) -> Option<Message> {
        let remedy = match self.value_form {
            ValueForm::Text | ValueForm::Typed => return None,
            ValueForm::TextByDefault => fill(
                "for JSON arrays and objects, RFC 3339 and base64, set {} or pass --typed-values \
                 (an existing sink then needs {}); set it to false to keep text",
                [assign(SETTING, "true"), short_command("resnapshot")],
            ),
            ValueForm::Unsupported => fill(
                "{} has no effect until the component declares {}",
                [setting(SETTING), text(TYPED_VALUES)],
            ),
        };
        let affected = object.columns.iter().filter(|(column, sql)| {
            let kind = if sql.ends_with("[]") { "array" } else { sql };
            // Ordinary dates are identical as text and as typed values, so they need no warning.
            let is_same = kind == "date" || self.native_types.iter().any(|native| native == kind);
            lacks_element_types(sql) || (!is_same && column.ty.value_type().differs_from_text())
        });
        let names: Vec<_> = affected.map(|(column, _)| column.name.as_str()).collect();
        (!names.is_empty()).then(|| {
            let names = mz_sink_message::names::quoted(names);
            Message::new(format!("the sink gets {names} in Materialize's text form"))
                .advise_parts(remedy)
        })
    }

    /// Returns whether the target is shared with other writers, whose rows must not be deleted.
    pub fn shares_target(&self) -> bool {
        self.other_rows == Some(OtherRows::Keep)
    }

    /// Returns whether the sink is leased, and the operator has neither shared its target nor given
    /// it to the sink.
    pub fn has_unknown_writers(&self) -> bool {
        self.leased_target().is_some() && matches!(self.other_rows, None | Some(OtherRows::Refuse))
    }

    /// Returns whether a leased sink's automatic snapshots delete only the keys in its ledger.
    pub fn spares_other_rows(&self) -> bool {
        self.shares_target() || self.has_unknown_writers()
    }

    /// Returns a digest that identifies the target of a leased sink, or `None` for any other sink.
    pub fn leased_target(&self) -> Option<&str> {
        self.settings.target.as_deref()
    }

    /// Returns whether the operator has enabled following schema changes.
    pub fn follows(&self) -> bool {
        self.on_change == OnSchemaChange::Follow
    }

    /// Returns whether the host may infer the constant key. A sink that reads that column needs it.
    pub(crate) fn takes_constant_key(&self) -> bool {
        let mut views = self.columns.iter().flat_map(|columns| &columns.views);
        self.declares_constant_key || views.any(|view| view.column(SINGLETON_KEY).is_some())
    }

    /// Returns the views of `stored` that are not among the configured `names`.
    pub fn removed<'a>(
        &self,
        stored: &'a Checkpoint,
        names: &[&str],
    ) -> Result<Vec<&'a ViewIdentity>, CatalogError> {
        let (kept, removed): (Vec<_>, Vec<_>) = stored
            .views
            .iter()
            .partition(|view| names.contains(&view.name.as_str()));
        let is_same = removed.is_empty() && kept.len() == names.len();
        // Allow a changed set of views only if at least one view remains. Otherwise the checkpoint
        // probably belongs to another deployment with the same sink id.
        if is_same || (self.sink_follows && !kept.is_empty()) {
            return Ok(removed);
        }
        let then = mz_sink_message::names::quoted(stored.views.iter().map(|view| &view.name));
        let now = mz_sink_message::names::quoted(names);
        Err(if stored.views.len() == names.len() {
            CatalogError::ConfigurationChanged {
                setting: "source.name",
                now,
                then,
            }
        } else {
            CatalogError::OtherViews { then, now }
        })
    }

    /// Compares one view with its record in the checkpoint `stored`. Call this only after
    /// [`Self::removed`] has accepted the configured set of views.
    pub(crate) fn reconcile(
        &self,
        stored: &Checkpoint,
        object: &Object,
        view: View,
        config: &SessionConfig,
    ) -> Result<Reconciled, CatalogError> {
        let mut now = object.identity(&view, config.envelope);
        for then in &stored.views {
            if then.name == now.name || then.object == now.object {
                (self.routing).check_keeps_columns(&view.name, then, object)?;
            }
        }
        let Some(then) = stored.views.iter().find(|then| then.name == view.name) else {
            return Ok(Reconciled {
                view,
                identity: now,
                changes: vec![Change::Added],
            });
        };
        let annotations = stored.annotations();
        if !then.needs_snapshot && stored.frontier.is_some() {
            annotations.check_component(&self.settings)?;
        }
        let reconciled =
            match object.reconcile(then, view.clone(), config.envelope, config.identity) {
                Ok(reconciled) => reconciled,
                Err(error) => {
                    let mut changes = Vec::new();
                    if then.needs_snapshot {
                        changes.push(Change::SnapshotAsked);
                    }
                    if !(then.needs_snapshot && annotations.accepts(&now)) {
                        // The envelope may have changed because a setting that requests previous
                        // rows was toggled. Check the settings first, so that the error names that
                        // setting.
                        if then.envelope != now.envelope {
                            annotations.check_settings(&self.settings, then)?;
                        }
                        let takes_snapshot = config.guarantee != Guarantee::AtLeastOnce
                            || config.identity.refollow
                            || stored.frontier.is_none()
                            || then.key != now.key;
                        changes.push(Change::Followed {
                            difference: self.follow(error, then, &now, config)?,
                            takes_snapshot,
                        });
                    }
                    if config.identity.ignore_new_columns {
                        now.columns.retain(|(name, _)| {
                            now.key.contains(name)
                                || then.columns.iter().any(|(known, _)| known == name)
                        });
                    }
                    let mut reconciled =
                        object.reconcile(&now, view, config.envelope, config.identity)?;
                    reconciled.changes.extend(changes);
                    reconciled
                }
            };
        // A snapshot that leaves the earlier rows in place cannot accept other settings.
        let keeps_rows = !reconciled.needs_snapshot()
            || (self.has_unknown_writers() && !annotations.may_replace(&then.name, self));
        if keeps_rows && stored.frontier.is_some() {
            annotations.check_settings(&self.settings, then)?;
        }
        if self.binds_templates(config) {
            self.templates.check(stored, then)?;
        }
        Ok(reconciled)
    }

    /// Returns whether checkpoints record the sink's routing templates. They do if the component is
    /// known and is not an event sink.
    pub(crate) fn binds_templates(&self, config: &SessionConfig) -> bool {
        self.settings.component.is_some() && config.guarantee != Guarantee::AtLeastOnce
    }

    /// Decides whether the sink may follow the schema change that `error` reports. Returns a
    /// description of the change if so, and an error otherwise.
    fn follow(
        &self,
        error: CatalogError,
        then: &ViewIdentity,
        now: &ViewIdentity,
        config: &SessionConfig,
    ) -> Result<String, CatalogError> {
        match error {
            CatalogError::SchemaMismatch { difference, .. }
                if self.follows_new_key(then, now, config) =>
            {
                Ok(difference)
            }
            CatalogError::Replaced { to, .. } if self.follows() && is_query(&to) => {
                Ok("its text or an object that it reads is different".into())
            }
            CatalogError::Replaced { .. } if self.follows() => {
                Ok("a different object now has the name".into())
            }
            CatalogError::SchemaMismatch { object, difference } => {
                let is_narrowed = then.columns.iter().any(|(name, from)| {
                    now.columns
                        .iter()
                        .any(|(other, to)| name == other && !widens(from, to))
                });
                let can_change_key = self.can_change_key(then, now);
                if !can_change_key && self.has_unknown_writers() && self.follows() {
                    Err(CatalogError::KeyOutdatesRecords { object, difference })
                } else if (!self.sink_follows || !can_change_key) && self.follows() {
                    Err(CatalogError::CannotFollow { object, difference })
                } else if is_narrowed {
                    Err(CatalogError::Narrowed {
                        view: now.name.clone(),
                        difference,
                    })
                } else if self.follows() {
                    Ok(difference)
                } else {
                    Err(CatalogError::SchemaMismatch { object, difference })
                }
            }
            error => Err(error),
        }
    }

    /// Returns whether the key may change without an operator. Only clearing a leased sink's target
    /// removes the records of the old key. In a shared target, a sink that knows no constant key may
    /// have mixed up its records with another writer's, which somebody must check.
    fn can_change_key(&self, then: &ViewIdentity, now: &ViewIdentity) -> bool {
        then.key == now.key
            || !self.spares_other_rows()
            || (self.shares_target() && self.declares_constant_key)
    }

    /// Returns whether the view only has its own key in place of the constant one, and the sink would
    /// follow the change of its object if the key had stayed.
    fn follows_new_key(
        &self,
        then: &ViewIdentity,
        now: &ViewIdentity,
        config: &SessionConfig,
    ) -> bool {
        let mut own_columns = then.columns.clone();
        own_columns.retain(|(name, _)| name != SINGLETON_KEY);
        let takes_events = self.declares_constant_key && config.guarantee == Guarantee::AtLeastOnce;
        then.outgrew_constant_key(now)
            && are_same_columns(&own_columns, &now.columns)
            && (self.sink_follows || takes_events)
            && self.can_change_key(then, now)
            && (self.follows() || config.identity.refollow || then.shard == now.shard)
    }
}
