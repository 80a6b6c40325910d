//! Workers that stand still while others take over, and then go on.

use mz_sink_core::session::Outcome;
use tokio::sync::oneshot;

use super::worker::{News, PATIENCE, Worker};
use super::{Problem, Run, Strike, Target};

/// A worker that stands still.
pub(super) struct Stale {
    worker: Worker,
    /// One for each call at which it does.
    resume: Vec<oneshot::Sender<()>>,
}

impl Stale {
    pub(super) fn new(worker: Worker, resume: oneshot::Sender<()>) -> Self {
        let resume = vec![resume];
        Self { worker, resume }
    }

    pub(super) fn number(&self) -> usize {
        self.worker.tap.worker
    }

    /// It stands still at another call, too.
    pub(super) fn stands_still_at(&mut self, resume: oneshot::Sender<()>) {
        self.resume.push(resume);
    }
}

impl<T: Target> Run<'_, T> {
    /// Lets them go on. The target must stay as it is.
    pub(super) async fn resume_stale(&mut self) -> Result<(), Problem> {
        while !self.stale.is_empty() {
            let Stale { mut worker, resume } = self.stale.remove(0);
            // One that stalls during the last shutdown has no successor, and may still commit.
            let was_replaced = worker.tap.worker < self.workers;
            let before = self.stored().await?;
            let then = *worker.news.borrow();
            worker.tap.note("resumes");
            // Its calls wait for this.
            drop(resume);
            let Some(outcome) = self.goes_on(&mut worker, then).await? else {
                // Nobody knows whether its last request has arrived.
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
                return Err(Problem::Overtook);
            }
        }
        Ok(())
    }

    /// Lets a worker go on until it ends, or has committed something. `None` if a fault kills it.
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
                    // The time in which it stood still counts for the limits.
                    Strike::Trap(failure) if failure.code.ends_with("-timeout") => return Ok(None),
                    Strike::Trap(failure) => return Err(self.crashed(failure)),
                    Strike::Stop => worker.ask_to_stop(),
                    // There is nobody left who could take over meanwhile.
                    Strike::Stale(resume) => drop(resume),
                },
                outcome = worker.ended() => return Ok(Some(outcome)),
                Ok(_) = has_news, if !worker.is_asked_to_stop => worker.ask_to_stop(),
                () = tokio::time::sleep(PATIENCE) => return Err(Problem::Stuck),
            }
        }
    }
}
