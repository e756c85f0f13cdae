// SPDX-License-Identifier: Apache-2.0
//! Writes jobs, and redrives dead letters. It retries nothing, because the checker takes the jobs from the logs.

use std::collections::BTreeMap;

use odradek_model::{Offset, TopicIdPartition};
use odradek_partition::{Acks, Isolation};
use odradek_records::{BatchBuilder, BatchOptions};

use super::{Context, DEAD_LETTERS, JOBS, Phase, TEMPORARY};
use crate::cluster::message::{CallId, ConsumerFetch, Request, Response};
use crate::cluster::profile::WALL_MS;
use crate::cluster::record;
use crate::cluster::workload::{ClientOutput, Observation};

#[derive(Debug, Default)]
pub(in crate::cluster) struct JobProducer {
    sequence: u64,
    /// The fetch of dead letters that is in flight.
    redrive: Option<(CallId, TopicIdPartition)>,
    positions: BTreeMap<TopicIdPartition, Offset>,
    pub(in crate::cluster) redriven: u64,
}

impl JobProducer {
    pub(super) fn poll(&mut self, context: &mut Context) {
        if matches!(context.phase, Phase::Counting | Phase::Draining) {
            return;
        }
        let random = &mut context.metadata.random;
        if random.per_mille(200) {
            let keys: Vec<_> = (0..random.between(1, 4)).map(|_| random.between(0, 30)).collect();
            self.produce(context, &keys);
        } else if random.per_mille(10)
            && self.redrive.is_none()
            && let Some(key) = context.pick_partition(&[DEAD_LETTERS])
            && let Some((leader, leader_epoch)) = context.metadata.leader(key)
        {
            let offset = *self.positions.entry(key).or_default();
            let fetch = ConsumerFetch { key, leader_epoch, offset, isolation: Isolation::ReadUncommitted, rack: None };
            self.redrive = Some((context.call(leader, Request::ConsumerFetch(fetch)), key));
        }
    }

    /// Writes a batch with one job for each of these record keys.
    fn produce(&mut self, context: &mut Context, keys: &[u64]) {
        let key = context.pick_partition(&[JOBS, TEMPORARY]);
        let Some((key, (leader, _))) = key.and_then(|key| Some((key, context.metadata.leader(key)?))) else {
            context.metadata.is_stale = true;
            return;
        };
        let (mut batch, mut values) = (BatchBuilder::new(BatchOptions::default()), Vec::new());
        for record_key in keys {
            self.sequence += 1;
            let random = &mut context.metadata.random;
            let number = record::number(context.id as u64, self.sequence, *record_key, false);
            let delay_ms = if random.per_mille(400) { random.between(0, 6_000) } else { 0 };
            record::append(
                &mut batch,
                WALL_MS + (context.now + delay_ms) as i64,
                number,
                random.between(0, 300) as usize,
            );
            values.push(number);
        }
        context.outputs.push(ClientOutput::Observed(Observation::Sent { key, values }));
        context.call(leader, Request::Produce { key, records: batch.build(), acks: Acks::All, transaction: None });
    }

    pub(super) fn complete(&mut self, context: &mut Context, call: CallId, response: Option<Response>) {
        match (response, self.redrive.take_if(|(own, _)| *own == call)) {
            (Some(Response::ConsumerFetch(Ok(fetched))), Some((_, key))) => {
                let letters = record::letters(&fetched.records);
                *self.positions.entry(key).or_default() += letters.len() as i64;
                let keys: Vec<_> = letters.iter().filter_map(|letter| letter.number).map(record::key_of).collect();
                if !keys.is_empty() {
                    self.redriven += keys.len() as u64;
                    self.produce(context, &keys);
                }
            }
            (Some(Response::Produce(Ok(_))), _) => {}
            _ => context.metadata.is_stale = true,
        }
    }
}
