// SPDX-License-Identifier: Apache-2.0
//! Commits the offsets of an instance. Only a request triggers a commit, because only a request proves that the caller
//! is still running.

use std::collections::{BTreeMap, BTreeSet};

use axum::http::StatusCode;
use odradek_client::{Client, Commit, must_rejoin};
use odradek_model::{Offset, TopicPartition};
use odradek_wire::ErrorCode;
use tokio::time::{Instant, sleep, timeout};

use super::{ASSIGNMENT_TIMEOUT, Instance};
use crate::consumers::member::{Assignment, COORDINATOR_TIMEOUT, RECONNECT_TIMEOUT};
use crate::consumers::record::Reset;
use crate::consumers::requests::{ConsumerOffset, ConsumerOffsets};
use crate::consumers::store::RETRY_BACKOFF;
use crate::error::ApiError;
use crate::fetch;

/// What the group stores for an offset in Confluent's dialect, which names the last processed record. The record at
/// `next` was not delivered, so a caller that names it means the next one to read.
fn confluent_offset(named: Offset, next: Option<Offset>) -> Offset {
    if next == Some(named) { named } else { named.saturating_add(1) }
}

/// The error after a timeout. The next user of the client would wait for the same broker.
async fn abandon_coordinator(client: &mut Client) -> ApiError {
    let _ = client.reconnect_within(RECONNECT_TIMEOUT).await;
    ApiError::unavailable("the coordinator of the group does not respond; repeat the request")
}

impl Instance {
    /// Commits the named offsets, or else all that was delivered. Waits for the end of a rebalance.
    pub(super) async fn commit(&mut self, named: Option<&BTreeMap<TopicPartition, Commit>>) -> Result<(), ApiError> {
        let deadline = Instant::now() + ASSIGNMENT_TIMEOUT;
        loop {
            let assignment = self.assignment().await?;
            let commits = match named {
                None => self.uncommitted(),
                Some(named) if self.settings().is_strimzi => named.clone(),
                Some(named) => {
                    // The positions of the former holder are unknown, so this commit may be 1 too high. The instance
                    // continues at the previous one.
                    if self.is_taken_over && self.settings().reset != Reset::None {
                        self.resolve_positions(&assignment).await?;
                    }
                    let mut commits = named.clone();
                    for (partition, commit) in &mut commits {
                        commit.offset =
                            confluent_offset(commit.offset, self.positions.get(partition).map(|one| one.next));
                    }
                    commits
                }
            };
            match Box::pin(self.send_commits(&assignment, commits)).await {
                Err(error) if error.is_retriable() && Instant::now() < deadline && self.is_current() => {
                    sleep(RETRY_BACKOFF).await;
                }
                outcome => return outcome,
            }
        }
    }

    /// The caller has received the records that it commits, so a reset of their connection must not repeat them.
    pub(super) fn mark_received(&mut self, named: &BTreeMap<TopicPartition, Commit>) {
        let is_strimzi = self.settings().is_strimzi;
        for (partition, commit) in named {
            if let Some(progress) = self.positions.get_mut(partition) {
                let end =
                    if is_strimzi { commit.offset } else { confluent_offset(commit.offset, Some(progress.previous)) };
                progress.previous = end.max(progress.previous).min(progress.next);
            }
        }
    }

    fn is_current(&self) -> bool {
        self.store.cached(&self.key).is_some_and(|stored| stored.offset == self.stored.offset)
    }

    /// Commits the responses before this request. Only a missing permission fails it; the next poll tries again.
    pub(super) async fn commit_delivered(&mut self, assignment: &Assignment) -> Result<(), ApiError> {
        match Box::pin(self.send_commits(assignment, self.uncommitted())).await {
            Err(error) if matches!(error.status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN) => Err(error),
            _ => Ok(()),
        }
    }

