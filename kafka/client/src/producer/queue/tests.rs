// SPDX-License-Identifier: Apache-2.0
//! Runs seeded random histories of a queue against a leader that recognises duplicate batches as a Kafka leader does.

use super::*;
use crate::error::Subject;

const SEEDS: u64 = 300;
const DELIVERY_TIMEOUT: Duration = Duration::from_secs(2);
/// The leader's `max.message.bytes`, in records.
const MAX_RECORDS: usize = 5;

/// A batch on the network. The timestamp of a record is its number.
type Sent = (BatchOptions, Vec<i64>);

fn error(code: ErrorCode) -> Arc<Error> {
    Arc::new(Error::refused(Subject::Cluster, code))
}

fn failed(code: ErrorCode) -> Outcome {
    Outcome::Failed { cause: error(code), culprits: BTreeMap::new() }
}

fn is_invalid(number: i64) -> bool {
    number % 13 == 7
}

#[derive(Default)]
struct Leader {
    log: Vec<i64>,
    /// First sequence, length and offset of each producer's batches.
    producers: BTreeMap<i64, Vec<(i32, usize, Offset)>>,
    names_culprits: bool,
}

impl Leader {
    fn append(&mut self, (header, records): &Sent) -> Outcome {
        if records.len() > MAX_RECORDS {
            return failed(ErrorCode::MessageTooLarge);
        }
        if let Some(index) = records.iter().position(|number| is_invalid(*number)) {
            let cause = error(ErrorCode::InvalidRecord);
            let culprits = self.names_culprits.then(|| (index, Arc::clone(&cause))).into_iter().collect();
            return Outcome::Failed { cause, culprits };
        }
        let batches = self.producers.entry(header.producer_id).or_default();
        let sequences = (header.base_sequence, records.len());
        if let Some(same) = batches.iter().rev().take(5).find(|batch| (batch.0, batch.1) == sequences) {
            return Outcome::Acknowledged { base_offset: same.2, append_time: -1 };
        }
        if batches.last().is_some_and(|last| last.0 + last.1 as i32 != header.base_sequence) {
            return failed(ErrorCode::OutOfOrderSequenceNumber);
        }
        let base_offset = self.log.len() as i64;
        batches.push((header.base_sequence, records.len(), base_offset));
        self.log.extend(records);
        Outcome::Acknowledged { base_offset, append_time: -1 }
    }
}

struct History {
    random: u64,
    now: Instant,
    queue: Queue,
    ledger: Ledger,
    leader: Leader,
    in_flight: Option<Sent>,
    /// Requests that have timed out, and can still arrive.
    delayed: Vec<Sent>,
    records: usize,
}

impl History {
    fn new(seed: u64) -> Self {
        let leader = Leader { names_culprits: seed.is_multiple_of(2), ..Leader::default() };
        let (now, queue, ledger) = (Instant::now(), Queue::new(0), Ledger::default());
        Self { random: seed, now, queue, ledger, leader, in_flight: None, delayed: Vec::new(), records: 0 }
    }

