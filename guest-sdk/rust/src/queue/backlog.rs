//! Orders the unsettled messages by group, and packs them into requests.
//!
//! A group is in at most one open request, so a message cannot overtake an earlier one that fails.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};

use super::{Limits, Packing, Pending};

/// Bounds the memory of messages that are waiting or in flight.
const MAX_BYTES: usize = 8 << 20;
/// Bounds the successive requests that empty the backlog, because the host ends a call that pulls no
/// rows for `limits.idle_timeout`.
const MAX_ROUND_TRIPS: usize = 1000;

pub(super) struct Backlog {
    limits: Limits,
    max_messages: usize,
    /// The waiting messages of each group that is ready or in flight.
    groups: HashMap<String, VecDeque<Pending>>,
    /// The groups that have waiting messages and none in flight.
    ready: VecDeque<String>,
    /// Waiting or in flight.
    messages: usize,
    bytes: usize,
}

impl Backlog {
    pub fn new(limits: Limits, in_flight: usize) -> Self {
        // At worst, all messages are of one group, or each is of another.
        let per_round_trip = match limits.packing {
            Packing::DistinctGroups => 1,
            Packing::SingleGroup => in_flight,
        };
        Self {
            limits,
            max_messages: MAX_ROUND_TRIPS.saturating_mul(per_round_trip),
            groups: HashMap::new(),
            ready: VecDeque::new(),
            messages: 0,
            bytes: 0,
        }
    }

    pub fn is_full(&self) -> bool {
        self.messages >= self.max_messages || self.bytes >= MAX_BYTES
    }

    pub fn push(&mut self, pending: Pending) {
        self.messages += 1;
        self.bytes += pending.message.entry.len();
        match self.groups.entry(pending.message.group.clone()) {
            Entry::Occupied(group) => group.into_mut().push_back(pending),
            Entry::Vacant(group) => {
                self.ready.push_back(group.key().clone());
                group.insert(VecDeque::from([pending]));
            }
        }
    }

    /// Whether more rows would not make the next request larger.
    pub fn has_full_request(&self) -> bool {
        let available = match self.limits.packing {
            Packing::DistinctGroups => self.ready.len(),
            Packing::SingleGroup => {
                let next = self.ready.front().and_then(|group| self.groups.get(group));
                next.map_or(0, VecDeque::len)
            }
        };
        available >= self.limits.request_messages
    }

    /// Removes the messages of the next request. Their groups are blocked until [`Self::finish`].
    pub fn take_request(&mut self) -> Option<Vec<Pending>> {
        let is_single = self.limits.packing == Packing::SingleGroup;
        let (mut request, mut bytes, mut max_messages) = (Vec::new(), 0, usize::MAX);
        while let Some(waiting) = self.ready.front().and_then(|it| self.groups.get_mut(it))
            && let Some(next) = waiting.front()
        {
            bytes += next.message.size;
            max_messages = max_messages.min(next.max_request_messages);
            let fits = request.len() < max_messages && bytes <= self.limits.request_bytes;
            if !fits && !request.is_empty() {
                break;
            }
            request.extend(waiting.pop_front());
            if !is_single {
                self.ready.pop_front();
            }
        }
        if is_single {
            self.ready.pop_front();
        }
        (!request.is_empty()).then_some(request)
    }

    /// Unblocks the groups of a request. The messages that are not settled become their first ones again.
    pub fn finish(&mut self, request: Vec<Pending>, is_settled: impl Fn(&Pending) -> bool) {
        for (index, pending) in request.into_iter().enumerate().rev() {
            let unblocks = index == 0 || self.limits.packing == Packing::DistinctGroups;
            let group = unblocks.then(|| pending.message.group.clone());
            if is_settled(&pending) {
                self.messages -= 1;
                self.bytes -= pending.message.entry.len();
            } else if let Some(waiting) = self.groups.get_mut(&pending.message.group) {
                waiting.push_front(pending);
            }
            match group.map(|group| self.groups.entry(group)) {
                Some(Entry::Occupied(group)) if group.get().is_empty() => drop(group.remove()),
                Some(group) => self.ready.push_back(group.key().clone()),
                None => {}
            }
        }
    }
}
