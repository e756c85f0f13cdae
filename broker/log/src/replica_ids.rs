// SPDX-License-Identifier: Apache-2.0
//! The format of the file `replica-ids` (docs/protocol/log.md, "A log without a topic id").
//!
//! Each line contains a topic id, its partition indexes, and their sum as a checksum. A damaged id matches no topic.

use odradek_model::{TopicId, TopicIdPartition};
use std::collections::{BTreeMap, BTreeSet};

/// The replicas that have opened a log on a volume.
pub type ReplicaIds = BTreeSet<TopicIdPartition>;

fn checksum(partitions: &[i32]) -> i32 {
    partitions.iter().copied().fold(0, i32::wrapping_add)
}

/// Returns the content of the file.
pub fn encode_replica_ids(ids: &ReplicaIds) -> String {
    let mut topics: BTreeMap<TopicId, Vec<i32>> = BTreeMap::new();
    for key in ids {
        topics.entry(key.topic).or_default().push(key.partition);
    }
    let mut lines = Vec::new();
    for (topic, partitions) in topics {
        let indexes: Vec<String> = partitions.iter().map(i32::to_string).collect();
        lines.push(format!("{topic} {} {}\n", indexes.join(" "), checksum(&partitions)));
    }
    lines.concat()
}

/// Returns the replicas in the intact lines of the file.
pub fn decode_replica_ids(bytes: &[u8]) -> ReplicaIds {
    String::from_utf8_lossy(bytes).lines().filter_map(decode_line).flatten().collect()
}

fn decode_line(line: &str) -> Option<Vec<TopicIdPartition>> {
    let mut fields = line.split(' ');
    let topic: TopicId = fields.next()?.parse().ok()?;
    let mut partitions = fields.map(|field| field.parse().ok()).collect::<Option<Vec<i32>>>()?;
    let is_intact = partitions.pop()? == checksum(&partitions);
    is_intact.then(|| partitions.into_iter().map(|partition| TopicIdPartition { topic, partition }).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_damaged_file_lists_no_other_partition_of_a_topic() {
        let topic = "AQEBAQEBAQEBAQEBAQEBAQ".parse().expect("a topic id");
        let ids = ReplicaIds::from([0, 3, 14].map(|partition| TopicIdPartition { topic, partition }));
        let bytes = encode_replica_ids(&ids).into_bytes();
        assert_eq!(decode_replica_ids(&bytes), ids);
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert!(
                decode_replica_ids(&flipped).iter().all(|key| key.topic != topic || ids.contains(key)),
                "bit {bit}"
            );
            assert!(decode_replica_ids(&bytes[..bit / 8]).is_subset(&ids), "{} bytes", bit / 8);
        }
    }
}
