// SPDX-License-Identifier: Apache-2.0
//! Copies the offsets of groups, never ahead of the records that they imply (docs/protocol/mirrors.md, "The sync point").
//!
//! A round reads the offsets, waits until the sync point has passed that moment, and then stores them. So an application may repeat
//! work after a failover, but skips none.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_metadata::{Image, TopicImage};
use odradek_mirroring::{PlantedBug, Problem, Reason};
use odradek_model::{MonotonicTime, Offset, TopicId};
use odradek_wire::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup, ListGroupsRequest,
    MirroredGroupDescription, OffsetFetchRequest, OffsetFetchRequestGroup,
};
use odradek_wire::private::{CopiedGroup, CopiedOffset, CopyOffsetsRequest};
use odradek_wire::{ErrorCode, Text};
use tokio::time::{sleep, timeout};

use super::{Planner, SHORT_PAUSE};
use crate::context::millis;
use crate::source::{Client, Source, problem_of_code};

/// The groups of one request to the source.
const MAX_REQUESTED_GROUPS: usize = 100;
/// The groups and offsets of one round. With their texts, they take at most about 100 MB.
const MAX_GROUPS: usize = 50_000;
const MAX_OFFSETS: usize = 500_000;
const MAX_TEXT_BYTES: usize = 32 << 20;
/// The longest name of a group, which is also the limit of Kafka's records.
const MAX_GROUP_NAME_BYTES: usize = i16::MAX as usize;
/// After this time, an idle leader has usually had a response to a fetch that it has sent after the offsets were read.
const FETCH_ROUND_TRIP: Duration = Duration::from_millis(1_100);
/// The groups in a description.
const MAX_DESCRIBED_GROUPS: usize = 1_000;

/// The offsets of one round, for mirrored topics only.
#[derive(Default)]
struct Round {
    groups: BTreeMap<String, CopiedGroup>,
    offsets: usize,
    text_bytes: usize,
    /// The groups that the source has listed, including those whose offsets were not requested.
    listed: BTreeSet<String>,
    /// The topics for which an offset is missing.
    incomplete: BTreeSet<TopicId>,
    /// A failure that may have hidden the offsets of any topic.
    problem: Option<Problem>,
    /// Why a coordinator of this cluster has not stored some offsets.
    problem_here: Option<Problem>,
}

/// A group that had offsets in an earlier round.
struct KnownGroup {
    last_listed: MonotonicTime,
    topics: BTreeSet<TopicId>,
    description: MirroredGroupDescription,
}

impl Planner {
    pub(super) async fn copy_groups(&self, source: Source) {
        let (mut client, mut known) = (Client::new(source), BTreeMap::new());
        let (timings, mut shares_read) = (self.context.timings(), None);
        loop {
            let _ = timeout(timings.groups.saturating_sub(SHORT_PAUSE), self.wake_groups.notified()).await;
            let asked = self.context.now();
            let is_last = self.state.lock().progress.awaits_groups();
            let with_shares =
                is_last || shares_read.is_none_or(|read| asked.millis_since(read) >= millis(timings.share_groups));
            let mut round = Round::default();
            if !self.mirror.spec.groups.include.is_empty()
                && let Err(problem) = self.read_groups(&mut client, &mut round, with_shares).await
            {
                round.problem = Some(problem);
            }
            let is_stored = self.store_groups(&mut round, &mut known, asked).await;
            if with_shares
                && is_stored
                && round.incomplete.is_empty()
                && round.groups.values().any(|group| group.is_share_group)
            {
                shares_read = Some(asked);
            }
            self.finish_round(round, &mut known, asked, is_stored && with_shares);
            sleep(SHORT_PAUSE).await;
        }
    }

    /// Reads as much as it can. A broker that fails hides only its own groups.
    async fn read_groups(&self, client: &mut Client, round: &mut Round, with_shares: bool) -> Result<(), Problem> {
        let (image, mirror) = self.current();
        let Some(cluster_id) = mirror.source_cluster_id.as_deref() else { return Ok(()) };
        client.ask_another_broker();
        client.metadata(Some(Vec::new()), Some(cluster_id)).await?;
        for address in client.brokers().values().cloned().collect::<Vec<_>>() {
            if let Err(problem) = self.read_broker(client, &address, &image, round, with_shares).await {
                round.problem.get_or_insert(problem);
            }
        }
        Ok(())
    }

