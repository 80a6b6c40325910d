//! Runs a SELECT in an in-memory SQLite database that contains the catalog relations and the
//! contents of objects. Everything is loaded again for every query. So the server's state stays in
//! one place, and a few objects load in a millisecond.

use std::collections::HashMap;
use std::sync::Arc;

use rusqlite::Connection;
use rusqlite::functions::FunctionFlags;
use rusqlite::types::ValueRef;

use crate::catalog::catalog;
use crate::dialect::RECORD_FUNCTION;
use crate::error::SqlError;
use crate::lexer::{Kind, Token};
use crate::literal::array_element;
use crate::object::{Content, Object};
use crate::record::{RecordFormat, md5};
use crate::row::Row;
use crate::types::{BOOL, Column, INT4, INT8, MZ_TIMESTAMP, TEXT, TEXT_ARRAY, is_small_integer};
use crate::world::World;

/// How long a stale read misses a new object.
const CATALOG_LAG_MS: u64 = 1000;

/// The result of a SELECT.
pub(crate) struct Answer {
    pub(crate) columns: Vec<Column>,
    pub(crate) rows: Vec<Row>,
}

/// The state that a SELECT can see.
pub(crate) struct View<'a> {
    pub(crate) world: &'a Arc<World>,
    pub(crate) version: &'a str,
    pub(crate) user: &'a str,
    pub(crate) pid: i32,
    pub(crate) database: &'a str,
    /// The schemas of the search path that exist.
    pub(crate) schemas: Vec<&'a str>,
    /// The value of `mz_now()`.
    pub(crate) now: u64,
    /// Whether it reads the catalog in the past, as in the recording `stale_catalog`.
    pub(crate) is_stale: bool,
}

/// A user object that a SELECT reads, and the time at which it is read.
pub(crate) struct Input {
    pub(crate) object: Arc<Object>,
    pub(crate) as_of: u64,
}

/// Runs a SELECT. [`input_table`] has already replaced its references to user objects.
pub(crate) fn select(view: &View<'_>, sql: &str, inputs: &[Input]) -> Result<Answer, SqlError> {
    let connection = Connection::open_in_memory().map_err(translate)?;
    functions(&connection, view).map_err(translate)?;
    record_function(&connection, inputs).map_err(translate)?;
    catalog(&connection, view.world, sql).map_err(translate)?;
    if view.is_stale && sql.contains("mz_object_fully_qualified_names") {
        let objects = view.world.inner().objects.clone();
        for new in objects
            .iter()
            .filter(|object| object.created_at + CATALOG_LAG_MS > view.now)
        {
            let hide = "DELETE FROM mz_object_fully_qualified_names WHERE id = ?";
            connection
                .execute(hide, [new.catalog_id()])
                .map_err(translate)?;
        }
    }
    if sql.contains("mz_storage_shards") {
        let hidden = &mut view.world.inner().hidden_shard_queries;
        if *hidden > 0 {
            *hidden -= 1;
            connection
                .execute_batch("DELETE FROM mz_storage_shards")
                .map_err(translate)?;
        }
    }
    // A hold reads one row of each object, and a generated table may not fit into memory.
    let reads_one_row = sql.split("union all").all(|query| {
        query.contains("select mz_now( ) from")
            && query
                .split(" where ")
                .skip(1)
                .all(|rest| rest.starts_with("true or "))
            && query.trim_end_matches([' ', ')']).ends_with("limit 1")
    });
    let mut sql = sql.to_owned();
    for input in inputs {
        load(&connection, input, reads_one_row).map_err(translate)?;
        // The server coerces a string literal to the column's type, but SQLite has no booleans.
        for column in input
            .object
            .columns
            .iter()
            .filter(|column| column.oid == BOOL)
        {
            let equals = |value| format!("\"{}\" = {value}", column.name);
            sql = sql
                .replace(&equals("'t'"), &equals("1"))
                .replace(&equals("'f'"), &equals("0"));
        }
    }
    run(&connection, &sql).map_err(translate)
}

/// The name of the table with the contents of an object.
pub(crate) fn input_table(object: &Object) -> String {
    format!("\"contents of u{}\"", object.id())
}

/// Converts `generate_series(1, 9) g` in the place of a table to SQL. Also returns the position
/// after it.
pub(crate) fn series(tokens: &[Token]) -> Option<(String, usize)> {
    let [call, open, from, comma, to, close, alias, ..] = tokens else {
        return None;
    };
    let numbers = from.kind == Kind::Number && to.kind == Kind::Number;
    let call = call.is_word("generate_series") && open.is_symbol("(") && comma.is_symbol(",");
    if !(call && numbers && close.is_symbol(")") && alias.is_name()) {
        return None;
    }
    let from = &from.text;
    let to = &to.text;
    let name = &alias.text;
    let sql = format!(
        " (WITH RECURSIVE series({name}) AS (SELECT {from} UNION ALL SELECT {name} + 1 FROM series \
         WHERE {name} < {to}) SELECT {name} FROM series) AS {name}"
    );
    Some((sql, 7))
}

