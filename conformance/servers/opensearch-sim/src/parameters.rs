//! The query string of a request. Unknown parameters are rejected.

use std::collections::BTreeMap;
use std::str::FromStr;

use crate::error::{Refusal, Result};

/// Parameters that every request can have. Only `filter_path` has an effect here.
const ANYWHERE: [&str; 5] = ["pretty", "human", "error_trace", "format", "filter_path"];

/// The parameters that were not used yet.
pub(crate) struct Parameters {
    left: BTreeMap<String, String>,
}

impl Parameters {
    pub(crate) fn parse(query: &str) -> Self {
        let pairs = url::form_urlencoded::parse(query.as_bytes());
        let mut left: BTreeMap<_, _> = pairs.into_owned().collect();
        left.retain(|name, _| !ANYWHERE.contains(&name.as_str()));
        Self { left }
    }

    pub(crate) fn text(&mut self, name: &str) -> Option<String> {
        self.left.remove(name)
    }

    /// A switch. It is on if it has no value.
    pub(crate) fn flag(&mut self, name: &str) -> Result<bool> {
        match self.left.remove(name).as_deref() {
            None | Some("false") => Ok(false),
            Some("" | "true") => Ok(true),
            Some(other) => Err(Refusal::illegal(format!(
                "Failed to parse value [{other}] as only [true] or [false] are allowed."
            ))),
        }
    }

    pub(crate) fn number<T: FromStr>(&mut self, name: &str) -> Result<Option<T>> {
        let Some(text) = self.left.remove(name) else {
            return Ok(None);
        };
        let number = text.parse().map_err(|_| {
            let reason = format!("Failed to parse int parameter [{name}] with value [{text}]");
            Refusal::illegal(reason)
        });
        number.map(Some)
    }

    /// Takes parameters that have no effect here.
    pub(crate) fn ignore(&mut self, names: &[&str]) {
        self.left.retain(|name, _| !names.contains(&name.as_str()));
    }

    /// Rejects the parameters that are left.
    pub(crate) fn finish(self, path: &str) -> Result<()> {
        match self.left.keys().next() {
            None => Ok(()),
            Some(name) => Err(Refusal::illegal(format!(
                "request [{path}] contains unrecognized parameter: [{name}]"
            ))),
        }
    }
}
