// SPDX-License-Identifier: Apache-2.0
//! Kafka's broker settings that have no counterpart in Odradek, and therefore no default.
//!
//! Such a setting is accepted with a notice, so that existing configurations work. It is rejected if its author would
//! rely on a protection that does not exist, if another field determines the same thing, or if it holds a secret.

use self::Treatment::{Ignored, IgnoredDynamic, RejectedExcept};
use crate::SettingKind::{self, Boolean, Int, Long, Text};

/// Stands for all settings with the prefix of a listener, such as `listener.name.external.ssl.client.auth`.
const LISTENER_SETTINGS: &str = "listener.name.*";

/// A broker setting of Kafka that brokers never read.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct UnusedSetting {
    /// Kafka's name. A name that ends in `*` stands for all settings with that prefix.
    pub name: &'static str,
    pub treatment: Treatment,
    /// Why the setting has no effect, or why it is rejected.
    pub reason: &'static str,
    /// Whether the setting concerns the identity, the directories or the listeners of a node. Nearly every configuration
    /// of Kafka contains such settings.
    pub is_for_node: bool,
}

/// Which values of an [`UnusedSetting`] are accepted.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Treatment {
    /// The configuration may contain any value of this kind.
    Ignored(SettingKind),
    /// Any value of this kind is accepted, even as a dynamic setting.
    IgnoredDynamic(SettingKind),
    /// The configuration may contain only an empty value or one of these, which ask for nothing that brokers lack.
    RejectedExcept(&'static [&'static str]),
}

impl UnusedSetting {
    /// All of these settings. Settings with the same reason follow each other.
    pub fn all() -> impl Iterator<Item = Self> {
        REJECTED_SETTINGS.iter().chain(IGNORED_SETTINGS).flat_map(|&Section { reason, is_for_node, settings }| {
            settings.iter().map(move |&(name, treatment)| Self { name, treatment, reason, is_for_node })
        })
    }

    pub fn find(name: &str) -> Option<Self> {
        Self::all().find(|setting| match setting.name.strip_suffix('*') {
            Some(prefix) => name.starts_with(prefix),
            None => setting.name == name,
        })
    }

    /// The type and the valid values; `None` if the setting is rejected.
    pub fn kind(&self) -> Option<SettingKind> {
        match self.treatment {
            Ignored(kind) | IgnoredDynamic(kind) => Some(kind),
            RejectedExcept(_) => None,
        }
    }

    /// Checks the value in a broker's configuration.
    ///
    /// # Errors
    /// Returns why the value is rejected. The message never contains the value, which may be a password.
    pub fn check(&self, value: &str) -> Result<(), String> {
        match self.treatment {
            Ignored(kind) | IgnoredDynamic(kind) => kind.normalize(value).map(drop),
            RejectedExcept(harmless) => {
                let value: String = value.split_whitespace().collect();
                if value.is_empty() || harmless.iter().any(|harmless| harmless.eq_ignore_ascii_case(&value)) {
                    Ok(())
                } else {
                    Err(format!("{}; remove it", self.reason))
                }
            }
        }
    }
}

/// Settings with the same reason.
struct Section {
    reason: &'static str,
    is_for_node: bool,
    settings: &'static [(&'static str, Treatment)],
}

const REJECTED: Treatment = RejectedExcept(&[]);
const SHORT: SettingKind = Int { min: -32_768, max: 32_767 };
const INT: SettingKind = int(i32::MIN);
const LONG: SettingKind = long(i64::MIN);

const fn int(min: i32) -> SettingKind {
    SettingKind::int_from(min)
}

const fn long(min: i64) -> SettingKind {
    Long { min }
}

