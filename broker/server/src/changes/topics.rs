// SPDX-License-Identifier: Apache-2.0
//! The changes of topics and of their records.
use odradek_audit::Fields;
use odradek_metadata::Image;
use odradek_model::TopicId;
use odradek_wire::messages::{
    ConfigResourceType, CreatableTopic, CreatableTopicResult, CreatePartitionsRequest, CreatePartitionsResponse,
    CreatePartitionsTopic, CreatePartitionsTopicResult, CreateTopicsRequest, CreateTopicsResponse,
    DeletableTopicResult, DeleteRecordsPartitionResult, DeleteRecordsRequest, DeleteRecordsResponse,
    DeleteRecordsTopic, DeleteRecordsTopicResult, DeleteTopicsRequest, DeleteTopicsResponse, WritableTxnMarker,
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopic, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use uuid::Uuid;

use super::settings::loggable_value;
use super::{Changes, Rejection, in_parts};
use crate::audit::{ChangeSet, Resource, Results};

impl Changes for CreateTopicsRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        for topic in self.topics.iter().filter(|_| !self.validate_only) {
            let mut details = Fields::default();
            let partitions =
                if topic.assignments.is_empty() { topic.num_partitions } else { topic.assignments.len() as i32 };
            if partitions > 0 {
                details = details.number("partitionCount", partitions);
            }
            if topic.replication_factor > 0 {
                details = details.number("replicationFactor", topic.replication_factor);
            }
            let settings = in_parts(topic.configs.iter().filter_map(|setting| {
                let value = loggable_value(ConfigResourceType::Topic, &setting.name, setting.value.as_deref()?);
                Some(format!("{}={value}", setting.name))
            }));
            for part in settings {
                let details = details.clone().optional_text("settings", Some(&*part).filter(|part| !part.is_empty()));
                changes.add(&Resource::new("topic", &topic.name), &details);
            }
        }
    }

    fn results(response: &CreateTopicsResponse, results: &mut Results) {
        response.topics.iter().for_each(|topic| results.add(&topic.name, topic.error_code));
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> CreateTopicsResponse {
        let result = |(place, topic): (usize, CreatableTopic)| CreatableTopicResult {
            name: topic.name,
            error_code: rejection.code,
            error_message: rejection.message(place),
            ..CreatableTopicResult::default()
        };
        CreateTopicsResponse { topics: self.topics.into_iter().enumerate().map(result).collect(), throttle_time_ms: 0 }
    }
}

impl Changes for DeleteTopicsRequest {
    fn describe(&self, image: &Image, changes: &mut ChangeSet) {
        for name in self.topic_names.iter().chain(self.topics.iter().filter_map(|topic| topic.name.as_ref())) {
            changes.add(&Resource::topic(name, image), &Fields::default());
        }
        for id in self.topics.iter().filter(|topic| topic.name.is_none()).map(|topic| TopicId(topic.topic_id)) {
            let name = image.topic_by_id(id).map_or("", |topic| topic.name.as_str());
            let resource = Resource::new("topic", name).with_key(&key_of(id.0));
            changes.add(&resource, &Fields::default().text("topicId", &id.to_string()));
        }
    }

    fn results(response: &DeleteTopicsResponse, results: &mut Results) {
        for topic in &response.responses {
            results.add(&key_of(topic.topic_id), topic.error_code);
            topic.name.iter().for_each(|name| results.add(name, topic.error_code));
        }
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> DeleteTopicsResponse {
        let named = self.topic_names.into_iter().map(|name| (Some(name), Uuid::nil()));
        let topics = named.chain(self.topics.into_iter().map(|topic| (topic.name, topic.topic_id)));
        let responses = topics.enumerate().map(|(place, (name, topic_id))| DeletableTopicResult {
            name,
            topic_id,
            error_code: rejection.code,
            error_message: rejection.message(place),
        });
        DeleteTopicsResponse { responses: responses.collect(), throttle_time_ms: 0 }
    }
}

/// No topic has a name with a colon.
fn key_of(id: Uuid) -> String {
    format!("id:{id}")
}

impl Changes for CreatePartitionsRequest {
    fn describe(&self, image: &Image, changes: &mut ChangeSet) {
        for topic in self.topics.iter().filter(|_| !self.validate_only) {
            changes.add(&Resource::topic(&topic.name, image), &Fields::default().number("partitionCount", topic.count));
        }
    }

