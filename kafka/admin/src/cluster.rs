// SPDX-License-Identifier: Apache-2.0
//! Describes the cluster as a whole, with its id, its features and its metadata quorum, and raises a feature's level.

use odradek_client::{Client, Subject};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{
    DescribeQuorumPartition, DescribeQuorumRequest, DescribeQuorumTopic, FeatureUpdateKey, METADATA_LOG_TOPIC,
    QuorumReplica, SupportedFeatureKey, UpdateFeaturesRequest,
};
use serde::Serialize;

use crate::error::{Error, check_code};
use crate::{broker, propagation};

/// A cluster.
#[derive(Clone, Debug, Serialize)]
pub struct DescribedCluster {
    /// Id of the cluster.
    pub id: Option<String>,
    /// Ids of the running brokers.
    pub brokers: Vec<i32>,
    /// The features, ordered by name.
    pub features: Vec<Feature>,
    /// The replicas of the metadata log; null if they are unknown.
    pub quorum: Option<Quorum>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// A feature whose level applies to the whole cluster (KIP-584).
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Feature {
    /// Its name, such as `odradek.level`.
    pub name: String,
    /// The level in force; 0 if the feature is off.
    pub level: i16,
    /// The highest level that the responding broker supports.
    pub supported_level: i16,
}

/// The replicas of the metadata log.
#[derive(Clone, Debug, Serialize)]
pub struct Quorum {
    /// Id of the active controller.
    pub controller: i32,
    /// The controller epoch.
    pub epoch: i32,
    /// The voters, and then the observers.
    pub replicas: Vec<MetadataReplica>,
}

/// A replica of the metadata log.
#[derive(Clone, Debug, Serialize)]
pub struct MetadataReplica {
    /// Id of the node.
    pub id: i32,
    /// Whether it is a voter. Otherwise it only observes the log.
    pub voter: bool,
    /// The number of committed records that it lacks; null if it has not reported its log.
    pub lag: Option<i64>,
}

/// Describes the cluster. The quorum needs Describe on the cluster, and an active controller.
///
/// # Errors
/// Fails if no broker can be reached.
pub async fn describe(client: &mut Client) -> Result<DescribedCluster, Error> {
    let id = client.metadata(Some(&[])).await?.cluster_id.map(String::from);
    let features = features(client).await?;
    let (quorum, missing) = match quorum(client).await {
        Ok(quorum) => (Some(quorum), Vec::new()),
        Err(error) => (None, vec![format!("The metadata quorum is unknown: {error}.")]),
    };
    Ok(DescribedCluster { id, brokers: client.brokers().collect(), features, quorum, missing })
}

/// The features that a broker supports, ordered by name.
///
/// # Errors
/// Fails if no broker can be reached.
pub async fn features(client: &mut Client) -> Result<Vec<Feature>, Error> {
    let response = broker::versions(client).await?;
    let feature = |supported: &SupportedFeatureKey| {
        let finalized = response.finalized_features.iter().find(|finalized| finalized.name == supported.name);
        let level = finalized.map_or(0, |finalized| finalized.max_version_level);
        Feature { name: supported.name.to_string(), level, supported_level: supported.max_version }
    };
    let mut features: Vec<_> = response.supported_features.iter().map(feature).collect();
    features.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(features)
}

async fn quorum(client: &mut Client) -> Result<Quorum, Error> {
    let partitions = vec![DescribeQuorumPartition { partition_index: 0 }];
    let request = DescribeQuorumRequest {
        topics: vec![DescribeQuorumTopic { topic_name: METADATA_LOG_TOPIC.into(), partitions }],
    };
    let response = client.call(|_| request.clone()).await?;
    check_code(Subject::Cluster, response.error_code, response.error_message.as_deref())?;
    let Some(quorum) = response.topics.first().and_then(|topic| topic.partitions.first()) else {
        return Err(odradek_client::Error::refused(Subject::Cluster, ErrorCode::UnknownServerError).into());
    };
    check_code(Subject::Cluster, quorum.error_code, quorum.error_message.as_deref())?;
    let replica = |replica: &QuorumReplica, voter| MetadataReplica {
        id: replica.replica_id,
        voter,
        lag: (replica.log_end_offset >= 0).then(|| quorum.high_watermark.saturating_sub(replica.log_end_offset).max(0)),
    };
    let voters = quorum.current_voters.iter().map(|one| replica(one, true));
    let replicas = voters.chain(quorum.observers.iter().map(|one| replica(one, false))).collect();
    Ok(Quorum { controller: quorum.leader_id, epoch: quorum.leader_epoch, replicas })
}

/// Raises the level of a feature, or with `dry_run` only checks whether that is possible. Needs Alter on the cluster.
///
/// # Errors
/// Fails if no broker can be reached, or if the controller rejects the level, for example because a registered broker
/// does not support it.
pub async fn upgrade(client: &mut Client, feature: &str, level: i16, dry_run: bool) -> Result<(), Error> {
    let update = FeatureUpdateKey { feature: feature.into(), max_version_level: level, ..FeatureUpdateKey::default() };
    let request = UpdateFeaturesRequest {
        timeout_ms: propagation::REQUEST_TIMEOUT.as_millis() as i32,
        feature_updates: vec![update],
        validate_only: dry_run,
    };
    propagation::change(client, Subject::Cluster, &request, |response| {
        // Before version 2, each feature has a result of its own.
        Some(match response.results.first().filter(|_| response.error_code == 0) {
            Some(result) => (result.error_code, result.error_message.as_deref()),
            None => (response.error_code, response.error_message.as_deref()),
        })
    })
    .await
}
