//! Decides which columns of a view are compared with its target, and how. The sink's declarations
//! in the first page of the target's rows take part in that.

mod canonical;
mod decode;
mod encode;

use std::collections::BTreeMap;

use mz_sink_core::typed::{Type, ValueForm};
use mz_sink_core::types::{Column, ColumnType, Envelope, View};

use super::Counts;
use super::expiry::{EXPIRY, Expiry};
use super::influences::Influences;
use super::normalize::Normalization;
use super::notes::Notes;
use super::page::{self, INFLUENCES, PageError, PageRow, TRIGGERS};

/// The length prefix that marks a NULL value.
const NULL: u32 = u32::MAX;

/// The name of the JSON member in which a sink lists each column's normalizations. It appears in
/// the first row of a page.
const NORMALIZE: &str = "mz:normalize";

/// The name of the JSON member that declares what happens to a key's older row when the sink
/// rejects a new row. The value `"absent"` in a page's first row means that the sink deletes the
/// older row.
const REJECTED: &str = "mz:rejected";

/// The name of the JSON member that is `true` if other data depends on the target's rows. It
/// appears in the first row of a page.
const REFERENCED: &str = "mz:referenced";

/// A row encoded for comparison. Each value is in text form, after a 4-byte length prefix.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Row {
    /// The values of the key columns. Under the diff envelope, the values of all columns.
    pub key: Vec<u8>,
    /// The values of the non-key columns, followed by the names of any extra fields in the target.
    pub rest: Vec<u8>,
}

/// Selects the columns of a view that are compared, and encodes both sides' values as [`Row`]s.
#[derive(Clone, Debug)]
pub struct Form {
    /// The compared columns, each with its index in the view. Key columns come first.
    columns: Vec<(usize, Column)>,
    /// The number of leading `columns` that are encoded in [`Row::key`].
    key: usize,
    has_key: bool,
    left_out: Vec<String>,
    /// Additional results, which the caller sets after a comparison.
    pub notes: Notes,
    /// The normalizations that the sink declares, by column name.
    normalizations: BTreeMap<String, Vec<Normalization>>,
    expiry: Option<Expiry>,
    is_referenced: bool,
    triggers: Vec<String>,
    influences: Influences,
    /// For each entry of `columns`, its type if the sink reads it back as typed JSON, or `None` if
    /// the sink reads it back in text form.
    types: Vec<Option<Type>>,
    /// Whether the sink deletes the older row of a key when it rejects the new one.
    pub(super) deletes_rejected: bool,
}

impl Form {
    /// Creates the form for a view, given a page of its target's rows. Only columns that appear in
    /// the page are compared. If the page is empty, all columns are compared.
    ///
    /// # Errors
    /// Returns an error if `page` is not a JSON array of rows, or if the rows lack a key column.
    pub fn new(view: &View, envelope: Envelope, page: &str) -> Result<Self, PageError> {
        Self::with_values(view, envelope, ValueForm::Text, page)
    }

    /// Like [`Self::new`], for a target that stores its values in the form `values`.
    pub fn with_values(
        view: &View,
        envelope: Envelope,
        values: ValueForm,
        page: &str,
    ) -> Result<Self, PageError> {
        let (_, rows) = elements(page)?;
        let is_there =
            |name: &str| rows.is_empty() || rows.iter().any(|row| row.get(name, 0).is_some());
        Self::with_columns(view, envelope, values, page, is_there)
    }

