//! What `mz-wasm-sink test` does in another way than `run`.

use std::collections::BTreeMap;
use std::path::PathBuf;

use serde::Deserialize;
use toml::Value;

use crate::{Config, ConfigError};

/// What `mz-wasm-sink test` does in another way than `run`. Nothing else reads this.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(default, deny_unknown_fields, expecting = "a table")]
pub struct Test {
    /// Servers in memory, by the beginning of the URLs that they take over.
    pub emulate: BTreeMap<String, Emulator>,
    /// Settings of the sink in place of those in `[sink]`.
    pub sink: toml::Table,
    /// A program and its arguments, which prints the rows of the view `{{view}}` as JSON lines.
    pub read: Option<Vec<String>>,
    /// A program and its arguments, which gets the views of a run as JSON on standard input, and creates
    /// what the sink expects to be there, such as tables.
    pub prepare: Option<Vec<String>>,
    /// The same for removing it.
    pub clean: Option<Vec<String>>,
    /// A directory with more scenarios.
    pub scenarios: Option<PathBuf>,
    /// Values for the declared columns. See [`Config::test_samples`].
    samples: toml::Table,
    /// A program and its arguments, which creates the records of another writer.
    pub seed: Option<Vec<String>>,
    /// The URL of an embeddings service to emulate.
    emulate_embeddings: Option<String>,
    /// The URLs of the servers in memory that run, by the URLs that they take over. No file has this.
    #[serde(skip)]
    pub stand_ins: BTreeMap<String, String>,
}

impl Config {
    /// `test.emulate_embeddings`, the URL of an embeddings service to emulate.
    pub fn emulated_embeddings(&self) -> Option<&str> {
        self.test.emulate_embeddings.as_deref()
    }

    /// Whether running emulators replace the target, and not only its embeddings service.
    pub fn emulates_target(&self) -> bool {
        let mut urls = self.test.stand_ins.keys();
        urls.any(|url| Some(url.as_str()) != self.emulated_embeddings())
    }

    /// `[test.samples]` by `COLUMN` or `VIEW.COLUMN`, in Materialize's text form.
    pub fn test_samples(&self) -> Result<BTreeMap<String, Vec<String>>, ConfigError> {
        let text = |value: &Value| match value {
            Value::String(text) => Some(text.clone()),
            Value::Integer(number) => Some(number.to_string()),
            Value::Float(number) => Some(number.to_string()),
            Value::Boolean(flag) => Some(if *flag { "t" } else { "f" }.into()),
            _ => None,
        };
        let mut pending = Vec::from_iter(self.test.samples.clone());
        let mut samples = BTreeMap::new();
        while let Some((name, value)) = pending.pop() {
            let values: Option<Vec<_>> = match value {
                Value::Table(columns) => {
                    let qualify = |(column, value)| (format!("{name}.{column}"), value);
                    pending.extend(columns.into_iter().map(qualify));
                    continue;
                }
                Value::Array(values) => values.iter().map(text).collect(),
                value => text(&value).map(|text| vec![text]),
            };
            let Some(values) = values.filter(|values| !values.is_empty()) else {
                let message = "expected one or more strings, numbers or booleans; write other \
                               values as strings in Materialize's text form, such as \"{a,b}\"";
                return Err(self.wrong(&format!("test.samples.{name}"), message));
            };
            samples.insert(name, values);
        }
        Ok(samples)
    }
}

/// A server in memory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Emulator {
    /// A key-value store with compare-and-set.
    Kv,
    /// The API of turbopuffer.
    Turbopuffer,
    /// Takes every request.
    Receiver,
}

impl Emulator {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::Kv, Self::Turbopuffer, Self::Receiver];

    /// Its name in the configuration.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Kv => "kv",
            Self::Turbopuffer => "turbopuffer",
            Self::Receiver => "receiver",
        }
    }
}
