// SPDX-License-Identifier: Apache-2.0
//! Describes each problem of a cluster in a sentence, together with the next step to take.

use std::collections::{BTreeSet, HashMap};

use odradek_model::{RETENTION_PAUSED, Timestamp};
use odradek_wire::messages::{
    ConfigResourceType, DescribeConfigsRequest, DescribeConfigsResource, MetadataResponse, MetadataResponsePartition,
    MetadataResponseTopic,
};
use schemars::JsonSchema;
use serde::Serialize;

use super::backup::Backup;
use super::brokers::{Broker, BrokerState, Volume};
use super::findings::{AffectedReplica, AffectedReplicas, Findings, SetAsideDirectory};
use super::layout::name_of;
use super::moves::{MovingPartition, find_move};
use super::tiering::BucketConflict;
use super::{Survey, grouped_digits};
use crate::retention::RESUME_COMMAND;
use crate::{Error, format_bytes};

/// Partitions that a problem names: about one line of a page.
const EXAMPLES: usize = 8;
/// Reports that a problem of tiered storage quotes: as many as one broker sends.
const MAX_DETAILS: usize = 10;
const MIN_IN_SYNC: &str = "min.insync.replicas";

/// The state of a cluster, as far as the account may describe it.
#[derive(Clone, Debug, Default, PartialEq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Health {
    /// One sentence: the worst problem, or that there is none.
    pub summary: String,
    /// The problems, the worst first.
    pub problems: Vec<Problem>,
    /// Id of the cluster.
    pub cluster_id: Option<String>,
    /// Number of topics, with the internal ones.
    pub topics: usize,
    /// Number of their partitions.
    pub partitions: usize,
    /// Records a second that are written to them. Only the console measures it.
    pub records_per_second: Option<f64>,
    /// The brokers, ordered by id.
    pub brokers: Vec<Broker>,
    /// Partitions whose replicas move.
    pub moves: Vec<MovingPartition>,
    /// What this result lacks, and why.
    pub missing: Vec<String>,
    /// The state of the backup. Null if the cluster has no object store, or if the active controller has not reported.
    pub backup: Option<Backup>,
    /// Names of the topics, ordered.
    #[serde(skip)]
    pub topic_names: Vec<String>,
}

impl Health {
    /// Whether a summary should mention the backup, because it is enabled or because a cluster with a store has not
    /// reported it.
    pub fn may_have_backup(&self) -> bool {
        match &self.backup {
            Some(backup) => backup.enabled,
            None => self.brokers.iter().any(|broker| broker.tiered_storage.is_some()),
        }
    }
}

/// A kind of problem. The worst is the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum ProblemKind {
    /// Partitions have no leader.
    Offline,
    /// Partitions have fewer in-sync replicas than `min.insync.replicas`.
    BelowMinInSync,
    /// Replicas keep committed records which their leader lacks.
    TruncationRefused,
    /// Replicas are damaged, and their repair is blocked.
    DamageNotRepaired,
    /// A broker cannot use a log directory.
    VolumeFailed,
    /// A broker is fenced or not registered.
    BrokerDown,
    /// A live broker does not respond.
    BrokerUnreachable,
    /// Replicas are damaged, and are being repaired from other replicas.
    ReplicaDamaged,
    /// Background tasks of replicas, such as replication or retention, make no progress.
    TaskStalled,
    /// Partitions have replicas that are not in sync.
    UnderReplicated,
    /// Brokers cannot use their object store.
    ObjectStoreFailed,
    /// Uploads and deletions are stopped until a person lets the cluster adopt its bucket.
    BucketConflict,
    /// Brokers report other problems of tiered storage, such as unreadable objects.
    TieredStorageDegraded,
    /// At least 90% of a volume are used.
    VolumeNearlyFull,
    /// A broker keeps directories without using them, for example because their topics are unknown.
    DirectoriesSetAside,
    /// Retention and compaction delete no records, usually because of a restore.
    RetentionPaused,
}

