//! Decides whether a worker or a command may write on from a checkpoint. Internal to the host; not a
//! stable API.
//!
//! Every writer passes [`admit`]. It checks the environment, the component, the objects and the
//! settings. The tenant's grants were applied when the objects were looked up.

mod templates;

use std::collections::BTreeSet;

pub(crate) use templates::Templates;

use crate::catalog::{CatalogError, Object, Reconciled};
use crate::checkpoint::{Checkpoint, Component, ViewIdentity};
use crate::evolution::SchemaPolicy;
use crate::other_rows;
use crate::session::SessionConfig;
use crate::steer::{Operator, SteerError};
use crate::typed::{ValueForm, add_element_types};
use crate::types::{Guarantee, View};

/// What a writer has found in Materialize.
#[derive(Clone, Debug)]
pub struct Lookup<'a> {
    /// The id of the environment.
    pub environment: Option<&'a str>,
    /// The configured views, each with its object.
    pub views: Vec<(&'a Object, View)>,
}

/// Proof that a writer may continue. Only [`admit`] creates it.
#[derive(Debug)]
#[non_exhaustive]
pub struct Admission {
    /// The views as the sink gets them.
    pub views: Vec<Reconciled>,
    /// The views of the checkpoint that are no longer configured.
    pub removed: Vec<ViewIdentity>,
}

/// Admits a writer that carries out the changes in the result.
///
/// # Errors
/// Returns the first difference that `policy` does not follow.
pub fn admit(
    stored: &Checkpoint,
    lookup: Lookup<'_>,
    policy: &SchemaPolicy,
    config: &SessionConfig,
) -> Result<Admission, CatalogError> {
    stored.check_environment(lookup.environment)?;
    other_rows::admit(stored, policy)?;
    let names: Vec<_> = lookup.views.iter().map(|it| it.1.name.as_str()).collect();
    let removed = policy.removed(stored, &names)?;
    let views = lookup.views.into_iter();
    let views = views.map(|(object, view)| policy.reconcile(stored, object, view, config));
    Ok(Admission {
        views: collect_views(views.collect())?,
        removed: removed.into_iter().cloned().collect(),
    })
}

/// Returns the first error, but names all views with changed settings, so that one `resnapshot` suffices.
fn collect_views<T>(results: Vec<Result<T, CatalogError>>) -> Result<Vec<T>, CatalogError> {
    let (mut views, mut names) = (Vec::new(), BTreeSet::new());
    for error in results.iter().filter_map(|it| it.as_ref().err()) {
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

/// Admits a command. It takes no snapshots, so it follows nothing, not even what an operator has accepted.
///
/// # Errors
/// As [`admit`].
pub fn admit_command(
    stored: &Checkpoint,
    mut lookup: Lookup<'_>,
    policy: &SchemaPolicy,
    config: &SessionConfig,
) -> Result<Admission, CatalogError> {
    let (mut written, mut strict) = (stored.clone(), config.clone());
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
    // A caller that does not describe its sink, such as the test kit, gets the form of the checkpoint.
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

/// Refuses to delete from a target that another component has written, or that other settings locate.
///
/// # Errors
/// As [`admit`].
pub fn admit_removal(stored: &Checkpoint, policy: &SchemaPolicy) -> Result<(), CatalogError> {
    let mut policy = policy.clone();
    // As in `admit_command`, for a caller that does not describe its sink.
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

/// Refuses a request for snapshots that leaves a view with the rows of another component.
///
/// # Errors
/// [`SteerError::NeedsAllViews`].
pub fn admit_snapshots(requested: &Checkpoint, policy: &SchemaPolicy) -> Result<(), SteerError> {
    if requested.frontier.is_none() || requested.views.iter().all(|view| view.needs_snapshot) {
        return Ok(());
    }
    let checked = requested.annotations().check_component(&policy.settings);
    checked.map_err(SteerError::NeedsAllViews)
}

/// Makes checkpoints record what a component declares, so that another one cannot inherit them.
pub fn bind_component(policy: &mut SchemaPolicy, name: &str, guarantee: Guarantee, leased: bool) {
    policy.settings.component = Some(Component::new(name, guarantee, leased));
}

/// Lets the component of `policy` continue under its new name. The former one can run until it does.
///
/// # Errors
/// Returns an error if more than the name differs.
pub fn accept_rename(
    stored: &Checkpoint,
    policy: &SchemaPolicy,
    operator: Operator,
) -> Result<Checkpoint, SteerError> {
    let mut next = stored.clone();
    let name = policy.settings.component.as_ref().map(|it| it.name.clone());
    next.annotate(|it| it.renamed_to = name);
    next.annotations().check_component(&policy.settings)?;
    Ok(reclaim(next, operator))
}

/// Records that the endpoints of `policy` compute the same embeddings as the stored ones.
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
    reclaim(stored, operator)
}

/// The same checkpoint in the next epoch, from which a running worker continues.
pub fn reclaim(mut stored: Checkpoint, operator: Operator) -> Checkpoint {
    stored.epoch += 1;
    operator.sign(stored)
}

/// The same checkpoint in the next epoch, for which a running worker waits.
pub fn hold(stored: Checkpoint, command: u64, attempt: u32) -> Checkpoint {
    let nonce = Checkpoint::nonce_of_command(true, command, attempt);
    Checkpoint {
        epoch: stored.epoch + 1,
        nonce: stored.annotations().append_to(nonce),
        ..stored
    }
}
