// SPDX-License-Identifier: Apache-2.0
//! The language of the scenarios. Times are in milliseconds; a producer is written as `id:epoch`, partitions as
//! `topic-0,topic-1`. The transactional id is `x` unless `id=` names another.
//!
//! - `init [current=P]`, `add P PARTITIONS`, `verify P PARTITIONS`, `commit P` and `abort P` send requests, and `v1`
//!   selects the older protocol. New producer ids are handed out as 1, 2, 3 and so on.
//! - `marked N [PARTITIONS]` reports that markers have been written. N counts the marker requests sent so far, and
//!   defaults to the last one. Without a list, the command applies to all partitions of that request.
//! - After `auto off`, appends stay in flight until `ok` or `fail ERROR` sets the outcome of the oldest one.
//! - `at T` advances the time, and `clock MS` steps the system clock.
//! - `restart [with-appends]` loads a new coordinator from the log, and `journal P STATE` adds a record to that log.

use std::fmt::Write;
use std::sync::Arc;

use odradek_coordinator::{AppendError, CoordinatorMachine, JournalRecord, RequestToken};
use odradek_model::{ProducerIdAndEpoch, TransactionVersion};

use super::driver::{Driver, Event};
use crate::coordinator::{IdPattern, TransactionCoordinator, TransactionFilter};
use crate::messages::*;
use crate::metadata::{TopicPartitions, TransactionMetadata, TransactionState};
use crate::records::{encode_key, encode_value};
use crate::{TransactionError, TransactionSettings};

struct Script {
    driver: Driver,
    next_producer_id: i64,
    sent: Vec<SendMarkers>,
    /// A request that needs a producer id is repeated with one.
    last_request: Option<TransactionRequest>,
    out: String,
}

/// Runs the commands and returns the text with their output.
pub(super) fn run(text: &str) -> String {
    let driver = Driver::new(TransactionSettings::default(), Vec::new());
    let mut script = Script { driver, next_producer_id: 1, sent: Vec::new(), last_request: None, out: String::new() };
    let mut outcome = String::new();
    for line in text.lines() {
        if let Some(command) = line.strip_prefix("> ") {
            script.out.clear();
            script.command(&command.split_whitespace().collect::<Vec<_>>());
            writeln!(outcome, "{line}\n{}", script.out.trim_end()).expect("text");
            outcome.truncate(outcome.trim_end().len());
            outcome.push('\n');
        } else if line.is_empty() || line.starts_with('#') {
            writeln!(outcome, "{line}").expect("text");
        }
    }
    outcome
}

fn producer(text: &str) -> ProducerIdAndEpoch {
    let (id, epoch) = text.split_once(':').expect("a producer as id:epoch");
    ProducerIdAndEpoch { id: id.parse().expect("a producer id"), epoch: epoch.parse().expect("an epoch") }
}

fn partitions(text: &str) -> TopicPartitions {
    let mut partitions = TopicPartitions::new();
    for partition in text.split(',') {
        let (topic, index) = partition.rsplit_once('-').expect("a partition as topic-index");
        partitions.entry(Arc::from(topic)).or_default().insert(index.parse().expect("an index"));
    }
    partitions
}

fn partitions_text(partitions: &TopicPartitions) -> String {
    let all =
        partitions.iter().flat_map(|(topic, indexes)| indexes.iter().map(move |index| format!("{topic}-{index}")));
    format!("[{}]", all.collect::<Vec<_>>().join(" "))
}

fn producer_text(producer: ProducerIdAndEpoch) -> String {
    format!("{}:{}", producer.id, producer.epoch)
}

fn value_text(metadata: &TransactionMetadata) -> String {
    let partitions = partitions_text(&metadata.partitions);
    let next =
        if metadata.next_producer_id < 0 { String::new() } else { format!(" next={}", metadata.next_producer_id) };
    format!("{} {} {partitions}{next}", metadata.state.name(), producer_text(metadata.producer))
}

