//! Turns specs into the TOML documents of a configuration directory, which `mz-sink-config` validates.
//!
//! | resource | differs from its file in |
//! | --- | --- |
//! | `Sink` | `state` instead of `enabled`, and `component.builtin` instead of `component.file` |
//! | `SinkTenant` | `namespaces`; a `secretKeyRef` instead of each path; `ca_file` instead of `sslrootcert`; no `deploy_token`, `env`, `command` or `${VAR}`; shared stores are required |
//!
//! Neither can therefore name a file or a variable of the pod, and only a `SinkTenant` a Secret. The
//! exception is the `token_file` of a `SinkTenant`'s cloud identity, which is in [`TOKEN_DIRECTORIES`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use mz_sink_config::tenants::{Documents, Serve};
use mz_sink_runtime::{Builtin, deployment};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
use serde::Deserialize;
use serde_json::{Map, Value, json};

use crate::cluster::Secret;
use crate::status::{Reason, Rejection, invalid_spec};

/// Where tokens for cloud identities are projected: by IRSA, by EKS Pod Identity, and by the operator.
/// The pod's other files, such as its token for the API server, must not be sent anywhere.
pub(crate) const TOKEN_DIRECTORIES: [&str; 3] = [
    "/var/run/secrets/eks.amazonaws.com/serviceaccount",
    "/var/run/secrets/pods.eks.amazonaws.com/serviceaccount",
    "/var/run/secrets/tokens",
];

/// Whether a setting of a tenant is a path in its file.
pub fn is_path_setting(name: &str) -> bool {
    // `limits.dead_letter_file` is a size.
    matches!(name, "file" | "public_key" | "certificates")
        || (name.ends_with("_file") && name != "dead_letter_file")
}

/// Whether a setting of a tenant reads the environment or runs a program.
pub fn is_process_setting(name: &str) -> bool {
    matches!(name, "env" | "command" | "password_env")
}

/// A key of a Secret in the namespace of the pods.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SecretKey {
    pub name: String,
    pub key: String,
}

impl SecretKey {
    /// Where its value is mirrored. The API server allows no separators in either part.
    pub fn path(&self, root: &Path) -> PathBuf {
        root.join("secrets").join(&self.name).join(&self.key)
    }

    pub fn value<'a>(&self, secrets: &'a BTreeMap<String, Secret>) -> Option<&'a [u8]> {
        Some(&secrets.get(&self.name)?.data.get(&self.key)?.0)
    }
}

fn invalid(field: &str, message: impl std::fmt::Display) -> Rejection {
    Rejection::new(Reason::InvalidSpec, format!("{field}: {message}"))
}

fn parse(spec: &str) -> Result<Map<String, Value>, Rejection> {
    serde_json::from_str(spec).map_err(|error| invalid("spec", error))
}

/// Returns the document of a `Sink`.
pub fn sink(spec: &str) -> Result<String, Rejection> {
    let mut spec = parse(spec)?;
    spec.remove("state");
    if spec.contains_key("enabled") {
        return Err(invalid("spec.enabled", "use spec.state instead"));
    }
    let component = spec.get_mut("component").and_then(Value::as_object_mut);
    let Some(component) = component.filter(|component| {
        component.contains_key("builtin") != component.contains_key("image")
            && !component.contains_key("file")
    }) else {
        let message = "set either builtin or image; a Sink cannot name a file";
        return Err(invalid("spec.component", message));
    };
    if let Some(name) = component.remove("builtin") {
        let Some(builtin) = name.as_str().and_then(Builtin::named) else {
            let message = format!("is not one of {}", Builtin::names());
            return Err(invalid("spec.component.builtin", message));
        };
        component.insert("file".into(), json!(builtin.path()));
    }
    document(spec)
}

/// Summarizes what a `Sink` reads, for its status.
pub fn source(spec: &str) -> Option<String> {
    const LISTED: usize = 2;
    let spec = parse(spec).ok()?;
    let source = spec.get("source")?;
    if source["query"].is_string() {
        return Some("query".into());
    }
    let views = source["views"].as_array().into_iter().flatten();
    let objects = [source].into_iter().chain(views);
    let objects: Vec<_> = objects
        .filter_map(|object| object["object"].as_str())
        .collect();
    match objects.len() {
        0 => None,
        1..=LISTED => Some(objects.join(",")),
        count => Some(format!(
            "{},+{}",
            objects[..LISTED].join(","),
            count - LISTED
        )),
    }
}

