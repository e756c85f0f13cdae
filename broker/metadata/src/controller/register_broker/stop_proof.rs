// SPDX-License-Identifier: Apache-2.0
//! Whether the logs of a restarted broker are known to be complete (docs/protocol/replication.md, "Proof of a clean
//! stop").

use super::RegisterBroker;
use crate::BrokerImage;
use crate::controller::{ControllerSettings, PlantedBug};

/// What the controller knows about the logs of a broker that registers again.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(in crate::controller) enum LogsAfterRestart {
    /// All records are there. Either the clean-shutdown marker names the previous registration, or the data folder
    /// and the kernel's boot id are unchanged: a killed process loses nothing that it has written.
    Complete,
    /// The data folder is the same, but records that were not fsynced may be lost. Topics that fsync each record
    /// (`flush.messages=1`) are complete.
    MaybeIncomplete,
    /// The data folder is another one, or the broker was not registered before.
    Lost,
}

/// Compares a registration with the previous one of the same broker.
pub(in crate::controller) fn logs_after_restart(
    settings: &ControllerSettings,
    before: Option<&BrokerImage>,
    registration: &RegisterBroker,
) -> LogsAfterRestart {
    let Some(before) = before else {
        return LogsAfterRestart::Lost;
    };
    if before.directory_id != registration.directory_id {
        return LogsAfterRestart::Lost;
    }
    let clean_stop = registration.clean_shutdown_of == Some(before.epoch);
    let same_kernel = !before.boot_id.is_empty() && before.boot_id == registration.boot_id;
    if clean_stop || same_kernel || settings.has(PlantedBug::StopProofNotChecked) {
        LogsAfterRestart::Complete
    } else {
        LogsAfterRestart::MaybeIncomplete
    }
}