/// Converts tokens back to SQL text. It removes casts, because everything is text here, and writes
/// `current_user` as a function call.
pub(crate) fn render(tokens: &[Token]) -> String {
    let mut sql = String::new();
    let mut tokens = tokens.iter().peekable();
    while let Some(token) = tokens.next() {
        if token.is_symbol("::") {
            tokens.next();
            continue;
        }
        let text = match token.kind {
            Kind::Text => format!("'{}'", token.text.replace('\'', "''")),
            Kind::Quoted => format!("\"{}\"", token.text.replace('"', "\"\"")),
            Kind::Word if token.is_word("current_user") => "current_user()".to_owned(),
            _ => token.text.clone(),
        };
        let tight = token.is_symbol(".") || token.is_symbol("(") || sql.ends_with('.');
        if !tight {
            sql.push(' ');
        }
        sql.push_str(&text);
    }
    sql
}

/// Converts an error of SQLite to that of the server.
fn translate(error: rusqlite::Error) -> SqlError {
    let text = error.to_string();
    if let Some((_, name)) = text.split_once("no such table: ") {
        let name = name.split(" in ").next().unwrap_or(name);
        return SqlError::unknown_item(name);
    }
    if let Some((_, name)) = text.split_once("no such column: ") {
        let name = name.split(" in ").next().unwrap_or(name);
        return SqlError::new("42703", format!("column \"{name}\" does not exist"));
    }
    if let Some((_, name)) = text.split_once("no such function: ") {
        let name = name.split(" in ").next().unwrap_or(name);
        return SqlError::new("42883", format!("function \"{name}\" does not exist"));
    }
    SqlError::syntax(text)
}

fn functions(connection: &Connection, view: &View<'_>) -> rusqlite::Result<()> {
    let flags = FunctionFlags::SQLITE_UTF8;
    let now = view.now as i64;
    connection.create_scalar_function("mz_now", 0, flags, move |_| Ok(now))?;
    let pid = view.pid;
    connection.create_scalar_function("pg_backend_pid", 0, flags, move |_| Ok(pid))?;
    let environment_id = view.world.inner().environment_id.clone();
    for (name, value) in [
        ("mz_environment_id", environment_id.as_str()),
        ("mz_version", view.version),
        ("current_user", view.user),
        ("current_database", view.database),
        ("version", "PostgreSQL 9.5.0 on a simulator"),
    ] {
        let value = value.to_owned();
        connection.create_scalar_function(name, 0, flags, move |_| Ok(value.clone()))?;
    }
    let schemas: Vec<String> = view
        .schemas
        .iter()
        .map(|schema| array_element(schema.to_string()))
        .collect();
    connection.create_scalar_function("current_schemas", 1, flags, move |context| {
        let implicit: &[&str] = if context.get(0)? {
            &["mz_catalog", "pg_catalog"]
        } else {
            &[]
        };
        let all: Vec<&str> = implicit
            .iter()
            .copied()
            .chain(schemas.iter().map(String::as_str))
            .collect();
        Ok(format!("{{{}}}", all.join(",")))
    })?;
    connection.create_scalar_function("repeat", 2, flags, |context| {
        let text: String = context.get(0)?;
        let count: i64 = context.get(1)?;
        Ok(text.repeat(usize::try_from(count).unwrap_or(0)))
    })?;
    connection.create_scalar_function("md5", 1, flags, |context| {
        Ok(text_of(context.get_raw(0), TEXT).as_deref().map(md5))
    })?;
    let world = view.world.clone();
    connection.create_scalar_function("pg_cancel_backend", 1, flags, move |context| {
        let pid: i32 = context.get(0)?;
        let cancel = world
            .inner()
            .backends
            .get(&pid)
            .map(|backend| backend.cancel.clone());
        if let Some(cancel) = &cancel {
            cancel.notify_one();
        }
        Ok(cancel.is_some())
    })
}

fn record_function(connection: &Connection, inputs: &[Input]) -> rusqlite::Result<()> {
    let formats = inputs.iter().map(|Input { object, .. }| {
        let format = RecordFormat::new(&object.columns);
        (object.id() as i64, (format, object.columns.clone()))
    });
    let formats: HashMap<_, _> = formats.collect();
    connection.create_scalar_function(
        RECORD_FUNCTION,
        -1,
        FunctionFlags::SQLITE_UTF8,
        move |context| {
            let known = (context.len() > 1).then(|| context.get(1)).transpose()?;
            let (format, columns) = known
                .and_then(|id: i64| formats.get(&id))
                .filter(|(_, columns)| context.len() == columns.len() + 2)
                .ok_or(rusqlite::Error::InvalidQuery)?;
            let values = columns.iter().enumerate();
            let row: Row = values
                .map(|(at, column)| text_of(context.get_raw(at + 2), column.oid))
                .collect();
            Ok(format.text(&row))
        },
    )
}

