// SPDX-License-Identifier: Apache-2.0
//! AlterUserScramCredentials (key 51): creates, replaces and deletes SCRAM credentials (KIP-554). Mechanism 1 is
//! SCRAM-SHA-256, 2 is SCRAM-SHA-512.

use std::fmt;

use bytes::Bytes;
use odradek_wire_derive::Wire;

use crate::text::Text;

/// Credentials to delete and to set.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AlterUserScramCredentialsRequest {
    /// Credentials to delete.
    pub deletions: Vec<ScramCredentialDeletion>,
    /// Credentials to create or replace.
    pub upsertions: Vec<ScramCredentialUpsertion>,
}

/// A credential to delete.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ScramCredentialDeletion {
    /// Name of the user.
    pub name: Text,
    /// SCRAM mechanism.
    pub mechanism: i8,
}

/// A credential to create or replace.
#[derive(Clone, PartialEq, Wire)]
pub struct ScramCredentialUpsertion {
    /// Name of the user.
    pub name: Text,
    /// SCRAM mechanism.
    pub mechanism: i8,
    /// Iterations of the hash function.
    pub iterations: i32,
    /// Random salt, chosen by the client.
    pub salt: Bytes,
    /// The hashed password. As secret as the password itself: a client could authenticate with it.
    pub salted_password: Bytes,
}

/// Without salt and password.
impl fmt::Debug for ScramCredentialUpsertion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredentialUpsertion")
            .field("name", &self.name)
            .field("mechanism", &self.mechanism)
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// Results by user.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AlterUserScramCredentialsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Results by user.
    pub results: Vec<AlterUserScramCredentialsResult>,
}

/// Result for one user.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct AlterUserScramCredentialsResult {
    /// Name of the user.
    pub user: Text,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
}
