// SPDX-License-Identifier: Apache-2.0
//! Progress of a follower, as its leader knows it from fetches (`Replica`, `ReplicaState`). Must not depend on the ISR
//! or the high watermark.

use odradek_model::{BrokerEpoch, MonotonicTime, Offset};

/// A follower's state in the current leader epoch. It is reset with every leader epoch, also if the leader stays
/// the same: between two epochs in the metadata seen here there may have been a third, in which the follower
/// truncated its log.
#[derive(Clone, PartialEq, Eq, Hash, Debug)]
pub(crate) struct FollowerProgress {
    /// Log start offset; `None` before the first fetch.
    pub(crate) log_start: Option<Offset>,
    /// Log end offset; `None` before the first fetch.
    pub(crate) log_end: Option<Offset>,
    /// Broker epoch of the last fetch.
    pub(crate) broker_epoch: Option<BrokerEpoch>,
    /// The latest broker epoch in which the follower has fetched with an empty log, below the removal offset. Then all its
    /// records are from this leader.
    empty_in: Option<BrokerEpoch>,
    last_fetch: Option<MonotonicTime>,
    leader_end_at_last_fetch: Option<Offset>,
    last_caught_up: Option<MonotonicTime>,
}

impl FollowerProgress {
    /// State at the start of a leader epoch. A member of the ISR has the lag time to fetch; other replicas do not
    /// hold back the high watermark.
    pub(crate) fn new(in_sync: bool, now: MonotonicTime) -> Self {
        Self {
            log_start: None,
            log_end: None,
            broker_epoch: None,
            empty_in: None,
            last_fetch: None,
            leader_end_at_last_fetch: None,
            last_caught_up: in_sync.then_some(now),
        }
    }

    /// Records a fetch. `leader_end` is the leader's log end before records are read, so that concurrent appends do
    /// not make a follower lag: a follower that now fetches from what was the log end at its last fetch was caught
    /// up then.
    ///
    /// A follower uses two connections, so a request may arrive after a later one. The offset tells: within a
    /// leader epoch the log of one broker epoch only grows, since a follower truncates before its first valid
    /// fetch, and a replica that was removed and added again has a new leader epoch. If a late request counted, it
    /// would hold back the high watermark until the follower names the partition again: for a new record, or after
    /// `replica.fetch.wait.max.ms`.
    pub(crate) fn record_fetch(
        &mut self,
        fetch_offset: Offset,
        log_start: Offset,
        broker_epoch: BrokerEpoch,
        leader_end: Offset,
        now: MonotonicTime,
    ) {
        let is_late = self.broker_epoch.zip(self.log_end).is_some_and(|known| (broker_epoch, fetch_offset) < known);
        if is_late {
            return;
        }
        let caught_up = if fetch_offset >= leader_end {
            Some(now)
        } else if self.leader_end_at_last_fetch.is_some_and(|end| fetch_offset >= end) {
            self.last_fetch
        } else {
            None
        };
        self.last_caught_up = self.last_caught_up.max(caught_up);
        self.log_start = Some(log_start);
        self.log_end = Some(fetch_offset);
        self.broker_epoch = Some(broker_epoch);
        self.leader_end_at_last_fetch = self.leader_end_at_last_fetch.max(Some(leader_end));
        self.last_fetch = Some(now);
    }

    /// Records that a fetch session has repeated the last fetch at `time`, when the leader's log ended at `leader_end`.
    pub(crate) fn record_idle_fetch(&mut self, broker_epoch: BrokerEpoch, leader_end: Offset, time: MonotonicTime) {
        if self.broker_epoch == Some(broker_epoch) && self.log_end == Some(leader_end) {
            self.last_caught_up = self.last_caught_up.max(Some(time));
        }
    }

    /// Records that the follower has fetched with an empty log. That holds also if the request is late.
    pub(crate) fn record_empty_log(&mut self, broker_epoch: BrokerEpoch) {
        self.empty_in = self.empty_in.max(Some(broker_epoch));
    }

