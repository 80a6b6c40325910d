//! Deletes all indices of the sink, when it ends for good.

use std::collections::BTreeMap;

use mz_sink_guest::convergent::Cleanup;
use mz_sink_guest::{Clock, Error, Http, Level, Log, Retire};

use crate::partitions::parent;
use crate::requests::Aliases;
use crate::sink::OpenSearch;

impl<H: Http + Clock + Log> Retire for OpenSearch<H> {
    fn belongings(&mut self) -> Result<Vec<String>, Error> {
        let own = self.own_indices()?.into_keys();
        Ok(own.map(|index| format!("index {index}")).collect())
    }

    fn retire(&mut self, expected: &str, keep_data: bool) -> Result<(), Error> {
        if !keep_data {
            for index in self.own_indices()?.into_keys() {
                self.client.delete_index(&index)?;
            }
            self.tell_foreign()?;
        }
        self.read_control()?;
        // If the document is gone, an earlier attempt has already removed it.
        let is_expected = self.control.text().is_none_or(|text| text == expected);
        if is_expected && self.document.remove(&self.client)? {
            return Ok(());
        }
        self.read_control()?;
        Err(Error::Conflict(self.control.text().map(str::to_owned)))
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// The indices of all views, of every epoch, with the retired ones and the partitions, and with their aliases.
    pub(crate) fn own_indices(&self) -> Result<BTreeMap<String, Aliases>, Error> {
        let mut own = BTreeMap::new();
        for names in &self.all_names() {
            let mut found = self.client.indices(&format!("{}*", names.prefix()))?;
            found.retain(|index, _| names.epoch_of(parent(index)).is_some());
            own.append(&mut found);
        }
        Ok(own)
    }

    /// Warns about indices that stay behind the readers' aliases, because this sink did not create
    /// them.
    fn tell_foreign(&self) -> Result<(), Error> {
        for (view, alias) in self.aliases.iter().enumerate() {
            if let Some(foreign) = self.behind(view)?.foreign {
                let what = if foreign == *alias {
                    "the index that has the alias's name"
                } else {
                    "an index behind the alias"
                };
                let what = &format!("did not delete {what}, because this sink did not create it");
                let fields = [("index", foreign.as_str()), ("alias", alias.as_str())];
                self.log(Level::Warn, what, &fields);
            }
        }
        Ok(())
    }
}
