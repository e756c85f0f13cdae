// SPDX-License-Identifier: Apache-2.0
//! Requests to the controller over real sockets: those of brokers, and client requests that another broker forwards.
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use bytes::Bytes;
use odradek_harness::{TIMEOUT, wait_until_async};
use odradek_metadata::{
    AlterPartition, AlterPartitionRefusal, ControllerCommand, ControllerReply, CreatedTopic, Heartbeat, HeartbeatReply,
    ProducerIdBlock, RegisterBroker, RegisterBrokerError, StaleHeartbeat,
};
use odradek_model::{BrokerId, ClusterId, DirectoryId, TopicId};
use odradek_net::StartedRequest;
use odradek_peers::ControllerClientError;
use odradek_peers::controller::{CommittedReply, ControllerError, ControllerStatus, NodeEvent};
use odradek_security::quota::{EntityName, QuotaEntity, QuotaIndex, QuotaKey, QuotaValue};
use odradek_wire::messages::{CreateTopicsRequest, MetadataRequest, MetadataRequestTopic};
use odradek_wire::{ErrorCode, Message as _, requests};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::authorization::client;
use crate::support::test_brokers::{TestBroker, connect};
use crate::support::{decode, publish, start_from};

fn leading(epoch: i64) -> ControllerStatus {
    ControllerStatus { epoch, is_controller: true, ..ControllerStatus::default() }
}

fn following(epoch: i64, controller: i32) -> ControllerStatus {
    ControllerStatus { epoch, controller: Some(BrokerId(controller)), ..ControllerStatus::default() }
}

