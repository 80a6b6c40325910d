//! `mz-wasm-sink deploy`, `rollback` and `remove`.

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use mz_sink_admin::Problem;
use mz_sink_runtime::{Builtin, ComponentPlace, Failure, load};
use mz_sink_supervisor::locate::as_config_file;
use reqwest::{Method, RequestBuilder};
use serde_json::{Value, json};

use super::client::refusal;
use super::{ProcessArguments, ServedSink};
use crate::commands::component;
use crate::commands::runtime::block_on;
use crate::commands::target::Intent;
#[cfg(not(server_only))]
use crate::commands::{build, stale};
use crate::config::Document;
use crate::config::tenants::LONGEST;
use crate::output::{self, one_line};

/// Arguments of `deploy`.
#[derive(clap::Args)]
pub struct Arguments {
    /// A .wasm or .toml file, a project's directory, a built-in sink or oci://REGISTRY/NAME@sha256:DIGEST.
    /// Default: the component named in the configuration, or else the sink's current one.
    #[arg(value_name = "COMPONENT", value_parser = component::argument())]
    component: Option<ComponentPlace>,
    /// The sink's configuration file. From one with a `sink_id`, the operator's settings are omitted.
    #[arg(long, short, value_name = "FILE", default_value = load::CONFIG_FILE)]
    config: PathBuf,
    /// The sink's name; operators use TENANT/NAME. Default: the name of the configuration file, or
    /// of the component if that is mz-wasm-sink.toml.
    #[arg(long, value_name = "NAME")]
    name: Option<String>,
    #[command(flatten)]
    server: Server,
}

/// Arguments of `rollback` and `remove`.
#[derive(clap::Args)]
pub struct NameArguments {
    /// The sink's name; operators use TENANT/NAME.
    name: String,
    #[command(flatten)]
    server: Server,
}

#[derive(clap::Args)]
struct Server {
    #[command(flatten)]
    place: ProcessArguments,
    /// Print one JSON object.
    #[arg(long)]
    json: bool,
}

/// Uploads a sink, and waits until it has started or was rolled back.
///
/// # Errors
/// Returns an error if a file cannot be read, or the process refuses or rolls back.
pub fn deploy(arguments: &Arguments) -> Result<(), Failure> {
    let upload = Upload::read(arguments)?;
    let mut body = json!({ "config": upload.config });
    let name = arguments.name.clone();
    let name = name.or_else(|| default_name(&upload.path, upload.component.as_ref()));
    let name = name.ok_or_else(|| {
        Failure::usage("arguments", "the sink has no name").advise("add --name NAME")
    })?;
    let sink = arguments.server.sink(&name, "deploy")?;
    match &upload.component {
        Some(ComponentPlace::File(path)) if Builtin::resolve(path).is_none() => {
            let max_bytes = sink.token.max_component_bytes.unwrap_or(u64::MAX - 1);
            let bytes = read(path, max_bytes, "the tenant's `limits.component.size`")?;
            body["component"] = STANDARD.encode(bytes).into();
        }
        Some(reference) => body["reference"] = reference.to_string().into(),
        None => {}
    }
    let progress = format!(
        "deploying {} and waiting for its first commit",
        sink.selector.name
    );
    output::tell(&progress);
    let request = sink.request(Method::PUT, "").json(&body);
    let sent = arguments.server.send(&sink, request);
    sent.map_err(|failure| match failure.code() {
        "unreachable" => failure
            .map_message(|message| message.append(". The upload may have been applied"))
            .advise("see `sinks`"),
        _ => failure,
    })
}

/// Deploys a sink's previous version, and waits until it has started.
///
/// # Errors
/// Returns an error if the process cannot be reached or refuses, or that version fails to start.
pub fn rollback(NameArguments { name, server }: &NameArguments) -> Result<(), Failure> {
    let sink = server.sink(name, "rollback")?;
    let request = sink.request(Method::POST, "/rollback");
    // Some load balancers respond with 411 to a POST without a length.
    let request = request.header("content-length", "0");
    server.send(&sink, request)
}

/// Removes a sink, and keeps its data.
///
/// # Errors
/// Returns an error if the process cannot be reached, or refuses.
pub fn remove(NameArguments { name, server }: &NameArguments) -> Result<(), Failure> {
    let sink = server.sink(name, "remove")?;
    server.send(&sink, sink.request(Method::DELETE, ""))
}

/// What `deploy` sends.
struct Upload {
    path: PathBuf,
    config: String,
    component: Option<ComponentPlace>,
}

