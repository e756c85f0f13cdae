// SPDX-License-Identifier: Apache-2.0
//! The metadata of a cluster: a controller with its log, and another broker that replicates the log.

use anyhow::{Context, Result, bail, ensure};
use odradek_disk::{Disk, RealDisk};
use odradek_metadata::records::ControllerChangeRecord;
use odradek_metadata::{
    ActiveController, ControllerCommand, ControllerEffect, ControllerEvent, ControllerReply, ControllerSettings,
    CreateTopics, Endpoint, Heartbeat, Image, MetadataBatch, MetadataLog, NewTopic, Probe, Record, RegisterBroker,
    SESSION_TIMEOUT_MS, bootstrap,
};
use odradek_model::{BrokerId, ClusterId, DirectoryId, Offset, Promise, TopicId};
use std::path::Path;
use std::sync::Arc;
use uuid::Uuid;

/// The only controller epoch.
const EPOCH: i64 = 1;
/// Bytes of one read, as in the quorum.
const READ_BYTES: usize = 1 << 20;
const PARTITIONS_PER_TOPIC: u32 = 1_000;
/// The maximum for topics with [`PARTITIONS_PER_TOPIC`] partitions.
const TOPICS_PER_REQUEST: usize = 10;

/// A broker's metadata: its log, and the image of what is committed.
pub(crate) struct Metadata {
    log: MetadataLog,
    image: Image,
}

impl Metadata {
    fn new(folder: &Path) -> Result<Self> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        MetadataLog::format(disk.as_ref(), folder)?;
        let (mut log, _, _) = MetadataLog::open(disk, folder)?;
        let promise = Promise { epoch: EPOCH, holder: Some("0/controller".parse()?) };
        ensure!(log.promise(promise)?, "the promise was refused");
        Ok(Self { log, image: Image::empty() })
    }

    /// Appends records of the controller, with fsync.
    pub(crate) fn append(&mut self, records: &[Record]) -> Result<()> {
        self.log.append(EPOCH, records)?;
        Ok(())
    }

    /// All batches from the offset `start` on.
    pub(crate) fn batches_from(&self, start: Offset) -> Result<Vec<MetadataBatch>> {
        let mut batches: Vec<MetadataBatch> = Vec::new();
        loop {
            let next = batches.last().map_or(start, |last| last.end_offset);
            let more = self.log.read(next, READ_BYTES)?;
            if more.is_empty() {
                return Ok(batches);
            }
            batches.extend(more);
        }
    }

    /// Appends batches that were fetched from the controller, with fsync.
    pub(crate) fn append_fetched(&mut self, batches: &[MetadataBatch]) -> Result<()> {
        for batch in batches {
            self.log.append_batches(std::slice::from_ref(batch))?;
        }
        Ok(())
    }

    pub(crate) fn end(&self) -> Offset {
        self.log.position().end
    }

    /// Applies all new records to the image, as a broker does. All records are committed.
    pub(crate) fn apply(&mut self) -> Result<()> {
        while self.image.end_offset() < self.end() {
            for batch in self.log.read(self.image.end_offset(), READ_BYTES)? {
                for record in batch.records()? {
                    self.image.apply_mut(batch.epoch, &record)?;
                }
            }
        }
        Ok(())
    }

    /// Writes a snapshot if one is due. Returns whether it was.
    pub(crate) fn snapshot(&mut self) -> Result<bool> {
        let is_due = self.log.is_snapshot_due();
        if is_due {
            self.log.write_snapshot(&self.image)?;
        }
        Ok(is_due)
    }

    /// Writes a snapshot unless the last one is up to date. Returns its size in bytes.
    pub(crate) fn write_snapshot(&mut self) -> Result<u64> {
        self.log.write_snapshot(&self.image)?;
        Ok(self.log.snapshot_bytes())
    }

    /// Reads the image from the disk, as a start does.
    pub(crate) fn load(&self) -> Result<Image> {
        Ok(self.log.image()?)
    }

    pub(crate) fn image(&self) -> &Image {
        &self.image
    }
}

/// The controller (broker 0), and one broker in place of all others, since they all do the same.
pub(crate) struct Brokers {
    pub(crate) controller: ActiveController,
    pub(crate) own: Metadata,
    pub(crate) other: Metadata,
    correlation_id: u64,
    now: i64,
}

impl Brokers {
    /// Creates a cluster in `folder`, with registered and unfenced brokers and with topics. All records are committed.
    pub(crate) fn new(folder: &Path, brokers: i32, partitions: u32, replicas: i16) -> Result<Self> {
        let (mut own, other) = (Metadata::new(&folder.join("own"))?, Metadata::new(&folder.join("other"))?);
        let mut image = Image::empty();
        let cluster_id = ClusterId::new("Fb3pXaYpTjOBkB1mPZ0u8g")?;
        let epoch = ControllerChangeRecord {
            controller_epoch: EPOCH,
            broker_id: 0,
            incarnation: "controller".to_owned(),
            excluded_voters: Vec::new(),
        };
        let mut first: Vec<Record> = vec![epoch.into()];
        first.extend(bootstrap(&image, &cluster_id));
        own.append(&first)?;
        for record in &first {
            image.apply_mut(EPOCH, record)?;
        }
        let settings = ControllerSettings::default();
        let controller = ActiveController::new(EPOCH, image, 0, settings, SESSION_TIMEOUT_MS, 0);
        let mut all = Self { controller, own, other, correlation_id: 0, now: 0 };
        for id in 0..brokers {
            all.register(id, &cluster_id)?;
        }
        all.create_topics(partitions, replicas)?;
        Ok(all)
    }

