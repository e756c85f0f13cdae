// SPDX-License-Identifier: Apache-2.0
//! Private listeners of brokers on real sockets: authentication, hostile bytes, quorum messages, probes, and fetches
//! of followers.
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use odradek_harness::{TIMEOUT, wait_until_async};
use odradek_metadata::records::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
use odradek_metadata::{Image, Record, apply};
use odradek_model::{BrokerId, DirectoryId, ProbeOutcome, TopicId, TopicIdPartition};
use odradek_peers::controller::{ControllerStatus, NodeEvent, QuorumNetwork as _};
use odradek_peers::{PeerError, PeerIdentity, PeerLane, Peers};
use odradek_quorum::quorum::{Message, MessageBody, QuorumInput};
use odradek_records::BatchOptions;
use odradek_wire::ErrorCode;
use odradek_wire::client::Connection;
use odradek_wire::messages::{FetchRequest, MetadataRequest, ReplicaState};
use odradek_wire::private::{
    AuthenticatePeerRequest, BrokerHeartbeatRequest, ChallengeRequest, PrivateApiKey, PrivateHeader,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use uuid::Uuid;

use crate::support::requests::{batch_of, produce_by_id};
use crate::support::test_brokers::{SECRET, TestBroker, connect, identity, peers};

#[tokio::test(flavor = "multi_thread")]
async fn each_failed_authentication_has_its_own_error_code() {
    let broker = TestBroker::start(2).await;
    let ask = async |from: PeerIdentity, to: i32| {
        let (peers, _losses) = peers(from);
        peers.set_addresses(BTreeMap::from([(BrokerId(to), broker.entry().1)]));
        peers.call(BrokerId(to), PeerLane::Control, &MetadataRequest::default(), TIMEOUT).await
    };
    assert!(ask(identity(1, "test", SECRET), 2).await.is_ok());
    let cases = [
        (identity(1, "test", b"another secret of a cluster"), 2, ErrorCode::SaslAuthenticationFailed),
        (identity(1, "other", SECRET), 2, ErrorCode::InconsistentClusterId),
        (identity(1, "test", SECRET), 3, ErrorCode::InvalidRequest),
        (identity(2, "test", SECRET), 2, ErrorCode::InvalidRequest),
    ];
    for (from, to, expected) in cases {
        match ask(from, to).await {
            Err(PeerError::AuthenticationFailed { broker, code, message }) => {
                assert_eq!((broker, code), (BrokerId(to), expected), "{message}");
                assert!(!message.is_empty());
            }
            other => panic!("{other:?} instead of {expected}"),
        }
    }
    let silent = PeerIdentity { secret: None, ..identity(1, "test", SECRET) };
    assert!(matches!(ask(silent, 2).await, Err(PeerError::NoSecret)));
    assert!(matches!(ask(identity(1, "test", SECRET), 7).await, Err(PeerError::AuthenticationFailed { .. })));
}

#[tokio::test(flavor = "multi_thread")]
async fn authentication_needs_a_challenge_and_a_failure_closes_the_connection() {
    let broker = TestBroker::start(2).await;
    let claim = AuthenticatePeerRequest {
        cluster_id: "test".into(),
        broker_id: 1,
        incarnation: "process-1".into(),
        intended_broker_id: 2,
        ..AuthenticatePeerRequest::default()
    };
    let expect_end = async |mut connection: Connection, code: ErrorCode| {
        let refused = connection.call_peer(&claim, TIMEOUT, 1 << 20).await.unwrap();
        assert_eq!((refused.error_code, refused.proof.len()), (code.code(), 0), "{:?}", refused.error_message);
        assert!(connection.call(MetadataRequest::default()).await.is_err(), "closed");
    };
    expect_end(connect(broker.private).await, ErrorCode::InvalidRequest).await;
    let mut guessing = connect(broker.private).await;
    let first = guessing.call_peer(&ChallengeRequest {}, TIMEOUT, 1 << 20).await.unwrap();
    let second = guessing.call_peer(&ChallengeRequest {}, TIMEOUT, 1 << 20).await.unwrap();
    assert_ne!(first.challenge, second.challenge);
    expect_end(guessing, ErrorCode::SaslAuthenticationFailed).await;
    wait_until_async("the memory is released", || broker.requests.used() == 0).await;
}

/// The accepting broker must know the secret as well; otherwise a process at a broker's old address could impersonate
/// the controller.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_without_the_secret_is_rejected() {
    let socket = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = socket.local_addr().unwrap();
    let truth = TestBroker::start(2).await;
    // A proxy to a real broker that corrupts the last byte of the authentication response.
    tokio::spawn(async move {
        let (mut near, _) = socket.accept().await.unwrap();
        let mut far = TcpStream::connect(truth.private).await.unwrap();
        for exchange in 0.. {
            for is_answer in [false, true] {
                let (from, to) = if is_answer { (&mut far, &mut near) } else { (&mut near, &mut far) };
                let Ok(size) = from.read_u32().await else { return };
                let mut frame = vec![0; size as usize];
                from.read_exact(&mut frame).await.unwrap();
                if is_answer && exchange == 2 {
                    let last_of_proof = frame.len() - 2;
                    frame[last_of_proof] ^= 1;
                }
                to.write_u32(size).await.unwrap();
                to.write_all(&frame).await.unwrap();
            }
        }
    });
    let (peers, _losses) = peers(identity(1, "test", SECRET));
    peers.set_addresses(BTreeMap::from([(BrokerId(2), (address.ip().to_string(), address.port()))]));
    let answer = peers.call(BrokerId(2), PeerLane::Control, &MetadataRequest::default(), TIMEOUT).await;
    assert!(matches!(answer, Err(PeerError::UntrustedPeer(BrokerId(2)))), "{answer:?}");
}

