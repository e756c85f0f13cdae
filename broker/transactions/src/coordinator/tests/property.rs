// SPDX-License-Identifier: Apache-2.0
//! Runs random requests, failed appends and reloads.
//!
//! After each event, the coordinator's state must agree with its log, and its records and responses must uphold the
//! guarantees of transactions. At the end, all transactions must complete.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_coordinator::{AppendError, JournalRecord};
use odradek_model::{ProducerIdAndEpoch, TransactionVersion};
use proptest::prelude::*;
use proptest::test_runner::{Config, RngAlgorithm, TestRng, TestRunner};

use super::driver::{Driver, Event};
use crate::TransactionSettings;
use crate::messages::*;
use crate::metadata::{FENCING_EPOCH, TopicPartitions, TransactionMetadata, TransactionState};
use crate::planted::{Planted, PlantedBug};
use crate::records::{encode_key, encode_value};

/// Two transactional ids, so that events affect each other. `producer` counts back from the newest one of the id.
#[derive(Clone, Copy, Debug)]
enum Step {
    Init { id: usize, producer: Option<usize> },
    Add { id: usize, producer: usize, partition: i32 },
    Verify { id: usize, producer: usize, partition: i32 },
    End { id: usize, producer: usize, is_commit: bool, is_v2: bool },
    Answer { is_ok: bool },
    Marked { sent: usize, partition: Option<i32> },
    Pass { ms: i64 },
    Restart { with_appends: bool },
}

fn step() -> impl Strategy<Value = Step> {
    let id = 0..2usize;
    let producer = prop_oneof![6 => Just(0), 1 => 1..4usize];
    prop_oneof![
        2 => (id.clone(), prop::option::of(producer.clone())).prop_map(|(id, producer)| Step::Init { id, producer }),
        4 => (id.clone(), producer.clone(), 0..3)
            .prop_map(|(id, producer, partition)| Step::Add { id, producer, partition }),
        1 => (id.clone(), producer.clone(), 0..3)
            .prop_map(|(id, producer, partition)| Step::Verify { id, producer, partition }),
        4 => (id, producer, any::<bool>(), prop::bool::weighted(0.8))
            .prop_map(|(id, producer, is_commit, is_v2)| Step::End { id, producer, is_commit, is_v2 }),
        9 => prop::bool::weighted(0.9).prop_map(|is_ok| Step::Answer { is_ok }),
        4 => (0..4usize, prop::option::of(0..3)).prop_map(|(sent, partition)| Step::Marked { sent, partition }),
        2 => prop_oneof![0..200i64, 0..30_000i64, 0..200_000i64].prop_map(|ms| Step::Pass { ms }),
        1 => any::<bool>().prop_map(|with_appends| Step::Restart { with_appends }),
    ]
}

/// Ids expire within few steps.
fn settings(bug: Option<PlantedBug>) -> TransactionSettings {
    let (id_expiration_ms, expiration_interval_ms) = (100_000, 30_000);
    TransactionSettings {
        id_expiration_ms,
        expiration_interval_ms,
        planted: Planted { bug },
        ..TransactionSettings::default()
    }
}

struct World {
    driver: Driver,
    next_producer_id: i64,
    /// Requests without a response.
    open: BTreeMap<u64, TransactionRequest>,
    /// All producers that clients have got, by id.
    producers: [Vec<ProducerIdAndEpoch>; 2],
    sent: Vec<SendMarkers>,
    marked: BTreeMap<EndedTransaction, BTreeSet<i32>>,
}

fn name(id: usize) -> Arc<str> {
    Arc::from(["a", "b"][id])
}

fn partitions(indexes: impl IntoIterator<Item = i32>) -> TopicPartitions {
    [(Arc::from("t"), indexes.into_iter().collect())].into()
}

impl World {
    /// Id `b` is near the end of its epochs.
    fn new(settings: TransactionSettings) -> Self {
        let metadata = TransactionMetadata::new(1, 20_000, 0);
        let producer = ProducerIdAndEpoch { id: 1, epoch: FENCING_EPOCH - 4 };
        let metadata = TransactionMetadata { producer, ..metadata };
        let record = JournalRecord { key: encode_key(&name(1)), value: Some(encode_value(&metadata)) };
        let mut driver = Driver::new(settings, vec![record]);
        driver.commits_at_once = false;
        let producers = [Vec::new(), vec![producer]];
        let (open, sent, marked) = (BTreeMap::new(), Vec::new(), BTreeMap::new());
        Self { driver, next_producer_id: 2, open, producers, sent, marked }
    }

    fn request(&mut self, request: TransactionRequest) -> Result<(), String> {
        self.open.insert(self.driver.requests + 1, request.clone());
        self.driver.request(request);
        self.check()
    }

    fn new_producer_id(&mut self) -> i64 {
        self.next_producer_id += 1;
        self.next_producer_id
    }

