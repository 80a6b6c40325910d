//! Validates server certificates outside the Web PKI profile against a CA file.
//!
//! This is a subset of RFC 5280 that fails closed: a path with name constraints or an unknown critical
//! extension is refused.

use std::sync::LazyLock;

use rustls::CertificateError;
use rustls::crypto::{WebPkiSupportedAlgorithms, ring};
use rustls::pki_types::{
    CertificateDer, IpAddr, ServerName, SignatureVerificationAlgorithm, UnixTime, alg_id,
};
use x509_cert::Certificate;
use x509_cert::der::oid::AssociatedOid;
use x509_cert::der::oid::db::{rfc4519::CN, rfc5280::ID_KP_SERVER_AUTH, rfc5912::ID_RSASSA_PSS};
use x509_cert::der::{Decode, Encode as _, EncodeValue as _};
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{
    BasicConstraints, ExtendedKeyUsage, KeyUsage, NameConstraints, SubjectAltName,
};
use x509_cert::spki::AlgorithmIdentifierOwned;

pub(super) static ALGORITHMS: LazyLock<WebPkiSupportedAlgorithms> =
    LazyLock::new(|| ring::default_provider().signature_verification_algorithms);

/// Bounds the signature checks that a server can cause.
const MAX_INTERMEDIATES: u8 = 6;

type Result<T> = std::result::Result<T, CertificateError>;

pub(super) fn parse(der: &CertificateDer<'_>) -> Result<Certificate> {
    Certificate::from_der(der).map_err(|_| CertificateError::BadEncoding)
}

/// Checks that `leaf` is one of `anchors` or chains to one, and that it is for `name`, if given.
pub(super) fn verify(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    anchors: &[CertificateDer<'_>],
    name: Option<&ServerName<'_>>,
    now: UnixTime,
) -> Result<()> {
    let leaf = parse(leaf)?;
    let anchors: Vec<_> = anchors.iter().flat_map(parse).collect();
    let intermediates = intermediates.iter().take(MAX_INTERMEDIATES.into());
    let intermediates: Vec<_> = intermediates.flat_map(parse).collect();
    check_usable(&leaf, now)?;
    let mut current = &leaf;
    for depth in 0..=MAX_INTERMEDIATES {
        if anchors.contains(current) {
            break;
        }
        let issuer = anchors.iter().chain(&intermediates).find(|issuer| {
            has_issued(issuer, current)
                && check_usable(issuer, now).is_ok()
                && may_issue(issuer, depth, anchors.contains(issuer)) == Ok(true)
        });
        current = issuer.ok_or(CertificateError::UnknownIssuer)?;
    }
    if !anchors.contains(current) {
        return Err(CertificateError::UnknownIssuer);
    }
    match name {
        Some(name) if !is_for(&leaf, name)? => Err(CertificateError::NotValidForName),
        _ => Ok(()),
    }
}

/// The checks that apply to every certificate of a path.
fn check_usable(certificate: &Certificate, now: UnixTime) -> Result<()> {
    let tbs = &certificate.tbs_certificate;
    if now.as_secs() < tbs.validity.not_before.to_unix_duration().as_secs() {
        return Err(CertificateError::NotValidYet);
    }
    if now.as_secs() > tbs.validity.not_after.to_unix_duration().as_secs() {
        return Err(CertificateError::Expired);
    }
    let known = [
        BasicConstraints::OID,
        KeyUsage::OID,
        ExtendedKeyUsage::OID,
        SubjectAltName::OID,
    ];
    for found in tbs.extensions.iter().flatten() {
        if found.extn_id == NameConstraints::OID
            || (found.critical && !known.contains(&found.extn_id))
        {
            return Err(CertificateError::UnhandledCriticalExtension);
        }
    }
    match extension::<ExtendedKeyUsage>(certificate)? {
        Some(purposes) if !purposes.0.contains(&ID_KP_SERVER_AUTH) => {
            Err(CertificateError::InvalidPurpose)
        }
        _ => Ok(()),
    }
}

/// Whether `issuer` is an authority that may have `depth` intermediates below it.
fn may_issue(issuer: &Certificate, depth: u8, is_anchor: bool) -> Result<bool> {
    let tbs = &issuer.tbs_certificate;
    let is_authority = match extension::<BasicConstraints>(issuer)? {
        Some(basic) => basic.ca && basic.path_len_constraint.is_none_or(|max| depth <= max),
        // A version 1 root has no extension that could say so.
        None => is_anchor && tbs.extensions.is_none() && tbs.subject == tbs.issuer,
    };
    Ok(is_authority && extension::<KeyUsage>(issuer)?.is_none_or(|usage| usage.key_cert_sign()))
}

fn has_issued(issuer: &Certificate, subject: &Certificate) -> bool {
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

/// libpq's rule: the common name counts unless there is an alternative name of the host's kind.
fn is_for(leaf: &Certificate, name: &ServerName<'_>) -> Result<bool> {
    let host = name.to_str();
    let address: Option<&[u8]> = match name {
        ServerName::IpAddress(IpAddr::V4(address)) => Some(address.as_ref()),
        ServerName::IpAddress(IpAddr::V6(address)) => Some(address.as_ref()),
        _ => None,
    };
    let matches = |pattern: &[u8]| match (pattern.strip_prefix(b"*."), host.split_once('.')) {
        (Some(suffix), Some((_, parent))) => {
            address.is_none() && suffix.eq_ignore_ascii_case(parent.as_bytes())
        }
        _ => pattern.eq_ignore_ascii_case(host.as_bytes()),
    };
    let mut uses_common_name = true;
    for alternative in extension::<SubjectAltName>(leaf)?.unwrap_or_default().0 {
        match alternative {
            GeneralName::DnsName(dns) if matches(dns.as_bytes()) => return Ok(true),
            GeneralName::IpAddress(ip) if address == Some(ip.as_bytes()) => return Ok(true),
            GeneralName::DnsName(_) if address.is_none() => uses_common_name = false,
            GeneralName::IpAddress(_) if address.is_some() => uses_common_name = false,
            _ => {}
        }
    }
    let subject = leaf.tbs_certificate.subject.0.iter();
    let common = subject
        .flat_map(|part| part.0.iter())
        .find(|attribute| attribute.oid == CN);
    Ok(uses_common_name && common.is_some_and(|common| matches(common.value.value())))
}

fn extension<'a, T: Decode<'a> + AssociatedOid>(certificate: &'a Certificate) -> Result<Option<T>> {
    let found = certificate.tbs_certificate.get::<T>();
    Ok(found
        .map_err(|_| CertificateError::BadEncoding)?
        .map(|(_, value)| value))
}