    /// Knuth's linear congruential generator.
    fn below(&mut self, limit: u64) -> u64 {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) % limit
    }

    fn write(&mut self, records: u64, stops_at_failure: bool) {
        let (write, arrived, compression) = (self.records as u64, self.now, Compression::None);
        for _ in 0..records {
            let record = NewRecord { key: None, value: None, headers: Vec::new(), timestamp: self.records as i64 };
            let id = (write, self.records);
            self.queue.push(Pending { id, record, chosen_partition: None, arrived, compression, stops_at_failure });
            self.records += 1;
        }
    }

    /// Begins or ends an attempt.
    fn exchange(&mut self, has_faults: bool) {
        let Some(sent) = self.in_flight.take() else {
            if !self.queue.acquire_producer_id(&self.ledger) {
                self.ledger.fresh_id = Some((self.below(1 << 31) as i64, 0));
            } else if self.queue.is_ready(self.now) {
                let (header, records) = self.queue.begin_attempt();
                self.in_flight = Some((header, records.map(|record| record.timestamp).collect()));
            }
            return;
        };
        let outcome = match has_faults.then(|| self.below(16)) {
            Some(0) => Outcome::Unsent(error(ErrorCode::NetworkException)),
            Some(1) => failed(ErrorCode::NotEnoughReplicas),
            Some(2) => failed(ErrorCode::TopicAuthorizationFailed),
            Some(3) => failed(ErrorCode::UnknownProducerId),
            Some(4) => {
                self.delayed.push(sent);
                failed(ErrorCode::RequestTimedOut)
            }
            Some(fault @ 5..8) => {
                self.leader.append(&sent);
                failed(if fault == 5 { ErrorCode::UnknownServerError } else { ErrorCode::NotLeaderOrFollower })
            }
            _ => self.leader.append(&sent),
        };
        self.queue.end_attempt(outcome, self.now, &mut self.ledger);
    }

    fn run_with_faults(&mut self) {
        for _ in 0..500 {
            match self.below(12) {
                0 => {
                    let (records, stops) = (1 + self.below(4), self.below(2) == 0);
                    self.write(records, stops);
                }
                1 | 2 => {
                    let now = self.now + Duration::from_millis(self.below(700));
                    self.now = now;
                    let cause = error(ErrorCode::RequestTimedOut);
                    self.queue.expire(|arrived| now - arrived >= DELIVERY_TIMEOUT, &cause, &mut self.ledger);
                }
                3 => drop(self.delayed.pop().map(|sent| self.leader.append(&sent))),
                // The topic is evicted.
                4 if self.queue.oldest().is_none() => {
                    self.queue.retire_producer_id(&mut self.ledger);
                    self.queue = Queue::new(0);
                }
                _ => self.exchange(true),
            }
        }
    }

    /// Continues without faults, and compares the results with the log.
    fn finish(&mut self) -> Result<(), String> {
        for _ in 0..10 * self.records {
            self.now += MAX_PAUSE;
            self.exchange(false);
        }
        self.ledger.results.sort_by_key(|(id, _)| *id);
        assert!(self.ledger.results.iter().map(|(id, _)| id.1).eq(0..self.records), "each record has one result");
        let mut last = -1;
        for ((_, number), result) in &self.ledger.results {
            let copies = (0..).zip(&self.leader.log).filter(|(_, stored)| **stored == *number as i64);
            let offsets: Vec<Offset> = copies.map(|(offset, _)| offset).collect();
            let is_true = match result {
                Ok(Written { offset, .. }) => offsets == [*offset] && std::mem::replace(&mut last, *offset) < *offset,
                Err(error) => offsets.len() <= usize::from(error.may_be_written),
            };
            if !is_true {
                return Err(format!("record {number} has the result {result:?} and the offsets {offsets:?}"));
            }
        }
        Ok(())
    }
}

fn run(seed: u64, bug: Option<PlantedBug>) -> Result<(), String> {
    let mut history = History::new(seed);
    history.ledger.planted.bug = bug;
    history.run_with_faults();
    history.finish()
}

#[test]
fn each_result_agrees_with_the_log() {
    for seed in 0..SEEDS {
        assert_eq!(run(seed, None), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_producer_id_that_is_kept_after_an_unknown_outcome_is_found() {
    let mut findings = (0..SEEDS).filter_map(|seed| run(seed, Some(PlantedBug::ProducerIdKept)).err());
    assert!(findings.any(|finding| finding.contains("Ok(") && finding.ends_with("offsets []")));
}

#[test]
fn only_culprits_fail_and_their_successors_in_a_write_that_stops() {
    for seed in 0..2 {
        let mut history = History::new(seed);
        history.write(30, true);
        history.write(70, false);
        history.finish().unwrap();
        let valid: Vec<i64> = (0..7).chain(30..100).filter(|number| !is_invalid(*number)).collect();
        assert_eq!(history.leader.log, valid);
        assert_eq!(history.leader.producers.len(), 1, "a refusal needs no new producer id");
    }
}
