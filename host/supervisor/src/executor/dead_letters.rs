//! Lists, shows, replays and discards dead letters.

use std::collections::BTreeSet;

use mz_sink_admin::recovery::{DeadLetterSummary, ReplayReport};
use mz_sink_core::dead_letter::{Entry, Selection};
use mz_sink_driver::LetterFile;
use mz_sink_runtime::Failure;
use mz_sink_runtime::dead_letters::{self, LetterStore, counted, file_failure};
use serde_json::Value;

use super::{Executor, Subject};

pub(crate) const NO_DEAD_LETTERS: &str = "there are no dead letters";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Access {
    /// Like `Read`, but also notes the dead letters in other partitions of the table.
    List,
    Read,
    Update,
}

/// The dead-letter store and the entries selected from it. The store is `None` if the sink has not
/// created its dead-letter file yet.
type Selected = (Option<Box<dyn LetterStore>>, Vec<Entry>);

impl Executor {
    /// Lists the dead letters, without row values other than their keys.
    ///
    /// # Errors
    /// Returns an error if the store cannot be read.
    pub async fn dead_letters(&mut self) -> Result<Vec<DeadLetterSummary>, Failure> {
        let (store, entries) = self.select(Vec::new(), Access::List).await?;
        if let Some(letters) = store.as_ref().map(|store| store.letters()) {
            self.notes.extend(letters.fragment.is_some().then(|| {
                "ignoring the last line, which was only partly written; its row will be delivered \
                 again"
                    .into()
            }));
            let others = letters.entries.len() - entries.len();
            if let Subject::Sink(sink) = &self.subject
                && others > 0
                && self.other_sink_id.is_none()
                && let Some(path) = &sink.config.dead_letter.path
            {
                self.notes.push(format!(
                    "ignoring {} of other sinks; `mz-wasm-sink dlq list --file {}` shows all",
                    counted(others),
                    mz_sink_message::shell_word(&path.to_string_lossy())
                ));
            }
        }
        let mut summaries = Vec::from_iter(entries.iter().map(DeadLetterSummary::from));
        if let Subject::Sink(sink) = &self.subject {
            let flags = mz_sink_runtime::dead_letters::delivered_since(&sink.config, &entries);
            for (summary, is_delivered) in summaries.iter_mut().zip(flags) {
                summary.is_superseded = is_delivered;
            }
        }
        Ok(summaries)
    }

    /// Returns the dead letter with this id as it is stored. The result is JSON because the row's
    /// columns and the fields of the stored line vary.
    ///
    /// # Errors
    /// Returns an error if the store cannot be read, or `id` does not select one dead letter.
    pub async fn dead_letter(&mut self, id: String) -> Result<Value, Failure> {
        let (_, found) = self.select(vec![id], Access::Read).await?;
        let line = found.first().map(|entry| entry.line.as_str());
        serde_json::from_str(line.unwrap_or_default())
            .map_err(|error| Failure::failed("dead-letter", error.to_string()))
    }

    /// Writes the dead letters with these ids to the target. An empty list selects all.
    ///
    /// # Errors
    /// Returns an error if an id is unknown, or the store or the target cannot be written.
    pub async fn replay(
        &mut self,
        ids: Vec<String>,
        dry_run: bool,
    ) -> Result<ReplayReport, Failure> {
        let access = if dry_run {
            Access::Read
        } else {
            Access::Update
        };
        let (text, is_complete) = match self.select(ids, access).await? {
            (Some(mut store), entries) if !entries.is_empty() => {
                let deployment = self.deployment().await?;
                dead_letters::replay_into(&mut *store, &deployment, entries, dry_run).await?
            }
            _ => (NO_DEAD_LETTERS.into(), true),
        };
        let lines: Vec<_> = text.lines().map(String::from).collect();
        Ok(ReplayReport {
            message: lines.join("; "),
            lines,
            is_incomplete: !is_complete,
        })
    }

    /// Deletes the dead letters with these ids, and returns a summary. An empty list selects all.
    ///
    /// # Errors
    /// Returns an error if an id is unknown, or the store cannot be written.
    pub async fn discard(&mut self, ids: Vec<String>) -> Result<String, Failure> {
        match self.select(ids, Access::Update).await? {
            (Some(mut store), entries) if !entries.is_empty() => {
                dead_letters::remove(&mut *store, &entries)
            }
            _ => Ok(NO_DEAD_LETTERS.into()),
        }
    }

