//! The rules for the issuers of a path, whether webpki or `private_pki` has built it. They are OpenSSL's,
//! except that a trusted certificate may be an intermediate one, and only causes a warning when it expires.

use std::sync::{Arc, LazyLock};

use rustls::crypto::WebPkiSupportedAlgorithms;
use rustls::pki_types::{CertificateDer, SignatureVerificationAlgorithm, UnixTime, alg_id};
use rustls::{CertificateError, Error, OtherError};
use webpki::{VerifiedPath, anchor_from_trusted_cert};
use x509_cert::certificate::{CertificateInner, Raw};
use x509_cert::der::oid::db::{rfc5280, rfc5912::ID_RSASSA_PSS};
use x509_cert::der::oid::{AssociatedOid, ObjectIdentifier};
use x509_cert::der::{DateTime, Decode, Encode as _, EncodeValue as _};
use x509_cert::ext::pkix::{BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints};
use x509_cert::spki::AlgorithmIdentifierOwned;

use super::files::Anchors;
use crate::warnings::warn_once;

pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| super::crypto_provider().signature_verification_algorithms);

/// The extensions that may be critical. Like `psql`, this accepts any certificate policy.
const KNOWN_EXTENSIONS: [ObjectIdentifier; 10] = [
    rfc5280::ID_CE_BASIC_CONSTRAINTS,
    rfc5280::ID_CE_KEY_USAGE,
    rfc5280::ID_CE_EXT_KEY_USAGE,
    rfc5280::ID_CE_SUBJECT_ALT_NAME,
    rfc5280::ID_CE_NAME_CONSTRAINTS,
    rfc5280::ID_CE_CRL_DISTRIBUTION_POINTS,
    rfc5280::ID_CE_CERTIFICATE_POLICIES,
    rfc5280::ID_CE_POLICY_CONSTRAINTS,
    rfc5280::ID_CE_POLICY_MAPPINGS,
    rfc5280::ID_CE_INHIBIT_ANY_POLICY,
];

/// A subject comes from the server, so messages show only this many characters of it.
const MAX_SUBJECT: usize = 200;

pub(crate) type Certificate = CertificateInner<Raw>;

/// What is wrong with a certificate of a path.
#[derive(Debug, thiserror::Error)]
pub(super) enum Rule {
    #[error("an issuer is not a certificate authority (its basicConstraints lack CA:TRUE)")]
    NotAuthority,
    #[error("an issuer may not sign certificates (its keyUsage lacks keyCertSign)")]
    NoKeyCertSign,
    #[error("an issuer has more intermediate certificates below it than its pathlen of {0} allows")]
    PathLength(u8),
    #[error("an issuer's nameConstraints exclude a name of the server")]
    NameConstraints,
    #[error(
        "an issuer has nameConstraints, which need a version 3 server certificate with the host in its subjectAltName"
    )]
    UncheckedNameConstraints,
    #[error("a certificate is not for servers (its extendedKeyUsage lacks serverAuth)")]
    NotForServers,
    #[error("a certificate has an unknown critical extension")]
    CriticalExtension,
    #[error("the certificate is self-signed, or breaks the rules for public certificates")]
    NotPublic,
    #[error("a certificate expired at {0}")]
    Expired(DateTime),
    #[error("a certificate is not valid yet, but from {0}")]
    NotValidYet(DateTime),
}

impl Rule {
    pub(super) fn broken_by(self, certificate: &Certificate) -> Error {
        Error::Other(OtherError(Arc::new(Violation {
            rule: self,
            subject: subject(certificate),
        })))
    }
}

/// A refused certificate. It begins like rustls's errors, because only the text passes through HTTP/2.
#[derive(Debug, thiserror::Error)]
#[error("invalid peer certificate: {rule}: {subject:?}")]
pub(crate) struct Violation {
    rule: Rule,
    subject: String,
}

impl Violation {
    pub(crate) fn inside(error: &Error) -> Option<&Self> {
        match error {
            Error::Other(OtherError(other)) => other.downcast_ref(),
            _ => None,
        }
    }

    pub(crate) fn remedy(&self) -> &'static str {
        match self.rule {
            Rule::Expired(_) | Rule::NotValidYet(_) => "renew it, or correct this machine's clock",
            Rule::NotForServers | Rule::CriticalExtension => "reissue that certificate",
            _ => "reissue the certificates, or add the server's own certificate to sslrootcert",
        }
    }
}

