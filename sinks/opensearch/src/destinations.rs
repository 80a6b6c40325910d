//! The indices that one batch writes to, and the partitions and aliases that its rows need.

use std::collections::BTreeMap;
use std::rc::Rc;

use mz_sink_guest::convergent::{Place, Target};
use mz_sink_guest::{Chunk, Clock, Error, Failure, Http, Level, Log};
use serde_json::Value;

use crate::client::Trouble;
use crate::config::Refresh;
use crate::partitions;
use crate::restores::{IndexState, Written};
use crate::routes::Route;
use crate::sink::OpenSearch;
use crate::value_aliases::{self, MAX_FILTERED_ALIASES};

/// Keeps the path of a refresh below the servers' limit of 4 KiB.
const INDICES_PER_REFRESH: usize = 5;

/// A batch's changes to the indices, which the control document records.
#[derive(Default)]
pub(crate) struct Effects {
    touched: BTreeMap<Rc<str>, Touched>,
    created: Vec<Created>,
    has_new_aliases: bool,
}

/// An index that the batch has rows for.
struct Touched {
    /// The index's identity before the first of those rows. `None` for a new index.
    identity: Option<String>,
    written: Written,
    has_tombstones: bool,
}

/// A new partition.
struct Created {
    alias: String,
    index: String,
    state: IndexState,
}

/// Where a row of a view with partitions goes.
pub(crate) enum Located {
    Partition(Rc<str>),
    /// The row's value has no partition, and needs none.
    Nowhere,
    /// No partition can have the row, for this reason.
    Impossible(Failure),
}

/// The routing values of one view that a batch has seen.
#[derive(Default)]
struct Values {
    /// The partitions that the batch has rows for, by their aliases.
    partitions: BTreeMap<String, Rc<str>>,
    created: usize,
    /// The filters of the aliases that have no twin yet.
    new_aliases: BTreeMap<String, Value>,
    /// See [`OpenSearch::foreign_names`]. `None` until a value is new.
    foreign_names: Option<BTreeMap<String, String>>,
}

/// Finds the index of each row while a batch is sent.
pub(crate) struct Destinations<'a, H> {
    sink: &'a OpenSearch<H>,
    places: &'a [Option<Place>],
    /// The routing values, by view index.
    values: Vec<Values>,
    effects: &'a mut Effects,
}

impl<'a, H: Http + Clock + Log> Destinations<'a, H> {
    pub(crate) fn new(
        sink: &'a OpenSearch<H>,
        places: &'a [Option<Place>],
        effects: &'a mut Effects,
    ) -> Self {
        Self {
            sink,
            places,
            values: places.iter().map(|_| Values::default()).collect(),
            effects,
        }
    }

    /// Checks an index before the batch's first row for it, unless the index `is_new`.
    pub(crate) fn touch(&mut self, view: usize, index: &str, is_new: bool) -> Result<(), Error> {
        if self.effects.touched.contains_key(index) {
            return Ok(());
        }
        let identity = if is_new {
            None
        } else {
            self.sink.check_before_write(view, index)?
        };
        let touched = Touched {
            identity,
            written: Written {
                documents: 0,
                min_timestamp: u64::MAX,
            },
            has_tombstones: false,
        };
        self.effects.touched.insert(index.into(), touched);
        Ok(())
    }

    /// Counts a document that `index` has stored.
    pub(crate) fn count(&mut self, index: &str, timestamp: u64, is_tombstone: bool) {
        if let Some(touched) = self.effects.touched.get_mut(index) {
            touched.written.documents += 1;
            touched.written.min_timestamp = touched.written.min_timestamp.min(timestamp);
            touched.has_tombstones |= is_tombstone;
        }
    }

    /// Finds the partition of a row, and creates it if that `is_needed`.
    pub(crate) fn locate(
        &mut self,
        route: &Route,
        chunk: &Chunk,
        row: usize,
        is_needed: bool,
    ) -> Result<Located, Error> {
        let view = chunk.view();
        let alias = match route.alias(chunk, row) {
            Ok(alias) => alias,
            Err(why) => return Ok(Located::Impossible(why)),
        };
        if let Some(index) = self.values[view].partitions.get(&alias) {
            return Ok(Located::Partition(index.clone()));
        }
        let sink = self.sink;
        let place = self.places[view]
            .as_ref()
            .ok_or_else(|| sink.unnamed(view))?;
        let index = match sink.document.partitions(&place.name).get(&alias) {
            Some(index) => {
                self.touch(view, index, false)?;
                index.clone()
            }
            // Only a commit makes a partition last, so a prepared repair creates none.
            None if !is_needed || sink.is_preparing() => return Ok(Located::Nowhere),
            None => match sink.check_alias(route, &alias) {
                Ok(()) => self.create_partition(view, route, &place.name, &alias)?,
                Err(why) => return Ok(Located::Impossible(why)),
            },
        };
        let index = Rc::<str>::from(index);
        self.values[view].partitions.insert(alias, index.clone());
        Ok(Located::Partition(index))
    }

