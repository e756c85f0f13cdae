// SPDX-License-Identifier: Apache-2.0
//! A consumer that reads a remote and a local partition with the same requests, and pauses for longer than a broker keeps
//! unclaimed blocks. It runs once the cluster has recovered, and both partitions have to advance.

use odradek_model::{Offset, TopicIdPartition};
use odradek_partition::Isolation;
use odradek_records::Batches;

use crate::cluster::message::{ConsumerFetch, Request};
use crate::cluster::process::Input;
use crate::cluster::world::World;
use crate::network::Endpoint;
use crate::{Happening, Violation, ViolationKind};

/// The time between two requests, which is above `remote.log.read.expiry.ms`.
const PAUSE_MS: u64 = 4_000;
const REQUESTS: usize = 6;
/// A partition may have no records in this number of consecutive responses.
const MAX_MISSES: usize = 2;

/// The consumer's positions on one broker.
struct Assignment {
    broker: usize,
    /// Stays at the local start, like a consumer that never catches up with its producers.
    local: ConsumerFetch,
    remote: ConsumerFetch,
    /// The local start of the remote partition.
    remote_end: Offset,
}

impl World {
    pub(super) fn run_slow_consumer(&mut self) {
        let Some(Assignment { broker, local, mut remote, remote_end }) = self.assign_slow_consumer() else { return };
        let mut misses = [0; 2];
        for _ in 0..REQUESTS {
            if remote.offset >= remote_end || self.sim.violation.is_some() {
                return;
            }
            let request = Request::ConsumerFetches(vec![local, remote]);
            let input = Input::Requested(Endpoint::Client(0), u64::MAX, request);
            self.sim.schedule_input(0, self.sim.process(broker), input);
            self.run_until(self.sim.now + PAUSE_MS);
            let Some(results) = self.tiered.slow_response.take() else { return };
            for ((fetch, result), missed) in [local, remote].into_iter().zip(results).zip(&mut misses) {
                // A late request of the administrator may still move a leader.
                let Ok(fetched) = result else { return };
                let last = Batches::new(&fetched.records).map_while(Result::ok).last();
                let next = last.map_or(fetch.offset, |batch| batch.header.next_offset());
                *missed = if next > fetch.offset { 0 } else { *missed + 1 };
                if *missed > MAX_MISSES {
                    let reason = format!("gives a slow consumer nothing at offset {next} in {missed} responses");
                    let violation = Violation::new(ViolationKind::SlowConsumerStarved, reason);
                    return self.sim.check(Err(self.with_replica(broker, fetch.key, violation)));
                }
                if fetch.key == remote.key && next > fetch.offset {
                    remote.offset = next;
                    self.sim.tally.note(Happening::SlowConsumerAdvanced);
                }
            }
        }
    }

    /// Finds two partitions of one topic and one leader, of which one has remote records and the other has local ones.
    fn assign_slow_consumer(&self) -> Option<Assignment> {
        let keys: Vec<TopicIdPartition> = self.tiered_states().into_iter().map(|(key, _)| key).collect();
        let assign = |local_key: TopicIdPartition, remote_key: TopicIdPartition| {
            let broker = self.leader_id(local_key)?;
            let (local, remote) = (self.tiered_facts(broker, local_key)?, self.tiered_facts(broker, remote_key)?);
            let (isolation, log_start) = (Isolation::ReadUncommitted, remote.state.log_start.0);
            let fetch = |key, leader_epoch, offset| ConsumerFetch { key, leader_epoch, offset, isolation, rack: None };
            let assignment = Assignment {
                broker,
                local: fetch(local_key, local.leader_epoch?, local.local_start.0),
                remote: fetch(remote_key, remote.leader_epoch?, log_start),
                remote_end: remote.local_start.0,
            };
            (local.local_start.0 < local.high_watermark && log_start < remote.local_start.0).then_some(assignment)
        };
        keys.iter().find_map(|local| {
            let mut others = keys.iter().filter(|other| other.topic == local.topic && *other != local);
            others.find_map(|remote| assign(*local, *remote))
        })
    }
}
