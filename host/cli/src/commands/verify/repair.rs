//! Rewrites the rows that differ in the target.

use mz_sink_admin::recovery::{RepairOptions, RepairReport, ViewReport};
use mz_sink_runtime::Failure;

use super::{Arguments, say};
use crate::commands::confirm::confirm;
use crate::commands::target::Target;
use crate::output::one_line;

/// Returns the number of a view's rows that differ.
pub(super) fn differing(view: &ViewReport) -> usize {
    (view.missing + view.extra + view.different) as usize
}

/// Fails unless the operator agrees to the repair of `views`.
pub(super) fn confirm_repair(
    target: &Target,
    views: &[ViewReport],
    arguments: &Arguments,
) -> Result<(), Failure> {
    let count = views.iter().map(differing);
    // A server compares again, without sampling.
    let at_least = if arguments.sample < 100.0 && matches!(target, Target::Remote(_)) {
        "at least "
    } else {
        ""
    };
    let deletes = match views.iter().map(|view| view.extra as usize).sum() {
        0 => String::new(),
        extra => format!(
            " This deletes the {} that only the target has.",
            counted(extra)
        ),
    };
    let question = format!(
        "rewrite {at_least}{}?{deletes} A running worker waits during the repair.",
        counted(count.sum())
    );
    // The repair of a view without a key is refused, so there is nothing to confirm.
    let is_unprompted =
        arguments.yes || arguments.dry_run || views.iter().any(|view| !view.has_key);
    if !confirm(&question, is_unprompted)? {
        return Err(Failure::failed("different", "nothing was repaired"));
    }
    Ok(())
}

/// Writes the differing rows as the views have them at the committed frontier. Returns whether the
/// target has accepted all of them, which does not mean that it is right now.
pub(super) async fn repair(target: &mut Target, arguments: &Arguments) -> Result<bool, Failure> {
    let dry_run = arguments.dry_run;
    let view = arguments.view.clone();
    let options = RepairOptions { view, dry_run };
    let RepairReport { written, left } = target.repair(options).await?;
    let what = match dry_run {
        true => "would be rewritten",
        false if written == 1 => "was rewritten",
        false => "were rewritten",
    };
    say(&format!("{} {what}", counted(written)), arguments)?;
    for (why, count) in &left {
        say(
            &format!("{} not repaired: {}", counted(*count), one_line(why)),
            arguments,
        )?;
    }
    if dry_run {
        let text = "nothing was repaired, because of --dry-run";
        return Err(Failure::failed("different", text));
    }
    Ok(left.is_empty())
}

fn counted(count: usize) -> String {
    mz_sink_message::plural::counted(count, "row", "rows")
}
