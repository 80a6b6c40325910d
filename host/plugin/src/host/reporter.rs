//! Tells the operator why a request of the guest failed.

use std::sync::{Arc, Mutex};

use mz_sink_core::batch::SinkError;
use mz_sink_message::Message;
use tokio::time::Instant;

use super::requests::{Hazard, OpenRequest, Requests};
use super::{Account, Responses};
use crate::log::TEXT;
use crate::mutex::lock;
use crate::text::clean;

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
    pub(crate) reason: Option<Message>,
    /// The last error with a remedy that the guest was given as text.
    passed_on: Option<Message>,
    /// The remedy that the guest has sent for the error of the call.
    guest_remedy: Option<String>,
    /// The error code, if retrying the call cannot succeed.
    pub(crate) permanent: Option<&'static str>,
    pub(crate) requests: Requests,
}

impl Report {
    /// Returns the message for the `text` of a guest's error, with the remedies of this call.
    pub(crate) fn guest_message(&self, text: &str) -> Message {
        // If the guest repeats the host's error, that error's remedy is the host's own advice.
        let repeated = self.passed_on.as_ref().and_then(|own| {
            let (before, after) = text.split_once(&own.to_string())?;
            let problem = own.clone().without_remedy().after(before).append(after);
            Some(problem.advise_parts(own.remedy().to_vec()))
        });
        let message = repeated.unwrap_or_else(|| Message::new(text));
        match &self.guest_remedy {
            Some(remedy) => message.advise_as_guest(remedy),
            None => message,
        }
    }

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
    pub fn deny(&self, code: &str, message: Message) {
        if let Some(interposer) = &self.account.interposer {
            interposer.denied(&message);
        }
        self.account.log().denied(Instant::now(), code, &message);
        self.responses().set_handled();
        self.explain(message);
    }

    /// Keeps the reason for a failure of which the guest gets only a code.
    pub fn explain(&self, message: Message) {
        lock(&self.report).reason = Some(message);
    }

    /// Returns the text of `error` for the guest. If the call then fails with this text, its error
    /// gets the remedy of `error`.
    pub fn pass_on(&self, error: Message) -> String {
        let text = error.to_string();
        if !error.remedy().is_empty() {
            lock(&self.report).passed_on = Some(error);
        }
        text
    }

    /// Keeps the guest's remedy for the error that the running call is about to return.
    pub(crate) fn set_guest_remedy(&self, remedy: &str) {
        lock(&self.report).guest_remedy = Some(clean(remedy, TEXT));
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
