//! Logs the session's notices. Notices never contain row values.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use mz_sink_core::catalog::Change;
use mz_sink_core::ledger::Status;
use mz_sink_core::recovery::{Recovery, SinkSpec};
use mz_sink_core::release::Start;
use mz_sink_core::session::{Notice, ReadPlan};
use mz_sink_driver::Progress;
use mz_sink_message::{Message, command};

use crate::check::object::unproved_key;
use crate::escape::{inline, one_line};
use crate::state::State;

/// The maximum number of retry warnings logged per [`RETRY_LOG_WINDOW`]. Without a limit, a tenant
/// could flood the log by setting a backoff of one millisecond.
const MAX_LOGGED_RETRIES: usize = 10;
const RETRY_LOG_WINDOW: Duration = Duration::from_secs(10);

/// Returns a callback that logs each notice of a session.
pub fn logger(
    sink_id: String,
    spec: &SinkSpec,
    state: State,
) -> impl FnMut(&Notice) + Send + use<> {
    let shares_target = spec.schema.shares_target();
    let mut retries = VecDeque::new();
    let mut suppressed = 0_u32;
    let mut logged_pause = None;
    let log = move |notice: &Notice| match notice {
        Notice::Retrying { .. } if !may_log_retry(&mut retries, Instant::now()) => suppressed += 1,
        Notice::Resolved { object, id } => tracing::debug!(%sink_id, %object, %id, "found"),
        Notice::KeyInferred { object, key } => {
            tracing::debug!(%sink_id, %object, key = key.join(", "), "using the key that Materialize has proved");
        }
        Notice::KeyNotProved { object, key } => {
            tracing::warn!(%sink_id, %object, message = unproved_key(key).map_text(inline).logged());
        }
        Notice::OtherKeyProved {
            object,
            key,
            proved,
        } => {
            let message = Message::new(one_line(&format!(
                "Materialize proves the key ({}), but the sink has the key ({})",
                proved.join(", "),
                key.join(", ")
            )))
            .advise_with(
                "to switch, stop the sink, put the proved key in the configuration or in place of any --key, and run {}",
                [command("resnapshot")],
            );
            tracing::warn!(message = message.logged(), %sink_id, %object);
        }
        Notice::TextValues { object, warning } => {
            let message = warning.clone().map_text(inline);
            tracing::warn!(message = message.logged(), %sink_id, %object);
        }
        Notice::KeyWatched { object, key } => {
            tracing::info!(%sink_id, %object, "the key ({}) is watched for duplicates; --set source.key_check=trust opts out", key.join(", "));
        }
        Notice::HoldingHistory { object, recovery } => {
            let message = match recovery {
                Recovery::Resume | Recovery::Resync => Message::new("only the difference is sent"),
                Recovery::Snapshot => Message::new("the object is read again"),
                Recovery::Skip => Message::new("the changes in between are skipped"),
                Recovery::Stop => Message::with("the sink may need {}", [command("resnapshot")]),
            };
            let message = message.after("holding history while running; after a stop, ");
            tracing::info!(message = message.logged(), %sink_id, %object);
        }
        Notice::AwaitingRefresh { frontier } => {
            tracing::trace!(%sink_id, frontier, "waiting for the next refresh");
        }
        Notice::AwaitingReplacement => tracing::info!(
            %sink_id,
            "everything is committed and the views can never change; watching their names for a replacement"
        ),
        Notice::UnlistedDuplicates { object, keys } => tracing::warn!(
            %sink_id,
            %object,
            keys,
            "more keys are duplicated, too many to keep a dead letter for each"
        ),
        Notice::ViewFailed { object } => tracing::warn!(
            %sink_id,
            %object,
            "the object produced an error: waiting until it is healthy, then reading it again"
        ),
        Notice::Claimed { epoch, frontier } => {
            tracing::info!(%sink_id, epoch, frontier, "claimed the sink");
            if shares_target && frontier.is_none() {
                tracing::warn!(
                    %sink_id,
                    "the target is shared, so later deletes depend on this sink's checkpoint and on its \
                     ledger, {}; keep both on durable storage",
                    state.ledger_location()
                );
            }
        }
        Notice::Subscribing { object, start } => match start {
            Start::Snapshot => tracing::info!(%sink_id, %object, "subscribing, with a snapshot"),
            Start::SnapshotAt(as_of) => {
                tracing::info!(%sink_id, %object, as_of, "subscribing, with a snapshot");
            }
            Start::Resume(frontier) => {
                tracing::info!(%sink_id, %object, frontier, "resuming from the last commit");
            }
        },
        Notice::Committed { rows, frontier, .. } => {
            tracing::debug!(%sink_id, rows, frontier, "committed");
        }
        Notice::Retrying {
            error,
            wait: full_wait,
            failures,
            is_first,
        } => {
            let wait =
                humantime::format_duration(Duration::from_millis(full_wait.as_millis() as u64));
            let asked = error.retry_after().filter(|asked| asked > full_wait);
            let asked = asked.map(|asked| {
                let asked = humantime::format_duration(asked);
                format!(" (the target asked for a delay of {asked}, which is too long)")
            });
            let suppressed =
                Some(std::mem::take(&mut suppressed)).filter(|suppressed| *suppressed > 0);
            let start = if *is_first {
                " (nothing was committed since the start)"
            } else {
                ""
            };
            let prefix = format!("trying again{start}{}: ", asked.unwrap_or_default());
            let message = error.cause_message().after(prefix);
            tracing::warn!(
                message = message.logged(),
                %sink_id,
                code = %error.code(),
                %wait,
                failures,
                untold = suppressed
            );
        }
        Notice::ObjectChanged { object, change } => object_changed(&sink_id, object, change),
        Notice::HistoryLost { object, recovery } => {
            let message = if *recovery == Recovery::Skip {
                Message::new("the changes in between never reach the target")
            } else {
                Message::with(
                    "taking a new snapshot of the object. To avoid this, start the next process \
                     before stopping the previous one, keep pauses well below source.hold_limit, \
                     or give the object enough RETAIN HISTORY ({} explains how on this server)",
                    [command("check")],
                )
            };
            let message = message.after("the history since the last commit is lost: ");
            tracing::warn!(message = message.logged(), %sink_id, %object);
        }
        Notice::Resyncing { object } => tracing::warn!(
            %sink_id,
            %object,
            "the history since the last commit is lost: resyncing"
        ),
        Notice::SnapshotInstead { object } => tracing::warn!(
            %sink_id,
            %object,
            "a resync needs a valid ledger and a readable time after the last commit: taking a new \
             snapshot instead"
        ),
        Notice::GapClosed(gap) => tracing::info!(
            %sink_id,
            cause = %gap.cause,
            lower = gap.lower,
            upper = gap.upper,
            rows = gap.rows,
            "{}{}",
            if gap.resync {
                "resynced: the rows that differ are committed"
            } else {
                "closed a gap with a snapshot"
            },
            // A gap of a single timestamp cannot contain both a change and its reversal.
            if gap.upper > gap.lower.saturating_add(1) {
                "; changes that were made and undone during the gap were not sent"
            } else {
                ""
            }
        ),
        Notice::LedgerInvalid(Status::Unavailable(why)) => tracing::warn!(
            %sink_id,
            code = "ledger",
            "running without a ledger, so a gap cannot be resynced: {}",
            one_line(&why.to_string())
        ),
        Notice::LedgerInvalid(status) => tracing::warn!(
            %sink_id,
            "the ledger {}; a gap cannot be resynced until a snapshot or a rebuild replaces it",
            if *status == Status::Missing {
                "is missing or corrupt"
            } else {
                "does not match the checkpoint"
            }
        ),
        Notice::ReadPlanned { object, plan } => match plan {
            ReadPlan::Buckets { differing, rows } => {
                tracing::info!(%sink_id, %object, buckets = differing, rows, "reading only the buckets that differ");
            }
            ReadPlan::Whole(reason) => {
                tracing::info!(%sink_id, %object, "reading the whole view, because {}", one_line(reason));
            }
            ReadPlan::Ranges(slices) => {
                tracing::info!(%sink_id, %object, slices, "slicing by range");
            }
            ReadPlan::Hash(reason) => {
                tracing::info!(%sink_id, %object, "slicing by hash, because {}", one_line(reason));
            }
        },
        Notice::PuttingRowsAgain => tracing::info!(
            %sink_id,
            "putting every row again to learn which keys are this sink's, because the checkpoint \
             does not show that the target has accepted every put"
        ),
        Notice::RebuildingLedger => {
            tracing::info!(%sink_id, "rebuilding the ledger; delivery waits until it finishes");
        }
        Notice::LedgerRebuilt => tracing::info!(%sink_id, "the ledger is rebuilt"),
        Notice::FirstSnapshotForgotten => tracing::warn!(
            %sink_id,
            "an earlier run began the first snapshot, and there is no ledger; if that run has sent \
             rows that have left the view since, they get no deletes, so remove them in the target"
        ),
        Notice::StartingAfresh => tracing::warn!(
            %sink_id,
            "there is no checkpoint, so this sink is starting from scratch with all current rows{}",
            state.earlier_sinks()
        ),
        Notice::StartingWithoutSnapshot => tracing::warn!(
            %sink_id,
            "nothing is committed, so this sink is starting from scratch: it omits the snapshot of the \
             current rows, and sends only later changes{}",
            state.earlier_sinks()
        ),
        Notice::Margin {
            object,
            margin_ms,
            is_low,
        } => {
            if !is_low {
                tracing::debug!(%sink_id, %object, margin_ms, "history retained before the last commit");
            } else if *margin_ms < 0 {
                // A negative margin means that history is lost. A separate notice reports the recovery.
                tracing::warn!(%sink_id, %object, margin_ms, "the history no longer reaches back to the last commit");
            } else {
                tracing::warn!(
                    %sink_id,
                    %object,
                    margin_ms,
                    "the retained history barely covers the last commit, so the sink could not resume \
                     after a longer stop; raise RETAIN HISTORY on the object"
                );
            }
        }
        Notice::MarginUnknown { error } => tracing::debug!(
            %sink_id,
            "cannot determine how far back the history reaches: {}",
            one_line(&error.to_string())
        ),
        Notice::MaintenanceFailed { error } => {
            let prefix = "the sink's maintenance failed and will be retried later: ";
            let message = error.message().after(prefix);
            tracing::warn!(message = message.logged(), %sink_id);
        }
        Notice::Skipped {
            rows,
            lower,
            upper,
            error,
        } => {
            let prefix = "a batch was skipped, and its undelivered rows are dead letters: ";
            let message = error.message().after(prefix);
            tracing::error!(
                message = message.logged(),
                %sink_id,
                code = %error.code(),
                rows,
                lower,
                upper
            );
        }
        Notice::ComponentChanged { from, to } => {
            tracing::info!(%sink_id, %from, %to, "the component changed since the last run");
        }
        Notice::NotAwaited => tracing::warn!(
            %sink_id,
            "the sink did not respond in time; stopping without waiting for it. The next start \
             reads the committed state from the target"
        ),
        Notice::StandingBy { epoch, patience } => tracing::info!(
            %sink_id,
            epoch,
            "another worker or a command is writing to this target; standing by until it has been \
             idle for {}",
            humantime::format_duration(*patience)
        ),
        Notice::Paused(pause) => {
            if logged_pause.replace(pause.clone()).as_ref() != Some(pause) {
                let message = Message::new("paused: an operator paused it in another process")
                    .advise_with("run {} to continue", [command("resume")]);
                let reason = pause.reason.as_deref().map(crate::escape::one_line);
                tracing::info!(%sink_id, reason, message = message.logged());
            }
        }
        Notice::TakenByCommand { epoch } => tracing::info!(
            %sink_id,
            epoch,
            "a repair or a command has claimed this sink; resuming after it"
        ),
        Notice::QueueSkipped => tracing::warn!(
            %sink_id,
            "reading beyond materialize.memory_budget, because the history since the last commit \
             would expire in the queue; raise the budget or RETAIN HISTORY"
        ),
        Notice::ReservationExpired => tracing::warn!(
            %sink_id,
            "a read is so slow that it no longer counts against materialize.memory_budget; check \
             the cluster and the target"
        ),
        Notice::TargetLostData => tracing::warn!(
            %sink_id,
            "the target has lost data, for example in a flush, restart or failover; refilling it"
        ),
        Notice::ClaimLost { epoch } => {
            tracing::warn!(%sink_id, epoch, "another worker wrote before this one could take over; trying again");
        }
        // Log any other notice at debug level, because it is not meant for operators.
        other => tracing::debug!(%sink_id, notice = ?other, "unhandled notice"),
    };
    explain_after_claim(log)
}

