//! Verifies a server's certificate and its handshake signature.

use std::cell::Cell;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto;
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, SignatureScheme};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};
use x509_cert::der::Encode as _;

use super::files::{Anchors, CaFile};
use super::policy::{self, ALGORITHMS, Rule, Violation, has_signed, parse};
use super::private_pki;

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
    /// The same with the system's roots, which vouch only for certificates in the Web PKI profile, or with
    /// a further file.
    System(Anchors, Option<CaFile>),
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
        let chain = Chain {
            leaf,
            intermediates,
            name: (!matches!(self, Self::Chain(_))).then_some(name),
            now,
        };
        match self {
            Self::Nothing | Self::KeyPossession => Ok(()),
            Self::Chain(file) | Self::ChainAndName(file) => chain.verify(&file.current()),
            Self::System(system, file) => chain.verify_web_pki(system).or_else(|mut first| {
                // rustls has no words for these errors.
                if let Error::InvalidCertificate(CertificateError::Other(_)) = first {
                    first = parse(leaf).map_or(first, |leaf| Rule::NotPublic.broken_by(&leaf));
                }
                let second = file.as_ref().map(|file| chain.verify(&file.current()));
                let unknown = Err(CertificateError::UnknownIssuer.into());
                second
                    .filter(|error| *error != unknown)
                    .unwrap_or(Err(first))
            }),
        }?;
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

/// What a server has presented.
struct Chain<'a> {
    leaf: &'a CertificateDer<'a>,
    intermediates: &'a [CertificateDer<'a>],
    /// The name that the leaf must be valid for, if any.
    name: Option<&'a ServerName<'a>>,
    now: UnixTime,
}

impl Chain<'_> {
    /// Also accepts certificates outside the Web PKI profile.
    fn verify(&self, anchors: &Anchors) -> Result<(), Error> {
        let first = match self.verify_web_pki(anchors) {
            Err(error) if Violation::inside(&error).is_none() => error,
            decided => return decided,
        };
        let private =
            private_pki::verify(self.leaf, self.intermediates, anchors, self.name, self.now);
        private.map_err(|second| match first {
            _ if Violation::inside(&second).is_some() => second,
            // rustls refused the form of the certificate, which is not the reason any more.
            Error::InvalidCertificate(CertificateError::Other(_)) => second,
            first => first,
        })
    }

    fn verify_web_pki(&self, anchors: &Anchors) -> Result<(), Error> {
        let store = &anchors.store;
        let now = self.now;
        let leaf = ParsedCertificate::try_from(self.leaf)?;
        let refusal = Cell::new(None);
        // On an error, webpki continues with any other path.
        let apply_policy = |path: &VerifiedPath<'_>| {
            policy::check_path(path, anchors, now).map_err(|error| {
                refusal.set(Some(error));
                webpki::Error::UnknownIssuer
            })
        };
        let has_path = EndEntityCert::try_from(self.leaf).is_ok_and(|leaf| {
            let algorithms = ALGORITHMS.all;
            let usage = KeyUsage::server_auth();
            let roots = &store.roots;
            let sent = self.intermediates;
            leaf.verify_for_usage(
                algorithms,
                roots,
                sent,
                now,
                usage,
                None,
                Some(&apply_policy),
            )
            .is_ok()
        });
        if !has_path {
            // Only rustls can turn webpki's errors into its own.
            let sent = self.intermediates;
            let algorithms = ALGORITHMS.all;
            verify_server_cert_signed_by_trust_anchor(&leaf, store, sent, now, algorithms)?;
            return Err(refusal
                .take()
                .unwrap_or(CertificateError::UnknownIssuer.into()));
        }
        self.name
            .map_or(Ok(()), |name| verify_server_name(&leaf, name))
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
    if has_signed(&parse(certificate)?, algorithms, message, signature) {
        Ok(HandshakeSignatureValid::assertion())
    } else {
        Err(CertificateError::BadSignature.into())
    }
}
