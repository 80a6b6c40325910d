//! The requests to the API server.
//!
//! All kinds share one [`Object`] type, so that kube's generic code is compiled once.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt;
use std::time::{Duration, Instant};

use futures::StreamExt;
use k8s_openapi::ByteString;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use kube::api::{
    ApiResource, DeleteParams, GroupVersionKind, Patch, PatchParams, PostParams, Preconditions,
};
use kube::core::{DynamicResourceScope, Request};
use kube::runtime::watcher::{self, Event};
use kube::{Api, Client, Config, Resource};
use mz_sink_runtime::random_seed;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use serde_json::{Value, json};
use tokio::sync::mpsc;

pub const GROUP: &str = "sink.materialize.com";
pub const VERSION: &str = "v1alpha1";

/// The label of the pods' Leases.
pub const MEMBER_LABEL: &str = "sink.materialize.com/member";

pub const FIELD_MANAGER: &str = "mz-wasm-sink";

/// The time limit of every request except watches.
const TIMEOUT: Duration = Duration::from_secs(5);

/// Watches are renewed this often, which also bounds how long a dead connection goes unnoticed.
const WATCH_SECONDS: u32 = 60;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    Tenant,
    Sink,
    Secret,
    Lease,
}

impl Kind {
    pub const ALL: [Self; 4] = [Self::Tenant, Self::Sink, Self::Secret, Self::Lease];

    pub fn resource(self) -> ApiResource {
        let (group, version, kind, plural) = match self {
            Self::Tenant => (GROUP, VERSION, "SinkTenant", "sinktenants"),
            Self::Sink => (GROUP, VERSION, "Sink", "sinks"),
            Self::Secret => ("", "v1", "Secret", "secrets"),
            Self::Lease => ("coordination.k8s.io", "v1", "Lease", "leases"),
        };
        ApiResource::from_gvk_with_plural(&GroupVersionKind::gvk(group, version, kind), plural)
    }
}

/// A resource of any kind. What tenants write stays unparsed, because one resource that fails to
/// parse, for example by its depth, would end the watch for all.
#[derive(Clone, Deserialize)]
pub struct Object {
    #[serde(deserialize_with = "metadata")]
    pub metadata: ObjectMeta,
    pub spec: Option<Box<RawValue>>,
    pub status: Option<Box<RawValue>>,
    /// The content of a Secret.
    pub data: Option<BTreeMap<String, ByteString>>,
}

/// Skips `managedFields`, which is as deep as the spec, and usually larger.
fn metadata<'de, D: Deserializer<'de>>(deserializer: D) -> Result<ObjectMeta, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        name: Option<String>,
        namespace: Option<String>,
        uid: Option<String>,
        generation: Option<i64>,
        resource_version: Option<String>,
        creation_timestamp: Option<Time>,
        deletion_timestamp: Option<Time>,
        annotations: Option<BTreeMap<String, String>>,
    }
    let found = Metadata::deserialize(deserializer)?;
    Ok(ObjectMeta {
        name: found.name,
        namespace: found.namespace,
        uid: found.uid,
        generation: found.generation,
        resource_version: found.resource_version,
        creation_timestamp: found.creation_timestamp,
        deletion_timestamp: found.deletion_timestamp,
        annotations: found.annotations,
        ..ObjectMeta::default()
    })
}

/// Parses a spec or a status, with the default in place of a missing or malformed one.
pub fn parse_or_default<T: DeserializeOwned + Default>(raw: Option<&RawValue>) -> T {
    let parsed = raw.and_then(|raw| serde_json::from_str(raw.get()).ok());
    parsed.unwrap_or_default()
}

impl Object {
    pub fn annotation(&self, name: &str) -> Option<&String> {
        self.metadata.annotations.as_ref()?.get(name)
    }
}

/// Omits the content, which may be secret.
impl fmt::Debug for Object {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Object").field(&self.metadata.name).finish()
    }
}

