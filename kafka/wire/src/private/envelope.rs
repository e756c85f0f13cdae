// SPDX-License-Identifier: Apache-2.0
//! Envelope: forwards a client's request to the controller (like KIP-590).

use bytes::Bytes;
use odradek_wire_derive::Wire;

use super::ControllerResponseHeader;
use crate::text::Text;

/// A forwarded request, with its sender.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct EnvelopeRequest {
    /// Authenticated principal of the client.
    pub principal: Text,
    /// Listener of the client's connection.
    pub listener: Text,
    /// Address and port of the client.
    pub client_address: Text,
    /// Header and body of the request, without the size prefix.
    #[wire(nullable = "0+", records)]
    pub request: Option<Bytes>,
    /// The groups in the client's token. This is no tagged field, since a controller that skipped it would miss their denials.
    pub groups: Vec<Text>,
    /// The claim `sub` of the client's token, for the audit log.
    #[wire(nullable = "0+", default = None)]
    pub token_subject: Option<Text>,
    /// The claim `jti` of the client's token, for the audit log.
    #[wire(nullable = "0+", default = None)]
    pub token_id: Option<Text>,
    /// The pod that the client's token names, for the audit log.
    #[wire(nullable = "0+", default = None)]
    pub pod: Option<Text>,
}

/// The controller's response, for the client.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct EnvelopeResponse {
    /// Common fields of the controller's responses.
    pub controller: ControllerResponseHeader,
    /// Header and body of the response, without the size prefix; null if the client's connection must be closed.
    #[wire(nullable = "0+", records)]
    pub response: Option<Bytes>,
    /// Time in milliseconds for which the client is throttled.
    #[wire(tag = 0, tagged = "0+")]
    pub throttle_time_ms: i32,
}
