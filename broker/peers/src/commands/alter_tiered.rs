// SPDX-License-Identifier: Apache-2.0
//! Converts the proposals for tiered partitions to and from the request AlterTiered.
use bytes::Bytes;
use odradek_metadata::records::{RecordBody, TieredPartitionRecord};
use odradek_metadata::{AlterTiered, MAX_TIERED_PROPOSALS, Record, TieredChange, TieredProposal};
use odradek_model::{BrokerId, BucketState, TopicId, TopicIdPartition};
use odradek_wire::private::{AlterTieredRequest, ProposedTieredChange};

use super::MalformedMessage;

const COMMIT: i8 = 1;
const HAND_OVER: i8 = 2;
const CONFLICT: i8 = 3;

/// Maximum size of an encoded state. It takes about 300 bytes with the largest numbers, and the rest is for later fields.
const MAX_STATE_BYTES: usize = 1024;

pub(crate) fn alter_tiered_request(command: &AlterTiered) -> AlterTieredRequest {
    let proposals = command.proposals.iter().map(|proposal| {
        let common = ProposedTieredChange {
            topic_id: proposal.key.topic.0,
            partition: proposal.key.partition,
            leader_epoch: proposal.leader_epoch,
            partition_epoch: proposal.partition_epoch,
            state_version: proposal.version,
            ..ProposedTieredChange::default()
        };
        match &proposal.change {
            TieredChange::Commit(state) => {
                let mut encoded = Vec::new();
                Record::from(TieredPartitionRecord::new(proposal.key, state)).encode(&mut encoded);
                ProposedTieredChange { kind: COMMIT, state: Bytes::from(encoded), ..common }
            }
            TieredChange::HandOver(to) => ProposedTieredChange { kind: HAND_OVER, new_leader: to.0, ..common },
            TieredChange::Conflict { id } => ProposedTieredChange { kind: CONFLICT, conflict_id: *id, ..common },
        }
    });
    AlterTieredRequest {
        broker_id: command.broker_id.0,
        broker_epoch: command.broker_epoch,
        proposals: proposals.collect(),
    }
}

/// The command in a leader's request.
///
/// # Errors
/// Fails if the request contains too many proposals, a change of an unknown kind, or a malformed state.
pub fn decode_alter_tiered_request(request: &AlterTieredRequest) -> Result<AlterTiered, MalformedMessage> {
    if request.proposals.len() > MAX_TIERED_PROPOSALS {
        return Err(MalformedMessage("number of proposals"));
    }
    let proposals = request.proposals.iter().map(decode_proposal).collect::<Result<_, _>>()?;
    Ok(AlterTiered { broker_id: BrokerId(request.broker_id), broker_epoch: request.broker_epoch, proposals })
}

fn decode_proposal(proposed: &ProposedTieredChange) -> Result<TieredProposal, MalformedMessage> {
    let change = match proposed.kind {
        COMMIT => TieredChange::Commit(decode_state(&proposed.state).ok_or(MalformedMessage("tiered state"))?),
        HAND_OVER => TieredChange::HandOver(BrokerId(proposed.new_leader)),
        CONFLICT => TieredChange::Conflict { id: proposed.conflict_id },
        _ => return Err(MalformedMessage("kind of change")),
    };
    let key = TopicIdPartition { topic: TopicId(proposed.topic_id), partition: proposed.partition };
    let ProposedTieredChange { leader_epoch, partition_epoch, state_version: version, .. } = *proposed;
    Ok(TieredProposal { key, leader_epoch, partition_epoch, version, change })
}

fn decode_state(mut bytes: &[u8]) -> Option<BucketState> {
    if bytes.len() > MAX_STATE_BYTES {
        return None;
    }
    match Record::decode(&mut bytes).ok()?.body {
        RecordBody::TieredPartition(record) if bytes.is_empty() => record.state().ok(),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::{BucketPhase, LogStart, TieredObjects, TieredPhase};

    use super::*;

    fn command() -> AlterTiered {
        let objects = Some(TieredObjects { end_epoch: -1, ..TieredObjects::default() });
        let state = BucketState {
            phase: BucketPhase::Tiered(TieredPhase::Active),
            generation: 1,
            version: 3,
            log_start: LogStart(4),
            objects,
        };
        let key = TopicIdPartition { topic: TopicId(uuid::Uuid::from_u128(5)), partition: 6 };
        let changes =
            [TieredChange::Commit(state), TieredChange::HandOver(BrokerId(7)), TieredChange::Conflict { id: 8 }];
        let proposals = changes
            .map(|change| TieredProposal { key, leader_epoch: 9, partition_epoch: 12, version: 2, change })
            .into();
        AlterTiered { broker_id: BrokerId(10), broker_epoch: 11, proposals }
    }

    #[test]
    fn proposals_survive_a_round_trip() {
        assert_eq!(decode_alter_tiered_request(&alter_tiered_request(&command())), Ok(command()));
    }

    #[test]
    fn malformed_requests_are_rejected() {
        let edits: [fn(&mut AlterTieredRequest); 4] = [
            |request| request.proposals[0].kind = 0,
            |request| request.proposals[0].state.truncate(5),
            |request| request.proposals[1].kind = COMMIT,
            |request| request.proposals = vec![request.proposals[1].clone(); MAX_TIERED_PROPOSALS + 1],
        ];
        for edit in edits {
            let mut request = alter_tiered_request(&command());
            edit(&mut request);
            assert!(decode_alter_tiered_request(&request).is_err());
        }
    }
}