    /// Like [`Self::with_values`], but compares the columns that `is_there` selects. `page` only
    /// supplies the sink's declarations.
    pub fn with_columns(
        view: &View,
        envelope: Envelope,
        values: ValueForm,
        page: &str,
        is_there: impl Fn(&str) -> bool,
    ) -> Result<Self, PageError> {
        let (declaration, rows) = elements(page)?;
        let expiry = declaration.as_ref().and_then(|only| only.first(EXPIRY));
        let has_key = envelope == Envelope::Upsert;
        let key: &[usize] = if has_key { &view.key } else { &[] };
        let others = (0..view.columns.len()).filter(|column| !key.contains(column));
        let mut columns = Vec::new();
        let mut left_out = Vec::new();
        for index in key.iter().copied().chain(others) {
            let column = &view.columns[index];
            match is_there(&column.name) {
                true => columns.push((index, column.clone())),
                false if key.contains(&index) => {
                    return Err(PageError::NoKey(column.name.clone()));
                }
                false => left_out.push(column.name.clone()),
            }
        }
        let declared = rows.first().and_then(|row| row.get(NORMALIZE, 0));
        let mut normalizations: BTreeMap<String, Vec<Normalization>> = declared
            .and_then(|declared| serde_json::from_str(declared).ok())
            .unwrap_or_default();
        let types = columns.iter().map(|(_, column)| {
            let declared = normalizations.get(&column.name);
            let is_text = column.ty == ColumnType::Text
                || declared.is_some_and(|list| list.contains(&Normalization::Text));
            (values.is_typed() && !is_text).then(|| column.ty.value_type())
        });
        let types = types.collect();
        // Key columns are never normalized, because a repair looks rows up by their exact keys.
        for index in key {
            normalizations.remove(&view.columns[*index].name);
        }
        Ok(Self {
            types,
            deletes_rejected: rows.first().and_then(|row| row.get(REJECTED, 0))
                == Some("\"absent\""),
            triggers: (rows.first().or(declaration.as_ref()))
                .and_then(|row| row.get(TRIGGERS, 0))
                .and_then(|names| serde_json::from_str(names).ok())
                .unwrap_or_default(),
            influences: (rows.first().or(declaration.as_ref()))
                .and_then(|row| row.get(INFLUENCES, 0))
                .and_then(|declared| serde_json::from_str(declared).ok())
                .unwrap_or_default(),
            is_referenced: rows.first().and_then(|row| row.get(REFERENCED, 0)) == Some("true"),
            normalizations,
            expiry: expiry.and_then(|json| Expiry::parse(view, json)),
            key: if has_key { key.len() } else { columns.len() },
            has_key,
            columns,
            left_out,
            notes: Notes::default(),
        })
    }

    /// Returns the names of the columns that are not compared, because the target does not return
    /// them.
    pub fn left_out(&self) -> &[String] {
        &self.left_out
    }

    /// Returns the sink's expiry declaration, if rows expire in the target.
    pub fn expiry(&self) -> Option<&Expiry> {
        self.expiry.as_ref()
    }

    /// Returns whether deleting a row could change data that the sink has not written, for example
    /// through a foreign key.
    pub fn is_referenced(&self) -> bool {
        self.is_referenced
    }

    /// Returns how the target itself changes rows, according to the sink.
    pub fn influences(&self) -> &Influences {
        &self.influences
    }

    /// Returns the names of the target's triggers if they can explain `counts`, by having changed or
    /// skipped a row. Without a key, a changed row also counts as missing.
    pub fn suspected_triggers(&self, counts: &Counts) -> &[String] {
        if counts.different + counts.missing > 0 {
            &self.triggers
        } else {
            &[]
        }
    }

    /// Returns whether rows are identified by a key (upsert envelope) rather than by all their
    /// values.
    pub fn has_key(&self) -> bool {
        self.has_key
    }
}

/// Returns the number of rows in a page. A declaration does not count as a row.
///
/// # Errors
/// Returns [`PageError::NoRows`] if `page` is not a JSON array of rows.
pub fn count(page: &str) -> Result<u64, PageError> {
    if page.contains(EXPIRY) || page.contains(TRIGGERS) || page.contains(INFLUENCES) {
        return Ok(elements(page)?.1.len() as u64);
    }
    let rows: Result<Vec<serde::de::IgnoredAny>, _> = serde_json::from_str(page);
    Ok(rows.map_err(|_| PageError::NoRows)?.len() as u64)
}

/// Parses a page into its declaration and its rows.
fn elements(page: &str) -> Result<(Option<PageRow<'_>>, Vec<PageRow<'_>>), PageError> {
    let mut rows = Vec::new();
    let declaration = page::for_each_row(page, |row| rows.push(row.clone()))?;
    Ok((declaration, rows))
}
