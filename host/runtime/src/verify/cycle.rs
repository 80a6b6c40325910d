//! Runs one round of a worker's verification: compares the target with its views, confirms the
//! differences, repairs them, and checks the repair.

use std::collections::HashSet;
use std::sync::Arc;

use mz_sink_compare::verification::{
    MAX_REPAIRS, RepairEffect, RepairPlan, Unrepaired, Verdict, Verification,
};
use mz_sink_config::Config;
use mz_sink_driver::budget::BudgetShare;
use mz_sink_driver::{Progress, Verified, VerifyLimits, VerifyProgress};
use mz_sink_replay::read::ReplayOptions;
use mz_sink_replay::{PackedKeys, Replayed, Stays};
use tokio::sync::watch;
use tokio::time::Instant;

use super::pacing::ReadPacer;
use super::record::{differing_keys, digest, has_other_rows, set_findings};
use super::repair::{
    has_no_missing_rows, rows_to_repair, split_deletes, withhold_unsafe_deletes, write_rows,
};
use super::settle::{is_right, lasting_differences, settle_time};
use super::{Suspicions, TOO_LARGE, VerifyRequest, compare_views};
use crate::Failure;
use crate::deployment::{Accounting, Deployment, LoadedComponent};
use crate::last_failure::now_ms;
use crate::state::State;

/// The minimum history margin for a repair. With less, a worker that pauses for the repair may be
/// unable to resume.
const MIN_MARGIN_MS: i64 = 60_000;

/// The worker's resources that a verification round uses. The methods do blocking I/O, so they must
/// run on a blocking thread.
#[derive(Clone)]
pub(super) struct Cycle {
    pub(super) config: Arc<Config>,
    pub(super) loaded: LoadedComponent,
    pub(super) accounting: Option<Accounting>,
    pub(super) budget: BudgetShare,
    pub(super) state: State,
    pub(super) progress: Arc<Progress>,
    pub(super) shutdown: watch::Receiver<bool>,
    /// Whether the worker's session has already ended, as it has for the comparison after `--once`.
    pub(super) is_stopped: bool,
    pub(super) pacer: Arc<ReadPacer>,
    pub(super) suspicions: Arc<Suspicions>,
    /// Whether the worker compares its target at startup or on a schedule, and not only for a reason.
    pub(super) is_enabled: bool,
}

/// The worker's state at the start of a round.
struct Baseline {
    at: Instant,
    epoch: u64,
    gaps: u64,
}

impl Cycle {
    /// Runs one verification round and records its result. Returns false if the round must be
    /// repeated, because the worker's state changed while it ran.
    pub(super) async fn run(&self, max_view_bytes: Option<u64>) -> bool {
        // A comparison that gives up on large views cannot clear up a suspicion.
        if max_view_bytes.is_some() || !self.suspicions.is_pending() {
            return self.run_round(max_view_bytes).await;
        }
        self.state.examine_suspicion();
        self.suspicions.set_pending(false);
        // A sink reports a suspicion before it commits the batch that the comparison has to see.
        drop(self.progress.between_batches().await);
        let is_complete = self.run_round(None).await;
        if is_complete && self.last().verdict != Verdict::Failed {
            self.state.end_suspicion();
        } else {
            self.suspicions.set_pending(true);
        }
        is_complete
    }

    async fn run_round(&self, max_view_bytes: Option<u64>) -> bool {
        let baseline = Baseline {
            at: Instant::now(),
            epoch: self.epoch(),
            gaps: self.progress.gaps(),
        };
        self.pacer.begin_round();
        let mut result = self.last();
        let is_final = |found: &[Verified]| is_right(found) || self.is_outdated(&baseline);
        let is_complete = match self.differences(max_view_bytes, is_final).await {
            Ok(found) if is_right(&found) => {
                result = Verification {
                    large_at: result.large_at,
                    ..Verification::default()
                };
                set_findings(&mut result, &self.config.sink_id, &found, None);
                Ok(true)
            }
            Err(error) if error.code() == TOO_LARGE => {
                self.skip(result);
                return true;
            }
            _ if self.is_outdated(&baseline) => Ok(false),
            Ok(found) => self.correct(&found, &baseline, &mut result).await,
            Err(error) => Err(error),
        };
        match is_complete {
            Ok(true) => self.report(result),
            // Record a failure instead of repeating the round at once, which would overload the
            // target again.
            Ok(false) if self.pacer.was_overloaded() && !*self.shutdown.borrow() => {
                let problem = "it refused requests during the comparison, so the next one comes \
                               later and reads more slowly";
                self.fail(result, &Failure::failed("throttled", problem));
            }
            Ok(false) => return false,
            Err(error) => self.fail(result, &error),
        }
        true
    }

