// SPDX-License-Identifier: Apache-2.0
//! Random histories of appends, passes and restarts.

use odradek_log::{CleanerOptions, CleaningState, Log};
use odradek_model::Offset;
use odradek_records::{BatchOptions, Compression};
use proptest::prelude::*;

use crate::cleaner::history::History;
use crate::cleaner::passes::{DELETE_RETENTION_MS, Key, Value, batch, compacted, headers, run};
use crate::harness::{NOW_MS, new_disk, open, options};

#[derive(Clone, Debug)]
enum Step {
    Append {
        codec: u8,
        records: Vec<(Key, Value)>,
    },
    /// A pass over the part below the committed offset, which is `uncommitted` records below the end.
    Clean {
        map_keys: usize,
        uncommitted: Offset,
    },
    Wait {
        ms: i64,
    },
    NewEpoch,
    Reopen {
        is_clean: bool,
    },
}

fn record() -> impl Strategy<Value = (Key, Value)> {
    let key = prop_oneof![12 => (0..12u8).prop_map(|key| Some(vec![key; 1 + usize::from(key)])), 1 => Just(None)];
    let value = prop_oneof![3 => (1..250usize).prop_map(|size| Some(vec![size as u8; size])), 1 => Just(None)];
    (key, value)
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        12 => (0..5u8, proptest::collection::vec(record(), 1..8)).prop_map(|(codec, records)| Step::Append { codec, records }),
        4 => (1..20usize, 0..30i64).prop_map(|(map_keys, uncommitted)| Step::Clean { map_keys, uncommitted }),
        2 => (0..2 * DELETE_RETENTION_MS).prop_map(|ms| Step::Wait { ms }),
        1 => Just(Step::NewEpoch),
        1 => any::<bool>().prop_map(|is_clean| Step::Reopen { is_clean }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(400))]

    #[test]
    fn a_compacted_log_has_the_last_value_of_each_key(steps in proptest::collection::vec(step(), 1..80)) {
        let disk = new_disk(1);
        let mut log = open(&disk, options(compacted(), false, 0, 0)).0;
        let (mut history, mut now_ms, mut epoch) = (History::default(), NOW_MS, 0);
        // The first offset of each leader epoch with records.
        let mut epochs = Vec::new();
        for step in steps {
            match step {
                Step::Append { codec, records } => {
                    let compression = Compression::from_id(codec).expect("a codec");
                    let batch = batch(BatchOptions { compression, ..BatchOptions::default() }, now_ms, &records);
                    let appended = log.append(batch, epoch, now_ms).expect("appended");
                    if epochs.last().is_none_or(|(last, _)| *last != epoch) {
                        epochs.push((epoch, appended.base_offset));
                    }
                    history.0.extend(records);
                }
                Step::Clean { map_keys, uncommitted } => {
                    let committed = log.log_end_offset() - uncommitted;
                    // Five slots for four keys.
                    let options = CleanerOptions { offset_map_bytes: map_keys * 30 + 24, hash_secret: [3, 4] };
                    let Some(mut pass) = log.start_cleaning(now_ms, committed, options).expect("readable") else {
                        continue;
                    };
                    let before = log.first_dirty_offset();
                    prop_assert_eq!(run(&mut log, &mut pass, |_| {}).expect("cleaned"), CleaningState::Complete);
                    prop_assert!(log.first_dirty_offset() > before && log.first_dirty_offset() <= committed);
                }
                Step::Wait { ms } => now_ms += ms,
                Step::NewEpoch => epoch += 1,
                Step::Reopen { is_clean } => {
                    let (end, first_dirty) = (log.log_end_offset(), log.first_dirty_offset());
                    if is_clean {
                        log.close_clean().expect("closed");
                    }
                    drop(log);
                    let report;
                    (log, report) = open(&disk, options(compacted(), is_clean, 0, 0));
                    prop_assert_eq!((report.truncation, log.log_end_offset()), (None, end));
                    log.set_first_dirty_offset(first_dirty);
                }
            }
            history.check(&log.reader(), log.first_dirty_offset(), "after each step");
            check_structure(&log, &epochs);
        }
    }
}

/// What recovery and replicas rely on.
fn check_structure(log: &Log, epochs: &[(i32, Offset)]) {
    let headers = headers(&log.reader());
    assert!(headers.windows(2).all(|pair| pair[0].next_offset() <= pair[1].base_offset));
    assert_eq!(headers.last().map_or(0, odradek_records::BatchHeader::next_offset), log.log_end_offset());
    for (epoch, start) in epochs {
        let first = headers.iter().find(|header| header.partition_leader_epoch == *epoch).expect("a batch remains");
        assert_eq!(first.base_offset, *start, "the first batch of epoch {epoch} remains");
    }
}