/// Brokers 1 and 2. The first takes the second for the controller of this epoch, whose part the test then plays.
async fn one_following_two(epoch: i64) -> (TestBroker, TestBroker) {
    let (mut one, two) = (TestBroker::start(1).await, TestBroker::start(2).await);
    one.connect_to(&[&two]);
    one.run_controller(following(epoch, 2), |_| {});
    (one, two)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_broker_registers_and_reopens_closed_connections() {
    let (one, mut two) = one_following_two(1).await;
    two.run_controller(leading(1), |ask| {
        let NodeEvent::Command(command, answer) = ask else { return };
        let ControllerCommand::RegisterBroker(command) = *command else { panic!("{command:?}") };
        let reply = if command.rack.is_some() { Ok(17) } else { Err(RegisterBrokerError::LiveSession(BrokerId(1))) };
        let _ = answer.send(Ok(CommittedReply { reply: ControllerReply::RegisterBroker(reply), epoch: 1, end: 5 }));
    });
    let registration = |rack: Option<&str>| RegisterBroker {
        rack: rack.map(Into::into),
        supported_feature_level: 2,
        ..RegisterBroker::new(
            BrokerId(1),
            ClusterId::new("test").unwrap(),
            Uuid::from_u128(1),
            DirectoryId(Uuid::from_u128(1)),
        )
    };
    let client = &one.broker.cluster.controller_client;
    assert_eq!(client.register(&registration(Some("a")), TIMEOUT).await.unwrap(), Ok(17));
    let refused = client.register(&registration(None), TIMEOUT).await.unwrap();
    assert_eq!(refused, Err(RegisterBrokerError::LiveSession(BrokerId(1))));
    one.broker.cluster.peers.close(BrokerId(2));
    assert_eq!(client.register(&registration(Some("a")), TIMEOUT).await.unwrap(), Ok(17));
    // A broker cannot be registered by another.
    let other = RegisterBroker { broker_id: BrokerId(3), ..registration(Some("a")) };
    assert!(client.register(&other, Duration::from_millis(300)).await.is_err());
}

/// The reply of the fake controller to the creation of one topic.
fn created(name: &str) -> ControllerReply {
    let topic = CreatedTopic {
        name: odradek_model::TopicName::new(name).unwrap(),
        id: TopicId(crate::support::TOPIC_ID),
        partitions: 1,
        replication_factor: 1,
        settings: odradek_model::TopicSettings::default(),
        overrides: odradek_model::TopicOverrides::default(),
    };
    ControllerReply::CreateTopics(vec![(name.to_owned(), Ok(topic))])
}

#[tokio::test(flavor = "multi_thread")]
async fn a_forwarded_request_takes_effect_before_its_response() {
    let (one, mut two) = one_following_two(3).await;
    let (follower, controller) = (Arc::downgrade(&one.broker), Arc::downgrade(&two.broker));
    let runtime = Handle::current();
    two.run_controller(leading(3), move |ask| {
        let NodeEvent::Command(command, answer) = ask else { return };
        let ControllerCommand::CreateTopics(command) = *command else { panic!("{command:?}") };
        let name = command.topics[0].name.clone();
        let Some(broker) = controller.upgrade() else { return };
        publish(&broker, &name, &[false]);
        let end = broker.image().end_offset();
        // The other broker applies the metadata later.
        let follower = follower.clone();
        let late = name.clone();
        runtime.spawn(async move {
            tokio::time::sleep(Duration::from_millis(200)).await;
            publish(&follower.upgrade().unwrap(), &late, &[false]);
        });
        let _ = answer.send(Ok(CommittedReply { reply: created(&name), epoch: 3, end }));
    });
    let mut client = connect(one.plain).await;
    let request = requests::create_topic("orders", Some(1), None, [], 60_000);
    // The response has the version of the request.
    for version in CreateTopicsRequest::MIN_VERSION..=CreateTopicsRequest::MAX_VERSION {
        let response = client.call_version(&request, version).await.unwrap();
        assert_eq!(response.topics[0].name, "orders");
        assert_eq!(response.topics[0].error_code, 0, "{:?}", response.topics[0].error_message);
        assert!(one.broker.image().topic("orders").is_some(), "the topic exists here when the response arrives");
    }
    wait_until_async("the memory is released", || one.requests.used() == 0 && two.requests.used() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_reaches_the_successor_of_a_controller_that_steps_down() {
    for is_forwarded in [false, true] {
        let (mut one, mut two, mut three) =
            (TestBroker::start(1).await, TestBroker::start(2).await, TestBroker::start(3).await);
        one.connect_to(&[&two, &three]);
        two.connect_to(&[&three]);
        one.run_controller(following(1, 2), |_| {});
        two.run_changing_controller(leading(1), |ask, inbox| {
            let NodeEvent::Command(_, answer) = ask else { return };
            let _ = answer.send(Err(ControllerError::NotController { controller: Some(BrokerId(2)), epoch: 1 }));
            inbox.publish_status(following(2, 3));
        });
        three.run_controller(leading(2), |ask| {
            let NodeEvent::Command(_, answer) = ask else { return };
            let _ = answer.send(Ok(CommittedReply { reply: created("orders"), epoch: 2, end: 0 }));
        });
        let request = requests::create_topic("orders", Some(1), None, [], 60_000);
        let response = connect(if is_forwarded { one.plain } else { two.plain }).await.call(request).await.unwrap();
        assert_eq!(response.topics[0].error_code, 0, "forwarded: {is_forwarded}: {response:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_not_repeated_at_a_controller_that_rejects_it_and_stays() {
    let (one, mut two) = one_following_two(1).await;
    let (attempt, attempts) = std::sync::mpsc::sync_channel(1000);
    two.run_controller(leading(1), move |ask| {
        let NodeEvent::Command(_, answer) = ask else { return };
        attempt.send(()).unwrap();
        let _ = answer.send(Err(ControllerError::NotController { controller: Some(BrokerId(2)), epoch: 1 }));
    });
    let request = requests::create_topic("orders", Some(1), None, [], 60_000);
    let response = connect(one.plain).await.call(request).await.unwrap();
    assert_eq!((response.topics[0].error_code, attempts.try_iter().count()), (ErrorCode::NotController.code(), 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quota_of_the_controller_throttles_the_connection_to_another_broker() {
    let (one, mut two) = one_following_two(3).await;
    two.run_controller(leading(3), |ask| {
        let NodeEvent::Command(command, answer) = ask else { return };
        let ControllerCommand::CreateTopics(command) = *command else { panic!("{command:?}") };
        let reply = command.topics.first().map_or(ControllerReply::CreateTopics(vec![]), |topic| created(&topic.name));
        let _ = answer.send(Ok(CommittedReply { reply, epoch: 3, end: 0 }));
    });
    let mut quotas = QuotaIndex::default();
    quotas.set(QuotaEntity::User(EntityName::Default), QuotaKey::ControllerMutationRate, QuotaValue::new(1.0));
    two.broker.client_quotas.set_quotas(&quotas);
    let mut client = connect(one.plain).await;
    let request = requests::create_topic("orders", Some(12), None, [], 60_000);
    // 11 partitions are allowed at once.
    let first = client.call(request.clone()).await.unwrap();
    assert_eq!((first.topics[0].error_code, first.throttle_time_ms), (0, 0));
    let asked = Instant::now();
    let refused = client.call(request).await.unwrap();
    assert_eq!(refused.topics[0].error_code, ErrorCode::ThrottlingQuotaExceeded.code());
    assert!((1..=1000).contains(&refused.throttle_time_ms), "{}", refused.throttle_time_ms);
    client.call(MetadataRequest::default()).await.unwrap();
    assert!(asked.elapsed().as_millis() >= refused.throttle_time_ms as u128, "{:?}", asked.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn the_controller_creates_missing_topics_automatically() {
    let (one, mut two) = one_following_two(3).await;
    let asked = Arc::<Mutex<Vec<ControllerCommand>>>::default();
    let seen = Arc::clone(&asked);
    two.run_controller(leading(3), move |ask| {
        let NodeEvent::Command(command, answer) = ask else { return };
        seen.lock().unwrap().push(*command);
        let _ = answer.send(Ok(CommittedReply { reply: created("orders"), epoch: 3, end: 0 }));
    });
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { name: Some("orders".into()), ..MetadataRequestTopic::default() }]),
        ..MetadataRequest::default()
    };
    let answer = connect(one.plain).await.call(request).await.unwrap();
    assert_ne!(answer.topics[0].error_code, 0, "this controller only pretends to create the topic");
    wait_until_async("the controller is asked", || !asked.lock().unwrap().is_empty()).await;
    let ControllerCommand::CreateTopics(command) = &asked.lock().unwrap()[0] else { panic!("another command") };
    let topic = &command.topics[0];
    assert_eq!((&*topic.name, topic.partitions, topic.replication_factor), ("orders", -1, -1));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_wait_for_new_topics_is_limited_in_time_and_for_each_client() {
    let (one, mut two) = one_following_two(3).await;
    let mut unanswered = Vec::new();
    two.run_controller(leading(3), move |ask| unanswered.push(ask));
    let topics = Some(vec![MetadataRequestTopic { name: Some("orders".into()), ..MetadataRequestTopic::default() }]);
    let request = MetadataRequest { topics, ..MetadataRequest::default() };
    let ask = |user| start_from(&one.broker, &request, 12, &client(user));
    let is_waiting = |started: &StartedRequest| matches!(started, StartedRequest::Pending(_));
    let flood: Vec<_> = std::iter::repeat_with(|| ask("flooder")).take(5000).take_while(is_waiting).collect();
    assert!((100..2000).contains(&flood.len()), "{} requests wait", flood.len());
    let waiting = ask("alice");
    assert!(is_waiting(&waiting), "another account still has its allowance");
    // The request to the controller has a longer timeout than this.
    let outcome = tokio::time::timeout(Duration::from_secs(14), waiting.outcome()).await.unwrap();
    assert_eq!(decode::<MetadataRequest>(outcome, 12).topics[0].error_code, ErrorCode::UnknownTopicOrPartition.code());
}

#[tokio::test(flavor = "multi_thread")]
async fn forwarded_requests_keep_their_order_only_within_a_connection() {
    let (one, mut two) = one_following_two(3).await;
    let order = Arc::<Mutex<Vec<String>>>::default();
    let seen = Arc::clone(&order);
    let commit = CancellationToken::new();
    let committed = commit.clone();
    let runtime = Handle::current();
    two.run_controller(leading(3), move |ask| {
        let NodeEvent::Command(command, answer) = ask else { return };
        let ControllerCommand::CreateTopics(command) = *command else { panic!("{command:?}") };
        let name = command.topics[0].name.clone();
        seen.lock().unwrap().push(name.clone());
        // The commit of the slow topic takes a while; the controller handles other requests meanwhile.
        let committed = committed.clone();
        runtime.spawn(async move {
            if name == "slow" {
                committed.cancelled().await;
            }
            let _ = answer.send(Ok(CommittedReply { reply: created(&name), epoch: 3, end: 0 }));
        });
    });
    let request = |name: &str| requests::create_topic(name, Some(1), None, [], 60_000);
    let frame = |name: &str, correlation_id| {
        let header = odradek_wire::RequestHeader {
            key: odradek_wire::ApiKey::CreateTopics,
            version: 7,
            correlation_id,
            client_id: None,
            via: None,
        };
        odradek_wire::frame::encode_request(&header, &request(name)).unwrap().concat()
    };
    let mut pipelined = TcpStream::connect(one.plain).await.unwrap();
    pipelined.write_all(&[frame("slow", 1), frame("next", 2)].concat()).await.unwrap();
    wait_until_async("the slow one is under way", || !order.lock().unwrap().is_empty()).await;
    connect(one.plain).await.call(request("other")).await.unwrap();
    commit.cancel();
    for expected in [1, 2] {
        let size = pipelined.read_u32().await.unwrap();
        let mut answer = vec![0; size as usize];
        pipelined.read_exact(&mut answer).await.unwrap();
        assert_eq!(answer[..4], i32::to_be_bytes(expected));
    }
    assert_eq!(*order.lock().unwrap(), ["slow", "other", "next"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_envelopes_are_rejected() {
    let (one, mut two) = one_following_two(3).await;
    two.run_controller(following(3, 1), |_| {});
    let peer = odradek_net::ConnectionContext::new("plain".into(), one.plain, CancellationToken::new());
    let short = Duration::from_millis(300);
    let asked = one.broker.cluster.controller_client.forward(&peer, Bytes::from_static(&[0; 20]), short).await;
    assert!(matches!(asked, Err(ControllerClientError::NotExecuted(_))), "{asked:?}");
    // Broker 2 is the controller now: a Produce, an ApiVersions or a private request in an envelope closes the
    // connection.
    let mut two = TestBroker::start(2).await;
    one.connect_to(&[&two]);
    two.run_controller(leading(3), |ask| panic!("{ask:?}"));
    for key in [0_i16, 18, 10_004, 10_007, 99] {
        let bytes = [&key.to_be_bytes()[..], &[0; 20]].concat();
        let asked = one.broker.cluster.controller_client.forward(&peer, bytes.into(), TIMEOUT).await;
        assert!(matches!(asked, Err(ControllerClientError::Unknown(_))), "{key}: {asked:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_follow_hints_to_the_controller_and_stale_responses_are_discarded() {
    let (mut one, mut two, mut three) =
        (TestBroker::start(1).await, TestBroker::start(2).await, TestBroker::start(3).await);
    one.connect_to(&[&two, &three]);
    one.run_controller(following(1, 2), |_| {});
    two.run_controller(following(4, 3), |ask| {
        let elsewhere = ControllerError::NotController { controller: Some(BrokerId(3)), epoch: 4 };
        match ask {
            NodeEvent::Heartbeat(_, answer) => drop(answer.send(Err(elsewhere))),
            NodeEvent::Command(_, answer) => drop(answer.send(Err(elsewhere))),
            other => panic!("{other:?}"),
        }
    });
    let epoch = Arc::new(std::sync::atomic::AtomicI64::new(4));
    let answered_epoch = Arc::clone(&epoch);
    three.run_controller(leading(4), move |ask| {
        let epoch = answered_epoch.load(std::sync::atomic::Ordering::SeqCst);
        match ask {
            NodeEvent::Heartbeat(heartbeat, answer) => {
                let reply = if heartbeat.broker_epoch == 7 {
                    Ok(HeartbeatReply { caught_up: true, fenced: false, may_stop: false })
                } else {
                    Err(StaleHeartbeat(heartbeat.broker_id, heartbeat.broker_epoch))
                };
                let _ = answer.send(Ok((epoch, reply)));
            }
            NodeEvent::Command(command, answer) => {
                let reply = match *command {
                    ControllerCommand::AllocateProducerIds(_) => {
                        ControllerReply::AllocateProducerIds(Ok(ProducerIdBlock { first: 1000, len: 1000 }))
                    }
                    ControllerCommand::AlterPartition(command) if command.sequence == 5 => {
                        ControllerReply::AlterPartition(Err(AlterPartitionRefusal::Superseded(5)))
                    }
                    other => panic!("{other:?}"),
                };
                let _ = answer.send(Ok(CommittedReply { reply, epoch, end: 9 }));
            }
            NodeEvent::ConnectionLost(_) => {}
            other => panic!("{other:?}"),
        }
    });
    let client = &one.broker.cluster.controller_client;
    let heartbeat = |broker_epoch| Heartbeat::new(BrokerId(1), broker_epoch, 3);
    // Broker 2 is the last known controller, and names broker 3.
    let (heard, reply) = client.heartbeat(&heartbeat(7), TIMEOUT).await.unwrap();
    assert_eq!((heard, reply), (4, Ok(HeartbeatReply { caught_up: true, fenced: false, may_stop: false })));
    let (_, stale) = client.heartbeat(&heartbeat(6), TIMEOUT).await.unwrap();
    assert_eq!(stale, Err(StaleHeartbeat(BrokerId(1), 6)));
    let command = odradek_metadata::AllocateProducerIds { broker_id: BrokerId(1), broker_epoch: 7 };
    let block = client.allocate_producer_ids(&command, TIMEOUT).await.unwrap();
    assert_eq!(block, Ok(ProducerIdBlock { first: 1000, len: 1000 }));
    let proposals = |sequence| AlterPartition {
        broker_id: BrokerId(1),
        broker_epoch: 7,
        controller_epoch: 4,
        sequence,
        partitions: Vec::new(),
    };
    let (_, late) = client.alter_partition(&proposals(5), TIMEOUT).await.unwrap();
    assert_eq!(late, Err(AlterPartitionRefusal::Superseded(5)));
    // A response with an epoch below the highest known one.
    epoch.store(3, std::sync::atomic::Ordering::SeqCst);
    let old = client.alter_partition(&proposals(5), TIMEOUT).await;
    assert!(matches!(old, Err(ControllerClientError::Unknown(_))), "{old:?}");
    let old = client.heartbeat(&heartbeat(7), Duration::from_millis(300)).await;
    assert!(matches!(old, Err(ControllerClientError::Unknown(_))), "{old:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_controller_sends_no_requests_to_other_brokers() {
    let mut one = TestBroker::start(1).await;
    one.run_controller(leading(2), |ask| match ask {
        NodeEvent::Command(_, answer) => {
            let _ = answer.send(Err(ControllerError::Busy));
        }
        NodeEvent::Heartbeat(_, answer) => {
            let reply = HeartbeatReply { caught_up: true, fenced: true, may_stop: true };
            let _ = answer.send(Ok((2, Ok(reply))));
        }
        other => panic!("{other:?}"),
    });
    let heartbeat = Heartbeat { wants_fence: true, wants_shutdown: true, ..Heartbeat::new(BrokerId(1), 1, 0) };
    let (epoch, reply) = one.broker.cluster.controller_client.heartbeat(&heartbeat, TIMEOUT).await.unwrap();
    assert_eq!((epoch, reply), (2, Ok(HeartbeatReply { caught_up: true, fenced: true, may_stop: true })));
    let command = odradek_metadata::AllocateProducerIds { broker_id: BrokerId(1), broker_epoch: 7 };
    let busy = one.broker.cluster.controller_client.allocate_producer_ids(&command, Duration::from_millis(200)).await;
    assert!(matches!(busy, Err(ControllerClientError::NotExecuted(_))), "{busy:?}");
}
