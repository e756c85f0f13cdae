// SPDX-License-Identifier: Apache-2.0
//! Limits how fast a tenant can change ACLs by editing its Users and Teams.
//!
//! The brokers exempt the operator from the rate of their audit log, so a tenant could otherwise flood that log through it.
//! Revocations are never delayed.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use odradek_plan::user::status::UserOutcome;
use parking_lot::Mutex;

/// Each change causes two or three lines, so this is about the rate of one account in the audit log.
const TIME_PER_CHANGE: Duration = Duration::from_millis(25);
/// The time of 8,000 changes, which a namespace may make at once. That is enough for 1,000 new Users with the role Writer.
const BURST: Duration = Duration::from_secs(200);

/// For each namespace with recent changes, the time until which they have used up its rate.
#[derive(Debug, Default)]
pub struct AclChanges(Mutex<HashMap<String, Instant>>);

impl AclChanges {
    /// Fails if the namespace has to wait before further changes.
    pub(crate) fn check(&self, namespace: &str, now: Instant) -> Result<(), UserOutcome> {
        if self.0.lock().get(namespace).is_none_or(|until| *until <= now + BURST) {
            return Ok(());
        }
        let message = "this namespace has changed thousands of access control lists in the last minutes; the operator applies \
                       further changes after a pause";
        Err(UserOutcome::Retrying { reason: "TooManyChanges", message: message.into() })
    }

    /// Counts ACLs that were created or deleted.
    pub(crate) fn add(&self, namespace: &str, count: usize, now: Instant) {
        let mut all = self.0.lock();
        all.retain(|_, until| *until > now);
        *all.entry(namespace.to_owned()).or_insert(now) += TIME_PER_CHANGE * count as u32;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_namespace_waits_after_its_burst_and_delays_no_other() {
        let (changes, now) = (AclChanges::default(), Instant::now());
        changes.add("a", 8000, now);
        assert!(changes.check("a", now).is_ok());
        changes.add("a", 40, now);
        assert!(changes.check("a", now).is_err() && changes.check("b", now).is_ok());
        assert!(changes.check("a", now + Duration::from_secs(1)).is_ok());
    }
}
