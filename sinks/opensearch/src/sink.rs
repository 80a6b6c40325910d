//! Implements [`Sink`]: opens the indices, and coordinates the steps of a write.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::convergent::{
    self, CleanupState, Commit, Control, Names, Place, Stored, Target, TextKey, Unsent, digest,
};
use mz_sink_guest::embeddings::{check_service, check_transforms, lost_source};
use mz_sink_guest::row_loss::Tallied;
use mz_sink_guest::wording::{log_failure, report_finding, report_rejected_null_keys};
use mz_sink_guest::{
    Batch, Clock, Context, Description, Diagnose, Error, Failure, Guarantee, Http, Info, Level,
    Log, Sink, StoredView,
};
use serde_json::json;

use crate::added_fields::keep_copy_to;
use crate::client::{Client, Trouble};
use crate::config::Config;
use crate::control::{Document, START_AGAIN};
use crate::destinations::{Destinations, Effects};
use crate::embeddings::add_vector_fields;
use crate::examine::Obstacles;
use crate::fields::{self, MAX_ID_LEN, Table};
use crate::findings::Findings;
use crate::readers::add_rows_alias;
use crate::requests::Owner;
use crate::routes::{self, IndexSetting};
use crate::sending::Sending;

/// A snapshot up to this size is cheap to repeat.
const SHORT_SNAPSHOT_ROWS: u64 = 1000;

/// The sink for OpenSearch and Elasticsearch. `H` provides HTTP, a clock and a log.
pub struct OpenSearch<H> {
    pub(crate) config: Config,
    pub(crate) client: Client<H>,
    pub(crate) tables: Vec<Table>,
    /// Names the indices of each view.
    pub(crate) names: Vec<Names>,
    /// The alias of each view that readers search.
    pub(crate) aliases: Vec<String>,
    pub(crate) control: Control,
    pub(crate) document: Document,
    /// The indices that the aliases are known to be at.
    pub(crate) shown: Vec<Option<String>>,
    /// For each view, the indices of failed snapshots that are kept for their embeddings.
    pub(crate) failed: Vec<Vec<String>>,
    /// The epoch of this worker, from the last batch.
    pub(crate) epoch: u64,
    /// Identifies the current write.
    pub(crate) attempt: String,
    /// By index, the filtered aliases that it is known to have twins of.
    pub(crate) twins: RefCell<BTreeMap<String, BTreeSet<String>>>,
    /// Whether the current batch is a snapshot that a failed commit should not restart.
    is_long_snapshot: bool,
    /// Marks the indices of this sink.
    pub(crate) owner: Owner,
    /// What `open` has found.
    pub(crate) obstacles: Obstacles,
    /// The index of each view that is known to have all fields.
    complete: Vec<Option<String>>,
    /// What the last write was for.
    purpose: Purpose,
    /// Whether this instance has committed changes. Before that, it applies edits of `settings`.
    has_committed: bool,
    pub(crate) cleanup: CleanupState,
    /// The error for every write with data, if a view has lost the sources of a transform. `open` does
    /// not return it, so that the sink can still be retired.
    lost_source: Option<Error>,
}

/// What a write is for.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Purpose {
    /// Nothing was written since `open`, and nothing in the target may change.
    Nothing,
    /// Only the checkpoint changes. A worker begins with such a write, and so do commands.
    Checkpoint,
    /// The committed frontier advances.
    Changes,
    /// Rows below the committed frontier are written again for an operator.
    Repair,
    /// Some of these rows are written ahead, while a worker may commit.
    Preparation,
}

impl Purpose {
    fn of(info: &Info, keeps_checkpoint: bool) -> Self {
        match info.committed == Some(info.upper) {
            true if info.rows > 0 && keeps_checkpoint => Purpose::Preparation,
            true if info.rows > 0 => Purpose::Repair,
            _ if info.upper == info.lower => Purpose::Checkpoint,
            _ => Purpose::Changes,
        }
    }
}

impl<H: Http + Clock + Log> Sink for OpenSearch<H> {
    type Host = H;
    type Config = Config;

    fn describe() -> Description {
        let version = env!("CARGO_PKG_VERSION");
        Description::keyed("opensearch", version, Guarantee::Convergent)
    }

    fn open(host: H, mut context: Context<Config>) -> Result<(Self, Option<String>), Error> {
        check_transforms(&context.config.transforms, &context.views)?;
        let index = IndexSetting::take(&mut context.config, &context.views)?;
        context.config.check()?;
        let client = Client::new(host, &context.config);
        add_vector_fields(&client, &mut context.config)?;
        let views = context.views.clone();
        report_rejected_null_keys(client.host(), &views);
        let (mut sink, stored) = Self::open_client(client, context, &index)?;
        sink.lost_source = lost_source(&sink.config.transforms, &views, stored.as_deref());
        Ok((sink, stored))
    }

