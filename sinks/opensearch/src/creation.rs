//! Creates the indices that hold rows.

use mz_sink_guest::{Clock, Error, Http, Log};
use serde_json::json;

use crate::added_fields::paths;
use crate::client::Trouble;
use crate::fields::Table;
use crate::readers::rows_alias;
use crate::reconcile::Record;
use crate::requests::{Aliases, Described, OWNER};
use crate::restores::{IndexState, Written};
use crate::settings::{self, DERIVED_SOURCE, Settings};
use crate::sink::OpenSearch;
use crate::value_aliases::twin;

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Creates the index for a snapshot, or the partition for the alias of a `value`. It gets what an
    /// operator has added to the `former` index.
    pub(crate) fn build_index(
        &self,
        view: usize,
        name: &str,
        value: Option<&str>,
        former: Option<&(Described, Record)>,
    ) -> Result<(Described, IndexState), Error> {
        let inherited = former.map(|(index, record)| self.inherited(index, record));
        let inherited = inherited.unwrap_or_default();
        let hidden = [rows_alias(name)]
            .into_iter()
            .chain(value.map(|alias| twin(name, alias)));
        let hidden = Aliases::from_iter(hidden.map(|alias| (alias, json!({ "is_hidden": true }))));
        let created = self.create_index(&self.tables[view], name, &hidden, &inherited);
        created.map_err(Trouble::of_idempotent)?;
        let registered = self.register(name, &hidden, &inherited)?;
        if let Some((former, record)) = former {
            self.inherit_fields(&former.name, record, name)?;
        }
        Ok(registered)
    }

    fn create_index(
        &self,
        table: &Table,
        name: &str,
        aliases: &Aliases,
        inherited: &Settings,
    ) -> Result<(), Trouble> {
        let mut mapping = table.mapping.clone();
        mapping["_meta"] = json!({ OWNER: self.owner });
        let mut settings = settings::of_rows(&self.config.settings, &mapping);
        settings.extend(inherited.clone());
        let create = |settings: &Settings| {
            let definition = json!({
                "settings": settings,
                "mappings": mapping,
                "aliases": aliases,
            });
            self.client.create_index(name, &definition)
        };
        let may_round = settings.contains_key("knn") && table.has_long_fractions();
        if may_round && !settings.contains_key(DERIVED_SOURCE) {
            let mut exact = settings.clone();
            exact.insert(DERIVED_SOURCE.into(), json!(false));
            // Asking for the server's version would take a cluster privilege.
            match create(&exact) {
                Err(Trouble::Refused(refusal))
                    if refusal.failure.message.contains(DERIVED_SOURCE) => {}
                created => return created,
            }
        }
        create(&settings)
    }

    /// Records a new index, and hides it from the aliases of templates until it is complete.
    fn register(
        &self,
        name: &str,
        own: &Aliases,
        inherited: &Settings,
    ) -> Result<(Described, IndexState), Error> {
        let mut index = self.client.describe(name)?.unwrap_or_default();
        index.name = name.into();
        index.aliases.retain(|alias, _| !own.contains_key(alias));
        self.client.detach(name, &index.aliases)?;
        let mut template_aliases = index.aliases.clone();
        template_aliases.retain(|alias, _| !self.aliases.contains(alias));
        let mut initial = index.settings.clone();
        // An inherited value stays a manual change, so the record gets the configured one, if there is any.
        let configured = settings::configured(&self.config.settings);
        for name in inherited.keys() {
            match configured.get(name) {
                Some(value) => initial.insert(name.clone(), value.clone()),
                None => initial.remove(name),
            };
        }
        let mut record = Record::new(&initial, true);
        record.fields = paths(&self.stored_fields(name)?);
        self.store_record(&index, record)?;
        let state = IndexState {
            identity: index.identity.clone().unwrap_or_default(),
            last_batch: Some(Written::default()),
            template_aliases,
            ..IndexState::default()
        };
        Ok((index, state))
    }
}
