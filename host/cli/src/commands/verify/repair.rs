//! Writes rows again that are not right in the target.

use mz_sink_driver::Verified;
use mz_sink_runtime::verify::{self, Repaired};
use mz_sink_runtime::{Deployment, Failure};

use crate::commands::confirm::confirm;
use crate::output;

/// Rows of one view that are repaired at once.
pub(super) const MOST: usize = 100_000;

/// Writes them as the views have them at the committed frontier. Success does not mean that the target
/// is right now.
pub(super) async fn repair(
    deployment: &Deployment,
    verified: &[Verified],
    is_rehearsal: bool,
    is_sure: bool,
) -> Result<(), Failure> {
    let wrong = verify::rows_to_repair(&deployment.config.sink_id, verified)?;
    let counted = |count| match count {
        1 => "1 row".to_owned(),
        _ => format!("{count} rows"),
    };
    let question = format!(
        "rewrite {}? A running worker waits during the repair.",
        counted(wrong.len())
    );
    if !is_rehearsal && !confirm(&question, is_sure)? {
        return Err(Failure::failed("different", "nothing was repaired"));
    }
    let Repaired { written, left } = verify::repair(deployment, wrong, is_rehearsal).await?;
    let what = match is_rehearsal {
        true => "would be rewritten",
        false if written == 1 => "was rewritten",
        false => "were rewritten",
    };
    let mut text = format!("{} {what}\n", counted(written));
    for (why, count) in &left {
        text += &format!("{} not repaired: {why}\n", counted(*count));
    }
    output::print(&text)?;
    match is_rehearsal {
        true => Err(Failure::failed(
            "different",
            "nothing was repaired, because of --dry-run",
        )),
        false => Ok(()),
    }
}
