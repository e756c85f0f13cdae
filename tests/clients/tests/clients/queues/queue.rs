// SPDX-License-Identifier: Apache-2.0
//! A topic and a share group of the same name, with a producer, workers, and a reader of dead letters.

use super::jobs::{self, Job, Outcome};
use super::workers::{Client, Workers};
use crate::consumer_groups::group::now_ms;
use anyhow::{Context, Result, ensure};
use odradek_client_tests::native;
use odradek_harness::{Flavor, TIMEOUT, eventually};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::message::{BorrowedMessage, Header, Headers, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, Producer, ThreadedProducer};
use rdkafka::{Message, Offset, TopicPartitionList};
use std::time::Duration;

pub(crate) const BROKER_SETTINGS: [(&str, &str); 9] = [
    // A killed worker leaves its group before the next kill.
    ("group.share.min.session.timeout.ms", "6000"),
    ("group.share.session.timeout.ms", "6000"),
    ("group.share.min.heartbeat.interval.ms", "1000"),
    ("group.share.heartbeat.interval.ms", "1000"),
    ("group.share.record.lock.duration.ms", "15000"),
    // The leaders of these partitions are the coordinators.
    ("offsets.topic.num.partitions", "1"),
    ("share.coordinator.state.topic.num.partitions", "1"),
    ("transaction.state.log.num.partitions", "1"),
    ("log.retention.check.interval.ms", "500"),
];
/// Odradek's default.
const TWO_IN_SYNC: (&str, &str) = ("min.insync.replicas", "2");
/// The limit on batches, which leaves space for large jobs.
pub(crate) const MAX_BATCH_BYTES: &str = "20000000";
/// The header of each job, with its number.
const HEADER: &str = "trace";

pub(crate) type JobProducer = ThreadedProducer<DefaultProducerContext>;

/// A producer that sends the jobs of 100 ms as one compressed batch.
pub(crate) fn producer(bootstrap: &str, settings: &[(&str, &str)]) -> Result<JobProducer> {
    let mut configuration = native::configuration(bootstrap);
    configuration.set("enable.idempotence", "true").set("compression.type", "lz4").set("linger.ms", "100");
    // The buffer holds all jobs of a check.
    configuration.set("batch.num.messages", "500").set("queue.buffering.max.messages", "1000000");
    for (name, value) in settings {
        configuration.set(*name, *value);
    }
    Ok(configuration.create()?)
}

pub(crate) struct Queue {
    bootstrap: String,
    pub(crate) name: &'static str,
    /// The jobs go to the partitions in turn.
    partitions: usize,
    pub(crate) producer: JobProducer,
    pub(crate) workers: Workers,
    pub(crate) jobs: Vec<Job>,
    dead_letters: BaseConsumer,
}

impl Queue {
    /// Creates the topics, gives the group these settings, and waits until the first worker has accepted a job.
    pub(crate) fn start(
        bootstrap: &str,
        name: &'static str,
        partitions: usize,
        settings: &[(&str, &str)],
        client: Client,
    ) -> Result<Self> {
        let dead_topic = format!("dlq.{name}");
        native::create_replicated_topic(
            bootstrap,
            name,
            partitions as i32,
            3,
            &[TWO_IN_SYNC, ("max.message.bytes", MAX_BATCH_BYTES)],
        )?;
        let enabled = [TWO_IN_SYNC, ("errors.deadletterqueue.group.enable", "true")];
        native::create_replicated_topic(bootstrap, &dead_topic, 1, 3, &enabled)?;
        let mut queue = Self {
            bootstrap: bootstrap.to_owned(),
            name,
            partitions,
            producer: producer(bootstrap, &[])?,
            workers: Workers::new(bootstrap, name)?,
            jobs: Vec::new(),
            dead_letters: native::consumer(bootstrap, "odradek-checker", &[])?,
        };
        queue.configure(settings)?;
        let mut assignment = TopicPartitionList::new();
        assignment.add_partition_offset(&dead_topic, 0, Offset::Beginning)?;
        queue.dead_letters.assign(&assignment)?;
        queue.workers.start(client)?;
        let first = queue.write(Outcome::Accept, 0)?;
        queue.wait_for_confirmation(first)?;
        Ok(queue)
    }