impl Script {
    fn command(&mut self, words: &[&str]) {
        let first = words.get(1).copied().unwrap_or_default();
        let named = |name: &str| words.iter().find_map(|word| word.strip_prefix(name));
        let id: Arc<str> = Arc::from(named("id=").unwrap_or("x"));
        match words[0] {
            "at" => self.driver.pass_until(first.parse().expect("a time")),
            "clock" => self.driver.clock_offset += first.parse::<i64>().expect("a time"),
            "auto" => self.driver.commits_at_once = first == "on",
            "ok" => assert!(self.driver.answer(Ok(())), "no append is in flight"),
            "fail" => {
                let error = match first {
                    "not-leader" => AppendError::NotLeader,
                    "timed-out" => AppendError::TimedOut,
                    "not-enough-replicas" => AppendError::NotEnoughReplicas,
                    other => panic!("no such failure: {other}"),
                };
                assert!(self.driver.answer(Err(error)), "no append is in flight");
            }
            "restart" => self.driver.restart(first == "with-appends"),
            "new" => self.driver.coordinator = TransactionCoordinator::new(self.driver.settings.clone()),
            "journal" => {
                let state = TransactionState::from_name(words[2]).expect("a state");
                let metadata = TransactionMetadata::new(producer(first).id, 60_000, self.driver.time().1);
                let metadata = TransactionMetadata { producer: producer(first), state, ..metadata };
                let record = JournalRecord { key: encode_key(&id), value: Some(encode_value(&metadata)) };
                self.driver.journal.push(record);
            }
            "marked" => {
                let number = if first.is_empty() { self.sent.len() } else { first.parse().expect("a number") };
                let sent = self.sent[number - 1].clone();
                let partitions = words.get(2).map_or(sent.partitions, |text| partitions(text));
                self.driver.markers_written(&sent.transaction, &partitions);
            }
            "hold" => {
                let cut_id = first.parse().expect("the id of a cut");
                self.driver.hold_commits(cut_id);
                writeln!(self.out, "  {:?}", self.driver.coordinator.hold_state(cut_id)).expect("text");
            }
            "release" => {
                let cut_id = first.parse().expect("the id of a cut");
                self.driver.release_commits(cut_id);
                writeln!(self.out, "  lasted={}", self.driver.coordinator.has_hold_lasted(cut_id)).expect("text");
            }
            "list" => self.list(words),
            "describe" => match self.driver.coordinator.describe(&id) {
                Ok(found) => {
                    let (state, partitions) = (found.state.name(), partitions_text(&found.partitions));
                    let (timeout, start) = (found.timeout_ms, found.started_ms);
                    let producer = producer_text(found.producer);
                    writeln!(self.out, "  {state} {producer} {partitions} timeout={timeout} start={start}")
                        .expect("text");
                }
                Err(error) => writeln!(self.out, "  {error:?}").expect("text"),
            },
            _ => {
                let request = request(words, id);
                self.last_request = Some(request.clone());
                self.driver.request(request);
            }
        }
        self.take_events();
    }

    fn list(&mut self, words: &[&str]) {
        let named = |name: &str| words.iter().find_map(|word| word.strip_prefix(name));
        let filter = TransactionFilter {
            producer_ids: named("pid=").map(|id| id.parse().expect("a number")).into_iter().collect(),
            states: named("state=").map(|name| TransactionState::from_name(name).into_iter().collect()),
            min_duration_ms: named("duration=").map(|ms| ms.parse().expect("a time")),
        };
        let (now, wall_ms) = self.driver.time();
        let listed = self.driver.coordinator.list(&filter, wall_ms).collect();
        let pattern = IdPattern::new(named("pattern=").unwrap_or(".*")).expect("a pattern");
        for summary in pattern.select(listed, || now).expect("no time passes") {
            let (id, producer_id, state) = (summary.transactional_id, summary.producer_id, summary.state.name());
            writeln!(self.out, "  {id} {producer_id} {state}").expect("text");
        }
    }

    fn take_events(&mut self) {
        for event in std::mem::take(&mut self.driver.events) {
            match event {
                Event::Reply(_, TransactionResponse::NeedsProducerId) => {
                    let mut request = self.last_request.clone().expect("a request needs a producer id");
                    if let TransactionRequest::InitProducerId(InitProducerId { spare_producer_id, .. })
                    | TransactionRequest::EndTransaction(EndTransaction { spare_producer_id, .. }) = &mut request
                    {
                        *spare_producer_id = Some(self.next_producer_id);
                        self.next_producer_id += 1;
                    }
                    self.driver.requests -= 1;
                    self.driver.request(request);
                    self.take_events();
                }
                Event::Reply(number, response) => {
                    let text = match response {
                        TransactionResponse::Producer(Ok(producer)) => producer_text(producer),
                        TransactionResponse::Added(Ok(())) => "added".to_owned(),
                        TransactionResponse::Verified(Ok(missing)) => format!("missing {}", partitions_text(&missing)),
                        TransactionResponse::Producer(Err(error))
                        | TransactionResponse::Added(Err(error))
                        | TransactionResponse::Verified(Err(error)) => format!("{error:?}"),
                        other => unreachable!("{other:?} is handled before"),
                    };
                    writeln!(self.out, "  #{number} {text}").expect("text");
                }
                Event::Append(id, value) => {
                    let text = value.as_ref().map_or_else(|| "removed".to_owned(), value_text);
                    writeln!(self.out, "  append {id} {text}").expect("text");
                }
                Event::Markers(markers) => {
                    let transaction = &markers.transaction;
                    let (id, producer) = (&transaction.transactional_id, producer_text(transaction.producer));
                    let kind = if markers.is_commit { "commit" } else { "abort" };
                    let (version, partitions) = (markers.version, partitions_text(&markers.partitions));
                    let number = self.sent.len() + 1;
                    writeln!(self.out, "  markers {number}: {id} {producer} {kind} {version:?} {partitions}")
                        .expect("text");
                    self.sent.push(markers);
                }
            }
        }
    }
}

