//! Turns libpq's `ssl*` parameters into a TLS configuration.

use std::net::IpAddr;
use std::path::Path;
use std::sync::Arc;

use rustls::client::Resumption;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, RootCertStore, SupportedProtocolVersion};
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host, SslMode, SslNegotiation};

use super::files::{CaFile, ClientCertificate};
use super::verifier::Verifier;
use crate::refusal::Problem;
use crate::url::Parameters;

/// Sets the TLS mode of `config`, and reads the files that the parameters name.
pub(crate) fn configure(
    config: &mut Config,
    parameters: &Parameters,
) -> Result<ClientConfig, Problem> {
    let (mode, verifier) = verification(config, parameters)?;
    // Servers offer no TLS on Unix sockets, so libpq ignores sslmode there.
    let is_unix = config.get_hostaddrs().is_empty()
        && config
            .get_hosts()
            .iter()
            .all(|host| matches!(host, Host::Unix(_)));
    let mode = if is_unix { SslMode::Disable } else { mode };
    config.ssl_mode(mode);
    let versions = versions(parameters)?;
    let verifier = match verifier {
        Some(verifier) => Arc::new(verifier),
        None => super::system_verifier(Arc::new(system_roots()?), None),
    };
    let mut tls = super::client_config(&versions, verifier)
        .map_err(|error| Problem::Tls(error.to_string()))?;
    if let Some(certificate) = parameters.get("sslcert")
        && mode != SslMode::Disable
    {
        let key = parameters.get("sslkey").unwrap_or(certificate);
        let identity = ClientCertificate::open(Path::new(certificate), Path::new(key));
        tls.client_auth_cert_resolver = Arc::new(identity.map_err(Problem::ClientCertificate)?);
    }
    tls.enable_sni = parameters.get("sslsni") != Some("0");
    // A resumed session would skip renewed files.
    tls.resumption = Resumption::disabled();
    if config.get_ssl_negotiation() == SslNegotiation::Direct {
        tls.alpn_protocols = vec![b"postgresql".to_vec()];
    }
    Ok(tls)
}

/// The mode and the verifier. `None` stands for full verification with the system's roots.
fn verification(
    config: &Config,
    parameters: &Parameters,
) -> Result<(SslMode, Option<Verifier>), Problem> {
    let unverified = Some(match config.get_channel_binding() {
        ChannelBinding::Require => Verifier::KeyPossession,
        _ => Verifier::Nothing,
    });
    let open = |path: &str| {
        CaFile::open(Path::new(path)).map_err(|error| Problem::Roots {
            path: path.into(),
            reason: error.reason,
        })
    };
    Ok(
        match (parameters.get("sslmode"), parameters.get("sslrootcert")) {
            (Some("disable"), _) => (SslMode::Disable, unverified),
            (Some("allow" | "prefer"), _) => (SslMode::Prefer, unverified),
            (None, None) if is_local(config) => (SslMode::Prefer, unverified),
            (Some("require"), None) => (SslMode::Require, unverified),
            (Some("require"), Some("system")) => return Err(Problem::AnyHost("require")),
            (Some("verify-ca"), None | Some("system")) => {
                return Err(Problem::AnyHost("verify-ca"));
            }
            (Some("require" | "verify-ca"), Some(path)) => {
                (SslMode::Require, Some(Verifier::Chain(open(path)?)))
            }
            (Some("verify-full") | None, None | Some("system")) => (SslMode::Require, None),
            (Some("verify-full") | None, Some(path)) => {
                (SslMode::Require, Some(Verifier::ChainAndName(open(path)?)))
            }
            (Some(_), _) => return Err(Problem::SslMode),
        },
    )
}

fn versions(parameters: &Parameters) -> Result<Vec<&'static SupportedProtocolVersion>, Problem> {
    let minor = |name: &str, default: &str| {
        let given = parameters.get(name).unwrap_or(default);
        let mut known = ["TLSv1", "TLSv1.1", "TLSv1.2", "TLSv1.3"].into_iter();
        known
            .position(|version| version.eq_ignore_ascii_case(given))
            .ok_or_else(|| parameters.invalid(name))
    };
    let range = minor("ssl_min_protocol_version", "TLSv1.2")?
        ..=minor("ssl_max_protocol_version", "TLSv1.3")?;
    let supported = [(3, &TLS13), (2, &TLS12)].into_iter();
    let versions: Vec<_> = supported
        .filter_map(|(minor, version)| range.contains(&minor).then_some(version))
        .collect();
    if versions.is_empty() {
        return Err(parameters.invalid("ssl_max_protocol_version"));
    }
    Ok(versions)
}

fn system_roots() -> Result<RootCertStore, Problem> {
    let store = super::system::system_roots();
    if store.is_empty() {
        return Err(Problem::NoSystemRoots);
    }
    Ok(store)
}

/// Whether nothing is sent over a network.
fn is_local(config: &Config) -> bool {
    let host_is_local = |host: &Host| match host {
        Host::Unix(_) => true,
        Host::Tcp(name) => {
            name == "localhost" || name.parse().is_ok_and(|ip: IpAddr| ip.is_loopback())
        }
    };
    config.get_hosts().iter().all(host_is_local)
        && config.get_hostaddrs().iter().all(IpAddr::is_loopback)
}
