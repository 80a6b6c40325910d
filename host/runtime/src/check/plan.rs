//! Reports how a view's snapshot is read, and what that costs Materialize.

use std::time::Duration;

use bytesize::ByteSize;
use mz_sink_config::Config;
use mz_sink_core::budget::{MemoryBudget, SnapshotPlan};
use mz_sink_core::catalog::{CatalogError, Object};
use mz_sink_core::recovery::Forecast;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::slice::ranges::{RangePlanner, Ranges};
use mz_sink_core::slice::{self, Relation, Size};
use mz_sink_core::statements;
use mz_sink_core::types::{Envelope, Guarantee, View};
use mz_sink_driver::{look_up, plan_ranges};
use mz_sink_message::plural::counted;
use mz_sink_message::{Finding, Level, Message, assign};
use tokio::time::timeout;

use crate::materialize::Materialize;

const CHECK: &str = "snapshot";

/// The timeout of a query that reads a whole object. This time is enough for most objects.
pub(super) const SCAN_TIMEOUT: Duration = Duration::from_secs(30);

/// The number of scans of an object above which its snapshot gets a warning.
const MANY_SCANS: u64 = 64;

/// Reports how the snapshot of `object` would be read. Returns the findings, and the object's size
/// if it could be measured.
pub(super) async fn check(
    source: &mut Materialize,
    forecast: Forecast<'_>,
    object: &Object,
    view: &View,
    no_data: bool,
) -> (Vec<Finding>, Option<Size>) {
    let name = object.name();
    let session = forecast.config;
    let spec = forecast.spec;
    if no_data {
        let skipped = Finding::skipped(CHECK, &name, "disabled by a command-line option");
        return (vec![skipped], None);
    }
    let budget = spec.memory_budget.unwrap_or_default();
    let unknown = |why| Finding::skipped(CHECK, &name, format!("its size is unknown: {why}"));
    let mut measured = None;
    let (finding, is_large) = match timeout(SCAN_TIMEOUT, measure(source, object)).await {
        Ok(Ok((size, result_limit))) => {
            measured = Some(size);
            let plan = SnapshotPlan::new(size, result_limit, Some(budget), session);
            let relation = Relation::new(object, view, session);
            let planner = RangePlanner::new(&relation, size, plan.slices, None);
            let planner = if object.has_own_timeline {
                None
            } else {
                planner
            };
            let ranges = timeout(SCAN_TIMEOUT, plan_ranges(source, planner)).await;
            if ranges.is_err() {
                abandon_query(source, session).await;
            }
            let ranges = ranges.ok().and_then(Result::ok).flatten();
            (finding(object, size, plan, ranges, budget), plan.slices > 1)
        }
        Ok(Err(error)) => (unknown(error.cause()), false),
        Err(_) => (unknown(abandon_query(source, session).await), true),
    };
    let mut findings = vec![finding];
    if is_large
        && spec.snapshots_by_default()
        && session.envelope == Envelope::Upsert
        && !object.has_own_timeline
    {
        let text = Message::new("lost history repeats this snapshot").advise_with(
            "set {} to read and write only what has changed",
            [assign("source.on_history_loss", "\"resync\"")],
        );
        findings.push(Finding::new(CHECK, &name, Level::Warning, text));
    }
    (findings, measured)
}

/// Returns true if the snapshot of `object` must be read in slices, or if measuring the object
/// times out. After a timeout, the query may still be running on `source`.
pub(crate) async fn is_large(source: &mut Materialize, object: &Object, config: &Config) -> bool {
    let mut session =
        SessionConfig::new(String::new(), String::new(), Vec::new(), Envelope::Upsert);
    session.guarantee = Guarantee::Transactional;
    session.spill_bytes = config.buffer.spill;
    let budget = Some(config.memory_budget());
    let is_sliced = |(size, limit)| SnapshotPlan::new(size, limit, budget, &session).slices > 1;
    !object.has_own_timeline
        && timeout(SCAN_TIMEOUT, measure(source, object))
            .await
            .map_or(true, |measured| measured.is_ok_and(is_sliced))
}

/// Abandons a query that has timed out by reconnecting, and returns the reason for a finding. An
/// error is ignored, because the following checks then fail and report it.
pub(super) async fn abandon_query(source: &mut Materialize, session: &SessionConfig) -> String {
    let _ = look_up::connect(source, session.cluster.as_deref()).await;
    format!("the query took longer than {SCAN_TIMEOUT:?}")
}

/// Returns the size of `object` and the server's `max_result_size`.
async fn measure(source: &mut Materialize, object: &Object) -> Result<(Size, u64), SessionError> {
    let limit = slice::result_limit(&look_up::run(source, statements::RESULT_LIMIT).await?)?;
    let sql = statements::size(&statements::by_id(&object.id, &object.full_name), None);
    let table = look_up::run(source, &sql).await?;
    let size = table.rows.first().and_then(|row| {
        let fields = row.iter().map(|field| Some(field.as_ref()?.as_bytes()));
        Size::parse(Vec::from_iter(fields).as_slice())
    });
    let size = size.ok_or(CatalogError::Shape("the size of the object"))?;
    Ok((size, limit))
}

fn finding(
    object: &Object,
    size: Size,
    plan: SnapshotPlan,
    ranges: Option<Ranges>,
    budget: MemoryBudget,
) -> Finding {
    // Reading in slices needs a history hold, which an object with its own timeline cannot have.
    let (slices, memory) = if object.has_own_timeline {
        (1, plan.memory.saturating_mul(plan.slices))
    } else {
        (plan.slices, plan.memory)
    };
    let pieces = match (&ranges, slices) {
        (Some(ranges), _) => format!(
            "read in {} slices by range of {:?}, each of which takes",
            ranges.slice_count(),
            ranges.column()
        ),
        (None, 1) => "read whole, which takes".into(),
        _ => format!("read in {slices} slices, each of which scans the whole object and takes"),
    };
    let scanned = ranges.map_or(size.bytes.saturating_mul(slices), |ranges| {
        ranges.scanned_bytes()
    });
    let mut text = format!(
        "{} in {}, {pieces} about {} of Materialize's memory (budget: {})",
        ByteSize(size.bytes),
        counted(size.rows as usize, "row", "rows"),
        ByteSize(memory),
        ByteSize(budget.bytes()),
    );
    if slices > 1 {
        text += &format!("; together they scan about {}", ByteSize(scanned));
    }
    let name = object.name();
    let remedy = if memory > budget.bytes() {
        "it cannot be divided further, so make sure that environmentd has this much to spare"
    } else if scanned > size.bytes.saturating_mul(MANY_SCANS) {
        "raise materialize.memory_budget for fewer scans, if environmentd has memory to spare"
    } else {
        return Finding::ok(CHECK, &name, text);
    };
    Finding::new(
        CHECK,
        &name,
        Level::Warning,
        Message::new(text).advise(remedy),
    )
}
