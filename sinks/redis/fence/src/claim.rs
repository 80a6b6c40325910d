//! Gives each key at most one owner.
//!
//! ```text
//!  publish the claim ─> read all other sinks ─┬─ no overlap ─────────────────────────┬─> confirm
//!                                             ├─ takeover: displace the other sink ──┘
//!                                             └─ overlap ─> withdraw, and stop
//! ```
//!
//! Each sink publishes before it reads, so of two simultaneous claims at least one sees the other. There is no
//! shared registry, because any sink that could write to it could also forge the entries of others.
//!
//! A takeover increments `takeovers` in the other sink's state. Every script of that sink compares it, so none
//! of its writes, sweeps or removals can follow.
//!
//! If the ACL hides other sinks, the keys themselves are the only evidence: a pattern must have none when it is
//! claimed. It then stays *vacant* until its first row, and is checked again before that row is written.
//! The keys of an owner can all be absent at that moment, so a sink that can see the others keeps watching them.

use std::collections::BTreeMap;

use mz_sink_guest::redis::Redis;
use mz_sink_guest::wording::report_finding;
use mz_sink_guest::{Error, Level, Log, Result};

use crate::ownership::{ExpiryRule, Owner};
use crate::pattern::Pattern;
use crate::peers::{Peers, peers_denied, unless_denied};
use crate::store::{READ_PEERS, Store, outcome, state_key};
use crate::stored_layout::{StoredLayout, ValueFormat};
use crate::write::Write;

const DISPLACE: &str = include_str!("lua/displace.lua");

/// The keys that a write needs.
pub struct Claim<'a> {
    /// The patterns or streams of all views.
    pub patterns: &'a [Pattern],
    /// The layouts of all views that are not streams.
    pub layouts: &'a [StoredLayout],
    /// The patterns that get a snapshot in this write.
    pub snapshots: &'a [&'a Pattern],
    /// Whether a snapshot may take its keys from another sink.
    pub takes_over: bool,
    /// How the keys of each view expire from now on.
    pub expiry: &'a BTreeMap<String, ExpiryRule>,
}

/// A pattern that the sink has not written to, and that no visible sink owns.
pub struct Candidate<'a> {
    /// The pattern.
    pub pattern: &'a Pattern,
    /// Whether the sink claims it now. Otherwise it is vacant.
    pub is_new: bool,
    /// Whether the ACL hides sinks that could own it.
    pub has_hidden_peers: bool,
    /// The patterns that the sink has written to.
    pub written: &'a [Pattern],
}

impl Candidate<'_> {
    /// The error for existing data that a hidden sink may own. `advice` continues its last sentence.
    pub fn unproven(&self, problem: &str, advice: &str) -> Error {
        peers_denied(problem, advice)
    }
}

impl<H: Redis + Log> Store<H> {
    /// Whether the sink may write the changes up to `frontier` to these patterns without [`Write::claim`].
    pub fn holds(&mut self, patterns: &[Pattern], frontier: u64) -> Result<bool> {
        let own = self.owner()?;
        let record = &own.record;
        let is_held = |pattern| own.patterns().any(|own| own == pattern);
        Ok(
            ((record.is_verified && !record.is_blind) || self.has_claimed)
                && record.displaced_by.is_none()
                && record.claiming.is_empty()
                && record.streams.iter().all(|own| patterns.contains(own))
                && patterns.iter().all(is_held)
                && !self.is_contested(frontier)?,
        )
    }