/// After a loss of power brokers may have other addresses than in their registrations.
#[tokio::test(flavor = "multi_thread")]
async fn discovered_addresses_are_used_beside_registered_ones() {
    let (two, three) = (TestBroker::start(2).await, TestBroker::start(3).await);
    let silent = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let (peers, _losses) = peers(identity(1, "test", SECRET));
    peers.set_addresses(BTreeMap::from([(BrokerId(2), (silent.ip().to_string(), silent.port()))]));
    let ask = async |to: i32| peers.call(BrokerId(to), PeerLane::Control, &MetadataRequest::default(), TIMEOUT).await;
    assert!(ask(2).await.is_err() && ask(3).await.is_err());
    assert_eq!(peers.discover([silent, two.private, three.private]).await, [BrokerId(2), BrokerId(3)].into());
    // One attempt may still try the registered address.
    assert!(ask(2).await.is_ok() || ask(2).await.is_ok());
    assert!(ask(3).await.is_ok());
    peers.forget_discovered();
    assert!(matches!(ask(3).await, Err(PeerError::NoAddress(BrokerId(3)))));
}

#[tokio::test(flavor = "multi_thread")]
async fn private_requests_need_authentication() {
    let broker = TestBroker::start(2).await;
    let heartbeat = BrokerHeartbeatRequest { broker_id: 1, ..BrokerHeartbeatRequest::default() };
    let mut private = connect(broker.private).await;
    assert!(private.call_peer(&heartbeat, TIMEOUT, 1 << 20).await.is_err(), "closed");
    assert!(!private.is_open());
    // Listeners for clients accept no private requests.
    let mut plain = connect(broker.plain).await;
    assert!(plain.call_peer(&ChallengeRequest {}, TIMEOUT, 1 << 20).await.is_err(), "closed");
    // Any client may read on both listeners, as a consumer.
    let fetch = |replica_id: i32| FetchRequest {
        replica_state: ReplicaState { replica_id, replica_epoch: 1 },
        session_epoch: -1,
        ..FetchRequest::default()
    };
    for address in [broker.private, broker.plain] {
        let mut client = connect(address).await;
        for replica_id in [1, -1] {
            assert_eq!(client.call(fetch(replica_id)).await.unwrap().error_code, 0);
        }
    }
    // A broker may act only as itself.
    let (peers, _losses) = peers(identity(1, "test", SECRET));
    peers.set_addresses(BTreeMap::from([broker.entry()]));
    let fetched = peers.call(BrokerId(2), PeerLane::Replication(0), &fetch(1), TIMEOUT).await.unwrap();
    assert_eq!(fetched.error_code, 0);
    let other = BrokerHeartbeatRequest { broker_id: 3, ..heartbeat };
    assert!(peers.call(BrokerId(2), PeerLane::Heartbeat, &other, TIMEOUT).await.is_err());
}

