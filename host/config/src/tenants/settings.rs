//! Where each setting of a sink comes from.

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::path::{Path, PathBuf};

use mz_sink_message::redact::HIDDEN;

use super::files::File;
use crate::{ComponentPlace, Config, shape};

/// The sections whose settings have defaults in the example of a configuration.
const SECTIONS: [&str; 5] = ["commit.", "buffer.", "retry.", "ledger.", "limits."];

/// The defaults of `source` that are the same for every sink.
const SOURCE: [&str; 6] = [
    "source.on_schema_change",
    "source.on_new_columns",
    "source.on_view_error",
    "source.on_key_violation",
    "source.refollow",
    "source.key_check",
];

/// The defaults that differ from the example for a sink that stops on lost history.
const WITHOUT_GAPS: &str = "source = { on_schema_change = 'stop', on_view_error = 'stop' }";

/// The defaults that are others for tenants.
const BUFFER: &str = "buffer = { memory = '16MiB', spill = '1GiB' }";

/// These are about the tenant, and not about each of its sinks.
const OF_TENANT: [&str; 14] = [
    "expand_env",
    "version",
    "sinks",
    "objects",
    "allow_queries",
    "share",
    "sessions",
    "http_rate",
    "status_token.env",
    "status_token.file",
    "deploy_token.env",
    "deploy_token.file",
    "recovery_token.env",
    "recovery_token.file",
];

/// A setting, for people.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// The full name of the setting, such as `limits.memory`.
    pub name: String,
    /// The value in TOML, without the parts that may be secret.
    pub value: String,
    /// A digest of the whole value, which changes with the hidden parts too.
    pub digest: u64,
    /// Who has set it.
    pub origin: Origin,
}

/// Who has set a setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Origin {
    /// Nobody.
    Default,
    /// The author of this file.
    File(PathBuf),
}

/// All settings of a sink of `serve`, by name. `own` is its file.
pub(super) fn all(
    config: &Config,
    component: &ComponentPlace,
    own: &File,
    tenant: &File,
) -> Vec<Setting> {
    let mut defaults = BUFFER.to_owned();
    let mut computed = |name: &str, value: &dyn ToString| {
        defaults += &format!("\n{name} = {:?}", value.to_string());
    };
    computed("component.file", component);
    if let Some(store) = &config.checkpoint.store {
        computed("checkpoint.store", store);
    }
    let files = [tenant, own].map(|file| (file.path.as_path(), file.text.as_str()));
    collect(config, &defaults, &files)
}

/// The settings in a default text and in files, of which the last one counts.
pub(crate) fn collect(config: &Config, defaults: &str, files: &[(&Path, &str)]) -> Vec<Setting> {
    let mut all = BTreeMap::new();
    let mut add = |text: &str, origin: &Origin, is_wanted: &dyn Fn(&str) -> bool| {
        // The file may have changed since it was checked.
        let table = shape::check(text).ok().and_then(|()| text.parse().ok());
        let table: toml::Table = table.unwrap_or_default();
        let mut found = Vec::new();
        flatten("", &toml::Value::Table(table), &mut found);
        for (name, value) in found.into_iter().filter(|(name, _)| is_wanted(name)) {
            all.insert(name, (value, origin.clone()));
        }
    };
    let has_default = |name: &str| {
        SECTIONS.iter().any(|section| name.starts_with(section)) || SOURCE.contains(&name)
    };
    add(crate::EXAMPLE, &Origin::Default, &has_default);
    if config.source.refuses_gaps() {
        add(WITHOUT_GAPS, &Origin::Default, &|_| true);
    }
    add(defaults, &Origin::Default, &|_| true);
    let of_sink = |name: &str| !OF_TENANT.contains(&name);
    for (path, text) in files {
        add(text, &Origin::File((*path).to_owned()), &of_sink);
    }
    let setting = |(name, (value, origin)): (String, (String, Origin))| Setting {
        digest: BuildHasherDefault::<DefaultHasher>::default().hash_one(&value),
        value: shown(&name, &value),
        name,
        origin,
    };
    all.into_iter().map(setting).collect()
}

/// Returns the `value` of the setting `name` as it may be shown.
fn shown(name: &str, value: &str) -> String {
    if name.ends_with(".url") && !name.starts_with("sink.") {
        return "(not shown: it may hold a password)".into();
    }
    without_secrets(value)
}

/// Removes the password from each URL in `text`, and the path and query from each HTTP URL.
fn without_secrets(text: &str) -> String {
    let mut safe = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, after)) = rest.split_once("://") {
        safe += before;
        safe += "://";
        let end = after.find(['/', '?', '"', '\'', ' ']);
        let (host, next) = after.split_at(end.unwrap_or(after.len()));
        match host.rsplit_once('@') {
            Some((_, host)) => safe += &format!("(not shown)@{host}"),
            None => safe += host,
        }
        rest = next;
        let is_http = before.ends_with("http") || before.ends_with("https");
        let (path, next) = rest.split_at(rest.find(['"', '\'']).unwrap_or(rest.len()));
        if is_http && path.starts_with(['/', '?']) && path != "/" {
            safe += &format!("/{HIDDEN}");
            rest = next;
        }
    }
    safe + rest
}

fn flatten(name: &str, value: &toml::Value, into: &mut Vec<(String, String)>) {
    let toml::Value::Table(table) = value else {
        into.push((name.into(), value.to_string()));
        return;
    };
    for (key, value) in table {
        let name = match name {
            "" => key.clone(),
            name => format!("{name}.{key}"),
        };
        flatten(&name, value, into);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_or_a_token_in_a_url_is_not_shown() {
        for (text, shown) in [
            ("\"http://h/p@q\"", "\"http://h/HIDDEN\""),
            (
                "['https://h?token=t', 'https://i/']",
                "['https://h/HIDDEN', 'https://i/']",
            ),
            ("\"http://u:p@h:1/x\"", "\"http://(not shown)@h:1/HIDDEN\""),
            (
                "['a://u:p@h', 'b://v:q@i']",
                "['a://(not shown)@h', 'b://(not shown)@i']",
            ),
            ("u@h", "u@h"),
        ] {
            assert_eq!(without_secrets(text), shown);
        }
    }
}
