//! Derives the grants that a sink needs from its settings.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use mz_sink_builtins::Builtin;
use mz_sink_config::parse_url;
use mz_sink_core::declaration::Declaration;
use mz_sink_message::Level;
use mz_sink_sandbox::Inspection;
use serde_json::Value;
use sha2::{Digest, Sha256};

use crate::Deployment;
use crate::check::http::server;

pub(super) struct Requirement {
    /// The name of the setting under `[sink]` that names the target.
    pub(super) setting: String,
    pub(super) target: Target,
    /// The severity of a denial: `Error` if every row needs the target, `Warning` if only some do.
    pub(super) level: Level,
}

pub(super) enum Target {
    Http(HttpAccess),
    Postgres(String),
    Redis(String),
}

pub(super) struct HttpAccess {
    pub(super) method: String,
    pub(super) url: String,
    /// Whether `url` is only a prefix, to which the sink appends more path segments.
    pub(super) is_prefix: bool,
    pub(super) headers: Vec<(String, String)>,
}

pub(super) fn of(deployment: &Deployment) -> Vec<Requirement> {
    let inspection = &deployment.inspection;
    let settings = &deployment.config.sink;
    let mut requirements = declared(&inspection.declaration, settings);
    if let Some(builtin) = builtin(inspection) {
        requirements.extend(of_builtin(builtin.name, settings));
    }
    // A component that declares nothing probably sends its rows to `url`, but need not.
    let url = settings["url"].as_str();
    let grants = &deployment.config.grants.http;
    if let Some(url) = url.and_then(server)
        && requirements.is_empty()
        && (grants.iter()).all(|grant| server(&grant.url).as_ref() != Some(&url))
    {
        let target = http("POST", url.as_str(), true, Vec::new());
        requirements.extend(required("url", Some(target), Level::Warning));
    }
    requirements
}

/// Returns the built-in sink that this component is, if any. Compares digests, because
/// any component can claim a built-in sink's name.
pub(crate) fn builtin(inspection: &Inspection) -> Option<&'static Builtin> {
    static DIGESTS: Mutex<BTreeMap<&str, Option<String>>> = Mutex::new(BTreeMap::new());
    let mut digests = DIGESTS.lock().unwrap_or_else(PoisonError::into_inner);
    let mut candidates = Builtin::all().iter();
    candidates.find(|builtin| {
        let digest = || {
            let digest = Sha256::digest(builtin.component().ok()?);
            Some(format!("sha256:{}", hex::encode(digest)))
        };
        // Compare names first, to avoid decompressing and hashing the other built-in sinks.
        inspection.name.contains(builtin.name)
            && digests.entry(builtin.name).or_insert_with(digest).as_ref()
                == Some(&inspection.digest)
    })
}

/// Returns a requirement for each top-level setting whose schema has the keyword `mz:grant`.
pub(super) fn declared(declaration: &Declaration, settings: &Value) -> Vec<Requirement> {
    let setting = |name: &str| {
        settings[name]
            .as_str()
            .or(declaration.default_of(name).as_str())
    };
    let requirements = declaration.settings.iter().filter_map(|(name, declared)| {
        let value = setting(name)?;
        let grant = declared.grant.as_ref()?;
        if grant.is_object() {
            return required(name, exact_request(grant, value, setting), Level::Error);
        }
        let target = match grant.as_str()? {
            "postgres" => Target::Postgres(value.into()),
            "redis" => Target::Redis(value.into()),
            method @ ("GET" | "POST" | "PUT" | "PATCH" | "DELETE") => {
                http(method, value, true, Vec::new())
            }
            _ => return None,
        };
        required(name, Some(target), Level::Error)
    });
    requirements.collect()
}

/// Builds the request that the object form of `mz:grant` describes: a `method`, a `path` on the
/// server of `url`, and `headers`.
fn exact_request<'a>(
    grant: &Value,
    url: &str,
    setting: impl Fn(&str) -> Option<&'a str>,
) -> Option<Target> {
    // Replaces each `<NAME>` with the value of the setting NAME, or returns `None` if it is unset.
    let expand = |template: &str| {
        let mut parts = template.split('<');
        let mut text = parts.next()?.to_owned();
        for part in parts {
            let (name, rest) = part.split_once('>')?;
            text.extend([setting(name)?, rest]);
        }
        Some(text)
    };
    let mut url = parse_url(url).ok()?;
    url.set_path(&expand(grant["path"].as_str()?)?.replace('%', "%25"));
    let headers = headers(grant).into_iter();
    let headers = headers.filter_map(|(name, value)| Some((name, expand(&value)?)));
    let method = grant["method"].as_str()?;
    Some(http(method, url.as_str(), false, headers.collect()))
}