    /// Before the first write, this fails if writing cannot resume from the checkpoint. `open` does
    /// not fail, so that an operator can still reset or retire the sink.
    fn checkpoint(&mut self) -> Result<Option<String>, Error> {
        if self.purpose == Purpose::Nothing {
            self.obstacles.findings.refuse(self.client.host())?;
        }
        convergent::checkpoint(self)
    }

    fn write<B: Batch>(
        &mut self,
        batch: &mut B,
        expected: Option<&str>,
        next: &str,
    ) -> Result<(), Error> {
        if let Some(error) = &self.lost_source
            && batch.info().upper > batch.info().lower
        {
            return Err(error.clone());
        }
        let info = batch.info();
        self.epoch = info.epoch;
        self.attempt = digest(next);
        self.use_own_keys(next);
        self.is_long_snapshot = info.rows > SHORT_SNAPSHOT_ROWS && !info.snapshot_of.is_empty();
        self.purpose = Purpose::of(&info, expected == Some(next));
        if self.purpose != Purpose::Checkpoint && self.control.text() == expected {
            // Commands may run with another copy of the configuration, so only a worker does this.
            if self.purpose == Purpose::Changes && !self.has_committed {
                self.apply_edits(&info)?;
            }
            self.add_fields(&info)?;
            if self.purpose == Purpose::Changes && info.snapshot_of.is_empty() {
                self.release_empty_partitions()?;
            }
        }
        // Retire the indices of removed views.
        self.control.retire(self.document.indices(), self.now_ms());
        convergent::write(self, batch, expected, next)?;
        if self.purpose == Purpose::Changes && !std::mem::replace(&mut self.has_committed, true) {
            // The batch is committed, so a failed inspection must not fail the write.
            for warning in self.warnings().unwrap_or_default() {
                log_failure(self.client.host(), Level::Warn, &warning, &[]);
            }
            if let Err(error) = self.document.hide_alias(&self.client) {
                let message = "cannot hide the control index from searches of a pattern";
                self.log(Level::Warn, message, &[("error", &error.to_string())]);
            }
        }
        Ok(())
    }
}

impl<H: Http + Clock + Log> Diagnose for OpenSearch<H> {
    fn diagnose(&mut self) -> Result<Vec<String>, Error> {
        for transform in &self.config.transforms {
            check_service(self.client.host(), transform)?;
        }
        if self.checkpoint()?.is_none() {
            self.document.has_index(&self.client)?;
        }
        for warning in self.warnings()? {
            report_finding(self.client.host(), Level::Warn, &warning, "");
        }
        Ok(Vec::new())
    }
}

impl<H: Http + Clock + Log> Target for OpenSearch<H> {
    fn control(&mut self) -> &mut Control {
        &mut self.control
    }

    fn now_ms(&self) -> u64 {
        self.client.host().now_ms()
    }

    fn read(&mut self) -> Result<Option<Stored>, Error> {
        self.document.read(&self.client)
    }

    fn replace(
        &mut self,
        _: Option<&Stored>,
        next: &Stored,
        commit: Commit,
    ) -> Result<bool, Error> {
        let awaits_snapshot = self.purpose == Purpose::Checkpoint
            && (self.obstacles.has_unusable_index || self.document.awaits_snapshot());
        let client = &self.client;
        let document = &mut self.document;
        let mut replace = || document.replace(client, next, commit, awaits_snapshot);
        if self.is_long_snapshot {
            convergent::retry_commit(self.client.host(), replace)
        } else {
            replace()
        }
    }

    fn create(&mut self, view: usize, info: &Info, next: &str) -> Result<String, Error> {
        if let Err(error) = self.remove_abandoned(view) {
            let message = "cannot delete the indices of failed snapshots";
            self.log(Level::Warn, message, &[("error", &error.to_string())]);
        }
        let name = self.names[view].name(info, next);
        let former = self.recorded(view)?;
        let created = self.build_index(view, &name, None, former.as_ref());
        // The index may exist although its creation seemed to fail.
        let (created, state) = created.inspect_err(|_| self.discard(&name))?;
        self.document.states.insert(name.clone(), state);
        let fields = [("view", self.tables[view].view.as_str()), ("index", &name)];
        self.log(Level::Info, "loading a snapshot into a new index", &fields);
        if let Some(former) = former {
            self.tell_lost(&former, &created);
        }
        self.complete[view] = Some(name.clone());
        Ok(name)
    }

