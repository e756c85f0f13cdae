// SPDX-License-Identifier: Apache-2.0
//! Changes the committed offsets of a group in two steps: a plan with the old and the new offsets, and its execution.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use odradek_client::{Client, GroupDescription, Position};
use odradek_model::{Offset, TopicName, TopicPartition};
use odradek_wire::messages::ConfigSource;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::command::Command;
use crate::error::{Error, topic_name};
use crate::group::{self, Member};
use crate::overview::{REDRIVE_SUFFIX, grouped_digits};
use crate::partition::parse_partition;
use crate::position;

/// A topic, or some of its partitions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Selection {
    /// Name of the topic.
    pub topic: String,
    /// Empty for all.
    #[serde(default)]
    pub partitions: BTreeSet<i32>,
}

impl Selection {
    /// Selects these whole topics and these single partitions, with one selection for each topic.
    pub fn list(topics: &[TopicName], partitions: &[TopicPartition]) -> Vec<Self> {
        let mut selected = BTreeMap::<&TopicName, BTreeSet<i32>>::new();
        for partition in partitions {
            selected.entry(&partition.topic).or_default().insert(partition.partition);
        }
        selected.extend(topics.iter().map(|topic| (topic, BTreeSet::new())));
        selected.into_iter().map(|(topic, partitions)| Self { topic: topic.to_string(), partitions }).collect()
    }
}

/// An offset in a partition. As text `orders-3=120`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PartitionOffset {
    /// Name of the topic.
    pub topic: String,
    /// Index of the partition.
    pub partition: i32,
    /// Offset of the next record to read.
    pub offset: Offset,
}

impl FromStr for PartitionOffset {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = || "expected PARTITION=OFFSET, for example orders-3=120".to_owned();
        let (partition, offset) = text.split_once('=').ok_or_else(expected)?;
        let TopicPartition { topic, partition } = parse_partition(partition)?;
        let offset = offset.parse().ok().filter(|offset| *offset >= 0).ok_or_else(expected)?;
        Ok(Self { topic: topic.to_string(), partition, offset })
    }
}

impl fmt::Display for PartitionOffset {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}-{}={}", self.topic, self.partition, self.offset)
    }
}

/// The new offsets. An offset outside of its partition becomes the first offset or the end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum Target {
    /// A position, as for `odradek group reset --to`: `beginning`, `end`, `1234`, `-100`, a time, or `15m`.
    To(String),
    /// Moves the committed offsets by this number of records, backwards if it is negative.
    Shift(i64),
    /// An offset for each partition. The request must have no topics.
    Offsets(Vec<PartitionOffset>),
}

/// Which offsets of a group to change, and how.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ResetRequest {
    /// Name of the group.
    pub group: String,
    /// Empty for all partitions with committed offsets.
    #[serde(default)]
    pub topics: Vec<Selection>,
    /// The new offsets.
    pub target: Target,
}

impl ResetRequest {
    /// The command that plans and executes this request.
    pub fn command(&self) -> Command {
        let topics = self.topics.iter().filter(|one| one.partitions.is_empty()).map(|one| &one.topic);
        let partitions =
            self.topics.iter().flat_map(|one| one.partitions.iter().map(|index| format!("{}-{index}", one.topic)));
        let command = Command::new("group reset")
            .argument(&self.group)
            .options("--topic", topics)
            .options("--partition", partitions);
        match &self.target {
            Target::To(position) => command.option("--to", position),
            Target::Shift(records) => command.option("--shift", records),
            Target::Offsets(offsets) => {
                // Linux limits one argument to 128 KiB. 400 offsets with the longest names and numbers need 110 KiB.
                let join =
                    |part: &[PartitionOffset]| part.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
                command.options("--offsets", offsets.chunks(400).map(join))
            }
        }
    }
}

/// The committed offset of a partition before and after a reset.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct OffsetChange {
    /// The new offset.
    pub after: Offset,
    /// Null without a committed offset.
    pub before: Option<Offset>,
    /// Index of the partition.
    pub partition: i32,
    /// Name of the topic.
    pub topic: String,
}

