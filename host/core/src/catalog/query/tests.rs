use std::time::Duration;

use crate::catalog::{BatchLookUp, LookUpResult, ObjectRef, Refresh, Table};
use crate::server_error::{ErrorKind, ServerError};
use crate::statements::{self, Isolation};

/// A catalog item: id, kind, schema, name, shard, the id of its input, and write frontier.
type Item = [&'static str; 7];

const ITEMS: [Item; 5] = [
    ["u1", "table", "blue", "t", "s1", "", "100"],
    ["u2", "table", "green", "t", "s2", "", "200"],
    ["u3", "materialized-view", "x", "daily", "s3", "u1", "900"],
    ["u4", "view", "x", "inner", "", "u3", ""],
    ["u5", "view", "x", "outer", "", "u4", ""],
];

/// A fake catalog in which every query depends on the objects in `reads`.
struct Catalog {
    items: Vec<Item>,
    reads: Vec<&'static str>,
    more_in_plan: &'static str,
    /// Replaces `reads` once the query's definition has been fetched, to simulate an object swap
    /// during the lookup.
    reads_later: Option<Vec<&'static str>>,
    temporary_views: i32,
}

impl Catalog {
    fn new(reads: &[&'static str]) -> Self {
        Self {
            items: ITEMS.into(),
            reads: reads.into(),
            more_in_plan: "",
            reads_later: None,
            temporary_views: 0,
        }
    }

    /// Returns the result rows for `sql`, with `|` between the values of a row.
    fn respond(&mut self, sql: &str) -> Vec<String> {
        let is_named = |text: &str| sql.contains(&format!("'{text}'"));
        let named = self.items.iter().filter(|item| is_named(item[0]));
        let stored = named.clone().filter(|item| item[1] != "view");
        let entry = |[id, kind, schema, name, ..]: &Item| format!("{id}|{kind}|db|{schema}|{name}");
        let has = |part| sql.contains(part);
        if has("pg_backend_pid") {
            vec!["7".into()]
        } else if has("TEMPORARY") || has("DROP") {
            self.temporary_views += if has("DROP") { -1 } else { 1 };
            Vec::new()
        } else if has("mz_views") {
            let from = self.reads.iter().map(|id| format!("[{id} AS a.b]"));
            let from = from.collect::<Vec<_>>().join(", ");
            self.reads = self.reads_later.take().unwrap_or(self.reads.clone());
            vec![format!("u9|SELECT k FROM {from};")]
        } else if has("RAW PLAN") {
            let numbers = sql.split("[u").skip(1).map(|rest| &rest[..1]);
            let gets = numbers.map(|n| format!("\"Global\": {{\n \"User\": {n}\n }}"));
            vec![gets.collect::<String>() + self.more_in_plan]
        } else if has("mz_columns") {
            vec!["k|f|text|-1".into()]
        } else if has("g.global_id IN") {
            named
                .map(|item| format!("{}|{}", entry(item), item[0]))
                .collect()
        } else if has("mz_object_dependencies") {
            let input = |id| self.items.iter().find(|item| item[0] == id).map(entry);
            named
                .filter_map(|item| Some(format!("{}|{}", input(item[5])?, item[0])))
                .collect()
        } else if has("qualified_names") {
            self.items.iter().map(entry).collect()
        } else if has("mz_storage_shards") {
            stored
                .map(|item| format!("{}|{}", item[4], item[0]))
                .collect()
        } else if has("mz_frontiers") {
            stored
                .map(|item| format!("{0}|{0}|5|{1}", item[0], item[6]))
                .collect()
        } else if has("refresh_strategies") {
            vec!["every|24:00:00|u3".into()]
        } else if has("mz_indexes") {
            vec!["index|cluster|u0".into()]
        } else {
            Vec::new()
        }
    }

    fn look_up(&mut self, objects: &[ObjectRef]) -> Vec<LookUpResult> {
        let names = objects.iter().map(|object| object.parse().unwrap());
        let mut batch = BatchLookUp::new(names.collect());
        for _ in 0..200 {
            let sql = batch.query();
            let mut table = Table::default();
            if sql.contains("nowhere") {
                assert!(batch.handle_error(&ServerError {
                    kind: ErrorKind::Server,
                    code: Some("XX000".into()),
                    message: "unknown catalog item 'nowhere'".into(),
                    detail: None,
                    remedy: Vec::new(),
                }));
            } else {
                let row = |row: &String| row.split('|').map(|value| Some(value.into())).collect();
                table.rows = self.respond(&sql).iter().map(row).collect();
            }
            if let Some(results) = batch.handle(&table, "cluster") {
                assert_eq!(self.temporary_views, 0, "every temporary view is dropped");
                return results;
            }
        }
        panic!("the lookup does not end");
    }

    fn shard(&mut self, object: ObjectRef) -> String {
        let found = self.look_up(&[object]).remove(0).unwrap();
        found.object.shard.unwrap()
    }

    fn error(&mut self, object: ObjectRef) -> String {
        self.look_up(&[object]).remove(0).unwrap_err().to_string()
    }
}

fn named(name: &str) -> ObjectRef {
    ObjectRef::Named(name.into())
}

fn query() -> ObjectRef {
    ObjectRef::query("SELECT 1")
}

#[test]
fn a_view_has_the_frontier_and_the_schedule_of_the_stored_objects_that_it_reads() {
    let found = Catalog::new(&[])
        .look_up(&[named("outer")])
        .remove(0)
        .unwrap();
    assert_eq!(found.object.shard.as_deref(), Some("view:u5"));
    assert_eq!(found.object.frontiers.unwrap().write, 900);
    assert_eq!(found.refresh, Refresh::Every(Duration::from_secs(86_400)));

    let found = Catalog::new(&["u2", "u5"]).look_up(&[query()]).remove(0);
    let found = found.unwrap();
    assert_eq!(found.object.frontiers.unwrap().write, 200);
    assert_eq!(found.refresh, Refresh::OnCommit);
}

#[test]
fn the_identity_of_a_query_changes_with_its_text_and_with_the_history_behind_each_name() {
    let both = || Catalog::new(&["u1", "u2"]);
    let stored = both().shard(query());
    // Checkpoints store this digest, so it must never change.
    assert_eq!(stored, "query:f35c54ea3962dc49ff33978bf937d5a9");
    assert_eq!(both().shard(ObjectRef::query(" SELECT 1;\n")), stored);
    assert_ne!(both().shard(ObjectRef::query("SELECT 2")), stored);

    let mut swapped = both();
    swapped.items[0][2] = "green";
    swapped.items[1][2] = "blue";
    assert_ne!(swapped.shard(query()), stored);

    let mut replaced = Catalog::new(&["u1", "u8"]);
    replaced.items[1][0] = "u8";
    assert_eq!(replaced.shard(query()), stored, "the shard is the same");
}

#[test]
fn a_swap_during_the_lookup_starts_it_again() {
    let mut catalog = Catalog::new(&["u1"]);
    catalog.reads_later = Some(vec!["u2"]);
    let found = catalog.look_up(&[query()]).remove(0).unwrap();
    assert_eq!(found.object.sql_name(), "(SELECT k FROM [u2 AS a.b])");
    assert_eq!(found.named()[0].name(), "db.green.t");
}

#[test]
fn a_query_is_refused_unless_everything_that_it_reads_is_known_and_allowed() {
    let restricted = |reads: &[&'static str], patterns: &[String]| {
        let found = Catalog::new(reads).look_up(&[query()]).remove(0).unwrap();
        found
            .restrict(Some(patterns))
            .map_err(|error| error.to_string())
    };
    let blue = ["db.blue.*".into()];
    restricted(&["u1"], &blue).unwrap();
    let error = restricted(&["u1", "u2"], &blue).unwrap_err();
    assert!(error.contains("reads db.green.t, which is not"), "{error}");
    let error = restricted(&["u1"], &[]).unwrap_err();
    assert!(error.contains("not among"), "{error}");
    assert!(Catalog::new(&[]).error(query()).contains("reads no object"));
    assert!(Catalog::new(&["u1", "u7"]).error(query()).contains("yet"));

    for (more, expected) in [
        (r#""Global": { "System": 4 }"#, "system catalog"),
        (r#""Global": "u2""#, "system catalog"),
        (r#""Global": { "User": 2 }"#, "unexpected format"),
    ] {
        let mut catalog = Catalog::new(&["u1"]);
        catalog.more_in_plan = more;
        assert!(catalog.error(query()).contains(expected), "{more}");
    }
    for sql in ["SELECT 1\0[\"*\"]", "SELECT 1; DROP TABLE t", ""] {
        assert!(ObjectRef::query(sql).parse().is_err(), "{sql}");
    }
    assert!(named("query SELECT 1").parse().is_err());
}

#[test]
fn an_invalid_query_does_not_fail_its_batch() {
    let results = Catalog::new(&["u1"]).look_up(&[
        ObjectRef::query("TABLE nowhere"),
        named("blue.t"),
        query(),
    ]);
    let error = results[0].as_ref().unwrap_err().to_string();
    assert!(error.contains("there is no \"nowhere\""), "{error}");
    assert!(results[1].is_ok() && results[2].is_ok());
}

#[test]
fn a_hold_reads_at_most_one_object_and_never_a_plain_view() {
    let hold = |objects: &[ObjectRef]| {
        let found = Catalog::new(&[]).look_up(objects).into_iter().flatten();
        let targets: Vec<_> = found.flat_map(|resolved| resolved.hold_targets()).collect();
        let [_, sql] =
            statements::cheap_hold(&targets.iter().collect::<Vec<_>>(), Isolation::default());
        sql.replace('"', "")
    };
    assert_eq!(
        hold(&[named("outer"), named("blue.t")]),
        "SELECT mz_now() FROM db.blue.t WHERE true OR EXISTS (SELECT FROM db.x.outer) LIMIT 1"
    );
    assert_eq!(
        hold(&[named("outer")]),
        "SELECT mz_now() WHERE true OR EXISTS (SELECT FROM db.x.outer) LIMIT 1"
    );
}

#[test]
fn the_keys_of_a_plan_with_common_subexpressions_are_those_of_its_result() {
    let mut found = Catalog::new(&[])
        .look_up(&[named("outer")])
        .remove(0)
        .unwrap();
    for (keys, is_proved) in [("([0])", true), ("()", false)] {
        let plan = format!(
            "Explained Query:\n  With\n    cte l0 =\n      Distinct // {{ arity: 1, keys: \"([0])\" }}\n  \
             Return // {{ arity: 1, keys: \"{keys}\" }}\n    Get l0\n"
        );
        let rows = vec![vec![Some(plan)]];
        found.set_keys(&Table { rows });
        assert_eq!(found.proved_key().is_some(), is_proved, "{keys}");
    }
}
