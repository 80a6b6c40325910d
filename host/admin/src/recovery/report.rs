//! The results of `verify`, in the form that both the API and the command use.

use std::collections::BTreeMap;

use mz_sink_compare::{Difference, Fault, Form};
use mz_sink_driver::Verified;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

/// How a target compares with one view.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct ViewReport {
    /// The view's name.
    pub view: String,
    /// The frontier at which it was compared.
    pub frontier: String,
    /// Whether the target matches, except for dead letters.
    pub is_right: bool,
    /// Whether the view has a key.
    pub has_key: bool,
    /// The number of equal rows.
    pub equal: u64,
    /// The number of rows that are missing in the target.
    pub missing: u64,
    /// The number of rows that are only in the target.
    pub extra: u64,
    /// The number of rows with different values.
    pub different: u64,
    /// The number of rows that differ because of dead letters.
    pub rejected: u64,
    /// Whether the target keeps older rows for some of these, which cannot be compared.
    #[serde(default)]
    pub has_older_rows: bool,
    /// The number of rows that other writers have in a shared target. They are no differences.
    #[serde(default)]
    pub other_rows: u64,
    /// Whether the target may ignore a repair until the view's next refresh.
    #[serde(default)]
    pub awaits_refresh: bool,
    /// The target's triggers that can change or skip a row, if rows differ or are missing.
    #[serde(default)]
    pub triggers: Vec<String>,
    /// The columns that the target does not return exactly.
    pub not_compared: Vec<String>,
    /// The first differing rows.
    pub differences: Vec<RowDifference>,
    /// Whether more rows differ than are listed.
    pub has_more: bool,
}

/// A row that differs. Keys and values are objects with a string or `null` for each column.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct RowDifference {
    /// `missing`, `extra` or `different`.
    pub kind: String,
    /// Whether both sides have the row.
    pub is_in_both: bool,
    /// Its key. For a view without a key, the whole row if values were requested.
    pub key: Option<Value>,
    /// The columns whose values differ.
    pub columns: Vec<String>,
    /// Its other values in the view, if they were requested.
    pub view: Option<Value>,
    /// Its other values in the target, if they were requested.
    pub target: Option<Value>,
}

/// The result of a repair.
#[derive(Serialize, Deserialize, ToSchema)]
pub struct RepairReport {
    /// The number of rows rewritten.
    pub written: usize,
    /// The number of rows not rewritten, by reason.
    pub left: BTreeMap<String, usize>,
}

impl ViewReport {
    /// Lists at most `show` differences.
    pub fn new(verified: &Verified, show: usize, with_values: bool) -> Self {
        let Verified { counts, form, .. } = verified;
        let differences = verified.differences.examples(show);
        Self {
            view: verified.view.name.clone(),
            frontier: verified.frontier.to_string(),
            is_right: counts.is_right(),
            has_key: form.has_key(),
            equal: counts.equal,
            missing: counts.missing,
            extra: counts.extra,
            different: counts.different,
            rejected: counts.rejected,
            has_older_rows: form.notes.has_older_rows,
            other_rows: form.notes.other_rows,
            awaits_refresh: form.notes.awaits_refresh,
            triggers: form.suspected_triggers(counts).to_vec(),
            not_compared: form.left_out().iter().map(ToString::to_string).collect(),
            differences: differences
                .map(|difference| RowDifference::new(form, &difference, with_values))
                .collect(),
            has_more: verified.differences.len() > show,
        }
    }
}

impl RowDifference {
    fn new(form: &Form, difference: &Difference, with_values: bool) -> Self {
        let [view, target] = [&difference.view, &difference.target]
            .map(|values| values.as_ref().map(|values| form.rest(values)));
        let has_values = difference.has_values;
        let differing = match (&difference.view, &difference.target) {
            (Some(view), Some(target)) if has_values => form.differing(view, target),
            _ => Vec::new(),
        };
        let shows_values = with_values && has_values && form.has_key();
        Self {
            kind: match difference.fault {
                Fault::Missing => "missing",
                Fault::Extra => "extra",
                Fault::Different => "different",
            }
            .into(),
            is_in_both: view.is_some() && target.is_some(),
            key: (form.has_key() || with_values).then(|| object(&form.key(&difference.key))),
            columns: differing.into_iter().map(str::to_owned).collect(),
            view: if shows_values {
                view.as_deref().map(object)
            } else {
                None
            },
            target: if shows_values {
                target.as_deref().map(object)
            } else {
                None
            },
        }
    }
}

fn object(values: &[(&str, Option<&str>)]) -> Value {
    let values = values.iter();
    let values = values.map(|(name, text)| ((*name).to_owned(), json!(text)));
    Value::Object(values.collect())
}
