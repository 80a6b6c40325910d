//! etcd and kube-apiserver, and the clients that reach only them.

use std::ffi::OsStr;
use std::fs;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};
use tempfile::TempDir;

use super::{NAMESPACE, eventually};
use crate::{Host, Random, folder};

/// The servers, which end when this is dropped.
pub struct ControlPlane {
    api_server: Option<Host>,
    _etcd: Host,
    arguments: Vec<String>,
    url: String,
    admin_token: String,
    http: Option<reqwest::Client>,
    folder: TempDir,
}

fn program(name: &str) -> Result<PathBuf> {
    let folder = std::env::var_os("KUBERNETES_BIN")
        .context("KUBERNETES_BIN is not set; run `cargo xtask test --only kubernetes`")?;
    Ok(Path::new(&folder).join(name))
}

fn start(name: &str, arguments: &[String], folder: &Path) -> Result<Host> {
    let arguments: Vec<&OsStr> = arguments.iter().map(AsRef::as_ref).collect();
    Host::start_program(&program(name)?, &arguments, folder, &[])
}

/// Distinct free ports of the loopback address.
pub(super) fn free_ports<const N: usize>() -> Result<[u16; N]> {
    let mut listeners = Vec::new();
    let mut ports = [0; N];
    for port in &mut ports {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        *port = listener.local_addr()?.port();
        listeners.push(listener);
    }
    Ok(ports)
}

impl ControlPlane {
    pub(super) async fn start() -> Result<Self> {
        // It fails only if a provider is installed already.
        let _ = mz_sink_connect::tls::crypto_provider().install_default();
        let folder = folder()?;
        let root = folder.path().display();
        let [client_port, peer_port, port] = free_ports()?;
        let [client, peer] =
            [client_port, peer_port].map(|port| format!("http://127.0.0.1:{port}"));
        let etcd = [
            format!("--data-dir={root}/etcd"),
            format!("--listen-client-urls={client}"),
            format!("--advertise-client-urls={client}"),
            format!("--listen-peer-urls={peer}"),
            format!("--initial-advertise-peer-urls={peer}"),
            format!("--initial-cluster=default={peer}"),
            // A sync waits for what other programs write to the disk, and a request to etcd fails after
            // 7 s. The data need not outlive this process.
            "--unsafe-no-fsync".into(),
        ];
        let admin_token = format!("admin-{}", Random::new().below(u64::MAX));
        let tokens = format!("{admin_token},admin,admin,system:masters\n");
        fs::write(folder.path().join("tokens.csv"), tokens)?;
        let key = rcgen::KeyPair::generate()?;
        fs::write(folder.path().join("accounts.key"), key.serialize_pem())?;
        fs::write(folder.path().join("accounts.pub"), key.public_key_pem())?;
        let url = format!("https://127.0.0.1:{port}");
        let arguments = vec![
            format!("--etcd-servers={client}"),
            format!("--secure-port={port}"),
            format!("--cert-dir={root}"),
            format!("--token-auth-file={root}/tokens.csv"),
            format!("--service-account-issuer={url}"),
            format!("--service-account-key-file={root}/accounts.pub"),
            format!("--service-account-signing-key-file={root}/accounts.key"),
            "--bind-address=127.0.0.1".into(),
            "--advertise-address=127.0.0.1".into(),
            // The reconciler refuses to advertise a loopback address.
            "--endpoint-reconciler-type=none".into(),
            "--service-cluster-ip-range=10.96.0.0/24".into(),
            "--authorization-mode=RBAC".into(),
        ];
        let mut plane = Self {
            _etcd: start("etcd", &etcd, folder.path())?,
            api_server: None,
            arguments,
            url,
            admin_token,
            http: None,
            folder,
        };
        plane.write_kubeconfig(&plane.file("kubeconfig"), &plane.admin_token)?;
        plane.start_api_server().await?;
        Ok(plane)
    }

    /// Kills the API server. etcd continues.
    pub fn kill_api_server(&mut self) {
        self.api_server = None;
    }