/// Declares columns for SQLite. Their type keeps text unchanged and contains our own type.
fn declare(columns: &[Column]) -> String {
    let declared: Vec<String> = columns
        .iter()
        .map(|c| {
            let affinity = if is_small_integer(c.oid) || c.oid == BOOL {
                "INT"
            } else {
                "TEXT"
            };
            format!(
                "\"{}\" {affinity}({}, {})",
                c.name.replace('"', "\"\""),
                c.oid,
                c.typmod
            )
        })
        .collect();
    declared.join(", ")
}

fn load(connection: &Connection, input: &Input, reads_one_row: bool) -> rusqlite::Result<()> {
    let table = input_table(&input.object);
    let columns = &input.object.columns;
    connection.execute(&format!("CREATE TABLE {table} ({})", declare(columns)), [])?;
    let marks = vec!["?"; columns.len()].join(", ");
    let mut insert = connection.prepare(&format!("INSERT INTO {table} VALUES ({marks})"))?;
    let mut failed = None;
    let mut add = |row: &Row, count: i64| {
        let values = row
            .iter()
            .zip(columns)
            .map(|(value, column)| match value.as_deref() {
                Some("t") if column.oid == BOOL => Some("1"),
                Some("f") if column.oid == BOOL => Some("0"),
                other => other,
            });
        let values: Vec<_> = values.collect();
        for _ in 0..count {
            if let Err(error) = insert.execute(rusqlite::params_from_iter(&values)) {
                failed.get_or_insert(error);
            }
        }
    };
    match &input.object.content {
        Content::Bench(bench) if reads_one_row && bench.rows > 0 => add(&bench.row(0, 0), 1),
        _ => input.object.for_each_row(input.as_of, add),
    }
    failed.map_or(Ok(()), Err)
}

fn run(connection: &Connection, sql: &str) -> rusqlite::Result<Answer> {
    let mut statement = connection.prepare(sql)?;
    let mut columns: Vec<Column> = statement
        .columns()
        .map(|column| result_column(&column))
        .collect();
    let mut rows = Vec::new();
    let mut found = statement.query([])?;
    while let Some(row) = found.next()? {
        let mut values = Row::with_capacity(columns.len());
        for (at, column) in columns.iter_mut().enumerate() {
            let value = row.get_ref(at)?;
            if column.oid == 0 {
                column.oid = match value {
                    ValueRef::Integer(_) if column.name == "count" => INT8,
                    ValueRef::Integer(_) => INT4,
                    _ => TEXT,
                };
            }
            values.push(text_of(value, column.oid));
        }
        rows.push(values);
    }
    for column in columns.iter_mut().filter(|column| column.oid == 0) {
        column.oid = TEXT;
    }
    Ok(Answer { columns, rows })
}

/// Converts a value of SQLite to the text of the server.
fn text_of(value: ValueRef<'_>, oid: u32) -> Option<String> {
    match value {
        ValueRef::Null => None,
        ValueRef::Integer(number) if oid == BOOL => {
            Some(if number == 0 { "f" } else { "t" }.to_owned())
        }
        ValueRef::Integer(number) => Some(number.to_string()),
        ValueRef::Real(number) => Some(number.to_string()),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
            Some(String::from_utf8_lossy(bytes).into_owned())
        }
    }
}

/// Returns the name and type of a result column. The OID is 0 if the type must be inferred from the
/// values.
fn result_column(column: &rusqlite::Column<'_>) -> Column {
    let written = column.name();
    let plain = |text: &str| text.chars().all(|c| c.is_alphanumeric() || c == '_');
    let named = plain(written) && !written.starts_with(|c: char| c.is_ascii_digit());
    let compares = !named
        && [" > ", " >= ", " < ", " <= ", " = "]
            .iter()
            .any(|s| written.contains(s));
    let name = match written.split_once('(') {
        _ if named => written,
        Some((RECORD_FUNCTION, arguments)) => arguments.split('\'').nth(1).unwrap_or(written),
        _ if compares => "?column?",
        Some((function, _)) if plain(function) && !function.is_empty() => function,
        _ if column.decl_type().is_some() => written,
        _ => "?column?",
    };
    let (oid, typmod) = match column.decl_type().and_then(declared) {
        Some(declared) => declared,
        None if name == "current_schemas" => (TEXT_ARRAY, -1),
        None if name == "mz_now" => (MZ_TIMESTAMP, -1),
        None if name == "pg_cancel_backend" || compares => (BOOL, -1),
        None => (0, -1),
    };
    Column::exact(name, "", oid, typmod)
}

/// Parses `(oid, typmod)` from `TEXT(25, -1)`.
fn declared(text: &str) -> Option<(u32, i32)> {
    let (oid, typmod) = text.split_once('(')?.1.strip_suffix(')')?.split_once(',')?;
    Some((oid.trim().parse().ok()?, typmod.trim().parse().ok()?))
}
