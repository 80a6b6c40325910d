//! Calls the optional export `diagnostics`, for `check` and for the runs of a sink that allows it.

use mz_sink_core::batch::SinkError;
use mz_sink_message::Message;

use super::PluginSink;
use crate::bindings::materialize::sink::log::Level;
use crate::text::clean;

/// The maximum number of warnings from `diagnostics`, and the length of each in bytes.
const MAX_WARNINGS: usize = 100;
const WARNING: usize = 2 << 10;

impl PluginSink {
    /// Runs the sink's own checks of its target, if it has any, and returns their warnings.
    ///
    /// # Errors
    /// As [`checkpoint`](Self::checkpoint).
    pub async fn diagnose(&mut self) -> Result<Vec<Message>, SinkError> {
        self.call_diagnose(true).await
    }

    async fn call_diagnose(&mut self, is_recorded: bool) -> Result<Vec<Message>, SinkError> {
        let (mut instance, clocks) = self.begin_call()?;
        let result = match &instance.diagnostics {
            Some(guest) => clocks.run(guest.call_diagnose(&mut instance.store)).await,
            None => Ok(Ok(Vec::new())),
        };
        let suspended = self.recorder.take_if(|_| !is_recorded);
        let warnings = self.end_call("diagnose", instance, result);
        self.recorder = self.recorder.take().or(suspended);
        let warnings = warnings?;
        let warnings = warnings.iter().take(MAX_WARNINGS);
        Ok(warnings.map(|text| clean(text, WARNING).into()).collect())
    }

    /// Makes the first write of rows or of a snapshot log the warnings of [`Self::diagnose`]. An idle
    /// sink therefore sends no requests for them.
    pub fn diagnose_before_first_rows(&mut self) {
        self.is_diagnosis_due = true;
    }

    /// Fails only if the instance is lost. The write that follows decides whether the sink can run,
    /// so an error of the diagnosis is neither returned nor recorded as the last failure.
    pub(super) async fn add_diagnosis_to_findings(&mut self) -> Result<(), SinkError> {
        let diagnosed = self.call_diagnose(false).await;
        let findings = &self.account.findings;
        match diagnosed {
            Ok(warnings) => {
                for warning in warnings {
                    findings.add(Level::Warn, || warning, "");
                }
            }
            Err(error) if self.instance.is_none() => return Err(error),
            Err(SinkError::Permanent(failure)) => {
                findings.add(Level::Error, || failure.message, "");
            }
            Err(_) => {}
        }
        findings.end_call(false, None);
        Ok(())
    }
}
