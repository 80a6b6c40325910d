//! Implements [`Sink`]: opens the namespaces, and coordinates the steps of a write.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

use mz_sink_guest::convergent::{
    self, CleanupState, Commit, Control, Names, Place, Stored, Target, Unsent,
};
use mz_sink_guest::embeddings::lost_source;
use mz_sink_guest::wording::report_rejected_null_keys;
use mz_sink_guest::{
    Batch, Clock, Context, Description, Error, Guarantee, Http, Info, Level, Log, Sink, StoredView,
};

use crate::checkpoint::ControlDocument;
use crate::client::{Client, Trouble};
use crate::config::Config;
use crate::exact;
use crate::findings::Findings;
use crate::incarnation;
use crate::inventory::Inventory;
use crate::namespace_settings::Pinning;
use crate::pointers::Pointers;
use crate::requests;
use crate::schema::{self, Table};
use crate::schema_updates::SchemaState;
use crate::tenants::registry::RegistryState;
use crate::tenants::template;
use crate::token_rate::TokenRate;
use crate::types::AttributeType;

/// The turbopuffer sink. `H` provides HTTP, a clock and a log.
pub struct Turbopuffer<H> {
    pub(crate) config: Config,
    pub(crate) client: Client<H>,
    pub(crate) tables: Vec<Table>,
    /// Names the incarnations of each view.
    pub(crate) names: Vec<Names>,
    pub(crate) control: Control,
    pub(crate) document: ControlDocument,
    pub(crate) inventory: Inventory,
    pub(crate) registry_state: RegistryState,
    pub(crate) schemas: SchemaState,
    pub(crate) token_rate: TokenRate,
    pub(crate) cleanup: CleanupState,
    /// The namespaces to which this instance has applied `pinning`.
    pub(crate) pinned: BTreeSet<String>,
    /// The pinning that new namespaces inherit from those that they replace, until it is applied.
    pub(crate) inherited_pinning: RefCell<BTreeMap<String, Pinning>>,
    /// The epoch of this worker, from the last batch.
    pub(crate) epoch: u64,
    /// Whether the current batch is a snapshot that a failed commit should not restart.
    pub(crate) is_long_snapshot: bool,
    /// Whether the current batch only prepares a repair, while a worker keeps committing.
    pub(crate) prepares_repair: bool,
    /// For each view, the incarnations whose embeddings its snapshot can reuse.
    pub(crate) vector_sources: Vec<Vec<String>>,
    /// A view has lost the sources of a transform. Only writes of data fail, so that `retire` works.
    lost_source: Option<Error>,
    /// A view has lost its tenant column. As with `lost_source`, only writes of data fail.
    pub(crate) unroutable: Option<Error>,
}

impl<H: Http + Clock + Log> Sink for Turbopuffer<H> {
    type Host = H;
    type Config = Config;

    fn describe() -> Description {
        let version = env!("CARGO_PKG_VERSION");
        Description::keyed("turbopuffer", version, Guarantee::Convergent)
    }

    fn open(host: H, context: Context<Config>) -> Result<(Self, Option<String>), Error> {
        let Context {
            sink_id,
            config,
            views,
        } = context;
        config.check()?;
        let bases = incarnation::bases(&config, &views)?;
        let control = config.control_namespace();
        let names = bases
            .iter()
            .map(|base| Names::new(base, &control, &sink_id));
        let template = template::parse(&config.namespace);
        let unroutable = views
            .iter()
            .find_map(|view| template.as_ref()?.column_of(view).err());
        let client = Client::new(host, &config)?;
        let mut findings = Findings::default();
        config.warn_of_unknown_options(client.host());
        report_rejected_null_keys(client.host(), &views);
        // Settings are checked before the first request. The control document then decides the type of a
        // `numeric`, and a string allows all settings that a float allows.
        let tables = schema::tables(&config, &views, AttributeType::String, &mut findings);
        findings.refuse(client.host())?;
        let mut sink = Turbopuffer {
            client,
            tables,
            names: names.collect(),
            control: Control::new(views.len()),
            document: ControlDocument::new(
                control,
                &sink_id,
                Pointers::new(&views),
                template.is_some(),
            ),
            inventory: Inventory::default(),
            registry_state: RegistryState::new(&sink_id),
            schemas: SchemaState::default(),
            token_rate: TokenRate::new(config.embedding_tokens_per_minute),
            cleanup: CleanupState::new(&config.retired_grace, config.tombstone_grace.as_deref())?,
            pinned: BTreeSet::new(),
            inherited_pinning: RefCell::default(),
            epoch: 0,
            is_long_snapshot: false,
            prepares_repair: false,
            lost_source: None,
            unroutable,
            vector_sources: vec![Vec::new(); views.len()],
            config,
        };
        let stored = convergent::open(&mut sink)?;
        if !sink.document.has_string_numerics.get() {
            sink.tables = schema::tables(&sink.config, &views, AttributeType::Float, &mut findings);
            findings.refuse(sink.client.host())?;
        }
        sink.warn_of_string_numbers();
        sink.warn_of_unapplied_settings();
        sink.lost_source = lost_source(&sink.config.transforms, &views, sink.control.text());
        findings.add(sink.unroutable.clone().map_or(Ok(()), Err));
        findings.extend(schema::check_column_settings(
            &sink.config,
            &views,
            &sink.tables,
        ));
        if StoredView::all(stored.as_deref()).is_empty() {
            findings.refuse(sink.client.host())?;
        }
        findings.report(sink.client.host(), Level::Warn);
        Ok((sink, stored))
    }

