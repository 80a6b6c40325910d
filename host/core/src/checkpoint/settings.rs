//! The sink settings that affect stored rows, as `mz:stored-settings` selects them (see
//! `wit/README.md`).

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Map, Value, json};

use super::Checkpoint;
use super::component::Component;
use super::digest::{Digests, address, digest};
use super::endpoints::Endpoints;
use crate::declaration::{Affects, Declaration};
use crate::view_identity::ViewIdentity;

/// The prefix that marks a key in [`Digests`] as the full name of a setting, rather than a path.
pub(super) const FULL_NAME: &str = "=";

/// The settings of a sink that affect its stored rows.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct StoredSettings {
    paths: BTreeSet<String>,
    /// The paths that earlier versions of the component listed besides `paths`.
    former_paths: BTreeSet<String>,
    values: Value,
    affects: BTreeMap<String, Affects>,
    /// The digests of additional settings that the host tracks although the sink does not declare
    /// them in `paths`. Keyed by the setting's full name.
    bound: Digests,
    /// The digests of the numeric settings. Set only for a leased sink that declares no `paths`. A
    /// number may identify the target table or may be just a tuning parameter, so a change is
    /// reported but not refused.
    pub(super) numbers: Option<Digests>,
    /// For a leased sink, a digest of all its settings and connections, because any of them may
    /// determine which target it writes to. `None` for other sinks.
    pub(crate) target: Option<String>,
    /// The component that the settings configure.
    pub(crate) component: Option<Component>,
    /// The services that compute the sink's embeddings.
    pub(crate) endpoints: Endpoints,
}

/// Omits the values of the settings.
impl std::fmt::Debug for StoredSettings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("StoredSettings")
            .field("paths", &self.paths)
            .finish_non_exhaustive()
    }
}

impl StoredSettings {
    pub(crate) fn new(declaration: &Declaration, settings: &Value) -> Self {
        let mut values = settings.as_object().cloned().unwrap_or_default();
        values.retain(|name, value| declaration.default_of(name) != value);
        let declared = declaration.settings.iter();
        Self {
            paths: declaration.stored_settings.clone(),
            former_paths: declaration.former_stored_settings.clone(),
            values: values.into(),
            affects: declared
                .filter_map(|(name, setting)| Some((name.clone(), setting.affects?)))
                .collect(),
            endpoints: Endpoints::new(declaration.embeddings_in(settings)),
            ..Self::default()
        }
    }

    /// Adds the settings that identify a leased sink's target to the tracked settings. A leased
    /// sink stores its checkpoint outside the target, so a change of target would otherwise go
    /// unnoticed. `connections` maps setting names to database addresses.
    pub fn bind_to_target(&mut self, connections: BTreeMap<String, String>) {
        let locating = BTreeMap::from_iter(self.locating());
        self.target = Some(digest(&json!([connections, locating])));
        // If the sink lists no paths in `mz:stored-settings`, any string setting may identify the
        // target, for example by naming an index, a bucket or a prefix.
        let is_declared = !self.paths.is_empty();
        let mut bind = |name: String, value: Value| self.bound.insert(name, digest(&value));
        for (name, address) in connections {
            bind(format!("{FULL_NAME}{name}"), address.into());
        }
        for (name, value) in self.values.as_object().into_iter().flatten() {
            let mut strings = Vec::new();
            match self.affects.get(name) {
                None => locations(name, value, is_declared, &mut strings),
                Some(Affects::Nothing) => {}
                // Credentials in a URL can still be rotated.
                Some(_) if value.is_string() => locations(name, value, false, &mut strings),
                Some(_) => strings.push(value.to_string()),
            }
            if !strings.is_empty() {
                bind(format!("{FULL_NAME}sink.{name}"), strings.into());
            }
        }
        self.paths.insert(FULL_NAME.into());
        // The digests of a component that declares other settings are not comparable.
        let tracked = |(name, affects): (&String, &Affects)| {
            format!("{FULL_NAME}{name}={}", *affects != Affects::Nothing)
        };
        self.paths.extend(self.affects.iter().map(tracked));
        self.numbers = (!is_declared).then(|| self.number_digests());
    }

