// SPDX-License-Identifier: Apache-2.0
//! Administrative requests that the controller executes: partitions, settings, reassignments, elections,
//! unregistration. Each test compares the response with the resulting metadata.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use odradek_metadata::{BrokerState, ControllerCommand, EndHandOvers, SUPPORTED_FEATURE_LEVEL};
use odradek_model::{BrokerId, TopicIdPartition};
use odradek_wire::messages::{
    AlterPartitionReassignmentsRequest, ApiVersionsRequest, CreatePartitionsAssignment, CreatePartitionsRequest,
    CreatePartitionsTopic, DescribeQuorumPartition, DescribeQuorumRequest, DescribeQuorumTopic, ElectLeadersRequest,
    ElectLeadersResponse, FeatureUpdateKey, IncrementalAlterConfigsRequest, ListPartitionReassignmentsRequest,
    ListPartitionReassignmentsTopics, METADATA_LOG_TOPIC, MetadataRequest, ReassignablePartition, ReassignableTopic,
    TopicPartitions, UnregisterBrokerRequest, UpdateFeaturesRequest,
};

use crate::settings::{SET, TOPIC, changes};
use crate::support::cluster::Cluster;
use crate::support::{Folder, ManualClock, later};

fn new_partitions(name: &str, count: i32, assignments: Option<&[&[i32]]>) -> CreatePartitionsTopic {
    let assignment = |broker_ids: &&[i32]| CreatePartitionsAssignment { broker_ids: broker_ids.to_vec() };
    CreatePartitionsTopic {
        name: name.into(),
        count,
        assignments: assignments.map(|all| all.iter().map(assignment).collect()),
    }
}

async fn create_partitions(
    cluster: &Cluster,
    topics: Vec<CreatePartitionsTopic>,
    validate_only: bool,
) -> Vec<(String, i16)> {
    let request = CreatePartitionsRequest { topics, validate_only, ..CreatePartitionsRequest::default() };
    let mut answered = Vec::new();
    for version in 0..=3 {
        // All versions have the same result. Only the last request changes anything.
        let validate_only = validate_only || version < 3;
        let response = cluster.ask(&CreatePartitionsRequest { validate_only, ..request.clone() }, version).await;
        for result in &response.results {
            assert_eq!(result.error_code != 0, result.error_message.is_some(), "{result:?}");
        }
        answered = response.results.into_iter().map(|result| (result.name.to_string(), result.error_code)).collect();
    }
    answered
}

#[tokio::test(flavor = "multi_thread")]
async fn create_partitions_adds_partitions_or_returns_an_error() {
    let cluster = Cluster::new(2);
    cluster.topic("t", &[&[0, 1], &[1, 0]]).await;
    let count = || cluster.image().topic("t").unwrap().partitions.len();
    let one = |name: &str, code: i16| vec![(name.to_owned(), code)];
    assert_eq!(create_partitions(&cluster, vec![new_partitions("t", 3, None)], true).await, one("t", 0));
    assert_eq!(count(), 2, "only validated");
    assert_eq!(create_partitions(&cluster, vec![new_partitions("t", 4, None)], false).await, one("t", 0));
    assert_eq!(count(), 4);
    // This broker has already created its replicas.
    let opened = cluster.broker.replicas.topic("t").unwrap().partitions.iter().flatten().count();
    assert_eq!(opened, 4);
    let given: &[&[i32]] = &[&[1, 0]];
    assert_eq!(create_partitions(&cluster, vec![new_partitions("t", 5, Some(given))], false).await, one("t", 0));
    let replicas: Vec<i32> = cluster.image().topic("t").unwrap().partitions[4].replicas.iter().map(|id| id.0).collect();
    assert_eq!(replicas, [1, 0]);

    assert_eq!(create_partitions(&cluster, vec![new_partitions("none", 5, None)], false).await, one("none", 3));
    assert_eq!(create_partitions(&cluster, vec![new_partitions("t", 5, None)], false).await, one("t", 37));
    assert_eq!(create_partitions(&cluster, vec![new_partitions("t", 1, None)], false).await, one("t", 37));
    let refused: [&[&[i32]]; 4] = [&[], &[&[0, 1], &[1, 0]], &[&[0]], &[&[0, 7]]];
    for assignments in refused {
        let topics = vec![new_partitions("t", 6, Some(assignments))];
        assert_eq!(create_partitions(&cluster, topics, false).await, one("t", 39), "{assignments:?}");
    }
    let twice = vec![new_partitions("t", 6, None), new_partitions("t", 7, None)];
    assert_eq!(create_partitions(&cluster, twice, false).await, one("t", 42));
    assert_eq!(create_partitions(&cluster, vec![new_partitions("t", 20_000, None)], false).await, one("t", 44));
    assert_eq!(count(), 5);
}

