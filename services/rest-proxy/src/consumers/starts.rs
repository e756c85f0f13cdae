// SPDX-License-Identifier: Apache-2.0
//! Commits the offsets to which `latest` was resolved.
//!
//! Kafka clients do not read `_rest_consumers`. If one of them received a partition without a committed offset, it
//! would resolve `latest` again, and no member would read the records since the subscription.

use std::collections::BTreeMap;

use odradek_client::{Client, Commit, Committer};
use odradek_model::TopicPartition;

use super::record::{InstanceRecord, Reset};
use super::topics::Topics;
use crate::account::Account;
use crate::error::ApiError;
use crate::planted::PlantedBug;
use crate::proxy::Proxy;

/// Commits the start of each of `partitions` for which the group has no offset. Does nothing unless the instance
/// subscribes with `latest`. No other member may own these partitions, or its commit could be overwritten.
pub(super) async fn commit_starts(
    proxy: &Proxy,
    account: &Account,
    client: &mut Client,
    group: &str,
    committer: &Committer,
    record: &InstanceRecord,
    mut partitions: Vec<TopicPartition>,
) -> Result<(), ApiError> {
    let has_starts = record.settings.reset == Reset::Latest && record.source.is_subscription();
    if !has_starts || proxy.options.planted.has(PlantedBug::LatestResolvedAgain) {
        return Ok(());
    }
    let commits = client.commits(group).await?;
    partitions.retain(|partition| !commits.contains_key(partition));
    if partitions.is_empty() {
        return Ok(());
    }
    // A commit names its topic without the id, and the topic may have been re-created during a rebalance.
    let topics = Topics::look_up(proxy, account, client, &record.source).await?;
    let mut starts = BTreeMap::new();
    for partition in partitions {
        if let Some(&(id, _)) = topics.0.get(&partition.topic)
            && let Some(start) = record.start_offset(&partition, id, &record.source)
        {
            starts.insert(partition, start);
        }
    }
    Ok(client.commit(group, committer, &Commit::of_offsets(&starts)).await?)
}
