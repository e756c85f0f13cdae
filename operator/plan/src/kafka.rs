// SPDX-License-Identifier: Apache-2.0
//! The operator's interface to a Kafka cluster. Must not depend on Kubernetes objects.
//!
//! [`wire`] implements the interface with Kafka's protocol, and uses a private request for information that this
//! protocol does not offer.

mod reassignments;
pub mod users;
pub mod wire;

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
pub use odradek_security::mirror_request::{MirrorAction, MirrorRequest};
pub use odradek_status_api::{
    BrokerView, ClusterView, DynamicSettingView, LeaderlessView, RestoreView, StopBlocker, StopCheck,
};
pub use odradek_wire::messages::{
    BackupReport, CausedLoad, CurrentTraffic, LoadAverages, LoadReport, LogDirFindings, MirrorDescription,
    MovedPartition, PartitionLoadReport, ReplicaFinding, ReplicaFindings, SetAsideLogDir, TieredStorageReport,
    TopicLoadReport, TrafficRates,
};
use thiserror::Error;

use self::users::KafkaUsers;
use crate::placement::{Layout, Move, Reports, Space};

/// Identifies a Kafka cluster by namespace and name of its `Cluster` resource.
#[derive(Clone, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ClusterKey {
    pub namespace: String,
    pub name: String,
}

/// Why a request to the brokers failed.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum KafkaError {
    /// The connection failed, or the request timed out. Retriable.
    #[error("cannot reach the brokers at {address}: {reason}")]
    Unreachable {
        /// Address of a broker, or of the bootstrap Service.
        address: String,
        /// The cause.
        reason: String,
    },
    /// The broker returned an error.
    #[error("the broker returned {code}{}", message.as_deref().map_or_default(|text| format!(": {text}")))]
    Refused {
        /// Kafka's name for the error, or the HTTP status.
        code: String,
        /// Message of the broker, if any.
        message: Option<String>,
        /// Whether the same request may succeed later.
        retriable: bool,
    },
    /// A value of the request does not fit into Kafka's protocol, or the response exceeds the operator's limit. This says
    /// nothing about the brokers, and a retry does not help. The text describes the size.
    #[error("{0}")]
    TooLarge(String),
}

/// An existing topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TopicView {
    /// Topic id.
    pub id: String,
    /// Number of partitions.
    pub partitions: i32,
    /// Replication factor of the first partition.
    pub replicas: i32,
    /// Number of partitions with another replication factor, while it changes.
    pub uneven_partitions: i32,
    /// Settings of the topic itself, without the brokers' defaults.
    pub config: BTreeMap<String, String>,
    /// Whether a mirror makes the topic read-only. Its source then decides the number of partitions.
    pub is_mirrored: bool,
}

/// A topic to create.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NewTopic {
    /// Name of the topic.
    pub name: String,
    /// Number of partitions; `None` for the brokers' default.
    pub partitions: Option<i32>,
    /// Replication factor; `None` for the brokers' default.
    pub replicas: Option<i32>,
    /// Topic settings.
    pub config: BTreeMap<String, String>,
}

/// What a broker reports about the places where it keeps records.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BrokerFindings {
    /// The damage on its volume.
    pub volume: LogDirFindings,
    /// Whether it can use the bucket.
    pub bucket: TieredStorageReport,
    /// The state of the backup, which only the active controller reports.
    pub backup: BackupReport,
}

/// A pending request.
pub type KafkaFuture<'a, T> = BoxFuture<'a, Result<T, KafkaError>>;

