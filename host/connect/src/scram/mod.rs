//! The client's messages of SCRAM-SHA-256 (RFC 5802 and RFC 7677). The cryptography is ring's.

mod keys;
mod saslprep;

use std::num::NonZeroU32;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::digest::{SHA256, digest};
use ring::hmac::{self, HMAC_SHA256};
use ring::rand::{SecureRandom as _, SystemRandom};

const MECHANISM: &str = "SCRAM-SHA-256";
const MECHANISM_PLUS: &str = "SCRAM-SHA-256-PLUS";

/// The server chooses the count before it is authenticated, so this bounds the work that it can cause.
const MAX_ITERATIONS: u64 = 5_000_000;

/// Why an exchange failed. It quotes nothing that the server sent, except for a number.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ScramError {
    #[error("unsupported SASL mechanism")]
    Mechanism,
    #[error("server did not use channel binding")]
    NoChannelBinding,
    #[error("the server asks for {0} SCRAM iterations, but the limit is {MAX_ITERATIONS}")]
    TooManyIterations(u64),
    #[error("the server's SCRAM message is invalid")]
    Invalid,
    #[error("the server skipped a step of SCRAM")]
    OutOfOrder,
    #[error("the server ended SCRAM with an error")]
    Refused,
    #[error("the server's SCRAM signature is wrong, so it does not know the password")]
    Signature,
    #[error("the system could not generate the SCRAM nonce or key")]
    System,
}

/// How the exchange is bound to the TLS connection.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Binding {
    /// The client cannot or may not bind it.
    Unsupported,
    /// The server offered no binding. Saying so lets it detect a downgrade.
    NotOffered,
    /// By the digest of the server's certificate.
    EndPoint(Vec<u8>),
}

impl Binding {
    /// `mechanisms` is the server's list of null-terminated names.
    pub(crate) fn choose(
        mechanisms: &[u8],
        end_point: Option<Vec<u8>>,
    ) -> Result<Self, ScramError> {
        let offers = |name: &str| {
            (mechanisms.split(|&b| b == 0)).any(|mechanism| mechanism == name.as_bytes())
        };
        match end_point {
            Some(digest) if offers(MECHANISM_PLUS) => Ok(Self::EndPoint(digest)),
            _ if !offers(MECHANISM) => Err(ScramError::Mechanism),
            Some(_) => Ok(Self::NotOffered),
            None => Ok(Self::Unsupported),
        }
    }

    pub(crate) fn mechanism(&self) -> &'static str {
        match self {
            Self::EndPoint(_) => MECHANISM_PLUS,
            Self::Unsupported | Self::NotOffered => MECHANISM,
        }
    }

    fn header_and_data(&self) -> (&'static str, &[u8]) {
        match self {
            Self::Unsupported => ("n,,", &[]),
            Self::NotOffered => ("y,,", &[]),
            Self::EndPoint(digest) => ("p=tls-server-end-point,,", digest),
        }
    }
}

/// The client's first message.
pub(crate) struct ClientFirst {
    binding: Binding,
    /// Empty outside tests: the server takes the user from the startup message.
    user: &'static str,
    nonce: String,
}

impl ClientFirst {
    pub(crate) fn new(binding: Binding) -> Result<Self, ScramError> {
        let mut nonce = [0; 18];
        let generated = SystemRandom::new().fill(&mut nonce);
        generated.map_err(|_| ScramError::System)?;
        Ok(Self {
            binding,
            user: "",
            nonce: BASE64.encode(nonce),
        })
    }

    pub(crate) fn message(&self) -> String {
        format!("{}{}", self.binding.header_and_data().0, self.bare())
    }

    fn bare(&self) -> String {
        format!("n={},r={}", self.user, self.nonce)
    }

    /// Computes the proof for the server's first message.
    pub(crate) async fn respond(
        self,
        challenge: &[u8],
        password: &[u8],
    ) -> Result<ClientFinal, ScramError> {
        let challenge = str::from_utf8(challenge).map_err(|_| ScramError::Invalid)?;
        let (nonce, salt, iterations) = parse_challenge(challenge)?;
        if !nonce.starts_with(&self.nonce) {
            return Err(ScramError::Invalid);
        }
        let salted = keys::salted_password(password, salt, iterations).await?;
        let salted = hmac::Key::new(HMAC_SHA256, &salted);
        let (header, data) = self.binding.header_and_data();
        let binding = BASE64.encode([header.as_bytes(), data].concat());
        let without_proof = format!("c={binding},r={nonce}");
        let transcript = format!("{},{challenge},{without_proof}", self.bare());

        let client_key = hmac::sign(&salted, b"Client Key");
        let stored_key = hmac::Key::new(HMAC_SHA256, digest(&SHA256, client_key.as_ref()).as_ref());
        let signature = hmac::sign(&stored_key, transcript.as_bytes());
        let pairs = client_key.as_ref().iter().zip(signature.as_ref());
        let proof: Vec<u8> = pairs.map(|(key, signature)| key ^ signature).collect();
        Ok(ClientFinal {
            message: format!("{without_proof},p={}", BASE64.encode(proof)),
            server_key: hmac::Key::new(HMAC_SHA256, hmac::sign(&salted, b"Server Key").as_ref()),
            transcript,
        })
    }
}