    /// Replaces the settings of [`Self::start`].
    pub(crate) fn configure(&self, settings: &[(&str, &str)]) -> Result<()> {
        let dead_topic = format!("dlq.{}", self.name);
        let mut all = vec![("share.auto.offset.reset", "earliest"), ("errors.deadletterqueue.topic.name", &dead_topic)];
        if Flavor::from_environment()? == Flavor::ApacheKafka {
            all.push(("errors.deadletterqueue.copy.record.enable", "true"));
        }
        all.extend(settings);
        native::set_group_settings(&self.bootstrap, self.name, &all)
    }

    /// Passes a job to the producer, with a timestamp this far ahead. Returns its number.
    pub(crate) fn write(&mut self, outcome: Outcome, delay_ms: i64) -> Result<usize> {
        self.write_job(Job::new(outcome, Some(now_ms() + delay_ms)))
    }

    /// Passes a job to the producer, and returns its number.
    pub(crate) fn write_job(&mut self, job: Job) -> Result<usize> {
        let (number, due_ms) = (self.jobs.len(), job.due_ms.context("the job has no time")?);
        let (key, value) = (number.to_string(), job.value());
        let headers = OwnedHeaders::new().insert(Header { key: HEADER, value: Some(&key) });
        let record = BaseRecord::to(self.name).partition((number % self.partitions) as i32).timestamp(due_ms);
        self.producer.send(record.key(&key).payload(&value).headers(headers)).map_err(|(error, _)| error)?;
        self.jobs.push(job);
        Ok(number)
    }

    /// Reads events and dead letters until `attempt` succeeds. Fails at once if a worker exits.
    pub(crate) fn eventually(&mut self, attempt: impl Fn(&[Job]) -> Result<()>) -> Result<()> {
        eventually(2 * TIMEOUT, || match self.read() {
            Ok(()) => attempt(&self.jobs).map(Ok),
            Err(error) => Ok(Err(error)),
        })?
    }

    pub(crate) fn wait_for_confirmation(&mut self, number: usize) -> Result<()> {
        self.eventually(|jobs| {
            ensure!(!jobs[number].confirmed.is_empty(), "job {number} is not confirmed: {:?}", jobs[number]);
            Ok(())
        })
    }

    /// Waits until all jobs are finished, and checks their histories. A last job in each partition follows those that the
    /// broker would deliver again.
    pub(crate) fn check(&mut self, backoff_ms: i64) -> Result<()> {
        self.producer.flush(TIMEOUT)?;
        let finished = self.wait_until_finished().and_then(|()| {
            (0..self.partitions).try_for_each(|_| self.write(Outcome::Accept, 0).map(drop))?;
            self.wait_until_finished()
        });
        match (jobs::check(&self.jobs, backoff_ms), finished) {
            (Err(broken), Err(error)) => Err(error.context(broken)),
            (checked, finished) => checked.and(finished),
        }
        .with_context(|| format!("queue {}", self.name))
    }

    fn wait_until_finished(&mut self) -> Result<()> {
        self.eventually(|jobs| {
            ensure!(jobs.iter().all(Job::is_finished), "jobs are unfinished");
            Ok(())
        })
    }

    fn read(&mut self) -> Result<()> {
        self.workers.read_events(|client, line| jobs::add_event(&mut self.jobs, client, line))?;
        let keeps_headers = Flavor::from_environment()? == Flavor::Odradek;
        // The client retries after errors.
        for letter in std::iter::from_fn(|| self.dead_letters.poll(Duration::from_millis(5))).flatten() {
            let field = |name| header(&letter, &format!("__dlq.errors.{name}")).unwrap_or_default();
            let integer = |name| field(name).parse::<usize>().with_context(|| format!("{name} of a dead letter"));
            let number = integer("offset")? * self.partitions + integer("partition")?;
            let job = self.jobs.get_mut(number).with_context(|| format!("dead job {number} was not written"))?;
            job.dead_letters.push(integer("delivery.count")? as u32);
            let key = number.to_string();
            job.has_wrong_dead_letter |= [field("topic"), field("group")] != [self.name; 2]
                || field("message").is_empty()
                || letter.key() != Some(key.as_bytes())
                || letter.payload() != Some(job.value().as_slice())
                || keeps_headers && header(&letter, HEADER) != Some(&key);
        }
        Ok(())
    }
}

fn header<'a>(record: &'a BorrowedMessage<'_>, name: &str) -> Option<&'a str> {
    str::from_utf8(record.headers()?.iter().find(|header| header.key == name)?.value?).ok()
}