const REJECTED_SETTINGS: &[Section] = &[
    Section {
        reason: "the Cluster, the configuration file and odradek dev have their own fields or options for the id, \
                 the rack and the data directory of a broker",
        is_for_node: true,
        settings: &[
            ("broker.id", REJECTED),
            ("broker.rack", REJECTED),
            ("log.dir", REJECTED),
            ("log.dirs", REJECTED),
            ("node.id", REJECTED),
        ],
    },
    Section {
        reason: "every node is a broker, and the brokers elect a controller among themselves",
        is_for_node: true,
        settings: &[
            ("controller.quorum.bootstrap.servers", REJECTED),
            ("controller.quorum.voters", REJECTED),
            ("process.roles", RejectedExcept(&["broker,controller", "controller,broker"])),
        ],
    },
    Section {
        reason: "the Cluster, the configuration file and odradek dev have their own fields or options for listeners \
                 and their security",
        is_for_node: true,
        settings: &[
            ("advertised.listeners", REJECTED),
            (LISTENER_SETTINGS, REJECTED),
            ("listener.security.protocol.map", REJECTED),
            ("listeners", REJECTED),
            ("sasl.enabled.mechanisms", REJECTED),
            ("sasl.jaas.config", REJECTED),
            ("sasl.oauthbearer.clock.skew.seconds", RejectedExcept(&["30"])),
            ("sasl.oauthbearer.expected.audience", REJECTED),
            ("sasl.oauthbearer.expected.issuer", REJECTED),
            ("sasl.oauthbearer.jwks.endpoint.url", REJECTED),
            ("sasl.oauthbearer.sub.claim.name", RejectedExcept(&["sub"])),
            ("security.inter.broker.protocol", RejectedExcept(&["PLAINTEXT"])),
            ("ssl.client.auth", RejectedExcept(&["none"])),
            ("ssl.key.password", REJECTED),
            ("ssl.keystore.certificate.chain", REJECTED),
            ("ssl.keystore.key", REJECTED),
            ("ssl.keystore.location", REJECTED),
            ("ssl.keystore.password", REJECTED),
            ("ssl.principal.mapping.rules", RejectedExcept(&["DEFAULT"])),
            ("ssl.truststore.certificates", REJECTED),
            ("ssl.truststore.location", REJECTED),
            ("ssl.truststore.password", REJECTED),
        ],
    },
    Section {
        reason: "brokers accept TLS 1.2 and 1.3, with fixed cipher suites and their own cryptography",
        is_for_node: true,
        settings: &[
            ("security.providers", REJECTED),
            ("ssl.cipher.suites", REJECTED),
            ("ssl.enabled.protocols", RejectedExcept(&["TLSv1.2,TLSv1.3", "TLSv1.3,TLSv1.2"])),
            ("ssl.engine.factory.class", REJECTED),
            ("ssl.provider", REJECTED),
        ],
    },
    Section {
        reason: "brokers run no plugins, so the checks of this class would be missing from each login",
        is_for_node: true,
        settings: &[
            (
                "sasl.oauthbearer.jwt.validator.class",
                RejectedExcept(&["org.apache.kafka.common.security.oauthbearer.DefaultJwtValidator"]),
            ),
            ("sasl.server.callback.handler.class", REJECTED),
        ],
    },
    Section {
        reason: "brokers request no OAuth tokens, and do not store a secret that they never use",
        is_for_node: true,
        settings: &[
            ("sasl.oauthbearer.assertion.private.key.passphrase", REJECTED),
            ("sasl.oauthbearer.client.credentials.client.secret", REJECTED),
        ],
    },
    Section {
        reason: "brokers run no plugins, so the rules of this class would not apply",
        is_for_node: false,
        settings: &[
            ("alter.config.policy.class.name", REJECTED),
            ("client.quota.callback.class", REJECTED),
            ("create.topic.policy.class.name", REJECTED),
            (
                "principal.builder.class",
                RejectedExcept(&["org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"]),
            ),
        ],
    },
    Section {
        reason: "brokers limit connections only by max.connections, max.connections.per.ip and their resources",
        is_for_node: false,
        settings: &[
            ("max.connection.creation.rate", RejectedExcept(&["2147483647"])),
            ("max.connections.per.ip.overrides", REJECTED),
        ],
    },
    Section {
        reason: "a failed login is always delayed by 100 ms",
        is_for_node: false,
        settings: &[("connection.failed.authentication.delay.ms", RejectedExcept(&["0", "100"]))],
    },
    Section {
        reason: "delegation tokens are not supported",
        is_for_node: false,
        settings: &[("delegation.token.secret.key", REJECTED)],
    },
];

