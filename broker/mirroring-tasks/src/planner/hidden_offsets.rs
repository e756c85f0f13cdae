// SPDX-License-Identifier: Apache-2.0
//! Looks for offsets that the source's lists leave out, so that a promotion waits for them (docs/protocol/mirrors.md, "Groups").

use std::collections::BTreeMap;

use odradek_mirroring::{Problem, Reason};
use odradek_model::NamePatterns;
use odradek_wire::messages::{
    DescribeClusterRequest, OffsetFetchRequest, OffsetFetchRequestGroup, OffsetFetchRequestTopics,
};
use odradek_wire::{ErrorCode, Text};

use crate::source::{Client, problem_of_code};

/// The groups of one request to the source.
pub(super) const MAX_REQUESTED_GROUPS: usize = 100;
/// The partitions of all groups in one request. Without metadata texts, the response has 200 KB.
const MAX_REQUESTED_PARTITIONS: usize = 10_000;
/// Replaces the stars of a pattern. No ACL is expected to name this text, so only one that covers the whole pattern allows it.
const MADE_UP_TEXT: &str = "~odradek-mirror-check";
/// The bit of Describe in `cluster_authorized_operations`.
const DESCRIBE_BIT: i32 = 1 << 8;

/// Returns a problem if ListGroups may leave out a group that matches the patterns.
///
/// An account with Describe on the cluster gets all groups, and any other one only those that it may describe. Each broker checks
/// the permission for a group before it looks for the group, so any broker can be asked about a made-up name.
pub(super) async fn check_permissions(client: &mut Client, groups: &NamePatterns) -> Result<Option<Problem>, Problem> {
    // An exclusion that matches the text of a pattern covers all its names.
    let patterns: Vec<_> = groups.include.iter().filter(|pattern| groups.matches(pattern)).collect();
    for patterns in patterns.chunks(MAX_REQUESTED_GROUPS) {
        let names: Vec<Text> = patterns.iter().map(|pattern| pattern.replace('*', MADE_UP_TEXT).into()).collect();
        let response = client.call_any(&offset_fetch(&names, Some(&[]), false)).await?;
        let is_allowed = |name: &Text| {
            let group = response.groups.iter().find(|group| group.group_id == *name);
            group.is_some_and(|group| group.error_code != ErrorCode::GroupAuthorizationFailed.code())
        };
        let Some((pattern, _)) = patterns.iter().zip(&names).find(|(_, name)| !is_allowed(name)) else { continue };
        let request = DescribeClusterRequest { include_cluster_authorized_operations: true, ..Default::default() };
        // The value is `i32::MIN` if the source does not say.
        let lists_all = client.call_any(&request).await?.cluster_authorized_operations & DESCRIBE_BIT != 0;
        return Ok((!lists_all).then(|| missing_permission(pattern)));
    }
    Ok(None)
}

fn missing_permission(pattern: &str) -> Problem {
    let message = if pattern.contains('*') {
        format!(
            "the mirror's account at the source needs Describe on all groups that match {pattern}, or on the cluster. The \
             source may hide groups from it, so no promotion can end. Grant the permission, or narrow the mirror's groups to \
             the names or prefixes that the account may describe"
        )
    } else {
        format!(
            "the mirror's account at the source needs Describe on the group {pattern}, so no promotion can end. Grant the \
             permission, or remove the group from the mirror"
        )
    };
    Problem::new(Reason::GroupsNotCopied, message)
}

/// Returns the topics among `partitions` for which an offset is not final, each with the reason for one group.
///
/// A response for all topics lists only the partitions that have a committed offset (`OffsetMetadataManager.fetchAllOffsets`). So
/// the first offset of a partition shows in an open transaction only if the request names that partition.
pub(super) async fn find_unstable_offsets(
    client: &mut Client,
    address: &str,
    groups: &[Text],
    partitions: &[(Text, i32)],
    require_stable: bool,
) -> Result<BTreeMap<String, Problem>, Problem> {
    let mut unstable = BTreeMap::new();
    for partitions in partitions.chunks(MAX_REQUESTED_PARTITIONS) {
        let topic = |partitions: &[(Text, i32)]| OffsetFetchRequestTopics {
            name: partitions[0].0.clone(),
            partition_indexes: partitions.iter().map(|(_, index)| *index).collect(),
            ..OffsetFetchRequestTopics::default()
        };
        let topics: Vec<_> = partitions.chunk_by(|one, next| one.0 == next.0).map(topic).collect();
        for names in groups.chunks((MAX_REQUESTED_PARTITIONS / partitions.len()).min(MAX_REQUESTED_GROUPS)) {
            let response = client.call(address, &offset_fetch(names, Some(&topics), require_stable)).await?;
            for name in names {
                let group = response.groups.iter().find(|group| group.group_id == *name);
                let Some(group) = accept_group(name, group, |group| group.error_code)? else { continue };
                for topic in &group.topics {
                    if let Some(failed) = topic.partitions.iter().find(|partition| partition.error_code != 0)
                        && topics.iter().any(|requested| requested.name == topic.name)
                    {
                        let problem = || unstable_offset(name, &topic.name, failed.error_code);
                        unstable.entry(topic.name.to_string()).or_insert_with(problem);
                    }
                }
            }
        }
    }
    Ok(unstable)
}

fn unstable_offset(group: &str, topic: &str, code: i16) -> Problem {
    let cause = if code == ErrorCode::UnstableOffsetCommit.code() {
        "it is in an open transaction at the source. Stop the application there".to_owned()
    } else {
        problem_of_code(code, "Describe on the topic").message().to_owned()
    };
    let message = format!("the promotion of {topic} waits for an offset of the group {group}: {cause}");
    Problem::new(Reason::GroupsNotCopied, message)
}

/// Requests the same topics for each group. `None` stands for all topics.
pub(super) fn offset_fetch(
    groups: &[Text],
    topics: Option<&[OffsetFetchRequestTopics]>,
    require_stable: bool,
) -> OffsetFetchRequest {
    let group = |name: &Text| OffsetFetchRequestGroup {
        group_id: name.clone(),
        topics: topics.map(<[_]>::to_vec),
        ..OffsetFetchRequestGroup::default()
    };
    OffsetFetchRequest { groups: groups.iter().map(group).collect(), require_stable, ..OffsetFetchRequest::default() }
}

/// Checks a response's entry for a group. Returns `None` if the group has been deleted since the listing.
pub(super) fn accept_group<'a, G>(
    name: &str,
    group: Option<&'a G>,
    error_code: impl Fn(&G) -> i16,
) -> Result<Option<&'a G>, Problem> {
    match group.map_or(ErrorCode::UnknownServerError.code(), error_code) {
        0 => Ok(group),
        code if code == ErrorCode::GroupIdNotFound.code() => Ok(None),
        code => Err(problem_of_code(code, &format!("Describe on the group {name}, unless the mirror excludes it"))),
    }
}
