//! Attributes and ordering groups that columns give.

use super::{FIFO, SOURCE, STANDARD, Service, Site, TOPIC, event};

const PREVIOUS_ROWS: &str = "sink.event_format = 'before-after'";

fn group_setting(service: Service) -> &'static str {
    match service {
        Service::Sqs => "sink.message_group",
        Service::PubSub => "sink.ordering_key",
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_key_keeps_its_order_while_its_group_changes() {
    for target in [FIFO, STANDARD, TOPIC] {
        let site = Site::new(target).await;
        let group = group_setting(target.0);
        let attributes = "sink.attributes = { both = '{v}:{k}', region = 'eu' }";
        site.configure(
            "one",
            &format!("{SOURCE}\n{PREVIOUS_ROWS}\n{attributes}\n{group} = 'g-{{v}}'"),
        );
        site.sql("INSERT INTO a VALUES ('1', 'x:0'), ('2', 'x:0')")
            .await;
        assert_eq!(
            site.command("run --once --config one.toml").await.code,
            Some(0)
        );
        // The following changes share a batch, in which the key's first group has many earlier messages.
        site.sql("INSERT INTO a SELECT g::text, 'x:0' FROM generate_series(100, 130) g")
            .await;
        let values = ["x:0", "x:1", "x:2", "x:1", "x:0"];
        for value in &values[1..] {
            site.sql(&format!("UPDATE a SET v = '{value}' WHERE k = '1'"))
                .await;
        }
        site.sql("DELETE FROM a WHERE k = '1'").await;
        assert_eq!(
            site.command("run --once --config one.toml").await.code,
            Some(0)
        );

        let mut messages = site.messages();
        messages.retain(|message| event(message)["row"]["k"] == "1");
        assert_eq!(messages.len(), 6);
        for (message, value) in messages.iter().zip(values.into_iter().chain(["x:0"])) {
            assert_eq!(message.group, format!("g-{value}"), "{target:?}");
            assert_eq!(
                message.attributes["both"],
                format!("{}:1", value.replace(':', "%3A"))
            );
            assert_eq!(message.attributes["region"], "eu");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_null_or_a_value_that_the_service_refuses_is_a_dead_letter() {
    for target in [FIFO, TOPIC] {
        let site = Site::new(target).await;
        let group = group_setting(target.0);
        site.configure(
            "one",
            &format!("{SOURCE}\n{PREVIOUS_ROWS}\n{group} = '{{v}}'"),
        );
        let long = "v".repeat(1025);
        site.sql(&format!(
            "INSERT INTO a VALUES ('1', NULL), ('2', ''), ('3', '{long}'), ('4', 'ok')"
        ))
        .await;
        site.command("run --once --config one.toml").await;
        assert_eq!(site.events().len(), 1);
        let letters = site.command("dlq list --config one.toml").await.output;
        assert!(letters.contains(": 3 invalid-destination"), "{letters}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_cannot_work_are_refused_at_the_start() {
    let many = Vec::from_iter((0..100).map(|n| format!("a{n} = '{{k}}'"))).join(", ");
    for (target, reserved) in [(FIFO, "AWS.x"), (TOPIC, "google")] {
        let site = Site::new(target).await;
        for (attributes, problem) in [
            ("v = '{v}'", "a deletion has only the key"),
            ("v = '{w}'", "which no view has"),
            ("k = 'k'", "has no braces"),
            ("k = '{k}{k}'", "needs a separator"),
            ("op = '{k}'", "sets that attribute itself"),
            (&format!("'{reserved}' = '{{k}}'"), "cannot have the name"),
            (&many, "has more than"),
        ] {
            site.configure(
                "one",
                &format!("{SOURCE}\nsink.attributes = {{ {attributes} }}"),
            );
            let ended = site.command("run --once --config one.toml").await;
            assert!(
                ended.code != Some(0) && ended.output.contains(problem),
                "{}",
                ended.output
            );
        }
        let source = "source = { object = 'a', envelope = 'diff' }";
        site.configure(
            "one",
            &format!("{source}\nsink.attributes = {{ v = '{{v}}' }}"),
        );
        let ended = site.command("run --once --config one.toml").await;
        assert_eq!(ended.code, Some(0), "{}", ended.output);
    }
}