#[tokio::test(flavor = "multi_thread")]
async fn hostile_bytes_on_the_private_port_are_harmless() {
    let broker = TestBroker::start(2).await;
    let mut state = 1_u64;
    let mut random = move || {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (state >> 33) as u8
    };
    let valid = |key: PrivateApiKey| {
        let header = PrivateHeader { key, version: 0, correlation_id: 7 };
        let frame = header.encode_frame(&ChallengeRequest {}).unwrap();
        frame.concat()
    };
    for round in 0..400_usize {
        let key = PrivateApiKey::ALL[round % PrivateApiKey::ALL.len()];
        let mut bytes = valid(key);
        match round % 4 {
            // Random bodies of known messages.
            0 => bytes.extend((0..round).map(|_| random())),
            // Huge counts.
            1 => bytes.extend([0xff, 0xff, 0xff, 0xff, 0x0f].repeat(20)),
            // A truncated frame.
            2 => bytes.extend([0; 100]),
            // Unknown keys and versions.
            _ => {
                bytes[4] = 0x27;
                bytes[5] = 0x10 | (random() & 0x0f);
                bytes[7] = random();
            }
        }
        let size = (bytes.len() - 4) as u32 + if round % 4 == 2 { 1000 } else { 0 };
        bytes[..4].copy_from_slice(&size.to_be_bytes());
        let mut stream = TcpStream::connect(broker.private).await.unwrap();
        stream.write_all(&bytes).await.unwrap();
        stream.shutdown().await.unwrap();
        let mut rest = Vec::new();
        let read = tokio::time::timeout(TIMEOUT, stream.read_to_end(&mut rest)).await;
        assert!(read.is_ok(), "round {round}: neither answered nor closed");
        assert!(rest.len() < 4096, "round {round}: {} bytes", rest.len());
    }
    wait_until_async("the memory is released", || broker.requests.used() == 0).await;
    assert!(connect(broker.private).await.call(MetadataRequest::default()).await.is_ok());
}

fn message(from: &PeerIdentity, request: u64) -> Message {
    let body = MessageBody::BeginQuorumEpoch(request as i64);
    Message { sender: from.broker.clone(), directory_id: from.directory_id, request, body }
}

/// Collects the quorum messages that a broker receives.
fn received(broker: &mut TestBroker) -> Arc<Mutex<Vec<Message>>> {
    let messages = Arc::<Mutex<Vec<Message>>>::default();
    let seen = Arc::clone(&messages);
    broker.run_controller(ControllerStatus::default(), move |ask| {
        if let NodeEvent::Quorum(input) = ask
            && let QuorumInput::Received(message) = *input
        {
            seen.lock().unwrap().push(message);
        }
    });
    messages
}

#[tokio::test(flavor = "multi_thread")]
async fn quorum_messages_arrive_in_order_and_only_from_their_sender() {
    let mut broker = TestBroker::start(2).await;
    let messages = received(&mut broker);
    let one = identity(1, "test", SECRET);
    let (peers, losses) = peers(one.clone());
    peers.set_addresses(BTreeMap::from([broker.entry()]));
    for request in 0..10 {
        peers.send(BrokerId(2), message(&one, request));
    }
    wait_until_async("ten messages", || messages.lock().unwrap().len() == 10).await;
    let expected: Vec<Message> = (0..10).map(|request| message(&one, request)).collect();
    assert_eq!(*messages.lock().unwrap(), expected);
    // A message of another process, of another data folder or of another broker is dropped, and the connection is
    // closed.
    let mut other_process = message(&one, 90);
    other_process.sender.incarnation = "earlier".into();
    let mut other_folder = message(&one, 91);
    other_folder.directory_id = DirectoryId(Uuid::from_u128(77));
    for forged in [other_process, other_folder, message(&identity(3, "test", SECRET), 92)] {
        peers.send(BrokerId(2), forged);
        assert_eq!(losses.recv_timeout(TIMEOUT), Ok(BrokerId(2)));
    }
    peers.send(BrokerId(2), message(&one, 11));
    wait_until_async("one more", || messages.lock().unwrap().len() == 11).await;
    assert_eq!(messages.lock().unwrap()[10], message(&one, 11));
    // Sending to an unknown broker has no effect.
    peers.send(BrokerId(9), message(&one, 12));
}

