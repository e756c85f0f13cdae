// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the handling of requests.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PlantedBug {
    /// A broker delivers jobs after a stall without checking that it still leads their partition.
    StallIgnored,
    /// A queue finishes the jobs that tiered storage has not loaded yet, as if their offsets had no records.
    PendingTakenForEmpty,
    /// A queue uses batches without verifying their checksums.
    JobChecksumsIgnored,
    /// A broker serves clients before the restore of its cluster has ended.
    ClientsDuringRestore,
    /// The fetches of followers count as load, so that the copy of a partition makes its leader look busy.
    CopiesCountedAsLoad,
    /// A change of settings is acknowledged as soon as the controller's broker has applied it.
    AcknowledgedBeforeApplied,
    /// Retention and compaction trust the broker's own metadata, however old it is.
    DeletesWithoutCatchingUp,
    /// The controller decides about a forwarded request without the groups of its client.
    EnvelopeWithoutGroups,
    /// A connection keeps the groups of its first token after a reauthentication.
    OldGroupsKept,
    /// A change is executed before its first line in the audit log is written.
    BegunWrittenLate,
}
