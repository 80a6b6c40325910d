//! Reads a table back as rows of its view, so that they can be compared.

use mz_sink_guest::json::{MAX_EXACT, PlainText, push_bool, push_text};
use mz_sink_guest::postgres::{Outcome, PostgresError, Statement, Transaction, Value};
use mz_sink_guest::text::Type;
use mz_sink_guest::{ColumnType, Error, KeyLookup, Page, ReadBack, ValueRef, text};
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::{Map, json};

use crate::config::History;
use crate::conversion::Conversion;
use crate::form::Form;
use crate::influences::MissingRows;
use crate::lookup::IS_NULL;
use crate::read_by_key::and_has_key;
use crate::record::{self, Field};
use crate::sink::{Host, TableSink};
use crate::table::{Column, Source, Table};

/// Most rows of a page.
const MOST_ROWS: u32 = 10_000;

/// The maximum size of a page's JSON. With default limits, the host accepts 128 MiB.
const MAX_PAGE_BYTES: usize = 96 << 20;

/// The largest record that the server joins with others, which bounds the memory that it needs for that.
const MAX_JOINED_RECORD_BYTES: usize = 2048;

/// The most bytes that JSON needs for one byte of a string, as in `\u0001`.
const MAX_ESCAPE: usize = 6;

/// The first member of a row that is returned without its values, so that `verify` names its key.
const TOO_LARGE: &[u8] = br#""mz:extra":["(too large to compare)"],"#;

/// The text forms that the conversions expect.
pub(crate) const FORMATS: &str = "SELECT set_config(name, value, true) FROM (VALUES ('datestyle', 'ISO'), \
     ('intervalstyle', 'postgres'), ('timezone', 'UTC'), ('bytea_output', 'hex'), \
     ('extra_float_digits', '1')) AS settings (name, value)";

/// The member of a page's first row that tells `verify` how values were changed; see `wit/README.md`.
const NORMALIZE: &str = "mz:normalize";

/// Where a page begins.
#[derive(Default, Serialize, Deserialize)]
struct Position {
    /// The key of the last row, as text.
    key: Vec<Option<String>>,
    /// How often that row was returned; 0 when it is complete.
    returned: u64,
    /// Set in the last phase: how many rows with a NULL in their key were returned. This is for a
    /// key that is not [nullable](Table::has_nullable_key), where only other writers create such rows,
    /// and several can have the same key.
    null_keys: Option<u64>,
    /// Whether an earlier page had a record that was too large to be joined.
    #[serde(default)]
    has_wide_rows: bool,
}

/// Returns the rows in the order of their keys. A row that is there several times is returned several
/// times.
impl<H: Host> ReadBack for TableSink<H> {
    fn rows(&mut self, view: usize, after: Option<&[u8]>, max: u32) -> Result<Page, Error> {
        let no_view = || Error::permanent("no-view", format!("there is no view {view}"));
        self.tables.get(view).ok_or_else(no_view)?;
        self.missing.clone().map_or(Ok(()), Err)?;
        if let Some(Ok(missing)) = after.map(serde_json::from_slice::<MissingRows>) {
            return self.expired_rows(view, &missing);
        }
        let lookup = KeyLookup::parse(after);
        // A value may not fit the table's column, or select a whole page. All rows are listed then.
        if let Some(lookup) = &lookup
            && let Ok(found) = self.select(view, None, max, false, Some(lookup))
            && let Page { rows, .. } = self.page(view, &found, None, max, false)?
            && serde_json::from_str::<Vec<IgnoredAny>>(&rows)?.len() < max as usize
        {
            return Ok(Page { rows, next: None });
        }
        let after = if lookup.is_some() { None } else { after };
        let after: Option<Position> = after.map(serde_json::from_slice).transpose()?;
        let mut limit = max.clamp(1, MOST_ROWS);
        let mut omits_values = false;
        let found = loop {
            let found = self.select(view, after.as_ref(), limit, omits_values, None);
            let is_too_large = match &found {
                Ok(found) => exceeds_page(found),
                Err(error) => matches!(error, PostgresError::Limit(_)),
            };
            if !is_too_large || omits_values {
                break found?;
            }
            omits_values = limit == 1;
            limit = (limit / 2).max(1);
        };
        self.page(view, &found, after.as_ref(), limit, omits_values)
    }
}

