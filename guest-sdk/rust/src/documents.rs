//! Sinks for targets that can only put and delete.
//!
//! Implement [`DocumentStore`] on the sink's settings, and export [`DocumentSink`]. The host keeps
//! the checkpoint in `checkpoint.store` and fences workers with a lease, so the guarantee is
//! *leased*.
//!
//! A snapshot does not say which rows were deleted since the last one. So without
//! [`DocumentStore::clear`], only the sink's first attempt at a snapshot is accepted.

use std::collections::{BTreeMap, BTreeSet};

use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;

use crate::columns::Columns;
use crate::convergent::digest;
use crate::guard::{HANDLED, Rejected, guarded, unknown_row};
use crate::panics::report_panics;
use crate::{
    Batch, Clock, Context, Description, Error, Guarantee, Http, Level, Log, Op, Page, ReadBack,
    Result, Retire, Sink, TypedRow, View, typed_rows,
};

/// The approximate maximum size of the rows that one `put`, `delete` or `send` call receives.
const BATCH_BYTES: u32 = 1 << 20;

/// The maximum number of rows that one `put`, `delete` or `send` call receives.
const BATCH_ROWS: usize = 1000;

const NEEDS_CLEAR: &str = "snapshot-needs-clear";

/// The category of a dead letter that a repair writes once the target has a record for it.
pub(crate) const AWAITS_RECORD: &str = "awaits-record";

/// Splits a batch into runs of rows from one view, and passes each run to `call`. The rows that
/// `call` returns become dead letters.
pub(crate) fn for_each_call(
    batch: &mut impl Batch,
    mut call: impl FnMut(&[TypedRow]) -> Result<Vec<Rejected>>,
) -> Result {
    while let Some(chunk) = batch.next_json(BATCH_BYTES)? {
        let rows = typed_rows(&chunk)?;
        let of_views = rows.chunk_by(|a, b| a.view == b.view);
        for rows in of_views.flat_map(|rows| rows.chunks(BATCH_ROWS)) {
            for (position, rejection) in call(rows)? {
                batch.reject(position, &rejection.category, &rejection.message)?;
            }
            batch.acknowledge(rows[0].position, rows.len() as u64);
        }
    }
    Ok(())
}

/// The host capabilities that are available to a [`DocumentStore`].
pub trait Host: Http + Clock + Log {
    /// Makes one row of the current `put`, `delete` or `send` call a dead letter, provided that the
    /// call succeeds. `id` is the id of a document, or the idempotency key of an event. `category`
    /// is lower-case-with-dashes. Neither `category` nor `message` may contain a row value.
    ///
    /// # Errors
    /// Returns [`Error::Permanent`] outside of `put`, `delete` and `send`. An unknown `id` fails
    /// the write.
    fn reject(&self, id: &str, category: &str, message: &str) -> Result {
        let is_recorded = self.record_rejection(id, category, message);
        is_recorded.then_some(()).ok_or_else(unknown_row)
    }

    /// Sets a document of the current `put` aside because the target has no record for it yet. A repair
    /// puts it again once `list` shows that record.
    ///
    /// # Errors
    /// As [`Self::reject`].
    fn wait_for_record(&self, id: &str) -> Result {
        self.reject(
            id,
            AWAITS_RECORD,
            "the target has no record for this row yet",
        )
    }

    /// Declares that the sink has dealt with its latest failed request, which then does not fail the
    /// write.
    fn mark_handled(&self) {
        self.log(
            Level::Trace,
            "a failed request was handled",
            &[(HANDLED, "")],
        );
    }
}

impl<H: Http + Clock + Log> Host for H {}

/// A row to store. It serializes as an object with the row's columns and `mz_id`.
#[derive(Serialize)]
pub struct Document<'a> {
    /// The row's [id](DocumentStore::document_id).
    #[serde(rename = "mz_id")]
    pub id: String,
    /// The row's values by column name, encoded as in [`Batch::next_json`].
    #[serde(flatten)]
    pub columns: BTreeMap<String, &'a RawValue>,
}

impl Document<'_> {
    /// Parses the row into a struct of declared columns.
    ///
    /// # Errors
    /// [`Error::Permanent`] if a value does not fit its field.
    pub fn parse<C: Columns>(&self) -> Result<C> {
        C::from_row(&self.columns)
    }
}

/// A target with one collection for each view. Each method must be idempotent, and return only when
/// its change is applied.
pub trait DocumentStore: DeserializeOwned + JsonSchema {
    /// The name of the sink.
    const NAME: &str;
    /// The version of the sink.
    const VERSION: &str = "0.1.0";

