//! A service with a quota, and a sink for it in each delivery mode.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use mz_sink_core::batch::{BatchRows, Failure, SinkError};
use mz_sink_core::chunk::Value;
use mz_sink_core::delivery::{AWAITS_RECORD, DeliveryMode};
use mz_sink_core::types::View;
use mz_sink_driver::{CheckpointStore, Hooks, Page, ReadBack, Sink, Traffic};

use super::source::{Change, Rows};
use crate::support::failure;

/// What happens when a run has used up its requests.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum Stop {
    /// The service responds with 429 for the rest of the day.
    #[default]
    Quota,
    /// The service responds with one 429 that asks for a short wait.
    Pause,
    /// The process dies after the service has applied a request.
    Kill,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum OnDuplicate {
    #[default]
    Stop,
    Retry,
    Reject,
    /// Rejects the row with the category `conflict`.
    Conflict,
}

/// A change that the service has accepted.
#[derive(Clone, Debug, PartialEq)]
pub struct Received {
    pub change: Change,
    pub is_snapshot: bool,
    pub is_resync: bool,
}

#[derive(Default)]
pub struct Service {
    pub rows: Rows,
    pub received: Vec<Received>,
    pub clears: usize,
    pub checkpoint: Option<String>,
    /// Whether two records must not have the same value.
    pub has_unique_values: bool,
    /// How the sink reports a duplicate value.
    pub on_duplicate: OnDuplicate,
    pub is_down: bool,
    /// Whether the sink has no `clear`, and so refuses any snapshot but the first.
    pub lacks_clear: bool,
    /// The number of earlier rejections that the host has reported with the last piece.
    pub rejections: u64,
    /// How many of the next requests get a retryable 409.
    pub conflicts: u32,
    /// Whether the ids `2n` and `2n + 1` name one record, like two spellings of a key.
    pub folds_keys: bool,
    /// Whether a put takes over the record that has its value.
    pub merges_by_value: bool,
    /// The id to which each merged record's former id leads.
    pub aliases: BTreeMap<u64, u64>,
    /// Whether the sink rejects every delete as a conflict.
    pub rejects_deletes: bool,
    /// The sink rejects the rows whose value begins with one of these categories.
    pub rejects: Vec<&'static str>,
    pub requests_left: u64,
    pub stop: Stop,
    /// Whether the current run can do nothing more.
    pub is_stopped: bool,
    pub traffic: Traffic,
    /// If set, each row takes this long, and is a request of its own in every mode.
    pub row_time: Option<Duration>,
    /// Whether the sink retries a failing request within its call, without end.
    pub keeps_retrying: bool,
    /// How many claims of a command lose to a commit of the worker.
    pub lost_claims: u32,
}

impl Service {
    pub fn record_of(&self, id: u64) -> u64 {
        if self.folds_keys { id & !1 } else { id }
    }

    /// Returns how many puts of `id` the service has accepted.
    pub fn puts_of(&self, id: u64) -> usize {
        let is_put = |row: &&Received| row.change.0 == id && row.change.1.is_some();
        self.received.iter().filter(is_put).count()
    }

    /// Applies a change, unless it returns the category with which the sink rejects it.
    fn apply(&mut self, received: Received) -> Result<Option<&'static str>, SinkError> {
        if self.is_down {
            return Err(SinkError::Retryable(failure("http-503")));
        }
        if self.conflicts > 0 {
            self.conflicts -= 1;
            return Err(SinkError::Retryable(failure("http-409")));
        }
        let id = self.record_of(received.change.0);
        match &received.change.1 {
            Some(value) => {
                if let Some(category) = self.rejects.iter().find(|name| value.starts_with(**name)) {
                    return Ok(Some(category));
                }
                let mut others = self.rows.iter().filter(|(other, _)| **other != id);
                if self.has_unique_values && others.any(|(_, other)| other == value) {
                    return match self.on_duplicate {
                        OnDuplicate::Stop => Err(SinkError::Permanent(failure("http-409"))),
                        OnDuplicate::Retry => Err(SinkError::Retryable(failure("http-409"))),
                        OnDuplicate::Reject => Ok(Some("duplicate")),
                        OnDuplicate::Conflict => Ok(Some("conflict")),
                    };
                }
                if self.merges_by_value {
                    let merged = self
                        .rows
                        .extract_if(.., |old, row| *old != id && row == value);
                    self.aliases.extend(merged.map(|(old, _)| (old, id)));
                }
                self.rows.insert(id, value.clone());
            }
            None if self.rejects_deletes => return Ok(Some("conflict")),
            None if self
                .rows
                .values()
                .any(|row| *row == format!("child of {id}")) =>
            {
                return Err(SinkError::Permanent(failure("status-409")));
            }
            None => drop(self.rows.remove(&self.aliases.remove(&id).unwrap_or(id))),
        }
        self.received.push(received);
        Ok(None)
    }

    /// Lets the worker commit just before a claim, if one is still to be lost.
    fn race(&mut self) {
        if let Some(stored) = self.checkpoint.as_mut()
            && self.lost_claims > 0
        {
            self.lost_claims -= 1;
            *stored = stored.replacen(r#""nonce":""#, r#""nonce":"0"#, 1);
        }
    }

    fn admit(&mut self) -> Result<(), SinkError> {
        self.traffic.requests += 1;
        if self.requests_left == 0 && self.stop != Stop::Kill {
            self.traffic.refusals += 1;
            self.is_stopped = self.stop == Stop::Quota;
            self.requests_left = if self.is_stopped { 0 } else { u64::MAX };
            return Err(SinkError::Retryable(Failure {
                retry_after_ms: Some(if self.is_stopped { 86_400_000 } else { 1000 }),
                ..failure("http-429")
            }));
        }
        self.traffic.mutations += 1;
        self.is_stopped = self.requests_left == 0;
        self.requests_left = self.requests_left.saturating_sub(1);
        Ok(())
    }
}