impl ProblemKind {
    /// Whether clients fail, or a broker has lost storage.
    pub fn is_severe(self) -> bool {
        self <= Self::VolumeFailed
    }

    /// Whether all partitions have all of their copies in spite of the problem.
    pub fn is_warning(self) -> bool {
        self >= Self::VolumeNearlyFull
    }

    /// Whether the problem concerns the object store or its content.
    pub fn is_of_tiered_storage(self) -> bool {
        matches!(self, Self::ObjectStoreFailed | Self::BucketConflict | Self::TieredStorageDegraded)
    }
}

/// Something that is wrong.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Problem {
    /// Its kind.
    pub kind: ProblemKind,
    /// What is wrong, as a sentence without its period.
    pub summary: String,
    /// What follows from it, and what to do.
    pub next_step: String,
    /// The broker, for a problem of one broker.
    pub broker: Option<i32>,
    /// Number of partitions, for a problem of partitions.
    pub partitions: usize,
    /// The first of them.
    pub examples: Vec<PartitionName>,
    /// What the broker reports about each of the first replicas, directories or objects, such as the damaged file.
    pub details: Vec<String>,
    /// Since when the problem exists. Only the console observes it.
    pub since: Option<Since>,
}

impl Problem {
    /// A problem of one broker that names no partitions.
    fn of_broker(id: i32, kind: ProblemKind, summary: String, next_step: String) -> Self {
        let (broker, examples, details) = (Some(id), Vec::new(), Vec::new());
        Self { kind, summary, next_step, broker, partitions: 0, examples, details, since: None }
    }
}

/// A partition.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, JsonSchema)]
pub struct PartitionName {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
}

/// The start of a state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Since {
    /// Milliseconds since the Unix epoch.
    pub timestamp: Timestamp,
    /// Whether the state existed already when the observation began.
    pub or_earlier: bool,
}

