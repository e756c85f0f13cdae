// SPDX-License-Identifier: Apache-2.0
//! The file `closed-logs`, in which a clean stop lists the logs that the next start may open late
//! (docs/protocol/replication.md, "A start with many logs").
//!
//! It is a text checkpoint. The first entry is the broker epoch of the stop, the last one is a checksum, and each entry
//! between them describes a log.

use crate::checkpoint::{checkpoint_lines, checkpoint_text, checksum};
use odradek_model::{BrokerEpoch, Offset, TopicIdPartition};

/// The name of the file in the data directory.
pub const CLOSED_LOGS: &str = "closed-logs";

/// A log as a clean stop has left it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ClosedLog {
    /// The partition.
    pub key: TopicIdPartition,
    /// The log end offset, which is also the high watermark and the last stable offset.
    pub end_offset: Offset,
    /// The size of all segments.
    pub size_bytes: u64,
}

/// Returns the content of the file for the stop with this broker epoch.
pub fn encode_closed_logs(epoch: BrokerEpoch, logs: &[ClosedLog]) -> String {
    let line =
        |log: &ClosedLog| format!("{} {} {} {}", log.key.topic, log.key.partition, log.end_offset, log.size_bytes);
    let mut lines = vec![epoch.to_string()];
    lines.extend(logs.iter().map(line));
    lines.push(checksum(lines.iter().map(String::as_str)).to_string());
    checkpoint_text(lines.into_iter())
}

/// Returns the logs in their stored order, or `None` if the file is corrupt or was written by another stop.
pub fn decode_closed_logs(epoch: BrokerEpoch, bytes: &[u8]) -> Option<Vec<ClosedLog>> {
    let mut lines: Vec<&str> = checkpoint_lines(bytes)?.collect();
    let stored_checksum: u64 = lines.pop()?.parse().ok()?;
    let stored_epoch: BrokerEpoch = lines.first()?.parse().ok()?;
    if stored_checksum != checksum(lines.iter().copied()) || stored_epoch != epoch {
        return None;
    }
    lines.into_iter().skip(1).map(parse_log).collect()
}

fn parse_log(line: &str) -> Option<ClosedLog> {
    let mut fields = line.split(' ');
    let key = TopicIdPartition { topic: fields.next()?.parse().ok()?, partition: fields.next()?.parse().ok()? };
    let log = ClosedLog { key, end_offset: fields.next()?.parse().ok()?, size_bytes: fields.next()?.parse().ok()? };
    fields.next().is_none().then_some(log)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_intact_file_of_the_same_stop_is_accepted() {
        let topic = "AQEBAQEBAQEBAQEBAQEBAQ".parse().expect("a topic id");
        let log = |partition| ClosedLog { key: TopicIdPartition { topic, partition }, end_offset: 15, size_bytes: 270 };
        let logs = vec![log(3), log(0)];
        let bytes = encode_closed_logs(7, &logs).into_bytes();
        assert_eq!(decode_closed_logs(7, &bytes), Some(logs));
        assert_eq!(decode_closed_logs(8, &bytes), None);
        for bit in 0..bytes.len() * 8 {
            let mut flipped = bytes.clone();
            flipped[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(decode_closed_logs(7, &flipped), None, "bit {bit}");
            assert_eq!(decode_closed_logs(7, &bytes[..bit / 8]), None, "{} bytes", bit / 8);
        }
    }
}
