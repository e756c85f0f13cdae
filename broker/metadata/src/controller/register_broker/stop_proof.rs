// SPDX-License-Identifier: Apache-2.0
//! Determines whether the logs of a restarted broker are known to be complete (docs/protocol/replication.md, "Proof of
//! a clean stop").

use super::RegisterBroker;
use crate::BrokerImage;
use crate::controller::previous_process::LogsAfterRestart;
use crate::controller::{ControllerSettings, PlantedBug};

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
    let same_kernel = !before.boot_id.is_empty() && before.boot_id == registration.boot_id;
    let last_run = before.last_unfenced_registration;
    if last_run.is_some_and(|record| registration.metadata_at_start.end <= record) {
        if settings.planted.has(PlantedBug::OlderCopyTrusted) && same_kernel {
            return LogsAfterRestart::Complete;
        }
        return LogsAfterRestart::OlderCopy;
    }
    if settings.planted.has(PlantedBug::StopProofNotChecked) {
        return LogsAfterRestart::Complete;
    }
    // A broker epoch is at least the offset of its registration, and lower than the offset of the next one.
    let stopped_after_last_run =
        registration.clean_shutdown_of.zip(last_run).is_some_and(|(stopped, record)| stopped >= record);
    if registration.clean_shutdown_of == Some(before.epoch) {
        LogsAfterRestart::Complete
    } else if same_kernel || stopped_after_last_run {
        LogsAfterRestart::Unconfirmed
    } else {
        LogsAfterRestart::MaybeIncomplete
    }
}