    fn send<B: Batch>(&mut self, batch: &mut B, places: &[Option<Place>]) -> Result<(), Unsent> {
        let mut effects = Effects::default();
        let sent = self.send_rows(batch, places, &mut effects);
        match sent {
            Ok(()) => self.record_effects(effects),
            Err(_) => self.undo_effects(&effects),
        }
        sent
    }

    fn discard(&mut self, name: &str) {
        let mut names = self.names.iter();
        if let Some(view) = names.position(|names| names.epoch_of(name).is_some())
            && !self.tables[view].embedders.is_empty()
        {
            return self.failed[view].push(name.to_owned());
        }
        self.discard_index(name);
    }

    fn show(&mut self) -> Result<(), Error> {
        match self.purpose {
            Purpose::Nothing | Purpose::Preparation => Ok(()),
            // An operator must be able to retire the sink, for example, when the alias belongs to
            // something else. The next commit of a worker tries again.
            Purpose::Checkpoint => {
                if let Err(error) = self.move_aliases() {
                    self.log(Level::Warn, &error.to_string(), &[]);
                }
                Ok(())
            }
            Purpose::Changes | Purpose::Repair => self.move_aliases(),
        }
    }

    fn exists(&mut self, view: usize, index: &str) -> Result<bool, Error> {
        let stored = self.client.fields(index)?.unwrap_or_default();
        let mut mapping = self.tables[view].mapping_for(&stored);
        keep_copy_to(&stored, &mut mapping["properties"]);
        let fields = json!({ "properties": mapping["properties"] });
        match self.client.put_mapping(index, &fields) {
            Err(Trouble::Refused(refusal))
                if refusal.status == 400 && refusal.failure.code == "refused" =>
            {
                Err(self.unfit(view, &refusal.failure.message))
            }
            exists => exists.map_err(Trouble::of_idempotent),
        }
    }

    fn gone(&mut self, view: usize, index: &str) -> Error {
        for index in self.with_partitions(index) {
            match self.client.update_aliases(&[add_rows_alias(&index)]) {
                Ok(()) => {}
                Err(Trouble::Refused(refusal)) if refusal.is_missing() => {
                    return self.lost(view, &index);
                }
                Err(trouble) => return trouble.of_idempotent(),
            }
        }
        Error::retryable(
            "alias-restored",
            format!("restored the write alias of index `{index}`, which had been removed"),
        )
    }

    fn unnamed(&self, view: usize) -> Error {
        let message = format!(
            "the checkpoint names no index for view `{}`, which was loaded before: the control \
             document was edited manually",
            self.tables[view].view
        );
        Error::permanent("no-incarnation", message)
            .advise(format!("Restore the index name, or {START_AGAIN}"))
    }
}

impl<H: Http + Clock + Log> OpenSearch<H> {
    /// Opens the sink with settings that have been checked.
    fn open_client(
        client: Client<H>,
        context: Context<Config>,
        index: &IndexSetting,
    ) -> Result<(Self, Option<String>), Error> {
        let sink_id = context.sink_id;
        let config = context.config;
        let views = context.views;
        let aliases = config.aliases(&views)?;
        let control = config.control_index();
        let names = aliases.iter();
        let names = names.map(|alias| Names::new(alias, &control, &sink_id));
        let mut findings = Findings::default();
        let mut tables = fields::tables(&config, &config.transforms, &views, &mut findings);
        findings.refuse(client.host())?;
        routes::assign(&config, index, &views, &aliases, &mut tables)?;
        let routes = routes::recorded(&tables);
        let mut sink = OpenSearch {
            client,
            tables,
            names: names.collect(),
            aliases,
            owner: Owner {
                sink_id: sink_id.clone(),
                control: control.clone(),
            },
            obstacles: Obstacles::default(),
            complete: vec![None; views.len()],
            purpose: Purpose::Nothing,
            has_committed: false,
            lost_source: None,
            cleanup: CleanupState::new(&config.retired_grace, config.tombstone_grace.as_deref())?,
            control: Control::new(views.len()),
            document: Document::new(control, &sink_id, views.clone(), &config, routes),
            shown: vec![None; views.len()],
            failed: vec![Vec::new(); views.len()],
            epoch: 0,
            attempt: String::new(),
            twins: RefCell::default(),
            is_long_snapshot: false,
            config,
        };
        sink.check_not_verbatim(index)?;
        sink.read_control()?;
        sink.check_covering_aliases()?;
        sink.examine()?;
        sink.check_placeholder(index)?;
        let stored = sink.control.text().map(str::to_owned);
        let unknown = fields::check_column_settings(&sink.config, &sink.tables);
        if StoredView::all(stored.as_deref()).is_empty() {
            unknown.refuse(sink.client.host())?;
        }
        unknown.report(sink.client.host(), Level::Warn);
        Ok((sink, stored))
    }

