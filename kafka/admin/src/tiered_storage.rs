// SPDX-License-Identifier: Apache-2.0
//! Reads the state of tiered storage and of the backup, and ends a bucket conflict.

use odradek_client::Client;
use odradek_model::{ADOPT_STALL_ID, RESUME_STALL_ID};
use serde::Serialize;

use crate::error::Error;
use crate::overview::{Backup, Broker, BucketConflict, Health, Problem, Rows, Survey, TopicSummary};

/// The state of tiered storage in a cluster.
#[derive(Clone, Debug, Serialize)]
pub struct Status {
    /// The brokers, ordered by id.
    pub brokers: Vec<BrokerStore>,
    /// Set while uploads and deletions are stopped.
    pub conflict: Option<BucketConflict>,
    /// The problems of tiered storage, the worst first.
    pub problems: Vec<Problem>,
    /// The tiered topics that the account may describe.
    pub topics: Vec<TopicSummary>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
    /// The state of the backup, if the active controller has reported it. [`backup_status`] serialises it.
    #[serde(skip)]
    pub backup: Option<Backup>,
}

/// The state of a cluster's backup.
#[derive(Clone, Debug, Serialize)]
pub struct BackupStatus {
    /// Whether the cluster has an object store. Without one it has no backup.
    #[serde(rename = "hasStore")]
    pub has_store: bool,
    /// The state of the backup, if the active controller has reported it.
    pub backup: Option<Backup>,
    /// The problems of the object store, which can hold the backup back; the worst first.
    pub problems: Vec<Problem>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
}

/// A broker's access to the object store.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct BrokerStore {
    /// Id of the broker.
    pub id: i32,
    /// Whether the broker can use the store.
    pub store: StoreState,
}

/// Whether a broker can use the object store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "camelCase")]
pub enum StoreState {
    /// The last probe succeeded.
    Available,
    /// The last probe failed.
    Failing,
    /// No probe has finished yet. A directory is probed only once a topic is tiered.
    NotProbed,
    /// The broker reports no store.
    NotConfigured,
    /// The broker has sent no report.
    Unknown,
}

impl StoreState {
    fn of(broker: &Broker) -> Self {
        match &broker.tiered_storage {
            Some(report) if report.store_error.is_some() => Self::Failing,
            Some(report) if report.probed => Self::Available,
            Some(_) => Self::NotProbed,
            // The report is a part of the description of the volumes.
            None if broker.volumes.is_empty() => Self::Unknown,
            None => Self::NotConfigured,
        }
    }
}

/// Reads the state of the object store and the sizes of the tiered topics. Needs Describe on the cluster.
///
/// # Errors
/// Fails if no broker reports its state. Other requests that fail only leave the result incomplete.
pub async fn status(client: &mut Client) -> Result<Status, Error> {
    let mut survey = Survey::new(client);
    let health = survey.health().await?;
    let conflict = reported_conflict(&health)?;
    let list = survey.topics("", Rows::ALL).await?;
    Ok(Status {
        brokers: health.brokers.iter().map(|one| BrokerStore { id: one.id, store: StoreState::of(one) }).collect(),
        conflict,
        problems: health.problems.into_iter().filter(|problem| problem.kind.is_of_tiered_storage()).collect(),
        topics: list.topics.into_iter().filter(|topic| topic.tiered.is_some()).collect(),
        missing: list.missing,
        backup: health.backup,
    })
}

/// Reads the state of the backup. Needs Describe on the cluster.
///
/// # Errors
/// Fails if no broker reports its state.
pub async fn backup_status(client: &mut Client) -> Result<BackupStatus, Error> {
    let health = Survey::new(client).health().await?;
    reported_conflict(&health)?;
    Ok(BackupStatus {
        has_store: health.brokers.iter().any(|broker| broker.tiered_storage.is_some()),
        backup: health.backup,
        problems: health.problems.into_iter().filter(|problem| problem.kind.is_of_tiered_storage()).collect(),
        missing: health.missing,
    })
}

/// Returns the current bucket conflict, or `None` if there is none. Needs Describe on the cluster.
///
/// # Errors
/// Fails if no broker reports its state.
pub async fn find_conflict(client: &mut Client) -> Result<Option<BucketConflict>, Error> {
    reported_conflict(&Survey::new(client).health().await?)
}

fn reported_conflict(health: &Health) -> Result<Option<BucketConflict>, Error> {
    if health.brokers.iter().all(|broker| StoreState::of(broker) == StoreState::Unknown) {
        let causes = health.missing.join(" ");
        return Err(Error::Conflict(format!("no broker has reported the state of tiered storage. {causes}")));
    }
    Ok(health.brokers.iter().find_map(|broker| broker.tiered_storage.as_ref()?.conflict.clone()))
}

/// Approves that the cluster adopts the content of its bucket, which the controller then does in the background. The
/// approval applies only to this conflict. Needs AlterConfigs on the cluster.
///
/// # Errors
/// Fails if the brokers cannot be reached, or if the account may not change the cluster's settings.
pub async fn adopt(client: &mut Client, conflict: &BucketConflict) -> Result<(), Error> {
    Ok(client.set_cluster_setting(ADOPT_STALL_ID, &conflict.id.to_string()).await?)
}

/// Approves that the cluster ends this conflict with its own metadata. Needs AlterConfigs on the cluster.
///
/// # Errors
/// Fails if the brokers cannot be reached, or if the account may not change the cluster's settings.
pub async fn resume(client: &mut Client, conflict: &BucketConflict) -> Result<(), Error> {
    Ok(client.set_cluster_setting(RESUME_STALL_ID, &conflict.id.to_string()).await?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::{StoreReport, Volume};

    #[test]
    fn missing_reports_are_not_taken_for_the_absence_of_a_conflict() {
        let missing = vec!["Broker 0 does not respond.".to_owned()];
        let mut health = Health { brokers: vec![Broker::default(); 2], missing, ..Health::default() };
        assert!(reported_conflict(&health).unwrap_err().to_string().ends_with("Broker 0 does not respond."));
        health.brokers[1].volumes.push(Volume::default());
        assert_eq!(reported_conflict(&health).unwrap(), None);
        let conflict = Some(BucketConflict { id: 7, reason: String::new() });
        health.brokers[1].tiered_storage = Some(StoreReport { conflict: conflict.clone(), ..StoreReport::default() });
        assert_eq!(reported_conflict(&health).unwrap(), conflict);
    }
}
