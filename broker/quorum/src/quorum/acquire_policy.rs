// SPDX-License-Identifier: Apache-2.0
//! Decides when a broker acquires the Lease (docs/protocol/coordination.md, "Acquiring the Lease"). The decision is a
//! pure function, and safety does not depend on it.

use odradek_model::{BrokerIncarnation, Voter};

use super::{VoterSet, promise_quorum};

/// The facts that the decision depends on.
#[derive(Clone, Copy, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts, none of which excludes another")]
pub(super) struct AcquireConditions<'a> {
    /// The holder in the Lease.
    pub(super) holder: Option<&'a BrokerIncarnation>,
    /// The voters in the Lease.
    pub(super) voters: &'a VoterSet,
    /// The deciding broker.
    pub(super) me: Voter,
    /// Whether its log has no records.
    pub(super) log_is_empty: bool,
    /// Whether the holder is a broker of the cluster.
    pub(super) holder_is_known: bool,
    /// Whether the broker is in contact with the controller.
    pub(super) in_contact: bool,
    /// Whether a probe did not reach the holder.
    pub(super) holder_is_unreachable: bool,
    /// Whether the Lease has not changed for its duration.
    pub(super) lease_expired: bool,
    /// Other voters that are not in contact with a controller either, by their responses to the pre-vote.
    pub(super) pre_votes: usize,
    /// Whether all known brokers were just asked for higher epochs, and each responded or is unreachable.
    pub(super) asked_all_brokers: bool,
}

/// The next step.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum AcquireDecision {
    /// Do not acquire the Lease now.
    Wait,
    /// Ask the other voters whether they are in contact with the controller.
    RequestPreVotes,
    /// Ask all known brokers for higher epochs.
    AskAllBrokers,
    /// Acquire the Lease.
    Acquire,
}

/// Decides whether to acquire the Lease.
pub(super) fn decide(conditions: &AcquireConditions<'_>) -> AcquireDecision {
    let voters = conditions.voters;
    let is_first_voter = voters.is_empty() && conditions.log_is_empty;
    if !is_first_voter && !voters.contains(&conditions.me) {
        return AcquireDecision::Wait;
    }
    let is_free = match conditions.holder {
        None => true,
        // Held by its own earlier process, or by itself although it did not see its write succeed.
        Some(holder) => holder.broker_id == conditions.me.broker_id || !conditions.holder_is_known,
    };
    let needs_pre_vote = voters.len() >= 3;
    // With these numbers of voters two promise quorums need not overlap. So promises alone do not show that the
    // Lease was rolled back to an epoch below one that was used (coordination.md, "Lease recovery").
    let asks_all_brokers = voters.len() < 3 || 2 * promise_quorum(voters.len()) <= voters.len();
    if !is_free {
        let has_evidence = needs_pre_vote || conditions.holder_is_unreachable || conditions.lease_expired;
        if conditions.in_contact || !has_evidence {
            return AcquireDecision::Wait;
        }
        if needs_pre_vote && conditions.pre_votes + 1 < promise_quorum(voters.len()) {
            return if asks_all_brokers { AcquireDecision::AskAllBrokers } else { AcquireDecision::RequestPreVotes };
        }
    }
    if asks_all_brokers && !conditions.asked_all_brokers {
        return AcquireDecision::AskAllBrokers;
    }
    AcquireDecision::Acquire
}

#[cfg(test)]
mod tests {
    use odradek_model::{BrokerId, DirectoryId};

    use super::*;

    fn voter(id: i32) -> Voter {
        Voter { broker_id: BrokerId(id), directory_id: DirectoryId(uuid::Uuid::from_u128(id as u128)) }
    }

    fn set(ids: &[i32]) -> VoterSet {
        ids.iter().map(|id| voter(*id)).collect()
    }

    fn holder(id: i32) -> BrokerIncarnation {
        BrokerIncarnation { broker_id: BrokerId(id), incarnation: "x".into() }
    }

    fn conditions<'a>(voters: &'a VoterSet, holder: Option<&'a BrokerIncarnation>) -> AcquireConditions<'a> {
        AcquireConditions {
            holder,
            voters,
            me: voter(1),
            log_is_empty: false,
            holder_is_known: true,
            in_contact: false,
            holder_is_unreachable: false,
            lease_expired: false,
            pre_votes: 0,
            asked_all_brokers: true,
        }
    }

    #[test]
    fn a_voter_acquires_a_free_lease_at_once_also_in_contact_with_a_controller() {
        let voters = set(&[1, 2, 3]);
        let (other, mine) = (holder(2), holder(1));
        for (holder, holder_is_known) in [(None, true), (Some(&mine), true), (Some(&other), false)] {
            let conditions = AcquireConditions { in_contact: true, holder_is_known, ..conditions(&voters, holder) };
            assert_eq!(decide(&conditions), AcquireDecision::Acquire, "{holder:?}");
            assert_eq!(decide(&AcquireConditions { me: voter(4), ..conditions }), AcquireDecision::Wait, "not a voter");
        }
        let four = set(&[1, 2, 3, 4]);
        let conditions = AcquireConditions { asked_all_brokers: false, ..conditions(&four, None) };
        assert_eq!(decide(&conditions), AcquireDecision::AskAllBrokers, "two promise quorums of four need not overlap");
    }

    #[test]
    fn only_a_broker_with_an_empty_log_becomes_the_first_voter() {
        let none = VoterSet::new();
        assert_eq!(decide(&conditions(&none, None)), AcquireDecision::Wait);
        let empty = AcquireConditions { log_is_empty: true, ..conditions(&none, None) };
        assert_eq!(decide(&empty), AcquireDecision::Acquire);
        assert_eq!(decide(&AcquireConditions { asked_all_brokers: false, ..empty }), AcquireDecision::AskAllBrokers);
    }

    #[test]
    fn three_or_more_voters_need_a_pre_vote_of_a_promise_quorum() {
        let other = holder(2);
        for (n, needed) in [(3, 2), (4, 2), (5, 3)] {
            let voters = set(&(1..=n).collect::<Vec<_>>());
            for pre_votes in 0..4 {
                let conditions = AcquireConditions { pre_votes, ..conditions(&voters, Some(&other)) };
                let expected = match n {
                    _ if pre_votes + 1 >= needed => AcquireDecision::Acquire,
                    4 => AcquireDecision::AskAllBrokers,
                    _ => AcquireDecision::RequestPreVotes,
                };
                assert_eq!(decide(&conditions), expected, "{n} voters, {pre_votes} pre-votes");
                assert_eq!(decide(&AcquireConditions { in_contact: true, ..conditions }), AcquireDecision::Wait);
            }
        }
    }

    #[test]
    fn one_or_two_voters_need_an_unreachable_holder_or_an_expired_lease() {
        let other = holder(2);
        let voters = set(&[1, 2]);
        let conditions = conditions(&voters, Some(&other));
        assert_eq!(decide(&conditions), AcquireDecision::Wait);
        let holder_is_unreachable = AcquireConditions { holder_is_unreachable: true, ..conditions };
        let lease_expired = AcquireConditions { lease_expired: true, ..conditions };
        for evidence in [holder_is_unreachable, lease_expired] {
            assert_eq!(decide(&evidence), AcquireDecision::Acquire);
            assert_eq!(decide(&AcquireConditions { in_contact: true, ..evidence }), AcquireDecision::Wait);
            assert_eq!(
                decide(&AcquireConditions { asked_all_brokers: false, ..evidence }),
                AcquireDecision::AskAllBrokers
            );
        }
    }
}
