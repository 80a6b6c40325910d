//! The catalog as SQLite tables. They are filled again for every query.

use rusqlite::{Connection, ToSql, params};

use crate::names::CATALOG_CLUSTER;
use crate::object::{DEFAULT_RETENTION_MS, Kind};
use crate::timestamp::date;
use crate::world::{World, oid_of};

/// One relation per line.
const SCHEMA: &str = "
CREATE TABLE mz_catalog.mz_databases (id TEXT(25,-1), oid INT(26,-1), name TEXT(25,-1), owner_id TEXT(25,-1));
CREATE TABLE mz_catalog.mz_schemas (id TEXT(25,-1), oid INT(26,-1), database_id TEXT(25,-1), name TEXT(25,-1), owner_id TEXT(25,-1));
CREATE TABLE mz_catalog.mz_clusters (id TEXT(25,-1), name TEXT(25,-1), owner_id TEXT(25,-1), managed INT(16,-1), size TEXT(25,-1));
CREATE TABLE mz_catalog.mz_objects (id TEXT(25,-1), oid INT(26,-1), schema_id TEXT(25,-1), name TEXT(25,-1), type TEXT(25,-1), owner_id TEXT(25,-1), cluster_id TEXT(25,-1), privileges TEXT(16384,-1));
CREATE TABLE mz_catalog.mz_columns (id TEXT(25,-1), name TEXT(25,-1), position INT(16464,-1), nullable INT(16,-1), type TEXT(25,-1), \"default\" TEXT(25,-1), type_oid INT(26,-1), type_mod INT(23,-1));
CREATE TABLE mz_catalog.mz_indexes (id TEXT(25,-1), oid INT(26,-1), name TEXT(25,-1), on_id TEXT(25,-1), cluster_id TEXT(25,-1), owner_id TEXT(25,-1));
CREATE TABLE mz_internal.mz_object_fully_qualified_names (id TEXT(25,-1), name TEXT(25,-1), object_type TEXT(25,-1), schema_id TEXT(25,-1), schema_name TEXT(25,-1), database_id TEXT(25,-1), database_name TEXT(25,-1), cluster_id TEXT(25,-1));
CREATE TABLE mz_internal.mz_object_global_ids (id TEXT(25,-1), global_id TEXT(25,-1));
CREATE TABLE mz_internal.mz_storage_shards (object_id TEXT(25,-1), shard_id TEXT(25,-1));
CREATE TABLE mz_internal.mz_frontiers (object_id TEXT(25,-1), read_frontier INT(16552,-1), write_frontier INT(16552,-1));
CREATE TABLE mz_internal.mz_subscriptions (id TEXT(25,-1), session_id TEXT(2950,-1), cluster_id TEXT(25,-1), created_at TEXT(1184,-1), referenced_object_ids TEXT(16384,-1));
CREATE TABLE mz_internal.mz_history_retention_strategies (id TEXT(25,-1), strategy TEXT(25,-1), value TEXT(3802,-1));
CREATE TABLE mz_catalog.mz_sources (id TEXT(25,-1), name TEXT(25,-1), envelope_type TEXT(25,-1));
CREATE TABLE mz_internal.mz_source_statuses (id TEXT(25,-1), name TEXT(25,-1), type TEXT(25,-1), status TEXT(25,-1), error TEXT(25,-1), details TEXT(3802,-1));
CREATE TABLE mz_internal.mz_object_dependencies (object_id TEXT(25,-1), referenced_object_id TEXT(25,-1));
CREATE TABLE mz_internal.mz_object_transitive_dependencies (object_id TEXT(25,-1), referenced_object_id TEXT(25,-1));
CREATE TABLE mz_internal.mz_materialized_view_refresh_strategies (materialized_view_id TEXT(25,-1), type TEXT(25,-1), interval TEXT(1186,-1));
CREATE VIEW mz_catalog.mz_relations AS SELECT * FROM mz_objects WHERE type <> 'index';
CREATE VIEW mz_catalog.mz_tables AS SELECT * FROM mz_objects WHERE type = 'table';
CREATE VIEW mz_catalog.mz_materialized_views AS SELECT * FROM mz_objects WHERE type = 'materialized-view';
CREATE TABLE mz_catalog.definitions (id TEXT(25,-1), definition TEXT(25,-1));
CREATE VIEW mz_catalog.mz_views AS SELECT * FROM mz_objects LEFT JOIN definitions USING (id) WHERE type = 'view';
";

const CATALOG_CLUSTER_ID: &str = "s2";

/// The catalog id of the database or schema at this position.
fn position_id(position: usize) -> String {
    format!("u{}", position + 1)
}

/// The relations that `sql` mentions, and those that their definitions mention, with these definitions.
fn mentioned(sql: &str) -> Vec<(&'static str, &'static str)> {
    let mut sql = sql.to_ascii_lowercase();
    let mut relations = Vec::new();
    // A view follows the tables that it reads.
    for definition in SCHEMA.lines().rev() {
        if let Some(qualified) = definition.split(' ').nth(2)
            && let Some((_, name)) = qualified.split_once('.')
            && sql.contains(name)
        {
            sql.push_str(definition);
            relations.push((qualified, definition));
        }
    }
    relations
}

/// Creates and fills the relations that `sql` may read. All of them would cost more than most queries.
pub(crate) fn catalog(connection: &Connection, world: &World, sql: &str) -> rusqlite::Result<()> {
    let relations = mentioned(sql);
    if relations.is_empty() {
        return Ok(());
    }
    connection
        .execute_batch("ATTACH ':memory:' AS mz_catalog; ATTACH ':memory:' AS mz_internal")?;
    for (_, definition) in &relations {
        connection.execute_batch(definition)?;
    }
    let insert = |table: &str, values: &[&dyn ToSql]| {
        if !relations.iter().any(|(name, _)| *name == table) {
            return Ok(0);
        }
        let marks = vec!["?"; values.len()].join(", ");
        connection.execute(&format!("INSERT INTO {table} VALUES ({marks})"), values)
    };
    let inner = world.inner();
    let mut databases: Vec<&String> = inner.schemas.iter().map(|(database, _)| database).collect();
    databases.dedup();
    for (at, name) in databases.iter().enumerate() {
        insert(
            "mz_catalog.mz_databases",
            params![position_id(at), oid_of(at as u64), name, "s1"],
        )?;
    }
    let database_id = |name: &String| databases.iter().position(|d| *d == name).map(position_id);
    for (at, (database, name)) in inner.schemas.iter().enumerate() {
        let id = schema_id(at);
        insert(
            "mz_catalog.mz_schemas",
            params![id, oid_of(at as u64), database_id(database), name, "s1"],
        )?;
    }
    let size = if world.stock { "25cc" } else { "bootstrap" };
    for (at, name) in inner.clusters.iter().enumerate() {
        insert(
            "mz_catalog.mz_clusters",
            params![position_id(at), name, "s1", true, size],
        )?;
    }
    insert(
        "mz_catalog.mz_clusters",
        params![CATALOG_CLUSTER_ID, CATALOG_CLUSTER, "s1", true, size],
    )?;
    for object in &inner.objects {
        let identity = object.identity();
        let id = object.catalog_id();
        let name = &identity.name;
        let kind = object.kind.as_str();
        let oid = oid_of(identity.id);
        let stored = object.kind != Kind::View;
        let cluster = (object.kind == Kind::MaterializedView).then_some("u1");
        let pair = (name.database.clone(), name.schema.clone());
        let schema = inner.schemas.iter().position(|s| *s == pair).map(schema_id);
        let privileges = "{u1=arwd/u1}";
        insert(
            "mz_catalog.mz_objects",
            params![id, oid, schema, name.item, kind, "u1", cluster, privileges],
        )?;
        insert(
            "mz_internal.mz_object_fully_qualified_names",
            params![
                id,
                name.item,
                kind,
                schema,
                name.schema,
                database_id(&name.database),
                name.database,
                cluster,
            ],
        )?;
        let global_ids: Vec<String> = identity
            .global_ids
            .iter()
            .map(|id| format!("u{id}"))
            .collect();
        for global_id in &global_ids {
            insert("mz_internal.mz_object_global_ids", params![id, global_id])?;
        }
        let is_source = inner.own_timelines.contains(&object.id());
        if is_source {
            insert(
                "mz_catalog.mz_sources",
                params![id, name.item, "materialize"],
            )?;
        }
        if let Some(it) = inner.source_statuses.get(&object.id()) {
            insert(
                "mz_internal.mz_source_statuses",
                params![id, name.item, it.kind, it.status, it.error, it.details()],
            )?;
        }
        if let Some(definition) = object.definition.get() {
            insert("mz_catalog.definitions", params![id, definition])?;
        }
        if let Some(derivation) = object.derivation() {
            let input = derivation.input.catalog_id();
            insert("mz_internal.mz_object_dependencies", params![id, input])?;
        }
        for input in inner.objects.iter().filter(|input| object.reads(input)) {
            let input = format!("u{}", input.id());
            insert(
                "mz_internal.mz_object_transitive_dependencies",
                params![id, input],
            )?;
        }
        for (at, c) in object.columns.iter().enumerate() {
            let none = None::<String>;
            insert(
                "mz_catalog.mz_columns",
                params![
                    id,
                    c.name,
                    at as i64 + 1,
                    c.nullable,
                    c.catalog_type(),
                    none,
                    c.oid,
                    c.typmod
                ],
            )?;
        }
        let strategy = |kind: &str, interval: Option<String>| {
            insert(
                "mz_internal.mz_materialized_view_refresh_strategies",
                params![id, kind, interval],
            )
        };
        if let Some(refresh) = object.refresh {
            if refresh.at_creation {
                strategy("at", None)?;
            }
            strategy("every", Some(refresh.interval()))?;
        } else if object.kind == Kind::MaterializedView {
            strategy("on-commit", None)?;
        }
        if stored {
            let shard = shard_of(object.shard());
            let frontiers = object.frontiers();
            for global_id in &global_ids {
                insert("mz_internal.mz_storage_shards", params![global_id, shard])?;
                insert(
                    "mz_internal.mz_frontiers",
                    params![
                        global_id,
                        frontiers.since as i64,
                        frontiers.upper.map(|upper| upper as i64)
                    ],
                )?;
            }
            let retention = object.retention_ms();
            // A real server also lists the default for materialized views.
            if retention != DEFAULT_RETENTION_MS || cluster.is_some() {
                insert(
                    "mz_internal.mz_history_retention_strategies",
                    params![id, "FOR", retention.to_string()],
                )?;
            }
        }
    }
    let cluster_id = |name: &str| {
        let found = inner.clusters.iter().position(|cluster| cluster == name);
        let system = (name == CATALOG_CLUSTER).then(|| CATALOG_CLUSTER_ID.to_owned());
        found.map(position_id).or(system)
    };
    for index in &inner.indexes {
        let cluster = cluster_id(&index.cluster);
        let id = format!("u{}", index.id);
        let on = format!("u{}", index.on);
        insert(
            "mz_catalog.mz_indexes",
            params![id, oid_of(index.id), index.name, on, cluster, "u1"],
        )?;
    }
    for (number, subscription) in &inner.subscriptions {
        let id = format!("t{number}");
        let object = format!("{{{}}}", subscription.object);
        let cluster = cluster_id(&subscription.cluster);
        let created_at = format!("{}+00", date(subscription.created_at));
        insert(
            "mz_internal.mz_subscriptions",
            params![id, subscription.session, cluster, created_at, object],
        )?;
    }
    Ok(())
}

/// The shard of an object, derived from its first global id.
fn shard_of(id: u64) -> String {
    format!("s{:08x}-0000-4000-8000-{id:012x}", oid_of(id))
}

/// `materialize.public` has id u3 on a fresh server.
fn schema_id(position: usize) -> String {
    format!("u{}", position + 3)
}
