//! Decides whether a worker or an operator command may continue writing from a stored checkpoint.
//!
//! Every writer must pass [`admit`], which compares the environment, the component, the objects and
//! the settings with the checkpoint. The tenant's grants were already applied when the objects were
//! looked up.

mod templates;

use std::collections::BTreeSet;

pub(crate) use templates::Templates;

use crate::catalog::{CatalogError, Object, Reconciled};
use crate::checkpoint::{Checkpoint, CommandState, Component, ViewIdentity};
use crate::evolution::SchemaPolicy;
use crate::other_rows;
use crate::session::SessionConfig;
use crate::steer::{Operator, SteerError};
use crate::typed::{ValueForm, add_element_types};
use crate::types::{Guarantee, View};

/// The result of looking up a sink's configured views in Materialize's catalog.
#[derive(Clone, Debug)]
pub struct Lookup<'a> {
    /// The id of the Materialize environment, if known.
    pub environment: Option<&'a str>,
    /// The configured views, each with the catalog object that it reads.
    pub views: Vec<(&'a Object, View)>,
}

/// Proof that a worker or operator command may continue writing from the stored checkpoint. Only
/// [`admit`] creates this type.
#[derive(Debug)]
#[non_exhaustive]
pub struct Admission {
    /// The configured views, reconciled with the checkpoint.
    pub views: Vec<Reconciled>,
    /// The views of the checkpoint that are no longer configured.
    pub removed: Vec<ViewIdentity>,
}

/// Checks that a worker or operator command may continue writing from the checkpoint `stored`. The
/// caller must apply the view changes listed in the result.
///
/// # Errors
/// Returns the first difference from the checkpoint that `policy` does not allow.
pub fn admit(
    stored: &Checkpoint,
    lookup: Lookup<'_>,
    policy: &SchemaPolicy,
    config: &SessionConfig,
) -> Result<Admission, CatalogError> {
    stored.check_environment(lookup.environment)?;
    other_rows::admit(stored, policy)?;
    let names: Vec<_> = lookup
        .views
        .iter()
        .map(|(_, view)| view.name.as_str())
        .collect();
    let removed = policy.removed(stored, &names)?;
    let views = lookup.views.into_iter();
    let views = views.map(|(object, view)| policy.reconcile(stored, object, view, config));
    let views = collect_views(views.collect());
    Ok(Admission {
        views: views.map_err(|error| other_rows::explain_change(error, stored, policy))?,
        removed: removed.into_iter().cloned().collect(),
    })
}

/// Collects the per-view results, or returns the first error. An error about changed settings is
/// extended to name every view with changed settings, so that the operator needs to run
/// `resnapshot` only once.
fn collect_views<T>(results: Vec<Result<T, CatalogError>>) -> Result<Vec<T>, CatalogError> {
    let mut views = Vec::new();
    let mut names = BTreeSet::new();
    for error in results.iter().filter_map(|result| result.as_ref().err()) {
        if let CatalogError::SettingsChanged { view, settings } = error {
            views.push(view.clone());
            names.extend(settings.split(", "));
        } else if views.is_empty() {
            break;
        }
    }
    if views.len() < 2 {
        return results.into_iter().collect();
    }
    Err(CatalogError::SettingsChangedInViews {
        is_every_view: views.len() == results.len(),
        views,
        settings: Vec::from_iter(names).join(", "),
    })
}

