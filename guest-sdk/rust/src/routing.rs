//! Fills in a [`Template`] from rows, for the built-in sinks in which a column chooses the destination.

use std::borrow::Cow;

use crate::json::{PlainText, push_plain};
use crate::json_text::{members, plain_string};
use crate::text::Template;
use crate::wording::invalid;
use crate::{Chunk, ColumnType, Failure, Result, View};

/// The category of the dead letter of a row that gets no name, or an impossible one.
pub const INVALID_DESTINATION: &str = "invalid-destination";

/// A template whose columns were found in one view.
#[derive(Clone, Debug)]
pub struct RowTemplate {
    setting: String,
    template: Template,
    /// For each column of the template, its index in the view, and its text form.
    columns: Vec<(usize, Option<PlainText>)>,
}

impl RowTemplate {
    /// Looks up the columns of `template`, the value of `setting`. Returns `None` if `view` lacks one.
    ///
    /// # Errors
    /// Returns an error if two rows could get the same name from different values, or if the text of a
    /// column depends on `source.typed_values`.
    pub fn new(setting: &str, template: &Template, view: &View) -> Result<Option<Self>> {
        let separators = template.check_separators();
        separators.map_err(|problem| invalid(format!("{setting} {problem}")))?;
        let mut columns = Vec::new();
        for name in &template.columns {
            let Some(index) = view.columns.iter().position(|column| column.name == *name) else {
                return Ok(None);
            };
            let ty = &view.columns[index].ty;
            if !has_one_text(ty) {
                let problem = format!(
                    "{setting} names the column `{name}` of `{}`, which is not a text, an integer, \
                     a numeric, a uuid, a boolean or a date",
                    view.name
                );
                return Err(invalid(problem)
                    .advise("compute a text in the view, such as to_char(created_at, 'YYYY-MM')"));
            }
            columns.push((index, PlainText::of(ty)));
        }
        Ok(Some(Self {
            setting: setting.into(),
            template: template.clone(),
            columns,
        }))
    }

    /// Returns the name of the setting, such as `sink.index`.
    pub fn setting(&self) -> &str {
        &self.setting
    }

    /// Returns the template.
    pub fn template(&self) -> &Template {
        &self.template
    }

    /// Returns the index in the view of each column of the template.
    pub fn columns(&self) -> impl Iterator<Item = usize> {
        self.columns.iter().map(|(index, _)| *index)
    }

    /// Appends the text of the template's column `at` for a row of `chunk`. Returns false for NULL.
    pub fn push_value(&self, at: usize, chunk: &Chunk, row: usize, out: &mut Vec<u8>) -> bool {
        let (index, plain) = self.columns[at];
        let value = chunk
            .columns()
            .get(index)
            .and_then(|column| column.get(row));
        push_plain(value, plain, out)
    }

    /// Returns the name for a row of `chunk`.
    ///
    /// # Errors
    /// Returns the reason for the row's dead letter if a column is NULL.
    pub fn of_chunk(&self, chunk: &Chunk, row: usize) -> Result<String, Failure> {
        let value = |at, out: &mut Vec<u8>| self.push_value(at, chunk, row, out);
        let name = self.template.render(value);
        name.map_err(|column| self.null_failure(column))
    }

    /// Returns the name for a row that is a JSON object.
    ///
    /// # Errors
    /// Returns the reason for the row's dead letter if a column is NULL.
    pub fn of_json(&self, row: &str) -> Result<String, Failure> {
        let value = |at: usize, out: &mut Vec<u8>| {
            let text = member_text(row, self.columns[at].0);
            text.map(|text| out.extend_from_slice(text.as_bytes()))
                .is_some()
        };
        let name = self.template.render(value);
        name.map_err(|column| self.null_failure(column))
    }

    /// Returns the reason for the dead letter of a row whose name breaks `rule`.
    pub fn impossible(&self, rule: &str) -> Failure {
        let problem = format!(
            "{} gives no valid result for this row: {rule}",
            self.setting
        );
        Failure::new(INVALID_DESTINATION, problem).advise("convert the value in the view")
    }

    fn null_failure(&self, column: &str) -> Failure {
        let problem = format!("the column `{column}` in {} is NULL", self.setting);
        Failure::new(INVALID_DESTINATION, problem)
            .advise("replace NULL in the view, for example with COALESCE")
    }
}

/// Returns whether values have the same text in chunks, in JSON, and as typed values.
fn has_one_text(ty: &ColumnType) -> bool {
    use ColumnType::{Boolean, Date, Numeric, Text, Uuid};
    ty.is_integer() || matches!(ty, Text | Uuid | Boolean | Date | Numeric(_))
}

/// Returns the text of the member at `index` of a JSON object, or `None` for null.
fn member_text(object: &str, index: usize) -> Option<Cow<'_, str>> {
    let (_, json) = members(object)?.nth(index)?;
    if json == "null" {
        return None;
    }
    if !json.starts_with('"') {
        return Some(json.into());
    }
    match plain_string(json) {
        Some(text) => Some(text.into()),
        None => serde_json::from_str::<String>(json).ok().map(Cow::Owned),
    }
}
