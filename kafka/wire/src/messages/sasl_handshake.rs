// SPDX-License-Identifier: Apache-2.0
//! SaslHandshake (key 17): chooses the SASL mechanism. After version 0 the SASL tokens follow without request headers,
//! after version 1 in SaslAuthenticate requests (KIP-152).

use odradek_wire_derive::Wire;

use crate::text::Text;

/// The chosen mechanism.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1")]
pub struct SaslHandshakeRequest {
    /// Name of the mechanism.
    pub mechanism: Text,
}

/// Whether the mechanism is enabled.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0-1")]
pub struct SaslHandshakeResponse {
    /// Error code, or 0 ([`crate::ErrorCode`]).
    pub error_code: i16,
    /// Names of the enabled mechanisms.
    pub mechanisms: Vec<Text>,
}
