// SPDX-License-Identifier: Apache-2.0
//! The record with the largest timestamp (KIP-734) is the newest one that is left, whatever was deleted before.

use crate::harness::{NOW_MS, new_disk, open, options, small_settings};
use odradek_log::Log;
use odradek_model::{Offset, Timestamp};
use odradek_records::{BatchBuilder, BatchOptions, Compression};

/// Records in each batch.
const RECORDS: i64 = 3;
const END: Offset = 40 * RECORDS;

/// Not in the order of offsets, and some are equal.
fn time_of(offset: Offset) -> Timestamp {
    NOW_MS + offset * 7919 % 101
}

fn check(log: &Log) {
    let (start, end) = (log.local_start().0, log.log_end_offset());
    for up_to in (0..=end).step_by(RECORDS as usize) {
        let expected = (start..up_to).max_by_key(|offset| (time_of(*offset), -offset));
        let found = log.reader().max_timestamp(up_to).expect("looked up");
        let found = found.map(|found| (found.offset, found.timestamp));
        assert_eq!(found, expected.map(|offset| (offset, time_of(offset))), "from {start} to {up_to}");
    }
}

#[test]
fn the_newest_record_is_never_a_deleted_one() {
    for compression in [Compression::None, Compression::Gzip] {
        let disk = new_disk(1);
        let (mut log, _) = open(&disk, options(small_settings(), false, 0, 0));
        for first in (0..END).step_by(RECORDS as usize) {
            let mut batch = BatchBuilder::new(BatchOptions { compression, ..BatchOptions::default() });
            for offset in first..first + RECORDS {
                batch.append(time_of(offset), None, Some(&[b'x'; 50]), &[]);
            }
            log.append(batch.build_validated(), 0, NOW_MS).expect("appended");
        }
        assert!(log.segment_count() > 1);
        for start in 0..END / 2 {
            log.advance_log_start(start).expect("deleted");
            check(&log);
        }
        log.close_clean().expect("closed");
        let (start, end) = (log.local_start().0, log.log_end_offset());
        drop(log);
        let (mut log, _) = open(&disk, options(small_settings(), true, end, start));
        check(&log);
        for end in (start..END).step_by(RECORDS as usize).collect::<Vec<_>>().into_iter().rev() {
            log.truncate_to(end, NOW_MS).expect("truncated");
            check(&log);
        }
    }
}
