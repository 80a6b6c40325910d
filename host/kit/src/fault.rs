//! The faults that are injected, and where.

use std::fmt;
use std::str::FromStr;

/// Something that goes wrong at one call of the sink.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum Fault {
    /// The worker is killed before the call reaches the target.
    CrashBefore,
    /// The worker is killed after the call has reached the target, before it gets the answer.
    CrashAfter,
    /// The target cannot be reached.
    Refused,
    /// The request does not arrive, but the sink cannot know that.
    Lost,
    /// The request arrives, and the answer does not.
    AnswerLost,
    /// The target wants fewer requests (429).
    Throttled,
    /// The target responds with a transient error (503).
    Unavailable,
    /// The request arrives twice, and the sink gets the second answer.
    Twice,
    /// The answer takes a while.
    Slow,
    /// The request arrives long after the sink has abandoned it, and after later writes.
    Late,
    /// The worker freezes while another one takes over, and then resumes.
    Stale,
    /// Somebody stops the worker during the call.
    Stopped,
    /// A proxy responds with an HTML error page (502).
    BadGateway,
    /// The target refuses the credentials (401), which no SDK can retry for the sink.
    Unauthorized,
    /// The target responds with 200, and with errors for the items of a bulk request.
    ItemError,
}

impl Fault {
    /// The faults that apply to any capability, with those that find the most bugs first.
    pub const ALL: [Self; 12] = [
        Self::CrashBefore,
        Self::CrashAfter,
        Self::Lost,
        Self::AnswerLost,
        Self::Unavailable,
        Self::Throttled,
        Self::Refused,
        Self::Stale,
        Self::Late,
        Self::Twice,
        Self::Stopped,
        Self::Slow,
    ];

    /// [`Self::ALL`], and those that only HTTP has. Random scenarios leave the latter out, so that
    /// their seeds keep their meaning.
    pub(crate) fn every() -> impl Iterator<Item = Self> {
        let http = [Self::BadGateway, Self::Unauthorized, Self::ItemError];
        Self::ALL.into_iter().chain(http)
    }

    /// Whether a correct sink may stop, or reject rows, instead of retrying.
    pub(crate) fn may_be_permanent(self) -> bool {
        matches!(self, Self::Unauthorized | Self::ItemError)
    }

    /// Its name in ids.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::CrashBefore => "crash-before",
            Self::CrashAfter => "crash-after",
            Self::Refused => "refused",
            Self::Lost => "lost",
            Self::AnswerLost => "answer-lost",
            Self::Throttled => "throttled",
            Self::Unavailable => "unavailable",
            Self::Twice => "twice",
            Self::Slow => "slow",
            Self::Late => "late",
            Self::Stale => "stale",
            Self::Stopped => "stopped",
            Self::BadGateway => "bad-gateway",
            Self::Unauthorized => "unauthorized",
            Self::ItemError => "item-error",
        }
    }

    /// What the trace says when it happens.
    pub(crate) const fn told(self) -> &'static str {
        match self {
            Self::CrashBefore => "the worker is killed before this request is sent",
            Self::CrashAfter => "the worker is killed after this request arrives",
            Self::Refused => "the target is unreachable",
            Self::Lost => "this request is lost, and there is no response",
            Self::AnswerLost => "this request arrives, but its response is lost",
            Self::Throttled => "the target responds with a rate limit",
            Self::Unavailable => "the target responds with a transient error",
            Self::Twice => "this request arrives twice",
            Self::Slow => "the response is delayed",
            Self::Late => "there is no response, and this request arrives much later",
            Self::Stale => "the worker freezes here, and another one takes over",
            Self::Stopped => "the worker is asked to stop here",
            Self::BadGateway => "a proxy responds with an HTML error page",
            Self::Unauthorized => "the target refuses the credentials",
            Self::ItemError => "the status is 200, but the body says that the items failed",
        }
    }
}

/// A fault at one call. Calls are counted from 1 over all workers of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Point {
    /// The call.
    pub call: u64,
    /// What happens there.
    pub fault: Fault,
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.fault.name(), self.call)
    }
}

impl FromStr for Point {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let (name, call) = text.split_once('@').ok_or("expected FAULT@CALL")?;
        let fault = Fault::every().find(|fault| fault.name() == name);
        let names = || Vec::from_iter(Fault::every().map(Fault::name)).join(", ");
        Ok(Self {
            fault: fault.ok_or_else(|| format!("{name:?} is not one of {}", names()))?,
            call: call
                .parse()
                .map_err(|_| format!("{call:?} is not a call number"))?,
        })
    }
}