    /// Returns a digest of the addresses, strings and numbers that may locate a leased sink's target, or
    /// an empty string for any other sink. A flag such as `overwrite_on_snapshot` does not change it.
    pub(crate) fn digest_of_location(&self) -> String {
        match self.target {
            Some(_) => digest(&json!([self.bound, self.numbers])),
            None => String::new(),
        }
    }

    /// The settings that may locate the target.
    fn locating(&self) -> impl Iterator<Item = (&String, &Value)> {
        let settings = self.values.as_object().into_iter().flatten();
        settings.filter(|(name, _)| matches!(self.affects.get(*name), None | Some(Affects::Target)))
    }

    /// Returns a digest of the component `code` and of every setting that may shape its rows.
    pub(crate) fn digest_of_writer(&self, code: &str) -> String {
        let settings = self.values.as_object().into_iter().flatten();
        let settings =
            settings.filter(|(name, _)| self.affects.get(*name) != Some(&Affects::Nothing));
        digest(&json!([code, BTreeMap::from_iter(settings)]))
    }

    fn number_digests(&self) -> Digests {
        let settings = self.locating();
        let entry =
            |(name, value)| Some((format!("{FULL_NAME}sink.{name}"), digest(&numbers(value)?)));
        settings.filter_map(entry).collect()
    }

    /// Returns a digest of all numeric settings that differ from their defaults.
    pub fn numbers_digest(&self) -> String {
        digest(&json!(self.number_digests()))
    }

    /// Returns the names of the numeric settings that have changed since `checkpoint` was written.
    /// Such a change may point a leased sink at a different target.
    pub fn changed_numbers(&self, checkpoint: &str) -> Vec<String> {
        match (
            Checkpoint::annotations_in(checkpoint).numbers,
            &self.numbers,
        ) {
            (Some(then), Some(now)) => changed("", &then, now),
            _ => Vec::new(),
        }
    }

    /// Returns the attributes whose stored embeddings were not computed by the configured endpoint.
    pub fn changed_endpoints(&self, checkpoint: &str) -> Vec<String> {
        self.endpoints
            .changed(&Checkpoint::annotations_in(checkpoint).endpoints)
    }

    /// Records that the boolean `setting` is enabled. Checkpoints then track it, so enabling or
    /// disabling it requires a new snapshot.
    pub fn bind_flag(&mut self, setting: &str) {
        self.bound
            .insert(format!("{FULL_NAME}{setting}"), digest(&true.into()));
    }

    /// Returns the names of the settings for `view` that differ between `self` and `other`.
    /// Per-column settings are compared for all columns, because the view's columns are not known
    /// here.
    pub fn difference(&self, other: &Self, view: &str) -> Vec<String> {
        changed(
            view,
            &self.digests(view, &|_| true),
            &other.digests(view, &|_| true),
        )
    }

    /// Returns a digest of the tracked setting paths, or `None` if there are none. Two
    /// `StoredSettings` can be compared only if this digest is the same for both.
    pub fn paths_digest(&self) -> Option<String> {
        (!self.paths.is_empty()).then(|| digest(&json!(self.paths)))
    }

    /// Removes from `digests` the paths that the component no longer lists, if that makes digests of
    /// the list `paths` comparable with today's. Returns whether they are comparable.
    pub(super) fn adapt(&self, paths: Option<&str>, digests: &mut Digests) -> bool {
        let former = Vec::from_iter(self.paths.union(&self.former_paths));
        if paths == Some(&digest(&json!(former))) {
            digests
                .retain(|path, _| self.paths.contains(path) || !self.former_paths.contains(path));
            return true;
        }
        paths == self.paths_digest().as_deref()
    }

    pub(super) fn of_view(&self, view: &ViewIdentity) -> Digests {
        self.digests(&view.name, &|name| {
            let short = name
                .strip_prefix(&view.name)
                .and_then(|rest| rest.strip_prefix('.'));
            view.columns
                .iter()
                .any(|(column, _)| column == name || Some(column.as_str()) == short)
        })
    }

    fn digests(&self, view: &str, is_column: &dyn Fn(&str) -> bool) -> Digests {
        let of_path = |path: &String| {
            let segments: Vec<_> = path.split('/').collect();
            Some((
                path.clone(),
                digest(&select(&self.values, &segments, view, is_column)?),
            ))
        };
        let declared = self.paths.iter().filter_map(of_path);
        declared.chain(self.bound.clone()).collect()
    }
}