impl Resource for Object {
    type DynamicType = ApiResource;
    type Scope = DynamicResourceScope;

    fn kind(resource: &ApiResource) -> Cow<'_, str> {
        resource.kind.as_str().into()
    }

    fn group(resource: &ApiResource) -> Cow<'_, str> {
        resource.group.as_str().into()
    }

    fn version(resource: &ApiResource) -> Cow<'_, str> {
        resource.version.as_str().into()
    }

    fn plural(resource: &ApiResource) -> Cow<'_, str> {
        resource.plural.as_str().into()
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// What a watch reports.
pub enum Change {
    /// All resources of the kind.
    Listed(Vec<Object>),
    Applied(Box<Object>),
    Deleted(Box<Object>),
    /// The watch is retried.
    Failed(String),
}

/// A change, with the time of its arrival.
pub type WatchEvent = (Kind, Change, Instant);

/// A connection to the API server. Errors are messages for the log.
#[derive(Clone)]
pub struct ApiServer {
    client: Client,
    address: String,
    /// The namespace of the pods, their Leases and the Secrets.
    pub namespace: String,
}

impl ApiServer {
    pub async fn from_environment() -> Result<Self, String> {
        let mut config = Config::infer().await.map_err(|error| error.to_string())?;
        config.connect_timeout = Some(TIMEOUT);
        // Every caller retries by itself, with newer data.
        config.default_retry = false;
        let agent = http::HeaderValue::from_static(mz_sink_config::USER_AGENT);
        config.headers.push((http::header::USER_AGENT, agent));
        Ok(Self {
            namespace: config.default_namespace.clone(),
            address: config.cluster_url.to_string(),
            client: Client::try_from(config).map_err(describe)?,
        })
    }

    fn api(&self, kind: Kind, namespace: &str) -> Api<Object> {
        let client = self.client.clone();
        let resource = kind.resource();
        if namespace.is_empty() {
            Api::all_with(client, &resource)
        } else {
            Api::namespaced_with(client, namespace, &resource)
        }
    }

    /// Reports the resources of a kind until `events` is closed.
    pub async fn watch(self, kind: Kind, events: mpsc::Sender<WatchEvent>) {
        let config = watcher::Config::default().timeout(WATCH_SECONDS);
        let (namespace, config) = match kind {
            Kind::Tenant | Kind::Sink => ("", config),
            Kind::Secret => (&*self.namespace, config.fields("type!=helm.sh/release.v1")),
            Kind::Lease => (&*self.namespace, config.labels(MEMBER_LABEL)),
        };
        let mut stream = watcher::watcher(self.api(kind, namespace), config).boxed();
        let mut listed = Vec::new();
        while let Some(event) = stream.next().await {
            let change = match event {
                Ok(Event::Init) => {
                    listed.clear();
                    continue;
                }
                Ok(Event::InitApply(object)) => {
                    listed.push(object);
                    continue;
                }
                Ok(Event::InitDone) => Change::Listed(std::mem::take(&mut listed)),
                Ok(Event::Apply(object)) => Change::Applied(object.into()),
                Ok(Event::Delete(object)) => Change::Deleted(object.into()),
                // The server has compacted its history, and the watcher lists again.
                Err(watcher::Error::WatchError(status)) if status.code == 410 => continue,
                Err(
                    watcher::Error::InitialListFailed(error)
                    | watcher::Error::WatchStartFailed(error)
                    | watcher::Error::WatchFailed(error),
                ) => Change::Failed(format!("{} at {}", describe(error), self.address)),
                Err(error) => Change::Failed(error.to_string()),
            };
            let has_failed = matches!(change, Change::Failed(_));
            if events.send((kind, change, Instant::now())).await.is_err() {
                return;
            }
            if has_failed {
                // No exponential backoff: a pod that cannot see Leases cannot take over sinks.
                tokio::time::sleep(Duration::from_millis(1000 + random_seed() % 1000)).await;
            }
        }
    }

