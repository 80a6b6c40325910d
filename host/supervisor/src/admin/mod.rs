//! Sets up the admin API.

mod operations;
mod recovery;
mod tenant_tokens;

use std::sync::Arc;

use mz_sink_admin::{
    Access, Admin, Listening, RecentLog, Scope, Setting, SinkInfo, Tls, Token, serve_socket,
    serve_tcp, serve_tls, socket_folder,
};
use mz_sink_runtime::{Deployment, Worker};

pub(crate) use operations::deployed;
pub use operations::{SinkOperations, SinkSpec};
pub(crate) use tenant_tokens::{add_tenant_tokens, shared_tokens};

use mz_sink_config as config;
use mz_sink_config::tenants::Origin;
use mz_sink_runtime::Failure;

/// Describes a worker for the admin API. The caller knows where the settings come from.
pub fn sink_info(worker: &Worker, settings: Vec<Setting>) -> SinkInfo {
    let Deployment {
        config, inspection, ..
    } = worker.deployment();
    let objects = config
        .source
        .views()
        .into_iter()
        .map(|view| view.object.description());
    SinkInfo {
        component: format!("{} {}", inspection.name, inspection.version),
        guarantee: worker.guarantee().into(),
        objects: objects.collect(),
        buffers: (config.buffer.memory, config.buffer.spill),
        settings,
    }
}

/// Converts settings for the admin API.
pub fn settings(settings: Vec<config::tenants::Setting>) -> Vec<Setting> {
    let shown = settings.into_iter().map(|setting| Setting {
        name: setting.name,
        value: setting.value,
        from: match setting.origin {
            Origin::Default => "default".into(),
            Origin::File(path) => path.display().to_string(),
        },
    });
    shown.collect()
}

/// The tokens of the operators.
///
/// # Errors
/// Returns an error if one cannot be read, or is too short.
pub fn tokens(settings: &config::Admin) -> Result<Vec<Token>, Failure> {
    let tokens = settings.tokens.iter();
    let tokens = tokens.map(|(who, source)| {
        let value = source.read(&|name| std::env::var(name).ok());
        let token = value.and_then(|value| {
            Token::new(who, Scope::Operator, &value).map_err(|error| error.message())
        });
        token.map_err(|text| {
            let message = text.after(format!("admin.tokens.{who}: "));
            Failure::usage("config", message)
        })
    });
    tokens.collect()
}

/// Listens on the process's Unix socket, and on TCP if configured. Failing to bind the default
/// socket is only a warning.
///
/// # Errors
/// Returns an error if something that is set cannot be used.
pub async fn listen(
    settings: &config::Admin,
    access: Access,
    log: RecentLog,
    operations: &Arc<SinkOperations>,
) -> Result<Vec<Listening>, Failure> {
    let tls = (operations.resources.as_ref()).and_then(|resources| resources.serve.tls.as_ref());
    let fleet = operations.fleet.clone();
    let hosts = settings.hosts.clone();
    let admin = Admin::new(fleet, access, log, hosts, operations.clone());
    let mut listening = Vec::new();
    let socket = match &settings.socket {
        Some(path) => serve_socket(admin.clone(), path)
            .await
            .map_err(|error| {
                let message = error.message().after("admin.socket: ");
                Failure::usage("config", message)
            })
            .map(Some)?,
        None => {
            let own = match socket_folder() {
                Ok(folder) => {
                    let name = format!("{}.sock", std::process::id());
                    serve_socket(admin.clone(), &folder.join(name)).await
                }
                Err(error) => Err(error),
            };
            own.inspect_err(|error| {
                tracing::warn!("`mz-wasm-sink sinks` cannot reach this process: {error}");
            })
            .ok()
        }
    };
    listening.extend(socket);
    if let Some(address) = settings.listen {
        let server = match tls {
            Some(files) => {
                let tls = Tls::load(&files.cert_file, &files.key_file);
                let tls = tls.map_err(|error| Failure::usage("config", format!("tls: {error}")))?;
                serve_tls(admin, address, tls).await
            }
            None => serve_tcp(admin, address).await,
        };
        let server = server.map_err(|error| {
            let text = format!("admin.listen: cannot listen on {address}: {error}");
            Failure::usage("config", text).advise(
                "choose another port, or stop the process that uses it; with `serve`, --listen \
                 also sets the address",
            )
        })?;
        let has_tokens = !settings.tokens.is_empty();
        tracing::info!(
            "the admin page, metrics and health are at {}{}",
            server.address,
            if has_tokens {
                ""
            } else {
                "; set admin.tokens to access more than the health checks"
            }
        );
        if has_tokens && tls.is_none() && !address.ip().is_loopback() {
            tracing::warn!(
                "tokens are sent to {address} unencrypted; with `serve`, set `tls` in serve.toml"
            );
        }
        listening.push(server);
    }
    Ok(listening)
}
