// SPDX-License-Identifier: Apache-2.0
//! Limits the rate of logins with a wrong password. The brokers see all callers under the service's address, so only
//! the service can tell callers apart.
//!
//! An account is never locked. Attempts are counted per pair of user name and address, and separately for each browser
//! that has logged in with that name before (OWASP's "device cookies"). An attacker behind the same proxy therefore
//! cannot lock such a browser out.

use std::collections::HashMap;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// Wrong passwords in a row. More than the logins of one address at a time, which count until they succeed.
const BURST: u32 = 10;
/// The time after which another attempt is allowed: 2,880 guesses a day.
const INTERVAL: Duration = Duration::from_secs(30);
/// Keys with failures, 48 bytes each. A failure is kept for one interval, and brokers refuse 160 logins a second, so
/// there are about 4,800 under attack.
const MAX_KEYS: usize = 10_000;

/// A keyed hash of what the attempts count for.
pub(super) type Key = [u8; 32];

/// For each key, the time at which all its failures are forgotten.
#[derive(Debug, Default)]
pub(super) struct Attempts(Mutex<HashMap<Key, Instant>>);

impl Attempts {
    fn keys(&self) -> MutexGuard<'_, HashMap<Key, Instant>> {
        self.0.lock()
    }

    /// Counts an attempt as a failure before it begins, since many can run at once. Returns the number of further
    /// attempts, or as the error the time until the next one.
    pub(super) fn begin(&self, key: Key, now: Instant) -> Result<u32, Duration> {
        let mut keys = self.keys();
        let debt = keys.get(&key).map_or(Duration::ZERO, |until| until.saturating_duration_since(now)) + INTERVAL;
        let left = (BURST * INTERVAL).checked_sub(debt).ok_or_else(|| debt.saturating_sub(BURST * INTERVAL))?;
        if keys.len() >= MAX_KEYS && !keys.contains_key(&key) {
            keys.retain(|_, until| *until > now);
            // The key with the fewest failures goes, so a flood of other names does not end the limit of a name.
            let fewest = keys.iter().min_by_key(|(_, until)| **until).map(|(key, _)| *key);
            if let Some(fewest) = fewest.filter(|_| keys.len() >= MAX_KEYS) {
                keys.remove(&fewest);
            }
        }
        keys.insert(key, now + debt);
        Ok((left.as_secs() / INTERVAL.as_secs()) as u32)
    }

    /// Takes back one attempt that the brokers have not refused. The failures of others with the same key stay.
    pub(super) fn take_back(&self, key: &Key) {
        if let Some(until) = self.keys().get_mut(key) {
            *until = until.checked_sub(INTERVAL).unwrap_or(*until);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key(number: usize) -> Key {
        let mut key = [0; 32];
        key[..8].copy_from_slice(&(number as u64).to_be_bytes());
        key
    }

    #[test]
    fn only_failures_count_and_each_is_forgotten_after_an_interval() {
        let (attempts, now) = (Attempts::default(), Instant::now());
        for left in (0..BURST).rev() {
            assert_eq!(attempts.begin(key(0), now), Ok(left));
            attempts.take_back(&key(0));
            assert_eq!(attempts.begin(key(0), now), Ok(left));
        }
        assert_eq!(attempts.begin(key(0), now + INTERVAL / 3), Err(2 * INTERVAL / 3));
        assert_eq!(attempts.begin(key(0), now + INTERVAL), Ok(0));
        assert_eq!(attempts.begin(key(0), now + INTERVAL), Err(INTERVAL));
    }

    #[test]
    fn a_flood_of_names_is_bounded_and_neither_ends_a_limit_nor_keeps_a_new_name_out() {
        let (attempts, now) = (Attempts::default(), Instant::now());
        while attempts.begin(key(0), now).is_ok() {}
        assert!((1..MAX_KEYS + 100).all(|number| attempts.begin(key(number), now).is_ok()));
        assert_eq!(attempts.keys().len(), MAX_KEYS);
        assert_eq!(attempts.begin(key(0), now), Err(INTERVAL));
    }
}
