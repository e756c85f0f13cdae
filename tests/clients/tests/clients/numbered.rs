// SPDX-License-Identifier: Apache-2.0
//! Writes numbered records at a fixed rate, and compares the log with the acknowledgements. Must not depend on the
//! faults.

use anyhow::{Context, Result, ensure};
use odradek_client_tests::history::{self, Acknowledgement};
use odradek_client_tests::keyed::KeyedTopic;
use odradek_client_tests::native::RecordingProducer;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// The records of each key must keep their order.
const KEYS: u32 = 17;
/// 10 records every 5 ms: enough that there are requests in flight at each kill, and little enough to read
/// everything quickly.
const BURST: u32 = 10;
const PAUSE: Duration = Duration::from_millis(5);

/// The seed of a random schedule: `ODRADEK_CHECK_SEED`, or a new one.
pub(crate) fn seed() -> Result<u64> {
    match std::env::var("ODRADEK_CHECK_SEED") {
        Ok(text) => text.parse().context("ODRADEK_CHECK_SEED"),
        Err(_) => Ok(std::time::UNIX_EPOCH.elapsed()?.as_nanos() as u64),
    }
}

/// A topic of numbered records.
pub(crate) fn topic(bootstrap: &str, name: &str, partitions: i32) -> KeyedTopic {
    KeyedTopic { bootstrap: bootstrap.to_owned(), name: name.to_owned(), partitions, keys: KEYS }
}

/// Sends records until `stop` is set, and returns their number.
pub(crate) fn load(producer: &RecordingProducer, topic: &KeyedTopic, stop: &AtomicBool) -> Result<u32> {
    let mut number = 0;
    while !stop.load(Ordering::Relaxed) {
        for _ in 0..BURST {
            let value = KeyedTopic::value(number);
            producer.send(&topic.name, number, topic.key(number).as_bytes(), value.as_bytes())?;
            number += 1;
        }
        std::thread::sleep(PAUSE);
    }
    Ok(number)
}

/// Checks that all `sent` records are acknowledged and in the log, once, at their acknowledged offsets, and in
/// order within each key.
pub(crate) fn check_records(topic: &KeyedTopic, acknowledged: &[Acknowledgement], sent: u32) -> Result<()> {
    let log = topic.read_log(Duration::from_mins(2))?;
    history::check_log(&log, acknowledged)?;
    ensure!(
        log.len() == sent as usize && acknowledged.len() == sent as usize,
        "{sent} sent, {} acknowledged, {} in the log",
        acknowledged.len(),
        log.len()
    );
    Ok(())
}
