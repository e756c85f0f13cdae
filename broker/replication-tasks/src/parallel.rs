// SPDX-License-Identifier: Apache-2.0
//! Runs work in parallel, so that several logs can be opened or closed at the same time.
use std::sync::atomic::{AtomicUsize, Ordering};

use odradek_platform::simulation;
use parking_lot::Mutex;

/// Maximum number of threads that open or close logs. More would wait for the same disk.
const DISK_THREADS: usize = 8;

/// Runs work that waits for the disk for several items at a time. The results have the order of the items.
pub(crate) fn in_parallel<T: Sync, R: Send>(items: &[T], work: impl Fn(&T) -> R + Sync) -> Vec<R> {
    if items.len() <= 1 || simulation::current().is_some() {
        return items.iter().map(work).collect();
    }
    let next = AtomicUsize::new(0);
    let results: Vec<Mutex<Option<R>>> = items.iter().map(|_| Mutex::new(None)).collect();
    std::thread::scope(|scope| {
        for _ in 0..DISK_THREADS.min(items.len()) {
            scope.spawn(|| {
                while let Some(index) = Some(next.fetch_add(1, Ordering::Relaxed)).filter(|i| *i < items.len()) {
                    let result = work(&items[index]);
                    *results[index].lock() = Some(result);
                }
            });
        }
    });
    let taken = results.into_iter().map(Mutex::into_inner);
    taken.map(|result| result.expect("every item was worked on")).collect()
}
