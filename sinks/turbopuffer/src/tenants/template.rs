//! Templates such as `docs-{tenant_id}`, and the names of tenants' namespaces.
//!
//! A name contains a digest of the tenant and never the value, so that any value gives a valid name of the
//! sink's own. Readers compute the same names: see `readers/names.json`.

use mz_sink_guest::convergent::digest;
use mz_sink_guest::{ColumnType, Error, StoredView, View};
use serde::Serialize;

use crate::config::invalid;
use crate::schema::Table;

/// 128 bits in hexadecimal.
const DIGEST_LEN: usize = 32;

const SEPARATORS: [char; 3] = ['-', '_', '.'];

pub(crate) struct Template<'a> {
    /// The template without its placeholder.
    pub(crate) base: String,
    column: &'a str,
}

/// Returns `None` for a `namespace` without a placeholder.
pub(crate) fn parse(namespace: &str) -> Option<Template<'_>> {
    let (before, rest) = namespace.split_once('{')?;
    let (column, after) = rest.split_once('}')?;
    let base = format!("{}{after}", before.trim_end_matches(SEPARATORS));
    Some(Template {
        base: base.trim_start_matches(SEPARATORS).to_owned(),
        column,
    })
}

impl Template<'_> {
    /// The index of the tenant column. The placeholder is its name, or its position in the key.
    pub(crate) fn column_of(&self, view: &View) -> Result<usize, Error> {
        let named = view
            .columns
            .iter()
            .position(|column| column.name == self.column);
        let numbered = || {
            let position = self.column.parse::<usize>().ok()?.checked_sub(1)?;
            view.key.get(position).copied()
        };
        let (problem, remedy) = match named.or_else(numbered) {
            None => (
                "does not exist",
                "name a column of the key, or use `{1}` for its first one",
            ),
            Some(column) if !view.key.contains(&column) => (
                "is not in the key, so a delete could not find its namespace",
                "add it to `key`",
            ),
            Some(column) if TenantType::of(&view.columns[column].ty).is_some() => {
                return Ok(column);
            }
            Some(_) => ("is not a text, an integer or a uuid", "cast it in the view"),
        };
        Err(invalid(format!(
            "`namespace` names column `{}` of `{}`, which {problem}",
            self.column, view.name
        ))
        .advise(remedy))
    }
}

/// How a tenant's value is spelled for its digest. The registry records it, so that readers can convert
/// other spellings of the same value.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum TenantType {
    Text,
    /// `char(n)`, without its padding, which SQL ignores too.
    Char,
    Integer,
    Uuid,
}

impl TenantType {
    /// `None` unless any reader can produce the type's text form.
    pub(crate) fn of(ty: &ColumnType) -> Option<Self> {
        use ColumnType::{Int16, Int32, Int64, Text, Uint16, Uint32, Uint64, Uuid};
        match ty {
            Text => Some(Self::Text),
            Uuid => Some(Self::Uuid),
            Int16 | Int32 | Int64 | Uint16 | Uint32 | Uint64 => Some(Self::Integer),
            _ => None,
        }
    }
}

/// Tells `char(n)` from `text`, which only the checkpoint of a write distinguishes.
pub(crate) fn detect_padding(table: &mut Table, checkpoint: &str) {
    if let Some(column) = table.tenant_column
        && let Some(ty @ (TenantType::Text | TenantType::Char)) = &mut table.tenant_type
        && let Some(stored) = StoredView::find(Some(checkpoint), &table.view)
    {
        let padded = (table.columns[column].clone(), "character".to_owned());
        *ty = if stored.columns.contains(&padded) {
            TenantType::Char
        } else {
            TenantType::Text
        };
    }
}

/// The digest of a tenant's value in text form. The rest of the sink knows a tenant only by it.
pub(crate) fn tenant(value: &str) -> String {
    digest(value)[..DIGEST_LEN].to_owned()
}

pub(crate) fn is_tenant(digest: &str) -> bool {
    digest.len() == DIGEST_LEN
        && digest
            .bytes()
            .all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'))
}

pub(crate) fn namespace(incarnation: &str, tenant: &str) -> String {
    format!("{incarnation}-{tenant}")
}

/// The incarnation and the tenant of a tenant's namespace; `None` for any other name.
pub(crate) fn split(namespace: &str) -> Option<(&str, &str)> {
    namespace
        .rsplit_once('-')
        .filter(|(_, tenant)| is_tenant(tenant))
}
