// SPDX-License-Identifier: Apache-2.0
//! What the collector reports of a broker, and how brokers answer questions about lag.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, mpsc};

use bytes::Bytes;
use odradek_harness::TIMEOUT;
use odradek_metadata::BrokerState;
use odradek_model::BrokerId;
use odradek_net::budget::Budget;
use odradek_net::connection::ConnectionLimits;
use odradek_net::{CloseReason, ConnectionContext, EncodedResponse, RequestOutcome, Service, StartedRequest};
use odradek_peers::{PRIVATE_LISTENER, PeerError, PeerLane};
use odradek_platform::health::Health;
use odradek_server::collector::Format;
use odradek_server::dispatch::Dispatcher;
use odradek_server::http::{self, Scrapes};
use odradek_wire::messages::{MetadataRequest, PartitionProduceData, ProduceRequest, TopicProduceData};
use odradek_wire::private::{
    ChallengeRequest, ChallengeResponse, ConsumerLagRequest, ConsumerLagResponse, LedPartition, PrivateApiKey,
    PrivateHeader, ReadableRange, UnreadOffset,
};
use odradek_wire::{Decoder, RequestEffect};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio_util::sync::CancellationToken;

use crate::support::cluster::Cluster;
use crate::support::listeners::{listener, serve};
use crate::support::test_brokers::{SECRET, TestBroker, identity, peers};
use crate::support::{TOPIC_ID, collector, decode_private, publish, scrape};

