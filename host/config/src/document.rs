//! A configuration that flags edit before it is parsed.

use std::path::Path;

use mz_sink_message::Message;
use serde::{Deserialize, Serialize};
use toml::{Table, Value};

use crate::{Config, ConfigError, parse, shape, tenants};

/// The sections of a standalone sink that a tenant can also set.
const TENANT_SECTIONS: [&str; 8] = [
    "version",
    "component",
    "source",
    "commit",
    "retry",
    "verify",
    "target",
    "sink",
];

/// The TOML of a configuration, and the edits that were made to it.
#[derive(Clone)]
pub struct Document {
    original: String,
    root: Value,
    journal: Journal,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Journal {
    edits: Vec<Edit>,
}

#[derive(Clone, Serialize, Deserialize)]
struct Edit {
    flag: String,
    key: Vec<String>,
    value: Value,
}

impl Document {
    /// Checks only the syntax and the version, because edits may supply what is missing.
    pub fn parse(text: &str, path: &Path) -> Result<Self, ConfigError> {
        Ok(Self {
            original: text.into(),
            root: Value::Table(parse::read(text, path)?),
            journal: Journal::default(),
        })
    }

    /// [`Self::parse`] for a file.
    pub fn load(path: &Path) -> Result<Self, ConfigError> {
        Self::parse(&parse::read_file(path)?, path)
    }

    /// The edits without the file, which may contain passwords.
    pub fn journal(&self) -> String {
        toml::to_string(&self.journal).unwrap_or_default()
    }

    /// Reads a [`Self::text`], or replays a [`Self::journal`] on the file `path`.
    pub fn restore(saved: &str, path: &Path) -> Result<Self, ConfigError> {
        let journal = shape::check_leniently(saved).map(|()| toml::from_str(saved));
        let Ok(Ok(Journal { edits })) = journal else {
            return Self::parse(saved, path);
        };
        let mut document = Self::load(path)?;
        for Edit { flag, key, value } in edits {
            let replayed = document.set(&flag, &key, value);
            replayed.map_err(|message| crate::error::refused(path, message))?;
        }
        Ok(document)
    }

    /// The value at a path of table keys.
    pub fn get(&self, key: &[&str]) -> Option<&Value> {
        key.iter().try_fold(&self.root, |at, part| at.get(part))
    }

    /// Replaces a value on behalf of `flag`. An index just past the end of an array appends to it.
    pub fn set(
        &mut self,
        flag: &str,
        key: &[impl AsRef<str>],
        value: Value,
    ) -> Result<(), Message> {
        let key: Vec<String> = key.iter().map(|part| part.as_ref().into()).collect();
        let mut at = &mut self.root;
        for (depth, part) in key.iter().enumerate() {
            let parent = key[..depth].join(".");
            // A grant can be written as its URL alone.
            if depth == 3 && parent.starts_with("grants.http.") && at.is_str() {
                *at = Table::from_iter([("url".into(), at.clone())]).into();
            }
            let empty = match key.get(depth + 1) {
                Some(next) if next == "0" => Value::Array(Vec::new()),
                _ => Value::Table(Table::new()),
            };
            at = match at {
                Value::Table(table) => table.entry(part).or_insert(empty),
                Value::Array(items) => {
                    let len = items.len();
                    let index = part.parse().ok().filter(|index| *index <= len);
                    let index: usize = index.ok_or_else(|| {
                        Message::new(format!("{flag}: {parent} is a list"))
                            .advise(format!("use an index from 0 to {len}"))
                    })?;
                    items.extend((index == len).then_some(empty));
                    &mut items[index]
                }
                _ => {
                    return Err(Message::new(format!("{flag}: {parent} is not a table"))
                        .advise("set it as a whole"));
                }
            };
        }
        *at = value.clone();
        let flag = flag.into();
        self.journal.edits.push(Edit { flag, key, value });
        Ok(())
    }

    /// The last flag that set `field`, a part of it, or a table that contains it.
    pub fn flag_for(&self, field: &str) -> Option<&str> {
        let field = field.replace('[', ".").replace(']', "") + ".";
        let edit = self.journal.edits.iter().rfind(|edit| {
            let key = edit.key.join(".") + ".";
            key.starts_with(&field) || field.starts_with(&key)
        });
        edit.map(|edit| edit.flag.as_str())
    }

    /// The TOML. It keeps its layout and comments only if it was not edited.
    pub fn text(&self) -> String {
        match &self.root {
            Value::Table(table) if !self.journal.edits.is_empty() => table.to_string(),
            _ => self.original.clone(),
        }
    }

    /// Parses it as the file `path`.
    pub fn config(
        &self,
        path: &Path,
        env: impl Fn(&str) -> Option<String>,
    ) -> Result<Config, ConfigError> {
        let text = self.text();
        let mut config = Config::parse(&text, path, env).map_err(|mut error| {
            // The user has never seen the lines of this text.
            if let ConfigError::Field { line, .. } = &mut error {
                *line = None;
            }
            error
        })?;
        config.edited_settings = Some(tenants::collect(&config, "", &[(path, &text)]));
        Ok(config)
    }

    /// The part of a standalone sink's file that a tenant can deploy, and the other sections' names.
    pub fn for_tenant(&self) -> (String, Vec<String>) {
        let sections = self.root.as_table().cloned().into_iter().flatten();
        let (mut kept, omitted): (Table, Table) =
            sections.partition(|(name, _)| TENANT_SECTIONS.contains(&name.as_str()));
        if let Some(Value::Table(component)) = kept.get_mut("component") {
            component.retain(|name, _| !name.starts_with("cache_"));
        }
        (kept.to_string(), omitted.keys().cloned().collect())
    }
}
