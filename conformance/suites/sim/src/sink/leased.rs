//! Writes records to a store without compare-and-set, in which the last request wins.

use mz_sink_core::batch::SinkError;

use super::link::{Answer, Link, failure};
use super::pull::is_put;
use crate::point::{before_commit, point};
use crate::target::{Change, Commit, Doc, Target};
use crate::wire;

impl Link {
    pub(super) async fn overwrite(&mut self, commit: Commit, changes: Vec<Change>) -> Answer<()> {
        let upper = commit.info.upper;
        for &view in &commit.info.snapshot_of {
            if self.sim.state().profile.spec.schema.shares_target() {
                self.sim.broken("a shared target is cleared".into());
            }
            self.request(upper, move |target| {
                target.write_records(view as usize).clear()
            })
            .await?;
        }
        self.sim.state().count("a piece");
        // The target keeps the earlier record of a rejected row.
        for change in changes.into_iter().filter(|change| !change.refused) {
            let record = Doc {
                time: change.time,
                value: is_put(&change).then_some(change.row.value),
            };
            self.request(upper, move |target| {
                target
                    .write_records(change.view)
                    .insert(change.row.key, record);
            })
            .await?;
        }
        before_commit(&self.sim, self.worker, &commit).await;
        Ok(())
    }

    /// Sends one request of a batch that ends at `upper`.
    async fn request(
        &mut self,
        upper: u64,
        apply: impl FnOnce(&mut Target) + Send + 'static,
    ) -> Answer<()> {
        self.linger().await;
        point(&self.sim, self.worker, "record").await;
        self.check_turn();
        let id = self.target;
        let sent = wire::send(&self.sim, id, &mut self.dice, move |sim| {
            let target = &mut sim.state().targets[id];
            target.written_until = target.written_until.max(upper);
            apply(target);
        });
        sent.await
            .map_err(|wire::Unanswered| SinkError::Retryable(failure("timeout")))
    }
}
