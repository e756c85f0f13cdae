// SPDX-License-Identifier: Apache-2.0
//! SaslAuthenticate (key 36): carries the tokens of a SASL exchange (KIP-152; v1: KIP-368).

use std::fmt;

use bytes::Bytes;
use odradek_wire_derive::Wire;

use crate::text::Text;

/// A token of the client.
#[derive(Clone, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "2+")]
pub struct SaslAuthenticateRequest {
    /// The token, as the mechanism defines it. May contain a password.
    pub auth_bytes: Bytes,
}

/// A token of the broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-2", flexible = "2+")]
pub struct SaslAuthenticateResponse {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Error message, or null.
    #[wire(nullable = "0+")]
    pub error_message: Option<Text>,
    /// The token, as the mechanism defines it.
    pub auth_bytes: Bytes,
    /// Time in milliseconds until the client must authenticate again; 0 is never.
    #[wire(versions = "1+", ignorable)]
    pub session_lifetime_ms: i64,
    /// Only from Odradek: the principal of a client that has logged in with a token, such as `User:alice`. Empty otherwise.
    #[wire(versions = "2+", tag = 10000, tagged = "2+", ignorable)]
    pub principal: Text,
    /// Only from Odradek: the groups of that principal, without `Group:`.
    #[wire(versions = "2+", tag = 10001, tagged = "2+", ignorable)]
    pub groups: Vec<Text>,
}

/// Without the token.
impl fmt::Debug for SaslAuthenticateRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SaslAuthenticateRequest").finish_non_exhaustive()
    }
}
