// SPDX-License-Identifier: Apache-2.0
//! The bugs that tests plant in this crate, to prove that their checks find them. A release contains none of them.

/// A bug in the registry's leader.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PlantedBug {
    /// The leader trusts the election, and writes without a producer epoch.
    NoFencing,
    /// A new leader gets an epoch, but writes no NOOP before it decides.
    NoNoop,
    /// A new leader decides before it has read up to its NOOP.
    NoopNotAwaited,
    /// The leader replies, and decides the next command, before it has read its own records.
    WriteNotAwaited,
    /// A write with an unknown outcome counts as not written.
    UnknownOutcomeIgnored,
    /// The leader lets its transactional id expire.
    NoRenewal,
    /// The leader writes with the last epochs of a producer id.
    LastEpochsUsed,
    /// A registration is written although its subject has changed since the checks.
    StaleCheckAccepted,
    /// A permanent delete leaves no record of the highest id.
    HighestIdForgotten,
}

/// The planted bug that is switched on, if any.
pub(crate) type Planted = odradek_model::Planted<PlantedBug>;