impl Survey<'_> {
    /// Finds the problems of the cluster. Reads no offsets and no sizes, except those of replicas that move.
    ///
    /// # Errors
    /// Fails if no broker returns the cluster's metadata. Other requests that fail only leave the result incomplete.
    pub async fn health(&mut self) -> Result<Health, Error> {
        let layout = self.layout(None).await?;
        Ok(self.health_of(&layout).await)
    }

    pub(super) async fn health_of(&mut self, layout: &MetadataResponse) -> Health {
        let (brokers, backup) = self.brokers(layout).await;
        let moves = self.moves(layout).await;
        let minimums = self.min_in_sync(&layout.topics).await;
        let mut problems = problems(&layout.topics, &brokers, &moves, &minimums);
        if let Some(offline) = problems.iter_mut().find(|problem| problem.kind == ProblemKind::Offline) {
            offline.next_step += &lost_volume_step(backup.as_ref());
        }
        problems.extend(self.paused_retention(&brokers).await);
        let partitions = layout.topics.iter().map(|topic| topic.partitions.len()).sum();
        Health {
            summary: summary(&problems, partitions),
            problems,
            cluster_id: layout.cluster_id.as_ref().map(String::from),
            topics: layout.topics.len(),
            partitions,
            records_per_second: None,
            brokers,
            moves,
            missing: self.missing.clone(),
            backup,
            topic_names: layout.topics.iter().map(|topic| name_of(topic).to_owned()).collect(),
        }
    }

    /// Asks one broker, unless the account may not even describe the cluster.
    async fn paused_retention(&mut self, brokers: &[Broker]) -> Option<Problem> {
        let broker = brokers.iter().find(|broker| broker.state == BrokerState::Up && !broker.volumes.is_empty())?;
        let resources = vec![DescribeConfigsResource {
            resource_type: ConfigResourceType::Broker.into(),
            resource_name: broker.id.to_string().into(),
            configuration_keys: Some(vec![RETENTION_PAUSED.into()]),
        }];
        let request = DescribeConfigsRequest { resources, ..DescribeConfigsRequest::default() };
        let result = self.ask([(broker.id, request)].into()).await.remove(&broker.id)?.results.pop()?;
        // Only a cluster with a store can have been paused by a restore, without a person's knowledge.
        if result.error_code != 0 && broker.tiered_storage.is_some() {
            let note =
                "Whether retention is paused is unknown: that needs the DescribeConfigs permission on the cluster.";
            self.note(note.to_owned());
        }
        let is_paused =
            result.configs.iter().any(|one| one.name == RETENTION_PAUSED && one.value.as_deref() == Some("true"));
        is_paused.then(|| {
            let step = format!(
                "No record expires or is compacted, so the volumes and the bucket keep growing. Once you have saved the \
                 restored records that you need, or raised their retention, run `{RESUME_COMMAND}`."
            );
            let summary = "Retention is paused".to_owned();
            Problem { broker: None, ..Problem::of_broker(broker.id, ProblemKind::RetentionPaused, summary, step) }
        })
    }

    /// `min.insync.replicas` of those topics that have a replica that is not in sync.
    async fn min_in_sync(&mut self, topics: &[MetadataResponseTopic]) -> HashMap<String, usize> {
        let has_shrunk = |one: &MetadataResponsePartition| one.isr_nodes.len() < one.replica_nodes.len();
        let resource = |topic: &MetadataResponseTopic| DescribeConfigsResource {
            resource_type: ConfigResourceType::Topic.into(),
            resource_name: topic.name.clone().unwrap_or_default(),
            configuration_keys: Some(vec![MIN_IN_SYNC.into()]),
        };
        let resources: Vec<_> =
            topics.iter().filter(|topic| topic.partitions.iter().any(has_shrunk)).map(resource).collect();
        if resources.is_empty() {
            return HashMap::new();
        }
        let request = DescribeConfigsRequest { resources, ..DescribeConfigsRequest::default() };
        let results = self.ask_any(|_| request.clone()).await.unwrap_or_default().results;
        let minimums: HashMap<String, usize> = results
            .iter()
            .filter_map(|result| {
                let setting = result.configs.iter().find(|setting| setting.name == MIN_IN_SYNC)?;
                Some((result.resource_name.to_string(), setting.value.as_deref()?.parse().ok()?))
            })
            .collect();
        if minimums.len() < request.resources.len() {
            self.note(format!(
                "Whether all topics accept writes with acks=all is unknown: reading their {MIN_IN_SYNC} needs the \
                 DescribeConfigs permission on them."
            ));
        }
        minimums
    }
}

/// The replicas of a partition that should be in sync and are not. A new replica is not expected to be.
pub(super) fn lagging_replicas<'a>(
    partition: &'a MetadataResponsePartition,
    moving: Option<&'a MovingPartition>,
) -> impl Iterator<Item = i32> + 'a {
    let is_new = move |id: i32| moving.is_some_and(|moving| moving.adding.iter().any(|new| new.broker == id));
    partition.replica_nodes.iter().copied().filter(move |id| !partition.isr_nodes.contains(id) && !is_new(*id))
}

/// The partitions with one kind of problem, and the brokers whose replicas they lack.
#[derive(Default)]
struct Affected {
    partitions: usize,
    examples: Vec<PartitionName>,
    brokers: BTreeSet<i32>,
}

impl Affected {
    fn add(&mut self, topic: &str, partition: i32, brokers: impl Iterator<Item = i32>) {
        self.partitions += 1;
        self.brokers.extend(brokers);
        if self.examples.len() < EXAMPLES {
            self.examples.push(PartitionName { topic: topic.to_owned(), partition });
        }
    }

