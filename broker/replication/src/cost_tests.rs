// SPDX-License-Identifier: Apache-2.0
//! Tests that, whatever clients request, every broker can still apply the resulting metadata and start with it.
//!
//! Random commands pass through the controller's decisions, the metadata image and [`MetadataDelta`]. The tests measure
//! bytes, replicas and allocated memory, and compare them with the capacity that the brokers have reported.
//! `ODRADEK_COST_SEEDS` sets the number of histories.

mod commands;
mod heap;

use odradek_metadata::{
    BrokerCapacity, BrokerSettings, BrokerState, ChangeBrokerState, ControllerCommand, ControllerSettings,
    DeleteTopics, Endpoint, Image, PlantedBug as ControllerBug, Record, RegisterBroker, TopicReference, bootstrap,
    decide,
};
use odradek_model::{BrokerId, ClusterId, DirectoryId, MANAGED_TOPICS};
use uuid::Uuid;

use self::commands::Commands;
use crate::MetadataDelta;
use crate::planted::{Planted, PlantedBug};

const SEEDS: u64 = 3 * Commands::KINDS as u64;
const STEPS: usize = 40;
const BROKERS: [BrokerId; 3] = [BrokerId(1), BrokerId(2), BrokerId(3)];
const MAX_REPLICAS: usize = 600;
const MAX_METADATA_BYTES: usize = 512 << 10;
/// For what clients cannot add, such as the registrations of brokers.
const FIXED_BYTES: usize = 8 << 10;

fn at_most(what: &str, measured: usize, limit: usize) -> Result<(), String> {
    if measured <= limit { Ok(()) } else { Err(format!("{what}: {measured}, at most {limit}")) }
}

fn encoded_len(records: &[Record]) -> usize {
    records.iter().map(Record::encoded_len).sum()
}

struct Cluster {
    image: Image,
    settings: ControllerSettings,
    broker_settings: BrokerSettings,
    planted: Planted,
}

impl Cluster {
    fn new(controller_bug: Option<ControllerBug>, bug: Option<PlantedBug>) -> Result<Self, String> {
        let cluster_id = ClusterId::new("c").expect("a valid id");
        let image = Image::from_records(bootstrap(&Image::empty(), &cluster_id), 2, 1, 0).expect("valid records");
        let (settings, broker_settings) = Default::default();
        let mut cluster = Self { image, settings, broker_settings, planted: Planted { bug } };
        cluster.settings.planted.bug = controller_bug;
        for broker_id in BROKERS {
            let unique = Uuid::from_u128(broker_id.0 as u128);
            cluster.execute(&ControllerCommand::RegisterBroker(RegisterBroker {
                endpoints: vec![Endpoint { listener: "l".into(), host: "h".into(), port: 1, security_protocol: 0 }],
                capacity: BrokerCapacity {
                    max_replicas: MAX_REPLICAS as u32,
                    max_metadata_bytes: MAX_METADATA_BYTES as u32,
                },
                ..RegisterBroker::new(broker_id, cluster_id.clone(), unique, DirectoryId(unique))
            }))?;
            let broker_epoch = cluster.image.broker(broker_id).expect("registered").epoch;
            let change =
                ChangeBrokerState { broker_id, broker_epoch, state: BrokerState::Unfenced, never_heard: false };
            cluster.execute(&ControllerCommand::ChangeBrokerState(change))?;
        }
        Ok(cluster)
    }

    /// Decides and applies a command. It may rewrite what exists, and add what the limit allows.
    fn execute(&mut self, command: &ControllerCommand) -> Result<(), String> {
        let (decision, deciding) = heap::peak(|| decide(&self.image, &self.settings, command, 0));
        at_most("memory of a decision", deciding, 4 * command.client_bytes() + 8 * MAX_METADATA_BYTES)?;
        let written = encoded_len(&decision.records);
        at_most("bytes of records", written, 2 * command.client_bytes() + MAX_METADATA_BYTES)?;
        let before = self.image.clone();
        for record in &decision.records {
            self.image.apply_mut(1, record).map_err(|error| error.to_string())?;
        }
        self.check_delta("memory for a change", &before)
    }

    /// A list that grows needs three times its length for a moment.
    fn check_delta(&self, what: &str, before: &Image) -> Result<(), String> {
        let (_, applying) = heap::peak(|| {
            MetadataDelta::with_planted(BROKERS[0], before, &self.image, &self.broker_settings, self.planted)
        });
        at_most(what, applying, 4 * MAX_METADATA_BYTES)
    }

