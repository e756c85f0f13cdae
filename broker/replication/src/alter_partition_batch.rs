// SPDX-License-Identifier: Apache-2.0
//! Converts a batch of ISR changes to the controller's command, and its reply to an outcome for each leader
//! (`AlterPartitionManager.scala`, `Partition.scala`). Must not send commands.

use std::collections::HashMap;

use odradek_metadata::{
    AlterPartition, AlterPartitionError, AlterPartitionReply, ProposedHandOver, ProposedPartition, ProposedReplica,
};
use odradek_model::{BrokerEpoch, BrokerId, ControllerEpoch, TopicIdPartition};
use odradek_partition::{HandOverProposal, IsrChangeOutcome, IsrMember};

use crate::{AlterPartitionBatch, AlterPartitionItem};

impl AlterPartitionBatch {
    /// The command, sent by broker `local` with its current broker epoch to the controller of `controller_epoch`.
    pub fn command(
        &self,
        local: BrokerId,
        broker_epoch: BrokerEpoch,
        controller_epoch: ControllerEpoch,
    ) -> AlterPartition {
        let member =
            |member: &IsrMember| ProposedReplica { broker_id: member.broker, broker_epoch: member.broker_epoch };
        let partitions = self.items.iter().map(|AlterPartitionItem { key, change }| ProposedPartition {
            key: *key,
            leader_epoch: change.leader_epoch,
            partition_epoch: change.partition_epoch,
            isr: change.in_sync.iter().map(member).collect(),
            // A leader that proposes an ISR has finished its own recovery.
            recovering: false,
            hand_over: change.hand_over.map(|proposal| match proposal {
                HandOverProposal::Complete(successor) => ProposedHandOver::Complete(successor),
                HandOverProposal::Cancel => ProposedHandOver::Cancel,
            }),
        });
        let (sequence, partitions) = (self.sequence, partitions.collect());
        AlterPartition { broker_id: local, broker_epoch, controller_epoch, sequence, partitions }
    }

    /// The outcome of each change. A change that the reply does not name is retried, as is the whole batch if it
    /// was refused or if there was no reply (`None`): the controller may have committed it.
    pub fn outcomes(self, reply: Option<AlterPartitionReply>) -> Vec<(AlterPartitionItem, IsrChangeOutcome)> {
        let outcomes: HashMap<TopicIdPartition, IsrChangeOutcome> = match reply {
            Some(Ok(outcomes)) => outcomes
                .into_iter()
                .map(|(key, outcome)| (key, outcome.as_ref().map_or_else(outcome_of, |_| IsrChangeOutcome::Accepted)))
                .collect(),
            Some(Err(_)) | None => HashMap::new(),
        };
        let with_outcome = |item: AlterPartitionItem| {
            let outcome = outcomes.get(&item.key).copied().unwrap_or(IsrChangeOutcome::Retry);
            (item, outcome)
        };
        self.items.into_iter().map(with_outcome).collect()
    }
}

/// What a refusal means for the leader (`Partition.scala`).
fn outcome_of(error: &AlterPartitionError) -> IsrChangeOutcome {
    match error {
        AlterPartitionError::IneligibleReplica(_) => IsrChangeOutcome::Refused,
        AlterPartitionError::UnknownTopicId
        | AlterPartitionError::UnknownPartition
        | AlterPartitionError::FencedLeaderEpoch { .. }
        | AlterPartitionError::NotLeader(_)
        | AlterPartitionError::StalePartitionEpoch { .. }
        | AlterPartitionError::IsrNotWithinReplicas
        | AlterPartitionError::IsrWithoutLeader
        | AlterPartitionError::RecoveringNotAlone
        | AlterPartitionError::RecoveringAfterRecovered
        | AlterPartitionError::NewLeaderElected => IsrChangeOutcome::AwaitMetadata,
        AlterPartitionError::NotController => IsrChangeOutcome::Retry,
    }
}

#[cfg(test)]
mod tests {
    use odradek_metadata::AlterPartitionRefusal;
    use odradek_partition::IsrChange;

    use super::*;
    use crate::fetcher_tests::key;

    fn batch() -> AlterPartitionBatch {
        let leader = IsrMember { broker: BrokerId(1), broker_epoch: None };
        let follower = IsrMember { broker: BrokerId(2), broker_epoch: Some(12) };
        let change = |epoch| IsrChange {
            leader_epoch: epoch,
            partition_epoch: epoch + 1,
            in_sync: vec![leader, follower],
            attempt: 1,
            hand_over: None,
        };
        let item = |partition| AlterPartitionItem { key: key(7, partition), change: change(partition) };
        AlterPartitionBatch { sequence: 5, items: (0..4).map(item).collect() }
    }

    #[test]
    fn a_command_has_the_broker_epochs_of_the_members() {
        let command = batch().command(BrokerId(1), 11, 3);
        assert_eq!((command.broker_id, command.broker_epoch, command.controller_epoch), (BrokerId(1), 11, 3));
        assert_eq!((command.sequence, command.partitions.len()), (5, 4));
        let second = &command.partitions[1];
        assert_eq!((second.key.partition, second.leader_epoch, second.partition_epoch), (1, 1, 2));
        let members: Vec<_> = second.isr.iter().map(|member| (member.broker_id.0, member.broker_epoch)).collect();
        assert_eq!((members, second.recovering), (vec![(1, None), (2, Some(12))], false));
    }

    #[test]
    fn a_change_without_an_outcome_is_retried() {
        let at = |partition| TopicIdPartition { topic: key(7, 0).topic, partition };
        let reply = vec![
            (at(0), Err(AlterPartitionError::NewLeaderElected)),
            (at(1), Err(AlterPartitionError::IneligibleReplica(BrokerId(2)))),
            (at(2), Err(AlterPartitionError::NotController)),
        ];
        let outcomes = |reply| batch().outcomes(reply).into_iter().map(|(_, outcome)| outcome).collect::<Vec<_>>();
        let mixed = [
            IsrChangeOutcome::AwaitMetadata,
            IsrChangeOutcome::Refused,
            IsrChangeOutcome::Retry,
            IsrChangeOutcome::Retry,
        ];
        assert_eq!(outcomes(Some(Ok(reply))), mixed);
        assert_eq!(outcomes(None), [IsrChangeOutcome::Retry; 4]);
        assert_eq!(outcomes(Some(Err(AlterPartitionRefusal::Superseded(5)))), [IsrChangeOutcome::Retry; 4]);
    }
}
