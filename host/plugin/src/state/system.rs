//! The small capabilities: log, clock, random.

use std::time::{Duration, SystemTime};

use super::State;
use crate::bindings::materialize::sink::{clock, log, random};
use crate::limits::Limit;
use crate::log::REMEDY;

/// The field of a log line with which a sink declares that it has dealt with a failed request.
const HANDLED: &str = "mz:handled";

impl log::Host for State {
    fn emit(
        &mut self,
        level: log::Level,
        message: String,
        fields: Vec<(String, String)>,
    ) -> wasmtime::Result<()> {
        if fields.iter().any(|(name, _)| name == HANDLED) {
            self.host.reporter.requests().resolve_all();
            return Ok(());
        }
        let remedy = fields.iter().find(|(name, _)| name == REMEDY);
        match remedy {
            Some((_, remedy)) if message.is_empty() => self.host.reporter.set_guest_remedy(remedy),
            _ => self.host.account.emit(level, &message, &fields),
        }
        Ok(())
    }
}

impl clock::Host for State {
    fn now(&mut self) -> wasmtime::Result<u64> {
        let since = SystemTime::now()
            .duration_since(SystemTime::UNIX_EPOCH)
            .unwrap_or_default();
        Ok(since.as_millis() as u64)
    }

    fn monotonic(&mut self) -> wasmtime::Result<u64> {
        Ok(self.clocks.monotonic())
    }

    async fn sleep(&mut self, milliseconds: u32) -> wasmtime::Result<()> {
        let pause = Duration::from_millis(milliseconds.into());
        if self.host.reporter.requests().back_off() {
            let usage = &self.host.account.usage;
            usage.has_waited(pause);
            usage.throttling.record_pause(pause);
        }
        tokio::time::sleep(pause).await;
        Ok(())
    }
}

impl random::Host for State {
    fn bytes(&mut self, len: u32) -> wasmtime::Result<Vec<u8>> {
        self.random_bytes(len.into())
    }
}

impl State {
    pub(crate) fn random_bytes(&mut self, len: u64) -> wasmtime::Result<Vec<u8>> {
        let wanted = self.random.saturating_add(len);
        self.host
            .check(Limit::Random, wanted, self.host.account.limits.random)?;
        self.random = wanted;
        self.host.result_permit = self.host.account.budget.take(len as usize)?;
        let mut bytes = vec![0; len as usize];
        getrandom::fill(&mut bytes).map_err(|e| {
            wasmtime::Error::msg(format!("cannot get random bytes from the system: {e}"))
        })?;
        Ok(bytes)
    }
}
