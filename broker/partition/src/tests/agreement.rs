// SPDX-License-Identifier: Apache-2.0
//! Checks that the in-memory log behaves like the real one in every respect that replication depends on.

use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, SimulatedDisk};
use odradek_log::{CountedGaps, Log, LogOptions, LogSettings};
use odradek_model::{LeaderEpoch, Offset, TopicId};
use proptest::prelude::*;

use super::memory_log::{BatchKind, Contents, MemoryLog, produced_batch, stored_batch};

#[derive(Clone, Debug)]
enum Step {
    /// Start a leader epoch, `ahead` of the latest.
    AssignEpoch {
        ahead: LeaderEpoch,
    },
    /// Append two batches at once.
    Append,
    /// Append a leader's batch, `ahead` of the latest epoch.
    Replicate {
        ahead: LeaderEpoch,
        kind: BatchKind,
        is_committed: bool,
        counted: CountedGaps,
    },
    Truncate {
        back: Offset,
    },
}

fn step() -> impl Strategy<Value = Step> {
    let kinds = prop::sample::select(&[BatchKind::Produced, BatchKind::Copied, BatchKind::Filler, BatchKind::Removed]);
    let counted = prop::sample::select(&[CountedGaps::All, CountedGaps::Committed]);
    prop_oneof![
        (1..3).prop_map(|ahead| Step::AssignEpoch { ahead }),
        Just(Step::Append),
        (0..3, kinds, any::<bool>(), counted).prop_map(|(ahead, kind, is_committed, counted)| Step::Replicate {
            ahead,
            kind,
            is_committed,
            counted
        }),
        (0..4i64).prop_map(|back| Step::Truncate { back }),
    ]
}

fn real_log() -> Log {
    let disk = SimulatedDisk::new(1);
    disk.create_dir_all(Path::new("/data")).expect("created");
    let options = LogOptions {
        dir: "/data/orders-0".into(),
        topic_id: TopicId::ZERO,
        settings: LogSettings { segment_bytes: 200, ..LogSettings::default() },
        had_clean_shutdown: false,
        recovery_point: 0,
        log_start_offset: 0,
        expected: None,
        reserve: None,
    };
    let disk: Arc<dyn Disk> = Arc::new(disk);
    Log::open(disk, Arc::default(), options, 0, &mut |_| {}).expect("opened").0
}

/// The two logs have no trait in common, only the same methods.
macro_rules! apply {
    ($log:expr, $step:expr) => {{
        let log = &mut $log;
        let end = log.log_end_offset();
        let latest = log.epoch_at(end).unwrap_or(0);
        match $step {
            Step::AssignEpoch { ahead } => log.assign_epoch(latest + ahead, end).expect("stored"),
            Step::Append => {
                let appended = log.append_all([(produced_batch(), 0), (produced_batch(), 0)], latest);
                assert!(appended.iter().all(Result::is_ok));
            }
            Step::Replicate { ahead, kind, is_committed, counted } => {
                let batch = stored_batch(latest + ahead, end, *kind);
                log.append_copied(&batch, end + Offset::from(*is_committed), *counted, 0).expect("appended");
            }
            Step::Truncate { back } => {
                let to = (end - back).max(0);
                assert_eq!(log.truncate_to(to, 0).expect("truncated"), to);
            }
        }
    }};
}

proptest! {
    #[test]
    fn the_log_in_memory_agrees_with_the_real_one(steps in proptest::collection::vec(step(), 0..40)) {
        let (mut real, mut memory) = (real_log(), MemoryLog::new(Contents::default()));
        for step in &steps {
            apply!(real, step);
            apply!(memory, step);
            let end = memory.log_end_offset();
            prop_assert_eq!(real.log_end_offset(), end);
            prop_assert_eq!(real.removal_offset().min(end), memory.removal_offset().min(end));
            for offset in 0..=end {
                prop_assert_eq!(real.epoch_at(offset), memory.epoch_at(offset), "at {}", offset);
            }
            let latest = memory.epoch_at(end).unwrap_or(0);
            for epoch in 0..latest + 2 {
                prop_assert_eq!(real.epoch_end_offset(epoch), memory.epoch_end_offset(epoch), "of {}", epoch);
            }
            let (real, memory) = (real.reader(), memory.reader());
            for offset in 0..end {
                let expected = real.read(offset, 1_000, offset + 1, true).expect("read");
                prop_assert_eq!(memory.read(offset, 1_000, offset + 1, true).expect("read"), expected);
            }
        }
    }
}
