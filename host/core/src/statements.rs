//! Every SQL text that is sent to Materialize.

mod duplicates;

use std::time::Duration;

pub(crate) use duplicates::{has_key, rows_by_bucket, subscribe_duplicated_texts};
pub use duplicates::{rows_by_key, subscribe_duplicates};

use crate::hold::HoldTarget;
use crate::ordinals::{BUCKET_COLUMN, BUCKETS};
use crate::release::Start;
use crate::server_error::ServerError;
use crate::types::{Envelope, Frontier, Timestamp, View};
use crate::view_identity::is_computed;

/// The name of the one cursor of a session.
const CURSOR: &str = "mz_wasm_sink";

/// Selects the id of the environment.
pub const ENVIRONMENT: &str = "SELECT mz_environment_id()";

/// Quotes an identifier.
pub fn identifier(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\""))
}

/// Quotes a string.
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

/// What a session needs before anything else: values in the text form that the decoder knows,
/// a current catalog, and no limit on how long a cursor may be open. A role, the server or the URL
/// can have other defaults. `DateStyle`, `IntervalStyle`, `client_encoding` and
/// `standard_conforming_strings` have only one value in Materialize.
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

/// Opens the cursor, in a transaction, by catalog id: what was checked is what is read.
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

/// Asks for the size of the largest result that the server delivers.
pub const RESULT_LIMIT: &str = "SHOW max_result_size";

/// How long the server may take for [`size`], which scans the object.
pub const SIZE_TIMEOUT: Duration = Duration::from_secs(3600);

/// Asks for the rows and bytes of `relation`, by default at the present.
pub fn size(relation: &str, as_of: Option<Timestamp>) -> String {
    let as_of = as_of_clause(as_of);
    // A column with the name of the alias would hide it.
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

/// One slice of the rows of `relation` that satisfy `predicates`, as SUBSCRIBE takes it.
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

/// Asks for the count and the sum of digests of each bucket (recording `bucket_digests`).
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

/// The predicate for the buckets in `bitmap`. `IN` with a subquery would be a join, which holds the
/// whole view in the cluster's memory.
pub(crate) fn in_buckets(view: &View, bitmap: &[u8]) -> String {
    let (bitmap, bucket) = (hex::encode(bitmap), bucket(view, bitmap.len() * 8));
    format!("get_bit('\\x{bitmap}'::bytea, {bucket}) = 1")
}

/// Asks for `column` and the size of about one row in every `step` bytes, in order. A sample that
/// ignored sizes could miss a cluster of large rows.
pub(crate) fn sample(
    relation: &str,
    column: &str,
    key: &[String],
    step: u64,
    as_of: Option<Timestamp>,
) -> String {
    let (column, size) = (identifier(column), "mz_row_size(mz_wasm_sink_row.*)");
    format!(
        "SELECT {column}, {size} FROM {relation} mz_wasm_sink_row \
         WHERE seahash({}) % {step} < {size} ORDER BY {column}{}",
        record(key),
        as_of_clause(as_of),
    )
}

/// The predicate for `[lower, upper)`, given as SQL literals. NULL belongs to the first range.
pub(crate) fn in_range(column: &str, lower: Option<String>, upper: Option<String>) -> String {
    let column = identifier(column);
    match (lower, upper) {
        (None, None) => "true".into(),
        (None, Some(upper)) => format!("({column} < {upper} OR {column} IS NULL)"),
        (Some(lower), Some(upper)) => format!("{column} >= {lower} AND {column} < {upper}"),
        (Some(lower), None) => format!("{column} >= {lower}"),
    }
}

/// Asks how many stored bytes a filter reads, without reading them (recording `key_ranges`).
pub(crate) fn explain_pushdown(relation: &str, predicate: &str) -> String {
    format!("EXPLAIN FILTER PUSHDOWN FOR SELECT * FROM {relation} WHERE {predicate}")
}

/// What a subscription that is never resumed reads, and from when on.
#[derive(Clone, Debug)]
pub struct LiveSubscribe<'a> {
    /// In SQL: `[u1 AS "db"."schema"."name"]`, or a query in parentheses.
    pub of: String,
    /// The key columns of the upsert envelope; empty for the diff envelope.
    pub key: &'a [String],
    /// Whether it begins with what is there already.
    pub with_snapshot: bool,
    /// When it begins; now, unless given.
    pub as_of: Option<Timestamp>,
    /// Where it ends, exclusive.
    pub up_to: Option<Frontier>,
}

