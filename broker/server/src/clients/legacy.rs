// SPDX-License-Identifier: Apache-2.0
//! Admits the producers that send Produce 0 to 2, and makes them visible in the list of clients, the metrics and the log
//! (docs/protocol/client-contract.md, "Legacy producers").
//!
//! These clients do not name their library, and their responses have no field for an error message. So the broker's log is the
//! only place that can say why their records were rejected.
use std::sync::atomic::{AtomicBool, Ordering};

use odradek_net::ConnectionContext;
use odradek_net::limit_warnings::LimitWarnings;
use odradek_wire::ErrorCode;

use super::Clients;

/// The setting that admits legacy producers.
pub(super) const SETTING: &str = "legacy.produce.enable";

/// What a broker needs to know about legacy producers.
#[derive(Debug)]
pub(super) struct LegacyProducers {
    /// The current value of [`SETTING`].
    pub(super) is_enabled: AtomicBool,
    /// Lets each kind of line through once a minute for each account or address.
    logged: LimitWarnings<LogLine>,
}

#[derive(Debug, PartialEq, Eq, Hash)]
enum LogLine {
    Accepted,
    Disabled,
    InvalidRecords,
}

impl LegacyProducers {
    pub(super) fn new(is_enabled: bool) -> Self {
        Self { is_enabled: AtomicBool::new(is_enabled), logged: LimitWarnings::default() }
    }
}

impl Clients {
    /// Whether `legacy.produce.enable` is set.
    pub(crate) fn accepts_legacy_produce(&self) -> bool {
        self.legacy.is_enabled.load(Ordering::Relaxed)
    }

    /// Records a Produce request with a version from 0 to 2, and returns whether to handle it.
    pub(crate) fn admit_legacy_produce(&self, connection: &ConnectionContext, version: i16) -> bool {
        self.metrics.legacy_produce_requests[version as usize].inc();
        let listed = self.connections.get(connection);
        let is_first = listed.is_some_and(|listed| !listed.uses_legacy_produce.swap(true, Ordering::Relaxed));
        let (address, principal, client_id) = (connection.address, connection.principal(), connection.client_id());
        let is_accepted = self.accepts_legacy_produce();
        if !is_accepted && self.legacy.logged.admit(LogLine::Disabled, &connection.flow()) {
            tracing::warn!(
                %address, %principal, ?client_id, version,
                "rejected a legacy version of Produce, because {SETTING} is false; not logged again for a minute"
            );
        } else if is_accepted && is_first && self.legacy.logged.admit(LogLine::Accepted, &connection.flow()) {
            tracing::info!(%address, %principal, ?client_id, version, "client uses a legacy version of Produce");
        }
        is_accepted
    }

    /// Logs the error message that the response to a legacy producer cannot contain.
    pub(crate) fn log_legacy_rejection(&self, connection: &ConnectionContext, topic: &str, code: i16, error: &str) {
        if self.legacy.logged.admit(LogLine::InvalidRecords, &connection.flow()) {
            tracing::warn!(
                address = %connection.address, principal = %connection.principal(), client_id = ?connection.client_id(),
                topic, code = ErrorCode::from_code(code).map(ErrorCode::name), error,
                "rejected the records of a legacy producer; not logged again for a minute"
            );
        }
    }
}
