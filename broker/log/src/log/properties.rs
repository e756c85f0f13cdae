// SPDX-License-Identifier: Apache-2.0
//! Property tests that run random histories of a leader and a follower, in which producers write records with arbitrary
//! timestamps.
//!
//! The timestamps must affect neither when producers expire nor how many files are open.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, Outage, SimulatedDisk};
use odradek_model::{Offset, ProducerId, ProducerIdAndEpoch, Timestamp, TopicId};
use odradek_records::{BatchBuilder, BatchOptions};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestError, TestRng, TestRunner};

use crate::{Log, LogOptions, LogSettings, PlantedBug, SegmentCache};

const EXPIRATION_MS: i64 = 10_000;
const DAY_MS: i64 = 86_400_000;
const CACHED_SEGMENTS: usize = 2;
/// The active segment, the unflushed files and the cache.
const MAX_OPEN_FILES: u64 = 1 + 2 * CACHED_SEGMENTS as u64;

#[derive(Debug, Clone)]
enum Step {
    /// Batches whose timestamps begin `age_ms` ago, and are `apart_ms` apart.
    Produce {
        producer: ProducerId,
        batches: i64,
        age_ms: i64,
        apart_ms: i64,
    },
    Replicate,
    Wait(i64),
    Flush(usize),
    Expire(usize),
    Restart {
        replica: usize,
        is_clean: bool,
    },
    /// The follower loses its last batches.
    Truncate(Offset),
}

fn step() -> impl Strategy<Value = Step> {
    let age_ms = prop_oneof![Just(0), -DAY_MS..30 * DAY_MS];
    prop_oneof![
        6 => (0..4_i64, 1..12_i64, age_ms, prop_oneof![Just(0), Just(2_000_i64)])
            .prop_map(|(producer, batches, age_ms, apart_ms)| Step::Produce { producer, batches, age_ms, apart_ms }),
        3 => Just(Step::Replicate),
        3 => (0..EXPIRATION_MS).prop_map(Step::Wait),
        1 => (0..2_usize).prop_map(Step::Flush),
        3 => (0..2_usize).prop_map(Step::Expire),
        2 => (0..2_usize, any::<bool>()).prop_map(|(replica, is_clean)| Step::Restart { replica, is_clean }),
        1 => (1..6_i64).prop_map(Step::Truncate),
    ]
}

struct Replica {
    disk: SimulatedDisk,
    log: Log,
    /// Producer and time of the append, by offset.
    appends: Vec<(ProducerId, Timestamp)>,
    /// The last replay, which may take the batches in it for new ones.
    replayed_ms: Timestamp,
}

impl Replica {
    fn new(now_ms: Timestamp, bug: Option<PlantedBug>) -> Self {
        let disk = SimulatedDisk::new(1);
        disk.create_dir_all(Path::new("/data")).expect("created");
        Self { log: open(&disk, None, now_ms, bug), disk, appends: Vec::new(), replayed_ms: 0 }
    }

    fn restart(&mut self, is_clean: bool, now_ms: Timestamp, bug: Option<PlantedBug>) {
        if is_clean {
            self.log.close_clean().expect("closed");
        } else {
            self.replayed_ms = now_ms;
        }
        self.disk.restart(Outage::ProcessDeath);
        self.log = open(&self.disk, is_clean.then(|| self.log.log_end_offset()), now_ms, bug);
    }

    /// `has_expired` says that the log has just removed its idle producers.
    fn check(&self, now_ms: Timestamp, has_expired: bool) -> Result<(), TestCaseError> {
        let open = self.disk.open_handles();
        prop_assert!(open <= MAX_OPEN_FILES, "{open} files are open");
        let last_appends: BTreeMap<_, _> = self.appends.iter().copied().collect();
        for (producer, appended_ms) in last_appends {
            let is_known = self.log.next_sequence(ProducerIdAndEpoch { id: producer, epoch: 0 }).is_some();
            let idle_ms = now_ms - appended_ms;
            prop_assert!(is_known || idle_ms >= EXPIRATION_MS, "producer {producer} expired after {idle_ms} ms");
            let is_due = has_expired && now_ms - appended_ms.max(self.replayed_ms) >= EXPIRATION_MS;
            prop_assert!(!(is_known && is_due), "producer {producer} has not expired after {idle_ms} ms");
        }
        Ok(())
    }
}

