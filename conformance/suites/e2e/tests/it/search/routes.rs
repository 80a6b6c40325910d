//! An index or a filtered alias for each value of a column.
#![allow(clippy::unwrap_used, reason = "only tests use it")]

use e2e::{Search, Table, edited};
use serde_json::json;

use super::operate::command;
use super::{run, table};

/// The ids that readers find under the sink's alias with this suffix, or `None` without such an alias.
async fn ids(search: &Search, suffix: &str) -> Option<String> {
    let path = format!("/{}{suffix}/_search?size=100", search.alias);
    let found = search.ask("POST", &path, &json!({})).await.unwrap()?;
    let hits = found["hits"]["hits"].as_array().unwrap();
    let mut ids = Vec::from_iter(hits.iter().map(|hit| hit["_id"].as_str().unwrap()));
    ids.sort_unstable();
    Some(ids.join(" "))
}

fn config(search: &Search, table: &Table, setting: &str) -> String {
    let alias = &search.alias;
    let plain = format!("index = \"{alias}\"\n");
    let routed = format!("{setting} = \"{alias}-{{v}}\"\n");
    let kept = if setting == "alias" { &plain } else { "" };
    edited(
        &search.config(table).unwrap(),
        &plain,
        &format!("{kept}{routed}"),
    )
}

async fn succeeds(search: &Search, words: &str) -> String {
    let ended = command(search, words).await;
    assert_eq!(ended.code, Some(0), "{words}: {}", ended.output);
    ended.output
}

