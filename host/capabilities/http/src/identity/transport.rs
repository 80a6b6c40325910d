//! The HTTP client that the credential libraries get. It reaches one server, follows no redirects, and
//! limits the size of the response.

use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use http::StatusCode;
use mz_sink_message::Message;
use reqsign_core::HttpSend;
use serde_json::Value;
use url::{Origin, Url};

use crate::HttpError;
use crate::address::AddressRules;
use crate::exchange::describe;
use crate::gateway;
use crate::options::{Egress, HttpOptions};
use crate::policy::Server;
use crate::proxy::EgressProxy;
use crate::route::Route;

const MAX_RESPONSE_BYTES: usize = 64 << 10;

/// The client for one fetch. Clones share its outcome.
#[derive(Clone, Debug)]
pub(super) struct Transport {
    origin: Origin,
    proxy: Option<EgressProxy>,
    /// Recorded here because the libraries omit it from some errors, and quote the response in
    /// others.
    outcome: Arc<OnceLock<Result<StatusCode, Message>>>,
}

impl Transport {
    pub(super) fn new(endpoint: &Url, proxy: Option<EgressProxy>) -> Self {
        Self {
            origin: endpoint.origin(),
            proxy,
            outcome: Arc::default(),
        }
    }

    /// The status of the response, or why there is none. `None` if nothing was sent.
    pub(super) fn outcome(&self) -> Option<&Result<StatusCode, Message>> {
        self.outcome.get()
    }

    async fn send(&self, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, Message> {
        let mut request = reqwest::Request::try_from(request).map_err(describe)?;
        gateway::declare_empty_body(&mut request);
        if request.url().origin() != self.origin {
            return Err(
                Message::new("the request is for another server").advise("report this as a bug")
            );
        }
        // The operator chose this endpoint, and most are link-local or in a VPC.
        let server = Server {
            origin: self.origin.clone(),
            addresses: AddressRules::any(),
        };
        let egress = Egress {
            proxy: self.proxy.clone(),
            ..Egress::default()
        };
        let route = Route::new(server, &HttpOptions::default(), &egress);
        let unreachable =
            |error: HttpError| Message::new(error.guest_message()).advise("check the URL");
        let client = route.client().await.map_err(unreachable)?;
        let mut response = client.execute(request).await.map_err(describe)?;
        gateway::check_forwarded(&response)?;
        let mut body = Vec::new();
        while let Some(chunk) = response.chunk().await.map_err(describe)? {
            if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
                return Err(Message::new(format!(
                    "the response exceeds {MAX_RESPONSE_BYTES} bytes"
                ))
                .advise("check the URL"));
            }
            body.extend_from_slice(&chunk);
        }
        // reqsign-google panics if the expiry overflows its timestamps.
        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        if json["expires_in"].as_u64() > Some(u32::MAX.into()) {
            return Err(
                Message::new("the response has an invalid expires_in").advise("check the URL")
            );
        }
        let mut result = http::Response::new(body.into());
        *result.status_mut() = response.status();
        Ok(result)
    }
}

impl HttpSend for Transport {
    async fn http_send(
        &self,
        request: http::Request<Bytes>,
    ) -> reqsign_core::Result<http::Response<Bytes>> {
        let result = self.send(request).await;
        let outcome = result.as_ref().map(http::Response::status);
        self.outcome.get_or_init(|| outcome.map_err(Message::clone));
        result.map_err(|error| reqsign_core::Error::unexpected(error.to_string()))
    }
}
