//! The per-sink difference between two listings.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_config::tenants::{Listing, Origin, Setting, SinkName, TenantSink};
use mz_sink_runtime::escape::one_line;
use serde_json::{Value, json};

/// A planned change to a sink.
pub enum Change {
    /// The sink is new.
    Added,
    /// The sink is updated.
    Changed {
        /// Name, old value and new value of each changed setting.
        settings: Vec<(String, Option<String>, Option<String>)>,
        /// Whether the component changes.
        component: bool,
        /// Whether the tenant's grants change.
        tenant: bool,
    },
    /// The sink is removed.
    Removed,
}

/// Returns the changed sinks. `same_component` compares the components of two sinks.
///
/// A currently invalid sink counts as absent, because its running configuration is unknown.
pub fn between(
    now: &Listing,
    new: &Listing,
    same_component: impl Fn(&TenantSink, &TenantSink) -> bool,
) -> BTreeMap<SinkName, Change> {
    let usable = |listing: &Listing, name: &SinkName| {
        let sink = listing.sinks.get(name).and_then(|sink| sink.as_ref().ok());
        sink.cloned()
    };
    let names = now.sinks.keys().chain(new.sinks.keys());
    let change = |name: &SinkName| match (usable(now, name), usable(new, name)) {
        (None, Some(_)) => Some(Change::Added),
        (Some(_), None) => (!new.sinks.contains_key(name)).then_some(Change::Removed),
        (Some(now), Some(new)) => {
            let settings = settings(&now.settings(), &new.settings());
            let component = !same_component(&now, &new);
            let tenant = now.grants != new.grants;
            (component || tenant || !settings.is_empty()).then_some(Change::Changed {
                settings,
                component,
                tenant,
            })
        }
        (None, None) => None,
    };
    names
        .filter_map(|name| change(name).map(|change| (name.clone(), change)))
        .collect()
}

/// The settings that are different, each with both values.
///
/// Two defaults are the same setting, even if they read differently: those that are paths contain
/// the directory.
fn settings(now: &[Setting], new: &[Setting]) -> Vec<(String, Option<String>, Option<String>)> {
    let by_name = |settings: &[Setting]| -> BTreeMap<String, Setting> {
        let pairs = settings.iter().map(|s| (s.name.clone(), s.clone()));
        pairs.collect()
    };
    let (now, new) = (by_name(now), by_name(new));
    let names: BTreeSet<_> = now.keys().chain(new.keys()).collect();
    let mut different = Vec::new();
    for name in names {
        let (now, new) = (now.get(name), new.get(name));
        let is_default = |setting: Option<&Setting>| {
            setting.is_some_and(|setting| setting.origin == Origin::Default)
        };
        let value = |setting: Option<&Setting>| setting.map(|setting| setting.value.clone());
        if value(now) != value(new) && !(is_default(now) && is_default(new)) {
            different.push((name.clone(), value(now), value(new)));
        }
    }
    different
}

impl Change {
    /// Formats the change as lines of text.
    pub fn text(&self, name: &SinkName) -> String {
        match self {
            Self::Added => format!("+ {name}\n"),
            Self::Removed => format!("- {name}\n"),
            Self::Changed {
                settings,
                component,
                tenant,
            } => {
                let mut text = format!("~ {name}\n");
                if *component {
                    text.push_str("    component changed\n");
                }
                if *tenant {
                    text.push_str("    tenant file changed\n");
                }
                for (setting, now, new) in settings {
                    let or = |value: &Option<String>| value.clone().unwrap_or("nothing".into());
                    let line = format!("{setting}: {} -> {}", or(now), or(new));
                    text.push_str(&format!("    {}\n", one_line(&line)));
                }
                text
            }
        }
    }

    /// Formats the change as JSON. The details of an added or removed sink are `null`.
    pub fn json(&self, name: &SinkName) -> Value {
        let (change, component, tenant, settings) = match self {
            Self::Added => ("added", None, None, None),
            Self::Removed => ("removed", None, None, None),
            Self::Changed {
                settings,
                component,
                tenant,
            } => {
                let settings: Vec<_> = settings
                    .iter()
                    .map(|(name, from, to)| json!({ "name": name, "from": from, "to": to }))
                    .collect();
                ("changed", Some(component), Some(tenant), Some(settings))
            }
        };
        json!({
            "sink": name.to_string(),
            "change": change,
            "component": component,
            "tenant": tenant,
            "settings": settings,
        })
    }
}
