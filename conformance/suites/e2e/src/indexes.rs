//! A fake of the Meilisearch API for the leased example, with the quirks of other hosted services.
//!
//! A request has the path `/ANY/ACCOUNT/indexes/INDEX/...`, and every task is applied at once.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use emulator::{Answer, Api, Call, Server};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The field that other users write. A put keeps it, as an upsert in a CRM does.
pub const NOTE: &str = "note";

/// The documents of an index by their ids.
pub type Documents = BTreeMap<String, Value>;

/// The documents by account and index.
pub type Contents = BTreeMap<(String, String), Documents>;

/// How the service differs from an ideal one.
#[derive(Clone, Debug, Default)]
pub struct Quirks {
    /// How long a listing does not show a write.
    pub lag: Duration,
    /// Every nth listing gets a 429.
    pub throttles_reads: Option<u64>,
    /// Every nth write gets a 429.
    pub throttles_writes: Option<u64>,
    /// The key column, whose strings are stored in lowercase and whose numbers without their sign.
    pub normalizes: Option<&'static str>,
    /// A column by which a put finds and replaces another document, whose id then leads to the new one.
    pub merges_by: Option<&'static str>,
    /// A column whose values must be unique after each put request, which otherwise gets a 409.
    pub unique: Option<&'static str>,
    /// Whether deleting a document with a [`NOTE`] gets a 409.
    pub protects_notes: bool,
    /// A put with a larger document gets a 413.
    pub max_document_bytes: Option<usize>,
    /// The index to which all names lead.
    pub single_index: Option<&'static str>,
}

/// Everything that the service stores.
#[derive(Default)]
pub struct State {
    /// The service's current documents.
    pub contents: Contents,
    /// The service's behaviour.
    pub quirks: Quirks,
    reads: u64,
    writes: u64,
    /// The contents before each write that listings do not show yet.
    history: VecDeque<(Instant, Contents)>,
    /// The ids under which merged documents and those with normalised keys are stored.
    aliases: BTreeMap<String, String>,
}

/// The service.
#[derive(Default)]
pub struct Indexes(Mutex<State>);

/// The id that the example gives the document with this key.
#[must_use]
pub fn id_of(key: &Value) -> String {
    let text = key.as_str().map_or_else(|| key.to_string(), str::to_owned);
    hex::encode(Sha256::digest(json!([text]).to_string()))
}

impl Indexes {
    /// Starts an empty service on a free port.
    ///
    /// # Errors
    /// Returns an error if it cannot listen.
    pub async fn start(quirks: Quirks) -> std::io::Result<(Arc<Self>, Server)> {
        let indexes = Arc::new(Self::default());
        indexes.state().quirks = quirks;
        let server = Server::start(([127, 0, 0, 1], 0).into(), indexes.clone()).await?;
        Ok((indexes, server))
    }

    /// Locks the service.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The current documents of an index.
    pub fn documents(&self, account: &str, index: &str) -> Vec<Value> {
        let state = self.state();
        let documents = state.contents.get(&(account.into(), index.into()));
        documents
            .into_iter()
            .flat_map(Documents::values)
            .cloned()
            .collect()
    }

    /// Changes an index as another user. Listings show that at once.
    pub fn edit(&self, account: &str, index: &str, edit: impl FnOnce(&mut Documents)) {
        let mut state = self.state();
        state.history.clear();
        edit(
            state
                .contents
                .entry((account.into(), index.into()))
                .or_default(),
        );
    }

    /// Stores a document under the id that the example derives from the column `key`.
    pub fn insert(&self, account: &str, index: &str, key: &str, document: Value) {
        self.edit(account, index, |documents| {
            drop(documents.insert(id_of(&document[key]), document))
        });
    }
}

impl State {
    fn list(&mut self, index: &(String, String), query: &str) -> Result<Answer, u16> {
        throttle(&mut self.reads, self.quirks.throttles_reads)?;
        self.history
            .retain(|(written, _)| written.elapsed() < self.quirks.lag);
        let contents = self
            .history
            .front()
            .map_or(&self.contents, |(_, before)| before);
        let documents = contents.get(index).ok_or(404_u16)?;
        let number = |name: &str| {
            query
                .split('&')
                .find_map(|pair| pair.strip_prefix(name)?.parse().ok())
        };
        let page = documents.values().skip(number("offset=").unwrap_or(0));
        let page: Vec<_> = page.take(number("limit=").unwrap_or(20)).collect();
        Ok(Answer::json(
            200,
            &json!({ "results": page, "total": documents.len() }),
        ))
    }

