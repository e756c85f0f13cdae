// SPDX-License-Identifier: Apache-2.0
//! Executes elections and reassignments, and waits for the hand-overs that they request. The controller replies as soon as it has
//! asked the leaders, but Kafka's clients expect that a leader has changed when they get their response.
use std::time::Duration;

use odradek_metadata::{
    AlterReassignments, ElectLeaders, ElectLeadersError, ElectionKind, Image, PartitionImage, ReassignmentError,
    TypedCommand,
};
use odradek_model::{Offset, TopicIdPartition};
use odradek_net::Flow;
use odradek_peers::controller::ControllerError;
use tokio::time::{Instant, timeout_at};

use super::{Cluster, controller_change};

/// Twice the time in which a leader completes or cancels a hand-over, and well below the timeout of a forwarded request.
const HAND_OVER_TIMEOUT: Duration = Duration::from_secs(8);

impl Cluster {
    /// Like [`Self::execute`], but a preferred election succeeds only once the preferred replica leads.
    pub(crate) async fn elect_leaders(
        &self,
        client: Flow,
        command: ElectLeaders,
    ) -> Result<<ElectLeaders as TypedCommand>::Reply, ControllerError> {
        if command.kind == ElectionKind::Unclean {
            return self.execute(Some(client), command).await;
        }
        let committed =
            self.controller.execute_for(Some(client), command).await.inspect_err(controller_change::note)?;
        let mut outcomes = committed.reply;
        let requested = outcomes.iter().filter(|(_, outcome)| outcome.is_ok());
        let requested = requested.map(|((topic, index), _)| (topic.as_str(), *index)).collect();
        self.await_hand_overs(committed.end, requested).await;
        let image = self.image();
        for ((topic, index), outcome) in outcomes.iter_mut().filter(|(_, outcome)| outcome.is_ok()) {
            *outcome = match partition_of(&image, topic, *index) {
                _ if image.end_offset() < committed.end => Err(ElectLeadersError::HandOverInProgress),
                None => Err(ElectLeadersError::UnknownTopic),
                Some(partition) if partition.has_preferred_leader() => Ok(()),
                Some(partition) if partition.hand_over.is_some() => Err(ElectLeadersError::HandOverInProgress),
                Some(partition) => Err(ElectLeadersError::HandOverCancelled(partition.preferred_leader())),
            };
        }
        Ok(outcomes)
    }

    /// Like [`Self::execute`], but a reassignment that only needs a hand-over is usually complete on return. Entries that had to
    /// wait for a hand-over are repeated once.
    pub(crate) async fn alter_reassignments(
        &self,
        client: Flow,
        mut command: AlterReassignments,
    ) -> Result<Vec<Result<(), ReassignmentError>>, ControllerError> {
        let committed = self
            .controller
            .execute_for(Some(client.clone()), command.clone())
            .await
            .inspect_err(controller_change::note)?;
        let mut outcomes = committed.reply;
        let is_deferred = |outcome: &Result<(), ReassignmentError>| *outcome == Err(ReassignmentError::HandingOver);
        let changed =
            command.reassignments.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok() || is_deferred(outcome));
        let changed = changed.map(|(entry, _)| (entry.topic.as_str(), entry.partition)).collect();
        self.await_hand_overs(committed.end, changed).await;
        let mut first_outcomes = outcomes.iter();
        command.reassignments.retain(|_| first_outcomes.next().is_some_and(is_deferred));
        if !command.reassignments.is_empty() {
            let repeated = self.execute(Some(client), command).await?;
            for (outcome, repeated) in outcomes.iter_mut().filter(|outcome| is_deferred(outcome)).zip(repeated) {
                *outcome = repeated;
            }
        }
        Ok(outcomes)
    }

    /// Waits until this broker has applied the metadata below `end`, and the hand-overs of these partitions have ended. Returns
    /// after [`HAND_OVER_TIMEOUT`] at the latest.
    async fn await_hand_overs(&self, end: Offset, mut partitions: Vec<(&str, i32)>) {
        let (deadline, mut applied) = (Instant::now() + HAND_OVER_TIMEOUT, self.metadata.applied());
        loop {
            if *applied.borrow_and_update() >= end {
                let image = self.image();
                partitions.retain(|(topic, index)| {
                    partition_of(&image, topic, *index).is_some_and(|found| found.hand_over.is_some())
                });
                if partitions.is_empty() {
                    return;
                }
            }
            if !matches!(timeout_at(deadline, applied.changed()).await, Ok(Ok(()))) {
                return;
            }
        }
    }
}

fn partition_of<'a>(image: &'a Image, topic: &str, index: i32) -> Option<&'a PartitionImage> {
    image.partition(TopicIdPartition { topic: image.topic(topic)?.id, partition: index }).map(AsRef::as_ref)
}
