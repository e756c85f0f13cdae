// SPDX-License-Identifier: Apache-2.0
//! Lists, restores and purges the deleted topics whose objects a cluster still keeps in its bucket, and restores a topic as it was
//! at a past moment.
//!
//! A restore or a purge is requested like a change of a cluster setting, which the controller executes without storing it.
//! Apache Kafka would store such a setting and report success, so each operation begins by reading the controller's report.

use std::cmp::Reverse;
use std::fmt;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::str::FromStr;

use odradek_client::Client;
use odradek_model::{Offset, PURGE_TOPIC, RESTORE_TOPIC, Timestamp, TopicName};
use odradek_wire::messages::{BackupReport, DeletedTopicReport, TopicRestoreReport};
use schemars::JsonSchema;
use serde::{Serialize, Serializer};

use crate::error::Error;
use crate::overview::{Backup, BackupHistory, Survey};
use crate::restored_groups::RestoredGroups;

/// Says when the objects of a purged topic leave the bucket.
pub const PURGE_DELAY: &str = "Once no snapshot needs the objects, the cluster deletes them after one to two times \
    remote.log.delete.delay.ms, which is an hour by default. A bucket conflict or a change of the controller delays that.";

/// A topic id, written as in the keys of the bucket: 32 hexadecimal digits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HexId(pub u128);

impl fmt::Display for HexId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{:032x}", self.0)
    }
}

impl FromStr for HexId {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        match u128::from_str_radix(text, 16) {
            Ok(id) if text.len() == 32 && !text.starts_with('+') => Ok(Self(id)),
            _ => Err("expected 32 hexadecimal digits, as `odradek topic list --deleted` shows them"),
        }
    }
}

impl Serialize for HexId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

/// The deleted topics that can be restored.
#[derive(Clone, Debug, Serialize, JsonSchema)]
pub struct DeletedTopics {
    /// Number of these topics.
    pub count: usize,
    /// The 100 latest deletions, as far as the account may describe their topics. The latest is first.
    pub topics: Vec<DeletedTopic>,
}

/// A deleted topic that can be restored.
#[derive(Clone, Debug, Serialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct DeletedTopic {
    /// The topic's name, which several deleted topics may share.
    pub name: String,
    /// The topic's id.
    #[schemars(with = "String")]
    pub id: HexId,
    /// Number of partitions.
    pub partitions: i32,
    /// Size of the records in the bucket.
    pub bytes: i64,
    /// When the topic was deleted.
    pub deleted_ms: Timestamp,
    /// Until when the topic can be restored.
    pub expires_ms: Timestamp,
}

/// Selects deleted topics.
#[derive(Clone, Debug)]
pub struct Selection {
    /// Without an id, a restore needs the only deletion with this name, and a purge takes all of them.
    pub name: TopicName,
    /// Selects one of several deletions with this name.
    pub id: Option<HexId>,
}

impl Selection {
    /// The selection in the syntax of the controller's requests.
    fn argument(&self) -> String {
        self.id.map_or_else(|| self.name.to_string(), |id| format!("id:{id}"))
    }
}

impl DeletedTopics {
    pub(crate) fn new(report: &BackupReport) -> Self {
        let topic = |reported: &DeletedTopicReport| DeletedTopic {
            name: reported.name.to_string(),
            id: HexId(reported.topic_id.as_u128()),
            partitions: reported.partitions,
            bytes: reported.bytes,
            deleted_ms: reported.deleted_ms,
            expires_ms: reported.expires_ms,
        };
        let mut topics: Vec<_> = report.deleted.iter().map(topic).collect();
        topics.sort_by_key(|topic| Reverse(topic.deleted_ms));
        Self { count: usize::try_from(report.deleted_count).unwrap_or(0).max(topics.len()), topics }
    }

