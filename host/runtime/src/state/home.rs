//! The folder of one tenant and sink id, and the default locations of its files.
//!
//! ```text
//!  run:    STATE/SINK_ID.sink/IDENTITY-ADDRESS.{json,ledger,dead-letters.jsonl}
//!          STATE/SINK_ID-DIGEST.{json,ledger,dead-letters.jsonl}     of releases; adopted in place
//!  serve:  state_dir/TENANT/NAME/state.json                          the first sink with that name
//!          state_dir/TENANT/NAME/IDENTITY-ADDRESS.json               another environment or component
//! ```

use std::cmp::Reverse;
use std::env;
use std::path::PathBuf;

use mz_sink_config::{CheckpointStore, Config};
use mz_sink_core::message::shell_word;
use mz_sink_core::owner::{Hex, Owner};
use mz_sink_core::recovery::Runner;

use super::address::{self, absolute};
use super::decision::Decision;
use super::record::{self, Record};
use crate::escape::one_line;

pub(super) const DEAD_LETTERS: &str = "dead-letters.jsonl";

pub(super) fn state_directory() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    // systemd sets the first for a unit with `StateDirectory=`.
    let of_unit = variable("STATE_DIRECTORY").and_then(|paths| env::split_paths(&paths).next());
    let of_user = variable("XDG_STATE_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(env::home_dir()?.join(".local/state")));
    of_unit.or(of_user.map(|base| base.join("mz-wasm-sink")))
}

/// A file of a sink's state.
#[derive(Clone, Debug)]
pub(super) struct Location {
    pub(super) own: PathBuf,
    /// What stands in for it until the claim, after which it is copied.
    pub(super) borrowed: Option<PathBuf>,
}

impl Location {
    fn at(own: PathBuf) -> Self {
        Self {
            own,
            borrowed: None,
        }
    }

    pub(super) fn readable(&self) -> &PathBuf {
        self.borrowed.as_ref().unwrap_or(&self.own)
    }
}

pub(super) struct Home<'a> {
    config: &'a Config,
    root: PathBuf,
    pub(super) folder: PathBuf,
    pub(super) is_served: bool,
    pub(super) records: Vec<Record>,
}

impl<'a> Home<'a> {
    pub(super) fn read(config: &'a Config) -> Self {
        let root = state_directory().unwrap_or_else(|| config.path().with_file_name("."));
        let root = std::path::absolute(&root).unwrap_or(root);
        let served = config
            .buffer
            .dir
            .clone()
            .filter(|_| config.source_settings().runner == Runner::Supervisor);
        let is_served = served.is_some();
        // The suffix keeps the ids `.` and `..` inside the directory.
        let folder = served.unwrap_or_else(|| root.join(format!("{}.sink", config.sink_id)));
        let mut records = Record::all_in(&folder);
        records.retain(|it| it.owner.is_some() && it.sink_id == config.sink_id);
        Self {
            config,
            root,
            folder,
            is_served,
            records,
        }
    }

    fn file(&self, Owner { identity, address }: Owner, extension: &str) -> PathBuf {
        self.folder
            .join(format!("{identity}-{address}.{extension}"))
    }

    pub(super) fn record_file(&self, owner: Owner) -> PathBuf {
        match self.records.iter().find(|it| it.owner == Some(owner)) {
            Some(record) => record.path.clone(),
            None if self.is_served && self.records.is_empty() => self.folder.join("state.json"),
            None => self.file(owner, "json"),
        }
    }

    /// The records of the other ids of this user, or of the other sinks of this tenant.
    pub(super) fn neighbors(&self) -> Vec<Record> {
        let parent = self.folder.parent().unwrap_or(&self.root);
        let folders = record::files(parent).filter(|it| *it != self.folder && it.is_dir());
        let mut records: Vec<_> = folders.flat_map(|it| Record::all_in(&it)).collect();
        records.retain(|it| it.owner.is_some() && it.sink_id != self.config.sink_id);
        records
    }

    /// The files of releases with this id and extension that no record has adopted.
    pub(super) fn released_files(&self, extension: &str) -> Vec<PathBuf> {
        if self.is_served {
            return Vec::new();
        }
        record::files(&self.root)
            .filter(|file| {
                record::released_extension(file, &self.config.sink_id) == Some(extension)
            })
            .filter(|file| self.is_unclaimed(file))
            .collect()
    }

