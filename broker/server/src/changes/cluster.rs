// SPDX-License-Identifier: Apache-2.0
//! The moves of leaders and replicas, and the changes of the cluster itself.
use odradek_audit::Fields;
use odradek_metadata::Image;
use odradek_security::acl::CLUSTER_NAME;
use odradek_wire::messages::{
    AlterPartitionReassignmentsRequest, AlterPartitionReassignmentsResponse, ElectLeadersRequest, ElectLeadersResponse,
    ElectionType, PartitionResult, ReassignablePartition, ReplicaElectionResult, TopicPartitions,
    UnregisterBrokerRequest, UnregisterBrokerResponse, UpdateFeaturesRequest, UpdateFeaturesResponse,
};

use super::{Changes, Rejection, in_parts, listed};
use crate::audit::{ChangeSet, Resource, Results};

/// The key of an election for all partitions. No topic has this name.
const ALL_TOPICS: &str = "*";

impl Changes for ElectLeadersRequest {
    fn describe(&self, image: &Image, changes: &mut ChangeSet) {
        let is_unclean = matches!(ElectionType::try_from(self.election_type), Ok(ElectionType::Unclean));
        let election = Fields::default().text("election", if is_unclean { "unclean" } else { "preferred" });
        let Some(topics) = &self.topic_partitions else {
            return changes.add(&Resource::new("cluster", CLUSTER_NAME).with_key(&ALL_TOPICS), &election);
        };
        for topic in topics {
            for part in in_parts(&topic.partitions) {
                changes.add(&Resource::topic(&topic.topic, image), &election.clone().text("partitions", &part));
            }
        }
    }

    fn results(response: &ElectLeadersResponse, results: &mut Results) {
        results.set_default(response.error_code);
        for topic in &response.replica_election_results {
            let codes = topic.partition_result.iter().map(|partition| partition.error_code);
            results.add_all(&topic.topic, codes.clone());
            results.add_all(&ALL_TOPICS, codes);
        }
    }

    fn rejected(self, version: i16, rejection: &Rejection) -> ElectLeadersResponse {
        let result = |(place, topic): (usize, TopicPartitions)| {
            let partitions = topic.partitions.into_iter().enumerate().map(|(within, partition_id)| PartitionResult {
                partition_id,
                error_code: rejection.code,
                error_message: rejection.message(place + within),
            });
            ReplicaElectionResult { topic: topic.topic, partition_result: partitions.collect() }
        };
        ElectLeadersResponse {
            error_code: if version >= 1 { rejection.code } else { 0 },
            replica_election_results: self.topic_partitions.into_iter().flatten().enumerate().map(result).collect(),
            throttle_time_ms: 0,
        }
    }
}

impl Changes for AlterPartitionReassignmentsRequest {
    fn describe(&self, image: &Image, changes: &mut ChangeSet) {
        let target = |partition: &ReassignablePartition| match &partition.replicas {
            Some(replicas) => format!("{}:[{}]", partition.partition_index, listed(replicas)),
            None => format!("{}:cancel", partition.partition_index),
        };
        for topic in &self.topics {
            for part in in_parts(topic.partitions.iter().map(target)) {
                changes.add(&Resource::topic(&topic.name, image), &Fields::default().text("replicas", &part));
            }
        }
    }

    fn results(response: &AlterPartitionReassignmentsResponse, results: &mut Results) {
        results.set_default(response.error_code);
        for topic in &response.responses {
            results.add_all(&topic.name, topic.partitions.iter().map(|partition| partition.error_code));
        }
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> AlterPartitionReassignmentsResponse {
        let (error_code, error_message) = (rejection.code, rejection.message(0));
        AlterPartitionReassignmentsResponse {
            error_code,
            error_message,
            ..AlterPartitionReassignmentsResponse::default()
        }
    }
}

impl Changes for UpdateFeaturesRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        for update in self.feature_updates.iter().filter(|_| !self.validate_only) {
            let level = Fields::default().text("new", &update.max_version_level.to_string());
            changes.add(&Resource::new("feature", &update.feature), &level);
        }
    }

    fn results(response: &UpdateFeaturesResponse, results: &mut Results) {
        results.set_default(response.error_code);
        response.results.iter().for_each(|one| results.add(&one.feature, one.error_code));
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> UpdateFeaturesResponse {
        let (error_code, error_message) = (rejection.code, rejection.message(0));
        UpdateFeaturesResponse { error_code, error_message, ..UpdateFeaturesResponse::default() }
    }
}

impl Changes for UnregisterBrokerRequest {
    fn describe(&self, _image: &Image, changes: &mut ChangeSet) {
        changes.add(&Resource::new("broker", &self.broker_id.to_string()), &Fields::default());
    }

    fn results(response: &UnregisterBrokerResponse, results: &mut Results) {
        results.set_default(response.error_code);
    }

    fn rejected(self, _version: i16, rejection: &Rejection) -> UnregisterBrokerResponse {
        UnregisterBrokerResponse {
            error_code: rejection.code,
            error_message: rejection.message(0),
            throttle_time_ms: 0,
        }
    }
}
