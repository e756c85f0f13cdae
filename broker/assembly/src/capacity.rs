// SPDX-License-Identifier: Apache-2.0
//! Computes how many replicas and how much metadata a broker can hold, from the limits of its process and its volume.
//!
//! The controller rejects changes that would exceed this capacity (docs/guides/operating.md, "Size of the cluster").
//! This module also divides the process's limit of open files between connections and log segments.
use odradek_metadata::{BrokerCapacity, MAX_METADATA_BYTES};

/// Replicas of a broker with any memory limit. With the longest names their checkpoints have 56 MB, and a start reads
/// 64 MiB.
const MAX_REPLICAS: u64 = 200_000;
/// Memory limit for each replica. An idle one takes about 5 KiB, and up to 7 KiB during a start.
const MEMORY_PER_REPLICA: u64 = 16 << 10;
/// The metadata may have this part of the memory limit. The controller has two images, and a snapshot copies one twice:
/// together about five times the size, or a third of the memory.
const METADATA_FRACTION: u64 = 16;
/// The metadata of 30,000 partitions is accepted with any memory limit.
const MIN_METADATA_BYTES: u64 = 8 << 20;

/// The limits of open files by their use. A sixteenth is left for the metadata log, connections to other brokers, spare
/// connections, and files that are open for one operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct OpenFilePlan {
    pub(crate) client_connections: usize,
    /// Each other broker has about 20.
    pub(crate) broker_connections: usize,
    pub(crate) active_segments: usize,
    pub(crate) sealed_segments: usize,
    /// Segments that responses send from. They stay open even if they leave their cache or are deleted.
    pub(crate) responses: usize,
}

impl OpenFilePlan {
    /// For one of the `brokers` of a process that may open `limit` files. They divide only the files of segments: all clients
    /// may connect to the same broker.
    pub(crate) fn new(limit: u64, brokers: u64) -> Self {
        let part = |divisor: u64| usize::try_from(limit / divisor).unwrap_or(usize::MAX).max(1);
        Self {
            client_connections: part(2),
            broker_connections: part(8),
            active_segments: part(4 * brokers),
            sealed_segments: part(32 * brokers),
            responses: part(32 * brokers),
        }
    }

    /// The connections on which clients can log in while the broker is full: a quarter of the sixteenth that is left.
    pub(crate) fn spare_connections(&self) -> usize {
        self.client_connections.div_ceil(32)
    }
}

/// The capacity of a broker that may use this many bytes of memory.
pub(crate) fn of_broker(memory_bytes: u64) -> BrokerCapacity {
    let replicas = memory_bytes / MEMORY_PER_REPLICA;
    let metadata_bytes = (memory_bytes / METADATA_FRACTION).clamp(MIN_METADATA_BYTES, MAX_METADATA_BYTES as u64);
    // 0 would stand for unknown.
    BrokerCapacity { max_replicas: replicas.clamp(1, MAX_REPLICAS) as u32, max_metadata_bytes: metadata_bytes as u32 }
}

/// Lowers the capacity to the replicas for which the volume has inodes; `None` if its file system reports none.
pub(crate) fn limit_by_inodes(capacity: BrokerCapacity, volume_replicas: Option<u64>) -> BrokerCapacity {
    let Some(replicas) = volume_replicas.filter(|replicas| *replicas < u64::from(capacity.max_replicas)) else {
        return capacity;
    };
    tracing::info!(replicas, "the inodes of the volume limit the number of replicas of this broker");
    BrokerCapacity { max_replicas: replicas.max(1) as u32, ..capacity }
}

/// The limit of small segments, for the capacity that the memory allows and the replicas for which the volume has inodes.
///
/// A segment takes about 512 bytes, so four for each replica take an eighth of the memory. It also takes up to five inodes,
/// and a replica stands for eight, so one segment for two replicas takes less than a third of the inodes.
pub(crate) fn max_small_segments(capacity: BrokerCapacity, volume_replicas: Option<u64>) -> usize {
    (4 * u64::from(capacity.max_replicas)).min(volume_replicas.map_or(u64::MAX, |replicas| replicas / 2)) as usize
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_limits_the_replicas() {
        let capacity = |mib: u64| {
            let BrokerCapacity { max_replicas, max_metadata_bytes } = of_broker(mib << 20);
            (max_replicas, max_metadata_bytes >> 20)
        };
        assert_eq!(capacity(512), (32_768, 32));
        assert_eq!(capacity(1 << 20), (200_000, 128));
        assert_eq!(capacity(0), (1, 8));
    }

    #[test]
    fn inodes_limit_the_replicas_if_the_file_system_reports_them() {
        let replicas = |of_volume| limit_by_inodes(of_broker(512 << 20), of_volume).max_replicas;
        assert_eq!([None, Some(0), Some(7680), Some(u64::MAX)].map(replicas), [32_768, 1, 7680, 32_768]);
    }

    #[test]
    fn connections_and_segments_together_leave_open_files() {
        let OpenFilePlan { client_connections, broker_connections, active_segments, sealed_segments, responses } =
            OpenFilePlan::new(4096, 1);
        assert_eq!(client_connections + broker_connections + active_segments + sealed_segments + responses, 4096 - 256);
        assert_eq!(OpenFilePlan::new(4096, 4).active_segments, active_segments / 4);
    }
}