pub(crate) fn parse(der: &CertificateDer<'_>) -> Result<Certificate, CertificateError> {
    Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)
}

/// Checks what webpki has left unchecked in its path.
pub(super) fn check_path(
    path: &VerifiedPath<'_>,
    anchors: &Anchors,
    now: UnixTime,
) -> Result<(), Error> {
    let leaf = path.end_entity();
    if anchors
        .certificates
        .iter()
        .any(|certificate| **certificate == *leaf.der())
    {
        return Ok(());
    }
    let sent: Vec<_> = path
        .intermediate_certificates()
        .map(|certificate| certificate.der())
        .collect();
    let mut below = 0;
    for intermediate in &sent {
        let intermediate = parse(intermediate)?;
        check_issuer(&intermediate, below)?;
        below += path_length(&intermediate);
    }
    let is_anchor = |der: &&CertificateDer<'_>| {
        anchor_from_trusted_cert(der).is_ok_and(|anchor| anchor == *path.anchor())
    };
    let copies = anchors.certificates.iter().filter(is_anchor);
    let copies = copies.map(parse).collect::<Result<Vec<_>, _>>()?;
    let trusted = check_trusted(copies, below, anchors, now)?;
    // webpki has stopped at the first trusted certificate, so it has not seen the constraints of that one's issuers.
    for upper in trusted.iter().skip(1) {
        if extension::<NameConstraints>(upper)?.is_none() {
            continue;
        }
        let encode = |certificate: &Certificate| certificate.to_der().map(CertificateDer::from);
        let encoded = encode(upper).map_err(|_| CertificateError::BadEncoding)?;
        let roots: Vec<_> = anchor_from_trusted_cert(&encoded).into_iter().collect();
        let issuers: Vec<_> =
            (sent.iter().cloned().chain(trusted.iter().flat_map(encode))).collect();
        let usage = webpki::KeyUsage::server_auth();
        let result =
            leaf.verify_for_usage(ALGORITHMS.all, &roots, &issuers, now, usage, None, None);
        if matches!(result, Err(webpki::Error::NameConstraintViolation)) {
            return Err(Rule::NameConstraints.broken_by(upper));
        }
    }
    Ok(())
}

/// Checks a trusted issuer, and its own issuers as far as they are trusted too, and returns them in that
/// order. `copies` has several certificates if the issuer was renewed with the same key.
pub(super) fn check_trusted(
    mut copies: Vec<Certificate>,
    mut below: usize,
    anchors: &Anchors,
    now: UnixTime,
) -> Result<Vec<Certificate>, Error> {
    let mut path: Vec<Certificate> = Vec::new();
    while let Some(issuer) = (copies.into_iter()).min_by_key(|copy| {
        (
            check_issuer(copy, below).is_err(),
            validity(copy, now).is_err(),
        )
    }) {
        check_issuer(&issuer, below)?;
        below += path_length(&issuer);
        copies = Vec::new();
        if !is_self_issued(&issuer) {
            let trusted = anchors.certificates.iter().flat_map(parse);
            copies.extend(
                trusted.filter(|trusted| !path.contains(trusted) && has_issued(trusted, &issuer)),
            );
        }
        path.push(issuer);
    }
    for certificate in &path {
        if let Err(rule) = validity(certificate, now) {
            warn_once(format!(
                "in {}, {rule}: {:?}; it is still trusted, but other clients refuse it, so replace it",
                anchors.origin,
                subject(certificate)
            ));
        }
    }
    Ok(path)
}

/// Checks that `issuer` may sign a path that has this many intermediate certificates `below` it.
pub(super) fn check_issuer(issuer: &Certificate, below: usize) -> Result<(), Error> {
    let usage = extension::<KeyUsage>(issuer)?;
    let (is_authority, max_below) = match extension::<BasicConstraints>(issuer)? {
        Some(basic) => (basic.ca, basic.path_len_constraint),
        // Old roots have only a key usage or, in version 1, no extensions at all.
        None => {
            let is_version_1 = issuer.tbs_certificate.version == x509_cert::Version::V1;
            (
                is_self_issued(issuer) && (is_version_1 || usage.is_some()),
                None,
            )
        }
    };
    if !is_authority {
        return Err(Rule::NotAuthority.broken_by(issuer));
    }
    if usage.is_some_and(|usage| !usage.key_cert_sign()) {
        return Err(Rule::NoKeyCertSign.broken_by(issuer));
    }
    if let Some(max) = max_below.filter(|max| below > usize::from(*max)) {
        return Err(Rule::PathLength(max).broken_by(issuer));
    }
    check_use(issuer)
}

