//! Finds the addresses of names.

use std::fmt::Debug;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures::future::BoxFuture;

/// For how long a response of the system is used. It does not say how long it may be.
const FRESH: Duration = Duration::from_secs(10);

/// The result of a DNS lookup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// Its addresses, the best one first. Their ports do not matter.
    pub addresses: Vec<SocketAddr>,
    /// For how long this may be used.
    pub fresh_for: Duration,
}

/// Finds the addresses of names.
pub trait Resolver: Debug + Send + Sync {
    /// Looks a name up.
    ///
    /// # Errors
    /// Returns an error if the lookup fails.
    fn look_up(&self, name: &str) -> BoxFuture<'static, io::Result<Found>>;
}

/// Asks the system, as all programs do.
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
