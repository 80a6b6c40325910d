//! The server and its options.

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Deref;
use std::sync::Arc;

use crate::api::Service;

/// The server that is emulated. Both have the same API, except for points in time and some errors.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::ValueEnum)]
pub enum Product {
    /// OpenSearch 3.
    #[default]
    #[value(name = "opensearch")]
    OpenSearch,
    /// Elasticsearch 9.
    Elasticsearch,
}

/// The options of a server.
#[derive(Clone)]
pub struct Options {
    /// The address to listen on. The default is a free port of 127.0.0.1.
    pub address: SocketAddr,
    /// The server that is emulated.
    pub product: Product,
    /// If this is set, every API request must have it as its `authorization` header. Otherwise it is
    /// rejected with 401. The control endpoints under `/_sim` never need it.
    pub authorization: Option<String>,
    /// The longest request body, in bytes: `http.max_content_length`.
    pub max_content_bytes: usize,
    /// Whether `settings.index.uuid` is left out, as Elastic Cloud Serverless is reported to do.
    pub omits_index_uuid: bool,
    /// Whether a new index refuses `knn.derived_source.enabled`, as it does before OpenSearch 2.19.
    pub refuses_derived_source: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            address: (Ipv4Addr::LOCALHOST, 0).into(),
            product: Product::default(),
            authorization: None,
            max_content_bytes: 100 << 20,
            omits_index_uuid: false,
            refuses_derived_source: false,
        }
    }
}

/// A running emulator. Dropping it stops it. It has all functions of [`emulator::Server`], such as
/// `add_faults`.
pub struct Server(emulator::Server);

impl Server {
    /// Starts listening, on the current tokio runtime.
    ///
    /// # Errors
    /// When the address cannot be bound.
    pub async fn start(options: Options) -> io::Result<Self> {
        let address = options.address;
        let service = Arc::new(Service::new(options));
        Ok(Self(emulator::Server::start(address, service).await?))
    }

    /// Stops listening and closes every connection, including those with a request in progress.
    pub async fn shutdown(self) {
        self.0.shutdown().await;
    }
}

impl Deref for Server {
    type Target = emulator::Server;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}