/// Returns the document of a `SinkTenant`, whose paths lead below `root`. Adds the keys that it refers
/// to, as far as they exist, to `used`.
pub fn tenant(
    spec: &str,
    root: &Path,
    secrets: &BTreeMap<String, Secret>,
    used: &mut BTreeSet<SecretKey>,
) -> Result<String, Rejection> {
    let mut spec = parse(spec)?;
    spec.remove("namespaces");
    if spec.contains_key("deploy_token") {
        let message = "is not available on Kubernetes; let the tenant create Sink resources";
        return Err(invalid("spec.deploy_token", message));
    }
    let mut resolver = Resolver {
        root,
        secrets,
        used,
    };
    for (name, value) in &mut spec {
        let field = format!("spec.{name}");
        // In these sections the operator chooses the keys, which may look like settings.
        let is_named = ["secrets", "postgres", "signing", "registries"].contains(&name.as_str());
        match value.as_object_mut() {
            Some(entries) if is_named => {
                for (name, entry) in entries {
                    resolver.resolve(&format!("{field}.{name}"), entry)?;
                }
            }
            _ => resolver.resolve(&field, value)?,
        }
    }
    require_shared_stores(&mut spec)?;
    spec.insert("expand_env".into(), false.into());
    // The mirror may not have the certificates yet, so the check reads the URLs without them.
    let mut checked = spec.clone();
    move_ca_files(&mut spec, |path| {
        let path = utf8_percent_encode(path, NON_ALPHANUMERIC);
        format!("sslrootcert={path}")
    })?;
    move_ca_files(&mut checked, |_| "sslmode=require".into())?;
    check_operator_settings(&document(checked)?, root)?;
    document(spec)
}

/// Replaces the `ca_file` of each connection by a parameter of its URL, which cannot name a Secret.
fn move_ca_files(
    spec: &mut Map<String, Value>,
    parameter: impl Fn(&str) -> String,
) -> Result<(), Rejection> {
    let mut connections = Vec::new();
    for (section, value) in spec {
        match (section.as_str(), value) {
            ("materialize", value) => connections.push((section.clone(), value)),
            ("postgres", Value::Object(named)) => {
                let named = named.iter_mut();
                connections.extend(named.map(|(name, value)| (format!("postgres.{name}"), value)));
            }
            _ => {}
        }
    }
    for (name, connection) in connections {
        let ca_file = connection
            .as_object_mut()
            .and_then(|table| table.remove("ca_file"));
        let Some(Value::String(path)) = ca_file else {
            continue;
        };
        let field = format!("spec.{name}.ca_file");
        let Some(Value::String(url)) = connection.get_mut("url") else {
            let message = "needs url; set that, and keep the password in password_file";
            return Err(invalid(&field, message));
        };
        if url.contains("sslrootcert=") {
            return Err(invalid(
                &field,
                "conflicts with sslrootcert in url; keep one of them",
            ));
        }
        let separator = if url.contains('?') { '&' } else { '?' };
        *url = format!("{}{separator}{}", url.trim_end(), parameter(&path));
    }
    Ok(())
}

/// Finds the errors that would otherwise show only when a worker starts, and so stop running sinks.
fn check_operator_settings(document: &str, root: &Path) -> Result<(), Rejection> {
    const NAME: &str = "tenant";
    let mut documents = Documents::default();
    documents.tenants.insert(NAME.into(), document.into());
    let listing = documents.listing(root, Serve::default(), |_| None);
    // Other errors are reported with the assignment.
    listing.tenant_config(NAME).map_or(Ok(()), |config| {
        deployment::check_operator_settings(&config).map_err(|error| invalid_spec(&error))
    })
}

struct Resolver<'a> {
    root: &'a Path,
    secrets: &'a BTreeMap<String, Secret>,
    used: &'a mut BTreeSet<SecretKey>,
}

