// SPDX-License-Identifier: Apache-2.0
//! Lists the source's topics, and makes this cluster follow them: new topics, more partitions and changed settings.
//!
//! A topic that is missing from a listing is only reported, since a lost permission hides a topic too.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_metadata::{Image, MirrorEnd, MirrorImage, MirrorState, MirrorStep};
use odradek_mirroring::{
    Listing, PlantedBug, Problem, Reason, SourceTopic, TopicAction, copied_settings, copied_topics, topic_action,
};
use odradek_model::{MIRROR_SOURCE_SETTING, MirrorId, MirrorSpec, MonotonicTime, TopicId, TopicName, TopicOverrides};
use odradek_wire::Text;
use odradek_wire::messages::{
    ConfigResourceType, DescribeConfigsRequest, DescribeConfigsResource, LATEST_TIMESTAMP, MetadataResponse,
    MirrorDescription, MirroredTopicDescription,
};
use tokio::time::{sleep, timeout};

use super::{Planner, SHORT_PAUSE};
use crate::context::{Context, millis};
use crate::description::{self, wire_problem};
use crate::source::{Client, Source, metadata_request, problem_of_code};

/// The most topics that a mirror's patterns may match. A cluster has no room for many more, and each of them is described.
const MAX_LISTED_TOPICS: usize = 20_000;
/// The topics of one DescribeConfigs request.
const MAX_DESCRIBED_TOPICS: usize = 500;
/// A listing and the poll that follows it take time for each partition. So the pause between two listings is 5 s for each 3,000
/// partitions of the source, but at most 15 s, which leaves time to create a new topic within 30 s.
const PARTITIONS_PER_PAUSE: usize = 3_000;
const MAX_PAUSE_FACTOR: usize = 3;
/// The source's ends of promoted topics are read every 30 s.
const PROMOTED_CHECK_FACTOR: u32 = 6;
/// The bit of Read in `topic_authorized_operations`.
const READ_BIT: i32 = 1 << 3;

/// What the source says about a topic's settings.
struct Described {
    /// The id that the name had after the settings were read. They belong to an earlier listing's topic only if that has this id.
    topic_id: Option<TopicId>,
    settings: TopicOverrides,
    is_retention_hidden: bool,
    /// Whether the source itself mirrors the topic from this cluster.
    is_from_here: bool,
}

/// What the discovery remembers between two listings, with at most one entry for each listed topic.
#[derive(Default)]
struct Memory {
    /// When the settings of each copied topic were last read, and what was wrong with them.
    settings: BTreeMap<TopicId, (MonotonicTime, Option<Problem>)>,
    written_after_promotion: BTreeMap<String, Problem>,
    promoted_checked: Option<MonotonicTime>,
}

impl Planner {
    pub(super) async fn follow_topics(&self, source: Source) {
        let (mut client, mut memory) = (Client::new(source), Memory::default());
        loop {
            let began = self.context.now();
            let outcome = self.discover(&mut client, &mut memory, began).await;
            self.set_source_problem(outcome.err());
            self.listed.notify_one();
            // A flood of topics at the source must not keep the controller busy.
            let took = Duration::from_millis(self.context.now().millis_since(began) as u64);
            sleep(took.clamp(SHORT_PAUSE, self.context.timings().discovery.max(SHORT_PAUSE))).await;
            let pause = self.state.lock().listing_pause.saturating_sub(SHORT_PAUSE);
            let _ = timeout(pause, self.wake_discovery.notified()).await;
        }
    }

