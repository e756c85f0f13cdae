// SPDX-License-Identifier: Apache-2.0
//! Tests the limits on how much small requests can make the coordinator hold and write when transactions are large.

use std::ops::Range;

use odradek_coordinator::{MemoryBudget, MemoryUsage, StateMemory};
use odradek_model::{Account, ProducerIdAndEpoch};

use super::driver::{Driver, Event};
use crate::TransactionSettings;
use crate::messages::{AddPartitions, InitProducerId, TransactionRequest};
use crate::metadata::TopicPartitions;

/// 400 KB in a record.
const MANY: Range<i32> = 0..100_000;

/// Transactional ids whose names and producer ids are the numbers below `count`.
fn with_ids(count: i64) -> Driver {
    with_ids_in_budget(count, MemoryBudget::default())
}

fn with_ids_in_budget(count: i64, memory: MemoryBudget) -> Driver {
    let mut driver = Driver::new(TransactionSettings { memory, ..TransactionSettings::default() }, Vec::new());
    for id in 0..count {
        driver.request(TransactionRequest::InitProducerId(InitProducerId {
            transactional_id: id.to_string().into(),
            timeout_ms: 60_000,
            current: None,
            spare_producer_id: Some(id),
        }));
    }
    driver
}

/// Whether the request is appended.
fn add(driver: &mut Driver, id: i64, partitions: Range<i32>) -> bool {
    driver.events.clear();
    driver.request(TransactionRequest::AddPartitions(AddPartitions {
        transactional_id: id.to_string().into(),
        producer: ProducerIdAndEpoch { id, epoch: 0 },
        partitions: TopicPartitions::from([("t".into(), partitions.collect())]),
    }));
    driver.events.iter().any(|event| matches!(event, Event::Append(..)))
}

#[test]
fn small_requests_rewrite_a_large_transaction_at_a_limited_rate() {
    let mut driver = with_ids(2);
    assert!(add(&mut driver, 0, MANY));
    assert_eq!((0..50).filter(|_| add(&mut driver, 0, 0..1)).count(), 3);
    assert!((0..50).all(|_| add(&mut driver, 1, 0..1)), "other transactions are not delayed");
    driver.pass_until(1_000);
    assert!(add(&mut driver, 0, 0..1));
}

#[test]
fn a_stalled_journal_refuses_large_records_before_small_ones() {
    let mut driver = with_ids(13);
    driver.commits_at_once = false;
    assert_eq!((0..12).filter(|id| add(&mut driver, *id, MANY)).count(), 11);
    assert!(add(&mut driver, 12, 0..1));
    driver.answer(Ok(()));
    assert!(add(&mut driver, 11, MANY));
}

#[test]
fn a_full_budget_refuses_new_ids_before_transactions() {
    let mut driver = with_ids_in_budget(1_000, MemoryBudget::new(100_000));
    let ids = driver.events.iter().filter(|event| matches!(event, Event::Append(..))).count();
    assert_eq!(ids, 232, "three quarters of the budget");
    assert!(add(&mut driver, 0, 0..2_000));
    assert!(!add(&mut driver, 1, 0..2_000));
    assert!(add(&mut driver, 1, 0..1));
}

#[test]
fn a_transaction_begins_although_loaded_journals_exceed_the_budget() {
    let budget = MemoryBudget::new(100_000);
    let mut driver = with_ids_in_budget(1, budget.clone());
    let mut loaded = StateMemory::new(budget, "journal");
    loaded.set_measured(MemoryUsage::of(&Account::COMMON, 150_000, 0));
    assert!(add(&mut driver, 0, 0..1));
}

#[test]
fn an_account_gets_only_its_allowance_of_ids_even_after_a_restart() {
    fn init(driver: &mut Driver, user: &str, id: i64) -> bool {
        let init = InitProducerId {
            transactional_id: id.to_string().into(),
            timeout_ms: 60_000,
            current: None,
            spare_producer_id: Some(id),
        };
        driver.events.clear();
        driver.request_for(&Account::user(user), TransactionRequest::InitProducerId(init));
        driver.events.iter().any(|event| matches!(event, Event::Append(..)))
    }
    let mut driver = with_ids_in_budget(0, MemoryBudget::new(100_000));
    assert_eq!((100..400).filter(|id| init(&mut driver, "greedy", *id)).count(), 113, "three eighths of the budget");
    driver.restart(true);
    assert!(!init(&mut driver, "greedy", 400) && init(&mut driver, "greedy", 100) && init(&mut driver, "other", 400));
}
