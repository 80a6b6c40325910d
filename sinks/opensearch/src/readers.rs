//! The aliases that readers search, and those through which rows are written.
//!
//! The control document decides which index is active, and the readers' alias is then moved there.
//! Any worker may do that at any time, because a late request changes nothing: it makes its index
//! the write index and removes only the former one. If the alias is at a newer index by then, it
//! would have two write indices, and the server rejects the whole request.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::convergent::Cleanup;
use mz_sink_guest::{Clock, Error, Http, Level, Log};
use serde_json::{Value, json};

use crate::additions::AliasMove;
use crate::client::Trouble;
use crate::fields::DELETED_AT;
use crate::partitions::parent;
use crate::requests::Aliases;
use crate::sink::OpenSearch;
use crate::value_aliases::withdrawals;

/// How often the aliases are looked up again when another worker has moved them.
const MAX_LOOKS: usize = 5;

/// The alias through which rows are written. A request with `require_alias` fails when the index was
/// deleted, and does not create it again.
pub(crate) fn rows_alias(index: &str) -> String {
    format!("{index}-rows")
}

/// Adds the alias for rows to an index.
pub(crate) fn add_rows_alias(index: &str) -> Value {
    json!({ "add": { "index": index, "alias": rows_alias(index), "is_hidden": true } })
}

/// The definition of the readers' alias on its active index. The filter hides tombstones.
pub(crate) fn definition() -> Value {
    json!({
        "filter": { "bool": { "must_not": { "exists": { "field": DELETED_AT } } } },
        "is_write_index": true,
    })
}

/// The indices behind the alias of a view.
#[derive(Default)]
pub(crate) struct Behind {
    /// This sink's indices, each with the alias's definition on it. [`OpenSearch::behind`] omits the
    /// partitions that belong there.
    pub(crate) own: Aliases,
    /// All aliases of each of this sink's indices, including those partitions.
    pub(crate) aliases: BTreeMap<String, Aliases>,
    /// An index that this sink did not create.
    pub(crate) foreign: Option<String>,
}

/// The changes that bring the aliases to the active indices.
#[derive(Default)]
pub(crate) struct AliasChanges {
    /// The actions for the sink's own aliases.
    pub(crate) actions: Vec<Value>,
    /// The moves of the aliases that an operator has added.
    pub(crate) added: Vec<AliasMove>,
    /// Whether readers get another active index, and not only the aliases of new values.
    is_switch: bool,
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Moves the aliases to the active indices, if they are not there yet.
    pub(crate) fn move_aliases(&mut self) -> Result<(), Error> {
        for _ in 0..MAX_LOOKS {
            let active = self.control.incarnations().active;
            if self.shown == active {
                return Ok(());
            }
            let AliasChanges {
                actions,
                added,
                is_switch,
            } = self.pending(&active)?;
            if actions.is_empty() {
                self.shown = active;
                return Ok(());
            }
            // A newer worker may have moved them, so the control document must still be the same.
            let before = self.control.text().map(str::to_owned);
            self.read_control()?;
            if self.control.text() != before.as_deref() {
                continue;
            }
            let left = actions
                .iter()
                .filter_map(|action| action.pointer("/remove/index"));
            let left: Vec<_> = left.filter_map(Value::as_str).collect();
            match self.update_with_added(&actions, &added) {
                Ok(()) => {
                    self.retire_left(&left);
                    let indices = active.iter().flatten().map(String::as_str);
                    let indices = indices.collect::<Vec<_>>().join(", ");
                    let fields = [("indices", indices.as_str())];
                    if is_switch {
                        self.log(Level::Info, "switched readers to the new indices", &fields);
                    }
                }
                // Somebody has deleted an active index. That is reported when the index is used.
                Err(Trouble::Refused(refusal)) if refusal.is_missing() && left.is_empty() => {
                    return Ok(());
                }
                // Another worker has moved the aliases first. The next iteration sees the result.
                Err(Trouble::Refused(refusal)) if refusal.status == 500 || refusal.is_missing() => {
                }
                Err(trouble) => return Err(trouble.of_idempotent()),
            }
        }
        Err(Error::retryable(
            "changing",
            "other workers keep moving the aliases of this sink",
        ))
    }

