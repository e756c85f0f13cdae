// SPDX-License-Identifier: Apache-2.0
//! Pure functions that compute the quorum sizes, and the offset up to which the voters' acknowledgements commit the log
//! (docs/protocol/coordination.md, "Quorum sizes").

use std::collections::BTreeSet;

use odradek_model::{Offset, Voter};

/// Voters of one metadata log. Five survive two failures at once; with more, each commit would wait for more fsyncs.
pub const MAX_VOTERS: usize = 5;

/// A set of voters of the metadata log.
pub type VoterSet = BTreeSet<Voter>;

/// How many voters must have fsynced a record: all of one or two, else a majority.
pub fn commit_quorum(voters: usize) -> usize {
    if voters <= 2 { voters } else { voters / 2 + 1 }
}

/// How many voters must promise an epoch, so that at least one of them has each committed record.
///
/// # Panics
/// Without voters.
pub fn promise_quorum(voters: usize) -> usize {
    assert!(voters > 0, "a promise quorum needs voters");
    voters - commit_quorum(voters) + 1
}

/// The end offset that a commit quorum of each set has acknowledged; 0 without sets. `end_of` returns the acknowledged
/// end of one voter.
pub(super) fn quorum_end<'a>(
    sets: impl IntoIterator<Item = &'a VoterSet>,
    end_of: impl Fn(&Voter) -> Offset,
) -> Offset {
    let reached = |set: &VoterSet| {
        let mut ends: Vec<Offset> = set.iter().map(&end_of).collect();
        ends.sort_unstable_by(|a, b| b.cmp(a));
        ends.get(commit_quorum(set.len()).wrapping_sub(1)).copied().unwrap_or(0)
    };
    sets.into_iter().map(reached).min().unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use odradek_model::{BrokerId, DirectoryId};

    use super::*;

    fn voter(id: i32) -> Voter {
        Voter { broker_id: BrokerId(id), directory_id: DirectoryId(uuid::Uuid::from_u128(id as u128)) }
    }

    #[test]
    fn quorum_sizes_match_the_protocol_and_quorums_overlap() {
        let table: Vec<_> = (1..=5).map(|n| (commit_quorum(n), promise_quorum(n))).collect();
        assert_eq!(table, [(1, 1), (2, 1), (2, 2), (3, 2), (3, 3)]);
        for n in 1..=MAX_VOTERS {
            assert!(commit_quorum(n) + promise_quorum(n) > n, "{n} voters: the quorums share a voter");
        }
    }

    #[test]
    fn a_record_is_committed_by_a_quorum_of_each_set() {
        let ends = [9, 7, 5, 3, 1];
        let end_of = |voter: &Voter| ends[voter.broker_id.0 as usize];
        let set = |ids: &[i32]| ids.iter().map(|id| voter(*id)).collect::<VoterSet>();
        for (ids, end) in [(&[0][..], 9), (&[0, 4], 1), (&[0, 1, 2], 7), (&[0, 1, 2, 3], 5), (&[0, 1, 2, 3, 4], 5)] {
            assert_eq!(quorum_end([&set(ids)], end_of), end, "{ids:?}");
        }
        assert_eq!(quorum_end([&set(&[0, 1, 2]), &set(&[0, 4])], end_of), 1, "both sets need a quorum");
        assert_eq!(quorum_end([], end_of), 0);
    }
}
