//! Applies `--set`, `--secret`, `--allow` and `--sink-id` to a file or a derived configuration.

use std::collections::BTreeSet;

use mz_sink_config::Document;
use mz_sink_message::Message;
use serde_json::Value as Schema;
use toml::Value;

use super::assignment::Assignment;
use super::{bad_flag, grants};
use crate::Failure;

/// The configuration sections that refer to host-only secrets, in their `secret` and `*_secret`
/// settings.
const HOST_SECTIONS: [&str; 5] = [
    "capabilities",
    "grants",
    "postgres",
    "registries",
    "signing",
];

/// The flags that edit a configuration. Errors never quote a value, which may be a secret.
pub struct Overrides {
    sink_id: Option<String>,
    assignments: Vec<Assignment>,
    pub(super) secrets: Vec<SecretFlag>,
    pub(super) allowed: Vec<String>,
}

/// One parsed `--secret NAME=ENV_VAR[@URL,...]` argument.
pub(super) struct SecretFlag {
    pub(super) name: String,
    variable: String,
    scope: Vec<String>,
}

impl SecretFlag {
    fn parse(argument: &str) -> Option<Self> {
        let (name, source) = argument.split_once('=')?;
        let (variable, scope) = match source.split_once('@') {
            Some((variable, urls)) => (variable, urls.split(',').map(String::from).collect()),
            None => (source, Vec::new()),
        };
        let is_name = |text: &str, others: &str| {
            !text.is_empty()
                && text
                    .chars()
                    .all(|c| c.is_ascii_alphanumeric() || others.contains(c))
        };
        let is_valid = is_name(name, "_-.")
            && is_name(variable, "_")
            && scope.iter().all(|url| url.contains("://"));
        is_valid.then(|| Self {
            name: name.into(),
            variable: variable.into(),
            scope,
        })
    }

    fn flag(&self) -> String {
        format!("--secret {}", self.name)
    }

    /// Makes the secret come from the environment variable. An existing secret keeps its other
    /// settings, such as its header.
    fn define(&self, document: &mut Document) -> Result<(), Message> {
        let key = ["secrets", &self.name];
        let mut secret = document
            .get(&key)
            .and_then(Value::as_table)
            .cloned()
            .unwrap_or_default();
        secret.retain(|name, _| name != "file" && name != "command");
        secret.insert("env".into(), self.variable.as_str().into());
        if !self.scope.is_empty() {
            secret.insert("hosts".into(), self.scope.clone().into());
        }
        document.set(&self.flag(), &key, secret.into())
    }

    /// Allows the secret to be sent to `targets`, unless it already has `hosts` or is one that the
    /// host itself uses.
    fn bind(&self, document: &mut Document, targets: &[String]) -> Result<(), Message> {
        let name = self.name.as_str();
        let flag = self.flag();
        let key = ["secrets", name, "hosts"];
        let mut sections = HOST_SECTIONS
            .iter()
            .filter_map(|section| document.get(&[section]));
        if document.get(&key).is_some() || sections.any(|section| names_secret(section, name)) {
            return Ok(());
        }
        if targets.is_empty() {
            let problem = format!("{flag}: there is no HTTP --to that could receive it");
            return Err(Message::new(problem).advise(format!(
                "write {flag}=ENV_VAR@URL, or name it in a setting, as in \
                 --set postgres.main.password_secret={name}"
            )));
        }
        document.set(&flag, &key, targets.to_vec().into())
    }
}

fn names_secret(value: &Value, name: &str) -> bool {
    value.as_table().into_iter().flatten().any(|(key, value)| {
        (key.ends_with("secret") && value.as_str() == Some(name)) || names_secret(value, name)
    })
}

