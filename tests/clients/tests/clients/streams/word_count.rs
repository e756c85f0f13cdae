// SPDX-License-Identifier: Apache-2.0
//! `WordCountDemo`, which has a repartition topic and a changelog.

use super::counts::Counts;
use super::program::{Instance, StreamsProgram};
use crate::exactly_once::topic::Topic;
use anyhow::Result;
use odradek_client_tests::kills;
use odradek_harness::BrokerProcesses;

pub(crate) const PROGRAM: StreamsProgram =
    StreamsProgram { main_class: "org.apache.kafka.streams.examples.wordcount.WordCountDemo", arguments: &[] };
pub(crate) const GROUP: &str = "streams-wordcount";
pub(crate) const INPUT: &str = "streams-plaintext-input";
const PARTITIONS: i32 = 3;

pub(crate) struct WordCount {
    counts: Counts,
    output: Topic,
}

impl WordCount {
    pub(crate) fn create_topics(bootstrap: &str) -> Result<Self> {
        let input = Topic::create(bootstrap, INPUT, PARTITIONS)?;
        Ok(Self {
            counts: Counts::new(&input)?,
            output: Topic::create(bootstrap, "streams-wordcount-output", PARTITIONS)?,
        })
    }

    /// Each line has a frequent word, a rarer one and a rare one.
    pub(crate) fn send(&mut self, lines: u32) -> Result<()> {
        let mut lines = self.counts.sent..self.counts.sent + lines;
        lines.try_for_each(|line| self.counts.send(&format!("a{} b{} c{}", line % 7, line % 101, line % 997)))
    }

    /// Continues in a cluster that has a copy of the topics.
    pub(crate) fn move_to(&mut self, bootstrap: &str) -> Result<()> {
        bootstrap.clone_into(&mut self.output.bootstrap);
        self.counts.move_to(bootstrap)
    }

    pub(crate) fn check(&self, instances: &mut [Instance]) -> Result<()> {
        self.counts.check(&self.output, |value| Ok(i64::from_be_bytes(value.try_into()?)), instances)
    }
}

/// Kills two instances in turn, and brokers.
pub(crate) fn check_with_kills(brokers: &mut BrokerProcesses, protocol: &str) -> Result<()> {
    let bootstrap = brokers.bootstrap();
    let mut words = WordCount::create_topics(&bootstrap)?;
    let mut instances = [PROGRAM.start(&bootstrap, protocol)?, PROGRAM.start(&bootstrap, protocol)?];
    // Otherwise the kills could be over before the first task runs.
    words.send(10)?;
    words.check(&mut instances)?;
    kills::kill_during(brokers, || {
        for killed in [0, 1, 0] {
            words.send(1_000)?;
            instances[killed].kill()?;
            instances[killed].start_again()?;
        }
        // Records that are processed twice would precede these.
        words.send(100)?;
        words.check(&mut instances)
    })
}
