// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the code that all coordinators share.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum PlantedBug {
    /// A coordinator stays loaded while another broker leads its journal, and serves again in a later leader epoch.
    StaysAfterOtherLeader,
}

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
