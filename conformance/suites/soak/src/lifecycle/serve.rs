//! A sink as a tenant of `serve`: its directory, and its remote commands.

use std::ffi::OsStr;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use e2e::Host;

use super::plan::Edit;
use super::sink::Sink;
use super::targets::Target;

pub const TENANT: &str = "acme";

const TOKEN: &str = "0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef";

/// Whether a tenant can send this command to the server.
pub fn is_remote(command: &str) -> bool {
    let names = ["dlq", "verify", "resnapshot", "pause", "resume", "restart"];
    names.iter().any(|name| command.starts_with(name)) && !command.contains("--accept-environment")
}

impl Sink {
    pub fn directory(&self) -> PathBuf {
        self.file("d")
    }

    /// `TENANT/NAME`.
    pub fn served_name(&self) -> String {
        self.id.replace('.', "/")
    }

    pub fn served_state(&self) -> PathBuf {
        self.file("state").join(self.served_name())
    }

    /// Divides the settings between the tenant's file and the operator's. A running server applies them.
    pub fn write_directory(&self, target: &impl Target) -> Result<()> {
        let (tenant, name) = self.id.split_once('.').context("no tenant")?;
        let directory = self.directory();
        let token = self.folder.join("token");
        let mut own = String::new();
        let mut granted = String::new();
        for line in self.config(target).lines() {
            match line.split(['.', ' ']).next() {
                Some("sink_id" | "checkpoint") => {}
                Some(
                    "component" | "source" | "commit" | "retry" | "verify" | "target" | "sink"
                    | "version",
                ) => own += &format!("{line}\n"),
                _ => granted += &format!("{line}\n"),
            }
        }
        if self.has(Edit::Grant) {
            // Other grants take their place, because `serve` ignores an invalid file.
            let gate = target.gate();
            let moved = self.toggled(Edit::Address);
            let [used, unused] = [self, &moved].map(|sink| gate.address(sink).to_string());
            granted = granted
                .replace(&used, &unused)
                .replace(".main.", ".unused.");
        }
        let schemas = if self.has(Edit::Objects) {
            "public"
        } else {
            "*"
        };
        granted += &format!(
            "objects = ['materialize.{schemas}.*']\n\
             deploy_token.file = {token:?}\nrecovery_token.file = {token:?}\n"
        );
        let serve = format!(
            "state_dir = {:?}\ncache_dir = {:?}\ntake_over_after = 'never'\n\
             admin.listen = '127.0.0.1:0'\n",
            self.file("state"),
            e2e::cache("builtin:webhook".as_ref())?,
        );
        let sinks = directory.join("sinks").join(tenant);
        fs::create_dir_all(&sinks)?;
        fs::create_dir_all(directory.join("tenants"))?;
        self.install_component(target, &sinks)?;
        self.update(&token, TOKEN)?;
        self.update(&directory.join("serve.toml"), &serve)?;
        self.update(&directory.join(format!("tenants/{tenant}.toml")), &granted)?;
        self.update(&sinks.join(format!("{name}.toml")), &own)
    }

    /// Replaces a file atomically, and only if it differs, because touching it restarts a failed sink.
    pub fn update(&self, path: &Path, text: &str) -> Result<()> {
        if !fs::read_to_string(path).is_ok_and(|old| old == text) {
            fs::write(self.file("new"), text)?;
            fs::rename(self.file("new"), path)?;
        }
        Ok(())
    }

    /// Sends a command to `server` with the tenant's token.
    pub fn spawn_remote(&self, server: &Host, command: &str) -> Result<Host> {
        let log = server.output();
        let (_, rest) = log
            .split_once("health are at ")
            .context("no admin address")?;
        let url = rest.split([' ', ';', ',', '\n']).next().unwrap_or_default();
        let name = self.served_name();
        let arguments = command.split(' ').chain([name.as_str(), "--server", url]);
        let arguments: Vec<_> = arguments.map(OsStr::new).collect();
        Host::start_in(&arguments, &self.folder, &[("MZ_WASM_SINK_TOKEN", TOKEN)])
    }
}