    /// Retires the indices that the aliases have just left, so that running searches can finish,
    /// even if the checkpoint did not name them (because it was deleted, say). The next commit
    /// stores this.
    fn retire_left(&mut self, left: &[&str]) {
        let left = left.iter().map(|index| parent(index).to_owned());
        self.control.retire(left, self.client.host().now_ms());
    }

    fn pending(&self, active: &[Option<String>]) -> Result<AliasChanges, Error> {
        let mut changes = AliasChanges::default();
        for (view, index) in active.iter().enumerate() {
            if let Some(index) = index {
                self.move_view(view, index, &mut changes)?;
            }
        }
        for (alias, view) in self.document.former_aliases() {
            let Behind {
                own,
                aliases,
                foreign,
            } = self.holders(&alias)?;
            // An operator may delete a former alias, or use it for something else.
            if own.is_empty() || foreign.is_some() {
                continue;
            }
            let view = self.tables.iter().position(|table| table.view == view);
            let mut index = view.and_then(|view| active[view].as_ref());
            // An index with partitions has no rows, so the alias ends with the snapshot that it shows.
            if view.is_some_and(|view| self.tables[view].has_partitions()) {
                if index.is_some_and(|index| own.contains_key(index)) {
                    continue;
                }
                index = None;
            }
            for (holder, aliases) in &aliases {
                if !active.iter().flatten().any(|index| index == parent(holder)) {
                    changes.actions.extend(withdrawals(holder, aliases));
                }
            }
            if view.is_none_or(|view| active[view].is_none()) {
                let message = "removing the alias of a view that was removed; its index is deleted after \
                               `retired_grace`";
                self.log(Level::Warn, message, &[("alias", &alias)]);
            }
            let moves = Self::moves(&alias, &own, index);
            changes.is_switch |= !moves.is_empty();
            changes.actions.extend(moves);
        }
        let mut seen = BTreeSet::new();
        changes
            .actions
            .retain(|action| seen.insert(action.to_string()));
        Ok(changes)
    }

    /// Adds the changes that bring the aliases of a view to its active `index`.
    fn move_view(
        &self,
        view: usize,
        index: &String,
        changes: &mut AliasChanges,
    ) -> Result<(), Error> {
        let behind = self.behind(view)?;
        if let Some(foreign) = &behind.foreign {
            return Err(self.taken(view, foreign));
        }
        let own = &behind.own;
        let moves = Self::moves(&self.aliases[view], own, Some(index));
        let is_dropped_partition =
            |holder: &String| holder != index && parent(holder) == index.as_str();
        changes.is_switch |= !moves.is_empty() && !own.keys().any(is_dropped_partition);
        changes.actions.extend(moves);
        for holder in own.keys().filter(|holder| *holder != index) {
            changes
                .actions
                .extend(withdrawals(holder, &behind.aliases[holder]));
        }
        // A restored index comes back with all its aliases.
        if !own.contains_key(index) || own.len() > 1 {
            changes.actions.extend(self.template_moves(index, own)?);
            // An added alias must keep its rows, so it moves neither into nor out of partitions here.
            let mut former = own.clone();
            former.retain(|holder, _| {
                parent(holder) == holder && !self.tables[view].has_partitions()
            });
            changes
                .added
                .extend(self.added_alias_moves(index, &former)?);
        }
        self.publish_values(view, index, &behind, changes)
    }

