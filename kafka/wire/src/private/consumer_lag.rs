// SPDX-License-Identifier: Apache-2.0
//! ConsumerLag: a group coordinator asks a leader for the ends of its partitions, and for the timestamps of the first
//! records that groups have not read. Only for metrics.

use odradek_wire_derive::Wire;

use super::LedPartition;

/// Asks about the partitions of all groups of one broker.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ConsumerLagRequest {
    /// Partitions that the receiver leads, each once.
    pub partitions: Vec<LedPartition>,
    /// Committed offsets whose timestamps are wanted, the most urgent first.
    pub offsets: Vec<UnreadOffset>,
}

/// The next offset that a group will read.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct UnreadOffset {
    /// Position of the partition in [`ConsumerLagRequest::partitions`].
    pub position: i32,
    pub offset: i64,
}

/// What the leader knows.
#[derive(Clone, Debug, PartialEq, Wire)]
#[wire(versions = "0", flexible = "0+")]
pub struct ConsumerLagResponse {
    /// One for each partition of the request, in its order.
    pub partitions: Vec<ReadableRange>,
    /// For the offsets of the request, in their order, the timestamp of the first record at or after it: milliseconds since
    /// 1970, or a constant of this type. Shorter than the request's list if the leader ran out of time.
    pub timestamps: Vec<i64>,
    /// For each of `timestamps`, how many offsets up to the high watermark are known to have no record for a
    /// `read_committed` consumer.
    #[wire(tag = 0, tagged = "0+")]
    pub skipped: Vec<i64>,
}

impl ConsumerLagResponse {
    /// There is no such record below the high watermark.
    pub const NO_RECORD: i64 = -1;
    /// The leader could not read the log.
    pub const UNREADABLE: i64 = -2;
    /// The record has no timestamp, or the leader has ended its search before the record.
    pub const NO_TIMESTAMP: i64 = -3;
}

/// The offsets that consumers can read.
#[derive(Clone, Debug, PartialEq, Wire)]
pub struct ReadableRange {
    pub log_start_offset: i64,
    /// The high watermark; -1 if the broker does not lead the partition, or is a new leader that does not know it yet.
    #[wire(default = -1)]
    pub high_watermark: i64,
}
