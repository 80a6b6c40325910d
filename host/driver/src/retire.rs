//! Ends a sink for good, with what it has put into its target.

use mz_sink_core::batch::{BatchInfo, SinkError};
use mz_sink_core::checkpoint::Checkpoint;
use mz_sink_core::session::{SessionConfig, SessionError};
use mz_sink_core::steer::{self, Operator, SteerError};

use crate::command::{Rows, TRIES, write};
use crate::open::{Seen, see};
use crate::sink::Sink;
use crate::source::Source;
use crate::steer::{SteerFailure, identities};

/// A sink that can remove what it has written.
pub trait Retire: Sink {
    /// What there is in the target, one text for each thing. `None` if the sink cannot tell.
    fn belongings(&mut self)
    -> impl Future<Output = Result<Option<Vec<String>>, SinkError>> + Send;

    /// Removes this, unless `keep_data` is true, and the checkpoint `expected`. Returns `false` if the
    /// sink cannot do it.
    fn retire(
        &mut self,
        expected: &str,
        keep_data: bool,
    ) -> impl Future<Output = Result<bool, SinkError>> + Send;
}

/// What is in a target.
#[derive(Clone, Debug)]
pub struct Belongings {
    /// What the sink has put there, as texts for people.
    pub things: Vec<String>,
    /// Whether there is a checkpoint.
    pub has_checkpoint: bool,
}

/// What a sink has put into its target. `None` if the sink cannot tell.
///
/// # Errors
/// When Materialize or the sink cannot be reached.
pub async fn belongings(
    source: &mut impl Source,
    sink: &mut impl Retire,
    config: &SessionConfig,
) -> Result<Option<Belongings>, SessionError> {
    let found = match see(source, sink, config).await {
        Ok(seen) => match sink.belongings().await {
            Ok(things) => Ok(things.map(|things| Belongings {
                things,
                has_checkpoint: seen.stored.is_some(),
            })),
            Err(error) => Err(SessionError::of_sink("belongings", error)),
        },
        Err(error) => Err(error),
    };
    sink.close().await;
    source.disconnect().await;
    found
}

/// Takes the sink from its worker and removes it from its target, also when somebody has deleted its
/// checkpoint.
///
/// # Errors
/// [`SteerFailure`]. The removal can be repeated.
pub async fn retire(
    source: &mut impl Source,
    sink: &mut impl Retire,
    config: &SessionConfig,
    operator: Operator,
    keep_data: bool,
) -> Result<bool, SteerFailure> {
    let retired = attempt(source, sink, config, operator, keep_data).await;
    sink.close().await;
    source.disconnect().await;
    retired
}

async fn attempt(
    source: &mut impl Source,
    sink: &mut impl Retire,
    config: &SessionConfig,
    operator: Operator,
    keep_data: bool,
) -> Result<bool, SteerFailure> {
    let mut attempt = 1;
    let held = loop {
        let seen = see(source, sink, config).await?;
        let mut seen = with_written_columns(sink, config, seen).await?;
        seen.refresh(sink).await?;
        let held = hold(sink, config, &seen, operator, attempt).await;
        match held {
            Err(SteerFailure::Write(failure))
                if failure.is_outdated() && u64::from(attempt) < TRIES =>
            {
                attempt += 1;
            }
            held => break held?,
        }
    };
    let retired = sink.retire(&held, keep_data).await;
    Ok(retired.map_err(|error| SessionError::of_sink("retire", error))?)
}

/// Opens the sink again without the columns that were added since it has written, because its target does
/// not have them.
async fn with_written_columns(
    sink: &mut impl Retire,
    config: &SessionConfig,
    seen: Seen,
) -> Result<Seen, SessionError> {
    let stored = seen.stored.as_deref();
    let Some(Ok(found)) = stored.map(|text| Checkpoint::parse(text, &config.sink_id)) else {
        return Ok(seen);
    };
    let mut views = seen.views.clone();
    for view in &mut views {
        if let Some(then) = found.views.iter().find(|then| then.name == view.name) {
            let is_written = |name: &String| then.columns.iter().any(|(known, _)| known == name);
            let key: Vec<_> = view
                .key
                .iter()
                .map(|at| view.columns[*at].name.clone())
                .collect();
            if key.iter().all(is_written) {
                view.columns.retain(|column| is_written(&column.name));
                let place = |name: &String| view.columns.iter().position(|c| c.name == *name);
                view.key = key.iter().filter_map(place).collect();
            }
        }
    }
    if views == seen.views {
        return Ok(seen);
    }
    let stored = sink.open(&views).await;
    Ok(Seen {
        stored: stored.map_err(|error| SessionError::of_sink("open", error))?,
        views,
        ..seen
    })
}

/// Stores a checkpoint that keeps every worker away, and returns its text.
async fn hold(
    sink: &mut impl Retire,
    config: &SessionConfig,
    seen: &Seen,
    operator: Operator,
    attempt: u32,
) -> Result<String, SteerFailure> {
    let stored = seen.stored.as_deref();
    let next = match stored {
        Some(stored) => {
            let found = Checkpoint::parse(stored, &config.sink_id).map_err(SteerError::from)?;
            Checkpoint {
                epoch: found.epoch + 1,
                ..found
            }
        }
        None => {
            let component = &config.component_digest;
            steer::reset(
                None,
                &config.sink_id,
                component,
                identities(seen, config),
                operator,
            )
        }
    };
    let mut next = Checkpoint {
        nonce: Checkpoint::nonce_of_command(true, operator.command, attempt),
        ..next
    };
    // An interrupted retirement must not leave the target open to another environment.
    if let Some(environment) = seen.environment() {
        next.record_environment(environment, false);
    }
    let text = next.encode().map_err(SteerError::from)?;
    let nothing = Rows::new(BatchInfo::nothing(&next), Vec::new(), config, &seen.views);
    write(sink, nothing, stored, &text).await?;
    Ok(text)
}
