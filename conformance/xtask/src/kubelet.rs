//! Runs `soak kubelet` inside an isolated one-node cluster, which `cluster.sh` of the soak starts.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use crate::{cargo_test, kubernetes, process, setup};

/// Runs the soak. If this machine cannot have the cluster, returns the reason.
pub fn test() -> Result<Option<&'static str>> {
    let is_root = Path::new("/proc/self")
        .metadata()
        .is_ok_and(|metadata| metadata.uid() == 0);
    if !is_root || !Path::new("/sys/fs/cgroup/memory").is_dir() {
        return Ok(Some("it needs root and cgroup v1"));
    }
    let programs = kubernetes::install()?.context(kubernetes::MISSING)?;
    setup::servers()?;
    cargo_test::build()?;
    let target = process::target()?;
    let state = std::env::temp_dir().join(format!("mz-cluster-{}", std::process::id()));
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("../suites/soak/cluster.sh");
    let cluster = |action: &str| {
        let mut command = Command::new(&script);
        command
            .arg(action)
            .env("CLUSTER_TOOLS", target.join("cluster"))
            .env("CLUSTER_STATE", &state)
            .env("MZWS_BIN", target.join("debug"))
            .env(kubernetes::VARIABLE, &programs);
        command
    };
    process::run(&mut cluster("fetch"))?;
    let soaked = process::run(&mut cluster("up")).and_then(|()| {
        let soak = target.join("debug/soak");
        process::run(cluster("in").arg(soak).arg("kubelet"))
    });
    let removed = process::run(&mut cluster("down"));
    soaked.and(removed).map(|()| None)
}
