// SPDX-License-Identifier: Apache-2.0
//! The topic that holds a copy of the audit log.

/// Only brokers write to it. It has one partition, and [`AUDIT_TOPIC_SETTINGS`] whatever its creator asks for.
pub const AUDIT_TOPIC: &str = "__odradek_audit";

/// Each setting that deletes records is set, so that no default of the cluster can shorten the log. It keeps 30 days, and at most
/// 1 GiB: about three million lines, and a tenth of a small volume.
pub const AUDIT_TOPIC_SETTINGS: [(&str, &str); 6] = [
    ("cleanup.policy", "delete"),
    ("retention.ms", "2592000000"),
    ("retention.bytes", "1073741824"),
    ("segment.bytes", "67108864"),
    ("segment.ms", "86400000"),
    ("unclean.leader.election.enable", "false"),
];
