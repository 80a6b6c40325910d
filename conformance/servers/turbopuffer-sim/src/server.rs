//! The server and its options.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;

use crate::account::Account;
use crate::backlog::Indexing;
use crate::latency::Latency;
use crate::limits::Limits;
use crate::shared::Shared;

/// The options of a server.
#[derive(Clone)]
pub struct Options {
    /// The address to listen on. The default is a free port of 127.0.0.1.
    pub address: SocketAddr,
    /// If this is set, every API request must have it as a bearer token. Otherwise it is rejected
    /// with 401. The control endpoints under `/_sim` never need this key.
    pub api_key: Option<String>,
    /// See [`Limits`].
    pub limits: Limits,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            api_key: None,
            limits: Limits::default(),
        }
    }
}

/// A running emulator. Dropping it stops it. It has all functions of [`emulator::Server`], such as
/// `add_faults`.
pub struct Server {
    http: emulator::Server,
    shared: Arc<Shared>,
}

impl Server {
    /// Starts listening, on the current tokio runtime.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub async fn start(options: Options) -> io::Result<Self> {
        let shared = Arc::new(Shared::new(options.api_key, options.limits));
        let http = emulator::Server::start(options.address, shared.clone()).await?;
        Ok(Self { http, shared })
    }

    /// Every API request must have one of these keys from now on.
    pub fn set_api_keys(&self, keys: &[&str]) {
        *self.shared.api_keys() = keys.iter().map(|key| (*key).to_owned()).collect();
    }

    /// Replaces the restrictions of all API keys.
    pub fn set_account(&self, account: Account) {
        *self.shared.account() = account;
    }

    /// Limits the speed of indexing. Until this is called, writes are indexed immediately.
    pub fn set_indexing(&self, indexing: Indexing) {
        self.shared.indexer().indexing = Some(indexing);
    }

    /// Delays requests by the real service's median latency. A namespace starts at most one log entry in
    /// each `log_interval`, and the writes that wait for it share it.
    pub fn set_latency(&self, log_interval: Duration) {
        *self.shared.latency_model() = Some(Latency::new(log_interval));
    }

    /// Indexes as if this much time had passed.
    pub fn advance_indexing(&self, time: Duration) {
        self.shared.indexer().advanced += time;
    }

    /// Stops listening and closes every connection, including those with a request in progress.
    pub async fn shutdown(self) {
        self.http.shutdown().await;
    }
}

impl Deref for Server {
    type Target = emulator::Server;

    fn deref(&self) -> &Self::Target {
        &self.http
    }
}
