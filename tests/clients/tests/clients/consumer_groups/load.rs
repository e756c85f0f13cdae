// SPDX-License-Identifier: Apache-2.0
//! Writes to a topic that a group reads, watches its committed offsets, and checks both against the events of the members.

use super::group::{Group, now_ms};
use crate::numbered::check_records;
use anyhow::{Context, Result};
use odradek_client_tests::history::{OffsetCommit, check_group};
use odradek_client_tests::keyed::{self, KeyedGroup, KeyedTopic, KeyedWriter};
use odradek_harness::TIMEOUT;
use std::time::{Duration, Instant};

/// Each of 12 partitions gets several records a second.
const KEYS: u32 = 101;
const RECORDS_PER_SECOND: u32 = 200;
/// A request for each record would take the processor time that three unoptimised brokers and twenty members need.
const PRODUCER: [(&str, &str); 1] = [("linger.ms", "500")];

pub(crate) struct Load {
    topic: KeyedTopic,
    writer: KeyedWriter,
    /// Has no members.
    offset_fetcher: KeyedGroup,
    /// The same time on the members' clock and on that of the fetcher.
    begun: (i64, Instant),
}

impl Load {
    /// Creates the topic with a replica on each broker.
    pub(crate) fn start(group: &Group, topic: &str, partitions: i32) -> Result<Self> {
        let topic = KeyedTopic { bootstrap: group.bootstrap.clone(), name: topic.to_owned(), partitions, keys: KEYS };
        keyed::create(&topic, group.bootstrap.split(',').count() as i32, &[], Instant::now() + TIMEOUT)?;
        let writer = KeyedWriter::start_with(&topic, RECORDS_PER_SECOND, TIMEOUT, &PRODUCER)?;
        let offset_fetcher = KeyedGroup::start(&topic, group.id, 0)?;
        Ok(Self { topic, writer, offset_fetcher, begun: (now_ms(), Instant::now()) })
    }

    /// Stops writing, and checks that the group reads each acknowledged record, that it read only uncommitted ones twice, that
    /// no partition had two live owners, and that no committed offset fell.
    #[expect(clippy::print_stdout, reason = "the numbers show that there was work")]
    pub(crate) fn check(self, group: &mut Group) -> Result<()> {
        let Self { topic, writer, offset_fetcher, begun: (begun_ms, begun) } = self;
        let written = writer.finish()?;
        check_records(&topic, &written.acknowledged, written.sent)?;
        let fetches = offset_fetcher.finish()?.fetches;
        let (mut repeated, mut owners) = (0, 0);
        for index in 0..topic.partitions {
            let partition = (topic.name.clone(), index);
            let name = || format!("{}-{index}", topic.name);
            let end = written.acknowledged.iter().filter(|record| record.partition == index).count() as i64;
            repeated += group.eventually(|group| group.history_of(&partition).check_read(end)).with_context(name)?;
            let history = group.history_of(&partition);
            history.check_owners().with_context(name)?;
            owners += history.0.len();
            let commits = history.0.iter().flat_map(|(_, ownership)| &ownership.commits).map(|&(at, offset)| {
                // The members round their times down.
                OffsetCommit { partition: index, offset, at: begun + Duration::from_millis(at.abs_diff(begun_ms) + 1) }
            });
            let fetches: Vec<_> = fetches.iter().filter(|fetch| fetch.partition == index).copied().collect();
            check_group(&commits.collect::<Vec<_>>(), &fetches).with_context(name)?;
        }
        let failed: usize = group.histories().map(|member| member.failed_commits).sum();
        println!(
            "{}: {} records, {repeated} read again; {owners} assignments, {} offsets fetched; {failed} commits of the group failed",
            topic.name,
            written.sent,
            fetches.len()
        );
        Ok(())
    }
}