    /// The actions that move the aliases of templates to `index`. They share a request with the alias of
    /// readers, which leaves `former`, so that they fail with it if they are late.
    pub(crate) fn template_moves(
        &self,
        index: &str,
        former: &Aliases,
    ) -> Result<Vec<Value>, Error> {
        let retired = self.control.incarnations().retired;
        let state = self.document.states.get(index);
        let mut actions = Vec::new();
        for (alias, given) in state.iter().flat_map(|state| &state.template_aliases) {
            for holder in self.holders(alias)?.own.keys() {
                let is_former = former.contains_key(holder) && holder != index;
                if is_former || retired.iter().any(|retired| retired.name == *holder) {
                    actions.push(json!({ "remove": { "index": holder, "alias": alias } }));
                }
            }
            let mut add =
                json!({ "index": index, "alias": alias, "filter": definition()["filter"] });
            if let Some(filter) = given.get("filter") {
                add["filter"]["bool"]["filter"] = json!([filter]);
            }
            // With `is_write_index`, the server would refuse to create the next index.
            for name in ["index_routing", "search_routing", "is_hidden"] {
                if let Some(value) = given.get(name) {
                    add[name] = value.clone();
                }
            }
            actions.push(json!({ "add": add }));
        }
        Ok(actions)
    }

    /// The actions that take an alias from its `holders` to `index`, or remove it.
    fn moves(alias: &str, holders: &Aliases, index: Option<&String>) -> Vec<Value> {
        let former = holders.keys().filter(|holder| Some(*holder) != index);
        let remove = |holder| json!({ "remove": { "index": holder, "alias": alias } });
        let mut actions: Vec<_> = former.map(remove).collect();
        if let Some(index) = index.filter(|index| !holders.get(*index).is_some_and(Self::is_right))
        {
            actions.push(Self::addition(alias, index));
        }
        actions
    }

    /// The action that makes `index` the write index of an alias of readers.
    pub(crate) fn addition(alias: &str, index: &str) -> Value {
        let mut add = definition();
        add["index"] = json!(index);
        add["alias"] = json!(alias);
        json!({ "add": add })
    }

    /// Whether an alias of readers is as this sink has defined it.
    pub(crate) fn is_right(found: &Value) -> bool {
        let wanted = definition();
        let mut wanted = wanted.as_object().into_iter().flatten();
        wanted.all(|(name, value)| found[name] == *value)
    }

    /// What is behind the alias of a view.
    pub(crate) fn behind(&self, view: usize) -> Result<Behind, Error> {
        let mut behind = self.holders(&self.aliases[view])?;
        if let Some(index) = &self.control.incarnations().active[view] {
            for partition in self.document.stored_partitions(index).values() {
                behind.own.remove(partition);
            }
        }
        Ok(behind)
    }

    /// Returns a test of whether this sink has created an index.
    pub(crate) fn ownership(&self) -> impl Fn(&str) -> bool {
        let names = self.all_names();
        let known = self.control.incarnations();
        move |index: &str| {
            let index = parent(index);
            names.iter().any(|names| names.epoch_of(index).is_some())
                || known.is_active(index)
                || known.retired.iter().any(|retired| retired.name == index)
        }
    }

    /// Whether readers can reach an index that has these aliases.
    pub(crate) fn is_read(&self, aliases: &Aliases) -> bool {
        self.aliases.iter().any(|alias| aliases.contains_key(alias))
    }

    fn holders(&self, alias: &str) -> Result<Behind, Error> {
        let is_own = self.ownership();
        let mut behind = Behind::default();
        for (index, aliases) in self.client.indices(alias)? {
            if is_own(&index) {
                let definition = aliases.get(alias).cloned().unwrap_or_default();
                behind.own.insert(index.clone(), definition);
                behind.aliases.insert(index, aliases);
            } else {
                behind.foreign.get_or_insert(index);
            }
        }
        Ok(behind)
    }

    /// The error for an alias that also belongs to the index `foreign`, which is left alone.
    pub(crate) fn taken(&self, view: usize, foreign: &str) -> Error {
        let alias = &self.aliases[view];
        let (what, next) = match foreign == alias {
            true => ("an index has this name", "Delete that index"),
            false => (
                "it also belongs to an index that this sink did not create",
                "Remove the alias from that index, or retire the sink that created it",
            ),
        };
        let message = format!(
            "readers cannot use the alias `{alias}`: {what} (`{foreign}`). {next}, or set `index` \
             to another name"
        );
        Error::permanent("alias-taken", message)
    }
}
