//! What WASI gives an instance: two log streams, and no network, files or environment.

use wasmtime_wasi::WasiCtx;

use super::stdio::LogStream;
use crate::bindings::materialize::sink::log::Level;
use crate::host::Account;

/// The WASI state of an instance, apart from its resources.
pub(super) struct WasiContext {
    pub(super) ctx: WasiCtx,
    streams: [LogStream; 2],
}

impl WasiContext {
    pub(super) fn new(account: &Account) -> Self {
        let [stdout, stderr] = [Level::Info, Level::Warn].map(|l| LogStream::new(account, l));
        // The builder inherits nothing from the host. Sockets are denied explicitly, because their
        // defaults have changed between wasmtime versions.
        let ctx = WasiCtx::builder()
            .stdout(stdout.clone())
            .stderr(stderr.clone())
            .allow_tcp(false)
            .allow_udp(false)
            .allow_ip_name_lookup(false)
            .build();
        Self {
            ctx,
            streams: [stdout, stderr],
        }
    }

    /// Logs unfinished lines.
    pub(super) fn flush(&self) {
        self.streams.iter().for_each(LogStream::end_line);
    }
}
