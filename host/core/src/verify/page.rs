//! Parses a row of a target's page without copying its names and values.

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::{Deserializer, MapAccess, Visitor};
use serde_json::value::RawValue;

use super::expiry::EXPIRY;

#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of a JSON object, in their order.
pub(super) struct PageRow<'a>(Vec<(Name<'a>, &'a RawValue)>);

impl<'a> PageRow<'a> {
    /// The JSON of the declaration, if this is one instead of a row.
    pub(super) fn expiry(&self) -> Option<&'a str> {
        self.get(EXPIRY, 0)
            .filter(|json| self.0.len() == 1 && json.starts_with('{'))
    }

    /// The JSON of a member. The search begins at the position where it usually is.
    pub(super) fn get(&self, name: &str, hint: usize) -> Option<&'a str> {
        let mut members = self.0.get(hint).into_iter().chain(&self.0);
        members
            .find(|(found, _)| found.0 == name)
            .map(|(_, value)| value.get())
    }
}

impl<'de> Deserialize<'de> for PageRow<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::with_capacity(16)))
    }
}

impl<'de> Visitor<'de> for PageRow<'de> {
    type Value = Self;

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("a row")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}
