//! Finds what would stop a run between opening the sink and its first commit.

use mz_sink_core::catalog::Object;
use mz_sink_core::checkpoint::{Checkpoint, MAX_BYTES};
use mz_sink_core::classify::{ErrorClass, Phase};
use mz_sink_core::recovery::Forecast;
use mz_sink_core::session::SessionError;
use mz_sink_core::statements::{self, LiveSubscribe, identifier};
use mz_sink_core::types::{Timestamp, View};
use mz_sink_driver::{Source as _, look_up};
use mz_sink_message::{Finding, Level, Message};
use mz_sink_sandbox::{NullKeyRefusal, SinkFinding};
use tokio::time::timeout;

use super::plan::{SCAN_TIMEOUT, abandon_query};
use super::report::{Report, severity};
use super::source::{FIRST_ROW_TIMEOUT, first_row};
use crate::failure::Failure;
use crate::materialize::Materialize;

/// The room that a checkpoint needs for what only a worker knows, such as its owner and its ledger.
const RESERVED_BYTES: usize = 2 << 10;

/// Reports a checkpoint that would exceed its limit, or is close to it.
pub(super) fn checkpoint_size(forecast: &Forecast<'_>, views: &[View]) -> Option<Finding> {
    let objects = forecast.objects.iter().zip(views);
    let envelope = forecast.config.envelope;
    let identities = objects.map(|(found, view)| found.object.identity(view, envelope));
    let mut checkpoint = forecast.assumed_checkpoint(forecast.spec, identities.collect());
    checkpoint.component = forecast.config.component_digest.clone();
    let (level, message) = match checkpoint.encode() {
        Ok(text) if text.len() + RESERVED_BYTES <= MAX_BYTES => return None,
        Ok(text) => {
            let message = Message::new(format!(
                "it takes at least {} of at most {MAX_BYTES} bytes, so a run may stop",
                text.len()
            ));
            let remedy = "split the views over several sinks, or read views with fewer columns";
            (Level::Warning, message.advise(remedy))
        }
        Err(error) => (Level::Error, error.message()),
    };
    Some(Finding::new("checkpoint", "", level, message))
}

/// Returns a finding for each of the sink's `refusals` whose column has a NULL now, and corrects the sink's
/// `findings` that such a row rules out.
pub(super) async fn null_keys(
    source: &mut Materialize,
    forecast: &Forecast<'_>,
    views: &[View],
    refusals: Vec<NullKeyRefusal>,
    findings: &mut [SinkFinding],
) -> Vec<Finding> {
    let mut reported = Vec::new();
    for refusal in refusals {
        // The names come from the component, so only a key column of one of its views is read.
        let is_meant =
            |view: &View| view.name == refusal.view && view.key_names().contains(&refusal.column);
        let Some(index) = views.iter().position(is_meant) else {
            continue;
        };
        let object = &forecast.objects[index].object;
        let column = &refusal.column;
        let sql = format!(
            "SELECT 1 FROM {} WHERE {} IS NULL LIMIT 1",
            object.sql_name(),
            identifier(column)
        );
        let response = match timeout(SCAN_TIMEOUT, look_up::run(source, &sql)).await {
            Ok(response) => response.map_err(|error| error.cause()),
            Err(_) => Err(abandon_query(source, forecast.config).await),
        };
        let (level, message) = match response {
            Ok(found) if found.rows.is_empty() => continue,
            Ok(_) => {
                let found = format!("a row has NULL in its key column {column:?}: ");
                (severity(refusal.is_error), refusal.message.after(found))
            }
            Err(why) => {
                let problem = format!("cannot check whether {column:?} has a NULL: {why}");
                let remedy = format!("check it manually: {sql}");
                (Level::Warning, Message::new(problem).advise(remedy))
            }
        };
        if level == Level::Error && refusal.rules_out.is_some() {
            for finding in findings
                .iter_mut()
                .filter(|finding| finding.sql == refusal.rules_out)
            {
                finding.sql.clone_from(&refusal.sql);
                finding.is_shown = true;
            }
        }
        reported.push(Finding::new("key-nulls", &object.name(), level, message));
    }
    reported
}

/// Reports each added view whose snapshot cannot be omitted, because its history has an error.
pub(super) async fn omitted_snapshots(
    source: &mut Materialize,
    forecast: &Forecast<'_>,
    stored: &Checkpoint,
    views: &[View],
    report: &mut Report,
) -> Result<(), Failure> {
    for (view, read_at) in forecast.past_omissions(stored, views) {
        let object = &forecast.objects[view].object;
        let (level, message) =
            match timeout(SCAN_TIMEOUT, read_since(source, object, read_at)).await {
                Ok(Ok(())) => continue,
                Ok(Err(SessionError::Server {
                    class: ErrorClass::StreamPoisoned,
                    error,
                })) => {
                    let stop = forecast.interrupted(view, Some(Box::new(error)));
                    (Level::Error, stop.message().after("a run would stop: "))
                }
                Ok(Err(error)) => (Level::Warning, unread_history(&error.cause())),
                Err(_) => {
                    let why = abandon_query(source, forecast.config).await;
                    (Level::Warning, unread_history(&why))
                }
            };
        report.add(Finding::new("resume", &object.name(), level, message))?;
    }
    Ok(())
}

fn unread_history(why: &str) -> Message {
    format!("cannot check whether its history has an error: {why}").into()
}

/// Evaluates `object` at `time` and reads its first changes since then, without transferring its snapshot.
async fn read_since(
    source: &mut Materialize,
    object: &Object,
    time: Timestamp,
) -> Result<(), SessionError> {
    let relation = object.relation(&[]);
    look_up::run(source, &statements::size(&relation, Some(time))).await?;
    let subscribe = statements::subscribe_live(&LiveSubscribe {
        of: relation,
        key: &[],
        with_snapshot: false,
        as_of: Some(time),
        up_to: None,
    });
    let read = async {
        // The first row only repeats `time`. An error arrives in place of the second.
        first_row(source, &subscribe).await?;
        let second = source.run(&statements::fetch_one(FIRST_ROW_TIMEOUT)).await;
        second.map_err(|error| look_up::server_error(Phase::Fetch, error))
    };
    let read = read.await;
    // Roll back even after an error, because a failed transaction stays open.
    let _ = look_up::run(source, "ROLLBACK").await;
    read.map(drop)
}
