//! Reports how a view's snapshot is read, and what that costs Materialize.

use std::time::Duration;

use bytesize::ByteSize;
use mz_sink_core::budget::{MemoryBudget, SnapshotPlan};
use mz_sink_core::catalog::{CatalogError, Object};
use mz_sink_core::check::{Finding, Level};
use mz_sink_core::plural::counted;
use mz_sink_core::recovery::Forecast;
use mz_sink_core::session::SessionError;
use mz_sink_core::slice::{self, Size};
use mz_sink_core::statements;
use mz_sink_driver::look_up;

use crate::materialize::Materialize;

const CHECK: &str = "snapshot";

/// The query for the size reads the whole object. This time is enough for most objects.
const SIZE_LIMIT: Duration = Duration::from_secs(30);

/// With more slices, the repeated scans are worth a warning.
const MANY_SLICES: u64 = 64;

pub(super) async fn check(
    source: &mut Materialize,
    forecast: Forecast<'_>,
    object: &Object,
    no_data: bool,
) -> Finding {
    let (name, session) = (object.name(), forecast.config);
    if no_data {
        return Finding::skipped(CHECK, &name, "disabled by a command-line option");
    }
    let budget = forecast.spec.settings().memory_budget.unwrap_or_default();
    let unknown = match tokio::time::timeout(SIZE_LIMIT, measure(source, object)).await {
        Ok(Ok((size, result_limit))) => {
            let plan = SnapshotPlan::new(size, result_limit, Some(budget), session);
            return finding(&name, size, plan, budget, object.has_own_timeline);
        }
        Ok(Err(error)) => error.cause(),
        Err(_) => {
            // This abandons the query. If it fails, so do the checks that follow.
            let _ = look_up::connect(source, session.cluster.as_deref()).await;
            format!("the query took longer than {SIZE_LIMIT:?}")
        }
    };
    Finding::skipped(CHECK, &name, format!("its size is unknown: {unknown}"))
}

/// The size of the object, and `max_result_size`.
async fn measure(source: &mut Materialize, object: &Object) -> Result<(Size, u64), SessionError> {
    let limit = slice::result_limit(&look_up::run(source, statements::RESULT_LIMIT).await?)?;
    let sql = statements::size(&statements::by_id(&object.id, &object.full_name), None);
    let table = look_up::run(source, &sql).await?;
    let size = table.rows.first().and_then(|row| {
        let values: Vec<_> = row.iter().map(|it| Some(it.as_ref()?.as_bytes())).collect();
        Size::parse(values.as_slice())
    });
    let size = size.ok_or(CatalogError::Shape("the size of the object"))?;
    Ok((size, limit))
}

fn finding(
    name: &str,
    size: Size,
    plan: SnapshotPlan,
    budget: MemoryBudget,
    has_own_timeline: bool,
) -> Finding {
    // Slices need a hold, which such an object cannot have.
    let (slices, memory) = if has_own_timeline {
        (1, plan.memory.saturating_mul(plan.slices))
    } else {
        (plan.slices, plan.memory)
    };
    let pieces = match slices {
        1 => "read whole, which takes".into(),
        _ => format!("read in {slices} slices, each of which scans the whole object and takes"),
    };
    let text = format!(
        "{} in {}, {pieces} about {} of Materialize's memory (budget: {})",
        ByteSize(size.bytes),
        counted(size.rows as usize, "row", "rows"),
        ByteSize(memory),
        ByteSize(budget.bytes()),
    );
    let remedy = if memory > budget.bytes() {
        "it cannot be divided further, so make sure that environmentd has this much to spare"
    } else if slices > MANY_SLICES {
        "raise materialize.memory_budget for fewer scans, if environmentd has memory to spare"
    } else {
        return Finding::ok(CHECK, name, text);
    };
    Finding::bad(CHECK, name, Level::Warning, format!("{text}; {remedy}"))
}
