// SPDX-License-Identifier: Apache-2.0
//! DescribeMirror: a broker asks the active controller's broker for the progress of a mirror, to answer a client.

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::messages::MirrorDescription;

/// Asks about one mirror.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DescribeMirrorRequest {
    pub mirror_id: Uuid,
    /// The end of the metadata that the sender has applied. The response must not describe an older state.
    pub metadata_end: i64,
}

/// What the mirror's planner knows.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct DescribeMirrorResponse {
    /// One description, or none if the planner does not run on this broker.
    pub mirrors: Vec<MirrorDescription>,
}
