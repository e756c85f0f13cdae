// SPDX-License-Identifier: Apache-2.0
//! How a leader handles fetches of its followers: it validates them, records the follower's progress, and updates
//! ISR, high watermark and low watermark. Must not read records; [`PartitionView`] does.

use std::ops::Range;

use odradek_model::{BrokerEpoch, BrokerId, LeaderEpoch, MonotonicTime, Offset, PartitionEpoch, TopicPartition};

use super::{Partition, PartitionEffect, Role};
use crate::error::{FollowerFetchError, LeadershipError, ReadError};
use crate::planted::PlantedBug;
use crate::read_replica::{ReadReplica, preferred_read_replica};
use crate::view::PartitionView;
use crate::waits::{WaitError, WaitToken, Waiting};

/// A follower's fetch, as its leader receives it.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub struct FollowerFetch {
    /// The follower.
    pub replica: BrokerId,
    /// Broker epoch of the follower's registration (KIP-903). Brokers of this cluster always send it.
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch that the follower knows.
    pub leader_epoch: LeaderEpoch,
    /// Log end offset of the follower.
    pub fetch_offset: Offset,
    /// Latest leader epoch in the follower's log; `None` (-1) if there is none.
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// Log start offset of the follower.
    pub log_start_offset: Offset,
}

/// Result of a valid fetch.
#[derive(Clone, Debug)]
pub enum FollowerFetchOutcome {
    /// Read with [`PartitionView::read_for_follower`], without the partition's lock.
    Read(PartitionView),
    /// The follower's log diverges. This is the largest epoch of this log at or below the follower's last one, and
    /// where it ends. There are neither records nor watermarks, since they would not apply to the follower's log. The
    /// offset is 0 if the follower has to copy the log again, since it may lack a removed tombstone or marker.
    Diverging {
        epoch: LeaderEpoch,
        /// The offset at which it ends.
        end_offset: Offset,
    },
}

/// The state of a replica on which responses to followers depend. While it stays the same, the fetch of a
/// [settled](PartitionView::is_follower_settled) follower has no effect but that of [`Partition::record_idle_fetch`].
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct FetchedState {
    /// The offset after the last record.
    pub log_end: Offset,
    is_leader: bool,
    has_deletions: bool,
    is_handing_over: bool,
    log_start: Offset,
    high_watermark: Offset,
    epochs: (LeaderEpoch, PartitionEpoch),
}

impl FetchedState {
    /// Whether the change ends the wait of a fetch. Other changes go with the next response.
    pub fn is_urgent_since(&self, before: &Self) -> bool {
        let has_new_deletion = self.has_deletions && (!before.has_deletions || self.log_start != before.log_start);
        let has_new_role = self.is_leader != before.is_leader || self.epochs.0 != before.epochs.0;
        let has_new_hand_over = self.is_handing_over && !before.is_handing_over;
        self.log_end != before.log_end || has_new_role || has_new_deletion || has_new_hand_over
    }
}

impl Partition {
    /// The state that a follower's fetch session watches.
    pub fn fetched_state(&self) -> FetchedState {
        FetchedState {
            log_end: self.log.log_end_offset(),
            is_leader: self.leader_state().is_some(),
            has_deletions: self.waits.has_deletions(),
            is_handing_over: self.is_handing_over(),
            log_start: self.log_start_offset(),
            high_watermark: self.high_watermark,
            epochs: self.epochs,
        }
    }

    /// Records that a follower's session had a request at `time`, when the log ended at `log_end`. A follower at the log end
    /// never lags, so this is necessary only between an append and the next [`Self::tick`].
    pub fn record_idle_fetch(
        &mut self,
        (follower, epoch): (BrokerId, BrokerEpoch),
        log_end: Offset,
        time: MonotonicTime,
    ) {
        if let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.followers.get_mut(&follower)
        {
            progress.record_idle_fetch(epoch, log_end, time);
        }
    }