    async fn discover(&self, client: &mut Client, memory: &mut Memory, asked: MonotonicTime) -> Result<(), Problem> {
        let (_, mirror) = self.current();
        let (response, is_confirmed) = list_all(&self.context, client, mirror.source_cluster_id.as_deref()).await?;
        let topics = matching_topics(&response, &mirror.spec)?;
        if mirror.source_cluster_id.is_none() {
            if topics.is_empty() {
                return Err(no_match());
            }
            let step = MirrorStep::SetSourceCluster(response.cluster_id.as_deref().unwrap_or_default().to_owned());
            self.advance(vec![step]).await.remove(0).map_err(|reason| Problem::new(Reason::Blocked, reason))?;
        }
        let (image, mirror) = self.current();
        // The mirror has been changed meanwhile, so this planner is about to stop. Without the id, each topic would look replaced.
        if mirror.source_cluster_id.is_none() {
            return Ok(());
        }
        let actions =
            topics.iter().map(|(name, topic)| (name.as_str(), topic_action(&image, &mirror, name, *topic))).collect();
        let mut problems = self.carry_out(client, memory, &image, actions, &topics).await?;
        let (image, mirror) = self.current();
        problems.extend(unlisted(&image, &mirror, &topics));
        problems.extend(schemas_left_behind(&response, &mirror.spec));
        let interval = self.context.timings().discovery * PROMOTED_CHECK_FACTOR;
        if memory.promoted_checked.is_none_or(|checked| asked.millis_since(checked) >= millis(interval)) {
            memory.promoted_checked = Some(asked);
            self.check_promoted(client, memory, &image, &response).await;
        }
        memory.written_after_promotion.retain(|name, _| image.topic(name).is_some_and(|topic| !topic.is_mirrored()));
        problems.extend(memory.written_after_promotion.clone());
        let has_nothing = topics.is_empty() && !image.mirrored_topics().any(|(_, topic)| topic.mirror_id == mirror.id);
        let mut state = self.state.lock();
        // A single broker may be cut off and lack new partitions, so its listing must not advance the sync point.
        if is_confirmed {
            state.progress.set_listing(&image, &mirror, Listing { asked, topics });
        }
        state.topic_problems = problems;
        let partitions: usize = response.topics.iter().map(|topic| topic.partitions.len()).sum();
        let factor = (partitions / PARTITIONS_PER_PAUSE).clamp(1, MAX_PAUSE_FACTOR);
        state.listing_pause = self.context.timings().discovery * factor as u32;
        if has_nothing { Err(no_match()) } else { Ok(()) }
    }

    /// Sends the steps for these actions, and returns the problem of each topic that has one.
    async fn carry_out(
        &self,
        client: &mut Client,
        memory: &mut Memory,
        image: &Image,
        actions: Vec<(&str, TopicAction)>,
        listed: &BTreeMap<String, SourceTopic>,
    ) -> Result<BTreeMap<String, Problem>, Problem> {
        let (now, random) = (self.context.now(), &self.context.parts.random);
        memory.settings.retain(|id, _| image.topic_by_id(*id).is_some_and(|topic| topic.is_mirrored()));
        let needs_settings = |action: &TopicAction| match action {
            TopicAction::Create | TopicAction::Adopt(_) => true,
            TopicAction::Follow(id) => memory.settings.get(id).is_none_or(|(read, problem)| {
                let has_failed = problem.as_ref().is_some_and(|problem| problem.reason != Reason::RetentionUnknown);
                has_failed || now.millis_since(*read) >= millis(self.context.timings().settings)
            }),
            TopicAction::Ended | TopicAction::Skip(_) => false,
        };
        let names: Vec<&str> =
            actions.iter().filter(|(_, action)| needs_settings(action)).map(|(name, _)| *name).collect();
        let mut described = describe(&self.context, client, &names).await?;
        let (mut problems, mut steps) = (BTreeMap::new(), Vec::new());
        for (name, action) in actions {
            let SourceTopic { id: source_topic_id, partitions } = listed[name];
            // The cleanup policy of a new topic with the same name could destroy the copy of the old one.
            let of_listed = |described: Described| {
                let message = "the source's topic may have been replaced while its settings were read; retrying";
                let is_listed = described.topic_id == Some(source_topic_id)
                    || self.context.planted.has(PlantedBug::SettingsOfNamesakeCopied);
                if is_listed { Ok(described) } else { Err(Problem::new(Reason::SourceUnavailable, message)) }
            };
            let step = match (action, described.remove(name).map(|outcome| outcome.and_then(of_listed))) {
                (TopicAction::Follow(topic), described) => {
                    let step = follow(memory, image, (topic, partitions), described, now, || random.number());
                    problems.extend(
                        memory.settings.get(&topic).and_then(|(_, problem)| Some((name.to_owned(), problem.clone()?))),
                    );
                    Ok(step.filter(|step| match step {
                        MirrorStep::Grow { .. } => !self.context.planted.has(PlantedBug::NewPartitionsIgnored),
                        _ => !self.context.planted.has(PlantedBug::NewSettingsIgnored),
                    }))
                }
                (TopicAction::Skip(problem), _) | (_, Some(Err(problem))) => Err(problem),
                (_, Some(Ok(described))) if described.is_from_here => Err(from_here()),
                (TopicAction::Create, Some(Ok(Described { settings, .. }))) => Ok(Some(MirrorStep::Create {
                    name: name.to_owned(),
                    id: TopicId(random.uuid()),
                    partitions: partitions as i32,
                    source_topic_id,
                    settings,
                    placement_seed: random.number(),
                })),
                (TopicAction::Adopt(topic), Some(Ok(Described { settings, .. }))) => {
                    Ok(Some(MirrorStep::Adopt { topic, source_topic_id, settings }))
                }
                _ => Ok(None),
            };
            match step {
                Ok(step) => steps.extend(step.map(|step| (name, step))),
                Err(problem) => drop(problems.insert(name.to_owned(), problem)),
            }
        }
        let (names, steps): (Vec<_>, Vec<_>) = steps.into_iter().unzip();
        for (name, result) in names.into_iter().zip(self.advance(steps).await) {
            if let Err(reason) = result {
                let message = format!("this cluster cannot follow the source's topic: {reason}");
                problems.insert(name.to_owned(), Problem::new(Reason::Blocked, message));
                // The settings are read and sent again with the next listing.
                memory.settings.retain(|id, _| image.topic(name).is_none_or(|topic| topic.id != *id));
            } else {
                self.wake_polling.notify_one();
            }
        }
        Ok(problems)
    }

