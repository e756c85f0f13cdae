// SPDX-License-Identifier: Apache-2.0
//! Tests the runtime with a small coordinator that adds up numbers. Its log is a real partition, and each test controls
//! when the second replica fetches.

use std::convert::Infallible;
use std::path::Path;
use std::sync::Arc;

use odradek_disk::{Disk, SimulatedDisk};
use odradek_log::{Log, LogOptions, LogSettings};
use odradek_model::{
    Account, BrokerId, LeaderEpoch, MonotonicTime, NamedPartition, ProducerId, Timestamp, TopicId, TopicName,
    TopicPartition,
};
use odradek_partition::{
    Acks, BrokerStatus, Brokers, FollowerFetch, Followership, LeaderInput, Leadership, LocalBroker, Partition,
    PartitionEffect, PartitionSettings, ProduceOutcome, ProduceWait, WaitToken,
};

use crate::{
    AppendError, AppendToken, Coordinator, CoordinatorMachine, Effect, JournalRecord, JournalValue, Output, PlantedBug,
    RequestToken, load,
};

const NOW: MonotonicTime = MonotonicTime(1);
const WALL_MS: Timestamp = 1_700_000_000_000;

/// The machine: one sum, which is the value of the journal's only key.
#[derive(Debug, Default)]
struct Sum {
    is_serving: bool,
    value: JournalValue<i64>,
    next_append: u64,
    waiting: Vec<(AppendToken, RequestToken, i64)>,
}

#[derive(Debug)]
enum Request {
    Add(i64),
    AddLarge(usize),
    Panic,
}

#[derive(Debug, PartialEq, Eq)]
struct Refused;

#[derive(Debug, thiserror::Error)]
#[error("not a number")]
struct NotANumber;

impl Sum {
    fn append(&mut self, request: RequestToken, sum: i64, key: Vec<u8>) -> Vec<Effect<Result<i64, Refused>>> {
        let token = AppendToken(self.next_append);
        self.next_append += 1;
        self.value.write(token, Some(sum));
        self.waiting.push((token, request, sum));
        let value = Some(sum.to_string().into());
        vec![Effect::Append { token, producer: None, records: vec![JournalRecord { key: key.into(), value }] }]
    }
}

impl CoordinatorMachine for Sum {
    const TOPIC: &'static str = "__sums";
    type Settings = ();
    type Request = Request;
    type Response = Result<i64, Refused>;
    type Action = Infallible;
    type RecordError = NotANumber;

    fn new((): ()) -> Self {
        Self::default()
    }

    fn replay(&mut self, _: Option<ProducerId>, _: &[u8], value: Option<&[u8]>) -> Result<(), NotANumber> {
        let text = std::str::from_utf8(value.ok_or(NotANumber)?).map_err(|_| NotANumber)?;
        self.value.replay(Some(text.parse().map_err(|_| NotANumber)?));
        Ok(())
    }

    fn loaded(&mut self, _: MonotonicTime, _: Timestamp) -> Vec<Effect<Self::Response>> {
        self.is_serving = true;
        Vec::new()
    }

    fn is_serving(&self) -> bool {
        self.is_serving
    }

    fn handle_for(
        &mut self,
        _: &Account,
        token: RequestToken,
        request: Request,
        _: MonotonicTime,
        _: Timestamp,
    ) -> Vec<Effect<Self::Response>> {
        let latest = self.value.latest().copied().unwrap_or(0);
        match request {
            _ if !self.is_serving => vec![Effect::Reply { token, response: Err(Refused) }],
            Request::Add(number) => self.append(token, latest + number, b"sum".to_vec()),
            Request::AddLarge(bytes) => self.append(token, latest, vec![0; bytes]),
            Request::Panic => panic!("wanted by the test"),
        }
    }

    fn appended(
        &mut self,
        token: AppendToken,
        outcome: Result<(), AppendError>,
        _: MonotonicTime,
        _: Timestamp,
    ) -> Vec<Effect<Self::Response>> {
        let Some(at) = self.waiting.iter().position(|(of, ..)| *of == token) else { return Vec::new() };
        assert_eq!(at, 0, "outcomes have the order of the appends");
        let (_, request, sum) = self.waiting.remove(at);
        if outcome.is_ok() {
            self.value.commit(token);
        } else {
            self.value.revert(token);
        }
        vec![Effect::Reply { token: request, response: outcome.map(|()| sum).map_err(|_| Refused) }]
    }

