//! Builds the SQL statements that the host sends to Materialize.
//!
//! A "recording" is a session captured from a real server, which shows that a statement behaves as
//! described. The recordings are in `conformance/fixtures/recordings`.

mod duplicates;

use std::time::Duration;

pub(crate) use duplicates::{duplicated_keys, rows_by_bucket, subscribe_duplicated_texts};
pub use duplicates::{has_key, rows_by_key, subscribe_duplicates};

use crate::hold::HoldTarget;
use crate::ordinals::{BUCKET_COLUMN, BUCKETS};
use crate::release::Start;
use crate::server_error::ServerError;
use crate::types::{Envelope, Frontier, Timestamp, View};
use crate::view_identity::is_computed;

/// The cursor's name. A session has at most one cursor.
const CURSOR: &str = "mz_wasm_sink";

/// Selects the id of the environment.
pub const ENVIRONMENT: &str = "SELECT mz_environment_id()";

/// Quotes an identifier.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a string as an SQL literal.
pub fn literal(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

/// Quotes strings for an `IN` list.
pub(crate) fn literals<'a>(texts: impl IntoIterator<Item = &'a str>) -> String {
    let quoted: Vec<_> = texts.into_iter().map(literal).collect();
    quoted.join(", ")
}

fn identifiers(names: &[String], separator: &str) -> String {
    let quoted: Vec<_> = names.iter().map(|name| identifier(name)).collect();
    quoted.join(separator)
}

/// Returns the `SET` statements that every session runs first. They override any defaults of the
/// role, the server or the URL, and select the decoder's text format, an up-to-date catalog, and no
/// time limit for open cursors. `DateStyle`, `IntervalStyle`, `client_encoding` and
/// `standard_conforming_strings` are not set, because Materialize supports only one value for each.
pub fn session_settings(cluster: Option<&str>) -> Vec<String> {
    let mut statements = vec![
        "SET timezone = 'UTC'".to_string(),
        "SET statement_timeout = 0".to_string(),
        "SET idle_in_transaction_session_timeout = 0".to_string(),
        "SET extra_float_digits = 3".to_string(),
        "SET transaction_isolation = 'strict serializable'".to_string(),
        "SET auto_route_catalog_queries = true".to_string(),
        "SET max_query_result_size = '1GB'".to_string(),
    ];
    if let Some(cluster) = cluster {
        statements.push(format!("SET cluster = {}", identifier(cluster)));
    }
    statements
}

/// Returns the statements that open a SUBSCRIBE cursor in a transaction. They refer to the object
/// by catalog id, so that a concurrent rename cannot substitute an object that was not checked.
pub fn subscribe(
    id: &str,
    full_name: &[String; 3],
    envelope: Envelope,
    key: &[String],
    start: Start,
    up_to: Option<Frontier>,
) -> [String; 2] {
    subscribe_live(&LiveSubscribe {
        of: by_id(id, full_name),
        key: if envelope == Envelope::Upsert {
            key
        } else {
            &[]
        },
        with_snapshot: start.is_snapshot(),
        as_of: start.as_of(),
        up_to,
    })
}

/// Queries the size of the largest result that the server delivers.
pub const RESULT_LIMIT: &str = "SHOW max_result_size";

/// The timeout for the [`size`] query, which scans the whole object.
pub const SIZE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Returns a query for the row count and total bytes of `relation`. It reads at the timestamp
/// `as_of`, or at the current time if that is `None`.
pub fn size(relation: &str, as_of: Option<Timestamp>) -> String {
    let as_of = as_of_clause(as_of);
    // The alias has an unusual name, because a column with the same name would shadow it.
    format!(
        "SELECT count(*), sum(mz_row_size(mz_wasm_sink_row.*)) FROM {relation} mz_wasm_sink_row{as_of}"
    )
}

fn as_of_clause(as_of: Option<Timestamp>) -> String {
    as_of
        .map(|time| format!(" AS OF {time}"))
        .unwrap_or_default()
}

fn record(columns: &[String]) -> String {
    format!("ROW({})::text", identifiers(columns, ", "))
}

/// Returns a SUBSCRIBE target that selects one slice of `relation`, partitioned by hash. Only rows
/// that satisfy `predicates` are included.
pub(crate) fn slice(
    relation: &str,
    hashed: &[String],
    (index, modulus): (u32, u32),
    with_bucket: bool,
    mut predicates: Vec<String>,
) -> String {
    let mut columns = String::from("*");
    if modulus > 1 {
        let hash = format!("crc32({})", record(hashed));
        predicates.insert(0, format!("{hash} % {modulus}::uint4 = {index}::uint4"));
        if with_bucket {
            columns += &format!(", {hash} % {BUCKETS}::uint4 AS {BUCKET_COLUMN}");
        }
    }
    if predicates.is_empty() {
        return relation.into();
    }
    format!(
        "(SELECT {columns} FROM {relation} WHERE {})",
        predicates.join(" AND ")
    )
}