    /// Starts the API server on its port, and waits until it is ready.
    ///
    /// # Errors
    /// Returns an error if it ends or takes too long.
    pub async fn start_api_server(&mut self) -> Result<()> {
        let mut server = start("kube-apiserver", &self.arguments, self.folder.path())?;
        eventually(async || {
            ensure!(server.runs()?, "kube-apiserver ended:\n{}", server.output());
            let ready = self.check_ready().await;
            Ok(ready.map_err(|error| format!("kube-apiserver is not ready: {error:#}")))
        })
        .await?;
        self.api_server = Some(server);
        Ok(())
    }

    async fn check_ready(&mut self) -> Result<()> {
        // The server writes its certificate at the first start.
        let certificates = fs::read(self.file("apiserver.crt"))?;
        let http = reqwest::Client::builder()
            .tls_certs_only(reqwest::Certificate::from_pem_bundle(&certificates)?)
            .no_proxy()
            .timeout(Duration::from_secs(60));
        self.http = Some(http.build()?);
        self.request("/readyz").await.map(drop)
    }

    /// The path of a file that is removed with the servers.
    #[must_use]
    pub fn file(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }

    pub(super) fn write_kubeconfig(&self, path: &Path, token: &str) -> Result<()> {
        let cluster =
            json!({ "server": self.url, "certificate-authority": self.file("apiserver.crt") });
        let context = json!({ "cluster": "test", "user": "test", "namespace": NAMESPACE });
        let config = json!({
            "apiVersion": "v1",
            "kind": "Config",
            "current-context": "test",
            "clusters": [{ "name": "test", "cluster": cluster }],
            "users": [{ "name": "test", "user": { "token": token } }],
            "contexts": [{ "name": "test", "context": context }],
        });
        Ok(fs::write(path, config.to_string())?)
    }

    async fn request(&self, path: &str) -> Result<reqwest::Response> {
        let http = self.http.as_ref().context("not started")?;
        let request = http.get(format!("{}{path}", self.url));
        let response = request.bearer_auth(&self.admin_token).send().await?;
        Ok(response.error_for_status()?)
    }

    /// Reads a resource or a list. This is much cheaper than `kubectl`.
    ///
    /// # Errors
    /// Returns an error if the request fails.
    pub async fn get(&self, path: &str) -> Result<Value> {
        Ok(self.request(path).await?.json().await?)
    }

    /// Runs `kubectl` as the administrator, and returns its standard output.
    ///
    /// # Errors
    /// Returns its standard error if it fails.
    pub async fn kubectl(&self, arguments: &[&str]) -> Result<String> {
        self.run("kubectl", arguments).await
    }

    /// As [`Self::kubectl`], for `helm`.
    ///
    /// # Errors
    /// Returns its standard error if it fails.
    pub async fn helm(&self, arguments: &[&str]) -> Result<String> {
        self.run("helm", arguments).await
    }

    /// Creates or updates resources.
    ///
    /// # Errors
    /// Returns an error if the API server refuses one.
    pub async fn apply(&self, resources: &[Value]) -> Result<()> {
        let file = tempfile::NamedTempFile::new_in(self.folder.path())?;
        let list = json!({ "apiVersion": "v1", "kind": "List", "items": resources });
        fs::write(&file, list.to_string())?;
        let path = file.path().to_string_lossy();
        let arguments = ["apply", "--server-side", "--force-conflicts", "-f", &path];
        self.kubectl(&arguments).await.map(drop)
    }

    async fn run(&self, name: &str, arguments: &[&str]) -> Result<String> {
        let mut command = tokio::process::Command::new(program(name)?);
        command.env_clear().env("HOME", self.folder.path());
        command.arg("--kubeconfig").arg(self.file("kubeconfig"));
        let output = command.args(arguments).kill_on_drop(true).output().await?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{name} {arguments:?}: {errors}");
        Ok(String::from_utf8(output.stdout)?)
    }
}