impl Resolver<'_> {
    /// Replaces each `secretKeyRef` below `value` by a path.
    fn resolve(&mut self, field: &str, value: &mut Value) -> Result<(), Rejection> {
        for (at, item) in value.as_array_mut().into_iter().flatten().enumerate() {
            self.resolve(&format!("{field}[{at}]"), item)?;
        }
        for (name, item) in value.as_object_mut().into_iter().flatten() {
            let field = format!("{field}.{name}");
            if is_process_setting(name) {
                let message = "is not available on Kubernetes; use a file with a secretKeyRef";
                return Err(invalid(&field, message));
            } else if field.starts_with("spec.signing.") && field.ends_with(".identity.token_file")
            {
                check_token_file(&field, item)?;
            } else if is_path_setting(name) {
                *item = json!(self.path(&field, item)?);
            } else {
                self.resolve(&field, item)?;
            }
        }
        Ok(())
    }

    fn path(&mut self, field: &str, value: &Value) -> Result<String, Rejection> {
        let key = SecretKey::deserialize(&value["secretKeyRef"])
            .map_err(|_| invalid(field, "must be {secretKeyRef: {name: NAME, key: KEY}}"))?;
        if key.value(self.secrets).is_none() {
            let message = format!(
                "{field}: the pods' namespace has no Secret {} with the key {}; create it",
                key.name, key.key
            );
            return Err(Rejection::new(Reason::SecretNotFound, message));
        }
        // Otherwise the error would show only when a worker starts, and stop the running sinks.
        let is_connection = ["spec.materialize.", "spec.postgres."]
            .iter()
            .any(|prefix| field.starts_with(prefix));
        let text = String::from_utf8_lossy(key.value(self.secrets).unwrap_or_default());
        if is_connection
            && field.ends_with(".ca_file")
            && !text.contains("-----END CERTIFICATE-----")
        {
            return Err(invalid(field, "has no certificate in PEM format"));
        }
        let path = key.path(self.root).to_string_lossy().into_owned();
        self.used.insert(key);
        Ok(path)
    }
}

fn check_token_file(field: &str, value: &Value) -> Result<(), Rejection> {
    let parts = value.as_str().and_then(|path| path.rsplit_once('/'));
    match parts {
        Some((directory, name))
            if TOKEN_DIRECTORIES.contains(&directory) && !matches!(name, "" | "." | "..") =>
        {
            Ok(())
        }
        _ => {
            let directories = TOKEN_DIRECTORIES.join(", ");
            Err(invalid(
                field,
                format!("must be the path of a file in one of {directories}"),
            ))
        }
    }
}

/// Refuses the default stores, which are files of one pod. By default, dead letters go to a
/// PostgreSQL checkpoint store, and ledgers go where the dead letters are.
fn require_shared_stores(spec: &mut Map<String, Value>) -> Result<(), Rejection> {
    let store = |section: &str| spec.get(section)?.get("store")?.as_str();
    let refused = |message: &str| Err(Rejection::new(Reason::StateNotShared, message));
    let Some(checkpoints) = store("checkpoint").filter(|store| !store.starts_with("file:")) else {
        return refused(
            "spec.checkpoint.store: checkpoints and dead letters in files would be lost with the \
             pod; set it to postgres:NAME, with a connection in spec.postgres",
        );
    };
    let in_postgres = Some(checkpoints).filter(|store| store.starts_with("postgres:"));
    let Some(shared) = store("dead_letter").or(in_postgres) else {
        return refused(
            "spec.dead_letter.store: dead letters in files would be lost with the pod; set it to \
             postgres:NAME, with a connection in spec.postgres",
        );
    };
    let shared = json!(shared);
    for name in ["dead_letter", "ledger"] {
        if let Value::Object(section) = spec.entry(name).or_insert(json!({})) {
            section.entry("store").or_insert(shared.clone());
        }
    }
    Ok(())
}

fn document(spec: Map<String, Value>) -> Result<String, Rejection> {
    Ok(table("spec", spec)?.to_string())
}

fn table(field: &str, object: Map<String, Value>) -> Result<toml::Table, Rejection> {
    let convert = |(name, item)| {
        let item = value(&format!("{field}.{name}"), item)?;
        Ok((name, item))
    };
    object.into_iter().map(convert).collect()
}

fn value(field: &str, json: Value) -> Result<toml::Value, Rejection> {
    Ok(match json {
        Value::Null => return Err(invalid(field, "cannot be null; remove it")),
        Value::Bool(flag) => flag.into(),
        Value::String(string) => string.into(),
        Value::Number(number) => match (number.as_i64(), number.as_f64()) {
            (Some(integer), _) => integer.into(),
            (None, Some(float)) if number.is_f64() => float.into(),
            _ => return Err(invalid(field, "is too large")),
        },
        Value::Array(items) => {
            let items = items.into_iter().map(|item| value(field, item));
            toml::Value::Array(items.collect::<Result<_, _>>()?)
        }
        Value::Object(object) => table(field, object)?.into(),
    })
}

#[cfg(test)]
mod tests;
