//! Adapts a sandboxed component to the driver's sink traits.

use std::sync::Arc;

use mz_sink_core::batch::{BatchRows, SinkError};
use mz_sink_core::other_rows::Occupancy;
use mz_sink_core::types::{Frontier, View};
use mz_sink_driver::{Hooks, Page, ReadBack, Retire, Traffic};
use mz_sink_http::HttpClient;
use mz_sink_sandbox::{PluginSink, RequestOutcome};

/// The page size for the `list` calls that check whether a target is empty.
const PROBE_ROWS: u32 = 100;

/// The number of empty pages after which the target is assumed to have rows. A `list` that filters
/// can return empty pages before the end.
const MAX_EMPTY_PAGES: usize = 1000;

/// The error codes that the SDKs use for HTTP status 404. A collection may not exist before the
/// first write, so these mean that the target is empty.
const NOT_FOUND: [&str; 2] = ["http-404", "status-404"];

/// The outcomes of the requests that may have reached the target.
const SENT: [RequestOutcome; 4] = [
    RequestOutcome::Accepted,
    RequestOutcome::Rejected,
    RequestOutcome::ServerError,
    RequestOutcome::NoAnswer,
];

/// The outcomes of requests to a service that is down.
const FAILED: [RequestOutcome; 3] = [
    RequestOutcome::ServerError,
    RequestOutcome::NoAnswer,
    RequestOutcome::NotSent,
];

/// A sandboxed component that implements the driver's sink traits.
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

    fn hooks(&self) -> Hooks {
        let usage = self.0.usage();
        let hooks = Hooks::metered(move || {
            let sent: u64 = SENT.map(|sent| usage.traffic.requests(sent)).iter().sum();
            Traffic {
                requests: sent.saturating_sub(usage.traffic.repeated()),
                accepted: usage.traffic.requests(RequestOutcome::Accepted),
                errors: FAILED
                    .map(|failed| usage.traffic.requests(failed))
                    .iter()
                    .sum(),
                throttled: usage.throttled_time(),
                refusals: usage.traffic.refusals(),
                mutations: usage.traffic.mutations(),
                reads: usage.traffic.reads(),
            }
        });
        let usage = self.0.usage();
        Hooks {
            gate: Some(Arc::new(move |deadline| usage.set_deadline(deadline))),
            shared_views: self.0.findings().shared_views(),
            ..hooks
        }
    }

    async fn occupancy(&mut self, view: u32) -> Result<Occupancy, SinkError> {
        let mut after = None;
        for _ in 0..MAX_EMPTY_PAGES {
            let page = match self.rows(view, after, PROBE_ROWS).await {
                Ok(Some(page)) => page,
                Ok(None) => return Ok(Occupancy::Unknown),
                Err(SinkError::Permanent(failure)) if NOT_FOUND.contains(&&*failure.code) => {
                    return Ok(Occupancy::Empty);
                }
                Err(error) => return Err(error),
            };
            if mz_sink_compare::count(&page.rows) != Ok(0) {
                break;
            }
            after = page.next;
            if after.is_none() {
                return Ok(Occupancy::Empty);
            }
        }
        Ok(Occupancy::HasRows)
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
