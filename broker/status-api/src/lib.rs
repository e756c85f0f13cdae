// SPDX-License-Identifier: Apache-2.0
//! The JSON documents in which a broker describes its cluster: [`ClusterView`] for `/cluster`, and [`StopCheck`] and
//! [`FailedStopCheck`] for `/may-stop`.
//!
//! The broker's HTTP server produces these documents and the operator reads them. docs/guides/operating.md explains
//! both paths to users. This crate only defines the types, and must not do I/O.
//!
//! The broker and the operator may run different versions. A field must therefore keep its name and meaning, a new
//! field needs a default, and readers must ignore unknown fields.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The cluster according to the newest committed metadata of one broker: the JSON of `/cluster`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct ClusterView {
    /// Kafka cluster id.
    pub cluster_id: String,
    /// The active controller; `None` if the broker knows of none.
    pub controller: Option<ControllerView>,
    /// Feature level of the metadata.
    pub feature_level: i32,
    /// Highest feature level that all registered brokers support.
    pub supported_feature_level: i32,
    /// Ids of the brokers that replicate the metadata log.
    pub voters: Vec<i32>,
    /// The registered brokers.
    pub brokers: Vec<BrokerView>,
    /// Numbers of partitions.
    pub partitions: PartitionCounts,
    /// Partitions without a leader, as `topic-partition`; at most 10.
    pub leaderless_partitions: Vec<String>,
    /// Why the first of these partitions has no leader; `None` if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub first_leaderless: Option<LeaderlessView>,
    /// Partitions with a leader and fewer in-sync replicas than `min.insync.replicas`; at most 10.
    pub under_min_in_sync_partitions: Vec<String>,
    /// The operator's settings, by name; at most 16 KiB of values.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub operator_settings: BTreeMap<String, String>,
    /// For which brokers dynamic settings exist, by their name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub dynamic_settings: BTreeMap<String, DynamicSettingView>,
    /// The state of tiered storage on the answering broker; `None` if it has no object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiered_storage: Option<TieredStorageView>,
    /// The restore with which the cluster began, even after its end; `None` if the cluster began empty.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreView>,
}

/// The restore of a cluster from a backup. The fields about the source are empty until the stage `Copying` has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct RestoreView {
    /// `Copying`, `Loading`, `Downloading` or `Done`. Clients are served only in the last stage.
    pub stage: String,
    /// Whether the answering broker is the active controller. Other brokers leave the next three fields empty.
    pub has_progress: bool,
    /// The finished work of this stage: copied bytes, loaded metadata records, or downloaded partitions.
    pub done: u64,
    /// The whole work of this stage, in the same unit.
    pub total: u64,
    /// What keeps the restore from continuing, and how to resolve it.
    pub problem: Option<String>,
    /// What the restore does before its counted work begins. Only the active controller knows it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub note: Option<String>,
    /// The `restoreFrom.requestId` of the configuration that has selected the backup. Empty before the backup is copied.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub request_id: String,
    /// The id of the cluster that wrote the backup.
    pub source_cluster_id: String,
    /// The number of the restored snapshot.
    pub snapshot: u64,
    /// The backup contains all records that protected topics had acknowledged before this time; `None` if it is unknown.
    pub recovery_point_ms: Option<i64>,
    /// The number of losses that were accepted because objects were missing or damaged.
    pub loss_count: u64,
    /// Sentences that name the partitions and offsets of these losses; at most 10.
    pub losses: Vec<String>,
    /// The dynamic settings, as `name=value`, that override another value in the answering broker's configuration.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub overriding_settings: Vec<String>,
    /// Whether `log.retention.paused` keeps the restored records from expiring.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_retention_paused: bool,
}

/// What one broker knows about its object store and the data in it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct TieredStorageView {
    /// Whether a probe of the store has ended, with or without success.
    pub probed: bool,
    /// The error of the last probe, if it failed.
    pub store_error: Option<String>,
    /// During a bucket conflict, the value of `remote.log.adopt.stall.id` that ends the conflict.
    pub conflict_id: Option<i64>,
    /// The cause of the bucket conflict.
    pub conflict_reason: Option<String>,
    /// Sentences about blocked partitions and about objects that need attention; at most 10.
    pub problems: Vec<String>,
    /// The active controller's `remote.log.snapshot.interval.ms`, assuming that all configuration files agree on it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub snapshot_interval_ms: Option<i64>,
    /// Whether the metadata refers to no snapshot and no object, so that the cluster would lose nothing together with its bucket.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_unused: bool,
    /// Whether the same metadata pauses all uploads, so that an unused bucket stays unused.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub are_uploads_paused: bool,
}

