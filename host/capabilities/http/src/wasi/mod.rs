//! `wasi:http/outgoing-handler`, on the same client as `materialize:sink/http`.
//!
//! Bodies are buffered in both directions: a signature needs the whole request, and masking the
//! whole response. WASI has only error codes, so the reason for a failure goes to the operator.

mod convert;
mod resources;

use std::time::Duration;

use http::HeaderName;
use mz_sink_sandbox::budget::Budget;
use mz_sink_sandbox::interpose::Interposed;
use mz_sink_sandbox::{HostState, Limit, OpenRequest, Reporter, StoreData};
use tokio::sync::watch;
use wasmtime::component::Linker;
use wasmtime_wasi_http::p2::bindings::LinkOptions;
use wasmtime_wasi_http::p2::bindings::http::{outgoing_handler, types};
use wasmtime_wasi_http::{
    Error, ForbiddenHeaderFilter, RequestOptions, WasiBody, WasiHttp, WasiHttpCtx, WasiHttpCtxView,
    WasiHttpHooks,
};

use crate::client::Caller;
use crate::{HttpClient, HttpError};

/// Whether an import is one of the two interfaces of outgoing HTTP in WASI 0.2.
pub(crate) fn provides(import: &str) -> bool {
    import.split_once("@0.2.").is_some_and(|(name, patch)| {
        matches!(name, "wasi:http/types" | "wasi:http/outgoing-handler")
            && patch.parse::<u32>().is_ok()
    })
}

pub(crate) fn add_to_linker<T: StoreData>(linker: &mut Linker<T>) -> wasmtime::Result<()> {
    outgoing_handler::add_to_linker::<T, WasiHttp>(linker, view)?;
    types::add_to_linker::<T, WasiHttp>(linker, &LinkOptions::default().into(), view)?;
    resources::add_to_linker(linker)
}

fn view<T: StoreData>(data: &mut T) -> WasiHttpCtxView<'_> {
    let (client, state, host) = data.capability::<HttpClient>();
    let context = state.wasi.get_or_insert_with(|| Context::new(client, host));
    context.hooks.other_exchanges = state.exchanges.len();
    WasiHttpCtxView {
        hooks: &mut context.hooks,
        ctx: &mut context.ctx,
        table: host.wasi_resources(resources::weigh, resources::max_growth(client)),
    }
}

/// The state of `wasi:http` during one call of the guest.
pub(crate) struct Context {
    ctx: WasiHttpCtx,
    hooks: Hooks,
}

impl Context {
    fn new(client: &HttpClient, host: &HostState) -> Self {
        let mut ctx = WasiHttpCtx::new();
        ctx.set_field_size_limit(resources::field_limit(client));
        let hooks = Hooks {
            sender: Sender {
                client: client.clone(),
                budget: host.budget().clone(),
                interposer: host.interposer(),
                reporter: host.reporter(),
            },
            call: watch::Sender::new(()),
            other_exchanges: 0,
            max_exchanges: host.limits().http_exchanges,
        };
        Self { ctx, hooks }
    }
}

struct Hooks {
    sender: Sender,
    /// Each running request has a receiver, and ends when this is dropped. A request that outlived its
    /// call could overwrite the rows of a later batch.
    call: watch::Sender<()>,
    /// The open exchanges of `materialize:sink/http`, which count for the same limit.
    other_exchanges: usize,
    max_exchanges: usize,
}

type Boxed<T> = Box<dyn Future<Output = Result<T, Error>> + Send>;

impl WasiHttpHooks for Hooks {
    /// The client checks headers when it sends. Libraries throw if they cannot even set one.
    fn forbidden_header_filter(&mut self) -> ForbiddenHeaderFilter {
        std::sync::Arc::new(|_: &HeaderName| false)
    }

    fn set_host_header(&mut self) -> bool {
        false
    }

    fn send_request(
        &mut self,
        request: http::Request<WasiBody>,
        options: Option<RequestOptions>,
        _: Boxed<()>,
    ) -> Boxed<(http::Response<WasiBody>, Boxed<()>)> {
        let sender = self.sender.clone();
        let open = self.call.receiver_count() + self.other_exchanges + 1;
        let usage = sender.budget.usage();
        let admitted = usage.check(Limit::HttpExchanges, open as u64, self.max_exchanges as u64);
        if let Err(exceeded) = admitted {
            return Box::new(std::future::ready(Err(sender.report(exceeded.into()))));
        }
        let mut call = self.call.subscribe();
        // The request counts as open from here on, although its body may be unfinished.
        let open = sender.reporter.open_request();
        Box::new(async move {
            let response = tokio::select! {
                biased;
                _ = call.changed() => return Err(Error::ConnectionTerminated),
                response = sender.send(request, options.and_then(timeout), open) => response,
            };
            // StarlingMonkey's `fetch` discards the error code. Only the last request counts, because
            // a sink may ignore a denial and fail for another reason.
            sender.reporter.set_permanent(match response {
                Err(HttpError::Denied(_)) => Some("http-denied"),
                _ => None,
            });
            let response = response.map_err(|error| sender.report(error))?;
            let connection: Boxed<()> = Box::new(async { Ok(()) });
            Ok((response, connection))
        })
    }
}

/// The guest sees the first byte when the whole response has arrived.
fn timeout(options: RequestOptions) -> Option<Duration> {
    let connect = options.connect_timeout.unwrap_or_default();
    Some(options.first_byte_timeout?.saturating_add(connect))
}

#[derive(Clone)]
struct Sender {
    client: HttpClient,
    budget: Budget,
    interposer: Interposed,
    reporter: Reporter,
}

impl Sender {
    async fn send(
        &self,
        request: http::Request<WasiBody>,
        timeout: Option<Duration>,
        open: OpenRequest,
    ) -> Result<http::Response<WasiBody>, HttpError> {
        let client = &self.client;
        let budget = &self.budget;
        let request = convert::request(request, timeout, client, budget).await?;
        let caller = Caller {
            interposer: self.interposer.clone(),
            reporter: &self.reporter,
            open,
        };
        let exchange = client.start_with(request, budget, Some(caller))?;
        Ok(convert::response(exchange.wait().await?))
    }

    fn report(&self, error: HttpError) -> Error {
        let code = convert::error(&error);
        match error {
            HttpError::Denied(denial) => self.reporter.deny(&denial.code.to_string(), denial.text),
            other => {
                let message = other.guest_message().after("its last failed request: ");
                self.reporter.explain(message);
            }
        }
        code
    }
}
