//! Compare-and-set over HTTP, for servers that send an `ETag`.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::http::{Http, Request};

/// The version (`ETag`) of a resource on a server. [`Version::patch`] sends it as a precondition,
/// so that the server rejects the change if another writer has changed the resource.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The `ETag` of the last response; `None` when the resource does not exist.
    tag: Option<String>,
    /// The request with which the resource was read. Its headers are copied into every PATCH
    /// request.
    read: Request,
}

impl Version {
    /// Reads the JSON at `url` and its version. The value is `None` if the resource does not exist.
    ///
    /// # Errors
    /// Returns an error if the server cannot be reached, rejects the request, or returns invalid
    /// JSON.
    pub fn read<T: DeserializeOwned>(
        http: &impl Http,
        url: &str,
    ) -> Result<(Option<T>, Self), Error> {
        Self::read_with(http, Request::new("GET", url))
    }

    /// Like [`Self::read`], but sends `request`, which can have headers such as `authorization`.
    /// [`Self::patch`] then sends the same headers.
    ///
    /// # Errors
    /// Fails in the same cases as [`Self::read`].
    pub fn read_with<T: DeserializeOwned>(
        http: &impl Http,
        request: Request,
    ) -> Result<(Option<T>, Self), Error> {
        let response = http.send(request.clone())?;
        let version = Version {
            tag: response.header("etag").map(str::to_owned),
            read: request,
        };
        let value = match response.status {
            404 => None,
            _ => Some(response.success()?.json()?),
        };
        Ok((value, version))
    }

    /// Sends `change` as JSON with the method PATCH, and remembers the new version.
    ///
    /// # Errors
    /// Returns [`Error::Unknown`] if another writer has changed the resource since it was read, so
    /// that the host reads the checkpoint back. Also returns the errors of [`Http::send`] and
    /// [`Response::success`](crate::Response::success).
    pub fn patch(
        &mut self,
        http: &impl Http,
        url: &str,
        change: &impl Serialize,
    ) -> Result<(), Error> {
        let mut request = Request::new("PATCH", url);
        request.headers.clone_from(&self.read.headers);
        let request = request.json(change)?;
        let response = http.send(match &self.tag {
            Some(tag) => request.header("if-match", tag),
            None => request.header("if-none-match", "*"),
        })?;
        if response.status == 412 {
            let message = "another writer has changed the target since it was read";
            return Err(Error::unknown("overtaken", message));
        }
        self.tag = response.success()?.header("etag").map(str::to_owned);
        Ok(())
    }
}