    /// Repairs the confirmed differences that can be repaired safely. Returns false if a change in
    /// the worker's state has made the verification round outdated.
    async fn correct(
        &self,
        found: &[Verified],
        baseline: &Baseline,
        result: &mut Verification,
    ) -> Result<bool, Failure> {
        let deployment = self.deployment()?;
        let wrong = rows_to_repair(&self.config.sink_id, found);
        let (mut first, mut deletes) = split_deletes(&deployment, wrong.into_iter().flatten());
        // Only an operator may delete rows that can belong to another writer.
        let withheld = if has_other_rows(&deployment, found) {
            deletes = PackedKeys::default();
            Some(Unrepaired::OtherRows)
        } else {
            withhold_unsafe_deletes(&deployment, &mut deletes).await?
        };
        let plan = self.plan(found, &first, &deletes, withheld);
        let refusal = plan.refusal(result);
        set_findings(result, &self.config.sink_id, found, refusal);
        if refusal.is_none() || plan.keys.is_empty() {
            result.repaired_keys.clear();
        }
        if refusal.is_some() {
            return Ok(true);
        }
        if first.is_empty() && has_no_missing_rows(found) {
            first = std::mem::take(&mut deletes);
        }

        let found_message = result.to_string();
        let epoch_if_current = || {
            (!self.is_outdated(baseline)).then(|| {
                tracing::warn!(sink_id = %self.config.sink_id, "{found_message}; repairing it");
                baseline.epoch
            })
        };
        let Some(mut must_wait) = self.write(first, &epoch_if_current, result).await? else {
            return Ok(false);
        };
        let keeps_extra = withheld.is_some() || !deletes.is_empty();
        let is_final =
            |later: &[Verified]| is_right(later) || (keeps_extra && has_only_extra(later));
        let mut later = self.differences(None, is_final).await?;

        let still_wrong = self.keys(&later);
        deletes.retain(|entry| still_wrong.contains(&digest(entry)));
        if !deletes.is_empty() && has_no_missing_rows(&later) {
            // Compute the epoch that must own the sink for this second write. The first write used
            // `baseline.epoch + 1`, and the worker may have claimed a later epoch since.
            let epoch = || (!*self.shutdown.borrow()).then(|| self.epoch().max(baseline.epoch + 1));
            let Some(has_waiting) = self.write(deletes, &epoch, result).await? else {
                return Ok(false);
            };
            must_wait |= has_waiting;
            later = self.differences(None, is_right).await?;
        }

        let cause = (!is_right(&later)).then(|| self.cause(found, &later, withheld, must_wait));
        set_findings(result, &self.config.sink_id, &later, cause);
        match cause {
            None => result.verdict = Verdict::Repaired,
            // Forget the repaired keys, so that the next round can repair them again once the view
            // has refreshed.
            Some(Unrepaired::AwaitsRefresh) => result.repaired_keys.clear(),
            Some(Unrepaired::Ineffective | Unrepaired::NotListed) => {
                result.repair_effect = RepairEffect::Ineffective;
            }
            Some(_) => {}
        }
        Ok(true)
    }

    /// Determines why the target still differs after a repair. `must_wait` means that the repair
    /// skipped keys that must wait for the next commit.
    fn cause(
        &self,
        before: &[Verified],
        after: &[Verified],
        withheld: Option<Unrepaired>,
        must_wait: bool,
    ) -> Unrepaired {
        let mut differing = after.iter().filter(|view| !view.counts.is_right());
        let keys = self.keys(after);
        if let Some(cause) = withheld
            && has_only_extra(after)
        {
            cause
        } else if !keys.is_empty() && keys.is_disjoint(&self.keys(before)) {
            Unrepaired::NewDifferences
        } else if differing.all(|view| view.form.notes.awaits_refresh) {
            Unrepaired::AwaitsRefresh
        } else if must_wait {
            Unrepaired::AwaitsCommit
        } else if crate::spec::is_leased(&self.loaded.1) && !has_no_missing_rows(after) {
            Unrepaired::NotListed
        } else if after
            .iter()
            .any(|view| !view.form.suspected_triggers(&view.counts).is_empty())
        {
            Unrepaired::Triggers
        } else {
            // If deletes were withheld, report that reason instead of `Ineffective`. The remedy for
            // `Ineffective` is a snapshot, which would delete other writers' rows.
            withheld.unwrap_or(Unrepaired::Ineffective)
        }
    }