    /// Validates a follower's fetch and records its progress. To be called once per request, on arrival and before
    /// records are read, since later appends must not make a follower count as lagging. After a wait call
    /// [`Self::follower_view`] instead.
    ///
    /// # Errors
    /// Fails if this replica does not lead in the fetch's leader epoch, the sender is not a follower or has a stale
    /// broker epoch, or the fetch offset is out of range.
    pub fn follower_fetch(
        &mut self,
        fetch: &FollowerFetch,
        now: MonotonicTime,
    ) -> Result<(FollowerFetchOutcome, Vec<PartitionEffect>), FollowerFetchError> {
        self.now = self.now.max(now);
        let viewed = self.follower_view(fetch);
        if matches!(viewed, Err(FollowerFetchError::MovedToTieredStorage))
            && let Role::Leader(leader) = &mut self.role
            && let Some(progress) = leader.followers.get_mut(&fetch.replica)
        {
            // The follower returns with an empty log, which its next fetch does not show, since it has epochs.
            progress.record_empty_log(fetch.broker_epoch);
        }
        let mut fetched = viewed?;
        let mut effects = Vec::new();
        if let FollowerFetchOutcome::Read(view) = &mut fetched {
            let (now, log_end) = (self.now, view.log_end_offset());
            let committed = view.log_start_offset()..self.high_watermark;
            let Role::Leader(leader) = &mut self.role else {
                unreachable!("follower_view fails unless this replica leads");
            };
            let progress = leader.followers.get_mut(&fetch.replica).expect("follower_view fails for other brokers");
            progress.record_fetch(fetch.fetch_offset, fetch.log_start_offset, fetch.broker_epoch, log_end, now);
            if fetch.last_fetched_epoch.is_none() && fetch.fetch_offset < view.removal_offset {
                progress.record_empty_log(fetch.broker_epoch);
            }
            let proposed = leader.propose_expand(fetch.replica, &committed, &*self.local.brokers, self.planted);
            effects.extend(proposed.map(PartitionEffect::ProposeIsr));
            effects.extend(self.advance_high_watermark());
            self.wake_deletions(&mut effects);
            // The response contains a high watermark that rose with this fetch.
            (view.high_watermark, view.last_stable_offset) = (self.high_watermark, self.last_stable_offset());
        }
        Ok((fetched, effects))
    }

    /// Validates a follower's fetch without recording progress.
    ///
    /// # Errors
    /// Fails if this replica does not lead in the fetch's leader epoch, the sender is not a follower or has a stale
    /// broker epoch, or the fetch offset is out of range.
    pub fn follower_view(&self, fetch: &FollowerFetch) -> Result<FollowerFetchOutcome, FollowerFetchError> {
        let leader_epoch = Some(fetch.leader_epoch);
        let leader_epoch = if self.planted.has(PlantedBug::FetchEpochUnchecked) { None } else { leader_epoch };
        let leader = self.leader(leader_epoch)?;
        let replica = fetch.replica;
        let Some(progress) = leader.followers.get(&replica) else {
            return Err(FollowerFetchError::NotAReplica { replica });
        };
        let status = self.local.brokers.status(replica).filter(|status| !status.fenced);
        let status = if self.planted.has(PlantedBug::BrokerEpochUnchecked) { None } else { status };
        if let Some(status) = status.filter(|status| status.epoch > fetch.broker_epoch) {
            let (found, current) = (fetch.broker_epoch, status.epoch);
            return Err(FollowerFetchError::StaleBrokerEpoch { replica, found, current });
        }
        let (offset, start, end) = (fetch.fetch_offset, self.log_start_offset(), self.log.log_end_offset());
        let has_moved = self.has_moved(fetch, &leader.leadership.in_sync);
        let out_of_range = if has_moved {
            FollowerFetchError::MovedToTieredStorage
        } else {
            FollowerFetchError::OffsetOutOfRange { offset, start, end }
        };
        if let Some(last_epoch) = fetch.last_fetched_epoch {
            match self.compare_position(offset, last_epoch) {
                Ok(None) => {}
                Ok(Some((epoch, end_offset))) => return Ok(FollowerFetchOutcome::Diverging { epoch, end_offset }),
                Err(_) => return Err(out_of_range),
            }
        }
        if has_moved || offset < start || offset > end {
            return Err(out_of_range);
        }
        let view = self.view_from(leader.epoch_start_offset);
        let may_miss_removed = progress.may_miss_removed(offset, fetch.broker_epoch, view.removal_offset);
        let may_miss_removed = may_miss_removed && !self.planted.has(PlantedBug::MissedRemovalsIgnored);
        if let Some(epoch) = fetch.last_fetched_epoch
            && may_miss_removed
        {
            let TopicPartition { topic, partition } = &self.id.topic_partition;
            tracing::info!(
                %topic, partition, follower = %replica, log_end = offset, removal_offset = view.removal_offset,
                "follower may lack a removed tombstone or transaction marker; it has to copy the log again"
            );
            return Ok(FollowerFetchOutcome::Diverging { epoch, end_offset: 0 });
        }
        // After retention an in-sync follower gets the log start with its next records.
        let is_awaited = self.waits.has_deletions() || !leader.leadership.in_sync.contains(&replica);
        let lacks_log_start = fetch.log_start_offset < start;
        Ok(FollowerFetchOutcome::Read(PartitionView {
            awaits_log_start: lacks_log_start && is_awaited,
            is_follower_settled: offset == end && !lacks_log_start && !is_awaited,
            awaits_records: offset < end && self.is_handing_over(),
            last_batch: self.last_batch.as_deref().filter(|batch| batch.offsets == (offset..end)).cloned(),
            ..view
        }))
    }

