//! Decides whether its dead letters fail a `--once` run.

use mz_sink_config::Config;
use mz_sink_core::dead_letter::Entry;
use mz_sink_core::delivery::AWAITS_RECORD;
use mz_sink_message::{Message, command, command_with, plural};

use super::{Delivered, for_each};
use crate::failure::Failure;

/// Begins the category of the rows of a skipped batch, which is the code of the sink's last error.
const SKIPPED_PREFIX: &str = "sink-";

/// The dead letters that the operator expects.
pub(crate) struct Expected {
    /// The categories that the sink's settings have asked for.
    pub(crate) categories: Vec<String>,
    /// Whether `retry.on_failure` is `"skip"`.
    pub(crate) skips_batches: bool,
}

impl Expected {
    fn includes(&self, letter: &Entry) -> bool {
        letter.category == AWAITS_RECORD
            || self.categories.contains(&letter.category)
            || (self.skips_batches && letter.category.starts_with(SKIPPED_PREFIX))
    }
}

/// Checks the stored dead letters of a run that has caught up, and has `rejected` that many rows itself.
/// Warns of those that do not fail it. Does blocking I/O.
///
/// # Errors
/// Returns an error if an unexpected dead letter is open, or the store cannot be read.
pub(crate) fn check(config: &Config, rejected: u64, expected: &Expected) -> Result<(), Failure> {
    let delivered = Delivered::new(config);
    let mut count = 0;
    let mut open = 0;
    for_each(config, &mut |letter| {
        count += 1;
        open += usize::from(!delivered.contains(&letter) && !expected.includes(&letter));
    })?;
    if open > 0 {
        let rows = plural::counted(open, "row is a dead letter", "rows are dead letters");
        let message = Message::new(format!("the sink has caught up, but {rows}")).advise_with(
            "see why with {}, and correct the rows in the view or fix the target. Send those that remain \
             with {}, or give them up with {}",
            [command("dlq list"), command_with("dlq replay", ["--all"]), command_with("dlq discard", ["--all"])],
        );
        return Err(Failure::incomplete("undelivered", message));
    }
    if count > 0 {
        let text = format!("dead letters: {rejected} in this run, and {count} stored");
        let message = Message::new(text).advise_with("see {}", [command("dlq list")]);
        tracing::warn!(message = message.logged(), sink_id = %config.sink_id);
    }
    Ok(())
}
