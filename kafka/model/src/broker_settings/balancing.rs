// SPDX-License-Identifier: Apache-2.0
//! The broker settings for balancing by load. Brokers pass them on to the operator in their load reports.

use super::setting::{BrokerSetting, for_all_brokers, obeyed};
use crate::SettingKind;

/// The broker setting for the load by which a broker may exceed the mean without a move, a warning or an alert.
pub const BALANCE_MIN_LOAD: &str = "balance.min.load";
/// The broker setting that shortens all durations of balancing, for tests and demonstrations.
pub const BALANCE_TIME_DIVISOR: &str = "balance.time.divisor";

pub(super) const SETTINGS: &[BrokerSetting] = &[
    for_all_brokers(obeyed(
        BALANCE_MIN_LOAD,
        SettingKind::Long { min: 0 },
        "50000000",
        "Load by which a broker must exceed the brokers' mean before anything moves or is reported. Load \
         is a cost in bytes per second that includes replication and 16 KiB for each write or read. The \
         default takes roughly a tenth of a core. Not in Kafka.",
    )),
    obeyed(
        BALANCE_TIME_DIVISOR,
        SettingKind::Int { min: 1, max: 3600 },
        "1",
        "Divides all averaging windows, intervals and cooldowns of balancing. It is meant for tests and \
         demonstrations, and must be the same on all brokers. Not in Kafka.",
    ),
];
