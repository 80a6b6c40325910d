//! Detects an index that was restored from a backup older than the checkpoint.
//!
//! A restore changes the identity of an index: its UUID if it was deleted first, and its history UUID
//! if it was closed. That alone is harmless, because the checkpoint may come from the same backup. So
//! an index with a new identity is accepted if it has the last batch that the checkpoint covers. Newer
//! documents would pass for that batch, so the check precedes every write of rows.

use mz_sink_guest::{Clock, Error, Http, Log};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use crate::fields::TIMESTAMP;
use crate::partitions::Partitions;
use crate::requests::Aliases;
use crate::sink::OpenSearch;

/// What the control document records about an active index.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct IndexState {
    pub(crate) identity: String,
    /// `None` if an earlier release wrote it. Then no restore is accepted.
    pub(crate) last_batch: Option<Written>,
    /// The aliases from index templates, which the index gets when readers move to it.
    #[serde(skip_serializing_if = "Aliases::is_empty")]
    pub(crate) template_aliases: Aliases,
    /// Where 0.1.8 recorded the settings of a new index. A worker moves them into the index's own record.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) initial_settings: Option<Map<String, Value>>,
    /// The indices that have the rows, if `index` names a column. Each has a state of its own.
    #[serde(skip_serializing_if = "Partitions::is_empty")]
    pub(crate) partitions: Partitions,
    /// When a partition was created or last got a tombstone, unless rows were found in it afterwards.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) may_be_empty_since_ms: Option<u64>,
}

impl IndexState {
    /// Records what a batch wrote. `identity` is from the check before that.
    pub(crate) fn record(&mut self, identity: Option<String>, written: Written) {
        if let Some(identity) = identity {
            self.identity = identity;
        }
        // A replayed dead letter can be older than the last batch.
        let is_later = |last: Written| last.min_timestamp <= written.min_timestamp;
        if written.documents > 0 && self.last_batch.is_none_or(is_later) {
            self.last_batch = Some(written);
        }
    }
}

/// The documents, including tombstones, that a batch stored in one index.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
pub(crate) struct Written {
    pub(crate) documents: u64,
    pub(crate) min_timestamp: u64,
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Returns the identity of an active index, if it has one.
    ///
    /// # Errors
    /// `index-restored` if it may lack committed changes.
    pub(crate) fn check_restore(&self, view: usize, index: &str) -> Result<Option<String>, Error> {
        let Some(identity) = self.client.identity(index)? else {
            return Ok(None);
        };
        let state = self.document.states.get(index);
        let Some(state) = state.filter(|state| state.identity != identity) else {
            return Ok(Some(identity));
        };
        if let Some(last) = state.last_batch {
            let query = json!({ "range": { TIMESTAMP: { "gte": last.min_timestamp } } });
            if self.client.count(index, &query)? >= last.documents {
                return Ok(Some(identity));
            }
        }
        Err(Error::permanent(
            RESTORED,
            format!(
                "index `{index}` of view `{}` was restored from a backup or replaced, and may \
                 lack changes that the checkpoint covers",
                self.tables[view].view
            ),
        )
        .advise("run `mz-wasm-sink resnapshot`"))
    }

    /// [`Self::check_restore`] for a running worker, whose checkpoint may have been restored too.
    pub(crate) fn check_before_write(
        &self,
        view: usize,
        index: &str,
    ) -> Result<Option<String>, Error> {
        let checked = self.check_restore(view, index);
        if checked.as_ref().is_err_and(is_restored) {
            self.check_not_fenced()?;
        }
        checked
    }

    /// Checks an active index and its partitions, and has the next commit store their identities.
    pub(crate) fn adopt(&mut self, view: usize, index: &str) -> Result<(), Error> {
        for index in self.with_partitions(index) {
            if let Some(identity) = self.check_before_write(view, &index)? {
                self.document.states.entry(index).or_default().identity = identity;
            }
        }
        Ok(())
    }
}

const RESTORED: &str = "index-restored";

pub(crate) fn is_restored(error: &Error) -> bool {
    matches!(error, Error::Permanent(failure) if failure.code == RESTORED)
}
