//! Orders the requests of tenants that compete for permits.
//!
//! This is start-time fair queueing. Each tenant has a clock that advances by what it has used,
//! divided by its weight, and the waiting tenant whose clock is furthest behind is next. The clock of
//! a tenant that has used nothing for a while moves up to the others, so that it cannot save up
//! turns.

use std::collections::{BTreeSet, VecDeque};

/// Clocks count in parts of a unit, so that a division by a weight loses little.
const CLOCK_SCALE: u64 = 1 << 10;

/// A tenant of a queue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TenantId(usize);

/// One request for permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Ticket(u64);

/// A tenant's weight and limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// A tenant with twice the weight of another gets twice as much. At least 1.
    pub weight: u32,
    /// The maximum number of permits held at once.
    pub most: usize,
}

impl Default for Quota {
    fn default() -> Self {
        Self {
            weight: 1,
            most: usize::MAX,
        }
    }
}

/// A weighted fair queue for a fixed number of permits.
#[derive(Debug)]
pub struct FairQueue {
    /// Whether a request that there is no room for is passed over.
    overtakes: bool,
    free: usize,
    permits: usize,
    /// The clock of the tenant that was served last.
    clock: u64,
    tenants: Vec<TenantState>,
    /// The clocks of those tenants that wait.
    waiting: BTreeSet<(u64, TenantId)>,
    next: u64,
}

#[derive(Debug, Default)]
struct TenantState {
    quota: Quota,
    held: usize,
    clock: u64,
    requests: VecDeque<(Ticket, usize)>,
    /// The pending requests that come before the others.
    urgent: BTreeSet<Ticket>,
}

impl FairQueue {
    /// Creates a queue with `permits` permits.
    pub fn new(permits: usize) -> Self {
        Self {
            overtakes: false,
            free: permits,
            permits,
            clock: 0,
            tenants: Vec::new(),
            waiting: BTreeSet::new(),
            next: 0,
        }
    }

    /// Creates a queue for long-held permits: requests that fit overtake a larger one that must
    /// wait.
    pub fn for_long(permits: usize) -> Self {
        Self {
            overtakes: true,
            ..Self::new(permits)
        }
    }

    /// Adds a tenant.
    pub fn add(&mut self, quota: Quota) -> TenantId {
        self.tenants.push(TenantState {
            quota,
            ..TenantState::default()
        });
        TenantId(self.tenants.len() - 1)
    }

    /// Updates a tenant's quota. Permits it holds are not revoked.
    pub fn set(&mut self, tenant: TenantId, quota: Quota) {
        self.tenants[tenant.0].quota = quota;
    }

    /// Enqueues a request. It is clamped to the most that the tenant can ever hold.
    pub fn ask(&mut self, tenant: TenantId, permits: usize) -> Ticket {
        let ticket = Ticket(self.next);
        self.next += 1;
        let member = &mut self.tenants[tenant.0];
        if member.requests.is_empty() {
            member.clock = member.clock.max(self.clock);
            self.waiting.insert((member.clock, tenant));
        }
        member.requests.push_back((ticket, permits));
        ticket
    }

    /// Enqueues a request ahead of the tenant's ordinary ones.
    pub(crate) fn ask_urgently(&mut self, tenant: TenantId, permits: usize) -> Ticket {
        let ticket = self.ask(tenant, permits);
        let member = &mut self.tenants[tenant.0];
        member.requests.pop_back();
        member
            .requests
            .insert(member.urgent.len(), (ticket, permits));
        member.urgent.insert(ticket);
        ticket
    }

    /// Cancels a pending request.
    pub fn withdraw(&mut self, tenant: TenantId, ticket: Ticket) {
        let member = &mut self.tenants[tenant.0];
        member.requests.retain(|(requests, _)| *requests != ticket);
        member.urgent.remove(&ticket);
        if member.requests.is_empty() {
            self.waiting.remove(&(member.clock, tenant));
        }
    }

    /// Grants the next request, if there is room for it, and says how many permits it has got.
    /// Nobody overtakes a request that waits for several permits, unless the queue is
    /// [for long](Self::for_long); only tenants that already have all that they may have are passed
    /// over.
    pub fn grant(&mut self) -> Option<(Ticket, usize)> {
        let (tenant, wanted) = self.waiting.iter().find_map(|(_, tenant)| {
            let member = &self.tenants[tenant.0];
            let (_, permits) = member.requests.front()?;
            let most = member.quota.most.min(self.permits);
            let wanted = *permits.min(&most);
            let fits = !self.overtakes || wanted <= self.free;
            (fits && member.held + wanted <= member.quota.most).then_some((*tenant, wanted))
        })?;
        if wanted > self.free {
            return None;
        }
        let member = &mut self.tenants[tenant.0];
        let (ticket, _) = member.requests.pop_front()?;
        member.urgent.remove(&ticket);
        self.free -= wanted;
        member.held += wanted;
        self.clock = self.clock.max(member.clock);
        if member.requests.is_empty() {
            self.waiting.remove(&(member.clock, tenant));
        }
        Some((ticket, wanted))
    }

