// SPDX-License-Identifier: Apache-2.0
//! Finds the offsets at which the copied records end, after a promotion or a failover.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use odradek_client::{Client, Subject};
use odradek_model::{Offset, TopicName};
use odradek_wire::ErrorCode;
use odradek_wire::messages::{OffsetForLeaderEpochRequest, OffsetForLeaderPartition, OffsetForLeaderTopic};
use schemars::JsonSchema;
use serde::Serialize;
use tokio::time::{Instant, sleep};

use super::view::MirroredTopicView;
use crate::error::{Error, check_code, topic_name};

/// How long partitions without a leader are waited for. An election takes a few seconds.
const LEADER_TIMEOUT: Duration = Duration::from_secs(15);
/// How long one leader may take. It only reads its list of epochs.
const CALL_TIMEOUT: Duration = Duration::from_secs(5);
const RETRY_PAUSE: Duration = Duration::from_millis(50);

/// Where the copied records of a partition end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, JsonSchema)]
pub struct PartitionEnd {
    /// The name of the topic.
    pub topic: String,
    /// The index of the partition.
    pub partition: i32,
    /// The source's records from this offset on were not copied. Null if the partition has no leader that knows the offset.
    pub end: Option<Offset>,
}

/// The first writable leader epoch of each partition whose end is still unknown.
type Missing = BTreeMap<(String, i32), i32>;

/// The ends of all partitions of those `topics` that were promoted or failed over, ordered by topic and partition. Needs Describe
/// on the topics.
///
/// # Errors
/// Fails if no broker can be reached, or if a topic may not be described.
pub async fn ends(client: &mut Client, topics: &[MirroredTopicView]) -> Result<Vec<PartitionEnd>, Error> {
    let mut missing = Missing::new();
    for topic in topics.iter().filter(|topic| topic.has_ended()) {
        missing.extend((0..).zip(&topic.ended_epochs).map(|(index, epoch)| ((topic.name.clone(), index), *epoch)));
    }
    let mut ends: BTreeMap<_, _> = missing.keys().map(|partition| (partition.clone(), None)).collect();
    let deadline = Instant::now() + LEADER_TIMEOUT;
    while !missing.is_empty() && Instant::now() < deadline {
        for (leader, topics) in requests_by_leader(client, &missing).await? {
            let request = OffsetForLeaderEpochRequest { replica_id: -1, topics };
            let Ok(response) = client.call_broker(leader, CALL_TIMEOUT, |_| request.clone()).await else { continue };
            for topic in response.topics {
                for result in topic.partitions.iter().filter(|result| result.error_code == ErrorCode::None.code()) {
                    let partition = (topic.topic.to_string(), result.partition);
                    if missing.remove(&partition).is_some() {
                        ends.insert(partition, (result.end_offset >= 0).then_some(result.end_offset));
                    }
                }
            }
        }
        if !missing.is_empty() {
            sleep(RETRY_PAUSE).await;
        }
    }
    Ok(ends.into_iter().map(|((topic, partition), end)| PartitionEnd { topic, partition, end }).collect())
}

/// Leaves out the partitions whose metadata is older than the end, since a leader in an older epoch may still be copying.
async fn requests_by_leader(
    client: &mut Client,
    missing: &Missing,
) -> Result<BTreeMap<i32, Vec<OffsetForLeaderTopic>>, Error> {
    let names: BTreeSet<&str> = missing.keys().map(|(topic, _)| topic.as_str()).collect();
    let names: Vec<TopicName> = names.into_iter().map(topic_name).collect::<Result<_, _>>()?;
    let mut requests: BTreeMap<i32, Vec<OffsetForLeaderTopic>> = BTreeMap::new();
    for topic in client.metadata(Some(&names)).await?.topics {
        let Some(name) = topic.name else { continue };
        if topic.error_code == ErrorCode::TopicAuthorizationFailed.code() {
            check_code(Subject::Topic(topic_name(&name)?), topic.error_code, None)?;
        }
        let mut by_leader: BTreeMap<i32, Vec<OffsetForLeaderPartition>> = BTreeMap::new();
        for partition in topic.partitions {
            if let Some(&ended_epoch) = missing.get(&(name.to_string(), partition.partition_index))
                && partition.leader_id >= 0
                && partition.leader_epoch >= ended_epoch
            {
                by_leader.entry(partition.leader_id).or_default().push(OffsetForLeaderPartition {
                    partition: partition.partition_index,
                    current_leader_epoch: partition.leader_epoch,
                    leader_epoch: ended_epoch.saturating_sub(1),
                });
            }
        }
        for (leader, partitions) in by_leader {
            requests.entry(leader).or_default().push(OffsetForLeaderTopic { topic: name.clone(), partitions });
        }
    }
    Ok(requests)
}
