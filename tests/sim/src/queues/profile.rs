// SPDX-License-Identifier: Apache-2.0
//! The settings of a run.

use crate::Random;

/// `share.record.lock.duration.ms`.
pub(super) const LOCK_MS: i64 = 1_000;
/// `share.retry.backoff.max.ms`.
pub(super) const MAX_BACKOFF_MS: i64 = 3_000;

/// A planted bug.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Planted {
    Leader(odradek_share::PlantedBug),
    State(odradek_share_state::PlantedBug),
}

/// All groups of a run have the same configs. Chances are per mille.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct Profile {
    pub groups: usize,
    /// Of each group.
    pub workers: usize,
    pub starts_at_latest: bool,
    pub reads_committed: bool,
    pub has_dead_letters: bool,
    pub has_delays: bool,
    pub backoff_ms: i64,
    pub delivery_limit: i16,
    pub max_locks: usize,
    /// Of a share partition; small, so that ranges are joined.
    pub max_waiting_ranges: usize,
    /// Of a broker.
    pub max_ranges: usize,
    /// Whether groups are reset and deleted, and the topic is recreated. That hides earlier losses.
    pub has_administrator: bool,
    /// Whether logs lose their starts and their ends.
    pub loses_records: bool,
    pub sets_clocks_back: bool,
    /// Chance that a message is lost, that it is late, and that it is repeated.
    pub message_faults: u64,
    /// Chance that an append or a read fails, and that it is slow.
    pub disk_faults: u64,
    pub planted: Option<Planted>,
}

impl Profile {
    /// The profile of a seed.
    pub fn of_seed(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x932);
        Self {
            groups: random.pick(&[1, 1, 1, 2]),
            workers: random.pick(&[1, 2, 2, 3]),
            starts_at_latest: random.per_mille(400),
            reads_committed: random.per_mille(500),
            has_dead_letters: random.per_mille(700),
            has_delays: random.per_mille(500),
            backoff_ms: random.pick(&[0, 0, 200, 1_000]),
            delivery_limit: random.pick(&[2, 3, 5]),
            max_locks: random.pick(&[5, 20, 100]),
            max_waiting_ranges: random.pick(&[2, 4, 8, 100]),
            max_ranges: random.pick(&[40, 10_000, 10_000]),
            has_administrator: random.per_mille(400),
            loses_records: random.per_mille(400),
            sets_clocks_back: random.per_mille(400),
            message_faults: random.pick(&[0, 5, 40]),
            disk_faults: random.pick(&[0, 20, 100]),
            planted: None,
        }
    }
}