/// Strips everything but numbers from a setting's value. Returns `None` if it has no numbers.
fn numbers(value: &Value) -> Option<Value> {
    let reduced: Value = match value {
        Value::Number(_) => value.clone(),
        Value::Array(values) => values.iter().filter_map(numbers).collect(),
        Value::Object(values) => (values.iter())
            .filter_map(|(name, value)| Some((name, numbers(value)?)))
            .collect(),
        _ => return None,
    };
    (reduced != json!([]) && reduced != json!({})).then_some(reduced)
}

/// Appends to `found` the parts of a setting's value that may identify a target: URLs, ports and,
/// unless `only_urls` is set, all other strings.
fn locations(name: &str, value: &Value, only_urls: bool, found: &mut Vec<String>) {
    match value {
        Value::String(url) if url.contains("://") => found.push(address(url)),
        Value::String(text) if !only_urls => found.push(text.clone()),
        Value::Number(port) if name == "port" => found.push(port.to_string()),
        Value::Array(values) => {
            for value in values {
                locations(name, value, only_urls, found);
            }
        }
        Value::Object(values) => {
            // Sort the entries, so that the digest does not depend on their order in the
            // configuration.
            for (name, value) in values.iter().collect::<BTreeMap<_, _>>() {
                locations(name, value, only_urls, found);
            }
        }
        _ => {}
    }
}

fn select(
    value: &Value,
    path: &[&str],
    view: &str,
    is_column: &dyn Fn(&str) -> bool,
) -> Option<Value> {
    let Some((segment, rest)) = path.split_first() else {
        return Some(value.clone()).filter(|value| *value != json!({}) && *value != json!([]));
    };
    let children: Vec<(String, &Value)> = match value {
        Value::Object(entries) => entries
            .iter()
            .map(|(name, child)| (name.clone(), child))
            .collect(),
        Value::Array(elements) => {
            let name = |at: usize, child: &Value| {
                child.as_str().map_or_else(|| at.to_string(), str::to_owned)
            };
            elements
                .iter()
                .enumerate()
                .map(|(at, child)| (name(at, child), child))
                .collect()
        }
        _ => return None,
    };
    let matches = |name: &str| match *segment {
        "*" => true,
        "{view}" => name == view,
        "{column}" => is_column(name),
        literal => name == literal,
    };
    let selected: Map<_, _> = children
        .into_iter()
        .filter(|(name, _)| matches(name))
        .filter_map(|(name, child)| Some((name, select(child, rest, view, is_column)?)))
        .collect();
    (!selected.is_empty()).then(|| selected.into())
}

/// Returns the settings whose digests differ, named as in the configuration file.
pub(super) fn changed(view: &str, then: &Digests, now: &Digests) -> Vec<String> {
    let paths: BTreeSet<_> = then.keys().chain(now.keys()).collect();
    let name = |path: &String| {
        if let Some(name) = path.strip_prefix(FULL_NAME) {
            return name.to_owned();
        }
        let segments: Vec<_> = path
            .split('/')
            .filter(|segment| !["*", "{column}"].contains(segment))
            .collect();
        format!("sink.{}", segments.join(".").replace("{view}", view))
    };
    paths
        .into_iter()
        .filter(|path| then.get(*path) != now.get(*path))
        .map(name)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_setting_can_say_what_its_change_affects() {
        for (affects, values, needs_snapshot, moves_target) in [
            ("target", [json!(1), json!(2)], true, true),
            ("rows", [json!("small"), json!("large")], true, false),
            ("rows", [json!(256), json!(512)], true, false),
            ("nothing", [json!("a"), json!("b")], false, false),
            ("", [json!("a"), json!("b")], true, true),
            ("", [json!(1), json!(2)], false, true),
        ] {
            let schema = json!({ "properties": { "x": { "mz:affects": affects } } });
            let [before, after] = values.map(|value| {
                let mut settings = StoredSettings::new(
                    &Declaration::parse(&schema.to_string()),
                    &json!({ "x": value }),
                );
                settings.bind_to_target(BTreeMap::new());
                settings
            });
            let changed = before.difference(&after, "v");
            assert_eq!(changed == ["sink.x"], needs_snapshot, "{affects}");
            assert_eq!(before.target != after.target, moves_target, "{affects}");
        }
    }
}