    fn step(&mut self, step: Step) -> Result<(), String> {
        let known = |world: &Self, id: usize, back: usize| {
            let producers = &world.producers[id];
            let unknown = ProducerIdAndEpoch { id: 0, epoch: 0 };
            producers.len().checked_sub(back + 1).map_or(unknown, |position| producers[position])
        };
        match step {
            Step::Init { id, producer } => {
                let current = producer.map(|back| known(self, id, back));
                let spare_producer_id = Some(self.new_producer_id());
                self.request(TransactionRequest::InitProducerId(InitProducerId {
                    transactional_id: name(id),
                    timeout_ms: 20_000,
                    current,
                    spare_producer_id,
                }))
            }
            Step::Add { id, producer, partition } => self.request(TransactionRequest::AddPartitions(AddPartitions {
                transactional_id: name(id),
                producer: known(self, id, producer),
                partitions: partitions([partition]),
            })),
            Step::Verify { id, producer, partition } => {
                self.request(TransactionRequest::VerifyPartitions(VerifyPartitions {
                    transactional_id: name(id),
                    producer: known(self, id, producer),
                    partitions: partitions([partition]),
                }))
            }
            Step::End { id, producer, is_commit, is_v2 } => {
                let spare_producer_id = Some(self.new_producer_id());
                self.request(TransactionRequest::EndTransaction(EndTransaction {
                    transactional_id: name(id),
                    producer: known(self, id, producer),
                    is_commit,
                    version: if is_v2 { TransactionVersion::V2 } else { TransactionVersion::V1 },
                    spare_producer_id,
                }))
            }
            Step::Answer { is_ok } => {
                self.driver.answer(if is_ok { Ok(()) } else { Err(AppendError::NotEnoughReplicas) });
                self.check()
            }
            Step::Marked { sent, partition } => {
                let Some(position) = self.sent.len().checked_sub(sent + 1) else { return Ok(()) };
                let SendMarkers { transaction, partitions: all, .. } = self.sent[position].clone();
                let all = &all["t"];
                self.mark(&transaction, all.iter().copied().filter(|index| partition.is_none_or(|only| only == *index)))
            }
            Step::Pass { ms } => {
                self.driver.pass_until(self.driver.now + ms);
                self.check()
            }
            Step::Restart { with_appends } => {
                self.driver.restart(with_appends);
                if !self
                    .open
                    .keys()
                    .all(|open| self.driver.events.iter().any(|e| matches!(e, Event::Reply(n, _) if n == open)))
                {
                    return Err("an unloaded coordinator has not answered all requests".to_owned());
                }
                self.check()
            }
        }
    }

    /// Markers are in the partitions, and reported to the coordinator.
    fn mark(&mut self, transaction: &EndedTransaction, indexes: impl Iterator<Item = i32>) -> Result<(), String> {
        let indexes: BTreeSet<i32> = indexes.collect();
        self.marked.entry(transaction.clone()).or_default().extend(&indexes);
        self.driver.markers_written(transaction, &partitions(indexes));
        self.check()
    }

    fn check(&mut self) -> Result<(), String> {
        let journal = self.driver.journal_values();
        for event in std::mem::take(&mut self.driver.events) {
            match event {
                Event::Append(id, Some(value)) => self.check_append(&id, journal.get(&id), &value)?,
                Event::Append(..) => {}
                Event::Markers(markers) => self.sent.push(markers),
                Event::Reply(number, response) => {
                    let request = self.open.remove(&number).ok_or("a request got two responses")?;
                    self.check_reply(&request, &response, journal.get(request.transactional_id()))?;
                }
            }
        }
        let stored = self
            .driver
            .coordinator
            .transactions
            .iter()
            .filter_map(|(id, value)| Some((Arc::clone(id), value.committed()?.clone())));
        if stored.collect::<BTreeMap<_, _>>() != journal {
            return Err("a reload of the journal would change the state".to_owned());
        }
        Ok(())
    }

    fn check_append(
        &self,
        id: &Arc<str>,
        before: Option<&TransactionMetadata>,
        value: &TransactionMetadata,
    ) -> Result<(), String> {
        let Some(before) = before else { return Ok(()) };
        if value.state.is_prepared() {
            if value.partitions != before.partitions {
                return Err(format!("{id}: a transaction ended with other partitions"));
            }
            if value.version == TransactionVersion::V2 && value.producer.epoch <= before.producer.epoch {
                return Err(format!("{id}: a transaction ended without a new epoch"));
            }
        }
        // A new coordinator may write the same decision again.
        if before.state.is_prepared() && (value.state, value.producer) != (before.state, before.producer) {
            let transaction = EndedTransaction {
                transactional_id: Arc::clone(id),
                producer: before.producer,
                ended_ms: before.updated_ms,
            };
            let marked = self.marked.get(&transaction).cloned().unwrap_or_default();
            let needed = before.partitions.get("t").cloned().unwrap_or_default();
            if !needed.is_subset(&marked) {
                return Err(format!("{id}: completed with a marker missing"));
            }
        }
        Ok(())
    }

