//! The model of a sink. It does what a correct sink of each kind does, with injected faults.

mod convergent;
mod events;
mod leased;
mod link;
mod pull;
mod store;
mod transactional;

pub(crate) use pull::decoded;
pub(crate) use store::ModelStore;

use mz_sink_core::batch::{BatchInfo, BatchRows, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::types::View;
use mz_sink_driver::Sink;

use crate::dice::Dice;
use crate::ids::{TargetId, WorkerId};
use crate::point::point;
use crate::profile::{Fault, Kind};
use crate::state::Shared;
use crate::target::Commit;
use link::{Answer, Link, failure};

/// One instance of the sink in one worker.
pub(crate) struct ModelSink {
    link: Link,
    views: Vec<View>,
    /// Whether an instance exists. It does not before `open` or after a trap.
    is_open: bool,
    /// Whether the host does not know the result of the last write.
    in_doubt: bool,
    /// Whether `checkpoint` has succeeded since the last write.
    has_reread: bool,
    /// Whether any write has had a snapshot.
    has_seen_snapshot: bool,
}

impl ModelSink {
    pub(crate) fn new(sim: Shared, worker: WorkerId, target: TargetId, dice: Dice) -> Self {
        Self {
            link: Link::new(sim, worker, target, dice),
            views: Vec::new(),
            is_open: false,
            in_doubt: false,
            has_reread: false,
            has_seen_snapshot: false,
        }
    }

    pub(crate) fn sim(&self) -> &Shared {
        &self.link.sim
    }

    pub(crate) fn target(&self) -> TargetId {
        self.link.target
    }

    /// Returns a fault for the call that begins or has just ended.
    fn fault(&mut self, among: &[Fault]) -> Option<Fault> {
        let state = self.link.sim.state();
        if !self.link.dice.chance(state.profile.trouble) {
            return None;
        }
        let fault = self.link.dice.pick(among);
        // Faults that end the worker are rarer than faults that lead to a retry.
        let is_end = matches!(fault, Fault::Permanent | Fault::Limit);
        (state.may(fault) && (!is_end || self.link.dice.chance(150))).then_some(fault)
    }

    fn error(&mut self, fault: Fault, found: Option<String>) -> SinkError {
        let mut failed = failure(fault.name());
        match fault {
            Fault::Retryable => {
                failed.retry_after_ms = self.link.dice.pick(&[None, None, Some(0), Some(2_500)]);
                SinkError::Retryable(failed)
            }
            Fault::Trap => {
                self.is_open = false;
                SinkError::Trapped(failed)
            }
            Fault::Limit => {
                self.is_open = false;
                SinkError::Limit(failed)
            }
            Fault::Permanent => SinkError::Permanent(failed),
            Fault::Conflict => SinkError::Conflict(found),
            _ => SinkError::Unknown(failed),
        }
    }

    /// Whether the host keeps the checkpoint.
    fn is_stored(&self) -> bool {
        self.link.sim.state().profile.stored
    }

    async fn own_checkpoint(&mut self) -> Answer<Option<String>> {
        match self.is_stored() {
            true => Ok(None),
            false => self.link.read().await,
        }
    }

    async fn try_open(&mut self) -> Answer<Option<String>> {
        point(&self.link.sim, self.link.worker, "open").await;
        self.is_open = false;
        if let Some(fault) = self.fault(&[Fault::Retryable, Fault::Trap, Fault::Permanent]) {
            return Err(self.error(fault, None));
        }
        let stored = self.own_checkpoint().await?;
        self.is_open = true;
        self.in_doubt = false;
        point(&self.link.sim, self.link.worker, "opened").await;
        Ok(stored)
    }

    async fn try_checkpoint(&mut self) -> Answer<Option<String>> {
        self.needs_instance("checkpoint");
        point(&self.link.sim, self.link.worker, "checkpoint").await;
        let faults = [Fault::Retryable, Fault::Trap, Fault::Unknown];
        if let Some(fault) = self.fault(&faults) {
            return Err(self.error(fault, None));
        }
        let stored = self.own_checkpoint().await?;
        self.in_doubt = false;
        self.has_reread = true;
        point(&self.link.sim, self.link.worker, "checkpoint read").await;
        Ok(stored)
    }

    async fn try_write(
        &mut self,
        mut rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Answer<()> {
        let resync_of = rows.resync_of().to_vec();
        self.check_call(rows.info(), &resync_of, &next);
        self.check_schema(rows.info(), &resync_of, expected.as_deref(), &next);
        point(&self.link.sim, self.link.worker, "write").await;
        let faults = [
            Fault::Retryable,
            Fault::Retryable,
            Fault::Trap,
            Fault::Permanent,
            Fault::Limit,
            Fault::Unknown,
            Fault::Conflict,
        ];
        // A sink without a checkpoint cannot find another one.
        let faults = &faults[..faults.len() - usize::from(self.is_stored())];
        if let Some(fault) = self.fault(faults) {
            let found = self.link.known.as_ref().and_then(|(text, _)| text.clone());
            let found = if fault == Fault::Conflict {
                self.link.read().await?
            } else {
                found
            };
            return Err(self.error(fault, found));
        }
        let commit = Commit {
            info: rows.info().clone(),
            resync_of,
            expected,
            next,
        };
        let changes = self.link.pull(&self.views, &mut *rows).await?;
        let kind = self.link.sim.state().profile.kind;
        if kind == Kind::AtLeastOnce {
            let info = &commit.info;
            let target = self.link.target;
            let views = info.snapshot_of.iter().chain(&commit.resync_of);
            let loads = views.map(|view| (*view as usize, info.upper.saturating_sub(1)));
            self.link.sim.state().targets[target]
                .open_loads
                .extend(loads);
        } else {
            self.link.reject(&mut *rows, 0, &changes).await?;
        }
        point(&self.link.sim, self.link.worker, "pulled").await;
        // A leased sink that owns its target gets rows without clearing it only in a continued load.
        self.has_seen_snapshot |= !commit.info.snapshot_of.is_empty();
        let is_shared = self.link.sim.state().profile.spec.schema.shares_target();
        let has_first_rows = commit.info.committed.is_none() && commit.info.rows > 0;
        if has_first_rows && !self.has_seen_snapshot && !is_shared {
            self.link.sim.state().count("a first snapshot continued");
        }
        let written = match kind {
            Kind::Transactional => self.link.transact(commit, changes).await,
            Kind::Convergent if self.is_stored() => self.link.overwrite(commit, changes).await,
            Kind::Convergent => self.link.converge(commit, changes).await,
            Kind::AtLeastOnce => self.link.deliver(commit, changes, &mut *rows).await,
        };
        point(&self.link.sim, self.link.worker, "written").await;
        if written.is_ok()
            && let Some(fault) = self.fault(&[Fault::Unknown, Fault::Trap])
        {
            return Err(self.error(fault, None));
        }
        written
    }

    fn needs_instance(&self, call: &str) {
        if !self.is_open {
            self.link.sim.broken(format!(
                "worker {}: {call} of an instance that is gone",
                self.link.worker
            ));
        }
    }

    /// A snapshot must be announced, so that it survives a crash and a rollback. Only a snapshot may
    /// change the stored columns, and rows must have those that the sink was opened with.
    fn check_schema(
        &self,
        info: &BatchInfo,
        resync_of: &[u32],
        expected: Option<&str>,
        next: &str,
    ) {
        let sim = &self.link.sim;
        let sink_id = sim.state().targets[self.link.target].sink_id.clone();
        let parse = |text: &str| Checkpoint::parse(text, &sink_id).ok();
        let Some((expected, next)) = expected.and_then(parse).zip(parse(next)) else {
            return;
        };
        for (((then, now), view), at) in expected
            .views
            .iter()
            .zip(&next.views)
            .zip(&self.views)
            .zip(0..)
        {
            let is_snapshot = info.snapshot_of.contains(&at);
            let is_event_resync =
                resync_of.contains(&at) && sim.state().profile.kind == Kind::AtLeastOnce;
            // An event sink resumes when the same object gains a column.
            let is_altered =
                then.shard == now.shard && sim.state().profile.kind == Kind::AtLeastOnce;
            let may_change = is_snapshot || is_event_resync || is_altered;
            let is_opened = view
                .columns
                .iter()
                .map(|column| &column.name)
                .eq(now.columns.iter().map(|(name, _)| name));
            let broken = if is_snapshot && info.committed.is_some() && !then.needs_snapshot {
                "a snapshot was not announced"
            } else if !is_snapshot && then.needs_snapshot && !now.needs_snapshot {
                "an announced snapshot was forgotten"
            } else if !may_change && then.columns != now.columns {
                "the columns changed without a snapshot"
            } else if (is_snapshot || info.rows > 0) && !is_opened {
                "the sink was opened with other columns"
            } else {
                if then.columns != now.columns {
                    sim.state().count("a schema change");
                }
                continue;
            };
            sim.broken(format!("worker {}, view {at}: {broken}", self.link.worker));
        }
    }

    /// Checks the rules that the host must follow in every write.
    fn check_call(&mut self, info: &BatchInfo, resync_of: &[u32], next: &str) {
        self.needs_instance("write");
        self.link.sim.note(format_args!(
            "worker {} writes [{}, {}) {} row(s), epoch {}, generation {}, snapshot of {:?}, resync of {resync_of:?}",
            self.link.worker,
            info.lower,
            info.upper,
            info.rows,
            info.epoch,
            info.generation,
            info.snapshot_of
        ));
        if self.in_doubt {
            self.link.sim.broken(format!(
                "worker {} writes although it does not know what became of its last write",
                self.link.worker
            ));
        }
        let needs_reread = {
            let profile = &self.link.sim.state().profile;
            profile.ledgers.is_some() && profile.kind != Kind::Transactional && !profile.stored
        };
        // Few schedules turn this into a wrong row, so the rule itself is checked.
        if !std::mem::take(&mut self.has_reread) && needs_reread && info.rows > 0 {
            self.link.sim.broken(format!(
                "worker {} sends rows that it may have read after a successor's claim",
                self.link.worker
            ));
        }
        let before = self
            .link
            .sim
            .state()
            .texts
            .insert(next.into(), (info.clone(), resync_of.to_vec()));
        // The pieces of a leased sink's batch have the same checkpoint.
        if before.is_some() && !self.link.sim.state().profile.is_leased() {
            self.link
                .sim
                .broken(format!("two attempts have the text {next}"));
        }
    }
}

impl Sink for ModelSink {
    async fn open(&mut self, views: &[View]) -> Answer<Option<String>> {
        self.views = views.to_vec();
        let answer = self.try_open().await;
        self.link.answered("open", answer)
    }

    async fn checkpoint(&mut self) -> Answer<Option<String>> {
        let answer = self.try_checkpoint().await;
        self.link.answered("checkpoint", answer)
    }

    async fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Answer<()> {
        let answer = self.try_write(rows, expected, next).await;
        self.in_doubt = !self.is_stored()
            && matches!(
                answer,
                Err(SinkError::Unknown(_) | SinkError::Trapped(_) | SinkError::Limit(_))
            );
        self.link.answered("write", answer)
    }

    async fn close(&mut self) {}
}
