//! Lets end-to-end tests shorten the long timers that have no setting.

use std::time::Duration;

/// Returns `duration`. A debug build divides it by `MZ_WASM_SINK_TEST_SPEEDUP`, if that is set.
pub fn shortened(duration: Duration) -> Duration {
    #[cfg(debug_assertions)]
    if let Ok(speedup) = std::env::var("MZ_WASM_SINK_TEST_SPEEDUP")
        && let Ok(speedup) = speedup.parse::<std::num::NonZeroU32>()
    {
        return duration / speedup.get();
    }
    duration
}