    /// Checks that this sink may change its dead letters. Call this when the listing is empty,
    /// because the cause may be that the arguments lead to another sink's checkpoint.
    ///
    /// # Errors
    /// Returns the error with which a replay or a discard would fail.
    pub async fn admit_update(&mut self) -> Result<(), Failure> {
        self.open(Access::Update).await.map(drop)
    }

    /// Locates the dead letters for the next replay, so that a listing before it need not open the
    /// sink as well.
    ///
    /// # Errors
    /// Returns the error with which the replay would fail.
    pub async fn locate_for_update(&mut self) -> Result<(), Failure> {
        if let Subject::Sink(sink) = &mut self.subject {
            let located = dead_letters::locate(sink.component(), sink.config.clone(), true);
            self.located = Some(located.await?);
        }
        Ok(())
    }

    /// Opens the store and selects dead letters by id or id prefix. An empty list selects all.
    async fn select(&mut self, ids: Vec<String>, access: Access) -> Result<Selected, Failure> {
        let store = self.open(access).await?;
        let stored = store.iter().flat_map(|store| &store.letters().entries);
        let sink_id = self.other_sink_id.as_ref().or(match &self.subject {
            Subject::Sink(sink) => Some(&sink.config.sink_id),
            Subject::DeadLetterFile(_) => None,
        });
        let is_own = |entry: &&Entry| sink_id.is_none_or(|id| *id == entry.sink_id);
        let entries = with_ids(stored.filter(is_own).cloned().collect(), ids)?;
        Ok((store, entries))
    }

    async fn open(&mut self, access: Access) -> Result<Option<Box<dyn LetterStore>>, Failure> {
        let sink = match &mut self.subject {
            Subject::Sink(sink) => sink,
            Subject::DeadLetterFile(path) => {
                let file = match access {
                    Access::List | Access::Read => LetterFile::read(path),
                    Access::Update => LetterFile::lock(path),
                };
                return Ok(Some(Box::new(file.map_err(file_failure)?)));
            }
        };
        let for_update = access == Access::Update;
        let config = match self.located.clone() {
            Some(config) => config,
            None => dead_letters::locate(sink.component(), sink.config.clone(), for_update).await?,
        };
        self.located.take_if(|_| for_update);
        if config.dead_letter.store.is_none() && !dead_letters::configured_path(&config)?.exists() {
            return Ok(None);
        }
        if access == Access::List {
            for (key, count) in dead_letters::other_partitions(&config)? {
                let owner = if dead_letters::is_retired_key(&key) {
                    "a retired sink with this id has left"
                } else {
                    "another sink with this id may be using"
                };
                self.notes.push(format!(
                    "ignoring {} under the key {key}, which {owner}; \
                     `--partition {key}` selects that key",
                    counted(count)
                ));
            }
        }
        match access {
            Access::List | Access::Read => dead_letters::read(&config).map(Some),
            Access::Update => dead_letters::lock(&config).map(Some),
        }
    }
}

fn with_ids(mut entries: Vec<Entry>, ids: Vec<String>) -> Result<Vec<Entry>, Failure> {
    if ids.is_empty() {
        return Ok(entries);
    }
    // The CLI resolves a filter to a list of full ids, which can be long. Look those up in a set,
    // because matching a prefix scans all entries.
    let stored: BTreeSet<_> = entries.iter().map(|entry| entry.id.as_str()).collect();
    let (whole, prefixes): (Vec<_>, Vec<_>) =
        ids.into_iter().partition(|id| stored.contains(id.as_str()));
    let mut selected = BTreeSet::from_iter(whole);
    if !prefixes.is_empty() {
        let selection = Selection {
            ids: prefixes,
            ..Selection::default()
        };
        let found = selection.of(&entries);
        let found = found.map_err(|error| Failure::usage("arguments", error.message()))?;
        selected.extend(found.into_iter().map(|entry| entry.id.clone()));
    }
    entries.retain(|entry| selected.contains(&entry.id));
    Ok(entries)
}
