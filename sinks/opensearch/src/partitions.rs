//! The index of each value, if `index` names a column.
//!
//! ```text
//!  control document ─► active index ─► partition <active index>-p<epoch>-<digest>
//!                      (no rows)       (one for each alias of a value)
//! ```
//!
//! The active index is the *parent* of its partitions: they inherit what an operator has added to it, and are
//! deleted with it. The control document lists them, so a partition begins and ends with a commit, and only
//! then gets or loses its aliases. No name is used twice. A late write therefore fails, or reaches an index
//! that nobody reads.

use std::collections::BTreeMap;

use mz_sink_guest::convergent::{Unread, digest, retired_grace};
use mz_sink_guest::{Clock, Error, Http, Level, Log};
use serde_json::json;

use crate::fields::DELETED_AT;
use crate::requests::Aliases;
use crate::sink::OpenSearch;

const DIGITS: usize = 12;

/// The most bytes that the name of a partition adds to that of its parent.
pub(crate) const MAX_SUFFIX_LEN: usize = "-p-".len() + 20 + DIGITS;

/// Partitions by their aliases.
pub(crate) type Partitions = BTreeMap<String, String>;

/// The name of a new partition. `attempt` differs between all writes.
pub(crate) fn name(parent: &str, epoch: u64, attempt: &str, alias: &str) -> String {
    let unique = digest(&format!("{attempt}{alias}"));
    format!("{parent}-p{epoch}-{}", &unique[..DIGITS])
}

/// The parent of a partition, and the epoch of the worker that has created the partition.
fn split(index: &str) -> Option<(&str, u64)> {
    let (parent, rest) = index.rsplit_once("-p")?;
    let (epoch, unique) = rest.split_once('-')?;
    let is_digest = unique.len() == DIGITS && unique.bytes().all(|byte| byte.is_ascii_hexdigit());
    is_digest.then_some((parent, epoch.parse().ok()?))
}

/// The parent of a partition, and otherwise the index itself.
pub(crate) fn parent(index: &str) -> &str {
    split(index).map_or(index, |(parent, _)| parent)
}

pub(crate) fn too_many(view: &str, max: u32) -> Error {
    let message = format!(
        "view `{view}` needs more than {max} indices, and each takes shards of the cluster"
    );
    Error::permanent("too-many-indices", message).advise(
        "raise sink.max_indices if the cluster has room, or name the column in sink.alias instead \
         of sink.index, which keeps all rows in one index, and run `mz-wasm-sink resnapshot`",
    )
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// An active index, followed by its partitions.
    pub(crate) fn with_partitions(&self, index: &str) -> Vec<String> {
        let partitions = self.document.partitions(index).values().cloned();
        [index.to_owned()].into_iter().chain(partitions).collect()
    }

    /// The name under which a search finds the rows of a view whose active index is `index`.
    pub(crate) fn searched<'a>(&'a self, view: usize, index: &'a str) -> &'a str {
        if self.document.partitions(index).is_empty() {
            index
        } else {
            &self.aliases[view]
        }
    }

    /// The partitions of `index` that exist on the server, with their aliases.
    pub(crate) fn existing_partitions(
        &self,
        index: &str,
    ) -> Result<BTreeMap<String, Aliases>, Error> {
        let mut found = self.client.indices(&format!("{index}-p*"))?;
        found.retain(|name, _| parent(name) == index);
        Ok(found)
    }

    /// Has the next commit give up the partitions that have had no rows for `retired_grace`.
    pub(crate) fn release_empty_partitions(&mut self) -> Result<(), Error> {
        let grace = retired_grace(&self.config.retired_grace)?.as_millis();
        let now_ms = self.client.host().now_ms();
        let is_row = json!({ "bool": { "must_not": { "exists": { "field": DELETED_AT } } } });
        for parent in self.control.incarnations().active.into_iter().flatten() {
            for (alias, index) in self.document.partitions(&parent).clone() {
                let state = self.document.states.entry(index.clone()).or_default();
                let is_due = |at_ms: u64| u128::from(now_ms.saturating_sub(at_ms)) >= grace;
                if !state.may_be_empty_since_ms.is_some_and(is_due) {
                    continue;
                }
                // A partition that somebody has deleted is reported when it is used.
                let exists = !self.client.indices(&index)?.is_empty();
                let is_empty = exists && self.client.count(&index, &is_row)? == 0;
                state.may_be_empty_since_ms = None;
                if is_empty && let Some(state) = self.document.states.get_mut(&parent) {
                    state.partitions.remove(&alias);
                    self.shown.fill(None);
                }
            }
        }
        Ok(())
    }

    /// Deletes the partitions of the active indices that were given up, or that a failed write has left. The
    /// control document must have just been found unchanged: a partition of this or an earlier epoch that it
    /// does not list can then never be committed.
    pub(crate) fn delete_unused_partitions(&self) -> Result<(), Error> {
        for (table, index) in self.tables.iter().zip(self.control.incarnations().active) {
            if !table.has_partitions() {
                continue;
            }
            let Some(index) = index else {
                continue;
            };
            let live = self.with_partitions(&index);
            for (name, aliases) in self.existing_partitions(&index)? {
                let is_newer = split(&name).is_some_and(|(_, epoch)| epoch > self.epoch);
                if !is_newer && !live.contains(&name) && !self.is_read(&aliases) {
                    self.delete_logged(&name, "it has no rows, or is left by a failed write")?;
                }
            }
        }
        Ok(())
    }

    /// Deletes an index that is not active, after its partitions.
    pub(crate) fn delete_with_partitions(&self, index: &str, why: Unread) -> Result<(), Error> {
        let partitions = self.existing_partitions(index)?.into_keys();
        for name in partitions.chain([index.to_owned()]) {
            if why != Unread::Abandoned {
                self.tell_remaining_aliases(&name)?;
            }
            self.delete_logged(&name, why.why())?;
        }
        Ok(())
    }

    fn delete_logged(&self, index: &str, why: &str) -> Result<(), Error> {
        if self.client.delete_index(index)? {
            self.log(
                Level::Info,
                "deleted an index",
                &[("index", index), ("why", why)],
            );
        }
        Ok(())
    }
}
