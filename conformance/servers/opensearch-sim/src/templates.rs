//! Index templates, composable and legacy.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use crate::api::{Reply, Request};
use crate::cluster::locked;
use crate::error::{Refusal, Result};
use crate::names::matches;

#[derive(Default)]
pub(crate) struct Templates {
    composable: BTreeMap<String, Value>,
    legacy: BTreeMap<String, Value>,
}

impl Templates {
    /// The definition of a new index, with the defaults from its templates.
    pub(crate) fn apply(
        &self,
        index: &str,
        mut definition: Map<String, Value>,
    ) -> Map<String, Value> {
        let applies = |template: &&Value| {
            let patterns = template["index_patterns"].as_array().into_iter().flatten();
            patterns
                .filter_map(Value::as_str)
                .any(|pattern| matches(pattern, index))
        };
        let composable = self.composable.values().filter(applies);
        let composable = composable.max_by_key(|template| template["priority"].as_u64());
        let mut chosen: Vec<_> = match composable {
            Some(template) => vec![&template["template"]],
            None => self.legacy.values().filter(applies).collect(),
        };
        chosen.sort_by_key(|template| template["order"].as_i64());
        for template in chosen.into_iter().rev() {
            for part in ["settings", "mappings", "aliases"] {
                let given = definition.entry(part).or_insert(Value::Null);
                merge(given, &template[part], composable.is_none());
            }
        }
        definition
    }
}

fn merge(given: &mut Value, defaults: &Value, joins_lists: bool) {
    match (given, defaults) {
        (Value::Object(given), Value::Object(defaults)) => {
            for (name, default) in defaults {
                merge(
                    given.entry(name).or_insert(Value::Null),
                    default,
                    joins_lists,
                );
            }
        }
        (Value::Array(given), Value::Array(defaults)) if joins_lists => {
            given.extend_from_slice(defaults)
        }
        (given @ Value::Null, _) => given.clone_from(defaults),
        _ => {}
    }
}

/// Handles the paths below `/_index_template` and `/_template`.
pub(crate) fn handle(request: &mut Request<'_>, is_legacy: bool, path: &[&str]) -> Result<Reply> {
    request.finish()?;
    let mut all = locked(&request.service.cluster.templates);
    let templates = if is_legacy {
        &mut all.legacy
    } else {
        &mut all.composable
    };
    match (request.call.method, path) {
        ("GET", []) if is_legacy => return Ok((200, json!(templates))),
        ("GET", []) => {
            let listed = templates
                .iter()
                .map(|(name, template)| json!({ "name": name, "index_template": template }));
            return Ok((
                200,
                json!({ "index_templates": listed.collect::<Vec<_>>() }),
            ));
        }
        ("PUT", [name]) => templates.insert((*name).into(), request.object()?.into()),
        ("DELETE", [name]) => templates.remove(*name),
        _ => return Err(Refusal::unsupported("this template request")),
    };
    Ok((200, json!({ "acknowledged": true })))
}