impl Overrides {
    /// Checks the syntax of the flags.
    pub fn parse(
        sink_id: Option<&str>,
        assignments: &[String],
        secrets: &[String],
        allowed: &[String],
    ) -> Result<Self, Failure> {
        let assignments: Option<_> = assignments
            .iter()
            .map(|argument| Assignment::parse(argument))
            .collect();
        let assignments = assignments.ok_or_else(|| {
            bad_flag("--set must be DOTTED.KEY=VALUE")
                .advise("for example, --set commit.interval=5s")
        })?;
        let secrets: Option<Vec<_>> = secrets
            .iter()
            .map(|argument| SecretFlag::parse(argument))
            .collect();
        let secrets = secrets.ok_or_else(|| {
            bad_flag(
                "--secret must be NAME=ENV_VAR or NAME=ENV_VAR@URL, with the variable's name and not \
                 its value",
            ).advise("for example, --secret token=API_TOKEN")
        })?;
        let mut names = BTreeSet::new();
        let is_repeated = |secret: &&SecretFlag| !names.insert(secret.name.clone());
        if let Some(secret) = secrets.iter().find(is_repeated) {
            return Err(bad_flag(format!("{} is given twice", secret.flag())).advise("keep one"));
        }
        for url in allowed {
            grants::check_url("--allow", url)?;
        }
        Ok(Self {
            sink_id: sink_id.map(String::from),
            assignments,
            secrets,
            allowed: allowed.to_vec(),
        })
    }

    /// Returns whether a `--set` changes the dotted `key` or a setting below it.
    pub(super) fn sets(&self, key: &str) -> bool {
        let key: Vec<_> = key.split('.').map(String::from).collect();
        self.assignments
            .iter()
            .any(|assignment| assignment.key.starts_with(&key))
    }

    /// Returns the key of each `--set`.
    pub(super) fn keys(&self) -> Vec<Vec<String>> {
        let assignments = self.assignments.iter();
        assignments
            .map(|assignment| assignment.key.clone())
            .collect()
    }

    /// Returns the sink id given by `--sink-id` or `--set sink_id`, which replaces the derived id.
    pub(super) fn sink_id(&self) -> Option<String> {
        let set = self
            .assignments
            .iter()
            .rfind(|assignment| assignment.key == ["sink_id"]);
        let set = || set?.value(&Schema::Null).ok()?.as_str().map(String::from);
        self.sink_id.clone().or_else(set)
    }

    /// Returns the text of the configuration file `path` with these changes.
    pub fn edit(&self, text: &str, path: &std::path::Path) -> Result<String, Failure> {
        let mut document = Document::parse(text, path)?;
        let applied = self.apply(&mut document, &[], &Schema::Null);
        applied.map_err(bad_flag)?;
        Ok(document.text())
    }

    /// Applies the flags to `document`. `targets` are the URLs that `--to` has granted. `schema` is
    /// the sink's configuration schema.
    pub(super) fn apply(
        &self,
        document: &mut Document,
        targets: &[String],
        schema: &Schema,
    ) -> Result<(), Message> {
        // `init` and `new` name the checkpoint file after the sink id, so a new id also changes the
        // file name.
        let string = |key: &[&str]| document.get(key).and_then(Value::as_str);
        if let Some((old, new)) = string(&["sink_id"]).zip(self.sink_id())
            && old != new
            && let Some(store) = string(&["checkpoint", "store"])
            && store.starts_with("file:")
            && store.ends_with(&format!("{old}.checkpoint"))
        {
            let store = store.replace(&format!("{old}.checkpoint"), &format!("{new}.checkpoint"));
            document.set("--sink-id", &["checkpoint", "store"], store.into())?;
        }
        for url in &self.allowed {
            let grants = document.get(&["grants", "http"]).and_then(Value::as_array);
            let end = grants.map_or(0, Vec::len).to_string();
            document.set("--allow", &["grants", "http", &end], url.as_str().into())?;
        }
        for secret in &self.secrets {
            secret.define(document)?;
        }
        for assignment in &self.assignments {
            document.set(&assignment.flag, &assignment.key, assignment.value(schema)?)?;
        }
        if let Some(id) = &self.sink_id {
            document.set("--sink-id", &["sink_id"], id.as_str().into())?;
        }
        self.secrets
            .iter()
            .try_for_each(|secret| secret.bind(document, targets))
    }
}