    /// Returns the document id for `key`, which is a JSON array of strings and nulls. Different
    /// keys need different ids. The default is the key's SHA-256 in hexadecimal, which is valid in
    /// any target.
    fn document_id(&self, key: &str) -> Result<String> {
        Ok(digest(key))
    }

    /// Creates or replaces documents.
    fn put(&self, host: &impl Host, view: &str, documents: &[Document]) -> Result;

    /// Deletes documents. Ids that do not exist must be ignored.
    ///
    /// Only a sink with `#[schemars(extend("mz:never-deletes" = true))]` may omit this method. Its
    /// records stay in the target when their rows leave the view.
    fn delete(&self, host: &impl Host, view: &str, ids: &[String]) -> Result {
        let _ = (host, view, ids);
        let schema = Self::json_schema(&mut schemars::SchemaGenerator::default());
        if schema.get("mz:never-deletes") == Some(&true.into()) {
            return Ok(());
        }
        let message = "the sink has no `delete`";
        Err(Error::permanent("missing-delete", message)
            .advise("add it, or declare \"mz:never-deletes\""))
    }

    /// Creates the collection of a view unless it exists. This precedes a worker's first write to the
    /// view, and follows each [`Self::clear`].
    fn create_target(&self, host: &impl Host, view: &str) -> Result {
        let _ = (host, view);
        Ok(())
    }

    /// Deletes all documents of a view. This precedes every snapshot, including the first.
    ///
    /// If this method is not implemented, a repeated snapshot stops the sink, unless
    /// `overwrite_on_snapshot` is set.
    fn clear(&self, host: &impl Host, view: &str) -> Result {
        let _ = host;
        let message =
            format!("the sink cannot delete the old rows of `{view}`, because it has no `clear`");
        Err(Error::permanent(NEEDS_CLEAR, message)
            .advise("add it, or empty the target and set `overwrite_on_snapshot = true` in [sink]"))
    }

    /// Removes the collection of a view. The `retire` and `test` commands call this if the sink
    /// also exports [`Retire`].
    fn remove(&self, host: &impl Host, view: &str) -> Result {
        self.clear(host, view)
    }
}

/// Lets the `verify` and `test` commands read a [`DocumentStore`]. The sink must also export
/// [`ReadBack`].
pub trait ListDocuments: DocumentStore {
    /// Returns a page of a view's documents; see [`ReadBack::rows`]. The page must be `[]` while
    /// the view's collection does not exist.
    fn list(&self, host: &impl Host, view: &str, after: Option<&[u8]>, max: u32) -> Result<Page>;
}

/// Wraps the settings `C`, and extends their JSON Schema to declare the *leased* guarantee to the
/// host. The schema also declares that the sink follows schema changes, unless `C` sets
/// `mz:schema-changes` to false.
#[derive(Deserialize)]
#[serde(transparent)]
pub struct Leased<C>(pub C);

impl<C: JsonSchema> JsonSchema for Leased<C> {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        C::schema_name()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let mut schema = C::json_schema(generator);
        schema.insert("mz:leased".into(), true.into());
        schema
            .ensure_object()
            .entry("mz:schema-changes")
            .or_insert(true.into());
        schema
    }
}

/// The settings of a [`DocumentSink`].
#[derive(Deserialize)]
pub struct Settings<S> {
    #[serde(default)]
    overwrite_on_snapshot: bool,
    #[serde(flatten)]
    store: S,
}

impl<S: JsonSchema> JsonSchema for Settings<S> {
    fn schema_name() -> std::borrow::Cow<'static, str> {
        S::schema_name()
    }

    fn json_schema(generator: &mut schemars::SchemaGenerator) -> schemars::Schema {
        let mut schema = Leased::<S>::json_schema(generator);
        let properties = schema.ensure_object().entry("properties");
        properties.or_insert(serde_json::json!({}))["overwrite_on_snapshot"] = serde_json::json!({
            "type": "boolean",
            "default": false,
            "description": "If the sink cannot clear a view, write a repeated snapshot over its \
                            old rows. Rows that were deleted meanwhile stay in the target.",
        });
        schema
    }
}

/// Adapts a [`DocumentStore`] to [`Sink`]: `export!(DocumentSink<Imports, MyStore>)`.
pub struct DocumentSink<H, S> {
    host: H,
    store: S,
    overwrite_on_snapshot: bool,
    views: Vec<View>,
    /// The views whose collections this instance has created.
    created: BTreeSet<usize>,
}

