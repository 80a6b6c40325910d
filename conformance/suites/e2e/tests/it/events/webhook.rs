//! The webhook sink.

use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use e2e::{Random, edited};
use event_receiver::{Fault, Record, Server, check_signatures};

use super::{CHECKPOINT, Events, stopped};

const KEY: &str = "whsec_C2FVsBQIhrscChlQIMV+b5sSYspob7oD";

const DAY: Duration = Duration::from_secs(86_400);

/// How old a signature may be, as Standard Webhooks recommends.
const TOLERANCE: Duration = Duration::from_secs(300);

impl Events {
    /// A configuration in which the host signs the requests.
    fn signed(&self, sink: &str) -> String {
        std::fs::write(self.world.file("key"), KEY).unwrap();
        let url = self.receiver.url();
        let header = "headers = { webhook-signature = \"{{sign:hook}}\" }";
        let sections = format!(
            "{CHECKPOINT}\n[secrets.hook_key]\nfile = \"key\"\n[signing.hook]\n\
             type = \"standard-webhooks\"\nsecret = \"hook_key\"\nhosts = [\"{url}\"]"
        );
        self.config(&format!("{header}\n{sink}"), &sections)
    }

    /// What a reader knows about each key after all events, without repeats.
    fn read(&self) -> BTreeMap<u64, Option<String>> {
        let record = Record::new(&self.receiver.received()).unwrap();
        let row = |event: event_receiver::Event| {
            let value = event.row["v"].as_str().map(str::to_owned);
            (event.row["k"].as_u64().unwrap(), value)
        };
        record.events.into_iter().map(row).collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the tools of `cargo xtask setup`"]
async fn every_change_arrives_in_order_signed_and_with_one_key_whatever_is_lost() {
    let events = Events::start("webhook").await;
    let table = &events.table.name;
    let config = events.signed("in_flight = 4");
    // A first snapshot that is interrupted begins again, and does not tell what was deleted meanwhile.
    let mut host = events.host(&config);
    events.committed(&mut host).await;
    host.kill_9().unwrap();
    let mut random = Random::new();
    let mut expected = BTreeMap::new();
    for round in 0..6 {
        let mut host = events.host(&config);
        for step in 0..8 {
            let key = random.below(5);
            let value = format!("{round}-{step}");
            let sql = match expected.get(&key) {
                None | Some(None) => format!("INSERT INTO {table} VALUES ({key}, '{value}')"),
                Some(_) if random.below(4) == 0 => format!("DELETE FROM {table} WHERE k = {key}"),
                Some(_) => format!("UPDATE {table} SET v = '{value}' WHERE k = {key}"),
            };
            events.world.sql(&[&sql]).await.unwrap();
            expected.insert(key, (!sql.starts_with("DELETE")).then_some(value));
            if random.below(3) == 0 {
                events.receiver.order([Fault::LoseAnswer]);
            }
        }
        let what = format!("{expected:?} is not what arrived");
        let is_there = |_: &_| events.read() == expected;
        events.until(&mut host, &what, is_there).await;
        // Perhaps the endpoint has received it, and the host has not committed it.
        host.kill_9().unwrap();
    }
    check_signatures(&events.receiver.received(), KEY).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the tools of `cargo xtask setup`"]
async fn during_a_rotation_either_key_verifies_a_request() {
    const NEXT: &str = "whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw";
    let events = Events::start("webhook").await;
    events.insert(1).await;
    std::fs::write(events.world.file("next"), NEXT).unwrap();
    let rule = format!(
        "[secrets.next]\nfile = 'next'\n[signing.next]\ntype = 'standard-webhooks'\n\
         secret = 'next'\nhosts = ['{}']\n[signing.hook]",
        events.receiver.url()
    );
    let config = edited(&events.signed(""), "[signing.hook]", &rule);
    let listing = |list: &str| edited(&config, "{{sign:hook}}", list);
    for (list, error) in [
        ("{{sign:hook}} {{sign:hook}}", "exactly the header"),
        ("{{sign:hook}} {{sign:other}}", "no signing rule"),
        ("{{sign:hook}},{{sign:next}}", "{{sign:OLD}} {{sign:NEW}}"),
    ] {
        let ended = events.host(&listing(list)).end(e2e::PATIENCE).await;
        ended.unwrap().assert(1, &[error]);
    }
    let mut host = events.host(&listing("{{sign:hook}} {{sign:next}}"));
    events.committed(&mut host).await;
    stopped(host).await;
    let received = events.receiver.received();
    assert_eq!(received.len(), 1);
    for key in [KEY, NEXT] {
        check_signatures(&received, key).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_request_that_times_out_causes_a_warning_that_names_the_limit() {
    let events = Events::start("webhook").await;
    events.insert(1).await;
    events.receiver.order([Fault::NeverAnswer]);
    let config = events.config("", CHECKPOINT);
    let mut host = events.host(&edited(
        &config,
        "http_timeout = \"10s\"",
        "http_timeout = '2s'",
    ));
    events.committed(&mut host).await;
    let ended = stopped(host).await;
    ended.assert(0, &["raise limits.http_timeout", "request-timeout"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_clock_that_is_a_day_behind_is_told_and_changes_no_key() {
    let events = Events::start("webhook").await;
    events.insert(1).await;
    events.receiver.order([Fault::LoseAnswer]);
    let config = events.signed("");
    let mut host = events.host(&config);
    let has_all = |_: &_| events.read().len() == 1;
    events.until(&mut host, "an event", has_all).await;
    host.kill_9().unwrap();

    // The clock of the endpoint is a day ahead of that of the host.
    events.receiver.refuse(|request| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap() + DAY;
        let signed = request.header("webhook-timestamp").parse().unwrap();
        (now - Duration::from_secs(signed) > TOLERANCE).then_some(401)
    });
    events.insert(2).await;
    let ended = events.host(&config).end(e2e::PATIENCE).await.unwrap();
    ended.assert(1, &["http-401", "the system clock"]);

    events.receiver.refuse(|_| None);
    let mut host = events.host(&config);
    let has_all = |_: &_| events.read().len() == 2;
    events.until(&mut host, "a second event", has_all).await;
    stopped(host).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn with_the_diff_envelope_an_update_is_two_events() {
    let events = Events::start("webhook").await;
    let config = edited(
        &events.signed(""),
        "[source]",
        "[source]\nenvelope = \"diff\"",
    );
    let mut host = events.host(&config);
    events.committed(&mut host).await;
    events.insert(1).await;
    let update = format!("UPDATE {} SET v = 'new'", events.table.name);
    events.world.sql(&[&update]).await.unwrap();
    let count = |count| move |receiver: &Server| receiver.received().len() == count;
    events.until(&mut host, "the update", count(3)).await;
    stopped(host).await;
    let events = Record::new(&events.receiver.received()).unwrap().events;
    let mut rows: Vec<_> = events
        .iter()
        .map(|event| (&event.timestamp, &*event.op, event.row["v"].as_str()))
        .collect();
    rows.sort_unstable();
    assert_eq!((rows[0].1, rows[0].2), ("put", Some("v1")));
    assert_eq!((rows[1].1, rows[1].2), ("delete", Some("v1")));
    assert_eq!((rows[2].1, rows[2].2), ("put", Some("new")));
    assert_eq!(rows[1].0, rows[2].0);
}

/// They come one request after another, and each request has as many as it may.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn very_many_changes_of_one_key_at_one_time_arrive() {
    const EACH: usize = 10_000;
    const ALL: usize = 3 * EACH;
    let events = Events::start("webhook").await;
    let settings = format!("request_per = \"batch\"\nmax_events = {EACH}\nmax_bytes = 33554432");
    let config = edited(
        &events.signed(&settings),
        "[source]",
        "[source]\nenvelope = \"diff\"",
    );
    let mut host = events.host(&config);
    events.committed(&mut host).await;
    let rows: Vec<_> = (0..ALL).map(|row| format!("(1, '{row}')")).collect();
    let insert = format!(
        "INSERT INTO {} VALUES {}",
        events.table.name,
        rows.join(",")
    );
    events.world.sql(&[&insert]).await.unwrap();
    let has_all = |receiver: &Server| receiver.received().len() == ALL / EACH;
    events.until(&mut host, "all changes", has_all).await;
    stopped(host).await;
    let record = Record::new(&events.receiver.received()).unwrap();
    assert_eq!((record.events.len(), record.repeats), (ALL, 0));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs the tools of `cargo xtask setup`"]
async fn events_can_come_together_and_a_snapshot_can_be_left_out() {
    let events = Events::start("webhook").await;
    events.insert(0).await;
    let config =
        events.signed("request_per = \"batch\"\nformat = \"ndjson\"\nsnapshot = \"ignore\"");
    let mut host = events.host(&config);
    events.committed(&mut host).await;
    let insert = format!(
        "INSERT INTO {} VALUES (1, 'a'), (2, 'b'), (3, 'c')",
        events.table.name
    );
    events.world.sql(&[&insert]).await.unwrap();
    events
        .until(&mut host, "three events", |_| events.read().len() == 3)
        .await;
    stopped(host).await;
    let received = events.receiver.received();
    assert_eq!(received.len(), 1, "{received:?}");
    assert_eq!(received[0].header("content-type"), "application/x-ndjson");
    check_signatures(&received, KEY).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_cannot_work_are_told_before_anything_is_sent() {
    let events = Events::start("webhook").await;
    events.insert(1).await;
    for (sink, says) in [
        (
            "body = '{{ row.missing }}'",
            "undefined variable: row.missing",
        ),
        ("body = '{{ row.k '", "not closed"),
        ("body = '{{ row.k },key=secret'", "\"{{ row.k \" not closed"),
        (
            "body = '{% for i in (1..9000000) %}1{% endfor %}'",
            "two million steps",
        ),
        (
            "body = '{\"key\": \"{{secret:hook_key}}\"}'",
            "only works in headers",
        ),
        ("headers = { x-key = \"{{secret:hook_key}}\" }", "hook_key"),
    ] {
        let config = events.config(sink, CHECKPOINT);
        let config = edited(&config, "attempts = 10", "attempts = 1");
        let ended = events.host(&config).end(e2e::PATIENCE).await.unwrap();
        ended.assert(1, &[says]);
    }
    assert_eq!(events.receiver.arrived(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn dead_letters_are_flagged_across_restarts_until_they_are_discarded() {
    let events = Events::start("webhook").await;
    events.insert(1).await;
    let config = events.config("max_bytes = 1", CHECKPOINT);
    let config = edited(&config, "key = [\"k\"]", "key = \"K\"");
    let command = async |words: &str| {
        let words: Vec<_> = words.split(' ').map(AsRef::as_ref).collect();
        let command = e2e::Host::start_with(&words, &events.world.file("")).unwrap();
        command.end(e2e::PATIENCE).await.unwrap().assert_clean()
    };
    let shows = async |state: &str| {
        let mut host = events.host(&config);
        events.committed(&mut host).await;
        host.until(&format!("the state {state}"), async |_| {
            command("sinks").await.contains(&format!("  {state}"))
        })
        .await;
        stopped(host).await;
    };
    shows("degraded").await;
    shows("degraded").await;
    let file = events.world.file("mz-wasm-sink.toml");
    command(&format!(
        "dlq discard --all --yes --config {}",
        file.display()
    ))
    .await;
    shows("running").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_log_sums_up_rejected_rows_and_says_when_an_outage_has_ended() {
    let events = Events::start("webhook").await;
    let rows: Vec<_> = (0..50)
        .map(|key| format!("({key}, '{}')", "x".repeat(2000)))
        .collect();
    let insert = format!(
        "INSERT INTO {} VALUES {}",
        events.table.name,
        rows.join(", ")
    );
    events.world.sql(&[&insert]).await.unwrap();
    let config = events.config("max_bytes = 1000", CHECKPOINT);
    let mut host = events.host(&edited(&config, "attempts = 10", "attempts = 1000"));
    host.until_logged("40 more rows were not delivered").await;

    events.receiver.refuse(|_| Some(503));
    events.insert(50).await;
    host.until_logged("trying again").await;
    events.receiver.refuse(|_| None);
    host.until_logged("recovered: committing again after").await;
    let log = stopped(host).await.output;
    assert_eq!(log.matches("a row was not delivered").count(), 10, "{log}");
}
