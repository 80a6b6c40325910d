//! Checks signatures of `cosign sign --key`.
//!
//! Since version 3, cosign writes a Sigstore bundle: an envelope (DSSE) around a statement (in-toto)
//! that names the digest of a manifest. The older form, a tag that ends with `.sig`, is not read:
//! cosign writes it only on request.
//!
//! Only the pinned key decides. Certificates, transparency logs and times in a bundle are for
//! signatures without a key of one's own, and are not looked at.

use std::collections::BTreeMap;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::signature::{ECDSA_P256_SHA256_ASN1, UnparsedPublicKey};
use rustls::pki_types::SubjectPublicKeyInfoDer;
use rustls::pki_types::pem::PemObject as _;
use serde::Deserialize;

/// How the media type of a bundle begins; its version follows.
pub(crate) const BUNDLE: &str = "application/vnd.dev.sigstore.bundle";

/// The type of a statement in an envelope.
const STATEMENT: &str = "application/vnd.in-toto+json";

/// What cosign says with a signature. With the same key, somebody can also say other things of a
/// component, such as that it has a fault.
const SIGNED: &str = "https://sigstore.dev/cosign/sign/v1";

/// The beginning of every key on the curve P-256: its type and the curve, in DER. The point follows.
const P256: [u8; 26] = [
    0x30, 0x59, 0x30, 0x13, 0x06, 0x07, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x02, 0x01, 0x06, 0x08, 0x2a,
    0x86, 0x48, 0xce, 0x3d, 0x03, 0x01, 0x07, 0x03, 0x42, 0x00,
];

/// A key as `cosign generate-key-pair` makes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PublicKey(Vec<u8>);

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Bundle {
    dsse_envelope: Envelope,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Envelope {
    payload: String,
    payload_type: String,
    signatures: Vec<Signature>,
}

#[derive(Deserialize)]
struct Signature {
    sig: String,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Statement {
    subject: Vec<Subject>,
    predicate_type: String,
}

#[derive(Deserialize)]
struct Subject {
    digest: BTreeMap<String, String>,
}

impl PublicKey {
    /// Reads a key in PEM, as it is in `cosign.pub`.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn from_pem(pem: &[u8]) -> Result<Self, &'static str> {
        let key = SubjectPublicKeyInfoDer::from_pem_slice(pem)
            .map_err(|_| "it contains no PEM public key")?;
        match key.strip_prefix(&P256) {
            Some(point) => Ok(Self(point.to_vec())),
            None => Err("its key is not an ECDSA P-256 key"),
        }
    }

    /// Checks that a bundle is a signature of this key for the manifest with this digest.
    ///
    /// # Errors
    /// Why it is not.
    pub fn has_signed(&self, bundle: &[u8], digest: &str) -> Result<(), &'static str> {
        let Bundle { dsse_envelope } =
            serde_json::from_slice(bundle).map_err(|_| "it has no statement")?;
        let Envelope {
            payload,
            payload_type,
            signatures,
        } = dsse_envelope;
        let payload = BASE64.decode(payload).map_err(|_| "it is corrupt")?;
        let signed = encoded(&payload_type, &payload);
        let key = UnparsedPublicKey::new(&ECDSA_P256_SHA256_ASN1, &self.0);
        let is_right = |signature: &Signature| {
            let signature = BASE64.decode(&signature.sig);
            signature.is_ok_and(|signature| key.verify(&signed, &signature).is_ok())
        };
        if !signatures.iter().any(is_right) {
            return Err("it was signed with a different key");
        }
        // From here on, the owner of the key has written the text.
        let statement = serde_json::from_slice(&payload)
            .ok()
            .filter(|statement: &Statement| {
                payload_type == STATEMENT && statement.predicate_type == SIGNED
            })
            .ok_or("the key signed a different kind of statement about it")?;
        let is_subject = |subject: &Subject| {
            let sha256 = subject.digest.get("sha256");
            sha256.is_some_and(|sha256| digest.strip_prefix("sha256:") == Some(sha256))
        };
        match statement.subject.iter().any(is_subject) {
            true => Ok(()),
            false => Err("the signature is for a different artifact"),
        }
    }
}

/// What is signed of an envelope (DSSE's "pre-authentication encoding").
fn encoded(payload_type: &str, payload: &[u8]) -> Vec<u8> {
    let length = payload_type.len();
    let mut text = format!("DSSEv1 {length} {payload_type} {} ", payload.len()).into_bytes();
    text.extend_from_slice(payload);
    text
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    // Made with `@sigstore/sign`, the official library for JavaScript, in the form of cosign 3.
    const KEY: &str = include_str!("../tests/data/signature.pub");
    const BUNDLE: &str = include_str!("../tests/data/signature.sigstore.json");

    /// The digest that the bundle is for.
    fn digest() -> String {
        crate::folder::digest(b"a manifest")
    }

    fn key() -> PublicKey {
        PublicKey::from_pem(KEY.as_bytes()).unwrap()
    }

    #[test]
    fn a_signature_is_for_one_digest_and_of_one_key() {
        assert_eq!(key().has_signed(BUNDLE.as_bytes(), &digest()), Ok(()));
        let other = digest().replace("sha256:e", "sha256:f");
        let error = key().has_signed(BUNDLE.as_bytes(), &other);
        assert_eq!(error, Err("the signature is for a different artifact"));
        let mut other = key();
        // The base point of the curve, which is everybody's key.
        let point = "046b17d1f2e12c4247f8bce6e563a440f277037d812deb33a0f4a13945d898c296\
                     4fe342e2fe1a7f9b8ee7eb4a7c0f9e162bce33576b315ececbb6406837bf51f5";
        other.0 = hex::decode(point).unwrap();
        let error = other.has_signed(BUNDLE.as_bytes(), &digest());
        assert_eq!(error, Err("it was signed with a different key"));
    }

    #[test]
    fn whatever_is_changed_in_the_statement_needs_another_signature() {
        let bundle: serde_json::Value = serde_json::from_str(BUNDLE).unwrap();
        let envelope = &bundle["dsseEnvelope"];
        let payload = BASE64
            .decode(envelope["payload"].as_str().unwrap())
            .unwrap();
        let payload = String::from_utf8(payload).unwrap();
        let changed = payload.replace("sign/v1", "sign/v2");
        assert_ne!(changed, payload);
        for (field, value) in [
            ("payload", BASE64.encode(changed).into()),
            ("payload", "%".into()),
            ("payloadType", "text/plain".into()),
            ("signatures", serde_json::json!([])),
            ("signatures", serde_json::json!([{ "sig": "" }])),
        ] {
            let mut changed = bundle.clone();
            changed["dsseEnvelope"][field] = value;
            let checked = key().has_signed(changed.to_string().as_bytes(), &digest());
            assert!(checked.is_err(), "{field}");
        }
        assert!(key().has_signed(b"{}", &digest()).is_err());
    }

    #[test]
    fn only_a_key_of_the_right_kind_is_taken() {
        let other = KEY.replace(
            "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE",
            "MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQgDQgAE",
        );
        assert_ne!(other, KEY);
        let error = PublicKey::from_pem(other.as_bytes()).unwrap_err();
        assert!(error.contains("P-256"), "{error}");
        let error = PublicKey::from_pem(b"sha256:1").unwrap_err();
        assert!(error.contains("PEM"), "{error}");
    }
}
