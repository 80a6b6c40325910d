//! Notices that a primary of a cluster has lost a commit, in a flush, a restart or a failover.
//!
//! Each write stores its ticket in some small keys, the probes. A probe below the ticket of the last commit
//! shows a loss. Every 256th slot has a regular probe. A primary without such a slot gets an extra one, and
//! the field `probed` of the sink's state lists these slots.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use mz_sink_guest::redis::{Command, Redis, Reply};
use mz_sink_guest::{Error, Result};

use crate::slots::{self, SLOTS};
use crate::store::{Store, outcome};
use crate::write::Write;

const PROBE: &str = include_str!("lua/probe.lua");
const FORGET: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/forget.lua")
);
/// Stores `probed`, unless a later write has begun: that write could commit without the new probes.
const RECORD: &str = concat!(
    include_str!("lua/guard.lua"),
    include_str!("lua/probed.lua")
);

/// The time between two readings of the slot map. A ticket is the server's time in microseconds.
const SLOT_MAP_INTERVAL_US: u64 = 10_000_000;

/// Parses the field `probed`, whose numbers are separated by spaces.
pub(crate) fn parse_slots(field: &str) -> Vec<u16> {
    let numbers = field.split(' ').filter_map(|slot| slot.parse().ok());
    numbers.filter(|slot| *slot < SLOTS).collect()
}

impl<H: Redis> Write<'_, H> {
    /// In a cluster, deletes the checkpoint if another primary has lost a commit, so that the host takes a new
    /// snapshot. On one primary, data and checkpoint are lost together.
    pub fn detect_loss(&mut self) -> Result {
        if self.has_lost_commit()? {
            outcome(self.store.read(self.store.guarded(FORGET, self.expected))?)?;
            return Err(Error::Conflict(None));
        }
        Ok(())
    }

    /// Whether a primary of a cluster has lost a commit. A sink that relies on this must call it before each
    /// commit. It stays true until [`Self::forget_loss`].
    pub fn has_lost_commit(&mut self) -> Result<bool> {
        if self.store.tags.is_none() {
            return Ok(false);
        }
        // A replica that has a probe's ticket then also has the rows before it.
        self.flush()?;
        let probed = Vec::from_iter(slots::probed().chain(self.extra_probes.iter().copied()));
        let ticket = self.ticket().parse().unwrap_or_default();
        let unprobed = self.store.unprobed_primaries(&probed, ticket)?;
        if self.probe(&probed, &self.committed)? || self.lacks_fence(&unprobed)? {
            return Ok(true);
        }
        self.add_probes(&unprobed).map(|()| false)
    }

    /// Makes [`Self::has_lost_commit`] ignore the earlier commits, because this write repeats their rows.
    pub fn forget_loss(&mut self) -> Result {
        self.committed.clear();
        self.fence_all_slots()
    }

    /// Stores this write's ticket in the probes of `slots`. Returns whether one was below `committed`.
    fn probe(&self, slots: &[u16], committed: &str) -> Result<bool> {
        let script = |key| {
            let script = self.store.bookkeeping(PROBE, key);
            script.args([self.ticket(), committed])
        };
        let keys = self.store.slot_keys("probe", slots).into_iter();
        let replies = self.store.send(keys.map(script).collect())?;
        Ok(replies.contains(&Reply::Array(vec![Reply::Bytes("lost".into())])))
    }

    /// Whether one of `slots` was flushed before it got a probe. A snapshot leaves a fence in every slot.
    fn lacks_fence(&self, slots: &[u16]) -> Result<bool> {
        let has_committed = self.committed.parse::<u64>().is_ok();
        if slots.is_empty() || !has_committed {
            return Ok(false);
        }
        let keys = self.store.slot_keys("fence", slots).into_iter();
        let reads = keys.map(|key| Command::new("GET").arg(key));
        Ok(self.store.send(reads.collect())?.contains(&Reply::Nil))
    }

    fn add_probes(&mut self, slots: &[u16]) -> Result {
        if slots.is_empty() {
            return Ok(());
        }
        self.probe(slots, "")?;
        self.extra_probes.extend(slots);
        let field = Vec::from_iter(self.extra_probes.iter().map(u16::to_string)).join(" ");
        let record = self.store.guarded(RECORD, self.expected);
        outcome(self.store.read(record.args([self.ticket(), &field]))?).map(drop)
    }
}

impl<H: Redis> Store<H> {
    /// Reads the slots that have an extra probe.
    pub(crate) fn extra_probes(&self) -> Result<Vec<u16>> {
        let reply = self.read(Command::new("HMGET").args([&*self.key, "probed"]))?;
        let field = reply.into_array().pop().and_then(Reply::into_text);
        Ok(parse_slots(&field.unwrap_or_default()))
    }

    fn slot_keys(&self, kind: &str, slots: &[u16]) -> Vec<Vec<u8>> {
        let Some(tags) = &self.tags else {
            return Vec::new();
        };
        let key = |slot: &u16| tags.key(&self.key, kind, *slot);
        slots.iter().map(key).collect()
    }

    /// One slot of each primary that has none of `probed`, if it is time to look for them.
    fn unprobed_primaries(&mut self, probed: &[u16], ticket: u64) -> Result<Vec<u16>> {
        if ticket < self.slot_map_due {
            return Ok(Vec::new());
        }
        let slot_map = match self.read(Command::new("CLUSTER").arg("SLOTS")) {
            // A proxy hides its shards, which have long ranges of slots.
            Err(Error::Permanent(_)) => {
                self.slot_map_due = u64::MAX;
                return Ok(Vec::new());
            }
            slot_map => slot_map?,
        };
        self.slot_map_due = ticket.saturating_add(SLOT_MAP_INTERVAL_US);
        let mut primaries = BTreeMap::<_, Vec<_>>::new();
        for (primary, range) in slot_map.into_array().into_iter().filter_map(slot_range) {
            primaries.entry(primary).or_default().push(range);
        }
        let has_probe =
            |range: &RangeInclusive<u16>| probed.iter().any(|slot| range.contains(slot));
        primaries.retain(|_, ranges| !ranges.iter().any(has_probe));
        Ok(primaries
            .values()
            .map(|ranges| *ranges[0].start())
            .collect())
    }
}

/// Parses `[FIRST, LAST, [HOST, PORT, NODE_ID, ...], ...]` from `CLUSTER SLOTS` into the node id and its slots.
fn slot_range(entry: Reply) -> Option<(String, RangeInclusive<u16>)> {
    let slot = |reply: Reply| match reply {
        Reply::Int(slot) => u16::try_from(slot).ok().filter(|slot| *slot < SLOTS),
        _ => None,
    };
    let mut parts = entry.into_array().into_iter();
    let first = slot(parts.next()?)?;
    let last = slot(parts.next()?)?;
    let node_id = parts.next()?.into_array().into_iter().nth(2)?.into_text()?;
    Some((node_id, first..=last))
}