/// What a reset changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct ResetPlan {
    /// Name of the group.
    pub group: String,
    /// The partitions, in order.
    pub partitions: Vec<OffsetChange>,
    /// The members that must stop first. Those of a group with another protocol than the classic one are not known.
    pub members: Vec<Member>,
    /// A sentence about the requested offsets that are outside of their partitions; null if there are none.
    pub adjustment: Option<String>,
    /// The existing offsets that the group skips in the topics in which it has committed offsets.
    pub skipped: i64,
    /// Whether the offsets are the start offsets of a share group. All jobs behind them are delivered, also finished ones.
    #[serde(skip)]
    pub is_queue: bool,
    /// Whether a partition of a queue can repeat finished jobs although its offset does not move back.
    #[serde(skip)]
    pub repeats_jobs: bool,
}

impl ResetPlan {
    /// Sentences about the records that the group will not read, or will unexpectedly read again.
    pub fn warning(&self) -> Option<String> {
        let skipped = self.skipped;
        let noun = if skipped == 1 { "record" } else { "records" };
        let skips = (skipped > 0).then(|| format!("The group skips up to {} unread {noun}.", grouped_digits(skipped)));
        let repeats =
            self.repeats_jobs.then(|| "Finished jobs from the new offsets on are delivered again.".to_owned());
        skips.into_iter().chain(repeats).reduce(|first, second| format!("{first} {second}"))
    }

    /// The command that sets exactly the new offsets.
    pub fn command(&self) -> Command {
        self.command_for(self.offsets(|change| Some(change.after)))
    }

    /// The command that sets the old offsets again. Partitions that had none keep their new offsets; `None` if that is
    /// true of all.
    pub fn undo_command(&self) -> Option<Command> {
        let offsets = self.offsets(|change| change.before);
        (!offsets.is_empty()).then(|| self.command_for(offsets))
    }

    fn offsets(&self, offset: fn(&OffsetChange) -> Option<Offset>) -> Vec<PartitionOffset> {
        let of_change = |change: &OffsetChange| {
            Some(PartitionOffset { topic: change.topic.clone(), partition: change.partition, offset: offset(change)? })
        };
        self.partitions.iter().filter_map(of_change).collect()
    }

    fn command_for(&self, offsets: Vec<PartitionOffset>) -> Command {
        ResetRequest { group: self.group.clone(), topics: Vec::new(), target: Target::Offsets(offsets) }.command()
    }
}

type Offsets = BTreeMap<TopicPartition, Offset>;

/// Finds the new offsets. Changes nothing.
///
/// # Errors
/// Fails if the target or the selection of partitions is invalid, a partition to shift has no committed offset, or the
/// group or the offsets cannot be read from the brokers.
pub async fn plan(client: &mut Client, request: &ResetRequest) -> Result<ResetPlan, Error> {
    let group = &request.group;
    let described = client.describe_group(group).await?;
    let is_queue = match &described {
        Some(described) => matches!(described, GroupDescription::Share(_)),
        None => is_declared_queue(client, group).await?,
    };
    let committed =
        if is_queue { client.share_start_offsets(group).await? } else { client.committed_offsets(group).await? };
    let mut requested = Offsets::new();
    let offsets = match &request.target {
        Target::To(text) => {
            let position = position::parse(text).map_err(|message| Error::invalid("to", message))?;
            let mut partitions = select(client, request, &committed).await?;
            if is_queue && request.topics.is_empty() {
                // Workers read whole topics, so a purge must include the partitions that have no state yet.
                let mut topics: Vec<_> = partitions.iter().map(|partition| partition.topic.clone()).collect();
                topics.dedup();
                partitions.extend(client.leaders(&topics).await?.into_keys());
            }
            let found = client.offsets(&partitions, position).await?;
            position::check_offset(position, found.values()).map_err(|message| Error::invalid("to", message))?;
            if let Position::Offset(offset) = position {
                requested.extend(partitions.into_iter().map(|partition| (partition, offset)));
            }
            found
        }
        Target::Shift(records) => {
            for partition in select(client, request, &committed).await? {
                let Some(offset) = committed.get(&partition) else {
                    let message = format!("group {group} has no committed offset in partition {partition}; use --to");
                    return Err(Error::invalid("shift", message));
                };
                requested.insert(partition, offset.saturating_add(*records));
            }
            clamp(client, requested.clone()).await?
        }
        Target::Offsets(_) if !request.topics.is_empty() => {
            return Err(Error::invalid("topics", "the offsets name their topics; leave out the list of topics"));
        }
        Target::Offsets(offsets) => {
            requested = check_offsets(offsets)?;
            clamp(client, requested.clone()).await?
        }
    };
    let adjustment = adjustment(&requested, &offsets);
    let starts = client.offsets(&offsets.keys().cloned().collect(), Position::Beginning).await?;
    let skipped = count_skipped(&committed, &starts, &offsets);
    let mut repeats_jobs = false;
    if is_queue && !group.ends_with(REDRIVE_SUFFIX) {
        let ends = client.offsets(&offsets.keys().cloned().collect(), Position::End).await?;
        repeats_jobs = offsets.iter().any(|(partition, after)| {
            committed
                .get(partition)
                .zip(ends.get(partition))
                .is_some_and(|(before, end)| (before..end).contains(&after))
        });
    }
    let members = group::members_of(described.as_ref());
    let partitions = offsets.into_iter().map(|(partition, after)| OffsetChange {
        after,
        before: committed.get(&partition).copied(),
        partition: partition.partition,
        topic: partition.topic.to_string(),
    });
    Ok(ResetPlan {
        group: group.clone(),
        partitions: partitions.collect(),
        members,
        adjustment,
        skipped,
        is_queue,
        repeats_jobs,
    })
}

