//! Drives the supervisor from an in-memory source.

#![allow(clippy::unwrap_used)]

use std::path::PathBuf;
use std::time::Duration;
use std::{fmt, fs};

use mz_sink_admin::{Fleet, Scope, Status};
use mz_sink_config::tenants::{Documents, Listing, Serve, SinkName};
use mz_sink_runtime::Failure;
use tokio::sync::watch;

use crate::fixtures::TENANT;
use crate::{DesiredStateSource, SupervisorOptions, supervise};

struct MemorySource {
    root: PathBuf,
    documents: watch::Receiver<Documents>,
}

impl fmt::Display for MemorySource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("memory")
    }
}

impl DesiredStateSource for MemorySource {
    async fn read(&mut self, _: Option<&Serve>) -> Result<Listing, Failure> {
        let mut serve = Serve::default();
        // The default pool reserves too much address space to coexist with another test's.
        serve.sinks = std::num::NonZero::<u32>::MIN;
        serve.admin.socket = Some(self.root.join("admin.sock"));
        Ok(self
            .documents
            .borrow_and_update()
            .listing(&self.root, serve, |_| None))
    }

    async fn changed(&mut self) {
        let _ = tokio::time::timeout(Duration::from_millis(100), self.documents.changed()).await;
    }
}

#[tokio::test]
async fn sinks_follow_an_in_memory_source() {
    let root = tempfile::tempdir().unwrap();
    // Loading this component fails, which shows that the sink was started and needs no server.
    fs::create_dir_all(root.path().join("sinks/acme")).unwrap();
    fs::write(root.path().join("sinks/acme/a.wasm"), "").unwrap();
    let (desired, documents) = watch::channel(Documents::default());
    let source = MemorySource {
        root: root.path().into(),
        documents,
    };
    let fleet = Fleet::default();
    let options = SupervisorOptions {
        fleet: fleet.clone(),
        ..SupervisorOptions::default()
    };
    let (stop, shutdown) = watch::channel(false);
    let supervisor = tokio::spawn(async { supervise(source, options, shutdown).await.unwrap() });
    let expect_errors = async |expected: &[&str]| {
        let mut codes = Vec::new();
        for _ in 0..1200 {
            codes = fleet
                .seen_by(&Scope::Operator)
                .iter()
                .map(|record| {
                    Status::of(record)
                        .last_error
                        .map(|error| error.code)
                        .unwrap_or_default()
                })
                .collect();
            if codes == expected || supervisor.is_finished() {
                break;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        assert_eq!(codes, expected);
    };

    let name = SinkName {
        tenant: "acme".into(),
        sink: "a".into(),
    };
    desired.send_modify(|state| state.sinks = [(name, "source.object = 'o'".into())].into());
    // Its tenant does not exist yet.
    expect_errors(&["config"]).await;
    desired.send_modify(|state| state.tenants = [("acme".into(), TENANT.into())].into());
    expect_errors(&["component"]).await;
    desired.send_modify(|state| state.sinks.clear());
    expect_errors(&[]).await;
    stop.send_replace(true);
    supervisor.await.unwrap();
}
