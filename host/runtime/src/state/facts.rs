//! Gathers the inputs of [the decision](super::decision) about which sink a configuration refers
//! to. This module only reads.

use std::path::PathBuf;

use mz_sink_checkpoints::ledger::FileLedger;
use mz_sink_config::provenance::{CommandLine, Overridden};
use mz_sink_config::{Config, LedgerStore};
use mz_sink_core::catalog::ObjectRef;
use mz_sink_core::ledger::Manifest;
use mz_sink_core::owner::{
    AddressDigest, Claimed, Hex, LocationDigest, Origin, Owner, QueryDigest, ReceiverDigest,
    RelativeAddressDigest, ServerDigest, Stamp, TargetDigest,
};
use mz_sink_core::session::SessionError;
use mz_sink_driver::CheckpointStore as _;
use mz_sink_driver::ledger::{LedgerStore as _, StoreError};
use mz_sink_driver::state::{Intent, Opening};

use super::State;
use super::address::{self, absolute};
use super::home::Home;
use super::named::Partition;
use super::record::{self, Record};
use super::routing::Routes;
use crate::dead_letters::ownership;
use crate::failure::unreachable_store;
use crate::{checkpoints, random_seed};

/// The properties of a sink that follow from its configuration and its component.
#[derive(Clone, Debug)]
pub(super) struct Configured {
    pub(super) id: String,
    /// The component's name, or `None` until the component is loaded.
    pub(super) component: Option<String>,
    pub(super) sends_events: bool,
    pub(super) has_typed_values: bool,
    pub(super) is_leased: bool,
    pub(super) keeps_ledger: bool,
    pub(super) is_served: bool,
    pub(super) has_store: bool,
    pub(super) address: AddressDigest,
    /// The checkpoint's address relative to the dead letters' database, or `None` if the dead
    /// letters are not in a table.
    pub(super) relative_address: Option<RelativeAddressDigest>,
    /// Whether the ledger is in the same database as the dead letters.
    pub(super) has_one_database: bool,
    pub(super) target: TargetDigest,
    pub(super) location: LocationDigest,
    pub(super) server: ServerDigest,
    pub(super) credentials: Option<Hex<2>>,
    pub(super) numbers: Option<String>,
    pub(super) receiver: Option<ReceiverDigest>,
    pub(super) query: Option<QueryDigest>,
    pub(super) overrides: Option<Overridden>,
    pub(super) command_line: Option<CommandLine>,
    /// Empty until the component is loaded.
    pub(super) routes: Routes,
    pub(super) objects: Vec<String>,
    /// Like `location`, but without the queries of URLs.
    pub(super) base_location: LocationDigest,
    /// A random identity, which the sink gets if it turns out to be new.
    pub(super) fresh_identity: Hex<16>,
}