    /// The problem, if a partition has it. `what` completes "2 partitions have".
    fn problem(self, kind: ProblemKind, what: &str, consequence: &str, brokers: &[Broker]) -> Option<Problem> {
        let Self { partitions, examples, brokers: lacking } = self;
        let subject = match partitions {
            0 => return None,
            1 => "1 partition has".to_owned(),
            _ => format!("{} partitions have", grouped_digits(partitions as i64)),
        };
        let is_down = |id: &i32| brokers.iter().any(|one| one.id == *id && one.state == BrokerState::Down);
        let (down, live): (Vec<i32>, Vec<i32>) = lacking.into_iter().partition(is_down);
        // A killed or starting broker also lacks leaders and in-sync replicas, so only its own report blames a volume.
        let is_damaged = |volume: &Volume| {
            volume.failed || examples.iter().any(|one| volume.findings.lists_damage(&one.topic, one.partition))
        };
        let reports_damage = |broker: &&Broker| live.contains(&broker.id) && broker.volumes.iter().any(is_damaged);
        let damaged: Vec<i32> = brokers.iter().filter(reports_damage).map(|broker| broker.id).collect();
        let is_listed = |list: fn(&Findings) -> &AffectedReplicas| {
            let mut listed =
                brokers.iter().flat_map(|broker| &broker.volumes).flat_map(|volume| &list(&volume.findings).first);
            listed.any(|replica| examples.iter().any(|one| replica.is_of(&one.topic, one.partition)))
        };
        let step = if !down.is_empty() {
            format!("Start {}.", broker_names(&down))
        } else if !damaged.is_empty() {
            format!("Look for errors of the volume in the log of {}.", broker_names(&damaged))
        } else if is_listed(|findings| &findings.refusing_truncation) {
            "A replica that refuses a truncation does not catch up until you decide about its records.".to_owned()
        } else if kind == ProblemKind::Offline {
            format!(
                "After a kill or a restart of {}, the controller elects a leader as soon as it knows which replica \
                 is complete. If this lasts for minutes, the log of the active controller says what it waits for.",
                broker_names(&live)
            )
        } else if is_listed(|findings| &findings.stalled) {
            "See the tasks that make no progress for the cause.".to_owned()
        } else {
            let live = broker_names(&live);
            format!(
                "Replicas catch up by themselves after a restart; otherwise check the load and the network of {live}."
            )
        };
        let (summary, next_step) = (format!("{subject} {what}"), format!("{consequence} {step}"));
        Some(Problem { kind, summary, next_step, broker: None, partitions, examples, details: Vec::new(), since: None })
    }
}

/// What to do about partitions that stay without a leader because their records are lost, and what that costs.
fn lost_volume_step(backup: Option<&Backup>) -> String {
    let outcome = if backup.is_some_and(|backup| backup.enabled) {
        "A partition of a protected topic is then refilled from its backup, and loses the records since its last upload."
    } else {
        "Without a backup, a partition then loses all records that neither the elected replica nor tiered storage contains."
    };
    format!(
        " If a volume with the only copy of some records is lost, the controller elects no leader by itself: restore the \
         volume, or give it up with `odradek topic elect-unclean`, which first shows what is lost. {outcome}"
    )
}

/// `broker 1`, or `brokers 1, 2 and 3`.
fn broker_names(ids: &[i32]) -> String {
    match ids {
        [] => "the brokers".to_owned(),
        [only] => format!("broker {only}"),
        [others @ .., last] => {
            format!("brokers {} and {last}", others.iter().map(i32::to_string).collect::<Vec<_>>().join(", "))
        }
    }
}

