//! Packs waiting messages into requests. An ordering group with a request in flight does not delay
//! other groups.

use std::collections::hash_map::Entry;
use std::collections::{HashMap, VecDeque};
use std::rc::Rc;

use super::{Limits, Packing};
use crate::delivery::{Deliverable, RowId};

/// Bounds the memory of messages that are waiting or in flight.
const MAX_BYTES: usize = 8 << 20;
/// The maximum number of sequential round trips needed to drain the backlog. The sink pulls no rows
/// while it drains, and the host aborts a call that pulls none for `limits.idle_timeout`.
const MAX_ROUND_TRIPS: usize = 1000;

/// A [`Message`](super::Message) that has not been accepted or rejected yet.
pub(super) struct Pending {
    pub id: RowId,
    pub position: u64,
    pub group: Rc<str>,
    pub entry: String,
    pub size: usize,
}

impl Deliverable for Pending {
    fn id(&self) -> RowId {
        self.id
    }

    fn position(&self) -> u64 {
        self.position
    }

    fn ordering_key(&self) -> &Rc<str> {
        &self.group
    }

    fn bytes(&self) -> usize {
        self.entry.len()
    }
}

pub(super) struct Backlog {
    limits: Limits,
    max_messages: usize,
    /// The waiting messages of each group, oldest first. A group is removed when it becomes empty.
    groups: HashMap<Rc<str>, VecDeque<Pending>>,
    /// The keys of `groups`, in round-robin order.
    order: VecDeque<Rc<str>>,
    messages: usize,
    bytes: usize,
}

impl Backlog {
    pub fn new(limits: Limits, in_flight: usize) -> Self {
        // The number of messages sent per round trip in the worst case. With `DistinctGroups`, that
        // is when all messages share one group and are sent one at a time. With `SingleGroup`, it
        // is when each message has its own group and so needs its own request.
        let per_round_trip = match limits.packing {
            Packing::DistinctGroups => 1,
            Packing::SingleGroup => in_flight,
        };
        Self {
            limits,
            max_messages: MAX_ROUND_TRIPS.saturating_mul(per_round_trip),
            groups: HashMap::new(),
            order: VecDeque::new(),
            messages: 0,
            bytes: 0,
        }
    }

    pub fn is_full(&self, bytes_in_flight: usize) -> bool {
        self.messages >= self.max_messages || self.bytes + bytes_in_flight >= MAX_BYTES
    }

    pub fn push(&mut self, pending: Pending) {
        self.messages += 1;
        self.bytes += pending.entry.len();
        match self.groups.entry(pending.group.clone()) {
            Entry::Occupied(group) => group.into_mut().push_back(pending),
            Entry::Vacant(group) => {
                self.order.push_back(group.key().clone());
                group.insert(VecDeque::from([pending]));
            }
        }
    }

    /// Returns whether enough messages are ready to fill a request. If so, pulling more rows would
    /// not make the next request larger.
    pub fn has_full_request(&self, is_busy: impl Fn(&str) -> bool) -> bool {
        let mut ready = self.order.iter().filter(|group| !is_busy(group));
        let available = match self.limits.packing {
            Packing::DistinctGroups => ready.take(self.limits.request_messages).count(),
            Packing::SingleGroup => {
                let next = ready.next().and_then(|group| self.groups.get(group));
                next.map_or(0, VecDeque::len)
            }
        };
        available >= self.limits.request_messages
    }

    /// Removes and returns the messages of the next request, skipping groups that have a request in
    /// flight.
    pub fn take_request(&mut self, is_busy: impl Fn(&str) -> bool) -> Option<Vec<Pending>> {
        let (max_groups, per_group) = match self.limits.packing {
            Packing::DistinctGroups => (self.limits.request_messages, 1),
            Packing::SingleGroup => (1, self.limits.request_messages),
        };
        let mut request = Vec::new();
        let mut size = 0;
        let mut groups = 0;
        for _ in 0..self.order.len() {
            if groups == max_groups || size > self.limits.request_bytes {
                break;
            }
            let Some(group) = self.order.pop_front() else {
                break;
            };
            if !is_busy(&group)
                && let Some(waiting) = self.groups.get_mut(&group)
            {
                let is_first = request.is_empty();
                let fitting = waiting.iter().take(per_group).take_while(|next| {
                    size += next.size;
                    size <= self.limits.request_bytes
                });
                // A message that exceeds the size of a request is sent alone.
                let count = fitting.count().max(usize::from(is_first));
                if count == 0 {
                    self.order.push_front(group);
                    break;
                }
                request.extend(waiting.drain(..count));
                groups += 1;
                if waiting.is_empty() {
                    self.groups.remove(&group);
                    continue;
                }
            }
            self.order.push_back(group);
        }
        self.messages -= request.len();
        self.bytes -= request.iter().map(Pending::bytes).sum::<usize>();
        (!request.is_empty()).then_some(request)
    }
}