impl Configured {
    pub(super) fn of(config: &Config, home: &Home<'_>) -> Self {
        let query = match config.source.objects().first() {
            Some(ObjectRef::Query(sql)) => Some(address::of_query(sql)),
            _ => None,
        };
        let database = |name: &String| address::database(config, name);
        let dead_letter_database =
            (config.dead_letter.store.as_ref()).map(|store| database(&store.connection));
        Self {
            has_one_database: config.ledger.connection().map(database) == dead_letter_database,
            relative_address: dead_letter_database
                .map(|database| address::relative_to(config, &database)),
            numbers: None,
            id: config.sink_id.clone(),
            component: None,
            sends_events: false,
            has_typed_values: false,
            is_leased: false,
            keeps_ledger: false,
            is_served: home.is_served,
            has_store: config.checkpoint.store.is_some(),
            address: address::of_checkpoint(config),
            target: address::of_target(config),
            location: address::of_location(config),
            server: address::of_server(config),
            credentials: address::of_credentials(config),
            receiver: address::of_receiver(config),
            query,
            overrides: config.provenance.overrides,
            command_line: config.provenance.command_line.clone(),
            routes: Routes::default(),
            objects: (config.source.views().into_iter())
                .map(|view| view.object.description())
                .collect(),
            base_location: address::of_base_location(config),
            fresh_identity: Hex(
                (u128::from(random_seed()) << 64 | u128::from(random_seed())).to_be_bytes(),
            ),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(clippy::large_enum_variant, reason = "a start has only one")]
pub(super) enum Stored {
    /// The checkpoint has not been read, and neither the target nor Materialize has been contacted.
    Unread,
    Missing,
    Found(Claimed),
}

/// The file or the table that the configuration names for dead letters.
#[derive(Clone, Debug)]
pub(super) struct NamedDeadLetters {
    /// The path of the dead-letter file, or `None` if the store is a table.
    pub(super) file: Option<PathBuf>,
    /// The owner of the dead letters that are stored under the plain sink id.
    pub(super) stamp: Option<Stamp>,
    /// Whether the store has dead letters that no owner stamp or checkpoint accounts for. Older
    /// releases leave such dead letters behind.
    pub(super) has_unclaimed: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) sink: Configured,
    pub(super) origin: Origin,
    pub(super) views: Vec<String>,
    /// Whether to keep the owner recorded in the checkpoint, so that the ledger and dead letters
    /// are not copied to a new address. Set for repairs and checkpoint edits, unless they import a
    /// checkpoint or may move the sink.
    pub(super) keeps_owner: bool,
    /// The numeric settings of a leased sink that differ from those in the checkpoint.
    pub(super) changed_numbers: Vec<String>,
    /// The attributes whose stored embeddings were not computed by the configured embeddings
    /// endpoint.
    pub(super) changed_endpoints: Vec<String>,
    pub(super) checkpoint: Stored,
    /// A checkpoint left in `checkpoint.store` by another component. The current component does not
    /// use that store.
    pub(super) unused_checkpoint: Option<Claimed>,
    /// This machine's records for the sink id, the latest first.
    pub(super) records: Vec<Record>,
    /// A record of the state files that an older release left for this configuration. Those
    /// releases predate sink identities.
    pub(super) legacy: Record,
    /// The records whose ledger contains the checkpoint's tag. Only collected if no record has the
    /// sink identity that the checkpoint names.
    pub(super) tagged: Vec<Record>,
    /// The manifest of each ledger in `ledger.store`, with its partition.
    pub(super) ledgers: Vec<(Partition, Manifest)>,
    /// Whether the records of older releases show that only other sinks have used the
    /// `ledger.store` file. Those releases wrote no owner stamps.
    pub(super) is_legacy_ledger_of_other_sink: bool,
    /// The owner stamp of the ledger at the default path. That ledger may exist without a record.
    /// Only read if the checkpoint names no owner.
    pub(super) default_stamp: Option<Stamp>,
    pub(super) named_dead_letters: Option<NamedDeadLetters>,
    /// The records of the other sink ids that belong to the same user or tenant.
    pub(super) neighbors: Vec<Record>,
    /// The neighbor that this command probably means, although another query in its URL or another
    /// first view has derived a new sink id.
    pub(super) predecessor: Option<Record>,
}

impl Facts {
    /// Collects the facts that are available on this machine without a connection.
    pub(super) fn local(config: &Config, home: &Home<'_>, sink: Configured) -> Self {
        let path = config.dead_letter.path.as_deref();
        let file = if config.has_default_dead_letters() {
            None
        } else {
            path
        };
        let is_named = file.is_some() || config.dead_letter.store.is_some();
        Self {
            sink,
            origin: Origin::default(),
            views: Vec::new(),
            keeps_owner: false,
            changed_numbers: Vec::new(),
            changed_endpoints: Vec::new(),
            checkpoint: Stored::Unread,
            unused_checkpoint: None,
            records: home.records.clone(),
            legacy: home.legacy(true),
            tagged: Vec::new(),
            ledgers: Vec::new(),
            is_legacy_ledger_of_other_sink: false,
            default_stamp: None,
            named_dead_letters: is_named.then(|| NamedDeadLetters {
                file: file.map(absolute),
                stamp: None,
                has_unclaimed: false,
            }),
            neighbors: Vec::new(),
            predecessor: None,
        }
    }