fn problems(
    topics: &[MetadataResponseTopic],
    brokers: &[Broker],
    moves: &[MovingPartition],
    minimums: &HashMap<String, usize>,
) -> Vec<Problem> {
    let [mut offline, mut below_minimum, mut under_replicated] = <[Affected; 3]>::default();
    // Internal topics are last, so that the examples name topics that people know.
    let (internal, other): (Vec<_>, Vec<_>) = topics.iter().partition(|topic| topic.is_internal);
    for topic in other.into_iter().chain(internal) {
        let name = name_of(topic);
        for partition in &topic.partitions {
            let index = partition.partition_index;
            let mut lagging = lagging_replicas(partition, find_move(moves, name, index)).peekable();
            if partition.leader_id < 0 {
                offline.add(name, index, partition.replica_nodes.iter().copied());
            } else if lagging.peek().is_some() {
                let is_below = minimums.get(name).is_some_and(|minimum| partition.isr_nodes.len() < *minimum);
                if is_below { &mut below_minimum } else { &mut under_replicated }.add(name, index, lagging);
            }
        }
    }
    let of_partitions = [
        offline.problem(ProblemKind::Offline, "no leader", "Clients can neither write nor read there.", brokers),
        below_minimum.problem(
            ProblemKind::BelowMinInSync,
            "too few in-sync replicas",
            "Writes with acks=all are refused there (min.insync.replicas).",
            brokers,
        ),
        under_replicated.problem(
            ProblemKind::UnderReplicated,
            "a replica that is not in sync",
            "Clients can write and read, but the records have fewer copies.",
            brokers,
        ),
    ];
    let mut problems: Vec<_> = of_partitions.into_iter().flatten().collect();
    problems.extend(brokers.iter().flat_map(broker_problems));
    problems.extend(tiering_problems(brokers));
    problems.sort_by_key(|problem| problem.kind);
    problems
}

fn broker_problems(broker: &Broker) -> Vec<Problem> {
    let id = broker.id;
    let mut problems = Vec::new();
    let mut add = |kind, summary, next_step| problems.push(Problem::of_broker(id, kind, summary, next_step));
    match broker.state {
        BrokerState::Up => {}
        BrokerState::Down => add(
            ProblemKind::BrokerDown,
            format!("Broker {id} is down"),
            "Unless it is being restarted, look for the reason in its log, and start it.".to_owned(),
        ),
        BrokerState::Unreachable => add(
            ProblemKind::BrokerUnreachable,
            format!("Broker {id} does not respond"),
            format!(
                "If it has stopped, other brokers lead its partitions within seconds. Otherwise check that {} can be \
                 reached from here.",
                broker.address.as_deref().unwrap_or("its address")
            ),
        ),
    }
    for volume in &broker.volumes {
        if volume.failed {
            let step = format!("Look for errors about {} in the broker's log, and repair the volume.", volume.path);
            add(ProblemKind::VolumeFailed, format!("A volume of broker {id} has failed"), step);
        } else if let Some(percent) = volume.used_percent().filter(|_| volume.is_nearly_full()) {
            let step = "A full volume refuses writes. Enlarge it, or move replicas to other brokers.".to_owned();
            add(ProblemKind::VolumeNearlyFull, format!("A volume of broker {id} is {percent}% full"), step);
        }
    }
    problems.extend(broker.volumes.iter().flat_map(|volume| finding_problems(id, &volume.findings)));
    problems
}

/// The problems that a broker has reported itself.
fn finding_problems(id: i32, findings: &Findings) -> Vec<Problem> {
    let of_replicas = |kind, replicas: &AffectedReplicas, [one, many]: [&str; 2], next_step: &str| {
        let summary = format!("Broker {id} has {}", counted(replicas.count, one, many)?);
        let name = |one: &AffectedReplica| PartitionName { topic: one.topic.clone(), partition: one.partition };
        let detail = |one: &AffectedReplica| format!("{}-{}: {}", one.topic, one.partition, one.detail);
        Some(Problem {
            partitions: replicas.count,
            examples: replicas.first.iter().map(name).collect(),
            details: replicas.first.iter().map(detail).collect(),
            ..Problem::of_broker(id, kind, summary, next_step.to_owned())
        })
    };
    let refusing = of_replicas(
        ProblemKind::TruncationRefused,
        &findings.refusing_truncation,
        [
            "replica with committed records that the leader lacks",
            "replicas with committed records that the leaders lack",
        ],
        "The leader probably runs on an older copy of its volume, and this may be the last copy of these records. \
         Stop the producers, back up this broker's volume, and follow \"A follower refuses to truncate\" in the \
         recovery guide.",
    );
    let unrepaired = of_replicas(
        ProblemKind::DamageNotRepaired,
        &findings.unrepaired,
        ["damaged replica that it cannot repair", "damaged replicas that it cannot repair"],
        "Each finding says what its repair waits for. Give records up only if no replica has an intact copy, and follow \
         \"A damaged log\" in the operating guide. Look for errors of the volume in the machine's kernel log.",
    );
    let repairing = of_replicas(
        ProblemKind::ReplicaDamaged,
        &findings.repairing,
        ["damaged replica under repair", "damaged replicas under repair"],
        "The broker copies the records from other replicas by itself. Look for errors of the volume in the kernel \
         log of its machine, and replace the volume if the damage returns.",
    );
    let stalled = of_replicas(
        ProblemKind::TaskStalled,
        &findings.stalled,
        ["task that makes no progress", "tasks that make no progress"],
        "Remove the cause that each finding names. The broker retries by itself.",
    );
    let directories = &findings.set_aside;
    let set_aside = counted(directories.count, "directory", "directories").map(|count| {
        let size = format_bytes(directories.bytes);
        let summary = format!("Broker {id} has set aside {count} ({size})");
        let next_step =
            "The broker does not serve their records, and keeps them because nothing proves that they were deleted. \
             Follow \"Directories that are set aside\" in the operating guide to recover or delete them.";
        let detail = |one: &SetAsideDirectory| format!("{}: {}", one.name, format_bytes(one.bytes));
        Problem {
            details: directories.largest.iter().map(detail).collect(),
            ..Problem::of_broker(id, ProblemKind::DirectoriesSetAside, summary, next_step.to_owned())
        }
    });
    [refusing, unrepaired, repairing, stalled, set_aside].into_iter().flatten().collect()
}