fn bucket(view: &View, buckets: usize) -> String {
    let key = view
        .hashed_columns()
        .into_iter()
        .filter(|(_, is_key)| *is_key);
    let key: Vec<_> = key.map(|(column, _)| column.name.clone()).collect();
    format!("(seahash({}) % {buckets})::int", record(&key))
}

/// Returns a query for the row count and the sum of row digests in each of the ledger's buckets
/// (see the recording `bucket_digests`).
pub(crate) fn bucket_sums(
    relation: &str,
    view: &View,
    salt: &str,
    buckets: usize,
    as_of: Timestamp,
) -> String {
    let columns = view.hashed_columns().into_iter();
    let columns: Vec<_> = columns.map(|(column, _)| column.name.clone()).collect();
    format!(
        "SELECT {}, count(*), sum(seahash({} || {})) FROM {relation} GROUP BY 1 AS OF {as_of}",
        bucket(view, buckets),
        literal(salt),
        record(&columns),
    )
}

/// Returns a predicate that selects the rows whose bucket is set in `bitmap`. It avoids `IN` with a
/// subquery, because that would be a join, which holds the whole view in the cluster's memory.
pub(crate) fn in_buckets(view: &View, bitmap: &[u8]) -> String {
    let bucket = bucket(view, bitmap.len() * 8);
    let bitmap = hex::encode(bitmap);
    format!("get_bit('\\x{bitmap}'::bytea, {bucket}) = 1")
}

/// Returns a query that samples about one row per `step` bytes, and yields `column` and the row's
/// size, sorted by `column`. The sample is weighted by size, because it could otherwise miss a
/// cluster of large rows.
pub(crate) fn sample(
    relation: &str,
    column: &str,
    key: &[String],
    step: u64,
    as_of: Option<Timestamp>,
) -> String {
    let column = identifier(column);
    let size = "mz_row_size(mz_wasm_sink_row.*)";
    format!(
        "SELECT {column}, {size} FROM {relation} mz_wasm_sink_row \
         WHERE seahash({}) % {step} < {size} ORDER BY {column}{}",
        record(key),
        as_of_clause(as_of),
    )
}

/// Returns a predicate for `column` in `[lower, upper)`, where the bounds are SQL literals. NULL
/// belongs to the range without a lower bound.
pub(crate) fn in_range(column: &str, lower: Option<String>, upper: Option<String>) -> String {
    let column = identifier(column);
    match (lower, upper) {
        (None, None) => "true".into(),
        (None, Some(upper)) => format!("({column} < {upper} OR {column} IS NULL)"),
        (Some(lower), Some(upper)) => format!("{column} >= {lower} AND {column} < {upper}"),
        (Some(lower), None) => format!("{column} >= {lower}"),
    }
}

/// Returns a statement that reports how many stored bytes `predicate` would read, without reading
/// them (see the recording `key_ranges`).
pub(crate) fn explain_pushdown(relation: &str, predicate: &str) -> String {
    format!("EXPLAIN FILTER PUSHDOWN FOR SELECT * FROM {relation} WHERE {predicate}")
}

/// The parameters of a single SUBSCRIBE statement.
#[derive(Clone, Debug)]
pub struct LiveSubscribe<'a> {
    /// The relation to read, as SQL: `[u1 AS "db"."schema"."name"]`, or a query in parentheses.
    pub of: String,
    /// The key columns of the upsert envelope; empty for the diff envelope.
    pub key: &'a [String],
    /// Whether the subscription begins with a snapshot of the existing rows.
    pub with_snapshot: bool,
    /// The AS OF timestamp. With `None`, the subscription begins at the current time.
    pub as_of: Option<Timestamp>,
    /// The exclusive end of the subscription (`UP TO`), if any.
    pub up_to: Option<Frontier>,
}

/// Returns a SUBSCRIBE target that refers to an object by catalog id. For a query, `id` is the
/// parenthesized query itself, and is returned unchanged.
pub fn by_id(id: &str, full_name: &[String; 3]) -> String {
    if id.starts_with('(') {
        return id.into();
    }
    format!("[{id} AS {}]", identifiers(full_name, "."))
}

