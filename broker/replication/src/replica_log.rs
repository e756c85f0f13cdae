// SPDX-License-Identifier: Apache-2.0
//! Describes a replica's log for the controller, which compares the logs of a partition before it elects a replica that is not
//! known to be complete.

use odradek_metadata::{ReplicaLog, ReplicaLogEnd};
use odradek_partition::Partition;

/// The description of the partition's log.
pub fn replica_log(partition: &Partition) -> ReplicaLog {
    let end =
        ReplicaLogEnd { last_epoch: partition.last_record_epoch().unwrap_or(-1), offset: partition.log_end_offset() };
    // The log start of a tiered partition comes from the metadata, and may have passed this log.
    let log_start = partition.log_start_offset().min(end.offset);
    let previous = |later: &ReplicaLogEnd| {
        let (last_epoch, offset) = partition.epoch_end_offset(later.last_epoch - 1)?;
        (offset > log_start).then_some(ReplicaLogEnd { last_epoch, offset })
    };
    let earlier_epochs = std::iter::successors(previous(&end), previous).take(ReplicaLog::MAX_EARLIER_EPOCHS).collect();
    let former_end = partition.lost_log_end().map(|(last_epoch, offset)| ReplicaLogEnd { last_epoch, offset });
    let (high_watermark, end_recovery) = (partition.high_watermark(), partition.end_recovery());
    ReplicaLog { end, log_start, high_watermark, earlier_epochs, former_end, end_recovery }
}
