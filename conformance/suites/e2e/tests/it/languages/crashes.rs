//! However a worker ends, the next one makes the store equal to the table.

use std::collections::BTreeSet;

use e2e::{Host, Kv, PATIENCE, Random, Table, Traffic, change, edited};
use kv_sim::{Fault, FaultRule};

use super::in_each_language;

const COLUMNS: [(&str, &str); 2] = [("k", "int"), ("v", "text")];

/// How often a worker is killed. `E2E_KILLS` sets another number.
const KILLS: usize = 5;

/// The maximum number of requests that a worker makes before it is killed. So some are killed while
/// they start, some in a snapshot, and some in a later batch.
const REQUESTS: u64 = 12;

in_each_language!(
    killed_between_any_two_requests_the_next_worker_goes_on,
    a_worker_retries_failed_requests_until_a_newer_one_fences_it,
    a_row_that_is_too_large_is_refused_and_the_rest_is_there,
);

async fn killed_between_any_two_requests_the_next_worker_goes_on(component: &str) {
    let kv = Kv::start(component).await.unwrap();
    let table = kv.world.table(&COLUMNS).await.unwrap();
    let kills = std::env::var("E2E_KILLS").map_or(KILLS, |kills| kills.parse().unwrap());
    let mut random = Random::new();
    let traffic = std::sync::Arc::new(Traffic::default());
    let changes = change(
        kv.world.clone(),
        table.name.clone(),
        random.fork(),
        traffic.clone(),
    );
    let writer = tokio::spawn(changes);
    // The worker must still be retrying when it is killed, however late that is.
    let config = edited(
        &kv.config(&table).unwrap(),
        "attempts = 10",
        "attempts = 1000",
    );
    let mut frontier = 0;
    for _ in 0..kills {
        // From this request on, there are no responses. This request may still be applied.
        let skip = random.below(REQUESTS);
        let rule = |times, fault| FaultRule {
            method: None,
            path: None,
            skip,
            times,
            fault,
        };
        let last = match random.below(2) {
            0 => Fault::Cut,
            _ => Fault::LoseAnswer,
        };
        let before = kv.server.faulted();
        kv.server
            .add_faults([rule(1, last), rule(u64::MAX, Fault::Cut)]);
        let mut host = kv.host_with(&config).unwrap();
        kv.faulted(before, &mut host).await.unwrap();
        let ended = host.kill_9().unwrap();
        assert_eq!(ended.code, None, "it ended by itself: {}", ended.output);
        kv.server.clear_faults();
        let committed = kv.stored().unwrap().map_or(0, |stored| stored.frontier);
        assert!(frontier <= committed, "{committed} after {frontier}");
        frontier = committed;
    }
    traffic.stop();
    assert!(writer.await.unwrap().unwrap() > 0, "nothing was written");
    let mut host = kv.host(&table).unwrap();
    let stored = kv.caught_up(&table, &mut host).await.unwrap();

    // After a commit, the next worker resumes without a snapshot.
    host.kill_9().unwrap();
    let insert = format!("INSERT INTO {} VALUES (-1, 'last')", table.name);
    kv.world.sql(&[&insert]).await.unwrap();
    let mut host = kv.host(&table).unwrap();
    let after = kv.caught_up(&table, &mut host).await.unwrap();
    assert!(after.epoch > stored.epoch);
    if let Some(control) = kv.world.control() {
        let statements = control.statements();
        let mut subscriptions = statements
            .iter()
            .rev()
            .filter(|sql| e2e::subscribes_to_rows(sql));
        // A kill can leave the ledger invalid. Its rebuild reads a snapshot that the sink does not get.
        let output = host.output();
        let last = subscriptions.next().unwrap();
        let rebuilds =
            output.contains("rebuilding the ledger") && !last.contains("SNAPSHOT = false");
        let last = if rebuilds {
            subscriptions.next().unwrap()
        } else {
            last
        };
        assert!(last.contains("SNAPSHOT = false"), "{last}\n{output}");
    }
}

