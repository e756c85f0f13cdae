// SPDX-License-Identifier: Apache-2.0
//! DeleteGroups and OffsetDelete.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use odradek_wire::messages::{
    DeleteGroupsRequest, LeaveGroupRequest, OffsetDeleteRequest, OffsetDeleteRequestPartition, OffsetDeleteRequestTopic,
};

use crate::describing::Groups;
use crate::support::later;

async fn delete_groups(groups: &Groups, ids: &[&str], version: i16) -> Vec<(String, i16)> {
    let request = DeleteGroupsRequest { groups_names: ids.iter().map(|id| (*id).into()).collect() };
    let response = later(&groups.broker, &request, version).await;
    let result = response.results.into_iter().map(|result| {
        assert!(result.error_message.is_none());
        (result.group_id.to_string(), result.error_code)
    });
    result.collect()
}

/// Error code of the request, and topic, partition and error code of each partition.
async fn delete_offsets(groups: &Groups, group: &str, topics: &[(&str, &[i32])]) -> (i16, Vec<(String, i32, i16)>) {
    let partition = |partition_index: &i32| OffsetDeleteRequestPartition { partition_index: *partition_index };
    let topic = |(name, partitions): &(&str, &[i32])| OffsetDeleteRequestTopic {
        name: (*name).into(),
        partitions: partitions.iter().map(partition).collect(),
    };
    let request = OffsetDeleteRequest { group_id: group.into(), topics: topics.iter().map(topic).collect() };
    let response = later(&groups.broker, &request, 0).await;
    let results = response.topics.iter().flat_map(|topic| {
        topic.partitions.iter().map(|result| (topic.name.to_string(), result.partition_index, result.error_code))
    });
    (response.error_code, results.collect())
}

#[tokio::test(flavor = "multi_thread")]
async fn groups_without_members_are_deleted() {
    let groups = Groups::new();
    let members = groups.stable().await;
    for version in 0..=3 {
        groups.commit("offsets").await;
        let expected = [("offsets".to_owned(), 0), ("g".to_owned(), 68), ("none".to_owned(), 69)];
        assert_eq!(delete_groups(&groups, &["offsets", "g", "none", "g"], version).await, expected);
        assert_eq!(groups.list(&[], &[], 3), [r#"g "consumer" "" """#]);
    }
    for member in members {
        let request =
            LeaveGroupRequest { group_id: "g".into(), member_id: member.member_id, ..LeaveGroupRequest::default() };
        assert_eq!(later(&groups.broker, &request, 2).await.error_code, 0);
    }
    assert_eq!(delete_groups(&groups, &["g"], 2).await, [("g".to_owned(), 0)]);
    assert_eq!(groups.list(&[], &[], 3), [""; 0]);
}

#[tokio::test(flavor = "multi_thread")]
async fn offsets_are_deleted_unless_members_need_them() {
    let groups = Groups::new();
    groups.commit("offsets").await;
    let of = |topic: &str, partition, code| (topic.to_owned(), partition, code);
    let deleted = delete_offsets(&groups, "offsets", &[("none", &[0]), ("t", &[0, 5])]).await;
    assert_eq!(deleted, (0, vec![of("t", 0, 0), of("t", 5, 3), of("none", 0, 3)]));
    assert_eq!(groups.list(&[], &[], 3), [""; 0], "without offsets there is no such group");
    assert_eq!(delete_offsets(&groups, "offsets", &[("t", &[0])]).await, (69, vec![]));
    assert_eq!(delete_offsets(&groups, "", &[("t", &[0])]).await, (24, vec![]));
    groups.stable().await;
    // The members' subscriptions are malformed, so they may need any topic.
    assert_eq!(delete_offsets(&groups, "g", &[("t", &[0])]).await, (0, vec![of("t", 0, 86)]));
}
