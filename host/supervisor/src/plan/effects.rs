//! The effects of a changed configuration on the rows in a target, as far as the files and the
//! columns of their queries tell.

use std::collections::{BTreeMap, BTreeSet};
use std::error::Error;
use std::time::Duration;

use mz_sink_config::{Config, SourceView};
use mz_sink_core::catalog::ObjectRef;
use mz_sink_core::typed;
use mz_sink_runtime::check;
use mz_sink_runtime::deployment::{Deployment, LoadedComponent};
use mz_sink_runtime::spec;

/// How long a plan waits for Materialize to describe a changed query. It ends before the default
/// `connect_timeout`, so that a silent server shows as a timeout.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(9);

/// A sink's configuration, with its component.
type Version<'a> = (&'a Config, &'a LoadedComponent);

/// The URLs at which a lookup has timed out. A plan waits only once for each.
pub(super) type Silent = BTreeSet<String>;

/// One line for each affected view, or one for all of them.
pub(super) async fn effects(
    old: Version<'_>,
    edited: Version<'_>,
    silent: &mut Silent,
) -> Vec<String> {
    let (now, (_, current)) = old;
    let (new, (_, proposed)) = edited;
    let before = spec::resolve(now, current).schema;
    let after = spec::resolve(new, proposed).schema;
    let mut lines = Vec::new();
    if current.guarantee != proposed.guarantee {
        lines.push("the component has another guarantee: the sink stops until `resnapshot`".into());
    } else if current.name != proposed.name {
        lines.push("the component has another name: the sink stops until `resnapshot` or `checkpoint accept-component`".into());
    }
    let is_typed = after.value_form().is_typed();
    if before.value_form().is_typed() != is_typed {
        let form = if is_typed { "typed" } else { "text" };
        lines.push(format!(
            "values become {form}: the sink stops until `resnapshot`"
        ));
    }
    let is_comparable = before.settings.paths_digest() == after.settings.paths_digest();
    let is_query = |config: &Config| matches!(config.source.objects()[..], [ObjectRef::Query(_)]);
    let is_edited = is_query(now) && is_query(new);
    let now = views(now);
    let new = views(new);
    let follows = after.sink_follows && new.keys().any(|name| now.contains_key(name));
    let or_stop = |effect| {
        if follows {
            effect
        } else {
            "the sink stops until `resnapshot`"
        }
    };
    let removed = now.keys().filter(|name| !new.contains_key(*name));
    lines.extend(removed.map(|name| {
        format!(
            "view {name:?} is removed: {}",
            or_stop("it is no longer available to readers")
        )
    }));
    for (name, view) in &new {
        let Some(former) = now.get(name) else {
            lines.push(format!(
                "view {name:?} is added: {}",
                or_stop("it gets a snapshot")
            ));
            continue;
        };
        let mut changed = before.settings.difference(&after.settings, name);
        changed.retain(|setting| is_comparable && setting != typed::SETTING);
        changed.extend((former.key != view.key).then(|| "source.key".into()));
        if former.object != view.object && is_edited && after.follows() {
            let effect = effect_of_query(old, edited, silent).await;
            lines.push(format!(
                "view {name:?}: its query changes, so the sink {effect}"
            ));
        } else if former.object != view.object && is_edited {
            lines.push(format!("view {name:?}: its query changes, so the sink stops until `resnapshot`, unless source.on_schema_change is \"follow\""));
        }
        changed
            .extend((former.object != view.object && !is_edited).then(|| "source.object".into()));
        if !changed.is_empty() {
            lines.push(format!("view {name:?}: if {} affects its rows, the sink stops until `resnapshot` rewrites them", changed.join(", ")));
        }
    }
    lines
}

/// Asks Materialize for the columns of both queries, which decide whether every row is sent again.
async fn effect_of_query(
    (now, current): Version<'_>,
    (new, proposed): Version<'_>,
    silent: &mut Silent,
) -> String {
    let predict = async {
        // A proposal is not approved yet, so it must not choose a server or a password.
        let mut new = new.clone();
        new.materialize = now.materialize.clone();
        let current = Deployment::with(current.clone(), now.clone())?;
        let proposed = Deployment::with(proposed.clone(), new)?;
        let effect = check::effect_of_new_query(&current, &proposed).await?;
        Ok::<_, Box<dyn Error + Send + Sync>>(effect)
    };
    let url = &now.materialize.url;
    let mut predicted = None;
    if !silent.contains(url) {
        predicted = tokio::time::timeout(LOOKUP_TIMEOUT, predict).await.ok();
    }
    let predicted = predicted.unwrap_or_else(|| {
        silent.insert(url.clone());
        Err("Materialize does not respond".into())
    });
    predicted.unwrap_or_else(|reason| {
        format!("may send every row again; the queries could not be compared: {reason}")
    })
}

fn views(config: &Config) -> BTreeMap<String, SourceView> {
    config
        .source
        .views()
        .into_iter()
        .filter_map(|view| Some((view.name_in_sink()?, view)))
        .collect()
}
