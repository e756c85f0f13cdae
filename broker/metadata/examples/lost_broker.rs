// SPDX-License-Identifier: Apache-2.0
//! Measures the controller's decisions in a large cluster: 100,000 partitions with three replicas on 30 brokers, one
//! of which fails and returns. Run with `cargo run --release -p odradek-metadata --example lost_broker`.
#![allow(clippy::disallowed_methods, clippy::print_stdout, reason = "a measurement: it reads the clock and prints")]

use std::time::Instant;

use odradek_metadata::{
    ActiveController, AlterPartition, BrokerState, ChangeBrokerState, ControllerCommand, ControllerEvent,
    ControllerSettings, CreateTopics, Decision, Endpoint, Heartbeat, Image, MayStop, NewTopic, PartitionHealth,
    ProposedPartition, ProposedReplica, Record, RegisterBroker, SESSION_TIMEOUT_MS, bootstrap, decide, may_stop,
};
use odradek_model::{BrokerId, ClusterId, DirectoryId, TopicId, TopicIdPartition};
use uuid::Uuid;

const BROKERS: i32 = 30;
const PARTITIONS: i32 = 100_000;
const TOPICS: [i32; 2] = [1000, 10];

fn main() {
    for topics in TOPICS {
        measure(topics, PARTITIONS / topics);
    }
}

fn measure(topics: i32, partitions: i32) {
    println!("\n{topics} topics of {partitions} partitions, 3 replicas, {BROKERS} brokers");
    let settings = ControllerSettings::default();
    let mut image = Image::empty();
    let cluster_id = ClusterId::new("measured").expect("valid id");
    for record in bootstrap(&image, &cluster_id) {
        image.apply_mut(1, &record).expect("record is valid");
    }
    let mut run = |command: ControllerCommand| -> (Decision<_>, f64, f64) {
        let begun = Instant::now();
        let decision = decide(&image, &settings, &command, 0);
        let decided = begun.elapsed().as_secs_f64();
        let before = image.clone();
        let begun = Instant::now();
        for record in &decision.records {
            image.apply_mut(1, record).expect("record is valid");
        }
        let applied = begun.elapsed().as_secs_f64();
        drop(before);
        (decision, decided, applied)
    };
    for id in 0..BROKERS {
        run(ControllerCommand::RegisterBroker(registration(id, &cluster_id)));
        // The broker epoch is the offset of the registration record.
        run(ControllerCommand::ChangeBrokerState(state(id, i64::from(2 + 2 * id), BrokerState::Unfenced)));
    }
    let (mut decided, mut applied) = (0.0, 0.0);
    for number in 0..topics {
        let (_, decide_time, apply_time) = run(ControllerCommand::CreateTopics(create(number, partitions)));
        decided += decide_time;
        applied += apply_time;
    }
    println!("create all: decide {decided:.3} s, apply {applied:.3} s");

    let (decision, decided, applied) =
        run(ControllerCommand::ChangeBrokerState(state(7, 3 + 2 * 7, BrokerState::Fenced)));
    let moved = decision.records.len() - 1;
    println!(
        "one broker fails: {moved} partitions changed; decide {decided:.4} s, apply {applied:.4} s, {} kB of records",
        bytes_of(&decision.records) / 1000
    );
    let (_, decided, applied) = run(ControllerCommand::ChangeBrokerState(state(7, 3 + 2 * 7, BrokerState::Unfenced)));
    println!("it returns: decide {decided:.6} s, apply {applied:.6} s");
    let (decision, decided, applied) = run(ControllerCommand::BalanceLeaders);
    println!("balance: {} elections, decide {decided:.6} s, apply {applied:.6} s", decision.records.len());

    let begun = Instant::now();
    let question = MayStop::new(BrokerId(8));
    let verdict = may_stop(&image, &settings.topic_defaults, question);
    println!(
        "may broker 8 stop: {} partitions affected, {:.6} s",
        verdict.blocking.count,
        begun.elapsed().as_secs_f64()
    );
    let begun = Instant::now();
    let health = PartitionHealth::of(&image, &settings.topic_defaults);
    println!("health of all partitions: {} leaderless, {:.6} s", health.leaderless, begun.elapsed().as_secs_f64());

    let begun = Instant::now();
    let records = image.to_records();
    println!(
        "snapshot: {} records, {} kB, {:.3} s",
        records.len(),
        bytes_of(&records) / 1000,
        begun.elapsed().as_secs_f64()
    );
    let begun = Instant::now();
    let loaded = Image::from_records(&records, image.end_offset(), 1, 0).expect("loads");
    println!("load it: {:.3} s", begun.elapsed().as_secs_f64());
    drive(loaded, settings);
}

