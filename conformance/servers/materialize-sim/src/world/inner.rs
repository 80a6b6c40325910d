//! Looks up and writes objects while the server's state is locked.

use std::sync::{Arc, Weak};

use super::{Clock, Inner, Subscription};
use crate::ledger::Updates;
use crate::object::{Content, Name, Object};
use crate::{lock, wall_clock};

impl Inner {
    pub(crate) fn now(&self) -> u64 {
        match self.clock {
            Clock::Wall => wall_clock(),
            Clock::Held(time) => time,
        }
    }

    pub(crate) fn take_id(&mut self) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        id
    }

    pub(crate) fn find(&self, name: &Name) -> Option<&Arc<Object>> {
        self.objects.iter().find(|o| o.is_named(name))
    }

    pub(crate) fn find_id(&self, id: &str) -> Option<&Arc<Object>> {
        let id = id.strip_prefix('u')?.parse::<u64>().ok()?;
        self.objects.iter().find(|o| o.id() == id)
    }

    /// Lists a subscription. Returns the number with which it can be removed.
    pub(crate) fn list_subscription(&mut self, subscription: Subscription) -> u64 {
        let number = self.next_subscription;
        self.next_subscription += 1;
        self.subscriptions.insert(number, subscription);
        number
    }

    /// All objects, including the queries of running subscriptions.
    pub(super) fn all(&self) -> Vec<Arc<Object>> {
        let queries = self.queries.iter().filter_map(Weak::upgrade);
        self.objects.iter().cloned().chain(queries).collect()
    }

    /// The first time at which an object and all its views can be written.
    pub(super) fn next_time(&self, object: &Arc<Object>) -> u64 {
        let all = self.all();
        let views = all.iter().filter(|view| view.reads(object));
        let open = views.chain([object]).map(|object| object.open_from()).max();
        open.unwrap_or(0).max(self.now())
    }

    /// Writes to an object and to every view of it.
    pub(super) fn append(&self, object: &Arc<Object>, time: u64, derived: Updates) {
        let all = self.all();
        let views = all.iter().filter_map(|view| {
            let derivation = view.derivation()?;
            Arc::ptr_eq(&derivation.input, object).then_some((view, derivation))
        });
        for (view, derivation) in views {
            self.append(view, time, derivation.apply(&derived));
        }
        if let Content::Ledger(ledger) = &object.content {
            lock(ledger).append(time, derived);
        }
    }
}
