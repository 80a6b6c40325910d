use super::*;

/// Looks `names` up in a catalog of `items`. Returns the full name or the error for each name, and
/// the number of queries run.
fn look_up(names: &[&str], items: &[&str], search_path: &str) -> (Vec<String>, usize) {
    let mut batch = BatchLookUp::new(
        names
            .iter()
            .map(|name| ObjectName::parse(name).unwrap())
            .collect(),
    );
    for queries in 1..100 {
        let sql = batch.query();
        let row = |id: &&str| {
            let values = if sql.contains("qualified_names") {
                [id, "table"].into_iter().chain(id.split('.')).collect()
            } else if sql.contains("current_schemas") {
                vec!["db", search_path]
            } else if sql.contains("mz_columns") {
                vec![id, "f", "text", "-1", id]
            } else if sql.contains("mz_storage_shards") {
                vec![*id, id]
            } else if sql.contains("mz_indexes") {
                vec![id, "cluster", id]
            } else {
                return None;
            };
            Some(
                values
                    .into_iter()
                    .map(|value| Some(value.to_owned()))
                    .collect(),
            )
        };
        let rows = items.iter().filter_map(row).collect();
        let Some(results) = batch.handle(&Table { rows }, "cluster") else {
            continue;
        };
        let show = |result: LookUpResult| match result {
            Ok(ResolvedObject { object, .. }) => {
                assert_eq!(object.columns.len(), 1);
                assert_eq!(object.shard, Some(object.name()));
                assert_eq!(object.index, Some(object.name()));
                object.name()
            }
            Err(CatalogError::Ambiguous { .. }) => "ambiguous".into(),
            Err(CatalogError::Unknown(_)) => "unknown".into(),
            Err(error) => error.to_string(),
        };
        return (results.into_iter().map(show).collect(), queries);
    }
    panic!("the lookup does not end");
}

#[test]
fn names_resolve_by_database_and_search_path_and_then_by_a_unique_match() {
    let items = [
        "other.public.t",
        "db.deploy.t",
        "db.public.t",
        "db.a,\"b.t",
        "other.s.u",
    ];
    for (name, path, expected) in [
        ("t", "{public}", "db.public.t"),
        ("t", "{none,deploy,public}", "db.deploy.t"),
        ("t", r#"{"a,\"b",public}"#, "db.a,\"b.t"),
        ("t", "{}", "ambiguous"),
        ("public.t", "{deploy}", "db.public.t"),
        ("other.public.t", "{public}", "other.public.t"),
        ("u", "{public}", "other.s.u"),
        ("public.u", "{public}", "unknown"),
    ] {
        assert_eq!(
            look_up(&[name], &items, path).0,
            [expected],
            "{name} in {path}"
        );
    }
}

#[test]
fn a_batch_costs_as_many_queries_as_one_name_and_isolates_errors() {
    let items = ["db.s.a", "db.s.b", "db.r.c"];
    let (found, queries) = look_up(&["a", "missing", "s.b", "db.r.c"], &items, "{}");
    assert_eq!(found, ["db.s.a", "unknown", "db.s.b", "db.r.c"]);
    assert_eq!(queries, look_up(&["a"], &items, "{}").1);
}

#[test]
fn a_key_column_may_differ_in_case_if_only_one_matches() {
    let columns = ["id", "name", "Name"].map(|name| Column {
        name: name.into(),
        ty: crate::types::ColumnType::Text,
        nullable: false,
    });
    let found =
        ["ID", "name", "Name", "NAME", "other"].map(|name| column_position(columns.iter(), name));
    assert_eq!(found, [Some(0), Some(1), Some(2), None, None]);
}

#[test]
fn element_types_stay_unknown_only_if_the_server_can_never_report_them() {
    use crate::server_error::{ErrorKind, ServerError};
    for (code, expected) in [
        (None, Ok("integer list")),
        (Some("0A000"), Ok("list")),
        (Some("42501"), Err(true)),
    ] {
        let name = |is_typed| {
            ObjectName::parse("d.s.t")
                .unwrap()
                .with_element_types(is_typed)
        };
        let mut batch = BatchLookUp::new(vec![name(true), name(false)]);
        let responses = [
            ("qualified_names", "u1,table,d,s,t"),
            ("mz_columns", "v,f,list,-1,u1"),
            ("mz_storage_shards", "s1,u1"),
            ("mz_indexes", "i,cluster,u1"),
            (
                r#"SELECT pg_typeof("v") FROM (SELECT 1) LEFT JOIN [u1 AS"#,
                "integer list",
            ),
        ];
        let results = (0..100).find_map(|_| {
            let sql = batch.query();
            if code.is_some() && sql.contains("pg_typeof") {
                assert!(batch.handle_error(&ServerError {
                    kind: ErrorKind::Server,
                    code: code.map(Into::into),
                    message: String::new(),
                    detail: None,
                    remedy: Vec::new()
                }));
                return batch.handle(&Table::default(), "cluster");
            }
            let rows = responses
                .iter()
                .filter(|(pattern, _)| sql.contains(*pattern));
            let rows = rows.map(|(_, response)| {
                response
                    .split(',')
                    .map(|value| Some(value.into()))
                    .collect()
            });
            batch.handle(
                &Table {
                    rows: rows.collect(),
                },
                "cluster",
            )
        });
        let types = results.iter().flatten().map(|result| match result {
            Ok(found) => Ok(found.object.columns[0].0.ty.sql_name()),
            Err(error) => Err(error.is_temporary()),
        });
        assert_eq!(types.collect::<Vec<_>>(), [expected, Ok("list")]);
    }
}