/// What keeps the replicas of a partition from being elected. Each list contains broker ids, and a broker can be in several.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct LeaderlessView {
    /// Brokers that are fenced or not registered.
    pub down: Vec<i32>,
    /// Brokers whose log of the partition is damaged, offline, or was lost with their volume.
    pub lost_logs: Vec<i32>,
    /// Brokers whose volume was restored from an older copy.
    pub older_copies: Vec<i32>,
    /// Brokers that have restarted without a clean stop, and whose log has yet to be compared with the other replicas.
    pub unconfirmed: Vec<i32>,
}

/// The brokers for which a dynamic setting exists.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct DynamicSettingView {
    /// Whether there is a default for all brokers.
    pub all_brokers: bool,
    /// Registered brokers with a value of their own; at most 10.
    pub brokers: Vec<i32>,
}

/// The active controller.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ControllerView {
    /// Broker id.
    pub id: i32,
    /// Controller epoch.
    pub epoch: i64,
}

/// A registered broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[expect(clippy::struct_excessive_bools, reason = "the fields of the JSON")]
pub struct BrokerView {
    /// Broker id.
    pub id: i32,
    /// Whether the controller has fenced it.
    pub fenced: bool,
    /// Whether it has announced its shutdown.
    pub shutting_down: bool,
    /// Version of its software.
    pub version: String,
    /// Whether it is in the ISR of all partitions that have a leader and a replica on it.
    pub in_sync: bool,
    /// Whether it gets no new replicas.
    pub cordoned: bool,
    /// Number of partitions with a replica on it, including those that a reassignment adds or removes.
    pub replicas: u32,
}

/// Numbers of partitions of all topics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PartitionCounts {
    /// All partitions.
    pub total: u32,
    /// Partitions without a leader.
    pub leaderless: u32,
    /// Partitions whose ISR is smaller than `min.insync.replicas`.
    pub under_min_in_sync: u32,
    /// Partitions that cannot lose another in-sync replica, although their replication factor exceeds
    /// `min.insync.replicas`.
    pub at_min_in_sync: u32,
    /// Partitions with a replica outside of the ISR.
    pub under_replicated: u32,
}

/// The controller's answer whether a broker may stop: the JSON of `/may-stop`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StopCheck {
    /// Id of the broker.
    pub broker: i32,
    /// Whether the broker may stop now.
    pub may_stop: bool,
    /// Whether the broker gets no new replicas. Only a cordoned broker that has no replicas and is not a voter can be
    /// removed.
    pub cordoned: bool,
    /// Number of partitions with a replica on the broker, with those that a reassignment adds or removes.
    pub replicas: u32,
    /// Whether the broker is a voter of the metadata log.
    pub voter: bool,
    /// Number of all blockers.
    pub blocking_count: u32,
    /// What the stop has to wait for; at most 10.
    pub blocking: Vec<StopBlocker>,
    /// Number of all waived partitions.
    pub waived_count: u32,
    /// Partitions that would be unavailable during a stop at any time, for example with a single replica; at most 10.
    /// They do not prevent the stop.
    pub waived: Vec<StopBlocker>,
}

/// A partition that is affected by the stop of a broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct StopBlocker {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// The effect of the stop: one of the constants below, or a text that only newer versions know.
    pub reason: String,
    /// In-sync replicas without the broker; only for [`Self::UNDER_MIN_IN_SYNC`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_sync_left: Option<u32>,
    /// The effective `min.insync.replicas`; only for [`Self::UNDER_MIN_IN_SYNC`].
    #[serde(skip_serializing_if = "Option::is_none")]
    pub in_sync_needed: Option<u32>,
}

