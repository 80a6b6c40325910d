//! What the messages contain, and the commands around a sink.

use std::collections::BTreeSet;

use serde_json::json;

use super::{FIFO, SOURCE, Site, TOPIC, event, stop};

#[tokio::test(flavor = "multi_thread")]
async fn any_key_and_character_arrives_unchanged_and_a_key_keeps_its_group() {
    let long = "k".repeat(2000);
    let texts = [
        "",
        "a b",
        "\"\\\n\u{1}",
        "é😀",
        "\u{fffe}\u{ffff}",
        "{{sign:aws}}",
        &long,
    ];
    for target in [FIFO, TOPIC] {
        let site = Site::new(target).await;
        let rows = texts.map(|text| format!("('{text}', '{text}')")).join(",");
        site.sql(&format!("INSERT INTO a VALUES {rows}, (NULL, NULL)"))
            .await;
        site.configure("one", SOURCE);
        let mut host = site.run("one").await;
        site.sql("DELETE FROM a").await;
        site.caught_up("one", &mut host).await;

        let messages = site.messages();
        for key in texts.map(Some).into_iter().chain([None]) {
            let own = messages
                .iter()
                .filter(|message| event(message)["row"]["k"] == json!(key));
            let [put, delete] = own.collect::<Vec<_>>()[..] else {
                panic!("{target:?}: {key:?} has other messages\n{}", host.output());
            };
            assert_eq!(event(put)["row"]["v"], json!(key));
            assert!(!put.group.is_empty() && put.group == delete.group);
            for (message, op) in [(put, "put"), (delete, "delete")] {
                let key = &event(message)["idempotency_key"];
                let attributes = json!({ "view": "a", "op": op, "idempotency_key": key });
                assert_eq!(json!(message.attributes), attributes);
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_rows_of_two_views_and_two_sinks_are_not_duplicates() {
    for target in [FIFO, TOPIC] {
        let site = Site::new(target).await;
        site.sql("INSERT INTO a VALUES ('1', 'x')").await;
        site.sql("INSERT INTO b VALUES ('1', 'x')").await;
        let views = "source.views = [{ object = 'a', key = ['k'] }, { object = 'b', key = ['k'] }]";
        site.configure("one", views);
        site.configure("two", SOURCE);
        let (mut one, mut two) = tokio::join!(site.run("one"), site.run("two"));
        site.sql("UPDATE a SET v = 'y'").await;
        site.caught_up("one", &mut one).await;
        site.caught_up("two", &mut two).await;

        let events = site.events();
        let mut rows: Vec<_> = events
            .iter()
            .map(|event| json!([event["view"], event["row"]["v"]]).to_string())
            .collect();
        rows.sort();
        let expected = [["a", "x"], ["a", "x"], ["a", "y"], ["a", "y"], ["b", "x"]];
        assert_eq!(rows, expected.map(|row| json!(row).to_string()));
        let keys: BTreeSet<_> = events
            .iter()
            .map(|event| event["idempotency_key"].as_str())
            .collect();
        assert_eq!(keys.len(), 5);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_has_its_previous_row_in_each_format() {
    for (target, format, within) in [
        (FIFO, "before-after", ""),
        (FIFO, "debezium", ""),
        (TOPIC, "cloudevents", "/data"),
    ] {
        let site = Site::new(target).await;
        site.sql("INSERT INTO a VALUES ('1', 'paid')").await;
        site.configure("one", &format!("{SOURCE}\nsink.event_format = '{format}'"));
        let mut host = site.run("one").await;
        site.sql("UPDATE a SET v = 'shipped'").await;
        site.caught_up("one", &mut host).await;
        let [snapshot, update] = &site.messages()[..] else {
            panic!("{format}: {:?}", site.events());
        };
        assert_eq!(snapshot.group, update.group);
        let expected = (format == "cloudevents").then_some("application/cloudevents+json");
        assert_eq!(json!(update.attributes)["content-type"].as_str(), expected);
        let update = event(update);
        let update = update.pointer(within).unwrap();
        assert_eq!(
            [&update["before"]["v"], &update["after"]["v"]],
            ["paid", "shipped"]
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_oversized_row_is_a_dead_letter_that_can_be_replayed_if_the_service_allows() {
    for (target, above_service_limit) in [(FIFO, 1 << 20), (TOPIC, 7_600_000)] {
        let site = Site::new(target).await;
        // The large rows do not fit into one SQS batch.
        let sizes = [1, 400_000, 400_000, 400_000, above_service_limit];
        for (key, size) in sizes.into_iter().enumerate() {
            site.sql(&format!(
                "INSERT INTO a VALUES ('{key}', '{}')",
                "x".repeat(size)
            ))
            .await;
        }
        if target == FIFO {
            site.server.set_max_message_bytes(site.queue, Some(1024));
            site.configure("one", SOURCE);
        } else {
            site.configure("one", &format!("{SOURCE}\nsink.max_bytes = 1024"));
        }
        stop(site.run("one").await).await;
        let letters = || std::fs::read_to_string(site.world.file("one.letters")).unwrap();
        assert_eq!((site.messages().len(), letters().lines().count()), (1, 4));

        site.server.set_max_message_bytes(site.queue, None);
        site.configure("one", SOURCE);
        let replay = site
            .command("dlq replay --all --yes --config one.toml")
            .await;
        let counts = (site.messages().len(), letters().lines().count());
        assert_eq!(counts, (4, 1), "{}", replay.output);
        assert!(letters().contains("message-too-large"));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn init_and_check_send_nothing_and_retire_leaves_the_messages() {
    for target in [FIFO, TOPIC] {
        let site = Site::new(target).await;
        site.sql("INSERT INTO a VALUES ('1', 'x')").await;
        let sink = site.service.sink();
        let url = site.server.create(site.queue);
        let init = site
            .command(&format!("init {sink} --from a --key k --to {url}"))
            .await;
        assert!(init.assert_clean().contains("0 errors"));
        assert_eq!(site.messages(), []);

        let mut host = site.start("run");
        host.until("a message", async |_| site.messages().len() == 1)
            .await;
        stop(host).await;
        site.command("check").await.assert_clean();
        site.command("retire --yes").await.assert_clean();
        assert_eq!(site.messages().len(), 1);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn typed_rows_arrive_as_nested_json_in_the_group_of_their_text_key() {
    // `meta` looks like the boundary between two changes.
    let row = json!({
        "k": "2026-02-01T15:00:00Z", "tags": ["green leaf", null], "meta": [{}, {"i": 1, "row": 2}], "image": "AQI=",
    });
    for target in [FIFO, TOPIC] {
        let site = Site::new(target).await;
        site.sql("CREATE TABLE c (k timestamptz, tags text[], meta jsonb, image bytea) WITH (RETAIN HISTORY FOR '1h')").await;
        site.sql(r#"INSERT INTO c VALUES ('2026-02-01 15:00:00+00', '{"green leaf",NULL}', '[{},{"i":1,"row":2}]', '\x0102')"#).await;
        site.configure("one", "source = { object = 'c', key = ['k'] }");
        for command in [
            "run --once",
            "resnapshot --typed-values --yes",
            "run --typed-values --once",
        ] {
            site.command(&format!("{command} --config one.toml"))
                .await
                .assert_clean();
        }
        let [text, typed] = &site.messages()[..] else {
            panic!("{target:?}: {:?}", site.events());
        };
        assert_eq!(event(text)["row"]["tags"], r#"{"green leaf",NULL}"#);
        assert_eq!(event(typed)["row"], row);
        assert_eq!(text.group, typed.group);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_first_snapshot_of_an_added_view_is_ignored_too() {
    const BOTH: &str = "source.views = [{ object = 'a', key = 'k' }, { object = 'b', key = 'k' }]";
    for target in [FIFO, TOPIC] {
        let site = Site::new(target).await;
        site.sql("INSERT INTO b VALUES ('old', 'v')").await;
        for source in [SOURCE, BOTH] {
            site.configure("one", source);
            let once = site.command("run --once --config one.toml --set sink.snapshot=ignore");
            once.await.assert(0, &[]);
        }
        site.sql("INSERT INTO b VALUES ('new', 'v')").await;
        stop(site.run("one").await).await;
        let keys = site
            .events()
            .into_iter()
            .map(|event| event["row"]["k"].clone());
        assert_eq!(Vec::from_iter(keys), ["new"]);
    }
}
