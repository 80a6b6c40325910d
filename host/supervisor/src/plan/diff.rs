//! The per-sink difference between two listings.

use std::collections::BTreeMap;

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
    let mut both: BTreeMap<_, [Option<&Setting>; 2]> = BTreeMap::new();
    for (side, settings) in [now, new].into_iter().enumerate() {
        for setting in settings {
            both.entry(&setting.name).or_default()[side] = Some(setting);
        }
    }
    let is_default = |setting: &Option<&Setting>| {
        setting.is_some_and(|setting| setting.origin == Origin::Default)
    };
    let different = both.into_iter().filter_map(|(name, sides)| {
        let [now, new] = sides.map(|side| side.map(|setting| setting.value.clone()));
        let [was, is] = sides.map(|side| side.map(|setting| setting.digest));
        (was != is && !sides.iter().all(is_default)).then(|| (name.clone(), now, new))
    });
    different.collect()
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
        let mut line = json!({
            "sink": name.to_string(), "change": "changed", "component": null, "tenant": null, "settings": null,
        });
        match self {
            Self::Added => line["change"] = json!("added"),
            Self::Removed => line["change"] = json!("removed"),
            Self::Changed {
                settings,
                component,
                tenant,
            } => {
                line["component"] = json!(component);
                line["tenant"] = json!(tenant);
                let setting =
                    |(name, from, to): &(_, _, _)| json!({ "name": name, "from": from, "to": to });
                line["settings"] = settings.iter().map(setting).collect();
            }
        }
        line
    }
}
