// SPDX-License-Identifier: Apache-2.0
//! Decides what a leader does if it lacks the records that it has to upload next.
//!
//! The tiered range is final, so a gap in it loses these records on every replica. A leader therefore hands the partition
//! over to a replica that has any of them, and uploads a gap only as the last resort. Consumers pass a gap without an
//! error, so damage never becomes one: as in any log, it stays until it is repaired or a person gives the records up.

use std::fmt;
use std::ops::Range;

use odradek_model::{BrokerId, Offset};

use super::LeaderFacts;

/// Why a leader cannot upload from an offset.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MissingReason {
    /// The local log begins only at this offset.
    BelowLocalStart(Offset),
    /// The local log is damaged up to this offset.
    Damaged(Offset),
    /// Damage prevents the upload, but the records are not lost. For example, the marker of their transaction may be damaged.
    Unreadable,
    /// The leader has to replace the chain because of compaction, but its log begins above the log start.
    NeededForNewChain,
}

/// Records that a leader has to upload next, but lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct MissingRecords {
    /// The committed generation of the partition.
    pub generation: u32,
    /// The first missing offset.
    pub offset: Offset,
    /// Why it is missing.
    pub reason: MissingReason,
}

impl MissingRecords {
    pub(super) fn at(offset: Offset, facts: &LeaderFacts<'_>) -> Option<Self> {
        // A new chain must have no gap where the committed chain has records.
        let is_uploaded = offset < facts.state.tiered_end();
        let reason = if offset < facts.local_start.0 {
            if is_uploaded {
                MissingReason::NeededForNewChain
            } else {
                MissingReason::BelowLocalStart(facts.local_start.0)
            }
        } else if let Some(range) = facts.damage.iter().find(|range| range.contains(&offset)) {
            if is_uploaded { MissingReason::Unreadable } else { MissingReason::Damaged(range.end) }
        } else if facts.has_failed_build && !facts.damage.is_empty() {
            // Without damage the build might fail on every replica, and they would hand the partition back and forth.
            MissingReason::Unreadable
        } else {
            return None;
        };
        Some(Self { generation: facts.state.generation, offset, reason })
    }

    /// The end of the gap that would replace the records.
    pub(super) fn gap_end(&self) -> Option<Offset> {
        match self.reason {
            MissingReason::BelowLocalStart(end) => Some(end),
            MissingReason::Damaged(_) | MissingReason::Unreadable | MissingReason::NeededForNewChain => None,
        }
    }
}

impl fmt::Display for MissingRecords {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let offset = self.offset;
        match self.reason {
            MissingReason::BelowLocalStart(end) => {
                write!(formatter, "the leader lacks offsets {offset} to {}", end - 1)
            }
            MissingReason::Damaged(end) => {
                write!(formatter, "offsets {offset} to {} are damaged on the leader", end - 1)
            }
            MissingReason::Unreadable => {
                write!(formatter, "the leader's damaged log cannot be read from offset {offset}")
            }
            MissingReason::NeededForNewChain => write!(
                formatter,
                "compaction has removed tombstones that the bucket lacks, and the leader cannot upload the log \
                 again from offset {offset}"
            ),
        }
    }
}

/// What another assigned replica has reported.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ReplicaAnswer {
    /// The broker of the replica.
    pub broker: BrokerId,
    /// Whether the replica is in the ISR and its broker is active.
    pub is_electable: bool,
    /// Whether some of its offsets cannot be read. Only a survey asks for that.
    pub is_damaged: bool,
    /// The offsets of its local log. `None` if it has not answered or is damaged, which leaves open what it has.
    pub offsets: Option<Range<Offset>>,
}

/// The result of an inquiry.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Verdict {
    /// The records may still appear, so the leader asks again later.
    Wait,
    /// This replica has some or all of the records, and should lead.
    HandOver(BrokerId),
    /// The bucket has the records, so the metadata has lost their commit.
    Conflict {
        /// The id for the conflict.
        id: i64,
    },
    /// The bucket has some or all of the records, and a person has to adopt them or give them up.
    AwaitApproval {
        /// The value of `remote.log.adopt.stall.id` that approves the adoption.
        id: i64,
    },
    /// The leader continues without the records.
    GiveUp,
}

/// The search for records that a leader lacks.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inquiry {
    /// The records.
    pub missing: MissingRecords,
    /// Whether `remote.log.gap.delay.ms` has passed.
    pub has_waited: bool,
}

