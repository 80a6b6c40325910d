//! Certificates from an authority that only this cluster knows.

use anyhow::Context;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, KeyUsagePurpose,
};

/// An authority that signs certificates for the server.
pub(crate) struct Authority(CertifiedIssuer<'static, KeyPair>);

/// PEM texts.
pub(crate) struct Identity {
    pub certificate: String,
    pub key: String,
}

impl Authority {
    pub fn new() -> anyhow::Result<Self> {
        let mut params = CertificateParams::default();
        let name = "Authority of a test";
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign];
        let issuer = CertifiedIssuer::self_signed(params, KeyPair::generate()?);
        issuer.map(Self).context("making an authority")
    }

    /// The certificate that clients have to trust, PEM.
    pub fn certificate(&self) -> String {
        self.0.pem()
    }

    /// Makes a key, and a certificate for these names and addresses.
    pub fn identity(&self, names: &[String]) -> anyhow::Result<Identity> {
        let key = KeyPair::generate()?;
        let certificate = CertificateParams::new(names)?.signed_by(&key, &self.0);
        Ok(Identity {
            certificate: certificate.context("signing a certificate")?.pem(),
            key: key.serialize_pem(),
        })
    }
}