    /// What a broker needs that starts with a snapshot of the current metadata.
    fn check_start(&self) -> Result<(), String> {
        let records = self.image.to_records();
        at_most("bytes of the snapshot", encoded_len(&records), MAX_METADATA_BYTES + FIXED_BYTES)?;
        let (loaded, memory) = heap::peak(|| Image::from_records(&records, self.image.end_offset(), 1, 0));
        let size = loaded.map_err(|error| error.to_string())?.size();
        if size != self.image.size() {
            return Err(format!("the size is {} after its history, and {size} after a start", self.image.size()));
        }
        at_most("memory of the image", memory, 3 * size.min(MAX_METADATA_BYTES) + FIXED_BYTES)?;
        for broker in BROKERS {
            let partitions = self.image.topics().flat_map(|topic| &topic.partitions);
            at_most("replicas", partitions.filter(|one| one.replicas.contains(&broker)).count(), MAX_REPLICAS)?;
        }
        self.check_delta("memory for a start", &Image::empty())
    }

    /// Uses up the replicas that are left, as far as the metadata has room. Random commands rarely hit the limit exactly.
    fn fill(&mut self, commands: &mut Commands) -> Result<(), String> {
        for power in (0..=MAX_REPLICAS.ilog2()).rev() {
            let mut create = commands.create(&format!("filler-{power}"), 1 << power);
            create.topics[0].replication_factor = BROKERS.len() as i16;
            self.execute(&create.into())?;
        }
        self.check_start()
    }

    /// However full the cluster is, it gets its coordinators, and topics can be deleted.
    fn check_usable(&mut self, commands: &mut Commands) -> Result<(), String> {
        for name in MANAGED_TOPICS {
            self.execute(&commands.create(name, 50).into())?;
            self.image.topic(name).ok_or_else(|| format!("{name} cannot be created"))?;
        }
        let topics = self.image.topics().map(|topic| TopicReference::Id(topic.id)).collect();
        self.execute(&DeleteTopics { topics }.into())?;
        at_most("topics after their deletion", self.image.topic_count(), 0)?;
        self.check_start()
    }
}

/// Runs one history. Returns the highest size of the metadata, and the replicas of a broker at its end.
fn run(seed: u64, controller_bug: Option<ControllerBug>, bug: Option<PlantedBug>) -> Result<(usize, usize), String> {
    let (mut cluster, mut commands) = (Cluster::new(controller_bug, bug)?, Commands(seed));
    let mut size = 0;
    for step in 0..STEPS {
        let command = commands.next(&cluster.image, seed as usize % Commands::KINDS);
        let outcome = cluster.execute(&command).and_then(|()| cluster.check_start());
        outcome.map_err(|violation| format!("seed {seed}, step {step}: {violation}"))?;
        size = size.max(cluster.image.size());
    }
    cluster.fill(&mut commands).map_err(|violation| format!("seed {seed}: {violation}"))?;
    let replicas = cluster.image.replica_count(BROKERS[0]);
    cluster.check_usable(&mut commands).map_err(|violation| format!("seed {seed}: {violation}"))?;
    Ok((size, replicas))
}

#[test]
fn brokers_can_hold_whatever_the_controller_accepts() {
    let seeds = std::env::var("ODRADEK_COST_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(SEEDS);
    let reached: Vec<_> =
        (0..seeds).map(|seed| run(seed, None, None).unwrap_or_else(|violation| panic!("{violation}"))).collect();
    assert!(reached.iter().any(|(size, _)| *size > MAX_METADATA_BYTES * 99 / 100), "no metadata is full: {reached:?}");
    assert!(reached.iter().any(|(_, replicas)| *replicas == MAX_REPLICAS), "no broker is full: {reached:?}");
}

#[test]
fn every_planted_bug_is_detected() {
    let check = |controller_bug, bug, expected: &[&str]| {
        let found = (0..SEEDS).find_map(|seed| run(seed, controller_bug, bug).err()).unwrap_or_default();
        assert!(expected.iter().any(|text| found.contains(text)), "{controller_bug:?}, {bug:?}: {found:?}");
    };
    for bug in ControllerBug::OF_LIMITS {
        check(
            Some(bug),
            None,
            match bug {
                ControllerBug::ReplicasUnlimited => &["replicas:"],
                ControllerBug::MetadataUnlimited => &["bytes of the snapshot", "memory of the image"],
                _ => &["cannot be created"],
            },
        );
    }
    check(None, Some(PlantedBug::ListsCopiedForEachPartition), &["memory for a"]);
}