    fn write(
        &mut self,
        index: (String, String),
        call: &Call<'_>,
        path: &[&str],
    ) -> Result<Answer, u16> {
        throttle(&mut self.writes, self.quirks.throttles_writes)?;
        if !self.quirks.lag.is_zero() {
            self.history
                .push_back((Instant::now(), self.contents.clone()));
        }
        let items: Vec<Value> = serde_json::from_slice(call.body).unwrap_or_default();
        let documents = self.contents.entry(index).or_default();
        match (call.method, path) {
            ("POST", ["documents"]) => {
                let max_bytes = self.quirks.max_document_bytes.unwrap_or(usize::MAX);
                if items
                    .iter()
                    .any(|document| document.to_string().len() > max_bytes)
                {
                    return Err(413);
                }
                let before = self.quirks.unique.map(|column| (column, documents.clone()));
                for mut document in items {
                    let mut id = document["mz_id"].as_str().ok_or(400_u16)?.to_owned();
                    if let Some(key) = self
                        .quirks
                        .normalizes
                        .and_then(|name| document.get_mut(name))
                    {
                        *key = normalized(key);
                        self.aliases
                            .insert(std::mem::replace(&mut id, id_of(key)), id_of(key));
                    }
                    if let Some(column) = self.quirks.merges_by {
                        let merged =
                            documents.extract_if(.., |_, old| old[column] == document[column]);
                        self.aliases
                            .extend(merged.map(|(old, _)| (old, id.clone())));
                    }
                    if let Some(note) = documents.get(&id).and_then(|old| old.get(NOTE)) {
                        document[NOTE] = note.clone();
                    }
                    documents.insert(id, document);
                }
                if let Some((column, before)) = before {
                    let values = documents.values().map(|row| row[column].to_string());
                    if BTreeSet::from_iter(values).len() < documents.len() {
                        *documents = before;
                        return Err(409);
                    }
                }
            }
            ("POST", ["documents", "delete-batch"]) => {
                for id in items.iter().filter_map(Value::as_str) {
                    let id = self.aliases.get(id).map_or(id, String::as_str);
                    let has_note = documents.get(id).is_some_and(|old| old.get(NOTE).is_some());
                    if has_note && self.quirks.protects_notes {
                        return Err(409);
                    }
                    documents.remove(id);
                }
            }
            ("DELETE", [] | ["documents"]) => documents.clear(),
            _ => return Err(400),
        }
        Ok(Answer::json(202, &json!({ "taskUid": 0 })))
    }
}

fn normalized(key: &Value) -> Value {
    match key.as_str() {
        Some(text) => text.to_lowercase().into(),
        None => key.as_i64().map(i64::abs).into(),
    }
}

fn throttle(count: &mut u64, every: Option<u64>) -> Result<(), u16> {
    *count += 1;
    if every.is_some_and(|every| count.is_multiple_of(every)) {
        Err(429)
    } else {
        Ok(())
    }
}

impl Api for Indexes {
    fn route(&self, _: &str, _: &str) -> &'static str {
        "any"
    }

    fn max_body_bytes(&self) -> usize {
        16 << 20
    }

    fn answer(&self, call: &Call<'_>) -> Answer {
        let path: Vec<_> = call.path.split('/').skip(2).collect();
        let (account, index, rest) = match path[..] {
            [_, "tasks", _] => return Answer::json(200, &json!({ "status": "succeeded" })),
            [account, "indexes", index, ref rest @ ..] => (account, index, rest),
            _ => return self.refusal(400, "unknown path"),
        };
        let mut state = self.state();
        let index = (
            account.into(),
            state.quirks.single_index.unwrap_or(index).into(),
        );
        let answer = match (call.method, rest) {
            ("GET", ["documents"]) => state.list(&index, call.query),
            _ => state.write(index, call, rest),
        };
        answer.unwrap_or_else(|status| self.refusal(status, "refused"))
    }

    fn refusal(&self, status: u16, text: &str) -> Answer {
        Answer::json(status, &json!({ "message": text }))
    }
}