/// Checks that an operator's CLI command may write to the target. Such a command takes no
/// snapshots, so every schema change is refused, even if the operator has accepted it.
///
/// # Errors
/// Returns the same errors as [`admit`].
pub fn admit_command(
    stored: &Checkpoint,
    mut lookup: Lookup<'_>,
    policy: &SchemaPolicy,
    config: &SessionConfig,
) -> Result<Admission, CatalogError> {
    let mut written = stored.clone();
    let mut strict = config.clone();
    for view in &mut written.views {
        view.needs_snapshot = false;
    }
    strict.identity.refollow = false;
    let mut unchanged = SchemaPolicy {
        settings: policy.settings.clone(),
        templates: policy.templates.clone(),
        other_rows: policy.other_rows,
        ..SchemaPolicy::default()
    };
    // Some callers, such as the test kit, put no component in `policy`. For them, take the value
    // form (text or typed) from the checkpoint.
    if policy.settings.component.is_none() {
        unchanged.set_value_form(ValueForm::of(stored));
        for (_, view) in &mut lookup.views {
            let then = stored.views.iter().find(|then| then.name == view.name);
            for (name, sql) in then.iter().flat_map(|then| &then.columns) {
                add_element_types(&mut view.columns, name, sql);
            }
        }
    }
    admit(&written, lookup.clone(), &unchanged, &strict).or_else(|error| {
        admit(stored, lookup, policy, config)?;
        let pending = stored.views.iter().find(|view| view.needs_snapshot);
        Err(match (pending, error) {
            (Some(view), _) => CatalogError::SnapshotPending(view.name.clone()),
            (None, CatalogError::SchemaMismatch { object, difference }) => {
                CatalogError::SchemaChangePending { object, difference }
            }
            (None, error) => error,
        })
    })
}

/// Checks that rows may be deleted from the target. Fails if the rows were written by a different
/// component or with different settings, because the current configuration may then point to
/// another target.
///
/// # Errors
/// Returns the same errors as [`admit`].
pub fn admit_removal(stored: &Checkpoint, policy: &SchemaPolicy) -> Result<(), CatalogError> {
    let mut policy = policy.clone();
    // If `policy` names no component, take the value form (text or typed) from the checkpoint.
    if policy.settings.component.is_none() {
        policy.set_value_form(ValueForm::of(stored));
    }
    let annotations = stored.annotations();
    let is_written = |view: &&ViewIdentity| stored.frontier.is_some() && !view.needs_snapshot;
    let checked = stored.views.iter().filter(is_written).map(|view| {
        annotations.check_component(&policy.settings)?;
        annotations.check_settings(&policy.settings, view)
    });
    collect_views(checked.collect()).map(drop)
}

/// Checks that a snapshot request covers all views if the sink's component has changed. An omitted
/// view would keep the rows that the old component wrote.
///
/// # Errors
/// Returns [`SteerError::NeedsAllViews`] if the check fails.
pub fn admit_snapshots(requested: &Checkpoint, policy: &SchemaPolicy) -> Result<(), SteerError> {
    if requested.frontier.is_none() || requested.views.iter().all(|view| view.needs_snapshot) {
        return Ok(());
    }
    let checked = requested.annotations().check_component(&policy.settings);
    checked.map_err(SteerError::NeedsAllViews)
}

/// Adds the component's name and guarantee to `policy`. Both are then recorded in each checkpoint,
/// so that a different component cannot resume from it.
pub fn bind_component(policy: &mut SchemaPolicy, name: &str, guarantee: Guarantee, leased: bool) {
    policy.settings.component = Some(Component::new(name, guarantee, leased));
}

/// Returns a checkpoint that accepts a rename of the sink's component to the name in `policy`. The
/// old component can still run until the renamed component takes over.
///
/// # Errors
/// Returns an error if the components differ in more than their name.
pub fn accept_rename(
    stored: &Checkpoint,
    policy: &SchemaPolicy,
    operator: Operator,
) -> Result<Checkpoint, SteerError> {
    let mut next = stored.clone();
    let name = policy
        .settings
        .component
        .as_ref()
        .map(|component| component.name.clone());
    next.annotate(|annotations| annotations.renamed_to = name);
    next.annotations().check_component(&policy.settings)?;
    Ok(operator.reclaim(next))
}

/// Records the operator's confirmation that the embedding endpoints of `policy` compute the same
/// vectors as the recorded endpoints.
pub fn accept_endpoints(
    mut stored: Checkpoint,
    policy: &SchemaPolicy,
    operator: Operator,
) -> Checkpoint {
    stored.annotate(|annotations| {
        annotations
            .endpoints
            .extend(policy.settings.endpoints.configured())
    });
    operator.reclaim(stored)
}

/// Advances the checkpoint to the next epoch and marks it as held by an operator command. A running
/// worker waits until the command releases the checkpoint.
pub fn hold(stored: Checkpoint, command: u64, attempt: u32) -> Checkpoint {
    Checkpoint {
        epoch: stored.epoch + 1,
        nonce: stored
            .nonce
            .for_command(CommandState::Held, command, attempt),
        ..stored
    }
}
