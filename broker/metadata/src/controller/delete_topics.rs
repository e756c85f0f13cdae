// SPDX-License-Identifier: Apache-2.0
//! Deletes topics by name or by id (`ControllerApis.deleteTopics` in Kafka).

use std::collections::BTreeSet;

use bytes::Bytes;
use odradek_model::{Timestamp, TopicId, TopicName};
use thiserror::Error;

use super::Decision;
use crate::records::{DeletedTieredTopicRecord, RemoveTopicRecord};
use crate::{Image, RestoreStage};

/// How the request refers to a topic.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum TopicReference {
    /// By name.
    Name(String),
    /// By id.
    Id(TopicId),
}

/// Deletes topics.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeleteTopics {
    /// The topics. The server has refused entries with both or neither of name and id.
    pub topics: Vec<TopicReference>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct DeletedTopic {
    pub name: TopicName,
    pub id: TopicId,
}

/// Why a topic was not deleted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Error)]
pub enum DeleteTopicError {
    /// No topic has the name (`UNKNOWN_TOPIC_OR_PARTITION`).
    #[error("no topic has this name")]
    UnknownName,
    /// No topic has the id (`UNKNOWN_TOPIC_ID`).
    #[error("no topic has this id")]
    UnknownId,
    /// The id is zero (`INVALID_REQUEST`).
    #[error("neither topic name nor id were specified")]
    NoReference,
    /// The topic occurs twice in the request, by name or by id (`INVALID_REQUEST`).
    #[error("the topic is named twice in the request")]
    Duplicate,
}

pub(super) fn decide(
    image: &Image,
    command: &DeleteTopics,
    now_ms: Timestamp,
) -> Decision<Vec<(TopicReference, Result<DeletedTopic, DeleteTopicError>)>> {
    let resolve = |reference: &TopicReference| match reference {
        TopicReference::Name(name) => image.topic(name).ok_or(DeleteTopicError::UnknownName),
        TopicReference::Id(id) if id.is_zero() => Err(DeleteTopicError::NoReference),
        TopicReference::Id(id) => image.topic_by_id(*id).ok_or(DeleteTopicError::UnknownId),
    };
    let mut references = BTreeSet::new();
    let mut ids = BTreeSet::new();
    let mut duplicate_references = BTreeSet::new();
    let mut duplicate_ids = BTreeSet::new();
    for reference in &command.topics {
        if !references.insert(reference) {
            duplicate_references.insert(reference);
        } else if let Ok(topic) = resolve(reference)
            && !ids.insert(topic.id)
        {
            duplicate_ids.insert(topic.id);
        }
    }
    let mut records = Vec::new();
    let reply = unique_references(&command.topics)
        .map(|reference| {
            let result = resolve(reference).and_then(|topic| {
                if duplicate_references.contains(reference) || duplicate_ids.contains(&topic.id) {
                    return Err(DeleteTopicError::Duplicate);
                }
                let id = Bytes::copy_from_slice(topic.id.0.as_bytes());
                if topic.bucket_state_count() > 0 {
                    let (topic_id, deleted_ms) = (id.clone(), Some(now_ms));
                    let is_kept = topic.bucket_states().any(|(_, state)| state.objects.is_some());
                    records
                        .push(DeletedTieredTopicRecord { topic_id, deleted_ms, is_kept, ..Default::default() }.into());
                }
                records.push(RemoveTopicRecord { id }.into());
                if let Some(restore) = image.topic_restore_in(RestoreStage::Downloading)
                    && restore.id == topic.id
                {
                    records.push(restore.failure_record("the new topic was deleted before its restore had finished"));
                }
                Ok(DeletedTopic { name: topic.name.clone(), id: topic.id })
            });
            let is_duplicate = duplicate_references.contains(reference);
            (reference.clone(), if is_duplicate { Err(DeleteTopicError::Duplicate) } else { result })
        })
        .collect();
    Decision { records, reply }
}

/// Each reference once, in the order of the request.
fn unique_references(topics: &[TopicReference]) -> impl Iterator<Item = &TopicReference> {
    let mut seen = BTreeSet::new();
    topics.iter().filter(move |reference| seen.insert(*reference))
}
