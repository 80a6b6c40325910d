//! Deletes all namespaces of the sink, when it ends for good.

use mz_sink_guest::{Clock, Error, Http, Level, Log, Retire};

use crate::sink::Turbopuffer;

impl<H: Http + Clock + Log> Retire for Turbopuffer<H> {
    fn belongings(&mut self) -> Result<Vec<String>, Error> {
        let own = self.all_namespaces()?.into_iter();
        if self.inventory.cannot_list.get() {
            self.client.host().log(
                Level::Warn,
                "the API key lacks the list permission, so only the namespaces that the control \
                 document names are found",
                &[("prefix", self.names[0].prefix())],
            );
        }
        let describe = |name: String| {
            Ok(if self.is_routed(&name)? {
                format!("namespaces {name}-*")
            } else {
                format!("namespace {name}")
            })
        };
        own.map(describe).collect()
    }

    fn retire(&mut self, expected: &str, keep_data: bool) -> Result<(), Error> {
        let mut routed = Vec::new();
        if !keep_data {
            for name in self.all_namespaces()? {
                if self.is_routed(&name)? {
                    routed.push(name.clone());
                }
                self.delete_incarnation(&name, true)?;
            }
        }
        self.document.remove(&self.client, expected)?;
        routed
            .iter()
            .try_for_each(|name| self.registry().remove_incarnation(name))
    }
}
