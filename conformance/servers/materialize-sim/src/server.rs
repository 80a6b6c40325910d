//! The server, which listens for connections.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};
use std::time::Duration;

use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::rustls::crypto::ring;
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, PrivateKeyDer};

use crate::control::Control;
use crate::error::SimError;
use crate::faults::Logins;
use crate::session::Session;
use crate::startup::{self, Access};
use crate::wire::Stop;
use crate::world::{TimeLimits, World};

/// The version of the server in this repository's recordings.
const VERSION: &str = "v26.23.0-dev.0 (b861406cf)";
/// The version once it prints the new spellings.
const UPGRADED_VERSION: &str = "v26.40.0 (simulated)";

/// A client must complete its login within this time.
const STARTUP_LIMIT: Duration = Duration::from_secs(30);

/// The options of a server.
#[derive(Clone)]
pub struct Options {
    /// The address to listen on. Port 0 takes a free one.
    pub listen: String,
    /// How often the clock advances every table's frontier. A real server does this once a second.
    pub tick: Duration,
    /// The password that clients must send in clear text; `None` if they need no password.
    pub password: Option<String>,
    /// The TLS identity. If this is `None`, clients cannot use encryption.
    pub tls: Option<Tls>,
    /// The result of `mz_version()`.
    pub version: String,
    /// The clock for the timeouts of FETCH and of idle sessions.
    pub time_limits: TimeLimits,
    /// The catalog id of the first object is `u` and this number, which is at least 1.
    pub first_id: u64,
    /// Behave like v26.35 with default feature flags: RETAIN HISTORY and REFRESH are refused until
    /// `ALTER SYSTEM` enables them, and no progress row follows UP TO.
    pub stock: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            listen: "127.0.0.1:0".to_owned(),
            tick: Duration::from_secs(1),
            password: None,
            tls: None,
            version: VERSION.to_owned(),
            time_limits: TimeLimits::RealTime,
            first_id: 1,
            stock: false,
        }
    }
}

/// The TLS identity of the server.
#[derive(Clone)]
pub struct Tls {
    /// Certificate chain, PEM.
    pub certificate_pem: Vec<u8>,
    /// Its private key, PEM.
    pub key_pem: Vec<u8>,
}

impl Tls {
    fn acceptor(&self) -> Result<TlsAcceptor, SimError> {
        let bad = |error: &dyn std::fmt::Display| SimError::Tls(error.to_string());
        let chain = CertificateDer::pem_slice_iter(&self.certificate_pem)
            .collect::<Result<Vec<_>, _>>()
            .map_err(|error| bad(&error))?;
        let key = PrivateKeyDer::from_pem_slice(&self.key_pem).map_err(|error| bad(&error))?;
        #[expect(deprecated, reason = "the host uses ring too")]
        let config = ServerConfig::builder_with_provider(Arc::new(ring::default_provider()))
            .with_safe_default_protocol_versions()
            .and_then(|builder| builder.with_no_client_auth().with_single_cert(chain, key))
            .map_err(|error| bad(&error))?;
        Ok(TlsAcceptor::from(Arc::new(config)))
    }
}

/// A running server. Dropping it stops it and closes its connections.
pub struct Server {
    address: SocketAddr,
    world: Arc<World>,
    tasks: Vec<JoinHandle<()>>,
}

impl Server {
    /// Starts listening, on the current tokio runtime.
    ///
    /// # Errors
    /// [`SimError::Listen`] if the address cannot be used, [`SimError::Tls`] if the identity is
    /// invalid.
    pub async fn start(options: Options) -> Result<Self, SimError> {
        let listen = |source| SimError::Listen {
            address: options.listen.clone(),
            source,
        };
        let acceptor = options.tls.as_ref().map(Tls::acceptor).transpose()?;
        let listener = TcpListener::bind(&options.listen).await.map_err(listen)?;
        let address = listener.local_addr().map_err(listen)?;
        let world = Arc::new(World::new(
            options.time_limits,
            options.first_id.max(1),
            options.stock,
        ));
        world.inner().password.clone_from(&options.password);
        let ticking = tokio::spawn(tick(world.clone(), options.tick));
        let accepting = tokio::spawn(accept(listener, world.clone(), Arc::new(options), acceptor));
        Ok(Self {
            address,
            world,
            tasks: vec![ticking, accepting],
        })
    }

