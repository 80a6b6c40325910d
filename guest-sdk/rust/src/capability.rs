//! The host's log, clock and randomness capabilities. [`Http`](crate::Http) has its own module.

/// The severity of a log line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Detailed tracing of individual steps.
    Trace,
    /// Information that helps to diagnose a problem.
    Debug,
    /// A normal event that may interest an operator.
    Info,
    /// A problem that an operator should look at.
    Warn,
    /// A problem that an operator must act on.
    Error,
}

/// Writes log lines. The host limits their number and size.
pub trait Log {
    /// Writes one line. Never put row values or secrets into it.
    fn log(&self, level: Level, message: &str, fields: &[(&str, &str)]);

    /// Records a rejected row for [`Host::reject`](crate::documents::Host::reject). Returns false
    /// if this host cannot reject rows. This internal hook is part of `Log` because `Host` has a
    /// blanket implementation, so no type can override `Host::reject`.
    fn record_rejection(&self, _id: &str, _category: &str, _message: &str) -> bool {
        false
    }
}

/// The capability to read the time and to sleep.
pub trait Clock {
    /// Returns the wall-clock time, in milliseconds since the Unix epoch.
    fn now_ms(&self) -> u64;

    /// Returns the monotonic time, in nanoseconds since an arbitrary start.
    fn monotonic_ns(&self) -> u64;

    /// Sleeps. Use this for short pauses in the middle of a batch, for example when the target
    /// limits the request rate. For longer pauses, return
    /// [`Error::Retryable`](crate::Error::Retryable). The sleep counts towards the host's time
    /// limits for the call. The default implementation blocks in real time.
    fn sleep_ms(&self, milliseconds: u32) {
        #[cfg(target_arch = "wasm32")]
        crate::Imports.sleep_ms(milliseconds);
        #[cfg(not(target_arch = "wasm32"))]
        std::thread::sleep(std::time::Duration::from_millis(milliseconds.into()));
    }
}

/// The capability to get random bytes that are suitable for cryptographic keys.
pub trait Random {
    /// Returns `len` random bytes.
    fn random_bytes(&self, len: u32) -> Vec<u8>;
}
