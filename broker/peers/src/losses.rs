// SPDX-License-Identifier: Apache-2.0
//! Tracks the brokers whose connections were recently refused or reset. This module must not depend on how the rest of
//! the broker reacts to such a loss.
use std::collections::BTreeMap;
use std::time::Duration;

use odradek_model::BrokerId;
use tokio::sync::watch;
use tokio::time::Instant;

/// How long losses of a broker are ignored after the controller did not react to one: connections from this broker
/// may break again and again while all other brokers still reach it.
const SUPPRESSION: Duration = Duration::from_secs(5);

#[derive(Debug, Clone, Copy)]
struct Loss {
    began_at: Instant,
    /// Whether a connection to the broker was opened since then.
    is_over: bool,
    /// When [`Losses::suppress`] was called, if it was.
    suppressed_at: Option<Instant>,
}

/// Lost connections, at most one entry for each broker.
#[derive(Debug, Default)]
pub(super) struct Losses(watch::Sender<BTreeMap<BrokerId, Loss>>);

impl Losses {
    /// Records that a connection to the broker was refused or reset. The loss of a broker that stays unreachable
    /// keeps the time of the first failure, although each retry fails.
    pub(super) fn record(&self, broker: BrokerId, now: Instant) {
        self.0.send_if_modified(|losses| {
            let known = losses.get(&broker);
            let has_expired = |at| now.saturating_duration_since(at) > SUPPRESSION;
            let is_new = known.is_none_or(|loss| loss.is_over && loss.suppressed_at.is_none_or(has_expired));
            if is_new {
                losses.insert(broker, Loss { began_at: now, is_over: false, suppressed_at: None });
            }
            is_new
        });
    }

    /// Ends the loss of a broker, since it accepted a connection.
    pub(super) fn end(&self, broker: BrokerId) {
        self.0.send_if_modified(|losses| match losses.get_mut(&broker) {
            Some(loss) if !loss.is_over => {
                loss.is_over = true;
                true
            }
            _ => false,
        });
    }

    /// Ignores new losses of the broker for [`SUPPRESSION`].
    pub(super) fn suppress(&self, broker: BrokerId, now: Instant) {
        self.0.send_if_modified(|losses| {
            if let Some(loss) = losses.get_mut(&broker) {
                loss.suppressed_at = Some(now);
            }
            // No receiver waits for this change.
            false
        });
    }

    /// Removes a broker that has left the cluster.
    pub(super) fn remove(&self, broker: BrokerId) {
        self.0.send_if_modified(|losses| losses.remove(&broker).is_some());
    }

    /// The losses that began after `moment` and have not ended, each with its beginning.
    pub(super) fn since(&self, moment: Instant) -> Vec<(BrokerId, Instant)> {
        let losses = self.0.borrow();
        let lasting = losses.iter().filter(|(_, loss)| !loss.is_over && loss.began_at > moment);
        lasting.map(|(broker, loss)| (*broker, loss.began_at)).collect()
    }

    /// Notifies when a loss begins or ends.
    pub(super) fn changes(&self) -> watch::Receiver<impl Sized + use<>> {
        self.0.subscribe()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_loss_begins_with_the_first_failure_and_ends_with_a_connection() {
        let (losses, begun) = (Losses::default(), Instant::now());
        let at = |seconds| begun + Duration::from_secs(seconds);
        losses.record(BrokerId(1), at(1));
        losses.record(BrokerId(1), at(30));
        losses.record(BrokerId(2), at(4));
        assert_eq!(losses.since(begun), [(BrokerId(1), at(1)), (BrokerId(2), at(4))]);
        assert_eq!(losses.since(at(2)), [(BrokerId(2), at(4))]);
        losses.end(BrokerId(1));
        assert_eq!(losses.since(begun), [(BrokerId(2), at(4))]);
        losses.record(BrokerId(1), at(40));
        assert_eq!(losses.since(at(39)), [(BrokerId(1), at(40))]);
        losses.remove(BrokerId(1));
        assert_eq!(losses.since(begun), [(BrokerId(2), at(4))]);
    }

    #[test]
    fn repeated_losses_are_reported_until_they_are_suppressed() {
        let (losses, begun) = (Losses::default(), Instant::now());
        let at = |millis| begun + Duration::from_millis(millis);
        losses.record(BrokerId(1), at(0));
        losses.end(BrokerId(1));
        losses.record(BrokerId(1), at(2_000));
        assert_eq!(losses.since(begun), [(BrokerId(1), at(2_000))]);
        losses.suppress(BrokerId(1), at(2_500));
        for tenths in 26..75 {
            losses.end(BrokerId(1));
            losses.record(BrokerId(1), at(100 * tenths));
        }
        assert_eq!(losses.since(begun), []);
        losses.end(BrokerId(1));
        losses.record(BrokerId(1), at(7_600));
        assert_eq!(losses.since(begun), [(BrokerId(1), at(7_600))]);
    }
}