    async fn read_broker(
        &self,
        client: &mut Client,
        address: &str,
        image: &Image,
        round: &mut Round,
        with_shares: bool,
    ) -> Result<(), Problem> {
        let listed = client.call(address, &ListGroupsRequest::default()).await?;
        if listed.error_code != 0 {
            return Err(problem_of_code(listed.error_code, "Describe on the groups"));
        }
        let (mut others, mut shares) = (Vec::new(), Vec::new());
        for group in &listed.groups {
            if group.group_id.len() > MAX_GROUP_NAME_BYTES || !self.mirror.spec.groups.matches(&group.group_id) {
                continue;
            }
            round.text_bytes += group.group_id.len();
            round.listed.insert(group.group_id.to_string());
            round.check_size()?;
            let is_share = group.group_type.eq_ignore_ascii_case("share") || *group.protocol_type == *"share";
            if is_share { &mut shares } else { &mut others }.push(group.group_id.clone());
        }
        for names in others.chunks(MAX_REQUESTED_GROUPS) {
            let all_topics = |name: &Text| OffsetFetchRequestGroup {
                group_id: name.clone(),
                topics: None,
                ..OffsetFetchRequestGroup::default()
            };
            let require_stable = !self.context.planted.has(PlantedBug::UnstableOffsetsCopied);
            let request = OffsetFetchRequest {
                groups: names.iter().map(all_topics).collect(),
                require_stable,
                ..OffsetFetchRequest::default()
            };
            let response = client.call(address, &request).await?;
            for name in names {
                let group = response.groups.iter().find(|group| group.group_id == *name);
                let Some(group) = round.accept(group, |group| group.error_code) else { continue };
                for topic in &group.topics {
                    for found in &topic.partitions {
                        let (offset, metadata) =
                            (found.committed_offset, found.metadata.as_deref().unwrap_or_default());
                        self.add(
                            image,
                            round,
                            (name, false),
                            (&topic.name, found.partition_index),
                            (found.error_code, offset, metadata),
                        )?;
                    }
                }
            }
        }
        for names in shares.chunks(MAX_REQUESTED_GROUPS).filter(|_| with_shares) {
            let all_topics =
                |name: &Text| DescribeShareGroupOffsetsRequestGroup { group_id: name.clone(), topics: None };
            let response = client
                .call(address, &DescribeShareGroupOffsetsRequest { groups: names.iter().map(all_topics).collect() })
                .await?;
            for name in names {
                let group = response.groups.iter().find(|group| group.group_id == *name);
                let Some(group) = round.accept(group, |group| group.error_code) else { continue };
                for topic in &group.topics {
                    for found in &topic.partitions {
                        self.add(
                            image,
                            round,
                            (name, true),
                            (&topic.topic_name, found.partition_index),
                            (found.error_code, found.start_offset, ""),
                        )?;
                    }
                }
            }
        }
        Ok(())
    }

    /// Adds one offset, if the mirror copies its topic.
    fn add(
        &self,
        image: &Image,
        round: &mut Round,
        (group, is_share_group): (&str, bool),
        (topic, partition): (&str, i32),
        (error_code, offset, metadata): (i16, Offset, &str),
    ) -> Result<(), Problem> {
        let is_own = |topic: &&TopicImage| {
            topic.is_mirrored() && topic.mirror.as_ref().is_some_and(|mirrored| mirrored.mirror_id == self.mirror.id)
        };
        let Some(topic) = image.topic(topic).map(|topic| &**topic).filter(is_own) else { return Ok(()) };
        // UNSTABLE_OFFSET_COMMIT is normal for an application with transactions. An older offset here only repeats work.
        if error_code != 0 {
            round.incomplete.insert(topic.id);
        } else if offset >= 0 {
            let copied = round.groups.entry(group.to_owned());
            let copied =
                copied.or_insert_with(|| CopiedGroup { name: group.into(), is_share_group, offsets: Vec::new() });
            copied.offsets.push(CopiedOffset { topic_id: topic.id.0, partition, offset, metadata: metadata.into() });
            (round.offsets, round.text_bytes) = (round.offsets + 1, round.text_bytes + metadata.len());
        }
        round.check_size()
    }

    /// Waits for the sync point, and stores the offsets. Returns whether the round has found all groups.
    async fn store_groups(
        &self,
        round: &mut Round,
        known: &mut BTreeMap<String, KnownGroup>,
        asked: MonotonicTime,
    ) -> bool {
        if round.groups.is_empty() {
            return round.problem.is_none();
        }
        let (read, mut polls) = (self.context.now(), self.polls.subscribe());
        sleep(FETCH_ROUND_TRIP).await;
        self.wake_discovery.notify_one();
        // There is no deadline: a later round could only wait for a later sync point, and the alert on its age reports the delay.
        let request = loop {
            if let Some(request) = self.copy_request(round, read) {
                break request;
            }
            let _ = polls.changed().await;
        };
        let image = self.context.parts.replicas.image();
        let (copied, response) = (request.groups.clone(), self.context.parts.groups.copy(request).await);
        for (group, result) in copied.into_iter().zip(response.groups) {
            let topics: BTreeSet<TopicId> = group.offsets.iter().map(|offset| TopicId(offset.topic_id)).collect();
            if !result.not_copied.is_empty() && !result.is_used_here {
                round.incomplete.extend(&topics);
                let message =
                    format!("the offsets of the group {} are not stored: {}", &*group.name, &*result.not_copied);
                round.problem_here.get_or_insert(Problem::new(Reason::GroupsNotCopied, message));
            }
            let names =
                topics.iter().filter_map(|id| image.topic_by_id(*id)).map(|topic| Text::from(topic.name.as_str()));
            let (name, is_share_group) = (group.name.to_string(), group.is_share_group);
            let description = MirroredGroupDescription {
                name: group.name,
                is_share_group,
                topics: names.collect(),
                not_copied: result.not_copied,
            };
            known.insert(name, KnownGroup { last_listed: asked, topics, description });
        }
        round.problem.is_none()
    }