    /// Advances the clock of a tenant by what it has used.
    pub fn charge(&mut self, tenant: TenantId, used: u64) {
        let member = &mut self.tenants[tenant.0];
        let weight = u64::from(member.quota.weight.max(1));
        let clock = member
            .clock
            .saturating_add(used.saturating_mul(CLOCK_SCALE) / weight);
        let before = std::mem::replace(&mut member.clock, clock);
        if self.waiting.remove(&(before, tenant)) {
            self.waiting.insert((clock, tenant));
        }
    }

    /// Releases permits.
    pub fn give_back(&mut self, tenant: TenantId, permits: usize) {
        self.free += permits;
        self.tenants[tenant.0].held -= permits;
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    /// Serves the queue for a while. Every tenant always wants one place, and uses it for as long as
    /// `uses` says. Returns what each has used.
    fn serve(weights: &[u32], uses: &[u64], rounds: usize) -> Vec<u64> {
        let mut queue = FairQueue::new(1);
        let tenants: Vec<_> = weights
            .iter()
            .map(|&weight| {
                queue.add(Quota {
                    weight,
                    ..Quota::default()
                })
            })
            .collect();
        let mut requests: Vec<_> = tenants.iter().map(|tenant| queue.ask(*tenant, 1)).collect();
        let mut used = vec![0; weights.len()];
        for _ in 0..rounds {
            let (ticket, permits) = queue.grant().unwrap();
            assert_eq!(queue.grant(), None, "there is one place");
            let at = requests
                .iter()
                .position(|requests| *requests == ticket)
                .unwrap();
            used[at] += uses[at];
            queue.charge(tenants[at], uses[at]);
            queue.give_back(tenants[at], permits);
            requests[at] = queue.ask(tenants[at], 1);
        }
        used
    }

    #[test]
    fn each_gets_its_share_however_long_its_turns_are() {
        let used = serve(&[1, 1, 2], &[10, 1, 5], 10_000);
        let all: u64 = used.iter().sum();
        for (used, share) in used.iter().zip([4, 4, 2]) {
            let expected = all / share;
            assert!(used.abs_diff(expected) <= 20, "{used} of {all}");
        }
    }

    #[test]
    fn who_was_away_comes_next_but_not_for_long() {
        let mut queue = FairQueue::new(1);
        let [busy, other] = [0; 2].map(|_| queue.add(Quota::default()));
        for _ in 0..100 {
            queue.ask(busy, 1);
            queue.grant().unwrap();
            queue.charge(busy, 10);
            queue.give_back(busy, 1);
        }
        let mut order = Vec::new();
        let mut requests = [queue.ask(busy, 1), queue.ask(other, 1)];
        for _ in 0..6 {
            let (ticket, _) = queue.grant().unwrap();
            let is_other = ticket == requests[1];
            let tenant = if is_other { other } else { busy };
            order.push(is_other);
            queue.charge(tenant, 10);
            queue.give_back(tenant, 1);
            requests[usize::from(is_other)] = queue.ask(tenant, 1);
        }
        assert!(order[0], "the other one has used nothing");
        assert_eq!(order.iter().filter(|is_other| **is_other).count(), 3);
    }

    #[test]
    fn nobody_overtakes_a_large_request_but_a_full_tenant_is_passed_over() {
        let mut queue = FairQueue::new(4);
        let most = |most| Quota { weight: 1, most };
        let [small, large, full] = [4, 4, 1].map(|n| queue.add(most(n)));
        let held = queue.ask(full, 1);
        assert_eq!(queue.grant(), Some((held, 1)));
        // It may have one, and has it.
        let second = queue.ask(full, 1);
        assert_eq!(queue.grant(), None);
        let wants_all = queue.ask(large, 9);
        let wants_one = queue.ask(small, 1);
        queue.charge(small, 1);
        assert_eq!(
            queue.grant(),
            None,
            "three permits are free, and four wanted"
        );
        queue.give_back(full, 1);
        assert_eq!(queue.grant(), Some((wants_all, 4)));
        assert_eq!(queue.grant(), None);
        queue.withdraw(small, wants_one);
        queue.give_back(large, 4);
        assert_eq!(queue.grant(), Some((second, 1)));
        assert_eq!(queue.grant(), None, "nobody waits");
    }

    #[test]
    fn places_for_long_go_to_those_that_fit_and_in_turns() {
        let mut queue = FairQueue::for_long(4);
        let [first, large, second] = [0; 3].map(|_| queue.add(Quota::default()));
        let take = |queue: &mut FairQueue, tenant, permits| {
            let requests = queue.ask(tenant, permits);
            assert_eq!(queue.grant(), Some((requests, permits)));
            queue.charge(tenant, permits as u64);
        };
        take(&mut queue, first, 1);
        queue.ask(large, 4);
        assert_eq!(queue.grant(), None);
        take(&mut queue, second, 1);
        take(&mut queue, first, 2);
        let [more, another] = [first, second].map(|tenant| queue.ask(tenant, 1));
        queue.give_back(first, 1);
        assert_eq!(queue.grant(), Some((another, 1)), "it has fewer");
        queue.give_back(first, 1);
        assert_eq!(queue.grant(), Some((more, 1)));
    }
}
