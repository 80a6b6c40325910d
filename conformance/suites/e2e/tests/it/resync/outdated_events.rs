//! A replay sends every event, and follows an outdated one by the current row of its key.

use e2e::deliveries;

use super::duplicates::PAIRED;
use super::{ORDERS, Site};

const REJECTS: &str = "sink.statuses = { 422 = 'reject' }";
const REPLAY: &str = "dlq replay --all --yes";

impl Site {
    /// Returns the events since the last call in their order, as `KEY=VALUE` or `-KEY`.
    fn take_changes(&self) -> Vec<String> {
        let events = deliveries(&self.receiver).unwrap().into_iter();
        let events = events.map(|event| match event.value {
            Some(value) => format!("{}={value}", event.key),
            None => format!("-{}", event.key),
        });
        drop(self.receiver.take_received());
        events.collect()
    }

    async fn change_and_run(&self, statement: &str) {
        self.sql(&[statement]).await;
        self.command("run --once", 0).await;
    }

    /// Gives the keys 1 to 3 a rejected event. Then the first is deleted, and the second is updated.
    async fn with_outdated_events(format: &str) -> Self {
        let site = Self::new().await;
        site.configure_webhook(&[REJECTS, "sink.in_flight = 1", format]);
        site.command("run --once", 0).await;
        site.refuse_bad(422);
        site.change_and_run("UPDATE data.blue SET v = 'bad' WHERE k <= 3")
            .await;
        site.sql(&["DELETE FROM data.blue WHERE k = 1"]).await;
        site.change_and_run("UPDATE data.blue SET v = 'new' WHERE k = 2")
            .await;
        site.world.lose_history(ORDERS).await.unwrap();
        site.take_changes();
        site
    }

    async fn letter_count(&self) -> usize {
        self.kept_values("").await.len()
    }
}

