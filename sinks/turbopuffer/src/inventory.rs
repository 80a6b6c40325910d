//! Finds the namespaces that the sink owns: by listing them, or in the control document if the API key
//! lacks the list permission. The namespaces of tenants count as one, under the name of their incarnation.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::convergent::{self, Cleanup, Names};
use mz_sink_guest::{Clock, Error, Http, Log};

use crate::client::Trouble;
use crate::sink::Turbopuffer;
use crate::tenants::template;

#[derive(Default)]
pub(crate) struct Inventory {
    /// Whether the last listing was forbidden.
    pub(crate) cannot_list: Cell<bool>,
    /// The tenants that the last listing found, by incarnation. Some may have no registration.
    pub(crate) listed_tenants: RefCell<BTreeMap<String, BTreeSet<String>>>,
    /// Names in the control document whose namespaces are gone, so that each is looked up only once.
    deleted: RefCell<BTreeSet<String>>,
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// The namespaces of all current and former views.
    pub(crate) fn all_namespaces(&self) -> Result<Vec<String>, Error> {
        self.registry().refresh()?;
        let mut all = Vec::new();
        for names in &self.all_names() {
            all.extend(self.own_namespaces(names)?);
        }
        Ok(all)
    }

    /// The namespaces of a view, of every epoch, with the retired ones. Refresh the registry first.
    pub(crate) fn own_namespaces(&self, names: &Names) -> Result<Vec<String>, Error> {
        let listed = self.listed(names);
        let cannot_list = listed.as_ref().is_err_and(Trouble::is_forbidden);
        self.inventory.cannot_list.set(cannot_list);
        let own = if cannot_list {
            self.existing(names)
        } else {
            listed
        };
        let mut own = own.map_err(Trouble::of_idempotent)?;
        for name in self.registry().incarnations() {
            if names.epoch_of(&name).is_some() && !own.contains(&name) {
                own.push(name);
            }
        }
        Ok(own)
    }

    /// Every name in the control document and the registry, including those of removed views.
    pub(crate) fn recorded(&self) -> BTreeSet<String> {
        let known = self.control.incarnations();
        let retired = known.retired.into_iter().map(|retired| retired.name);
        let pointers = self.document.pointers.stored().into_values();
        let active = known.active.into_iter().flatten();
        active
            .chain(retired)
            .chain(pointers)
            .chain(self.document.loading())
            .chain(self.registry().incarnations())
            .collect()
    }

    /// Records a namespace before it is created, if a listing could not find it after a crash.
    pub(crate) fn record_loading(&mut self, name: &str) -> Result<(), Error> {
        if !self.inventory.cannot_list.get() {
            return Ok(());
        }
        let Some(expected) = self.control.text() else {
            return Ok(());
        };
        let known = self.control.incarnations();
        let mut loading = self.document.loading();
        loading.retain(|name| {
            !known.is_active(name) && !self.inventory.deleted.borrow().contains(name)
        });
        loading.push(name.to_owned());
        self.inventory.deleted.get_mut().remove(name);
        if self.document.set_loading(&self.client, expected, loading)? {
            return Ok(());
        }
        Err(Error::Conflict(convergent::checkpoint(self)?))
    }

    fn listed(&self, names: &Names) -> Result<Vec<String>, Trouble> {
        let mut own = Vec::new();
        let mut routed = BTreeMap::<String, BTreeSet<String>>::new();
        let mut cursor = None;
        loop {
            let (found, next) = self.client.list(names.prefix(), cursor.as_deref())?;
            let is_last = found.is_empty() || next.is_none();
            for name in found {
                if names.epoch_of(&name).is_some() {
                    own.push(name);
                } else if let Some((incarnation, tenant)) = template::split(&name)
                    && names.epoch_of(incarnation).is_some()
                {
                    routed
                        .entry(incarnation.into())
                        .or_default()
                        .insert(tenant.into());
                }
            }
            if is_last {
                own.extend(routed.keys().cloned());
                self.inventory.listed_tenants.borrow_mut().extend(routed);
                return Ok(own);
            }
            cursor = next;
        }
    }

    /// Those of the recorded namespaces of a view that exist.
    fn existing(&self, names: &Names) -> Result<Vec<String>, Trouble> {
        let mut deleted = self.inventory.deleted.borrow_mut();
        let mut own = Vec::new();
        for name in self.recorded() {
            if names.epoch_of(&name).is_none() || deleted.contains(&name) {
                continue;
            }
            match self.client.metadata(&name) {
                Ok(_) => own.push(name),
                Err(Trouble::NoNamespace(_)) => drop(deleted.insert(name)),
                Err(trouble) => return Err(trouble),
            }
        }
        Ok(own)
    }
}
