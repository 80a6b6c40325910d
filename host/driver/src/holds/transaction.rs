//! Opens the read transaction of a hold, working around objects that cannot be read.

use std::collections::BTreeMap;
use std::time::Duration;

use mz_sink_core::catalog;
use mz_sink_core::classify::Phase;
use mz_sink_core::hold::{Hold, HoldTarget};
use mz_sink_core::session::SessionError;
use mz_sink_core::statements::{self, Isolation};
use mz_sink_core::types::Timestamp;
use tokio::time::Instant;

use crate::look_up::{log_in, server_error};
use crate::source::Source;

/// How long an object that could not be read is left out of new holds.
const QUARANTINE: Duration = Duration::from_secs(60);

type FullName = [String; 3];

pub(super) struct Opener<S> {
    new_source: Box<dyn FnMut() -> S + Send>,
    cluster: Option<String>,
    isolation: Isolation,
    /// The objects that could not be read (failing, dropped or forbidden), and since when. New
    /// holds omit them, so that one sink's broken object does not block the holds of other sinks.
    quarantined: BTreeMap<FullName, Instant>,
}

impl<S: Source> Opener<S> {
    pub(super) fn new(new_source: Box<dyn FnMut() -> S + Send>, cluster: Option<String>) -> Self {
        Self {
            new_source,
            cluster,
            isolation: Isolation::default(),
            quarantined: BTreeMap::new(),
        }
    }

    /// Ends the quarantine of `targets`, which a worker has just looked up again, and drops expired
    /// entries.
    pub(super) fn readmit(&mut self, targets: &[HoldTarget]) {
        self.quarantined.retain(|name, since| {
            since.elapsed() < QUARANTINE && targets.iter().all(|target| target.full_name != *name)
        });
    }

    /// Picks one readable object per schema, because reading one object holds its whole schema.
    pub(super) fn representatives<'a>(
        &self,
        targets: impl IntoIterator<Item = &'a HoldTarget>,
    ) -> BTreeMap<&'a [String], &'a HoldTarget> {
        let is_readable = |target: &&HoldTarget| {
            self.quarantined
                .get(&target.full_name)
                .is_none_or(|since| since.elapsed() >= QUARANTINE)
        };
        targets
            .into_iter()
            .filter(is_readable)
            .map(|target| (&target.full_name[..2], target))
            .collect()
    }

    /// Opens a hold on `targets`. If an object cannot be read, quarantines it and returns `None`,
    /// so that the caller can retry without that object.
    pub(super) async fn open(
        &mut self,
        targets: &[HoldTarget],
        start: Instant,
    ) -> Result<Option<(Hold, S)>, SessionError> {
        let names = self.representatives(targets);
        let mut source = (self.new_source)();
        let logged_in = log_in(&mut source, self.cluster.as_deref()).await;
        logged_in.map_err(|error| server_error(Phase::SetUp, error))?;
        let readable = names.values().copied().collect();
        let error = match self.begin(&mut source, readable).await {
            Ok(time) => {
                let covered = targets
                    .iter()
                    .filter(|target| names.contains_key(&target.full_name[..2]));
                let hold = Hold {
                    time,
                    opened: start.elapsed(),
                    shards: covered.map(|target| target.shard.clone()).collect(),
                };
                return Ok(Some((hold, source)));
            }
            Err(error) if blames_object(&error) => error,
            Err(error) => return Err(error),
        };
        let mut outcome = Err(error);
        for target in names.into_values() {
            crate::look_up::run(&mut source, "ROLLBACK").await?;
            if let Err(error) = self.begin(&mut source, vec![target]).await
                && blames_object(&error)
            {
                let name = &target.full_name;
                tracing::warn!(object = name.join("."), code = %error.code(), "cannot read the object for a history hold");
                self.quarantined.insert(name.clone(), Instant::now());
                outcome = Ok(None);
            }
        }
        source.disconnect().await;
        outcome
    }

    async fn begin(
        &mut self,
        source: &mut S,
        targets: Vec<&HoldTarget>,
    ) -> Result<Timestamp, SessionError> {
        let isolation = std::mem::take(&mut self.isolation);
        let [begin, read] = statements::cheap_hold(&targets, isolation);
        let response = async {
            source.run(&begin).await?;
            let rows = source.run(&read).await?;
            if rows.rows.is_empty() {
                source.run(&statements::held_timestamp()).await
            } else {
                Ok(rows)
            }
        };
        match response.await {
            Ok(table) => Ok(catalog::timestamp(&table)?),
            Err(error) => {
                self.isolation = isolation.after(&error);
                Err(server_error(Phase::Declare, error))
            }
        }
    }
}

fn blames_object(error: &SessionError) -> bool {
    use mz_sink_core::classify::ErrorClass::{Fatal, ObjectDropped, StreamPoisoned};
    matches!(
        error,
        SessionError::Server {
            class: Fatal | ObjectDropped | StreamPoisoned,
            ..
        }
    )
}