/// Returns a callback that logs the first commit after an outage, which may have begun under an
/// earlier worker.
pub(crate) fn recovery_logger(
    sink_id: String,
    progress: &Progress,
) -> impl FnMut(&Notice) + Send + use<> {
    let failing = progress.snapshot().seen.failing;
    let mut since = failing.and_then(|failing| Instant::now().checked_sub(failing));
    move |notice| match notice {
        Notice::Retrying { .. } => since = since.or(Some(Instant::now())),
        Notice::StandingBy { .. } => since = None,
        Notice::Committed { .. } => {
            if let Some(since) = since.take() {
                let outage = Duration::from_secs(since.elapsed().as_secs().max(1));
                let outage = humantime::format_duration(outage);
                tracing::info!(%sink_id, "recovered: committing again after an outage of {outage}");
            }
        }
        _ => {}
    }
}

/// Wraps `log` so that `KeyWatched` and `HoldingHistory` notices are held back until the sink is
/// claimed. Otherwise they would appear before a startup error such as a wrong password.
fn explain_after_claim(mut log: impl FnMut(&Notice) + Send) -> impl FnMut(&Notice) + Send {
    let mut held = Some(Vec::new());
    move |notice| match (notice, &mut held) {
        (Notice::KeyWatched { .. } | Notice::HoldingHistory { .. }, Some(held)) => {
            if !held.contains(notice) {
                held.push(notice.clone());
            }
        }
        (Notice::Claimed { .. }, _) => {
            held.take().iter().flatten().for_each(&mut log);
            log(notice);
        }
        _ => log(notice),
    }
}

