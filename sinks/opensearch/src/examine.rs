//! Checks the indices and aliases of the checkpoint when the sink is opened, without changing them.
//!
//! `open` succeeds even if writing cannot resume from the checkpoint, so that an operator can still
//! reset or retire the sink. A worker reads the checkpoint again before it writes, and gets the
//! error then. A lesser problem is logged, and the next write repairs it.

use std::collections::BTreeMap;

use mz_sink_guest::wording::{log_failure, warning};
use mz_sink_guest::{Clock, Error, Http, Level, Log, StoredView};
use serde_json::Value;

use crate::client::Trouble;
use crate::config::invalid;
use crate::findings::Findings;
use crate::readers::Behind;
use crate::restores::is_restored;
use crate::routes::IndexSetting;
use crate::sink::OpenSearch;

/// The most attempts at the check, which restarts if another worker replaces the indices.
const MAX_LOOKS: usize = 5;

/// Why writing cannot resume from the checkpoint.
#[derive(Debug, Default)]
pub(crate) struct Obstacles {
    /// Whether the index of a view cannot be used any more.
    pub(crate) has_unusable_index: bool,
    /// The unusable indices, and the aliases that also belong to an index that this sink did not create.
    pub(crate) findings: Findings,
}

/// The type of a field in a mapping.
fn type_of(definition: &Value) -> &str {
    definition["type"].as_str().unwrap_or("object")
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Checks the indices and aliases of all views, and records any [`Obstacles`].
    ///
    /// # Errors
    /// When there is no checkpoint yet, and the alias belongs to something else.
    pub(crate) fn examine(&mut self) -> Result<(), Error> {
        for _ in 0..MAX_LOOKS {
            let active = self.control.incarnations().active;
            self.obstacles = self.look(&active)?;
            if self.obstacles.findings.is_empty() {
                break;
            }
            // Another worker may have replaced the indices since the document was read.
            self.read_control()?;
            if self.control.incarnations().active == active {
                break;
            }
        }
        if self.control.stored().is_some() {
            return Ok(());
        }
        self.obstacles.findings.refuse(self.client.host())?;
        self.tell_leftovers()
    }

    /// Refuses an `index` whose braces name no column, or only warns if the sink has used that name.
    pub(crate) fn check_placeholder(&self, setting: &IndexSetting) -> Result<(), Error> {
        let index = &self.config.index;
        if *index != setting.verbatim || !index.contains('{') || !index.contains('}') {
            return Ok(());
        }
        let findings = Findings::from(
            invalid(format!(
                "`index` is `{index}`, but its braces name no column of a view, so all rows share \
                 that one alias"
            ))
            .advise("name a column, or use a name without braces"),
        );
        let is_new = self.control.stored().is_none() && self.own_indices()?.is_empty();
        if is_new || !self.document.stored_templates().is_empty() {
            return findings.refuse(self.client.host());
        }
        findings.report(self.client.host(), Level::Warn);
        Ok(())
    }

    fn look(&self, active: &[Option<String>]) -> Result<Obstacles, Error> {
        let mut found = Obstacles::default();
        let mut taken = Vec::new();
        for (view, index) in active.iter().enumerate() {
            let behind = self.behind(view)?;
            let unusable = match index {
                Some(index) if !self.document.awaits_snapshot() => self.unusable(view, index)?,
                _ => None,
            };
            if let (Some(index), None, None) = (index, &unusable, &behind.foreign) {
                self.tell_alias(view, index, &behind);
            }
            found.has_unusable_index |= unusable.is_some();
            found.findings.add(unusable.map_or(Ok(()), Err));
            taken.extend(behind.foreign.map(|foreign| self.taken(view, &foreign)));
        }
        for error in taken {
            found.findings.extend(error);
        }
        Ok(found)
    }

    /// Why an index that the checkpoint names cannot be used.
    fn unusable(&self, view: usize, index: &str) -> Result<Option<Error>, Error> {
        let current = &self.document.views[view];
        if StoredView::find(self.control.text(), &current.name)
            .is_some_and(|stored| !stored.is_current(current))
        {
            // The host either stops or replaces the index.
            return Ok(None);
        }
        if let Err(error) = self.document.check_form(view) {
            return Ok(Some(error));
        }
        let Some(stored) = self.client.fields(index)? else {
            return Ok(Some(self.lost(view, index)));
        };
        for name in self.with_partitions(index) {
            match self.check_restore(view, &name) {
                Err(error) if is_restored(&error) => return Ok(Some(error)),
                Ok(None) if name != index && self.client.indices(&name)?.is_empty() => {
                    return Ok(Some(self.lost(view, &name)));
                }
                checked => checked?,
            };
        }
        let mut derived = self.tables[view].embedding_fields().iter().flatten();
        if let Some(field) = derived.find(|field| !stored.contains_key(&field.name)) {
            let why = format!("they have no `{}`, which a transform computes", field.name);
            return Ok(Some(self.unfit(view, &why)));
        }
        let mapping = self.tables[view].mapping_for(&stored);
        if mapping != self.tables[view].mapping {
            let what = warning(
                "this index maps numbers as `keyword`, so they sort as strings",
                "`mz-wasm-sink resnapshot` builds one that sorts them as numbers",
            );
            log_failure(self.client.host(), Level::Warn, &what, &[("index", index)]);
        }
        let wanted = mapping["properties"].as_object();
        let changed = wanted.into_iter().flatten().filter(|(name, definition)| {
            let stored = stored.get(*name);
            stored.is_some_and(|stored| type_of(stored) != type_of(definition))
        });
        let changed = Vec::from_iter(changed.map(|(name, definition)| {
            format!(
                "the field `{name}` cannot be changed from type [{}] to [{}]",
                type_of(&stored[name]),
                type_of(definition)
            )
        }));
        Ok((!changed.is_empty()).then(|| self.unfit(view, &changed.join(", and "))))
    }

    /// Logs a problem if the alias does not show readers exactly the active index.
    fn tell_alias(&self, view: usize, index: &str, behind: &Behind) {
        let alias = &self.aliases[view];
        let former = behind.own.keys().find(|holder| *holder != index);
        let stored = StoredView::all(self.control.text()).len();
        if stored != 0 && stored != self.aliases.len() {
            // The names of the aliases depend on the number of views, so they are about to change.
            if former.is_some() {
                let name = &self.document.views[view].name;
                let what = format!(
                    "`{alias}` served a view that is being removed, and will serve `{name}`"
                );
                self.log(Level::Warn, &what, &[]);
            }
            return;
        }
        let (level, what) = match (behind.own.get(index), former) {
            (Some(definition), None) if Self::is_right(definition) => return,
            (Some(_), None) => (
                Level::Error,
                format!(
                    "readers of `{alias}` may see deleted rows: the filter or the write index of \
                     this alias was changed"
                ),
            ),
            (None, None) => (
                Level::Error,
                format!("readers cannot use `{alias}`: the alias was removed"),
            ),
            // This is also seen for a moment while a worker moves the alias.
            (_, Some(former)) => (
                Level::Warn,
                format!(
                    "readers of `{alias}` still see an earlier snapshot, `{former}`: a worker exited before \
                     it could move the alias"
                ),
            ),
        };
        let what =
            format!("{what}. A worker repairs this when it starts, and so does `verify --repair`");
        self.log(level, &what, &[]);
    }

    /// Before the first checkpoint, warns about indices that a sink with the same id has left under
    /// other names. They are not deleted, because that sink may be in use.
    fn tell_leftovers(&self) -> Result<(), Error> {
        let owners = match self.client.owners() {
            Ok(owners) => owners,
            // The user may see only some indices.
            Err(Trouble::Refused(_)) => return Ok(()),
            Err(trouble) => return Err(trouble.of_idempotent()),
        };
        let mut left: BTreeMap<String, Vec<String>> = BTreeMap::new();
        for (index, owner) in owners {
            if owner.sink_id == self.owner.sink_id && owner.control != self.owner.control {
                left.entry(owner.control).or_default().push(index);
            }
        }
        for (control, indices) in left {
            let what = format!(
                "a sink with the same id keeps its checkpoint in `{control}`. If you have changed \
                 `index` or `control_index`, that checkpoint is no longer used: run `retire` with the previous \
                 settings to remove it and its indices"
            );
            let fields = [("indices", &*indices.join(", "))];
            self.log(Level::Warn, &what, &fields);
        }
        Ok(())
    }
}
