// SPDX-License-Identifier: Apache-2.0
//! Takes the offsets that a mirror copies to the coordinators of their groups, on this broker or on another one.
//!
//! The coordinators decide which offsets are stored. This module does not retry, since the planner copies all groups again
//! after a few seconds.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_coordinator_tasks::{GroupCoordinators, GroupResponseFuture, leader_of};
use odradek_groups::{
    ChangeShareOffsets, CopyOffsets, GroupError, MAX_SHARE_PARTITIONS, OffsetsChange, PartitionCommit, Refusal,
    TopicCommit,
};
use odradek_metadata::Image;
use odradek_mirroring_tasks::{MirroredGroups, PortFuture};
use odradek_model::{Account, BrokerId, CoordinatorKind, MirrorId, TopicId, TopicIdPartition, mirror_account};
use odradek_peers::{PeerLane, Peers};
use odradek_platform::task_set::TaskSet;
use odradek_replication_tasks::Replicas;
use odradek_wire::Text;
use odradek_wire::private::{CopiedGroup, CopiedGroupResult, CopiedOffset, CopyOffsetsRequest, CopyOffsetsResponse};
use tokio::time::{Instant, timeout, timeout_at};

use crate::topic_creation::{TopicCreator, create_internal_topic};

/// The records of one request have about this size, which is Kafka's default for `max.message.bytes`. The coordinators of a
/// broker get one request at a time, so most of their bytes in flight remain for clients.
const MAX_REQUEST_BYTES: usize = 1 << 20;
/// The groups of one request. Each of them is an append of its own, and all of them are in flight together.
const MAX_REQUEST_GROUPS: usize = 256;
/// The size of an offset's record apart from the group's name and the metadata text, with the longest name of a topic.
const BYTES_PER_RECORD: usize = 320;
/// How long the receiver waits for the sender's metadata, which usually takes some milliseconds.
const METADATA_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for one request: for the metadata, and for a reset of a share group, whose three steps have 5 s each.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
/// The time for a whole copy, which the port limits to a minute.
const COPY_TIMEOUT: Duration = Duration::from_secs(55);

/// Both ends of CopyOffsets.
#[derive(Clone, Debug)]
pub(crate) struct OffsetCopier {
    replicas: Arc<Replicas>,
    coordinators: Arc<GroupCoordinators>,
    peers: Arc<Peers>,
    topic_creator: Arc<TopicCreator>,
}

/// The groups of one request. A large group has parts in several chunks.
#[derive(Debug, Default)]
struct Chunk {
    /// The position of each group in the planner's request.
    positions: Vec<usize>,
    groups: Vec<CopiedGroup>,
    bytes: usize,
}

impl MirroredGroups for OffsetCopier {
    fn copy(&self, request: CopyOffsetsRequest) -> PortFuture<'_, CopyOffsetsResponse> {
        Box::pin(async move {
            let deadline = Instant::now() + COPY_TIMEOUT;
            // If a topic is still missing, its groups have no coordinator, and their results say so.
            _ = timeout(REQUEST_TIMEOUT, self.create_missing_topics(&request.groups)).await;
            self.route(request, deadline).await
        })
    }
}

impl OffsetCopier {
    pub(crate) fn new(
        replicas: Arc<Replicas>,
        coordinators: Arc<GroupCoordinators>,
        peers: Arc<Peers>,
        topic_creator: Arc<TopicCreator>,
    ) -> Self {
        Self { replicas, coordinators, peers, topic_creator }
    }

    async fn create_missing_topics(&self, groups: &[CopiedGroup]) {
        let has_share_group = groups.iter().any(|group| group.is_share_group);
        for (kind, is_needed) in
            [(CoordinatorKind::Group, !groups.is_empty()), (CoordinatorKind::Share, has_share_group)]
        {
            if is_needed && self.replicas.image().topic(kind.topic()).is_none() {
                Box::pin(create_internal_topic(&self.topic_creator, kind)).await;
            }
        }
    }

