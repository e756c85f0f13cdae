// SPDX-License-Identifier: Apache-2.0
//! Gives each account an allowance of the small sealed segments of a volume (docs/protocol/log.md, "Small segments").
//!
//! With `segment.ms=1`, each record of one byte would take four inodes and some memory. Beyond the allowance, a log
//! postpones its rolls. It never rejects a record, so the rule can be the same for leaders and followers.

use crate::segment::Segment;
use odradek_model::{Account, AllowanceHolder, Allowances};
use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// No roll is postponed beyond this size, which is the lowest value of `segment.bytes`.
const MAX_POSTPONED_BYTES: u64 = 1 << 20;
/// Segments from this size on are not counted. They take five inodes at most, and ext4 has 32 for their bytes.
const SMALL_SEGMENT_BYTES: u64 = MAX_POSTPONED_BYTES / 2;

/// The account of a topic. Even the common account gets only half, because tenants configure the operator's topics.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct TopicAccount(Account);

impl AllowanceHolder for TopicAccount {}

/// The small segments of all logs of a volume. The first one of each log is not counted: retention needs it, and the
/// allowance of replicas bounds it.
#[derive(Debug)]
pub struct SmallSegments {
    counts: Mutex<Allowances<TopicAccount>>,
    postponed_rolls: AtomicU64,
}

impl SmallSegments {
    /// A limit of this number of segments.
    pub fn new(limit: usize) -> Arc<Self> {
        Arc::new(Self { counts: Mutex::new(Allowances::new(limit)), postponed_rolls: AtomicU64::new(0) })
    }

    /// The number of batches that were appended to a segment which should have been rolled.
    pub fn postponed_rolls(&self) -> u64 {
        self.postponed_rolls.load(Ordering::Relaxed)
    }
}

/// The part of [`SmallSegments`] that one log uses. Only the writer of the log calls it.
#[derive(Debug)]
pub(crate) struct SegmentCharge {
    limit: Arc<SmallSegments>,
    account: TopicAccount,
    /// The small segments of the log, including the first one.
    count: AtomicUsize,
}

impl SegmentCharge {
    pub(crate) fn new(limit: Arc<SmallSegments>, account: Account) -> Self {
        Self { limit, account: TopicAccount(account), count: AtomicUsize::new(0) }
    }

    /// Charges for these segments in place of the previous ones. The last segment is the active one.
    pub(crate) fn update(&self, segments: &[Arc<Segment>]) {
        let count = segments.iter().rev().skip(1).filter(|segment| segment.size() < SMALL_SEGMENT_BYTES).count();
        let before = self.count.swap(count, Ordering::Relaxed);
        let mut counts = self.limit.counts.lock();
        counts.release(&self.account, before.saturating_sub(1));
        counts.add(&self.account, count.saturating_sub(1));
    }

    /// Whether the log in `dir` has to let its active segment grow to `bytes` instead of rolling it.
    pub(crate) fn postpones_roll(&self, dir: &Path, bytes: u64) -> bool {
        if bytes > MAX_POSTPONED_BYTES || self.may_add_segment() {
            return false;
        }
        let postponed = self.limit.postponed_rolls.fetch_add(1, Ordering::Relaxed) + 1;
        if postponed.is_power_of_two() {
            tracing::warn!(
                dir = %dir.display(), account = %self.account.0, postponed,
                "the topics of an account have too many small segments; postponing their rolls, which delays retention \
                 and compaction; raise segment.ms or shorten the retention"
            );
        }
        true
    }

    fn may_add_segment(&self) -> bool {
        let counts = self.limit.counts.lock();
        match self.count.load(Ordering::Relaxed) {
            0 => true,
            // Compaction leaves one segment, and needs a second one to go on.
            1 if counts.used() < counts.limit() / 4 * 3 => true,
            _ => counts.available_to(&self.account) > 0,
        }
    }
}