#[tokio::test(flavor = "multi_thread")]
async fn each_value_has_its_rows_under_their_own_ids_through_moves_snapshots_and_repairs() {
    for setting in ["index", "alias"] {
        let search = Search::start().await.unwrap();
        let table = table(&search, 3).await;
        let config = config(&search, &table, setting);
        let mut host = search.host_with(&config).unwrap();
        search.caught_up(&table, &mut host).await.unwrap();
        run(&search, &table, &["UPDATE t SET v = 'New' WHERE k = 1"]).await;
        search.caught_up(&table, &mut host).await.unwrap();
        host.until("the new alias", async |_| {
            ids(&search, "-New").await.is_some()
        })
        .await;
        host.kill_9().unwrap();
        for (suffix, expected) in [
            ("", "0 1 2"),
            ("-old", "0 2"),
            ("-New", "1"),
            ("-*", "0 1 2"),
        ] {
            assert_eq!(
                ids(&search, suffix).await.unwrap(),
                expected,
                "{setting} {suffix}"
            );
        }

        let destination = if setting == "index" {
            "--row v=old"
        } else {
            ""
        };
        let explained = succeeds(&search, &format!("explain -- --row k=2 {destination}")).await;
        assert!(explained.contains("delivered and equal"), "{explained}");

        let path = format!("/{}-old/_doc/9?refresh=true", search.alias);
        search
            .ask("PUT", &path, &json!({ "k": 9, "v": "old" }))
            .await
            .unwrap();
        assert_ne!(command(&search, "verify").await.code, Some(0));
        succeeds(&search, "verify -- --repair --yes").await;
        assert_eq!(ids(&search, "-old").await.unwrap(), "0 2");

        run(&search, &table, &["UPDATE t SET v = 'last' WHERE k <> 1"]).await;
        succeeds(&search, "resnapshot -- --yes").await;
        succeeds(&search, "run -- --once").await;
        assert_eq!(ids(&search, "-old").await, None);
        assert_eq!(ids(&search, "-last").await.unwrap(), "0 2");
        assert_eq!(ids(&search, "-*").await.unwrap(), "0 1 2");
        succeeds(&search, "verify").await;
        assert!(!succeeds(&search, "check").await.contains("has no filter"));

        succeeds(&search, "retire -- --yes").await;
        let path = format!("/{}*/_alias?expand_wildcards=all", search.alias);
        let left = search.ask("GET", &path, &json!({})).await.unwrap().unwrap();
        assert_eq!(
            left.as_object().unwrap().len(),
            1,
            "only the control index: {left}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_without_a_possible_alias_is_a_dead_letter_and_hidden_until_it_is_mended() {
    for setting in ["index", "alias"] {
        let search = Search::start().await.unwrap();
        let table = table(&search, 4).await;
        search
            .world
            .config_file(&config(&search, &table, setting))
            .unwrap();
        succeeds(&search, "run -- --once").await;
        let changes = [
            "UPDATE t SET v = NULL WHERE k = 0",
            "UPDATE t SET v = 'a,*' WHERE k = 1",
            "UPDATE t SET v = 'control' WHERE k = 2",
        ];
        run(&search, &table, &changes).await;
        command(&search, "run -- --once").await;
        assert_eq!(ids(&search, "").await.unwrap(), "3");
        let letters = succeeds(&search, "dlq list").await;
        assert!(letters.contains(": 3 invalid-destination"), "{letters}");

        run(&search, &table, &["UPDATE t SET v = 'old' WHERE k < 3"]).await;
        succeeds(&search, "run -- --once").await;
        assert_eq!(ids(&search, "-old").await.unwrap(), "0 1 2 3");
        let letters = succeeds(&search, "dlq list").await;
        assert_eq!(letters.matches("(superseded)").count(), 3, "{letters}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_changes_between_one_index_and_several_only_with_a_snapshot() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 2).await;
    let plain = search.config(&table).unwrap();
    search.world.config_file(&plain).unwrap();
    succeeds(&search, "run -- --once").await;
    for (config, of_value) in [
        (config(&search, &table, "index"), Some("0 1")),
        (config(&search, &table, "alias"), Some("0 1")),
        (plain, None),
    ] {
        search.world.config_file(&config).unwrap();
        let refused = command(&search, "run -- --once").await;
        assert!(
            refused.code == Some(1) && refused.output.contains("resnapshot"),
            "{}",
            refused.output
        );
        succeeds(&search, "resnapshot -- --yes").await;
        assert_eq!(ids(&search, "").await.unwrap(), "0 1");
        succeeds(&search, "run -- --once").await;
        assert_eq!(ids(&search, "").await.unwrap(), "0 1");
        assert_eq!(ids(&search, "-old").await.as_deref(), of_value);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_in_two_indices_is_reported_until_it_is_unique_and_each_index_stays_right() {
    for is_in_snapshot in [false, true] {
        let search = Search::start().await.unwrap();
        let table = table(&search, 2).await;
        let config = config(&search, &table, "index");
        search.world.config_file(&config).unwrap();
        if !is_in_snapshot {
            succeeds(&search, "run -- --once").await;
        }
        run(&search, &table, &["INSERT INTO t VALUES (1, 'new')"]).await;
        for _ in 0..2 {
            assert_eq!(command(&search, "run -- --once").await.code, Some(4));
            let letters = succeeds(&search, "dlq list").await;
            assert!(letters.contains(": 1 key-violation"), "{letters}");
        }
        assert_eq!(ids(&search, "-old").await.unwrap(), "0 1");
        assert_eq!(ids(&search, "-new").await.unwrap(), "1");
        assert_ne!(command(&search, "check").await.code, Some(0));
        succeeds(&search, "verify").await;
        assert_eq!(
            command(&search, "dlq replay -- --all --yes").await.code,
            Some(1)
        );
        let letters = succeeds(&search, "dlq list").await;
        assert!(
            letters.contains(": 1 key-violation") && !letters.contains("superseded"),
            "{letters}"
        );

        let changes = [
            "INSERT INTO t VALUES (0, 'old')",
            "DELETE FROM t WHERE k = 1 AND v = 'old'",
        ];
        run(&search, &table, &changes).await;
        command(&search, "run -- --once").await;
        assert_eq!(ids(&search, "-old").await.unwrap(), "0");
        let changes = [
            "DELETE FROM t WHERE k = 0",
            "INSERT INTO t VALUES (0, 'new')",
        ];
        run(&search, &table, &changes).await;
        succeeds(&search, "run -- --once").await;
        assert_eq!(ids(&search, "").await.unwrap(), "0 1");
        assert_eq!(ids(&search, "-new").await.unwrap(), "0 1");
        assert!(
            succeeds(&search, "dlq list")
                .await
                .contains("no dead letters")
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_row_without_a_destination_keeps_its_dead_letter_when_its_twin_leaves() {
    let search = Search::start().await.unwrap();
    let table = table(&search, 1).await;
    let config = config(&search, &table, "index");
    search.world.config_file(&config).unwrap();
    succeeds(&search, "run -- --once").await;
    let changes = [
        "INSERT INTO t VALUES (0, NULL)",
        "DELETE FROM t WHERE v = 'old'",
    ];
    run(&search, &table, &changes).await;
    assert_eq!(command(&search, "run -- --once").await.code, Some(4));
    let letters = succeeds(&search, "dlq list").await;
    assert!(letters.contains(": 1 invalid-destination"), "{letters}");
}
