// SPDX-License-Identifier: Apache-2.0
//! The deletion of groups, and the changes that administrators make to their offsets.
use odradek_audit::Fields;
use odradek_metadata::Image;
use odradek_wire::messages::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeletableGroupResult, DeleteGroupsRequest,
    DeleteGroupsResponse, DeleteShareGroupOffsetsRequest, DeleteShareGroupOffsetsResponse, OffsetDeleteRequest,
    OffsetDeleteResponse,
};

use super::{Changes, Rejection, in_parts};
use crate::audit::{ChangeSet, Resource, Results};

/// Adds the change of a group's offsets in one topic, which is also its key.
fn add_offsets(group: &str, topic: &str, details: &Fields, changes: &mut ChangeSet) {
    // The line holds only the start of a long id.
    let group = &group[..group.floor_char_boundary(1024)];
    changes.add(&Resource::new("group", group).with_key(&topic), &Fields::default().text("topic", topic).and(details));
}

impl Changes for DeleteGroupsRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        self.groups_names.iter().for_each(|group| changes.add(&Resource::new("group", group), &Fields::default()));
    }

    fn results(response: &DeleteGroupsResponse, results: &mut Results) {
        response.results.iter().for_each(|group| results.add(&group.group_id, group.error_code));
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> DeleteGroupsResponse {
        let result = |(place, group_id)| DeletableGroupResult {
            group_id,
            error_code: rejection.code,
            error_message: rejection.message(place),
        };
        DeleteGroupsResponse {
            results: self.groups_names.into_iter().enumerate().map(result).collect(),
            throttle_time_ms: 0,
        }
    }
}

impl Changes for OffsetDeleteRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        for topic in &self.topics {
            for partitions in in_parts(topic.partitions.iter().map(|partition| partition.partition_index)) {
                add_offsets(&self.group_id, &topic.name, &Fields::default().text("partitions", &partitions), changes);
            }
        }
    }

    fn results(response: &OffsetDeleteResponse, results: &mut Results) {
        results.set_default(response.error_code);
        for topic in &response.topics {
            results.add_all(&topic.name, topic.partitions.iter().map(|partition| partition.error_code));
        }
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> OffsetDeleteResponse {
        OffsetDeleteResponse { error_code: rejection.code, ..OffsetDeleteResponse::default() }
    }
}

impl Changes for AlterShareGroupOffsetsRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        for topic in &self.topics {
            for offsets in
                in_parts(topic.partitions.iter().map(|one| format!("{}:{}", one.partition_index, one.start_offset)))
            {
                add_offsets(&self.group_id, &topic.topic_name, &Fields::default().text("offsets", &offsets), changes);
            }
        }
        // The request creates the group if it is missing.
        if self.topics.is_empty() {
            changes.add(&Resource::new("group", &self.group_id), &Fields::default());
        }
    }

    fn results(response: &AlterShareGroupOffsetsResponse, results: &mut Results) {
        results.set_default(response.error_code);
        for topic in &response.responses {
            results.add_all(&topic.topic_name, topic.partitions.iter().map(|partition| partition.error_code));
        }
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> AlterShareGroupOffsetsResponse {
        let (error_code, error_message) = (rejection.code, rejection.message(0));
        AlterShareGroupOffsetsResponse { error_code, error_message, ..AlterShareGroupOffsetsResponse::default() }
    }
}

impl Changes for DeleteShareGroupOffsetsRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        self.topics
            .iter()
            .for_each(|topic| add_offsets(&self.group_id, &topic.topic_name, &Fields::default(), changes));
    }

    fn results(response: &DeleteShareGroupOffsetsResponse, results: &mut Results) {
        results.set_default(response.error_code);
        response.responses.iter().for_each(|topic| results.add(&topic.topic_name, topic.error_code));
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> DeleteShareGroupOffsetsResponse {
        let (error_code, error_message) = (rejection.code, rejection.message(0));
        DeleteShareGroupOffsetsResponse { error_code, error_message, ..DeleteShareGroupOffsetsResponse::default() }
    }
}
