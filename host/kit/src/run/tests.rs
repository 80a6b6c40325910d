//! Runs on a slow target, with a paused clock.

use std::sync::Mutex;

use mz_sink_core::batch::{BatchRows, SinkError};
use mz_sink_core::types::{Envelope, View};
use mz_sink_driver::{Page, ReadBack, Retire, Sink};
use mz_sink_sandbox::interpose::Interposer;
use tokio::time::sleep;

use super::*;
use crate::target::Facts;

/// The rows of a page of the store.
const PAGE: u64 = 50;

/// A store and its sink. The scenario inserts the ids from 1 on, so the store only counts them.
#[derive(Clone)]
struct SlowStore {
    facts: Facts,
    time_per_row: Duration,
    lists_endlessly: bool,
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
        let inserted = batch.info().rows;
        let (found, rows) = self.stored();
        if found != expected {
            return Err(SinkError::Conflict(found));
        }
        self.transfer(inserted).await;
        *self.stored.lock().expect("no panic") = (Some(next), rows + inserted);
        Ok(())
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
        let has_more = after + PAGE < rows || self.lists_endlessly;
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

/// Returns the problem that the kit finds in a sink that gets this many rows.
async fn finding(rows: u64, millis_per_row: u64, lists_endlessly: bool) -> Option<String> {
    let text = format!("view v (id bigint not null) key (id)\nbatch\n+ v [{{n}}] for 1..{rows}");
    let scenario = Scenario::parse("slow", &text).expect("a scenario");
    let store = SlowStore {
        facts: Facts {
            guarantee: Guarantee::Convergent,
            envelope: Envelope::Upsert,
            netted: true,
            has_maintenance: false,
            digest: "sha256:0".into(),
            never_deletes: false,
            removes_target: false,
            seeds: false,
            pairs_rows: false,
        },
        time_per_row: Duration::from_millis(millis_per_row),
        lists_endlessly,
        stored: Arc::default(),
    };
    let played = play(&store, "run", &scenario, &[]).await;
    played.problem.map(|problem| format!("{problem:?}"))
}

#[tokio::test(start_paused = true)]
async fn a_correct_sink_passes_however_slow_its_target_is() {
    assert_eq!(finding(1001, 35, false).await, None);
    // Here a single call takes longer than `PATIENCE`.
    assert_eq!(finding(49, 700, false).await, None);
}

#[tokio::test(start_paused = true)]
async fn a_listing_without_an_end_fails() {
    let found = finding(1, 35, true).await.expect("a finding");
    assert!(found.contains("does not terminate"), "{found}");
}
