//! What each sink in a database owns, as recorded in its state.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::redis::{Command, Redis, Reply};
use mz_sink_guest::{Error, Result};
use serde::{Deserialize, Serialize};

use crate::claim::displaced;
use crate::pattern::Pattern;
use crate::store::{Cursor, FULL_SCAN_COUNT, KEY_PREFIX, READ_PEERS, SLOTS_PER_CALL, State, Store};
use crate::stored_layout::StoredLayout;

/// SCAN without the markers of retired sinks, of which the test kit leaves hundreds.
const PEERS: &str = include_str!("lua/peers.lua");

pub(crate) const UNREADABLE: &str = "ownership-unreadable";

/// The field `ownership` of a sink's state. Releases that do not know it ignore it.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Record {
    /// Whether its patterns have been compared with those of all other sinks.
    pub is_verified: bool,
    /// Whether all its patterns passed a claim. Without access to the other sinks, that shows that each had no keys.
    pub is_exclusive: bool,
    /// Whether its ACL hid other sinks from its last claim.
    pub is_blind: bool,
    /// The patterns in `owned` that it has not written to. Any key there is someone else's.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub vacant: Vec<Pattern>,
    /// The formats that it may have written under the patterns in `owned`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub layouts: Vec<StoredLayout>,
    /// How the keys of each view expire, as of its last snapshot.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub expiry: BTreeMap<String, ExpiryRule>,
    /// The streams that it appends to. They are not in `owned`, whose keys get swept.
    pub streams: Vec<Pattern>,
    /// The patterns of a claim in progress.
    pub claiming: Vec<Pattern>,
    /// The sink that has taken over some of its keys.
    pub displaced_by: Option<String>,
    /// The sinks that it has taken keys from. They cannot take them back, even if they lose their own state.
    pub predecessors: BTreeSet<String>,
}

/// How the keys of a view expire.
#[derive(Clone, Serialize, Deserialize)]
pub struct ExpiryRule {
    /// The time to live, in milliseconds.
    pub ttl_ms: Option<u64>,
    /// The column with the expiry time.
    pub column: Option<String>,
    /// The server's time when the snapshot began. Every key was written after it.
    pub since_ms: u64,
}

/// A sink and its keys.
#[derive(Clone)]
pub struct Owner {
    /// Its sink id.
    pub id: String,
    /// The patterns under which it may have written rows.
    pub owned: Vec<Pattern>,
    pub(crate) record: Record,
    /// What the fields above were parsed from.
    pub(crate) state: State,
}

impl Owner {
    pub(crate) fn parse(id: &str, state: State) -> Result<Self> {
        Ok(Self {
            id: id.into(),
            owned: serde_json::from_str(state.owned.as_deref().unwrap_or("[]"))?,
            record: serde_json::from_str(state.ownership.as_deref().unwrap_or("{}"))?,
            state,
        })
    }

    /// The patterns under which it has not written any row yet.
    pub fn vacant(&self) -> &[Pattern] {
        &self.record.vacant
    }

    /// How the stored keys expire, by view.
    pub fn expiry(&self) -> &BTreeMap<String, ExpiryRule> {
        &self.record.expiry
    }

    pub(crate) fn patterns(&self) -> impl Iterator<Item = &Pattern> {
        self.owned.iter().chain(&self.record.streams)
    }

    pub(crate) fn overlaps(&self, pattern: &Pattern) -> bool {
        self.patterns().any(|own| !own.is_disjoint(pattern))
    }

    /// Whether this sink writes keys of `other`, and its ACL keeps it from noticing.
    pub(crate) fn has_written_blindly_to(&self, other: &Self) -> bool {
        let is_shared = |own: &Pattern| other.overlaps(own) && !self.vacant().contains(own);
        self.record.is_blind && self.record.displaced_by.is_none() && self.patterns().any(is_shared)
    }

    /// Gives up every pattern that overlaps one of `lost`.
    pub(crate) fn release(&mut self, lost: &[Pattern]) {
        let is_kept = |own: &Pattern| lost.iter().all(|lost| own.is_disjoint(lost));
        self.owned.retain(is_kept);
        self.record.vacant.retain(is_kept);
        self.record.streams.retain(is_kept);
        self.record
            .layouts
            .retain(|layout| is_kept(&layout.pattern));
    }

    /// The committed frontier, if there is one.
    pub(crate) fn frontier(&self) -> Option<u64> {
        let checkpoint: serde_json::Value =
            serde_json::from_str(self.state.checkpoint.as_deref()?).ok()?;
        checkpoint.get("frontier")?.as_str()?.parse().ok()
    }

    /// Whether this is the operator's sink, or both belong to one tenant. The ids of tenants are `TENANT.NAME`.
    pub(crate) fn has_authority_over(&self, other: &Self) -> bool {
        let tenant = |id: &str| id.split_once('.').map(|(tenant, _)| tenant.to_owned());
        tenant(&self.id).is_none_or(|own| Some(own) == tenant(&other.id))
    }
}

/// The other sinks in the database.
#[derive(Default)]
pub(crate) struct Peers {
    pub known: Vec<Owner>,
    /// Whether the ACL hides some.
    pub is_incomplete: bool,
}

/// `None` if the ACL refuses the call.
pub(crate) fn unless_denied<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Permanent(failure)) if failure.code == "redis-denied" => Ok(None),
        result => result.map(Some),
    }
}

