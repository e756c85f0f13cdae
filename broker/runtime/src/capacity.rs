// SPDX-License-Identifier: Apache-2.0
//! Derives from the limits of the process how many replicas and how much metadata a broker can hold. The controller
//! refuses more (docs/guides/operating.md, "Size of the cluster").
use odradek_metadata::{BrokerCapacity, MAX_METADATA_BYTES};

/// Each replica keeps its active segment open, and replicas may take this many eighths of the open files: 12,500 of
/// 20,000. The others are for connections, and for the older segments that are read.
const REPLICA_EIGHTHS: u64 = 5;
/// Memory limit for each replica. An idle one takes about 7 KiB.
const MEMORY_PER_REPLICA: u64 = 32 << 10;
/// The metadata may have this part of the memory limit. The controller has two images, and a snapshot copies one twice:
/// together about five times the size, or a third of the memory.
const METADATA_FRACTION: u64 = 16;
/// The metadata of 30,000 partitions is accepted with any memory limit.
const MIN_METADATA_BYTES: u64 = 8 << 20;

/// The capacity of a broker that may use these numbers of open files and bytes of memory.
pub(crate) fn of_broker(open_files: u64, memory_bytes: u64) -> BrokerCapacity {
    let replicas = (open_files / 8 * REPLICA_EIGHTHS).min(memory_bytes / MEMORY_PER_REPLICA);
    let metadata_bytes = (memory_bytes / METADATA_FRACTION).clamp(MIN_METADATA_BYTES, MAX_METADATA_BYTES as u64);
    // 0 would stand for unknown.
    BrokerCapacity {
        max_replicas: replicas.clamp(1, u32::MAX.into()) as u32,
        max_metadata_bytes: metadata_bytes as u32,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_scarcer_resource_limits_the_replicas() {
        let capacity = |files, mib: u64| {
            let BrokerCapacity { max_replicas, max_metadata_bytes } = of_broker(files, mib << 20);
            (max_replicas, max_metadata_bytes >> 20)
        };
        assert_eq!(capacity(20_000, 512), (12_500, 32));
        assert_eq!(capacity(1 << 20, 512), (16_384, 32));
        assert_eq!(capacity(1024, 1 << 20), (640, 128));
        assert_eq!(capacity(0, 0), (1, 8));
    }
}
