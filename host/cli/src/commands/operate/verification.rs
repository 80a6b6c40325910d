//! The row of `status` with the worker's last comparison.

use mz_sink_admin::LastVerification;

use crate::output::{self, one_line};

pub(super) fn row(last: Option<&LastVerification>) -> Option<(&'static str, String)> {
    let text = last.map(|it| format!("{}: {}", output::time(it.time), it.text))?;
    Some(("verified", one_line(&text)))
}
