// SPDX-License-Identifier: Apache-2.0
//! Implements the ports through which `odradek-mirroring-tasks` reaches the logs and the group coordinators.
mod logs;
mod offsets;

pub(crate) use self::logs::Logs;
pub(crate) use self::offsets::OffsetCopier;