    /// Replaces a status, unless the resource has changed since `resource_version`.
    pub async fn write_status(
        &self,
        kind: Kind,
        (namespace, name): (&str, &str),
        resource_version: &str,
        status: Value,
    ) -> Result<(), String> {
        let patch =
            json!({ "metadata": { "resourceVersion": resource_version }, "status": status });
        let params = PatchParams {
            field_manager: Some(FIELD_MANAGER.into()),
            ..PatchParams::default()
        };
        let api = self.api(kind, namespace);
        let patch = Patch::Merge(patch);
        unless_outdated(with_timeout(api.patch_status(name, &params, &patch)).await?)
    }

    pub async fn create_event(&self, namespace: &str, event: &Value) -> Result<(), String> {
        let request = Request::new(format!("/api/v1/namespaces/{namespace}/events"))
            .create(&PostParams::default(), event.to_string().into_bytes())
            .map_err(|error| error.to_string())?;
        let created = with_timeout(self.client.request_text(request)).await?;
        created.map_err(describe)
    }

    /// Whether the Deployment is deleted or scaled to zero. Returns false if that is unknown.
    pub async fn wants_no_pods(&self, deployment: &str) -> bool {
        #[derive(Default, Deserialize)]
        struct Spec {
            replicas: Option<u32>,
        }
        let kind = GroupVersionKind::gvk("apps", "v1", "Deployment");
        let resource = ApiResource::from_gvk_with_plural(&kind, "deployments");
        let api = Api::<Object>::namespaced_with(self.client.clone(), &self.namespace, &resource);
        match tokio::time::timeout(TIMEOUT, api.get(deployment)).await {
            Ok(Ok(found)) => {
                let spec: Spec = parse_or_default(found.spec.as_deref());
                spec.replicas == Some(0) || found.metadata.deletion_timestamp.is_some()
            }
            Ok(Err(kube::Error::Api(status))) => status.code == 404,
            _ => false,
        }
    }

    /// Creates or updates a Lease.
    pub async fn apply_lease(&self, name: &str, lease: Value) -> Result<(), String> {
        let params = PatchParams::apply(FIELD_MANAGER).force();
        let api = self.api(Kind::Lease, &self.namespace);
        let patch = Patch::Apply(lease);
        let applied = with_timeout(api.patch(name, &params, &patch)).await?;
        applied.map_err(describe)
    }

    /// Deletes a Lease, unless it was renewed since `resource_version`.
    pub async fn delete_lease(
        &self,
        name: &str,
        resource_version: Option<String>,
    ) -> Result<(), String> {
        let params = DeleteParams::default().preconditions(Preconditions {
            resource_version,
            uid: None,
        });
        let api = self.api(Kind::Lease, &self.namespace);
        unless_outdated(with_timeout(api.delete(name, &params)).await?)
    }
}

async fn with_timeout<T>(
    request: impl Future<Output = kube::Result<T>>,
) -> Result<kube::Result<()>, String> {
    match tokio::time::timeout(TIMEOUT, request).await {
        Ok(response) => Ok(response.map(drop)),
        Err(_) => Err(format!("no response within {TIMEOUT:?}")),
    }
}

/// A request about an older version has become pointless: the watch delivers the newer one.
fn unless_outdated(response: kube::Result<()>) -> Result<(), String> {
    match response {
        Err(kube::Error::Api(status)) if matches!(status.code, 404 | 409) => Ok(()),
        response => response.map_err(describe),
    }
}

fn describe(error: kube::Error) -> String {
    if let kube::Error::Api(status) = &error {
        return format!("{} ({})", status.message.trim(), status.code);
    }
    let mut cause: &dyn std::error::Error = &error;
    while let Some(source) = cause.source() {
        cause = source;
    }
    cause.to_string()
}
