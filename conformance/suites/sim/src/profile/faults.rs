//! The faults that a run can have.

macro_rules! faults {
    ($($(#[$doc:meta])* $name:ident = $text:literal,)*) => {
        /// A kind of fault. Each can be disabled.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) enum Fault { $($(#[$doc])* $name,)* }

        impl Fault {
            pub(crate) const ALL: &[Fault] = &[$(Fault::$name,)*];

            pub(crate) fn name(self) -> &'static str {
                match self { $(Fault::$name => $text,)* }
            }
        }
    };
}

faults! {
    /// A worker crashes before or after any command. Its requests may still be applied.
    Kill = "kill",
    /// A worker is paused at any point and continues later.
    Pause = "pause",
    /// There is more than one worker at the same time.
    Rivals = "rivals",
    /// An operator stops a worker normally.
    Shutdown = "shutdown",
    /// A request never reaches the target.
    LostRequest = "lost-request",
    /// A request is applied, but its response is lost.
    LostResponse = "lost-response",
    /// The sink gives up a request, and the target applies it much later.
    LateWrite = "late-write",
    /// The sink returns a retryable error.
    Retryable = "retryable",
    /// The sink returns an unknown error, before or after it wrote.
    Unknown = "unknown",
    /// The component traps, before or after it wrote.
    Trap = "trap",
    /// The sink returns a permanent error.
    Permanent = "permanent",
    /// The component exceeds a limit.
    Limit = "limit",
    /// The sink returns a conflict without having tried to write.
    Conflict = "conflict",
    /// The sink rejects rows.
    Rejects = "rejects",
    /// The dead-letter log cannot be written for a while.
    LettersFull = "letters-full",
    /// A connection closes, possibly in the middle of rows.
    Disconnect = "disconnect",
    /// New connections fail for a while.
    Refused = "refused",
    /// All connections close, and the server restarts after a while.
    Restart = "restart",
    /// For a while, the server accepts only new credentials.
    Expired = "expired",
    /// The server does not answer for a while.
    Hang = "hang",
    /// The server disconnects a slow reader.
    FellBehind = "fell-behind",
    /// Somebody cancels the session, or the dataflow fails.
    Poisoned = "poisoned",
    /// The server's clock jumps ahead, and old history is deleted accordingly.
    Leap = "leap",
    /// Objects retain only little history.
    ShortHistory = "short-history",
    /// The name moves to another object.
    Swap = "swap",
    /// The object gets a new id on the same shard, and other contents.
    Replacement = "replacement",
    /// The object gets an index in the session's cluster.
    Index = "index",
    /// The object is dropped.
    Drop = "drop",
    /// Several rows have the same key.
    KeyViolation = "key-violation",
    /// An operator's command takes the sink from its worker.
    Command = "command",
    /// The connection of a hold closes, and the subscriptions continue.
    LostHold = "lost-hold",
    /// An object computes an error for a while. No subscription can cross that time.
    ViewError = "view-error",
    /// The ledger is deleted.
    LostLedger = "lost-ledger",
    /// The ledger is restored from a backup.
    OldLedger = "old-ledger",
    /// The ledger is replaced by that of another checkpoint.
    ForeignLedger = "foreign-ledger",
    /// The target is restored from a backup, together with its checkpoint.
    RestoredTarget = "restored-target",
}

/// A fault that is injected once, at a chosen point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Blow {
    /// The worker crashes at this point.
    Kill,
    /// The worker is paused at this point. Another one takes over, and then the first one
    /// continues.
    Pause,
    /// This request is lost.
    LoseRequest,
    /// This request is applied, but its response is lost.
    LoseResponse,
    /// The sink gives up this request, and the target applies it much later.
    Delay,
}

/// A single fault, and when it happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Strike {
    pub(crate) blow: Blow,
    /// The number of the point in a command, or of the request, counted over the whole run.
    pub(crate) at: u64,
}

impl Blow {
    pub(crate) const ALL: &[Blow] = &[
        Blow::Kill,
        Blow::Pause,
        Blow::LoseRequest,
        Blow::LoseResponse,
        Blow::Delay,
    ];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Blow::Kill => "kill",
            Blow::Pause => "pause",
            Blow::LoseRequest => "lose-request",
            Blow::LoseResponse => "lose-response",
            Blow::Delay => "delay",
        }
    }

    /// Whether it is injected at a point in a command, and not into a request.
    pub(crate) fn is_at_point(self) -> bool {
        matches!(self, Blow::Kill | Blow::Pause)
    }
}

impl Strike {
    /// Parses the form `kill@17`.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (name, at) = text.split_once('@')?;
        let blow = Blow::ALL.iter().find(|blow| blow.name() == name)?;
        Some(Self {
            blow: *blow,
            at: at.parse().ok()?,
        })
    }
}

/// A set of faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Faults(u64);

impl Faults {
    pub(crate) fn has(self, fault: Fault) -> bool {
        self.0 & (1 << fault as u64) != 0
    }

    pub(crate) fn with(self, fault: Fault) -> Self {
        Self(self.0 | 1 << fault as u64)
    }

    pub(crate) fn without(self, fault: Fault) -> Self {
        Self(self.0 & !(1 << fault as u64))
    }

    pub(crate) fn names(self) -> Vec<&'static str> {
        let on = Fault::ALL.iter().filter(|fault| self.has(**fault));
        on.map(|fault| fault.name()).collect()
    }
}
