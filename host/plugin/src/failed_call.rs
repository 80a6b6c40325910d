//! Passes the details of a failed call to a recorder. The details can quote rows, so the call's
//! error gets only the target's origin and the command that shows them.

use std::fmt::Write as _;
use std::sync::{Arc, Mutex};

use mz_sink_core::batch::SinkError;
use mz_sink_message::{Message, Part, text};
use wasmtime::WasmBacktrace;

use crate::host::{Responses, TargetResponse};
use crate::mutex::lock;
use crate::text::clean;

const MAX_TRACE_BYTES: usize = 16 << 10;
const MAX_FRAMES: usize = 32;
const MAX_NAME_BYTES: usize = 200;

/// Everything that the host knows about a failed call. It can quote rows, so it has no `Debug`.
pub struct CallFailure {
    /// The call, such as `write`.
    pub call: &'static str,
    /// The code of its error.
    pub code: String,
    /// The message of its error.
    pub message: Message,
    /// The target's response that caused the failure.
    pub response: Option<TargetResponse>,
    /// The guest's exception and trace, and the stack of a trap.
    pub trace: Option<String>,
}

/// Keeps the last failure of a sink.
pub trait FailureRecorder: Send + Sync {
    /// Stores a failure, and returns the command that shows it; `None` if it could not be stored.
    fn failed(&self, failure: CallFailure) -> Option<Part>;

    /// Notes that a call has succeeded. This must be cheap.
    fn succeeded(&self, call: &'static str);
}

/// The last exception that the guest has reported in the running call. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct GuestTrace(Arc<Mutex<Option<String>>>);

impl GuestTrace {
    pub(crate) fn set(&self, trace: &str) {
        let end = trace.floor_char_boundary(MAX_TRACE_BYTES);
        *lock(&self.0) = Some(trace[..end].to_owned());
    }

    pub(crate) fn take(&self) -> Option<String> {
        lock(&self.0).take()
    }
}

/// The functions that were running when an instance was stopped, the innermost first.
pub(crate) fn stack(error: &wasmtime::Error) -> Option<String> {
    let frames = error.downcast_ref::<WasmBacktrace>()?.frames();
    let mut stack = String::from("WebAssembly stack:");
    for frame in frames.iter().take(MAX_FRAMES) {
        let name = clean(frame.func_name().unwrap_or("?"), MAX_NAME_BYTES);
        let _ = write!(stack, "\n  {name} (function {})", frame.func_index());
    }
    Some(stack)
}

/// The diagnostic data that was collected during a call, apart from its result.
#[derive(Default)]
pub(crate) struct Evidence {
    pub(crate) responses: Responses,
    /// The key of the row at which the call has failed.
    pub(crate) row: Option<String>,
    pub(crate) exception: Option<String>,
    pub(crate) stack: Option<String>,
}

impl Evidence {
    /// Describes in one line the response that has caused `error`, if it has a body.
    pub(crate) fn describe_response(&self, error: &SinkError) -> Option<String> {
        let (SinkError::Retryable(failure)
        | SinkError::Permanent(failure)
        | SinkError::Unknown(failure)
        | SinkError::Trapped(failure)) = error
        else {
            return None;
        };
        let exception = self.exception.as_deref().unwrap_or_default();
        let response = self.responses.cause_of(failure, exception)?;
        let status = response.status?;
        let body = Vec::from_iter(response.body.split_whitespace()).join(" ");
        let line = format!("{} responded with {status}: {body}", response.origin);
        (!body.is_empty()).then(|| clean(&line, crate::log::TEXT))
    }

