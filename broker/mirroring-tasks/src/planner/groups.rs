// SPDX-License-Identifier: Apache-2.0
//! Copies the offsets of groups, never ahead of the records that they imply (docs/protocol/mirrors.md, "The sync point").
//!
//! A round reads the offsets, waits until the sync point has passed that moment, and then stores them. So an application may repeat
//! work after a failover, but skips none.

use std::collections::{BTreeMap, BTreeSet};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

use odradek_metadata::{Image, TopicImage};
use odradek_mirroring::{PlantedBug, Problem, Reason};
use odradek_model::{MonotonicTime, Offset, TopicId};
use odradek_wire::Text;
use odradek_wire::messages::{
    DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup, ListGroupsRequest,
    MirroredGroupDescription,
};
use odradek_wire::private::{CopiedGroup, CopiedOffset, CopyOffsetsRequest};
use tokio::time::{sleep, timeout};

use super::hidden_offsets::{
    MAX_REQUESTED_GROUPS, accept_group, check_permissions, find_unstable_offsets, offset_fetch,
};
use super::{Planner, SHORT_PAUSE};
use crate::context::millis;
use crate::source::{Client, Source, addresses_in, problem_of_code};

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
    /// The topics in promotion for which this round can be the last copy.
    awaited: BTreeSet<TopicId>,
    /// The topics for which an offset is missing.
    incomplete: BTreeSet<TopicId>,
    /// A failure that may have hidden the offsets of any topic.
    problem: Option<Problem>,
    /// Why some offsets are missing although all requests to the source have succeeded.
    obstacle: Option<Problem>,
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
        let (timings, mut shares_read, mut stored) = (self.context.timings(), None, None);
        let mut asked = self.context.now();
        loop {
            // The wait for the sync point counts towards the interval.
            let elapsed = Duration::from_millis(self.context.now().millis_since(asked) as u64);
            let _ = timeout(timings.groups.saturating_sub(elapsed), self.wake_groups.notified()).await;
            asked = self.context.now();
            let is_recent = |time: MonotonicTime| asked.millis_since(time) < millis(timings.share_groups);
            let awaited = self.state.lock().progress.awaiting_groups().collect();
            let mut round = Round { awaited, ..Round::default() };
            let with_shares = !round.awaited.is_empty() || !shares_read.is_some_and(is_recent);
            if !self.mirror.spec.groups.include.is_empty()
                && let Err(problem) = self.read_groups(&mut client, &mut round, with_shares).await
            {
                round.problem = Some(problem);
            }
            let has_shares = round.groups.values().any(|group| group.is_share_group);
            // Storing needs a listing and a poll of all partitions, so unchanged offsets are stored as rarely as share groups.
            let is_stored = |(hash, time)| is_recent(time) && hash == hash_of(round.groups.values());
            if round.groups.is_empty() {
                stored = None;
            } else if !round.awaited.is_empty() || !stored.is_some_and(is_stored) {
                stored = self.store_groups(&mut round, &mut known, asked).await.map(|hash| (hash, asked));
            }
            if has_shares && round.problem.is_none() && round.incomplete.is_empty() {
                shares_read = Some(asked);
            }
            self.finish_round(round, &mut known, asked);
            sleep(SHORT_PAUSE).await;
        }
    }

    /// Reads as much as it can. A broker that fails hides only its own groups.
    async fn read_groups(&self, client: &mut Client, round: &mut Round, with_shares: bool) -> Result<(), Problem> {
        let (image, mirror) = self.current();
        let Some(cluster_id) = mirror.source_cluster_id.as_deref() else { return Ok(()) };
        // A broker that is cut off from its cluster still lists itself, and responds with the old offsets of its former groups.
        let lookup = client.lookup(Some(Vec::new()), Some(cluster_id)).await?;
        let mut lists = lookup.responses.iter().map(|response| addresses_in(response).collect::<BTreeMap<_, _>>());
        if !lookup.is_confirmed || lists.any(|brokers| brokers != *client.brokers()) {
            let message = "no second broker of the source confirms the list of its brokers; retrying";
            return Err(Problem::new(Reason::SourceUnavailable, message));
        }
        let checked = check_permissions(client, &mirror.spec.groups).await;
        if let Some(problem) = round.keep_problem(checked).flatten() {
            round.obstacle = Some(problem);
            round.awaited.clear();
        }
        for address in client.brokers().values().cloned().collect::<Vec<_>>() {
            let outcome = self.read_broker(client, &address, &image, round, with_shares).await;
            round.keep_problem(outcome);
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
        self.check_stability(client, address, image, round, &others).await;
        // Without `require_stable`, a partition in an open transaction has its last committed offset. With it, an application
        // that always has an open transaction would never get an offset here.
        for names in others.chunks(MAX_REQUESTED_GROUPS) {
            let response = client.call(address, &offset_fetch(names, None, false)).await?;
            for name in names {
                let group = response.groups.iter().find(|group| group.group_id == *name);
                let group = round.keep_problem(accept_group(name, group, |group| group.error_code));
                let Some(group) = group.flatten() else { continue };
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
        let with_shares = with_shares && !self.context.planted.has(PlantedBug::ShareGroupsNotCopied);
        for names in shares.chunks(MAX_REQUESTED_GROUPS).filter(|_| with_shares) {
            let all_topics =
                |name: &Text| DescribeShareGroupOffsetsRequestGroup { group_id: name.clone(), topics: None };
            let response = client
                .call(address, &DescribeShareGroupOffsetsRequest { groups: names.iter().map(all_topics).collect() })
                .await?;
            for name in names {
                let group = response.groups.iter().find(|group| group.group_id == *name);
                let group = round.keep_problem(accept_group(name, group, |group| group.error_code));
                let Some(group) = group.flatten() else { continue };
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

    /// Notes the awaited topics for which one of the groups has an offset in an open transaction. The offsets are read afterwards, so
    /// they include each transaction that has ended by now.
    async fn check_stability(
        &self,
        client: &mut Client,
        address: &str,
        image: &Image,
        round: &mut Round,
        groups: &[Text],
    ) {
        let mut partitions = Vec::new();
        for id in &round.awaited {
            let Some(topic) = image.topic_by_id(*id) else { continue };
            let name = Text::from(topic.name.as_str());
            partitions.extend((0..topic.partitions.len() as i32).map(|index| (name.clone(), index)));
        }
        let require_stable = !self.context.planted.has(PlantedBug::UnstableOffsetsCopied);
        let unstable = find_unstable_offsets(client, address, groups, &partitions, require_stable).await;
        for (name, problem) in round.keep_problem(unstable).unwrap_or_default() {
            round.incomplete.extend(image.topic(&name).map(|topic| topic.id));
            round.obstacle.get_or_insert(problem);
        }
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

    /// Waits for the sync point, and stores the offsets. Returns their hash if the coordinators have accepted all of them, or
    /// have rejected them only because the groups are used here.
    async fn store_groups(
        &self,
        round: &mut Round,
        known: &mut BTreeMap<String, KnownGroup>,
        asked: MonotonicTime,
    ) -> Option<u64> {
        let (read, mut polls) = (self.context.now(), self.polls.subscribe());
        sleep(FETCH_ROUND_TRIP).await;
        self.wake_discovery.notify_one();
        // There is no deadline: a later round could only wait for a later sync point, and the alert on its age reports the delay.
        let request = loop {
            if let Some(request) = self.copy_request(round, read) {
                break request;
            }
            // The regular listings of a large source are too rare for the groups.
            if timeout(self.context.timings().discovery, polls.changed()).await.is_err() {
                self.wake_discovery.notify_one();
            }
        };
        let (image, mut hash) = (self.context.parts.replicas.image(), Some(hash_of(&request.groups)));
        let summary = |group: &CopiedGroup| {
            let topics: BTreeSet<TopicId> = group.offsets.iter().map(|offset| TopicId(offset.topic_id)).collect();
            (group.name.clone(), group.is_share_group, topics)
        };
        let copied: Vec<_> = request.groups.iter().map(summary).collect();
        let response = self.context.parts.groups.copy(request).await;
        for ((name, is_share_group, topics), result) in copied.into_iter().zip(response.groups) {
            if !result.not_copied.is_empty() && !result.is_used_here {
                hash = None;
                round.incomplete.extend(&topics);
                let message = format!("the offsets of the group {} are not stored: {}", &*name, &*result.not_copied);
                round.obstacle.get_or_insert(Problem::new(Reason::GroupsNotCopied, message));
            }
            let names =
                topics.iter().filter_map(|id| image.topic_by_id(*id)).map(|topic| Text::from(topic.name.as_str()));
            let description = MirroredGroupDescription {
                name,
                is_share_group,
                topics: names.collect(),
                not_copied: result.not_copied,
            };
            known.insert(description.name.to_string(), KnownGroup { last_listed: asked, topics, description });
        }
        hash
    }

    /// Moves the round's offsets into a request, once the sync point has passed the moment at which they were `read`.
    fn copy_request(&self, round: &mut Round, read: MonotonicTime) -> Option<CopyOffsetsRequest> {
        let (image, state) = (self.context.parts.replicas.image(), self.state.lock());
        let is_reached = state.sync_point.as_ref().is_some_and(|point| point.at > read);
        if !is_reached && !self.context.planted.has(PlantedBug::GroupsAheadOfSyncPoint) {
            return None;
        }
        let mut groups: Vec<CopiedGroup> = std::mem::take(&mut round.groups).into_values().collect();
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

    fn finish_round(&self, mut round: Round, known: &mut BTreeMap<String, KnownGroup>, asked: MonotonicTime) {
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
        let vanished = known.keys().find(|name| !round.listed.contains(*name)).filter(|_| !round.awaited.is_empty());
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
        if round.problem.is_none() {
            state.progress.set_groups_copied(asked, &(&round.awaited - &round.incomplete));
        }
        let unread = round.problem.filter(|_| state.source_problem.is_none());
        let unread = unread.map(|problem| {
            Problem::new(Reason::GroupsNotCopied, format!("some groups were not read: {}", problem.message()))
        });
        state.groups_problem = unread.or(round.obstacle).or(vanished);
    }
}

fn hash_of<'a>(groups: impl IntoIterator<Item = &'a CopiedGroup>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for group in groups {
        (&*group.name, group.is_share_group, group.offsets.len()).hash(&mut hasher);
        for copied in &group.offsets {
            (copied.topic_id, copied.partition, copied.offset, &*copied.metadata).hash(&mut hasher);
        }
    }
    hasher.finish()
}

impl Round {
    /// Notes a failure, after which the round goes on with the other groups.
    fn keep_problem<T>(&mut self, outcome: Result<T, Problem>) -> Option<T> {
        outcome.map_err(|problem| _ = self.problem.get_or_insert(problem)).ok()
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
