// SPDX-License-Identifier: Apache-2.0
//! The topics, clients and groups of the production workload on real brokers.

use super::account::PREFIX;
use super::brokers::SecuredBrokers;
use super::clients::{self, GROUPS, PARTITIONS, Reader, Round, TopicClients, Writer};
use super::member::Member;
use crate::cluster::TOPIC_SETTINGS;
use crate::machine::join;
use crate::raw::batch::Batch;
use crate::raw::connection::Connection;
use crate::raw::messages::{TIMEOUT, TIMEOUT_MS, start_request};
use crate::raw::topic::Topic;
use anyhow::{Context, Result};
use odradek_harness::codec::FrameReader;
use odradek_harness::eventually;
use std::time::Duration;

/// `auto.commit.interval.ms` of Java's consumer.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// Each broker leads one of these topics.
pub(super) fn topic_names(session: &str) -> [String; 3] {
    [0, 1, 2].map(|id| format!("{PREFIX}{session}-{id}"))
}

/// Clients that stay connected from round to round.
pub(super) struct Session<'a> {
    brokers: &'a SecuredBrokers<'a>,
    batch: &'a Batch,
    interval: Duration,
    names: [String; 3],
    topics: Vec<Topic>,
    clients: Vec<TopicClients>,
    members: Vec<Member>,
    /// The end offset of each partition after the last round.
    end: usize,
}

impl<'a> Session<'a> {
    pub(super) fn start(
        brokers: &'a SecuredBrokers<'a>,
        name: &str,
        batch: &'a Batch,
        interval: Duration,
    ) -> Result<Self> {
        let names = topic_names(name);
        let (mut topics, mut clients) = (Vec::new(), Vec::new());
        for (id, name) in (0..).zip(names.clone()) {
            let replicas = [id, (id + 1) % 3, (id + 2) % 3];
            let topic = Topic::create_on(&brokers.processes, &replicas, name, PARTITIONS, &TOPIC_SETTINGS)?;
            let writers = (0..PARTITIONS).map(|partition| {
                let mut connection = brokers.connect(id)?;
                let producer_id = eventually(TIMEOUT, || init_producer(&mut connection))?;
                Ok(Writer::new(connection, producer_id, &topic.name, partition, batch))
            });
            let readers = (0..GROUPS).map(|_| Ok(Reader::new(brokers.connect(id)?, &topic.name)));
            clients.push(TopicClients {
                writers: writers.collect::<Result<_>>()?,
                readers: readers.collect::<Result<_>>()?,
            });
            topics.push(topic);
        }
        let member = |number| eventually(TIMEOUT, || Member::join(brokers, format!("{PREFIX}{name}-{number}"), &names));
        let members = (0..GROUPS).map(member).collect::<Result<_>>()?;
        brokers.processes.wait_until_in_sync(TIMEOUT)?;
        Ok(Self { brokers, batch, interval, names, topics, clients, members, end: 0 })
    }

    /// Also returns the brokers' processor time in seconds. Fails unless the topics then contain exactly the acknowledged
    /// records, and all replicas are in sync.
    pub(super) fn run_round(&mut self, lagging: Option<Reader>, duration: Duration) -> Result<(Round, f64)> {
        let processes = &self.brokers.processes;
        let before = processes.cpu_seconds()?;
        let round = std::thread::scope(|scope| {
            let round = scope.spawn(|| clients::run(&mut self.clients, lagging, self.batch, duration, self.interval));
            let commits = GROUPS * duration.div_duration_f64(COMMIT_INTERVAL).ceil() as usize;
            for number in 0..commits {
                self.members[number % GROUPS].commit(&self.names, PARTITIONS, self.end as i64)?;
                std::thread::sleep(duration / commits as u32);
            }
            join(round)
        })?;
        let cpu_seconds = processes.cpu_seconds()? - before;
        self.end += clients::batches_within(duration, self.interval) as usize * self.batch.records;
        self.topics.iter().try_for_each(|topic| topic.verify_records(self.end * PARTITIONS as usize))?;
        processes.wait_until_in_sync(Duration::ZERO).context("a replica has not done its share of the work")?;
        Ok((round, cpu_seconds))
    }
}

/// InitProducerIdRequest.json, version 1, without a transactional id. The epoch of a new producer is 0.
fn init_producer(connection: &mut Connection) -> Result<i64> {
    let response = connection.call(start_request(22, 1).int16(-1).int32(TIMEOUT_MS))?;
    FrameReader::after_throttle_time(&response, "InitProducerId")?.int64()
}