    fn is_unclaimed(&self, path: &PathBuf) -> bool {
        path.exists()
            && self
                .records
                .iter()
                .flat_map(Record::files)
                .all(|it| it != path)
    }

    fn released_file(&self, digest: Hex<8>, extension: &str) -> PathBuf {
        self.root
            .join(format!("{}-{digest}.{extension}", self.config.sink_id))
    }

    /// What a release without identities has left for this configuration.
    pub(super) fn released(&self, has_checkpoint: bool) -> Record {
        if self.is_served {
            return Record::default();
        }
        let endpoints = address::digest(&self.config.endpoints());
        let mut record = Record::read(self.released_file(endpoints, "json")).unwrap_or_default();
        let ledgers = [
            Some(self.released_file(endpoints, "ledger")),
            record.ledger.take(),
            Some(self.root.join(format!("{}.ledger", self.config.sink_id))),
        ];
        record.ledger = ledgers
            .into_iter()
            .flatten()
            .find(|it| self.is_unclaimed(it));
        if self.checkpoint_file().is_none() {
            let digest = address::of_released_dead_letters(self.config);
            let exact = self.released_file(digest, DEAD_LETTERS);
            // Every sink that has run here has such a file, so a single one is of an earlier address.
            (record.dead_letters, record.is_borrowed) = match &self.released_files(DEAD_LETTERS)[..]
            {
                // Sinks with one id on one server share it.
                all if all.contains(&exact) || (has_checkpoint && exact.exists()) => {
                    (Some(exact), false)
                }
                [only] if has_checkpoint => (Some(only.clone()), true),
                _ => (None, false),
            };
        }
        record
    }

    /// The records, and the entries of releases whose ledgers none of them has adopted.
    pub(super) fn candidates(&self) -> Vec<Record> {
        let entries = self
            .released_files("json")
            .into_iter()
            .filter_map(Record::read);
        let entries = entries.filter(|it| it.files().any(|it| self.is_unclaimed(it)));
        self.records.iter().cloned().chain(entries).collect()
    }

    /// Whether a release has run another sink with this ledger, and not this one.
    pub(super) fn is_released_by_other(&self, ledger: &PathBuf) -> bool {
        let mut users = Record::all_in(&self.root);
        users.retain(|it| it.ledger.as_deref().map(absolute).as_ref() == Some(ledger));
        let own = self.released(false).path;
        !users.is_empty() && users.iter().all(|it| it.path != own)
    }

    /// The files with this id that have content, wherever they belong.
    pub(super) fn all_files(&self) -> Vec<PathBuf> {
        let mut files = self.released_files(DEAD_LETTERS);
        files.extend(self.candidates().iter().flat_map(Record::files).cloned());
        let is_replaced = |it: &PathBuf| it.extension().is_some_and(|it| it == "replaced");
        files.extend(record::files(&self.folder).filter(is_replaced));
        files.retain(|it| it.metadata().is_ok_and(|it| it.len() > 0));
        files.sort();
        files.dedup();
        files
    }

    pub(super) fn checkpoint_file(&self) -> Option<PathBuf> {
        match &self.config.checkpoint.store {
            Some(CheckpointStore::File(path)) => Some(absolute(path)),
            _ => None,
        }
    }

    pub(super) fn ledger_beside_checkpoint(&self) -> Option<PathBuf> {
        Some(self.checkpoint_file()?.with_added_extension("ledger"))
    }

    pub(super) fn default_ledger(&self, decision: &Decision) -> Location {
        let (known, beside) = (&decision.record.ledger, self.ledger_beside_checkpoint());
        self.locate(decision, known.as_ref(), beside, "ledger")
    }

    pub(super) fn default_dead_letters(&self, decision: &Decision) -> Location {
        let known = decision.record.dead_letters.as_ref();
        let beside = self
            .checkpoint_file()
            .map(|it| it.with_extension(DEAD_LETTERS));
        self.locate(decision, known, beside, DEAD_LETTERS)
    }

