//! Connects the HTTP client to the sandbox.

use mz_sink_config::Config;
use mz_sink_message::redact::without_tokens;
use mz_sink_message::{Finding, Message, assign_in, setting};
use mz_sink_sandbox::{Capability, SetupError, StoreData};
use wasmtime::component::Linker;

use crate::bindings::wire;
use crate::client::HttpClient;
use crate::host::{Exchanges, HttpHost};
use crate::wasi;

/// The requests of an instance. Dropping it cancels them.
#[derive(Default)]
pub struct HttpState {
    pub(crate) exchanges: Exchanges,
    pub(crate) wasi: Option<wasi::Context>,
}

impl Capability for HttpClient {
    const NAME: &str = "http";
    const DESCRIPTION: &str = "send HTTP requests to the URLs that you grant";

    fn not_granted() -> Message {
        Message::new("the component requests HTTP, but nothing is granted")
            .advise_with("add {}", [assign_in("grants", "http", "[\"https://...\"]")])
    }

    fn not_imported() -> Message {
        Message::new("HTTP is granted, but the component does not use it")
            .advise_with("remove {}", [setting("grants.http")])
    }

    const HAS_SECTION: bool = false;

    type State = HttpState;

    fn deny_all() -> Self {
        Self::deny_all()
    }

    fn provides(import: &str) -> bool {
        import.starts_with("materialize:sink/http@") || wasi::provides(import)
    }

    fn add_to_linker<T: StoreData>(linker: &mut Linker<T>) -> wasmtime::Result<()> {
        wasi::add_to_linker(linker)?;
        wire::add_to_linker::<T, HttpHost<'static>>(linker, |data| {
            let (client, state, host) = data.capability::<Self>();
            HttpHost {
                client,
                exchanges: &mut state.exchanges,
                host,
            }
        })
    }

    fn new_state(&self) -> HttpState {
        HttpState::default()
    }

    fn configure(config: &Config) -> Result<Self, SetupError> {
        crate::config::client(config)
    }

    async fn preflight(config: &Config) -> Vec<Finding> {
        crate::identity::check(config).await
    }

    fn max_request_bytes(&self) -> usize {
        self.request_bytes()
    }

    fn granted(config: &Config) -> Vec<String> {
        let grants = config.grants.http.iter();
        grants.map(|grant| without_tokens(&grant.url)).collect()
    }
}