    /// Sends to all brokers concurrently, and to each of them one chunk after the other.
    async fn route(&self, request: CopyOffsetsRequest, deadline: Instant) -> CopyOffsetsResponse {
        let CopyOffsetsRequest { mirror_id, metadata_end, groups } = request;
        let image = self.replicas.image();
        // The receiver must also know the coordinators' topics, which may have been created just now.
        let metadata_end = metadata_end.max(image.end_offset());
        let mut results = vec![copied(); groups.len()];
        let mut chunks_by_broker = BTreeMap::<BrokerId, Vec<Chunk>>::new();
        for (position, group) in groups.into_iter().enumerate() {
            match leader_of(&image, CoordinatorKind::Group, &group.name) {
                Some(broker) => add_group(chunks_by_broker.entry(broker).or_default(), position, group),
                None => results[position] = failed("the group has no coordinator yet"),
            }
        }
        let mut senders = TaskSet::default();
        for (broker, chunks) in chunks_by_broker {
            let copier = self.clone();
            senders.spawn(async move {
                let (mut results, mut failure) = (Vec::new(), None);
                for Chunk { positions, groups, .. } in chunks {
                    // After a failure, each further chunk would probably wait for its timeout too.
                    if failure.is_none() {
                        let request = CopyOffsetsRequest { mirror_id, metadata_end, groups };
                        match copier.send(broker, request, deadline).await {
                            Ok(response) => results.extend(positions.iter().copied().zip(response.groups)),
                            Err(error) => failure = Some(failed(format!("broker {} has failed: {error}", broker.0))),
                        }
                    }
                    if let Some(failure) = &failure {
                        results.extend(positions.into_iter().map(|position| (position, failure.clone())));
                    }
                }
                results
            });
        }
        while let Some(ended) = senders.join_next().await {
            match ended {
                Ok(parts) => {
                    for (position, part) in parts {
                        merge(&mut results[position], part);
                    }
                }
                Err(panic) => results.fill(failed(format!("the copy has failed: {panic}"))),
            }
        }
        CopyOffsetsResponse { groups: results }
    }

    /// A successful response has one result for each group.
    async fn send(
        &self,
        to: BrokerId,
        request: CopyOffsetsRequest,
        deadline: Instant,
    ) -> Result<CopyOffsetsResponse, String> {
        let count = request.groups.len();
        let exchange = async {
            if to == self.replicas.id {
                return Ok(self.answer(request).await);
            }
            let response = self.peers.call(to, PeerLane::MirroredOffsets, &request, REQUEST_TIMEOUT).await;
            response.map_err(|error| error.to_string())
        };
        let response = timeout_at(deadline, exchange).await.map_err(|_| "the copy has taken too long")??;
        if response.groups.len() == count { Ok(response) } else { Err("its response is incomplete".to_owned()) }
    }

    /// Stores the offsets of groups that this broker coordinates. The coordinators limit the time for each group.
    pub(crate) async fn answer(&self, request: CopyOffsetsRequest) -> CopyOffsetsResponse {
        let fail_all = |reason: &str| CopyOffsetsResponse { groups: vec![failed(reason); request.groups.len()] };
        if !self.replicas.metadata.applies_within(request.metadata_end, METADATA_TIMEOUT).await {
            return fail_all("the metadata of the group's coordinator is behind");
        }
        let (image, mirror_id) = (self.replicas.image(), MirrorId(request.mirror_id));
        let Some(mirror) = image.mirror_by_id(mirror_id) else { return fail_all("the mirror was deleted") };
        let account = mirror_account(&mirror.name);
        let start = |group| self.start_copy(&image, &account, mirror_id, group);
        let started: Vec<_> = request.groups.iter().map(start).collect();
        let mut groups = Vec::with_capacity(started.len());
        for response in started {
            groups.push(match response.wait().await.unwrap_or_else(|error| Err(error.into())) {
                Ok(()) => copied(),
                Err(refusal) => CopiedGroupResult {
                    is_used_here: refusal.is_used_here(),
                    not_copied: refusal.message.unwrap_or_else(|| refusal.error.to_string()).into(),
                },
            });
        }
        CopyOffsetsResponse { groups }
    }

    fn start_copy(
        &self,
        image: &Image,
        account: &Account,
        mirror_id: MirrorId,
        group: &CopiedGroup,
    ) -> GroupResponseFuture<Result<(), Refusal>> {
        let group_id: Arc<str> = (*group.name).into();
        let partition_of =
            |one: &CopiedOffset| TopicIdPartition { topic: TopicId(one.topic_id), partition: one.partition };
        let rejection =
            if group.offsets.iter().any(|one| one.offset < 0 || image.partition(partition_of(one)).is_none()) {
                Some("an offset is negative, or its partition does not exist in this cluster".to_owned())
            } else {
                (group.is_share_group && group.offsets.len() > MAX_SHARE_PARTITIONS)
                    .then(|| format!("a share group has at most {MAX_SHARE_PARTITIONS} partitions"))
            };
        if rejection.is_some() || group.offsets.is_empty() {
            let refusal =
                rejection.map(|message| Refusal { error: GroupError::InvalidRequest, message: Some(message) });
            return GroupResponseFuture::Ready(Box::new(Ok(refusal.map_or(Ok(()), Err))));
        }
        if group.is_share_group {
            let starts = group.offsets.iter().map(|one| (partition_of(one), one.offset)).collect();
            let request = ChangeShareOffsets { group_id, change: OffsetsChange::Copy { mirror_id, starts } };
            return self.coordinators.start_for(account, &group.name, request);
        }
        let topics = group.offsets.chunk_by(|one, next| one.topic_id == next.topic_id).filter_map(|offsets| {
            let topic = image.topic_by_id(TopicId(offsets[0].topic_id))?;
            let partitions = offsets.iter().map(|one| PartitionCommit {
                partition: one.partition,
                offset: one.offset,
                leader_epoch: -1,
                metadata: Some((*one.metadata).into()),
            });
            Some(TopicCommit { topic: (*topic.name).into(), topic_id: topic.id, partitions: partitions.collect() })
        });
        self.coordinators.start_for(account, &group.name, CopyOffsets { group_id, mirror_id, topics: topics.collect() })
    }
}