/// Whether a group that does not exist is meant as a share group. A reset creates the group, and workers cannot join one of
/// another type.
async fn is_declared_queue(client: &mut Client, group: &str) -> Result<bool, Error> {
    if group.ends_with(REDRIVE_SUFFIX) {
        return Ok(true);
    }
    match client.group_settings(group).await {
        Ok(settings) => Ok(settings.iter().any(|setting| {
            matches!(ConfigSource::try_from(setting.config_source), Ok(ConfigSource::Group))
                && ["share.", "errors.deadletterqueue."].iter().any(|prefix| setting.name.starts_with(prefix))
        })),
        // A reset needs no DescribeConfigs, and groups have no settings before Kafka 4.0.
        Err(error) if !error.is_retriable() => Ok(false),
        Err(error) => Err(error.into()),
    }
}

/// A partition without a committed offset is unread from its start. The first offsets in a topic skip nothing: they say
/// where the group begins.
fn count_skipped(committed: &Offsets, starts: &Offsets, new: &Offsets) -> i64 {
    let topics: BTreeSet<&TopicName> = committed.keys().map(|partition| &partition.topic).collect();
    let ahead = new.iter().filter(|(partition, _)| topics.contains(&partition.topic)).map(|(partition, offset)| {
        let first_unread = committed.get(partition).max(starts.get(partition)).copied().unwrap_or(0);
        offset.saturating_sub(first_unread).max(0)
    });
    ahead.fold(0, i64::saturating_add)
}

fn adjustment(requested: &Offsets, found: &Offsets) -> Option<String> {
    let mut adjusted = requested.iter().zip(found.values()).filter(|((_, requested), found)| requested != found);
    let ((partition, requested), found) = adjusted.next()?;
    let place = if found < requested { "end" } else { "first offset" };
    let others = match adjusted.count() {
        0 => String::new(),
        others => format!(" The offsets of {} partitions are adjusted.", others + 1),
    };
    Some(format!("Partition {partition} has no offset {requested}, so it gets its {place}, {found}.{others}"))
}

/// The partitions that a request is about; at least one.
async fn select(
    client: &mut Client,
    request: &ResetRequest,
    committed: &Offsets,
) -> Result<BTreeSet<TopicPartition>, Error> {
    let mut partitions = BTreeSet::new();
    for selection in &request.topics {
        let topic = topic_name(&selection.topic)?;
        let all = client.leaders(std::slice::from_ref(&topic)).await?;
        if selection.partitions.is_empty() {
            partitions.extend(all.into_keys());
        }
        let name = |index: &i32| TopicPartition { topic: topic.clone(), partition: *index };
        partitions.extend(selection.partitions.iter().map(name));
    }
    if request.topics.is_empty() {
        partitions = group::existing_partitions(client, committed.keys().cloned().collect()).await?;
    }
    if partitions.is_empty() {
        let message = format!("group {} has no committed offsets; name its topics with --topic", request.group);
        return Err(Error::invalid("topic", message));
    }
    Ok(partitions)
}

