//! Gathers what [the decision](super::decision) is made from. Nothing here changes anything.

use std::path::PathBuf;

use mz_sink_checkpoints::ledger::{FileLedger, PostgresLedger};
use mz_sink_config::provenance::Overridden;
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

use super::address::{self, absolute};
use super::home::Home;
use super::named::Partition;
use super::record::{self, Record};
use super::unreachable_store;
use crate::dead_letters::ownership;
use crate::{checkpoints, random_seed};

/// What a configuration and its component say about a sink.
#[derive(Clone, Debug)]
pub(super) struct Configured {
    pub(super) id: String,
    /// `None` until the component is loaded.
    pub(super) component: Option<String>,
    pub(super) sends_events: bool,
    pub(super) has_typed_values: bool,
    pub(super) is_leased: bool,
    pub(super) keeps_ledger: bool,
    pub(super) is_served: bool,
    pub(super) has_store: bool,
    pub(super) address: AddressDigest,
    /// `None` unless the dead letters are in a table.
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
    /// The identity that it gets if it is new.
    pub(super) drawn: Hex<16>,
}

impl Configured {
    pub(super) fn of(config: &Config, home: &Home<'_>) -> Self {
        let query = match config.source_settings().objects.first() {
            Some(ObjectRef::Query(sql)) => Some(address::of_query(sql)),
            _ => None,
        };
        let database = |name: &String| address::database(config, name);
        let of_letters =
            (config.dead_letter_store.as_ref()).map(|store| database(&store.connection));
        Self {
            has_one_database: config.ledger.connection().map(database) == of_letters,
            relative_address: of_letters.map(|database| address::relative_to(config, &database)),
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
            drawn: Hex((u128::from(random_seed()) << 64 | u128::from(random_seed())).to_be_bytes()),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Stored {
    /// Neither the target nor Materialize has been contacted.
    Unread,
    Missing,
    Found(Claimed),
}

/// The file or the table that the configuration names for dead letters.
#[derive(Clone, Debug)]
pub(super) struct NamedLetters {
    /// `None` for a table.
    pub(super) file: Option<PathBuf>,
    /// The owner of the dead letters that are stored under the plain sink id.
    pub(super) stamp: Option<Stamp>,
    /// Whether there are some that no stamp and no checkpoint accounts for, as a release leaves them.
    pub(super) has_unclaimed: bool,
}

#[derive(Clone, Debug)]
pub(super) struct Facts {
    pub(super) sink: Configured,
    pub(super) origin: Origin,
    pub(super) views: Vec<String>,
    /// Whether the writer is a command that leaves the state at the address that the checkpoint names.
    pub(super) keeps_owner: bool,
    /// The numeric settings of a leased sink that differ from those in the checkpoint.
    pub(super) changed_numbers: Vec<String>,
    /// The attributes whose stored embeddings come from another endpoint.
    pub(super) changed_endpoints: Vec<String>,
    pub(super) checkpoint: Stored,
    /// What another component has left in a `checkpoint.store` that this one does not use.
    pub(super) unused_checkpoint: Option<Claimed>,
    /// The records of this id, the latest first.
    pub(super) records: Vec<Record>,
    /// What a release without identities has left for this configuration.
    pub(super) released: Record,
    /// The records whose ledgers list the tag of a checkpoint that no record owns.
    pub(super) tagged: Vec<Record>,
    /// The ledgers in `ledger.store`.
    pub(super) ledgers: Vec<(Partition, Manifest)>,
    /// Whether a release without stamps has run another sink with that store, and not this one.
    pub(super) is_ledger_of_released_other: bool,
    /// Of a default ledger that no record may name.
    pub(super) default_stamp: Option<Stamp>,
    pub(super) named_letters: Option<NamedLetters>,
    /// The records of other ids, of the same user or tenant.
    pub(super) neighbors: Vec<Record>,
}

impl Facts {
    /// What this machine knows without a connection.
    pub(super) fn local(config: &Config, home: &Home<'_>, sink: Configured) -> Self {
        let path = config.dead_letter.path.as_deref();
        let file = path.filter(|_| !config.has_default_dead_letters());
        let is_named = file.is_some() || config.dead_letter_store.is_some();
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
            released: home.released(true),
            tagged: Vec::new(),
            ledgers: Vec::new(),
            is_ledger_of_released_other: false,
            default_stamp: None,
            named_letters: is_named.then(|| NamedLetters {
                file: file.map(absolute),
                stamp: None,
                has_unclaimed: false,
            }),
            neighbors: Vec::new(),
        }
    }

    /// Adds what a writer has found, and the stamps. Fails if a store cannot be read.
    pub(super) async fn complete(
        &mut self,
        config: &Config,
        home: &Home<'_>,
        database: Option<PostgresLedger>,
        opening: Opening<'_>,
    ) -> Result<(), SessionError> {
        let claimed = opening.stored.map(Claimed::of);
        let owner = claimed.as_ref().and_then(|it| it.owner);
        self.origin = opening.origin.clone();
        self.views = opening.views.iter().map(|it| it.name.clone()).collect();
        self.released = home.released(claimed.is_some() && owner.is_none());

        let has_identity = |it: &Record| it.identity() == owner.map(|it| it.identity);
        if let Some(tag) = claimed.as_ref().and_then(|it| it.tag.as_deref())
            && !self.records.iter().any(has_identity)
        {
            for record in [home.released(false)].into_iter().chain(home.candidates()) {
                let manifest = manifest_in(record.ledger.as_ref(), owner).await?;
                if manifest.is_some_and(|it| it.belongs_to(Some(tag))) {
                    self.tagged.push(record);
                }
            }
        }
        match (database, &config.ledger.store) {
            (Some(mut database), _) => {
                let rows = readable(database.list().await, owner)?.into_iter();
                let parse = |(key, ledger): (String, _)| {
                    Some((Partition::of_key(&key, &config.sink_id)?, ledger))
                };
                self.ledgers = rows.filter_map(parse).collect();
            }
            (None, Some(LedgerStore::File(path))) => {
                let path = absolute(path);
                self.is_ledger_of_released_other =
                    claimed.is_none() && !home.is_served && home.is_released_by_other(&path);
                for file in record::files(path.parent().unwrap_or(&path)) {
                    if let Some(partition) = Partition::of_file(&file, &path) {
                        let manifest = manifest_in(Some(&file), owner).await?;
                        self.ledgers.extend(manifest.map(|it| (partition, it)));
                    }
                }
            }
            (None, _) if owner.is_none() => {
                let beside = home.ledger_beside_checkpoint().filter(|it| it.exists());
                let manifest =
                    manifest_in(beside.as_ref().or(self.released.ledger.as_ref()), owner).await?;
                self.default_stamp = manifest.and_then(|it| it.stamp);
            }
            (None, _) => {}
        }
        if let Some(letters) = &mut self.named_letters {
            // Only a claim would take them. An operator can still look at them.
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
        // A tenant can have thousands of sinks, and one that came later would have left its mark.
        let is_current = |record: &Record| {
            (record.location, &record.numbers) == (Some(self.sink.location), &self.sink.numbers)
                && record.superseded_by.is_none()
        };
        if !(home.is_served && self.records.first().is_some_and(is_current)) {
            self.neighbors = home.neighbors();
        }
        self.checkpoint = claimed.map_or(Stored::Missing, Stored::Found);
        Ok(())
    }
}

/// A damaged ledger is rebuilt. One that the sink may not use is reported by the worker, which then leaves
/// it alone, so it matters here only if the checkpoint names no `owner`.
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
    path: Option<&PathBuf>,
    owner: Option<Owner>,
) -> Result<Option<Manifest>, SessionError> {
    let Some(path) = path.filter(|path| path.is_file()) else {
        return Ok(None);
    };
    let stored = FileLedger::new(path.clone(), Vec::new()).load(None).await;
    Ok(readable(stored, owner)?.and_then(|stored| Manifest::parse(&stored.json).ok()))
}