    /// Whether a follower with records below `fetch_offset` may lack a tombstone or a marker for one of them that the
    /// leader has removed (replication.md, "Tombstones and markers").
    pub(crate) fn may_miss_removed(
        &self,
        fetch_offset: Offset,
        broker_epoch: BrokerEpoch,
        removal_offset: Offset,
    ) -> bool {
        // The request may be late.
        let known_end = self.log_end.filter(|_| self.broker_epoch == Some(broker_epoch));
        fetch_offset.max(known_end.unwrap_or(0)) < removal_offset && self.empty_in != Some(broker_epoch)
    }

    /// Whether the follower is at the leader's log end, or was within the lag time.
    pub(crate) fn is_caught_up(&self, leader_end: Offset, now: MonotonicTime, lag_time_max_ms: i64) -> bool {
        self.log_end == Some(leader_end)
            || self.last_caught_up.is_some_and(|time| now.millis_since(time) <= lag_time_max_ms)
    }

    /// Time since the follower was last caught up; the maximum if never.
    pub(crate) fn lag_ms(&self, now: MonotonicTime) -> i64 {
        self.last_caught_up.map_or(i64::MAX, |time| now.millis_since(time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(ms: i64) -> MonotonicTime {
        MonotonicTime(ms)
    }

    #[test]
    fn who_asks_for_the_end_of_its_last_fetch_was_caught_up_then() {
        let mut follower = FollowerProgress::new(false, at(0));
        assert!(!follower.is_caught_up(10, at(0), 100));
        follower.record_fetch(5, 0, 1, 10, at(1_000));
        assert!(!follower.is_caught_up(10, at(1_000), 100), "behind, and never caught up");
        follower.record_fetch(10, 0, 1, 15, at(2_000));
        assert!(follower.is_caught_up(15, at(1_100), 100));
        assert!(!follower.is_caught_up(15, at(1_101), 100), "caught up at 1000, not at 2000");
        follower.record_fetch(15, 0, 1, 15, at(3_000));
        assert!(follower.is_caught_up(99, at(3_100), 100));
        assert!(!follower.is_caught_up(99, at(3_101), 100));
        assert!(follower.is_caught_up(15, at(9_000), 100), "at the end there is no lag, however long ago");
    }

    #[test]
    fn a_fetch_that_arrives_after_a_later_one_takes_nothing_back() {
        let mut follower = FollowerProgress::new(true, at(0));
        follower.record_fetch(10, 0, 2, 10, at(1_000));
        let before = follower.clone();
        follower.record_fetch(9, 0, 2, 10, at(1_001));
        follower.record_fetch(12, 0, 1, 12, at(1_002));
        assert_eq!(follower, before, "an earlier question, and one of an earlier incarnation");
        follower.record_fetch(3, 0, 3, 10, at(1_003));
        assert_eq!((follower.log_end, follower.broker_epoch), (Some(3), Some(3)), "a restart may have lost records");
    }

    #[test]
    fn an_idle_fetch_counts_only_at_the_log_end_and_in_the_same_broker_epoch() {
        let mut follower = FollowerProgress::new(true, at(0));
        follower.record_fetch(10, 0, 2, 10, at(0));
        follower.record_idle_fetch(2, 10, at(500));
        follower.record_idle_fetch(2, 11, at(800));
        follower.record_idle_fetch(1, 10, at(900));
        assert_eq!(follower.lag_ms(at(1_000)), 500);
    }

    #[test]
    fn a_member_of_the_isr_has_the_lag_time_to_show_itself() {
        let follower = FollowerProgress::new(true, at(50));
        assert!(follower.is_caught_up(10, at(150), 100));
        assert!(!follower.is_caught_up(10, at(151), 100));
        assert_eq!((follower.lag_ms(at(60)), FollowerProgress::new(false, at(50)).lag_ms(at(60))), (10, i64::MAX));
    }
}
