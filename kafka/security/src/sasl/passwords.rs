// SPDX-License-Identifier: Apache-2.0
//! Checks passwords against SCRAM credentials. To a client, an unknown user looks the same as an existing user with a
//! different password.

use std::collections::{HashSet, VecDeque};
use std::fmt;

use aws_lc_rs::hmac;
use parking_lot::{Mutex, RwLock};

use super::{ScramCredential, ScramMechanism};

/// Number of correct passwords that are remembered: one for each user of a large cluster. 200 KB.
const MAX_CORRECT_PASSWORDS: usize = 2048;

/// The users and their credentials.
pub trait ScramCredentials {
    /// The user's credential for a mechanism.
    fn credential(&self, user: &str, mechanism: ScramMechanism) -> Option<ScramCredential>;

    /// The iterations in most credentials. An unknown user seems to have as many.
    fn usual_iterations(&self) -> u32;

    /// Compares passwords with credentials; one for all connections.
    fn password_checker(&self) -> &PasswordChecker;
}

/// Compares passwords with credentials. All connections of a broker share one.
///
/// A comparison hashes the password thousands of times. That is the purpose of the credential, but 1,000 clients that
/// reconnect would occupy a core for seconds. So correct passwords are remembered, as HMACs together with the
/// credential: a changed credential does not match. An HMAC reveals no password to a reader without the key. A reader
/// of the broker's memory has the key, but could read the passwords themselves as clients send them.
pub struct PasswordChecker {
    key: RwLock<hmac::Key>,
    correct: Mutex<CorrectPasswords>,
}

type Digest = [u8; 32];

/// The newest correct passwords.
#[derive(Default)]
struct CorrectPasswords {
    digests: HashSet<Digest>,
    order: VecDeque<Digest>,
}

impl CorrectPasswords {
    fn insert(&mut self, digest: Digest) {
        if self.digests.insert(digest) {
            self.order.push_back(digest);
        }
        if self.order.len() > MAX_CORRECT_PASSWORDS
            && let Some(oldest) = self.order.pop_front()
        {
            self.digests.remove(&oldest);
        }
    }
}

impl PasswordChecker {
    /// The secret must be the same on all brokers of a cluster, and after a restart. Otherwise the salt of an unknown
    /// user would change, and reveal that there is no such user.
    pub fn new(secret: &[u8]) -> Self {
        Self { key: RwLock::new(hmac::Key::new(hmac::HMAC_SHA256, secret)), correct: Mutex::default() }
    }

    /// Replaces the secret, so that all brokers have the same one again.
    pub fn replace_secret(&self, secret: &[u8]) {
        *self.key.write() = hmac::Key::new(hmac::HMAC_SHA256, secret);
    }

    /// Whether the password has been correct before, with a present credential of the user.
    pub(super) fn is_remembered(&self, user: &str, password: &str, users: &dyn ScramCredentials) -> bool {
        ScramMechanism::ALL.into_iter().any(|mechanism| {
            let credential = users.credential(user, mechanism);
            credential.is_some_and(|found| {
                let digest = self.digest(user, password, mechanism, &found);
                self.correct.lock().digests.contains(&digest)
            })
        })
    }

    fn digest(&self, user: &str, password: &str, mechanism: ScramMechanism, credential: &ScramCredential) -> Digest {
        self.hmac("correct password", mechanism, &[user.as_bytes(), &credential.stored_key, password.as_bytes()])
    }

    /// Checks a password against all credentials of the user, and remembers it if it is correct.
    ///
    /// # Errors
    /// Returns the reason as text if the user is unknown or the password is wrong.
    pub(super) fn check(&self, user: &str, password: &str, users: &dyn ScramCredentials) -> Result<(), String> {
        if self.is_remembered(user, password, users) {
            return Ok(());
        }
        let credentials = ScramMechanism::ALL.map(|mechanism| (mechanism, users.credential(user, mechanism)));
        let is_known = credentials.iter().any(|(_, credential)| credential.is_some());
        // Always both mechanisms, so that the time is the same for every user.
        let mut is_correct = false;
        for (mechanism, credential) in credentials {
            let credential = credential.unwrap_or_else(|| self.unknown_user(user, mechanism, users.usual_iterations()));
            let salted = mechanism.salted_password(password.as_bytes(), &credential.salt, credential.iterations);
            if credential.has_client_key(mechanism, &mechanism.hmac(&salted, b"Client Key")) {
                let digest = self.digest(user, password, mechanism, &credential);
                self.correct.lock().insert(digest);
                is_correct = true;
            }
        }
        match (is_correct, is_known) {
            (true, _) => Ok(()),
            (false, true) => Err(format!("wrong password for user {user:?}")),
            (false, false) => Err(format!("unknown user {user:?}")),
        }
    }

