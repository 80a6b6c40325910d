//! Names what an operator has added to a namespace, because the next snapshot gets a new one.

use mz_sink_guest::{Clock, Http, Log};
use serde_json::{Value, json};

use crate::schema_updates::INDEXES;
use crate::sink::Turbopuffer;

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// Warnings about the indexes and the pinning that only a view's active namespace has. There are
    /// none for the namespaces of tenants, or if the metadata cannot be read.
    pub(crate) fn added_settings(&self, view: usize) -> Vec<String> {
        let active = self.control.incarnations().active.swap_remove(view);
        if self.template().is_some() {
            return Vec::new();
        }
        let Some(namespace) = active else {
            return Vec::new();
        };
        let table = &self.tables[view];
        let metadata = self.client.metadata(&namespace).unwrap_or_default();
        let wanted: Value = serde_json::from_str(&table.schema).unwrap_or_default();
        let mut added = Vec::new();
        for attribute in &table.attributes {
            let name = &attribute.name;
            let column = &table.columns[attribute.column];
            for index in INDEXES
                .into_iter()
                .filter(|index| wanted[name][index].is_null())
            {
                let stored = &metadata["schema"][name][index];
                if !matches!(stored, Value::Null | Value::Bool(false)) {
                    let key = json!(format!("{}.{column}", table.view));
                    let key = if self.tables.len() > 1 {
                        key
                    } else {
                        json!(column)
                    };
                    added.push((
                        format!("the index `{index}` of `{name}`"),
                        format!("schema.{key}.{index} = {}", toml(stored)),
                    ));
                }
            }
        }
        if self.config.pinning.is_none() && metadata["pinning"].is_object() {
            let replicas = metadata["pinning"]["replicas"].as_u64().unwrap_or(1);
            added.push((
                "the pinning".into(),
                format!("pinning = {{ replicas = {replicas} }}"),
            ));
        }
        let warning = |(what, setting)| {
            format!(
                "{what} in namespace `{namespace}` is not configured, so a snapshot loses it; to keep \
                 it, add `{setting}`"
            )
        };
        added.into_iter().map(warning).collect()
    }
}

/// An option of the API in the syntax of a configuration file.
fn toml(value: &Value) -> String {
    let Some(members) = value.as_object() else {
        return value.to_string();
    };
    let members = members.iter().filter(|(_, value)| !value.is_null());
    let members = members.map(|(name, value)| format!("{name} = {}", toml(value)));
    format!("{{ {} }}", Vec::from_iter(members).join(", "))
}
