// SPDX-License-Identifier: Apache-2.0
//! Which partitions an instance reads.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_client::{Committer, Position};
use odradek_model::TopicPartition;
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};

use super::{ASSIGNMENT_TIMEOUT, Instance};
use crate::consumers::member::{Assignment, COORDINATOR_TIMEOUT, Member, Status, membership};
use crate::consumers::record::{InstanceRecord, Reset, Source, StoredOffsets, random_id};
use crate::consumers::requests::{ConsumerPartition, ConsumerPartitions, ConsumerSubscription};
use crate::consumers::starts::commit_starts;
use crate::consumers::store::now_ms;
use crate::consumers::topics::Topics;
use crate::error::ApiError;

impl Instance {
    pub(super) async fn set_source(&mut self, source: &Source) -> Result<(), ApiError> {
        let current = &self.stored.record.source;
        if current == source {
            return self.status().map(drop);
        }
        let mut record = InstanceRecord::new(self.settings());
        let mut started = Vec::new();
        if *source != Source::Nothing {
            if *current != Source::Nothing && current.is_subscription() != source.is_subscription() {
                let message =
                    "a consumer instance has either a subscription or assignments; DELETE its subscription first";
                return Err(ApiError::new(40903, message));
            }
            let topics = self.topics(source).await?;
            if self.settings().reset == Reset::Latest {
                record.starts = self.resolve_latest(source, &topics).await?;
                started = topics.partitions();
            }
            (record.source, record.member, record.topics_hash) = (source.clone(), random_id(), topics.to_hash());
        }
        self.commit_before_leaving().await?;
        self.leave().await;
        let assigned = source.partitions();
        record.seeks = self.stored.record.seeks.clone();
        record.seeks.retain(&|partition| source.is_subscription() || assigned.contains(partition));
        self.save(record).await?;
        self.positions.retain(|partition, _| assigned.contains(partition));
        if !started.is_empty() {
            let _ = timeout(COORDINATOR_TIMEOUT, Box::pin(self.commit_starts_before_joining(started))).await;
        }
        self.status().map(drop)
    }

    /// Covers the partitions that the first rebalance gives to a Kafka client. The coordinator accepts this commit only
    /// while the group is empty. After a failure, the member still commits the starts of its own partitions.
    async fn commit_starts_before_joining(&self, partitions: Vec<TopicPartition>) -> Result<(), ApiError> {
        let (proxy, group, record) = (&self.store.proxy, &self.key.group, &self.stored.record);
        let mut client = self.client().await?;
        commit_starts(proxy, &self.account, &mut client, group, &Committer::NO_MEMBER, record, partitions).await
    }

    async fn topics(&self, source: &Source) -> Result<Topics, ApiError> {
        Topics::look_up(&self.store.proxy, &self.account, &mut *self.client().await?, source).await
    }

    /// The ends of all partitions. Earlier starts of this instance, and of the other members of the group, take
    /// precedence: a partition that moves before its first commit would otherwise have a gap.
    async fn resolve_latest(&self, source: &Source, topics: &Topics) -> Result<StoredOffsets, ApiError> {
        let mut earlier = vec![Arc::clone(&self.stored.record)];
        for (key, other) in self.store.table().all() {
            let is_same_group =
                key.group == self.key.group && (key.account == self.key.account || other.record.is_admitted);
            if is_same_group
                && source.is_subscription()
                && other.record.source.is_subscription()
                && other.record.expires > now_ms()
            {
                earlier.push(Arc::clone(&other.record));
            }
        }
        let (assigned, mut partitions) = (source.partitions(), BTreeSet::from_iter(topics.partitions()));
        partitions.retain(|partition| source.is_subscription() || assigned.contains(partition));
        let ends = self.client().await?.offsets(&partitions, Position::End).await?;
        let mut starts = StoredOffsets::default();
        for (partition, end) in ends {
            let (id, _) = topics.0[&partition.topic];
            let start = earlier.iter().filter_map(|record| record.start_offset(&partition, id, source)).min();
            starts.insert(&partition, id, start.unwrap_or(end));
        }
        Ok(starts)
    }