impl<H: Host> TableSink<H> {
    /// With `omits_values`, the view's columns outside the key are NULL.
    fn select(
        &self,
        view: usize,
        after: Option<&Position>,
        limit: u32,
        omits_values: bool,
        lookup: Option<&KeyLookup>,
    ) -> Result<Outcome, PostgresError> {
        let table = &self.tables[view];
        // Without `t.`, ORDER BY would sort by the text form of the key.
        let key = table.key_columns().map(Column::operand);
        let values = table.columns.iter().enumerate().map(|(at, column)| {
            let is_needed = table.key.contains(&at) || column.source == Source::Count;
            let sql = if is_needed || !omits_values {
                expression(column)
            } else {
                None
            };
            sql.unwrap_or_else(|| "NULL::text".into())
        });
        let position = table.key_columns().map(|column| {
            // An integer is taken from its own field, which saves the server a tenth of its time.
            if expression(column).is_some_and(|sql| sql.ends_with("::bigint")) {
                "NULL::text".into()
            } else {
                format!("{}::text", column.operand())
            }
        });
        let columns: Vec<_> = values.chain(position).collect();
        // IS NOT NULL would look at the fields of a composite value.
        let is_set = key
            .clone()
            .map(|column| format!("{column} IS DISTINCT FROM NULL"));
        let is_set = is_set.collect::<Vec<_>>().join(" AND ");
        let key = key.collect::<Vec<_>>().join(", ");
        let columns = columns.join(", ");
        let from = &table.own_rows;
        let mut select = Statement::new(format!("SELECT record_send(ROW({columns})) FROM "));
        let null_keys = after.and_then(|after| after.null_keys);
        // The column for soft deletes is added by the first write that needs it.
        let mut stored = self.relations[view].columns.iter();
        let has_marks = stored.any(|column| table.marks_deletes_in(&column.name));
        let live = if has_marks || table.history.is_some() {
            &table.and_is_live()
        } else {
            ""
        };
        let of_key =
            lookup.map(|key| and_has_key(table, &self.views[view], key, &mut select.params));
        let live = format!("{live}{}", of_key.unwrap_or_default());
        if table.has_nullable_key() {
            let ranges = after.map_or(vec!["true".into()], |after| {
                ranges_after(table, &after.key, &mut select.params)
            });
            let first = format!("{live} ORDER BY {key} LIMIT {limit}");
            let query = |range| format!("(SELECT * FROM {from} AS t WHERE {range}{first})");
            let queries = Vec::from_iter(ranges.iter().map(query));
            select.sql += &format!("({}) AS t", queries.join(" UNION ALL "));
        } else {
            let has_key = null_keys.is_none();
            select.sql += &format!("{from} AS t WHERE ({is_set}) = {has_key}{live}");
            if has_key && let Some(after) = after {
                let operator = if after.returned > 0 { ">=" } else { ">" };
                let key_types = table.key_columns().map(|column| &column.sql_type).zip(1..);
                let last = Vec::from_iter(key_types.map(|(ty, number)| format!("${number}::{ty}")));
                select.sql += &format!(" AND ROW({key}) {operator} ROW({})", last.join(", "));
                select.params = after.key.iter().cloned().map(Value::from).collect();
            }
        }
        select.sql += &match null_keys {
            Some(offset) => format!(" ORDER BY t.tableoid, t.ctid OFFSET {offset} LIMIT {limit}"),
            None => format!(" ORDER BY {key} LIMIT {limit}"),
        };
        let transaction = self.host.begin(&self.config.connection)?;
        let run = |select| -> Result<Outcome, PostgresError> {
            let mut outcomes = transaction.run_all(vec![Statement::new(FORMATS), select])?;
            Ok(outcomes.pop().unwrap_or_default())
        };
        if after.is_none_or(|after| !after.has_wide_rows && null_keys.is_none()) {
            let found = run(joined(&select))?;
            if records(&found).next().is_some() {
                return Ok(found);
            }
        }
        run(select)
    }

