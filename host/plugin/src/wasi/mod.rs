//! WASI 0.2, with no more authority than the contract's own imports.
//!
//! | package | what the guest gets |
//! | --- | --- |
//! | `wasi:clocks`, `wasi:io` | time and timers; waiting counts as idle |
//! | `wasi:random` | random bytes, within `limits.random` |
//! | `wasi:cli` | standard output and error as log lines; no input, arguments or environment |
//! | `wasi:filesystem` | no directories, so no files |
//! | `wasi:sockets` | `access-denied` |
//!
//! `wasi:http` belongs to the HTTP capability. An instance that calls no WASI function has no WASI state.

mod imports;

use mz_sink_message::Message;
use wasmtime::component::{HasSelf, Linker};
use wasmtime_wasi::p2::bindings::{random, sockets};
use wasmtime_wasi::sockets::{WasiSockets, WasiSocketsCtxView, WasiSocketsView};

use crate::state::State;

pub use imports::describe_wasi;
pub(crate) use imports::is_wasi_0_3;

/// Defines every interface that [`describe_wasi`] knows.
pub(crate) fn add_to_linker(linker: &mut Linker<State>) -> wasmtime::Result<()> {
    wasmtime_wasi::p2::add_to_linker_async(linker)?;
    linker.allow_shadowing(true);
    random::random::add_to_linker::<_, HasSelf<State>>(linker, |state| state)?;
    random::insecure::add_to_linker::<_, HasSelf<State>>(linker, |state| state)?;
    sockets::tcp_create_socket::add_to_linker::<_, WasiSockets>(linker, denied_sockets)?;
    sockets::udp_create_socket::add_to_linker::<_, WasiSockets>(linker, denied_sockets)?;
    sockets::ip_name_lookup::add_to_linker::<_, WasiSockets>(linker, denied_sockets)?;
    linker.allow_shadowing(false);
    Ok(())
}

/// Libraries report a denied socket as a network failure, so the operator needs the real reason.
fn denied_sockets(state: &mut State) -> WasiSocketsCtxView<'_> {
    let message = Message::new("the sink tried to use a socket or DNS, which cannot be granted")
        .advise("its library must send requests with `wasi:http` or a transport of the SDK");
    state.host.deny("socket", message);
    state.sockets()
}

impl random::random::Host for State {
    fn get_random_bytes(&mut self, len: u64) -> wasmtime::Result<Vec<u8>> {
        self.random_bytes(len)
    }

    fn get_random_u64(&mut self) -> wasmtime::Result<u64> {
        let bytes = self.random_bytes(8)?;
        Ok(bytes
            .into_iter()
            .fold(0, |n, byte| n << 8 | u64::from(byte)))
    }
}

impl random::insecure::Host for State {
    fn get_insecure_random_bytes(&mut self, len: u64) -> wasmtime::Result<Vec<u8>> {
        self.random_bytes(len)
    }

    fn get_insecure_random_u64(&mut self) -> wasmtime::Result<u64> {
        random::random::Host::get_random_u64(self)
    }
}