/// The checks of extensions that apply to every certificate of a path.
pub(super) fn check_use(certificate: &Certificate) -> Result<(), Error> {
    let mut extensions = certificate.tbs_certificate.extensions.iter().flatten();
    if extensions
        .any(|extension| extension.critical && !KNOWN_EXTENSIONS.contains(&extension.extn_id))
    {
        return Err(Rule::CriticalExtension.broken_by(certificate));
    }
    match extension::<ExtendedKeyUsage>(certificate)? {
        Some(purposes) if !purposes.0.contains(&rfc5280::ID_KP_SERVER_AUTH) => {
            Err(Rule::NotForServers.broken_by(certificate))
        }
        _ => Ok(()),
    }
}

pub(super) fn check_validity(certificate: &Certificate, now: UnixTime) -> Result<(), Error> {
    validity(certificate, now).map_err(|rule| rule.broken_by(certificate))
}

fn validity(certificate: &Certificate, now: UnixTime) -> Result<(), Rule> {
    let validity = &certificate.tbs_certificate.validity;
    if now.as_secs() < validity.not_before.to_unix_duration().as_secs() {
        return Err(Rule::NotValidYet(validity.not_before.to_date_time()));
    }
    if now.as_secs() > validity.not_after.to_unix_duration().as_secs() {
        return Err(Rule::Expired(validity.not_after.to_date_time()));
    }
    Ok(())
}

/// What an issuer adds to the length of a path. A certificate for a key rollover adds nothing.
pub(super) fn path_length(issuer: &Certificate) -> usize {
    usize::from(!is_self_issued(issuer))
}

fn is_self_issued(certificate: &Certificate) -> bool {
    certificate.tbs_certificate.subject == certificate.tbs_certificate.issuer
}

fn subject(certificate: &Certificate) -> String {
    let subject = certificate.tbs_certificate.subject.to_string();
    subject.chars().take(MAX_SUBJECT).collect()
}

pub(super) fn has_issued(issuer: &Certificate, subject: &Certificate) -> bool {
    let tbs = &subject.tbs_certificate;
    let algorithms = ALGORITHMS.all.iter().copied();
    let algorithms =
        algorithms.filter(|known| is_algorithm(&tbs.signature, &known.signature_alg_id()));
    tbs.issuer == issuer.tbs_certificate.subject
        && tbs.to_der().is_ok_and(|message| {
            has_signed(issuer, algorithms, &message, subject.signature.raw_bytes())
        })
}

/// Whether the key of `signer` made this signature with one of `algorithms`.
pub(super) fn has_signed(
    signer: &Certificate,
    mut algorithms: impl Iterator<Item = &'static dyn SignatureVerificationAlgorithm>,
    message: &[u8],
    signature: &[u8],
) -> bool {
    let info = &signer.tbs_certificate.subject_public_key_info;
    let key = info.subject_public_key.raw_bytes();
    // An RSA-PSS key is an RSA key for one padding. Parameters would restrict it further.
    let is_pss_key = info.algorithm.oid == ID_RSASSA_PSS && info.algorithm.parameters.is_none();
    let pss = [
        alg_id::RSA_PSS_SHA256,
        alg_id::RSA_PSS_SHA384,
        alg_id::RSA_PSS_SHA512,
    ];
    algorithms.any(|algorithm| {
        let fits_key = is_algorithm(&info.algorithm, &algorithm.public_key_alg_id())
            || (is_pss_key && pss.contains(&algorithm.signature_alg_id()));
        fits_key && algorithm.verify_signature(key, message, signature).is_ok()
    })
}

fn is_algorithm(identifier: &AlgorithmIdentifierOwned, expected: &[u8]) -> bool {
    let mut encoded = Vec::new();
    identifier.encode_value(&mut encoded).is_ok() && encoded == expected
}

pub(super) fn extension<'a, T: Decode<'a> + AssociatedOid>(
    certificate: &'a Certificate,
) -> Result<Option<T>, CertificateError> {
    let found = certificate.tbs_certificate.get::<T>();
    Ok(found
        .map_err(|_| CertificateError::BadEncoding)?
        .map(|(_, value)| value))
}