impl Inquiry {
    /// Decides by one answer for each other assigned replica. The caller has to search the bucket before it gives up records
    /// below the local start.
    pub fn judge(&self, answers: &[ReplicaAnswer]) -> Verdict {
        let missing = self.missing;
        let end = missing.gap_end().unwrap_or(missing.offset.saturating_add(1));
        let first_present = |offsets: &Range<Offset>| {
            let first = offsets.start.max(missing.offset);
            (first < offsets.end.min(end)).then_some(first)
        };
        let electable = answers.iter().filter(|answer| answer.is_electable);
        let best = electable.filter_map(|answer| Some((first_present(answer.offsets.as_ref()?)?, answer.broker))).min();
        if let Some((_, broker)) = best {
            return Verdict::HandOver(broker);
        }
        let lacks =
            |answer: &ReplicaAnswer| answer.offsets.as_ref().is_some_and(|offsets| first_present(offsets).is_none());
        let is_damaged = matches!(missing.reason, MissingReason::Damaged(_) | MissingReason::Unreadable);
        if !is_damaged && (self.has_waited || answers.iter().all(lacks)) { Verdict::GiveUp } else { Verdict::Wait }
    }

    /// Decides about records that no replica provides, but that are in objects outside the committed chain.
    ///
    /// In generation 1 the partition has always been tiered, so replicas have deleted only committed records, and the
    /// metadata must have lost a commit. After a switch, the leader may have deleted them earlier, and their uploader may
    /// have left before its commit. Any tenant can switch a topic, so that blocks only this partition until a person
    /// decides. So do objects that cover only a part of the records. `approved_id` is `remote.log.adopt.stall.id`.
    pub fn judge_uncommitted_objects(&self, covers_all: bool, id: i64, approved_id: i64) -> Verdict {
        if (self.missing.generation == 1 && covers_all) || id == approved_id {
            Verdict::Conflict { id }
        } else {
            Verdict::AwaitApproval { id }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn judge(reason: MissingReason, has_waited: bool, answers: &[(bool, Option<Range<Offset>>)]) -> Verdict {
        let answers: Vec<_> = (1..)
            .zip(answers.iter().cloned())
            .map(|(id, (is_electable, offsets))| ReplicaAnswer {
                broker: BrokerId(id),
                is_electable,
                is_damaged: false,
                offsets,
            })
            .collect();
        Inquiry { missing: MissingRecords { generation: 1, offset: 10, reason }, has_waited }.judge(&answers)
    }

    #[test]
    fn uncommitted_objects_are_never_given_up_and_cause_a_conflict_only_with_proof_or_approval() {
        let verdicts = |generation, covers_all, approved_id| {
            let missing = MissingRecords { generation, offset: 10, reason: MissingReason::BelowLocalStart(50) };
            [false, true]
                .map(|has_waited| Inquiry { missing, has_waited }.judge_uncommitted_objects(covers_all, 7, approved_id))
        };
        assert_eq!(verdicts(1, true, 0), [Verdict::Conflict { id: 7 }; 2]);
        for (generation, covers_all) in [(1, false), (2, false), (2, true)] {
            assert_eq!(verdicts(generation, covers_all, 6), [Verdict::AwaitApproval { id: 7 }; 2]);
            assert_eq!(verdicts(generation, covers_all, 7), [Verdict::Conflict { id: 7 }; 2]);
        }
    }

    #[test]
    fn the_in_sync_replica_with_the_most_records_takes_over() {
        let answers = [(false, Some(0..90)), (true, Some(30..90)), (true, Some(20..90))];
        assert_eq!(judge(MissingReason::BelowLocalStart(50), true, &answers), Verdict::HandOver(BrokerId(3)));
        // A part of the records is not enough for a new chain.
        assert_eq!(judge(MissingReason::NeededForNewChain, false, &answers[1..]), Verdict::GiveUp);
    }

    #[test]
    fn records_are_given_up_only_with_proof_or_after_the_delay() {
        let reason = MissingReason::BelowLocalStart(50);
        assert_eq!(judge(reason, false, &[(true, Some(50..90)), (false, Some(0..10))]), Verdict::GiveUp);
        for doubt in [(true, None), (false, Some(0..11))] {
            let answers = [(true, Some(50..90)), doubt];
            assert_eq!(judge(reason, false, &answers), Verdict::Wait);
            assert_eq!(judge(reason, true, &answers), Verdict::GiveUp);
        }
    }

    #[test]
    fn damaged_records_are_never_given_up() {
        for reason in [MissingReason::Damaged(50), MissingReason::Unreadable] {
            assert_eq!(judge(reason, true, &[]), Verdict::Wait);
            // As the leader, this replica would upload a gap before its first record.
            assert_eq!(judge(reason, true, &[(true, Some(20..90))]), Verdict::Wait);
            assert_eq!(judge(reason, false, &[(true, Some(10..90))]), Verdict::HandOver(BrokerId(1)));
        }
    }
}
