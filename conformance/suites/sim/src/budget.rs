//! Another tenant, which competes with a worker for the memory budget.

use std::convert::Infallible;
use std::time::Duration;

use mz_sink_core::budget::MemoryBudget;
use mz_sink_driver::budget::BudgetShare;

use crate::dice::Dice;
use crate::state::Shared;

/// The model has no id for its environment.
const ENVIRONMENT: &str = "";

/// Occupies one pool after another for random times, until the calm phase.
pub(crate) async fn compete(
    sim: Shared,
    share: BudgetShare,
    budget: Option<MemoryBudget>,
    mut dice: Dice,
) -> Infallible {
    while let Some(budget) = budget
        && !sim.state().calm
    {
        let small = budget.bytes() / 8;
        let mut reserved = Vec::new();
        for memory in dice.pick(&[&[small, small][..], &[budget.bytes()]]) {
            reserved.push(share.reserve(ENVIRONMENT, budget, *memory, false).await);
        }
        sim.state().count("a full memory budget");
        tokio::time::sleep(Duration::from_millis(dice.pick(&[100, 3000, 40_000]))).await;
    }
    std::future::pending().await
}
