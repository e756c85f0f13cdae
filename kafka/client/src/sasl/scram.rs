// SPDX-License-Identifier: Apache-2.0
//! The client's messages in SCRAM (RFC 5802). As in Kafka, there is no channel binding, and passwords are not
//! normalised.

use std::sync::Arc;

use aws_lc_rs::{digest, hmac, rand};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use odradek_security::sasl::{MAX_ITERATIONS, MIN_ITERATIONS, ScramMechanism};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Semaphore;

use crate::security_failure::SecurityFailure;

/// Passwords that this process hashes at the same time. Each occupies a core for some milliseconds.
static DERIVATIONS: Semaphore = Semaphore::const_new(2);

/// A user and its secret.
pub(super) struct Scram {
    pub(super) mechanism: ScramMechanism,
    pub(super) user: String,
    secret: Mutex<Secret>,
}

#[derive(Clone)]
struct Secret {
    password: Option<String>,
    /// For the last challenge.
    keys: Option<Arc<Keys>>,
}

/// What is derived from a password for one salt.
struct Keys {
    salt: Vec<u8>,
    iterations: u32,
    client_key: hmac::Tag,
    server_key: hmac::Key,
}

/// The client's first message.
pub(super) struct First {
    nonce: String,
    /// Without the GS2 header.
    bare: String,
}

impl First {
    fn new(user: &str, nonce: String) -> Self {
        Self { bare: format!("n={},r={nonce}", user.replace('=', "=3D").replace(',', "=2C")), nonce }
    }

    pub(super) fn text(&self) -> String {
        format!("n,,{}", self.bare)
    }
}

/// The client's final message.
pub(super) struct Answer {
    pub(super) text: String,
    /// What both sides sign (`AuthMessage`).
    signed: String,
    keys: Arc<Keys>,
}

impl Answer {
    /// Checks that the broker knows the user's credential.
    pub(super) fn verify(&self, message: &[u8]) -> Result<(), SecurityFailure> {
        let attribute = message.split(|byte| *byte == b',').next().and_then(|first| first.strip_prefix(b"v="));
        let signature = attribute.and_then(|signature| BASE64.decode(signature).ok()).unwrap_or_default();
        hmac::verify(&self.keys.server_key, self.signed.as_bytes(), &signature)
            .map_err(|_| invalid("the SCRAM signature does not prove that the broker knows the user's credential"))
    }
}

fn invalid(reason: impl Into<String>) -> SecurityFailure {
    SecurityFailure::InvalidResponse(reason.into())
}

impl Scram {
    pub(super) fn new(mechanism: ScramMechanism, user: String, password: String) -> Self {
        Self { mechanism, user, secret: Mutex::new(Secret { password: Some(password), keys: None }) }
    }

