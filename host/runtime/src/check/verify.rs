//! Reports how often a worker compares its target with the views, and how much data that reads.

use bytesize::ByteSize;
use mz_sink_compare::verification::MAX_STARTUP_BYTES;
use mz_sink_core::slice::Size;
use mz_sink_message::{Finding, Level, Message, setting};

use crate::deployment::Deployment;
use crate::verify::{checks_at_start, is_enabled};

const CHECK: &str = "verify";

const DAY_SECONDS: f64 = 86_400.0;

/// Describes the configured comparisons, or returns `None` if neither comparisons nor repairs are
/// enabled. `size` is the total size of all views, if known.
pub(super) fn check(deployment: &Deployment, size: Option<Size>) -> Option<Finding> {
    let settings = &deployment.config.verify;
    let warning = |text: Message| Some(Finding::new(CHECK, "", Level::Warning, text));
    if !is_enabled(deployment) && !settings.repair {
        return None;
    }
    if !deployment.can_read_back() {
        return warning(
            Message::new("this sink cannot read its target back, so nothing is compared")
                .advise("add `list` to the sink, or remove [verify]"),
        );
    }
    if !is_enabled(deployment) {
        return warning(
            Message::new("verify.repair acts only after a suspicion or known damage")
                .advise_with("set {}", [setting("verify.interval")]),
        );
    }
    let is_small = size.is_none_or(|size| size.bytes <= MAX_STARTUP_BYTES);
    let at_start = (checks_at_start(deployment) && is_small).then(|| "after each start".to_owned());
    let scheduled = settings.interval.map(humantime::format_duration);
    let scheduled = scheduled.map(|interval| format!("every {interval}"));
    let times: Vec<_> = at_start.into_iter().chain(scheduled).collect();
    if times.is_empty() {
        let text =
            "the views are too large to be compared at startup, and verify.interval is not set";
        return Some(Finding::skipped(CHECK, "", text));
    }
    let mut text = format!("compares {}", times.join(" and "));
    text += if settings.repair {
        ", and repairs differences"
    } else {
        ", and reports differences"
    };
    let Some(Size { rows, bytes }) = size else {
        text += ". Each comparison reads all rows from both Materialize and the target";
        return Some(Finding::ok(CHECK, "", text));
    };
    text += &format!(
        ". Each comparison reads about {} in {} from both Materialize and the target",
        ByteSize(bytes),
        mz_sink_message::plural::counted(rows, "row", "rows")
    );
    if let Some(interval) = settings.interval {
        let daily = bytes as f64 * DAY_SECONDS / interval.as_secs_f64();
        text += &format!(", or {} a day", ByteSize(daily as u64));
    }
    Some(Finding::ok(CHECK, "", text))
}
