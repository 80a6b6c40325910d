//! Passes the fields that an operator has added to a mapping on to the index of the next snapshot.
//!
//! A field counts as added unless the index's [`Record`] lists it as one that came from the view, the
//! configuration or a template. So the field of a removed column does not come back.

use std::collections::BTreeSet;

use mz_sink_guest::{Clock, Error, Http, Level, Log};
use serde_json::{Map, Value, json};

use crate::client::Trouble;
use crate::reconcile::Record;
use crate::sink::OpenSearch;
use crate::source::strings;

/// The parameters of a definition that hold further fields: multi-fields, and the members of an object.
const CHILDREN: [&str; 2] = ["fields", "properties"];

/// The dotted names of all fields in a mapping or a definition.
pub(crate) fn paths(definition: &Value) -> BTreeSet<String> {
    let mut all = BTreeSet::new();
    for parameter in CHILDREN {
        for (name, child) in definition[parameter].as_object().into_iter().flatten() {
            all.insert(name.clone());
            all.extend(paths(child).iter().map(|path| format!("{name}.{path}")));
        }
    }
    all
}

/// Adds each stored `copy_to` that the definitions in `fields` lack. An update of a mapping keeps added
/// fields, but removes this parameter unless it is repeated.
pub(crate) fn keep_copy_to(stored: &Map<String, Value>, fields: &mut Value) {
    for (name, definition) in stored {
        if let Some(targets) = definition.get("copy_to")
            && let Some(Value::Object(field)) = fields.get_mut(name)
        {
            field.entry("copy_to").or_insert(targets.clone());
        }
    }
}

/// Copies the added fields below the definition `old` into `new`. `prefix` is the path of both, with its dot.
fn copy_added(old: &Value, new: &mut Value, prefix: &str, own: &BTreeSet<String>) {
    // Subfields may not fit another type, and the server itself adds the members of a dynamic object.
    let is_dynamic = old["dynamic"] == true || old["dynamic"] == "true";
    if old["type"] != new["type"] || is_dynamic {
        return;
    }
    let targets = strings(&old["copy_to"]);
    let fills_added_fields = !targets.is_empty() && targets.iter().all(|path| !own.contains(*path));
    if fills_added_fields && new["copy_to"].is_null() {
        new["copy_to"] = old["copy_to"].clone();
    }
    for parameter in CHILDREN {
        for (name, old_child) in old[parameter].as_object().into_iter().flatten() {
            let path = format!("{prefix}{name}");
            if let Some(new_child) = new.get_mut(parameter).and_then(|all| all.get_mut(name)) {
                copy_added(old_child, new_child, &format!("{path}."), own);
            } else if !own.contains(&path) {
                new[parameter][name] = old_child.clone();
            }
        }
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// The fields of an index, as the definition of an object.
    pub(crate) fn stored_fields(&self, index: &str) -> Result<Value, Error> {
        let fields = self.client.fields(index)?.unwrap_or_default();
        Ok(json!({ "properties": fields }))
    }

    /// Gives the empty index `new` the fields that were added to `former`, whose record is `record`.
    pub(crate) fn inherit_fields(
        &self,
        former: &str,
        record: &Record,
        new: &str,
    ) -> Result<(), Error> {
        let old = self.stored_fields(former)?;
        let present = self.stored_fields(new)?;
        let mut wanted = present.clone();
        copy_added(&old, &mut wanted, "", &record.fields);
        let mut changed: Map<String, Value> = serde_json::from_value(wanted["properties"].take())?;
        changed.retain(|name, definition| *definition != present["properties"][name]);
        // An alias can name another added field, so aliases come last.
        let mut changed = Vec::from_iter(changed);
        changed.sort_by_key(|(_, definition)| definition["type"] == "alias");
        for (name, definition) in changed {
            self.inherit_field(former, new, &name, &definition)?;
        }
        Ok(())
    }

    /// Each field has its own request, so that a refused one holds back no other. A refusal must not end the
    /// snapshot: the field refers to something that is gone, and cannot be removed from `former` either.
    fn inherit_field(
        &self,
        former: &str,
        new: &str,
        name: &str,
        definition: &Value,
    ) -> Result<(), Error> {
        let mapping = json!({ "properties": { name: definition } });
        match self.client.put_mapping(new, &mapping) {
            Ok(_) => {
                let message = "the new index inherits an addition to the mapping";
                self.log(Level::Info, message, &[("field", name), ("from", former)]);
                Ok(())
            }
            Err(Trouble::Refused(refusal)) if refusal.status == 400 => {
                let message = format!(
                    "what was added to `{former}` as or below the field `{name}` does not fit the new \
                     index: {}",
                    refusal.failure.message
                );
                self.log(Level::Warn, &message, &[]);
                Ok(())
            }
            Err(trouble) => Err(trouble.of_idempotent()),
        }
    }
}
