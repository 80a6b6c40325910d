//! Deletes all namespaces of the sink, when it ends for good.

use mz_sink_guest::{Clock, Error, Http, Level, Log, Retire};

use crate::client::Trouble;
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
        Ok(own.map(|name| format!("namespace {name}")).collect())
    }

    fn retire(&mut self, expected: &str, keep_data: bool) -> Result<(), Error> {
        if !keep_data {
            for name in self.all_namespaces()? {
                self.client.delete(&name).map_err(Trouble::of_idempotent)?;
            }
        }
        self.document.remove(&self.client, expected)
    }
}
