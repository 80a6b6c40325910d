//! Decodes a [`Row`](super::Row) into column names and text values, for reports and repairs.

use mz_sink_core::types::Column;

use super::{Form, NULL};

impl Form {
    /// Decodes a [`Row::key`](super::Row::key) into column names and text values.
    pub fn key<'a>(&'a self, key: &'a [u8]) -> Vec<(&'a str, Option<&'a str>)> {
        self.values(&self.columns[..self.key], key)
    }

    /// Decodes a [`Row::rest`](super::Row::rest) into column names and text values.
    pub fn rest<'a>(&'a self, rest: &'a [u8]) -> Vec<(&'a str, Option<&'a str>)> {
        self.values(&self.columns[self.key..], rest)
    }

    /// Returns the names of the columns in which two rows differ, given the `rest` of each.
    pub fn differing<'a>(&'a self, view: &'a [u8], target: &'a [u8]) -> Vec<&'a str> {
        let view = self.rest(view);
        let target = self.rest(target).into_iter().enumerate();
        let differing = target.filter(|(at, value)| view.get(*at) != Some(value));
        differing.map(|(_, (name, _))| name).collect()
    }

    fn values<'a>(
        &self,
        columns: &'a [(usize, Column)],
        mut bytes: &'a [u8],
    ) -> Vec<(&'a str, Option<&'a str>)> {
        let mut next = || {
            let (len, after) = bytes.split_first_chunk()?;
            bytes = after;
            let len = Some(u32::from_le_bytes(*len)).filter(|len| *len != NULL)?;
            let (value, after) = bytes.split_at_checked(len as usize)?;
            bytes = after;
            std::str::from_utf8(value).ok()
        };
        let named = columns
            .iter()
            .map(|(_, column)| (column.name.as_str(), next()));
        let mut values: Vec<_> = named.collect();
        values.extend(std::iter::from_fn(next).map(|name| (name, Some("(not in the view)"))));
        values
    }
}
