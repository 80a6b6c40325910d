//! Locates the state folder of one tenant and sink id, and the default paths of its files. *Legacy*
//! files were written by older releases, which had no sink identities.
//!
//! ```text
//!  run:    STATE/SINK_ID.sink/IDENTITY-ADDRESS.{json,ledger,dead-letters.jsonl}
//!          STATE/SINK_ID-DIGEST.{json,ledger,dead-letters.jsonl}     legacy; adopted in place
//!  serve:  state_dir/TENANT/NAME/state.json                          the first sink with that name
//!          state_dir/TENANT/NAME/IDENTITY-ADDRESS.json               another environment or component
//! ```

use std::cmp::Reverse;
use std::env;
use std::path::PathBuf;

use mz_sink_config::{CheckpointStore, Config};
use mz_sink_core::owner::{Hex, Owner};
use mz_sink_message::shell_word;

use super::address::{self, absolute};
use super::record::{self, Record};
use crate::escape::one_line;

pub(super) const DEAD_LETTERS: &str = "dead-letters.jsonl";

pub(super) fn state_directory() -> Option<PathBuf> {
    let variable = |name| env::var_os(name).filter(|value| !value.is_empty());
    // systemd sets `STATE_DIRECTORY` for a unit with `StateDirectory=`.
    let of_unit = variable("STATE_DIRECTORY").and_then(|paths| env::split_paths(&paths).next());
    let of_user = variable("XDG_STATE_HOME")
        .map(PathBuf::from)
        .or_else(|| Some(env::home_dir()?.join(".local/state")));
    of_unit.or(of_user.map(|base| base.join("mz-wasm-sink")))
}

/// The state folder of one sink id, and the records found in it.
pub(super) struct Home<'a> {
    config: &'a Config,
    root: PathBuf,
    pub(super) folder: PathBuf,
    pub(super) is_served: bool,
    pub(super) records: Vec<Record>,
}

impl<'a> Home<'a> {
    pub(super) fn read(config: &'a Config) -> Self {
        let mut home = Self::without_records(config);
        home.records = Record::all_in(&home.folder);
        (home.records).retain(|record| record.owner.is_some() && record.sink_id == config.sink_id);
        home
    }

    /// Locates the folder without reading it.
    pub(super) fn without_records(config: &'a Config) -> Self {
        let root = config
            .provenance
            .state_directory
            .clone()
            .or_else(state_directory)
            .unwrap_or_else(|| config.path().with_file_name("."));
        let root = std::path::absolute(&root).unwrap_or(root);
        let served = if config.is_served() {
            config.buffer.dir.clone()
        } else {
            None
        };
        let is_served = served.is_some();
        // The `.sink` suffix keeps the sink ids `.` and `..` from escaping the state directory.
        let folder = served.unwrap_or_else(|| root.join(format!("{}.sink", config.sink_id)));
        Self {
            config,
            root,
            folder,
            is_served,
            records: Vec::new(),
        }
    }

    pub(super) fn file(&self, Owner { identity, address }: Owner, extension: &str) -> PathBuf {
        self.folder
            .join(format!("{identity}-{address}.{extension}"))
    }

    pub(super) fn record_file(&self, owner: Owner) -> PathBuf {
        match self
            .records
            .iter()
            .find(|record| record.owner == Some(owner))
        {
            Some(record) => record.path.clone(),
            None if self.is_served && self.records.is_empty() => self.folder.join("state.json"),
            None => self.file(owner, "json"),
        }
    }

    /// Returns the records of this user's other sink ids, or under `serve` of this tenant's other
    /// sinks.
    pub(super) fn neighbors(&self) -> Vec<Record> {
        let parent = self.folder.parent().unwrap_or(&self.root);
        let folders =
            record::files(parent).filter(|folder| *folder != self.folder && folder.is_dir());
        let mut records: Vec<_> = folders.flat_map(|folder| Record::all_in(&folder)).collect();
        records.retain(|record| record.owner.is_some() && record.sink_id != self.config.sink_id);
        records
    }

    /// Returns the files with `extension` that older releases wrote for this sink id. Files that a
    /// current record already lists are left out.
    pub(super) fn legacy_files(&self, extension: &str) -> Vec<PathBuf> {
        if self.is_served {
            return Vec::new();
        }
        record::files(&self.root)
            .filter(|file| record::legacy_extension(file, &self.config.sink_id) == Some(extension))
            .filter(|file| self.is_unclaimed(file))
            .collect()
    }

    fn is_unclaimed(&self, path: &PathBuf) -> bool {
        path.exists()
            && self
                .records
                .iter()
                .flat_map(Record::files)
                .all(|file| file != path)
    }

    fn legacy_file(&self, digest: Hex<8>, extension: &str) -> PathBuf {
        self.root
            .join(format!("{}-{digest}.{extension}", self.config.sink_id))
    }