impl<H: Host, S: DocumentStore> DocumentSink<H, S> {
    /// Creates the target on the first write, because commands that only read also open the sink.
    fn ensure_target(&mut self, view: usize) -> Result {
        if !self.created.contains(&view) {
            let name = &self.views[view].name;
            guarded(&self.host, [], |host| self.store.create_target(host, name))?;
            self.created.insert(view);
        }
        Ok(())
    }
}

impl<H: Host, S: DocumentStore> Sink for DocumentSink<H, S> {
    type Host = H;
    type Config = Settings<S>;

    fn describe() -> Description {
        Description::keyed(S::NAME, S::VERSION, Guarantee::Convergent)
    }

    fn open(host: H, context: Context<Settings<S>>) -> Result<(Self, Option<String>)> {
        report_panics();
        let Context { config, views, .. } = context;
        for view in &views {
            if view.key.is_empty() || view.columns.iter().any(|column| column.name == "mz_id") {
                let message = format!(
                    "view `{}` needs a key, the upsert envelope, and no column named `mz_id`",
                    view.name
                );
                return Err(Error::permanent("invalid-config", message));
            }
        }
        let sink = Self {
            host,
            store: config.store,
            overwrite_on_snapshot: config.overwrite_on_snapshot,
            views,
            created: BTreeSet::new(),
        };
        Ok((sink, None))
    }

    fn checkpoint(&mut self) -> Result<Option<String>> {
        Ok(None)
    }

    fn write<B: Batch>(&mut self, batch: &mut B, _: Option<&str>, _: &str) -> Result {
        let info = batch.info();
        let may_skip_clear = info.generation <= 1 || self.overwrite_on_snapshot;
        for index in info.snapshot_of.into_iter().map(|view| view as usize) {
            self.ensure_target(index)?;
            // `clear` may drop the collection, for example to change its fields.
            self.created.remove(&index);
            let view = &self.views[index].name;
            match guarded(&self.host, [], |host| self.store.clear(host, view)).map(drop) {
                Err(Error::Permanent(failure)) if failure.code == NEEDS_CLEAR && may_skip_clear => {
                }
                cleared => cleared?,
            }
            self.ensure_target(index)?;
        }
        for_each_call(batch, |rows| {
            self.ensure_target(rows[0].view)?;
            let view = &self.views[rows[0].view];
            let mut puts = Vec::new();
            let mut deletes = Vec::new();
            for row in rows {
                let id = self.store.document_id(&row.key(view)?)?;
                match row.op {
                    Op::Put => puts.push(Document {
                        id,
                        columns: serde_json::from_str(row.row.get())?,
                    }),
                    Op::Delete => deletes.push(id),
                }
            }
            let positions = |op| {
                let rows = rows.iter().filter(move |row| row.op == op);
                rows.map(|row| row.position)
            };
            let mut rejected = Vec::new();
            if !deletes.is_empty() {
                let ids = deletes.iter().map(String::as_str);
                rejected = guarded(&self.host, ids.zip(positions(Op::Delete)), |host| {
                    self.store.delete(host, &view.name, &deletes)
                })?;
            }
            if !puts.is_empty() {
                let ids = puts.iter().map(|document| document.id.as_str());
                rejected.extend(guarded(&self.host, ids.zip(positions(Op::Put)), |host| {
                    self.store.put(host, &view.name, &puts)
                })?);
            }
            Ok(rejected)
        })
    }
}

impl<H: Host, S: DocumentStore> Retire for DocumentSink<H, S> {
    fn belongings(&mut self) -> Result<Vec<String>> {
        let names = self.views.iter().map(|view| &view.name);
        Ok(names.map(|name| format!("collection {name}")).collect())
    }

    fn retire(&mut self, _: &str, keep_data: bool) -> Result {
        if keep_data {
            return Ok(());
        }
        self.created.clear();
        let mut views = self.views.iter();
        views.try_for_each(|view| {
            guarded(&self.host, [], |host| self.store.remove(host, &view.name)).map(drop)
        })
    }
}

impl<H: Host, S: ListDocuments> ReadBack for DocumentSink<H, S> {
    fn rows(&mut self, view: usize, after: Option<&[u8]>, max: u32) -> Result<Page> {
        self.store
            .list(&self.host, &self.views[view].name, after, max)
    }
}