    /// Returns the digests of the keys that differ.
    fn keys(&self, found: &[Verified]) -> HashSet<u64> {
        differing_keys(&self.config.sink_id, found)
    }

    pub(super) fn epoch(&self) -> u64 {
        self.progress.snapshot().epoch.unwrap_or_default()
    }

    /// Loads the stored result of the last comparison. Call this only after the sink is claimed,
    /// because the claim determines which state files belong to it.
    pub(super) fn load(&self) {
        self.progress
            .follow_verification(&self.state.verification_file());
        let is_needed = self.is_enabled || self.is_suspect();
        let stored = self.state.verification();
        let stored = stored.filter(|stored| is_needed || stored.is_damaged());
        // Under `serve`, keep a newer result that was inherited from the pod that last ran the
        // sink.
        let is_served = self.config.is_served();
        let known = if is_served {
            self.progress.verification()
        } else {
            None
        };
        let stored_at = stored.as_ref().map(|stored| stored.time);
        if stored_at >= known.map(|known| known.time) {
            self.progress.set_verification(stored);
        }
    }

    /// Takes over a suspicion that an earlier worker or a command has stored.
    pub(super) fn load_suspicion(&self) {
        if self.state.has_suspicion() {
            self.suspicions.set_pending(true);
        }
    }

    /// Returns whether the sink has a pending or a standing suspicion.
    pub(super) fn is_suspect(&self) -> bool {
        self.suspicions.is_pending() || self.suspicions.is_standing()
    }

    /// Returns the previous result with its repair count reset, as the starting point for the next
    /// result.
    pub(super) fn last(&self) -> Verification {
        Verification {
            repaired: 0,
            ..Arc::unwrap_or_clone(self.progress.verification().unwrap_or_default())
        }
    }

    /// Returns whether the verification round that began at `baseline` is outdated. It is outdated
    /// if the worker has since stopped or lost the sink, or may have written rows from another
    /// object or snapshot.
    fn is_outdated(&self, baseline: &Baseline) -> bool {
        let elapsed = baseline.at.elapsed();
        let seen = self.progress.snapshot().seen;
        let is_steady = self.progress.is_running() && seen.since >= elapsed;
        *self.shutdown.borrow()
            || !(self.is_stopped || is_steady)
            || (self.epoch(), self.progress.gaps()) != (baseline.epoch, baseline.gaps)
    }

    /// Compares repeatedly, and returns the differences that at least two comparisons find. Stops
    /// early at a result that `is_final` accepts.
    async fn differences(
        &self,
        max_view_bytes: Option<u64>,
        is_final: impl Fn(&[Verified]) -> bool,
    ) -> Result<Vec<Verified>, Failure> {
        let first = self.compare(max_view_bytes).await?;
        let time = settle_time(&self.config, &self.loaded.1);
        let again = || self.compare(None);
        lasting_differences(first, (time, MAX_REPAIRS + 1), again, is_final).await
    }

    /// Rewrites the `wrong` rows as `verify --repair` does. Returns whether some keys must wait for
    /// the next commit, or `None` if the round is outdated.
    ///
    /// `owner_epoch` is called once delivery has paused. It returns the epoch that must still own
    /// the sink, or `None` if the round is outdated.
    async fn write(
        &self,
        wrong: PackedKeys,
        owner_epoch: &(dyn Fn() -> Option<u64> + Sync),
        result: &mut Verification,
    ) -> Result<Option<bool>, Failure> {
        let mut paused = None;
        let pause = Box::pin(async {
            let guard = self.progress.between_batches().await;
            paused.insert((guard, owner_epoch())).1
        });
        let budget = self.budget.clone();
        let options = ReplayOptions::default();
        let replayed = write_rows(&self.deployment()?, wrong, options, Some((pause, budget))).await;
        let (_guard, epoch) = match paused {
            Some((guard, Some(epoch))) => (guard, epoch),
            Some((_, None)) => return Ok(None),
            None => return replayed.map(|_| None),
        };
        let replayed = replayed?;
        let mut must_wait = false;
        let mut tried = Vec::new();
        for (entry, stays) in replayed.iter().flat_map(Replayed::outcomes) {
            if stays == Some(Stays::JustChanged) {
                must_wait = true;
            } else {
                tried.push(digest(&entry));
            }
        }
        let earlier = std::mem::take(&mut result.repaired_keys);
        result.remember(tried.into_iter().chain(earlier));
        result.repaired += replayed.iter().map(Replayed::rows_written).sum::<usize>() as u64;
        // Store the result before checking the repair. If the worker stops here, its successor sees
        // a result from another epoch and compares again.
        self.store(&Verification {
            time: now_ms(),
            epoch,
            ..result.clone()
        });
        Ok(Some(must_wait))
    }

