//! Parses a row of a target's page without copying its names and values.

use std::borrow::Cow;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::expiry::EXPIRY;

#[derive(Deserialize)]
struct Name<'a>(#[serde(borrow)] Cow<'a, str>);

/// The members of a JSON object, in their order.
#[derive(Default)]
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
        Self::default().deserialize(deserializer)
    }
}

/// Parses the next row into the memory of this one.
impl<'de> DeserializeSeed<'de> for PageRow<'de> {
    type Value = Self;

    fn deserialize<D: Deserializer<'de>>(mut self, deserializer: D) -> Result<Self, D::Error> {
        self.0.clear();
        deserializer.deserialize_map(self)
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

/// Calls `each` with the rows of a page, without its expiry declaration.
pub(super) fn for_each_row(page: &str, each: impl FnMut(&PageRow<'_>)) -> serde_json::Result<()> {
    let mut deserializer = serde_json::Deserializer::from_str(page);
    deserializer.deserialize_seq(Rows(each))?;
    deserializer.end()
}

struct Rows<F>(F);

impl<'de, F: FnMut(&PageRow<'_>)> Visitor<'de> for Rows<F> {
    type Value = ();

    fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("an array of rows")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut rows: A) -> Result<(), A::Error> {
        let (mut reused, mut is_first) = (PageRow::default(), true);
        while let Some(row) = rows.next_element_seed(reused)? {
            if !std::mem::take(&mut is_first) || row.expiry().is_none() {
                self.0(&row);
            }
            reused = row;
        }
        Ok(())
    }
}
