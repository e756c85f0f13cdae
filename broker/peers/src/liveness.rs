// SPDX-License-Identifier: Apache-2.0
//! Checks whether another broker's process is alive and has applied the metadata up to a given offset.
//!
//! The check is a `ConfirmLeadershipRequest` that lists no partitions, and concurrent callers share one such request.
//! This module must not depend on why the callers check.
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_model::{BrokerId, Offset};
use odradek_wire::private::ConfirmLeadershipRequest;
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

use super::{PeerError, PeerLane, Peers};

/// Timeout of a check. A response takes one round trip and little work, well below a millisecond, and a broker that is
/// behind responds after 50 ms; a slow broker must not delay the callers.
const CHECK_TIMEOUT: Duration = Duration::from_millis(100);

/// How long a broker that did not respond is not checked again, unless a connection to it succeeds. So a paused or
/// partitioned broker costs callers at most a fiftieth of their time.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The last checks of one broker. Locked during a check.
#[derive(Debug, Default)]
struct LivenessCheck {
    /// When the last request was sent that the broker answered.
    succeeded_at: Option<Instant>,
    /// When the last request was sent that the broker did not answer.
    failed_at: Option<Instant>,
    /// The end of the metadata that the broker is known to have applied.
    applied_end: Offset,
}

/// The checks of all brokers, at most one entry for each.
#[derive(Debug, Default)]
pub(super) struct LivenessChecks(Mutex<HashMap<BrokerId, Arc<tokio::sync::Mutex<LivenessCheck>>>>);

impl LivenessChecks {
    fn check_of(&self, broker: BrokerId) -> Arc<tokio::sync::Mutex<LivenessCheck>> {
        Arc::clone(self.0.lock().entry(broker).or_default())
    }

    /// Allows the next check at once, since a connection to the broker succeeded.
    pub(super) fn allow_check(&self, broker: BrokerId) {
        let known = self.0.lock().get(&broker).cloned();
        // A check in progress records its own outcome.
        if let Some(mut check) = known.as_ref().and_then(|check| check.try_lock().ok()) {
            check.failed_at = None;
        }
    }

    pub(super) fn remove(&self, broker: BrokerId) {
        self.0.lock().remove(&broker);
    }
}

impl Peers {
    /// Waits until the broker has proved to be alive since this call and has applied the metadata below
    /// `metadata_end`, or is known to be lost ([`Self::lost_since`]), or cannot be checked: 200 ms at most. Returns
    /// false if the broker may be alive but has not applied that metadata yet.
    pub async fn check_alive(&self, broker: BrokerId, metadata_end: Offset) -> bool {
        let called_at = Instant::now();
        let check = self.liveness.check_of(broker);
        let Ok(mut check) = timeout_at(called_at + CHECK_TIMEOUT, check.lock()).await else { return false };
        let is_alive = check.succeeded_at.is_some_and(|at| at >= called_at) && check.applied_end >= metadata_end;
        let failed_recently = check.failed_at.is_some_and(|at| at.elapsed() < RECHECK_INTERVAL);
        if is_alive || failed_recently {
            return true;
        }
        let sent_at = Instant::now();
        let request = ConfirmLeadershipRequest { partitions: Vec::new(), metadata_end };
        let response = match self.call(broker, PeerLane::Liveness, &request, CHECK_TIMEOUT).await {
            Ok(response) => response,
            // No request was sent. The address of a new broker follows soon.
            Err(PeerError::NoAddress(_)) => return true,
            Err(_) => {
                check.failed_at = Some(sent_at);
                return true;
            }
        };
        let applied_end = if response.is_behind { check.applied_end } else { metadata_end.max(check.applied_end) };
        *check = LivenessCheck { succeeded_at: Some(sent_at), failed_at: None, applied_end };
        !response.is_behind
    }
}
