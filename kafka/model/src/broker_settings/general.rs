// SPDX-License-Identifier: Apache-2.0
//! The broker settings other than `group.*`.

use super::setting::{BrokerSetting, default_only, for_all_brokers, no_effect, obeyed};
use crate::SettingKind;

/// The setting that cordons a broker (KIP-1066).
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";

/// Maximum number of samples for quotas: each client has memory for them.
const MAX_QUOTA_SAMPLES: i64 = 100;
/// The lowest `segment.bytes` of any topic.
const MIN_SEGMENT_BYTES: i64 = 1_048_576;

pub(super) const SETTINGS: &[BrokerSetting] = &[
    obeyed(
        "allow.everyone.if.no.acl.found",
        SettingKind::Boolean,
        "false",
        "Whether all clients may use resources that have no ACL.",
    ),
    obeyed(
        "authorizer.class.name",
        SettingKind::OneOf(&["", "org.apache.kafka.metadata.authorizer.StandardAuthorizer"]),
        "",
        "org.apache.kafka.metadata.authorizer.StandardAuthorizer checks each request against the ACLs of the cluster; \
         if empty, all clients have full access.",
    ),
    obeyed(
        "auto.create.topics.enable",
        SettingKind::Boolean,
        "true",
        "Whether a Metadata request for an unknown topic creates it.",
    ),
    no_effect(
        "auto.leader.rebalance.enable",
        SettingKind::Boolean,
        "true",
        "Whether preferred leaders become leaders again.",
        "preferred leaders always become leaders again",
    ),
    no_effect(
        "background.threads",
        SettingKind::int_from(1),
        "10",
        "Number of threads for background tasks.",
        "threads are not configurable",
    )
    .dynamic(),
    obeyed(
        "connections.max.idle.ms",
        SettingKind::OrNegative(&SettingKind::Long { min: 0 }),
        "600000",
        "Connections without requests are closed after this time; -1 keeps them open.",
    )
    .at_least(1000),
    obeyed(
        "connections.max.reauth.ms",
        SettingKind::Long { min: i64::MIN },
        "0",
        "Clients that use SASL have to authenticate themselves again within this time. 0 means never, or when their credentials expire.",
    ),
    no_effect(
        "controlled.shutdown.enable",
        SettingKind::Boolean,
        "true",
        "Whether a broker gives up its leaderships before it stops.",
        "a broker always gives up its leaderships before it stops",
    ),
    obeyed(
        "controller.quota.window.num",
        SettingKind::int_from(1),
        "11",
        "Number of samples, the current one included, over which the quota controller_mutation_rate is measured.",
    )
    .at_most(MAX_QUOTA_SAMPLES),
    obeyed("controller.quota.window.size.seconds", SettingKind::int_from(1), "1", "Length of such a sample.")
        .at_most(3600),
    obeyed(
        CORDONED_LOG_DIRS,
        SettingKind::LogDirs,
        "",
        "Cordons the broker if it is * or the path of the broker's log directory: the broker gets no new replicas, and \
         has no vote on the metadata log.",
    )
    .dynamic_only(),
    obeyed(
        "default.replication.factor",
        SettingKind::Int { min: 1, max: 32767 },
        "1",
        "Replication factor of topics that are created without one.",
    ),
    obeyed(
        "delete.topic.enable",
        SettingKind::Boolean,
        "true",
        "Whether topics can be deleted. Set it on all brokers, since the current controller decides.",
    ),
    obeyed("fetch.max.bytes", SettingKind::int_from(1024), "57671680", "Maximum bytes of records in a Fetch response."),
    no_effect(
        "fetch.purgatory.purge.interval.requests",
        SettingKind::int_from(i32::MIN),
        "1000",
        "Number of waiting fetches after which completed ones are removed.",
        "completed requests are removed at once",
    ),
    obeyed(
        "follower.replication.throttled.rate",
        SettingKind::Long { min: 0 },
        "9223372036854775807",
        "Maximum bytes per second that followers fetch for throttled replicas and for those that a \
         reassignment adds.",
    )
    .dynamic(),
    no_effect(
        "leader.imbalance.check.interval.seconds",
        SettingKind::Long { min: 1 },
        "300",
        "Interval between checks of preferred leaders.",
        "the interval is fixed, and leaders also move back after a broker has returned",
    ),
    obeyed(
        "leader.replication.throttled.rate",
        SettingKind::Long { min: 0 },
        "9223372036854775807",
        "Maximum bytes per second that leaders send to throttled replicas outside the ISR.",
    )
    .dynamic(),
    for_all_brokers(obeyed(
        "legacy.produce.enable",
        SettingKind::Boolean,
        "true",
        "Whether brokers accept versions 0 to 2 of Produce, which clients from before Kafka 0.11 send. Not in Kafka.",
    )),
    // Without a pause, the cleaner would occupy a core.
    obeyed(
        "log.cleaner.backoff.ms",
        SettingKind::Long { min: 0 },
        "15000",
        "Pause of the log cleaner when there is no log to compact.",
    )
    .at_least(1)
    .dynamic(),
    obeyed(
        "log.cleaner.dedupe.buffer.size",
        // Kafka needs more than 1 MiB for each thread (`KafkaConfig.validateValues`).
        SettingKind::OrNegative(&SettingKind::Long { min: 1_048_577 }),
        "-1",
        "Memory for the keys of the log that is compacted, 30 bytes each; -1 derives it from the memory limit.",
    )
    .dynamic(),
    default_only("log.cleaner.enable", "true", "Whether compacted partitions are compacted.", "they always are"),
    no_effect(
        "log.cleaner.io.buffer.load.factor",
        SettingKind::Ratio,
        "0.9",
        "Maximum load of the log cleaner's buffer for keys.",
        "the load is fixed",
    )
    .dynamic(),
    no_effect(
        "log.cleaner.io.buffer.size",
        SettingKind::int_from(0),
        "524288",
        "Memory for the reads and writes of the log cleaner.",
        "the buffers are fixed",
    )
    .dynamic(),
    obeyed(
        "log.cleaner.io.max.bytes.per.second",
        SettingKind::Rate,
        "9223372036854775807",
        "Maximum bytes per second that the log cleaner reads and writes.",
    )
    .dynamic(),
    no_effect(
        "log.cleaner.threads",
        SettingKind::int_from(0),
        "1",
        "Number of threads that compact logs.",
        "one log is compacted at a time",
    )
    .dynamic(),
    // Each checkpoint costs an fsync.
    obeyed(
        "log.flush.offset.checkpoint.interval.ms",
        SettingKind::int_from(0),
        "60000",
        "Interval of the recovery checkpoint.",
    )
    .at_least(100),
    no_effect(
        "log.flush.start.offset.checkpoint.interval.ms",
        SettingKind::int_from(0),
        "60000",
        "Interval of the checkpoint of log start offsets.",
        "it is written with the recovery checkpoint",
    ),
    obeyed(
        "log.retention.check.interval.ms",
        SettingKind::Long { min: 1 },
        "300000",
        "Interval between checks for segments to delete.",
    ),
    obeyed(
        "log.scrubber.bytes.per.second",
        SettingKind::Long { min: 0 },
        "1048576",
        "Bytes per second that the scrubber reads to find damaged logs; 0 switches it off. Not in Kafka.",
    )
    .dynamic(),
    obeyed(
        "log.scrubber.interval.ms",
        SettingKind::Long { min: -1 },
        "-1",
        "Shortest time between the starts of two rounds of the scrubber; -1 is the time that it needs for 256 MiB, at \
         least a second. Not in Kafka.",
    )
    .dynamic(),
    obeyed(
        "log.segment.delete.delay.ms",
        SettingKind::Long { min: 0 },
        "60000",
        "Delay before the files of a deleted partition are removed.",
    ),
    obeyed(
        "max.connections",
        SettingKind::int_from(1),
        "2147483647",
        "Maximum connections of all listeners for clients. If not set, the memory limit determines it.",
    ),
    obeyed(
        "max.connections.per.ip",
        SettingKind::int_from(0),
        "2147483647",
        "Maximum connections of one address to all listeners for clients.",
    ),
    obeyed(
        "max.incremental.fetch.session.cache.slots",
        SettingKind::int_from(0),
        "1000",
        "Maximum number of fetch sessions. Clients without one send all their partitions in each request.",
    ),
    obeyed(
        "metrics.partition.series.max",
        SettingKind::int_from(0),
        "20000",
        "Maximum number of series with the size, offsets or lag of a partition. Beyond it, a broker reports sums for \
         each topic. Not in Kafka.",
    ),
    obeyed(
        "metrics.refresh.interval.ms",
        SettingKind::Int { min: 100, max: 3_600_000 },
        "15000",
        "Interval at which the lag of consumer groups, the volume and the progress of reassignments are measured for \
         the metrics. Not in Kafka.",
    ),
    no_effect(
        "num.io.threads",
        SettingKind::int_from(1),
        "8",
        "Number of threads that process requests.",
        "threads are not configurable",
    )
    .dynamic(),
    no_effect(
        "num.network.threads",
        SettingKind::int_from(1),
        "3",
        "Number of threads that serve sockets.",
        "threads are not configurable",
    )
    .dynamic(),
    obeyed(
        "num.partitions",
        SettingKind::Int { min: 1, max: 10_000 },
        "1",
        "Number of partitions of topics that are created without one.",
    ),
    no_effect(
        "num.recovery.threads.per.data.dir",
        SettingKind::int_from(1),
        "2",
        "Number of threads that recover logs.",
        "threads are not configurable",
    )
    .dynamic(),
    obeyed("num.replica.fetchers", SettingKind::int_from(1), "1", "Number of fetcher connections to each leader.")
        .at_most(64),
    obeyed(
        "offset.metadata.max.bytes",
        SettingKind::int_from(i32::MIN),
        "4096",
        "Maximum length of the metadata of a committed offset.",
    )
    .at_least(0),
    obeyed(
        "offsets.commit.timeout.ms",
        SettingKind::int_from(1),
        "5000",
        "How long an offset commit waits for the replicas of __consumer_offsets.",
    ),
    no_effect(
        "offsets.load.buffer.size",
        SettingKind::int_from(1),
        "5242880",
        "Size of the reads when groups are loaded.",
        "it is derived from the segments",
    ),
    obeyed(
        "offsets.retention.check.interval.ms",
        SettingKind::Long { min: 1 },
        "600000",
        "Interval between checks for expired offsets.",
    ),
    obeyed(
        "offsets.retention.minutes",
        SettingKind::int_from(1),
        "10080",
        "How long offsets are kept after their last commit, and after their group became empty.",
    ),
    obeyed(
        "offsets.topic.num.partitions",
        SettingKind::Int { min: 1, max: 1000 },
        "50",
        "Number of partitions of __consumer_offsets, which cannot change later.",
    ),
    no_effect(
        "offsets.topic.replication.factor",
        SettingKind::Int { min: 1, max: 32767 },
        "3",
        "Replication factor of __consumer_offsets.",
        "internal topics have up to three replicas, as there are brokers",
    ),
    // Kafka: 100 MiB, compacted. Here a partition is at most twice its live records plus one segment, and is read as a
    // whole at startup. 2 MiB limit this to 100 MiB for 50 partitions.
    obeyed("offsets.topic.segment.bytes", SettingKind::int_from(1), "2097152", "Segment size of __consumer_offsets.")
        .at_least(MIN_SEGMENT_BYTES),
    obeyed(
        "producer.id.expiration.check.interval.ms",
        SettingKind::int_from(1),
        "600000",
        "Interval between checks for expired producer ids. The same check deletes expired segments: it runs every \
         log.retention.check.interval.ms, unless you set this interval and it is shorter.",
    ),
    obeyed(
        "producer.id.expiration.ms",
        SettingKind::int_from(1),
        "86400000",
        "Idle time after which the state of a producer id expires.",
    ),
    no_effect(
        "producer.purgatory.purge.interval.requests",
        SettingKind::int_from(i32::MIN),
        "1000",
        "Number of waiting produces after which completed ones are removed.",
        "completed requests are removed at once",
    ),
    obeyed(
        "queued.max.request.bytes",
        SettingKind::Long { min: i64::MIN },
        "-1",
        "Memory budget for requests in progress; -1 derives it from the memory limit.",
    ),
    no_effect(
        "queued.max.requests",
        SettingKind::int_from(1),
        "500",
        "Maximum number of requests in progress.",
        "queued.max.request.bytes limits their memory",
    ),
    obeyed(
        "quota.window.num",
        SettingKind::int_from(1),
        "11",
        "Number of samples, the current one included, over which the other quotas of clients are measured.",
    )
    .at_most(MAX_QUOTA_SAMPLES),
    obeyed("quota.window.size.seconds", SettingKind::int_from(1), "1", "Length of such a sample.").at_most(3600),
    no_effect(
        "replica.alter.log.dirs.io.max.bytes.per.second",
        SettingKind::Long { min: 0 },
        "9223372036854775807",
        "Maximum bytes per second that are copied between data folders.",
        "a broker has one folder",
    )
    .dynamic(),
    obeyed(
        "replica.fetch.backoff.ms",
        SettingKind::int_from(0),
        "1000",
        "Back-off of a follower's partition after a fetch error.",
    ),
    obeyed(
        "replica.fetch.max.bytes",
        SettingKind::int_from(0),
        "1048576",
        "Maximum bytes of a partition in a follower's fetch.",
    ),
    // With 0 here or in replica.fetch.wait.max.ms, idle followers would fetch without a pause.
    obeyed(
        "replica.fetch.min.bytes",
        SettingKind::int_from(i32::MIN),
        "1",
        "Minimum bytes of a Fetch response to a follower.",
    )
    .at_least(1),
    obeyed(
        "replica.fetch.response.max.bytes",
        SettingKind::int_from(0),
        "10485760",
        "Maximum bytes of a Fetch response to a follower.",
    ),
    obeyed(
        "replica.fetch.wait.max.ms",
        SettingKind::int_from(i32::MIN),
        "500",
        "Maximum time that a leader waits for replica.fetch.min.bytes.",
    )
    .at_least(10),
    // Each checkpoint costs an fsync.
    obeyed(
        "replica.high.watermark.checkpoint.interval.ms",
        SettingKind::Long { min: i64::MIN },
        "5000",
        "Interval of the high watermark checkpoint.",
    )
    .at_least(100),
    obeyed(
        "replica.lag.time.max.ms",
        SettingKind::Long { min: 1 },
        "30000",
        "A follower that lags for longer is removed from the ISR.",
    ),
    no_effect(
        "replica.socket.receive.buffer.bytes",
        SettingKind::int_from(i32::MIN),
        "65536",
        "Size of the receive buffer of followers.",
        "the operating system chooses it",
    ),
    no_effect(
        "replica.socket.timeout.ms",
        SettingKind::int_from(i32::MIN),
        "30000",
        "Timeout of fetches of followers.",
        "the timeouts are fixed",
    ),
    no_effect(
        "request.timeout.ms",
        SettingKind::int_from(i32::MIN),
        "30000",
        "Timeout of requests between brokers.",
        "the timeouts are fixed",
    ),
    obeyed(
        "sasl.oauthbearer.jwks.endpoint.refresh.ms",
        SettingKind::Long { min: 1 },
        "3600000",
        "Interval between fetches of an OAuth provider's keys. An unknown key is fetched at once.",
    ),
    obeyed(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.max.ms",
        SettingKind::Long { min: 1 },
        "10000",
        "Maximum pause after failed fetches of an OAuth provider's keys.",
    ),
    obeyed(
        "sasl.oauthbearer.jwks.endpoint.retry.backoff.ms",
        SettingKind::Long { min: i64::MIN },
        "100",
        "Pause after the first failed fetch of an OAuth provider's keys. It doubles with each failure.",
    )
    .at_least(1),
    obeyed(
        "share.coordinator.state.topic.min.isr",
        SettingKind::Int { min: 1, max: 32767 },
        "2",
        "Minimum number of in-sync replicas of __share_group_state.",
    ),
    obeyed(
        "share.coordinator.state.topic.num.partitions",
        SettingKind::Int { min: 1, max: 1000 },
        "50",
        "Number of partitions of __share_group_state, which cannot change later.",
    ),
    no_effect(
        "share.coordinator.state.topic.replication.factor",
        SettingKind::Int { min: 1, max: 32767 },
        "3",
        "Replication factor of __share_group_state.",
        "internal topics have up to three replicas, as there are brokers",
    ),
    // Kafka: 100 MiB. As for offsets.topic.segment.bytes.
    obeyed(
        "share.coordinator.state.topic.segment.bytes",
        SettingKind::int_from(1),
        "2097152",
        "Segment size of __share_group_state.",
    )
    .at_least(MIN_SEGMENT_BYTES),
    no_effect(
        "socket.receive.buffer.bytes",
        SettingKind::int_from(i32::MIN),
        "102400",
        "Size of the receive buffer of sockets.",
        "the operating system chooses it",
    ),
    obeyed("socket.request.max.bytes", SettingKind::int_from(1), "104857600", "Maximum size of a request."),
    no_effect(
        "socket.send.buffer.bytes",
        SettingKind::int_from(i32::MIN),
        "102400",
        "Size of the send buffer of sockets.",
        "the operating system chooses it",
    ),
    obeyed(
        "super.users",
        SettingKind::Principals,
        "",
        "Principals with full access, whatever the ACLs say, separated by semicolons: User:admin;User:operator.",
    ),
    obeyed(
        "transaction.abort.timed.out.transaction.cleanup.interval.ms",
        SettingKind::int_from(1),
        "10000",
        "Interval between checks for transactions that have exceeded their timeout.",
    ),
    // Kafka: 900000. Flink asks for one hour by default.
    obeyed(
        "transaction.max.timeout.ms",
        SettingKind::int_from(1),
        "3600000",
        "Maximum timeout of a transaction that a producer may ask for.",
    ),
    obeyed(
        "transaction.remove.expired.transaction.cleanup.interval.ms",
        SettingKind::int_from(1),
        "3600000",
        "Interval between checks for expired transactional ids.",
    ),
    obeyed(
        "transaction.state.log.min.isr",
        SettingKind::int_from(1),
        "2",
        "Minimum number of in-sync replicas of __transaction_state.",
    ),
    obeyed(
        "transaction.state.log.num.partitions",
        SettingKind::Int { min: 1, max: 1000 },
        "50",
        "Number of partitions of __transaction_state, which cannot change later.",
    ),
    no_effect(
        "transaction.state.log.replication.factor",
        SettingKind::Int { min: 1, max: 32767 },
        "3",
        "Replication factor of __transaction_state.",
        "internal topics have up to three replicas, as there are brokers",
    ),
    // Kafka: 100 MiB. As for offsets.topic.segment.bytes.
    obeyed(
        "transaction.state.log.segment.bytes",
        SettingKind::int_from(1),
        "2097152",
        "Segment size of __transaction_state.",
    )
    .at_least(MIN_SEGMENT_BYTES),
    obeyed(
        "transactional.id.expiration.ms",
        SettingKind::int_from(1),
        "604800000",
        "Time after which unused transactional ids expire.",
    ),
    // KIP-966: 300000.
    obeyed(
        "unclean.recovery.timeout.ms",
        SettingKind::Long { min: 0 },
        "120000",
        "If all replicas of a partition lost power, the controller waits this long for those that are \
         missing. Then it elects the most advanced replica that is present, if the last leader is present \
         too. If all replicas were killed, it waits at most this long to compare their logs.",
    ),
];