    /// Returns the latest selected deletion, or `None` if it may be among those that the list omits.
    ///
    /// # Errors
    /// Fails if the list proves that no such topic is kept, or if the id belongs to a topic with another name.
    pub fn find(&self, selection: &Selection) -> Result<Option<&DeletedTopic>, Error> {
        let name = selection.name.as_str();
        match self.topics.iter().find(|topic| selection.id.map_or(topic.name == name, |id| topic.id == id)) {
            Some(topic) if topic.name != name => Err(Error::invalid(
                "id",
                format!("id {} belongs to the deleted topic {}, not to {name}", topic.id, topic.name),
            )),
            None if self.count == self.topics.len() => Err(Error::Conflict(format!(
                "the cluster keeps no deleted topic {}; `odradek topic list --deleted` lists the topics that it keeps",
                selection.argument()
            ))),
            found => Ok(found),
        }
    }

    /// The same as [`Self::find`], but a name must not stand for several topics.
    fn find_only(&self, selection: &Selection) -> Result<Option<&DeletedTopic>, Error> {
        let name = selection.name.as_str();
        let named: Vec<_> = self.topics.iter().filter(|topic| topic.name == name).collect();
        if selection.id.is_some() || named.len() <= 1 {
            return self.find(selection);
        }
        let listed = named.iter().map(|topic| {
            let time = jiff::Timestamp::from_second(topic.deleted_ms / 1000).unwrap_or_default();
            format!("{} (deleted at {time}, {} bytes)", topic.id, topic.bytes)
        });
        Err(Error::Conflict(format!(
            "{} deleted topics are named {name}; choose one with --id: {}",
            named.len(),
            listed.collect::<Vec<_>>().join(", ")
        )))
    }
}

/// The state of a topic's restore.
#[derive(Clone, Debug)]
pub enum RestoreState {
    /// The restore is under way.
    Running {
        /// `Copying`, whose amounts are bytes, or `Downloading`, whose amounts are partitions.
        stage: String,
        /// The amount that this stage has finished.
        done: u64,
        /// The whole amount of this stage.
        total: u64,
        /// Why the controller has to retry.
        problem: Option<String>,
    },
    /// The controller has given up, for this reason.
    Failed(String),
    /// Clients can use the topic.
    Done(RestoredTopic),
    /// The restore has ended, but the account may not see its losses or the reason for its failure.
    Hidden {
        /// Whether the topic was restored.
        is_done: bool,
    },
}

/// What a restore has brought back.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoredTopic {
    /// The name of the new topic.
    pub name: String,
    /// The id of the new topic.
    pub id: HexId,
    /// When the original was deleted. Null if it still exists, or if the cluster has forgotten it.
    pub deleted_ms: Option<Timestamp>,
    /// The first 1,000 partitions. The cluster lists them for an hour.
    pub partitions: Vec<RestoredPartition>,
    /// The first ten ranges of offsets that were given up because their objects are missing or damaged.
    pub losses: Vec<String>,
    /// The moment that was restored. Null if the records come from the last upload of a deleted topic.
    pub recovery_point_ms: Option<Timestamp>,
    /// Sentences with the original's retention and the command that sets it, if the new topic has an unlimited retention instead.
    pub retention_notice: Option<String>,
    /// Where the groups were. Null while the controller is still searching.
    pub group_offsets: Option<RestoredGroups>,
}

/// How far a partition was restored.
#[derive(Clone, Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct RestoredPartition {
    /// Index of the partition.
    pub partition: usize,
    /// The offset after the last restored record.
    pub end_offset: Offset,
    /// The time of the last upload. Null if the partition had no object.
    pub uploaded_ms: Option<Timestamp>,
}

impl RestoreState {
    fn new(report: &TopicRestoreReport) -> Self {
        let partition = |(partition, end_offset): (usize, Offset)| RestoredPartition {
            partition,
            end_offset,
            uploaded_ms: report.uploaded_ms.get(partition).copied().filter(|time_ms| *time_ms > 0),
        };
        let losses: Vec<_> = report.losses.iter().map(String::from).collect();
        let problem = (!report.problem.is_empty()).then(|| report.problem.to_string());
        match &*report.stage {
            stage @ ("Done" | "Failed") if report.name.is_empty() => Self::Hidden { is_done: stage == "Done" },
            "Done" => Self::Done(RestoredTopic {
                name: report.name.to_string(),
                id: HexId(report.topic_id.as_u128()),
                deleted_ms: (report.deleted_ms > 0).then_some(report.deleted_ms),
                partitions: report.ends.iter().copied().enumerate().map(partition).collect(),
                losses,
                recovery_point_ms: (report.recovery_point_ms > 0).then_some(report.recovery_point_ms),
                retention_notice: problem,
                group_offsets: RestoredGroups::new(&report.name, &report.groups),
            }),
            "Failed" => Self::Failed(problem.unwrap_or_default()),
            stage => {
                let [done, total] = [report.done, report.total].map(|amount| u64::try_from(amount).unwrap_or(0));
                Self::Running { stage: stage.to_owned(), done, total, problem }
            }
        }
    }
}