async fn a_worker_retries_failed_requests_until_a_newer_one_fences_it(component: &str) {
    let kv = Kv::start(component).await.unwrap();
    let table = kv.world.table(&COLUMNS).await.unwrap();
    // Negative keys, because the retries use the others.
    let insert = |k: u32| format!("INSERT INTO {} VALUES (-{k}, 'v')", table.name);
    kv.world.sql(&[&insert(1)]).await.unwrap();
    let mut older = kv.host(&table).unwrap();
    retries_failed_requests(&kv, &table, &mut older).await;
    let mut newer = kv.host(&table).unwrap();
    kv.world.sql(&[&insert(2)]).await.unwrap();
    let ended = older.end(PATIENCE).await.unwrap();
    assert_eq!(ended.code, Some(3), "{}", ended.output);
    assert!(ended.output.contains("fenced"), "{}", ended.output);
    kv.world.sql(&[&insert(3)]).await.unwrap();
    kv.caught_up(&table, &mut newer).await.unwrap();
}

async fn retries_failed_requests(kv: &Kv, table: &Table, host: &mut Host) {
    let epoch = kv.caught_up(table, host).await.unwrap().epoch;
    let status = |code| Fault::Status {
        code,
        retry_after_s: None,
    };
    let faults = [Fault::LoseAnswer, Fault::Cut, status(429), status(503)];
    for (k, fault) in faults.into_iter().enumerate() {
        // First the request with the rows gets the fault, then the one with the checkpoint.
        for skip in 0..2 {
            let before = kv.server.faulted();
            let rule = FaultRule::next_change(fault);
            kv.server.add_faults([FaultRule { skip, ..rule }]);
            let t = &table.name;
            let insert = format!("INSERT INTO {t} VALUES ({k}, 'a'), (1{k}{skip}, 'b')");
            let delete = format!("DELETE FROM {t} WHERE k = {k}");
            kv.world.sql(&[&delete, &insert]).await.unwrap();
            kv.faulted(before, host).await.unwrap();
            let stored = kv.caught_up(table, host).await.unwrap();
            assert_eq!(stored.epoch, epoch);
        }
    }
}

async fn a_row_that_is_too_large_is_refused_and_the_rest_is_there(component: &str) {
    let kv = Kv::start(component).await.unwrap();
    let table = kv.world.table(&COLUMNS).await.unwrap();
    let t = &table.name;
    let insert = format!("INSERT INTO {t} VALUES (1, 'a'), (2, 'b')");
    kv.world.sql(&[&insert]).await.unwrap();
    let mut host = kv.host(&table).unwrap();
    kv.caught_up(&table, &mut host).await.unwrap();
    let large = "x".repeat(600_000);
    let update = format!("UPDATE {t} SET v = '{large}' WHERE k = 1");
    // Together, these rows exceed the 4 MiB that the store accepts in one request.
    let rows = (3..25).map(|k| format!("({k}, '{}')", &large[..200_000]));
    let short = (25..900).map(|k| format!("({k}, 'c')"));
    let rows: Vec<_> = rows.chain(short).collect();
    let insert = format!("INSERT INTO {t} VALUES {}", rows.join(", "));
    kv.world.sql(&[&update, &insert]).await.unwrap();
    let time = kv.world.now(&table).await.unwrap();
    let stored = kv.committed(time, &mut host).await.unwrap();
    let keys: BTreeSet<_> = stored.texts(t).map(|(key, _)| key.to_owned()).collect();
    assert_eq!(keys, (2..900).map(|k| format!("[\"{k}\"]")).collect());
    let letters = std::fs::read_to_string(kv.world.file("dead-letters.jsonl")).unwrap();
    assert_eq!(letters.lines().count(), 1);
    assert!(letters.contains("\"too-large\""));
}