/// Applies the rate limit for retry warnings. Returns whether another may be logged at `now`, and
/// if so adds `now` to the timestamps in `earlier`.
fn may_log_retry(earlier: &mut VecDeque<Instant>, now: Instant) -> bool {
    earlier.retain(|at| now.duration_since(*at) < RETRY_LOG_WINDOW);
    let is_allowed = earlier.len() < MAX_LOGGED_RETRIES;
    if is_allowed {
        earlier.push_back(now);
    }
    is_allowed
}

fn object_changed(sink_id: &str, object: &str, change: &Change) {
    match change {
        Change::Replaced { from, to } => {
            tracing::info!(%sink_id, %object, %from, %to, "a replacement was applied");
        }
        Change::SnapshotAsked => tracing::info!(
            %sink_id,
            %object,
            "a snapshot was interrupted, or a new snapshot was requested; it replaces the rows in the target"
        ),
        Change::Respelled => tracing::info!(
            %sink_id,
            %object,
            "taking a snapshot, because this release of Materialize may print other keys"
        ),
        Change::OtherViewReturned => tracing::info!(
            %sink_id,
            %object,
            "taking a snapshot, because the deletes of a view that was added again may remove its records"
        ),
        Change::Refollowed { from, to } => tracing::warn!(
            %sink_id,
            %object,
            %from,
            %to,
            "a different object now has the name: taking a snapshot of it, because \
             source.refollow is set"
        ),
        Change::Added => {
            tracing::info!(%sink_id, %object, "a view was added: taking a snapshot of it")
        }
        Change::AddedWithoutSnapshot { .. } => tracing::info!(
            %sink_id,
            %object,
            "a view was added: the sink {}",
            Recovery::Snapshot.effect_after(std::slice::from_ref(change))
        ),
        Change::Removed => {
            tracing::warn!(%sink_id, %object, "a view was removed: any of its rows that remain in the target are no longer updated")
        }
        Change::Followed {
            difference,
            takes_snapshot,
        } => tracing::warn!(
            %sink_id,
            %object,
            ?difference,
            snapshot = takes_snapshot,
            "following a schema change{}",
            if *takes_snapshot {
                ""
            } else {
                ": events continue with the new columns"
            }
        ),
        Change::Swapped { difference, .. } => tracing::warn!(
            %sink_id,
            %object,
            ?difference,
            "following a schema change: resyncing with the new object, which {}",
            Recovery::Resync.effect_after(std::slice::from_ref(change))
        ),
        Change::NewColumns { names } => tracing::warn!(
            %sink_id,
            %object,
            columns = %names.join(", "),
            "ignoring added columns"
        ),
        other => tracing::debug!(%sink_id, %object, change = ?other, "unhandled notice"),
    }
}