const IGNORED_SETTINGS: &[Section] = &[
    Section {
        reason: "a consumer with client.rack always reads from an in-sync replica in its rack, if there is one",
        is_for_node: false,
        settings: &[("replica.selector.class", Ignored(Text))],
    },
    Section {
        reason: "a new replica of a tiered partition skips the records that are in the bucket anyway",
        is_for_node: false,
        settings: &[("follower.fetch.last.tiered.offset.enable", IgnoredDynamic(Boolean))],
    },
    Section {
        reason: "the threads, caches, quota windows and jitter of tiered storage are not configurable",
        is_for_node: false,
        settings: &[
            ("remote.log.index.file.cache.total.size.bytes", IgnoredDynamic(long(1))),
            ("remote.log.index.file.cache.ttl.ms", Ignored(long(-1))),
            ("remote.log.manager.copier.thread.pool.size", IgnoredDynamic(int(1))),
            ("remote.log.manager.copy.quota.window.num", Ignored(int(1))),
            ("remote.log.manager.copy.quota.window.size.seconds", Ignored(int(1))),
            ("remote.log.manager.expiration.thread.pool.size", IgnoredDynamic(int(1))),
            ("remote.log.manager.fetch.quota.window.num", Ignored(int(1))),
            ("remote.log.manager.fetch.quota.window.size.seconds", Ignored(int(1))),
            ("remote.log.manager.follower.thread.pool.size", IgnoredDynamic(int(1))),
            ("remote.log.manager.task.retry.jitter", Ignored(Text)),
            ("remote.log.manager.thread.pool.size", Ignored(int(1))),
            ("remote.log.reader.max.pending.tasks", Ignored(int(1))),
            ("remote.log.reader.threads", IgnoredDynamic(int(1))),
        ],
    },
    Section {
        reason: "tiered storage needs no plugins, and the field tieredStorage configures its object store",
        is_for_node: false,
        settings: &[
            ("remote.log.metadata.custom.metadata.max.bytes", Ignored(int(0))),
            ("remote.log.metadata.manager.class.name", Ignored(Text)),
            ("remote.log.metadata.manager.class.path", Ignored(Text)),
            ("remote.log.metadata.manager.impl.prefix", Ignored(Text)),
            ("remote.log.metadata.manager.listener.name", Ignored(Text)),
            ("remote.log.storage.manager.class.name", Ignored(Text)),
            ("remote.log.storage.manager.class.path", Ignored(Text)),
            ("remote.log.storage.manager.impl.prefix", Ignored(Text)),
            ("rlmm.config.*", Ignored(Text)),
            ("rsm.config.*", Ignored(Text)),
        ],
    },
    Section {
        reason: "delegation tokens are not supported",
        is_for_node: false,
        settings: &[
            ("delegation.token.expiry.check.interval.ms", Ignored(long(1))),
            ("delegation.token.expiry.time.ms", Ignored(long(1))),
            ("delegation.token.max.lifetime.ms", Ignored(long(1))),
        ],
    },
    Section {
        reason: "two-phase commit is not supported",
        is_for_node: false,
        settings: &[("transaction.two.phase.commit.enable", Ignored(Boolean))],
    },
    Section {
        reason: "brokers always check that a partition belongs to the transaction that writes to it",
        is_for_node: false,
        settings: &[("transaction.partition.verification.enable", IgnoredDynamic(Boolean))],
    },
    Section {
        reason: "brokers offer no unstable versions",
        is_for_node: false,
        settings: &[
            ("unstable.api.versions.enable", Ignored(Boolean)),
            ("unstable.feature.versions.enable", Ignored(Boolean)),
        ],
    },
    Section {
        reason: "brokers do not substitute variables in settings",
        is_for_node: false,
        settings: &[("config.providers", IgnoredDynamic(Text))],
    },
    Section {
        reason: "a broker has one data directory, which also holds the metadata log",
        is_for_node: false,
        settings: &[
            ("alter.log.dirs.replication.quota.window.num", Ignored(int(1))),
            ("alter.log.dirs.replication.quota.window.size.seconds", Ignored(int(1))),
            ("log.dir.failure.timeout.ms", Ignored(long(1))),
            ("metadata.log.dir", Ignored(Text)),
            ("num.replica.alter.log.dirs.threads", Ignored(INT)),
        ],
    },
    Section {
        reason: "the controller and the metadata log do not use KRaft, and their timeouts and sizes are fixed",
        is_for_node: false,
        settings: &[
            ("broker.heartbeat.interval.ms", Ignored(INT)),
            ("broker.session.timeout.ms", Ignored(INT)),
            ("controller.performance.always.log.threshold.ms", Ignored(long(0))),
            ("controller.performance.sample.period.ms", Ignored(long(100))),
            ("controller.quorum.append.linger.ms", Ignored(int(0))),
            ("controller.quorum.auto.join.enable", Ignored(Boolean)),
            ("controller.quorum.election.backoff.max.ms", Ignored(int(0))),
            ("controller.quorum.election.timeout.ms", Ignored(int(0))),
            ("controller.quorum.fetch.max.bytes", Ignored(int(1))),
            ("controller.quorum.fetch.snapshot.max.bytes", Ignored(int(1))),
            ("controller.quorum.fetch.timeout.ms", Ignored(int(0))),
            ("controller.quorum.request.timeout.ms", Ignored(int(0))),
            ("controller.quorum.retry.backoff.ms", Ignored(int(0))),
            ("controller.socket.timeout.ms", Ignored(INT)),
            ("initial.broker.registration.timeout.ms", Ignored(INT)),
            ("internal.metadata.delete.delay.millis", Ignored(LONG)),
            ("internal.metadata.log.segment.bytes", Ignored(INT)),
            ("internal.metadata.max.batch.size.in.bytes", Ignored(INT)),
            ("metadata.log.max.record.bytes.between.snapshots", Ignored(long(1))),
            ("metadata.log.max.snapshot.interval.ms", Ignored(long(0))),
            ("metadata.log.segment.bytes", Ignored(int(8_388_608))),
            ("metadata.log.segment.ms", Ignored(LONG)),
            ("metadata.max.idle.interval.ms", Ignored(int(0))),
            ("metadata.max.retention.bytes", Ignored(LONG)),
            ("metadata.max.retention.ms", Ignored(LONG)),
            ("unclean.leader.election.interval.ms", Ignored(long(1))),
        ],
    },
    Section {
        reason: "brokers serve their metrics to Prometheus, and load no reporters",
        is_for_node: false,
        settings: &[
            ("kafka.metrics.polling.interval.secs", Ignored(int(1))),
            ("kafka.metrics.reporters", Ignored(Text)),
            ("metric.reporters", IgnoredDynamic(Text)),
            ("metrics.num.samples", Ignored(int(1))),
            ("metrics.recording.level", Ignored(Text)),
            ("metrics.sample.window.ms", Ignored(long(1))),
        ],
    },
    Section {
        reason: "the threads, buffers and writes of coordinators are not configurable",
        is_for_node: false,
        settings: &[
            ("group.coordinator.append.linger.ms", Ignored(int(-1))),
            ("group.coordinator.background.threads", Ignored(int(1))),
            ("group.coordinator.cached.buffer.max.bytes", IgnoredDynamic(int(524_288))),
            ("group.coordinator.threads", Ignored(int(1))),
            ("offsets.topic.compression.codec", Ignored(INT)),
            ("share.coordinator.append.linger.ms", Ignored(int(-1))),
            ("share.coordinator.cached.buffer.max.bytes", IgnoredDynamic(int(524_288))),
            ("share.coordinator.cold.partition.snapshot.interval.ms", Ignored(int(1))),
            ("share.coordinator.load.buffer.size", Ignored(int(1))),
            ("share.coordinator.snapshot.update.records.per.snapshot", Ignored(Int { min: 0, max: 500 })),
            ("share.coordinator.state.topic.compression.codec", Ignored(INT)),
            ("share.coordinator.state.topic.prune.interval.ms", Ignored(int(1))),
            ("share.coordinator.threads", Ignored(int(1))),
            ("share.coordinator.write.timeout.ms", Ignored(int(1))),
            ("transaction.state.log.load.buffer.size", Ignored(int(1))),
        ],
    },
    Section {
        reason: "completed requests are removed at once",
        is_for_node: false,
        settings: &[("delete.records.purgatory.purge.interval.requests", Ignored(INT))],
    },
    Section {
        reason: "this limit is fixed",
        is_for_node: false,
        settings: &[
            ("max.request.partition.size.limit", Ignored(int(1))),
            ("sasl.server.max.receive.size", Ignored(INT)),
            ("socket.listen.backlog.size", Ignored(int(1))),
        ],
    },
    Section {
        reason: "this timing is not configurable",
        is_for_node: false,
        settings: &[
            ("add.partitions.to.txn.retry.backoff.max.ms", Ignored(int(0))),
            ("add.partitions.to.txn.retry.backoff.ms", Ignored(int(1))),
            ("log.initial.task.delay.ms", Ignored(long(0))),
            ("replication.quota.window.num", Ignored(int(1))),
            ("replication.quota.window.size.seconds", Ignored(int(1))),
            ("server.max.startup.time.ms", Ignored(long(0))),
            ("socket.connection.setup.timeout.max.ms", Ignored(LONG)),
            ("socket.connection.setup.timeout.ms", Ignored(LONG)),
        ],
    },
    Section {
        reason: "Kerberos is not supported",
        is_for_node: true,
        settings: &[
            ("sasl.kerberos.kinit.cmd", Ignored(Text)),
            ("sasl.kerberos.min.time.before.relogin", Ignored(LONG)),
            ("sasl.kerberos.principal.to.local.rules", Ignored(Text)),
            ("sasl.kerberos.service.name", Ignored(Text)),
            ("sasl.kerberos.ticket.renew.jitter", Ignored(Text)),
            ("sasl.kerberos.ticket.renew.window.factor", Ignored(Text)),
        ],
    },
    Section {
        reason: "brokers check a token against the listener's issuer and audience, and do not read its scope",
        is_for_node: true,
        settings: &[
            ("sasl.oauthbearer.allow.unverified.audience", Ignored(Boolean)),
            ("sasl.oauthbearer.allow.unverified.issuer", Ignored(Boolean)),
            ("sasl.oauthbearer.scope.claim.name", Ignored(Text)),
        ],
    },
    Section {
        reason: "brokers connect to each other through their private listener, which has its own authentication",
        is_for_node: true,
        settings: &[
            ("controller.listener.names", Ignored(Text)),
            ("early.start.listeners", Ignored(Text)),
            ("inter.broker.listener.name", Ignored(Text)),
            ("sasl.client.callback.handler.class", Ignored(Text)),
            ("sasl.login.callback.handler.class", Ignored(Text)),
            ("sasl.login.class", Ignored(Text)),
            ("sasl.login.connect.timeout.ms", Ignored(INT)),
            ("sasl.login.read.timeout.ms", Ignored(INT)),
            ("sasl.login.refresh.buffer.seconds", Ignored(SHORT)),
            ("sasl.login.refresh.min.period.seconds", Ignored(SHORT)),
            ("sasl.login.refresh.window.factor", Ignored(Text)),
            ("sasl.login.refresh.window.jitter", Ignored(Text)),
            ("sasl.login.retry.backoff.max.ms", Ignored(LONG)),
            ("sasl.login.retry.backoff.ms", Ignored(LONG)),
            ("sasl.mechanism.controller.protocol", Ignored(Text)),
            ("sasl.mechanism.inter.broker.protocol", Ignored(Text)),
            ("sasl.oauthbearer.assertion.algorithm", Ignored(Text)),
            ("sasl.oauthbearer.assertion.claim.aud", Ignored(Text)),
            ("sasl.oauthbearer.assertion.claim.exp.seconds", Ignored(Int { min: 0, max: 86_400 })),
            ("sasl.oauthbearer.assertion.claim.iss", Ignored(Text)),
            ("sasl.oauthbearer.assertion.claim.jti.include", Ignored(Boolean)),
            ("sasl.oauthbearer.assertion.claim.nbf.seconds", Ignored(Int { min: 0, max: 3600 })),
            ("sasl.oauthbearer.assertion.claim.sub", Ignored(Text)),
            ("sasl.oauthbearer.assertion.file", Ignored(Text)),
            ("sasl.oauthbearer.assertion.private.key.file", Ignored(Text)),
            ("sasl.oauthbearer.assertion.template.file", Ignored(Text)),
            ("sasl.oauthbearer.client.credentials.client.id", Ignored(Text)),
            ("sasl.oauthbearer.jwt.retriever.class", Ignored(Text)),
            ("sasl.oauthbearer.scope", Ignored(Text)),
            ("sasl.oauthbearer.token.endpoint.url", Ignored(Text)),
            ("ssl.endpoint.identification.algorithm", Ignored(Text)),
        ],
    },
    Section {
        reason: "brokers read certificates from PEM files, and do not use Java's implementation of TLS",
        is_for_node: true,
        settings: &[
            ("ssl.allow.dn.changes", Ignored(Boolean)),
            ("ssl.allow.san.changes", Ignored(Boolean)),
            ("ssl.keymanager.algorithm", Ignored(Text)),
            ("ssl.keystore.type", Ignored(Text)),
            ("ssl.protocol", Ignored(Text)),
            ("ssl.secure.random.implementation", Ignored(Text)),
            ("ssl.trustmanager.algorithm", Ignored(Text)),
            ("ssl.truststore.type", Ignored(Text)),
        ],
    },
];