    /// Reports each error with which [`Write::claim`] would refuse a new pattern, and returns the first.
    /// Writes nothing.
    pub fn check_claim(
        &self,
        claim: &Claim<'_>,
        check: impl Fn(&Self, &Candidate<'_>) -> Result<bool>,
    ) -> Result {
        let own = self.with_copies(self.owner()?)?;
        let peers = self.peers()?;
        let is_new = |pattern: &&Pattern| own.patterns().all(|own| own != *pattern);
        let check_pattern = |pattern| {
            let refuses = |peer| refusal(&own, peer, pattern, claim.takes_over);
            peers.known.iter().find_map(refuses).map_or(Ok(()), Err)?;
            let candidate = Candidate {
                pattern,
                is_new: true,
                has_hidden_peers: peers.is_incomplete,
                written: &own.owned,
            };
            check(self, &candidate).map(drop)
        };
        report_all(
            &self.host,
            claim.patterns.iter().filter(is_new).map(check_pattern),
        )
    }

    pub(crate) fn warn_of_hidden_peers(&mut self) {
        if !std::mem::replace(&mut self.has_warned, true) {
            let message = "the Redis user cannot check which keys other sinks own; add these rules to its ACL";
            let rules = format!("+scan {READ_PEERS}");
            self.host.log(Level::Warn, message, &[("rules", &rules)]);
        }
    }
}

impl<H: Redis + Log> Write<'_, H> {
    /// Records the patterns before their first key is written, unless another sink owns some of their keys.
    /// `check` can refuse a candidate, and otherwise returns whether it is vacant.
    pub fn claim(
        &mut self,
        claim: &Claim<'_>,
        check: impl Fn(&Store<H>, &Candidate<'_>) -> Result<bool>,
    ) -> Result {
        self.refresh()?;
        let mut own = self.store.with_copies(self.store.owner()?)?;
        // After a takeover, only a snapshot can resume, because earlier rows may have been
        // overwritten.
        let continues = |pattern| !claim.snapshots.contains(&pattern) && !pattern.is_stream();
        if let Some(successor) = &own.record.displaced_by
            && claim.patterns.iter().any(continues)
        {
            return Err(displaced(successor));
        }
        let mut new = claim.patterns.to_vec();
        new.retain(|pattern| own.patterns().all(|own| own != pattern));
        own.record
            .streams
            .retain(|own| claim.patterns.contains(own));
        own.record.claiming.clone_from(&new);
        if !new.is_empty() {
            self.store_ownership(None, &own.record)?;
        }
        let result = self.contend(claim, &mut own, &new, &check);
        own.record.claiming.clear();
        match result {
            Ok(()) => {
                record_layouts(&mut own, claim, &new);
                let (streams, rows): (Vec<_>, _) = new.into_iter().partition(Pattern::is_stream);
                own.record.is_exclusive |= own.owned.is_empty();
                own.record.expiry.clone_from(claim.expiry);
                own.record.streams.extend(streams);
                own.owned.extend(rows);
                own.record.displaced_by = None;
                self.store_ownership(Some(&own.owned), &own.record)?;
                self.has_claimed = true;
                self.store.has_claimed = true;
                Ok(())
            }
            // A claim that stays published would block other sinks.
            Err(Error::Permanent(failure)) => {
                self.store_ownership(Some(&own.owned), &own.record)?;
                // The other patterns may be refused too. This only reports them.
                if claim.patterns.len() > 1 {
                    let _ = self.store.check_claim(claim, &check);
                }
                Err(Error::Permanent(failure))
            }
            Err(error) => Err(error),
        }
    }

    /// Records that a vacant pattern is about to get its first row, unless another sink has started to use it.
    pub fn occupy(
        &mut self,
        pattern: &Pattern,
        claim: &Claim<'_>,
        check: impl Fn(&Store<H>, &Candidate<'_>) -> Result<bool>,
    ) -> Result {
        if !self.has_claimed {
            self.claim(claim, check)?;
        }
        let mut record = self.store.owner()?.record;
        record.vacant.retain(|vacant| vacant != pattern);
        self.store_ownership(None, &record)
    }

    /// Succeeds once no other sink has a right to the keys of `own` and `new`.
    fn contend(
        &mut self,
        claim: &Claim<'_>,
        own: &mut Owner,
        new: &[Pattern],
        check: impl Fn(&Store<H>, &Candidate<'_>) -> Result<bool>,
    ) -> Result {
        let Peers {
            known: peers,
            is_incomplete,
        } = self.store.peers()?;
        if is_incomplete {
            self.store.warn_of_hidden_peers();
        }
        for peer in &peers {
            // A release without this protocol, or a loss of data, can leave two owners.
            let is_outranked = own.patterns().any(|own| peer.overlaps(own)) && !outranks(own, peer);
            // A peer whose ACL hides this sink would never stop, and has overwritten this sink's
            // rows.
            let must_yield = peer.has_written_blindly_to(own) && peer.has_authority_over(own);
            if is_outranked || must_yield {
                own.release(&Vec::from_iter(peer.patterns().cloned()));
                own.record.displaced_by = Some(peer.id.clone());
                return Err(displaced(&peer.id));
            }
            for pattern in new {
                let is_replacing = claim.takes_over && claim.snapshots.contains(&pattern);
                if let Some(error) = refusal(own, peer, pattern, is_replacing) {
                    return Err(error);
                }
            }
        }
        let mut vacant = own.record.vacant.clone();
        vacant.retain(|pattern| own.owned.contains(pattern));
        let mut written = own.owned.clone();
        written.retain(|pattern| !vacant.contains(pattern));
        // A sink that has appended to its streams before need not have recorded them.
        let resumes =
            own.frontier().is_some() && own.record.streams.is_empty() && !own.record.is_exclusive;
        for pattern in claim.patterns {
            let is_new = new.contains(pattern) && !(resumes && pattern.is_stream());
            if is_new || vacant.contains(pattern) {
                let candidate = Candidate {
                    pattern,
                    is_new,
                    has_hidden_peers: is_incomplete,
                    written: &written,
                };
                vacant.retain(|other| other != pattern);
                vacant.extend(check(self.store, &candidate)?.then(|| pattern.clone()));
            }
        }
        let wanted = Vec::from_iter(own.patterns().chain(new).cloned());
        for peer in &peers {
            if !wanted.iter().any(|own| peer.overlaps(own)) || !own.has_authority_over(peer) {
                continue;
            }
            // If the keys were this sink's already, the other one also stops by itself when it starts.
            let is_takeover = new.iter().any(|new| peer.overlaps(new));
            let is_denied = unless_denied(self.displace(peer, &wanted))?.is_none();
            if is_denied && is_takeover {
                let id = &peer.id;
                let key = state_key(&peer.id);
                return Err(Error::permanent(
                    "redis-denied",
                    format!("the Redis user cannot stop the sink `{id}` to take over its keys"),
                )
                .advise(format!(
                    "retire that sink with --keep-data, or add `~{key} ~{key}:*` to the user's ACL"
                )));
            }
            if is_denied && peer.record.is_blind {
                continue;
            }
            own.record.predecessors.insert(peer.id.clone());
            own.record
                .predecessors
                .extend(peer.record.predecessors.clone());
            let message = "took over the keys of another sink, which should now be retired";
            self.store
                .host
                .log(Level::Warn, message, &[("other_sink", &peer.id)]);
        }
        own.record.vacant = vacant;
        own.record.is_verified |= !is_incomplete;
        own.record.is_blind = is_incomplete;
        Ok(())
    }

    /// Stops `peer`, and removes the patterns that overlap `taken` from its state. The patterns are
    /// removed last, so that an interrupted takeover is repeated.
    fn displace(&mut self, peer: &Owner, taken: &[Pattern]) -> Result {
        let mut peer = peer.clone();
        peer.record.displaced_by = Some(self.store.id.clone());
        peer.record.claiming.clear();
        let ticket = self.rewrite(&mut peer)?;
        self.fence_out(&peer.id, &ticket)?;
        peer.release(taken);
        self.store
            .store_copies(&peer.id, &serde_json::to_string(&peer.owned)?)?;
        self.rewrite(&mut peer).map(drop)
    }

    /// Stores another sink's ownership unless it has changed since it was read. Returns a ticket above all that
    /// the sink has been issued.
    fn rewrite(&self, peer: &mut Owner) -> Result<String> {
        let owned = serde_json::to_string(&peer.owned)?;
        let ownership = serde_json::to_string(&peer.record)?;
        let command = self
            .store
            .bookkeeping(DISPLACE, state_key(&peer.id).into())
            .arg(peer.state.owned.replace(owned.clone()).unwrap_or_default())
            .arg(
                peer.state
                    .ownership
                    .replace(ownership.clone())
                    .unwrap_or_default(),
            )
            .args([&*owned, &ownership, self.ticket()]);
        let ticket = outcome(self.store.read(command)?)?.pop().flatten();
        Ok(ticket.unwrap_or_default())
    }
}

/// Adds the layouts of `claim` to those that `own` may have written. `new` are the patterns that it gains.
fn record_layouts(own: &mut Owner, claim: &Claim<'_>, new: &[Pattern]) {
    let (snapshots, continued): (Vec<_>, Vec<_>) = claim
        .layouts
        .iter()
        .partition(|layout| claim.snapshots.contains(&&layout.pattern));
    // The host continues a view only with the settings that its keys were written with.
    for layout in continued {
        own.record_layout(layout.clone());
    }
    for layout in own.layouts(claim.layouts) {
        own.record_layout(layout);
    }
    for layout in snapshots {
        own.record_layout(layout.clone());
        if claim.takes_over && new.contains(&layout.pattern) {
            own.record_layout(StoredLayout {
                pattern: layout.pattern.clone(),
                format: ValueFormat::Any,
            });
        }
    }
}

/// Which of two sinks keeps the keys that both have recorded. The one that has committed last is the likely
/// successor.
fn outranks(own: &Owner, peer: &Owner) -> bool {
    let rank = |sink: &Owner, other: &Owner| {
        (
            sink.record.displaced_by.is_none(),
            !other.record.predecessors.contains(&sink.id),
            !sink.record.streams.is_empty(),
            sink.owned
                .iter()
                .any(|own| other.overlaps(own) && !sink.vacant().contains(own)),
            sink.record.is_verified,
            sink.frontier(),
            sink.id.clone(),
        )
    };
    rank(own, peer) > rank(peer, own)
}

/// Why `own` cannot have the keys of `pattern`, as far as `peer` is concerned.
fn refusal(own: &Owner, peer: &Owner, pattern: &Pattern, is_replacing: bool) -> Option<Error> {
    let overlaps = |others: &[Pattern]| others.iter().any(|other| !other.is_disjoint(pattern));
    let is_owned = peer.overlaps(pattern);
    if !is_owned && !overlaps(&peer.record.claiming) {
        return None;
    }
    let view = &pattern.view;
    let glob = pattern.glob();
    let (keys, setting) = if pattern.is_stream() {
        (
            format!("the stream `{glob}`"),
            format!("sink.streams.{view}"),
        )
    } else {
        (
            format!("keys like `{glob}`"),
            format!("sink.views.{view}.key"),
        )
    };
    let other = if own.has_authority_over(peer) {
        format!("the sink `{}`", peer.id)
    } else {
        "a sink outside this tenant".into()
    };
    if !is_owned {
        let message = format!("{other} is also claiming {keys}");
        // The lower id keeps its claim and waits, so exactly one of them continues.
        let error = if own.id < peer.id {
            Error::retryable("keys-owned", message)
        } else {
            Error::permanent("keys-owned", message)
        };
        return Some(error.advise(format!("choose another {setting}, or retire that sink")));
    }
    let advice = if !own.has_authority_over(peer) {
        ""
    } else if pattern.is_stream() || overlaps(&peer.record.streams) {
        ", or retire that sink"
    } else if own.record.displaced_by.is_some() || peer.record.predecessors.contains(&own.id) {
        return Some(displaced(&peer.id));
    } else if is_replacing {
        return None;
    } else {
        ", retire that sink, or set sink.existing_keys = \"replace\" to stop it and take over"
    };
    let message = format!("{other} owns {keys}");
    Some(
        Error::permanent("keys-owned", message).advise(format!("choose another {setting}{advice}")),
    )
}

pub(crate) fn displaced(successor: &str) -> Error {
    Error::permanent(
        "displaced",
        format!("the sink `{successor}` has taken over keys of this sink"),
    )
    .advise(format!(
        "retire this sink and run `verify --repair` for `{successor}`, or to return the keys, \
         stop and retire `{successor}`, and then run `mz-wasm-sink resnapshot`"
    ))
}

/// Reports each permanent error among `results` as a finding, and returns the first error.
pub fn report_all(host: &impl Log, results: impl Iterator<Item = Result>) -> Result {
    let mut first = Ok(());
    for result in results {
        match &result {
            Err(Error::Permanent(failure)) => report_finding(host, Level::Error, failure, ""),
            Err(_) => return first.and(result),
            Ok(()) => {}
        }
        first = first.and(result);
    }
    first
}
