//! Selects the state of a checkpoint.
//!
//! | the checkpoint | the state |
//! | --- | --- |
//! | names an owner | that owner's |
//! | names none, because an older worker wrote it | the one whose ledger lists its tag, or that of its address |
//! | is missing | that of the same target or checkpoint store, or else a new one |

use std::path::PathBuf;

use mz_sink_checkpoints::ledger::{FileLedger, LedgerKeys};
use mz_sink_core::ledger::{self, Manifest};
use mz_sink_core::owner::{Hex, Owner, Stamp};
use mz_sink_driver::ledger::LedgerStore as _;

use super::home::{Home, Location};
use super::record::Record;
use crate::random_seed;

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

pub(super) async fn manifest_in(path: Option<&PathBuf>) -> Option<Manifest> {
    let path = path.filter(|it| it.exists())?;
    let mut ledger = FileLedger::new(path.clone(), Vec::new());
    Manifest::parse(&ledger.load(None).await.ok()??.json).ok()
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

/// Chooses among the `ledgers` of a sink id in PostgreSQL. The plain id stays with the address that had it
/// first. No record is needed, because such a sink can move between machines.
pub(super) fn ledger_keys(
    ledgers: &[(String, Manifest)],
    stamp: &Stamp,
    stored: Option<&str>,
) -> LedgerKeys {
    let related: Vec<_> = ledgers
        .iter()
        .filter_map(|(key, ledger)| {
            let other = ledger.stamp.as_ref().filter(|it| it.is_same_sink(stamp))?;
            Some((key, other.owner, ledger))
        })
        .collect();
    let copy = format!("{}@{}", stamp.sink_id, stamp.owner.address);
    let is_elsewhere = |owner: Owner| owner != stamp.owner && stored.is_some();
    let needs_copy = related
        .iter()
        .any(|it| *it.0 == copy || (*it.0 == stamp.sink_id && is_elsewhere(it.1)));
    let own = if needs_copy {
        copy
    } else {
        stamp.sink_id.clone()
    };
    let (claimed, tag) = (stored.and_then(Owner::of), stored.and_then(ledger::tag));
    let best = related.iter().min_by_key(|(key, owner, ledger)| {
        (
            !ledger.belongs_to(tag.as_deref()),
            Some(*owner) != claimed,
            **key != own,
        )
    });
    LedgerKeys {
        borrowed: best.map(|it| it.0.clone()).filter(|key| *key != own),
        own,
    }
}
