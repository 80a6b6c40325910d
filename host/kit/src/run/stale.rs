//! Workers that freeze while others take over, and then resume.

use mz_sink_core::session::Outcome;
use tokio::sync::oneshot;

use super::worker::{News, Worker};
use super::{Problem, Run, Strike, Target};
use crate::rules::COMPARE;

/// A frozen worker.
pub(super) struct Stale {
    pub(super) worker: Worker,
    /// The senders that resume the frozen calls, one for each call.
    pub(super) resume: Vec<oneshot::Sender<()>>,
}

impl<T: Target> Run<'_, T> {
    /// Resumes the frozen workers, and checks that none overwrites its successor's checkpoint.
    pub(super) async fn resume_stale(&mut self) -> Result<(), Problem> {
        while !self.stale.is_empty() {
            let Stale { mut worker, resume } = self.stale.remove(0);
            // A worker that freezes during the last shutdown has no successor, and may still
            // commit.
            let was_replaced = worker.tap.worker < self.workers;
            let before = self.stored().await?;
            let then = *worker.news.borrow();
            worker.tap.note("resumes");
            // Dropping the senders releases the worker's frozen calls.
            drop(resume);
            let Some(outcome) = self.goes_on(&mut worker, then).await? else {
                // The worker has crashed, so it is unknown whether its last request has arrived.
                worker.kill().await;
                continue;
            };
            if let Outcome::Failed(error) = outcome
                && !worker.is_asked_to_stop
                && error.code() != "fenced"
            {
                return Err(Problem::Ended(error));
            }
            // A worker that was just starting may take over again.
            let has_taken_over = worker.news.borrow().claims > then.claims;
            if was_replaced && !has_taken_over && self.stored().await? != before {
                let what = "a superseded worker overwrote the new worker's checkpoint";
                return Err(Problem::breaks(&COMPARE, what));
            }
        }
        Ok(())
    }

    /// Runs a resumed worker until it ends, and asks it to stop after a claim or a commit. `None`
    /// if a fault kills it.
    async fn goes_on(
        &mut self,
        worker: &mut Worker,
        then: News,
    ) -> Result<Option<Outcome>, Problem> {
        let mut news = worker.news.clone();
        loop {
            let has_news =
                news.wait_for(|now| now.claims + now.commits > then.claims + then.commits);
            tokio::select! {
                biased;
                Some((_, strike)) = self.strikes.recv() => match strike {
                    Strike::Crash => return Ok(None),
                    // A timeout is expected, because the time spent frozen counts towards the
                    // limits.
                    Strike::Trap(failure) if failure.code.ends_with("-timeout") => return Ok(None),
                    Strike::Trap(failure) => return Err(self.crashed(failure)),
                    Strike::Stop => worker.ask_to_stop(),
                    // Resume at once, because no worker is left to take over.
                    Strike::Stale(resume) => drop(resume),
                },
                outcome = worker.ended() => return Ok(Some(outcome)),
                Ok(_) = has_news, if !worker.is_asked_to_stop => worker.ask_to_stop(),
                () = self.record.activity.stalled() => return Err(Problem::Stuck),
            }
        }
    }
}
