// SPDX-License-Identifier: Apache-2.0
//! The open files of a broker's logs, and changes that begin while the process can open few more.

use crate::harness::{NOW_MS, batch, cache, new_disk, new_log, options, read_all, small_settings};
use odradek_disk::{Resource, Shortage};
use odradek_log::{Log, LogOptions};
use std::sync::Arc;

#[test]
fn the_files_that_wait_for_a_flush_are_bounded_for_all_logs() {
    let (disk, cache) = (new_disk(1), cache());
    let mut logs = Vec::new();
    for index in 0..40 {
        let dir = format!("/data/topic-{index}").into();
        let options = LogOptions { dir, ..options(small_settings(), false, 0, 0) };
        let (mut log, _) =
            Log::open(Arc::new(disk.clone()), Arc::clone(&cache), options, NOW_MS, &mut |_| {}).expect("opened");
        for _ in 0..3 {
            log.append(batch(NOW_MS, &[0; 1000]), 0, NOW_MS).expect("appended");
        }
        logs.push(log);
    }
    assert_eq!(disk.open_handles(), 40 + 64);
    for log in &mut logs {
        log.flush().expect("flushed");
        assert_eq!(log.recovery_point(), 3);
    }
    assert_eq!(disk.open_handles(), 40);
}

#[test]
fn a_truncation_with_one_free_file_can_be_retried() {
    let (disk, mut log) = new_log(small_settings());
    for value in [b"a", b"b"] {
        log.append(batch(NOW_MS, value), 0, NOW_MS).expect("appended");
    }
    disk.set_shortage(Some(Shortage { resource: Resource::OpenFiles, after: 1, times: u64::MAX }));
    assert!(log.truncate_to(1, NOW_MS).is_err_and(|error| error.is_retriable()));
    assert!(!log.has_failed());
    disk.set_shortage(None);
    assert_eq!(log.truncate_to(1, NOW_MS).expect("truncated"), 1);
    assert_eq!(read_all(&log.reader()), [(0, b"a".to_vec())]);
}
