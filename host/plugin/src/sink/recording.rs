//! Reports the outcome of each call to the sink's recorder.

use mz_sink_core::batch::SinkError;

use super::PluginSink;
use crate::bindings::materialize::sink::types;
use crate::component::Instance;
use crate::failed_call::{self, Evidence};

impl PluginSink {
    /// Ends a call, and records its outcome.
    pub(super) fn end_call<T>(
        &mut self,
        call: &'static str,
        instance: Instance,
        result: wasmtime::Result<Result<T, types::Error>>,
    ) -> Result<T, SinkError> {
        let evidence = Evidence {
            responses: instance.store.data().host.reporter.responses(),
            ..self.evidence(result.as_ref().err())
        };
        let result = self.put_back(instance, result);
        self.record(call, evidence, result)
    }

    pub(super) fn evidence(&self, trap: Option<&wasmtime::Error>) -> Evidence {
        Evidence {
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
        match (self.recorder.as_deref(), &mut result) {
            (Some(recorder), Ok(_)) => recorder.succeeded(call),
            (Some(recorder), Err(error)) => evidence.record(recorder, call, error),
            (None, _) => {}
        }
        result
    }
}
