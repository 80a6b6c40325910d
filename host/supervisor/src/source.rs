//! Where the desired state comes from.

use std::fmt::Display;
use std::path::PathBuf;
use std::sync::Arc;

use mz_sink_config::tenants::{Listing, Serve, SinkName, TenantSink};
use mz_sink_message::Form;
use mz_sink_runtime::Failure;
use tokio::sync::Notify;

/// Supplies the tenants and sinks that should run. `Display` names the source in the log.
///
/// The supervisor applies a change once two consecutive reads agree on it, so a source need not
/// update atomically. Either future may be dropped before it completes. A source without files
/// builds its listing from [`Documents`](crate::Documents).
///
/// # Examples
///
/// ```
/// use std::fmt;
/// use std::path::Path;
/// use std::time::Duration;
///
/// use mz_sink_supervisor::{DesiredStateSource, Documents, Failure, Listing, Serve, SinkName};
///
/// struct Database;
///
/// impl fmt::Display for Database {
///     fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
///         f.write_str("the database of sinks")
///     }
/// }
///
/// impl DesiredStateSource for Database {
///     async fn read(&mut self, running: Option<&Serve>) -> Result<Listing, Failure> {
///         // A real source queries these, and returns `Failure::failed(code, error)` if it cannot.
///         let tenant = "objects = ['materialize.acme.*']\nmaterialize.url = 'postgres://acme@mz'";
///         let sink = "component.file = 'builtin:webhook'\nsource.object = 'materialize.acme.orders'";
///         let name = SinkName { tenant: "acme".into(), sink: "orders".into() };
///
///         let mut documents = Documents::default();
///         documents.tenants.insert("acme".into(), tenant.into());
///         documents.sinks.insert(name, sink.into());
///         let serve = running.cloned().unwrap_or_default();
///         let root = Path::new("/var/lib/sinks");
///         Ok(documents.listing(root, serve, |name| std::env::var(name).ok()))
///     }
///
///     async fn changed(&mut self) {
///         tokio::time::sleep(Duration::from_secs(5)).await;
///     }
/// }
///
/// # tokio::runtime::Runtime::new().unwrap().block_on(async {
/// let listing = Database.read(None).await.unwrap();
/// # assert!(matches!(Vec::from_iter(listing.sinks.values())[..], [Ok(_)]));
/// # });
/// ```
pub trait DesiredStateSource: Display {
    /// Returns the complete desired state. `running` holds the process settings in effect, which
    /// cannot change after the first read.
    ///
    /// # Errors
    /// Returns an error only if the whole source is unavailable; running sinks then continue
    /// unchanged. Errors in individual tenants or sinks belong in the listing.
    fn read(
        &mut self,
        running: Option<&Serve>,
    ) -> impl Future<Output = Result<Listing, Failure>> + Send;

    /// Waits until the state may have changed since the last read. It must also return
    /// periodically without a change: each pass retries a failed read, reloads tokens and forgets
    /// sinks that have finished stopping.
    fn changed(&mut self) -> impl Future<Output = ()> + Send;

    /// Where uploaded sinks are written. Without it, the admin API refuses them.
    fn writable(&self) -> Option<WritableDirectory> {
        None
    }

    /// How its sinks are configured, for the advice in their errors.
    fn form(&self) -> Form {
        Form::Tenant
    }

    /// The sinks that other processes run, and that this one can recover.
    fn catalog(&self) -> Option<Arc<dyn SinkCatalog>> {
        None
    }
}

/// A configuration directory that uploads can be written to.
#[derive(Clone)]
pub struct WritableDirectory {
    pub(crate) path: PathBuf,
    pub(crate) reload: Arc<Notify>,
}

/// Looks up sinks that are not in the listing, but whose state is all in shared stores.
pub trait SinkCatalog: Send + Sync {
    /// Whether the sink exists.
    fn contains(&self, name: &SinkName) -> bool;

    /// Its configuration, unless that is invalid.
    fn get(&self, name: &SinkName) -> Option<TenantSink>;
}
