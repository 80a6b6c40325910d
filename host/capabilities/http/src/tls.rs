//! The CA files and client certificates of granted servers.

use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;

use mz_sink_connect::tls::{CaFile, ClientCertificate};
use mz_sink_message::Message;
use rustls::ClientConfig;
use rustls::client::Resumption;
use rustls::client::danger::ServerCertVerifier;
use url::Origin;

use super::config_error::PolicyError;
use super::url_prefix::UrlPrefix;

/// The files that an entry of `grants.http` names.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TlsFiles {
    /// Certificates that are trusted instead of the system's.
    pub ca_file: Option<PathBuf>,
    /// The client certificate chain.
    pub client_cert_file: Option<PathBuf>,
    /// Its key, unless that is in the same file.
    pub client_key_file: Option<PathBuf>,
}

/// TLS settings by server. Entries for one server share connections, and so these settings.
#[derive(Debug, Default)]
pub struct TlsSettings(HashMap<Origin, ServerTls>);

#[derive(Clone, Debug)]
pub(super) struct ServerTls {
    files: TlsFiles,
    verifier: Option<Arc<dyn ServerCertVerifier>>,
    identity: Option<Arc<ClientCertificate>>,
}

impl TlsSettings {
    /// Reads the files for the server of `url`. `field` names the entry in errors.
    ///
    /// # Errors
    /// When a file cannot be used, or another entry names other files for the server.
    pub fn add(&mut self, field: &str, url: &str, files: TlsFiles) -> Result<(), PolicyError> {
        if files == TlsFiles::default() {
            return Ok(());
        }
        let invalid = |setting: &str, reason: Message| PolicyError::Setting {
            field: format!("{field}.{setting}"),
            reason,
        };
        let origin = UrlPrefix::parse(field, url)?.origin;
        if !matches!(&origin, Origin::Tuple(scheme, ..) if scheme == "https") {
            return Err(invalid(
                "url",
                "must begin with https:// to use certificates".into(),
            ));
        }
        if self
            .0
            .get(&origin)
            .is_some_and(|other| other.files != files)
        {
            return Err(invalid(
                "url",
                Message::new("another entry uses different certificate files for this server")
                    .advise("use the same files in both"),
            ));
        }
        let ca = files.ca_file.as_deref().map(CaFile::open).transpose();
        let verifier = ca
            .map_err(|error| invalid("ca_file", Message::new(error)))?
            .map(CaFile::into_verifier);
        let certificate = &files.client_cert_file;
        let key = &files.client_key_file;
        let identity = ClientCertificate::from_settings(certificate.as_deref(), key.as_deref())
            .map_err(|error| invalid("client_cert_file", Message::new(error)))?;
        self.0.insert(
            origin,
            ServerTls {
                files,
                verifier,
                identity,
            },
        );
        Ok(())
    }

    pub(super) fn get(&self, origin: &Origin) -> Option<ServerTls> {
        self.0.get(origin).cloned()
    }
}

impl ServerTls {
    pub(super) fn apply(&self, config: &mut ClientConfig) {
        if let Some(verifier) = &self.verifier {
            config
                .dangerous()
                .set_certificate_verifier(verifier.clone());
        }
        if let Some(identity) = &self.identity {
            config.client_auth_cert_resolver = identity.clone();
        }
        // A resumed session would skip renewed files.
        config.resumption = Resumption::disabled();
    }
}

/// What to do about a failed request, if TLS is the cause. This matches the message, because HTTP/2 keeps
/// nothing else of rustls's error.
pub(super) fn advice(error: &str) -> Option<&'static str> {
    if let Some((_, reason)) = error.split_once("invalid peer certificate: ") {
        let reason = reason.to_lowercase().replace(' ', "");
        return Some(if reason.contains("notvalidforname") {
            "use a host name that the server's certificate is valid for"
        } else if reason.contains("expired") || reason.contains("notvalidyet") {
            "renew the server's certificate, or correct this machine's clock"
        } else if reason.starts_with("anissuer") {
            "reissue the certificates, or set ca_file in its entry of grants.http to the server's \
             own certificate"
        } else {
            "the server's certificate is not trusted: set ca_file in its entry of grants.http to \
             its CA certificate, or to the certificate itself if it is self-signed"
        });
    }
    let (_, alert) = error.split_once("received fatal alert: ")?;
    if alert.contains("Certificate") || alert.starts_with("UnknownCA") {
        Some(
            "the server requires a client certificate that it trusts: set client_cert_file and \
             client_key_file in its entry of grants.http",
        )
    } else {
        // TLS 1.2 has no alert for a missing client certificate.
        alert.starts_with("HandshakeFailure").then_some(
            "the server has no supported cipher or key, or it requires a client certificate: for \
             that, set client_cert_file and client_key_file in its entry of grants.http",
        )
    }
}

#[cfg(test)]
mod tests {
    use rustls::{AlertDescription as Alert, CertificateError, Error, OtherError};

    use super::*;

    #[test]
    fn tls_errors_say_what_to_change() {
        let other = OtherError(Arc::new(std::fmt::Error));
        for (error, says) in [
            (CertificateError::Other(other).into(), "ca_file"),
            (CertificateError::UnknownIssuer.into(), "ca_file"),
            (CertificateError::NotValidForName.into(), "host name"),
            (CertificateError::Expired.into(), "renew"),
            (
                Error::AlertReceived(Alert::CertificateRequired),
                "client_cert_file",
            ),
            (Error::AlertReceived(Alert::UnknownCA), "client_cert_file"),
            (
                Error::AlertReceived(Alert::HandshakeFailure),
                "client_cert_file",
            ),
        ] {
            assert!(
                advice(&error.to_string()).unwrap().contains(says),
                "{error}"
            );
        }
        assert_eq!(advice("connection refused"), None);
    }
}