fn request(words: &[&str], transactional_id: Arc<str>) -> TransactionRequest {
    let named = |name: &str| words.iter().find_map(|word| word.strip_prefix(name));
    let partitions = || partitions(words[2]);
    match words[0] {
        "init" => TransactionRequest::InitProducerId(InitProducerId {
            transactional_id,
            timeout_ms: named("timeout=").map_or(60_000, |ms| ms.parse().expect("a time")),
            current: named("current=").map(producer),
            spare_producer_id: None,
        }),
        "add" => TransactionRequest::AddPartitions(AddPartitions {
            transactional_id,
            producer: producer(words[1]),
            partitions: partitions(),
        }),
        "verify" => TransactionRequest::VerifyPartitions(VerifyPartitions {
            transactional_id,
            producer: producer(words[1]),
            partitions: partitions(),
        }),
        "commit" | "abort" => TransactionRequest::EndTransaction(EndTransaction {
            transactional_id,
            producer: producer(words[1]),
            is_commit: words[0] == "commit",
            version: if words.contains(&"v1") { TransactionVersion::V1 } else { TransactionVersion::V2 },
            spare_producer_id: None,
        }),
        other => panic!("no such command: {other}"),
    }
}

/// The limit that keeps each record of a transaction below 1 MiB.
#[test]
fn a_transaction_with_too_many_partitions_for_a_record_is_refused_and_stays_as_it_is() {
    let mut driver = Driver::new(TransactionSettings::default(), Vec::new());
    let init =
        InitProducerId { transactional_id: "x".into(), timeout_ms: 1, current: None, spare_producer_id: Some(1) };
    driver.request(TransactionRequest::InitProducerId(init));
    let producer = ProducerIdAndEpoch { id: 1, epoch: 0 };
    for (count, expected) in [(200_000, Ok(())), (300_000, Err(TransactionError::TooManyPartitions))] {
        let partitions = [(Arc::from("t"), (0..count).collect())].into();
        let request = AddPartitions { transactional_id: "x".into(), producer, partitions };
        driver.request(TransactionRequest::AddPartitions(request));
        assert!(
            matches!(driver.events.pop(), Some(Event::Reply(_, TransactionResponse::Added(found))) if found == expected)
        );
    }
    assert!(driver.journal.iter().all(|record| record.value.as_ref().is_some_and(|value| value.len() < 1 << 20)));
    assert_eq!(driver.coordinator.describe("x").expect("known").partitions["t"].len(), 200_000);
}

/// The successor may have ended the transaction, or may have given the producer its next epoch.
#[test]
fn a_replaced_coordinator_neither_confirms_a_transaction_nor_fences_a_producer() {
    let mut driver = Driver::new(TransactionSettings::default(), Vec::new());
    let init =
        InitProducerId { transactional_id: "x".into(), timeout_ms: 1, current: None, spare_producer_id: Some(1) };
    driver.request(TransactionRequest::InitProducerId(init));
    driver.request(request(&["add", "1:0", "t-0"], "x".into()));
    for words in [["verify", "1:0", "t-0"], ["verify", "1:0", "t-1"], ["add", "1:1", "t-0"], ["commit", "1:1", ""]] {
        let (request, (now, wall_ms)) = (request(&words, "x".into()), driver.time());
        let expected = request.error_response(TransactionError::NotCoordinator);
        let mut effects = driver.coordinator.handle(RequestToken(9), request, now, wall_ms);
        let Some(TransactionEffect::Reply { response, .. }) = effects.pop() else { panic!("{words:?}: no response") };
        assert_eq!(response.after_barrier(false), expected, "{words:?}");
    }
}