    /// Records a failed call, and appends to `error` the target's origin or the command that shows
    /// the details.
    pub(crate) fn record(
        self,
        recorder: &dyn FailureRecorder,
        call: &'static str,
        error: &mut SinkError,
    ) {
        if matches!(error, SinkError::Limit(_)) {
            self.responses.set_handled();
        }
        let (SinkError::Retryable(failure)
        | SinkError::Permanent(failure)
        | SinkError::Unknown(failure)
        | SinkError::Trapped(failure)
        | SinkError::Limit(failure)) = error
        else {
            return;
        };
        let exception = self.exception.as_deref();
        let response = (self.responses).cause_of(failure, exception.unwrap_or_default());
        let origin = response
            .as_ref()
            .map(|response| clean(&response.origin, MAX_NAME_BYTES));
        let has_response = response
            .as_ref()
            .is_some_and(|response| response.status.is_some());
        let has_exception = exception.is_some();
        let has_row = self.row.is_some();
        let trace = Vec::from_iter([self.row, self.exception, self.stack].into_iter().flatten());
        let command = recorder.failed(CallFailure {
            call,
            code: failure.code.clone(),
            message: failure.message.clone(),
            response,
            trace: (!trace.is_empty()).then(|| trace.join("\n")),
        });
        // Add a sentence: after a semicolon, the text would look like another statement of any SQL
        // that the message suggests.
        let message = failure.message.clone();
        failure.message = match (origin, command) {
            (_, Some(command)) if has_row => {
                message.append_sentence("The key of the row is shown by {}", [command])
            }
            (Some(origin), Some(command)) if has_response => message
                .append_sentence("The response of {} is shown by {}", [text(origin), command]),
            (Some(origin), _) if !message.to_string().contains(&origin) => {
                message.append_sentence("The request went to {}", [text(origin)])
            }
            (_, Some(command)) if has_exception => {
                message.append_sentence("The trace is shown by {}", [command])
            }
            _ => return,
        };
    }
}

#[cfg(test)]
mod tests {
    use mz_sink_core::batch::Failure;
    use wasmtime::{Instance, Module, Store, Strategy};

    use super::*;

    #[derive(Default)]
    struct Kept(Mutex<Vec<CallFailure>>);

    impl FailureRecorder for Kept {
        fn failed(&self, failure: CallFailure) -> Option<Part> {
            self.0.lock().expect("no panic").push(failure);
            Some(text("`show`"))
        }

        fn succeeded(&self, _: &'static str) {}
    }

    #[test]
    fn the_error_gets_the_origin_and_the_command_but_no_response_or_trace() {
        let evidence = Evidence {
            exception: Some("KeyError: ann".into()),
            stack: Some("stack".into()),
            ..Evidence::default()
        };
        let response = TargetResponse::new("http://h".into(), Some("500".into()), b"bob");
        evidence.responses.failed(None, response);
        let failure = |message: &str| {
            SinkError::Trapped(Failure {
                code: "trap".into(),
                message: message.into(),
                retry_after_ms: None,
            })
        };
        let kept = Kept::default();
        let mut error = failure("it failed.");
        evidence.record(&kept, "write", &mut error);
        let expected = "it failed. The response of http://h is shown by `show`";
        assert!(
            matches!(error, SinkError::Trapped(failure) if failure.message.to_string() == expected)
        );
        Evidence::default().record(&kept, "write", &mut SinkError::Conflict(None));
        let kept = kept.0.lock().expect("no panic");
        assert_eq!(kept.len(), 1);
        assert_eq!(kept[0].trace.as_deref(), Some("KeyError: ann\nstack"));
        assert_eq!(
            kept[0].response.as_ref().map(|response| &*response.body),
            Some("bob")
        );
    }

    #[test]
    fn the_stack_of_a_trap_names_its_functions() -> wasmtime::Result<()> {
        let engine = crate::runtime::new(Strategy::Cranelift, None)?;
        let wat = "(module (func $inner unreachable) (func $outer call $inner) (start $outer))";
        let module = Module::new(&engine, wat::parse_str(wat)?)?;
        let mut store = Store::new(&engine, ());
        store.set_epoch_deadline(1);
        let trap = Instance::new(&mut store, &module, &[]).expect_err("a trap");
        let expected = "WebAssembly stack:\n  inner (function 0)\n  outer (function 1)";
        assert_eq!(stack(&trap).as_deref(), Some(expected));
        Ok(())
    }
}
