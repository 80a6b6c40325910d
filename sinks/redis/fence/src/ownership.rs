//! What a sink owns in a database, as its state records it.
//!
//! A sink owns the keys that match its *patterns*, whether or not those keys exist. Two fields of its state
//! hold that: `owned` lists the patterns of its rows, and `ownership` is a [`Record`] of everything else.
//! [`crate::claim`] changes both, and [`crate::peers`] reads those of the other sinks.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::Result;
use mz_sink_guest::redis::{Command, Redis, Reply};
use serde::{Deserialize, Serialize};

use crate::claim::displaced;
use crate::pattern::Pattern;
use crate::store::{State, Store};
use crate::stored_layout::StoredLayout;

/// The field `ownership` of a sink's state. An older state lacks this field, or some of its members.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// Whether some claim has compared the sink's patterns with those of all other sinks.
    pub is_verified: bool,
    /// Whether all of the sink's patterns have passed a claim. If the ACL hid other sinks from that claim,
    /// then no key matched the pattern at that time.
    pub is_exclusive: bool,
    /// Whether the ACL hid other sinks from the last claim.
    pub is_blind: bool,
    /// The patterns in `owned` that the sink has not written to. A key that matches one is someone else's.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub vacant: Vec<Pattern>,
    /// The formats of the values that the sink may have written under the patterns in `owned`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub layouts: Vec<StoredLayout>,
    /// How the keys of each view expire, as of the view's last snapshot.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub expiry: BTreeMap<String, ExpiryRule>,
    /// The streams that the sink appends to. They are not in `owned`, because a sweep deletes those keys.
    pub streams: Vec<Pattern>,
    /// The patterns of a claim in progress.
    pub claiming: Vec<Pattern>,
    /// The id of the sink that has taken over some of this sink's keys.
    pub displaced_by: Option<String>,
    /// The ids of the sinks whose keys this sink has taken over. They cannot take those keys back, even if
    /// they lose their own state.
    pub predecessors: BTreeSet<String>,
}

/// How the keys of a view expire.
#[derive(Clone, Serialize, Deserialize)]
pub struct ExpiryRule {
    /// The time to live, in milliseconds.
    pub ttl_ms: Option<u64>,
    /// The column with the expiry time.
    pub column: Option<String>,
    /// The server's time when the view's snapshot began. Every key was written after that time.
    pub since_ms: u64,
}

/// A sink and the keys that it owns.
#[derive(Clone)]
pub struct Owner {
    /// The sink id, escaped as in the key of the sink's state.
    pub id: String,
    /// The patterns under which the sink may have written rows.
    pub owned: Vec<Pattern>,
    pub(crate) record: Record,
    /// The stored fields from which `owned` and `record` were parsed.
    pub(crate) state: State,
}

impl Owner {
    /// Parses the state of the sink `id`. A sink without a state owns nothing.
    pub(crate) fn parse(id: &str, state: State) -> Result<Self> {
        let owned = serde_json::from_str(state.owned.as_deref().unwrap_or("[]"))?;
        let record = serde_json::from_str(state.ownership.as_deref().unwrap_or("{}"))?;
        Ok(Self {
            id: id.into(),
            owned,
            record,
            state,
        })
    }

    /// The patterns under which the sink has not written any row yet.
    pub fn vacant(&self) -> &[Pattern] {
        &self.record.vacant
    }

    /// The streams that the sink appends to.
    pub fn streams(&self) -> &[Pattern] {
        &self.record.streams
    }

    /// How the stored keys expire, by view.
    pub fn expiry(&self) -> &BTreeMap<String, ExpiryRule> {
        &self.record.expiry
    }

    /// The patterns of the sink's rows and streams.
    pub(crate) fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.owned.iter().chain(&self.record.streams)
    }

    /// Whether some key matches both `pattern` and a pattern of this sink.
    pub(crate) fn overlaps(&self, pattern: &Pattern) -> bool {
        self.patterns().any(|own| !own.is_disjoint(pattern))
    }

    /// Whether this sink writes keys of `other`, and its ACL keeps it from noticing.
    pub(crate) fn has_written_blindly_to(&self, other: &Self) -> bool {
        let has_stopped = self.record.displaced_by.is_some();
        if !self.record.is_blind || has_stopped {
            return false;
        }
        let mut written = self.patterns().filter(|own| !self.vacant().contains(own));
        written.any(|own| other.overlaps(own))
    }

    /// Gives up every pattern that overlaps one of `lost`.
    pub(crate) fn release(&mut self, lost: &[Pattern]) {
        let is_kept = |own: &Pattern| lost.iter().all(|pattern| own.is_disjoint(pattern));
        self.owned.retain(is_kept);
        let record = &mut self.record;
        record.vacant.retain(is_kept);
        record.streams.retain(is_kept);
        record.layouts.retain(|layout| is_kept(&layout.pattern));
    }

    /// The frontier in the sink's checkpoint; `None` before its first commit.
    pub(crate) fn frontier(&self) -> Option<u64> {
        let text = self.state.checkpoint.as_deref()?;
        let checkpoint: serde_json::Value = serde_json::from_str(text).ok()?;
        checkpoint["frontier"].as_str()?.parse().ok()
    }

    /// Whether this sink may take keys from `other`. An operator's sink may take them from any sink, and a
    /// tenant's sink only from those of the same tenant.
    pub(crate) fn has_authority_over(&self, other: &Self) -> bool {
        self.tenant().is_none() || self.tenant() == other.tenant()
    }

    /// The tenant in an id of the form `TENANT.NAME`; `None` for an operator's sink.
    fn tenant(&self) -> Option<&str> {
        let (tenant, _name) = self.id.split_once('.')?;
        Some(tenant)
    }
}

impl<H: Redis> Store<H> {
    /// This sink and its keys, as of the last call to Redis.
    pub fn owner(&self) -> Result<Owner> {
        Owner::parse(&self.id, self.state.clone())
    }

    /// Reads the sink's state, and fails with `displaced` if another sink has taken over some of its keys.
    pub fn check_not_displaced(&self) -> Result {
        let state = State::of(self.read(State::query(&self.id))?);
        let current = Owner::parse(&self.id, state)?;
        match current.record.displaced_by {
            Some(successor) => Err(displaced(&successor)),
            None => Ok(()),
        }
    }

    /// Restores `owner.owned` from its copies if the sink's state lacks that field.
    ///
    /// In a cluster, the primary with the state can lose its data while the others keep the sink's rows. So
    /// those primaries have copies of `owned`.
    pub(crate) fn with_copies(&self, mut owner: Owner) -> Result<Owner> {
        if owner.state.owned.is_some() {
            return Ok(owner);
        }
        let keys = self.copy_keys(&owner.id).into_iter();
        let reads = keys.map(|key| Command::new("GET").arg(key));
        let replies = self.send(reads.collect())?;
        for copy in replies.into_iter().filter_map(Reply::into_text) {
            let patterns: Vec<Pattern> = serde_json::from_str(&copy)?;
            for pattern in patterns {
                if !owner.owned.contains(&pattern) {
                    owner.owned.push(pattern);
                }
            }
        }
        Ok(owner)
    }
}
