//! What a changed configuration means for the rows in a target, as far as the files tell.

use std::collections::BTreeMap;

use mz_sink_config::{Config, SourceView};
use mz_sink_core::catalog::{ObjectRef, split_name};
use mz_sink_runtime::deployment::schema_policy;
use mz_sink_sandbox::Inspection;

/// One line for each affected view. `inspection` is that of the proposed component.
pub(super) fn effects(now: &Config, new: &Config, inspection: &Inspection) -> Vec<String> {
    let (before, after) = (
        schema_policy(now, inspection),
        schema_policy(new, inspection),
    );
    let is_query = |it: &Config| matches!(it.source_settings().objects[..], [ObjectRef::Query(_)]);
    let is_edited = is_query(now) && is_query(new);
    let (now, new) = (views(now), views(new));
    let follows = after.sink_follows && new.keys().any(|name| now.contains_key(name));
    let or_stop = |effect| {
        if follows {
            effect
        } else {
            "the sink stops until `resnapshot`"
        }
    };
    let removed = now.keys().filter(|name| !new.contains_key(*name));
    let mut lines: Vec<_> = removed
        .map(|name| {
            format!(
                "view {name} is removed: {}",
                or_stop("it is no longer available to readers")
            )
        })
        .collect();
    for (name, view) in &new {
        let Some(former) = now.get(name) else {
            lines.push(format!(
                "view {name} is added: {}",
                or_stop("it gets a snapshot")
            ));
            continue;
        };
        let mut changed = before.settings.difference(&after.settings, name);
        changed.extend((former.key != view.key).then(|| "source.key".into()));
        if former.object != view.object && is_edited {
            lines.push(format!("view {name}: its query changes, so the sink stops until `resnapshot`, unless source.on_schema_change is \"follow\""));
        }
        changed
            .extend((former.object != view.object && !is_edited).then(|| "source.object".into()));
        if !changed.is_empty() {
            lines.push(format!("view {name}: if {} affects its rows, the sink stops until `resnapshot` rewrites them", changed.join(", ")));
        }
    }
    lines
}

fn views(config: &Config) -> BTreeMap<String, SourceView> {
    let name = |view: &SourceView| {
        view.name
            .clone()
            .or_else(|| split_name(&view.object)?.pop())
    };
    config
        .source
        .views()
        .into_iter()
        .filter_map(|view| Some((name(&view)?, view)))
        .collect()
}