    fn check_reply(
        &mut self,
        request: &TransactionRequest,
        response: &TransactionResponse,
        stored: Option<&TransactionMetadata>,
    ) -> Result<(), String> {
        let TransactionResponse::Producer(Ok(producer)) = response else { return Ok(()) };
        if producer.epoch == FENCING_EPOCH {
            return Err("a client got the fencing epoch".to_owned());
        }
        let known = &mut self.producers[usize::from(&**request.transactional_id() == "b")];
        let is_new = !known.contains(producer);
        match request {
            TransactionRequest::InitProducerId(InitProducerId { current: None, .. }) if !is_new => {
                return Err("another instance got the producer of an earlier one".to_owned());
            }
            TransactionRequest::EndTransaction(end) => {
                let states = if end.is_commit {
                    [TransactionState::PrepareCommit, TransactionState::CompleteCommit]
                } else {
                    [TransactionState::PrepareAbort, TransactionState::CompleteAbort]
                };
                // A transaction without partitions writes no record before it ends, so the stored state may belong to the
                // previous transaction. The producer epoch tells the two apart.
                let decision = stored.filter(|stored| states.contains(&stored.state));
                if decision.map(TransactionMetadata::next_producer) != Some(*producer) {
                    return Err("EndTxn succeeded without a committed decision".to_owned());
                }
            }
            _ => {}
        }
        if is_new {
            known.push(*producer);
        }
        Ok(())
    }

    fn commit_all(&mut self) -> Result<(), String> {
        while self.driver.answer(Ok(())) {
            self.check()?;
        }
        Ok(())
    }

    /// The journal accepts all appends, and the partitions all markers.
    fn settle(&mut self) -> Result<(), String> {
        // Longer than a failed COMPLETE_* and a waiting request need.
        for _ in 0..3 {
            self.driver.pass_until(self.driver.now + 500);
            self.check()?;
            self.commit_all()?;
            for SendMarkers { transaction, partitions, .. } in self.sent.clone() {
                self.mark(&transaction, partitions["t"].iter().copied())?;
            }
            self.commit_all()?;
        }
        if !self.open.is_empty() {
            return Err("a request got no response".to_owned());
        }
        if self.driver.journal_values().values().any(|value| value.state.is_prepared()) {
            return Err("a transaction was not completed".to_owned());
        }
        Ok(())
    }
}

fn run(settings: TransactionSettings, steps: Vec<Step>) -> Result<(), String> {
    let mut world = World::new(settings);
    for step in steps {
        world.step(step)?;
    }
    world.settle()
}

proptest! {
    #[test]
    fn transactions_keep_their_promises(steps in prop::collection::vec(step(), 0..150)) {
        prop_assert_eq!(run(settings(None), steps), Ok(()));
    }
}

#[test]
fn planted_bugs_are_found() {
    for (bug, expected) in [
        (PlantedBug::EndAnsweredBeforeCommit, "EndTxn succeeded without a committed decision"),
        (PlantedBug::CompleteWithoutAllMarkers, "completed with a marker missing"),
        (PlantedBug::PreparedNotResumed, "a transaction was not completed"),
        (PlantedBug::TimeoutKeepsEpoch, "a transaction ended without a new epoch"),
    ] {
        let config = Config { cases: 1_000, failure_persistence: None, max_shrink_iters: 0, ..Config::default() };
        let mut runner = TestRunner::new_with_rng(config, TestRng::deterministic_rng(RngAlgorithm::ChaCha));
        let found = runner.run(&prop::collection::vec(step(), 0..150), |steps| {
            run(settings(Some(bug)), steps).map_err(TestCaseError::fail)
        });
        let found = found.expect_err("the bug is found").to_string();
        assert!(found.contains(expected), "{bug:?}: {found}");
    }
}

#[test]
fn an_earlier_abort_does_not_hide_a_response_before_the_commit() {
    let abort = Step::End { id: 1, producer: 0, is_commit: false, is_v2: true };
    let commit_append = Step::Answer { is_ok: true };
    let steps = vec![
        // The coordinator aborts a transaction that has timed out.
        Step::Add { id: 1, producer: 0, partition: 0 },
        commit_append,
        Step::Pass { ms: 40_000 },
        commit_append,
        Step::Marked { sent: 0, partition: None },
        commit_append,
        // The first abort tells the client its new epoch. The second one ends an empty transaction, and its append fails.
        abort,
        abort,
        Step::Answer { is_ok: false },
        Step::Init { id: 1, producer: None },
    ];
    assert_eq!(run(settings(None), steps.clone()), Ok(()));
    let found = run(settings(Some(PlantedBug::EndAnsweredBeforeCommit)), steps);
    assert_eq!(found, Err("EndTxn succeeded without a committed decision".to_owned()));
}