/// Measures the active controller: heartbeats, and an ISR change for all partitions of one leader.
fn drive(image: Image, settings: ControllerSettings) {
    let committed = image.end_offset();
    let epoch = image.broker(BrokerId(9)).expect("exists").epoch;
    let partitions: Vec<ProposedPartition> = image
        .partitions_on(BrokerId(9))
        .filter(|(_, _, partition)| partition.leader == Some(BrokerId(9)))
        .map(|(key, _, partition)| proposal(key, partition.leader_epoch, partition.partition_epoch))
        .collect();
    let count = partitions.len();
    let mut controller = ActiveController::new(1, image, committed, settings, SESSION_TIMEOUT_MS, 0);
    let heartbeat = Heartbeat::new(BrokerId(9), epoch, committed);
    let begun = Instant::now();
    for correlation_id in 0..1000 {
        controller.handle(ControllerEvent::Heartbeat(correlation_id, heartbeat.clone()), 1, 0);
    }
    println!("heartbeat: {:.2} us each", begun.elapsed().as_secs_f64() * 1000.0);
    let command =
        AlterPartition { broker_id: BrokerId(9), broker_epoch: epoch, controller_epoch: 1, sequence: 1, partitions };
    let begun = Instant::now();
    controller.handle(ControllerEvent::Command(0, ControllerCommand::AlterPartition(command)), 1, 0);
    println!("ISR changes of one leader: {count} in {:.4} s", begun.elapsed().as_secs_f64());
}

fn proposal(key: TopicIdPartition, leader_epoch: i32, partition_epoch: i32) -> ProposedPartition {
    let isr = vec![ProposedReplica { broker_id: BrokerId(9), broker_epoch: None }];
    ProposedPartition { key, leader_epoch, partition_epoch, isr, recovering: false, hand_over: None }
}

fn bytes_of(records: &[Record]) -> usize {
    records.iter().map(Record::encoded_len).sum()
}

fn state(id: i32, broker_epoch: i64, state: BrokerState) -> ChangeBrokerState {
    ChangeBrokerState { broker_id: BrokerId(id), broker_epoch, state, never_heard: false }
}

fn create(number: i32, partitions: i32) -> CreateTopics {
    let topic = NewTopic {
        name: format!("topic-{number}"),
        id: TopicId(Uuid::from_u128(number as u128 + 1)),
        partitions,
        replication_factor: 3,
        assignments: vec![],
        settings: vec![],
    };
    CreateTopics { topics: vec![topic], validate_only: false, placement_seed: number as u64 }
}

fn registration(id: i32, cluster_id: &ClusterId) -> RegisterBroker {
    let unique = Uuid::from_u128(id as u128);
    RegisterBroker {
        endpoints: vec![Endpoint { listener: "PLAIN".into(), host: "h".into(), port: 9092, security_protocol: 0 }],
        rack: Some(format!("rack-{}", id % 3)),
        boot_id: "boot".into(),
        ..RegisterBroker::new(BrokerId(id), cluster_id.clone(), unique, DirectoryId(unique))
    }
}
