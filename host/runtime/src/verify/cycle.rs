//! One round of a worker's own verification: it compares, confirms, repairs and checks the repair.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::UNIX_EPOCH;

use mz_sink_config::Config;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::recovery::Runner;
use mz_sink_core::replay::{Replayed, Stays};
use mz_sink_core::verification::{MAX_REPAIRS, RepairPlan, Unrepaired, Verdict, Verification};
use mz_sink_core::verify::Fault;
use mz_sink_driver::budget::BudgetShare;
use mz_sink_driver::{Progress, ReplayOptions, Verified, VerifyLimits, VerifyProgress};
use tokio::sync::watch;
use tokio::time::Instant;

use super::{TOO_LARGE, VerifyRequest, boxed, rows_to_repair, write_rows};
use crate::deployment::{Accounting, Deployment, LoadedComponent};
use crate::state::{State, address};
use crate::{Failure, dead_letters};

/// The bounds of the memory for rows, which is otherwise `buffer.memory`.
const MEMORY: (u64, u64) = (1 << 20, 128 << 20);

/// With less history than this, a worker that waits for a repair may be unable to resume.
const MIN_MARGIN_MS: i64 = 60_000;

/// What a round needs of its worker. Its methods block, so it needs a thread of its own.
#[derive(Clone)]
pub(super) struct Cycle {
    pub(super) config: Arc<Config>,
    pub(super) loaded: LoadedComponent,
    pub(super) accounting: Option<Accounting>,
    pub(super) budget: BudgetShare,
    pub(super) state: State,
    pub(super) progress: Arc<Progress>,
    pub(super) shutdown: watch::Receiver<bool>,
    /// Whether the session has ended, as under `--once`.
    pub(super) is_stopped: bool,
}

/// The worker's state at the start of a round.
struct Baseline {
    at: Instant,
    epoch: u64,
    gaps: u64,
}

pub(super) fn now_ms() -> u64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64
}

impl Cycle {
    /// Runs a round and records its result. Returns false if the worker has invalidated the round, which
    /// must then be repeated.
    pub(super) async fn run(&self, max_view_bytes: Option<u64>) -> bool {
        let baseline = Baseline {
            at: Instant::now(),
            epoch: self.epoch(),
            gaps: self.progress.gaps(),
        };
        let mut result = self.last();
        let found = match self.differences(&baseline, max_view_bytes).await {
            Ok(found) if is_right(&found) => {
                self.report(Verification {
                    large_at: result.large_at,
                    ..Verification::default()
                });
                return true;
            }
            Err(error) if error.code() == TOO_LARGE => {
                self.skip(result);
                return true;
            }
            _ if self.is_outdated(&baseline) => return false,
            Ok(found) => found,
            Err(error) => {
                self.fail(result, &error);
                return true;
            }
        };
        let wrong = rows_to_repair(&self.config.sink_id, &found).unwrap_or_default();
        let refusal = self.plan(&found, &wrong).refusal(&result);
        set_differences(&mut result, &found, refusal);
        if refusal.is_some() {
            self.report(result);
            return true;
        }
        let between_batches = self.progress.between_batches().await;
        if self.is_outdated(&baseline) {
            return false;
        }
        let checked = async {
            self.repair(wrong, baseline.epoch, &mut result).await?;
            drop(between_batches);
            self.compare(None).await
        };
        match checked.await {
            Ok(later) => {
                let remaining = confirmed(later, &found);
                let cause = (!is_right(&remaining)).then_some(Unrepaired::Ineffective);
                set_differences(&mut result, &remaining, cause);
                if cause.is_none() {
                    result.verdict = Verdict::Repaired;
                }
                self.report(result);
            }
            Err(error) => self.fail(result, &error),
        }
        true
    }

    pub(super) fn epoch(&self) -> u64 {
        self.progress.snapshot().epoch.unwrap_or_default()
    }

