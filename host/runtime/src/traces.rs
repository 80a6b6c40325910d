//! Trace context propagation for outgoing HTTP requests.

use std::sync::OnceLock;

use mz_sink_http::TraceHeaders;

static PROPAGATOR: OnceLock<TraceHeaders> = OnceLock::new();

/// Sets the function that adds trace headers to the requests of sinks prepared afterwards. Like the
/// tracing subscriber it is process-wide, and only the first call has an effect.
pub fn set_trace_propagator(propagator: TraceHeaders) {
    PROPAGATOR.get_or_init(|| propagator);
}

pub(crate) fn headers() -> Option<TraceHeaders> {
    PROPAGATOR.get().copied()
}
