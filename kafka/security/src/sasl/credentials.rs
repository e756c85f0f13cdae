// SPDX-License-Identifier: Apache-2.0
//! SCRAM credentials: what the broker stores in place of passwords (RFC 5802, section 3).

use std::fmt;
use std::num::NonZeroU32;

use aws_lc_rs::{constant_time, digest, hmac, pbkdf2};
use thiserror::Error;

/// Fewest iterations of the hash function in a credential (`ScramMechanism.minIterations`).
pub const MIN_ITERATIONS: u32 = 4096;
/// Most iterations in a credential (`ScramControlManager.MAX_ITERATIONS`). Bounds the cost of a PLAIN authentication.
pub const MAX_ITERATIONS: u32 = 16_384;
/// Maximum length of a user's name.
pub const MAX_USER_NAME_CHARS: usize = 255;
/// Maximum length of a salt. Kafka's Admin client generates 26 bytes, librdkafka 64.
const MAX_SALT_BYTES: usize = 1024;

/// The hash function of a SCRAM credential.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum ScramMechanism {
    Sha256 = 1,
    Sha512 = 2,
}

impl ScramMechanism {
    /// All mechanisms.
    pub const ALL: [Self; 2] = [Self::Sha256, Self::Sha512];

    /// Kafka's number (`ScramMechanism.type`).
    pub fn id(self) -> i8 {
        self as i8
    }

    /// The mechanism with Kafka's number.
    pub fn from_id(id: i8) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.id() == id)
    }

    /// The name of the SASL mechanism.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sha256 => "SCRAM-SHA-256",
            Self::Sha512 => "SCRAM-SHA-512",
        }
    }

    pub(super) fn hash(self, data: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => &digest::SHA256,
            Self::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, data).as_ref().to_vec()
    }

    pub(super) fn hmac(self, key: &[u8], data: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            Self::Sha256 => hmac::HMAC_SHA256,
            Self::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), data).as_ref().to_vec()
    }

    /// Hashes a password (`Hi` in RFC 5802). Costs some milliseconds. Passwords are not normalised, as in Kafka.
    pub fn salted_password(self, password: &[u8], salt: &[u8], iterations: u32) -> Vec<u8> {
        let (algorithm, length) = match self {
            Self::Sha256 => (pbkdf2::PBKDF2_HMAC_SHA256, digest::SHA256_OUTPUT_LEN),
            Self::Sha512 => (pbkdf2::PBKDF2_HMAC_SHA512, digest::SHA512_OUTPUT_LEN),
        };
        let mut salted = vec![0; length];
        pbkdf2::derive(algorithm, NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN), salt, password, &mut salted);
        salted
    }
}

/// What proves that a client knows the password. The password cannot be computed from it, except by guessing.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    /// Random bytes that make equal passwords look different.
    pub salt: Vec<u8>,
    /// Verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// Proves to the client that the broker knows the credential.
    pub server_key: Vec<u8>,
    /// How often the password was hashed.
    pub iterations: u32,
}

/// Why a credential is refused.
#[derive(Clone, PartialEq, Eq, Debug, Error)]
pub enum InvalidCredential {
    /// The user has no name.
    #[error("Username must not be empty")]
    EmptyUserName,
    /// The user could never authenticate.
    #[error("Username is longer than {MAX_USER_NAME_CHARS} characters")]
    LongUserName,
    /// Fewer iterations than [`MIN_ITERATIONS`].
    #[error("Too few iterations")]
    TooFewIterations,
    /// More iterations than [`MAX_ITERATIONS`].
    #[error("Too many iterations")]
    TooManyIterations,
    /// The salt is too long.
    #[error("Salt is longer than {MAX_SALT_BYTES} bytes")]
    LongSalt,
}

impl ScramCredential {
    /// The credential for a password that was hashed by [`ScramMechanism::salted_password`].
    pub fn new(mechanism: ScramMechanism, salted_password: &[u8], salt: Vec<u8>, iterations: u32) -> Self {
        let client_key = mechanism.hmac(salted_password, b"Client Key");
        let server_key = mechanism.hmac(salted_password, b"Server Key");
        Self { salt, stored_key: mechanism.hash(&client_key), server_key, iterations }
    }

    /// Checks a user's name.
    ///
    /// # Errors
    /// Fails if the name is empty or longer than `MAX_USER_NAME_CHARS` characters.
    pub fn check_user(name: &str) -> Result<(), InvalidCredential> {
        if name.is_empty() {
            Err(InvalidCredential::EmptyUserName)
        } else if name.chars().count() > MAX_USER_NAME_CHARS {
            Err(InvalidCredential::LongUserName)
        } else {
            Ok(())
        }
    }

    /// Checks iterations and salt.
    ///
    /// # Errors
    /// Fails if the number of iterations is outside the allowed range, or if the salt is too long.
    pub fn check(&self) -> Result<(), InvalidCredential> {
        if self.iterations < MIN_ITERATIONS {
            Err(InvalidCredential::TooFewIterations)
        } else if self.iterations > MAX_ITERATIONS {
            Err(InvalidCredential::TooManyIterations)
        } else if self.salt.len() > MAX_SALT_BYTES {
            Err(InvalidCredential::LongSalt)
        } else {
            Ok(())
        }
    }

    /// Whether this is the key from which the stored key was computed. Takes the same time for every wrong key.
    pub(super) fn has_client_key(&self, mechanism: ScramMechanism, client_key: &[u8]) -> bool {
        constant_time::verify_slices_are_equal(&mechanism.hash(client_key), &self.stored_key).is_ok()
    }
}

/// Without salt and keys.
impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}