/// An object by its id and full name, as SUBSCRIBE takes it. The id of a query is its definition.
pub fn by_id(id: &str, full_name: &[String; 3]) -> String {
    if id.starts_with('(') {
        return id.into();
    }
    let name = full_name.each_ref().map(|part| identifier(part)).join(".");
    format!("[{id} AS {name}]")
}

/// A query as SUBSCRIBE takes it. A comment at its end must not hide what follows.
pub fn by_query(query: &str) -> String {
    format!("({}\n)", query.trim().trim_end_matches(';'))
}

/// Opens the cursor of a subscription that is never resumed, in a transaction.
pub fn subscribe_live(live: &LiveSubscribe<'_>) -> [String; 2] {
    let mut sql = format!("DECLARE {CURSOR} CURSOR FOR SUBSCRIBE {}", live.of);
    if !live.key.is_empty() {
        let key: Vec<_> = live.key.iter().map(|k| identifier(k)).collect();
        sql += &format!(" ENVELOPE UPSERT (KEY ({}))", key.join(", "));
    }
    sql += match live.with_snapshot {
        true => " WITH (PROGRESS)",
        false => " WITH (PROGRESS, SNAPSHOT = false)",
    };
    if let Some(as_of) = live.as_of {
        sql += &format!(" AS OF {as_of}");
    }
    if let Some(up_to) = live.up_to {
        sql += &format!(" UP TO {up_to}");
    }
    ["BEGIN".to_string(), sql]
}

/// Fetches what comes within `timeout`; rows are sent as they come.
pub fn fetch(timeout: Duration) -> String {
    format!(
        "FETCH ALL {CURSOR} WITH (timeout = '{}ms')",
        timeout.as_millis()
    )
}

/// Fetches one row, or none when there is none within `timeout`.
pub fn fetch_one(timeout: Duration) -> String {
    format!(
        "FETCH 1 {CURSOR} WITH (timeout = '{}ms')",
        timeout.as_millis()
    )
}

/// Waits for the next rows however long it takes: an empty answer proves that the stream ended,
/// which a FETCH with a timeout cannot.
pub fn fetch_or_end() -> String {
    format!("FETCH ALL {CURSOR}")
}

/// The isolation level of a hold.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Isolation {
    /// Holds the present, and waits until the objects have reached it.
    #[default]
    StrictSerializable,
    /// Holds the time of the slowest object in their schemas, without waiting.
    Serializable,
}

impl Isolation {
    /// The level for the attempt after this error. An object that lags far behind the present makes
    /// a strict hold time out.
    #[must_use]
    pub fn after(self, error: &ServerError) -> Self {
        if self == Self::StrictSerializable && error.code.is_none() {
            Self::Serializable
        } else {
            Self::StrictSerializable
        }
    }
}

/// Opens a transaction that keeps the objects readable from its timestamp on, whatever their
/// retention. [`held_timestamp`] then returns the timestamp. One statement names them all, because
/// the first one fixes the schemas that the transaction may read (recording `timedomain`).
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

