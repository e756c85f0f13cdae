// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug that loses records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// After a takeover, an instance without a commit starts at the new end of the partition.
    LatestResolvedAgain,
    /// An automatic commit covers records before the caller has them.
    CommitBeforeDelivery,
    /// The producer keeps its id and sequence after a batch with an unknown outcome.
    ProducerIdKept,
}

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