    fn checkpoint(&mut self) -> Result<Option<String>, Error> {
        convergent::checkpoint(self)
    }

    fn write<B: Batch>(
        &mut self,
        batch: &mut B,
        expected: Option<&str>,
        next: &str,
    ) -> Result<(), Error> {
        let info = batch.info();
        if let Some(error) = self.lost_source.as_ref()
            && info.upper > info.lower
        {
            return Err(error.clone());
        }
        self.prepares_repair = expected == Some(next);
        // A worker is still running while a repair is prepared, so leave the schema updates to it.
        let updates_schemas = info.upper > info.lower && !self.prepares_repair;
        if updates_schemas {
            self.check_template(|view| info.snapshot_of.contains(&(view as u32)))?;
            self.begin_schema_updates()?;
        }
        for table in &mut self.tables {
            template::detect_padding(table, next);
        }
        self.epoch = info.epoch;
        let host = self.client.host();
        let known = self.control.incarnations();
        for (attribute, namespace) in self.document.pointers.stored() {
            if !known.is_active(&namespace) {
                let message = "a view was removed: the control document no longer names its namespace, \
                               which is deleted after `retired_grace`. If one view remains, `active` names that one";
                host.log(
                    Level::Warn,
                    message,
                    &[("attribute", &attribute), ("namespace", &namespace)],
                );
                self.control.retire([namespace], host.now_ms());
            }
        }
        self.is_long_snapshot = false;
        self.client.throttle.reset();
        let written = convergent::write(self, batch, expected, next);
        self.client.waits_for_quota.set(false);
        written?;
        if updates_schemas {
            self.continue_schema_updates();
        } else if info.rows == 0 && info.upper > self.client.host().now_ms() {
            self.update_schemas_before_refresh();
        }
        Ok(())
    }
}

impl<H: Http + Clock + Log> Target for Turbopuffer<H> {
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
        before: Option<&Stored>,
        next: &Stored,
        commit: Commit,
    ) -> Result<bool, Error> {
        // Pinning is billed, so it waits until the snapshot is complete.
        for namespace in next.incarnations.active.iter().flatten() {
            if before.is_none_or(|before| !before.incarnations.is_active(namespace)) {
                self.apply_pinning(namespace);
            }
        }
        let replace = || self.document.replace(&self.client, before, next, commit);
        if self.is_long_snapshot {
            convergent::retry_commit(self.client.host(), replace)
        } else {
            replace()
        }
    }

    fn exists(&mut self, _: usize, namespace: &str) -> Result<bool, Error> {
        if self.registry().template_of(namespace)?.is_some() {
            return Ok(true);
        }
        let exists = self.client.exists(namespace);
        exists.map_err(Trouble::of_idempotent)
    }

    fn create(&mut self, view: usize, info: &Info, next: &str) -> Result<String, Error> {
        exact::check(&self.tables[view])?;
        self.vector_sources[view] = self.prepare_snapshot(view)?;
        for warning in self.snapshot_warnings(view) {
            self.client.host().log(Level::Warn, &warning, &[]);
        }
        let name = self.names[view].name(info, next);
        let message = if self.template().is_some() {
            self.register_incarnation(&self.tables[view], &name)?;
            "loading a snapshot into a new namespace for each tenant"
        } else {
            self.record_loading(&name)?;
            let writing = self
                .client
                .start_create(&name, &self.tables[view], &self.config);
            let created = writing.wait_created(&self.config);
            created.map_err(Trouble::of_idempotent)?;
            if let Some(former) = self.control.incarnations().active.swap_remove(view) {
                let inherited = self.inherit(&self.tables[view], &[(former, name.clone())]);
                inherited.inspect_err(|_| self.discard_snapshot(&name))?;
            }
            "loading a snapshot into a new namespace"
        };
        let fields = [("view", &*self.tables[view].view), ("namespace", &name)];
        self.client.host().log(Level::Info, message, &fields);
        Ok(name)
    }

    fn send<B: Batch>(&mut self, batch: &mut B, places: &[Option<Place>]) -> Result<(), Unsent> {
        // `write` does not check a replay or repair, and may have read a newer control document since.
        self.check_template(|view| places[view].as_ref().is_some_and(|place| place.is_new))?;
        let sent = requests::send_all(self, batch, places);
        if matches!(&sent, Err(Unsent::Error(Error::Permanent(failure))) if failure.code == "no-namespace")
        {
            // A newer worker may have retired the tenant's namespace.
            self.confirm_epoch()?;
        }
        let sent = sent?;
        self.is_long_snapshot = sent.is_long_snapshot;
        self.await_index(places, sent.loads)
    }

    /// A late write cannot create the namespace again: rows are sent with `create_namespace = false`.
    fn discard(&mut self, name: &str) {
        self.discard_snapshot(name);
    }

    fn gone(&mut self, view: usize, namespace: &str) -> Error {
        self.document.gone(&self.tables[view].view, namespace)
    }

    fn unnamed(&self, view: usize) -> Error {
        self.document.unnamed(&self.tables[view].view)
    }
}
