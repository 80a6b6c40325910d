//! Tests the credentials of a short-form sink, whose `open` sends no request, by calling its `list`.

use mz_sink_core::batch::SinkError;
use mz_sink_core::check::{self, Finding};
use mz_sink_core::session::SessionError;
use mz_sink_driver::ReadBack;

const CHECK: &str = "credentials";

/// The SDKs' codes for the statuses 401 and 403.
const REFUSED: [&str; 4] = ["http-401", "http-403", "status-401", "status-403"];

/// Reads one row of the first view from an open sink.
pub(super) async fn check(sink: &mut impl ReadBack) -> Finding {
    let error = match sink.rows(0, None, 1).await {
        Ok(Some(_)) => return Finding::ok(CHECK, "", "the sink can list the target's rows"),
        Ok(None) => return Finding::skipped(CHECK, "", "the sink has no `list` to test them with"),
        Err(error) => error,
    };
    match &error {
        SinkError::Permanent(failure)
        | SinkError::Retryable(failure)
        | SinkError::Unknown(failure)
            if REFUSED.contains(&failure.code.as_str()) =>
        {
            check::failed(CHECK, "", &SessionError::of_sink("list", error))
        }
        SinkError::Permanent(failure)
        | SinkError::Retryable(failure)
        | SinkError::Unknown(failure)
        | SinkError::Trapped(failure)
        | SinkError::Limit(failure) => {
            let code = &failure.code;
            let why = format!("`list` failed with {code}, which it may do before the first write");
            Finding::skipped(CHECK, "", why)
        }
        _ => Finding::skipped(CHECK, "", "`list` failed"),
    }
}
