//! Indices: their creation, settings and mappings.

use std::sync::atomic::Ordering;

use serde_json::{Map, Value, json};

use crate::aliases::alias;
use crate::api::{Reply, Request};
use crate::cluster::{Index, Indices, locked};
use crate::error::{Refusal, Result};
use crate::mapping::Mapping;
use crate::names::{Wildcards, check_alias, check_index, resolve};
use crate::server::Product;
use crate::settings::Settings;

/// Parameters about nodes and waiting, which have no effect in one process.
const WAITING: [&str; 5] = [
    "timeout",
    "master_timeout",
    "cluster_manager_timeout",
    "wait_for_active_shards",
    "ignore_unavailable",
];

const DONE: &str = "acknowledged";

/// Changes `cluster.blocks.create_index`, the only cluster setting that is emulated.
pub(crate) fn block_creation(request: &mut Request<'_>) -> Result<Reply> {
    request.finish()?;
    let body = Value::Object(request.object()?);
    let Some(value) = body["persistent"].get("cluster.blocks.create_index") else {
        return Err(Refusal::illegal("this cluster setting is not emulated"));
    };
    let is_on = *value == true || *value == "true";
    request
        .service
        .cluster
        .blocks_new_indices
        .store(is_on, Ordering::Relaxed);
    Ok((200, json!({ DONE: true })))
}

pub(crate) fn create(request: &mut Request<'_>, name: &str) -> Result<Reply> {
    request.parameters.ignore(&WAITING);
    request.finish()?;
    if request
        .service
        .cluster
        .blocks_new_indices
        .load(Ordering::Relaxed)
    {
        let reason = "blocked by: [FORBIDDEN/10/cluster create-index blocked (api)];";
        return Err(Refusal::new(403, "index_create_block_exception", reason));
    }
    let body = locked(&request.service.cluster.templates).apply(name, request.object()?);
    let mut settings = Settings::default();
    let mut mapping = Mapping::default();
    let mut given_aliases = Map::new();
    for (key, value) in body {
        let object = value.as_object().cloned().unwrap_or_default();
        match key.as_str() {
            "settings" => settings.merge(&object)?,
            "mappings" => mapping.merge(&object, request.product())?,
            "aliases" => given_aliases = object,
            other => {
                let reason = format!("unknown key [{other}] for create index");
                return Err(Refusal::new(400, "parsing_exception", reason));
            }
        }
    }
    let derived_source = "knn.derived_source.enabled";
    if request.service.options.refuses_derived_source && settings.get(derived_source).is_some() {
        let reason = format!(
            "unknown setting [index.{derived_source}] please check that any required plugins are \
             installed, or check the breaking changes documentation for removed settings"
        );
        return Err(Refusal::illegal(reason));
    }
    check_index(name)?;
    check_fields(&mapping, &settings)?;
    let mut indices = request.service.cluster.write();
    if let Some(index) = indices.get(name) {
        return Err(index.exists_already());
    }
    if indices
        .values()
        .any(|index| index.aliases.contains_key(name))
    {
        let reason = format!("Invalid index name [{name}], already exists as alias");
        return Err(Refusal::new(400, "invalid_index_name_exception", reason).about(name));
    }
    let mut index = Index::new(name, settings, mapping);
    for (alias_name, definition) in given_aliases {
        check_alias(&alias_name)?;
        index.aliases.insert(alias_name, alias(definition)?);
    }
    // A refused alias must not leave the index behind.
    indices.insert(name.to_owned(), index);
    if let Err(refusal) = crate::aliases::check_all(&indices) {
        indices.remove(name);
        return Err(refusal);
    }
    Ok((
        200,
        json!({ DONE: true, "shards_acknowledged": true, "index": name }),
    ))
}

fn check_fields(mapping: &Mapping, settings: &Settings) -> Result<()> {
    let most = settings.max_fields();
    match mapping.count() > most {
        true => Err(Refusal::illegal(format!(
            "Limit of total fields [{most}] has been exceeded"
        ))),
        false => Ok(()),
    }
}

/// Creates an index without settings for the first document that is written into it.
pub(crate) fn create_for_documents(indices: &mut Indices, name: &str) -> Result<()> {
    check_index(name)?;
    if !indices.contains_key(name) {
        let index = Index::new(name, Settings::default(), Mapping::default());
        indices.insert(name.to_owned(), index);
    }
    Ok(())
}

/// The names of indices. Unlike in a search, an alias is not enough.
fn named(indices: &Indices, expression: &str, wildcards: Wildcards) -> Result<Vec<String>> {
    let names = expression.split(',');
    for name in names.filter(|name| !name.contains('*') && !indices.contains_key(*name)) {
        if indices
            .values()
            .any(|index| index.aliases.contains_key(name))
        {
            return Err(Refusal::illegal(format!(
                "The provided expression [{name}] matches an alias, specify the corresponding \
                 concrete indices instead."
            )));
        }
    }
    let targets = resolve(indices, expression, wildcards)?;
    Ok(targets.iter().map(|t| t.index.name.clone()).collect())
}

