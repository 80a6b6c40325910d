//! `verify` must find nothing wrong while a worker commits, and everything that somebody has edited.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use mz_sink_compare::Counts;
use mz_sink_core::batch::SinkError;
use mz_sink_core::catalog::CatalogError;
use mz_sink_core::catalog::column_type;
use mz_sink_core::dead_letter::{Entry, Letters};
use mz_sink_core::session::SessionError;
use mz_sink_core::types::{Column, View};
use mz_sink_driver::{
    Page, ReadBack, VerifyFailure, VerifyLimits, VerifyOptions, VerifyProgress, verify as compare,
};
use mz_sink_replay::wrong_row;
use serde_json::json;

use crate::dice::Dice;
use crate::ids::TargetId;
use crate::launch::Starting;
use crate::profile::Kind;
use crate::sink::ModelSink;
use crate::state::Shared;
use crate::target::{Doc, Letter, Store, Table};
use crate::world::{Key, Layout, Text, view_name};

/// Rows of a page. There are few rows, and the target is to change between two pages.
const ROWS: usize = 3;

/// Whether `verify` refused to run until the worker has followed a change of columns.
pub(crate) fn awaits_schema_change(failure: &VerifyFailure) -> bool {
    matches!(
        failure,
        VerifyFailure::Session(SessionError::Catalog(
            CatalogError::SchemaChangePending { .. }
        ))
    )
}

/// Compares the target with its views, and adds the counts.
pub(crate) async fn verify(sim: Shared, target: TargetId) -> Result<Counts, VerifyFailure> {
    let mut starting = Starting::command(&sim, target);
    let mut source = starting.source(&sim);
    let mut side = starting.source(&sim);
    let rejected = |visit: &mut dyn FnMut(Entry)| {
        let letters = Letters::parse(&sim.state().targets[target].letter_file);
        letters
            .unwrap_or_default()
            .entries
            .into_iter()
            .for_each(visit);
    };
    let options = VerifyOptions {
        view: None,
        sample: 1.0,
        // So little that some rows go to disk.
        memory: 2_000,
        folder: std::env::temp_dir(),
        differences: 10,
        is_transactional: sim.state().profile.kind == Kind::Transactional,
        rejected: &rejected,
    };
    let limits = VerifyLimits::default();
    let progress = VerifyProgress::default();
    let verified = compare(
        &mut source,
        &mut side,
        &mut starting.sink,
        &starting.config,
        &options,
        &limits,
        &progress,
    );
    let verified = verified.await;
    starting.ended(&sim);
    let mut counts = Counts::default();
    for view in verified? {
        let mut wrong: Vec<_> = view
            .differences
            .with_values()
            .iter()
            .map(|d| &d.key)
            .collect();
        wrong.sort_unstable();
        let wrong: Vec<_> = wrong.into_iter().map(|key| view.form.key(key)).collect();
        let name = &view.view.name;
        sim.note(format_args!("verify: {name} {:?} {wrong:?}", view.counts));
        counts.add(view.counts);
    }
    Ok(counts)
}

pub(crate) fn dead_letters(sim: &Shared, target: TargetId) -> Vec<Entry> {
    let state = sim.state();
    let target = &state.targets[target];
    let letters = target.letters.iter();
    letters.filter_map(|l| entry(&target.sink_id, l)).collect()
}

/// Makes the entry with which a repair rewrites the key of `letter`.
pub(crate) fn entry(sink_id: &str, letter: &Letter) -> Option<Entry> {
    let layout = Layout(letter.view);
    let columns = layout.columns().iter();
    let columns = columns.map(|(name, ty, nullable)| Column {
        name: (*name).into(),
        ty: column_type(ty, -1),
        nullable: *nullable,
    });
    let columns: Vec<_> = columns.collect();
    let at = |name: &&str| columns.iter().position(|column| column.name == **name);
    let view = View {
        name: view_name(letter.view),
        key: layout.key().iter().filter_map(at).collect(),
        columns,
        joined: 0,
        keeps_history: false,
    };
    let texts = BTreeMap::from([
        ("id".to_owned(), Some(letter.key.id.to_string())),
        (
            "tag".to_owned(),
            letter.key.tag.as_deref().map(str::to_owned),
        ),
    ]);
    wrong_row(sink_id, &view, texts)
}

