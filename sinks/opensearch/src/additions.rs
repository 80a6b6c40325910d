//! Keeps or names an operator's aliases and settings when a snapshot replaces their index.
//!
//! | added | in the new index |
//! | --- | --- |
//! | an alias | moves there in the same request as the alias of readers, or a warning names it |
//! | a limit, a tuning setting or an analyzer | is copied, unless it was edited in `settings` or the index has no complete record |
//! | any other setting | is missing, and a warning names it |
//! | a field | see [`crate::added_fields`] |

use std::collections::BTreeSet;

use mz_sink_guest::wording::warning;
use mz_sink_guest::{Clock, Error, Failure, Http, Level, Log};
use serde_json::{Value, json};

use crate::client::Trouble;
use crate::readers::{definition, rows_alias};
use crate::reconcile::Record;
use crate::requests::{Aliases, Described, segment};
use crate::settings::{self, OF_CONTROL, OF_FIELDS, Settings, TUNING, has_prefix};
use crate::sink::OpenSearch;
use crate::value_aliases::{twin, twins};

/// The move of one added alias to the active index.
pub(crate) struct AliasMove {
    actions: Vec<Value>,
    /// The warning to log if the server refuses the move.
    warning: String,
}

pub(crate) fn listed<'a>(names: impl Iterator<Item = &'a String>) -> Option<String> {
    let names = Vec::from_iter(names.map(|name| format!("`{name}`")));
    (!names.is_empty()).then(|| names.join(", "))
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// The settings that somebody has changed in an index, and that its successor inherits. An edit of
    /// `settings` overrides such a change.
    pub(crate) fn inherited(&self, index: &Described, record: &Record) -> Settings {
        let configured = settings::configured(&self.config.settings);
        let mut inherited = index.settings.clone();
        inherited.retain(|name, value| {
            let is_manual = record.is_complete && !record.has(name, value);
            let is_copied = [TUNING, OF_CONTROL, OF_FIELDS]
                .iter()
                .any(|prefixes| has_prefix(name, prefixes));
            let is_edited = configured
                .get(name)
                .is_some_and(|wanted| !record.was_configured(name, wanted));
            is_manual && is_copied && !is_edited
        });
        inherited
    }

    /// Names the settings that the index `new` has inherited, and those that it lacks.
    pub(crate) fn tell_lost(&self, former: &(Described, Record), new: &Described) {
        let index = &former.0.name;
        let settings = &former.0.settings;
        if let Some(names) = listed(self.inherited(&former.0, &former.1).keys()) {
            let message = format!("the new index inherits the settings {names} from `{index}`");
            self.log(Level::Info, &message, &[]);
        }
        let is_lost = |name: &&String| {
            settings[*name] != *new.setting(name) && !former.1.has(name, &settings[*name])
        };
        if let Some(names) = listed(settings.keys().filter(is_lost)) {
            let message = format!(
                "the new index differs from `{index}` in {names}; to keep the old values, \
                 put them into `settings` and restart the sink"
            );
            self.log(Level::Warn, &message, &[]);
        }
    }

    /// The aliases of an index that the sink itself does not use.
    fn added_aliases(&self, index: &str) -> Result<Aliases, Error> {
        let mut found = self.client.indices(index)?;
        let mut aliases = found.remove(index).unwrap_or_default();
        let former = self.document.former_aliases();
        let of_values =
            twins(index, &aliases).flat_map(|(alias, _)| [alias.into(), twin(index, alias)]);
        let of_values = BTreeSet::<String>::from_iter(of_values);
        aliases.retain(|alias, _| {
            *alias != rows_alias(index)
                && !of_values.contains(alias)
                && !self.aliases.contains(alias)
                && !former.contains_key(alias)
        });
        Ok(aliases)
    }

    /// The moves of the added aliases from the `former` indices to `index`.
    pub(crate) fn added_alias_moves(
        &self,
        index: &str,
        former: &Aliases,
    ) -> Result<Vec<AliasMove>, Error> {
        let state = self.document.states.get(index);
        let mut moves = Vec::new();
        for holder in former.keys().filter(|holder| *holder != index) {
            let present = self.added_aliases(index)?;
            for (alias, mut add) in self.added_aliases(holder)? {
                if state.is_some_and(|state| state.template_aliases.contains_key(&alias)) {
                    continue;
                }
                let mut actions = vec![json!({ "remove": { "index": holder, "alias": alias } })];
                if !present.contains_key(&alias) {
                    add["index"] = json!(index);
                    add["alias"] = json!(alias);
                    actions.push(json!({ "add": add }));
                }
                let warning = format!(
                    "the alias `{alias}` cannot follow the snapshot, so it shows the old rows of `{holder}` \
                     until that index is deleted; move it to `{index}` yourself"
                );
                moves.push(AliasMove { actions, warning });
            }
        }
        Ok(moves)
    }

    /// Sends the sink's `own` actions in one request with the `added` moves, so that a late request
    /// changes nothing.
    ///
    /// The sink's user may lack the privilege for an added alias, and its filter may not fit the new
    /// mapping. Neither must hold back the alias of readers, so each then moves on its own.
    pub(crate) fn update_with_added(
        &self,
        own: &[Value],
        added: &[AliasMove],
    ) -> Result<(), Trouble> {
        let of_added = added.iter().flat_map(|added| &added.actions);
        let all = Vec::from_iter(own.iter().chain(of_added).cloned());
        match self.client.update_aliases(&all) {
            Err(Trouble::Refused(refusal))
                if !added.is_empty() && matches!(refusal.status, 400 | 403) => {}
            result => return result,
        }
        self.client.update_aliases(own)?;
        for added in added {
            if let Err(trouble) = self.client.update_aliases(&added.actions) {
                let error = trouble.of_idempotent().to_string();
                self.log(Level::Warn, &added.warning, &[("error", &error)]);
            }
        }
        Ok(())
    }

    /// Warns of the aliases that go with an index that is about to be deleted.
    pub(crate) fn tell_remaining_aliases(&self, index: &str) -> Result<(), Error> {
        if let Some(names) = listed(self.added_aliases(index)?.keys()) {
            let message = format!(
                "deleting the unused index `{index}` also removes the aliases {names} from it"
            );
            self.log(Level::Warn, &message, &[]);
        }
        Ok(())
    }

    /// The warnings of `check` about the settings and added aliases of the active indices.
    pub(crate) fn check_indices(&self) -> Result<Vec<Failure>, Error> {
        let mut warnings = Vec::new();
        for view in 0..self.tables.len() {
            let Some((found, record)) = self.recorded(view)? else {
                continue;
            };
            warnings.extend(self.check_settings(&found, &record));
            let index = &found.name;
            if found.identity.is_none() {
                warnings.push(warning(
                    format!(
                        "the server omits the UUID of index `{index}`, so the sink cannot notice \
                         a restore from a backup"
                    ),
                    "run `mz-wasm-sink resnapshot` after one",
                ));
            }
            let has = |name| settings::has_pipeline(&found.settings, name);
            let is_skipped = || self.client.can_skip_pipeline(index, &self.config.settings);
            if has("final_pipeline") || (has("default_pipeline") && !is_skipped()?) {
                warnings.push(Failure::new("", format!(
                    "tombstones pass through an ingest pipeline of index `{index}` that is final, unreadable \
                     or not in `settings`, or may change ids or routing. They have no columns, and deleted rows \
                     stay visible if it drops them or derives an id or routing from a column"
                )));
            }
            for (alias, mut given) in self.added_aliases(index)? {
                if given.get("filter").is_none() {
                    given["filter"] = definition()["filter"].take();
                    warnings.push(warning(
                        format!(
                            "the alias `{alias}` of index `{index}` has no filter, so its readers \
                             see deleted rows"
                        ),
                        format!(
                            "send `PUT /{}/_alias/{} {given}`",
                            segment(index),
                            segment(&alias)
                        ),
                    ));
                }
            }
        }
        Ok(warnings)
    }
}