/// The client's final message, and what the server's must match.
pub(crate) struct ClientFinal {
    message: String,
    server_key: hmac::Key,
    transcript: String,
}

impl ClientFinal {
    pub(crate) fn message(&self) -> &str {
        &self.message
    }

    /// Checks the signature in the server's final message.
    pub(crate) fn verify(self, outcome: &[u8]) -> Result<(), ScramError> {
        let signature = match outcome.split(|&byte| byte == b',').next() {
            Some([b'v', b'=', signature @ ..]) => BASE64.decode(signature),
            Some([b'e', b'=', ..]) => return Err(ScramError::Refused),
            _ => return Err(ScramError::Invalid),
        };
        let signature = signature.map_err(|_| ScramError::Invalid)?;
        hmac::verify(&self.server_key, self.transcript.as_bytes(), &signature)
            .map_err(|_| ScramError::Signature)
    }
}

/// Returns the nonce, the salt and the iteration count. Optional extensions may follow them.
fn parse_challenge(challenge: &str) -> Result<(&str, Vec<u8>, NonZeroU32), ScramError> {
    let mut attributes = challenge.split(',');
    let mut next = |name: &str| {
        let value = attributes
            .next()
            .and_then(|attribute| attribute.strip_prefix(name));
        value.ok_or(ScramError::Invalid)
    };
    let nonce = next("r=")?;
    let salt = BASE64
        .decode(next("s=")?)
        .map_err(|_| ScramError::Invalid)?;
    let iterations: u64 = next("i=")?.parse().map_err(|_| ScramError::Invalid)?;
    if iterations > MAX_ITERATIONS {
        return Err(ScramError::TooManyIterations(iterations));
    }
    let iterations = u32::try_from(iterations).ok().and_then(NonZeroU32::new);
    Ok((nonce, salt, iterations.ok_or(ScramError::Invalid)?))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "only tests use it")]

    use super::*;

    /// The example of RFC 7677, section 3.
    const NONCE: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";
    const PROOF: &str = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    const SIGNATURE: &str = "6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    async fn respond(challenge: &str) -> Result<ClientFinal, ScramError> {
        let first = ClientFirst {
            binding: Binding::Unsupported,
            user: "user",
            nonce: NONCE[..20].into(),
        };
        first.respond(challenge.as_bytes(), b"pencil").await
    }

    #[tokio::test]
    async fn only_the_right_signature_is_accepted() {
        let wrong = SIGNATURE.replace("6rri", "7rri");
        for (outcome, expected) in [
            (format!("v={SIGNATURE}"), Ok(())),
            (format!("v={wrong}"), Err(ScramError::Signature)),
            ("v=".into(), Err(ScramError::Signature)),
            ("e=other-error".into(), Err(ScramError::Refused)),
            (String::new(), Err(ScramError::Invalid)),
        ] {
            let last = respond(&format!("r={NONCE},s={SALT},i=4096"))
                .await
                .unwrap();
            assert_eq!(last.message(), format!("c=biws,r={NONCE},p={PROOF}"));
            assert_eq!(last.verify(outcome.as_bytes()), expected, "{outcome}");
        }
    }

    #[tokio::test]
    async fn a_bad_challenge_is_refused_before_any_work() {
        for challenge in [
            format!("r=other,s={SALT},i=4096"),
            format!("m=mandatory,r={NONCE},s={SALT},i=4096"),
            format!("r={NONCE},s=?,i=4096"),
            format!("r={NONCE},s={SALT},i=0"),
            format!("r={NONCE},s={SALT}"),
        ] {
            let error = respond(&challenge).await.err();
            assert_eq!(error, Some(ScramError::Invalid), "{challenge}");
        }
        assert!(parse_challenge(&format!("r=a,s={SALT},i=5000000")).is_ok());
        let error = respond(&format!("r={NONCE},s={SALT},i=5000001")).await;
        assert_eq!(error.err(), Some(ScramError::TooManyIterations(5_000_001)));
    }

    #[test]
    fn the_channel_is_bound_whenever_both_sides_can() {
        let plain = "SCRAM-SHA-256\0\0";
        let both = "SCRAM-SHA-256-PLUS\0SCRAM-SHA-256\0\0";
        for (mechanisms, end_point, expected) in [
            (both, Some(vec![1]), Ok(Binding::EndPoint(vec![1]))),
            (both, None, Ok(Binding::Unsupported)),
            (plain, Some(vec![1]), Ok(Binding::NotOffered)),
            (plain, None, Ok(Binding::Unsupported)),
            ("OTHER\0\0", None, Err(ScramError::Mechanism)),
        ] {
            assert_eq!(Binding::choose(mechanisms.as_bytes(), end_point), expected);
        }
    }
}
