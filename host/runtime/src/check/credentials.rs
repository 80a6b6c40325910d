//! Tests the credentials of a leased sink by calling its `list` function. Opening the sink is not
//! enough, because `open` sends no request if the sink uses an SDK's simplified interface (the
//! "short form").

use mz_sink_core::batch::SinkError;
use mz_sink_core::session::SessionError;
use mz_sink_driver::ReadBack;
use mz_sink_message::Finding;

use super::report::failed;

const CHECK: &str = "credentials";

/// The error codes that the SDKs use for the HTTP statuses 401 and 403.
const AUTH_ERROR_CODES: [&str; 4] = ["http-401", "http-403", "status-401", "status-403"];

/// Tests the credentials of an open sink by reading one row of its first view from the target.
pub(super) async fn check(sink: &mut impl ReadBack) -> Finding {
    let error = match sink.rows(0, None, 1).await {
        Ok(Some(_)) => return Finding::ok(CHECK, "", "the sink can list the target's rows"),
        Ok(None) => return Finding::skipped(CHECK, "", "the sink has no `list` to test them with"),
        Err(error) => error,
    };
    let (SinkError::Permanent(failure)
    | SinkError::Retryable(failure)
    | SinkError::Unknown(failure)
    | SinkError::Trapped(failure)
    | SinkError::Limit(failure)) = &error
    else {
        return Finding::skipped(CHECK, "", "`list` failed");
    };
    let code = failure.code.as_str();
    if AUTH_ERROR_CODES.contains(&code) {
        return failed(CHECK, "", &SessionError::of_sink("list", error));
    }
    let why = format!("`list` failed with {code}, which it may do before the first write");
    Finding::skipped(CHECK, "", why)
}
