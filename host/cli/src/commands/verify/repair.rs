//! Rewrites the rows that differ in the target.

use mz_sink_admin::recovery::{MAX_DIFFERENCES, RepairOptions, RepairReport, ViewReport};
use mz_sink_driver::Verified;
use mz_sink_runtime::Failure;
use mz_sink_runtime::verify::{self, Repaired};

use super::{Arguments, Verifier};
use crate::commands::confirm::confirm;
use crate::output::{self, one_line};

/// Writes them as the views have them at the committed frontier. Success does not mean that the target
/// is right now.
pub(super) async fn repair(
    verifier: &Verifier,
    (views, verified): (&[ViewReport], &[Verified]),
    arguments: &Arguments,
) -> Result<(), Failure> {
    let dry_run = arguments.dry_run;
    let RepairReport { written, left } = match verifier {
        Verifier::Local(deployment) => {
            let wrong = verify::rows_to_repair(&deployment.config.sink_id, verified)?;
            confirm_repair(&counted(wrong.len()), arguments)?;
            let Repaired { written, left } = verify::repair(deployment, wrong, dry_run).await?;
            RepairReport { written, left }
        }
        Verifier::Remote(sink) => {
            let differing =
                |view: &ViewReport| (view.missing + view.extra + view.different) as usize;
            let count = views.iter().map(|it| differing(it).min(MAX_DIFFERENCES));
            // The server compares again, without sampling.
            let at_least = if arguments.sample < 100.0 {
                "at least "
            } else {
                ""
            };
            confirm_repair(&format!("{at_least}{}", counted(count.sum())), arguments)?;
            let view = arguments.view.clone();
            sink.post("repair", &RepairOptions { view, dry_run })
                .await?
        }
    };
    let what = match dry_run {
        true => "would be rewritten",
        false if written == 1 => "was rewritten",
        false => "were rewritten",
    };
    let mut text = format!("{} {what}\n", counted(written));
    for (why, count) in &left {
        text += &format!("{} not repaired: {}\n", counted(*count), one_line(why));
    }
    output::print(&text)?;
    if dry_run {
        let text = "nothing was repaired, because of --dry-run";
        return Err(Failure::failed("different", text));
    }
    Ok(())
}

fn confirm_repair(rows: &str, arguments: &Arguments) -> Result<(), Failure> {
    let question = format!("rewrite {rows}? A running worker waits during the repair.");
    if arguments.dry_run || confirm(&question, arguments.yes)? {
        return Ok(());
    }
    Err(Failure::failed("different", "nothing was repaired"))
}

fn counted(count: usize) -> String {
    mz_sink_core::plural::counted(count, "row", "rows")
}