/// Without a clean shutdown at `closed_at`, recovery checks all segments.
fn open(disk: &SimulatedDisk, closed_at: Option<Offset>, now_ms: Timestamp, bug: Option<PlantedBug>) -> Log {
    let settings = LogSettings {
        segment_bytes: 400,
        segment_ms: 1_000,
        retention_ms: None,
        producer_id_expiration_ms: EXPIRATION_MS,
        ..LogSettings::default()
    };
    let options = LogOptions {
        dir: "/data/topic-0".into(),
        topic_id: TopicId::ZERO,
        settings,
        had_clean_shutdown: closed_at.is_some(),
        recovery_point: closed_at.unwrap_or(0),
        log_start_offset: 0,
        expected: None,
        reserve: None,
    };
    let cache = Arc::new(SegmentCache::new(CACHED_SEGMENTS, usize::MAX).with_active_files(1));
    let (mut log, _) = Log::open(Arc::new(disk.clone()), cache, options, now_ms, &mut |_| {}).expect("opened");
    log.planted.bug = bug;
    log
}

fn run(steps: Vec<Step>, bug: Option<PlantedBug>) -> Result<(), TestCaseError> {
    let mut now_ms = 1_700_000_000_000;
    let mut replicas = [Replica::new(now_ms, bug), Replica::new(now_ms, bug)];
    for step in steps {
        for replica in &replicas {
            replica.disk.set_now_ms(now_ms);
        }
        let [leader, follower] = &mut replicas;
        match step {
            Step::Produce { producer, batches, age_ms, apart_ms } => {
                for index in 0..batches {
                    let base_sequence = leader.appends.iter().filter(|(id, _)| *id == producer).count() as i32;
                    let options = BatchOptions::idempotent(producer, 0, base_sequence);
                    let mut batch = BatchBuilder::new(options);
                    batch.append(now_ms - age_ms + index * apart_ms, None, Some(b"value"), &[]);
                    leader.log.append(batch.build_validated(), 0, now_ms).expect("appended");
                    leader.appends.push((producer, now_ms));
                }
            }
            Step::Replicate => {
                let (mut response, mut next) = (Vec::new(), follower.log.log_end_offset());
                while next < leader.log.log_end_offset() {
                    let read = leader.log.reader().read(next, 1 << 20, Offset::MAX, true).expect("read");
                    response.extend_from_slice(&read.bytes);
                    next = read.next_offset;
                }
                follower.log.append_replicated(&response, now_ms).expect("appended");
                let copied = leader.appends[follower.appends.len()..].iter();
                follower.appends.extend(copied.map(|(producer, _)| (*producer, now_ms)));
            }
            Step::Wait(ms) => now_ms += ms,
            Step::Flush(replica) => replicas[replica].log.flush().expect("flushed"),
            Step::Expire(replica) => {
                replicas[replica].log.apply_retention(now_ms, 0).expect("applied");
                replicas[replica].check(now_ms, true)?;
            }
            Step::Restart { replica, is_clean } => replicas[replica].restart(is_clean, now_ms, bug),
            Step::Truncate(batches) => {
                let end = (follower.log.log_end_offset() - batches).max(0);
                follower.log.truncate_to(end, now_ms).expect("truncated");
                follower.appends.truncate(end as usize);
                follower.replayed_ms = now_ms;
            }
        }
        replicas.iter().try_for_each(|replica| replica.check(now_ms, false))?;
    }
    Ok(())
}

/// The reason of the first history that fails.
fn find_violation(bug: Option<PlantedBug>) -> Option<String> {
    let config = Config { cases: 200, failure_persistence: None, max_shrink_iters: 2_000, ..Config::default() };
    let mut runner = if bug.is_some() {
        let rng = TestRng::deterministic_rng(RngAlgorithm::ChaCha);
        TestRunner::new_with_rng(Config { max_shrink_iters: 0, ..config }, rng)
    } else {
        TestRunner::new(config)
    };
    match runner.run(&prop::collection::vec(step(), 1..60), |steps| run(steps, bug)) {
        Ok(()) => None,
        Err(TestError::Fail(reason, steps)) => Some(format!("{reason}\n{steps:?}")),
        Err(TestError::Abort(reason)) => Some(reason.to_string()),
    }
}

#[test]
fn timestamps_decide_neither_expiration_nor_open_files() {
    assert_eq!(find_violation(None), None);
}

#[test]
fn planted_bugs_are_found() {
    for (bug, reason) in [
        (PlantedBug::ProducersExpireByTimestamp, "expired after"),
        (PlantedBug::UnflushedFilesUnbounded, "files are open"),
    ] {
        let found = find_violation(Some(bug));
        assert!(found.as_ref().is_some_and(|found| found.contains(reason)), "{bug:?}: {found:?}");
    }
}