async fn probe(peers: &Peers, broker: i32) -> ProbeOutcome {
    let (sender, receiver) = tokio::sync::oneshot::channel();
    peers.probe(BrokerId(broker), Box::new(move |outcome| sender.send(outcome).unwrap()));
    receiver.await.unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn losses_are_reported_at_once_and_probes_detect_dead_brokers() {
    let mut broker = TestBroker::start(2).await;
    let messages = received(&mut broker);
    let one = identity(1, "test", SECRET);
    let (peers, losses) = peers(one.clone());
    assert_eq!(probe(&peers, 2).await, ProbeOutcome::Silent, "no address");
    peers.set_addresses(BTreeMap::from([broker.entry()]));
    assert_eq!(probe(&peers, 2).await, ProbeOutcome::Alive);
    peers.send(BrokerId(2), message(&one, 1));
    wait_until_async("a message", || !messages.lock().unwrap().is_empty()).await;
    assert!(losses.try_recv().is_err(), "nothing was lost yet");
    // The kernel closes the sockets of a process that ends, so no message is needed to detect it.
    broker.stopping.cancel();
    broker.tasks.close();
    broker.tasks.wait().await;
    assert_eq!(losses.recv_timeout(TIMEOUT), Ok(BrokerId(2)));
    assert_eq!(probe(&peers, 2).await, ProbeOutcome::Unreachable);
    peers.send(BrokerId(2), message(&one, 2));
    assert_eq!(losses.recv_timeout(TIMEOUT), Ok(BrokerId(2)), "refused");
    // The probe of an unreachable machine times out. Port 1 of a documentation address.
    peers.set_addresses(BTreeMap::from([(BrokerId(2), ("192.0.2.1".to_owned(), 1))]));
    assert_eq!(probe(&peers, 2).await, ProbeOutcome::Unreachable);
    // The kernel accepts connections for a paused process.
    let paused = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    peers.set_addresses(BTreeMap::from([(BrokerId(2), ("127.0.0.1".to_owned(), paused.local_addr().unwrap().port()))]));
    assert_eq!(probe(&peers, 2).await, ProbeOutcome::Silent);
    // When it is killed, the kernel resets the connections that it has accepted for it.
    let probing = tokio::spawn({
        let peers = Arc::clone(&peers);
        async move { probe(&peers, 2).await }
    });
    let killed = tokio::task::spawn_blocking(move || {
        drop(paused.accept().unwrap());
        paused.accept().unwrap()
    });
    drop(killed.await.unwrap());
    assert_eq!(probing.await.unwrap(), ProbeOutcome::Unreachable);
}

/// Metadata with brokers 1 and 2 and a partition that both replicate, led by broker 1.
fn replicated_topic(id: Uuid) -> Arc<Image> {
    let broker = |broker_id: i32| {
        Record::from(RegisterBrokerRecord {
            broker_id,
            broker_epoch: i64::from(broker_id),
            incarnation: Bytes::copy_from_slice(&[broker_id as u8; 16]),
            directory_id: Bytes::copy_from_slice(&[broker_id as u8; 16]),
            ..RegisterBrokerRecord::default()
        })
    };
    let id = Bytes::copy_from_slice(id.as_bytes());
    let partition = PartitionRecord {
        topic_id: id.clone(),
        replicas: vec![1, 2],
        isr: vec![1, 2],
        leader: 1,
        leader_epoch: 1,
        ..PartitionRecord::default()
    };
    let topic = TopicRecord { id, name: "t".to_owned(), ..TopicRecord::default() };
    let records = [broker(1), broker(2), topic.into(), partition.into()];
    let image = records.iter().fold(Image::empty(), |image, record| apply(&image, 0, record).unwrap());
    Arc::new(image)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_follower_fetches_over_an_authenticated_connection() {
    let (leader, follower) = (TestBroker::start(1).await, TestBroker::start(2).await);
    follower.connect_to(&[&leader]);
    let id = Uuid::from_u128(5);
    let key = TopicIdPartition { topic: TopicId(id), partition: 0 };
    for broker in [&leader, &follower] {
        broker.broker.publish(replicated_topic(id));
        broker.broker.start_replication(&broker.tasks, &broker.stopping);
    }
    let mut connection = connect(leader.plain).await;
    for number in 1..=3 {
        let request = produce_by_id(id, batch_of(BatchOptions::default(), b"x"), -1);
        let response = connection.call(request).await.unwrap();
        assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
        assert_eq!(follower.broker.replicas.replica(key).unwrap().log_end(), number, "before the acknowledgement");
    }
    for broker in [leader, follower] {
        broker.stopping.cancel();
        broker.tasks.close();
        tokio::time::timeout(TIMEOUT, broker.tasks.wait()).await.expect("every task ends");
    }
}
