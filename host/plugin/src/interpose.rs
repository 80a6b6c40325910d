//! Intercepts a sink's calls to its targets, so that tests can inject faults.
//!
//! ```text
//!   guest ── call ──> before: FaultAction ──> target, or not ──> after ── answer, or a failure ──> guest
//! ```
//!
//! Without an [`Interposer`], none of this runs. The interposer chooses a [`FaultAction`], and each
//! capability turns that into what the guest would see of the real failure.

use std::pin::Pin;
use std::sync::Arc;

use mz_sink_message::Message;

use crate::Hazard;

/// A future with which an interposer delays a call. If it never completes, the call never returns.
pub type Pause<T> = Pin<Box<dyn Future<Output = T> + Send>>;

/// A call that would reach a target.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum Call<'a> {
    /// A request. Its headers are left out, because some have secrets.
    Http {
        /// The method, in capitals.
        method: &'a str,
        /// The whole URL.
        url: &'a str,
        /// The body as the sink has made it.
        body: &'a [u8],
    },
    /// A step on a connection to PostgreSQL.
    Postgres {
        /// `begin`, `run`, `copy`, `copied rows`, `end of copy`, `commit` or `rollback`.
        step: &'static str,
        /// The text of the first statement; empty if there is none.
        sql: &'a str,
        /// The statements with their parameters, or the copied rows. For a commit, those of its whole
        /// transaction.
        body: &'a [u8],
        /// Whether the step makes `body` durable if it succeeds.
        commits: bool,
    },
    /// A call of any other capability.
    Other {
        /// The capability's name.
        capability: &'static str,
        /// The command or function, without row values.
        operation: &'a str,
        /// The data that it sends.
        body: &'a [u8],
    },
}

/// The fault to inject into a call.
pub enum FaultAction {
    /// The call reaches the target, and the response comes back.
    Passes,
    /// The call does not reach the target, and the sink knows that.
    Refused,
    /// The call does not reach the target, but the sink cannot know that.
    Lost,
    /// The call reaches the target, but no response comes back.
    AnswerLost,
    /// The sink gets no response, and the call reaches the target when the pause ends. The pause's
    /// output is a guard, which is dropped as soon as the target has responded. For PostgreSQL,
    /// this acts like [`FaultAction::Lost`].
    Late(Pause<Box<dyn Send>>),
    /// The call reaches the target twice, and the second response comes back. For PostgreSQL, no
    /// fault is injected.
    Twice,
    /// The call does not reach the target, and this HTTP status comes back, with `retry-after: 0`.
    /// PostgreSQL reports a serialization failure instead, and Redis that it is loading.
    Status(u16),
}

/// How a call ended.
#[derive(Clone, Copy, Debug)]
pub enum CallOutcome<'a> {
    /// The call got a response with this HTTP status.
    Status(u16),
    /// A call other than an HTTP request succeeded.
    Done,
    /// The call failed with this message. For HTTP, there was no response.
    Failed(&'a str),
    /// The host refused the call.
    Refused,
}

/// Decides which faults to inject into the calls of one sink.
pub trait Interposer: Send + Sync + 'static {
    /// Called for each call, in the order in which the sink makes them. Returns a number for
    /// [`Self::after`], and what to wait for before the call is made.
    fn before(&self, call: Call<'_>) -> (u64, Pause<FaultAction>);

    /// Called when the call has ended. The sink learns of it after the pause.
    fn after(&self, number: u64, ending: CallOutcome<'_>) -> Pause<()>;

    /// Called for each message that the sink logs.
    fn logged(&self, _message: &str) {}

    /// Called when the sink asks for something that is not granted. The text is for the operator, and
    /// says what to do.
    fn denied(&self, _message: &Message) {}

    /// The headers and body of the response that [`FaultAction::Status`] injects.
    fn response_body(
        &self,
        _number: u64,
    ) -> Option<(&'static [(&'static str, &'static str)], String)> {
        None
    }

    /// Counts an HTTP request against a simulated quota. Returns the `Retry-After` of a 429 if the quota
    /// is used up.
    fn exhausted_quota(&self) -> Option<std::time::Duration> {
        None
    }

    /// Called for each warning of the host about the sink, without a rate limit.
    fn warned(&self, _hazard: Hazard, _text: &str) {}

    /// Called with the target's error response that has made a call fail, which may quote rows.
    fn failed_with(&self, _response: String) {}

    /// Called with the message and traceback of an exception, which may quote rows.
    fn traceback(&self, _lines: Vec<String>) {}
}

/// The interposer of a sink, if it has one.
pub type Interposed = Option<Arc<dyn Interposer>>;
