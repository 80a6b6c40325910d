//! The statuses of a view's sources.

use crate::support::{prepared, rows, server};

/// The query and its responses are those of the recording `paused_source`.
const QUERY: &str = "SELECT n.database_name, n.schema_name, n.name, s.type, s.status, s.error, s.details FROM mz_internal.mz_object_transitive_dependencies d JOIN mz_internal.mz_source_statuses s ON s.id = d.referenced_object_id JOIN mz_internal.mz_object_fully_qualified_names n ON n.id = s.id WHERE d.object_id = (SELECT id FROM mz_internal.mz_object_fully_qualified_names WHERE schema_name = 'ra' AND name = 'm')";
const PAUSED: &str = r#"{"hints":["There is currently no replica running this source"]}"#;

#[tokio::test]
async fn a_view_has_the_statuses_of_its_sources_as_recorded() {
    let server = server().await;
    let objects = [
        "CREATE SCHEMA ra",
        "CREATE SCHEMA rb",
        "CREATE TABLE rb.src (id int)",
        "CREATE TABLE rb.unrelated (id int)",
        "CREATE MATERIALIZED VIEW rb.bids AS SELECT id FROM rb.src",
        "CREATE MATERIALIZED VIEW ra.m AS SELECT id FROM rb.bids",
    ];
    let client = prepared(&server, &objects).await;
    let control = server.control();
    for (status, details) in [("running", "NULL"), ("paused", PAUSED)] {
        for (name, kind) in [
            ("rb.src", "load-generator"),
            ("rb.bids", "table"),
            ("rb.unrelated", "kafka"),
        ] {
            control.set_source_status(name, kind, status, None).unwrap();
        }
        let mut found = rows(&client, QUERY).await.unwrap();
        found.sort();
        let found: Vec<Vec<_>> = found
            .iter()
            .map(|row| {
                row.iter()
                    .map(|value| value.as_deref().unwrap_or("NULL"))
                    .collect()
            })
            .collect();
        let row = |name, kind| ["materialize", "rb", name, kind, status, "NULL", details];
        assert_eq!(found, [row("bids", "table"), row("src", "load-generator")]);
    }
}
