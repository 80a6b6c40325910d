//! `resend --since` repeats an event sink's events, and leaves no key with an old row.

use serde_json::Value;

use super::{Event, Site};

/// Changes the rows of both customers between two times, and two keys again afterwards. Returns the
/// options for that period, and the events that the sink has sent for it.
async fn change_rows(site: &Site) -> (String, Vec<Event>) {
    site.catch_up().await;
    site.sql("UPDATE $ SET v = 'early' WHERE k = 1").await;
    site.catch_up().await;
    site.take_events();
    let since = site.json("status").await["frontier"].clone();
    // The other customer's rows take positions within the same timestamps.
    site.sql("INSERT INTO $ VALUES (0, 8, 'other'), (6, 7, 'f')")
        .await;
    site.sql("UPDATE $ SET v = 'old' WHERE k <= 1").await;
    site.sql("DELETE FROM $ WHERE k IN (2, 4)").await;
    site.sql("UPDATE $ SET customer = 8 WHERE k = 3").await;
    site.catch_up().await;
    let events = site.take_events();
    let until = site.json("status").await["frontier"].clone();
    site.sql("UPDATE $ SET v = 'new' WHERE k = 1").await;
    site.sql("DELETE FROM $ WHERE k = 6").await;
    site.catch_up().await;
    site.take_events();
    let [since, until] = [&since, &until].map(|time| time.as_str().unwrap());
    (format!("--since {since} --until {until}"), events)
}