    /// Whether the follower has to restart its log at [`Self::follower_restart_offset`].
    fn has_moved(&self, fetch: &FollowerFetch, in_sync: &[BrokerId]) -> bool {
        if self.follower_restart_offset().is_none() {
            return false;
        }
        let (offset, local_start) = (fetch.fetch_offset, self.local_start().0);
        let Some(last_epoch) = fetch.last_fetched_epoch else { return offset < self.first_offset_to_copy() };
        // Without the epochs before its first record, this log cannot tell whether the follower's last records were committed.
        let is_unconfirmed = || {
            offset > self.log_start_offset()
                && self.log.epoch_at(offset - 1).is_none()
                && self.log.epoch_at(offset) > Some(last_epoch)
                && !in_sync.contains(&fetch.replica)
        };
        offset < local_start || (offset == local_start && is_unconfirmed())
    }

    /// Compares a reader's position with this log: `last_epoch` is the leader epoch of the last record before
    /// `fetch_offset`. If the reader has diverged, returns the largest epoch at or below `last_epoch` and the
    /// offset at which it ends. For consumers (KIP-595, Fetch version 12). To be called under the
    /// same lock as the view is taken.
    ///
    /// # Errors
    /// `OffsetOutOfRange` for an offset below the log start, and for an unknown epoch.
    pub fn diverging(
        &self,
        fetch_offset: Offset,
        last_epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ReadError> {
        if self.tiered().is_some() && fetch_offset >= self.log_start_offset() {
            // The consumer may have read records from the bucket whose epochs this replica does not know.
            let lacks_epoch = if fetch_offset > self.log.log_end_offset() {
                fetch_offset <= self.tiered_end()
            } else {
                self.log.epoch_at(fetch_offset - 1).is_none()
            };
            if lacks_epoch {
                return Ok(None);
            }
        }
        self.compare_position(fetch_offset, last_epoch)
    }

    fn compare_position(
        &self,
        fetch_offset: Offset,
        last_epoch: LeaderEpoch,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ReadError> {
        let (start, end) = (self.log_start_offset(), self.log.log_end_offset());
        match self.epoch_end_offset(last_epoch) {
            Some((epoch, epoch_end)) if fetch_offset >= start => {
                Ok((epoch < last_epoch || epoch_end < fetch_offset).then_some((epoch, epoch_end)))
            }
            _ => Err(odradek_log::ReadError::OffsetOutOfRange { offset: fetch_offset, start, end }.into()),
        }
    }

    /// Waits for an append or a deletion. The follower's log has the offsets `follower_log`, and it has read up to `seen_end`,
    /// the log end of its view.
    ///
    /// # Errors
    /// Returns [`WaitError::TooMany`] if too many requests of this kind already wait for the partition.
    pub fn wait_follower_fetch(
        &mut self,
        token: WaitToken,
        follower_log: Range<Offset>,
        seen_end: Offset,
    ) -> Result<Waiting, WaitError> {
        let waits_for = seen_end.max(follower_log.end);
        // The deletion may have begun after the view was taken.
        let awaits_log_start = self.waits.has_deletions() && follower_log.start < self.log_start_offset();
        if self.leader_state().is_none() || self.log.log_end_offset() > waits_for || awaits_log_start {
            return Ok(Waiting::Ready);
        }
        self.waits.wait_appended(token, waits_for)?;
        Ok(Waiting::Registered)
    }

    /// The follower from which a consumer in `rack` should read `fetch_offset` (KIP-392); `None` for this leader.
    /// `rack_of` returns the rack of a broker that is live and reachable for the client.
    ///
    /// # Errors
    /// Fails if this replica is closed, does not lead, or is not in the requested leader epoch.
    pub fn preferred_read_replica<'a>(
        &self,
        rack: &str,
        fetch_offset: Offset,
        requested_epoch: Option<LeaderEpoch>,
        rack_of: impl Fn(BrokerId) -> Option<&'a str>,
    ) -> Result<Option<BrokerId>, LeadershipError> {
        let leader = self.leader(requested_epoch)?;
        let followers: Vec<_> = leader
            .followers
            .iter()
            .map(|(broker, progress)| ReadReplica {
                broker: *broker,
                rack: rack_of(*broker),
                in_sync: leader.leadership.in_sync.contains(broker),
                log_start: progress.log_start,
                log_end: progress.log_end,
                lag_ms: progress.lag_ms(self.now),
            })
            .collect();
        Ok(preferred_read_replica(rack, rack_of(self.local.id), fetch_offset, &followers))
    }
}