    /// Reads the stored result, once the claim has shown whose state this is.
    pub(super) fn load(&self) {
        let stored = self.state.verification();
        // A served sink can have a later one from the pod that ran it last.
        let is_served = self.config.source_settings().runner == Runner::Supervisor;
        let known = self.progress.verification().filter(|_| is_served);
        if known.is_none_or(|known| stored.as_ref().is_some_and(|it| it.time >= known.time)) {
            self.progress.set_verification(stored);
        }
    }

    /// The previous result, as the start of the next one.
    pub(super) fn last(&self) -> Verification {
        Verification {
            repaired: 0,
            ..Arc::unwrap_or_clone(self.progress.verification().unwrap_or_default())
        }
    }

    /// Whether the worker may have written rows of another object or snapshot than was compared, or no
    /// longer owns the sink.
    fn is_outdated(&self, baseline: &Baseline) -> bool {
        let elapsed = baseline.at.elapsed();
        let seen = self.progress.snapshot().seen;
        let is_steady = self.progress.is_running() && seen.since >= elapsed;
        *self.shutdown.borrow()
            || !(self.is_stopped || is_steady)
            || (self.epoch(), self.progress.gaps()) != (baseline.epoch, baseline.gaps)
    }

    /// The differences that two comparisons find.
    async fn differences(
        &self,
        baseline: &Baseline,
        max_view_bytes: Option<u64>,
    ) -> Result<Vec<Verified>, Failure> {
        let first = self.compare(max_view_bytes).await?;
        if is_right(&first) || self.is_outdated(baseline) {
            return Ok(first);
        }
        Ok(confirmed(self.compare(None).await?, &first))
    }

    /// Writes the rows as `verify --repair` does, unless another worker has the sink by now.
    async fn repair(
        &self,
        wrong: Vec<Entry>,
        epoch: u64,
        result: &mut Verification,
    ) -> Result<(), Failure> {
        tracing::warn!(sink_id = %self.config.sink_id, "{result}; repairing it");
        let mut options = ReplayOptions::default();
        options.owner_epoch = Some(epoch);
        let replayed = write_rows(&self.deployment()?, wrong, options).await?;
        let entries = dead_letters::replayed_entries(&replayed);
        let tried = entries.filter(|(view, entry)| view.stays(entry) != Some(Stays::JustChanged));
        result.remember(tried.map(|(_, entry)| digest(entry)));
        result.repaired = replayed.iter().map(Replayed::rows_written).sum::<usize>() as u64;
        // If the worker stops now, the next one has another epoch, and so checks the repair.
        self.store(&Verification {
            time: now_ms(),
            epoch,
            ..result.clone()
        });
        Ok(())
    }

    /// A deployment with a state of its own, as a command has, because opening a sink replaces it.
    fn deployment(&self) -> Result<Deployment, Failure> {
        let mut deployment = Deployment::with(self.loaded.clone(), Config::clone(&self.config))?;
        deployment.accounting.clone_from(&self.accounting);
        Ok(deployment)
    }

    async fn compare(&self, max_view_bytes: Option<u64>) -> Result<Vec<Verified>, Failure> {
        let request = VerifyRequest {
            view: None,
            sample: 1.0,
            memory_bytes: self.config.buffer.memory.clamp(MEMORY.0, MEMORY.1) as usize,
            // One more shows whether there are more.
            max_differences: MAX_REPAIRS + 1,
        };
        let mut limits = VerifyLimits::default();
        limits.max_view_bytes = max_view_bytes;
        limits.budget = Some(self.budget.clone());
        limits.omits_values = true;
        limits.is_worker_stopped = self.is_stopped;
        let (deployment, progress) = (self.deployment()?, VerifyProgress::default());
        boxed(&deployment, request, limits, &progress).await
    }

