// SPDX-License-Identifier: Apache-2.0
//! Metadata responses during the failover from a lost leader: they wait for the election, but only if the request
//! concerns the lost leader. New topics wait for a leader that is behind.
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use odradek_harness::{TIMEOUT, ports};
use odradek_metadata::BrokerState;
use odradek_model::{BrokerId, ProbeOutcome};
use odradek_net::{ConnectionContext, RequestOutcome, StartedRequest};
use odradek_peers::controller::QuorumNetwork as _;
use odradek_peers::{PeerError, PeerLane, Peers};
use odradek_wire::messages::{MetadataRequest, MetadataRequestTopic, MetadataResponse};
use tokio::net::TcpListener;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

use crate::support::cluster::Cluster;
use crate::support::test_brokers::{SECRET, TestBroker, identity, peers};
use crate::support::{decode, start, start_from};

const VERSION: i16 = 12;
const LONGEST_WAIT: Duration = Duration::from_millis(500);

/// Broker 0 of three, which leads `own`; broker 1 leads `lost`, and broker 2 nothing.
struct Survivor {
    cluster: Cluster,
    peers: Arc<Peers>,
}

impl Survivor {
    async fn start() -> Self {
        let (peers, _) = peers(identity(0, "test", SECRET));
        let cluster = Cluster::with_peers(3, Arc::clone(&peers));
        cluster.topic("lost", &[&[1, 0]]).await;
        cluster.topic("own", &[&[0, 1]]).await;
        Self { cluster, peers }
    }

    /// Makes a connection to the broker fail.
    async fn lose(&self, broker: i32) {
        self.set_address(broker, closed_address());
        let asked = self.peers.call(BrokerId(broker), PeerLane::Control, &MetadataRequest::default(), TIMEOUT).await;
        assert!(matches!(asked, Err(PeerError::Connect(_))), "{asked:?}");
    }

    fn set_address(&self, broker: i32, at: SocketAddr) {
        self.peers.set_addresses(BTreeMap::from([(BrokerId(broker), (at.ip().to_string(), at.port()))]));
    }

    fn ask(&self, topics: Option<&[&str]>) -> StartedRequest {
        let named = |name: &&str| MetadataRequestTopic { name: Some((*name).into()), ..Default::default() };
        let topics = topics.map(|names| names.iter().map(named).collect());
        let request = MetadataRequest { topics, allow_auto_topic_creation: false, ..MetadataRequest::default() };
        start(&self.cluster.broker, &request, VERSION)
    }

    /// The leader in a response that must not wait for an election, and whether it came soon.
    async fn leader_soon(&self, topic: &str) -> (i32, bool) {
        let (leader, took) = awaited(self.ask(Some(&[topic]))).await;
        (leader, took < LONGEST_WAIT / 4)
    }

    /// Whether the response waits for an election.
    async fn waits(started: StartedRequest) -> bool {
        match started {
            StartedRequest::Complete(_) => false,
            waiting => timeout(LONGEST_WAIT / 4, waiting.outcome()).await.is_err(),
        }
    }
}

/// An address that refuses connections.
fn closed_address() -> SocketAddr {
    let [port] = ports::free().unwrap();
    ([127, 0, 0, 1], port).into()
}

fn leader_in(finished: RequestOutcome) -> i32 {
    let response: MetadataResponse = decode::<MetadataRequest>(finished, VERSION);
    response.topics[0].partitions[0].leader_id
}

/// Awaits a response. Returns the leader, and the time that it took; 0 if there was no wait.
async fn awaited(started: StartedRequest) -> (i32, Duration) {
    let begun = Instant::now();
    match started {
        StartedRequest::Complete(finished) => (leader_in(finished), Duration::ZERO),
        waiting => (leader_in(waiting.outcome().await), begun.elapsed()),
    }
}

