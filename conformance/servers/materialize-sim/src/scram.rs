//! The login of a self-managed server with `authenticatorKind: Sasl`: SCRAM-SHA-256 without channel binding.

use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, PoisonError};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use pgwire::messages::startup::{Authentication, PasswordMessageFamily};
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};
use ring::digest::{SHA256, digest};
use ring::hmac::{self, HMAC_SHA256};
use ring::pbkdf2::{self, PBKDF2_HMAC_SHA256};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::control::Control;
use crate::error::SqlError;
use crate::faults::Failure;
use crate::wire::{Stop, Wire};

const MECHANISM: &str = "SCRAM-SHA-256";

impl Control {
    /// Asks for the password with SCRAM from now on. Materialize's default count is 600,000.
    pub fn use_scram(&self, iterations: NonZeroU32) {
        self.world.inner().scram = Some(Arc::new(Scram {
            iterations,
            salted: Mutex::default(),
        }));
    }
}

pub(crate) struct Scram {
    iterations: NonZeroU32,
    /// The last password and its key, since a real server derives it only when the password is set.
    salted: Mutex<Option<(String, hmac::Key)>>,
}

impl Scram {
    /// Succeeds if the client proves that it knows `password`.
    pub(crate) async fn log_in(
        self: Arc<Self>,
        wire: &mut Wire,
        password: String,
    ) -> Result<(), Stop> {
        let malformed = || SqlError::fatal("28000", "expected a SASL message");
        let first = exchange(wire, Authentication::SASL(vec![MECHANISM.into()])).await?;
        let first = (first.and_then(|message| message.into_sasl_initial_response().ok()))
            .ok_or_else(malformed)?;
        if first.auth_method != MECHANISM {
            return Err(SqlError::fatal("28000", "unsupported SASL mechanism").into());
        }
        let first = String::from_utf8_lossy(first.data.as_deref().unwrap_or_default());
        let Some(bare) = first.strip_prefix("n,,").or(first.strip_prefix("y,,")) else {
            return Err(SqlError::fatal("08P01", "channel binding not supported").into());
        };
        let (_, client_nonce) = bare.split_once(",r=").ok_or_else(malformed)?;
        let mut random = [0; 24];
        SystemRandom::new()
            .fill(&mut random)
            .map_err(|_| Stop::Gone)?;
        let nonce = format!("{client_nonce}{}", BASE64.encode(random));
        let encoded_salt = BASE64.encode(salt(&password));
        let challenge = format!("r={nonce},s={encoded_salt},i={}", self.iterations);
        let salted = tokio::task::spawn_blocking(move || self.salted_password(password));

        let last = exchange(wire, Authentication::SASLContinue(challenge.clone().into())).await?;
        let last =
            (last.and_then(|message| message.into_sasl_response().ok())).ok_or_else(malformed)?;
        let last = String::from_utf8_lossy(&last.data);
        let without_proof = format!("c={},r={nonce}", BASE64.encode(&first[..3]));
        let transcript = format!("{bare},{challenge},{without_proof}");
        let sign =
            |key: &[u8]| hmac::sign(&hmac::Key::new(HMAC_SHA256, key), transcript.as_bytes());
        let salted = salted.await.map_err(|_| Stop::Gone)?;
        let client_key = hmac::sign(&salted, b"Client Key");
        let signature = sign(digest(&SHA256, client_key.as_ref()).as_ref());
        let pairs = client_key.as_ref().iter().zip(signature.as_ref());
        let proof: Vec<u8> = pairs.map(|(key, signature)| key ^ signature).collect();
        if last != format!("{without_proof},p={}", BASE64.encode(proof)) {
            return Err(Failure::invalid_password().fatal().into());
        }
        let verifier = BASE64.encode(sign(hmac::sign(&salted, b"Server Key").as_ref()));
        let outcome = Authentication::SASLFinal(format!("v={verifier}").into());
        wire.put(PgWireBackendMessage::Authentication(outcome));
        Ok(())
    }

    fn salted_password(&self, password: String) -> hmac::Key {
        let mut salted = self.salted.lock().unwrap_or_else(PoisonError::into_inner);
        salted.take_if(|(last, _)| *last != password);
        let (_, key) = salted.get_or_insert_with(|| {
            let mut key = [0; 32];
            let secret = password.as_bytes();
            pbkdf2::derive(
                PBKDF2_HMAC_SHA256,
                self.iterations,
                &salt(&password),
                secret,
                &mut key,
            );
            (password, hmac::Key::new(HMAC_SHA256, &key))
        });
        key.clone()
    }
}

/// It changes with the password, as on a real server.
fn salt(password: &str) -> Vec<u8> {
    digest(&SHA256, password.as_bytes()).as_ref().to_vec()
}

/// Sends an authentication request. Returns `None` if the response is another kind of message.
pub(crate) async fn exchange(
    wire: &mut Wire,
    request: Authentication,
) -> Result<Option<PasswordMessageFamily>, Stop> {
    wire.put(PgWireBackendMessage::Authentication(request));
    wire.flush().await?;
    Ok(match wire.receive().await? {
        PgWireFrontendMessage::PasswordMessageFamily(message) => Some(message),
        _ => None,
    })
}