    /// `postgres://materialize@127.0.0.1:PORT/materialize`.
    pub fn url(&self) -> String {
        format!("postgres://materialize@{}/materialize", self.address)
    }

    /// The address on which the server listens.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// The handle with which tests change and inspect the server.
    pub fn control(&self) -> Control {
        Control::new(self.world.clone())
    }

    /// Stops listening and closes every connection.
    pub async fn shutdown(mut self) {
        for task in std::mem::take(&mut self.tasks) {
            task.abort();
            // The task returns only the error that it was aborted.
            let _ = task.await;
        }
        self.world.killed.send_modify(|count| *count += 1);
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        for task in &self.tasks {
            task.abort();
        }
        self.world.killed.send_modify(|count| *count += 1);
    }
}

async fn tick(world: Arc<World>, every: Duration) {
    // An immediate first tick would come a moment after the start, when a client may already read.
    let first = tokio::time::Instant::now() + every;
    let mut interval = tokio::time::interval_at(first, every);
    interval.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    loop {
        interval.tick().await;
        world.tick();
    }
}

async fn accept(
    listener: TcpListener,
    world: Arc<World>,
    options: Arc<Options>,
    tls: Option<TlsAcceptor>,
) {
    let next_pid = AtomicI32::new(1);
    loop {
        let socket = match listener.accept().await {
            Ok((socket, _)) => socket,
            Err(error) => {
                tracing::warn!(%error, "a connection was not accepted");
                // Probably there are no free file descriptors, so this waits until some are closed.
                tokio::time::sleep(Duration::from_millis(50)).await;
                continue;
            }
        };
        let pid = next_pid.fetch_add(1, Ordering::Relaxed);
        let world = world.clone();
        let options = options.clone();
        let tls = tls.clone();
        let mut killed = world.killed.subscribe();
        tokio::spawn(async move {
            tokio::select! {
                // A killed connection must not send what has happened since.
                biased;
                _ = killed.changed() => {}
                () = connection(socket, world, options, tls, pid) => {}
            }
        });
    }
}

async fn connection(
    socket: TcpStream,
    world: Arc<World>,
    options: Arc<Options>,
    tls: Option<TlsAcceptor>,
    pid: i32,
) {
    // Rows of a waiting FETCH must be sent at once, even if they do not fill a packet.
    if let Err(error) = socket.set_nodelay(true) {
        tracing::debug!(%error, "nodelay was refused");
    }
    let (password, logins, cut) = {
        let mut inner = world.inner();
        let cut = inner.cut_next_after.take();
        (inner.password.clone(), inner.logins.clone(), cut)
    };
    if matches!(logins, Logins::Closed) {
        return;
    }
    let access = Access {
        password,
        logins,
        cut,
    };
    let started = startup::accept(socket, tls.as_ref(), access, &world);
    match tokio::time::timeout(STARTUP_LIMIT, started).await {
        Ok(Ok(Some((wire, client)))) => {
            let is_upgraded = world.inner().printer.has_new_spellings;
            let version = if is_upgraded {
                UPGRADED_VERSION
            } else {
                &options.version
            };
            Session::new(world, wire, &client, version, pid).run().await;
        }
        Ok(Ok(None) | Err(Stop::Gone)) => {}
        Ok(Err(Stop::Sql(error))) => tracing::debug!(message = error.message, "a bad startup"),
        Err(_) => tracing::debug!("a client did not finish its startup in time"),
    }
}
