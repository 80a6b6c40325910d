//! The model of ledger stores, and what happens to them. Requests can be lost or late, like those of a
//! sink.

use std::task::{Context, Poll, Waker};

use mz_sink_core::ledger::{Manifest, tag};
use mz_sink_driver::ledger::{
    LedgerOptions, LedgerStore, MemoryLedger, StoreError, StoreFuture, StoredManifest, Update,
};

use crate::dice::Dice;
use crate::ids::{TargetId, WorkerId};
use crate::point::point;
use crate::profile::{Fault, Kind, Ledgers};
use crate::state::{Shared, State};
use crate::{proof, wire};

struct ModelLedger {
    sim: Shared,
    worker: WorkerId,
    target: TargetId,
    dice: Dice,
    store: MemoryLedger,
}

/// The ledger of a worker, if the run has ledgers.
pub(crate) fn options(
    sim: &Shared,
    worker: WorkerId,
    target: TargetId,
    mut dice: Dice,
) -> Option<LedgerOptions> {
    let store = {
        let state = sim.state();
        let stored = &state.targets[target];
        // An event sink that moves during its first snapshot cannot know what it has sent.
        let may_move = state.profile.ledgers? == Ledgers::PerMachine && stored.frontier.is_some();
        stored.ledgers[usize::from(may_move && dice.chance(500))].clone()
    };
    let mut options = LedgerOptions::new(ModelLedger {
        sim: sim.clone(),
        worker,
        target,
        dice,
        store,
    });
    let sim = sim.clone();
    options.dead_letters = Box::new(move |visit| {
        proof::dead_letters(&sim, target)
            .into_iter()
            .for_each(visit);
        Ok(())
    });
    Some(options)
}

/// Operations of a [`MemoryLedger`] do not wait.
fn now<T>(mut operation: StoreFuture<'_, T>) -> T {
    match operation
        .as_mut()
        .poll(&mut Context::from_waker(Waker::noop()))
    {
        Poll::Ready(Ok(result)) => result,
        _ => unreachable!("a ledger in memory neither waits nor fails"),
    }
}

impl ModelLedger {
    async fn send<T: Send + 'static>(
        &mut self,
        name: &str,
        apply: impl FnOnce(&mut MemoryLedger) -> T + Send + 'static,
    ) -> Result<T, StoreError> {
        point(&self.sim, self.worker, name).await;
        let mut store = self.store.clone();
        let sent = wire::send(&self.sim, self.target, &mut self.dice, move |_| {
            apply(&mut store)
        });
        let result = sent.await;
        let worker = self.worker;
        let outcome = result.as_ref().map(drop);
        self.sim
            .note(format_args!("worker {worker} {name}: {outcome:?}"));
        point(&self.sim, self.worker, "ledger responded").await;
        result.map_err(|wire::Unanswered| {
            self.sim.state().workers[worker].sink_failures += 1;
            StoreError::Transient("timeout".into())
        })
    }
}

impl LedgerStore for ModelLedger {
    fn load(&mut self) -> StoreFuture<'_, Option<StoredManifest>> {
        Box::pin(self.send("ledger load", |store| store.manifest()))
    }

    fn page(&mut self, id: u64) -> StoreFuture<'_, Option<Vec<u8>>> {
        self.store.page(id)
    }

    fn commit(&mut self, update: Update) -> StoreFuture<'_, bool> {
        Box::pin(async move {
            let applied = self.send("ledger commit", |store| now(store.commit(update)));
            let applied = applied.await?;
            self.sim.state().workers[self.worker].sink_failures += u32::from(!applied);
            Ok(applied)
        })
    }

    fn remove(&mut self) -> StoreFuture<'_, ()> {
        Box::pin(self.send("ledger remove", |store| now(store.remove())))
    }
}

/// Loses, restores or replaces a ledger, or restores the target. Returns what happened.
pub(crate) fn tamper(state: &mut State, fault: Fault, dice: &mut Dice) -> Option<String> {
    let id = state.deployment();
    let target = &mut state.targets[id];
    target.frontier?;
    let mut ledger = target.ledgers[0].clone();
    match fault {
        Fault::LostLedger => now(ledger.remove()),
        Fault::ForeignLedger => {
            let stored = ledger.manifest()?;
            let mut manifest = Manifest::parse(&stored.json).ok()?;
            manifest.tags = vec!["foreign".into()];
            manifest
                .tables
                .values_mut()
                .for_each(|table| table.runs.truncate(1));
            now(ledger.commit(Update {
                manifest: StoredManifest {
                    version: format!("{}-foreign", stored.version),
                    json: manifest.encode(),
                },
                expected: Some(stored.version),
                delete: Vec::new(),
                pages: Vec::new(),
                is_durable: true,
            }));
        }
        Fault::OldLedger => {
            let backup = target.ledger_backup.replace(ledger.backup())?;
            let manifest = Manifest::parse(&backup.manifest()?.json).ok()?;
            // A backup from after the last commit lacks only marks, which nothing can detect.
            // The same holds for a backup from an unfinished load.
            let tag = target.checkpoint.as_deref().and_then(tag);
            if manifest.belongs_to(tag.as_deref()) || manifest.load.is_some() {
                return None;
            }
            ledger.restore(&backup);
        }
        Fault::RestoredTarget
            if target.in_flight == 0 && state.profile.kind != Kind::AtLeastOnce =>
        {
            let backup = match target.backup.take() {
                Some(backup) if dice.chance(700) => Some(backup),
                _ => None,
            };
            let Some(backup) = backup else {
                target.backup = Some(Box::new(target.clone()));
                return None;
            };
            let letters = std::mem::take(&mut target.letters);
            let letter_file = std::mem::take(&mut target.letter_file);
            *target = *backup;
            target.letters = letters;
            target.letter_file = letter_file;
            for worker in &mut state.workers {
                worker.kill();
            }
        }
        _ => return None,
    }
    Some(format!("{} of target {id}", fault.name()))
}
