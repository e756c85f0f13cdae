// SPDX-License-Identifier: Apache-2.0
//! How far a replica has got with recovering the end that a start has cut off its damaged log.

/// The progress of a replica whose log has cut files (docs/protocol/log.md, "Ends that were cut off"). Elections wait for it,
/// because these files may hold the only copy of acknowledged records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum EndRecovery {
    /// The replica has not yet tried all sources that are available now, or has to repair further damage first.
    Running,
    /// The log has no known damage, but cannot grow for now, because a broker does not answer or the volume fails.
    Waiting,
    /// The log has no known damage, and contains all that its sources can supply.
    Finished,
}
