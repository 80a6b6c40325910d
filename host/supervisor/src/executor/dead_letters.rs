//! Lists, shows, replays and discards dead letters.

use mz_sink_admin::recovery::{DeadLetterSummary, ReplayReport};
use mz_sink_core::dead_letter::{Entry, Selection};
use mz_sink_driver::LetterFile;
use mz_sink_runtime::Failure;
use mz_sink_runtime::dead_letters::{
    self, Delivered, LetterStore, Selected, counted, file_failure,
};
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

/// The dead-letter store, or `None` if the sink has not created its dead-letter file yet.
type Store = Option<Box<dyn LetterStore>>;

fn with_ids(ids: Vec<String>) -> Selection {
    Selection {
        ids,
        ..Selection::default()
    }
}

impl Executor {
    /// Lists the selected dead letters, the oldest first, without row values other than their keys.
    ///
    /// # Errors
    /// Returns an error if the store cannot be read, or an id does not select one dead letter.
    pub async fn dead_letters(
        &mut self,
        selection: &Selection,
        visit: &mut (dyn FnMut(DeadLetterSummary) -> Result<(), Failure> + Send),
    ) -> Result<(), Failure> {
        let mut store = self.open(Access::List).await?;
        if store.as_ref().is_some_and(|store| store.has_fragment()) {
            self.notes.push(
                "ignoring the last line, which was only partly written; if a crash has cut it off, \
                 its row will be delivered again"
                    .into(),
            );
        }
        let config = match &self.subject {
            Subject::Sink(sink) => Some(&sink.config),
            Subject::DeadLetterFile(_) => None,
        };
        let delivered = config.map(Delivered::new);
        let summarize = |entry: Entry| DeadLetterSummary {
            is_superseded: (delivered.as_ref()).is_some_and(|delivered| delivered.contains(&entry)),
            ..DeadLetterSummary::from(&entry)
        };
        let (mut letters, others) = self.select(&mut store, selection)?;
        if others > 0
            && self.other_sink_id.is_none()
            && let Some(path) = config.and_then(|config| config.dead_letter.path.as_ref())
        {
            self.notes.push(format!(
                "ignoring {} of other sinks; `mz-wasm-sink dlq list --file {}` shows all",
                counted(others),
                mz_sink_message::shell_word(&path.to_string_lossy())
            ));
        }
        letters
            .iter()
            .try_for_each(|entry| visit(summarize(entry?)))
    }

    /// Returns the dead letter with this id as it is stored. The result is JSON because the row's
    /// columns and the fields of the stored line vary.
    ///
    /// # Errors
    /// Returns an error if the store cannot be read, or `id` does not select one dead letter.
    pub async fn dead_letter(&mut self, id: String) -> Result<Value, Failure> {
        let mut store = self.open(Access::Read).await?;
        let (mut found, _) = self.select(&mut store, &with_ids(vec![id]))?;
        let line = found.iter().next().transpose()?.map(|entry| entry.line);
        serde_json::from_str(&line.unwrap_or_default())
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
        let mut store = self.open(access).await?;
        let (entries, _) = self.select(&mut store, &with_ids(ids))?;
        let (text, is_complete) = match store {
            Some(mut store) if !entries.is_empty() => {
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
        let mut store = self.open(Access::Update).await?;
        let (entries, _) = self.select(&mut store, &with_ids(ids))?;
        match store {
            Some(mut store) if !entries.is_empty() => dead_letters::remove(&mut *store, entries),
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

    /// Returns the sink's dead letters in `selection`, and the number of those of other sinks.
    fn select(
        &self,
        store: &mut Store,
        selection: &Selection,
    ) -> Result<(Selected, usize), Failure> {
        let sink_id = self.other_sink_id.as_ref().or(match &self.subject {
            Subject::Sink(sink) => Some(&sink.config.sink_id),
            Subject::DeadLetterFile(_) => None,
        });
        let mut matcher = selection.matcher();
        let mut letters = Selected::default();
        let mut pushed = Ok(());
        let mut others = 0;
        if let Some(store) = store {
            store.for_each(&mut |entry| {
                if sink_id.is_some_and(|id| *id != entry.sink_id) {
                    others += 1;
                } else if pushed.is_ok() && matcher.selects(&entry) {
                    pushed = letters.push(&entry);
                }
            })?;
        }
        pushed?;
        (matcher.finish()).map_err(|error| Failure::usage("arguments", error.message()))?;
        Ok((letters, others))
    }

    async fn open(&mut self, access: Access) -> Result<Store, Failure> {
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
