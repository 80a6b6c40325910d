//! Dead letters meet snapshots, resyncs and skipped batches.

use std::collections::BTreeSet;
use std::fs;
use std::sync::{Arc, Mutex};

use e2e::{Host, PATIENCE};
use event_receiver::Received;

use super::{FAST, ORDERS, Site};

const REJECTS: &str = "[sink]\nstatuses = { 422 = 'reject' }";

/// The idempotency key and the body of a request.
type Event = (String, String);

fn event(request: &Received) -> Event {
    let body = String::from_utf8_lossy(&request.body).into_owned();
    (request.header("idempotency-key").into(), body)
}

pub(super) async fn terminate(host: Host) {
    host.terminate().unwrap();
    host.end(PATIENCE).await.unwrap().assert_clean();
}

impl Site {
    /// Refuses the value `bad` with this status, and records those events.
    pub(super) fn refuse_bad(&self, status: u16) -> Arc<Mutex<BTreeSet<Event>>> {
        let refused = Arc::<Mutex<BTreeSet<_>>>::default();
        let record = refused.clone();
        self.receiver.refuse(move |request| {
            let event = event(request);
            // The word alone also occurs in hexadecimal keys.
            event.1.contains(r#""v":"bad"#).then(|| {
                record.lock().unwrap().insert(event);
                status
            })
        });
        refused
    }

    /// Replays everything into a healthy receiver, and returns what it gets.
    pub(super) async fn replayed(&self) -> Vec<Event> {
        self.receiver.refuse(|_| None);
        let before = self.receiver.received().len();
        self.command("dlq replay --all --yes", 0).await;
        self.receiver.received()[before..]
            .iter()
            .map(event)
            .collect()
    }

    /// Waits for a commit after the present.
    pub(super) async fn committed(&self, host: &mut Host) {
        let present = self.control.frontier(super::ORDERS).unwrap().unwrap();
        host.until("a commit", async |_| {
            let status = self.status().await;
            status["frontier"]
                .as_str()
                .map(|frontier| frontier.parse().unwrap())
                > Some(present)
        })
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn rejected_events_are_kept_by_default_and_replayed_as_they_were() {
    let site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.edit("[sink]", REJECTS);
    let refused = site.refuse_bad(422);
    site.sql(&["UPDATE data.blue SET v = 'bad in a snapshot' WHERE k = 1"])
        .await;
    let mut host = site.start("run");
    host.until_logged("was not delivered to the target").await;
    site.sql(&[
        "UPDATE data.blue SET v = 'good' WHERE k = 1",
        "UPDATE data.blue SET v = 'bad in a change' WHERE k = 2",
        "DELETE FROM data.blue WHERE k = 2",
    ])
    .await;
    site.mirrored(&mut host).await;
    terminate(host).await;
    site.sql(&["UPDATE data.blue SET v = 'bad in a resync' WHERE k = 3"])
        .await;
    site.world.lose_history(super::ORDERS).await.unwrap();
    let mut host = site.start("run");
    host.until_logged("resynced").await;
    terminate(host).await;

    let replayed = site.replayed().await;
    // The current row of the key 1 and the delete of the key 2 follow their outdated events.
    assert_eq!(replayed.len(), 5);
    assert!(BTreeSet::from_iter(replayed).is_superset(&refused.lock().unwrap()));
    let view = site.world.contents(super::ORDERS).await.unwrap();
    assert_eq!(e2e::mirror(&site.receiver).unwrap(), view);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long-running"]
async fn only_the_undelivered_events_of_a_skipped_batch_are_dead_letters() {
    let site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.edit("attempts = 100", "attempts = 1\non_failure = 'skip'");
    let mut host = site.start("run");
    site.mirrored(&mut host).await;
    let refused = site.refuse_bad(503);
    let row = |k| format!("({k}, '{}')", if k == 30 { "bad" } else { "good" });
    let rows: Vec<_> = (10..50).map(row).collect();
    site.sql(&[&format!("INSERT INTO data.blue VALUES {}", rows.join(","))])
        .await;
    host.until_logged("a batch was skipped").await;
    site.committed(&mut host).await;
    terminate(host).await;

    let replayed = site.replayed().await;
    assert!(
        refused
            .lock()
            .unwrap()
            .iter()
            .all(|event| replayed.contains(event))
    );
    let mut keys: Vec<_> = e2e::deliveries(&site.receiver).unwrap();
    keys.sort();
    let keys: Vec<_> = keys.iter().map(|delivery| delivery.key).collect();
    assert_eq!(keys, Vec::from_iter((1..6).chain(10..50)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_receiver_of_states_gets_the_current_row_and_a_requested_snapshot_is_not_ignored() {
    let mut site = Site::with_stock_flags(false).await;
    site.recreate("WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM data.blue")
        .await;
    site.init(&site.webhook(), "").await;
    site.edit("[sink]", "[sink]\nrequest_per = 'key'\nsnapshot = 'ignore'");
    site.edit("[sink]", REJECTS);
    site.refuse_bad(422);
    let mut host = site.start("run");
    site.committed(&mut host).await;
    assert_eq!(site.new_events(), []);
    site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k = 1"])
        .await;
    host.until_logged("was not delivered to the target").await;
    site.sql(&["UPDATE data.blue SET v = 'good' WHERE k = 1"])
        .await;
    site.committed(&mut host).await;
    terminate(host).await;
    let replayed = site.replayed().await;
    assert!(matches!(&replayed[..], [(_, body)] if body.contains("good")));

    site.sql(&["DELETE FROM data.blue WHERE k = 1"]).await;
    site.command("resnapshot --yes", 0).await;
    site.stop(site.start("run")).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_table_without_a_key_gets_the_counts_that_the_view_has_now() {
    let site = Site::with_stock_flags(false).await;
    site.recreate("WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM data.blue")
        .await;
    let database = postgres_server::database().await.unwrap();
    let config = format!(
        "sink_id = 's'\ncomponent.file = 'builtin:postgres'\nsink.on_violation = 'reject'\n{FAST}\n\
         [postgres.main]\nurl = '{}'\n[source]\nobject = 'public.orders'\nenvelope = 'diff'\n",
        database.url()
    );
    fs::write(site.directory.join("mz-wasm-sink.toml"), config).unwrap();
    let postgres = database.connect().await.unwrap();
    let mut host = site.start("run");
    site.committed(&mut host).await;
    for takes_snapshot in [true, false] {
        site.sql(&["DELETE FROM data.blue WHERE v = 'bad'"]).await;
        site.committed(&mut host).await;
        let check = "ALTER TABLE orders ADD CONSTRAINT good CHECK (v <> 'bad')";
        postgres.batch_execute(check).await.unwrap();
        for statement in [
            "INSERT INTO data.blue VALUES (7, 'bad'), (7, 'bad'), (8, 'bad'), (9, 'bad')",
            "DELETE FROM data.blue WHERE k > 7",
        ] {
            site.sql(&[statement]).await;
            site.committed(&mut host).await;
        }
        let check = "ALTER TABLE orders DROP CONSTRAINT good";
        postgres.batch_execute(check).await.unwrap();
        site.sql(&["INSERT INTO data.blue VALUES (9, 'bad')"]).await;
        if takes_snapshot {
            site.command("resnapshot --yes", 0).await;
        }
        site.committed(&mut host).await;
        terminate(host).await;
        site.replayed().await;
        let rows =
            "SELECT string_agg(k || 'x' || mz_count, ' ' ORDER BY k) FROM orders WHERE k > 5";
        let rows: String = postgres.query_one(rows, &[]).await.unwrap().get(0);
        assert_eq!(rows, "7x2 9x1", "with a snapshot: {takes_snapshot}");
        host = site.start("run");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sink_without_a_file_keeps_its_dead_letters_for_the_file_of_init() {
    let site = Site::new().await;
    site.sql(&["INSERT INTO data.blue VALUES (1, 'duplicate')"])
        .await;
    let sink = site.turbopuffer();
    let mut host = site.start(&format!("run {sink}"));
    host.until_logged("was not delivered to the target").await;
    terminate(host).await;
    let listed = site.command(&format!("dlq list {sink}"), 0).await;
    assert!(listed.contains("key-violation"), "{listed}");
    site.sql(&["DELETE FROM data.blue WHERE k = 1"]).await;
    site.init(&sink, "").await;
    let listed = site.command("dlq list", 0).await;
    assert!(listed.contains("key-violation"), "{listed}");
}

/// `verify` cannot compare text in a `tsvector` column, so a replay cannot read this table back.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs PostgreSQL"]
async fn a_table_that_cannot_be_read_back_never_gets_a_row_twice() {
    for has_history in [true, false] {
        let site = Site::with_stock_flags(false).await;
        site.recreate("WITH (RETAIN HISTORY FOR '1h') AS SELECT k, v FROM data.blue")
            .await;
        let database = postgres_server::database().await.unwrap();
        let config = format!(
            "sink_id = 's'\ncomponent.file = 'builtin:postgres'\nsink.on_violation = 'reject'\n\
             sink.tables.orders.types.v = 'tsvector'\ndead_letter.path = 'letters.jsonl'\n\
             {FAST}\n[postgres.main]\nurl = '{}'\n\
             [source]\nobject = 'public.orders'\nenvelope = 'diff'\n",
            database.url()
        );
        fs::write(site.directory.join("mz-wasm-sink.toml"), config).unwrap();
        let postgres = database.connect().await.unwrap();
        let alter = async |action: &str| {
            let alter = format!("ALTER TABLE orders {action}");
            postgres.batch_execute(&alter).await.unwrap();
        };
        let counts = async || -> String {
            let rows =
                "SELECT string_agg(k || 'x' || mz_count, ' ' ORDER BY k) FROM orders WHERE k > 5";
            postgres.query_one(rows, &[]).await.unwrap().get(0)
        };
        let mut host = site.start("run");
        site.committed(&mut host).await;
        alter("ADD CONSTRAINT good CHECK (v <> 'bad')").await;
        for statement in [
            "INSERT INTO data.blue VALUES (7, 'bad'), (9, 'bad')",
            "DELETE FROM data.blue WHERE k = 9",
        ] {
            site.sql(&[statement]).await;
            site.committed(&mut host).await;
        }
        alter("DROP CONSTRAINT good").await;
        if !has_history {
            let retain = |time| {
                format!("ALTER MATERIALIZED VIEW public.orders SET (RETAIN HISTORY FOR '{time}')")
            };
            site.sql(&[&retain("1s")]).await;
            site.world.lose_history(super::ORDERS).await.unwrap();
            site.sql(&[&retain("1h")]).await;
        }
        site.sql(&["INSERT INTO data.blue VALUES (9, 'bad')"]).await;
        site.committed(&mut host).await;
        terminate(host).await;

        let file = site.directory.join("letters.jsonl");
        let letters = fs::read(&file).unwrap();
        for _ in 0..2 {
            // As after a crash between the replay's commit and the removal of its dead letters.
            fs::write(&file, &letters).unwrap();
            let output = site.command("dlq replay --all --yes", 1).await;
            assert!(output.contains("could duplicate it"), "{output}");
            assert_eq!(counts().await, if has_history { "7x1 9x1" } else { "9x1" });
        }
        site.command("resnapshot --yes", 0).await;
        let mut host = site.start("run");
        site.committed(&mut host).await;
        terminate(host).await;
        site.command("dlq replay --all --yes", 0).await;
        assert_eq!(counts().await, "7x1 9x1");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_event_that_is_too_large_or_keeps_failing_is_a_dead_letter_that_can_be_replayed() {
    for (settings, status) in [("", 413), ("max_retries = 2", 500)] {
        let site = Site::new().await;
        site.init(&site.webhook(), "").await;
        site.edit(
            "[sink]",
            &format!("[sink]\nrequest_per = 'batch'\n{settings}"),
        );
        let refused = site.refuse_bad(status);
        site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k = 3"])
            .await;
        let mut host = site.start("run");
        site.committed(&mut host).await;
        terminate(host).await;
        let replayed = site.replayed().await;
        let refused = refused.lock().unwrap();
        assert!(
            matches!(&replayed[..], [event] if refused.contains(event)),
            "{replayed:?} {refused:?}"
        );
        assert_eq!(replayed[0].1.matches("idempotency_key").count(), 1);
        let received = site.receiver.received();
        let bodies: String = received.iter().map(|request| event(request).1).collect();
        for k in 1..=5 {
            assert_eq!(
                bodies.matches(&format!("\"k\":{k},")).count(),
                1,
                "{bodies}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn later_changes_pass_an_event_that_keeps_failing_and_a_crash_loses_neither() {
    let mut site = Site::new().await;
    site.init(&site.webhook(), "").await;
    site.edit("[sink]", "[sink]\nmax_retries = 100");
    let refused = site.refuse_bad(500);
    let mut host = site.start("run");
    site.committed(&mut host).await;
    site.new_events();
    site.sql(&["UPDATE data.blue SET v = 'bad' WHERE k = 3"])
        .await;
    host.until("a refused event", async |_| {
        !refused.lock().unwrap().is_empty()
    })
    .await;
    let before = site.receiver.received().len();
    for (count, k) in [(1, 1), (2, 2)] {
        site.sql(&[&format!("UPDATE data.blue SET v = 'new' WHERE k = {k}")])
            .await;
        host.until("the events", async |_| {
            site.receiver.received().len() == before + count
        })
        .await;
    }
    assert_eq!(site.new_events(), [(1, false), (2, false)]);

    // The ledger must know of the added rows, or the resync would miss that one has changed back.
    drop(host);
    site.sql(&["UPDATE data.blue SET v = 'a' WHERE k = 1"])
        .await;
    site.world.lose_history(ORDERS).await.unwrap();
    site.receiver.refuse(|_| None);
    let mut host = site.start("run");
    site.committed(&mut host).await;
    assert_eq!(site.new_events(), [(1, true), (2, true), (3, true)]);
}
