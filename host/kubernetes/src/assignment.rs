//! The tenants and sinks of this pod, as the supervisor's source of desired state.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use mz_sink_config::ConfigError;
use mz_sink_config::tenants::{Documents, Listing, Serve, SinkName, TenantSink};
use mz_sink_message::Message;
use mz_sink_runtime::Failure;
use mz_sink_supervisor::{DesiredStateSource, Form, SinkCatalog};
use tokio::sync::watch;

use crate::catalog::Catalog;
use crate::documents;
use crate::grants::Grants;
use crate::status::{Reason, Rejection, invalid_spec};

/// How often the supervisor reads an unchanged assignment.
const RESYNC: Duration = Duration::from_secs(5);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedTenant {
    pub document: Result<String, Rejection>,
    pub generation: i64,
    /// The versions of its Secrets. A change restarts failed sinks.
    pub secret_versions: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AssignedSink {
    pub document: Result<String, Rejection>,
    pub is_paused: bool,
    /// Raising it ends standby, as touching a sink's file does.
    pub takeovers: u64,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    /// The mirror directory, to which the documents' paths lead.
    pub root: PathBuf,
    pub serve: Serve,
    pub tenants: BTreeMap<String, AssignedTenant>,
    pub sinks: BTreeMap<SinkName, AssignedSink>,
    pub(crate) catalog: Catalog,
}

/// The result of validating an [`Assignment`].
#[derive(Debug, Default)]
pub struct Validation {
    /// Only the invalid ones.
    pub tenants: BTreeMap<String, Rejection>,
    /// For a valid sink, its [`content`](mz_sink_config::tenants::TenantSink::content).
    pub sinks: BTreeMap<SinkName, Result<u64, Rejection>>,
    /// The grants of the valid tenants.
    pub grants: BTreeMap<String, Grants>,
}

pub fn tenant_path(root: &Path, name: &str) -> PathBuf {
    root.join(format!("tenants/{name}.toml"))
}

pub fn sink_path(root: &Path, name: &SinkName) -> PathBuf {
    root.join(format!("sinks/{name}.toml"))
}

impl Assignment {
    pub(crate) fn listing(&self) -> Listing {
        let mut documents = Documents::default();
        for (name, tenant) in &self.tenants {
            let document = tenant
                .document
                .iter()
                .map(|document| (name.clone(), document.clone()));
            documents.tenants.extend(document);
        }
        for (name, sink) in &self.sinks {
            let document = sink
                .document
                .iter()
                .map(|document| (name.clone(), document.clone()));
            documents.sinks.extend(document);
        }
        let mut listing = documents.listing(&self.root, self.serve.clone(), |_| None);
        let of_sinks = listing
            .sinks
            .values_mut()
            .filter_map(|sink| sink.as_mut().err());
        of_sinks
            .chain(&mut listing.problems)
            .for_each(refer_to_kubectl);
        let refused = |file, message: &str| ConfigError::Refused {
            file,
            message: message.into(),
        };
        for (name, tenant) in &self.tenants {
            if let Err(rejection) = &tenant.document {
                let error = refused(tenant_path(&self.root, name), &rejection.message);
                listing.add_invalid_tenant(name, error);
            }
        }
        for (name, sink) in &self.sinks {
            let tenant = self.tenants.get(&name.tenant);
            let tenant = tenant.filter(|tenant| tenant.document.is_ok());
            let message = match (&sink.document, tenant, listing.sinks.get_mut(name)) {
                (Err(rejection), ..) => &rejection.message,
                (_, None, _) => "its SinkTenant is not ready",
                (_, Some(tenant), Some(Ok(described))) => {
                    let mut written = DefaultHasher::new();
                    (described.content, sink.takeovers).hash(&mut written);
                    (tenant.generation, &tenant.secret_versions).hash(&mut written);
                    described.written = written.finish();
                    described.tenant_written = tenant.generation.into();
                    described.paused = Some(sink.is_paused);
                    continue;
                }
                _ => continue,
            };
            let error = refused(sink_path(&self.root, name), message);
            listing.sinks.insert(name.clone(), Err(error));
        }
        listing
    }

    pub fn validate(&self) -> Validation {
        let listing = self.listing();
        let mut validation = Validation::default();
        let problems = listing.problems.iter();
        let problems: BTreeMap<_, _> = problems
            .filter_map(|problem| Some((problem.file()?, problem)))
            .collect();
        for (name, tenant) in &self.tenants {
            let problem = problems.get(&*tenant_path(&self.root, name));
            let rejection = tenant.document.as_ref().err().cloned();
            if let Some(rejection) =
                rejection.or_else(|| problem.map(|problem| invalid_spec(problem)))
            {
                validation.tenants.insert(name.clone(), rejection);
            } else if let Ok(document) = &tenant.document {
                validation.grants.insert(name.clone(), Grants::of(document));
            }
        }
        for (name, sink) in &self.sinks {
            let of_tenant = validation.tenants.get(&name.tenant);
            let outcome = match (&sink.document, of_tenant, listing.sinks.get(name)) {
                (Err(rejection), ..) => Err(rejection.clone()),
                // The details are the operator's.
                (_, Some(Rejection { reason, .. }), _) => {
                    let tenant = &name.tenant;
                    let message = format!(
                        "the SinkTenant {tenant:?} is not ready ({reason:?}); ask the operator"
                    );
                    Err(Rejection::new(Reason::TenantNotReady, message))
                }
                (.., Some(sink)) => sink.as_ref().map(|sink| sink.content).map_err(invalid_spec),
                (.., None) => continue,
            };
            validation.sinks.insert(name.clone(), outcome);
        }
        validation
    }

    /// Rewrites a worker's error, which names mirror files, in terms of resources.
    pub fn without_paths(&self, name: &SinkName, message: &str) -> String {
        let tenant = format!("SinkTenant {}: ", name.tenant);
        let message = replace_location(message, &sink_path(&self.root, name), "");
        let message = replace_location(&message, &tenant_path(&self.root, &name.tenant), &tenant);
        let secrets = format!("{}/secrets/", self.root.display());
        let message = message.replace(&secrets, "the Secret ");
        // A URL cannot name a Secret, so the CA has a setting of its own.
        let advice = message.split_once("set sslrootcert in ");
        match advice.and_then(|(before, rest)| Some((before, rest.split_once(".url")?))) {
            Some((before, (connection, after))) => {
                format!("{before}set {connection}.ca_file{after}")
            }
            None => message.replace("sslrootcert", "ca_file"),
        }
    }
}

/// An error about an unknown section lists those of a file, which are not those of a resource.
fn refer_to_kubectl(error: &mut ConfigError) {
    let unknown = error.unknown_section();
    if let (Some(name), ConfigError::Field { message, .. }) = (unknown, error) {
        *message = Message::new(format!("unknown field `{name}`"))
            .advise("`kubectl explain` lists the fields");
    }
}

/// Replaces each `PATH: ` and `PATH:LINE: `.
fn replace_location(message: &str, path: &Path, replacement: &str) -> String {
    let path = path.to_string_lossy();
    let mut parts = message.split(&*path);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |message, part| {
        let rest = part.trim_start_matches(|c: char| c == ':' || c.is_ascii_digit());
        message + replacement + rest.trim_start()
    })
}

