//! Verifies a server without the system's roots.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use x509_cert::der::Encode as _;

use super::files::CaFile;
use super::private_pki::{self, ALGORITHMS, parse};

/// The scheme of RSA-PSS keys, which rustls has no name for. It signs as `RSA_PSS_SHA256` does.
const RSA_PSS_PSS_SHA256: SignatureScheme = SignatureScheme::Unknown(0x0809);

/// What is verified. Each level includes those before it.
#[derive(Debug)]
pub(super) enum Verifier {
    /// Encryption against eavesdropping only. A signature by an unauthenticated key proves nothing, so
    /// any key type is accepted.
    Nothing,
    /// The server holds the key of its certificate. SCRAM channel binding relies on this.
    KeyPossession,
    /// The certificate chains to the file.
    Chain(CaFile),
    /// The certificate is for this host.
    ChainAndName(CaFile),
}

impl CaFile {
    /// A verifier that trusts only this file, and checks the host name.
    pub fn into_verifier(self) -> Arc<dyn ServerCertVerifier> {
        Arc::new(Verifier::ChainAndName(self))
    }
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        leaf: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let (Self::Chain(file) | Self::ChainAndName(file)) = self else {
            return Ok(ServerCertVerified::assertion());
        };
        let anchors = file.current();
        let checks_name = matches!(self, Self::ChainAndName(_));
        let web_pki = ParsedCertificate::try_from(leaf).and_then(|leaf| {
            verify_server_cert_signed_by_trust_anchor(
                &leaf,
                &anchors.store,
                intermediates,
                now,
                ALGORITHMS.all,
            )?;
            if checks_name {
                verify_server_name(&leaf, name)?;
            }
            Ok(())
        });
        if let Err(first) = web_pki {
            let name = checks_name.then_some(name);
            let private =
                private_pki::verify(leaf, intermediates, &anchors.certificates, name, now);
            private.map_err(|second| match first {
                // rustls refused the form of the certificate, which is not the reason any more.
                Error::InvalidCertificate(CertificateError::Other(_)) => second.into(),
                first => first,
            })?;
        }
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if matches!(self, Self::Nothing) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        crypto::verify_tls12_signature(message, certificate, signed, &ALGORITHMS)
            .or_else(|_| verify_signature(signed.scheme, message, certificate, signed.signature()))
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signed: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        if matches!(self, Self::Nothing) {
            return Ok(HandshakeSignatureValid::assertion());
        }
        if signed.scheme == RSA_PSS_PSS_SHA256 {
            let scheme = SignatureScheme::RSA_PSS_SHA256;
            return verify_signature(scheme, message, certificate, signed.signature());
        }
        crypto::verify_tls13_signature(message, certificate, signed, &ALGORITHMS).or_else(|_| {
            let key = parse(certificate)?
                .tbs_certificate
                .subject_public_key_info
                .to_der();
            let key = key.map_err(|_| CertificateError::BadEncoding)?;
            crypto::verify_tls13_signature_with_raw_key(message, &key.into(), signed, &ALGORITHMS)
        })
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let mut schemes = ALGORITHMS.supported_schemes();
        schemes.push(RSA_PSS_PSS_SHA256);
        if matches!(self, Self::Nothing) {
            // ring cannot verify this one.
            schemes.push(SignatureScheme::ECDSA_NISTP521_SHA512);
        }
        schemes
    }
}

/// Verifies a handshake signature with a certificate that rustls does not accept.
fn verify_signature(
    scheme: SignatureScheme,
    message: &[u8],
    certificate: &CertificateDer<'_>,
    signature: &[u8],
) -> Result<HandshakeSignatureValid, Error> {
    let schemes = ALGORITHMS
        .mapping
        .iter()
        .filter(|(known, _)| *known == scheme);
    let algorithms = schemes.flat_map(|(_, algorithms)| algorithms.iter().copied());
    if private_pki::has_signed(&parse(certificate)?, algorithms, message, signature) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}