impl StopBlocker {
    /// The partition has no other replica.
    pub const SOLE_REPLICA: &'static str = "soleReplica";
    /// No other replica is in sync.
    pub const LAST_IN_SYNC: &'static str = "lastInSync";
    /// The partition has no leader, and only this broker can become leader without data loss.
    pub const LAST_ELIGIBLE: &'static str = "lastEligible";
    /// Fewer than `min.insync.replicas` would remain in sync.
    pub const UNDER_MIN_IN_SYNC: &'static str = "underMinInSync";
    /// Too few voters of the metadata log would remain. The partition is that log.
    pub const METADATA_QUORUM: &'static str = "metadataQuorum";
}

/// The JSON of `/may-stop` if the controller does not know the broker, or did not answer.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct FailedStopCheck {
    /// Id of the broker.
    pub broker: i32,
    /// Always `null`, since the result is unknown.
    pub may_stop: (),
    /// Why there is no result.
    pub error: String,
}

#[cfg(test)]
mod tests {
    use std::fmt::Debug;

    use serde::de::DeserializeOwned;

    use super::*;

    /// Reads the document, and checks that it is written in the same form.
    fn round_trip<T: Serialize + DeserializeOwned>(json: &str) -> T {
        let document: T = serde_json::from_str(json).unwrap();
        assert_eq!(serde_json::to_string(&document).unwrap(), json);
        document
    }

    #[test]
    fn names_and_order_of_fields_are_stable() {
        let view: ClusterView = round_trip(concat!(
            r#"{"clusterId":"c","controller":{"id":1,"epoch":7},"featureLevel":3,"supportedFeatureLevel":4,"#,
            r#""voters":[0,1,2],"brokers":[{"id":0,"fenced":false,"shuttingDown":true,"version":"0.1.0","#,
            r#""inSync":true,"cordoned":false,"replicas":104}],"partitions":{"total":300,"leaderless":1,"#,
            r#""underMinInSync":2,"atMinInSync":3,"underReplicated":4},"leaderlessPartitions":["a-0"],"#,
            r#""firstLeaderless":{"down":[0],"lostLogs":[1],"olderCopies":[2],"unconfirmed":[]},"#,
            r#""underMinInSyncPartitions":["b-1","b-2"],"operatorSettings":{"log.level":"debug"},"#,
            r#""dynamicSettings":{"log.retention.ms":{"allBrokers":true,"brokers":[2]}}}"#
        ));
        assert_eq!((view.partitions.at_min_in_sync, view.brokers[0].replicas), (3, 104));

        let check: StopCheck = round_trip(concat!(
            r#"{"broker":2,"mayStop":false,"cordoned":false,"replicas":104,"voter":true,"blockingCount":1,"#,
            r#""blocking":[{"topic":"b","partition":3,"reason":"underMinInSync","inSyncLeft":1,"inSyncNeeded":2}],"#,
            r#""waivedCount":1,"waived":[{"topic":"a","partition":0,"reason":"soleReplica"}]}"#
        ));
        assert_eq!(check.blocking[0].in_sync_needed, Some(2));

        let tiered: TieredStorageView =
            round_trip(r#"{"probed":true,"storeError":null,"conflictId":7,"conflictReason":"r","problems":["p"]}"#);
        assert_eq!((view.tiered_storage, tiered.conflict_id), (None, Some(7)));

        let restore: RestoreView = round_trip(concat!(
            r#"{"stage":"Loading","hasProgress":true,"done":1,"total":2,"problem":null,"sourceClusterId":"old","#,
            r#""snapshot":9,"recoveryPointMs":5,"lossCount":1,"losses":["l"]}"#
        ));
        assert_eq!((view.restore, restore.snapshot), (None, 9));

        let failed: FailedStopCheck = round_trip(r#"{"broker":9,"mayStop":null,"error":"no \"controller\""}"#);
        assert_eq!(failed.error, "no \"controller\"");
    }

    fn assert_reads<T: DeserializeOwned + PartialEq + Debug>(json: &str, expected: &T) {
        assert_eq!(serde_json::from_str::<T>(json).unwrap(), *expected);
    }

    #[test]
    fn documents_of_newer_versions_are_readable() {
        assert_reads(
            r#"{"topic":"a","partition":0,"reason":"aNewReason","aNewField":{"left":1}}"#,
            &StopBlocker { topic: "a".into(), reason: "aNewReason".into(), ..StopBlocker::default() },
        );
    }
}