    fn page(
        &self,
        view: usize,
        found: &Outcome,
        after: Option<&Position>,
        limit: u32,
        omits_values: bool,
    ) -> Result<Page, Error> {
        let table = &self.tables[view];
        let members = self.members(view);
        let null_keys = after.and_then(|after| after.null_keys);
        let counter = if null_keys.is_none() {
            table.counter()
        } else {
            None
        };
        let key = |row: &[Field<'_>]| {
            let texts = row.iter().skip(table.columns.len()).zip(&table.key);
            Vec::from_iter(texts.map(|(value, at)| match row[*at] {
                Field::Int(number) => Some(number.to_string()),
                _ => value.text().map(str::to_owned),
            }))
        };
        let declarations = self.declarations(view);
        let mut annotations = self.annotations(view, &declarations);
        let mut json = b"[".to_vec();
        let mut room = u64::from(limit);
        let mut next = None;
        let mut values = Vec::new();
        let mut records = records(found);
        let mut unread = records.next();
        let mut read = 0;
        while let Some(bytes) = unread {
            let rest = match record::decode(bytes, &mut values) {
                Some(rest) if values.len() == table.columns.len() + table.key.len() => rest,
                _ => return Err(Error::permanent("unreadable-value", "a row is malformed")),
            };
            unread = (!rest.is_empty())
                .then_some(rest)
                .or_else(|| records.next());
            read += 1;
            let row = values.as_slice();
            let count = counter.map_or(Some(1), |at| row[at].text()?.parse().ok());
            let count: u64 = count.unwrap_or_default();
            let known = after.filter(|after| after.returned > 0 && after.key == key(row));
            let known = known.map_or(0, |after| after.returned.min(count));
            let taken = (count - known).min(room);
            for _ in 0..taken {
                json.push(b'{');
                if omits_values {
                    json.extend_from_slice(TOO_LARGE);
                }
                // Even an empty copy would be a call into the host.
                if !annotations.is_empty() {
                    json.append(&mut annotations);
                }
                for (at, name) in &members {
                    text::append(name.as_bytes(), &mut json);
                    push_value(&table.columns[*at], row[*at], &mut json);
                    json.push(b',');
                }
                json.pop_if(|last| *last == b',');
                text::append(b"},", &mut json);
            }
            room -= taken;
            if room == 0 || unread.is_none() {
                next = Some(Position {
                    key: key(row),
                    returned: (known + taken).checked_rem(count).unwrap_or_default(),
                    null_keys: null_keys.map(|offset| offset + read),
                    has_wide_rows: found.rows.len() > 1,
                });
                break;
            }
        }
        if room > 0 && read < u64::from(limit) {
            next = (null_keys.is_none() && !table.has_nullable_key()).then(|| Position {
                null_keys: Some(0),
                ..Position::default()
            });
        }
        let next = next.as_ref().map(serde_json::to_vec).transpose()?;
        if after.is_none() && json.len() == 1 && !declarations.is_empty() {
            // The table may have lost every row, so that no row can carry the declarations.
            json.extend(serde_json::to_vec(&declarations)?);
        }
        json.pop_if(|last| *last == b',');
        json.push(b']');
        let rows = String::from_utf8(json)
            .map_err(|_| Error::permanent("unreadable-value", "a value is not UTF-8"))?;
        Ok(Page { rows, next })
    }

    /// The members that `verify` needs even for an empty table.
    fn declarations(&self, view: usize) -> Map<String, serde_json::Value> {
        let mut declarations = Map::new();
        let triggers = self.relations[view].triggers.iter();
        let triggers = triggers.filter(|trigger| trigger.is_before);
        let triggers = Vec::from_iter(triggers.map(|trigger| trigger.name.as_str()));
        if !triggers.is_empty() {
            declarations.insert("mz:triggers".into(), triggers.into());
        }
        let influences = self.influences(view);
        if !influences.is_empty() {
            declarations.insert("mz:influences".into(), influences.into());
        }
        declarations
    }

    /// The members that begin a page's first row, each with its comma. They tell `verify` how the stored
    /// rows may differ from those of the view.
    fn annotations(&self, view: usize, declarations: &Map<String, serde_json::Value>) -> Vec<u8> {
        let table = &self.tables[view];
        let mut all = Map::new();
        for (column, of_view) in table.columns.iter().zip(&self.views[view].columns) {
            let nul = (table.replaces_nul && !column.form.is_plain()).then_some("replace-nul");
            let conversion = column.conversion.as_ref();
            let of_type = conversion.and_then(Conversion::normalization);
            let text = (self.views[view].value_type(of_view) == Some(Type::Json)).then_some("text");
            let names: Vec<_> = text.into_iter().chain(nul).chain(of_type).collect();
            if !names.is_empty() {
                all.insert(of_view.name.clone(), names.into());
            }
        }
        let mut members = String::from(if table.keeps_stale_rows {
            r#""mz:referenced":true,"#
        } else if table.history == Some(History::Log) {
            // The change before a rejected one is still the last of its key.
            ""
        } else {
            r#""mz:rejected":"absent","#
        });
        for (name, value) in declarations {
            members += &format!("\"{name}\":{value},");
        }
        if !all.is_empty() {
            members += &format!("\"{NORMALIZE}\":{},", json!(all));
        }
        members.into_bytes()
    }