impl Upload {
    fn read(arguments: &Arguments) -> Result<Self, Failure> {
        let (path, component) = match &arguments.component {
            Some(ComponentPlace::File(it)) if it.is_dir() && Builtin::resolve(it).is_none() => {
                (it.join(&arguments.config), None)
            }
            Some(it)
                if as_config_file(it).is_some()
                    && arguments.config == Path::new(load::CONFIG_FILE) =>
            {
                (it.to_string().into(), None)
            }
            other => (arguments.config.clone(), other.clone()),
        };
        #[cfg(not(server_only))]
        if let Some(ComponentPlace::File(file)) = &component
            && let Some(warning) = stale::warning(file)
        {
            output::tell(&format!("warning: {warning}"));
        }
        let config = read(&path, LONGEST, "a sink's configuration")?;
        let config = String::from_utf8(config).map_err(|_| {
            let text = format!("{} is not UTF-8", path.display());
            Failure::usage("config", text).advise("save it as plain text")
        })?;
        let upload = Self {
            path,
            config,
            component,
        };
        // A tenant's file has no id. The server reports its errors, with their lines.
        match Document::parse(&upload.config, &upload.path) {
            Ok(document) if document.get(&["sink_id"]).is_some() => upload.for_tenant(&document),
            _ => Ok(upload),
        }
    }

    /// Converts a file for `run`, such as those of `new` and `init`.
    fn for_tenant(mut self, document: &Document) -> Result<Self, Failure> {
        let directory = self.path.parent().unwrap_or(Path::new(""));
        if self.component.is_none()
            && let Some(file) = document
                .get(&["component", "file"])
                .and_then(|file| file.as_str())
            && Builtin::resolve_in(directory, Path::new(file)).is_none()
        {
            let file = directory.join(file);
            #[cfg(not(server_only))]
            build::refresh(&file, &self.path)?;
            if !file.exists() {
                let text = format!("there is no {}", file.display());
                return Err(Failure::usage("component", text).advise("run `mz-wasm-sink build`"));
            }
            self.component = Some(ComponentPlace::File(file));
        }
        let (config, omitted) = document.for_tenant();
        let omitted = omitted.join(", ");
        output::tell(&format!(
            "not uploaded, because a tenant cannot set them: {omitted}"
        ));
        Ok(Self { config, ..self })
    }
}

/// The name under which `deploy` uploads a configuration file.
pub fn default_name(config: &Path, component: Option<&ComponentPlace>) -> Option<String> {
    let file = match component {
        _ if !config.ends_with(load::CONFIG_FILE) => config,
        Some(ComponentPlace::File(path)) if Builtin::resolve(path).is_none() => path,
        _ => return None,
    };
    Some(file.file_stem()?.to_str()?.to_owned())
}

impl Server {
    fn sink(&self, name: &str, command: &'static str) -> Result<ServedSink, Failure> {
        let usage = |text: &str| Failure::usage("arguments", text);
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "_-".contains(c);
        let is_valid = |part: &str| !part.is_empty() && part.chars().all(is_allowed);
        if !name.splitn(2, '/').all(is_valid) {
            let text = format!("{name:?} is not a valid sink name");
            return Err(usage(&text).advise("use only A-Z a-z 0-9 _ -"));
        }
        let sink = ServedSink::named(&self.place, name)?;
        let sink = sink.ok_or_else(|| usage("operators must specify the sink as TENANT/NAME"))?;
        // A refusal during a long upload could be lost with the connection.
        if !sink.token.can_write {
            return Err(refusal(&Problem::cannot_write()));
        }
        Intent::action(command, true).announce(&sink.describe());
        Ok(sink)
    }

    fn send(&self, sink: &ServedSink, request: RequestBuilder) -> Result<(), Failure> {
        let response = block_on(sink.process.json::<Value>(request));
        let response = response.map_err(|failure| sink.selector.qualify(failure))?;
        let name = &sink.selector.name;
        let message = response["message"].as_str().unwrap_or("done");
        output::print(&if self.json {
            output::json(&format!(
                "{}\n",
                json!({ "sink": name, "message": message })
            ))
        } else {
            format!("{name}: {}\n", one_line(message))
        })
    }
}

fn read(path: &Path, max_bytes: u64, limit: &str) -> Result<Vec<u8>, Failure> {
    mz_sink_files::read(path, max_bytes).map_err(|error| {
        let why = match error.kind() {
            ErrorKind::FileTooLarge => {
                format!("it exceeds the {max_bytes} bytes allowed by {limit}")
            }
            _ => error.to_string(),
        };
        Failure::usage("arguments", format!("{}: {why}", path.display()))
    })
}
