// SPDX-License-Identifier: Apache-2.0
//! DescribeUserScramCredentials (key 50): lists the users with SCRAM credentials (KIP-554). Mechanism 1 is
//! SCRAM-SHA-256, 2 is SCRAM-SHA-512.

use odradek_wire_derive::Wire;

use crate::text::Text;

/// The users to describe.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DescribeUserScramCredentialsRequest {
    /// The users; null or empty stands for all.
    #[wire(nullable = "0+")]
    pub users: Option<Vec<UserName>>,
}

/// One user.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct UserName {
    /// Name of the user.
    pub name: Text,
}

/// Credentials by user.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DescribeUserScramCredentialsResponse {
    /// Time in milliseconds for which the client is throttled.
    pub throttle_time_ms: i32,
    /// Error code of the whole request, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// Results by user.
    pub results: Vec<DescribeUserScramCredentialsResult>,
}

/// Result for one user.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct DescribeUserScramCredentialsResult {
    /// Name of the user.
    pub user: Text,
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// The user's credentials, without secrets.
    pub credential_infos: Vec<CredentialInfo>,
}

/// One credential.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CredentialInfo {
    /// SCRAM mechanism.
    pub mechanism: i8,
    /// Iterations of the hash function.
    pub iterations: i32,
}
