//! The aliases that readers search, and those through which rows are written.
//!
//! The control document decides which index is active, and the readers' alias is then moved there.
//! Any worker may do that at any time, because a late request changes nothing: it makes its index
//! the write index and removes only the former one. If the alias is at a newer index by then, it
//! would have two write indices, and the server rejects the whole request.

use mz_sink_guest::convergent::Cleanup;
use mz_sink_guest::{Clock, Error, Http, Level, Log};
use serde_json::{Value, json};

use crate::additions::AliasMove;
use crate::client::Trouble;
use crate::fields::DELETED_AT;
use crate::requests::Aliases;
use crate::sink::OpenSearch;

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
    /// This sink's indices, each with the alias's definition on it.
    pub(crate) own: Aliases,
    /// An index that this sink did not create.
    pub(crate) foreign: Option<String>,
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Moves the aliases to the active indices, if they are not there yet.
    pub(crate) fn move_aliases(&mut self) -> Result<(), Error> {
        for _ in 0..MAX_LOOKS {
            let active = self.control.incarnations().active;
            if self.shown == active {
                return Ok(());
            }
            let (actions, added) = self.pending(&active)?;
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
                    self.log(Level::Info, "switched readers to the new indices", &fields);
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
        let left = left.iter().map(|index| (*index).to_owned());
        self.control.retire(left, self.client.host().now_ms());
    }

    /// The changes that bring each alias to its active index: the sink's own, and those that an operator
    /// has added.
    fn pending(&self, active: &[Option<String>]) -> Result<(Vec<Value>, Vec<AliasMove>), Error> {
        let mut actions = Vec::new();
        let mut added = Vec::new();
        for (view, index) in active.iter().enumerate() {
            let alias = &self.aliases[view];
            let Some(index) = index else {
                continue;
            };
            let Behind { own, foreign } = self.behind(view)?;
            if let Some(foreign) = foreign {
                return Err(self.taken(view, &foreign));
            }
            actions.extend(Self::moves(alias, &own, Some(index)));
            // A restored index comes back with all its aliases.
            if !own.contains_key(index) || own.len() > 1 {
                actions.extend(self.template_moves(index, &own)?);
                added.extend(self.added_alias_moves(index, &own)?);
            }
        }
        for (alias, view) in self.document.former_aliases() {
            let Behind { own, foreign } = self.holders(&alias)?;
            // An operator may delete a former alias, or use it for something else.
            if own.is_empty() || foreign.is_some() {
                continue;
            }
            let view = self.tables.iter().position(|table| table.view == view);
            let index = view.and_then(|view| active[view].as_ref());
            if index.is_none() {
                let message = "removing the alias of a view that was removed; its index is deleted after \
                               `retired_grace`";
                self.log(Level::Warn, message, &[("alias", &alias)]);
            }
            actions.extend(Self::moves(&alias, &own, index));
        }
        Ok((actions, added))
    }

    /// The actions that move the aliases of templates to `index`. They share a request with the alias of
    /// readers, which leaves `former`, so that they fail with it if they are late.
    fn template_moves(&self, index: &str, former: &Aliases) -> Result<Vec<Value>, Error> {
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
            let mut add = definition();
            add["index"] = json!(index);
            add["alias"] = json!(alias);
            actions.push(json!({ "add": add }));
        }
        actions
    }

    /// Whether an alias of readers is as this sink has defined it.
    pub(crate) fn is_right(found: &Value) -> bool {
        let wanted = definition();
        let mut wanted = wanted.as_object().into_iter().flatten();
        wanted.all(|(name, value)| found[name] == *value)
    }

    /// What is behind the alias of a view.
    pub(crate) fn behind(&self, view: usize) -> Result<Behind, Error> {
        self.holders(&self.aliases[view])
    }

    fn holders(&self, alias: &str) -> Result<Behind, Error> {
        let names = self.all_names();
        let known = self.control.incarnations();
        let mut behind = Behind::default();
        for (index, mut aliases) in self.client.indices(alias)? {
            let is_retired = known.retired.iter().any(|retired| retired.name == index);
            if names.iter().any(|names| names.epoch_of(&index).is_some())
                || known.is_active(&index)
                || is_retired
            {
                let definition = aliases.remove(alias).unwrap_or_default();
                behind.own.insert(index, definition);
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
