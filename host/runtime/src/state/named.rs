//! Partitions a ledger or dead-letter store that a configuration names explicitly. Copies of that
//! configuration name the same store, so each copy needs its own partition.
//!
//! | store | partition of the first sink | partition of any other sink |
//! | --- | --- | --- |
//! | a file | `PATH` | `PATH.ADDRESS` |
//! | the column `sink_id` of a table | `ID` | `ID@ADDRESS` |
//!
//! A stamp records which sink is the first. A ledger contains its stamp. The stamp for dead letters
//! is in the file `PATH.ID.owner`, or in a separate table.

use std::path::{Path, PathBuf};

use mz_sink_core::owner::{AddressDigest, Hex, Owner};
use serde::{Deserialize, Serialize};

/// One sink's part of a shared store: the first partition (`None`), or the one named after the
/// sink's address.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Partition(Option<AddressDigest>);

impl Partition {
    pub(super) const FIRST: Self = Self(None);

    pub(super) fn of(owner: Owner) -> Self {
        Self(Some(owner.address))
    }

    pub(super) fn is_own(self) -> bool {
        self != Self::FIRST
    }

    pub(super) fn key(self, sink_id: &str) -> String {
        self.0
            .map_or_else(|| sink_id.into(), |address| format!("{sink_id}@{address}"))
    }

    pub(super) fn file(self, named: &Path) -> PathBuf {
        self.0.map_or_else(
            || named.into(),
            |address| named.with_added_extension(address.to_string()),
        )
    }

    /// Parses a table key that [`Self::key`] produced.
    pub(super) fn of_key(key: &str, sink_id: &str) -> Option<Self> {
        Self::parse(key.strip_prefix(sink_id)?, '@')
    }

    /// Parses a path that [`Self::file`] produced.
    pub(super) fn of_file(file: &Path, named: &Path) -> Option<Self> {
        let file = file.to_string_lossy();
        let named = named.to_string_lossy();
        Self::parse(file.strip_prefix(&*named)?, '.')
    }

    fn parse(suffix: &str, separator: char) -> Option<Self> {
        if suffix.is_empty() {
            return Some(Self::FIRST);
        }
        let address = Hex::try_from(suffix.strip_prefix(separator)?.to_owned());
        Some(Self(Some(address.ok()?)))
    }
}
