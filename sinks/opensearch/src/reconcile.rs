//! Applies edits of `settings` to the active indices, and reports the differences that remain.
//!
//! An index also differs from `settings` if somebody has changed the index itself, and such a change
//! is not undone. To distinguish the two, each index has a [`Record`] in the `_meta` of its mapping,
//! which a commit neither reads nor writes.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::convergent::digest;
use mz_sink_guest::wording::warning;
use mz_sink_guest::{Clock, Error, Failure, Http, Info, Level, Log};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::added_fields::paths;
use crate::additions::listed;
use crate::client::Trouble;
use crate::requests::{Described, segment};
use crate::settings::{self, OF_CONTROL, STATIC, Settings, TUNING, has_prefix};
use crate::sink::OpenSearch;

/// The name of [`Record`] in the `_meta` of a mapping.
const RECORD: &str = "mz_wasm_sink_settings";

// How the warnings about differences end.
const EDITED: &str = "a worker applies that edit when it starts. If the server refuses it, correct it; a static \
    setting needs a snapshot: run `mz-wasm-sink resnapshot`";
const UNCHANGED: &str = "that needs a snapshot, unless the server lets you change the index yourself: run \
    `mz-wasm-sink resnapshot`";
const UNKNOWN: &str = "the index is from an earlier release, so the next snapshot keeps only the values \
    that `settings` or an index template has";

/// The settings and fields that an index has got from the configuration, templates and the server.
#[derive(Serialize, Deserialize)]
pub(crate) struct Record {
    /// Digests, because a value such as a list of synonyms can be large.
    digests: BTreeMap<String, String>,
    /// The names of the settings that came from the configuration.
    configured: BTreeSet<String>,
    /// False for an index from before 0.1.8, of which only the configured settings are known.
    pub(crate) is_complete: bool,
    /// The dotted names of the fields. A record of 0.1.9 or older has none until a worker has started.
    #[serde(default)]
    pub(crate) fields: BTreeSet<String>,
}

/// Ignores quotes, because the server returns numbers and booleans as strings.
fn value_digest(value: &Value) -> String {
    digest(&value.to_string().replace('"', ""))[..16].into()
}

fn differs(index: &Described, name: &str, wanted: &Value) -> bool {
    value_digest(wanted) != value_digest(index.setting(name))
}

impl Record {
    pub(crate) fn new(settings: &Settings, is_complete: bool) -> Self {
        let entry = |(name, value): (&String, _)| (name.clone(), value_digest(value));
        Self {
            digests: settings.iter().map(entry).collect(),
            configured: BTreeSet::new(),
            is_complete,
            fields: BTreeSet::new(),
        }
    }

    /// Adds the settings whose recorded values are those in `given` to the configured ones.
    fn with_configured(mut self, given: &Settings) -> Self {
        let mut configured = settings::configured(given);
        configured.retain(|name, value| self.has(name, value));
        self.configured.extend(configured.keys().cloned());
        self
    }

    /// Whether the configuration had this value for a setting when it was last applied.
    pub(crate) fn was_configured(&self, name: &str, value: &Value) -> bool {
        self.configured.contains(name) && self.has(name, value)
    }