fn assert_has(text: &str, lines: &[&str]) {
    for line in lines {
        assert!(text.lines().any(|written| written == *line), "no {line} in {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_scrape_does_not_wait_for_the_lock_of_a_partition() {
    let cluster = Cluster::new(1);
    cluster.topic("t", &[&[0]]).await;
    let replica = cluster.broker.replicas.all().pop().unwrap();
    let collector = Arc::new(collector(&cluster.broker));
    let scraped = Mutex::new(None);
    // The replica asks for racks under its lock.
    let rack_of = |_| {
        let (collector, (sender, receiver)) = (Arc::clone(&collector), mpsc::channel());
        std::thread::spawn(move || sender.send(collector.scrape(Format::Prometheus)));
        *scraped.lock().unwrap() = receiver.recv_timeout(TIMEOUT).ok();
        None
    };
    replica.preferred_read_replica("rack", 0, None, rack_of).unwrap();
    let text = scraped.into_inner().unwrap().expect("the scrape ends while the lock is held");
    assert_has(&text, &[r#"kafka_topic_partition_current_offset{topic="t",partition="0"} 0"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_scrapes_are_refused_and_cheap_responses_close_their_connections() {
    let cluster = Cluster::new(1);
    let scrapes = Scrapes::new(Arc::new(collector(&cluster.broker)));
    let state = Arc::new(http::BrokerState { scrapes, broker: Arc::clone(&cluster.broker) });
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, health) = (socket.local_addr().unwrap(), Arc::<Health>::default());
    let send = async |path: &str| {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(format!("GET {path} HTTP/1.1\r\nHost: broker\r\n\r\n").as_bytes()).await.unwrap();
        BufReader::new(stream)
    };
    let clients = async {
        let mut is_refused = false;
        // On a busy machine the requests may arrive more slowly than the broker answers them.
        while !is_refused {
            let mut streams = Vec::new();
            for _ in 0..100 {
                streams.push(send("/metrics").await);
            }
            for mut stream in streams {
                let mut response = String::new();
                // The broker may have closed the connection of a response that was not read.
                if stream.read_line(&mut response).await.is_ok() && response.contains(" 503 ") {
                    stream.read_to_string(&mut response).await.unwrap();
                    assert!(response.contains("connection: close") && response.contains("too many"), "{response}");
                    is_refused = true;
                }
            }
        }
        let mut response = String::new();
        send("/livez").await.read_to_string(&mut response).await.unwrap();
        assert!(response.contains(" 200 ") && response.contains("connection: close"), "{response}");
    };
    tokio::select! {
        () = http::serve(&socket, &health, Some(state), CancellationToken::new()) => unreachable!("it is not stopped"),
        ended = tokio::time::timeout(TIMEOUT, clients) => ended.expect("a scrape is refused"),
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_states_of_partitions_follow_their_isr() {
    let cluster = Cluster::new(3);
    cluster.topic("t", &[&[0, 1, 2], &[1, 0, 2]]).await;
    cluster.topic("single", &[&[0], &[2]]).await;
    let normal = [
        "kafka_server_replicamanager_leadercount 2",
        "kafka_server_replicamanager_atminisrpartitioncount 0",
        "kafka_server_replicamanager_isrshrinks_total 0",
        r#"kafka_topic_partition_in_sync_replica{topic="t"} 6"#,
        r#"kafka_broker_info{id="2",address="host:9092"} 1"#,
    ];
    assert_has(&scrape(&cluster.broker), &normal);

    cluster.set(1, BrokerState::Fenced);
    let one_fenced = [
        r#"kafka_cluster_partition_atminisr{topic="t",partition="0"} 1"#,
        r#"kafka_cluster_partition_underreplicated{topic="t",partition="1"} 1"#,
        r#"kafka_topic_partition_leader_is_preferred{topic="t",partition="1"} 0"#,
        "kafka_server_replicamanager_atminisrpartitioncount 2",
        "kafka_server_replicamanager_underminisrpartitioncount 0",
        "kafka_server_replicamanager_isrshrinks_total 1",
        "kafka_controller_kafkacontroller_preferredreplicaimbalancecount 1",
        "kafka_controller_kafkacontroller_fencedbrokercount 1",
        "kafka_brokers 2",
    ];
    assert_has(&scrape(&cluster.broker), &one_fenced);

    cluster.set(2, BrokerState::Fenced);
    let two_fenced = [
        r#"kafka_cluster_partition_underminisr{topic="t",partition="0"} 1"#,
        "kafka_server_replicamanager_atminisrpartitioncount 0",
        "kafka_server_replicamanager_underminisrpartitioncount 2",
        "kafka_controller_kafkacontroller_offlinepartitionscount 1",
        r#"kafka_topic_partition_replicas{topic="t"} 6"#,
        r#"kafka_topic_partition_in_sync_replica{topic="t"} 2"#,
    ];
    assert_has(&scrape(&cluster.broker), &two_fenced);
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_are_counted_for_each_partition_and_requests_are_timed() {
    let cluster = Cluster::new(1);
    let partition_data = [0, 1].map(|index| PartitionProduceData { index, records: None }).into();
    let topic_data = vec![TopicProduceData { name: "missing".into(), partition_data, ..TopicProduceData::default() }];
    cluster.ask(&ProduceRequest { acks: 1, topic_data, ..ProduceRequest::default() }, 9).await;
    let expected = [
        r#"kafka_network_requestmetrics_errors_total{request="Produce",error="UNKNOWN_TOPIC_OR_PARTITION"} 2"#,
        r#"odradek_request_seconds_count{request="Produce"} 1"#,
        r#"odradek_request_seconds_count{request="Metadata"} 0"#,
    ];
    assert_has(&scrape(&cluster.broker), &expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_answers_only_for_what_it_leads() {
    let leader = TestBroker::start(0).await;
    publish(&leader.broker, "t", &[true, false]);
    let (peers, _losses) = peers(identity(1, "test", SECRET));
    peers.set_addresses([leader.entry()].into());
    let request = ConsumerLagRequest {
        partitions: [0, 1, -1].map(|partition| LedPartition { topic_id: TOPIC_ID, partition }).into(),
        offsets: [(0, i64::MIN), (1, 0), (3, 0), (-1, 0)]
            .map(|(position, offset)| UnreadOffset { position, offset })
            .into(),
    };
    let response = peers.call(BrokerId(0), PeerLane::ConsumerLag, &request, TIMEOUT).await.unwrap();
    let (empty, unknown) = (ReadableRange { log_start_offset: 0, high_watermark: 0 }, ReadableRange::default());
    assert_eq!(response.partitions, [empty, unknown.clone(), unknown]);
    // A busy machine may leave out all but the first.
    assert_eq!(response.timestamps[0], ConsumerLagResponse::NO_RECORD);
    assert!(response.timestamps[1..].iter().all(|timestamp| *timestamp == ConsumerLagResponse::UNREADABLE));
}

/// A broker that lacks the newest private requests, from ConsumerLag on, as during an upgrade to a version with a new one.
struct OlderBroker(Dispatcher);

impl Service for OlderBroker {
    fn effect(&self, frame: &[u8]) -> RequestEffect {
        self.0.effect(frame)
    }

    fn start(&self, frame: Bytes, connection: &ConnectionContext) -> StartedRequest {
        let header = PrivateHeader::decode(&mut Decoder::new(frame.clone())).ok();
        match (header, self.0.start(frame, connection)) {
            (Some(header), _) if header.key == PrivateApiKey::ConsumerLag => {
                StartedRequest::Complete(RequestOutcome::Close(CloseReason::UnknownRequest))
            }
            (Some(header), StartedRequest::Complete(outcome)) if header.key == PrivateApiKey::Challenge => {
                let ChallengeResponse { challenge, broker_id, .. } = decode_private::<ChallengeRequest>(outcome);
                let highest_key = PrivateApiKey::ConsumerLag.code() - 1;
                let response = ChallengeResponse { challenge, broker_id, highest_key };
                let parts = header.encode_response(&response).unwrap().into_iter().map(Into::into).collect();
                StartedRequest::Complete(RequestOutcome::Reply(EncodedResponse { parts, charge: None }))
            }
            (_, started) => started,
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_older_broker_is_not_asked_and_not_taken_for_lost() {
    let upgraded = TestBroker::start(0).await;
    let older = Arc::new(OlderBroker(Dispatcher::new(Arc::clone(&upgraded.broker))));
    let limits = ConnectionLimits::new(Budget::new(8 << 20));
    let mut listener = listener(older, limits, 100, Arc::clone(&upgraded.broker.metrics) as _);
    listener.name = PRIVATE_LISTENER.into();
    let address = ("127.0.0.1".to_owned(), serve(listener).await.port());
    let (peers, losses) = peers(identity(1, "test", SECRET));
    peers.set_addresses(BTreeMap::from([(BrokerId(0), address)]));
    let request = ConsumerLagRequest::default();
    let refused = peers.call(BrokerId(0), PeerLane::ConsumerLag, &request, TIMEOUT).await;
    assert!(matches!(refused, Err(PeerError::UnknownRequest { .. })), "{refused:?}");
    peers.call(BrokerId(0), PeerLane::Control, &MetadataRequest::default(), TIMEOUT).await.unwrap();
    assert!(losses.try_recv().is_err());

    peers.set_addresses([upgraded.entry()].into());
    peers.call(BrokerId(0), PeerLane::ConsumerLag, &request, TIMEOUT).await.unwrap();
}