/// Lists the deleted topics that can be restored. Needs Describe on the cluster.
///
/// # Errors
/// Fails if the active controller does not report them, for example because the cluster has no object store.
pub async fn list(client: &mut Client) -> Result<DeletedTopics, Error> {
    Ok(DeletedTopics::new(&Survey::new(client).backup_report().await?))
}

/// Starts to restore a deleted topic under the name `target`, and returns the new topic's id. If that restore is already
/// running, this only returns its id. Needs Describe and AlterConfigs on the cluster, Read on the deleted topic, and
/// Create and Write on the new one.
///
/// # Errors
/// Fails if the topic is not kept, if its name stands for several topics, or if the controller rejects the request, for example because
/// the new name is in use.
pub async fn start_restore(
    client: &mut Client,
    source: &Selection,
    target: &TopicName,
    accepts_loss: bool,
) -> Result<HexId, Error> {
    let report = Survey::new(client).backup_report().await?;
    let deleted_ms = DeletedTopics::new(&report).find_only(source)?.map(|topic| topic.deleted_ms);
    let latest = &report.topic_restore;
    let is_same =
        latest.name == target.as_str() && Some(latest.deleted_ms) == deleted_ms && latest.recovery_point_ms == 0;
    if is_same && matches!(RestoreState::new(latest), RestoreState::Running { .. }) {
        return Ok(HexId(latest.topic_id.as_u128()));
    }
    let (id, flag) = (random_id()?, if accepts_loss { " accept-loss" } else { "" });
    client.set_cluster_setting(RESTORE_TOPIC, &format!("{} {target} {id}{flag}", source.argument())).await?;
    Ok(id)
}

/// The same as [`start_restore`] for the topic that had the name `source` in the backup's last moment up to `at_ms`.
///
/// # Errors
/// Fails if the controller rejects the request. If the backup lacks that moment or that topic, the restore itself fails.
pub async fn start_restore_at(
    client: &mut Client,
    source: &TopicName,
    at_ms: Timestamp,
    target: &TopicName,
    accepts_loss: bool,
) -> Result<HexId, Error> {
    let latest = Survey::new(client).backup_report().await?.topic_restore;
    // The report names neither the source nor the requested time, so the last bits of the id identify the request.
    let mark = BuildHasherDefault::<DefaultHasher>::default().hash_one((source.as_str(), at_ms)) as u32;
    let is_same = latest.name == target.as_str() && latest.topic_id.as_u128() as u32 == mark;
    if is_same && matches!(RestoreState::new(&latest), RestoreState::Running { .. }) {
        return Ok(HexId(latest.topic_id.as_u128()));
    }
    let id = HexId((random_id()?.0 & !u128::from(u32::MAX)) | u128::from(mark));
    let flag = if accepts_loss { " accept-loss" } else { "" };
    client.set_cluster_setting(RESTORE_TOPIC, &format!("{source} {target} {id}{flag} at:{at_ms}")).await?;
    Ok(id)
}

/// The client chooses the id of the new topic, so that the controller recognises a repeated request.
fn random_id() -> Result<HexId, Error> {
    let mut random = [0; 16];
    getrandom::fill(&mut random)
        .map_err(|error| Error::Conflict(format!("the system has no random numbers for a topic id: {error}")))?;
    // Without its first bit, the id cannot begin with a hyphen in Kafka's text form, which tools would take for an option.
    Ok(HexId(u128::from_be_bytes(random) >> 1))
}

