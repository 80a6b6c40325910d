//! Selects the state of a checkpoint.
//!
//! | the checkpoint | the state |
//! | --- | --- |
//! | names an owner | that owner's |
//! | names none, because an older worker wrote it | the one whose ledger lists its tag, or that of its address |
//! | is missing | that of the same target or checkpoint store, or else a new one |

use std::path::PathBuf;

use mz_sink_checkpoints::ledger::FileLedger;
use mz_sink_core::ledger::{self, Manifest};
use mz_sink_core::owner::{Hex, Owner};
use mz_sink_driver::ledger::LedgerStore;

use super::home::{Home, Location};
use super::record::Record;
use crate::random::random_seed;

#[derive(Clone, Debug)]
pub(super) struct Selection {
    pub(super) found: Record,
    pub(super) owner: Owner,
    pub(super) ledger: Option<Location>,
    pub(super) dead_letters: Option<Location>,
    /// What an older worker has rejected since the last claim.
    pub(super) stray_dead_letters: Option<PathBuf>,
    /// Whether `ledger.store`, which this sink does not use, holds another sink's ledger.
    pub(super) has_foreign_ledger: bool,
    /// Whether no checkpoint at another address can rely on the ledger that this sink writes.
    pub(super) is_ledger_private: bool,
}

impl Selection {
    pub(super) fn new(home: &Home<'_>, found: Record, known: Option<Owner>) -> Self {
        let random =
            || Hex((u128::from(random_seed()) << 64 | u128::from(random_seed())).to_be_bytes());
        let owner = Owner {
            identity: known.or(found.owner).map_or_else(random, |it| it.identity),
            address: home.address,
        };
        Self {
            ledger: home.ledger(&found, owner),
            dead_letters: home.dead_letters(&found, owner),
            stray_dead_letters: None,
            has_foreign_ledger: false,
            is_ledger_private: true,
            found,
            owner,
        }
    }

    pub(super) fn locations(&self) -> impl Iterator<Item = &Location> {
        self.ledger.iter().chain(&self.dead_letters)
    }

    pub(super) fn is_borrowed(&self) -> bool {
        self.locations().any(|it| it.borrowed.is_some())
    }
}

pub(super) async fn manifest(mut store: Box<dyn LedgerStore>) -> Option<Manifest> {
    Manifest::parse(&store.load(None).await.ok()??.json).ok()
}

pub(super) async fn manifest_in(path: Option<&PathBuf>) -> Option<Manifest> {
    let path = path.filter(|it| it.exists())?;
    manifest(Box::new(FileLedger::new(path.clone(), Vec::new()))).await
}

/// The record of a checkpoint, by the table of this module.
pub(super) async fn search(home: &Home<'_>, stored: Option<&str>) -> Record {
    let owner = stored.and_then(Owner::of);
    let known = match owner {
        Some(owner) => home.of_owner(owner),
        None => home.of_address(stored.is_some()),
    };
    let is_released = stored.is_some() && owner.is_none();
    let mut found = known.cloned().unwrap_or_else(|| home.released(is_released));
    let Some(tag) = stored
        .and_then(ledger::tag)
        .filter(|_| is_released || known.is_none())
    else {
        return found;
    };
    for other in [found.clone(), home.released(false)]
        .into_iter()
        .chain(home.candidates())
    {
        if manifest_in(other.ledger.as_ref())
            .await
            .is_some_and(|it| it.belongs_to(Some(&tag)))
        {
            if other.owner.is_some() {
                return other;
            }
            found.ledger = other.ledger;
            break;
        }
    }
    found
}
