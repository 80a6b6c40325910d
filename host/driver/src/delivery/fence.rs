//! Keeps a replaced writer away from the ledger and from the target.

use mz_sink_core::batch::SinkError;
use mz_sink_core::delivery::DeliveryMode;
use mz_sink_core::ledger::{LedgerBug, Plan, has_ledger_bug};

use super::Delivery;
use crate::ledger::{Error, Recovery, retryable};
use crate::sink::Sink;
use crate::writer::WriteError;

impl<S: Sink> Delivery<'_, S> {
    /// Takes over the ledger from any earlier worker. Fails if this writer no longer owns the
    /// checkpoint, or if a newer worker updates the ledger concurrently.
    pub(super) async fn fence(&mut self) -> Result<(), Error> {
        let is_unchecked = has_ledger_bug(LedgerBug::NoFence);
        let ledger = self.ledger.as_deref_mut();
        let Some(ledger) = ledger.filter(|ledger| is_unchecked || !ledger.is_owned()) else {
            return Ok(());
        };
        let loaded = ledger.load().await;
        if !is_unchecked {
            check_checkpoint(self.sink, self.write.expected.as_deref()).await?;
        }
        ledger.take_over(loaded).await
    }

    /// Fails if another worker has replaced the checkpoint, even if the ledger does not record this
    /// write. A successor may have its own ledger, and assumes that older workers send no rows that
    /// they read after it took over.
    pub(super) async fn check_ownership(&mut self) -> Result<(), SinkError> {
        let is_checked = self.prepare.mode == DeliveryMode::Transactional || self.keeps_progress();
        // A write that prepares a repair runs while the worker keeps committing.
        let is_preparation = self.write.expected.as_ref() == Some(&self.write.next);
        let has_effects = self.write.info.rows > 0 || self.ledger.is_some();
        let skips = has_ledger_bug(LedgerBug::NoSecondRead) || has_ledger_bug(LedgerBug::NoFence);
        if is_checked || is_preparation || skips || !(has_effects && self.may_meet_ledger) {
            return Ok(());
        }
        check_checkpoint(self.sink, self.write.expected.as_deref()).await
    }

    /// Maps a ledger error, which occurred before the batch could commit, to a retry, a restart or a
    /// failure.
    pub(super) async fn recover(&mut self, plan: &Plan, error: Error) -> WriteError {
        let retry = retryable(error.message());
        let ledger = self.ledger.as_deref_mut();
        match ledger.map_or(Recovery::Retry, |ledger| ledger.recover(plan, error)) {
            Recovery::Retry => retry.into(),
            Recovery::RetryIfOwner => {
                let checked = check_checkpoint(self.sink, self.write.expected.as_deref()).await;
                checked.err().unwrap_or(retry).into()
            }
            Recovery::Report(report) => WriteError::Ledger(report),
            Recovery::ClearAndReport(report) => {
                // If a newer worker has taken over, pages that seem lost may just have been merged.
                let is_owner = self.fence().await.is_ok();
                if let Some(ledger) = &mut self.ledger {
                    ledger.give_up(is_owner).await;
                }
                WriteError::Ledger(report)
            }
        }
    }
}

/// Fails with a conflict if a checkpoint other than `expected` is stored. A missing checkpoint
/// passes: it does not indicate a successor, and a sink that never stores one must keep working.
async fn check_checkpoint(sink: &mut impl Sink, expected: Option<&str>) -> Result<(), SinkError> {
    let found = sink.checkpoint().await?;
    if found.is_none() || found.as_deref() == expected {
        Ok(())
    } else {
        Err(SinkError::Conflict(found))
    }
}
