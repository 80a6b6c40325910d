//! Tells the operator why a request of the guest failed.

use std::sync::{Arc, Mutex};

use mz_sink_core::batch::SinkError;
use tokio::time::Instant;

use super::requests::{Hazard, OpenRequest, Requests};
use super::{Account, Responses};
use crate::mutex::lock;

/// Collects the reasons for failed requests in a [`Report`], which the host adds to the error of
/// the running call. Clones share the report, and the guest never sees it.
#[derive(Clone)]
pub struct Reporter {
    account: Account,
    report: Arc<Mutex<Report>>,
}

#[derive(Default)]
pub(crate) struct Report {
    /// Why the last request failed.
    pub(crate) reason: Option<String>,
    /// The error code, if retrying the call cannot succeed.
    pub(crate) permanent: Option<&'static str>,
    pub(crate) requests: Requests,
}

impl Report {
    /// Classifies an exception by the responses of the call, unless a denial explains it.
    pub(crate) fn classify(&self, error: SinkError) -> SinkError {
        match self.permanent {
            Some(_) => error,
            None => self.requests.classify(error),
        }
    }
}

impl Reporter {
    pub(super) fn new(account: Account) -> Self {
        Self {
            account,
            report: Arc::default(),
        }
    }

    /// Logs a denial, and records it as the reason why the last request failed.
    pub fn deny(&self, code: &str, message: String) {
        if let Some(interposer) = &self.account.interposer {
            interposer.denied(&message);
        }
        self.account.log().denied(Instant::now(), code, &message);
        self.responses().set_handled();
        self.explain(message);
    }

    /// Keeps the reason for a failure of which the guest gets only a code.
    pub fn explain(&self, message: String) {
        lock(&self.report).reason = Some(message);
    }

    /// If `code` is set, makes a retryable or unknown error of the running call permanent, with
    /// that code. This is for guests that cannot distinguish a denial from a network failure.
    pub fn set_permanent(&self, code: Option<&'static str>) {
        lock(&self.report).permanent = code;
    }

    /// Logs a warning about the sink, at most once a minute for each hazard.
    pub fn warn(&self, hazard: Hazard, message: &str) {
        self.account.warn(hazard, message);
    }

    /// Starts to track a request of the running call.
    pub fn open_request(&self) -> OpenRequest {
        lock(&self.report).requests.open()
    }

    /// The error responses of the running call.
    pub fn responses(&self) -> Responses {
        lock(&self.report).requests.responses()
    }

    /// The requests of the running call.
    pub(crate) fn requests(&self) -> Requests {
        lock(&self.report).requests.clone()
    }

    pub(crate) fn take(&self) -> Report {
        std::mem::take(&mut lock(&self.report))
    }
}
