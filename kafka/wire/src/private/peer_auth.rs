// SPDX-License-Identifier: Apache-2.0
//! Challenge and AuthenticatePeer: mutual authentication of two brokers, before any other private message.
//!
//! The connecting broker requests a challenge and answers it with a proof that it knows the cluster secret. The
//! response to that contains the other broker's proof. The secret itself is never sent. Any process may request a
//! challenge, even just to learn which broker is at an address.

use bytes::Bytes;
use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Requests random bytes that the proof has to cover.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ChallengeRequest {}

/// A challenge, valid for one authentication on this connection.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ChallengeResponse {
    /// 16 random bytes.
    pub challenge: Uuid,
    /// The broker that responds. Not authenticated.
    pub broker_id: i32,
    /// The highest private API key that it knows.
    pub highest_key: i16,
}

/// Authenticates the sender, and names the broker that it means to reach.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AuthenticatePeerRequest {
    /// The sender's cluster.
    pub cluster_id: Text,
    /// The sender.
    pub broker_id: i32,
    /// The sender's process.
    pub incarnation: Text,
    /// The sender's data folder.
    pub directory_id: Uuid,
    /// The broker that the sender means to reach.
    pub intended_broker_id: i32,
    /// 16 random bytes of the sender, which the proof in the response has to cover.
    pub challenge: Uuid,
    /// HMAC-SHA-256 with the cluster secret over all the other fields and the receiver's challenge.
    pub proof: Bytes,
}

/// The outcome. After an error the connection is closed.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct AuthenticatePeerResponse {
    /// 0; 104 another cluster; 58 a wrong proof, or no secret here; 42 not the intended broker, or an invalid broker.
    pub error_code: i16,
    /// The reason in words, or null.
    #[wire(nullable = "0+", default = None)]
    pub error_message: Option<Text>,
    /// HMAC-SHA-256 with the cluster secret over the request and both challenges; empty after an error.
    pub proof: Bytes,
}