    /// The last automatic commit, when the caller deletes the instance or changes its partitions. Without it, a script
    /// that creates, polls and deletes would never advance. A permanent failure must not prevent the deletion.
    pub(super) async fn commit_before_leaving(&mut self) -> Result<(), ApiError> {
        if !self.settings().commits_automatically || self.positions.values().all(|one| one.committed == Some(one.next))
        {
            return Ok(());
        }
        Box::pin(self.commit(None)).await.or_else(|error| if error.is_retriable() { Err(error) } else { Ok(()) })
    }

    fn uncommitted(&self) -> BTreeMap<TopicPartition, Commit> {
        let changed = self.positions.iter().filter(|(_, progress)| progress.committed != Some(progress.next));
        Commit::of_offsets(&changed.map(|(partition, progress)| (partition.clone(), progress.next)).collect())
    }

    /// Drops the commits for records of deleted topics. A commit has only the topic's name, so the group would skip the
    /// first records of a recreated one.
    async fn drop_deleted(&self, commits: &mut BTreeMap<TopicPartition, Commit>) -> Result<(), ApiError> {
        let (caller, mut ids) = (self.caller(), BTreeMap::new());
        for (partition, progress) in &self.positions {
            if !commits.contains_key(partition) {
                continue;
            }
            let id = match ids.get(&partition.topic) {
                Some(id) => *id,
                None => match Box::pin(fetch::current_layout(&caller, &partition.topic)).await {
                    Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => None,
                    layout => Some(layout?.id),
                },
            };
            ids.insert(&partition.topic, id);
            if id != Some(progress.topic_id) {
                commits.remove(partition);
            }
        }
        Ok(())
    }

    /// One attempt. The commits replace earlier seeks.
    async fn send_commits(
        &mut self,
        assignment: &Assignment,
        mut commits: BTreeMap<TopicPartition, Commit>,
    ) -> Result<(), ApiError> {
        self.drop_deleted(&mut commits).await?;
        if commits.is_empty() {
            return Ok(());
        }
        let mut client = self.client().await?;
        match timeout(COORDINATOR_TIMEOUT, client.commit(&self.key.group, &assignment.committer, &commits)).await {
            Err(_) => return Err(abandon_coordinator(&mut client).await),
            Ok(Err(error)) if must_rejoin(&error) || error.code() == Some(ErrorCode::FencedInstanceId) => {
                return Err(if self.stored.record.source.is_subscription() {
                    ApiError::unavailable("the group is rebalancing; repeat the request")
                } else {
                    ApiError::new(40903, "the group has members, so only an instance with a subscription can commit")
                });
            }
            Ok(outcome) => outcome?,
        }
        drop(client);
        let mut record = self.record();
        record.seeks.retain(&|partition| !commits.contains_key(partition));
        self.save(record).await?;
        for (partition, commit) in &commits {
            if let Some(progress) = self.positions.get_mut(partition) {
                progress.committed = Some(commit.offset);
            }
        }
        Ok(())
    }

    /// All offsets of the group.
    pub(super) async fn commits(&self) -> Result<BTreeMap<TopicPartition, Commit>, ApiError> {
        let mut client = self.client().await?;
        match timeout(COORDINATOR_TIMEOUT, client.commits(&self.key.group)).await {
            Ok(commits) => Ok(commits?),
            Err(_) => Err(abandon_coordinator(&mut client).await),
        }
    }

    /// Leaves out the partitions without a commit.
    pub(super) async fn describe_commits(
        &self,
        partitions: &BTreeSet<TopicPartition>,
    ) -> Result<ConsumerOffsets, ApiError> {
        let wanted = self.commits().await?.into_iter().filter(|(partition, _)| partitions.contains(partition));
        let offsets = wanted.map(|(TopicPartition { topic, partition }, Commit { offset, metadata })| ConsumerOffset {
            topic: topic.to_string(),
            partition,
            offset,
            metadata: Some(metadata),
        });
        Ok(ConsumerOffsets { offsets: Some(offsets.collect()) })
    }
}
