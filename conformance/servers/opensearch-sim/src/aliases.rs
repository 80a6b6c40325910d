//! Aliases. All actions of one request are applied, or none.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use crate::api::{Reply, Request};
use crate::cluster::{Alias, Indices};
use crate::error::{Refusal, Result};
use crate::names::{Wildcards, check_alias, matches, resolve};
use crate::query::Query;

/// Reads a definition, and parses its filter.
pub(crate) fn alias(definition: Value) -> Result<Alias> {
    let filter = definition.get("filter").filter(|filter| !filter.is_null());
    let query = filter.map(Query::parse).transpose()?;
    Ok(Alias { definition, query })
}

/// Checks what must be true for all indices of an alias together.
pub(crate) fn check_all(indices: &Indices) -> Result<()> {
    let names: BTreeSet<&String> = indices.values().flat_map(|i| i.aliases.keys()).collect();
    let illegal = |reason: String| Err(Refusal::new(500, "illegal_state_exception", reason));
    for name in names {
        let members = indices.values();
        let members = members.filter_map(|i| Some((i.name.as_str(), i.aliases.get(name)?)));
        let members: Vec<_> = members.collect();
        let writers = members
            .iter()
            .filter(|(_, a)| a.is_write_index() == Some(true));
        let writers: Vec<_> = writers.map(|(index, _)| *index).collect();
        if writers.len() > 1 {
            let writers = writers.join(",");
            return illegal(format!(
                "alias [{name}] has more than one write index [{writers}]"
            ));
        }
        let hidden = members.iter().filter(|(_, a)| a.is_hidden()).count();
        if hidden != 0 && hidden != members.len() {
            return illegal(format!(
                "alias [{name}] has is_hidden set to true on some indices; alias must have the same \
                 is_hidden setting on all indices"
            ));
        }
    }
    Ok(())
}

/// Applies a list of actions.
pub(crate) fn update(request: &mut Request<'_>) -> Result<Reply> {
    request
        .parameters
        .ignore(&["timeout", "master_timeout", "cluster_manager_timeout"]);
    request.finish()?;
    let body = request.object()?;
    let actions = body.get("actions").and_then(Value::as_array);
    let Some(actions) = actions.filter(|actions| !actions.is_empty()) else {
        return Err(Refusal::illegal("No action specified"));
    };
    let mut indices = request.service.cluster.write();
    apply(&mut indices, actions)?;
    Ok((200, json!({ "acknowledged": true })))
}

fn apply(indices: &mut Indices, actions: &[Value]) -> Result<()> {
    // A request that is rejected changes nothing.
    let before: Vec<_> = indices
        .iter()
        .map(|(name, index)| (name.clone(), index.aliases.clone()))
        .collect();
    let result = apply_each(indices, actions).and_then(|()| check_all(indices));
    if result.is_err() {
        for (name, aliases) in before {
            if let Some(index) = indices.get_mut(&name) {
                index.aliases = aliases;
            }
        }
    }
    result
}

fn apply_each(indices: &mut Indices, actions: &[Value]) -> Result<()> {
    let mut applied = 0;
    let mut missing = Vec::new();
    let mut removed = Vec::new();
    for action in actions {
        let action = action.as_object().and_then(|action| action.iter().next());
        let Some((kind, Value::Object(given))) = action else {
            return Err(Refusal::illegal("an action must be an object"));
        };
        let texts = |one: &str, several: &str| -> Vec<String> {
            let several = given.get(several).and_then(Value::as_array);
            let all = given
                .get(one)
                .into_iter()
                .chain(several.into_iter().flatten());
            all.filter_map(Value::as_str).map(str::to_owned).collect()
        };
        let expression = texts("index", "indices").join(",");
        if expression.is_empty() {
            return Err(Refusal::invalid("One of [index] or [indices] is required"));
        }
        let targets = resolve(indices, &expression, Wildcards::All)?;
        let targets: Vec<String> = targets.iter().map(|t| t.index.name.clone()).collect();
        for name in &targets {
            indices[name].check_changeable()?;
        }
        let names = texts("alias", "aliases");
        match kind.as_str() {
            "add" => {
                let definition = definition(given)?;
                for name in &names {
                    check_new(indices, name)?;
                    for target in &targets {
                        if let Some(index) = indices.get_mut(target) {
                            index
                                .aliases
                                .insert(name.clone(), alias(definition.clone())?);
                            applied += 1;
                        }
                    }
                }
            }
            "remove" => {
                for pattern in &names {
                    let before = applied;
                    for target in &targets {
                        if let Some(index) = indices.get_mut(target) {
                            let count = index.aliases.len();
                            index.aliases.retain(|name, _| !matches(pattern, name));
                            applied += count - index.aliases.len();
                        }
                    }
                    if applied == before {
                        missing.push(pattern.clone());
                        if given.get("must_exist") == Some(&json!(true)) {
                            return Err(no_aliases(&missing));
                        }
                        applied += usize::from(given.get("must_exist") == Some(&json!(false)));
                    }
                }
            }
            "remove_index" => removed.extend(targets),
            other => return Err(Refusal::illegal(format!("unknown field [{other}]"))),
        }
    }
    if applied == 0 && removed.is_empty() {
        return Err(no_aliases(&missing));
    }
    indices.retain(|name, _| !removed.contains(name));
    Ok(())
}

