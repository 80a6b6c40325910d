//! `EXPLAIN FILTER PUSHDOWN`, as in the recording `key_ranges`.
//!
//! Each write is one part, and so are the rows that an object has from its creation. Parts are never
//! merged, and their sizes are those of `mz_row_size`.

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::sync::Arc;

use crate::error::SqlError;
use crate::filter::Filter;
use crate::lock;
use crate::object::{Content, Kind, Object};
use crate::row::Row;
use crate::session::Session;
use crate::slice::row_size;
use crate::statement::Relation;
use crate::timestamp::computed_from;
use crate::types::{Column, TEXT};
use crate::wire::Stop;

const UINT8: u32 = 16_464;

/// The server did not skip a part of 179 bytes that had no matching row.
const ALWAYS_READ_BYTES: u64 = 256;

impl Session {
    pub(crate) async fn explain_pushdown(
        &mut self,
        from: &Relation,
        filter: &Filter,
        cluster: &str,
    ) -> Result<(), Stop> {
        let object = self.relation(from)?;
        let mut columns = vec![Column::exact("Source", "text", TEXT, -1)];
        let numbers = [
            "Total Bytes",
            "Selected Bytes",
            "Total Parts",
            "Selected Parts",
        ];
        columns.extend(numbers.map(|name| Column::exact(name, "uint8", UINT8, -1)));
        self.wire.describe(&columns);
        self.check_privileges(&object, cluster)?;
        let mut rows = Vec::new();
        if let Some(source) = self.stored_input(&object, cluster) {
            let parts = parts(&object, source.created_at, filter)?;
            let selected = parts.iter().filter(|(_, is_read)| *is_read);
            let numbers = [
                parts.iter().map(|(bytes, _)| bytes).sum(),
                selected.clone().map(|(bytes, _)| bytes).sum(),
                parts.len() as u64,
                selected.count() as u64,
            ];
            let mut row = vec![Some(source.name().to_string())];
            row.extend(numbers.map(|number| Some(number.to_string())));
            rows.push(row);
        }
        self.send_result(&rows).await
    }

    /// The object whose storage is read; `None` if an index or a constant is.
    fn stored_input(&self, object: &Arc<Object>, cluster: &str) -> Option<Arc<Object>> {
        let inner = self.world.inner();
        let inputs = std::iter::successors(Some(object.clone()), |object| {
            computed_from(&inner, object, cluster)
        });
        let source = inputs.last()?;
        let is_indexed = inner
            .indexes
            .iter()
            .any(|index| index.on == source.id() && index.cluster == cluster);
        (!is_indexed && source.kind != Kind::View).then_some(source)
    }
}

/// The size of each part, and whether it is read.
fn parts(object: &Object, created_at: u64, filter: &Filter) -> Result<Vec<(u64, bool)>, SqlError> {
    let ledger = match &object.content {
        Content::Ledger(ledger) => ledger,
        Content::Bench(bench) => return Ok(vec![(bench.rows * bench.row_size(), true)]),
        Content::Recording(_) => return Err(SqlError::unsupported("the parts of a recording")),
    };
    let mut parts = BTreeMap::<u64, Vec<_>>::new();
    for (time, changes) in lock(ledger).between(0, u64::MAX) {
        let part = parts.entry(time.max(created_at)).or_default();
        part.extend(changes.iter().map(|(row, _)| row.clone()));
    }
    let part = |rows: Vec<Arc<Row>>| {
        let bytes = rows.iter().map(|row| row_size(row)).sum();
        Ok((
            bytes,
            may_match(filter, object, &rows)? || bytes <= ALWAYS_READ_BYTES,
        ))
    };
    parts.into_values().map(part).collect()
}

/// Judges each inequality alone, as the minimum and the maximum of a column allow.
fn may_match(filter: &Filter, object: &Object, rows: &[Arc<Row>]) -> Result<bool, SqlError> {
    let each = |parts: &[Filter]| -> Result<Vec<_>, _> {
        parts
            .iter()
            .map(|part| may_match(part, object, rows))
            .collect()
    };
    Ok(match filter {
        Filter::And(parts) => !each(parts)?.contains(&false),
        Filter::Or(parts) => each(parts)?.contains(&true),
        Filter::Compare(_, holds, _) if holds(Ordering::Less) == holds(Ordering::Greater) => true,
        Filter::Compare(..) | Filter::IsNull(_) => {
            let holds = filter.bind(object)?;
            rows.iter().any(|row| holds(row) == Some(true))
        }
        Filter::Slice(_) | Filter::Not(_) => true,
    })
}
