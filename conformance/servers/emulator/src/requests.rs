//! A log of the requests to the server. Bodies are kept only during a recording.

use std::collections::{BTreeMap, VecDeque};

use serde::{Deserialize, Serialize};

const KEPT: usize = 1000;

/// A completed request.
#[derive(Clone, Debug, Serialize)]
pub struct RequestSummary {
    /// The number of the request, counted from 1 in the order in which the requests ended.
    pub number: u64,
    /// HTTP method.
    pub method: String,
    /// Path without the query string.
    pub path: String,
    /// Method and path pattern, such as `POST /v2/namespaces/{ns}`.
    pub route: &'static str,
    /// HTTP status; `None` when the connection was closed without an answer.
    pub status: Option<u16>,
    /// Length of the request body in bytes, as sent.
    pub body_bytes: usize,
    /// `x-stainless-retry-count` of the official clients.
    pub retry_count: Option<u64>,
    /// Whether a fault rule affected this request.
    pub faulted: bool,
}

/// How many requests of a route ended with a status.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct RequestCount {
    /// Method and path pattern.
    pub route: &'static str,
    /// HTTP status; `None` when the connection was closed without an answer.
    pub status: Option<u16>,
    /// Number of requests.
    pub count: u64,
    /// Length of all their bodies in bytes, as sent.
    pub body_bytes: u64,
}

/// A successful request. Sending a recording to an empty server restores the recorded state.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RecordedRequest {
    /// HTTP method.
    pub method: String,
    /// Path and query string.
    pub uri: String,
    /// The `content-type` header.
    pub content_type: Option<String>,
    /// The body, decompressed.
    pub body: String,
}

#[derive(Default)]
pub(crate) struct RequestLog {
    pub(crate) recording: Option<Vec<RecordedRequest>>,
    total: u64,
    counts: BTreeMap<(&'static str, Option<u16>), (u64, u64)>,
    last: VecDeque<RequestSummary>,
}

impl RequestLog {
    pub(crate) fn add(&mut self, mut summary: RequestSummary) {
        self.total += 1;
        summary.number = self.total;
        let key = (summary.route, summary.status);
        let (count, bytes) = self.counts.entry(key).or_default();
        *count += 1;
        *bytes += summary.body_bytes as u64;
        if self.last.len() == KEPT {
            self.last.pop_front();
        }
        self.last.push_back(summary);
    }

    pub(crate) fn counts(&self) -> Vec<RequestCount> {
        self.counts
            .iter()
            .map(|(&(route, status), &(count, body_bytes))| RequestCount {
                route,
                status,
                count,
                body_bytes,
            })
            .collect()
    }

    /// The last 1,000 requests, oldest first.
    pub(crate) fn last(&self) -> Vec<RequestSummary> {
        self.last.iter().cloned().collect()
    }
}
