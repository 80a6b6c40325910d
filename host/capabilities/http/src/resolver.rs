//! DNS resolution.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::BoxFuture;

/// How long a result of the system's resolver is cached, since that does not report a TTL.
const FRESH: Duration = Duration::from_secs(10);

/// The result of a DNS lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The addresses, in order of preference. Their ports are ignored.
    pub addresses: Vec<SocketAddr>,
    /// How long the result may be cached.
    pub fresh_for: Duration,
}

/// Resolves host names to addresses.
pub trait Resolver: Debug + Send + Sync {
    /// Looks a name up.
    ///
    /// # Errors
    /// Returns an error if the lookup fails.
    fn look_up(&self, name: &str) -> BoxFuture<'static, io::Result<Found>>;
}

/// Uses the operating system's resolver.
#[derive(Clone, Copy, Debug)]
pub(super) struct SystemResolver;

impl Resolver for SystemResolver {
    fn look_up(&self, name: &str) -> BoxFuture<'static, io::Result<Found>> {
        let name = name.to_owned();
        Box::pin(async move {
            Ok(Found {
                addresses: tokio::net::lookup_host((name, 0)).await?.collect(),
                fresh_for: FRESH,
            })
        })
    }
}
