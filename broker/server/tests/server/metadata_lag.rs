// SPDX-License-Identifier: Apache-2.0
//! The rules about lagging metadata that the simulation does not reach: the handlers of changes, and a queue without workers.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use odradek_harness::wait_until_async;
use odradek_metadata::BrokerState;
use odradek_metadata::records::PartitionRecord;
use odradek_model::{BrokerId, BrokerIncarnation, DirectoryId};
use odradek_net::ConnectionContext;
use odradek_net::peer_auth::AuthenticatedPeer;
use odradek_peers::{PRIVATE_LISTENER, PeerLane, PeerTransport, ResponseFrame};
use odradek_server::queues::client::{execute, initialize, load};
use odradek_share_state::{Operation, StartAt, StateChange, StateError, Writer};
use odradek_wire::ErrorCode;
use odradek_wire::private::{ShareCall, ShareCallsRequest, ShareWriter};
use tokio::time::timeout;
use uuid::Uuid;

use crate::group_settings::set;
use crate::settings::alter_one;
use crate::share_state::{key, with_coordinator};
use crate::support::cluster::Cluster;
use crate::support::replicated_cluster::KEY;
use crate::support::{decode_private, start_private};

#[derive(Debug)]
struct NoResponses;

impl PeerTransport for NoResponses {
    fn exchange(&self, _: BrokerId, _: PeerLane, _: Bytes, _: Duration) -> ResponseFrame {
        Box::pin(async { None })
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_waits_until_a_silent_broker_is_fenced() {
    let cluster = Cluster::new(2);
    cluster.broker.cluster.peers.set_transport(Arc::new(NoResponses));
    let mut change = pin!(alter_one(&cluster, set("g", "share.auto.offset.reset", "earliest")));
    assert!(timeout(Duration::from_millis(300), &mut change).await.is_err());
    cluster.set(1, BrokerState::Fenced);
    assert_eq!(change.await.0, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_leader_stores_nothing_even_before_its_successor_loads_the_queue() {
    let cluster = with_coordinator(&[0, 1]);
    let broker = cluster.broker(0);
    initialize(&broker.queues, key(), 1, StartAt::Earliest).await.unwrap();
    let loaded = load(&broker.queues, key(), cluster.shared.partition().leader_epoch).await.unwrap();
    let Writer { state_epoch, leader_epoch, load_id } = loaded.writer;
    let peer = ConnectionContext::new(PRIVATE_LISTENER.into(), ([127, 0, 0, 1], 1).into(), cluster.stopping.clone());
    let sender = BrokerIncarnation { broker_id: broker.id, incarnation: String::new() };
    peer.auth.set_peer(AuthenticatedPeer { broker: sender, directory_id: DirectoryId(Uuid::nil()) });
    let write = async |sequence| {
        let calls = vec![ShareCall {
            kind: ShareCall::WRITE,
            group: "g".into(),
            topic_id: KEY.topic.0,
            writer: ShareWriter { state_epoch, leader_epoch, load_id },
            number: sequence,
            ..ShareCall::default()
        }];
        let outcome = start_private(&broker, &ShareCallsRequest { calls }, &peer).outcome().await;
        decode_private::<ShareCallsRequest>(outcome).answers[0].error_code
    };
    assert_eq!(write(1).await, 0);
    cluster.reassign(&[1]);
    wait_until_async("the leader has handed over", || cluster.shared.partition().leader == Some(BrokerId(1))).await;
    assert_eq!(write(2).await, ErrorCode::FencedLeaderEpoch.code());
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_that_is_elected_again_stores_nothing_from_its_earlier_leadership() {
    let cluster = with_coordinator(&[0, 1]);
    let broker = cluster.broker(0);
    initialize(&broker.queues, key(), 1, StartAt::Earliest).await.unwrap();
    let writer = load(&broker.queues, key(), cluster.shared.partition().leader_epoch).await.unwrap().writer;
    let write = async |sequence| {
        let operation = Operation::Write { writer, sequence, change: StateChange::default() };
        execute(&broker.queues, key(), operation).await.err()
    };
    let elect = |leader: i32| {
        let partition = cluster.shared.partition();
        cluster.shared.add(&[PartitionRecord {
            topic_id: Bytes::copy_from_slice(KEY.topic.0.as_bytes()),
            replicas: vec![0, 1],
            isr: vec![0, 1],
            leader,
            leader_epoch: partition.leader_epoch + 1,
            partition_epoch: partition.partition_epoch + 1,
            ..PartitionRecord::default()
        }
        .into()]);
    };
    elect(0);
    elect(0);
    assert_eq!(write(1).await, None, "only the epoch has changed");
    elect(1);
    elect(0);
    assert_eq!(write(2).await, Some(StateError::FencedLeaderEpoch));
    cluster.stop().await;
}