pub(crate) fn delete(request: &mut Request<'_>, expression: &str) -> Result<Reply> {
    request.parameters.ignore(&WAITING);
    request.finish()?;
    if expression.contains('*') || expression == "_all" {
        let reason = "Wildcard expressions or all indices are not allowed";
        return Err(Refusal::illegal(reason));
    }
    let mut indices = request.service.cluster.write();
    let names = named(&indices, expression, Wildcards::All)?;
    for name in &names {
        indices[name].check_deletable()?;
    }
    indices.retain(|name, _| !names.contains(name));
    Ok((200, json!({ DONE: true })))
}

pub(crate) fn get(request: &mut Request<'_>, expression: &str) -> Result<Reply> {
    let wildcards = Wildcards::parse(request.parameters.text("expand_wildcards").as_deref());
    request.parameters.ignore(&WAITING);
    request.finish()?;
    let indices = request.service.cluster.read();
    let found = resolve(&indices, expression, wildcards)?;
    let has_uuid = !request.service.options.omits_index_uuid;
    let found = found
        .iter()
        .map(|t| (t.index.name.clone(), t.index.to_json(has_uuid)));
    Ok((200, Value::Object(found.collect())))
}

pub(crate) fn mapping(request: &mut Request<'_>, expression: &str) -> Result<Reply> {
    let wildcards = Wildcards::parse(request.parameters.text("expand_wildcards").as_deref());
    request.parameters.ignore(&WAITING);
    request.finish()?;
    let indices = request.service.cluster.read();
    let found = resolve(&indices, expression, wildcards)?;
    let found = found.iter().map(|target| {
        let mapping = json!({ "mappings": target.index.mapping.to_json() });
        (target.index.name.clone(), mapping)
    });
    Ok((200, Value::Object(found.collect())))
}

pub(crate) fn put_mapping(request: &mut Request<'_>, expression: &str) -> Result<Reply> {
    request.parameters.ignore(&WAITING);
    request.finish()?;
    let given = request.object()?;
    let product: Product = request.product();
    change(request, expression, |index| {
        let mut mapping = index.mapping.clone();
        mapping.merge(&given, product)?;
        check_fields(&mapping, &index.settings)?;
        index.mapping = mapping;
        Ok(())
    })
}

pub(crate) fn put_settings(request: &mut Request<'_>, expression: &str) -> Result<Reply> {
    request.parameters.ignore(&WAITING);
    request.finish()?;
    let given = request.object()?;
    let given = match given.get("settings").and_then(Value::as_object) {
        Some(inner) => inner.clone(),
        None => given,
    };
    let mut indices = request.service.cluster.write();
    let targets = resolve(&indices, expression, Wildcards::Visible)?;
    let names: Vec<_> = targets.iter().map(|t| t.index.name.clone()).collect();
    for name in names {
        if let Some(index) = indices.get_mut(&name) {
            let mut settings = index.settings.clone();
            settings.merge(&given)?;
            if !index.is_closed
                && let Some(setting) = Settings::first_static(&given)
            {
                return Err(Refusal::illegal(format!(
                    "Can't update non dynamic settings [[index.{setting}]] for open indices [[{name}/{}]]",
                    index.uuid
                )));
            }
            index.settings = settings;
        }
    }
    Ok((200, json!({ DONE: true })))
}

pub(crate) fn set_closed(
    request: &mut Request<'_>,
    expression: &str,
    is_closed: bool,
) -> Result<Reply> {
    request.parameters.ignore(&WAITING);
    request.finish()?;
    change(request, expression, |index| {
        index.is_closed = is_closed;
        Ok(())
    })
}

/// Changes each of the named indices.
fn change(
    request: &Request<'_>,
    expression: &str,
    change: impl Fn(&mut Index) -> Result<()>,
) -> Result<Reply> {
    let mut indices = request.service.cluster.write();
    let targets = resolve(&indices, expression, Wildcards::Visible)?;
    let names: Vec<_> = targets.iter().map(|t| t.index.name.clone()).collect();
    for name in names {
        if let Some(index) = indices.get_mut(&name) {
            index.check_changeable()?;
            change(index)?;
        }
    }
    Ok((200, json!({ DONE: true })))
}

pub(crate) fn refresh(request: &mut Request<'_>, expression: &str) -> Result<Reply> {
    let wildcards = Wildcards::parse(request.parameters.text("expand_wildcards").as_deref());
    request.parameters.ignore(&WAITING);
    request.finish()?;
    let indices = request.service.cluster.read();
    let targets = resolve(&indices, expression, wildcards)?;
    for target in &targets {
        target.index.check_open()?;
        target.index.refresh();
    }
    Ok((200, json!({ "_shards": shards(targets.len()) })))
}

/// How many shards took part. All succeed.
pub(crate) fn shards(count: usize) -> Value {
    json!({ "total": count, "successful": count, "skipped": 0, "failed": 0 })
}