    fn next_deadline(&self) -> Option<MonotonicTime> {
        None
    }

    fn tick(&mut self, _: MonotonicTime, _: Timestamp) -> Vec<Effect<Self::Response>> {
        Vec::new()
    }

    fn unload(&mut self) -> Vec<Effect<Self::Response>> {
        self.is_serving = false;
        let waiting = std::mem::take(&mut self.waiting).into_iter();
        waiting.map(|(_, token, _)| Effect::Reply { token, response: Err(Refused) }).collect()
    }
}

#[derive(Debug)]
struct AllAlive;

impl Brokers for AllAlive {
    fn status(&self, _: BrokerId) -> Option<BrokerStatus> {
        Some(BrokerStatus { epoch: 1, fenced: false, shutting_down: false })
    }
}

/// Broker 0 with its replica of the journal. Broker 1 has the other one.
struct Broker {
    journal: Partition,
    coordinator: Coordinator<Sum, &'static str>,
    replies: Vec<(&'static str, Result<i64, Refused>)>,
}

impl Broker {
    fn start() -> Self {
        let disk = SimulatedDisk::new(1);
        disk.create_dir_all(Path::new("/data")).expect("created");
        let options = LogOptions {
            dir: "/data/__sums-0".into(),
            topic_id: TopicId::ZERO,
            settings: LogSettings::default(),
            had_clean_shutdown: true,
            recovery_point: 0,
            log_start_offset: 0,
            expected: None,
            reserve: None,
        };
        let (log, _) = Log::open(Arc::new(disk), Arc::default(), options, WALL_MS, &mut |_| {}).expect("opened");
        let topic_partition = TopicPartition { topic: TopicName::new(Sum::TOPIC).expect("a name"), partition: 0 };
        let id = NamedPartition { id: TopicId::ZERO, topic_partition };
        let local = LocalBroker { id: BrokerId(0), replica_lag_time_max_ms: 10_000, brokers: Arc::new(AllAlive) };
        let settings =
            PartitionSettings { min_insync_replicas: 2, flush_messages: None, unclean_leader_election: false };
        let journal = Partition::new(id, local, settings, log, 0);
        let mut broker = Self { journal, coordinator: Coordinator::new((), 1), replies: Vec::new() };
        broker.lead(1);
        broker.load();
        broker
    }

    fn lead(&mut self, leader_epoch: LeaderEpoch) {
        let both = vec![BrokerId(0), BrokerId(1)];
        let (replicas, in_sync) = (both.clone(), both);
        let leadership = Leadership {
            leader_epoch,
            partition_epoch: leader_epoch,
            unclean_epoch: 0,
            input: LeaderInput::Producers,
            ended_epoch: None,
            replicas,
            in_sync,
            hand_over: None,
        };
        let effects = self.journal.become_leader(leadership, NOW).expect("leads");
        self.report(effects);
    }

    fn follow_broker_1(&mut self, leader_epoch: LeaderEpoch) {
        let followership = Followership {
            leader: BrokerId(1),
            leader_epoch,
            partition_epoch: leader_epoch,
            is_fully_replicated: false,
            unclean_epoch: 0,
            input: LeaderInput::Producers,
        };
        let effects = self.journal.become_follower(followership, NOW);
        self.report(effects);
    }

    /// A new coordinator loads the journal.
    fn load(&mut self) {
        let epoch = self.journal.leader_epoch();
        self.coordinator = Coordinator::new((), epoch);
        let view = self.journal.view(Some(epoch)).expect("leads");
        self.coordinator.start(load(&view, ()).expect("readable"), NOW, WALL_MS);
    }

    fn request(&mut self, name: &'static str, request: Request) {
        self.coordinator.handle(request, name, NOW, WALL_MS);
        self.run();
    }

    fn run(&mut self) {
        while let Some(output) = self.coordinator.next_output() {
            match output {
                Output::Reply(name, response) => self.replies.push((name, response)),
                Output::Append { token, batch, leader_epoch } => {
                    let appended = self.journal.append(batch, Acks::All, Some(leader_epoch), WALL_MS);
                    let Ok((appended, _)) = appended else {
                        self.coordinator.appended(token, Err(AppendError::NotLeader), NOW, WALL_MS);
                        continue;
                    };
                    let wait = self.journal.wait_produce(WaitToken(token.0), appended.next_offset());
                    assert!(matches!(wait, Ok(ProduceWait::Registered)), "broker 1 has not fetched the record");
                }
            }
        }
    }

