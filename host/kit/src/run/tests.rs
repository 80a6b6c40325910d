//! Runs on a slow target, with a paused clock.

use std::sync::Mutex;

use mz_sink_driver::{Page, ReadBack, Retire, Sink};
use mz_sink_protocol::batch::{BatchRows, Failure, SinkError};
use mz_sink_protocol::types::{Envelope, View};
use mz_sink_sandbox::interpose::Interposer;
use tokio::time::sleep;

use super::*;
use crate::target::Facts;

/// The rows of a page of the store.
const PAGE: u64 = 50;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Bug {
    EndlessListing,
    FailingWrite,
    HangingWrite,
}

/// A store and its sink. The scenario inserts the ids from 1 on, so the store only counts them.
#[derive(Clone)]
struct SlowStore {
    facts: Facts,
    time_per_row: Duration,
    bug: Option<Bug>,
    /// The checkpoint and the number of rows.
    stored: Arc<Mutex<(Option<String>, u64)>>,
}

impl SlowStore {
    fn stored(&self) -> (Option<String>, u64) {
        self.stored.lock().expect("no panic").clone()
    }

    async fn transfer(&self, rows: u64) {
        sleep(self.time_per_row * u32::try_from(rows).expect("few rows")).await;
    }
}

impl Sink for SlowStore {
    async fn open(&mut self, _: &[View]) -> Result<Option<String>, SinkError> {
        Ok(self.stored().0)
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        Ok(self.stored().0)
    }

    async fn write(
        &mut self,
        batch: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        let (inserted, (found, rows)) = (batch.info().rows, self.stored());
        if found != expected {
            return Err(SinkError::Conflict(found));
        }
        self.transfer(inserted).await;
        match self.bug {
            Some(Bug::HangingWrite) => std::future::pending().await,
            Some(Bug::FailingWrite) if inserted > 0 => Err(SinkError::Retryable(Failure {
                code: "busy".into(),
                message: "the store is busy".into(),
                retry_after_ms: None,
            })),
            _ => {
                *self.stored.lock().expect("no panic") = (Some(next), rows + inserted);
                Ok(())
            }
        }
    }

    async fn close(&mut self) {}
}

impl ReadBack for SlowStore {
    async fn rows(
        &mut self,
        _: u32,
        after: Option<Vec<u8>>,
        _: u32,
    ) -> Result<Option<Page>, SinkError> {
        let after = after.map_or(0, |id| u64::from_be_bytes(id.try_into().expect("an id")));
        let rows = self.stored().1;
        let ids = after + 1..=rows.min(after + PAGE);
        let has_more = after + PAGE < rows || self.bug == Some(Bug::EndlessListing);
        self.transfer(PAGE).await;
        Ok(Some(Page {
            rows: serde_json::Value::from_iter(ids.map(|id| serde_json::json!({ "id": id })))
                .to_string(),
            next: has_more.then(|| (after + PAGE).to_be_bytes().into()),
        }))
    }
}

impl Retire for SlowStore {
    async fn belongings(&mut self) -> Result<Option<Vec<String>>, SinkError> {
        Ok(None)
    }

    async fn retire(&mut self, _: &str, _: bool) -> Result<bool, SinkError> {
        Ok(false)
    }
}

impl Target for SlowStore {
    type Sink = Self;
    type Place = ();

    fn facts(&self) -> &Facts {
        &self.facts
    }

    async fn place(&self, _: &str) -> Result<(), String> {
        Ok(())
    }

    async fn prepare(&self, (): &(), _: &[View]) -> Result<(), String> {
        Ok(())
    }

    async fn clean(&self, (): &(), _: &[View]) -> bool {
        false
    }

    fn sink(&self, (): &(), _: Arc<dyn Interposer>) -> Result<Self, String> {
        Ok(self.clone())
    }

    fn view_name(&self, (): &(), view: &str) -> String {
        view.into()
    }

    fn sink_id(&self, (): &()) -> String {
        "slow".into()
    }

    fn is_new(&self, (): &()) -> bool {
        true
    }
}

/// What the kit finds wrong with a sink that gets 1,001 rows.
async fn finding(millis_per_row: u64, bug: Option<Bug>) -> Option<String> {
    let text = "view items (id bigint not null) key (id)\nbatch\n+ items [{n}] for 1..1001";
    let scenario = Scenario::parse("slow", text).expect("a scenario");
    let store = SlowStore {
        facts: Facts {
            guarantee: Guarantee::Convergent,
            envelope: Envelope::Upsert,
            netted: true,
            has_maintenance: false,
            digest: "sha256:0".into(),
        },
        time_per_row: Duration::from_millis(millis_per_row),
        bug,
        stored: Arc::default(),
    };
    let played = play(&store, "run", &scenario, &[]).await;
    played.problem.map(|problem| format!("{problem:?}"))
}

#[tokio::test(start_paused = true)]
async fn a_correct_sink_passes_however_slow_its_target_is() {
    // At the slower pace, one page takes longer than `PATIENCE`.
    for millis_per_row in [35, 700] {
        assert_eq!(finding(millis_per_row, None).await, None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_sink_that_makes_no_progress_fails() {
    for (bug, expected) in [
        (Bug::EndlessListing, "reading the target does not terminate"),
        (Bug::FailingWrite, "Stuck"),
        (Bug::HangingWrite, "Stuck"),
    ] {
        let found = finding(35, Some(bug)).await.expect(expected);
        assert!(
            found.contains(expected) || found.contains("busy"),
            "{found}"
        );
        eprintln!("{found}");
    }
}
