//! Starts a run with the records of another writer, and checks that the sink leaves their fields alone.
//!
//! The kit does not know the target's other fields. So each record gets a unique marker, which `test.seed`
//! stores in such a field, and which must still be read back at the end.

use std::collections::{BTreeMap, BTreeSet};

use mz_sink_core::session::SessionError;
use mz_sink_driver::{ReadBack as _, Sink as _};
use serde_json::{Map, Value, json};

use super::{Problem, Run, Target};
use crate::materialize::{Key, Op};
use crate::problem::Diagnosis;
use crate::rules::OTHER_FIELDS;
use crate::scenario::{Scenario, Step, ViewSpec};

const MARKER: &str = "other-writer-";

/// Rows of a page that is read back.
const PAGE: u32 = 1000;

/// Lost records that are shown.
const SHOWN: usize = 5;

const NOT_LISTED: &str = "the fields of other writers were not checked: store each `marker` of \
    `test.seed` in such a field, and return that field from `list` or `test.read`";

/// The description of each seeded record, by its marker.
pub(super) type Seeded = BTreeMap<String, String>;

/// The keys to seed. If the sink deletes, these are the keys that the view has from start to end, because
/// any other record would look like a row that the sink has failed to delete.
fn keys(scenario: &Scenario, view: &ViewSpec, never_deletes: bool) -> BTreeSet<Key> {
    let mut keys = BTreeSet::new();
    for (at, step) in scenario.steps.iter().enumerate() {
        match step {
            Step::Batch(times) => {
                for change in times
                    .iter()
                    .flatten()
                    .filter(|change| change.view == view.name)
                {
                    let key = view.key_of(&change.row);
                    if change.op == Op::Delete && !never_deletes {
                        keys.remove(&key);
                    } else if change.op != Op::Delete && (at == 0 || never_deletes) {
                        keys.insert(key);
                    }
                }
            }
            Step::Replace(name) if *name == view.name && !never_deletes => keys.clear(),
            _ => {}
        }
    }
    keys
}

impl<T: Target> Run<'_, T> {
    /// Seeds the target, and returns the records whose markers can be read back.
    pub(super) async fn seed(&mut self) -> Result<Seeded, Problem> {
        let mut seeded = Seeded::new();
        let mut input = Vec::new();
        if !self.target.facts().seeds {
            return Ok(seeded);
        }
        for (view, spec) in self.views().await?.into_iter().zip(&self.scenario.views) {
            let keys = keys(self.scenario, spec, self.target.facts().never_deletes);
            let records = keys.into_iter().map(|key| {
                let names = spec.key.iter().map(|at| spec.columns[*at].name.clone());
                let key = Value::from(Map::from_iter(names.zip(key.into_iter().map(Value::from))));
                let marker = format!("{MARKER}{}", seeded.len());
                seeded.insert(
                    marker.clone(),
                    format!("{} {key:.200}", spec.name, key = key.to_string()),
                );
                json!({ "key": key, "marker": marker })
            });
            input.push((view, records.collect()));
        }
        let created = self.target.seed(&self.place, &input).await;
        created.map_err(|reason| Problem::Unusable(reason.into()))?;
        let listed = self.listed_markers().await?;
        if listed.is_empty() && !seeded.is_empty() {
            self.notes.push(NOT_LISTED.into());
        }
        seeded.retain(|marker, _| listed.contains(marker));
        Ok(seeded)
    }

    pub(super) async fn check_seeded(&self, mut seeded: Seeded) -> Result<(), Problem> {
        if !seeded.is_empty() {
            let listed = self.listed_markers().await?;
            seeded.retain(|marker, _| !listed.contains(marker));
        }
        if seeded.is_empty() {
            return Ok(());
        }
        let what = "records have lost a field that another writer had set";
        let lost = seeded.into_values().take(SHOWN).collect();
        Err(Problem::Broken(Diagnosis::new(&OTHER_FIELDS, what, lost)))
    }

    async fn listed_markers(&self) -> Result<BTreeSet<String>, Problem> {
        let failed = |call| move |error| Problem::Ended(SessionError::of_sink(call, error));
        let views = self.views().await?;
        let mut sink = self.instance(None)?;
        sink.open(&views).await.map_err(failed("open"))?;
        let mut markers = BTreeSet::new();
        for view in (0..).take(views.len()) {
            let mut after = None;
            let mut seen = BTreeSet::new();
            while let Some(page) = sink
                .rows(view, after, PAGE)
                .await
                .map_err(failed("read-back"))?
            {
                let strings = page.rows.split('"');
                markers.extend(
                    strings
                        .filter(|text| text.starts_with(MARKER))
                        .map(String::from),
                );
                // Stop at a repeated position, which the comparison will report.
                after = page.next.filter(|next| seen.insert(next.clone()));
                if after.is_none() {
                    break;
                }
            }
        }
        sink.close().await;
        Ok(markers)
    }
}
