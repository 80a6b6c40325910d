//! Interprets the responses of SQS.

use mz_sink_guest::queue::{Outcome, Outcomes};
use mz_sink_guest::{Failure, Response};
use serde::Deserialize;
use serde_json::Value;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct BatchResult {
    successful: Option<Vec<ResultEntry>>,
    failed: Option<Vec<ResultEntry>>,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ResultEntry {
    id: String,
    code: String,
    message: Option<String>,
    sender_fault: bool,
}

/// The id of each entry is its row's position.
pub(crate) fn outcomes(response: &Response, positions: &[u64]) -> Outcomes {
    if let Some(error) = ServiceError::of(response) {
        return Outcomes::All(error.outcome());
    }
    let result: BatchResult = response.json().unwrap_or_default();
    let outcome = |position: &u64| {
        let is_own = |entry: &&ResultEntry| entry.id.parse() == Ok(*position);
        if let Some(entry) = result.failed.iter().flatten().find(is_own) {
            let error = ServiceError {
                code: plain_code(&entry.code),
                message: entry.message.clone().unwrap_or_default(),
                status: response.status,
                is_transient: !entry.sender_fault,
                retry_after_ms: None,
            };
            error.outcome()
        } else if result
            .successful
            .iter()
            .flatten()
            .any(|entry| is_own(&entry))
        {
            Outcome::Accepted
        } else {
            Outcome::Retry(
                Failure::new("unconfirmed", "the response does not confirm a message")
                    .advise("check that sink.queue_url is an SQS queue"),
            )
        }
    };
    Outcomes::Each(positions.iter().map(outcome).collect())
}

/// The error of a request, or of one entry.
pub(crate) struct ServiceError {
    code: String,
    /// The server's message, which may quote the body of the SQS message.
    message: String,
    status: u16,
    is_transient: bool,
    retry_after_ms: Option<u32>,
}

impl ServiceError {
    /// `None` if the request as a whole succeeded.
    pub fn of(response: &Response) -> Option<Self> {
        if (200..300).contains(&response.status) {
            return None;
        }
        let body: Value = response.json().unwrap_or_default();
        let header = || response.header("x-amzn-query-error")?.split(';').next();
        let message = body["message"].as_str().or(body["Message"].as_str());
        Some(Self {
            code: plain_code(body["__type"].as_str().or_else(header).unwrap_or_default()),
            message: message.unwrap_or_default().into(),
            status: response.status,
            is_transient: matches!(response.status, 408 | 425 | 429 | 500..),
            retry_after_ms: response.retry_after_ms(),
        })
    }

    /// SQS has used both codes for a batch without entries.
    pub fn is_empty_batch(&self) -> bool {
        matches!(&*self.code, "EmptyBatchRequest" | "MissingParameter")
    }

    pub fn is_access_denied(&self) -> bool {
        self.code == "AccessDenied"
    }

    /// Only an error that is known to be about one message rejects it.
    pub fn outcome(self) -> Outcome {
        let cause = match &*self.code {
            "" => format!("status {}", self.status),
            code => code.into(),
        };
        let failure = |code: &str| {
            Failure::new(code, format!("SQS responded with {cause}"))
                .retry_after_ms(self.retry_after_ms)
        };
        let is_too_large = match &*self.code {
            "BatchRequestTooLong" | "MessageTooLong" => true,
            "InvalidParameterValue" => self.message.contains("must be shorter than"),
            _ => self.status == 413,
        };
        match &*self.code {
            _ if is_too_large => {
                let mut why = failure("message-too-large");
                why.message += ", because the message is too large";
                Outcome::Reject(
                    why.advise(
                        "raise the queue's MaximumMessageSize, or shorten or omit large columns \
                         in the view",
                    ),
                    self.message,
                )
            }
            "InvalidMessageContents" => Outcome::Reject(failure("invalid-message"), self.message),
            code if code.contains("Throttl") || code == "OverLimit" || self.status == 429 => {
                Outcome::Retry(failure("throttled"))
            }
            // The host reloads or refreshes credentials.
            "ExpiredToken" | "RequestExpired" => {
                Outcome::Retry(failure("credentials-expired").advise(
                    "renew the credentials of the signing rule, and check the system clock",
                ))
            }
            "QueueDoesNotExist" | "NonExistentQueue" | "InvalidAddress" => {
                Outcome::Stop(failure("queue-not-found").advise(
                    "create the queue, or correct sink.queue_url and the region of the signing \
                     rule",
                ))
            }
            "AccessDenied" => Outcome::Stop(failure("access-denied").advise(
                "allow sqs:SendMessage on the queue, in the caller's policy or the queue's",
            )),
            code if code.to_ascii_lowercase().starts_with("kms") => {
                Outcome::Stop(failure("kms").advise(
                    "enable the queue's KMS key, and allow kms:GenerateDataKey and kms:Decrypt on \
                     it",
                ))
            }
            _ if self.is_transient => Outcome::Retry(failure("unavailable")),
            code if matches!(self.status, 401 | 403) || is_about_credentials(code) => {
                Outcome::Stop(failure("unauthenticated").advise(
                    "check the credentials and the region of the signing rule, and the system \
                     clock",
                ))
            }
            _ => Outcome::Stop(
                failure("request-refused")
                    .advise("check that sink.queue_url is the URL of an SQS queue"),
            ),
        }
    }
}

fn is_about_credentials(code: &str) -> bool {
    let parts = ["Signature", "Token", "Security", "UnrecognizedClient"];
    parts.iter().any(|part| code.contains(part))
}

/// A code without its namespace and suffix. Anything but a name is dropped, because codes are logged.
fn plain_code(code: &str) -> String {
    let code = code.rsplit('#').next().unwrap_or_default();
    let code = code.trim_start_matches("AWS.SimpleQueueService.");
    let code = code.trim_end_matches("Exception");
    let is_name = code.len() <= 64 && code.chars().all(|c| c.is_ascii_alphanumeric() || c == '.');
    if is_name { code.into() } else { String::new() }
}
