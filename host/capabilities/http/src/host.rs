//! The host functions of `materialize:sink/http`.

use std::collections::HashMap;

use wasmtime::component::{HasData, Resource};

use crate::bindings::wire;
use crate::client::{Caller, HttpClient};
use crate::{Exchange, HttpError, Request, Response};
use mz_sink_sandbox::{HostState, Limit};

/// The running exchanges by handle. An exchange is removed when the guest waits for it, even if its
/// handle is not dropped.
pub(super) type Exchanges = HashMap<u32, Exchange>;

/// What the host functions borrow from an instance.
pub(crate) struct HttpHost<'a> {
    pub(crate) client: &'a HttpClient,
    pub(crate) exchanges: &'a mut Exchanges,
    pub(crate) host: &'a mut HostState,
}

impl HasData for HttpHost<'static> {
    type Data<'a> = HttpHost<'a>;
}

impl HttpHost<'_> {
    fn begin_exchange(&mut self, request: wire::Request) -> Result<Exchange, HttpError> {
        let open = self.exchanges.len() + 1;
        let allowed = self.host.limits().http_exchanges;
        self.host
            .check(Limit::HttpExchanges, open as u64, allowed as u64)?;
        let request = Request {
            method: request.method,
            url: request.url,
            headers: request.headers,
            body: request.body,
            timeout_ms: request.timeout_ms,
        };
        let reporter = self.host.reporter();
        let caller = Caller {
            interposer: self.host.interposer(),
            reporter: &reporter,
            open: reporter.open_request(),
        };
        self.client
            .start_with(request, self.host.budget(), Some(caller))
    }

    fn start_exchange(&mut self, request: wire::Request) -> Result<u32, HttpError> {
        let handle = self.host.new_handle()?;
        let exchange = self
            .begin_exchange(request)
            .inspect_err(|_| self.host.drop_handle())?;
        self.exchanges.insert(handle, exchange);
        Ok(handle)
    }

    /// Converts an error for the guest. Details of a denial go only to the operator.
    fn guest_error(&mut self, error: HttpError) -> wire::HttpError {
        let message = self.host.reporter().pass_on(error.guest_message());
        match error {
            HttpError::Denied(denial) => {
                self.host.deny(&denial.code.to_string(), denial.text);
                wire::HttpError::Denied(message)
            }
            HttpError::NotSent(_) => wire::HttpError::NotSent(message),
            HttpError::MaybeSent(_) => wire::HttpError::MaybeSent(message),
            HttpError::Limit(_) | HttpError::TooFast { .. } | HttpError::NeverFits { .. } => {
                wire::HttpError::Limit(message)
            }
            HttpError::Invalid(_) => wire::HttpError::Invalid(message),
        }
    }

    async fn wait(&mut self, exchange: Exchange) -> Result<wire::Response, wire::HttpError> {
        let response = exchange
            .wait()
            .await
            .map_err(|error| self.guest_error(error))?;
        let Response {
            status,
            headers,
            body,
        } = response;
        // The guest gets the headers now, so the host no longer holds them. The body has its own permit.
        let (headers, _permit) = headers.into_parts();
        Ok(wire::Response {
            status,
            headers,
            body: self.host.hand_over(body),
        })
    }
}

impl wire::Host for HttpHost<'_> {
    async fn send(
        &mut self,
        request: wire::Request,
    ) -> wasmtime::Result<Result<wire::Response, wire::HttpError>> {
        match self.begin_exchange(request) {
            Ok(exchange) => Ok(self.wait(exchange).await),
            Err(error) => Ok(Err(self.guest_error(error))),
        }
    }

    fn start(
        &mut self,
        request: wire::Request,
    ) -> wasmtime::Result<Result<Resource<wire::Exchange>, wire::HttpError>> {
        let started = self.start_exchange(request).map(Resource::new_own);
        Ok(started.map_err(|error| self.guest_error(error)))
    }

    fn start_text(
        &mut self,
        request: wire::Request,
        text: String,
    ) -> wasmtime::Result<Result<Resource<wire::Exchange>, wire::HttpError>> {
        let body = text.into_bytes();
        wire::Host::start(self, wire::Request { body, ..request })
    }
}

impl wire::HostExchange for HttpHost<'_> {
    async fn wait(
        &mut self,
        exchange: Resource<wire::Exchange>,
    ) -> wasmtime::Result<Result<wire::Response, wire::HttpError>> {
        let Some(exchange) = self.exchanges.remove(&exchange.rep()) else {
            return Ok(Err(wire::HttpError::Invalid(
                "this exchange is no longer valid; wait for each exchange once, in the call that \
                 started it"
                    .to_owned(),
            )));
        };
        Ok(self.wait(exchange).await)
    }

    async fn ready(
        &mut self,
        exchange: Resource<wire::Exchange>,
        timeout_ms: u32,
    ) -> wasmtime::Result<bool> {
        let timeout = std::time::Duration::from_millis(timeout_ms.into());
        Ok(match self.exchanges.get_mut(&exchange.rep()) {
            Some(exchange) => exchange.ready(timeout).await,
            None => true,
        })
    }

    fn drop(&mut self, exchange: Resource<wire::Exchange>) -> wasmtime::Result<()> {
        self.exchanges.remove(&exchange.rep());
        self.host.drop_handle();
        Ok(())
    }
}

#[cfg(test)]
mod tests;
