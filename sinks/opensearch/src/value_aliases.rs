//! The aliases that [routes](crate::routes) give to values.
//!
//! A write never changes what readers see. It only adds a hidden *twin* of the alias, `<index>-as-<alias>`,
//! with the alias's filter. After a commit, the active indices get the aliases of their twins, and all others
//! lose them, in the one request that also moves the alias that covers all rows. The twins also tell these
//! aliases from those of an operator.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::{Clock, Error, Http, Log};
use serde_json::{Value, json};

use crate::client::Trouble;
use crate::partitions::parent;
use crate::readers::{AliasChanges, Behind, definition};
use crate::requests::Aliases;
use crate::sink::OpenSearch;

pub(crate) const INFIX: &str = "-as-";

/// The limit for one index. Every node keeps all aliases in memory, and sends them to new nodes.
pub(crate) const MAX_FILTERED_ALIASES: usize = 10_000;

const ACTIONS_PER_REQUEST: usize = 1000;

pub(crate) fn twin(index: &str, alias: &str) -> String {
    format!("{index}{INFIX}{alias}")
}

/// The aliases of values that `index` has twins of, each with the twin's definition.
pub(crate) fn twins<'a>(
    index: &str,
    aliases: &'a Aliases,
) -> impl Iterator<Item = (&'a str, &'a Value)> + use<'a> {
    let prefix = twin(index, "");
    let aliases = aliases.iter();
    aliases.filter_map(move |(name, definition)| Some((name.strip_prefix(&prefix)?, definition)))
}

/// The actions that take the aliases of values from `index`, which has `aliases`.
pub(crate) fn withdrawals(index: &str, aliases: &Aliases) -> Vec<Value> {
    let shown = twins(index, aliases).filter(|(alias, _)| aliases.contains_key(*alias));
    let remove = |(alias, _)| json!({ "remove": { "index": index, "alias": alias } });
    shown.map(remove).collect()
}

/// The action that gives `index` an alias with this filter, unless `aliases` shows that it has it.
fn publication(index: &str, aliases: &Aliases, alias: &str, filter: &Value) -> Option<Value> {
    let is_right = aliases
        .get(alias)
        .is_some_and(|found| found["filter"] == *filter);
    (!is_right).then(|| json!({ "add": { "index": index, "alias": alias, "filter": filter } }))
}

pub(crate) fn too_many(view: &str) -> Error {
    let message = format!(
        "view `{view}` needs more than {MAX_FILTERED_ALIASES} aliases, counting values whose rows \
         were deleted since its snapshot"
    );
    Error::permanent("too-many-aliases", message).advise(
        "check the column in sink.alias, or remove that setting and have readers filter by the \
         column; then run `mz-wasm-sink resnapshot`",
    )
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Reads the aliases of values that `index` has twins of.
    pub(crate) fn read_twins(&self, index: &str) -> Result<BTreeSet<String>, Error> {
        let aliases = self
            .client
            .indices(index)?
            .remove(index)
            .unwrap_or_default();
        Ok(twins(index, &aliases)
            .map(|(alias, _)| alias.into())
            .collect())
    }

    /// Gives `index` the twins of aliases. `filters` has the filter of each alias.
    pub(crate) fn add_twins(
        &self,
        index: &str,
        filters: &BTreeMap<String, Value>,
    ) -> Result<(), Trouble> {
        let add = |(alias, filter): (&String, &Value)| {
            let alias = twin(index, alias);
            json!({ "add": { "index": index, "alias": alias, "filter": filter, "is_hidden": true } })
        };
        let actions = Vec::from_iter(filters.iter().map(add));
        let mut requests = actions.chunks(ACTIONS_PER_REQUEST);
        requests.try_for_each(|actions| self.client.update_aliases(actions))
    }

    /// The names that begin with `prefix` and belong to indices of others, each with such an index.
    pub(crate) fn foreign_names(&self, prefix: &str) -> Result<BTreeMap<String, String>, Error> {
        let is_own = self.ownership();
        let mut taken = BTreeMap::new();
        for (index, aliases) in self.client.indices(&format!("{prefix}*"))? {
            if !is_own(&index) {
                let names = aliases.into_keys().chain([index.clone()]);
                taken.extend(names.map(|name| (name, index.clone())));
            }
        }
        Ok(taken)
    }

    /// Adds the changes that show readers the partitions and the aliases of values of a view whose active
    /// index is `index`.
    pub(crate) fn publish_values(
        &self,
        view: usize,
        index: &str,
        behind: &Behind,
        changes: &mut AliasChanges,
    ) -> Result<(), Error> {
        let partitions = self.document.stored_partitions(index);
        if partitions.is_empty() && self.tables[view].route.is_none() {
            return Ok(());
        }
        let covering = &self.aliases[view];
        let found = self.client.indices(&format!("{index}*"))?;
        let mut actions = Vec::new();
        if let Some(aliases) = found.get(index) {
            let publish =
                |(alias, twin): (&str, &Value)| publication(index, aliases, alias, &twin["filter"]);
            actions.extend(twins(index, aliases).filter_map(publish));
        }
        let filter = definition()["filter"].take();
        for (alias, partition) in &partitions {
            let Some(aliases) = found.get(partition) else {
                self.check_not_fenced()?;
                return Err(self.lost(view, partition));
            };
            actions.extend(publication(partition, aliases, alias, &filter));
            actions.extend(publication(partition, aliases, covering, &filter));
            if !aliases.contains_key(covering) {
                let mut former = behind.own.clone();
                former.retain(|holder, _| {
                    parent(holder) != holder
                        && behind.aliases[holder].contains_key(&twin(holder, alias))
                });
                actions.extend(self.template_moves(partition, &former)?);
                changes
                    .added
                    .extend(self.added_alias_moves(partition, &former)?);
            }
        }
        if !actions.is_empty() {
            // This makes the whole request fail if it arrives after a newer snapshot's.
            actions.push(Self::addition(covering, index));
        }
        changes.actions.extend(actions);
        Ok(())
    }
}
