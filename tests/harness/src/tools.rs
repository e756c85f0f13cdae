// SPDX-License-Identifier: Apache-2.0
//! The main classes of Apache Kafka's command line tools, with the names of their scripts.

/// `kafka-topics`.
pub const TOPICS: &str = "org.apache.kafka.tools.TopicCommand";
/// `kafka-configs`.
pub const CONFIGS: &str = "org.apache.kafka.tools.ConfigCommand";
/// `kafka-consumer-groups`.
pub const CONSUMER_GROUPS: &str = "org.apache.kafka.tools.consumer.group.ConsumerGroupCommand";
/// `kafka-streams-groups`.
pub const STREAMS_GROUPS: &str = "org.apache.kafka.tools.streams.StreamsGroupCommand";
/// `kafka-share-groups`.
pub const SHARE_GROUPS: &str = "org.apache.kafka.tools.consumer.group.ShareGroupCommand";
/// `kafka-console-share-consumer`.
pub const CONSOLE_SHARE_CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleShareConsumer";
/// `kafka-verifiable-share-consumer`.
pub const VERIFIABLE_SHARE_CONSUMER: &str = "org.apache.kafka.tools.VerifiableShareConsumer";
/// `kafka-share-consumer-perf-test`.
pub const SHARE_CONSUMER_PERFORMANCE: &str = "org.apache.kafka.tools.ShareConsumerPerformance";
/// `kafka-groups`.
pub const GROUPS: &str = "org.apache.kafka.tools.GroupsCommand";
/// `kafka-delete-records`.
pub const DELETE_RECORDS: &str = "org.apache.kafka.tools.DeleteRecordsCommand";
/// `kafka-acls`.
pub const ACLS: &str = "org.apache.kafka.tools.AclCommand";
/// `kafka-get-offsets`.
pub const GET_OFFSETS: &str = "org.apache.kafka.tools.GetOffsetShell";
/// `kafka-log-dirs`.
pub const LOG_DIRS: &str = "org.apache.kafka.tools.LogDirsCommand";
/// `kafka-reassign-partitions`.
pub const REASSIGN_PARTITIONS: &str = "org.apache.kafka.tools.reassign.ReassignPartitionsCommand";
/// `kafka-leader-election`.
pub const LEADER_ELECTION: &str = "org.apache.kafka.tools.LeaderElectionCommand";
/// `kafka-cluster`.
pub const CLUSTER: &str = "org.apache.kafka.tools.ClusterTool";
/// `kafka-broker-api-versions`.
pub const BROKER_API_VERSIONS: &str = "org.apache.kafka.tools.BrokerApiVersionsCommand";
/// `kafka-transactions`.
pub const TRANSACTIONS: &str = "org.apache.kafka.tools.TransactionsCommand";
/// `kafka-metadata-quorum`.
pub const METADATA_QUORUM: &str = "org.apache.kafka.tools.MetadataQuorumCommand";
/// `kafka-replica-verification`, which is deprecated in Apache Kafka.
pub const REPLICA_VERIFICATION: &str = "org.apache.kafka.tools.ReplicaVerificationTool";
/// `kafka-console-producer`.
pub const CONSOLE_PRODUCER: &str = "org.apache.kafka.tools.ConsoleProducer";
/// `kafka-console-consumer`.
pub const CONSOLE_CONSUMER: &str = "org.apache.kafka.tools.consumer.ConsoleConsumer";
/// `kafka-dump-log`.
pub const DUMP_LOG: &str = "org.apache.kafka.tools.DumpLogSegments";
/// A test of compaction, which has no script.
pub const LOG_COMPACTION_TESTER: &str = "org.apache.kafka.tools.LogCompactionTester";
