// SPDX-License-Identifier: Apache-2.0
//! Finds the backups of a name in a store.
//!
//! The answer "there is none" lets a new cluster start empty. So a store that fails, or a prefix whose snapshots do not tell their
//! name, is an error, and never counts as that answer.
use odradek_model::ClusterId;
use odradek_tiering::bucket_manager::NamedBackup;

use super::{BackupError, Backups, MAX_NAMED_CLUSTERS, RestoreChoice, format_time};
use crate::probe;

impl Backups {
    /// The name and the source of a cluster; `None` if it has no name, or no snapshot.
    ///
    /// # Errors
    /// Fails if the store is unavailable, or if the cluster's newest snapshots are all unreadable.
    pub async fn identify(&self, cluster: &ClusterId) -> Result<Option<NamedBackup>, BackupError> {
        let found = Box::pin(self.reader(cluster).read_lineage()).await?;
        Ok(found.map(|(newest_snapshot, lineage)| NamedBackup { cluster: cluster.clone(), newest_snapshot, lineage }))
    }

    /// The clusters with this name whose backups are not [outdated](NamedBackup::is_outdated). An ignored cluster is left out, and
    /// still replaces its source.
    pub(crate) async fn current_of(&self, name: &str, ignored: &[ClusterId]) -> Result<Vec<ClusterId>, BackupError> {
        let mut all = Vec::new();
        // One at a time, since a snapshot without a name is read whole.
        for cluster in self.prefixes().await? {
            match self.identify(&cluster).await {
                Ok(Some(found)) => all.extend(Some(found).filter(|found| found.lineage.name == name)),
                Ok(None) if ignored.contains(&cluster) => {}
                Ok(None) => {
                    let probes = probe::read_all(&self.reader(&cluster).bucket).await?;
                    if probes.iter().any(|probe| probe.backup_of.as_deref() == Some(name)) {
                        return Err(BackupError::Unreadable(format!(
                            "cluster {cluster} has had a backup of {name}, but its snapshots are missing; put them back, \
                             or, if you do not need that backup, add {cluster} to spec.backup.ignore"
                        )));
                    }
                }
                Err(error @ BackupError::Store(_)) => return Err(error),
                Err(_) if ignored.contains(&cluster) => {}
                Err(error) => {
                    return Err(BackupError::Unreadable(format!(
                        "cannot tell whether the backup of cluster {cluster} belongs to {name}: {error}; make its snapshots \
                         readable, or, if you do not need that backup, add {cluster} to spec.backup.ignore"
                    )));
                }
            }
        }
        let current = all.iter().filter(|backup| !backup.is_outdated(&all) && !ignored.contains(&backup.cluster));
        Ok(current.map(|backup| backup.cluster.clone()).collect())
    }

    /// The cluster that a choice selects: the one with its id, the current one of its name, or else the only current one.
    pub(crate) async fn select_cluster(&self, choice: &RestoreChoice) -> Result<ClusterId, BackupError> {
        let mut clusters = match (&choice.cluster_id, &choice.cluster_name) {
            (Some(cluster), _) => return Ok(cluster.clone()),
            (None, Some(name)) => self.current_of(name, &[]).await?,
            (None, None) => self.current_clusters().await?,
        };
        if clusters.len() > 1 {
            return Err(BackupError::Choice(format!(
                "the store contains the backups of {} clusters, which `odradek backup list` shows; specify the cluster \
                 id: {}",
                clusters.len(),
                self.describe_clusters(&clusters).await?
            )));
        }
        clusters.pop().ok_or_else(|| {
            BackupError::Choice(match &choice.cluster_name {
                Some(name) => {
                    format!("the store contains no backup of {name}; `odradek backup list` shows the names that it has")
                }
                None => {
                    "the store contains no backup; use the URL of the old cluster's store, without a cluster id".into()
                }
            })
        })
    }

    /// Describes the first of these clusters, each with the time of its newest snapshot, so that the user can choose one.
    pub(crate) async fn describe_clusters(&self, clusters: &[ClusterId]) -> Result<String, BackupError> {
        let mut parts = Vec::new();
        for cluster in clusters.iter().take(MAX_NAMED_CLUSTERS) {
            let newest = self.reader(cluster).describe_newest(1).await?.pop();
            let time = newest.filter(|newest| newest.problem.is_none()).map(|newest| format_time(newest.created_ms));
            parts.push(format!("{cluster} (last snapshot {})", time.as_deref().unwrap_or("unusable")));
        }
        Ok(parts.join(", "))
    }

    /// All clusters except those whose backups are known to be outdated. A single cluster is never left out.
    async fn current_clusters(&self) -> Result<Vec<ClusterId>, BackupError> {
        let mut clusters = self.clusters().await?;
        if clusters.len() > 1 {
            let mut named = Vec::new();
            for cluster in &clusters {
                match self.identify(cluster).await {
                    Ok(found) => named.extend(found),
                    Err(error @ BackupError::Store(_)) => return Err(error),
                    Err(_) => {}
                }
            }
            clusters
                .retain(|cluster| !named.iter().any(|found| found.cluster == *cluster && found.is_outdated(&named)));
        }
        Ok(clusters)
    }
}
