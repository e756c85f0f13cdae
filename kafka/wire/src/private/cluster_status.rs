// SPDX-License-Identifier: Apache-2.0
//! ClusterStatus: tells the operator the state of the cluster, and whether a broker may stop.
//!
//! The operator may send this request without authenticating as a broker. The HTTP port returns the same information to
//! callers on the broker's own host.

use bytes::Bytes;
use odradek_wire_derive::Wire;

use crate::text::Text;

/// Requests what the HTTP port returns.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ClusterStatusRequest {
    /// Path and query: `/cluster`, `/may-stop` or `/may-stop?broker=2`.
    pub path: Text,
}

/// The response of the HTTP port.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ClusterStatusResponse {
    /// Status code of HTTP.
    pub status: i16,
    /// JSON, or a text with the reason for the status.
    pub body: Bytes,
}
