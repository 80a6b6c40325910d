//! Reads a target's pages on another thread, in parallel with the decoding of its view.

use std::sync::Arc;

use mz_sink_core::batch::{BatchRows, SinkError};
use mz_sink_core::types::View;
use mz_sink_driver::{Hooks, Page, ReadBack, Sink};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, oneshot};
use tracing::Instrument;

use super::pacing::ReadPacer;

/// Wraps a sink so that [`ReadBack::rows`] runs on a blocking thread. Dropping the call's future
/// cancels the read.
pub(super) struct SpawnedReadBack<S> {
    hooks: Hooks,
    sink: Arc<Mutex<S>>,
    pacer: Arc<ReadPacer>,
}

impl<S: Sink> SpawnedReadBack<S> {
    pub(super) fn new(sink: S, pacer: Arc<ReadPacer>) -> Self {
        Self {
            hooks: sink.hooks(),
            sink: Arc::new(Mutex::new(sink)),
            pacer,
        }
    }
}

impl<S: ReadBack> ReadBack for SpawnedReadBack<S> {
    async fn rows(
        &mut self,
        view: u32,
        after: Option<Vec<u8>>,
        max: u32,
    ) -> Result<Option<Page>, SinkError> {
        self.pacer.before_page().await;
        let mut sink = self.sink.clone().lock_owned().await;
        let (_waiting, abandoned) = oneshot::channel::<()>();
        let read = async move {
            tokio::select! {
                page = sink.rows(view, after, max) => Some(page),
                _ = abandoned => None,
            }
        };
        let read = Box::pin(read.in_current_span());
        match tokio::task::spawn_blocking(|| Handle::current().block_on(read)).await {
            Ok(Some(page)) => {
                self.pacer.check_worker();
                if let Err(SinkError::Retryable(_)) = &page {
                    self.pacer.slow_down();
                }
                page
            }
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            // The task was cancelled because the runtime is shutting down. Stay pending until the
            // runtime drops this future too.
            _ => std::future::pending().await,
        }
    }
}

impl<S: Sink> Sink for SpawnedReadBack<S> {
    async fn open(&mut self, views: &[View]) -> Result<Option<String>, SinkError> {
        let mut sink = self.sink.lock().await;
        let opened = sink.open(views).await;
        self.hooks = sink.hooks();
        opened
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        self.sink.lock().await.checkpoint().await
    }

    async fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        self.sink.lock().await.write(rows, expected, next).await
    }

    fn hooks(&self) -> Hooks {
        self.hooks.clone()
    }

    async fn close(&mut self) {
        self.sink.lock().await.close().await;
    }
}