    /// The columns that are compared with the view, each with its JSON member name and colon.
    fn members(&self, view: usize) -> Vec<(usize, String)> {
        let columns = self.tables[view].columns.iter().enumerate();
        let compared = columns.filter(|(_, column)| expression(column).is_some());
        let name = |at: usize| Some(json!(self.views[view].columns.get(at)?.name));
        Vec::from_iter(compared.filter_map(|(at, _)| Some((at, format!("{}:", name(at)?)))))
    }
}

/// The ranges of the key's index that follow the key `last`, and appends their parameters. NULL sorts
/// last, but a comparison of rows would leave it out.
fn ranges_after(table: &Table, last: &[Option<String>], params: &mut Vec<Value>) -> Vec<String> {
    let mut ranges = vec!["false".to_owned()];
    let mut prefix = String::new();
    for (column, value) in table.key_columns().zip(last) {
        let operand = column.operand();
        let Some(value) = value else {
            prefix += &format!("{operand} {IS_NULL} AND ");
            continue;
        };
        params.push(value.as_str().into());
        let value = format!("${}::{}", params.len(), column.sql_type);
        ranges.push(format!("{prefix}{operand} > {value}"));
        ranges.push(format!("{prefix}{operand} {IS_NULL}"));
        prefix += &format!("{operand} = {value} AND ");
    }
    ranges
}

/// Concatenates the records of a query, because each value of a result costs calls into the sandbox. The
/// result is NULL if there is no record, or a large one.
fn joined(select: &Statement) -> Statement {
    let is_small = format!("length(r) <= {MAX_JOINED_RECORD_BYTES}");
    let sql = format!(
        "SELECT CASE WHEN bool_and({is_small}) THEN string_agg(r, '') FILTER (WHERE {is_small}) END \
         FROM ({}) AS page (r)",
        select.sql
    );
    let params = select.params.clone();
    Statement { sql, params }
}

/// The values of a result, each with one record or more.
fn records(found: &Outcome) -> impl Iterator<Item = &[u8]> + Clone {
    found.rows.iter().flatten().filter_map(|value| match value {
        Value::Bytes(records) => Some(records.as_slice()),
        _ => None,
    })
}

/// Whether the JSON of these rows is likely to exceed [`MAX_PAGE_BYTES`].
fn exceeds_page(found: &Outcome) -> bool {
    let records = records(found);
    let escaped = |byte: &u8| match *byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' => 2,
        0..=0x1f => MAX_ESCAPE as u64,
        _ => 1,
    };
    // Nearly all pages are too small to be worth a scan.
    records.clone().map(|record| record.len()).sum::<usize>() > MAX_PAGE_BYTES / MAX_ESCAPE
        && records
            .flat_map(|record| record.iter())
            .map(escaped)
            .sum::<u64>()
            > MAX_PAGE_BYTES as u64
}

/// A value that the view's type cannot have is returned as it is, so that its row is different.
fn push_value(column: &Column, field: Field<'_>, json: &mut Vec<u8>) {
    match field {
        Field::Null => json.extend_from_slice(b"null"),
        Field::Bool(value) => push_bool(value, json),
        Field::Int(number) => {
            let is_quoted = number.unsigned_abs() > MAX_EXACT;
            if is_quoted {
                json.push(b'"');
            }
            PlainText::Integer.push(ValueRef::Int(number), json);
            if is_quoted {
                json.push(b'"');
            }
        }
        Field::Timestamp(micros, is_utc) => {
            json.push(b'"');
            text::write_timestamp(micros, is_utc, json);
            json.push(b'"');
        }
        Field::Text(text) => {
            let is_string = matches!(column.form, Form::Scalar(ColumnType::Text));
            if is_string || column.form.read(text, json).is_none() {
                push_text(text.as_bytes(), json);
            }
        }
    }
}

/// The SQL that reads a column of a row `t` as a [`Field`]. `None` if it cannot be compared with the view.
fn expression(column: &Column) -> Option<String> {
    match &column.conversion {
        _ if column.is_derived => None,
        Some(conversion) => Some(format!("({})::text", conversion.read(&column.operand())?)),
        None => Some(format!("t.{}::{}", column.sql, field_type(column))),
    }
}

fn field_type(column: &Column) -> &'static str {
    let Source::View(_) = column.source else {
        return "text";
    };
    let Form::Scalar(ty) = &column.form else {
        return "text";
    };
    match ty {
        // A wider type can hold values that the cast would round or refuse.
        _ if column.sql_type != column.form.sql_type() => "text",
        ColumnType::Boolean => "boolean",
        ColumnType::Int16 | ColumnType::Int32 | ColumnType::Int64 => "bigint",
        ColumnType::Timestamp => "timestamp",
        ColumnType::TimestampTz => "timestamptz",
        _ => "text",
    }
}
