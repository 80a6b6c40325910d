//! The JSON key file of a Google service account, and RS256 with ring.

use mz_sink_message::Message;
use reqsign_core::Error;
use reqsign_core::crypto::CryptoProvider;
use reqsign_google::ServiceAccount;
use ring::rand::SystemRandom;
use ring::signature::{RSA_PKCS1_SHA256, RsaKeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use url::Url;

/// Returns the account and its token endpoint, which must be `pinned` if that is set. Errors quote
/// nothing from the file.
pub(super) fn parse(json: &str, pinned: Option<&Url>) -> Result<(ServiceAccount, Url), Message> {
    let invalid = |problem: &str| {
        Message::new(problem).advise("use the unchanged JSON key file of a service account")
    };
    let file: Value = serde_json::from_str(json).map_err(|_| invalid("is not JSON"))?;
    // Other types, such as `external_account`, name files, URLs and commands.
    if file["type"] != "service_account" {
        return Err(invalid("does not have the type service_account"));
    }
    let field = |name: &str| {
        let value = file[name].as_str().filter(|value| !value.is_empty());
        value.ok_or_else(|| invalid(&format!("has no {name}")))
    };
    let url = mz_sink_config::parse_url(field("token_uri")?).ok();
    let url = url.filter(|url| matches!(url.scheme(), "http" | "https"));
    let url = url.ok_or_else(|| invalid("has an invalid token_uri"))?;
    if let Some(pinned) = pinned.filter(|pinned| **pinned != url) {
        return Err(
            Message::new(format!("has a token_uri other than {pinned}")).advise(
                "use a new key from Google, or set identity.url to that token_uri if you trust it",
            ),
        );
    }
    let account = ServiceAccount {
        client_email: field("client_email")?.into(),
        private_key: field("private_key")?.into(),
    };
    key_pair(account.private_key.as_bytes())
        .ok_or_else(|| invalid("has a private_key that is not an RSA key of 2048 to 4096 bits"))?;
    Ok((account, url))
}

fn key_pair(pem: &[u8]) -> Option<RsaKeyPair> {
    let der = PrivatePkcs8KeyDer::from_pem_slice(pem).ok()?;
    RsaKeyPair::from_pkcs8(der.secret_pkcs8_der()).ok()
}

/// Signs JWTs. The credential protocols need no other primitive.
#[derive(Debug)]
pub(super) struct Rs256;

fn unsupported<T>() -> reqsign_core::Result<T> {
    Err(Error::config_invalid("only RS256 is supported"))
}

impl CryptoProvider for Rs256 {
    fn rsa_pkcs1v15_sha256_sign(
        &self,
        pem: &[u8],
        message: &[u8],
    ) -> reqsign_core::Result<Vec<u8>> {
        let key = key_pair(pem).ok_or_else(|| Error::config_invalid("the key is invalid"))?;
        let mut signature = vec![0; key.public().modulus_len()];
        key.sign(
            &RSA_PKCS1_SHA256,
            &SystemRandom::new(),
            message,
            &mut signature,
        )
        .map_err(|_| Error::unexpected("signing failed"))?;
        Ok(signature)
    }

    fn sha1(&self, _: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        unsupported()
    }

    fn sha256(&self, _: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        unsupported()
    }

    fn hmac_sha1(&self, _: &[u8], _: &[u8]) -> reqsign_core::Result<[u8; 20]> {
        unsupported()
    }

    fn hmac_sha256(&self, _: &[u8], _: &[u8]) -> reqsign_core::Result<[u8; 32]> {
        unsupported()
    }
}
