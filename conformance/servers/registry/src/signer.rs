//! Signs components as `cosign sign --key` does, in the form of its version 3.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use serde_json::json;

/// The type of the statement in a signature.
const TYPE: &str = "application/vnd.in-toto+json";

/// A key pair.
pub struct Signer {
    key: EcdsaKeyPair,
    public_key: String,
}

impl Signer {
    /// Makes a key.
    ///
    /// # Errors
    /// When the system gives no random numbers.
    pub fn new() -> anyhow::Result<Self> {
        let pair = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let key = EcdsaKeyPair::from_pkcs8(
            &ECDSA_P256_SHA256_ASN1_SIGNING,
            &pair.serialize_der(),
            &SystemRandom::new(),
        );
        Ok(Self {
            key: key.map_err(anyhow::Error::msg)?,
            public_key: pair.public_key_pem(),
        })
    }

    /// The public key, PEM.
    #[must_use]
    pub fn public_key(&self) -> &str {
        &self.public_key
    }

    /// A bundle that says something about a digest: with the type
    /// `https://sigstore.dev/cosign/sign/v1`, that it is signed.
    ///
    /// # Errors
    /// When the system gives no random numbers.
    pub fn says(&self, about: &str, predicate_type: &str) -> anyhow::Result<String> {
        let statement = json!({
            "_type": "https://in-toto.io/Statement/v1",
            "subject": [{ "digest": { "sha256": about.trim_start_matches("sha256:") } }],
            "predicateType": predicate_type,
            "predicate": {},
        });
        let statement = statement.to_string();
        let signed = format!(
            "DSSEv1 {} {TYPE} {} {statement}",
            TYPE.len(),
            statement.len()
        );
        let signature = self.key.sign(&SystemRandom::new(), signed.as_bytes());
        let signature = signature.map_err(|_| anyhow::anyhow!("no random numbers"))?;
        let bundle = json!({
            "mediaType": "application/vnd.dev.sigstore.bundle.v0.3+json",
            "verificationMaterial": { "publicKey": { "hint": "" } },
            "dsseEnvelope": {
                "payload": BASE64.encode(&statement),
                "payloadType": TYPE,
                "signatures": [{ "sig": BASE64.encode(signature) }],
            },
        });
        Ok(bundle.to_string())
    }
}