/// The category of the rows that wait for a record, and a prefix of their values.
pub const WAITS: &str = AWAITS_RECORD;

/// A sink, and the store of its checkpoint. A leased sink and an event sink work like the SDKs' short
/// forms, with one request for each row. The others take one request for each batch.
#[derive(Clone)]
pub struct Model {
    pub mode: DeliveryMode,
    pub service: Arc<Mutex<Service>>,
}

impl Model {
    pub fn service(&self) -> MutexGuard<'_, Service> {
        self.service.lock().unwrap()
    }

    pub fn has_store(&self) -> bool {
        self.mode.is_leased() || self.mode.sends_events()
    }

    /// Waits for a response, which never comes if the process has died.
    async fn response(&self) {
        tokio::time::sleep(Duration::from_millis(15)).await;
        let is_dead = {
            let service = self.service();
            service.is_stopped && service.stop == Stop::Kill
        };
        if is_dead {
            std::future::pending().await
        }
    }
}

impl Sink for Model {
    async fn open(&mut self, _: &[View]) -> Result<Option<String>, SinkError> {
        self.checkpoint().await
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        Ok(if self.has_store() {
            None
        } else {
            self.service().checkpoint.clone()
        })
    }

    async fn write(
        &mut self,
        mut rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        let is_snapshot = !rows.info().snapshot_of.is_empty();
        let is_resync = !rows.resync_of().is_empty();
        let is_whole = !self.has_store() && rows.info().rows > 0;
        while rows.info().rows > 0 && self.service().keeps_retrying {
            self.service().traffic.errors += 1;
            tokio::time::sleep(Duration::from_secs(2)).await;
        }
        if is_whole {
            self.service().admit()?;
        }
        if self.mode == DeliveryMode::Transactional {
            self.response().await;
        }
        if is_snapshot && !self.mode.sends_events() {
            let mut service = self.service();
            if service.lacks_clear && rows.info().generation > 1 {
                return Err(SinkError::Permanent(failure("snapshot-needs-clear")));
            }
            service.rows.clear();
            service.clears += 1;
        }
        if let Some(piece) = rows.piece() {
            self.service().rejections = piece.rejections;
        }
        while let Some((first, chunk)) = rows.next(1 << 20).unwrap() {
            let mut changes = Vec::from_iter((0..chunk.rows()).map(|row| {
                let change = match (chunk.columns[0].get(row), chunk.columns[1].get(row)) {
                    (Value::Uint(id), Value::Text(text)) => {
                        (id, String::from_utf8(text.into()).ok())
                    }
                    (Value::Uint(id), _) => (id, None),
                    _ => panic!("a row has no id"),
                };
                (first + row as u64, change)
            }));
            let keys = BTreeSet::from_iter(changes.iter().map(|(_, (id, _))| *id));
            if self.mode.is_leased() && keys.len() == changes.len() {
                changes.sort_by_key(|(_, (_, value))| value.is_some());
            }
            let mut rejected = Vec::new();
            for (position, change) in changes {
                if !is_whole {
                    self.service().admit()?;
                }
                let received = Received {
                    change,
                    is_snapshot,
                    is_resync,
                };
                let category = self.service().apply(received)?;
                rejected.extend(category.map(|category| (position, category)));
                if !is_whole {
                    self.response().await;
                }
                let row_time = self.service().row_time;
                if let Some(time) = row_time {
                    self.service().traffic.requests += u64::from(is_whole);
                    tokio::time::sleep(time).await;
                }
            }
            for (position, category) in rejected {
                rows.reject(position, category, "as planned").unwrap();
            }
            rows.acknowledge(first..first + chunk.rows() as u64);
        }
        if self.has_store() {
            return Ok(());
        }
        self.response().await;
        self.replace(expected.as_deref(), &next).await
    }

    fn hooks(&self) -> Hooks {
        let sink = self.clone();
        Hooks::metered(move || sink.service().traffic)
    }

    async fn close(&mut self) {}
}

impl ReadBack for Model {
    async fn rows(
        &mut self,
        _: u32,
        _: Option<Vec<u8>>,
        _: u32,
    ) -> Result<Option<Page>, SinkError> {
        Ok(None)
    }
}

impl CheckpointStore for Model {
    async fn read(&mut self) -> Result<Option<String>, SinkError> {
        Ok(self.service().checkpoint.clone())
    }

    async fn prepare(&mut self, expected: Option<&str>, _: &str) -> Result<(), SinkError> {
        match self.read().await? {
            found if found.as_deref() == expected => Ok(()),
            found => Err(SinkError::Conflict(found)),
        }
    }

    async fn replace(&mut self, expected: Option<&str>, next: &str) -> Result<(), SinkError> {
        self.service().race();
        self.prepare(expected, next).await?;
        self.service().checkpoint = Some(next.into());
        Ok(())
    }

    async fn remove(&mut self, _: &str) -> Result<(), SinkError> {
        unreachable!("no test retires its sink")
    }
}
