//! Tests checkpoints that the host stores on behalf of an event sink.

use std::sync::{Arc, Mutex};

use mz_sink_core::batch::{BatchInfo, BatchRows, PullError, SinkError};
use mz_sink_core::chunk::Chunk;
use mz_sink_core::types::View;
use mz_sink_driver::{CheckpointStore, Checkpointed, Keeper, Sink};

/// An ordered log of the calls to the sink and the store.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<String>>>);

impl Log {
    fn add(&self, call: impl Into<String>) {
        self.0.lock().unwrap().push(call.into());
    }

    fn take(&self) -> Vec<String> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

/// An event sink that logs its writes, and stores its own checkpoint only if `keeps` is true.
struct Events {
    log: Log,
    keeps: bool,
    checkpoint: Option<String>,
}

impl Sink for Events {
    async fn open(&mut self, _: &[View]) -> Result<Option<String>, SinkError> {
        Ok(self.checkpoint.clone())
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        Ok(self.checkpoint.clone())
    }

    async fn write(
        &mut self,
        _: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        if self.checkpoint != expected {
            return Err(SinkError::Conflict(self.checkpoint.clone()));
        }
        self.log.add(format!("send {next}"));
        self.checkpoint = self.keeps.then_some(next);
        Ok(())
    }

    async fn close(&mut self) {}
}

/// A store in memory that several sinks share.
#[derive(Clone, Default)]
struct Memory {
    log: Log,
    text: Arc<Mutex<Option<String>>>,
}

impl CheckpointStore for Memory {
    async fn read(&mut self) -> Result<Option<String>, SinkError> {
        Ok(self.text.lock().unwrap().clone())
    }

    async fn prepare(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        let found = self.read().await?;
        if found.as_deref() != expected {
            return Err(SinkError::Conflict(found));
        }
        self.log.add(format!("prepare {next}"));
        Ok(())
    }

    async fn replace(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        self.prepare(expected, next).await?;
        self.log.add(format!("replace {next}"));
        *self.text.lock().unwrap() = Some(next.into());
        Ok(())
    }

    async fn remove(&mut self, expected: &str) -> Result<(), SinkError> {
        self.prepare(Some(expected), "nothing").await?;
        *self.text.lock().unwrap() = None;
        Ok(())
    }
}

struct NoRows(BatchInfo);

impl BatchRows for NoRows {
    fn info(&self) -> &BatchInfo {
        &self.0
    }
    fn next(&mut self, _: usize) -> Result<Option<(u64, Arc<Chunk>)>, PullError> {
        Ok(None)
    }
    fn rewind(&mut self) {}
    fn reject(&mut self, _: u64, _: &str, _: &str) -> Result<u64, PullError> {
        unreachable!("there are no rows")
    }
}

async fn write(sink: &mut impl Sink, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
    let info = BatchInfo {
        lower: 0,
        upper: 0,
        committed: None,
        generation: 0,
        epoch: 1,
        rows: 0,
        bytes: 0,
        snapshot_of: Vec::new(),
    };
    let rows = Box::new(NoRows(info));
    sink.write(rows, expected.map(Into::into), next.into())
        .await
}

fn events(log: &Log, keeps: bool) -> Events {
    Events {
        log: log.clone(),
        keeps,
        checkpoint: None,
    }
}

fn refused(result: Result<impl std::fmt::Debug, SinkError>) -> String {
    match result {
        Err(SinkError::Store(message)) => message.to_string(),
        other => panic!("not refused: {other:?}"),
    }
}

#[tokio::test]
async fn events_are_sent_before_their_checkpoint_and_not_by_a_worker_that_was_replaced() {
    let log = Log::default();
    let store = Memory {
        log: log.clone(),
        ..Memory::default()
    };
    let start = || Checkpointed::new(events(&log, false), Keeper::Host(store.clone()));
    let mut old = start();
    assert_eq!(old.open(&[]).await, Ok(None));
    write(&mut old, None, "a").await.unwrap();
    assert_eq!(
        log.take(),
        ["prepare a", "send a", "prepare a", "replace a"]
    );
    write(&mut old, Some("a"), "b").await.unwrap();
    let mut new = start();
    assert_eq!(new.open(&[]).await, Ok(Some("b".into())));
    write(&mut new, Some("b"), "c").await.unwrap();
    log.take();

    let late = write(&mut old, Some("b"), "d").await;
    assert_eq!(late, Err(SinkError::Conflict(Some("c".into()))));
    assert_eq!(log.take(), [""; 0]);
    assert_eq!(old.checkpoint().await, Ok(Some("c".into())));
}

#[tokio::test]
async fn a_store_and_a_sink_that_keeps_its_own_checkpoint_are_refused_together() {
    let log = Log::default();
    let store = Memory::default();
    let mut sink = Checkpointed::new(events(&log, true), Keeper::Host(store.clone()));
    assert_eq!(sink.open(&[]).await, Ok(None));
    let text = refused(write(&mut sink, None, "a").await);
    assert!(text.ends_with("; remove checkpoint.store"), "{text}");
    assert_eq!(*store.text.lock().unwrap(), None);
    // The next start is refused too, because `open` then returns the sink's own checkpoint.
    assert_eq!(refused(sink.open(&[]).await), text);
}

#[tokio::test]
async fn a_store_that_is_only_offered_is_left_when_the_sink_keeps_its_own_checkpoint() {
    let log = Log::default();
    for keeps in [true, false] {
        let store = Memory::default();
        let mut sink = Checkpointed::new(events(&log, keeps), Keeper::HostIfNeeded(store.clone()));
        assert_eq!(sink.open(&[]).await, Ok(None));
        write(&mut sink, None, "a").await.unwrap();
        write(&mut sink, Some("a"), "b").await.unwrap();
        assert_eq!(sink.checkpoint().await, Ok(Some("b".into())));
        assert_eq!(store.text.lock().unwrap().is_none(), keeps);
        let mut next = Checkpointed::new(sink.sink, Keeper::HostIfNeeded(store));
        assert_eq!(next.open(&[]).await, Ok(Some("b".into())));
        write(&mut next, Some("b"), "c").await.unwrap();
    }
}

#[tokio::test]
async fn events_without_any_checkpoint_are_refused_before_the_first_one_is_sent() {
    let log = Log::default();
    let start = |keeps| Checkpointed::new(events(&log, keeps), Keeper::<Memory>::SinkToBeSeen);
    let mut sink = start(false);
    assert_eq!(sink.open(&[]).await, Ok(None));
    let text = refused(write(&mut sink, None, "a").await);
    assert!(text.contains("; set checkpoint.store"), "{text}");

    let mut sink = start(true);
    write(&mut sink, None, "a").await.unwrap();
    write(&mut sink, Some("a"), "b").await.unwrap();
}
