//! A real Kubernetes control plane on loopback, with the chart installed.
//!
//! There is no kubelet and no controller manager. [`Cluster::start_pod`] does their part: it starts the
//! chart's container as a local process, with its arguments, volumes and service account.

mod control_plane;
mod pod;

use std::path::Path;

use anyhow::{Context, Result};
use serde_json::{Value, json};

pub use control_plane::ControlPlane;
pub use pod::Pod;

/// The namespace of the release.
pub const NAMESPACE: &str = "mz-wasm-sink";

const API_VERSION: &str = "sink.materialize.com/v1alpha1";

/// A control plane with one release of the chart.
pub struct Cluster {
    /// The servers.
    pub plane: ControlPlane,
}

/// The path of a file in `host/deploy`.
#[must_use]
pub fn deploy_file(name: &str) -> String {
    let deploy = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../host/deploy");
    deploy.join(name).display().to_string()
}

/// A `SinkTenant` that may read everything, with the connections `main` and `state`. The URL of
/// `state` is the key `state` of the Secret with the tenant's name.
#[must_use]
pub fn tenant(name: &str, materialize_url: &str, target_url: &str) -> Value {
    json!({
        "apiVersion": API_VERSION,
        "kind": "SinkTenant",
        "metadata": { "name": name },
        "spec": {
            "sinks": 1000,
            "objects": ["materialize.public.*"],
            "materialize": { "url": materialize_url },
            "postgres": { "main": { "url": target_url }, "state": { "url_secret": "state" } },
            "secrets": { "state": { "file": { "secretKeyRef": { "name": name, "key": "state" } } } },
            "checkpoint": { "store": "postgres:state" },
        },
    })
}

/// The Secret of [`tenant`].
#[must_use]
pub fn secret(name: &str, state_url: &str) -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": { "name": name, "namespace": NAMESPACE },
        "stringData": { "state": state_url },
    })
}

/// A namespace.
#[must_use]
pub fn namespace(name: &str) -> Value {
    json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": { "name": name } })
}

/// A `Sink` that copies a table with the key `k` to the PostgreSQL table with the sink's name.
#[must_use]
pub fn sink(namespace: &str, name: &str, table: &str) -> Value {
    json!({
        "apiVersion": API_VERSION,
        "kind": "Sink",
        "metadata": { "name": name, "namespace": namespace },
        "spec": {
            "component": { "builtin": "postgres" },
            "source": { "object": format!("materialize.public.{table}"), "name": name, "key": "k" },
            "commit": { "idle_interval": "500ms" },
        },
    })
}

/// The `Ready` condition of a resource, or `null` if it is about an earlier generation.
#[must_use]
pub fn ready(resource: &Value) -> &Value {
    let conditions = resource["status"]["conditions"].as_array();
    let generation = &resource["metadata"]["generation"];
    let mut conditions = conditions.into_iter().flatten();
    let found = conditions.find(|condition| {
        condition["type"] == "Ready" && condition["observedGeneration"] == *generation
    });
    found.unwrap_or(&Value::Null)
}

/// Polls until `check` returns `Ok(Ok(_))`. Its inner error says what is still missing.
///
/// # Errors
/// Returns the outer error of `check` at once, or the report of [`Wait::pending`].
#[track_caller]
pub fn eventually<T>(
    mut check: impl AsyncFnMut() -> Result<Result<T, String>>,
) -> impl Future<Output = Result<T>> {
    let mut wait = crate::Wait::new(format!("the check at {}", std::panic::Location::caller()));
    async move {
        loop {
            match check().await? {
                Ok(value) => return Ok(value),
                Err(missing) => wait.pending(missing).await?,
            }
        }
    }
}

impl Cluster {
    /// Starts the servers, and installs the chart into a namespace with restricted pod security.
    ///
    /// # Errors
    /// Returns an error if a server does not start, or Helm fails.
    pub async fn start(lease_seconds: u32) -> Result<Self> {
        let plane = ControlPlane::start().await?;
        let mut restricted = namespace(NAMESPACE);
        restricted["metadata"]["labels"] =
            json!({ "pod-security.kubernetes.io/enforce": "restricted" });
        plane.apply(&[restricted]).await?;
        let values = format!("image.repository=unused,leaseDurationSeconds={lease_seconds}");
        let chart = deploy_file("chart");
        plane
            .helm(&["install", "test", &chart, "-n", NAMESPACE, "--set", &values])
            .await?;
        Ok(Self { plane })
    }

    /// All `Sink` resources.
    ///
    /// # Errors
    /// Returns an error if the API server does not list them.
    pub async fn sinks(&self) -> Result<Vec<Value>> {
        let list = self
            .plane
            .get(&format!("/apis/{API_VERSION}/sinks"))
            .await?;
        list["items"].as_array().cloned().context("no list")
    }

    /// The current state of a `Sink` or a `SinkTenant`.
    ///
    /// # Errors
    /// Returns an error if it does not exist.
    pub async fn current(&self, resource: &Value) -> Result<Value> {
        let name = resource["metadata"]["name"].as_str().context("no name")?;
        let path = match resource["metadata"]["namespace"].as_str() {
            Some(namespace) => format!("namespaces/{namespace}/sinks/{name}"),
            None => format!("sinktenants/{name}"),
        };
        self.plane.get(&format!("/apis/{API_VERSION}/{path}")).await
    }

    /// Waits until the `Ready` condition of the current generation has a reason, and returns the resource.
    ///
    /// # Errors
    /// Returns an error if that takes too long.
    pub async fn wait_for(&self, resource: &Value, reason: &str) -> Result<Value> {
        eventually(async || {
            let current = self.current(resource).await?;
            let name = &resource["metadata"];
            let status = &current["status"];
            let missing = format!("{name} is not {reason}: {status:#}");
            Ok((ready(&current)["reason"] == reason)
                .then_some(current)
                .ok_or(missing))
        })
        .await
    }
}