    /// After a failure, the coordinator removes the member when its session expires.
    pub(in crate::consumers) async fn leave(&mut self) {
        (self.member, self.has_joined) = (None, false);
        if !self.stored.record.source.is_subscription() {
            return;
        }
        self.positions.clear();
        let leave = async {
            let mut client = self.client().await.ok()?;
            membership(&self.key, &self.stored.record).leave(&mut client).await.ok()
        };
        if !self.caller().has_ended() {
            let _ = timeout(COORDINATOR_TIMEOUT, Box::pin(leave)).await;
        }
    }

    /// Starts the member if necessary.
    pub(super) fn status(&mut self) -> Result<watch::Receiver<Status>, ApiError> {
        let member = match self.member.take() {
            Some(member) => member,
            None => Member::start(&self.store, &self.account, self.caller.subscribe(), &self.key, &self.stored.record)?,
        };
        Ok(self.member.insert(member).status.subscribe())
    }

    pub(super) async fn assignment(&mut self) -> Result<Arc<Assignment>, ApiError> {
        let assignment = self.assignment_until(Instant::now() + ASSIGNMENT_TIMEOUT).await?;
        assignment.ok_or_else(|| ApiError::unavailable("the group is rebalancing; repeat the request"))
    }

    /// Waits for the assignment, and forgets the positions and seeks of lost partitions. `None` during a rebalance.
    pub(super) async fn assignment_until(&mut self, deadline: Instant) -> Result<Option<Arc<Assignment>>, ApiError> {
        let mut status = self.status()?;
        let is_settled = |status: &Status| match status {
            Status::Joining => false,
            Status::Assigned(_) => true,
            Status::Failed(error) => !error.is_retriable(),
        };
        drop(timeout_at(deadline, status.wait_for(is_settled)).await);
        let assignment = match status.borrow().clone() {
            Status::Joining => return Ok(None),
            Status::Assigned(assignment) => assignment,
            Status::Failed(error) => return Err(error),
        };
        self.has_joined = true;
        self.positions.retain(|partition, progress| assignment.partitions.get(partition) == Some(&progress.since));
        let mut record = InstanceRecord { topics_hash: assignment.topics_hash, ..self.record() };
        record.is_admitted = record.settings.reset == Reset::Latest && record.source.is_subscription();
        record.seeks.retain(&|partition| assignment.partitions.contains_key(partition));
        self.save(record).await?;
        Ok(Some(assignment))
    }

    pub(super) async fn describe_assignment(&mut self) -> Result<ConsumerPartitions, ApiError> {
        let assignment = self.assignment_until(Instant::now() + ASSIGNMENT_TIMEOUT).await?;
        let partitions = assignment.iter().flat_map(|assignment| assignment.partitions.keys());
        let describe =
            |one: &TopicPartition| ConsumerPartition { topic: one.topic.to_string(), partition: one.partition };
        Ok(ConsumerPartitions { partitions: partitions.map(describe).collect() })
    }

    pub(super) async fn describe_subscription(&mut self) -> Result<ConsumerSubscription, ApiError> {
        // After a takeover, the session of the member would otherwise expire.
        self.status()?;
        let mut topics = match &self.stored.record.source {
            Source::Topics(topics) => topics.clone(),
            source @ Source::Pattern(_) => self.topics(source).await?.0.keys().map(ToString::to_string).collect(),
            Source::Nothing | Source::Partitions(_) => BTreeSet::new(),
        };
        let mut partitions = None;
        if self.settings().is_strimzi {
            let mut assigned: BTreeMap<String, Vec<i32>> = BTreeMap::new();
            for one in self.describe_assignment().await?.partitions {
                assigned.entry(one.topic).or_default().push(one.partition);
            }
            topics.extend(assigned.keys().cloned());
            partitions = Some(assigned.into_iter().map(|topic| BTreeMap::from([topic])).collect());
        }
        Ok(ConsumerSubscription { topics: topics.into_iter().collect(), partitions })
    }
}