/// Requests about groups of any type. A group can have settings before its first member joins. All calls have a timeout.
pub trait KafkaGroups: Send + Sync {
    /// The settings of the group itself, without the brokers' defaults.
    ///
    /// # Errors
    /// Returns [`KafkaError::Unreachable`] if the brokers do not respond, and [`KafkaError::Refused`] if they return an
    /// error code.
    fn group_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        group: &'a str,
    ) -> KafkaFuture<'a, BTreeMap<String, String>>;
    /// The names of the groups that have settings of their own.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request.
    fn groups_with_settings<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Vec<String>>;

    /// Changes settings, all of them or none. `None` removes a setting.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because a setting is unknown or its
    /// value is invalid.
    fn alter_group_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        group: &'a str,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()>;
    /// The topics of a share group, each with whether all its partitions have start offsets. Empty for any other group.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request.
    fn queue_topics<'a>(&'a self, cluster: &'a ClusterKey, group: &'a str) -> KafkaFuture<'a, BTreeMap<String, bool>>;
    /// Adds topics to a share group as its first worker would, and creates a missing group. Never changes existing state.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the group has another type.
    fn add_queue_topics<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        group: &'a str,
        topics: &'a [String],
    ) -> KafkaFuture<'a, ()>;
    /// Deletes a group with its offsets and settings; false if it has neither.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the deletion. While the group has members, the error is
    /// retriable and nothing changes.
    fn delete_group<'a>(&'a self, cluster: &'a ClusterKey, group: &'a str) -> KafkaFuture<'a, bool>;
}

/// Requests about mirrors. All calls have a timeout.
pub trait KafkaMirrors: Send + Sync {
    /// Describes a mirror; `None` if it does not exist, even if the topics of a deleted one remain.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request.
    fn mirror<'a>(&'a self, cluster: &'a ClusterKey, name: &'a str) -> KafkaFuture<'a, Option<MirrorDescription>>;

    /// Changes a mirror or its topics.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the change. The code for a missing mirror is `RESOURCE_NOT_FOUND`.
    fn alter_mirror<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        name: &'a str,
        request: &'a MirrorRequest,
    ) -> KafkaFuture<'a, ()>;
}