    /// A credential that no password matches. It is always the same for a user, and its salt looks like those of
    /// Kafka's Admin client.
    pub(super) fn unknown_user(&self, user: &str, mechanism: ScramMechanism, iterations: u32) -> ScramCredential {
        let key = |purpose| mechanism.hash(&self.hmac(purpose, mechanism, &[user.as_bytes()]));
        ScramCredential {
            salt: salt_like_kafka(&self.hmac("salt", mechanism, &[user.as_bytes()])),
            stored_key: key("stored key"),
            server_key: key("server key"),
            iterations,
        }
    }

    /// Each part follows its length, so different parts never give the same input.
    fn hmac(&self, purpose: &str, mechanism: ScramMechanism, parts: &[&[u8]]) -> Digest {
        let mut context = hmac::Context::with_key(&self.key.read());
        for part in [purpose.as_bytes(), mechanism.name().as_bytes()].iter().chain(parts) {
            context.update(&(part.len() as u64).to_be_bytes());
            context.update(part);
        }
        context.sign().as_ref().try_into().expect("HMAC-SHA-256 has 32 bytes")
    }
}

/// A salt like those of Kafka's Admin client: 130 random bits as a number in base 36
/// (`ScramFormatter.secureRandomBytes`). Unknown users seem to have such salts, so all others should.
pub fn salt_like_kafka(random: &[u8; 32]) -> Vec<u8> {
    let mut number = random[..17].to_vec();
    number[0] &= 3;
    let mut digits = Vec::with_capacity(26);
    while number.iter().any(|byte| *byte != 0) {
        let mut remainder = 0;
        for byte in &mut number {
            let value = remainder << 8 | u32::from(*byte);
            *byte = (value / 36) as u8;
            remainder = value % 36;
        }
        digits.push(b"0123456789abcdefghijklmnopqrstuvwxyz"[remainder as usize]);
    }
    digits.reverse();
    digits
}

/// Without the key.
impl fmt::Debug for PasswordChecker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PasswordChecker").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_limited_number_of_passwords_is_remembered() {
        let mut correct = CorrectPasswords::default();
        let digest = |number: usize| {
            let mut digest = [0; 32];
            digest[..8].copy_from_slice(&number.to_be_bytes());
            digest
        };
        for number in 0..=MAX_CORRECT_PASSWORDS {
            correct.insert(digest(number));
            correct.insert(digest(number));
        }
        assert_eq!((correct.digests.len(), correct.order.len()), (MAX_CORRECT_PASSWORDS, MAX_CORRECT_PASSWORDS));
        assert!(!correct.digests.contains(&digest(0)) && correct.digests.contains(&digest(1)));
    }

    #[test]
    fn brokers_with_the_same_secret_have_the_same_salts() {
        let (one, two) = (PasswordChecker::new(b"1"), PasswordChecker::new(b"2"));
        let salt = |checker: &PasswordChecker| checker.unknown_user("bob", ScramMechanism::Sha256, 4096).salt;
        assert_ne!(salt(&one), salt(&two));
        one.replace_secret(b"2");
        assert_eq!(salt(&one), salt(&two));
    }

    #[test]
    fn salts_look_like_those_of_kafka() {
        let mut largest = [0xff; 32];
        assert_eq!(salt_like_kafka(&largest).len(), 26);
        // 2^130 - 1 in base 36, by Java's BigInteger.
        assert_eq!(salt_like_kafka(&largest), b"1omfro7zwmumr3umxudzyj6scf"[..]);
        largest[..16].fill(0);
        assert_eq!(salt_like_kafka(&largest), b"73"[..]);
    }
}