fn no_aliases(missing: &[String]) -> Refusal {
    let reason = format!("aliases [{}] missing", missing.join(","));
    Refusal::new(404, "aliases_not_found_exception", reason)
}

fn check_new(indices: &Indices, name: &str) -> Result<()> {
    check_alias(name)?;
    if indices.contains_key(name) {
        let reason =
            format!("Invalid alias name [{name}], an index exists with the same name as the alias");
        return Err(Refusal::new(400, "invalid_alias_name_exception", reason).about(name));
    }
    Ok(())
}

/// What is stored of an action: everything except for the names.
fn definition(given: &Map<String, Value>) -> Result<Value> {
    let mut definition = Map::new();
    for (name, value) in given {
        match name.as_str() {
            "index" | "indices" | "alias" | "aliases" => {}
            "filter" | "is_write_index" | "is_hidden" => {
                definition.insert(name.clone(), value.clone());
            }
            "routing" => {
                definition.insert("index_routing".into(), value.clone());
                definition.insert("search_routing".into(), value.clone());
            }
            other => return Err(Refusal::illegal(format!("[add] unknown field [{other}]"))),
        }
    }
    Ok(Value::Object(definition))
}

pub(crate) fn put(request: &mut Request<'_>, index: &str, name: &str) -> Result<Reply> {
    request.finish()?;
    let mut action = request.object()?;
    action.insert("index".into(), json!(index));
    action.insert("alias".into(), json!(name));
    let mut indices = request.service.cluster.write();
    apply(&mut indices, &[json!({ "add": action })])?;
    Ok((200, json!({ "acknowledged": true })))
}

pub(crate) fn delete(request: &mut Request<'_>, index: &str, name: &str) -> Result<Reply> {
    request.finish()?;
    let action = json!({ "remove": { "index": index, "alias": name } });
    let mut indices = request.service.cluster.write();
    apply(&mut indices, &[action])?;
    Ok((200, json!({ "acknowledged": true })))
}

/// Lists aliases by index, also those of hidden indices. An alias that is named must exist.
pub(crate) fn get(
    request: &mut Request<'_>,
    expression: &str,
    pattern: Option<&str>,
) -> Result<Reply> {
    request
        .parameters
        .ignore(&["expand_wildcards", "ignore_unavailable", "local"]);
    request.finish()?;
    let indices = request.service.cluster.read();
    let mut found = Map::new();
    for target in resolve(&indices, expression, Wildcards::All)? {
        let mut aliases = target.index.aliases_json();
        if let (Some(pattern), Value::Object(aliases)) = (pattern, &mut aliases) {
            aliases.retain(|name, _| pattern.split(',').any(|part| matches(part, name)));
            if aliases.is_empty() {
                continue;
            }
        }
        found.insert(target.index.name.clone(), json!({ "aliases": aliases }));
    }
    match pattern {
        Some(pattern) if found.is_empty() && !pattern.contains('*') => Ok((
            404,
            json!({ "error": format!("alias [{pattern}] missing"), "status": 404 }),
        )),
        _ => Ok((200, Value::Object(found))),
    }
}
