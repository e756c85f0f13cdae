// SPDX-License-Identifier: Apache-2.0
//! The stored state of share partitions with real logs: starts, and a log that has lost its end.
#![allow(clippy::unwrap_used, reason = "a panic fails the test")]

use odradek_metadata::BrokerState;
use odradek_model::{SHARE_STATE_TOPIC, TopicId};
use odradek_server::queues::client::{delete, execute, initialize, load, read};
use odradek_share_state::{EpochOffset, LogEpochs, Operation, ShareKey, StartAt, StateError};
use tokio::runtime::Handle;
use uuid::Uuid;

use crate::support::replicated_cluster::{Cluster, KEY};

pub(crate) fn key() -> ShareKey {
    ShareKey { group: "g".into(), partition: KEY }
}

/// Broker 0 is the share coordinator.
pub(crate) fn with_coordinator(replicas: &[i32]) -> Cluster {
    let cluster = Cluster::with(replicas, &[], &[("min.insync.replicas", "1")]);
    cluster.broker(0).queues.spawn_tasks(&Handle::current(), &cluster.tasks, &cluster.stopping);
    cluster.create(SHARE_STATE_TOPIC, TopicId(Uuid::from_u128(78)), &[0], &[]);
    cluster
}

#[tokio::test(flavor = "multi_thread")]
async fn a_start_is_stored_once_and_is_never_beyond_the_log() {
    let cluster = with_coordinator(&[0]);
    let broker = cluster.broker(0);
    for (state_epoch, start, expected) in [
        (1, StartAt::Latest, 1),
        (1, StartAt::Latest, 1),
        (2, StartAt::Offset(99), 3),
        (3, StartAt::Offset(2), 2),
        (4, StartAt::Time(1), 0),
        (5, StartAt::Time(i64::MAX), 6),
    ] {
        assert_eq!(cluster.produce(0, "job", -1).await, 0);
        initialize(&broker.queues, key(), state_epoch, start).await.unwrap();
        assert_eq!(read(&broker.queues, key()).await.unwrap().start_offset, expected, "{start:?}");
    }
    delete(&broker.queues, key(), 5).await.unwrap();
    assert_eq!(read(&broker.queues, key()).await, Err(StateError::NotInitialized));
    cluster.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn jobs_at_the_offsets_of_lost_ones_are_not_skipped() {
    let cluster = with_coordinator(&[1, 0]);
    let broker = cluster.broker(0);
    assert_eq!(cluster.produce(1, "kept", -1).await, 0);
    let start = EpochOffset { leader_epoch: cluster.shared.partition().leader_epoch, offset: 3 };
    execute(&broker.queues, key(), Operation::Initialize { state_epoch: 1, start, log: LogEpochs::default() })
        .await
        .unwrap();
    cluster.set_state(1, BrokerState::Fenced);
    for _ in 0..3 {
        assert_eq!(cluster.produce(0, "new", -1).await, 0);
    }
    let loaded = load(&broker.queues, key(), cluster.shared.partition().leader_epoch).await.unwrap();
    assert_eq!(loaded.state.start_offset, 1);
    cluster.stop().await;
}
