//! All indices, in memory.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, Hasher};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use serde_json::{Value, json};

use crate::error::{Refusal, Result};
use crate::mapping::Mapping;
use crate::pits::Pits;
use crate::query::Query;
use crate::settings::{Block, Settings};
use crate::shard::{Document, Shard};
use crate::templates::Templates;

/// The indices by name.
pub(crate) type Indices = BTreeMap<String, Index>;

/// All indices, and the points in time of searches.
#[derive(Default)]
pub(crate) struct Cluster {
    indices: RwLock<Indices>,
    pits: Mutex<Pits>,
    /// `cluster.blocks.create_index`, which OpenSearch sets while the disks of all nodes are nearly full.
    pub(crate) blocks_new_indices: AtomicBool,
    pub(crate) templates: Mutex<Templates>,
    /// The fields that each ingest pipeline converts to lower case.
    pub(crate) pipelines: Mutex<BTreeMap<String, Vec<String>>>,
    /// The indices of each snapshot, by repository.
    pub(crate) repositories: Mutex<BTreeMap<String, BTreeMap<String, Indices>>>,
}

impl Cluster {
    pub(crate) fn read(&self) -> RwLockReadGuard<'_, Indices> {
        self.indices.read().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn write(&self) -> RwLockWriteGuard<'_, Indices> {
        self.indices.write().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn pits(&self) -> MutexGuard<'_, Pits> {
        self.pits.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Another name for an index.
#[derive(Clone, Debug)]
pub(crate) struct Alias {
    /// The definition as it was given.
    pub(crate) definition: Value,
    /// The filter of searches through this alias.
    pub(crate) query: Option<Query>,
}

impl Alias {
    /// Whether it was declared as the index for writes, or as none.
    pub(crate) fn is_write_index(&self) -> Option<bool> {
        self.definition["is_write_index"].as_bool()
    }

    pub(crate) fn is_hidden(&self) -> bool {
        self.definition["is_hidden"] == true
    }
}

/// One index.
#[derive(Debug)]
pub(crate) struct Index {
    pub(crate) name: String,
    pub(crate) uuid: String,
    /// Set by a restore over the closed index.
    pub(crate) history_uuid: Option<String>,
    pub(crate) settings: Settings,
    pub(crate) mapping: Mapping,
    pub(crate) aliases: BTreeMap<String, Alias>,
    pub(crate) is_closed: bool,
    shards: Vec<Mutex<Shard>>,
}

impl Index {
    pub(crate) fn new(name: &str, settings: Settings, mapping: Mapping) -> Self {
        static COUNT: AtomicU64 = AtomicU64::new(0);
        let number = COUNT.fetch_add(1, Ordering::Relaxed);
        let shards = (0..settings.shards()).map(|_| Mutex::default());
        Self {
            name: name.to_owned(),
            uuid: format!("emulated-index-{number:07}"),
            history_uuid: None,
            shards: shards.collect(),
            settings,
            mapping,
            aliases: BTreeMap::new(),
            is_closed: false,
        }
    }

    /// An open copy with a new UUID.
    pub(crate) fn copy(&self) -> Self {
        let shards = self
            .shards
            .iter()
            .map(|shard| Mutex::new(locked(shard).clone()));
        Self {
            shards: shards.collect(),
            aliases: self.aliases.clone(),
            ..Self::new(&self.name, self.settings.clone(), self.mapping.clone())
        }
    }

    /// The shard of a document. Without a routing value, its id decides.
    pub(crate) fn shard(&self, id: &str, routing: Option<&str>) -> MutexGuard<'_, Shard> {
        let mut hash = foldhash::fast::FixedState::default().build_hasher();
        hash.write(routing.unwrap_or(id).as_bytes());
        let number = hash.finish() % self.shards.len() as u64;
        locked(&self.shards[number as usize])
    }

    /// Makes all changes visible to searches.
    pub(crate) fn refresh(&self) {
        for shard in &self.shards {
            locked(shard).refresh(std::time::Duration::ZERO);
        }
    }

    /// What a search sees, in any order.
    pub(crate) fn visible(&self) -> Vec<Arc<Document>> {
        let interval = self.settings.refresh_interval().unwrap_or_default();
        let mut documents = Vec::new();
        for shard in &self.shards {
            let mut shard = locked(shard);
            if let Some(interval) = interval {
                shard.refresh(interval);
            }
            documents.extend(shard.visible().cloned());
        }
        documents
    }

    /// Rejects everything when the index is closed.
    pub(crate) fn check_open(&self) -> Result<()> {
        match self.is_closed {
            true => Err(Refusal::closed(&self.name)),
            false => Ok(()),
        }
    }

    /// Rejects writes of documents that a block or the state of the index does not allow.
    pub(crate) fn check_writable(&self) -> Result<()> {
        self.check_open()?;
        self.check_block(self.settings.write_block())
    }

    /// Rejects changes of mappings and aliases.
    pub(crate) fn check_changeable(&self) -> Result<()> {
        self.check_block(self.settings.change_block())
    }

    /// Rejects the deletion of the index.
    pub(crate) fn check_deletable(&self) -> Result<()> {
        self.check_block(self.settings.delete_block())
    }

    fn check_block(&self, block: Option<Block>) -> Result<()> {
        let Some((status, why)) = block else {
            return Ok(());
        };
        let reason = format!("index [{}] blocked by: [{why}];", self.name);
        Err(Refusal::new(status, "cluster_block_exception", reason))
    }

    pub(crate) fn aliases_json(&self) -> Value {
        let aliases = self.aliases.iter();
        let aliases = aliases.map(|(name, alias)| (name.clone(), alias.definition.clone()));
        Value::Object(aliases.collect())
    }

    pub(crate) fn to_json(&self, has_uuid: bool) -> Value {
        let mut settings = self.settings.to_json();
        if has_uuid {
            settings["index"]["uuid"] = json!(self.uuid);
        }
        if let Some(uuid) = &self.history_uuid {
            settings["index"]["history"] = json!({ "uuid": uuid });
        }
        settings["index"]["provided_name"] = json!(self.name);
        json!({
            "aliases": self.aliases_json(),
            "mappings": self.mapping.to_json(),
            "settings": settings,
        })
    }

    pub(crate) fn exists_already(&self) -> Refusal {
        let reason = format!("index [{}/{}] already exists", self.name, self.uuid);
        Refusal::new(400, "resource_already_exists_exception", reason).about(&self.name)
    }
}

pub(crate) fn locked<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Finds the index for writes through a name: an index, or an alias with one index for writes.
pub(crate) fn write_target<'a>(
    indices: &'a Indices,
    name: &str,
    requires_alias: bool,
) -> Result<Option<&'a Index>> {
    if let Some(index) = indices.get(name) {
        return match requires_alias {
            true => Err(Refusal::no_alias(name)),
            false => Ok(Some(index)),
        };
    }
    let members = indices.values();
    let members = members.filter_map(|index| Some((index, index.aliases.get(name)?)));
    let members: Vec<_> = members.collect();
    let declared = members
        .iter()
        .find(|(_, a)| a.is_write_index() == Some(true));
    match (declared, members.as_slice()) {
        (Some((index, _)), _) => Ok(Some(index)),
        (None, []) if requires_alias => Err(Refusal::no_alias(name)),
        (None, []) => Ok(None),
        (None, [(index, alias)]) if alias.is_write_index().is_none() => Ok(Some(index)),
        _ => Err(Refusal::illegal(format!(
            "no write index is defined for alias [{name}]. The write index may be explicitly \
             disabled using is_write_index=false or the alias points to multiple indices without \
             one being designated as a write index"
        ))),
    }
}