    /// The request for the round's offsets, once the sync point has passed the moment at which they were `read`.
    fn copy_request(&self, round: &mut Round, read: MonotonicTime) -> Option<CopyOffsetsRequest> {
        let (image, state) = (self.context.parts.replicas.image(), self.state.lock());
        let is_reached = state.sync_point.as_ref().is_some_and(|point| point.at > read);
        if !is_reached && !self.context.planted.has(PlantedBug::GroupsAheadOfSyncPoint) {
            return None;
        }
        let mut groups: Vec<CopiedGroup> = round.groups.values().cloned().collect();
        for group in &mut groups {
            group.offsets.retain_mut(|copied| {
                let Some(topic) = image.topic_by_id(TopicId(copied.topic_id)) else { return false };
                let limit = state.progress.offset_limit(topic, copied.partition);
                // A partition that the source does not have either cannot hold up a promotion.
                if limit.is_none()
                    && usize::try_from(copied.partition).is_ok_and(|index| index < topic.partitions.len())
                {
                    round.incomplete.insert(topic.id);
                }
                limit.inspect(|limit| copied.offset = copied.offset.min(*limit)).is_some()
            });
        }
        groups.retain(|group| !group.offsets.is_empty());
        Some(CopyOffsetsRequest { mirror_id: self.mirror.id.0, metadata_end: image.end_offset(), groups })
    }

    /// `is_whole` says whether the round has read all groups of all types.
    fn finish_round(
        &self,
        mut round: Round,
        known: &mut BTreeMap<String, KnownGroup>,
        asked: MonotonicTime,
        is_whole: bool,
    ) {
        // A group also vanishes from the list while its coordinator is down, or if the mirror's account has lost its permission.
        let unlisted_ms = millis(self.context.timings().unlisted);
        known.retain(|name, group| {
            if round.listed.contains(name) {
                group.last_listed = asked;
            } else {
                round.incomplete.extend(&group.topics);
                group.description.not_copied = Text::from_static("the source does not list the group at the moment");
            }
            asked.millis_since(group.last_listed) <= unlisted_ms
        });
        let vanished = known
            .keys()
            .find(|name| !round.listed.contains(*name))
            .filter(|_| self.state.lock().progress.awaits_groups());
        let vanished = vanished.map(|name| {
            let advice = "A promotion waits five minutes for it, unless the mirror excludes the group";
            Problem::new(Reason::GroupsNotCopied, format!("the source no longer lists the group {name}. {advice}"))
        });
        while known.len() > MAX_GROUPS {
            known.pop_last();
        }
        let mut described: Vec<_> = known.values().map(|group| &group.description).collect();
        described.sort_by_key(|group| group.not_copied.is_empty());
        described.truncate(MAX_DESCRIBED_GROUPS);
        described.sort_by(|one, other| (*one.name).cmp(&other.name));
        let mut state = self.state.lock();
        state.groups = described.into_iter().cloned().collect();
        let unread = round.problem.filter(|_| state.source_problem.is_none());
        let unread = unread.map(|problem| {
            Problem::new(Reason::GroupsNotCopied, format!("some groups were not read: {}", problem.message()))
        });
        state.groups_problem = unread.or(round.problem_here).or(vanished);
        if is_whole {
            state.progress.set_groups_copied(asked, &round.incomplete);
        }
    }
}

impl Round {
    /// Returns a group of a response if it has no error. A group that has been deleted since the listing is no problem.
    fn accept<'a, G>(&mut self, group: Option<&'a G>, error_code: impl Fn(&G) -> i16) -> Option<&'a G> {
        let code = group.map_or(ErrorCode::UnknownServerError.code(), error_code);
        if code != 0 && code != ErrorCode::GroupIdNotFound.code() {
            self.problem.get_or_insert_with(|| problem_of_code(code, "Describe on the groups"));
        }
        group.filter(|_| code == 0)
    }

    fn check_size(&self) -> Result<(), Problem> {
        if self.listed.len() <= MAX_GROUPS && self.offsets <= MAX_OFFSETS && self.text_bytes <= MAX_TEXT_BYTES {
            return Ok(());
        }
        let message = format!(
            "the source has more than {MAX_GROUPS} matching groups or {MAX_OFFSETS} offsets; narrow the patterns"
        );
        Err(Problem::new(Reason::GroupsNotCopied, message))
    }
}
