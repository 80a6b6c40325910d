//! The small capabilities: log, clock, random. [`Http`](crate::Http) has its own module.

/// How important a log line is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Every single step.
    Trace,
    /// Helps to find the cause of a problem.
    Debug,
    /// What an operator may want to know.
    Info,
    /// What an operator should look at.
    Warn,
    /// What an operator must act on.
    Error,
}

/// Writes log lines. The host limits their number and size.
pub trait Log {
    /// Writes one line. Never put row values or secrets into it.
    fn log(&self, level: Level, message: &str, fields: &[(&str, &str)]);

    /// Backs [`Host::reject`](crate::documents::Host::reject), which its blanket implementation cannot
    /// override. Returns whether rows can be rejected here. Internal.
    #[doc(hidden)]
    fn record_rejection(&self, _id: &str, _category: &str, _message: &str) -> bool {
        false
    }
}

/// Tells the time, and waits.
pub trait Clock {
    /// Wall clock, in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Monotonic clock, in nanoseconds since an arbitrary start.
    fn monotonic_ns(&self) -> u64;

    /// Waits. This is for short pauses in the middle of a batch, for example when the target wants
    /// fewer requests. For longer ones, return [`Error::Retryable`](crate::Error::Retryable). The
    /// time counts for the limits of the call. The default blocks for this much real time.
    fn sleep_ms(&self, milliseconds: u32) {
        #[cfg(target_arch = "wasm32")]
        crate::Imports.sleep_ms(milliseconds);
        #[cfg(not(target_arch = "wasm32"))]
        std::thread::sleep(std::time::Duration::from_millis(milliseconds.into()));
    }
}

/// Random bytes, suitable for cryptographic keys.
pub trait Random {
    /// Returns `len` random bytes.
    fn random_bytes(&self, len: u32) -> Vec<u8>;
}