/// Returns the imports that the schema does not list in `mz:optional-capabilities`.
pub(super) fn imports(declaration: &Declaration, imports: &[String]) -> Vec<String> {
    let is_optional = |import: &String| {
        let mut names = declaration.optional_capabilities.iter();
        names.any(|name| import.starts_with(&format!("materialize:sink/{name}@")))
    };
    let required = imports.iter().filter(|import| !is_optional(import));
    required.cloned().collect()
}

/// Returns the requirements of a built-in sink that predates `mz:grant`. New sinks declare that
/// keyword instead of being added here.
pub(super) fn of_builtin(name: &str, settings: &Value) -> Vec<Requirement> {
    let string = |name: &str| settings[name].as_str();
    let connection = || string("connection").unwrap_or("main").to_owned();
    let always = |setting, target| required(setting, target, Level::Error);
    let mut requirements = match name {
        "postgres" => vec![always("connection", Some(Target::Postgres(connection())))],
        "redis" | "redis-streams" => vec![always("connection", Some(Target::Redis(connection())))],
        "opensearch" => {
            let target = string("url").map(|url| http("POST", url, true, headers(settings)));
            vec![always("url", target)]
        }
        "turbopuffer" => {
            let key = bearer(string("api_key_secret").or(Some("turbopuffer_api_key")));
            let api = |url: &str| http("POST", url, true, key.clone());
            let region =
                string("region").map(|region| api(&format!("https://{region}.turbopuffer.com")));
            let base_url = string("base_url").map(api);
            vec![always("region", region), always("base_url", base_url)]
        }
        "webhook" => {
            let delete = settings["delete"].as_object().and_then(|overrides| {
                let mut settings = settings.clone();
                settings.as_object_mut()?.extend(overrides.clone());
                required("delete", webhook(&settings), Level::Warning)
            });
            vec![always("url", webhook(settings)), delete]
        }
        _ => Vec::new(),
    };
    for transform in settings["transforms"].as_array().into_iter().flatten() {
        let key = bearer(transform["api_key_secret"].as_str());
        let endpoint = transform["endpoint"].as_str();
        let target = endpoint.map(|url| http("POST", url, false, key));
        requirements.push(required("transforms", target, Level::Warning));
    }
    requirements.into_iter().flatten().collect()
}

/// Returns the request that the webhook sink would send, or `None` if its server depends on the
/// row.
fn webhook(settings: &Value) -> Option<Target> {
    let url = settings["url"].as_str()?;
    let method = settings["method"].as_str().unwrap_or("POST");
    let mut headers = headers(settings);
    for (_, value) in &mut headers {
        // A header's value may be a template over the row, so check only that its name is granted.
        if !value.contains("{{secret:") && !value.contains("{{sign:") {
            value.clear();
        }
    }
    let fixed = url.split(['{', '?']).next()?;
    if !url[fixed.len()..].starts_with('{') {
        return Some(http(method, fixed, false, headers));
    }
    let (prefix, _) = fixed.rsplit_once('/')?;
    (!prefix.ends_with(":/")).then(|| http(method, prefix, true, headers))
}

fn required(setting: &str, target: Option<Target>, level: Level) -> Option<Requirement> {
    Some(Requirement {
        setting: setting.into(),
        target: target?,
        level,
    })
}

fn http(method: &str, url: &str, is_prefix: bool, headers: Vec<(String, String)>) -> Target {
    Target::Http(HttpAccess {
        method: method.into(),
        url: url.into(),
        is_prefix,
        headers,
    })
}

fn headers(settings: &Value) -> Vec<(String, String)> {
    let headers = settings["headers"].as_object().into_iter().flatten();
    let headers = headers.filter_map(|(name, value)| Some((name.clone(), value.as_str()?.into())));
    headers.collect()
}

fn bearer(secret: Option<&str>) -> Vec<(String, String)> {
    let header = |name| {
        (
            "authorization".into(),
            format!("Bearer {{{{secret:{name}}}}}"),
        )
    };
    secret.map(header).into_iter().collect()
}
