// SPDX-License-Identifier: Apache-2.0
//! What one broker of the source knows. All brokers know the present state, apart from one that is cut off from its cluster.
//!
//! A broker of Kafka that loses its controller keeps its roles, and clients may still reach it. It answers with its old metadata,
//! its old logs and the old offsets of its groups, while the other brokers have taken over.

use std::collections::{BTreeMap, BTreeSet};

use odradek_model::{LeaderEpoch, Offset, TopicId, TopicIdPartition};
use odradek_wire::ErrorCode;

use super::{Source, SourceLog, SourceTopic};

/// A broker that is cut off, and the state of the source when that happened.
#[derive(Debug)]
pub(super) struct CutOffBroker {
    pub(super) broker: usize,
    pub(super) until: u64,
    topics: BTreeMap<&'static str, SourceTopic>,
    logs: BTreeMap<TopicIdPartition, SourceLog>,
    compacted: BTreeSet<TopicId>,
    coordinator: (usize, u64),
    offsets: BTreeMap<i32, Offset>,
    pub(super) pending_partition: Option<i32>,
}

/// The state from which a broker answers. [`Source`] explains the fields.
pub(super) struct View<'a> {
    pub(super) source: &'a Source,
    pub(super) broker: usize,
    pub(super) topics: &'a BTreeMap<&'static str, SourceTopic>,
    pub(super) logs: &'a BTreeMap<TopicIdPartition, SourceLog>,
    pub(super) compacted: &'a BTreeSet<TopicId>,
    pub(super) coordinator: (usize, u64),
    pub(super) offsets: &'a BTreeMap<i32, Offset>,
}

impl Source {
    pub(super) fn is_cut_off(&self, broker: usize) -> bool {
        self.cut_off.as_ref().is_some_and(|cut_off| cut_off.broker == broker)
    }

    /// Lets a broker answer from the present state until that time.
    pub(super) fn freeze(&mut self, broker: usize, until: u64) {
        let mut logs = self.logs.clone();
        for log in logs.values_mut() {
            log.keep_lag(self.now);
        }
        self.cut_off = Some(CutOffBroker {
            broker,
            until,
            topics: self.topics.clone(),
            logs,
            compacted: self.compacted.clone(),
            coordinator: self.coordinator,
            offsets: self.offsets.clone(),
            pending_partition: self.producers.pending_partition(),
        });
    }

    pub(super) fn view(&self, broker: usize) -> View<'_> {
        let (topics, logs, compacted, coordinator, offsets) = match &self.cut_off {
            Some(old) if old.broker == broker => {
                (&old.topics, &old.logs, &old.compacted, old.coordinator, &old.offsets)
            }
            _ => (&self.topics, &self.logs, &self.compacted, self.coordinator, &self.offsets),
        };
        View { source: self, broker, topics, logs, compacted, coordinator, offsets }
    }
}

impl View<'_> {
    /// The controller has fenced a broker that is cut off, so only that broker still lists itself.
    pub(super) fn listed_brokers(&self) -> impl Iterator<Item = usize> {
        (0..self.source.brokers.len()).filter(|other| *other == self.broker || !self.source.is_cut_off(*other))
    }

    pub(super) fn find_topic(&self, name: &str) -> Result<&SourceTopic, ErrorCode> {
        let topic = self.topics.get(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if self.source.now < topic.hidden_until { Err(ErrorCode::TopicAuthorizationFailed) } else { Ok(topic) }
    }

    /// The log that a request for a leader refers to.
    pub(super) fn find_log(&self, key: TopicIdPartition, epoch: LeaderEpoch) -> Result<&SourceLog, ErrorCode> {
        let (name, _) = self.topics.iter().find(|(_, topic)| topic.id == key.topic).ok_or(ErrorCode::UnknownTopicId)?;
        self.find_topic(name)?;
        let log = self.logs.get(&key).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        if epoch > log.leader_epoch() {
            Err(ErrorCode::UnknownLeaderEpoch)
        } else if (0..log.leader_epoch()).contains(&epoch) {
            Err(ErrorCode::FencedLeaderEpoch)
        } else if log.leader == self.broker {
            Ok(log)
        } else {
            Err(ErrorCode::NotLeaderOrFollower)
        }
    }
}
