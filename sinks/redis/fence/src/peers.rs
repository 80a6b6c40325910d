//! Finds the other sinks in a database, the *peers*, and reads what they own.
//!
//! There is no registry of sinks, so a SCAN looks for the keys of their states. The user's ACL can hide peers
//! in two ways: it refuses the SCAN, or it refuses to read a state that the SCAN has found.

use std::collections::BTreeSet;

use mz_sink_guest::redis::{Command, Redis, Reply};
use mz_sink_guest::{Error, Result};

use crate::ownership::Owner;
use crate::pattern::Pattern;
use crate::store::{Cursor, FULL_SCAN_COUNT, KEY_PREFIX, READ_PEERS, SLOTS_PER_CALL, State, Store};

/// SCAN without the markers of retired sinks, of which the test kit leaves hundreds.
const SCAN_UNRETIRED: &str = include_str!("lua/peers.lua");

/// The error code for a peer whose state cannot be parsed.
pub(crate) const UNREADABLE: &str = "ownership-unreadable";

/// The other sinks in the database.
#[derive(Default)]
pub(crate) struct Peers {
    /// The peers whose state could be read.
    pub known: Vec<Owner>,
    /// Whether the ACL may hide further peers.
    pub is_incomplete: bool,
}

impl<H: Redis> Store<H> {
    /// Finds all peers. SCAN returns every key that exists throughout, whatever the ACL's key patterns.
    pub(crate) fn peers(&self) -> Result<Peers> {
        // In a cluster, a script cannot read the keys of several slots.
        let scan = if self.tags.is_some() {
            Command::new("SCAN")
        } else {
            Command::eval(SCAN_UNRETIRED, Vec::new())
        };
        let mut cursor = Some("0".into());
        let ignored = BTreeSet::new();
        self.scan_peers(&scan, &mut cursor, usize::MAX, FULL_SCAN_COUNT, &ignored)
    }

    /// Finds the peers on the next `pages` pages of a SCAN, except those whose ids are in `ignored`. For each
    /// page, the server examines about `count` keys.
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
            match unless_denied(self.scan_with(scan.clone(), &glob, cursor, count))? {
                Some(page) => ids.extend(page.iter().flatten().filter_map(|key| sink_id(key))),
                None => peers.is_incomplete = true,
            }
        }
        ids.retain(|id| *id != self.id && !ignored.contains(id));
        for ids in Vec::from_iter(ids).chunks(SLOTS_PER_CALL) {
            self.read_peers(ids, &mut peers)?;
        }
        Ok(peers)
    }

    /// Reads the states of the sinks `ids` in one call, and adds those sinks to `peers`.
    fn read_peers(&self, ids: &[String], peers: &mut Peers) -> Result {
        let queries = ids.iter().map(|id| State::query(id));
        let replies = self.send_unchecked(queries.collect())?;
        for (id, reply) in ids.iter().zip(replies) {
            // A key that is not a hash is no sink's state.
            if matches!(&reply, Reply::Error(text) if text.starts_with("WRONGTYPE")) {
                continue;
            }
            match unless_denied(self.parse_peer(id, reply))? {
                Some(peer) => peers.known.push(peer),
                None => peers.is_incomplete = true,
            }
        }
        Ok(())
    }

    fn parse_peer(&self, id: &str, reply: Reply) -> Result<Owner> {
        let state = State::of(reply.checked()?);
        let peer = Owner::parse(id, state).map_err(|_| unreadable(id))?;
        self.with_copies(peer)
    }

    /// Decides which keys a removal of this sink deletes: those that match a pattern in `owned` of the
    /// returned owner, but none of the returned patterns, which belong to peers.
    ///
    /// With `needs_proof`, this fails if a peer that the ACL hides could own some of the keys.
    pub fn removable(&self, needs_proof: bool) -> Result<(Owner, Vec<Pattern>)> {
        let mut own = self.with_copies(self.owner()?)?;
        if own.owned.is_empty() {
            return Ok((own, Vec::new()));
        }
        let peers = self.peers()?;
        if peers.is_incomplete {
            let is_sole_owner = own.record.is_verified || own.record.is_exclusive;
            if needs_proof && !is_sole_owner {
                return Err(peers_denied(
                    "this sink's keys may also belong to another sink",
                    ", or retire the sink with --keep-data",
                ));
            }
            // A hidden peer may have written under a pattern that this sink has never used.
            let vacant = &own.record.vacant;
            own.owned.retain(|pattern| !vacant.contains(pattern));
        }
        let mut foreign = Vec::new();
        for peer in peers.known {
            foreign.extend(peer.patterns().cloned());
            // The successor of a displaced sink may not have finished its claim.
            if own.record.displaced_by.is_some() {
                foreign.extend(peer.record.claiming);
            }
        }
        foreign.retain(|pattern| own.overlaps(pattern));
        Ok((own, foreign))
    }
}

/// The id in `mz-wasm-sink:ID`, or in a cluster's key `mz-wasm-sink:ID:...`.
fn sink_id(key: &[u8]) -> Option<String> {
    let key = String::from_utf8_lossy(key);
    key.split(':').nth(1).map(String::from)
}

/// Turns the ACL's refusal of a call into `None`.
pub(crate) fn unless_denied<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::Permanent(failure)) if failure.code == "redis-denied" => Ok(None),
        result => result.map(Some),
    }
}

/// The error for a `problem` that only the hidden peers could explain. `advice` continues its last sentence.
pub(crate) fn peers_denied(problem: &str, advice: &str) -> Error {
    let message = format!("{problem}, and the Redis user cannot check which keys other sinks own");
    Error::permanent("redis-denied", message)
        .advise(format!("add `+scan {READ_PEERS}` to its ACL{advice}"))
}

fn unreadable(id: &str) -> Error {
    // Anyone who can write to the database can choose the id.
    let id: String = id.escape_debug().take(128).collect();
    let message = format!("cannot parse the ownership record in the hash {KEY_PREFIX}{id}");
    Error::permanent(UNREADABLE, message)
        .advise("upgrade this sink if a newer version wrote the record, or delete the hash")
}
