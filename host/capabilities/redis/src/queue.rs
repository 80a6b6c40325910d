//! The pipelines that a guest has started on one connection and not yet finished.

use std::collections::VecDeque;

use mz_sink_sandbox::budget::{Budget, Held, Permit};
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::task::JoinSet;

use crate::error::RedisError;
use crate::link::Link;
use crate::node::Replies;
use crate::request::{COPIES, Request};
use crate::session::Session;

/// The limit in the contract.
const MAX_UNFINISHED: usize = 64;

/// The memory for requests that overlap, unless a quarter of the unused budget is less.
const MAX_RUNNING_BYTES: usize = 32 << 20;

/// Unfinished pipelines, oldest first. Dropping it aborts them and closes their session.
#[derive(Default)]
pub(crate) struct Queue {
    /// One for each pipeline. The replies of several arrive together, so the permit of one can cover bytes of
    /// the later ones, and is kept here until those are finished.
    permits: VecDeque<Permit>,
    /// The results of the oldest pipelines, which have already ended.
    results: VecDeque<Replies>,
    /// The request sizes of the pipelines that are still running.
    running: VecDeque<usize>,
    worker: Option<Worker>,
}

/// A task that owns the session while pipelines are running.
struct Worker {
    requests: UnboundedSender<Request>,
    results: UnboundedReceiver<Replies>,
    task: JoinSet<Option<Session>>,
}

impl Queue {
    pub(crate) fn is_empty(&self) -> bool {
        self.permits.is_empty()
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.results.iter().any(Result::is_err)
    }

    pub(crate) fn check_capacity(&self) -> Result<(), RedisError> {
        if self.permits.len() < MAX_UNFINISHED {
            return Ok(());
        }
        Err(RedisError::Limit(
            format!(
                "{MAX_UNFINISHED} pipelines are unfinished; finish one before queueing another"
            )
            .into(),
        ))
    }

    /// Waits until a request of this size fits beside the running ones, or none is running.
    pub(crate) async fn make_room(&mut self, bytes: usize, budget: &Budget) {
        let room = MAX_RUNNING_BYTES.min(budget.available() / 4) / COPIES;
        while self.running.iter().sum::<usize>() + bytes > room && self.receive().await {}
    }

    /// Sends a request behind the running ones.
    pub(crate) fn send(&mut self, link: Link<'_>, request: Request) {
        self.permits.push_back(link.budget.nothing());
        self.running.push_back(request.bytes);
        let worker = self.worker.get_or_insert_with(|| Worker::spawn(link));
        // If the worker has failed, `receive` reports it.
        let _ = worker.requests.send(request);
    }

    /// Adds a pipeline that has already ended.
    pub(crate) async fn push(&mut self, result: Replies, budget: &Budget) {
        while self.receive().await {}
        self.permits.push_back(budget.nothing());
        self.results.push_back(result);
    }

    /// Waits for the oldest running pipeline. Returns false if there is none.
    async fn receive(&mut self) -> bool {
        let is_running = !self.running.is_empty();
        if !is_running {
            return false;
        }
        let Some(worker) = self.worker.as_mut() else {
            return false;
        };
        let result = worker.results.recv().await.unwrap_or_else(|| {
            let message = "the connection was closed after an earlier pipeline failed";
            Err(RedisError::OutcomeUnknown(message.into()))
        });
        self.running.pop_front();
        self.results.push_back(result);
        true
    }

    /// Waits for all running pipelines, and puts their session back if it is still usable.
    pub(crate) async fn drain(&mut self, session: &mut Option<Session>) {
        while self.receive().await {}
        if let Some(mut worker) = self.worker.take() {
            drop(worker.requests);
            *session = worker.task.join_next().await.and_then(Result::ok).flatten();
        }
    }

    /// Finishes the oldest pipeline.
    pub(crate) async fn pop(&mut self) -> Replies {
        if self.results.is_empty() {
            self.receive().await;
        }
        let oldest = self.results.pop_front().zip(self.permits.pop_front());
        let (result, mut inherited) =
            oldest.ok_or_else(|| RedisError::Invalid("no pipeline was started".into()))?;
        let (replies, permit) = result?.into_parts();
        self.permits
            .back_mut()
            .unwrap_or(&mut inherited)
            .join(permit);
        Ok(Held::new(inherited, replies))
    }
}

impl Worker {
    fn spawn(link: Link<'_>) -> Self {
        let (requests, inbox) = mpsc::unbounded_channel();
        let (outbox, results) = mpsc::unbounded_channel();
        let endpoint = link.endpoint;
        let budget = link.budget;
        let mut session = link.session.take();
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut link = Link {
                endpoint,
                budget,
                session: &mut session,
            };
            let deliver = |replies| drop(outbox.send(Ok(replies)));
            if let Err(error) = link.run_all(inbox, deliver).await {
                let _ = outbox.send(Err(error));
            }
            session
        });
        Self {
            requests,
            results,
            task,
        }
    }
}