    /// Whether `value` is the recorded one. Null stands for a setting that is not set.
    pub(crate) fn has(&self, name: &str, value: &Value) -> bool {
        let recorded = self.digests.get(name);
        recorded.map_or(value.is_null(), |recorded| *recorded == value_digest(value))
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Describes the active index of a view, if there is one.
    pub(crate) fn recorded(&self, view: usize) -> Result<Option<(Described, Record)>, Error> {
        let active = self.control.incarnations().active.swap_remove(view);
        active.map_or(Ok(None), |name| self.recorded_index(&name))
    }

    /// Describes an index, if it exists.
    pub(crate) fn recorded_index(&self, name: &str) -> Result<Option<(Described, Record)>, Error> {
        Ok(self.client.describe(name)?.map(|index| {
            let state = self.document.states.get(&index.name);
            let initial = state.and_then(|state| state.initial_settings.as_ref());
            let record = Record::deserialize(&index.meta[RECORD]).unwrap_or_else(|_| {
                // The first start after an upgrade is not taken for an edit of what the index has.
                let mut configured = settings::configured(&self.config.settings);
                configured.retain(|name, _| index.settings.contains_key(name));
                Record::new(initial.unwrap_or(&configured), initial.is_some())
                    .with_configured(&self.config.settings)
            });
            (index, record)
        }))
    }

    /// Stores the record of an index, if it has changed.
    pub(crate) fn store_record(&self, index: &Described, mut record: Record) -> Result<(), Error> {
        // A setting that was changed in the index is not reset, and counts as new if it is added again.
        (record.configured)
            .retain(|name| record.digests.get(name) == Some(&value_digest(index.setting(name))));
        let record = record.with_configured(&self.config.settings);
        // The server replaces all of `_meta`.
        let mut meta = index.meta.as_object().cloned().unwrap_or_default();
        if meta.insert(RECORD.into(), json!(record)) != Some(json!(record)) {
            let mapping = json!({ "_meta": meta });
            let stored = self.client.put_mapping(&index.name, &mapping);
            stored.map_err(Trouble::of_idempotent)?;
        }
        Ok(())
    }

    /// Splits the wanted settings into the edits that can be sent to an index, and the others.
    fn edits(&self, index: &Described, record: &Record) -> (Settings, Settings) {
        let mut wanted = settings::configured(&self.config.settings);
        // A removed setting is reset, unless somebody has also changed it in the index.
        for name in &record.configured {
            if record.has(name, index.setting(name)) {
                wanted.entry(name).or_insert(Value::Null);
            }
        }
        // A reset gives the server's default. Only a new index gets the value of a template.
        let may_list = || self.client.get::<Value>("/_index_template").is_ok();
        let can_reset = || may_list() && self.client.templates(&index.name).is_empty();
        wanted.into_iter().partition(|(name, value)| {
            let is_new = !record.configured.contains(name) && differs(index, name, value);
            let is_edit = is_new || !record.has(name, value);
            is_edit && !has_prefix(name, STATIC) && (!value.is_null() || can_reset())
        })
    }

    /// Applies the edits to the control index, and to the active indices that the batch does not replace.
    pub(crate) fn apply_edits(&mut self, info: &Info) -> Result<(), Error> {
        let mut indices = Vec::new();
        for (view, index) in self.control.incarnations().active.into_iter().enumerate() {
            let names = index.iter().flat_map(|index| self.with_partitions(index));
            indices.extend(names.map(|name| (view, name)));
        }
        for (view, name) in indices {
            let Some((index, mut record)) = self.recorded_index(&name)? else {
                continue;
            };
            let stays = !info.snapshot_of.contains(&(view as u32));
            let (edits, _) = self.edits(&index, &record);
            for (name, value) in &edits {
                self.check_not_fenced()?;
                if has_prefix(name, OF_CONTROL) {
                    self.put_setting(&self.owner.control, name, value)?;
                }
                if stays && self.put_setting(&index.name, name, value)? {
                    // After a reset, the server may have stored its default.
                    let changed = self.client.describe(&index.name)?.unwrap_or_default();
                    let digest = value_digest(changed.setting(name));
                    record.configured.remove(name);
                    record.digests.insert(name.clone(), digest);
                }
            }
            if stays {
                record.fields.extend(paths(&self.tables[view].mapping));
                let stored = self.store_record(&index, record);
                // Too low a field limit blocks the record, without which no later edit could undo it.
                if matches!(stored, Err(Error::Permanent(_))) {
                    for name in edits.keys() {
                        self.put_setting(&index.name, name, index.setting(name))?;
                    }
                }
                stored?;
                let state = self.document.states.get_mut(&index.name);
                state.and_then(|state| state.initial_settings.take());
            }
        }
        Ok(())
    }

    /// Changes a setting, and returns whether the server has accepted it. Each setting has its own
    /// request, so that a refused one holds back no other.
    fn put_setting(&self, index: &str, name: &str, value: &Value) -> Result<bool, Error> {
        let path = format!("/{}/_settings", segment(index));
        let changed = self.client.ask("PUT", &path, &json!({ name: value }));
        if let Err(Trouble::Refused(refusal)) = &changed {
            let why = refusal.failure.text();
            let message = format!("cannot change `{name}` of index `{index}`: {why}");
            self.log(Level::Warn, &message, &[]);
            return Ok(false);
        }
        let _ = changed.map_err(Trouble::of_idempotent)?;
        let fields = [("index", index), ("setting", name)];
        self.log(Level::Info, "changed a setting", &fields);
        Ok(true)
    }

    /// The warnings of `check` about the differences between an index and the configuration.
    pub(crate) fn check_settings(&self, index: &Described, record: &Record) -> Vec<Failure> {
        let (edits, others) = self.edits(index, record);
        let inherited = self.inherited(index, record);
        let differs =
            |name: &&String| !inherited.contains_key(*name) && differs(index, name, &others[*name]);
        let is_unknown = |name: &&String| {
            let is_wanted = edits.contains_key(*name) || others.contains_key(*name);
            !record.is_complete && !is_wanted && has_prefix(name, TUNING)
        };
        let start = format!("index `{}` differs from `settings` in", index.name);
        let warning =
            |names: Option<String>, remedy| Some(warning(format!("{start} {}", names?), remedy));
        let warnings = [
            warning(listed(edits.keys()), EDITED),
            warning(listed(others.keys().filter(differs)), UNCHANGED),
            warning(listed(index.settings.keys().filter(is_unknown)), UNKNOWN),
        ];
        warnings.into_iter().flatten().collect()
    }
}