    /// Adds the facts from `opening`, such as the stored checkpoint, and reads the owner stamps
    /// from the ledger and dead-letter stores. Fails if a store cannot be read.
    pub(super) async fn complete(
        &mut self,
        state: &State,
        home: &Home<'_>,
        opening: Opening<'_>,
    ) -> Result<(), SessionError> {
        let config = &*state.config;
        let ledger = &state.ledger_file;
        let claimed = opening.stored.map(Claimed::of);
        let owner = claimed.as_ref().and_then(|claimed| claimed.owner);
        self.origin = opening.origin.clone();
        self.views = opening.views.iter().map(|view| view.name.clone()).collect();
        self.legacy = home.legacy(claimed.is_some() && owner.is_none());

        let has_identity = |record: &Record| record.identity() == owner.map(|owner| owner.identity);
        if let Some(tag) = claimed.as_ref().and_then(|claimed| claimed.tag.as_deref())
            && !self.records.iter().any(has_identity)
        {
            for record in [home.legacy(false)].into_iter().chain(home.candidates()) {
                let manifest = manifest_in(ledger, record.ledger.as_ref(), owner).await?;
                if manifest.is_some_and(|manifest| manifest.belongs_to(Some(tag))) {
                    self.tagged.push(record);
                }
            }
        }
        match (state.database(), &config.ledger.store) {
            (Some(mut database), _) => {
                let rows = readable(database.list().await, owner)?.into_iter();
                let parse = |(key, ledger): (String, _)| {
                    Some((Partition::of_key(&key, &config.sink_id)?, ledger))
                };
                self.ledgers = rows.filter_map(parse).collect();
            }
            (None, Some(LedgerStore::File(path))) => {
                let path = absolute(path);
                self.is_legacy_ledger_of_other_sink = claimed.is_none()
                    && !home.is_served
                    && home.is_legacy_ledger_of_other_sink(&path);
                for file in record::files(path.parent().unwrap_or(&path)) {
                    if let Some(partition) = Partition::of_file(&file, &path) {
                        let manifest = manifest_in(ledger, Some(&file), owner).await?;
                        self.ledgers
                            .extend(manifest.map(|manifest| (partition, manifest)));
                    }
                }
            }
            (None, _) if owner.is_none() => {
                let beside = home.ledger_beside_checkpoint().filter(|file| file.exists());
                let file = beside.as_ref().or(self.legacy.ledger.as_ref());
                let manifest = manifest_in(ledger, file, owner).await?;
                self.default_stamp = manifest.and_then(|manifest| manifest.stamp);
            }
            (None, _) => {}
        }
        if let Some(letters) = &mut self.named_dead_letters {
            // Check for dead letters without an owner only before the sink's first claim, which
            // would adopt them. Commands that do not claim the sink may still read such dead
            // letters.
            let may_take =
                claimed.is_none() && matches!(opening.intent, Intent::Run | Intent::Steer);
            (letters.stamp, letters.has_unclaimed) = ownership::inspect(config, may_take).await?;
        }
        if claimed.is_none()
            && !(self.sink.sends_events || self.sink.is_leased)
            && let Some(store) = &config.checkpoint.store
            && let Ok(mut store) = checkpoints::open(config, store)
        {
            let stored = store.read().await;
            let stored = stored.map_err(|error| SessionError::of_sink("checkpoint", error))?;
            self.unused_checkpoint = stored.as_deref().map(Claimed::of);
        }
        // Under `serve`, avoid reading the other sinks' records, because a tenant can have
        // thousands. They are not needed if this sink's record is current: any sink that wrote to
        // the target later would have marked it as superseded.
        let is_current = |record: &Record| {
            (record.location, &record.numbers) == (Some(self.sink.location), &self.sink.numbers)
                && record.superseded_by.is_none()
        };
        if !(home.is_served && self.records.first().is_some_and(is_current)) {
            self.neighbors = home.neighbors();
        }
        self.checkpoint = claimed.map_or(Stored::Missing, Stored::Found);
        let similar = self
            .same_but_for_id()
            .filter(|other| other.may_have_committed());
        self.predecessor = similar
            .max_by_key(|other| record::modified(&other.path))
            .cloned();
        Ok(())
    }
}

/// Converts the result of reading a ledger. A corrupt ledger counts as empty, because it is rebuilt
/// later. An unusable ledger also counts as empty if the checkpoint names an `owner`, because the
/// worker reports and ignores it. Any other error is returned.
fn readable<T: Default>(
    read: Result<T, StoreError>,
    owner: Option<Owner>,
) -> Result<T, SessionError> {
    match read {
        Err(StoreError::Transient(why)) => Err(unreachable_store("ledger", why)),
        Err(StoreError::Unusable(why)) if owner.is_none() => Err(SessionError::Ledger(why)),
        read => Ok(read.unwrap_or_default()),
    }
}

async fn manifest_in(
    presumed: &FileLedger,
    path: Option<&PathBuf>,
    owner: Option<Owner>,
) -> Result<Option<Manifest>, SessionError> {
    let Some(path) = path.filter(|path| path.is_file()) else {
        return Ok(None);
    };
    let stored = presumed.or_at(path).load().await;
    Ok(readable(stored, owner)?.and_then(|stored| Manifest::parse(&stored.json).ok()))
}