impl ReadBack for ModelSink {
    async fn rows(
        &mut self,
        view: u32,
        after: Option<Vec<u8>>,
        _: u32,
    ) -> Result<Option<Page>, SinkError> {
        tokio::time::sleep(Duration::from_millis(5)).await;
        let view = view as usize;
        let after =
            after.and_then(|text| serde_json::from_slice::<(i64, Option<String>)>(&text).ok());
        let after = after.map(|(id, tag)| Key {
            id,
            tag: tag.map(Text::from),
        });
        let row = |key: &Key, value: &Option<Text>| json!({ "id": key.id, "tag": key.tag.as_deref(), "value": value.as_deref() });
        let sim = self.sim().clone();
        let state = sim.state();
        let from = after.map_or(Bound::Unbounded, Bound::Excluded);
        let range = (from, Bound::Unbounded);
        let found: Vec<(Key, _)> = match &state.targets[self.target()].store {
            Store::Tables(tables) => match &tables.0[view] {
                Table::Keyed(rows) => {
                    let rows = rows.range(range).take(ROWS);
                    rows.map(|(key, value)| (key.clone(), row(key, value)))
                        .collect()
                }
                Table::Bag(rows) => {
                    let copies = |(of, count): (&crate::world::Row, &i64)| {
                        let copy = row(&of.key, &of.value);
                        vec![copy; usize::try_from(*count).unwrap_or(0)]
                    };
                    let rows: Vec<_> = rows.iter().flat_map(copies).collect();
                    return Ok(Some(Page {
                        rows: json!(rows).to_string(),
                        next: None,
                    }));
                }
            },
            Store::Documents(documents) => {
                let visible = documents.visible(view).into_iter();
                let rows = visible.flat_map(|documents| documents.range(range.clone()));
                let live = rows.filter_map(|(key, doc)| Some((key, doc.value.as_ref()?)));
                let rows = live.take(ROWS);
                rows.map(|(key, value)| (key.clone(), row(key, value)))
                    .collect()
            }
            Store::Effects(_) => return Ok(None),
        };
        let last = if found.len() == ROWS {
            found.last()
        } else {
            None
        };
        let next = last.map(|(key, _)| json!((key.id, key.tag.as_deref())).to_string());
        let rows: Vec<_> = found.into_iter().map(|(_, row)| row).collect();
        Ok(Some(Page {
            rows: json!(rows).to_string(),
            next: next.map(String::into_bytes),
        }))
    }
}

/// Edits the rows of one view by hand. Returns how many are missing, extra and different then.
pub(crate) fn edit(sim: &Shared, target: TargetId, dice: &mut Dice) -> [u64; 3] {
    let mut state = sim.state();
    let state = &mut *state;
    let target = &mut state.targets[target];
    let letters: Vec<Key> = target.letters.iter().map(|l| l.key.clone()).collect();
    let view = dice.index(target.expected.len());
    let foreign = Key {
        id: 1 << 40,
        tag: Layout(view).has_tag().then(|| "edited".into()),
    };
    let edited = Some(Text::from("edited"));
    let is_own = |key: &Key| !letters.contains(key);
    match &mut target.store {
        Store::Tables(tables) => match &mut tables.0[view] {
            Table::Keyed(rows) => {
                let keys: Vec<_> = rows
                    .keys()
                    .filter(|key| is_own(key))
                    .take(2)
                    .cloned()
                    .collect();
                rows.insert(foreign, edited.clone());
                if let Some(key) = keys.first() {
                    rows.remove(key);
                }
                if let Some(key) = keys.get(1) {
                    rows.insert(key.clone(), edited);
                }
                [u64::from(!keys.is_empty()), 1, u64::from(keys.len() > 1)]
            }
            Table::Bag(_) => [0; 3],
        },
        Store::Documents(documents) => {
            let Some(name) = documents.active[view].clone() else {
                return [0; 3];
            };
            let Some(rows) = documents.namespaces.get_mut(&(view, name)) else {
                return [0; 3];
            };
            let live = rows
                .iter()
                .filter(|(key, doc)| doc.value.is_some() && is_own(key));
            let keys: Vec<_> = live.map(|(key, _)| key.clone()).take(2).collect();
            let document = Doc {
                time: 1,
                value: Some(edited),
            };
            rows.insert(foreign, document.clone());
            if let Some(key) = keys.first() {
                rows.remove(key);
            }
            if let Some(key) = keys.get(1) {
                rows.insert(key.clone(), document);
            }
            [u64::from(!keys.is_empty()), 1, u64::from(keys.len() > 1)]
        }
        Store::Effects(_) => [0; 3],
    }
}