/// The problems of tiered storage. All brokers share one store, so their reports are combined.
fn tiering_problems(brokers: &[Broker]) -> Vec<Problem> {
    let (mut failing, mut errors, mut conflict) = (Vec::new(), Vec::new(), None);
    let (mut count, mut sentences) = (0, Vec::new());
    for broker in brokers {
        let Some(report) = &broker.tiered_storage else { continue };
        let id = broker.id;
        if let Some(error) = &report.store_error {
            failing.push(id);
            errors.push(format!("broker {id}: {error}"));
        }
        conflict = conflict.or(report.conflict.as_ref());
        count += report.problem_count;
        sentences.extend(report.problems.iter().map(|sentence| format!("broker {id}: {sentence}")));
    }
    let mut problems = Vec::new();
    let mut add = |kind, summary, next_step, mut details: Vec<String>| {
        details.truncate(MAX_DETAILS);
        let examples = Vec::new();
        problems.push(Problem {
            kind,
            summary,
            next_step,
            broker: None,
            partitions: 0,
            examples,
            details,
            since: None,
        });
    };
    if !failing.is_empty() {
        let summary = format!("The object store fails for {}", broker_names(&failing));
        let step = "Consumers wait for records that are only in the bucket, and new records accumulate on the volumes. \
                    Check the store, its address and the credentials; the brokers retry by themselves.";
        add(ProblemKind::ObjectStoreFailed, summary, step.to_owned(), errors);
    }
    if let Some(BucketConflict { id, reason }) = conflict {
        let step = format!(
            "Nothing is uploaded to the bucket or deleted from it, so new records accumulate on the volumes. To let this \
             cluster continue with the bucket's content, run `odradek tiered-storage resolve-conflict --keep bucket`. {}",
            BucketConflict::ADOPTION_WARNING
        );
        let details = vec![format!("conflict {id}: {reason}")];
        add(ProblemKind::BucketConflict, "The cluster has a bucket conflict".to_owned(), step, details);
    }
    if let Some(count) = counted(count, "problem", "problems") {
        let step = "Before you change anything in the bucket, follow the steps in the guide to alerts. It covers \
                    unreadable objects, blocked partitions, gaps and objects that are kept.";
        add(ProblemKind::TieredStorageDegraded, format!("Tiered storage reports {count}"), step.to_owned(), sentences);
    }
    problems
}

/// `1 directory` or `1,204 directories`; `None` for zero.
fn counted(count: usize, one: &str, many: &str) -> Option<String> {
    (count > 0).then(|| format!("{} {}", grouped_digits(count as i64), if count == 1 { one } else { many }))
}