    fn secret(&self) -> MutexGuard<'_, Secret> {
        self.secret.lock()
    }

    pub(super) fn password(&self) -> Option<String> {
        self.secret().password.clone()
    }

    pub(super) fn forget_password(&self) {
        self.secret().password = None;
    }

    pub(super) fn first_message(&self) -> First {
        let mut nonce = [0; 24];
        rand::fill(&mut nonce).expect("the system provides random numbers");
        First::new(&self.user, BASE64.encode(nonce))
    }

    fn algorithm(&self) -> hmac::Algorithm {
        match self.mechanism {
            ScramMechanism::Sha256 => hmac::HMAC_SHA256,
            ScramMechanism::Sha512 => hmac::HMAC_SHA512,
        }
    }

    /// Answers the broker's challenge, e.g. `r=<nonces>,s=<salt>,i=4096`. `None` if the credential has changed since
    /// the password was forgotten.
    pub(super) async fn answer(&self, first: &First, challenge: &[u8]) -> Result<Option<Answer>, SecurityFailure> {
        let malformed = || invalid("malformed SCRAM challenge");
        let challenge = std::str::from_utf8(challenge).map_err(|_| malformed())?;
        let mut attributes = challenge.split(',');
        let mut next = |name: &str| attributes.next().and_then(|one| one.strip_prefix(name)).ok_or_else(malformed);
        let (nonce, salt, iterations) = (next("r=")?, next("s=")?, next("i=")?);
        if nonce.strip_prefix(first.nonce.as_str()).is_none_or(str::is_empty) {
            return Err(invalid("the SCRAM nonce does not extend the client's"));
        }
        let salt = BASE64.decode(salt).map_err(|_| malformed())?;
        let iterations: u32 = iterations.parse().map_err(|_| malformed())?;
        // With few iterations the proof helps to guess the password; with many the broker occupies the client's CPU.
        if !(MIN_ITERATIONS..=MAX_ITERATIONS).contains(&iterations) {
            return Err(invalid(format!(
                "it asks for {iterations} SCRAM iterations, and Kafka allows {MIN_ITERATIONS} to {MAX_ITERATIONS}"
            )));
        }
        let Some(keys) = self.keys(salt, iterations).await else { return Ok(None) };
        // `biws` is the GS2 header `n,,` in Base64.
        let without_proof = format!("c=biws,r={nonce}");
        let signed = format!("{},{challenge},{without_proof}", first.bare);
        let stored_key = digest::digest(self.algorithm().digest_algorithm(), keys.client_key.as_ref());
        let signature = hmac::sign(&hmac::Key::new(self.algorithm(), stored_key.as_ref()), signed.as_bytes());
        let proof: Vec<u8> = keys.client_key.as_ref().iter().zip(signature.as_ref()).map(|(a, b)| a ^ b).collect();
        Ok(Some(Answer { text: format!("{without_proof},p={}", BASE64.encode(proof)), signed, keys }))
    }

    async fn keys(&self, salt: Vec<u8>, iterations: u32) -> Option<Arc<Keys>> {
        let Secret { password, keys } = self.secret().clone();
        if let Some(keys) = keys.filter(|keys| keys.salt == salt && keys.iterations == iterations) {
            return Some(keys);
        }
        let (password, mechanism, algorithm) = (password?, self.mechanism, self.algorithm());
        let permit = DERIVATIONS.acquire().await.ok()?;
        let derived = tokio::task::spawn_blocking(move || {
            // The thread holds the permit, since it goes on when its caller is cancelled.
            let _permit = permit;
            let salted = hmac::Key::new(algorithm, &mechanism.salted_password(password.as_bytes(), &salt, iterations));
            let server_key = hmac::Key::new(algorithm, hmac::sign(&salted, b"Server Key").as_ref());
            Arc::new(Keys { salt, iterations, client_key: hmac::sign(&salted, b"Client Key"), server_key })
        });
        let keys = derived.await.ok()?;
        self.secret().keys = Some(Arc::clone(&keys));
        Some(keys)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The exchange in section 3 of RFC 7677.
    const NONCES: &str = "rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0";
    const SALT: &str = "W22ZaJ0SNY7soEsUEjb6gQ==";
    const PROOF: &str = "dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    const SIGNATURE: &[u8] = b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=";

    fn user() -> Scram {
        Scram::new(ScramMechanism::Sha256, "user".into(), "pencil".into())
    }

    async fn answer(scram: &Scram, challenge: &str) -> Result<Option<Answer>, SecurityFailure> {
        scram.answer(&First::new("user", NONCES[..20].to_owned()), challenge.as_bytes()).await
    }

    #[tokio::test]
    async fn the_keys_replace_the_password_until_the_salt_changes() {
        let scram = user();
        for _ in 0..2 {
            let answer = answer(&scram, &format!("r={NONCES},s={SALT},i=4096")).await.unwrap().unwrap();
            assert_eq!(answer.text, format!("c=biws,r={NONCES},p={PROOF}"));
            answer.verify(SIGNATURE).unwrap();
            scram.forget_password();
        }
        assert!(answer(&scram, &format!("r={NONCES},s=AAAA,i=4096")).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn a_broker_must_prove_that_it_knows_the_credential() {
        let answer = answer(&user(), &format!("r={NONCES},s={SALT},i=4096")).await.unwrap().unwrap();
        for wrong in ["", "v=", "e=other-error", &format!("v={PROOF}")] {
            assert!(answer.verify(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn hostile_challenges_get_no_answer() {
        for challenge in [
            format!("r={NONCES},s={SALT},i=1"),
            format!("r={NONCES},s={SALT},i=4000000000"),
            format!("r=other{NONCES},s={SALT},i=4096"),
            format!("r={},s={SALT},i=4096", &NONCES[..20]),
            format!("m=required,r={NONCES},s={SALT},i=4096"),
            String::new(),
        ] {
            assert!(answer(&user(), &challenge).await.is_err(), "{challenge}");
        }
    }

    #[test]
    fn names_are_escaped() {
        assert_eq!(First::new("CN=a,b", "x".into()).text(), "n,,n=CN=3Da=2Cb,r=x");
    }
}