/// Reads the state of the restore that creates the topic with this id. Needs Describe on the cluster and on the topic.
///
/// # Errors
/// Fails if no broker reports this restore. That is temporary while a controller is elected.
pub async fn restore_state(client: &mut Client, id: HexId) -> Result<RestoreState, Error> {
    let latest = Survey::new(client).backup_report().await?.topic_restore;
    if HexId(latest.topic_id.as_u128()) != id {
        return Err(Error::Conflict(
            "the controller does not report this restore; a later one may have begun".to_owned(),
        ));
    }
    Ok(RestoreState::new(&latest))
}

/// The same as [`list`], with the backup's history, which keeps the objects of a topic even after its purge.
///
/// # Errors
/// Fails if the active controller does not report the deleted topics.
pub async fn list_with_history(client: &mut Client) -> Result<(DeletedTopics, Option<BackupHistory>), Error> {
    let report = Survey::new(client).backup_report().await?;
    Ok((DeletedTopics::new(&report), Backup::new(&report).history))
}

/// Stops keeping deleted topics, so that the cluster deletes their objects. Needs Describe and AlterConfigs on the cluster,
/// and Delete on the topics.
///
/// # Errors
/// Fails if no such topic is kept, or if the controller rejects the request.
pub async fn purge(client: &mut Client, selection: &Selection) -> Result<(), Error> {
    list(client).await?.find(selection)?;
    Ok(client.set_cluster_setting(PURGE_TOPIC, &selection.argument()).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_id_has_exactly_32_digits() {
        assert_eq!(HexId(0xab).to_string().parse(), Ok(HexId(0xab)));
        for text in ["ab".to_owned(), "g".repeat(32), format!("+{}", "1".repeat(31))] {
            assert!(text.parse::<HexId>().is_err(), "{text}");
        }
    }

    #[test]
    fn only_a_complete_list_proves_that_a_topic_is_not_kept() {
        let deletion =
            |deleted_ms| DeletedTopicReport { name: "orders".into(), deleted_ms, ..DeletedTopicReport::default() };
        let mut list =
            DeletedTopics::new(&BackupReport { deleted: vec![deletion(1), deletion(2)], ..BackupReport::default() });
        list.topics[1].id = HexId(7);
        let select = |name: &str, id| Selection { name: TopicName::new(name).unwrap(), id };
        assert_eq!(list.find(&select("orders", None)).unwrap().unwrap().deleted_ms, 2);
        assert_eq!(list.find(&select("orders", Some(HexId(7)))).unwrap().unwrap().deleted_ms, 1);
        assert!(matches!(list.find(&select("audit", Some(HexId(7)))), Err(Error::Invalid { .. })));
        let ambiguity = list.find_only(&select("orders", None)).unwrap_err().to_string();
        assert!(ambiguity.contains("--id") && ambiguity.contains(&HexId(7).to_string()), "{ambiguity}");
        assert!(list.find_only(&select("orders", Some(HexId(7)))).is_ok());
        assert!(matches!(list.find(&select("audit", None)), Err(Error::Conflict(_))));
        list.count += 1;
        assert!(list.find(&select("audit", None)).unwrap().is_none());
    }

    #[test]
    fn only_the_stage_done_counts_as_restored() {
        let state = |stage: &str| {
            let (stage, problem, ends, uploaded_ms) = (stage.into(), "no space".into(), vec![5, 0], vec![9, 0]);
            RestoreState::new(&TopicRestoreReport {
                name: "orders".into(),
                stage,
                problem,
                ends,
                uploaded_ms,
                ..TopicRestoreReport::default()
            })
        };
        let nameless = TopicRestoreReport { stage: "Done".into(), ..TopicRestoreReport::default() };
        assert!(matches!(RestoreState::new(&nameless), RestoreState::Hidden { is_done: true }));
        assert!(matches!(state("Unknown"), RestoreState::Running { problem: Some(_), .. }));
        assert!(matches!(state("Failed"), RestoreState::Failed(reason) if reason == "no space"));
        let RestoreState::Done(topic) = state("Done") else { panic!("the restore is not done") };
        let rows: Vec<_> =
            topic.partitions.iter().map(|row| (row.partition, row.end_offset, row.uploaded_ms)).collect();
        assert_eq!(rows, [(0, 5, Some(9)), (1, 0, None)]);
    }
}
