// SPDX-License-Identifier: Apache-2.0
//! The read barrier: before this broker reads committed state as a partition's leader, other replicas must confirm that
//! it is still the leader.
//!
//! [`odradek_replication::LeadershipConfirmations`] decides which replicas to ask, and when. This module must not
//! depend on what is read.
use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use odradek_model::{LeaderEpoch, TopicId, TopicIdPartition};
use odradek_replication::{ConfirmationRequest, LeadershipCheck, LeadershipConfirmations, READ_WAIT_MS, ReadToken};
use odradek_wire::private::{ConfirmLeadershipRequest, ConfirmLeadershipResponse, LedPartition};
use tokio::sync::{Notify, oneshot};

use super::{Replication, TaskContext, sleep_for, time_until};
use crate::replicas::Replicas;

/// Maximum number of partitions in one request. A leader asks about partitions of `__consumer_offsets` that are being
/// read, of which there are 50 by default (`offsets.topic.num.partitions`); each costs a lock on the other broker.
pub const MAX_PARTITIONS: usize = 10_000;

/// Timeout of a request. It is repeated on a new connection, so that a read waits for two attempts.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(READ_WAIT_MS as u64 / 2);

/// The waiting reads.
#[derive(Debug, Default)]
pub(super) struct ReadBarrier {
    state: Mutex<State>,
    /// Notified when the next step may be due earlier.
    changed: Notify,
}

#[derive(Debug, Default)]
struct State {
    confirmations: LeadershipConfirmations,
    /// The callers of the reads in `confirmations`.
    readers: HashMap<ReadToken, oneshot::Sender<LeadershipCheck>>,
}

impl ReadBarrier {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect(super::POISONED)
    }
}

impl Replication {
    /// As [`crate::Replicator::confirm_leadership`].
    pub(super) fn add_read(
        self: &Arc<Self>,
        key: TopicIdPartition,
        leader_epoch: LeaderEpoch,
    ) -> oneshot::Receiver<LeadershipCheck> {
        let (sender, receiver) = oneshot::channel();
        // Without connections there is no confirmation; the dropped sender reports that.
        let Some(context) = self.context.get() else { return receiver };
        let Some(replicas) = context.replicas.upgrade() else { return receiver };
        {
            let mut state = self.read_barrier.lock();
            let token = state.confirmations.add_read(key, leader_epoch, replicas.clock.monotonic());
            state.readers.insert(token, sender);
        }
        self.advance(context, &replicas);
        self.read_barrier.changed.notify_one();
        receiver
    }

    /// Reports new metadata, which may change the replicas that have to confirm.
    pub(crate) fn leadership_changed(&self) {
        self.read_barrier.changed.notify_one();
    }

    /// Completes confirmed reads, sends the requests that are due, and returns the time until the next step.
    fn advance(self: &Arc<Self>, context: &TaskContext, replicas: &Replicas) -> Option<Duration> {
        let actions = {
            let mut state = self.read_barrier.lock();
            let State { confirmations, readers } = &mut *state;
            let actions = confirmations.next_actions(replicas.clock.monotonic(), |key, leader_epoch| {
                let mut quorum = replicas.replica(key)?.read_quorum(leader_epoch).ok()?;
                // A caller that needs no confirmation does not add a read.
                quorum.count = quorum.count.max(usize::from(!quorum.followers.is_empty()));
                Some(quorum)
            });
            for (token, confirmed) in &actions.finished {
                if let Some(reader) = readers.remove(token) {
                    // The client may have disconnected.
                    let _ = reader.send(*confirmed);
                }
            }
            actions
        };
        for request in actions.requests {
            context.spawn("read barrier", send(Arc::clone(self), context.clone(), request));
        }
        actions.due.map(|due| time_until(due, replicas.clock.as_ref()))
    }
}

/// Advances the read barrier when timeouts pass or the metadata changes.
pub(super) async fn run(replication: Arc<Replication>, context: TaskContext) {
    loop {
        let Some(replicas) = context.replicas.upgrade() else { return };
        let wait = replication.advance(&context, &replicas);
        drop(replicas);
        tokio::select! {
            biased;
            () = context.stopping.cancelled() => return,
            () = replication.read_barrier.changed.notified() => {}
            () = sleep_for(wait) => {}
        }
    }
}

async fn send(replication: Arc<Replication>, context: TaskContext, confirmation: ConfirmationRequest) {
    let partitions = confirmation.partitions.iter().take(MAX_PARTITIONS);
    let partitions = partitions.map(|(key, _)| LedPartition { topic_id: key.topic.0, partition: key.partition });
    let request = ConfirmLeadershipRequest { partitions: partitions.collect(), metadata_end: 0 };
    let response = tokio::select! {
        biased;
        () = context.stopping.cancelled() => return,
        response = context.client.confirm_leadership(confirmation.to, request, RESPONSE_TIMEOUT) => response,
    };
    let Some(replicas) = context.replicas.upgrade() else { return };
    let now = replicas.clock.monotonic();
    match response {
        Ok(response) => {
            let epochs = leader_epochs(&response);
            replication.read_barrier.lock().confirmations.handle_response(&confirmation, &epochs, now);
        }
        Err(error) => {
            tracing::debug!(broker = %confirmation.to, %error, "leadership confirmation failed; retrying");
            replication.read_barrier.lock().confirmations.handle_failure(&confirmation, now);
        }
    }
    replication.advance(&context, &replicas);
}

fn leader_epochs(response: &ConfirmLeadershipResponse) -> BTreeMap<TopicIdPartition, LeaderEpoch> {
    let epochs = response.partitions.iter().map(|known| {
        let key = TopicIdPartition { topic: TopicId(known.topic_id), partition: known.partition };
        (key, known.leader_epoch)
    });
    epochs.collect()
}
