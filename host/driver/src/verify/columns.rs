//! Finds out which columns a target returns. A column may be absent from most rows, as in a
//! document store that omits NULL.

use std::io;

use mz_sink_compare::Row;
use mz_sink_core::types::View;

use super::parts::Parts;

/// The columns of a view that occur in the rows of its target.
pub(super) struct ListedColumns {
    names: Vec<String>,
    /// Whether each column has occurred in a row of the target.
    is_listed: Vec<bool>,
    /// The columns that are present in each row of the target, by key. Set only if the target may
    /// have other writers' rows, because the columns of those rows must be ignored.
    by_key: Option<Parts>,
}

impl ListedColumns {
    pub(super) fn new(view: &View, by_key: Option<Parts>) -> Self {
        let names = view.columns.iter().map(|column| column.name.clone());
        Self {
            names: names.collect(),
            is_listed: vec![false; view.columns.len()],
            by_key,
        }
    }

    pub(super) fn add(
        &mut self,
        row: &Row,
        has_member: &dyn Fn(&str, usize) -> bool,
    ) -> io::Result<()> {
        let names = self.names.iter().enumerate();
        if let Some(by_key) = &mut self.by_key {
            let rest = names
                .map(|(at, name)| u8::from(has_member(name, at)))
                .collect();
            return by_key.found(&Row {
                key: row.key.clone(),
                rest,
            });
        }
        for (at, name) in names {
            self.is_listed[at] = self.is_listed[at] || has_member(name, at);
        }
        Ok(())
    }

    /// Returns the columns that occur in none of the sink's rows, or `None` if the target has no
    /// rows from the sink.
    pub(super) fn absent(mut self, of_view: &mut Parts) -> io::Result<Option<Vec<String>>> {
        if let Some(by_key) = self.by_key {
            by_key.semi_join(of_view, |flags| {
                for (is_listed, flag) in self.is_listed.iter_mut().zip(flags) {
                    *is_listed |= *flag == 1;
                }
            })?;
        }
        let columns = self.names.into_iter().zip(&self.is_listed);
        let absent = columns.filter_map(|(name, is_listed)| (!is_listed).then_some(name));
        Ok(self.is_listed.contains(&true).then(|| absent.collect()))
    }
}
