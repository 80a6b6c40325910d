//! The stores that a configuration names, which a copy of that configuration names too.
//!
//! | | the first sink | each other one |
//! | --- | --- | --- |
//! | a file | `PATH` | `PATH.ADDRESS` |
//! | the column `sink_id` of a table | `ID` | `ID@ADDRESS` |
//!
//! A stamp says which sink is the first. A ledger contains its stamp. That of dead letters is in the file
//! `PATH.ID.owner`, or in a table of its own.

use std::fs;
use std::path::{Path, PathBuf};

use mz_sink_config::Config;
use mz_sink_core::owner::{Hex, Owner, Stamp};
use serde::{Deserialize, Serialize};

use super::address::absolute;
use super::record;
use crate::dead_letters::store::{list, table_at, table_failure};
use crate::failure::Failure;

/// One sink's part of a store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Partition(Option<Hex<8>>);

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
            .map_or_else(|| sink_id.into(), |it| format!("{sink_id}@{it}"))
    }

    pub(super) fn file(self, named: &Path) -> PathBuf {
        self.0.map_or_else(
            || named.into(),
            |it| named.with_added_extension(it.to_string()),
        )
    }

    /// The inverse of [`Self::key`].
    pub(super) fn of_key(key: &str, sink_id: &str) -> Option<Self> {
        Self::parse(key.strip_prefix(sink_id)?, '@')
    }

    /// The inverse of [`Self::file`].
    pub(super) fn of_file(file: &Path, named: &Path) -> Option<Self> {
        let (file, named) = (file.to_string_lossy(), named.to_string_lossy());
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

/// `None` for a path that cannot hold dead letters.
fn stamp_file(config: &Config) -> Option<PathBuf> {
    let path = absolute(config.dead_letter.path.as_ref()?);
    let is_usable = path.is_file() || (!path.exists() && path.parent()?.is_dir());
    is_usable.then(|| path.with_added_extension(format!("{}.owner", config.sink_id)))
}

/// The stamp of the named store of dead letters, if it can be read.
pub(super) async fn stamp(config: &Config) -> Option<Stamp> {
    let json = match table_at(config, &config.sink_id).ok()? {
        Some(mut table) => {
            let read = tokio::task::spawn_blocking(move || table.stamp());
            read.await.ok()?.ok()??
        }
        None => fs::read_to_string(stamp_file(config)?).ok()?,
    };
    serde_json::from_str(&json).ok()
}

/// Whether the first partition is known to have dead letters.
pub(super) async fn has_letters(config: &Config) -> bool {
    let config = config.clone();
    let file = config.dead_letter.path.clone().filter(|it| it.is_file());
    let listed = tokio::task::spawn_blocking(move || list(&config, file.as_deref()));
    matches!(listed.await, Ok(Ok(Some(letters))) if !letters.is_empty())
}

/// Replaces the stamp that was `found`. Blocks.
pub(super) fn set_stamp(
    config: &Config,
    found: Option<&Stamp>,
    stamp: &Stamp,
) -> Result<(), Failure> {
    let encode = |stamp: &Stamp| serde_json::json!(stamp).to_string();
    if let Some(mut table) = table_at(config, &config.sink_id)? {
        let set = table.set_stamp(found.map(encode).as_deref(), &encode(stamp));
        return set.map_err(table_failure);
    }
    let written = stamp_file(config).map(|it| record::replace(&it, encode(stamp).as_bytes()));
    (written.unwrap_or(Ok(()))).map_err(|error| Failure::failed("dead-letter", error))
}

/// Frees the first partition. After a failure, the next sink only gets one of its own. Blocks.
pub(super) fn remove_stamp(config: &Config) {
    match table_at(config, &config.sink_id) {
        Ok(Some(mut table)) => drop(table.remove_stamp()),
        _ => drop(stamp_file(config).map(fs::remove_file)),
    }
}