    fn create_partition(
        &mut self,
        view: usize,
        route: &Route,
        parent: &str,
        alias: &str,
    ) -> Result<String, Error> {
        let sink = self.sink;
        let live = sink.document.partitions(parent).len() + self.values[view].created;
        if live >= sink.config.max_indices as usize {
            return Err(partitions::too_many(
                &sink.tables[view].view,
                sink.config.max_indices,
            ));
        }
        self.check_free(view, route, alias)?;
        if self.values[view].created == 0 {
            // A worker that was replaced must not use up the cluster's shards.
            sink.check_not_fenced()?;
        }
        let index = partitions::name(parent, sink.epoch, &sink.attempt, alias);
        let former = sink.recorded_index(parent)?;
        let built = sink.build_index(view, &index, Some(alias), former.as_ref());
        // The index may exist although its creation seemed to fail.
        let (_, state) = built.inspect_err(|_| sink.discard_index(&index))?;
        self.values[view].created += 1;
        self.effects.created.push(Created {
            alias: alias.into(),
            index: index.clone(),
            state,
        });
        self.touch(view, &index, true)?;
        Ok(index)
    }

    /// Notes the filtered alias of a row that is put. Returns the reason for a dead letter if it can have none.
    pub(crate) fn note_alias(
        &mut self,
        route: &Route,
        chunk: &Chunk,
        row: usize,
    ) -> Result<Option<Failure>, Error> {
        let view = chunk.view();
        let sink = self.sink;
        let alias = match route.alias(chunk, row) {
            Ok(alias) => alias,
            Err(why) => return Ok(Some(why)),
        };
        let place = self.places[view]
            .as_ref()
            .ok_or_else(|| sink.unnamed(view))?;
        let mut twins = sink.twins.borrow_mut();
        if !twins.contains_key(&place.name) {
            twins.insert(place.name.clone(), sink.read_twins(&place.name)?);
        }
        let known = &twins[&place.name];
        if known.contains(&alias) || self.values[view].new_aliases.contains_key(&alias) {
            return Ok(None);
        }
        if let Err(why) = sink.check_alias(route, &alias) {
            return Ok(Some(why));
        }
        if known.len() + self.values[view].new_aliases.len() >= MAX_FILTERED_ALIASES {
            return Err(value_aliases::too_many(&sink.tables[view].view));
        }
        self.check_free(view, route, &alias)?;
        self.values[view]
            .new_aliases
            .insert(alias, route.filter(chunk, row));
        Ok(None)
    }

    /// Fails if `alias` is the name of an index or alias that this sink did not create.
    fn check_free(&mut self, view: usize, route: &Route, alias: &str) -> Result<(), Error> {
        let names = match &mut self.values[view].foreign_names {
            Some(names) => names,
            unread => unread.insert(self.sink.foreign_names(route.prefix())?),
        };
        let Some(foreign) = names.get(alias) else {
            return Ok(());
        };
        let message = format!(
            "a value of view `{}` needs a name that the index `{foreign}` has, or has as an alias, and this \
             sink did not create that index",
            self.sink.tables[view].view
        );
        Err(Error::permanent("alias-taken", message).advise(
            "delete that index or its alias, or choose another prefix for the sink's aliases",
        ))
    }

    /// Adds the twins of the new aliases, and makes the rows visible. Call this once all rows are stored.
    pub(crate) fn finish(self) -> Result<(), Error> {
        let sink = self.sink;
        for (values, place) in self.values.into_iter().zip(self.places) {
            let Some(place) = place.as_ref() else {
                continue;
            };
            if values.new_aliases.is_empty() {
                continue;
            }
            let add = || sink.add_twins(&place.name, &values.new_aliases);
            sink.persistently(add).map_err(Trouble::of_idempotent)?;
            self.effects.has_new_aliases = true;
            if let Some(known) = sink.twins.borrow_mut().get_mut(&place.name) {
                known.extend(values.new_aliases.into_keys());
            }
        }
        if sink.config.refresh == Refresh::Batch {
            let indices = Vec::from_iter(self.effects.touched.keys().map(|index| &**index));
            for indices in indices.chunks(INDICES_PER_REFRESH) {
                let refresh = || sink.client.refresh_all(indices);
                sink.persistently(refresh).map_err(Trouble::of_idempotent)?;
            }
        }
        Ok(())
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Has the next commit store what a batch has done.
    pub(crate) fn record_effects(&mut self, effects: Effects) {
        let now_ms = self.client.host().now_ms();
        if effects.has_new_aliases || !effects.created.is_empty() {
            self.shown.fill(None);
        }
        for Created {
            alias,
            index,
            mut state,
        } in effects.created
        {
            // The server may reject every row of this index.
            state.may_be_empty_since_ms = Some(now_ms);
            self.document.states.insert(index.clone(), state);
            let parent = self
                .document
                .states
                .entry(partitions::parent(&index).into());
            parent.or_default().partitions.insert(alias, index);
        }
        for (index, touched) in effects.touched {
            let state = self
                .document
                .states
                .entry(index.as_ref().into())
                .or_default();
            state.record(touched.identity, touched.written);
            if touched.has_tombstones && partitions::parent(&index) != &*index {
                state.may_be_empty_since_ms = Some(now_ms);
            }
        }
    }

    /// Deletes the partitions that a failed batch has created.
    pub(crate) fn undo_effects(&mut self, effects: &Effects) {
        for created in &effects.created {
            self.discard_index(&created.index);
        }
        if effects.has_new_aliases {
            self.shown.fill(None);
        }
    }

    /// Deletes an index that no commit has named. A late write cannot create it again, because it requires
    /// the alias for rows.
    pub(crate) fn discard_index(&self, name: &str) {
        if let Err(error) = self.client.delete_index(name) {
            let what = "failed to delete the index of a failed snapshot; maintenance will retry";
            let fields = [("index", name), ("why", &error.to_string())];
            self.log(Level::Info, what, &fields);
        }
    }
}
