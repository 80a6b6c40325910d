//! Conversions to and from the types of the `http` crate, which most API clients use.

use crate::{HttpError, Request, Response};

impl<B: Into<Vec<u8>>> TryFrom<http::Request<B>> for Request {
    type Error = HttpError;

    /// Converts an `http` crate request. Drops transport-level headers, because the host sets its
    /// own.
    fn try_from(request: http::Request<B>) -> Result<Self, HttpError> {
        let (head, body) = request.into_parts();
        let mut converted = Self::new(head.method.as_str(), head.uri.to_string());
        for (name, value) in &head.headers {
            let is_transport = match name.as_str() {
                "accept-encoding" | "connection" | "content-length" | "transfer-encoding" => true,
                "host" => head
                    .uri
                    .authority()
                    .is_some_and(|authority| value == authority.as_str()),
                _ => false,
            };
            if !is_transport {
                let value = str::from_utf8(value.as_bytes())
                    .map_err(|_| HttpError::Invalid(format!("the header {name} is not UTF-8")))?;
                converted = converted.header(name.as_str(), value);
            }
        }
        converted.body = body.into();
        Ok(converted)
    }
}

impl From<Response> for http::Response<Vec<u8>> {
    fn from(response: Response) -> Self {
        let mut converted = Self::new(response.body);
        *converted.status_mut() =
            http::StatusCode::from_u16(response.status).unwrap_or(http::StatusCode::BAD_GATEWAY);
        for (name, value) in response.headers {
            // Skip invalid headers: a header name becomes invalid if the host masks a secret in it.
            if let (Ok(name), Ok(value)) = (http::HeaderName::try_from(name), value.try_into()) {
                converted.headers_mut().append(name, value);
            }
        }
        converted
    }
}

/// Converts an `http` crate response, so that [`Response::success`] can turn its status into a sink
/// error.
impl<B: Into<Vec<u8>>> From<http::Response<B>> for Response {
    fn from(response: http::Response<B>) -> Self {
        let (head, body) = response.into_parts();
        let headers = head.headers.iter().map(|(name, value)| {
            let value = String::from_utf8_lossy(value.as_bytes());
            (name.to_string(), value.into_owned())
        });
        Self {
            status: head.status.as_u16(),
            headers: headers.collect(),
            body: body.into(),
        }
    }
}