/// Requests to Kafka clusters. All calls have a timeout.
///
/// `ask` lists the ids of the brokers that may be asked, those that are most likely to answer first.
pub trait Kafka: KafkaGroups + KafkaMirrors + KafkaUsers + Send + Sync {
    /// Describes the cluster.
    ///
    /// # Errors
    /// Fails if none of the brokers in `ask` gives a usable response.
    fn view<'a>(&'a self, cluster: &'a ClusterKey, ask: &'a [i32]) -> KafkaFuture<'a, ClusterView>;
    /// Asks the controller whether a broker may stop; `None` if no such broker is registered.
    ///
    /// # Errors
    /// Fails if none of the brokers in `ask` gives a usable response.
    fn may_stop<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        ask: &'a [i32],
        broker: i32,
    ) -> KafkaFuture<'a, Option<StopCheck>>;
    /// Connects through the bootstrap Service, like a client. Returns the ids of all registered brokers.
    ///
    /// # Errors
    /// Fails if no broker gives a usable response through the bootstrap Service.
    fn bootstrap<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Vec<i32>>;
    /// Moves the leadership of all partitions to their preferred replicas, if those are in sync.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request as a whole. An error of a single partition does not
    /// fail the call.
    fn elect_preferred_leaders<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, ()>;
    /// Like [`Self::elect_preferred_leaders`], but only for these partitions.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request as a whole.
    fn elect_leaders<'a>(&'a self, cluster: &'a ClusterKey, partitions: &'a [(Arc<str>, i32)]) -> KafkaFuture<'a, ()>;

    /// Changes the operator's settings through this broker, all of them or none. `None` removes a setting.
    ///
    /// # Errors
    /// Fails if the broker cannot be reached or rejects one of the changes.
    fn alter_operator_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        broker: i32,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()>;

    /// Describes a topic; `None` if it does not exist.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached, or return an error other than an unknown topic.
    fn topic<'a>(&'a self, cluster: &'a ClusterKey, name: &'a str) -> KafkaFuture<'a, Option<TopicView>>;
    /// The number of partitions of each topic.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request.
    fn partition_counts<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, BTreeMap<String, i32>>;

    /// Creates a topic.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the topic already exists or a
    /// setting is invalid.
    fn create_topic<'a>(&'a self, cluster: &'a ClusterKey, topic: &'a NewTopic) -> KafkaFuture<'a, TopicView>;
    /// Adds partitions to a topic, up to this number.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the topic does not exist or
    /// already has more partitions.
    fn add_partitions<'a>(&'a self, cluster: &'a ClusterKey, topic: &'a str, partitions: i32) -> KafkaFuture<'a, ()>;
    /// Changes settings of a topic. `None` removes a setting, so that the brokers' default applies.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request, for example because the topic does not exist or a
    /// setting is invalid.
    fn alter_settings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        topic: &'a str,
        changes: &'a BTreeMap<String, Option<String>>,
    ) -> KafkaFuture<'a, ()>;
    /// Deletes the topic with this id; false if it does not exist. A newer topic with the same name is kept.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the deletion.
    fn delete_topic<'a>(&'a self, cluster: &'a ClusterKey, id: &'a str) -> KafkaFuture<'a, bool>;

    /// Describes where all replicas are.
    ///
    /// # Errors
    /// Returns [`KafkaError::Unreachable`] if the brokers do not respond, and [`KafkaError::Refused`] if they return an
    /// error code.
    fn layout<'a>(&'a self, cluster: &'a ClusterKey) -> KafkaFuture<'a, Layout>;
    /// The space on the volumes of these brokers, as far as they answer.
    ///
    /// # Errors
    /// The implementation for real brokers never fails: it leaves out the brokers that do not respond.
    fn space<'a>(&'a self, cluster: &'a ClusterKey, brokers: &'a [i32]) -> KafkaFuture<'a, BTreeMap<i32, Space>>;
    /// What each of these brokers has found on its volume and in the bucket. A broker that does not answer has no entry.
    fn findings<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        brokers: &'a [i32],
    ) -> BoxFuture<'a, BTreeMap<i32, BrokerFindings>>;
    /// The load reports of these brokers. `detail` is [`LoadReport::TOTALS`] or [`LoadReport::ALL`]. A broker that does not
    /// answer in time, or whose answer is too large, has no entry.
    fn loads<'a>(&'a self, cluster: &'a ClusterKey, brokers: &'a [i32], detail: i8) -> BoxFuture<'a, Reports>;
    /// Starts reassignments. Returns the refused ones, each with the reason. Unless `changes_replication` is true, a
    /// partition must have as many replicas afterwards as before.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request as a whole. An error of a single partition does not
    /// fail the call.
    fn reassign<'a>(
        &'a self,
        cluster: &'a ClusterKey,
        moves: &'a [Move],
        changes_replication: bool,
    ) -> KafkaFuture<'a, Vec<String>>;
    /// Like [`Self::reassign`], but the controller refuses a move unless the partition still has the replicas [`Move::from`],
    /// all of them are in sync, and no other reassignment of it is in progress.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the request as a whole.
    fn reassign_if_unchanged<'a>(&'a self, cluster: &'a ClusterKey, moves: &'a [Move]) -> KafkaFuture<'a, Vec<String>>;
    /// Keeps new replicas off a broker, or allows them again.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the change of the setting.
    fn cordon<'a>(&'a self, cluster: &'a ClusterKey, broker: i32, cordoned: bool) -> KafkaFuture<'a, ()>;
    /// Limits the bytes per second that each broker copies for reassignments; `None` removes the limit.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached or reject the change of the setting.
    fn limit_copying<'a>(&'a self, cluster: &'a ClusterKey, rate: Option<i64>) -> KafkaFuture<'a, ()>;
    /// Removes the registration of a broker that does not return.
    ///
    /// # Errors
    /// Fails if the brokers cannot be reached, or if the controller rejects the removal.
    fn unregister<'a>(&'a self, cluster: &'a ClusterKey, broker: i32) -> KafkaFuture<'a, ()>;

    /// Closes the connections of a deleted Cluster.
    fn forget(&self, cluster: &ClusterKey);
}
