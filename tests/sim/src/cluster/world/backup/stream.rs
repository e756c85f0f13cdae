// SPDX-License-Identifier: Apache-2.0
//! Feeds the stream of exactly-once processors, and checks their results after a restore.

use odradek_model::TopicIdPartition;

use crate::cluster::oracle::backup::check_results;
use crate::cluster::workload::{Client, PROCESSORS, Processor, STREAM_INPUT, STREAM_OUTPUT, origin_of};
use crate::cluster::world::World;
use crate::{Happening, Violation, ViolationKind};

impl World {
    pub(super) fn start_processors(&mut self) {
        let Some(pauses) = self.profile.backup.and_then(|backup| backup.processor_pauses) else { return };
        for index in 0..PROCESSORS.len() {
            self.add_client(|id, seed| Client::Processor(Box::new(Processor::new(id, index, pauses, seed))));
        }
    }

    fn stream_partition(&self, topic: &str) -> Option<TopicIdPartition> {
        self.partitions_of(&[topic]).first().copied()
    }

    /// Sends a batch to the input, if the run has a stream.
    pub(super) fn feed_stream(&mut self) {
        if let Some(key) = self.stream_partition(STREAM_INPUT) {
            let count = self.sim.random.between(1, 3);
            self.send_new_records(key, count);
        }
    }

    /// Lets new processors continue in the restored cluster, until each record of the input has exactly one result. They keep
    /// running afterwards.
    pub(super) fn finish_restored_stream(&mut self) -> Result<(), Violation> {
        let Some((input, output)) = self.stream_partition(STREAM_INPUT).zip(self.stream_partition(STREAM_OUTPUT))
        else {
            return Ok(());
        };
        self.start_processors();
        if self.backup.history.may_have_inexact_results {
            self.sim.tally.note(Happening::RestoredStreamExcused);
            return Ok(());
        }
        let (results, count) = self.retry(|world| {
            let leader = |key| world.machines[world.leader_id(key)?].process.as_ref();
            let count = leader(input).and_then(|process| process.ends(input)).map(|(end, _)| end);
            let results = leader(output).and_then(|process| process.read_committed_from(output, 0)).unwrap_or_default();
            let last = results.last().map(|(_, number)| origin_of(*number));
            match count {
                Some(count) if last == Some(count - 1) => Ok((results, count)),
                _ => {
                    let reason =
                        format!("the input of the stream ends at {count:?}, but the last result is for {last:?}");
                    Err(Violation::new(ViolationKind::ClientStuck, reason))
                }
            }
        })?;
        self.sim.tally.note(Happening::RestoredStreamChecked);
        check_results(results.into_iter().map(|(_, number)| number), count)
            .map_err(|Violation { kind, reason }| Violation::new(kind, format!("the restored cluster {reason}")))
    }
}