    fn results(response: &CreatePartitionsResponse, results: &mut Results) {
        response.results.iter().for_each(|topic| results.add(&topic.name, topic.error_code));
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> CreatePartitionsResponse {
        let result = |(place, topic): (usize, CreatePartitionsTopic)| CreatePartitionsTopicResult {
            name: topic.name,
            error_code: rejection.code,
            error_message: rejection.message(place),
        };
        CreatePartitionsResponse {
            results: self.topics.into_iter().enumerate().map(result).collect(),
            throttle_time_ms: 0,
        }
    }
}

impl Changes for DeleteRecordsRequest {
    fn describe(&self, image: &Image, changes: &mut ChangeSet) {
        for topic in &self.topics {
            for offsets in
                in_parts(topic.partitions.iter().map(|one| format!("{}:{}", one.partition_index, one.offset)))
            {
                changes.add(&Resource::topic(&topic.name, image), &Fields::default().text("offsets", &offsets));
            }
        }
    }

    fn results(response: &DeleteRecordsResponse, results: &mut Results) {
        for topic in &response.topics {
            results.add_all(&topic.name, topic.partitions.iter().map(|partition| partition.error_code));
        }
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> DeleteRecordsResponse {
        let result = |topic: DeleteRecordsTopic| {
            let partitions = topic.partitions.iter().map(|partition| DeleteRecordsPartitionResult {
                partition_index: partition.partition_index,
                low_watermark: -1,
                error_code: rejection.code,
            });
            DeleteRecordsTopicResult { partitions: partitions.collect(), name: topic.name }
        };
        DeleteRecordsResponse { topics: self.topics.into_iter().map(result).collect(), throttle_time_ms: 0 }
    }
}

/// An administrator ends a transaction that no coordinator knows.
impl Changes for WriteTxnMarkersRequest {
    fn describe(&self, image: &Image, changes: &mut ChangeSet) {
        for marker in &self.markers {
            for topic in &marker.topics {
                let details = Fields::default()
                    .text("marker", if marker.transaction_result { "commit" } else { "abort" })
                    .number("producerId", marker.producer_id);
                let key = format!("{} {}", marker.producer_id, topic.name);
                for part in in_parts(&topic.partition_indexes) {
                    changes.add(
                        &Resource::topic(&topic.name, image).with_key(&key),
                        &details.clone().text("partitions", &part),
                    );
                }
            }
        }
    }

    fn results(response: &WriteTxnMarkersResponse, results: &mut Results) {
        for marker in &response.markers {
            for topic in &marker.topics {
                let codes = topic.partitions.iter().map(|partition| partition.error_code);
                results.add_all(&format!("{} {}", marker.producer_id, topic.name), codes);
            }
        }
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> WriteTxnMarkersResponse {
        let partition =
            |partition_index| WritableTxnMarkerPartitionResult { partition_index, error_code: rejection.code };
        let topic = |topic: WritableTxnMarkerTopic| WritableTxnMarkerTopicResult {
            name: topic.name,
            partitions: topic.partition_indexes.into_iter().map(partition).collect(),
        };
        let marker = |marker: WritableTxnMarker| WritableTxnMarkerResult {
            producer_id: marker.producer_id,
            topics: marker.topics.into_iter().map(topic).collect(),
        };
        WriteTxnMarkersResponse { markers: self.markers.into_iter().map(marker).collect() }
    }
}
