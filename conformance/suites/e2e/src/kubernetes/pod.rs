//! Runs the container of the chart's Deployment as a local process.

use std::ffi::OsStr;
use std::fs;
use std::path::PathBuf;

use anyhow::{Context, Result, ensure};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use serde_json::{Value, json};

use super::control_plane::free_ports;
use super::{Cluster, NAMESPACE, eventually};
use crate::{Ended, Host, PATIENCE, programs};

/// A pod. Dropping it kills the process.
pub struct Pod {
    /// Its name.
    pub name: String,
    /// Its process.
    pub host: Host,
    /// The address of its admin API, as a URL.
    pub url: String,
    readiness_path: String,
    /// Its root directory.
    folder: PathBuf,
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

fn string(value: &Value) -> Result<&str> {
    value.as_str().context("not a string")
}

impl Cluster {
    /// The pod template of the Deployment.
    ///
    /// # Errors
    /// Returns an error if the API server does not have it.
    pub async fn pod_template(&self) -> Result<Value> {
        let path = format!("/apis/apps/v1/namespaces/{NAMESPACE}/deployments/mz-wasm-sink");
        Ok(self.plane.get(&path).await?["spec"]["template"].take())
    }

    /// Starts a pod without waiting for it. Its mount paths lead into a folder of its own, and it
    /// listens on a free loopback port.
    ///
    /// # Errors
    /// Returns an error if it cannot be started.
    pub async fn start_pod(&self, name: &str) -> Result<Pod> {
        self.start_pod_with(name, "").await
    }

    /// As [`Self::start_pod`], with `--NAME=VALUE` in place of the chart's argument of that name.
    ///
    /// # Errors
    /// Returns an error if it cannot be started.
    pub async fn start_pod_with(&self, name: &str, replacement: &str) -> Result<Pod> {
        let template = self.pod_template().await?;
        let spec = &template["spec"];
        let container = &template["spec"]["containers"][0];
        let folder = self.plane.file(name);
        let root = folder.display().to_string();
        let mounts: Vec<_> = items(&container["volumeMounts"]).collect();
        let relocate = |text: &str| -> Result<String> {
            // Each path follows `=` or `"`, so that no replacement matches the result of another.
            let mut text = text.to_owned();
            for mount in mounts.iter().filter(|mount| mount["mountPath"] != "/tmp") {
                let path = string(&mount["mountPath"])?;
                for before in ['=', '"'] {
                    text =
                        text.replace(&format!("{before}{path}"), &format!("{before}{root}{path}"));
                }
            }
            Ok(text)
        };
        for mount in &mounts {
            let directory = PathBuf::from(format!("{root}{}", string(&mount["mountPath"])?));
            fs::create_dir_all(&directory)?;
            let volume = items(&spec["volumes"]).find(|volume| volume["name"] == mount["name"]);
            for (file, content) in self.volume_files(volume.context("no volume")?).await? {
                let mut content = relocate(&content)?;
                if file == "serve.toml" {
                    // Otherwise each pod would compile the component.
                    let cache = json!(programs::cache("builtin:postgres".as_ref())?);
                    content = format!("cache_dir = {cache}\n{content}");
                }
                fs::write(directory.join(file), content)?;
            }
        }
        let account = string(&spec["serviceAccountName"])?;
        let token = self.plane.kubectl(&["create", "token", account]).await?;
        let kubeconfig = folder.join("kubeconfig");
        self.plane.write_kubeconfig(&kubeconfig, token.trim())?;

        let [port] = free_ports()?;
        let declared = format!("[::]:{}", container["ports"][0]["containerPort"]);
        let address = format!("127.0.0.1:{port}");
        let mut variables = vec![
            ("KUBECONFIG", kubeconfig.display().to_string()),
            ("TMPDIR", format!("{root}/tmp")),
            ("NO_PROXY", "*".into()),
            ("HTTPS_PROXY", String::new()),
            ("https_proxy", String::new()),
        ];
        for variable in items(&container["env"]) {
            let is_name = variable["valueFrom"]["fieldRef"]["fieldPath"] == "metadata.name";
            let value = if is_name {
                name
            } else {
                string(&variable["value"])?
            };
            variables.push((string(&variable["name"])?, value.into()));
        }
        let mut arguments = Vec::new();
        for argument in items(&container["args"]) {
            let mut argument = relocate(string(argument)?)?.replace(&declared, &address);
            ensure!(
                !argument.contains("[::]"),
                "{argument} is not the container's port"
            );
            for (variable, value) in &variables {
                argument = argument.replace(&format!("$({variable})"), value);
            }
            if argument.split('=').next() == replacement.split('=').next() {
                argument = replacement.into();
            }
            arguments.push(argument);
        }
        let arguments: Vec<&OsStr> = arguments.iter().map(AsRef::as_ref).collect();
        let variables: Vec<_> = variables
            .iter()
            .map(|(name, value)| (*name, &**value))
            .collect();
        Ok(Pod {
            name: name.into(),
            host: Host::start_in(&arguments, &folder, &variables)?,
            url: format!("http://{address}"),
            readiness_path: string(&container["readinessProbe"]["httpGet"]["path"])?.into(),
            folder,
        })
    }

    /// The names and contents of the files of a volume.
    ///
    /// # Errors
    /// Returns an error if its ConfigMap or Secret does not exist.
    pub async fn volume_files(&self, volume: &Value) -> Result<Vec<(String, String)>> {
        let secret = volume["secret"]["secretName"].as_str();
        let source = match (volume["configMap"]["name"].as_str(), secret) {
            (Some(name), _) => format!("configmaps/{name}"),
            (_, Some(name)) => format!("secrets/{name}"),
            _ => return Ok(Vec::new()),
        };
        let path = format!("/api/v1/namespaces/{NAMESPACE}/{source}");
        let source = self.plane.get(&path).await?;
        let mut files = Vec::new();
        for (name, content) in source["data"].as_object().context("no data")? {
            let content = match secret {
                Some(_) => String::from_utf8(BASE64_STANDARD.decode(string(content)?)?)?,
                None => string(content)?.into(),
            };
            files.push((name.clone(), content));
        }
        Ok(files)
    }
}

impl Pod {
    /// Waits until its readiness probe succeeds.
    ///
    /// # Errors
    /// Returns an error if it ends or takes too long.
    pub async fn ready(&mut self) -> Result<()> {
        let http = reqwest::Client::builder().no_proxy().build()?;
        eventually(async || {
            ensure!(self.host.runs()?, "it ended:\n{}", self.host.output());
            let response = http.get(format!("{}{}", self.url, self.readiness_path));
            let response = response
                .send()
                .await
                .and_then(|response| response.error_for_status());
            Ok(response.map(drop).map_err(|_| self.host.output()))
        })
        .await
    }

    /// Runs a command of the program in the pod, as `kubectl exec` would.
    ///
    /// # Errors
    /// Returns an error if it cannot be started, or does not end.
    pub async fn exec(&self, arguments: &str) -> Result<Ended> {
        let arguments: Vec<&OsStr> = arguments.split(' ').map(AsRef::as_ref).collect();
        Host::start_with(&arguments, &self.folder)?
            .end(PATIENCE)
            .await
    }

    /// Sends SIGTERM, and returns the log.
    ///
    /// # Errors
    /// Returns an error unless it exits with 0.
    pub async fn terminate(self) -> Result<String> {
        self.host.terminate()?;
        let ended = self.host.end(PATIENCE).await?;
        ensure!(ended.code == Some(0), "{:?}:\n{}", ended.code, ended.output);
        Ok(ended.output)
    }
}
