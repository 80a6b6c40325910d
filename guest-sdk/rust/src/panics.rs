//! Panic hooks that report a sink's panics through the host's log.

#[cfg(target_arch = "wasm32")]
use crate::capability::{Level, Log};

/// Installs a hook that logs the message and location of each panic. Call this in [`Sink::open`].
///
/// A panic aborts the component, so without the hook both are lost. Calling this makes the
/// component import `log`. In native tests it does nothing, because panics are printed there
/// anyway.
///
/// [`Sink::open`]: crate::Sink::open
pub fn log_panics() {
    #[cfg(target_arch = "wasm32")]
    std::panic::set_hook(Box::new(|panic| {
        crate::component::Imports.log(Level::Error, &panic.to_string(), &[]);
    }));
}

/// Installs a panic hook like [`log_panics`], but only the panic's location reaches the host's log.
/// The panic message may quote a row, so it is marked `mz:traceback`, which the host does not log.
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