fn check_offsets(offsets: &[PartitionOffset]) -> Result<Offsets, Error> {
    let mut checked = Offsets::new();
    for named in offsets {
        let partition = TopicPartition { topic: topic_name(&named.topic)?, partition: named.partition };
        if named.offset < 0 {
            return Err(Error::invalid("offsets", format!("the offset of partition {partition} is negative")));
        }
        if checked.insert(partition.clone(), named.offset).is_some() {
            return Err(Error::invalid("offsets", format!("partition {partition} has more than one offset")));
        }
    }
    if checked.is_empty() {
        return Err(Error::invalid("offsets", "name the offset of at least one partition"));
    }
    Ok(checked)
}

/// Moves each offset between the first offset and the end of its partition.
async fn clamp(client: &mut Client, mut offsets: Offsets) -> Result<Offsets, Error> {
    let partitions = offsets.keys().cloned().collect();
    let ends = client.offsets(&partitions, Position::End).await?;
    let starts = client.offsets(&partitions, Position::Beginning).await?;
    for (partition, offset) in &mut offsets {
        if let (Some(start), Some(end)) = (starts.get(partition), ends.get(partition)) {
            *offset = (*offset).min(*end).max(*start);
        }
    }
    Ok(offsets)
}

/// Commits the new offsets of a plan.
///
/// # Errors
/// Fails if the plan contains no offsets or invalid ones, or if the coordinator is unavailable or rejects the commit,
/// as it does while the group has members.
pub async fn execute(client: &mut Client, plan: &ResetPlan) -> Result<(), Error> {
    let offsets = check_offsets(&plan.offsets(|change| Some(change.after)))?;
    if plan.is_queue {
        return Ok(client.reset_share_offsets(&plan.group, &offsets).await?);
    }
    Ok(client.reset_offsets(&plan.group, &offsets).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_whole_topic_includes_its_selected_partitions() {
        let partitions = ["orders-3", "orders-2-0", "orders-1"].map(|text| parse_partition(text).unwrap());
        let topics = Selection::list(&[TopicName::new("orders-2").unwrap()], &partitions);
        let command = ResetRequest { group: "g".to_owned(), topics, target: Target::Shift(1) }.command();
        assert_eq!(
            command.to_string(),
            "odradek group reset g --topic orders-2 --partition orders-1 --partition orders-3 --shift 1"
        );
    }

    #[test]
    fn each_partition_has_one_offset() {
        let offset: PartitionOffset = "orders-3=9223372036854775807".parse().unwrap();
        assert_eq!(offset, PartitionOffset { topic: "orders".to_owned(), partition: 3, offset: i64::MAX });
        for wrong in ["", "orders", "orders-3", "orders=1", "orders-3=", "orders-3=-1", "orders_3=1", "-0=1"] {
            assert!(wrong.parse::<PartitionOffset>().is_err(), "{wrong}");
        }
        assert!(check_offsets(std::slice::from_ref(&offset)).is_ok());
        assert!(check_offsets(&[offset.clone(), offset.clone()]).is_err());
        assert!(check_offsets(&[PartitionOffset { offset: -1, ..offset }]).is_err());
        assert!(check_offsets(&[]).is_err());
    }

    #[test]
    fn the_undo_command_has_the_offsets_that_existed() {
        let change = |partition, before| OffsetChange { after: 0, before, partition, topic: "orders".to_owned() };
        let partitions = vec![change(0, Some(7)), change(1, None), change(2, Some(9))];
        let mut plan = ResetPlan {
            group: "a b".to_owned(),
            partitions,
            members: Vec::new(),
            adjustment: None,
            skipped: 0,
            is_queue: false,
            repeats_jobs: false,
        };
        assert_eq!(plan.command().to_string(), "odradek group reset 'a b' --offsets orders-0=0,orders-1=0,orders-2=0");
        assert_eq!(
            plan.undo_command().unwrap().to_string(),
            "odradek group reset 'a b' --offsets orders-0=7,orders-2=9"
        );
        plan.partitions = vec![change(1, None)];
        assert_eq!(plan.undo_command(), None);
    }
}
