// SPDX-License-Identifier: Apache-2.0
//! The settings of a run with a queue.

use super::{Emphasis, Profile};
use crate::Random;

/// The settings of the share group, and what happens to it besides the faults of the cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct QueueProfile {
    pub workers: usize,
    pub lock_ms: u64,
    pub delivery_limit: i16,
    pub backoff_ms: u64,
    pub starts_at_latest: bool,
    pub has_delays: bool,
    pub has_dead_letters: bool,
    /// Whether the dead letter topic rejects letters for much of the time.
    pub blocks_dead_letters: bool,
    pub is_compacted: bool,
    /// Whether batches of jobs are damaged on running leaders.
    pub damages_jobs: bool,
    /// Whether workers sometimes postpone a job, as they do while the schema registry fails.
    pub postpones: bool,
    /// Whether a share partition may have only four waiting ranges, so that delayed ranges are joined.
    pub has_few_ranges: bool,
    /// Whether the group is reset, and its state deleted, while the workers are away. That can hide an earlier loss.
    pub resets: bool,
    /// Whether the job topic allows unclean elections, and two of its replicas run in turns.
    pub diverges: bool,
    /// How far clocks are set forward or back. A back-off that is stored meanwhile ends that much later.
    pub clock_offset_ms: u64,
}

impl QueueProfile {
    /// `share.retry.backoff.max.ms`.
    pub(in crate::cluster) const MAX_BACKOFF_MS: u64 = 2_000;
}

impl Profile {
    /// The profile of a seed with a queue.
    pub fn of_queue_seed(seed: u64) -> Self {
        use Emphasis::{Calm, Churn, Disks, Elections, Faultless, Network, Restarts};
        let emphases = [Calm, Restarts, Network, Disks, Churn, Elections, Faultless];
        let profile = Self::with_queue(seed, emphases[seed as usize % emphases.len()]).with_random_stalls(seed);
        let damages = profile.emphasis != Faultless && Random::new(seed ^ 0xda3a).per_mille(300);
        let postpones = Random::new(seed ^ 0x9057).per_mille(250);
        // Replicas that run in turns cannot repair each other.
        let queue =
            profile.queue.map(|queue| QueueProfile { damages_jobs: damages && !queue.diverges, postpones, ..queue });
        Self { queue, ..profile }
    }

    /// The profile of a seed with a queue and that emphasis. The queue's clients replace most other clients and topics,
    /// which keeps a history cheap.
    pub fn with_queue(seed: u64, emphasis: Emphasis) -> Self {
        let (mut random, has_faults) = (Random::new(seed ^ 0x932), emphasis != Emphasis::Faultless);
        let queue = QueueProfile {
            workers: random.pick(&[1, 2, 3, 3]),
            lock_ms: random.pick(&[1_000, 1_000, 3_000]),
            delivery_limit: random.pick(&[1, 2, 3, 3, 5]),
            backoff_ms: random.pick(&[0, 0, 200, 1_000]),
            starts_at_latest: random.per_mille(400),
            has_delays: random.per_mille(400),
            has_dead_letters: random.per_mille(800),
            blocks_dead_letters: random.per_mille(300),
            is_compacted: random.per_mille(250),
            damages_jobs: false,
            postpones: false,
            has_few_ranges: has_faults && random.per_mille(250),
            resets: random.per_mille(400),
            diverges: has_faults && random.per_mille(250),
            clock_offset_ms: if has_faults { random.pick(&[0, 0, 3_000]) } else { 0 },
        };
        let transactions = has_faults && random.per_mille(100);
        let profile = Self {
            queue: Some(queue),
            brokers: if emphasis == Emphasis::Churn { 4 } else { 3 },
            joining: 0,
            leaving: false,
            replicas: 3,
            min_in_sync: random.pick(&[1, 2]),
            topics: transactions.into(),
            transactions,
            flushes: true,
            compacted: 0,
            sole: false,
            restores: false,
            stalls: false,
            faults_ms: 20_000,
            ..Self::with(seed, emphasis)
        };
        // The time until a delivery is only checked while the metadata stays the same.
        if has_faults { profile } else { Self { admin_ms: (8_000, 20_000), image_lag: 0, ..profile } }
    }
}
