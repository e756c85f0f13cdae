// SPDX-License-Identifier: Apache-2.0
//! Sends the ISR changes of all leaders on this broker to the controller, one request at a time, and reports each
//! outcome to its leader. Leaders learn of a committed change only from the metadata.
use std::sync::Arc;

use odradek_metadata::{AlterPartition, AlterPartitionReply};
use odradek_partition::IsrChangeOutcome;
use odradek_replication::{AlterPartitionBatch, AlterPartitionItem};

use super::{ControllerChannelError, Replication, TaskContext, sleep_for, time_until};
use crate::events::{self, ReplicaEvent};
use crate::replicas::Replicas;

pub(super) async fn run(replication: Arc<Replication>, context: TaskContext) {
    loop {
        let Some(replicas) = context.replicas.upgrade() else { return };
        let (batch, due) = {
            let mut alter_partitions = replication.alter_partitions();
            (alter_partitions.next_batch(replicas.clock.monotonic()), alter_partitions.due_at())
        };
        let Some(batch) = batch else {
            let wait = due.map(|due| time_until(due, replicas.clock.as_ref()));
            drop(replicas);
            tokio::select! {
                biased;
                () = context.stopping.cancelled() => return,
                () = replication.isr_change_submitted.notified() => {}
                () = sleep_for(wait) => {}
            }
            continue;
        };
        events::report(|| batch.items.iter().map(|item| ReplicaEvent::IsrChangeSent(item.key, item.change.clone())));
        let reply = match command(&replicas, &batch, context.controller.controller_epoch()) {
            Some(command) => tokio::select! {
                biased;
                () = context.stopping.cancelled() => return,
                reply = context.controller.alter_partition(command) => reply,
            },
            None => Err(ControllerChannelError("this broker is not registered".to_owned())),
        };
        replication.alter_partitions().clear_in_flight();
        report_outcomes(&replicas, batch, reply);
    }
}

/// `None` while the metadata has no registration of this broker.
fn command(replicas: &Replicas, batch: &AlterPartitionBatch, controller_epoch: i64) -> Option<AlterPartition> {
    let broker_epoch = replicas.image().broker(replicas.id)?.epoch;
    Some(batch.command(replicas.id, broker_epoch, controller_epoch))
}

fn report_outcomes(
    replicas: &Replicas,
    batch: AlterPartitionBatch,
    reply: Result<AlterPartitionReply, ControllerChannelError>,
) {
    let reply = reply.inspect_err(|error| tracing::debug!(%error, "ISR changes not accepted; retrying")).ok();
    if let Some(Err(error)) = &reply {
        tracing::debug!(%error, "ISR changes not accepted; retrying");
    }
    for (AlterPartitionItem { key, change }, outcome) in batch.outcomes(reply) {
        events::report(|| {
            (outcome == IsrChangeOutcome::Refused).then(|| ReplicaEvent::IsrChangeRejected(key, change.clone()))
        });
        if let Some(replica) = replicas.replica(key) {
            tracing::debug!(
                topic = %replica.topic, partition = replica.index, ?change, ?outcome,
                "ISR change completed"
            );
            replica.handle_isr_outcome(&change, outcome);
        }
    }
}
