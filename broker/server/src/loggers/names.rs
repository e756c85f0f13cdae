// SPDX-License-Identifier: Apache-2.0
//! The names of the loggers. A logger is a prefix of the targets of log lines, which are the paths of Rust modules.

/// Kafka's name for the logger of all lines. Its target is the empty prefix.
pub(crate) const ROOT_LOGGER: &str = "root";

/// The prefix of all crates, and the crates of the broker that log.
const CRATES: &[&str] = &[
    "odradek",
    "odradek_assembly",
    "odradek_coordinator",
    "odradek_coordinator_tasks",
    "odradek_groups",
    "odradek_log",
    "odradek_metadata",
    "odradek_net",
    "odradek_partition",
    "odradek_peers",
    "odradek_platform",
    "odradek_quorum",
    "odradek_quorum_kubernetes",
    "odradek_replication",
    "odradek_replication_tasks",
    "odradek_server",
    "odradek_transactions",
];

/// Loggers of Kafka that runbooks and tests name, each with the target that logs the same kind of events.
const KAFKA_LOGGERS: &[(&str, &str)] = &[
    ("kafka", "odradek"),
    ("kafka.authorizer.logger", "odradek_server::authorization"),
    ("kafka.cluster.Partition", "odradek_partition"),
    ("kafka.cluster.Replica", "odradek_partition"),
    ("kafka.controller", "odradek_metadata::controller"),
    ("kafka.coordinator.transaction", "odradek_transactions"),
    ("kafka.log.LogCleaner", "odradek_replication_tasks::log_cleaner"),
    ("kafka.network.SocketServer", "odradek_net"),
    ("kafka.server.ControllerServer", "odradek_assembly::metadata_node"),
    ("kafka.server.KafkaApis", "odradek_server::api"),
    ("kafka.server.KafkaRequestHandler", "odradek_server::dispatch"),
    ("kafka.server.ReplicaFetcherThread", "odradek_replication_tasks::replication::fetching"),
    ("kafka.server.ReplicaManager", "odradek_replication_tasks::replica_manager"),
    ("org.apache.kafka", "odradek"),
    ("org.apache.kafka.controller", "odradek_metadata::controller"),
    ("org.apache.kafka.coordinator.group", "odradek_groups"),
    ("org.apache.kafka.raft", "odradek_quorum"),
    ("org.apache.kafka.server.quota.ClientQuotaManager$ThrottledChannelReaper", "odradek_server::client_quotas"),
    ("org.apache.kafka.storage.internals.log.LogCleaner", "odradek_replication_tasks::log_cleaner"),
    ("state.change.logger", "odradek_metadata::controller::transition"),
];

/// The loggers that exist even if no level is configured for them. A name may occur twice.
pub(super) fn built_in() -> Vec<&'static str> {
    let mut names: Vec<&str> = vec![ROOT_LOGGER];
    names.extend_from_slice(CRATES);
    for &(name, target) in KAFKA_LOGGERS {
        names.extend([name, target]);
    }
    names
}

/// The prefix of targets that a logger stands for.
pub(super) fn target(logger: &str) -> &str {
    match KAFKA_LOGGERS.iter().find(|(name, _)| *name == logger) {
        Some(&(_, target)) => target,
        None if logger == ROOT_LOGGER => "",
        None => logger,
    }
}
