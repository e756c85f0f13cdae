// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the producer.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// A partition keeps its producer id and sequence after a batch with an unknown outcome.
    ProducerIdKept,
}

/// The planted bug that is switched on, if any.
pub(super) type Planted = odradek_model::Planted<PlantedBug>;
