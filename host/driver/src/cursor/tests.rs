use futures::FutureExt as _;
use mz_sink_core::live::{Live, LiveConfig};
use mz_sink_core::scan::ProgressRow;
use mz_sink_core::server_error::ServerError;

use super::*;

/// A server that counts its statements, and sends no rows.
#[derive(Default)]
struct Silent(usize);

impl RowBlock for Silent {
    type Row<'a> = ProgressRow;

    fn names(&self) -> &[String] {
        &[]
    }

    fn rows(&self) -> impl Iterator<Item = ProgressRow> {
        std::iter::empty()
    }
}

impl Source for Silent {
    type Block = Self;

    async fn connect(&mut self) -> Result<(), ServerError> {
        Ok(())
    }

    async fn run(&mut self, _: &str) -> Result<Table, ServerError> {
        self.0 += 1;
        Ok(Table::default())
    }

    async fn fetch(&mut self, _: &str) -> Result<(), ServerError> {
        Ok(())
    }

    async fn next_block(&mut self, _: &mut Self, _: Duration) -> Result<BlockEnd, ServerError> {
        std::future::pending().await
    }

    async fn disconnect(&mut self) {}
}

#[tokio::test(start_paused = true)]
async fn a_snapshot_waits_for_the_budget_of_the_workers_and_then_occupies_it() {
    let live = Live::new(LiveConfig {
        of: "t".into(),
        columns: None,
        key: Vec::new(),
        with_snapshot: true,
        as_of: None,
        up_to: None,
        idle_interval: Duration::ZERO,
        memory_bytes: 0,
        spill_bytes: 0,
    });
    let share = BudgetShare::default();
    let budget = MemoryBudget::default();
    let cost = || SnapshotCost {
        share: share.clone(),
        environment: "e".into(),
        budget,
        memory: budget.bytes(),
        is_urgent: true,
    };
    let worker = || (share.reserve("e", budget, budget.bytes(), false)).now_or_never();
    let mut source = Silent::default();

    let reading = worker().unwrap();
    let waiting = Cursor::open(&mut source, live.scan(), Some(cost()));
    assert!(waiting.now_or_never().is_none());
    assert_eq!(source.0, 0);

    drop(reading);
    let cursor = Cursor::open(&mut source, live.scan(), Some(cost())).await;
    assert!(cursor.is_ok() && worker().is_none());
    drop(cursor);
    assert!(worker().is_some());
}
