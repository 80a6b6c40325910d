//! Panics in the log.

#[cfg(target_arch = "wasm32")]
use crate::capability::{Level, Log};

/// Writes the text and place of each panic as a log line. To be called in [`Sink::open`].
///
/// A panic ends the component, so both are lost without this call. The component then imports `log`.
/// In tests this does nothing: there, a panic is shown anyway.
///
/// [`Sink::open`]: crate::Sink::open
pub fn log_panics() {
    #[cfg(target_arch = "wasm32")]
    std::panic::set_hook(Box::new(|panic| {
        crate::component::Imports.log(Level::Error, &panic.to_string(), &[]);
    }));
}

/// Like [`log_panics`], but the text, which may quote a row, is never logged.
pub(crate) fn report_panics() {
    #[cfg(target_arch = "wasm32")]
    std::panic::set_hook(Box::new(|panic| {
        let host = crate::component::Imports;
        host.log(Level::Trace, &panic.to_string(), &[("mz:traceback", "")]);
        if let Some(location) = panic.location() {
            host.log(Level::Error, &format!("panicked at {location}"), &[]);
        }
    }));
}
