//! The model of the store in which the host keeps a checkpoint. Its requests can be lost or late,
//! like those of a sink.

use mz_sink_core::batch::{BatchInfo, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_driver::CheckpointStore;

use super::link::{Answer, Link};
use crate::dice::Dice;
use crate::ids::{TargetId, WorkerId};
use crate::point::point;
use crate::state::Shared;
use crate::target::Commit;

/// The store of one worker.
pub(crate) struct ModelStore {
    link: Link,
    /// Whether the host does not know the result of the last change.
    in_doubt: bool,
}

impl ModelStore {
    pub(crate) fn new(sim: Shared, worker: WorkerId, target: TargetId, dice: Dice) -> Self {
        Self {
            link: Link::new(sim, worker, target, dice),
            in_doubt: false,
        }
    }

    async fn try_replace(&mut self, expected: Option<&str>, next: &str) -> Answer<()> {
        point(&self.link.sim, self.link.worker, "replace").await;
        let mut info = self.link.sim.state().texts.get(next).cloned();
        // No sink is called for a renewal or release, nor a leased one for the write of a checkpoint.
        if self.link.sim.state().profile.is_leased() || is_marked(next) {
            let next = serde_json::from_str(next).ok();
            info = next.map(|next| (BatchInfo::nothing(&next), Vec::new()));
        }
        let Some((info, resync_of)) = info else {
            let text = format!("{next} was stored, and its batch was not written");
            self.link.sim.broken(text);
            return Ok(());
        };
        let commit = Commit {
            info,
            resync_of,
            expected: expected.map(Into::into),
            next: next.into(),
        };
        let stored = self.link.store(&commit).await;
        point(&self.link.sim, self.link.worker, "replaced").await;
        stored
    }
}

/// Whether `text` only renews or releases the lease of an earlier checkpoint.
fn is_marked(text: &str) -> bool {
    serde_json::from_str(text).is_ok_and(|found: Checkpoint| {
        let id = found.nonce.id();
        id.contains("-r") || id.ends_with("-closed")
    })
}

impl CheckpointStore for ModelStore {
    async fn read(&mut self) -> Answer<Option<String>> {
        point(&self.link.sim, self.link.worker, "read").await;
        let found = self.link.read().await;
        self.in_doubt &= found.is_err();
        self.link.answered("read", found)
    }

    async fn prepare(&mut self, expected: Option<&str>, _: &str) -> Answer<()> {
        if self.in_doubt {
            self.link.sim.broken(format!(
                "worker {} writes although it does not know what became of its last write",
                self.link.worker
            ));
        }
        let found = self.link.read().await;
        let compared = found.and_then(|found| match found.as_deref() == expected {
            true => Ok(()),
            false => Err(SinkError::Conflict(found)),
        });
        self.link.answered("prepare", compared)
    }

    async fn replace(&mut self, expected: Option<&str>, next: &str) -> Answer<()> {
        let replaced = self.try_replace(expected, next).await;
        self.in_doubt = matches!(replaced, Err(SinkError::Unknown(_))) && !is_marked(next);
        self.link.answered("replace", replaced)
    }

    async fn remove(&mut self, _: &str) -> Answer<()> {
        let text = "a worker removes its checkpoint";
        self.link.sim.broken(text.into());
        Ok(())
    }
}