async fn repeats_the_original_events(settings: &str) {
    let site = Site::events(settings).await;
    let (period, original) = change_rows(&site).await;
    let counted = site.json(&format!("resend {period} --dry-run")).await;
    assert_eq!(counted["selected"], original.len());
    assert_eq!(site.take_events(), []);

    let line = format!("resend {period} --where \"customer = 7\" --yes");
    let report = site.json(&line).await;
    assert_eq!([&report["sent"], &report["followed"]], [4, 2], "{report}");
    let resent = site.take_events();
    let changes = |is_original: bool| {
        let events = resent
            .iter()
            .filter(|event| original.contains(event) == is_original);
        Vec::from_iter(events.map(|event| event.change.as_str()))
    };
    // A row that stops matching is an update, and not a delete.
    assert_eq!(changes(true), ["6=f", "1=old", "-2", "3=c"]);
    assert_eq!(changes(false), ["-6", "1=new"]);
    let place = |change| resent.iter().position(|event| event.change == change);
    assert!(place("6=f") < place("-6") && place("1=old") < place("1=new"));

    site.catch_up().await;
    assert_eq!(site.take_events(), []);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_period_has_its_original_events_in_order_and_current_rows_follow() {
    repeats_the_original_events("").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn the_events_have_their_original_previous_rows() {
    repeats_the_original_events("sink.event_format = 'before-after'").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_killed_resend_can_be_repeated_while_its_keys_change() {
    let site = Site::events("").await;
    let (period, _) = change_rows(&site).await;
    let mut worker = site.start("run");
    site.committed(&mut worker).await;
    let line = format!("resend {period} --where \"k = 1\" --yes");
    site.refuse("\"new\"", 503);
    let mut resend = site.start(&line);
    let has_old_event = async |_: &_| !site.receiver.received().is_empty();
    resend.until("the old event", has_old_event).await;
    site.sql("UPDATE $ SET v = 'newest' WHERE k = 1").await;
    resend.kill_9().unwrap();

    site.receiver.refuse(|_| None);
    site.run(&line).await.assert(0, &["sent 1 event"]);
    site.committed(&mut worker).await;
    assert_eq!(site.take_changes(), ["1=old", "1=old", "1=new", "1=newest"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn an_old_event_is_an_open_dead_letter_until_the_current_row_has_followed_it() {
    for status in [503, 422] {
        let site = Site::events("").await;
        let (period, _) = change_rows(&site).await;
        let line = format!("resend {period} --where \"k = 1\" --yes");
        site.refuse("\"new\"", status);
        if status == 503 {
            let mut resend = site.start(&line);
            let has_old_event = async |_: &_| !site.receiver.received().is_empty();
            resend.until("the old event", has_old_event).await;
            resend.kill_9().unwrap();
        } else {
            site.run(&line).await.assert(1, &["dlq"]);
        }
        assert_eq!(site.take_changes(), ["1=old"]);

        site.receiver.refuse(|_| None);
        site.run("run --once")
            .await
            .assert(4, &["1 row is a dead letter"]);
        site.run("dlq replay --all --yes").await.assert(0, &[]);
        assert_eq!(site.take_changes(), ["1=old", "1=new"]);
        site.catch_up().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_key_is_left_out_while_it_is_duplicated_and_from_such_a_period() {
    let site = Site::events("").await;
    site.catch_up().await;
    let since = site.json("status").await["frontier"].clone();
    site.sql("UPDATE $ SET v = 'new' WHERE k = 2").await;
    site.sql("INSERT INTO $ VALUES (1, 9, 'twin')").await;
    site.run("run --once").await;
    site.take_events();
    let current = "resend --where \"k = 1\" --yes";
    site.run(current)
        .await
        .assert(1, &["its key is duplicated"]);
    assert_eq!(site.take_events(), []);

    site.sql("DELETE FROM $ WHERE v = 'twin'").await;
    site.run("run --once").await;
    site.take_events();
    let period = format!("resend --since {} --yes", since.as_str().unwrap());
    site.run(&period)
        .await
        .assert(1, &["its key is duplicated"]);
    assert_eq!(site.take_changes(), ["2=new"]);
    site.run(current).await.assert(0, &["sent 1 row"]);
    assert_eq!(site.take_changes(), ["1=a"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn each_resend_at_one_frontier_gives_current_rows_new_idempotency_keys() {
    let site = Site::events("").await;
    let (period, _) = change_rows(&site).await;
    let mut seen = Vec::new();
    for options in ["", "", &period, &period] {
        let line = format!("resend --where \"k = 1\" {options} --yes");
        site.run(&line).await.assert(0, &[]);
        let current = site.take_events().pop().unwrap();
        assert_eq!(current.change, "1=new");
        assert!(!seen.contains(&current), "{current:?}");
        seen.push(current);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_period_without_history_is_refused_with_the_earliest_time() {
    let site = Site::events("").await;
    site.lose_history().await;
    site.catch_up().await;
    site.take_events();
    let ended = site.run("resend --since 2days --yes").await;
    ended.assert(1, &["period-lost", "its history now begins at about 20"]);
    assert_eq!(site.take_events(), []);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the test components"]
async fn a_custom_sink_that_counts_rows_gets_the_matching_changes_as_they_were() {
    let mut site = Site::events("").await;
    let component = e2e::guest("events").unwrap();
    let webhook_only = "sink.statuses = { 422 = 'reject' }\nsink.in_flight = 1";
    site.config = e2e::edited(&site.config, webhook_only, "");
    site.config = e2e::edited(&site.config, "builtin:webhook", component.to_str().unwrap());
    // Each change has its timestamp and ordinal. Its position in a batch is not part of it.
    let take_changes = || {
        let requests = site.receiver.take_received().into_iter();
        let changes = requests
            .flat_map(|request| serde_json::from_slice::<Vec<Value>>(&request.body).unwrap());
        let parts = |change: Value| ["row", "op", "ts", "ord"].map(|name| change[name].clone());
        Vec::from_iter(changes.map(parts))
    };
    site.catch_up().await;
    take_changes();
    let since = site.json("status").await["frontier"].clone();
    site.sql("UPDATE $ SET v = 'new'").await;
    site.catch_up().await;
    let mut original = take_changes();
    original.retain(|[row, ..]| row["customer"] == 8);
    assert_eq!(original.len(), 4);

    let line = "resend --where \"customer = 8\" --yes";
    site.run(line).await.assert(2, &["counts rows"]);
    let line = format!("{line} --since {}", since.as_str().unwrap());
    site.run(&line).await.assert(0, &["sent 4 events"]);
    assert_eq!(take_changes(), original);
    let explanation = site.json("explain --row customer=8").await;
    assert_eq!(explanation["verdict"], "committed");
    assert_eq!(explanation["view_rows"].as_array().unwrap().len(), 2);
}
