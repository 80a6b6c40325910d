//! Tests, in virtual time, that the requests of two lease holders never overlap.

use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mz_sink_core::batch::{BatchInfo, BatchRows, Failure, PullError, SinkError};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::types::View;
use mz_sink_driver::{CheckpointStore, Checkpointed, Keeper, LeaseTerms, Sink};
use tokio::time::{Instant, sleep};

/// How long a request may be delayed, according to the manual.
const MARGIN: Duration = Duration::from_secs(5);
const EVENT_MARGIN: Duration = Duration::from_millis(500);

#[derive(Default)]
struct State {
    checkpoint: Option<String>,
    /// The worker and the time of each request to the target.
    requests: Vec<(u64, Instant)>,
    /// The worker that cannot reach the checkpoint store, if any.
    partitioned: Option<u64>,
    loses_commit: bool,
    /// Whether the workers are event sinks instead of leased ones.
    sends_events: bool,
    /// The time that a read takes in addition to the usual one.
    read_delay: Duration,
    /// How many reads and replacements have begun.
    operations: u64,
    /// Whether the next commit takes effect, but its response is lost.
    loses_response: bool,
}

/// A fake that acts as both the checkpoint store and the sink of one worker. The sink sends ten
/// rows a second, one per request.
#[derive(Clone, Default)]
struct Fake {
    worker: u64,
    state: Arc<Mutex<State>>,
}

impl Fake {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap()
    }

    fn attached(self) -> Worker {
        if self.state().sends_events {
            Checkpointed::new(self.clone(), Keeper::Host(self))
        } else {
            Checkpointed::leased(self.clone(), self, LeaseTerms::default())
        }
    }

    async fn claim(&self, worker: u64) -> Worker {
        let fake = Self {
            worker,
            ..self.clone()
        };
        let mut sink = fake.attached();
        let stored = sink.open(&[]).await.unwrap();
        sink.write(batch(worker, 0), stored, format!("claim {worker}"))
            .await
            .unwrap();
        sink
    }

    fn requests(&self, worker: u64) -> Vec<Instant> {
        self.state()
            .requests
            .iter()
            .filter(|(by, _)| *by == worker)
            .map(|(_, at)| *at)
            .collect()
    }
}

type Worker = Checkpointed<Fake, Fake>;

async fn write(worker: &mut Worker, rows: u64) -> Result<(), SinkError> {
    let epoch = worker.sink.worker;
    worker
        .write(
            batch(epoch, rows),
            Some(format!("claim {epoch}")),
            format!("batch {epoch}"),
        )
        .await
}

impl Sink for Fake {
    async fn open(&mut self, _: &[View]) -> Result<Option<String>, SinkError> {
        Ok(None)
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        Ok(None)
    }

    async fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        _: Option<String>,
        _: String,
    ) -> Result<(), SinkError> {
        let rows = rows.info().rows;
        for _ in 0..rows {
            self.state().requests.push((self.worker, Instant::now()));
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    }

    async fn close(&mut self) {}
}

impl CheckpointStore for Fake {
    async fn read(&mut self) -> Result<Option<String>, SinkError> {
        self.state().operations += 1;
        if self.state().partitioned == Some(self.worker) {
            std::future::pending::<()>().await;
        }
        let found = self.state().checkpoint.clone();
        // Delay the response, so that the checkpoint may be stale when the worker sees it.
        let delay = self.state().read_delay;
        sleep(Duration::from_millis(900) + delay).await;
        Ok(found)
    }

    async fn prepare(&mut self, expected: Option<&str>, _: &str) -> Result<(), SinkError> {
        let found = self.read().await?;
        if found.as_deref() == expected {
            Ok(())
        } else {
            Err(SinkError::Conflict(found))
        }
    }

    async fn replace(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        if self.state().partitioned == Some(self.worker) && self.state().sends_events {
            std::future::pending::<()>().await;
        }
        let mut state = self.state();
        state.operations += 1;
        let lost = SinkError::Unknown(Failure {
            code: "lost".into(),
            message: "".into(),
            retry_after_ms: None,
        });
        if std::mem::take(&mut state.loses_commit) {
            return Err(lost);
        }
        if state.checkpoint.as_deref() != expected {
            return Err(SinkError::Conflict(state.checkpoint.clone()));
        }
        state.checkpoint = Some(next.into());
        if std::mem::take(&mut state.loses_response) {
            return Err(lost);
        }
        Ok(())
    }

    async fn remove(&mut self, _: &str) -> Result<(), SinkError> {
        unreachable!()
    }
}

struct Batch(BatchInfo);

fn batch(epoch: u64, rows: u64) -> Box<Batch> {
    Box::new(Batch(BatchInfo {
        lower: 0,
        upper: rows,
        committed: None,
        generation: 1,
        epoch,
        rows,
        bytes: 0,
        snapshot_of: Vec::new(),
    }))
}

impl BatchRows for Batch {
    fn info(&self) -> &BatchInfo {
        &self.0
    }

    fn next(&mut self, _: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        unreachable!()
    }

    fn rewind(&mut self) {}