    pub(crate) fn log(&self, level: Level, message: &str, fields: &[(&str, &str)]) {
        self.client.host().log(level, message, fields);
    }

    /// The problems of the target that do not stop the sink.
    pub(crate) fn warnings(&self) -> Result<Vec<Failure>, Error> {
        Ok([self.check_templates()?, self.check_indices()?].concat())
    }

    /// Rereads the control document, replacing the cached state.
    pub(crate) fn read_control(&mut self) -> Result<(), Error> {
        let stored = self.document.read(&self.client)?;
        self.control.set(stored);
        Ok(())
    }

    /// Fails with a conflict if the stored checkpoint is not the one that this worker knows.
    pub(crate) fn check_not_fenced(&self) -> Result<(), Error> {
        // The copy keeps this read from changing the version that the next compare-and-set expects.
        let stored = self
            .document
            .clone()
            .read(&self.client)?
            .map(|stored| stored.text);
        if stored.as_deref() != self.control.text() && self.purpose != Purpose::Preparation {
            return Err(Error::Conflict(stored));
        }
        Ok(())
    }

    /// Whether the current write only prepares a repair, and commits nothing.
    pub(crate) fn is_preparing(&self) -> bool {
        self.purpose == Purpose::Preparation
    }

    /// Derives the ids of documents without the columns that the host has added to the key for `index`. Only
    /// a checkpoint says which those are.
    pub(crate) fn use_own_keys(&mut self, checkpoint: &str) {
        for (table, view) in self.tables.iter_mut().zip(&self.document.views) {
            if table.has_partitions()
                && let Some(stored) = StoredView::find(Some(checkpoint), &view.name)
                && stored.has_key_of(view)
                && let own_key = &view.key[..view.key.len().saturating_sub(stored.joined)]
                && let Some(id) = TextKey::new(view, own_key, MAX_ID_LEN)
            {
                table.id = id;
            }
        }
    }

    fn send_rows<B: Batch>(
        &self,
        batch: &mut B,
        places: &[Option<Place>],
        effects: &mut Effects,
    ) -> Result<(), Unsent> {
        let batch = &mut Tallied::new(batch);
        let tally = batch.tally.clone();
        let destinations = Destinations::new(self, places, effects);
        let mut sending = Sending::new(
            &self.client,
            &self.tables,
            places,
            &self.config,
            destinations,
        );
        if self.tables.iter().all(|table| table.embedders.is_empty()) {
            sending.push_all(batch)?;
        } else {
            self.send_embedded(&mut sending, places, batch)?;
        }
        sending.settle(batch)?;
        self.check_row_loss(batch, &tally)?;
        let destinations = sending.finish(batch, &tally)?;
        if self.purpose == Purpose::Repair {
            self.delete_strays(batch, places)?;
        }
        Ok(destinations.finish()?)
    }

    /// Tries a request at the end of a batch more than once, because a failure means that the whole batch is
    /// written again, which can be a large snapshot.
    pub(crate) fn persistently(
        &self,
        request: impl FnMut() -> Result<(), Trouble>,
    ) -> Result<(), Trouble> {
        convergent::retry(self.client.host(), Trouble::transient, request)
    }

    /// The error for an index that was deleted.
    pub(crate) fn lost(&self, view: usize, index: &str) -> Error {
        let message = format!(
            "index `{index}`, which the checkpoint names for view `{}`, was deleted. A worker \
             cannot rebuild it from the checkpoint: {START_AGAIN}",
            self.tables[view].view,
        );
        Error::permanent("no-index", message)
    }

    /// The error for documents that were written with other fields.
    pub(crate) fn unfit(&self, view: usize, why: &str) -> Error {
        let message = format!(
            "the stored documents of view `{}` do not fit the configured fields: {why}",
            self.tables[view].view
        );
        Error::permanent("schema-conflict", message).advise(
            "If you changed `fields`, change it back; otherwise run `mz-wasm-sink resnapshot`",
        )
    }

    /// Adds the fields of new columns, unless the batch replaces the index. Fails if the index cannot be
    /// used any more.
    fn add_fields(&mut self, info: &Info) -> Result<(), Error> {
        let active = self.control.incarnations().active;
        for (view, index) in active.into_iter().enumerate() {
            let is_replaced = info.snapshot_of.contains(&(view as u32));
            if is_replaced || index.is_none() || self.complete[view] == index {
                continue;
            }
            self.document.check_form(view)?;
            if let Some(name) = &index {
                if !self.exists(view, name)? {
                    return Err(convergent::missing(self, view, name));
                }
                self.adopt(view, name)?;
            }
            self.complete[view] = index;
        }
        Ok(())
    }
}