/// Adds a group to the last chunk, and begins new chunks as these fill up. A share group is not split, because all its starts
/// are one record.
fn add_group(chunks: &mut Vec<Chunk>, position: usize, group: CopiedGroup) {
    let CopiedGroup { name, is_share_group, offsets } = group;
    let mut offsets = offsets.into_iter().peekable();
    while offsets.peek().is_some() {
        let has_space = |chunk: &mut Chunk| chunk.bytes < MAX_REQUEST_BYTES && chunk.groups.len() < MAX_REQUEST_GROUPS;
        let mut chunk = chunks.pop_if(has_space).unwrap_or_default();
        let mut part = Vec::new();
        while let Some(offset) = offsets.next_if(|_| is_share_group || chunk.bytes < MAX_REQUEST_BYTES) {
            chunk.bytes += BYTES_PER_RECORD + name.len() + offset.metadata.len();
            part.push(offset);
        }
        chunk.positions.push(position);
        chunk.groups.push(CopiedGroup { name: name.clone(), is_share_group, offsets: part });
        chunks.push(chunk);
    }
}

/// Adds the result of one part to the result of its group. A failure that a repetition could repair takes precedence.
fn merge(result: &mut CopiedGroupResult, part: CopiedGroupResult) {
    if !part.not_copied.is_empty() && (result.not_copied.is_empty() || result.is_used_here) {
        *result = part;
    }
}

fn copied() -> CopiedGroupResult {
    failed("")
}

fn failed(reason: impl Into<Text>) -> CopiedGroupResult {
    CopiedGroupResult { not_copied: reason.into(), is_used_here: false }
}

#[cfg(test)]
mod tests {
    use uuid::Uuid;

    use super::*;

    fn group(name: &str, is_share_group: bool, partitions: i32) -> CopiedGroup {
        let offset = |partition| CopiedOffset { topic_id: Uuid::nil(), partition, offset: 5, metadata: "".into() };
        CopiedGroup { name: name.into(), is_share_group, offsets: (0..partitions).map(offset).collect() }
    }

    #[test]
    fn chunks_are_bounded_and_contain_each_offset_once() {
        let mut chunks = Vec::new();
        let long_name = "g".repeat(30_000);
        add_group(&mut chunks, 0, group(&long_name, false, 100));
        for position in 1..=600 {
            add_group(&mut chunks, position, group("small", false, 1));
        }
        for chunk in &chunks {
            assert!(chunk.bytes <= MAX_REQUEST_BYTES + BYTES_PER_RECORD + long_name.len());
            assert!(chunk.groups.len() <= MAX_REQUEST_GROUPS);
        }
        let parts = chunks.iter().flat_map(|chunk| chunk.positions.iter().zip(&chunk.groups));
        let offsets = parts.flat_map(|(position, part)| part.offsets.iter().map(|one| (*position, one.partition)));
        let expected = (0..100).map(|partition| (0, partition)).chain((1..=600).map(|position| (position, 0)));
        assert!(offsets.eq(expected));

        let mut chunks = Vec::new();
        add_group(&mut chunks, 0, group("queue", true, 10_000));
        assert_eq!(chunks.len(), 1);
    }

    #[test]
    fn a_failed_part_is_reported_even_if_a_client_uses_another_part() {
        let used = CopiedGroupResult { not_copied: "used".into(), is_used_here: true };
        for parts in [[used.clone(), failed("busy"), copied()], [failed("busy"), used, copied()]] {
            let mut result = copied();
            for part in parts {
                merge(&mut result, part);
            }
            assert_eq!(result, failed("busy"));
        }
    }
}