/// Returns `query` as a SUBSCRIBE target. A newline precedes the closing parenthesis, so that a
/// trailing `--` comment cannot hide the rest of the statement.
pub fn by_query(query: &str) -> String {
    format!("({}\n)", query.trim().trim_end_matches(';'))
}

/// Returns the statements that begin a transaction and declare the cursor for `live`.
pub fn subscribe_live(live: &LiveSubscribe<'_>) -> [String; 2] {
    let mut sql = format!("DECLARE {CURSOR} CURSOR FOR SUBSCRIBE {}", live.of);
    if !live.key.is_empty() {
        sql += &format!(" ENVELOPE UPSERT (KEY ({}))", identifiers(live.key, ", "));
    }
    sql += match live.with_snapshot {
        true => " WITH (PROGRESS)",
        false => " WITH (PROGRESS, SNAPSHOT = false)",
    };
    sql += &as_of_clause(live.as_of);
    if let Some(up_to) = live.up_to {
        sql += &format!(" UP TO {up_to}");
    }
    ["BEGIN".to_string(), sql]
}

/// Returns a FETCH for all rows that arrive within `timeout`. The server streams them as they
/// arrive.
pub fn fetch(timeout: Duration) -> String {
    format!(
        "FETCH ALL {CURSOR} WITH (timeout = '{}ms')",
        timeout.as_millis()
    )
}

/// Returns a FETCH for one row, which yields no row if none arrives within `timeout`.
pub fn fetch_one(timeout: Duration) -> String {
    format!(
        "FETCH 1 {CURSOR} WITH (timeout = '{}ms')",
        timeout.as_millis()
    )
}

/// Returns a FETCH that waits indefinitely for the next rows. An empty response proves that the
/// stream has ended, which a FETCH with a timeout cannot prove.
pub fn fetch_or_end() -> String {
    format!("FETCH ALL {CURSOR}")
}

/// The isolation level of a hold, which is an open read transaction that keeps history readable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Holds history from the current time on. Opening the hold waits until every held object has
    /// caught up to that time.
    #[default]
    StrictSerializable,
    /// Holds history from the timestamp of the most lagging object in the queried schemas. Opening
    /// the hold does not wait.
    Serializable,
}

impl Isolation {
    /// Returns the isolation level for retrying a hold after `error`. A strict hold falls back to
    /// `Serializable` if the error has no SQLSTATE, as with a timeout. Such a timeout occurs when
    /// an object lags far behind the current time.
    #[must_use]
    pub fn after(self, error: &ServerError) -> Self {
        if self == Self::StrictSerializable && error.code.is_none() {
            Self::Serializable
        } else {
            Self::StrictSerializable
        }
    }
}

/// Returns the statements that open a hold: a read transaction that keeps the named objects
/// readable from its timestamp on, whatever their retention. Use [`held_timestamp`] to query that
/// timestamp. One SELECT names all objects, because a transaction can only read the schemas of its
/// first query (see the recording `timedomain`).
pub fn hold<'a>(
    names: impl IntoIterator<Item = &'a [String; 3]>,
    isolation: Isolation,
) -> [String; 2] {
    let level = match isolation {
        Isolation::StrictSerializable => "STRICT SERIALIZABLE",
        Isolation::Serializable => "SERIALIZABLE",
    };
    let read =
        |name: &[String; 3]| format!("(SELECT mz_now() FROM {} LIMIT 1)", identifiers(name, "."));
    let reads: Vec<_> = names.into_iter().map(read).collect();
    [
        format!("BEGIN READ ONLY ISOLATION LEVEL {level}"),
        reads.join(" UNION ALL "),
    ]
}

/// Like [`hold`], but needs no dataflow, which suits holds that are renewed often. The query reads
/// one row of one stored object. The optimizer removes the other objects, but their schemas are
/// still held (see the recording `cheap_hold`).
pub fn cheap_hold(targets: &[&HoldTarget], isolation: Isolation) -> [String; 2] {
    let name = |target: &HoldTarget| identifiers(&target.full_name, ".");
    let mut others = targets.to_vec();
    // Read a stored object, because even one row of an unindexed view requires computing the whole
    // view.
    let stored = others.iter().position(|target| !is_computed(&target.shard));
    let read = stored.map(|at| others.remove(at));
    let [begin, single] = hold(read.map(|target| &target.full_name), isolation);
    if others.is_empty() {
        return [begin, single];
    }
    let mut sql = String::from("SELECT mz_now()");
    if let Some(read) = read {
        sql += &format!(" FROM {}", name(read));
    }
    sql += " WHERE true";
    for other in others {
        sql += &format!(" OR EXISTS (SELECT FROM {})", name(other));
    }
    [begin, sql + " LIMIT 1"]
}