#[tokio::test(flavor = "multi_thread")]
async fn version_0_of_metadata_omits_the_replicas_of_fenced_brokers() {
    let cluster = Cluster::new(2);
    cluster.topic("t", &[&[0, 1]]).await;
    cluster.set(1, BrokerState::Fenced);
    for (version, topics, expected) in [(0, Some(Vec::new()), (9, 1)), (1, None, (0, 2))] {
        let response = cluster.ask(&MetadataRequest { topics, ..MetadataRequest::default() }, version).await;
        let partition = &response.topics[0].partitions[0];
        assert_eq!((partition.error_code, partition.replica_nodes.len()), expected, "version {version}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_feature_level_is_a_feature_that_cannot_be_lowered() {
    const LEVEL: i16 = SUPPORTED_FEATURE_LEVEL as i16;
    let cluster = Cluster::new(1);
    for version in 0..=2 {
        let update = async |feature: &str, max_version_level: i16| {
            let feature_updates =
                vec![FeatureUpdateKey { feature: feature.into(), max_version_level, ..FeatureUpdateKey::default() }];
            let request = UpdateFeaturesRequest { feature_updates, ..UpdateFeaturesRequest::default() };
            let response = cluster.ask(&request, version).await;
            assert_eq!(response.error_code != 0, response.error_message.is_some(), "{response:?}");
            response.error_code
        };
        assert_eq!(update("odradek.level", LEVEL).await, 0);
        assert_eq!((update("odradek.level", LEVEL - 1).await, update("odradek.level", LEVEL + 1).await), (96, 96));
        assert_eq!(update("metadata.version", 2).await, 95);
        for (feature, level) in [("share.version", 2), ("eligible.leader.replicas.version", 1)] {
            assert_eq!((update(feature, level).await, update(feature, 0).await), (0, 95), "{feature}");
        }
    }
    let request = ApiVersionsRequest {
        client_software_name: "test".into(),
        client_software_version: "1".into(),
        ..ApiVersionsRequest::default()
    };
    let versions = cluster.ask(&request, 4).await;
    let supported = &versions.supported_features[0];
    assert_eq!((&*supported.name, supported.min_version, supported.max_version), ("odradek.level", 1, LEVEL));
    assert_eq!(versions.finalized_features[0].max_version_level, LEVEL);
    let kafka_features = versions.finalized_features[1..].iter().map(|one| (&*one.name, one.max_version_level));
    assert_eq!(
        kafka_features.collect::<Vec<_>>(),
        [("transaction.version", 2), ("group.version", 1), ("streams.version", 1), ("share.version", 2)]
    );
    // Only clients that know version 4 accept a feature whose lowest version is 0.
    assert!(versions.supported_features.iter().any(|feature| feature.min_version == 0));
    let for_old_clients = cluster.ask(&request, 3).await;
    assert_eq!(for_old_clients.supported_features, std::slice::from_ref(supported));
    assert_eq!(for_old_clients.finalized_features, versions.finalized_features);
}

fn reassignments(partitions: &[(&str, i32, Option<&[i32]>)]) -> AlterPartitionReassignmentsRequest {
    let topic = |(name, index, replicas): &(&str, i32, Option<&[i32]>)| ReassignableTopic {
        name: (*name).into(),
        partitions: vec![ReassignablePartition {
            partition_index: *index,
            replicas: replicas.map(<[i32]>::to_vec),
            expected_replicas: Vec::new(),
        }],
    };
    AlterPartitionReassignmentsRequest {
        topics: partitions.iter().map(topic).collect(),
        ..AlterPartitionReassignmentsRequest::default()
    }
}

async fn reassign(cluster: &Cluster, request: &AlterPartitionReassignmentsRequest) -> Vec<i16> {
    let response = cluster.ask(request, 1).await;
    assert_eq!((response.error_code, response.error_message), (0, None));
    assert_eq!(response.allow_replication_factor_change, request.allow_replication_factor_change);
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| partition.error_code).collect()
}

/// `topic-partition replicas +adding -removing` of each reassignment.
async fn ongoing(cluster: &Cluster, topics: Option<&[(&str, &[i32])]>) -> Vec<String> {
    let topic = |(name, indexes): &(&str, &[i32])| ListPartitionReassignmentsTopics {
        name: (*name).into(),
        partition_indexes: indexes.to_vec(),
    };
    let topics = topics.map(|topics| topics.iter().map(topic).collect());
    let request = ListPartitionReassignmentsRequest { topics, ..ListPartitionReassignmentsRequest::default() };
    let response = cluster.ask(&request, 0).await;
    assert_eq!((response.error_code, response.error_message), (0, None));
    let mut all = Vec::new();
    for topic in response.topics {
        for partition in topic.partitions {
            let (name, index) = (&topic.name, partition.partition_index);
            let (replicas, adding, removing) =
                (partition.replicas, partition.adding_replicas, partition.removing_replicas);
            all.push(format!("{name}-{index} {replicas:?} +{adding:?} -{removing:?}"));
        }
    }
    all
}

#[tokio::test(flavor = "multi_thread")]
async fn replicas_are_reassigned_listed_and_cancelled() {
    let cluster = Cluster::new(3);
    cluster.topic("t", &[&[0], &[0]]).await;
    cluster.topic("other", &[&[1]]).await;
    assert_eq!(ongoing(&cluster, None).await, [""; 0]);
    let begun = reassignments(&[("t", 0, Some(&[1])), ("other", 0, Some(&[1, 2])), ("t", 1, Some(&[0]))]);
    assert_eq!(reassign(&cluster, &begun).await, [0, 0, 0]);
    let all = ["other-0 [1, 2] +[2] -[]", "t-0 [1, 0] +[1] -[0]"];
    assert_eq!(ongoing(&cluster, None).await, all);
    assert_eq!(ongoing(&cluster, Some(&[("t", &[1, 0, 9]), ("none", &[0])])).await, all[1..]);
    assert_eq!(ongoing(&cluster, Some(&[])).await, [""; 0]);

    let refused = reassignments(&[
        ("none", 0, Some(&[1])),
        ("t", 7, Some(&[1])),
        ("t", 1, None),
        ("t", 0, Some(&[])),
        ("other", 0, Some(&[9])),
        ("other", 0, Some(&[1])),
    ]);
    assert_eq!(reassign(&cluster, &refused).await, [3, 3, 85, 39, 39, 42]);
    let same_number = AlterPartitionReassignmentsRequest {
        allow_replication_factor_change: false,
        ..reassignments(&[("t", 1, Some(&[0, 1]))])
    };
    assert_eq!(reassign(&cluster, &same_number).await, [38]);
    assert_eq!(ongoing(&cluster, None).await, all);
    assert_eq!(reassign(&cluster, &reassignments(&[("t", 0, None)])).await, [0]);
    assert_eq!(ongoing(&cluster, None).await, all[..1]);
    // Version 0 always allows changes of the replication factor.
    let response = cluster.ask(&reassignments(&[("other", 0, None)]), 0).await;
    assert_eq!(response.responses[0].partitions[0].error_code, 0);
    assert_eq!(ongoing(&cluster, None).await, [""; 0]);
}

fn elections(election_type: i8, partitions: Option<&[(&str, &[i32])]>) -> ElectLeadersRequest {
    let topic =
        |(name, indexes): &(&str, &[i32])| TopicPartitions { topic: (*name).into(), partitions: indexes.to_vec() };
    ElectLeadersRequest {
        election_type,
        topic_partitions: partitions.map(|topics| topics.iter().map(topic).collect()),
        ..ElectLeadersRequest::default()
    }
}

/// `topic-partition code` of each election.
fn elected(response: &ElectLeadersResponse) -> Vec<String> {
    let topics = response.replica_election_results.iter();
    topics
        .flat_map(|topic| {
            topic.partition_result.iter().map(|result| {
                assert_eq!(result.error_code != 0, result.error_message.is_some(), "{result:?}");
                format!("{}-{} {}", topic.topic, result.partition_id, result.error_code)
            })
        })
        .collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn elect_leaders_returns_an_error_per_partition() {
    let cluster = Cluster::new(3);
    cluster.topic("t", &[&[1, 0], &[2, 0], &[0, 1]]).await;
    cluster.topic("sole", &[&[2]]).await;
    let leader =
        |topic: &str, index: usize| cluster.image().topic(topic).unwrap().partitions[index].leader.map(|id| id.0);
    cluster.set(1, BrokerState::Fenced);
    assert_eq!(leader("t", 0), Some(0));
    let three: &[(&str, &[i32])] = &[("t", &[0, 1, 5]), ("none", &[0])];
    let response = cluster.ask(&elections(0, Some(three)), 2).await;
    assert_eq!(response.error_code, 0);
    // Preferred leader not available; election not needed; unknown partitions.
    assert_eq!(elected(&response), ["t-0 80", "t-1 84", "t-5 3", "none-0 3"]);
    assert_eq!(response.replica_election_results.len(), 2, "by topic");
    let missing = &response.replica_election_results[1].partition_result[0];
    assert_eq!(missing.error_message.as_deref(), Some("No such topic as none"));

    cluster.set(1, BrokerState::Unfenced);
    // The preferred leader is not in the ISR yet.
    assert_eq!(elected(&cluster.ask(&elections(0, Some(&[("t", &[0])])), 0).await), ["t-0 80"]);
    // Without partitions in the request, only partitions that need an election are in the response.
    assert_eq!(elected(&cluster.ask(&elections(0, None), 1).await), ["t-0 80"]);
    cluster.set(2, BrokerState::Fenced);
    assert_eq!((leader("t", 1), leader("sole", 0)), (Some(0), None));
    assert_eq!(elected(&cluster.ask(&elections(1, None), 2).await), ["sole-0 83"]);
    assert_eq!(elected(&cluster.ask(&elections(1, Some(&[("t", &[1])])), 2).await), ["t-1 84"]);
    let unknown = cluster.ask(&elections(2, Some(&[("t", &[0])])), 2).await;
    assert_eq!((unknown.error_code, elected(&unknown)), (42, vec!["t-0 42".to_owned()]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_preferred_election_is_answered_when_its_hand_over_has_ended() {
    let cluster = Cluster::new(2);
    cluster.topic("t", &[&[0, 1]]).await;
    // Reordering the replicas changes the preferred leader without a reassignment.
    assert_eq!(reassign(&cluster, &reassignments(&[("t", 0, Some(&[1, 0]))])).await, [0]);
    let partition = || cluster.image().topic("t").unwrap().partitions[0].clone();
    assert_eq!(partition().leader, Some(BrokerId(0)));
    let epoch = partition().leader_epoch;
    // No leader runs here, so the test ends the hand-overs.
    let keys = vec![TopicIdPartition { topic: cluster.image().topic("t").unwrap().id, partition: 0 }];
    let cancel = EndHandOvers { cancelled: keys.clone(), forced: Vec::new() };
    for (end, expected) in [(cancel, "t-0 80"), (EndHandOvers { forced: keys, cancelled: Vec::new() }, "t-0 0")] {
        let end_hand_over = async {
            while partition().hand_over.is_none() {
                tokio::task::yield_now().await;
            }
            cluster.decide(&ControllerCommand::EndHandOvers(end));
        };
        let request = elections(0, None);
        let (response, ()) = tokio::join!(cluster.ask(&request, 2), end_hand_over);
        assert_eq!(elected(&response), [expected]);
    }
    assert_eq!((partition().leader, partition().leader_epoch), (Some(BrokerId(1)), epoch + 1));
    assert_eq!(elected(&cluster.ask(&elections(0, Some(&[("t", &[0])])), 2).await), ["t-0 84"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn unregistering_a_broker_removes_it_and_elects_leaders() {
    let cluster = Cluster::new(3);
    cluster.topic("t", &[&[2, 0]]).await;
    let unregister = async |broker_id| {
        let response = cluster.ask(&UnregisterBrokerRequest { broker_id }, 0).await;
        (response.error_code, response.error_message.map(|message| message.to_string()))
    };
    assert_eq!(unregister(2).await, (0, None));
    assert!(cluster.image().broker(BrokerId(2)).is_none());
    assert_eq!(cluster.image().topic("t").unwrap().partitions[0].leader, Some(BrokerId(0)));
    let (code, message) = unregister(2).await;
    assert!(code == 102 && message.unwrap().contains('2'));
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_fail_without_a_controller() {
    let folder = Folder::new();
    let (broker, code) = (&folder.broker(ManualClock::new()), 41);
    let partitions =
        CreatePartitionsRequest { topics: vec![new_partitions("t", 2, None)], ..CreatePartitionsRequest::default() };
    let settings = IncrementalAlterConfigsRequest {
        resources: vec![changes(TOPIC, "t", &[("segment.ms", SET, Some("1"))]), changes(77, "", &[])],
        validate_only: false,
    };
    let moves = reassignments(&[("t", 0, Some(&[1])), ("u", 3, None)]);
    let election = elections(0, Some(&[("t", &[0, 1])]));
    let unregister = UnregisterBrokerRequest { broker_id: 1 };
    // Concurrently, as each request waits for a controller until its timeout.
    let (partitions, settings, moves, election, unregister) = tokio::join!(
        later(broker, &partitions, 3),
        later(broker, &settings, 1),
        later(broker, &moves, 1),
        later(broker, &election, 2),
        later(broker, &unregister, 0),
    );
    assert_eq!(partitions.results[0].error_code, code);
    let codes: Vec<i16> = settings.responses.iter().map(|response| response.error_code).collect();
    assert_eq!(codes, [code, 42]);
    assert_eq!(moves.error_code, code);
    let codes: Vec<i16> =
        moves.responses.iter().flat_map(|topic| &topic.partitions).map(|partition| partition.error_code).collect();
    assert_eq!(codes, [code, code]);
    assert_eq!(election.error_code, code);
    assert_eq!(elected(&election), [format!("t-0 {code}"), format!("t-1 {code}")]);
    assert_eq!(unregister.error_code, code);
    assert!(unregister.error_message.is_some());
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_metadata_log_has_a_quorum() {
    let cluster = Cluster::new(1);
    let request = |name: &str| DescribeQuorumRequest {
        topics: vec![DescribeQuorumTopic {
            topic_name: name.into(),
            partitions: vec![DescribeQuorumPartition::default()],
        }],
    };
    for version in 0..=2 {
        let response = cluster.ask(&request(METADATA_LOG_TOPIC), version).await;
        assert_eq!((response.error_code, response.topics[0].partitions[0].leader_id), (0, 0));
        assert_eq!(cluster.ask(&request("orders"), version).await.error_code, 3);
    }
}