    /// Returns a record of the state files that an older release left for this configuration. Those
    /// releases predate sink identities.
    pub(super) fn legacy(&self, has_checkpoint: bool) -> Record {
        if self.is_served {
            return Record::default();
        }
        let endpoints = address::digest(&self.config.endpoints());
        let mut record = Record::read(self.legacy_file(endpoints, "json")).unwrap_or_default();
        let ledgers = [
            Some(self.legacy_file(endpoints, "ledger")),
            record.ledger.take(),
            Some(self.root.join(format!("{}.ledger", self.config.sink_id))),
        ];
        record.ledger = ledgers
            .into_iter()
            .flatten()
            .find(|file| self.is_unclaimed(file));
        if self.checkpoint_file().is_none() {
            let digest = address::of_legacy_dead_letters(self.config);
            let exact = self.legacy_file(digest, DEAD_LETTERS);
            // Older releases created a dead-letter file for every sink that ran on this machine. So
            // if there is only one and it is not `exact`, this sink wrote it at an earlier address.
            (record.dead_letters, record.is_borrowed) = match &self.legacy_files(DEAD_LETTERS)[..] {
                // Use `exact` even if another record already lists it, because sinks with the same
                // id and server share that file.
                all if all.contains(&exact) || (has_checkpoint && exact.exists()) => {
                    (Some(exact), false)
                }
                [only] if has_checkpoint => (Some(only.clone()), true),
                _ => (None, false),
            };
        }
        record
    }

    /// Returns the records for this sink id. A record from an older release is included only if it
    /// names a file that no current record lists.
    pub(super) fn candidates(&self) -> Vec<Record> {
        let entries = self
            .legacy_files("json")
            .into_iter()
            .filter_map(Record::read);
        let entries = entries.filter(|entry| entry.files().any(|file| self.is_unclaimed(file)));
        self.records.iter().cloned().chain(entries).collect()
    }

    /// Returns whether the records of older releases show that only other sinks have used `ledger`.
    pub(super) fn is_legacy_ledger_of_other_sink(&self, ledger: &PathBuf) -> bool {
        let mut users = Record::all_in(&self.root);
        users.retain(|user| user.ledger.as_deref().map(absolute).as_ref() == Some(ledger));
        let own = self.legacy(false).path;
        !users.is_empty() && users.iter().all(|user| user.path != own)
    }

    /// Returns all non-empty ledger and dead-letter files with this sink id, whichever copy of the
    /// sink owns them.
    pub(super) fn all_files(&self) -> Vec<PathBuf> {
        let mut files = self.legacy_files(DEAD_LETTERS);
        files.extend(self.candidates().iter().flat_map(Record::files).cloned());
        files.extend(record::files_with(&self.folder, "replaced"));
        files.retain(|file| file.metadata().is_ok_and(|metadata| metadata.len() > 0));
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

    /// Returns the flags with which this command would continue the sink of `record`.
    pub(super) fn flags_of(&self, record: &Record) -> String {
        let flags = format!("--sink-id {}", shell_word(&record.sink_id));
        // With `--sink-id`, the checkpoint is a file of that name in the working directory.
        let derived = absolute(format!("{}.checkpoint", record.sink_id).as_ref());
        let is_same_store = record.checkpoint == address::checkpoint_store(self.config);
        match &record.checkpoint {
            Some(store) if !is_same_store && record.checkpoint_file() != Some(&derived) => {
                let store = shell_word(&format!("checkpoint.store={store}"));
                format!("{flags} --set {store}")
            }
            _ => flags,
        }
    }

    /// Returns a hint for the missing-checkpoint error. It says where this sink or a similar one
    /// kept its checkpoint earlier, and how to continue from there. `own` describes this sink, and
    /// `found` is the record selected for it.
    pub(super) fn describe_earlier(&self, own: &Record, found: &Record) -> String {
        if self.is_served {
            return String::new();
        }
        let folders = record::files(&self.root).chain([self.root.clone()]);
        let mut similar: Vec<_> = folders.flat_map(|folder| Record::all_in(&folder)).collect();
        similar.retain(|record| {
            let reads_same = record.component == own.component && record.objects == own.objects;
            (record.sink_id == own.sink_id || reads_same)
                && record.ledger.iter().all(|file| file.exists())
        });
        similar.retain(|record| record.path == found.path || !record.has_never_committed());
        // Keep this sink's own record and one other: the latest, preferring the same sink id.
        similar.sort_by_cached_key(|record| {
            (
                record.path != found.path,
                record.sink_id != own.sink_id,
                Reverse(record::modified(&record.path)),
            )
        });
        similar.truncate(1 + usize::from(similar.iter().any(|record| record.path == found.path)));
        let describe = |record: &Record| {
            let id = &record.sink_id;
            match &record.checkpoint {
                _ if record.path == found.path && record.checkpoint == own.checkpoint => {
                    String::new()
                }
                Some(store) if record.path == found.path => {
                    format!(". This sink last ran with checkpoint.store = {store:?}")
                }
                Some(store) => {
                    let store = shell_word(&format!("checkpoint.store={store}"));
                    let flags = format!("--sink-id {} --set {store}", shell_word(id));
                    if record.target == own.target {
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
    fn legacy_dead_letters_stay_visible_to_every_sink_that_shared_them() {
        let root = tempfile::tempdir().unwrap();
        let text = "sink_id = 's'\nmaterialize.url = 'postgres://u@h/d'\nsource.object = 'o'";
        let config = Config::parse(text, &root.path().join("sink.toml"), |_| None).unwrap();
        let mut home = Home::read(&config);
        home.root = root.path().into();
        let file = home.legacy_file(address::of_legacy_dead_letters(&config), DEAD_LETTERS);
        std::fs::write(&file, "").unwrap();
        home.records = vec![Record {
            dead_letters: Some(file.clone()),
            ..Record::default()
        }];
        assert_eq!(home.legacy(true).dead_letters, Some(file));
        assert_eq!(home.legacy(false).dead_letters, None);
    }
}