    /// Broker 1 has fetched everything, which commits it.
    fn commit(&mut self) {
        let fetch = FollowerFetch {
            replica: BrokerId(1),
            broker_epoch: 1,
            leader_epoch: self.journal.leader_epoch(),
            fetch_offset: self.journal.log_end_offset(),
            last_fetched_epoch: None,
            log_start_offset: 0,
        };
        let (_, effects) = self.journal.follower_fetch(&fetch, NOW).expect("a valid fetch");
        self.report(effects);
    }

    fn report(&mut self, effects: Vec<PartitionEffect>) {
        // In reverse, since replicas may report them in any order.
        for effect in effects.into_iter().rev() {
            if let PartitionEffect::WakeProduce { token, outcome } = effect {
                let outcome = if outcome == ProduceOutcome::Committed { Ok(()) } else { Err(AppendError::NotLeader) };
                self.coordinator.appended(AppendToken(token.0), outcome, NOW, WALL_MS);
            }
        }
        self.run();
    }
}

#[test]
fn a_response_waits_until_its_record_is_committed() {
    let mut broker = Broker::start();
    broker.request("a", Request::Add(5));
    broker.request("b", Request::Add(2));
    assert_eq!(broker.replies, []);
    broker.commit();
    assert_eq!(broker.replies, [("a", Ok(5)), ("b", Ok(7))]);
    broker.load();
    assert_eq!(broker.coordinator.machine().value.committed(), Some(&7));
}

#[test]
fn a_record_that_is_not_committed_is_not_acknowledged_after_a_loss_of_leadership() {
    let mut broker = Broker::start();
    broker.request("a", Request::Add(5));
    broker.commit();
    broker.request("b", Request::Add(2));
    broker.follow_broker_1(2);
    assert!(!broker.coordinator.follow(None));
    broker.coordinator.unload();
    broker.run();
    assert_eq!(broker.replies, [("a", Ok(5)), ("b", Err(Refused))]);
    // The record is still in the log, so it is committed when this broker leads again.
    broker.lead(3);
    broker.commit();
    broker.load();
    broker.request("c", Request::Add(1));
    broker.commit();
    assert_eq!(broker.replies.last(), Some(&("c", Ok(8))));
}

#[test]
fn after_a_panic_no_waiting_request_gets_a_response_and_the_journal_is_loaded_again() {
    let mut broker = Broker::start();
    broker.request("a", Request::Add(5));
    broker.request("panic", Request::Panic);
    assert!(broker.coordinator.has_panicked());
    broker.commit();
    broker.request("b", Request::Add(2));
    assert_eq!(broker.replies, [("b", Err(Refused))]);
    broker.load();
    broker.request("c", Request::Add(1));
    broker.commit();
    assert_eq!(broker.replies.last(), Some(&("c", Ok(6))));
}

#[test]
fn a_coordinator_stays_if_no_other_broker_can_have_led_the_journal() {
    let mut broker = Broker::start();
    broker.request("a", Request::Add(5));
    broker.lead(2);
    assert!(broker.coordinator.follow(Some(2)));
    broker.commit();
    assert_eq!((broker.coordinator.leader_epoch(), &*broker.replies), (2, [("a", Ok(5))].as_slice()));
    assert!(!broker.coordinator.follow(Some(4)), "another broker may have led in epoch 3");
    broker.coordinator.plant(PlantedBug::StaysAfterOtherLeader);
    assert!(broker.coordinator.follow(Some(4)));

    let mut loading: Coordinator<Sum, ()> = Coordinator::new((), 1);
    assert!(loading.follow(Some(1)));
    assert!(!loading.follow(Some(2)), "it may have read the journal in part");
}

#[test]
fn an_append_that_is_too_large_fails_alone_and_in_its_turn() {
    let mut broker = Broker::start();
    broker.request("a", Request::Add(5));
    broker.request("large", Request::AddLarge(33 << 20));
    assert_eq!(broker.replies, []);
    broker.commit();
    broker.request("b", Request::Add(1));
    broker.commit();
    assert_eq!(broker.replies, [("a", Ok(5)), ("large", Err(Refused)), ("b", Ok(6))]);
}
