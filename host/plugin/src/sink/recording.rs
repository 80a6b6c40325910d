//! Reports the outcome of each call to the sink's recorder.

use mz_sink_core::batch::SinkError;

use super::{PluginSink, stopped};
use crate::bindings::materialize::sink::types;
use crate::component::Instance;
use crate::convert;
use crate::failed_call::{self, Evidence};

impl PluginSink {
    /// Ends a call, and records its outcome. Puts the instance back unless it trapped.
    pub(super) fn end_call<T>(
        &mut self,
        call: &'static str,
        mut instance: Instance,
        result: wasmtime::Result<Result<T, types::Error>>,
    ) -> Result<T, SinkError> {
        // The report says why requests failed in this call. The guest must not see it.
        let report = instance.store.data().host.reporter.take();
        let evidence = Evidence {
            responses: report.requests.responses(),
            ..self.evidence(result.as_ref().err())
        };
        // If the WASI resources have exceeded a limit, that is the cause of any trap.
        let checked = instance.store.data().host.wasi.check();
        let result = match checked.map_err(Into::into).and(result) {
            Ok(returned) => {
                instance.store.data_mut().end_call();
                self.instance = Some(instance);
                returned.map_err(|error| report.classify(convert::sink_error(error, &report)))
            }
            Err(trap) => {
                let error = stopped(trap);
                // Release the instance's transactions before the recorder writes to disk.
                drop(instance);
                Err(error)
            }
        };
        let result = result.map_err(|error| convert::with_report(error, &report));
        (self.account.findings).end_call(call == "open", result.as_ref().err());
        self.record(call, evidence, result)
    }

    pub(super) fn evidence(&self, trap: Option<&wasmtime::Error>) -> Evidence {
        Evidence {
            row: self.account.failed_row.take(),
            exception: self.account.trace.take(),
            stack: trap.and_then(failed_call::stack),
            ..Evidence::default()
        }
    }

    pub(super) fn record<T>(
        &self,
        call: &'static str,
        evidence: Evidence,
        mut result: Result<T, SinkError>,
    ) -> Result<T, SinkError> {
        if let (Some(interposer), Err(error)) = (&self.account.interposer, &result)
            && let Some(response) = evidence.describe_response(error)
        {
            interposer.failed_with(response);
        }
        match (self.recorder.as_deref(), &mut result) {
            (Some(recorder), Ok(_)) => recorder.succeeded(call),
            (Some(recorder), Err(error)) => evidence.record(recorder, call, error),
            (None, _) => {}
        }
        result
    }
}
