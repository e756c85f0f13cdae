// SPDX-License-Identifier: Apache-2.0
//! One SCRAM credential of a user.

use std::fmt;

use bytes::Bytes;

/// Kind 20. Sets a credential.
#[derive(Clone, PartialEq, prost::Message)]
#[prost(skip_debug)]
pub struct ScramCredentialRecord {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// Kafka's number of the mechanism: 1 SCRAM-SHA-256, 2 SCRAM-SHA-512.
    #[prost(int32, tag = "2")]
    pub mechanism: i32,
    /// See `ScramCredential`.
    #[prost(bytes = "bytes", tag = "3")]
    pub salt: Bytes,
    /// See `ScramCredential`.
    #[prost(bytes = "bytes", tag = "4")]
    pub stored_key: Bytes,
    /// See `ScramCredential`.
    #[prost(bytes = "bytes", tag = "5")]
    pub server_key: Bytes,
    /// How often the password was hashed.
    #[prost(uint32, tag = "6")]
    pub iterations: u32,
}

/// Without salt and keys.
impl fmt::Debug for ScramCredentialRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScramCredentialRecord")
            .field("user", &self.user)
            .field("mechanism", &self.mechanism)
            .field("iterations", &self.iterations)
            .finish_non_exhaustive()
    }
}

/// Kind 21. Removes a credential.
#[derive(Clone, PartialEq, prost::Message)]
pub struct RemoveScramCredentialRecord {
    /// The user's name.
    #[prost(string, tag = "1")]
    pub user: String,
    /// Kafka's number of the mechanism.
    #[prost(int32, tag = "2")]
    pub mechanism: i32,
}
