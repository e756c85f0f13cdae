// SPDX-License-Identifier: Apache-2.0
//! CopyOffsets: a mirror's planner gives a group coordinator the offsets that groups have at the source.

use odradek_wire_derive::Wire;
use uuid::Uuid;

use crate::text::Text;

/// Offsets for groups of one broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct CopyOffsetsRequest {
    /// The receiver stores only offsets of topics that this mirror is still copying.
    pub mirror_id: Uuid,
    /// The end of the metadata that the sender has applied. The receiver waits until it has applied as much.
    pub metadata_end: i64,
    pub groups: Vec<CopiedGroup>,
}

/// The offsets of one group.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CopiedGroup {
    pub name: Text,
    /// Whether the offsets are the start offsets of a share group.
    pub is_share_group: bool,
    pub offsets: Vec<CopiedOffset>,
}

/// One offset, which is not above the high watermark of this cluster.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CopiedOffset {
    /// The topic's id in this cluster.
    pub topic_id: Uuid,
    pub partition: i32,
    pub offset: i64,
    /// The text that the client has committed with the offset.
    pub metadata: Text,
}

/// The outcomes.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct CopyOffsetsResponse {
    /// One for each group of the request, in its order.
    pub groups: Vec<CopiedGroupResult>,
}

/// What has happened to the offsets of one group.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct CopiedGroupResult {
    /// Why some offsets were not stored; empty if all were.
    pub not_copied: Text,
    /// Whether a client of this cluster uses the group, so that a repetition would not help, and a promotion need not wait for it.
    pub is_used_here: bool,
}
