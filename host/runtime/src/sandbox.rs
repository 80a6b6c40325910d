//! A component in the sandbox as the driver's sink.

use mz_sink_core::batch::{BatchRows, SinkError};
use mz_sink_core::types::{Frontier, View};
use mz_sink_driver::{Page, ReadBack, Retire};
use mz_sink_http::HttpClient;
use mz_sink_sandbox::PluginSink;

/// A component in the sandbox.
pub struct Sandboxed(pub PluginSink);

impl Sandboxed {
    pub(crate) fn http_client(&mut self) -> Option<HttpClient> {
        let mut client = None;
        let capabilities = self.0.capabilities_mut();
        capabilities.update(|http: &mut HttpClient| client = Some(http.clone()));
        client
    }
}

impl mz_sink_driver::Sink for Sandboxed {
    async fn open(&mut self, views: &[View]) -> Result<Option<String>, SinkError> {
        self.0.open(views).await
    }

    async fn checkpoint(&mut self) -> Result<Option<String>, SinkError> {
        self.0.checkpoint().await
    }

    async fn write(
        &mut self,
        rows: Box<dyn BatchRows>,
        expected: Option<String>,
        next: String,
    ) -> Result<(), SinkError> {
        self.0.write(rows, expected, next).await
    }

    async fn maintain(&mut self, committed: Frontier) -> Result<(), SinkError> {
        self.0.maintain(committed).await
    }

    async fn close(&mut self) {
        self.0.close().await;
    }
}

impl Retire for Sandboxed {
    async fn belongings(&mut self) -> Result<Option<Vec<String>>, SinkError> {
        self.0.belongings().await
    }

    async fn retire(&mut self, expected: &str, keep_data: bool) -> Result<bool, SinkError> {
        self.0.retire(expected, keep_data).await
    }
}

impl ReadBack for Sandboxed {
    async fn rows(
        &mut self,
        view: u32,
        after: Option<Vec<u8>>,
        max: u32,
    ) -> Result<Option<Page>, SinkError> {
        let page = self.0.read_back(view, after, max).await?;
        Ok(page.map(|page| Page {
            rows: page.rows,
            next: page.next,
        }))
    }
}