fn summary(problems: &[Problem], partitions: usize) -> String {
    let available = match partitions {
        0 => "The cluster is available".to_owned(),
        1 => "The only partition is available".to_owned(),
        _ => format!("All {} partitions are available", grouped_digits(partitions as i64)),
    };
    let Some(worst) = problems.first() else { return available };
    // The partitions of a broker that does not respond have a leader, but this client cannot use them.
    let unreachable = problems.iter().find(|problem| problem.kind == ProblemKind::BrokerUnreachable);
    if let Some(problem) = Some(worst).filter(|worst| worst.kind.is_severe()).or(unreachable) {
        return problem.summary.clone();
    }
    let (first, rest) = worst.summary.split_at(1);
    format!("{available}, but {}{rest}", first.to_lowercase())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::overview::layout::examples::topic;
    use crate::overview::{NewReplica, StoreReport};

    const ALL: &[i32] = &[0, 1, 2];

    fn brokers(down: &[i32]) -> Vec<Broker> {
        let state = |id| if down.contains(&id) { BrokerState::Down } else { BrokerState::Up };
        (0..3).map(|id| Broker { id, state: state(id), ..Broker::default() }).collect()
    }

    fn sentences(problems: &[Problem]) -> Vec<&str> {
        problems.iter().map(|problem| problem.summary.as_str()).collect()
    }

    #[test]
    fn a_healthy_cluster_has_one_sentence() {
        let found = problems(&[topic("orders", &[(0, ALL, ALL)])], &brokers(&[]), &[], &HashMap::new());
        assert_eq!(summary(&found, 1204), "All 1,204 partitions are available");
        assert_eq!(summary(&found, 0), "The cluster is available");
    }

    #[test]
    fn a_stopped_broker_is_named_as_the_cause() {
        let topics = [topic("orders", &[(0, ALL, &[0, 1]), (1, ALL, &[0, 1])])];
        let found = problems(&topics, &brokers(&[2]), &[], &HashMap::from([("orders".to_owned(), 2)]));
        assert_eq!(sentences(&found), ["Broker 2 is down", "2 partitions have a replica that is not in sync"]);
        assert_eq!(summary(&found, 2), "All 2 partitions are available, but broker 2 is down");
        assert!(found[1].next_step.ends_with("Start broker 2."), "{}", found[1].next_step);
    }

    #[test]
    fn a_partition_counts_once_with_its_worst_problem() {
        let topics = [topic("audit", &[(-1, &[1, 2], &[2])]), topic("orders", &[(0, ALL, &[0][..]); 20])];
        let found = problems(&topics, &brokers(&[1, 2]), &[], &HashMap::from([("orders".to_owned(), 2)]));
        assert_eq!(
            sentences(&found)[..2],
            ["1 partition has no leader", "20 partitions have too few in-sync replicas"]
        );
        assert_eq!(summary(&found, 21), "1 partition has no leader");
        assert!(found[0].next_step.ends_with("Start brokers 1 and 2."), "{}", found[0].next_step);
        assert_eq!((found.len(), found[1].examples.len()), (4, EXAMPLES));
    }

    #[test]
    fn the_step_for_a_lost_volume_promises_a_refill_only_with_a_backup() {
        let step = |enabled| lost_volume_step(Some(&Backup { enabled, ..Backup::default() }));
        assert!(step(true).contains("refilled from its backup") && step(true).contains("odradek topic elect-unclean"));
        assert!(!step(false).contains("refilled") && !lost_volume_step(None).contains("refilled"));
    }

    #[test]
    fn a_new_replica_that_copies_is_no_problem() {
        let topics = [topic("orders", &[(0, ALL, &[0, 1])])];
        let adding = vec![NewReplica { broker: 2, bytes_left: None }];
        let moves = [MovingPartition { topic: "orders".to_owned(), adding, ..MovingPartition::default() }];
        assert_eq!(problems(&topics, &brokers(&[]), &moves, &HashMap::new()), []);
        assert_eq!(problems(&topics, &brokers(&[]), &[], &HashMap::new()).len(), 1);
    }

    #[test]
    fn partitions_are_not_called_available_while_a_leader_does_not_respond() {
        let mut brokers = brokers(&[0]);
        brokers[1].state = BrokerState::Unreachable;
        assert_eq!(summary(&problems(&[], &brokers, &[], &HashMap::new()), 5), "Broker 1 does not respond");
    }

    #[test]
    fn only_reported_damage_is_blamed_on_a_volume() {
        let topics = [topic("audit", &[(-1, &[1, 2], &[])]), topic("orders", &[(0, ALL, &[0, 2])])];
        let blamed = |brokers: &[Broker]| -> Vec<ProblemKind> {
            let mut found = problems(&topics, brokers, &[], &HashMap::new());
            found.retain(|problem| problem.next_step.contains("volume") || problem.next_step.contains("disk"));
            found.iter().map(|problem| problem.kind).collect()
        };
        // After a kill, a broker is first unreachable, then fenced, and then up without being in sync.
        let mut brokers = brokers(&[]);
        for state in [BrokerState::Unreachable, BrokerState::Down, BrokerState::Up] {
            brokers[1].state = state;
            assert_eq!(blamed(&brokers), [], "{state:?}");
        }

        let replica =
            AffectedReplica { topic: "audit".into(), partition: 0, detail: "7.log has a wrong checksum".into() };
        let findings =
            Findings { unrepaired: AffectedReplicas { count: 1, first: vec![replica] }, ..Findings::default() };
        brokers[1].volumes = vec![Volume { findings, ..Volume::default() }];
        assert_eq!(blamed(&brokers), [ProblemKind::Offline, ProblemKind::DamageNotRepaired]);
        let found = problems(&topics, &brokers, &[], &HashMap::new());
        assert!(found[0].next_step.ends_with("in the log of broker 1."), "{}", found[0].next_step);
        assert_eq!(found[1].summary, "Broker 1 has 1 damaged replica that it cannot repair");
        assert_eq!(found[1].details, ["audit-0: 7.log has a wrong checksum"]);
    }

    #[test]
    fn a_volume_is_a_problem_from_90_percent_on() {
        let with_free = |free| {
            let volumes = vec![Volume { total_bytes: Some(1000), free_bytes: Some(free), ..Volume::default() }];
            broker_problems(&Broker { state: BrokerState::Up, volumes, ..Broker::default() })
        };
        assert_eq!(with_free(101), []);
        assert_eq!(sentences(&with_free(100)), ["A volume of broker 0 is 90% full"]);
    }

    #[test]
    fn the_reports_of_all_brokers_about_tiered_storage_are_combined() {
        let mut brokers = brokers(&[]);
        brokers[0].tiered_storage = Some(StoreReport::default());
        assert_eq!(problems(&[], &brokers, &[], &HashMap::new()), []);
        for broker in &mut brokers[1..] {
            broker.tiered_storage = Some(StoreReport {
                probed: true,
                store_error: Some("access denied".to_owned()),
                conflict: Some(BucketConflict { id: 7, reason: "unknown snapshot".to_owned() }),
                problem_count: 12,
                problems: vec!["an object is missing".to_owned(); 10],
            });
        }
        let found = problems(&[], &brokers, &[], &HashMap::new());
        assert_eq!(
            summary(&found, 2),
            "All 2 partitions are available, but the object store fails for brokers 1 and 2"
        );
        assert_eq!(sentences(&found)[1..], ["The cluster has a bucket conflict", "Tiered storage reports 24 problems"]);
        assert_eq!(found[0].details, ["broker 1: access denied", "broker 2: access denied"]);
        assert_eq!(found[1].details, ["conflict 7: unknown snapshot"]);
        assert_eq!(found[2].details.len(), MAX_DETAILS);
        assert!(found.iter().all(|problem| problem.kind.is_of_tiered_storage() && !problem.kind.is_warning()));
    }
}
