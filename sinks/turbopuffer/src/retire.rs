//! Deletes all namespaces of the sink, when it ends for good.

use mz_sink_guest::convergent::Names;
use mz_sink_guest::{Clock, Error, Http, Log, Retire};

use crate::client::Trouble;
use crate::sink::Turbopuffer;

impl<H: Http + Clock + Log> Retire for Turbopuffer<H> {
    fn belongings(&mut self) -> Result<Vec<String>, Error> {
        let mut belongings = Vec::new();
        for names in &self.all_names() {
            let own = self.own_namespaces(names)?.into_iter();
            belongings.extend(own.map(|name| format!("namespace {name}")));
        }
        Ok(belongings)
    }

    fn retire(&mut self, expected: &str, keep_data: bool) -> Result<(), Error> {
        if !keep_data {
            for names in &self.all_names() {
                for name in self.own_namespaces(names)? {
                    self.client.delete(&name).map_err(Trouble::of_idempotent)?;
                }
            }
        }
        self.document.remove(&self.client, expected)
    }
}

impl<H: Http + Clock + Log> Turbopuffer<H> {
    /// The names of current and former views.
    pub(crate) fn all_names(&self) -> Vec<Names> {
        let mut known = self.control.incarnations();
        known
            .active
            .extend(self.document.pointers.stored().into_values().map(Some));
        Names::with_former(&self.names, &known)
    }

    /// The namespaces of a view, of every epoch, with the retired ones.
    pub(crate) fn own_namespaces(&self, names: &Names) -> Result<Vec<String>, Error> {
        let mut own = Vec::new();
        let mut cursor = None;
        loop {
            let page = self.client.list(names.prefix(), cursor.as_deref());
            let (found, next) = page.map_err(Trouble::of_idempotent)?;
            let is_last = found.is_empty() || next.is_none();
            let is_own = |name: &String| names.epoch_of(name).is_some();
            own.extend(found.into_iter().filter(is_own));
            if is_last {
                return Ok(own);
            }
            cursor = next;
        }
    }
}