/// Retries a scenario that races with the broker's fixed wait of [`LONGEST_WAIT`]. A busy machine can spoil any attempt,
/// but a broker with the wrong behaviour passes none.
async fn sometimes(what: &str, attempt: impl AsyncFn() -> bool) {
    let begun = Instant::now();
    while begun.elapsed() < TIMEOUT {
        if attempt().await {
            return;
        }
    }
    panic!("never: {what}");
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_waits_for_the_next_leader() {
    sometimes("the next leader, before the wait is over", async || {
        let survivor = Survivor::start().await;
        assert_eq!(survivor.leader_soon("lost").await.0, 1, "a leader without an address is not checked");
        survivor.lose(1).await;
        let answers = [Some(&["lost"][..]), Some(&["lost", "own"]), None].map(|topics| survivor.ask(topics));
        let answers = answers.map(|answer| tokio::spawn(awaited(answer)));
        tokio::time::sleep(Duration::from_millis(20)).await;
        let any_early = answers.iter().any(tokio::task::JoinHandle::is_finished);
        survivor.cluster.set(1, BrokerState::Fenced);
        let (next_leader, soon) = survivor.leader_soon("lost").await;
        assert_eq!(next_leader, 0);
        let mut all_are_new = soon && !any_early;
        for answer in answers {
            let (next_leader, took) = answer.await.unwrap();
            all_are_new &= next_leader == 0 && took < LONGEST_WAIT;
        }
        all_are_new
    })
    .await;
}

/// The client has lost the leader before this broker has.
#[tokio::test(flavor = "multi_thread")]
async fn a_metadata_request_detects_a_lost_leader() {
    sometimes("the next leader, before the wait is over", async || {
        let survivor = Survivor::start().await;
        survivor.set_address(1, closed_address());
        let answer = tokio::spawn(awaited(survivor.ask(Some(&["lost"]))));
        tokio::time::sleep(Duration::from_millis(20)).await;
        let is_early = answer.is_finished();
        survivor.cluster.set(1, BrokerState::Fenced);
        let (next_leader, took) = answer.await.unwrap();
        !is_early && next_leader == 0 && took < LONGEST_WAIT
    })
    .await;
}

/// The leader is paused, or its network is down: the response waits for 100 ms, and rarely.
#[tokio::test(flavor = "multi_thread")]
async fn a_silent_leader_delays_metadata_briefly_and_rarely() {
    sometimes("100 ms, and then at once", async || {
        let survivor = Survivor::start().await;
        let silent = TcpListener::bind("127.0.0.1:0").await.unwrap();
        survivor.set_address(1, silent.local_addr().unwrap());
        let (old_leader, took) = awaited(survivor.ask(Some(&["lost"]))).await;
        assert_eq!(old_leader, 1);
        let (old_leader, soon) = survivor.leader_soon("lost").await;
        assert_eq!(old_leader, 1);
        soon && (Duration::from_millis(100)..LONGEST_WAIT / 2).contains(&took)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn requests_for_other_leaders_do_not_wait() {
    sometimes("waits for a lost leader", async || {
        let survivor = Survivor::start().await;
        survivor.lose(2).await;
        let any_waits = Survivor::waits(survivor.ask(None)).await;
        survivor.lose(1).await;
        let by_id = |name: &str| {
            let topic_id = survivor.cluster.image().topic(name).unwrap().id.0;
            let topics = vec![MetadataRequestTopic { name: None, topic_id }];
            let request = MetadataRequest { topics: Some(topics), ..MetadataRequest::default() };
            start(&survivor.cluster.broker, &request, VERSION)
        };
        for answer in
            [survivor.ask(Some(&["own"])), survivor.ask(Some(&[])), survivor.ask(Some(&["missing"])), by_id("own")]
        {
            assert!(matches!(answer, StartedRequest::Complete(_)), "the request does not concern the lost leader");
        }
        let waiting = [survivor.ask(None), survivor.ask(Some(&["own", "lost"])), by_id("lost")];
        let waiting = waiting.map(|answer| tokio::spawn(awaited(answer)));
        tokio::time::sleep(LONGEST_WAIT / 4).await;
        !any_waits && waiting.iter().all(|answer| !answer.is_finished())
    })
    .await;
}

/// Only this broker cannot reach the leader. That must not delay each request of its clients.
#[tokio::test(flavor = "multi_thread")]
async fn a_loss_that_only_this_broker_sees_delays_metadata_once() {
    sometimes("a wait", async || {
        let survivor = Survivor::start().await;
        survivor.lose(1).await;
        let (old_leader, took) = awaited(survivor.ask(Some(&["lost"]))).await;
        assert_eq!(old_leader, 1);
        let mut all_soon = true;
        for _ in 0..5 {
            survivor.lose(1).await;
            let (old_leader, soon) = survivor.leader_soon("lost").await;
            assert_eq!(old_leader, 1);
            all_soon &= soon;
        }
        all_soon && took > LONGEST_WAIT / 2 && took < 2 * LONGEST_WAIT
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn new_topics_are_announced_when_their_leader_has_applied_them() {
    let leader = TestBroker::start(1).await;
    let survivor = Survivor::start().await;
    survivor.set_address(1, leader.private);
    let mut creation = Box::pin(survivor.cluster.topic("new", &[&[1, 0]]));
    assert!(timeout(LONGEST_WAIT / 4, &mut creation).await.is_err(), "the leader does not know the topic yet");
    leader.broker.publish(survivor.cluster.image());
    timeout(TIMEOUT, creation).await.unwrap();
    assert_eq!(awaited(survivor.ask(Some(&["new"]))).await.0, 1);
    leader.stopping.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_reachable_again_ends_the_wait() {
    // It has applied the metadata of each survivor.
    let leader = TestBroker::start(1).await;
    leader.broker.publish(Survivor::start().await.cluster.image());
    sometimes("an answer as soon as the leader is reached", async || {
        let survivor = Survivor::start().await;
        survivor.lose(1).await;
        let waiting = survivor.ask(Some(&["lost"]));
        let waited = matches!(waiting, StartedRequest::Pending(_));
        let answer = tokio::spawn(awaited(waiting));
        survivor.set_address(1, leader.private);
        let (done, outcome) = tokio::sync::oneshot::channel();
        survivor.peers.probe(BrokerId(1), Box::new(move |outcome| done.send(outcome).unwrap()));
        let is_alive = outcome.await.unwrap() == ProbeOutcome::Alive;
        assert_eq!(survivor.leader_soon("lost").await.0, 1);
        let (same_leader, took) = answer.await.unwrap();
        assert_eq!(same_leader, 1);
        is_alive && waited && took < LONGEST_WAIT / 2
    })
    .await;
    leader.stopping.cancel();
}

/// A stopping broker still responds to the requests that it has received.
#[tokio::test(flavor = "multi_thread")]
async fn a_stop_ends_the_wait() {
    sometimes("an answer at the stop", async || {
        let survivor = Survivor::start().await;
        survivor.lose(1).await;
        let stopping = CancellationToken::new();
        let peer = ConnectionContext::new("test".into(), "127.0.0.1:1".parse().unwrap(), stopping.clone());
        let topics = vec![MetadataRequestTopic { name: Some("lost".into()), ..Default::default() }];
        let request = MetadataRequest { topics: Some(topics), ..MetadataRequest::default() };
        let started = start_from(&survivor.cluster.broker, &request, VERSION, &peer);
        let waited = matches!(started, StartedRequest::Pending(_));
        stopping.cancel();
        let (old_leader, took) = awaited(started).await;
        assert_eq!(old_leader, 1);
        waited && took < LONGEST_WAIT / 2
    })
    .await;
}