    fn plan(&self, found: &[Verified], wrong: &[Entry]) -> RepairPlan {
        let deletes: u64 = found.iter().map(|view| view.counts.extra).sum();
        let margin_ms = self.progress.snapshot().seen.margin_ms;
        let differing = || found.iter().filter(|view| !view.counts.is_right());
        RepairPlan {
            is_enabled: self.config.verify.repair,
            lacks_key: differing().any(|view| !view.form.has_key()),
            is_truncated: found.iter().any(is_truncated),
            deletes,
            max_deletes: self.config.verify.max_deletes.into(),
            deletes_referenced: differing()
                .any(|it| it.counts.extra > 0 && it.form.is_referenced()),
            has_other_sink: self.state.has_other_writer(deletes > 0),
            has_short_history: !self.is_stopped && margin_ms.is_some_and(|it| it < MIN_MARGIN_MS),
            keys: wrong.iter().map(digest).collect(),
        }
    }

    /// Records that the views are too large for the check at startup. A scheduled result stays.
    fn skip(&self, mut result: Verification) {
        result.large_at = Some(now_ms());
        if self.config.verify.interval.is_some() && self.progress.verification().is_some() {
            self.store(&result);
            self.progress.set_verification(Some(result));
        } else {
            self.report(Verification {
                verdict: Verdict::Skipped,
                large_at: result.large_at,
                ..Verification::default()
            });
        }
    }

    pub(super) fn fail(&self, result: Verification, error: &Failure) {
        let (sink_id, code) = (&self.config.sink_id, error.code());
        let message = error.message().clone();
        let message = message.after("the target could not be verified: ");
        tracing::warn!(%sink_id, %code, message = message.logged());
        self.publish(result.failed(code));
    }

    fn report(&self, result: Verification) {
        let (sink_id, message) = (
            &self.config.sink_id,
            result.message().after("verification: "),
        );
        if matches!(result.verdict, Verdict::Matches | Verdict::Skipped) {
            tracing::info!(%sink_id, message = message.logged());
        } else {
            tracing::warn!(%sink_id, message = message.logged());
        }
        self.publish(Verification {
            error: None,
            failures: 0,
            ..result
        });
    }

    fn publish(&self, mut result: Verification) {
        (result.time, result.epoch) = (now_ms(), self.epoch());
        if !matches!(result.verdict, Verdict::Matches | Verdict::Skipped) {
            let message = format!("Verification: {result}");
            self.progress.record_warning("verification", message);
        }
        self.store(&result);
        self.progress.set_verification(Some(result));
    }

    fn store(&self, result: &Verification) {
        if let Err(error) = self.state.store_verification(result) {
            tracing::warn!(
                sink_id = %self.config.sink_id,
                "the result of the verification was not stored, so the next start repeats it: {error}"
            );
        }
    }
}

fn is_right(views: &[Verified]) -> bool {
    views.iter().all(|view| view.counts.is_right())
}

fn is_truncated(view: &Verified) -> bool {
    view.differences.len() > MAX_REPAIRS
}

/// The differences of `later` whose keys also differ in `earlier`. Truncated lists have few keys in
/// common, so they count as a whole.
fn confirmed(mut later: Vec<Verified>, earlier: &[Verified]) -> Vec<Verified> {
    for (view, earlier) in later.iter_mut().zip(earlier) {
        if is_truncated(earlier) {
            continue;
        }
        let keys: HashSet<_> = earlier.differences.iter().map(|it| &it.key).collect();
        if is_truncated(view) && !keys.is_empty() {
            continue;
        }
        view.differences.retain(|it| keys.contains(&it.key));
        let faults = view.differences.iter().map(|it| it.fault);
        let count = |fault| faults.clone().filter(|it| *it == fault).count() as u64;
        view.counts.missing = count(Fault::Missing);
        view.counts.extra = count(Fault::Extra);
        view.counts.different = count(Fault::Different);
    }
    later
}

fn set_differences(result: &mut Verification, views: &[Verified], cause: Option<Unrepaired>) {
    result.missing = views.iter().map(|view| view.counts.missing).sum();
    result.extra = views.iter().map(|view| view.counts.extra).sum();
    result.different = views.iter().map(|view| view.counts.different).sum();
    (result.verdict, result.unrepaired) = (Verdict::Differs, cause);
}

fn digest(entry: &Entry) -> u64 {
    u64::from_be_bytes(address::digest(&entry.key).0)
}
