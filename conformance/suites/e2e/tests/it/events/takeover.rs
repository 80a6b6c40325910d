//! Two workers of an event sink never send at the same time.

use std::collections::BTreeMap;
use std::time::Duration;

use e2e::{Host, PATIENCE, edited};
use event_receiver::{Fault, Server};

use super::{CHECKPOINT, Events};

const ROWS: usize = 60;

/// Returns how many keys have `value` at an endpoint where the last request wins.
fn count(receiver: &Server, value: &str) -> usize {
    let events = receiver.received().into_iter();
    let rows = events.flat_map(|request| request.events().unwrap());
    let last = BTreeMap::from_iter(rows.map(|event| (event.row["k"].to_string(), event.row)));
    last.values().filter(|row| row["v"] == value).count()
}

/// Starts a worker, and returns it while two requests of its batch are unanswered.
async fn busy_worker(events: &Events, config: &str, fault: Fault) -> Host {
    let mut worker = events.host(config);
    events.committed(&mut worker).await;
    events.receiver.order(vec![fault; 2]);
    let rows = Vec::from_iter((0..ROWS).map(|key| format!("({key}, 'old')"))).join(", ");
    let insert = format!("INSERT INTO {} VALUES {rows}", events.table.name);
    events.world.sql(&[&insert]).await.unwrap();
    let is_busy = |receiver: &Server| receiver.arrived() >= 2;
    events.until(&mut worker, "two requests", is_busy).await;
    worker
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_replaced_worker_overwrites_no_row_of_its_successor() {
    for is_frozen in [false, true] {
        let events = Events::start("webhook").await;
        let config = events.config("request_per = \"key\"\nin_flight = 2", CHECKPOINT);
        let config = edited(&config, "http_timeout = \"10s\"", "http_timeout = \"10m\"");
        let fault = if is_frozen {
            Fault::Delay(Duration::from_secs(2))
        } else {
            Fault::NeverAnswer
        };
        let old = busy_worker(&events, &config, fault).await;
        old.pause(is_frozen).unwrap();
        let update = format!("UPDATE {} SET v = 'new'", events.table.name);
        events.world.sql(&[&update]).await.unwrap();

        let mut new = events.host(&config);
        let is_done = |receiver: &Server| count(receiver, "new") == ROWS;
        events.until(&mut new, "the new rows", is_done).await;
        if is_frozen {
            old.pause(false).unwrap();
        }
        let ended = old.end(PATIENCE).await.unwrap();
        assert_eq!(ended.code, Some(3), "{}", ended.output);
        assert_eq!(count(&events.receiver, "new"), ROWS);
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn a_worker_renews_its_claim_while_its_endpoint_asks_it_to_wait() {
    let events = Events::start("webhook").await;
    let quota = Fault::Refuse {
        status: 429,
        header: ("retry-after", "3600"),
        body: "",
    };
    let config = events.config("in_flight = 2", CHECKPOINT);
    let mut old = busy_worker(&events, &config, quota).await;
    let file = events.world.file("events.checkpoint");
    let is_renewed = |_: &_| std::fs::read_to_string(&file).unwrap().contains("-r3");
    events.until(&mut old, "three renewals", is_renewed).await;

    let mut new = events.host(&config);
    let ended = old.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(3), "{}", ended.output);
    let is_done = |receiver: &Server| count(receiver, "old") == ROWS;
    events.until(&mut new, "all rows", is_done).await;
}
