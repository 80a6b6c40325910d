//! Keeps a guest's failed requests for the sink's last failure, without their paths, headers or bodies.

use std::sync::Arc;

use mz_sink_sandbox::{Responses, TargetResponse};

use crate::destination::Destination;
use crate::request::PreparedRequest;
use crate::{HttpError, Response};

/// A request of a guest whose result is still to come.
pub(crate) struct ObservedRequest {
    responses: Responses,
    number: u64,
    key: u64,
    destination: Arc<Destination>,
}

impl ObservedRequest {
    pub(crate) fn start(responses: Responses, request: &PreparedRequest, key: u64) -> Self {
        Self {
            number: responses.start(),
            responses,
            key,
            destination: request.destination.clone(),
        }
    }

    /// Takes the result that the guest gets, in which secrets are already masked.
    pub(crate) fn finish(self, result: &Result<Response, HttpError>) {
        let Destination { method, origin, .. } = &*self.destination;
        let mut response = match result {
            Ok(response) if response.status < 300 || response.status == 304 => {
                return self.responses.succeeded(self.number, Some(self.key));
            }
            Ok(response) => {
                let status = Some(response.status.to_string());
                TargetResponse::new(origin.ascii_serialization(), status, &response.body)
            }
            // Omit the message, which may be about the host's own exchange of credentials.
            Err(HttpError::NotSent(_) | HttpError::MaybeSent(_)) => {
                TargetResponse::new(origin.ascii_serialization(), None, &[])
            }
            Err(_) => return self.responses.set_handled(),
        };
        response.method = Some(method.to_string());
        self.responses.failed(Some(self.key), response);
    }
}