    fn reject(&mut self, _: u64, _: &str, _: &str) -> Result<u64, PullError> {
        unreachable!()
    }
}

#[tokio::test(start_paused = true)]
async fn a_replaced_worker_stops_well_before_its_successor_starts() {
    let faults = ["none", "partition", "kill", "pause"].into_iter();
    for (fault, sends_events) in faults.flat_map(|fault| [(fault, false), (fault, true)]) {
        let margin = if sends_events { EVENT_MARGIN } else { MARGIN };
        for after_ms in (1000..4000).step_by(130) {
            let world = Fake::default();
            world.state().sends_events = sends_events;
            let mut old = world.claim(1).await;
            let mut writing = Box::pin(write(&mut old, 1000));
            tokio::time::timeout(Duration::from_millis(after_ms), &mut writing)
                .await
                .unwrap_err();
            let takeover = async {
                let mut new = world.claim(2).await;
                world.state().partitioned = (fault != "none").then_some(1);
                write(&mut new, 1).await.unwrap();
            };
            match fault {
                "kill" => {
                    drop(writing);
                    takeover.await;
                }
                "pause" => {
                    takeover.await;
                    writing.await.unwrap_err();
                }
                _ => assert!(tokio::join!(writing, takeover).0.is_err()),
            }
            assert!(
                *world.requests(1).last().unwrap() + margin <= world.requests(2)[0],
                "{fault} after {after_ms} ms"
            );
            assert_eq!(world.state().checkpoint.as_deref(), Some("batch 2"));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_write_renews_its_lease_and_is_not_repeated_for_a_lost_commit() {
    let world = Fake::default();
    let mut worker = world.claim(1).await;
    world.state().loses_commit = true;
    assert!(matches!(
        write(&mut worker, 1000).await,
        Err(SinkError::Unknown(_))
    ));
    write(&mut worker, 1000).await.unwrap();
    assert_eq!(world.requests(1).len(), 1000);
}

#[tokio::test(start_paused = true)]
async fn a_retry_waits_for_the_requests_of_the_failed_attempt() {
    let world = Fake::default();
    let mut worker = world.claim(1).await;
    let partition = async {
        sleep(Duration::from_secs(2)).await;
        world.state().partitioned = Some(1);
    };
    let (failed, ()) = tokio::join!(write(&mut worker, 100), partition);
    assert!(matches!(failed, Err(SinkError::Trapped(failure)) if failure.code == "lease-expired"));
    let sent = world.requests(1).len();
    world.state().partitioned = None;
    write(&mut worker, 100).await.unwrap();
    let requests = world.requests(1);
    assert!(requests[sent - 1] + MARGIN <= requests[sent]);
}

/// Returns an encoded worker checkpoint whose nonce carries annotations.
fn checkpoint(epoch: u64, attempt: u64) -> String {
    format!(
        r#"{{"component":"c","epoch":{epoch},"format":1,"frontier":null,"generation":1,"nonce":"a{epoch}-{attempt} {{\"environment\":\"e\"}}","sink_id":"s","views":[{{"columns":[],"envelope":"upsert","id":"u1","key":[],"name":"v","object":"v","shard":null}}]}}"#
    )
}

impl Fake {
    /// Like `claim`, with a checkpoint in the real format.
    async fn start(&self, worker: u64) -> Worker {
        let fake = Self {
            worker,
            ..self.clone()
        };
        let mut sink = fake.attached();
        let stored = sink.open(&[]).await.unwrap();
        let claim = sink.write(batch(worker, 0), stored, checkpoint(worker, 0));
        claim.await.unwrap();
        sink
    }
}

async fn commit(worker: &mut Worker, rows: u64) -> Result<(), SinkError> {
    let epoch = worker.sink.worker;
    let expected = checkpoint(epoch, 0);
    let next = checkpoint(epoch, 1);
    worker.write(batch(epoch, rows), Some(expected), next).await
}

#[tokio::test(start_paused = true)]
async fn a_successor_waits_unless_every_earlier_worker_stopped_cleanly() {
    for (end, waits) in [
        ("stop", false),
        ("stop, then an idle worker stops", false),
        ("crash, then a worker waits and stops", false),
        ("crash", true),
        ("stop during a write", true),
        ("stop after a failed write", true),
        ("stop without reaching the store", true),
        ("crash, then a worker stops at once", true),
        ("stop, then a worker crashes", true),
        ("stop after being replaced", true),
    ] {
        let world = Fake::default();
        let mut old = world.start(1).await;
        match end {
            "stop during a write" => {
                let writing = tokio::time::timeout(MARGIN, commit(&mut old, 1000));
                writing.await.unwrap_err();
            }
            "stop after a failed write" => {
                let partition = async {
                    sleep(Duration::from_secs(2)).await;
                    world.state().partitioned = Some(1);
                };
                let (failed, ()) = tokio::join!(commit(&mut old, 1000), partition);
                failed.unwrap_err();
            }
            _ => commit(&mut old, 1).await.unwrap(),
        }
        world.state().loses_commit = end == "stop without reaching the store";
        if end == "stop after being replaced" {
            drop(world.start(2).await);
        }
        if end.starts_with("stop") {
            old.close().await;
        }
        if end.contains(", then") {
            let mut next = world.start(2).await;
            if end.contains("waits") || end.ends_with("crashes") {
                commit(&mut next, 1).await.unwrap();
            }
            if end.contains("stops") {
                next.close().await;
            }
        }
        let stored = world.state().checkpoint.clone().unwrap();
        let parsed = mz_sink_core::checkpoint::Checkpoint::parse(&stored, "s").unwrap();
        assert!(parsed.check_environment(Some("other")).is_err(), "{end}");
        let mut new = world.start(3).await;
        let started = Instant::now();
        commit(&mut new, 1).await.unwrap();
        let waited = world.requests(3)[0] - started;
        assert_eq!(waited >= LeaseTerms::default().duration, waits, "{end}");
        assert!(waits || waited < Duration::from_secs(1), "{end}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_event_sink_only_pauses_for_a_slow_store() {
    let world = Fake::default();
    world.state().sends_events = true;
    let mut worker = world.start(1).await;
    world.state().read_delay = Duration::from_secs(6);
    commit(&mut worker, 100).await.unwrap();
    assert_eq!(world.requests(1).len(), 100);
}

#[tokio::test(start_paused = true)]
async fn a_crash_or_a_lost_response_during_renewals_leaves_a_usable_checkpoint() {
    for (sends_events, crashes) in [(false, false), (false, true), (true, false), (true, true)] {
        let world = Fake::default();
        world.state().sends_events = sends_events;
        let mut worker = world.start(1).await;
        let mut writing = Box::pin(commit(&mut worker, 1000));
        let running = tokio::time::timeout(Duration::from_secs(45), &mut writing);
        running.await.unwrap_err();
        let renewed = world.state().checkpoint.clone().unwrap();
        assert!(renewed.contains("a1-0-r"), "{renewed}");
        if crashes {
            drop(writing);
            commit(&mut world.start(2).await, 1).await.unwrap();
        } else {
            world.state().loses_commit = true;
            writing.await.unwrap();
        }
        let committed = checkpoint(1 + u64::from(crashes), 1);
        // The store is slow enough for an event sink to extend its lease.
        let stored = world.state().checkpoint.clone().unwrap();
        assert_eq!(stored.replace("-x2", ""), committed);
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_store_gets_one_read_and_one_commit_for_a_short_batch() {
    for (sends_events, delay_ms) in [(false, 0), (true, 0), (true, 600), (true, 5000)] {
        let world = Fake::default();
        world.state().sends_events = sends_events;
        world.state().read_delay = Duration::from_millis(delay_ms);
        let mut worker = world.start(1).await;
        commit(&mut worker, 0).await.unwrap();
        world.state().operations = 0;
        for attempt in 1..=10 {
            let expected = checkpoint(1, attempt);
            let next = checkpoint(1, attempt + 1);
            let mut rows = batch(1, 5);
            rows.0.upper = attempt;
            worker.write(rows, Some(expected), next).await.unwrap();
        }
        assert_eq!(world.requests(1).len(), 50);
        assert_eq!(world.state().operations, 20, "{sends_events}, {delay_ms}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_extends_the_lease_survives_a_lost_response_and_a_crash() {
    let world = Fake::default();
    world.state().sends_events = true;
    world.state().read_delay = Duration::from_secs(3);
    let mut old = world.start(1).await;
    world.state().loses_response = true;
    commit(&mut old, 0).await.unwrap_err();
    let committed = Some(checkpoint(1, 1));
    assert_eq!(old.checkpoint().await.unwrap(), committed);

    // The old worker is cut off after its check, and keeps sending for as long as its lease lasts.
    let takeover = async {
        sleep(Duration::from_secs(4)).await;
        world.state().partitioned = Some(1);
        world.state().read_delay = Duration::ZERO;
        commit(&mut world.start(2).await, 1).await.unwrap();
    };
    let writing = old.write(batch(1, 1000), committed, checkpoint(1, 2));
    tokio::join!(writing, takeover).0.unwrap_err();
    assert!(world.requests(1).len() > 50);
    assert!(*world.requests(1).last().unwrap() < world.requests(2)[0]);
}

#[tokio::test(start_paused = true)]
async fn successors_wait_for_the_longer_lease_of_a_worker_with_a_slow_store() {
    for (after, successors) in (20..34).flat_map(|after| [(after, 1), (after, 2)]) {
        let world = Fake::default();
        world.state().sends_events = true;
        let mut old = world.start(1).await;
        world.state().read_delay = Duration::from_secs(3);
        let takeover = async {
            sleep(Duration::from_secs(after)).await;
            world.state().partitioned = Some(1);
            world.state().read_delay = Duration::ZERO;
            let mut new = world.start(2).await;
            if successors == 2 {
                new = world.start(3).await;
            }
            commit(&mut new, 1).await.unwrap();
        };
        tokio::join!(commit(&mut old, 1000), takeover)
            .0
            .unwrap_err();
        let last = *world.requests(1).last().unwrap();
        assert!(last < world.requests(1 + successors)[0], "after {after} s");
    }
}
