//! A worker of a run: the real driver and core, with short waits.

use std::sync::Arc;

use mz_sink_core::catalog::CatalogError;
use mz_sink_core::session::{Notice, Outcome, SessionError};
use mz_sink_driver::ledger::LedgerOptions;
use mz_sink_driver::{Options, Services, Sink};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use super::{Run, Target};
use crate::keep::NoSpill;
use crate::tap::Tap;

/// A worker's progress.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct News {
    /// Everything before this is committed.
    pub(super) frontier: Option<u64>,
    /// How often it took an epoch.
    pub(super) claims: u64,
    /// How often it committed.
    pub(super) commits: u64,
}

/// A running worker.
pub(super) struct Worker {
    pub(super) tap: Arc<Tap>,
    task: JoinHandle<Outcome>,
    shutdown: watch::Sender<bool>,
    pub(super) news: watch::Receiver<News>,
    pub(super) is_asked_to_stop: bool,
}

impl Worker {
    pub(super) fn start<T: Target>(run: &Run<'_, T>, sink: impl Sink, tap: Arc<Tap>) -> Self {
        let world = &run.world;
        let config = run.config.clone();
        let (shutdown, asked) = watch::channel(false);
        let (told, news) = watch::channel(News::default());
        let teller = tap.clone();
        let clock = world.clone();
        let feeds: Vec<_> = (0..config.connections()).map(|_| world.feed()).collect();
        let options = Options {
            session: config,
            seed: tap.worker as u64,
            spill: Arc::new(NoSpill),
            dead_letters: run.letters.clone(),
            progress: Arc::default(),
            tell: Box::new(move |notice| {
                told.send_modify(|news| news.hear(notice));
                if let Notice::Retrying { error, .. } = notice {
                    teller.note(&format!("retries: {}", error.cause()));
                    // The clock of a real server advances by itself.
                    if matches!(
                        error,
                        SessionError::Catalog(CatalogError::StandsStill { .. })
                    ) {
                        clock.advance(&[Vec::new()]);
                    }
                }
            }),
            shutdown: asked,
            sink_threads: None,
        };
        let services = Services {
            ledger: Some(LedgerOptions::new(run.ledger.clone())),
            ..Services::default()
        };
        Self {
            task: tokio::spawn(mz_sink_driver::run(
                feeds,
                sink,
                options,
                run.spec(),
                services,
            )),
            tap,
            shutdown,
            news,
            is_asked_to_stop: false,
        }
    }

    /// Waits for the worker to end.
    pub(super) async fn ended(&mut self) -> Outcome {
        let panicked = SessionError::Unexpected {
            event: "a panic",
            state: "a worker",
        };
        (&mut self.task).await.unwrap_or(Outcome::Failed(panicked))
    }

    /// Requests a graceful shutdown.
    pub(super) fn ask_to_stop(&mut self) {
        self.is_asked_to_stop = true;
        self.shutdown.send_replace(true);
    }

    /// Kills the worker. None of its further calls reach the target.
    pub(super) async fn kill(mut self) {
        self.tap.die();
        self.task.abort();
        // The result is only that it was aborted.
        let _ = (&mut self.task).await;
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        self.tap.die();
        self.task.abort();
    }
}

impl News {
    fn hear(&mut self, notice: &Notice) {
        match notice {
            Notice::Claimed { frontier, .. } => {
                self.claims += 1;
                self.frontier = *frontier;
            }
            Notice::Committed { frontier, .. } => {
                self.commits += 1;
                self.frontier = Some(*frontier);
            }
            _ => {}
        }
    }
}

/// Receives each strike with the number of its worker.
pub(super) type Strikes = mpsc::UnboundedReceiver<(usize, crate::record::Strike)>;
