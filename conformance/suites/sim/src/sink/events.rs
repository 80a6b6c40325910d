//! Delivers effects one after another, and then changes the checkpoint, unless the host does. The
//! checkpoint is compared before the first effect, too: a worker that lost its epoch sends nothing
//! more.

use mz_sink_core::batch::{BatchRows, SinkError};
use mz_sink_core::types::Envelope;

use super::link::{Answer, Link, failure, replace};
use crate::bug::ModelBug;
use crate::point::{before_commit, point};
use crate::profile::Fault;
use crate::target::{Change, Commit, Effect, Store, Subject};
use crate::wire;

impl Link {
    pub(super) async fn deliver(
        &mut self,
        commit: Commit,
        changes: Vec<Change>,
        rows: &mut dyn BatchRows,
    ) -> Answer<()> {
        let stored = self.sim.state().profile.stored;
        if !stored && !self.sim.has_bug(ModelBug::ClaimWithoutCompare) {
            let found = self.read().await?;
            if found != commit.expected {
                return Err(SinkError::Conflict(found));
            }
        }
        let early = self.sim.has_bug(ModelBug::CheckpointBeforeData) && !stored;
        if early {
            self.store(&commit).await?;
        }
        let is_by_key = self.sim.state().profile.envelope == Envelope::Upsert;
        let each = self.dice.pick(&[1, 4, 100]);
        let mut position = 0;
        for changes in changes.chunks(each) {
            self.linger().await;
            if is_by_key {
                self.send_states(changes).await?;
            } else {
                point(&self.sim, self.worker, "effects").await;
                self.send_effects(effects(&commit, changes)).await?;
            }
            // A retry omits rejected rows, so the delete of such a row's older state must come first.
            self.reject(rows, position, changes).await?;
            let end = position + changes.len() as u64;
            rows.acknowledge(std::mem::replace(&mut position, end)..end);
        }
        before_commit(&self.sim, self.worker, &commit).await;
        let advances = commit.info.committed != Some(commit.info.upper);
        let may_defer = advances && commit.info.rows > 0 && self.sim.state().may(Fault::Retryable);
        if may_defer && !early && self.dice.chance(400) {
            let mut deferral = failure("mz-deferred");
            deferral.retry_after_ms = Some(2_500);
            return Err(SinkError::Retryable(deferral));
        }
        if early || stored {
            return Ok(());
        }
        self.store(&commit).await
    }

    async fn send_effects(&mut self, effects: Vec<Effect>) -> Answer<()> {
        self.check_turn();
        let id = self.target;
        let sent = wire::send(&self.sim, id, &mut self.dice, move |sim| {
            for effect in &effects {
                let verdict = {
                    let mut state = sim.state();
                    let state = &mut *state;
                    let target = &mut state.targets[id];
                    let Store::Effects(log) = &mut target.store else {
                        return;
                    };
                    let delivered = log.deliver(effect);
                    if effect.of_resync {
                        delivered
                    } else {
                        delivered.and_then(|()| target.check_subject(&state.world, &effect.subject))
                    }
                };
                if let Err(broken) = verdict {
                    sim.broken(broken);
                }
            }
        });
        // If the effect is delivered again, it has the same key.
        sent.await
            .map_err(|wire::Unanswered| SinkError::Retryable(failure("timeout")))
    }

    pub(super) async fn store(&mut self, commit: &Commit) -> Answer<()> {
        let id = self.target;
        let worker = self.worker;
        let commit = commit.clone();
        let sent = wire::send(&self.sim, id, &mut self.dice, move |sim| {
            let found = sim.state().targets[id].checkpoint.clone();
            let blind = sim.has_bug(ModelBug::ClaimWithoutCompare) && commit.info.rows == 0;
            if found != commit.expected && !blind {
                return Err(found);
            }
            replace(sim, id, worker, &commit);
            Ok(())
        });
        let sent = sent.await;
        self.concluded(sent)
    }
}

fn effects(commit: &Commit, changes: &[Change]) -> Vec<Effect> {
    let effect = |change: &Change| {
        let view = change.view as u32;
        Effect {
            key: change.idempotency_key.clone(),
            subject: Subject::of(change, commit.info.snapshot_of.contains(&view)),
            of_resync: commit.resync_of.contains(&view),
        }
    };
    let accepted = changes.iter().filter(|change| !change.refused);
    accepted.map(effect).collect()
}