/// [`hold`] without a dataflow, for holds that are renewed. It reads one row of one stored object. The
/// optimizer removes the others, but their schemas are still held (recording `cheap_hold`). Internal.
#[doc(hidden)]
pub fn cheap_hold(targets: &[&HoldTarget], isolation: Isolation) -> [String; 2] {
    let name = |target: &HoldTarget| identifiers(&target.full_name, ".");
    let mut others = targets.to_vec();
    // Even one row of a view without an index would take computing all of it.
    let stored = others.iter().position(|it| !is_computed(&it.shard));
    let read = stored.map(|at| others.remove(at));
    let [begin, single] = hold(read.map(|it| &it.full_name), isolation);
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

/// The hold for a snapshot: [`hold`], which waits for every object, unless it would compute a plain
/// view. Internal.
#[doc(hidden)]
pub fn snapshot_hold(targets: &[HoldTarget], isolation: Isolation) -> [String; 2] {
    if targets.iter().any(|target| is_computed(&target.shard)) {
        cheap_hold(&targets.iter().collect::<Vec<_>>(), isolation)
    } else {
        hold(targets.iter().map(|target| &target.full_name), isolation)
    }
}

/// [`hold`] at the default isolation level.
pub fn hold_readable<'a>(names: impl IntoIterator<Item = &'a [String; 3]>) -> Vec<String> {
    hold(names, Isolation::default()).into()
}

/// Succeeds if the server offers `RETAIN HISTORY`. It creates nothing, and needs only USAGE on the
/// object's schema.
pub fn probe_retention(full_name: &[String; 3]) -> String {
    format!(
        "EXPLAIN CREATE MATERIALIZED VIEW {}.mz_wasm_sink_probe WITH (RETAIN HISTORY FOR '1h') AS SELECT 1",
        identifiers(&full_name[..2], ".")
    )
}

/// Asks for the time of the transaction that [`hold_readable`] opened.
pub fn held_timestamp() -> String {
    "SELECT mz_now()".to_string()
}

/// Asks for the times at which objects can be read. An object has one global id for each
/// replacement that was applied to it, of which the newest counts.
pub fn frontiers<'a>(ids: impl IntoIterator<Item = &'a str>) -> String {
    let ids: Vec<_> = ids.into_iter().map(literal).collect();
    format!(
        "SELECT g.id, g.global_id, f.read_frontier, f.write_frontier \
         FROM mz_internal.mz_object_global_ids g \
         JOIN mz_internal.mz_frontiers f ON f.object_id = g.global_id WHERE g.id IN ({})",
        ids.join(", ")
    )
}

/// Asks what the objects with these catalog ids are called; [`crate::catalog::names`] reads it.
pub fn names<'a>(ids: impl IntoIterator<Item = &'a str>) -> String {
    let ids: Vec<_> = ids.into_iter().map(literal).collect();
    format!(
        "SELECT id, database_name, schema_name, name \
         FROM mz_internal.mz_object_fully_qualified_names WHERE id IN ({})",
        ids.join(", ")
    )
}

/// Opens a cursor over the catalog ids of the objects that have these names (recording `watch_names`).
/// It also has a row without a database and a schema for each column of `tables`, which are ids.
#[doc(hidden)]
pub fn subscribe_names<'a>(
    names: impl IntoIterator<Item = &'a [String; 3]>,
    tables: impl IntoIterator<Item = &'a str>,
) -> [String; 2] {
    let tuple = |name: &[String; 3]| format!("({})", literals(name.iter().map(String::as_str)));
    let tuples: Vec<_> = names.into_iter().map(tuple).collect();
    // Unlike a join, this keeps no copy of the catalog in the server's memory.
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

/// Asks whether the times of an object come from a source with `ENVELOPE MATERIALIZE`: a row
/// when they do.
pub fn own_timeline(id: &str) -> String {
    own_timelines([id])
}

/// The same for several objects. Each one for which it is true appears in some row.
pub fn own_timelines<'a>(ids: impl IntoIterator<Item = &'a str>) -> String {
    let ids = literals(ids);
    format!(
        "SELECT s.id, d.object_id FROM mz_catalog.mz_sources s \
         LEFT JOIN mz_internal.mz_object_transitive_dependencies d ON d.referenced_object_id = s.id \
         WHERE s.envelope_type = 'materialize' AND (s.id IN ({ids}) OR d.object_id IN ({ids}))"
    )
}
