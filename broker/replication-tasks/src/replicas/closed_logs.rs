// SPDX-License-Identifier: Apache-2.0
//! Chooses the logs that a clean stop lists in `closed-logs`, and the order in which the next start opens them.
use std::cmp::Reverse;

use odradek_log::ClosedLog;
use odradek_partition::Partition;

use super::Replicas;

/// Whether all clients get the log end as the latest offset, and the log needs no repair.
fn is_stable_and_intact(partition: &Partition) -> bool {
    partition.last_stable_offset() == partition.log_end_offset() && !partition.reader().is_damaged()
}

impl Replicas {
    /// The closed logs that the next start may defer, busiest first. A log that this process has not opened is left out,
    /// so no log stays unchecked over two starts.
    pub(super) fn logs_to_defer(&self) -> Vec<ClosedLog> {
        let (image, loads) = (self.image(), self.load.partitions());
        let mut logs = Vec::new();
        for replica in self.all() {
            let key = replica.key();
            if self.folder.may_defer((image.as_ref(), self.id), key) && replica.inspect(is_stable_and_intact) {
                logs.push(ClosedLog { key, end_offset: replica.log_end(), size_bytes: replica.size_bytes() });
            }
        }
        // Logs with similar loads stay ordered by topic, because each step copies the replica lists of its topics.
        logs.sort_by_cached_key(|log| {
            let load = loads.get(&log.key).map_or(0, |load| load.written.short.saturating_add(load.read.short));
            Reverse(load.checked_ilog2())
        });
        logs.split_off(self.folder.logs_opened_at_start.min(logs.len()))
    }
}
