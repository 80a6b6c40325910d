//! Changes that need no operator.

use super::*;

impl Deployed {
    /// How many rows readers find under a view's name, or under that of a single view `t`.
    pub(super) async fn visible(&self, view: Option<&str>) -> Option<usize> {
        let suffix = view.map(|view| format!("-{view}")).unwrap_or_default();
        if self.postgres.is_some() {
            let table = view.unwrap_or("t");
            self.sql(&format!(
                "SELECT 1 FROM pg_tables WHERE tablename = '{table}'"
            ))
            .await
            .first()?;
            return Some(self.sql(&format!("TABLE {table}")).await.len());
        }
        if self.search.is_some() {
            let found = self
                .http(
                    "POST",
                    &format!("/ALIAS{suffix}/_search"),
                    r#"{"size": 100}"#,
                )
                .await?;
            return Some(found["hits"]["hits"].as_array().unwrap().len());
        }
        let query = r#"{"rank_by": ["id", "asc"], "limit": 1, "include_attributes": true}"#;
        let control = self.http("POST", "/checkpoints/query", query).await?;
        let namespace = control["rows"][0][format!("active{suffix}")].as_str()?;
        Some(
            self.world
                .target
                .documents(namespace, false)
                .await
                .unwrap()
                .len(),
        )
    }

    /// Changes whenever the view gets a snapshot. PostgreSQL has no such thing.
    async fn incarnation(&self, view: &str) -> Option<String> {
        let mut committed = self.committed().await?;
        Some(
            committed
                .namespaces
                .remove(view)
                .unwrap_or(committed.namespace),
        )
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn views_come_change_and_go_and_no_name_serves_frozen_rows() {
    for kind in BUILT_IN {
        let (mut sink, host) = Deployed::start(kind).await;
        stop(host).await;
        let first = sink.incarnation("t").await;
        sink.edit(T, &format!("{U}{T}"));
        sink.config += if kind == Kind::Postgres {
            "tables.u.rename.v = 'w'"
        } else {
            "rename.'u.v' = 'w'"
        };
        assert!(
            sink.command("check")
                .await
                .assert_clean()
                .contains("it was added to the sink")
        );
        assert_eq!(sink.visible(Some("u")).await, None);
        sink.source("INSERT INTO blue.t VALUES (3, 'c', 7)").await;
        let mut host = sink.running().await;
        assert_eq!(sink.incarnation("t").await, first);
        assert_eq!(sink.visible(None).await, Some(3));

        let second = sink.incarnation("u").await;
        for (columns, rows) in [
            (
                "extra date, n bigint, k bigint",
                "('2026-01-31', 5000000000, 2), (NULL, 1, 5000000000)",
            ),
            ("k bigint, v text NOT NULL, n numeric", "(2, 'back', 1.5)"),
        ] {
            sink.swap(columns, rows).await;
            sink.verified(&mut host).await;
        }
        assert_eq!(
            [sink.visible(None).await, sink.visible(Some("t")).await],
            [Some(1); 2]
        );
        stop(host).await;

        sink.edit(T, "");
        sink.source("INSERT INTO u VALUES (3, 'c', 7)").await;
        let mut host = sink.spawn("run");
        sink.verified(&mut host).await;
        assert!(stop(host).await.contains("a view was removed"));
        assert_eq!(sink.visible(Some("t")).await, None, "{kind:?}");
        assert_eq!(sink.visible(Some("u")).await, Some(3), "{kind:?}");
        assert_eq!(sink.incarnation("u").await, second);

        sink.edit(U, &format!("{T}{U}"));
        sink.verified(&mut sink.spawn("run")).await;
    }
}

#[tokio::test]
async fn a_released_component_stops_with_its_target_intact_until_it_is_upgraded() {
    let (mut sink, host) = Deployed::start(Kind::Released).await;
    stop(host).await;
    let before = sink.committed().await.unwrap();
    sink.swap("k int, w date", "(9, NULL)").await;
    sink.command("run")
        .await
        .assert(1, &["error[schema-mismatch]", "upgrade it"]);
    sink.edit(T, &format!("{T}{U}"));
    sink.command("run")
        .await
        .assert(1, &["error[configuration-changed]"]);
    assert_eq!(sink.committed().await, Some(before));
    assert_eq!(sink.visible(None).await, Some(2));
    sink.component = e2e::component().unwrap();
    sink.verified(&mut sink.spawn("run")).await;
}

#[tokio::test]
async fn a_receiver_gets_each_row_once_more_after_its_columns_were_replaced() {
    let (mut sink, host) = Deployed::start(Kind::Turbopuffer).await;
    stop(host).await;
    sink.create("green.t", "k int, added text", "(1, 'a'), (2, 'b')")
        .await;
    let receiver = event_receiver::Server::start().await.unwrap();
    let url = receiver.url();
    let table = Table {
        name: "blue.t".into(),
        columns: vec!["k".into()],
    };
    sink.component = e2e::guest("webhook").unwrap();
    sink.config = sink
        .world
        .config_for(
            &sink.component,
            &table,
            &url,
            &format!("url = '{url}/hook'"),
        )
        .unwrap();
    sink.edit(
        "[source]",
        "[checkpoint]\nstore = 'file:events'\n[source]\non_schema_change = 'follow'",
    );
    let mut host = sink.spawn("run");
    let mut committed = async || {
        let time = sink.now().await;
        let frontier = || {
            let text = std::fs::read_to_string(sink.world.file("events")).ok()?;
            text.split_once(r#""frontier":""#)?
                .1
                .split('"')
                .next()?
                .parse::<u64>()
                .ok()
        };
        host.until("a commit", async |_| frontier() > Some(time))
            .await;
    };
    committed().await;
    sink.control.swap_schemas("blue", "green").unwrap();
    sink.source("DROP TABLE green.t; INSERT INTO blue.t VALUES (3, 'c')")
        .await;
    committed().await;
    let events = event_receiver::Record::new(&receiver.received())
        .unwrap()
        .events;
    let mut added: Vec<_> = events
        .iter()
        .map(|event| event.row["added"].as_str())
        .collect();
    added.sort_unstable();
    assert_eq!(added, [None, None, Some("a"), Some("b"), Some("c")]);
}
