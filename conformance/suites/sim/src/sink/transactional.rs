//! Writes rows and checkpoint in one transaction.

use super::link::{Answer, Link, replace};
use crate::bug::ModelBug;
use crate::target::{Change, Commit, Store};
use crate::wire;

impl Link {
    pub(super) async fn transact(&mut self, commit: Commit, changes: Vec<Change>) -> Answer<()> {
        let id = self.target;
        let worker = self.worker;
        let sent = wire::send(&self.sim, id, &mut self.dice, move |sim| {
            let found = sim.state().targets[id].checkpoint.clone();
            let blind = sim.has_bug(ModelBug::ClaimWithoutCompare) && commit.info.rows == 0;
            if found != commit.expected && !blind {
                return Err(found);
            }
            if let Store::Tables(tables) = &mut sim.state().targets[id].store {
                tables.apply(&commit.info.snapshot_of, &changes);
            }
            replace(sim, id, worker, &commit);
            Ok(())
        });
        let sent = sent.await;
        self.concluded(sent)
    }
}
