// SPDX-License-Identifier: Apache-2.0
//! Checks the output of programs that count keys without a cache: the records of each key are 1, 2, 3, and so on.

use super::program::Instance;
use crate::exactly_once::topic::{Isolation, Topic};
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native::RecordingProducer;
use rdkafka::message::Message;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// Includes sessions and transactions of killed processes, and several kills of brokers.
pub(crate) const TIMEOUT: Duration = Duration::from_mins(5);
/// 1,000 records take as long as the time from one kill of a broker to the next.
const RECORD_INTERVAL: Duration = Duration::from_millis(20);

/// Reads the count in the value of a record.
type Decode = fn(&[u8]) -> Result<i64>;

pub(crate) struct Counts {
    producer: RecordingProducer,
    input: &'static str,
    pub(crate) sent: u32,
    expected: BTreeMap<String, i64>,
}

impl Counts {
    pub(crate) fn new(input: &Topic) -> Result<Self> {
        let producer = RecordingProducer::new(&input.bootstrap, &[])?;
        Ok(Self { producer, input: input.name, sent: 0, expected: BTreeMap::new() })
    }

    /// Sends a line of words, each of which must be counted, as key and value of a record. Then pauses.
    pub(crate) fn send(&mut self, line: &str) -> Result<()> {
        self.producer.send(self.input, self.sent, line.as_bytes(), line.as_bytes())?;
        self.sent += 1;
        for word in line.split(' ') {
            *self.expected.entry(word.to_owned()).or_default() += 1;
        }
        std::thread::sleep(RECORD_INTERVAL);
        Ok(())
    }

    /// Sends further lines to a cluster that has a copy of the input.
    pub(crate) fn move_to(&mut self, bootstrap: &str) -> Result<()> {
        self.producer = RecordingProducer::new(bootstrap, &[])?;
        Ok(())
    }

    fn read(&self, output: &Topic, decode: Decode) -> Result<BTreeMap<String, i64>> {
        let mut counts = BTreeMap::new();
        output.read(Isolation::Committed, TIMEOUT, |message| {
            let word = std::str::from_utf8(message.key().context("no key")?)?;
            let count = decode(message.payload().context("no value")?)?;
            let previous = counts.insert(word.to_owned(), count).unwrap_or(0);
            ensure!(count == previous + 1, "{word} was counted as {previous}, then as {count}");
            let sent = self.expected.get(word).copied().unwrap_or(0);
            ensure!(count <= sent, "{word} was sent {sent} times, and counted as {count}");
            Ok(())
        })?;
        Ok(counts)
    }

    /// Waits until all words are counted. Fails at once at a wrong count.
    #[expect(clippy::print_stdout, reason = "the size of the run")]
    pub(crate) fn check(&self, output: &Topic, decode: Decode, instances: &mut [Instance]) -> Result<()> {
        self.producer.flush()?;
        let failed = &self.producer.deliveries().failed;
        ensure!(failed.is_empty(), "records failed: {:?}", failed.first());
        let (begun, total) = (Instant::now(), self.expected.values().sum::<i64>());
        loop {
            let read: i64 = self.read(output, decode)?.values().sum();
            instances.iter_mut().try_for_each(Instance::check_running)?;
            if read == total {
                println!("{}: {total} counts are exact after {:.1?}", output.name, begun.elapsed());
                return Ok(());
            }
            let logs: String = instances.iter().map(|instance| instance.process.log_tail()).collect();
            ensure!(begun.elapsed() < TIMEOUT, "{read} of {total} counts within {TIMEOUT:?}: {logs}");
            std::thread::sleep(Duration::from_secs(1));
        }
    }
}