    /// Looks for records that the source has accepted after a promotion. A failure only postpones that.
    async fn check_promoted(
        &self,
        client: &mut Client,
        memory: &mut Memory,
        image: &Image,
        response: &MetadataResponse,
    ) {
        let mut questions = BTreeMap::<String, Vec<_>>::new();
        for listed in &response.topics {
            let name = listed.name.clone().unwrap_or_default();
            let Some(mirrored) = image.topic(&name).and_then(|topic| topic.mirror.as_deref()) else { continue };
            let is_promoted =
                mirrored.mirror_id == self.mirror.id && mirrored.state == MirrorState::Ended(MirrorEnd::Promoted);
            for partition in
                listed.partitions.iter().filter(|_| is_promoted && listed.topic_id == mirrored.source_topic_id.0)
            {
                let end = usize::try_from(partition.partition_index).ok().and_then(|index| mirrored.ends.get(index));
                if let Some(address) = client.brokers().get(&partition.leader_id) {
                    let question = (name.clone(), partition.partition_index, partition.leader_epoch);
                    questions.entry(address.clone()).or_default().push((question, end.copied().unwrap_or(0)));
                }
            }
        }
        let mut written = BTreeMap::new();
        for (address, questions) in questions {
            let (questions, ends): (Vec<_>, Vec<_>) = questions.into_iter().unzip();
            let Ok(mut connection) = client.take(&address).await else { continue };
            let Ok(found) = connection.list_offsets(&questions, LATEST_TIMESTAMP).await else { continue };
            client.put_back(connection);
            let longer = questions
                .iter()
                .zip(ends)
                .zip(found)
                .filter(|((_, end), found)| found.as_ref().is_ok_and(|found| found > end));
            written.extend(longer.map(|(((name, partition, _), end), _)| (name.to_string(), (*partition, end))));
        }
        let names: Vec<&str> = written.keys().map(String::as_str).collect();
        let Ok(described) = describe(&self.context, client, &names).await else { return };
        for (name, (partition, end)) in &written {
            // On the way back, the source copies our own records.
            if described
                .get(name)
                .is_some_and(|described| described.as_ref().is_ok_and(|described| described.is_from_here))
            {
                memory.written_after_promotion.remove(name);
                continue;
            }
            let cause = format!(
                "the source has accepted records after the promotion, from offset {end} of partition {partition} on"
            );
            let advice =
                "They are not copied. Deny Write at the source, move its producers here, and send those records again";
            let problem = Problem::new(Reason::SourceWrittenAfterPromotion, format!("{cause}. {advice}"));
            memory.written_after_promotion.insert(name.clone(), problem);
        }
    }
}

