//! What a changed configuration means for the rows in a target, as far as the files tell.

use std::collections::BTreeMap;

use mz_sink_config::{Config, SourceView};
use mz_sink_protocol::catalog::{ObjectRef, split_name};
use mz_sink_protocol::typed;
use mz_sink_runtime::deployment::schema_policy;
use mz_sink_sandbox::Inspection;

/// One line for each affected view, or one for all of them.
pub(super) fn effects(
    (now, current): (&Config, &Inspection),
    (new, proposed): (&Config, &Inspection),
) -> Vec<String> {
    let (before, after) = (schema_policy(now, current), schema_policy(new, proposed));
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
        if former.object != view.object && is_edited {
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