/// Returns the statements that keep `targets` readable for a snapshot. Normally uses [`hold`],
/// which waits for every object. Uses [`cheap_hold`] if a target is a non-materialized view or a
/// query, to avoid computing it.
pub fn snapshot_hold(targets: &[HoldTarget], isolation: Isolation) -> [String; 2] {
    if targets.iter().any(|target| is_computed(&target.shard)) {
        cheap_hold(&targets.iter().collect::<Vec<_>>(), isolation)
    } else {
        hold(targets.iter().map(|target| &target.full_name), isolation)
    }
}

/// Like [`hold`], at the default isolation level.
pub fn hold_readable<'a>(names: impl IntoIterator<Item = &'a [String; 3]>) -> Vec<String> {
    hold(names, Isolation::default()).into()
}

/// Returns a statement that succeeds if the server offers `RETAIN HISTORY`. The statement creates
/// nothing, and needs only USAGE on the object's schema.
pub fn probe_retention(full_name: &[String; 3]) -> String {
    format!(
        "EXPLAIN CREATE MATERIALIZED VIEW {}.mz_wasm_sink_probe WITH (RETAIN HISTORY FOR '1h') AS SELECT 1",
        identifiers(&full_name[..2], ".")
    )
}

/// Returns a query for the timestamp of the transaction that [`hold_readable`] opened.
pub fn held_timestamp() -> String {
    "SELECT mz_now()".to_string()
}

/// Returns a query for the read and write frontiers of objects. An object gains a global id for
/// each replacement that is applied to it, and only the row of the newest global id is relevant.
pub fn frontiers<'a>(ids: impl IntoIterator<Item = &'a str>) -> String {
    let ids = literals(ids);
    format!(
        "SELECT g.id, g.global_id, f.read_frontier, f.write_frontier \
         FROM mz_internal.mz_object_global_ids g \
         JOIN mz_internal.mz_frontiers f ON f.object_id = g.global_id WHERE g.id IN ({ids})"
    )
}

/// Returns a query for the full names of the objects with these catalog ids.
/// [`crate::catalog::names`] parses the response.
pub fn names<'a>(ids: impl IntoIterator<Item = &'a str>) -> String {
    let ids = literals(ids);
    format!(
        "SELECT id, database_name, schema_name, name \
         FROM mz_internal.mz_object_fully_qualified_names WHERE id IN ({ids})"
    )
}

/// Returns the statements that subscribe to the catalog ids of the objects in `names` (see the
/// recording `watch_names`). The subscription also lists the columns of `tables`, which are given
/// by catalog id. Each column is one row, with an empty database and schema name.
pub fn subscribe_names<'a>(
    names: impl IntoIterator<Item = &'a [String; 3]>,
    tables: impl IntoIterator<Item = &'a str>,
) -> [String; 2] {
    let tuple = |name: &[String; 3]| format!("({})", literals(name.iter().map(String::as_str)));
    let tuples: Vec<_> = names.into_iter().map(tuple).collect();
    // Use a union, because a join would keep a copy of the catalog in the server's memory.
    let columns = match literals(tables).as_str() {
        "" => String::new(),
        ids => format!(
            " UNION ALL SELECT id, '', '', name FROM mz_catalog.mz_columns WHERE id IN ({ids})"
        ),
    };
    subscribe_live(&LiveSubscribe {
        of: format!(
            "(SELECT id, database_name, schema_name, name \
             FROM mz_internal.mz_object_fully_qualified_names \
             WHERE (database_name, schema_name, name) IN ({}){columns})",
            tuples.join(", ")
        ),
        key: &[],
        with_snapshot: true,
        as_of: None,
        up_to: None,
    })
}

/// Returns a query that yields a row if the object gets its timestamps from a source with
/// `ENVELOPE MATERIALIZE`.
pub fn own_timeline(id: &str) -> String {
    own_timelines([id])
}

/// Like [`own_timeline`], for several objects. The result contains the id of every object that gets
/// its timestamps from a source with `ENVELOPE MATERIALIZE`.
pub fn own_timelines<'a>(ids: impl IntoIterator<Item = &'a str>) -> String {
    let ids = literals(ids);
    format!(
        "SELECT s.id, d.object_id FROM mz_catalog.mz_sources s \
         LEFT JOIN mz_internal.mz_object_transitive_dependencies d ON d.referenced_object_id = s.id \
         WHERE s.envelope_type = 'materialize' AND (s.id IN ({ids}) OR d.object_id IN ({ids}))"
    )
}
