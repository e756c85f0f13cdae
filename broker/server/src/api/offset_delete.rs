// SPDX-License-Identifier: Apache-2.0
//! OffsetDelete (47): deletes committed offsets of a group.
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;

use odradek_groups::OffsetDelete;
use odradek_security::acl::Operation;
use odradek_wire::messages::{
    OffsetDeleteRequest, OffsetDeleteResponse, OffsetDeleteResponsePartition, OffsetDeleteResponseTopic,
};
use odradek_wire::{ErrorCode, Text};

use super::handle_group_request;
use crate::authorization::{Access, Authorization, Authorize, refuse};
use crate::broker::Broker;
use crate::error_table::group_code;
use crate::request::{HandlerOutcome, RequestContext};

impl Authorize for OffsetDeleteRequest {
    fn authorize(&mut self, access: &Access, _version: i16) -> Authorization<OffsetDeleteResponse> {
        if !access.group(Operation::Delete, &self.group_id) {
            return Authorization::Refused(failed(ErrorCode::GroupAuthorizationFailed.code()));
        }
        let code = ErrorCode::TopicAuthorizationFailed.code();
        let refused = refuse(
            &mut self.topics,
            |topic| access.topic(Operation::Read, &topic.name),
            |topic| OffsetDeleteResponseTopic {
                name: topic.name.detached(),
                partitions: topic.partitions.iter().map(|partition| result(partition.partition_index, code)).collect(),
            },
        );
        Authorization::without(refused, |response| &mut response.topics)
    }
}

pub(crate) fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext<'_>,
    request: OffsetDeleteRequest,
) -> HandlerOutcome<OffsetDeleteResponse> {
    let image = broker.image();
    let mut unknown: Vec<(Text, Vec<i32>)> = Vec::new();
    let mut topics = Vec::new();
    for topic in &request.topics {
        let count = image.topic(&topic.name).map_or(0, |topic| topic.partitions.len());
        let exists = |partition: &i32| usize::try_from(*partition).is_ok_and(|partition| partition < count);
        let requested = topic.partitions.iter().map(|partition| partition.partition_index);
        let (existing, missing): (Vec<i32>, Vec<i32>) = requested.partition(exists);
        if !missing.is_empty() {
            unknown.push((topic.name.detached(), missing));
        }
        if !existing.is_empty() {
            topics.push((Arc::from(&*topic.name), existing));
        }
    }
    // Also sent without topics: the group may have an error.
    let deletion = OffsetDelete { group_id: (*request.group_id).into(), topics };
    handle_group_request(broker, &context.connection.account(), &request.group_id, deletion, move |outcome| {
        let deleted = match outcome {
            Ok(response) => match response.error {
                None => response.topics,
                Some(error) => return failed(group_code(Some(error))),
            },
            Err(error) => return failed(group_code(Some(error))),
        };
        let mut topics: Vec<_> = deleted
            .into_iter()
            .map(|(name, partitions)| OffsetDeleteResponseTopic {
                name: (&*name).into(),
                partitions: partitions.into_iter().map(|(index, error)| result(index, group_code(error))).collect(),
            })
            .collect();
        // The response has each topic once.
        let mut places: HashMap<_, _> =
            topics.iter().enumerate().map(|(place, topic)| (topic.name.clone(), place)).collect();
        for (name, partitions) in unknown {
            let code = ErrorCode::UnknownTopicOrPartition.code();
            let partitions = partitions.into_iter().map(|index| result(index, code));
            match places.entry(name) {
                Entry::Occupied(place) => topics[*place.get()].partitions.extend(partitions),
                Entry::Vacant(place) => {
                    let name = place.key().clone();
                    place.insert(topics.len());
                    topics.push(OffsetDeleteResponseTopic { name, partitions: partitions.collect() });
                }
            }
        }
        OffsetDeleteResponse { topics, ..OffsetDeleteResponse::default() }
    })
}

fn result(partition_index: i32, error_code: i16) -> OffsetDeleteResponsePartition {
    OffsetDeleteResponsePartition { partition_index, error_code }
}

fn failed(error_code: i16) -> OffsetDeleteResponse {
    OffsetDeleteResponse { error_code, ..OffsetDeleteResponse::default() }
}