/// The step for a topic that is already copied. New partitions go first, since they hold back the sync point.
fn follow(
    memory: &mut Memory,
    image: &Image,
    (id, partitions): (TopicId, usize),
    described: Option<Result<Described, Problem>>,
    now: MonotonicTime,
    seed: impl FnOnce() -> u64,
) -> Option<MirrorStep> {
    let topic = image.topic_by_id(id)?;
    let mirrored = topic.mirror.as_deref().filter(|mirrored| !matches!(mirrored.state, MirrorState::Checking(_)))?;
    if partitions > topic.partitions.len() {
        return Some(MirrorStep::Grow { topic: id, partitions: partitions as i32, placement_seed: seed() });
    }
    let described = described?;
    let problem = match &described {
        Ok(described) => described.is_retention_hidden.then(retention_unknown),
        Err(problem) => Some(problem.clone()),
    };
    memory.settings.insert(id, (now, problem));
    let settings = described.ok()?.settings;
    (settings != mirrored.settings).then_some(MirrorStep::SetSettings { topic: id, settings })
}

/// All topics that two of the source's brokers list, and whether both have responded.
async fn list_all(
    context: &Context,
    client: &mut Client,
    cluster_id: Option<&str>,
) -> Result<(MetadataResponse, bool), Problem> {
    let lookup = client.lookup(None, cluster_id).await?;
    let response = lookup.responses.into_iter().reduce(merge_listings).expect("a lookup has a response");
    if response.cluster_id.as_deref() == Some(context.parts.cluster_id.as_str()) {
        return Err(Problem::new(Reason::SourceUnsupported, "the source is this cluster itself; correct its address"));
    }
    Ok((response, lookup.is_confirmed))
}

/// Each topic gets the higher number of partitions. One with two ids is left out, since nothing shows which of them is the newer one.
fn merge_listings(mut one: MetadataResponse, other: MetadataResponse) -> MetadataResponse {
    let mut topics = std::mem::take(&mut one.topics);
    topics.extend(other.topics);
    topics.retain(|topic| topic.error_code == 0);
    topics.sort_by(|one, next| {
        (one.name.as_deref(), next.partitions.len()).cmp(&(next.name.as_deref(), one.partitions.len()))
    });
    topics.dedup_by(|later, kept| {
        if later.name == kept.name && later.topic_id != kept.topic_id {
            kept.partitions.clear();
        }
        later.name == kept.name
    });
    MetadataResponse { topics, ..one }
}

fn matching_topics(response: &MetadataResponse, spec: &MirrorSpec) -> Result<BTreeMap<String, SourceTopic>, Problem> {
    let mut topics = BTreeMap::new();
    for topic in response.topics.iter().filter(|topic| topic.error_code == 0 && !topic.partitions.is_empty()) {
        let name = topic.name.as_deref().unwrap_or_default();
        if TopicName::new(name).is_err() || !spec.topics.matches_topic(name) {
            continue;
        }
        if topic.topic_id.is_nil() {
            let message = format!(
                "the source's topic {name} has no id; raise inter.broker.protocol.version there to 3.1 or more"
            );
            return Err(Problem::new(Reason::SourceUnsupported, message));
        }
        topics.insert(name.to_owned(), SourceTopic { id: TopicId(topic.topic_id), partitions: topic.partitions.len() });
        if topics.len() > MAX_LISTED_TOPICS {
            return Err(Problem::new(
                Reason::Blocked,
                format!("more than {MAX_LISTED_TOPICS} topics match; narrow the patterns"),
            ));
        }
    }
    Ok(topics)
}

