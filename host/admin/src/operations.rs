//! What the process does for an operator.

use futures::future::BoxFuture;
use mz_sink_message::Message;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use utoipa::ToSchema;

use crate::pause::Pause;
use crate::problem::Problem;
use crate::record::{Name, Record};
use crate::recovery::{ActionError, Command, CommandResult};

/// What an action returns: a text for people that says what has happened.
pub type Work<'a, T = String> = BoxFuture<'a, Result<T, Problem>>;

/// A row that did not reach the target, without its values.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeadLetter {
    /// The id that identifies it in other calls.
    pub id: String,
    /// The view that the row belongs to.
    pub view: String,
    /// The time of the change, in milliseconds since the Unix epoch.
    pub time: u64,
    /// The category of the rejection.
    pub category: String,
    /// The reason for the rejection.
    pub message: String,
}

/// A sink as a tenant has sent it. Nothing in it is validated but its size.
pub struct Upload {
    /// Its settings in TOML.
    pub config: String,
    /// Its component.
    pub component: Option<Vec<u8>>,
    /// A built-in sink or an image instead.
    pub reference: Option<String>,
}

/// What the process does with its sinks. Each method may be called for several sinks at the same time,
/// but not for one.
pub trait Operations: Send + Sync + 'static {
    /// Pauses a sink or, for `None`, resumes it, and remembers that beyond a restart of the process if it can.
    /// Returns whether this changes anything.
    ///
    /// # Errors
    /// When it cannot be written down. Then the sink stays as it is.
    fn pause(&self, sink: &Record, pause: Option<Pause>) -> Result<bool, Problem>;

    /// Asks for a new snapshot of some views, or of all if none is named.
    fn resnapshot(&self, _name: Name, _views: Vec<String>) -> Work<'_> {
        unsupported()
    }

    /// The dead letters of a sink.
    fn dead_letters(&self, _name: Name) -> Work<'_, Vec<DeadLetter>> {
        unsupported()
    }

    /// Whether a sink has dead letters that were neither replayed nor discarded. May block. If they
    /// have not been counted, whether this process has rejected a row.
    fn has_dead_letters(&self, sink: &Record) -> bool {
        match sink.dead_letters() {
            Some(count) => count.stored > 0,
            None => !sink.progress.dead_letters().is_empty(),
        }
    }

    /// Writes the rows of dead letters to the target; of all if none is named.
    fn replay(&self, _name: Name, _ids: Vec<String>) -> Work<'_> {
        unsupported()
    }

    /// Gives up the rows of dead letters; of all if none is named.
    fn discard(&self, _name: Name, _ids: Vec<String>) -> Work<'_> {
        unsupported()
    }

    /// Runs a recovery command. Commands that only read may overlap with others for the same sink.
    fn recover(&self, name: Name, command: Command) -> CommandResult<'_> {
        Box::pin(run_basic(self, name, command))
    }

    /// The sink's last failure, or `null`. It can quote rows.
    fn last_failure(&self, _name: Name) -> Work<'_, Value> {
        Box::pin(async { Ok(Value::Null) })
    }

    /// The failure of a sink that was removed because its first deployment failed.
    fn undeployed_failure(&self, _: &Name) -> Option<serde_json::Value> {
        None
    }

    /// Whether [`Self::recover`] accepts this sink although another process runs it.
    fn runs_elsewhere(&self, _name: &Name) -> bool {
        false
    }

    /// The largest component that a tenant may upload.
    ///
    /// # Errors
    /// Returns an error if it may upload none.
    fn max_component_bytes(&self, _tenant: &str) -> Result<u64, Problem> {
        Err(Problem::no_uploads())
    }

    /// Creates or replaces a sink, and undoes that if the sink fails to start. `name` is not validated.
    fn deploy(&self, _name: Name, _upload: Upload) -> CommandResult<'_, String> {
        Box::pin(async { Err(Problem::no_uploads().into()) })
    }

    /// Deploys the version that the last deployment replaced. `name` is not validated.
    fn rollback(&self, _name: Name) -> CommandResult<'_, String> {
        Box::pin(async { Err(Problem::no_uploads().into()) })
    }

    /// Removes a sink, and keeps its data. `name` is not validated.
    fn remove(&self, _name: Name) -> Work<'_> {
        Box::pin(async { Err(Problem::no_uploads()) })
    }
}

fn unsupported<T>() -> Work<'static, T> {
    let text = Message::new("this process does not support the command").advise("run it locally");
    Box::pin(async move { Err(Problem::conflict("unsupported", text)) })
}

/// Runs a command with the shown methods of [`Operations`], which cover only some commands.
async fn run_basic(
    operations: &(impl Operations + ?Sized),
    name: Name,
    command: Command,
) -> Result<Value, ActionError> {
    let message = match command {
        Command::ListDeadLetters => return Ok(json!(operations.dead_letters(name).await?)),
        Command::Replay {
            ids,
            dry_run: false,
        } => operations.replay(name, ids),
        Command::Discard(ids) => operations.discard(name, ids),
        Command::Resnapshot(views) => operations.resnapshot(name, views),
        Command::AcceptEnvironment => operations.resnapshot(name, Vec::new()),
        _ => unsupported(),
    };
    Ok(json!({ "message": message.await? }))
}