    /// Passes an event to the controller, and returns the effects without performing them.
    pub(crate) fn handle(&mut self, event: ControllerEvent) -> Vec<ControllerEffect> {
        self.controller.handle(event, self.now, 0)
    }

    /// Reports a lost connection to the controller, and returns the probe that it requests.
    pub(crate) fn lose_connection(&mut self, broker: BrokerId) -> Result<Probe> {
        match self.handle(ControllerEvent::ConnectionLost(broker)).as_slice() {
            [ControllerEffect::Probe(probe)] => Ok(*probe),
            other => bail!("expected a probe, not {other:?}"),
        }
    }

    /// Passes an event to the controller and performs all effects, also of the events that follow. Returns the replies.
    fn process(&mut self, event: ControllerEvent) -> Result<Vec<ControllerReply>> {
        let mut effects = self.handle(event);
        let mut replies = Vec::new();
        loop {
            let mut appended = false;
            for effect in effects {
                match effect {
                    ControllerEffect::Append(records) => {
                        self.own.append(&records)?;
                        appended = true;
                    }
                    ControllerEffect::Reply(_, reply) => replies.push(reply),
                    ControllerEffect::HeartbeatReply(_, reply) => {
                        reply?;
                    }
                    ControllerEffect::Busy(_) | ControllerEffect::Probe(_) | ControllerEffect::Recovered(_) => {
                        bail!("unexpected effect without a failure: {effect:?}")
                    }
                }
            }
            if !appended {
                return Ok(replies);
            }
            let batches = self.own.batches_from(self.other.end())?;
            self.other.append_fetched(&batches)?;
            for metadata in [&mut self.own, &mut self.other] {
                metadata.apply()?;
                metadata.snapshot()?;
            }
            effects = self.handle(ControllerEvent::Committed(self.own.end()));
        }
    }

    fn command(&mut self, command: ControllerCommand) -> Result<ControllerReply> {
        self.correlation_id += 1;
        let replies = self.process(ControllerEvent::Command(self.correlation_id, command))?;
        replies.into_iter().next().context("no reply")
    }

    fn register(&mut self, id: i32, cluster_id: &ClusterId) -> Result<()> {
        let registration = RegisterBroker {
            endpoints: vec![Endpoint {
                listener: "PLAIN".to_owned(),
                host: format!("broker-{id}.brokers.default.svc"),
                port: 9092,
                security_protocol: 0,
            }],
            rack: Some(format!("rack-{}", id % 3)),
            boot_id: "boot".to_owned(),
            ..RegisterBroker::new(
                BrokerId(id),
                cluster_id.clone(),
                Uuid::from_u128(1_000 + id as u128),
                DirectoryId(Uuid::from_u128(2_000 + id as u128)),
            )
        };
        let broker_epoch = match self.command(ControllerCommand::RegisterBroker(registration))? {
            ControllerReply::RegisterBroker(epoch) => epoch?,
            other => bail!("unexpected reply to a registration: {other:?}"),
        };
        self.correlation_id += 1;
        let heartbeat = Heartbeat::new(BrokerId(id), broker_epoch, self.own.end());
        self.process(ControllerEvent::Heartbeat(self.correlation_id, heartbeat))?;
        ensure!(
            self.own.image().broker(BrokerId(id)).is_some_and(|broker| broker.is_active()),
            "broker {id} is fenced"
        );
        Ok(())
    }

    fn create_topics(&mut self, partitions: u32, replication_factor: i16) -> Result<()> {
        let mut sizes = vec![PARTITIONS_PER_TOPIC; (partitions / PARTITIONS_PER_TOPIC) as usize];
        sizes.extend(Some(partitions % PARTITIONS_PER_TOPIC).filter(|rest| *rest > 0));
        let topics: Vec<NewTopic> = (1..)
            .zip(sizes)
            .map(|(number, partitions)| NewTopic {
                name: format!("orders-of-customer-{number}"),
                id: TopicId(Uuid::from_u128(number << 64)),
                partitions: partitions as i32,
                replication_factor,
                assignments: Vec::new(),
                settings: Vec::new(),
            })
            .collect();
        for (seed, topics) in (0..).zip(topics.chunks(TOPICS_PER_REQUEST)) {
            let command = CreateTopics { topics: topics.to_vec(), validate_only: false, placement_seed: seed };
            let ControllerReply::CreateTopics(created) = self.command(ControllerCommand::CreateTopics(command))? else {
                bail!("unexpected reply to CreateTopics");
            };
            for (_, topic) in created {
                topic?;
            }
        }
        ensure!(self.other.image().partition_count() == partitions as usize, "partitions are missing");
        Ok(())
    }
}
