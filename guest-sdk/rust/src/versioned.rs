//! Compare-and-set over HTTP, for servers that send an `ETag`.

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::error::Error;
use crate::http::{Http, Request};

/// The version of a resource on a server. Every change sends it, so that the server rejects a
/// change if somebody else has made one since.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Version {
    /// The `ETag` of the last response; `None` when the resource does not exist.
    tag: Option<String>,
    /// The request that read it. Every change has the same headers.
    read: Request,
}

impl Version {
    /// Reads the JSON at `url` and its version; `None` when the resource does not exist.
    ///
    /// # Errors
    /// When the server cannot be reached, rejects the request, or returns something else than JSON.
    pub fn read<T: DeserializeOwned>(
        http: &impl Http,
        url: &str,
    ) -> Result<(Option<T>, Self), Error> {
        Self::read_with(http, Request::new("GET", url))
    }

    /// As [`Self::read`], for a request with more headers, such as `authorization`. Every change
    /// then has these headers, too.
    ///
    /// # Errors
    /// As [`Self::read`].
    pub fn read_with<T: DeserializeOwned>(
        http: &impl Http,
        request: Request,
    ) -> Result<(Option<T>, Self), Error> {
        let answer = http.send(request.clone())?;
        let version = Version {
            tag: answer.header("etag").map(str::to_owned),
            read: request,
        };
        let value = match answer.status {
            404 => None,
            _ => Some(answer.success()?.json()?),
        };
        Ok((value, version))
    }

    /// Sends `change` as JSON with the method PATCH, and remembers the new version.
    ///
    /// # Errors
    /// [`Error::Unknown`] when somebody else has made a change since: the host then finds out who
    /// it was. Otherwise as [`Http::send`] and [`Response::success`](crate::Response::success).
    pub fn patch(
        &mut self,
        http: &impl Http,
        url: &str,
        change: &impl Serialize,
    ) -> Result<(), Error> {
        let mut request = Request::new("PATCH", url);
        request.headers.clone_from(&self.read.headers);
        let request = request.json(change)?;
        let answer = http.send(match &self.tag {
            Some(tag) => request.header("if-match", tag),
            None => request.header("if-none-match", "*"),
        })?;
        if answer.status == 412 {
            let message = "another writer has changed the target since it was read";
            return Err(Error::unknown("overtaken", message));
        }
        self.tag = answer.success()?.header("etag").map(str::to_owned);
        Ok(())
    }
}