/// The problems of copied topics, and of topics that the mirror names without a wildcard, which the source does not list.
fn unlisted(image: &Image, mirror: &MirrorImage, listed: &BTreeMap<String, SourceTopic>) -> Vec<(String, Problem)> {
    let patterns = &mirror.spec.topics;
    let named =
        patterns.include.iter().map(String::as_str).filter(|name| !name.contains('*') && patterns.matches_topic(name));
    let is_ended = |name: &str| {
        image
            .topic(name)
            .and_then(|topic| topic.mirror.as_deref())
            .is_some_and(|topic| matches!(topic.state, MirrorState::Ended(_)))
    };
    let copied = copied_topics(image, mirror).map(|(topic, _)| topic.name.as_str());
    let names: BTreeSet<&str> = named.filter(|name| !is_ended(name)).chain(copied).collect();
    let message = "the source does not list the topic. It does not exist there, or the mirror's account lacks Describe on it. \
                   Nothing is deleted here";
    let names = names.into_iter().filter(|name| !listed.contains_key(*name));
    names.map(|name| (name.to_owned(), Problem::new(Reason::NotListed, message))).collect()
}

/// A warning if the source has a schema registry that the mirror neither names nor excludes. Copied records may need its schemas.
fn schemas_left_behind(response: &MetadataResponse, spec: &MirrorSpec) -> Option<(String, Problem)> {
    const SCHEMAS: &str = "_schemas";
    let is_mentioned = spec.topics.include.iter().chain(&spec.topics.exclude).any(|pattern| pattern == SCHEMAS);
    let is_listed = response.topics.iter().any(|topic| topic.name.as_deref() == Some(SCHEMAS));
    let message = "the source's schemas are not copied. For a move, use `odradek schema import`; for a standby, name the topic in \
                   the mirror. Exclude it to remove this warning";
    (is_listed && !is_mentioned).then(|| (SCHEMAS.to_owned(), Problem::new(Reason::Skipped, message)))
}

/// Reads the settings of topics, and checks that their records may be read. The result has one entry for each name.
async fn describe(
    context: &Context,
    client: &mut Client,
    names: &[&str],
) -> Result<BTreeMap<String, Result<Described, Problem>>, Problem> {
    let mut all = BTreeMap::new();
    for names in names.chunks(MAX_DESCRIBED_TOPICS) {
        let resources = names.iter().map(|name| DescribeConfigsResource {
            resource_type: ConfigResourceType::Topic.into(),
            resource_name: (*name).into(),
            configuration_keys: None,
        });
        let request = DescribeConfigsRequest { resources: resources.collect(), ..DescribeConfigsRequest::default() };
        let response = client.call_any(&request).await?;
        // DescribeConfigs knows only names, so the same broker is asked for the ids afterwards.
        let mut request = metadata_request(Some(names.iter().copied().map(Text::from).collect()));
        request.include_topic_authorized_operations = true;
        let metadata = client.call_any(&request).await?;
        // The value is `i32::MIN` if the source does not say.
        let denied = metadata.topics.iter().filter(|topic| {
            topic.topic_authorized_operations >= 0 && topic.topic_authorized_operations & READ_BIT == 0
        });
        let denied: BTreeSet<&str> = denied.filter_map(|topic| topic.name.as_deref()).collect();
        let ids: BTreeMap<&str, TopicId> = (metadata.topics.iter())
            .filter_map(|topic| Some((topic.name.as_deref()?, TopicId(topic.topic_id))))
            .collect();
        let results: BTreeMap<&str, _> =
            response.results.iter().map(|result| (&*result.resource_name, result)).collect();
        for name in names {
            let outcome = match results.get(name) {
                _ if denied.contains(name) => Err(Problem::new(
                    Reason::NotAuthorized,
                    "the mirror's account at the source needs Read on the topic",
                )),
                None => {
                    Err(Problem::new(Reason::SourceUnavailable, "the source has not described the topic; retrying"))
                }
                Some(result) if result.error_code != 0 => {
                    Err(problem_of_code(result.error_code, "DescribeConfigs on the topic"))
                }
                Some(result) => {
                    let values =
                        || result.configs.iter().filter_map(|config| Some((&*config.name, config.value.as_deref()?)));
                    let (settings, is_retention_hidden) = copied_settings(values());
                    let is_from_here =
                        values().any(|setting| setting == (MIRROR_SOURCE_SETTING, context.parts.cluster_id.as_str()));
                    Ok(Described { topic_id: ids.get(name).copied(), settings, is_retention_hidden, is_from_here })
                }
            };
            all.insert((*name).to_owned(), outcome);
        }
    }
    Ok(all)
}

