//! Validates server certificates outside the Web PKI profile against a CA file.
//!
//! This is a subset of RFC 5280 that fails closed: a path with name constraints or an unknown critical
//! extension is refused.

use rustls::pki_types::{CertificateDer, IpAddr, ServerName, UnixTime};
use rustls::{CertificateError, Error};
use x509_cert::der::oid::db::rfc4519::CN;
use x509_cert::ext::pkix::name::GeneralName;
use x509_cert::ext::pkix::{NameConstraints, SubjectAltName};

use super::files::Anchors;
use super::policy::{self, Certificate, Rule, extension, has_issued, parse};

/// Bounds the signature checks that a server can cause.
const MAX_INTERMEDIATES: usize = 6;

/// Checks that `leaf` is one of `anchors` or chains to one, and that it is for `name`, if given.
pub(super) fn verify(
    leaf: &CertificateDer<'_>,
    intermediates: &[CertificateDer<'_>],
    anchors: &Anchors,
    name: Option<&ServerName<'_>>,
    now: UnixTime,
) -> Result<(), Error> {
    let leaf = parse(leaf)?;
    let trusted: Vec<_> = anchors.certificates.iter().flat_map(parse).collect();
    policy::check_use(&leaf)?;
    policy::check_validity(&leaf, now)?;
    if !trusted.contains(&leaf) {
        let sent = intermediates.iter().take(MAX_INTERMEDIATES).flat_map(parse);
        find_path(&leaf, sent.collect(), &trusted, anchors, now)?;
    }
    match name {
        Some(name) if !is_for(&leaf, name)? => Err(CertificateError::NotValidForName.into()),
        _ => Ok(()),
    }
}

/// Follows the issuers of `leaf` through the certificates that the server has `sent`, to a trusted one.
fn find_path(
    leaf: &Certificate,
    mut sent: Vec<Certificate>,
    trusted: &[Certificate],
    anchors: &Anchors,
    now: UnixTime,
) -> Result<(), Error> {
    let mut current = leaf.clone();
    let mut below = 0;
    let mut refusal = None;
    let mut passes = |result: Result<(), Error>| {
        let is_ok = result.is_ok();
        refusal = refusal.take().or(result.err());
        is_ok
    };
    loop {
        let issuers = trusted.iter().filter(|issuer| has_issued(issuer, &current));
        let issuers: Vec<_> = issuers
            .filter(|issuer| passes(unconstrained(issuer)))
            .cloned()
            .collect();
        if !issuers.is_empty()
            && passes(policy::check_trusted(issuers, below, anchors, now).map(drop))
        {
            return Ok(());
        }
        let position = sent.iter().position(|issuer| {
            has_issued(issuer, &current)
                && passes(unconstrained(issuer))
                && passes(policy::check_validity(issuer, now))
                && passes(policy::check_issuer(issuer, below))
        });
        let Some(position) = position else {
            return Err(refusal.unwrap_or(CertificateError::UnknownIssuer.into()));
        };
        current = sent.remove(position);
        below += policy::path_length(&current);
    }
}

/// Only webpki evaluates name constraints.
fn unconstrained(issuer: &Certificate) -> Result<(), Error> {
    match extension::<NameConstraints>(issuer)? {
        Some(_) => Err(Rule::UncheckedNameConstraints.broken_by(issuer)),
        None => Ok(()),
    }
}

/// libpq's rule: the common name counts unless there is an alternative name of the host's kind.
fn is_for(leaf: &Certificate, name: &ServerName<'_>) -> Result<bool, Error> {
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