    fn locate(
        &self,
        decision: &Decision,
        known: Option<&PathBuf>,
        beside_checkpoint: Option<PathBuf>,
        extension: &str,
    ) -> Location {
        let has_used = |file: &PathBuf| {
            let is_here = |it: Owner| it.address == decision.owner.address;
            let records = self.records.iter();
            let own = records.filter(|it| !it.is_borrowed && it.owner.is_some_and(is_here));
            own.flat_map(Record::files).any(|it| it == file)
        };
        // An unknown file beside the checkpoint has moved with it.
        let has_moved = beside_checkpoint
            .as_ref()
            .is_some_and(|it| it.exists() && !decision.record.is_borrowed && !has_used(it));
        let own = beside_checkpoint.unwrap_or_else(|| self.file(decision.owner, extension));
        let known = known.filter(|it| !has_moved && it.exists() && **it != own);
        if decision.borrows_record() {
            Location {
                own,
                borrowed: known.cloned(),
            }
        } else {
            Location::at(known.cloned().unwrap_or(own))
        }
    }

    /// Sentences that name the earlier checkpoint of `own` and those of similar sinks, and say how to
    /// continue them. `found` is the record that was selected for it.
    pub(super) fn describe_earlier(&self, own: &Record, found: &Record) -> String {
        if self.is_served {
            return String::new();
        }
        let folders = record::files(&self.root).chain([self.root.clone()]);
        let mut similar: Vec<_> = folders.flat_map(|it| Record::all_in(&it)).collect();
        similar.retain(|it| {
            let reads_same = it.component == own.component && it.objects == own.objects;
            (it.sink_id == own.sink_id || reads_same) && it.ledger.iter().all(|it| it.exists())
        });
        similar.retain(|it| it.path == found.path || !it.has_never_committed());
        // Besides this sink, only the latest one is named.
        similar.sort_by_cached_key(|it| {
            let modified = it.path.metadata().and_then(|it| it.modified()).ok();
            (
                it.path != found.path,
                it.sink_id != own.sink_id,
                Reverse(modified),
            )
        });
        similar.truncate(1 + usize::from(similar.iter().any(|it| it.path == found.path)));
        let describe = |it: &Record| {
            let id = &it.sink_id;
            match &it.checkpoint {
                _ if it.path == found.path && it.checkpoint == own.checkpoint => String::new(),
                Some(store) if it.path == found.path => {
                    format!(". This sink last ran with checkpoint.store = {store:?}")
                }
                Some(store) => {
                    let store = shell_word(&format!("checkpoint.store={store}"));
                    let flags = format!("--sink-id {} --set {store}", shell_word(id));
                    if it.target == own.target {
                        format!(
                            ". A similar sink has run on this machine; to continue it instead, pass \
                             {flags}"
                        )
                    } else {
                        format!(
                            ". A similar sink has run on this machine with another URL or other \
                             settings. Continuing it sends no existing rows, so pass {flags} only if \
                             the receiver is the same, as after rotating a token"
                        )
                    }
                }
                None if *id == own.sink_id => {
                    ". A sink with this id has run on this machine with a different target".into()
                }
                None => format!(
                    ". A similar sink has run on this machine; to continue it instead, use its \
                     target and pass --sink-id {}",
                    shell_word(id)
                ),
            }
        };
        one_line(&similar.iter().map(describe).collect::<String>())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn released_dead_letters_stay_visible_to_every_sink_that_shared_them() {
        let root = tempfile::tempdir().unwrap();
        let text = "sink_id = 's'\nmaterialize.url = 'postgres://u@h/d'\nsource.object = 'o'";
        let config = Config::parse(text, &root.path().join("sink.toml"), |_| None).unwrap();
        let mut home = Home::read(&config);
        home.root = root.path().into();
        let file = home.released_file(address::of_released_dead_letters(&config), DEAD_LETTERS);
        std::fs::write(&file, "").unwrap();
        home.records = vec![Record {
            dead_letters: Some(file.clone()),
            ..Record::default()
        }];
        assert_eq!(home.released(true).dead_letters, Some(file));
        assert_eq!(home.released(false).dead_letters, None);
    }
}