/// Follows the controller's assignments. There is none until the pod has joined.
pub struct AssignmentSource(pub watch::Receiver<Option<Arc<Assignment>>>);

impl fmt::Display for AssignmentSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Sink resources")
    }
}

impl DesiredStateSource for AssignmentSource {
    async fn read(&mut self, _: Option<&Serve>) -> Result<Listing, Failure> {
        let assignment = self.0.wait_for(Option::is_some).await.ok();
        let Some(assignment) = assignment.and_then(|assignment| assignment.clone()) else {
            // The controller has ended without joining, which also stops the supervisor.
            return std::future::pending().await;
        };
        let listing = tokio::task::spawn_blocking(move || assignment.listing()).await;
        listing.map_err(|error| Failure::failed("runtime", error.to_string()))
    }

    fn form(&self) -> Form {
        Form::Resource
    }

    fn catalog(&self) -> Option<Arc<dyn SinkCatalog>> {
        Some(Arc::new(Self(self.0.clone())))
    }

    async fn changed(&mut self) {
        if let Ok(Err(_closed)) = tokio::time::timeout(RESYNC, self.0.changed()).await {
            tokio::time::sleep(RESYNC).await;
        }
    }
}

impl SinkCatalog for AssignmentSource {
    fn contains(&self, name: &SinkName) -> bool {
        let assignment = self.0.borrow();
        (assignment.as_ref()).is_some_and(|assignment| assignment.catalog.specs.contains_key(name))
    }

    fn get(&self, name: &SinkName) -> Option<TenantSink> {
        let all = self.0.borrow().clone()?;
        let sink = AssignedSink {
            document: documents::sink(all.catalog.specs.get(name)?),
            is_paused: false,
            takeovers: 0,
        };
        let tenant = all.tenants.get(&name.tenant)?.clone();
        let one = Assignment {
            root: all.root.clone(),
            serve: all.serve.clone(),
            tenants: [(name.tenant.clone(), tenant)].into(),
            sinks: [(name.clone(), sink)].into(),
            ..Assignment::default()
        };
        one.listing().sinks.remove(name)?.ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_section_refers_to_kubectl() {
        let tenant = AssignedTenant {
            document: Ok("table = 1".into()),
            generation: 1,
            secret_versions: Vec::new(),
        };
        let assignment = Assignment {
            root: "/m".into(),
            tenants: [("acme".into(), tenant)].into(),
            ..Assignment::default()
        };
        assert_eq!(
            assignment.validate().tenants["acme"].message,
            "spec.table: unknown field `table`; `kubectl explain` lists the fields"
        );
    }

    #[test]
    fn messages_speak_of_resources_instead_of_files() {
        let assignment = Assignment {
            root: "/m".into(),
            ..Assignment::default()
        };
        let name = SinkName {
            tenant: "acme".into(),
            sink: "a".into(),
        };
        for (message, expected) in [
            (
                "/m/sinks/acme/a.toml:1: stat: unknown field `stat`",
                "stat: unknown field `stat`",
            ),
            (
                "failed: /m/tenants/acme.toml: url",
                "failed: SinkTenant acme: url",
            ),
            (
                "untrusted; set sslrootcert in spec.postgres.a.url to its CA",
                "untrusted; set spec.postgres.a.ca_file to its CA",
            ),
        ] {
            assert_eq!(assignment.without_paths(&name, message), expected);
        }
    }
}