/// Sorts events by their keys, and keeps the order of each key's events.
fn by_key(mut events: Vec<String>) -> Vec<String> {
    events.sort_by_key(|event| event.chars().find(char::is_ascii_digit));
    events
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_outdated_event_is_followed_by_the_current_row_or_a_delete() {
    for format in ["", PAIRED] {
        let site = Site::with_outdated_events(format).await;
        site.receiver.refuse(|_| None);
        site.command(REPLAY, 0).await;
        let expected = ["1=bad", "-1", "2=bad", "2=new", "3=bad"];
        assert_eq!(by_key(site.take_changes()), expected, "{format}");
        assert_eq!(site.letter_count().await, 0);

        site.world.lose_history(ORDERS).await.unwrap();
        site.command("run --once", 0).await;
        assert_eq!(site.take_changes(), [""; 0], "{format}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_dead_letter_of_an_outdated_event_stays_until_the_current_row_has_arrived() {
    for (status, reason) in [(422, "must follow it"), (403, "403")] {
        let site = Site::with_outdated_events("").await;
        site.receiver.refuse(move |request| {
            let body = String::from_utf8_lossy(&request.body);
            body.contains(r#""v":"new""#).then_some(status)
        });
        let output = site.command(REPLAY, 1).await;
        assert!(output.contains(reason), "{output}");
        assert_ne!(site.letter_count().await, 0);
        site.command("dlq list --json", 0)
            .await
            .lines()
            .for_each(|letter| {
                assert!(!letter.contains(r#""is_superseded":true"#), "{letter}");
            });

        site.receiver.refuse(|_| None);
        site.command(REPLAY, 0).await;
        let mut events = site.take_changes();
        events.retain(|event| event.starts_with('2'));
        assert_eq!(events[events.len() - 2..], ["2=bad", "2=new"]);
        assert_eq!(site.letter_count().await, 0);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn no_row_follows_an_event_that_is_rejected_again() {
    let site = Site::with_outdated_events("").await;
    site.command(REPLAY, 1).await;
    assert_eq!(site.take_changes(), [""; 0]);
    assert_eq!(site.letter_count().await, 3);
    let listed = site.command("dlq list", 0).await;
    assert_eq!(listed.matches("(superseded)").count(), 2, "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn events_that_are_still_current_are_replayed_without_reading_the_view() {
    let site = Site::new().await;
    site.configure_webhook(&[REJECTS]);
    site.command("run --once", 0).await;
    site.refuse_bad(422);
    site.change_and_run("UPDATE data.blue SET v = 'bad' WHERE k = 1")
        .await;
    site.world.lose_history(ORDERS).await.unwrap();
    site.change_and_run("UPDATE data.blue SET v = 'new' WHERE k = 2")
        .await;
    site.sql(&["UPDATE data.blue SET v = 'later' WHERE k = 3"])
        .await;
    site.world.lose_history(ORDERS).await.unwrap();
    site.take_changes();

    site.receiver.refuse(|_| None);
    site.command(REPLAY, 0).await;
    assert_eq!(site.take_changes(), ["1=bad"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_quota_below_the_number_of_outdated_events_lets_their_replay_finish() {
    let site = Site::with_stock_flags(false).await;
    site.recreate("WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM data.blue")
        .await;
    site.configure_webhook(&[REJECTS]);
    site.command("run --once", 0).await;
    site.refuse_bad(422);
    site.change_and_run("UPDATE data.blue SET v = 'bad'").await;
    site.change_and_run("DELETE FROM data.blue").await;
    site.receiver.refuse(|_| None);
    site.take_changes();

    let replay = format!("{REPLAY} --set limits.http_rate=4/day");
    for code in [1, 1, 0] {
        site.command(&replay, code).await;
    }
    let expected = (1..=5).flat_map(|key| [format!("{key}=bad"), format!("-{key}")]);
    assert_eq!(by_key(site.take_changes()), Vec::from_iter(expected));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_condition_sees_the_current_row_as_a_change_of_the_replayed_one() {
    for (condition, expected) in [
        (
            "after.v == 'bad' or kind == 'delete'",
            &["1=bad", "-1", "2=bad"][..],
        ),
        ("row.v == 'bad'", &["1=bad", "-1", "2=bad"]),
        (
            "after.v contains 'bad' and not before.v contains 'bad'",
            &["1=bad", "2=bad"],
        ),
    ] {
        let site = Site::new().await;
        site.configure_webhook(&[PAIRED, &format!("sink.when = \"{condition}\"")]);
        site.command("run --once", 0).await;
        site.refuse_bad(413);
        site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k <= 2"])
            .await;
        site.command("run --once", 4).await;
        site.sql(&[
            "DELETE FROM data.blue WHERE k = 1",
            "UPDATE data.blue SET v = 'still bad' WHERE k = 2",
        ])
        .await;
        site.receiver.refuse(|_| None);
        // The receiver has not got the second change of key 2, so its dead letter is still open.
        site.command("run --once", 4).await;
        site.take_changes();

        site.command(REPLAY, 0).await;
        assert_eq!(by_key(site.take_changes()), expected, "{condition}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_current_row_follows_if_only_one_of_two_events_is_rejected_again() {
    let site = Site::new().await;
    site.configure_webhook(&[REJECTS]);
    site.command("run --once", 0).await;
    site.refuse_bad(422);
    for value in ["bad", "bad again", "new"] {
        site.change_and_run(&format!("UPDATE data.blue SET v = '{value}' WHERE k = 1"))
            .await;
    }
    site.take_changes();
    site.receiver.refuse(|request| {
        let body = String::from_utf8_lossy(&request.body);
        body.contains("bad again").then_some(422)
    });
    site.command(REPLAY, 1).await;
    assert_eq!(site.take_changes(), ["1=bad", "1=new"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_outdated_event_of_a_duplicated_key_stays_open() {
    let site = Site::with_outdated_events("").await;
    site.receiver.refuse(|_| None);
    site.insert_rows("(2, 'twin')").await;
    site.command("run --once", 4).await;
    let output = site
        .command("dlq replay --category http-422 --yes", 1)
        .await;
    assert!(output.contains("is duplicated"), "{output}");
    assert_eq!(site.kept_values("").await, ["bad", "twin"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_replay_at_another_address_reopens_the_dead_letters_of_the_worker() {
    let site = Site::with_outdated_events("").await;
    site.command("run --once", 0).await;
    site.receiver.refuse(|request| {
        let body = String::from_utf8_lossy(&request.body);
        body.contains(r#""v":"new""#).then_some(422)
    });
    let url = e2e::edited(site.world.url(), "127.0.0.1", "localhost");
    let replay = site.start_with(REPLAY, &[("MATERIALIZE_URL", &url)]);
    let ended = replay.end(e2e::PATIENCE).await.unwrap();
    ended.assert(1, &["must follow it"]);
    let listed = site.command("dlq list", 0).await;
    assert!(
        listed.contains("1 dead letter") && !listed.contains("(superseded)"),
        "{listed}"
    );
}
