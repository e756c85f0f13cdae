// SPDX-License-Identifier: Apache-2.0
//! The allowance of small segments. `tests/isolation` attacks it on a real broker, which has no followers.

use crate::harness::{NOW_MS, batch, new_log, read_all};
use odradek_log::{Log, LogSettings, SmallSegments};
use odradek_model::Account;
use odradek_records::{BatchBuilder, BatchOptions};
use std::sync::Arc;

/// A follower that has got 20 records, each of which asks for a segment of its own.
fn follower(limit: &Arc<SmallSegments>, user: &str) -> Log {
    let (_, mut log) = new_log(LogSettings { segment_bytes: 100, ..LogSettings::default() });
    log.charge_segments_to(Arc::clone(limit), Account::user(user));
    for base_offset in 0..20 {
        let mut builder = BatchBuilder::new(BatchOptions { base_offset, ..BatchOptions::default() });
        builder.append(NOW_MS, None, Some(b"x"), &[]);
        log.append_replicated(&builder.build(), NOW_MS).expect("appended");
    }
    assert_eq!(read_all(&log.reader()).len(), 20);
    log
}

#[test]
fn rolls_are_postponed_beyond_the_allowance_until_segments_are_deleted() {
    let limit = SmallSegments::new(16);
    // Neither the active segment nor the first small one is charged.
    let charged = |log: &Log| log.segment_count() - 2;
    let logs = ["a", "a", "b", "a"].map(|user| follower(&limit, user));
    assert_eq!(logs.each_ref().map(charged), [8, 1, 4, 0]);
    drop(logs);
    let mut log = follower(&limit, "a");
    assert_eq!(charged(&log), 8);
    log.append(batch(NOW_MS, &vec![0; 1 << 20]), 0, NOW_MS).expect("appended");
    assert_eq!(charged(&log), 9, "a segment does not grow beyond 1 MiB");
    log.advance_log_start(20).expect("deleted");
    assert_eq!(charged(&follower(&limit, "a")), 8);
}