    /// Creates a separate deployment for this verification round. The worker's deployment cannot be
    /// reused, because opening a sink replaces the deployment's selection of ledger and dead
    /// letters.
    fn deployment(&self) -> Result<Deployment, Failure> {
        let mut deployment = Deployment::with(self.loaded.clone(), Config::clone(&self.config))?;
        deployment.accounting.clone_from(&self.accounting);
        deployment.http_queue = self.pacer.http_queue.clone();
        deployment.known_objects = self.progress.subscribed_objects();
        Ok(deployment)
    }

    async fn compare(&self, max_view_bytes: Option<u64>) -> Result<Vec<Verified>, Failure> {
        let request = VerifyRequest::of_all_keys(&self.config);
        let mut limits = VerifyLimits::default();
        limits.max_view_bytes = max_view_bytes;
        limits.budget = Some(self.budget.clone());
        limits.ignores_application = true;
        limits.is_worker_stopped = self.is_stopped;
        let deployment = self.deployment()?;
        let progress = VerifyProgress::default();
        compare_views(&deployment, &request, limits, self.pacer.clone(), &progress).await
    }

    fn plan(
        &self,
        found: &[Verified],
        first: &PackedKeys,
        deferred: &PackedKeys,
        withheld_deletes: Option<Unrepaired>,
    ) -> RepairPlan {
        let deletes = match withheld_deletes {
            Some(_) => deferred.len() as u64,
            None => found.iter().map(|view| view.counts.extra).sum(),
        };
        let margin_ms = self.progress.snapshot().seen.margin_ms;
        let differing = || found.iter().filter(|view| !view.counts.is_right());
        RepairPlan {
            is_enabled: self.config.verify.repair,
            lacks_key: differing().any(|view| !view.form.has_key()),
            is_truncated: found
                .iter()
                .any(|view| view.differences.len() > MAX_REPAIRS),
            deletes,
            max_deletes: self.config.verify.max_deletes.into(),
            deletes_referenced: differing()
                .any(|view| view.counts.extra > 0 && view.form.is_referenced()),
            has_other_sink: self.state.has_other_writer(deletes > 0),
            has_short_history: !self.is_stopped
                && margin_ms.is_some_and(|margin| margin < MIN_MARGIN_MS),
            withheld_deletes,
            keys: (first.iter().chain(deferred.iter()))
                .map(|entry| digest(&entry))
                .collect(),
        }
    }

    /// Records that the views are too large for the comparison at startup. The result of an earlier
    /// scheduled comparison is kept.
    fn skip(&self, mut result: Verification) {
        result.large_at = Some(now_ms());
        let is_scheduled = self.config.verify.interval.is_some();
        if (is_scheduled && self.progress.verification().is_some()) || !result.leftovers.is_empty()
        {
            self.store(&result);
            self.progress.set_verification(Some(result));
        } else {
            self.report(Verification {
                verdict: Verdict::Skipped,
                unrepaired: result
                    .unrepaired
                    .filter(|cause| *cause == Unrepaired::OtherRows),
                large_at: result.large_at,
                ..Verification::default()
            });
        }
    }

    pub(super) fn fail(&self, result: Verification, error: &Failure) {
        let sink_id = &self.config.sink_id;
        let code = error.code();
        let message = error.message().clone();
        let message = message.after("the target could not be verified: ");
        tracing::warn!(%sink_id, %code, message = message.logged());
        self.publish(result.failed(code));
    }

    fn report(&self, result: Verification) {
        let sink_id = &self.config.sink_id;
        let message = result.message().after("verification: ");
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
        result.time = now_ms();
        result.epoch = self.epoch();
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

fn has_only_extra(views: &[Verified]) -> bool {
    views
        .iter()
        .all(|view| view.counts.wrong() == view.counts.extra)
}
