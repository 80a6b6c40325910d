//! `[capabilities.NAME]`: sections whose format is defined by a capability crate.

use std::collections::BTreeMap;
use std::path::Path;

use toml::Value;

/// The unparsed sections, by capability name.
#[derive(Clone, Default, serde::Deserialize)]
#[serde(transparent)]
pub(crate) struct CapabilitySections(pub(crate) BTreeMap<String, Value>);

/// Omits the values, which may be URLs with passwords.
impl std::fmt::Debug for CapabilitySections {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_set().entries(self.0.keys()).finish()
    }
}

impl CapabilitySections {
    /// The path and the value of every setting named `*_secret`.
    pub(crate) fn secrets(&self) -> Vec<(String, &String)> {
        let sections = self.0.iter();
        sections
            .flat_map(|(name, value)| secrets(format!("capabilities.{name}"), value))
            .collect()
    }

    /// Makes every setting named `*_file` relative to `directory`.
    pub(crate) fn start_at(&mut self, directory: &Path) {
        for section in self.0.values_mut() {
            start_at(section, directory);
        }
    }
}

fn start_at(value: &mut Value, directory: &Path) {
    for (name, item) in value.as_table_mut().into_iter().flatten() {
        match item {
            Value::String(path) if name.ends_with("_file") => {
                *path = directory.join(&*path).to_string_lossy().into_owned();
            }
            item => start_at(item, directory),
        }
    }
}

fn secrets(path: String, value: &Value) -> Vec<(String, &String)> {
    match value {
        Value::String(name) if path.ends_with("_secret") => vec![(path, name)],
        Value::Array(items) => items
            .iter()
            .flat_map(|item| secrets(path.clone(), item))
            .collect(),
        Value::Table(table) => table
            .iter()
            .flat_map(|(key, item)| secrets(format!("{path}.{key}"), item))
            .collect(),
        _ => Vec::new(),
    }
}