pub(crate) fn peers_denied(problem: &str, advice: &str) -> Error {
    Error::permanent(
        "redis-denied",
        format!(
            "{problem}, and the Redis user cannot check which keys other sinks own; add `+scan {READ_PEERS}` to its ACL{advice}"
        ),
    )
}

impl<H: Redis> Store<H> {
    /// This sink and its keys, as of the last call.
    pub fn owner(&self) -> Result<Owner> {
        Owner::parse(&self.id, self.state.clone())
    }

    /// Fails with `displaced` if another sink has taken over keys of this one. It reads the current state.
    pub fn check_not_displaced(&self) -> Result {
        let state = State::of(self.read(State::query(&self.id))?);
        match Owner::parse(&self.id, state)?.record.displaced_by {
            Some(successor) => Err(displaced(&successor)),
            None => Ok(()),
        }
    }

    /// Adds the copies of `owned` in a cluster, whose other primaries keep their keys if the one with the state
    /// loses its own.
    pub(crate) fn with_copies(&self, mut owner: Owner) -> Result<Owner> {
        if owner.state.owned.is_none() {
            let keys = self.copy_keys(&owner.id).into_iter();
            let replies = self.send(keys.map(|key| Command::new("GET").arg(key)).collect())?;
            for copy in replies.into_iter().filter_map(Reply::into_text) {
                for pattern in serde_json::from_str::<Vec<Pattern>>(&copy)? {
                    if !owner.owned.contains(&pattern) {
                        owner.owned.push(pattern);
                    }
                }
            }
        }
        Ok(owner)
    }

    /// Finds the other sinks with SCAN. It returns every key that exists throughout, whatever the ACL's patterns.
    pub(crate) fn peers(&self) -> Result<Peers> {
        // In a cluster, a script cannot read the keys of several slots.
        let scan = if self.tags.is_some() {
            Command::new("SCAN")
        } else {
            Command::eval(PEERS, Vec::new())
        };
        self.scan_peers(
            &scan,
            &mut Some("0".into()),
            usize::MAX,
            FULL_SCAN_COUNT,
            &BTreeSet::new(),
        )
    }

    /// The sinks on the next pages of a SCAN.
    pub(crate) fn scan_peers(
        &self,
        scan: &Command,
        cursor: &mut Cursor,
        pages: usize,
        count: usize,
        ignored: &BTreeSet<String>,
    ) -> Result<Peers> {
        let mut peers = Peers::default();
        let mut ids = BTreeSet::new();
        let glob = format!("{KEY_PREFIX}*");
        for _ in 0..pages {
            if cursor.is_none() {
                break;
            }
            let page = unless_denied(self.scan_with(scan.clone(), &glob, cursor, count))?;
            peers.is_incomplete |= page.is_none();
            for key in page.flatten().unwrap_or_default() {
                let key = String::from_utf8_lossy(&key);
                ids.extend(key.split(':').nth(1).map(String::from));
            }
        }
        ids.retain(|id| *id != self.id && !ignored.contains(id));
        for ids in Vec::from_iter(ids).chunks(SLOTS_PER_CALL) {
            let replies = self.send_unchecked(ids.iter().map(|id| State::query(id)).collect())?;
            for (id, reply) in ids.iter().zip(replies) {
                if matches!(&reply, Reply::Error(text) if text.starts_with("WRONGTYPE")) {
                    continue;
                }
                let peer = reply.checked().and_then(|reply| {
                    let peer = Owner::parse(id, State::of(reply)).map_err(|_| damaged(id))?;
                    self.with_copies(peer)
                });
                match unless_denied(peer)? {
                    Some(peer) => peers.known.push(peer),
                    None => peers.is_incomplete = true,
                }
            }
        }
        Ok(peers)
    }

    /// This sink with only the patterns whose keys a removal deletes, and the overlapping patterns of other
    /// sinks, whose keys it keeps.
    /// With `needs_proof`, this fails if a sink that the ACL hides could own some of the keys.
    pub fn removable(&self, needs_proof: bool) -> Result<(Owner, Vec<Pattern>)> {
        let mut own = self.with_copies(self.owner()?)?;
        if own.owned.is_empty() {
            return Ok((own, Vec::new()));
        }
        let peers = self.peers()?;
        if peers.is_incomplete {
            if needs_proof && !own.record.is_verified && !own.record.is_exclusive {
                return Err(peers_denied(
                    "this sink's keys may also belong to another sink",
                    ", or retire the sink with --keep-data",
                ));
            }
            own.owned
                .retain(|pattern| !own.record.vacant.contains(pattern));
        }
        let mut foreign = Vec::new();
        for Owner { owned, record, .. } in peers.known {
            foreign.extend(owned.into_iter().chain(record.streams));
            if own.record.displaced_by.is_some() {
                // The takeover may be in progress.
                foreign.extend(record.claiming);
            }
        }
        foreign.retain(|pattern| own.overlaps(pattern));
        Ok((own, foreign))
    }
}

fn damaged(id: &str) -> Error {
    let id: String = id.escape_debug().take(128).collect();
    Error::permanent(
        UNREADABLE,
        format!(
            "cannot parse the ownership record in the hash {KEY_PREFIX}{id}; upgrade this sink if a newer version wrote the record, or delete the hash"
        ),
    )
}