fn no_match() -> Problem {
    let advice = "Check the patterns, and that the mirror's account has Describe on the topics";
    Problem::new(Reason::NotListed, format!("the source lists no topic that matches. {advice}"))
}

fn from_here() -> Problem {
    let advice = "Promote it or fail it over there first, or both copies would be read-only";
    Problem::new(Reason::Skipped, format!("the source mirrors the topic from this cluster. {advice}"))
}

fn retention_unknown() -> Problem {
    let advice = "Set retention.ms on the topic here before its promotion";
    Problem::new(
        Reason::RetentionUnknown,
        format!("the source does not show the topic's retention, so all records are kept. {advice}"),
    )
}

/// Describes what a new mirror would do, and changes nothing.
pub(crate) async fn preview(context: &Context, name: &str, spec: &MirrorSpec, source: Source) -> MirrorDescription {
    let mut description = MirrorDescription { has_progress: true, ..description::of_spec(name, spec) };
    if let Err(problem) = add_planned_topics(context, spec, Client::new(source), &mut description).await {
        description.problems.push(wire_problem(&problem, -1));
    }
    description
}

async fn add_planned_topics(
    context: &Context,
    spec: &MirrorSpec,
    mut client: Client,
    description: &mut MirrorDescription,
) -> Result<(), Problem> {
    let (response, _) = list_all(context, &mut client, None).await?;
    description.source_cluster_id = response.cluster_id.clone().unwrap_or_default();
    let (topics, image) = (matching_topics(&response, spec)?, context.parts.replicas.image());
    let mirror = MirrorImage {
        id: MirrorId(uuid::Uuid::nil()),
        name: description.name.to_string(),
        spec: spec.clone(),
        credentials: bytes::Bytes::new(),
        source_cluster_id: Some(description.source_cluster_id.to_string()),
        sync_point_ms: None,
        revision: 0,
        deleted_after_end: BTreeSet::new(),
    };
    let mut described = describe(context, &mut client, &topics.keys().map(String::as_str).collect::<Vec<_>>()).await?;
    for (name, topic) in &topics {
        let mut planned = MirroredTopicDescription {
            name: name.as_str().into(),
            state: Text::from_static(MirroredTopicDescription::PLANNED),
            partitions: topic.partitions as i32,
            ..MirroredTopicDescription::default()
        };
        match (topic_action(&image, &mirror, name, *topic), described.remove(name)) {
            (TopicAction::Skip(problem), _) | (_, Some(Err(problem))) => {
                planned = description::skipped_topic(name, topic.partitions, &problem);
            }
            (_, Some(Ok(described))) if described.is_from_here => {
                planned = description::skipped_topic(name, topic.partitions, &from_here());
            }
            (TopicAction::Adopt(_), _) if image.topic(name).is_some_and(|topic| !topic.is_mirrored()) => {
                let is_named = spec.reuse.contains(name);
                let condition =
                    if is_named { "its last batches are at the source" } else { "it has never had a record" };
                planned.waits_for =
                    format!("a check of the existing topic, which is reused only if {condition}").into();
            }
            (_, Some(Ok(described))) if described.is_retention_hidden => {
                planned.problems.push(wire_problem(&retention_unknown(), -1));
            }
            _ => {}
        }
        description.topics.push(planned);
    }
    let missing = unlisted(&image, &mirror, &topics);
    description.topics.extend(missing.iter().map(|(name, problem)| description::skipped_topic(name, 0, problem)));
    description.topics.sort_by(|one, other| (*one.name).cmp(&other.name));
    if topics.is_empty() { Err(no_match()) } else { Ok(()) }
}
