// SPDX-License-Identifier: Apache-2.0
//! Tests of the read cache with a bucket whose responses arrive in rounds.
#![allow(clippy::print_stdout, reason = "the figures are read, not only judged")]

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use odradek_metadata::BrokerSettings;
use odradek_model::{
    BucketPhase, BucketState, LogStart, ObjectEntry, ObjectName, TieredObjects, TieredPhase, TopicIdPartition,
};

use super::*;
use crate::merge::{MergeInput, merge_objects};
use crate::tests::{KEY, batch, footer_state};
use crate::{FooterHeader, NearestList, ObjectBuilder, ObjectList};

const EXPIRY_MS: i64 = 10_000;
/// More than any single item of these tests.
const MAX_ITEM_BYTES: usize = 8000;

/// All partitions have the same 20 objects. Each object has 10 offsets, and each offset is a block of about 4 kB.
struct World {
    cache: ReadCache<()>,
    objects: Vec<(ObjectEntry, Bytes)>,
    head: usize,
    /// The bytes of all responses. A load of a list or an index counts with the whole footer.
    loaded_bytes: usize,
    now: MonotonicTime,
}

impl World {
    fn new(memory_bytes: usize) -> Self {
        Self::with_batches(memory_bytes, |_| true)
    }

    /// A cache with the default of `remote.log.read.expiry.ms`.
    fn with_default_expiry(memory_bytes: usize) -> Self {
        let mut world = Self::new(memory_bytes);
        let defaults = BrokerSettings::parse(BTreeMap::new()).unwrap();
        world.cache.settings.expiry_ms = defaults.number("remote.log.read.expiry.ms");
        world
    }

    fn with_batches(memory_bytes: usize, has_batch: fn(&Offset) -> bool) -> Self {
        let (mut list, mut objects) = (ObjectList::new(3), Vec::new());
        for (previous, base) in (0..).zip((0..200).step_by(10)) {
            let name = ObjectName { generation: 1, base, end: base + 10, leader_epoch: 0, id: previous + 1, previous };
            let mut builder = ObjectBuilder::new(1, 0);
            for offset in (base..name.end).filter(has_batch) {
                builder.push(&batch(offset..offset + 1, 4000)).unwrap();
            }
            let (object, footer) = builder.finish(KEY, name, &list, footer_state(), 0).unwrap();
            objects.push((footer.entry, object));
            list = footer.list;
        }
        let key_prefix = String::new();
        let settings =
            ReadSettings { memory_bytes, read_ahead_bytes: 200_000, expiry_ms: EXPIRY_MS, backoff_ms: 500, key_prefix };
        Self { cache: ReadCache::new(settings), objects, head: 19, loaded_bytes: 0, now: MonotonicTime(0) }
    }

    fn query(&self, account: &Account, partition: i32, offset: Offset) -> Query {
        let (head, oldest) = (self.objects[self.head].0, self.objects[0].0);
        let objects = Some(TieredObjects { head, oldest, end_epoch: 0, max_timestamp: 200, is_adopted: false });
        let state = BucketState {
            phase: BucketPhase::Tiered(TieredPhase::Active),
            generation: 1,
            version: 0,
            log_start: LogStart(0),
            objects,
        };
        let (key, offsets) = (TopicIdPartition { partition, ..KEY }, offset..head.name.end);
        Query { key, state: Arc::new(state), offsets, goal: Goal::Records, max_bytes: 0, account: account.clone() }
    }

    fn find(&mut self, account: &Account, partition: i32, offset: Offset) -> Answer {
        self.cache.find(&self.query(account, partition, offset), None, self.now)
    }

    /// Reads one batch as a consumer does, and returns its offset.
    fn consume(&mut self, account: &Account, partition: i32, offset: Offset) -> Option<Offset> {
        let Answer::Ready { blocks, .. } = self.find(account, partition, offset) else { return None };
        let (blocks, query) = (blocks.unwrap(), self.query(account, partition, offset));
        let taken = blocks.read(query.offsets.clone(), 0, true);
        self.cache.consume(&query, blocks.end(), &taken, self.now);
        Some(taken.next_offset - 1)
    }

    /// Reads up to four blocks of each partition that has not reached its end, and returns their size.
    fn fetch(&mut self, account: &Account, positions: &mut [Offset]) -> usize {
        let mut bytes = 0;
        for (partition, position) in (0..).zip(positions).filter(|(_, position)| **position < 200) {
            let query = Query { max_bytes: 1 << 14, ..self.query(account, partition, *position) };
            if let Answer::Ready { blocks: Some(blocks), .. } = self.cache.find(&query, None, self.now) {
                let taken = blocks.read(query.offsets.clone(), query.max_bytes, true);
                self.cache.consume(&query, blocks.end(), &taken, self.now);
                *position = taken.next_offset;
                bytes += taken.records.len();
            }
        }
        bytes
    }

    fn start_loads(&mut self) -> Vec<Load> {
        let loads = std::iter::from_fn(|| self.cache.start_load(self.now)).collect();
        assert!(self.cache.memory_bytes() <= self.cache.settings.memory_bytes + MAX_ITEM_BYTES);
        loads
    }

    fn respond(&mut self, load: &Load) {
        let (entry, object) = self.objects.iter().find(|(entry, _)| *entry == load.entry).expect("the object exists");
        let slice = |range: Range<u64>| object.slice(range.start as usize..range.end as usize);
        let footer_bytes = (entry.size - entry.record_bytes) as usize;
        self.loaded_bytes += if matches!(load.part, LoadPart::Blocks(..)) { load.batch_bytes() } else { footer_bytes };
        let header = FooterHeader::from_end(KEY, &entry.name, entry.size, object).unwrap();
        let loaded = match load.part.clone() {
            LoadPart::List => {
                let list = header.decode_list(&slice(header.list_range())).unwrap();
                Loaded::List(Arc::new(NearestList { list, error: missing() }))
            }
            LoadPart::Index | LoadPart::LargeIndex(_) => {
                Loaded::Index(Arc::new(header.decode_index(&slice(header.index_range())).unwrap()))
            }
            LoadPart::Blocks(index, numbers) => {
                let bytes = slice(index.positions(&numbers));
                Loaded::Blocks(Arc::new(Blocks::verify(index, numbers, bytes).unwrap()))
            }
        };
        self.cache.finish_load(load, Ok(loaded), self.now);
    }

    /// Starts all possible loads, and responds to them after `latency_ms`.
    fn round(&mut self, latency_ms: i64) -> Vec<Load> {
        let loads = self.start_loads();
        self.wait(latency_ms);
        for load in &loads {
            self.respond(load);
        }
        loads
    }

    /// Responds until no load can start, and returns the number of loads.
    fn settle(&mut self) -> usize {
        let rounds: Vec<_> = (0..5000).map(|_| self.round(0).len()).take_while(|loads| *loads > 0).collect();
        assert!(rounds.len() < 5000, "the loads never end");
        rounds.iter().sum()
    }

    fn wait(&mut self, millis: i64) {
        self.now.0 += millis;
        self.cache.sweep(self.now);
    }
}

fn missing() -> RemoteError {
    RemoteError::Missing { key: "key".to_owned() }
}

#[test]
fn one_call_loads_the_whole_way_from_a_store_that_is_slower_than_the_expiry() {
    let (mut world, waiter) = (World::new(1 << 20), Arc::new(()));
    let query = world.query(&Account::COMMON, 0, 45);
    for _ in 0..2 {
        assert!(matches!(world.cache.find(&query, Some(&waiter), world.now), Answer::Pending));
    }
    world.find(&Account::user("shares-the-loads"), 0, 45);
    // Three lists, the index and the block.
    for _ in 0..5 {
        assert!(world.cache.take_woken().is_empty());
        assert_eq!(world.round(2 * EXPIRY_MS).len(), 1);
    }
    assert_eq!(world.cache.take_woken().len(), 1);
    assert!(world.cache.readers.is_empty(), "readers whose blocks are loaded must leave their places to others");
    assert_eq!(world.consume(&Account::COMMON, 0, 45), Some(45));
    world.wait(EXPIRY_MS);
    assert!(world.cache.is_idle());
}

#[test]
fn readers_follow_a_merge_with_other_blocks_and_never_ask_for_its_inputs_again() {
    for (has_running_loads, first_offset) in [false, true].into_iter().flat_map(|is| (175..200).map(move |at| (is, at)))
    {
        let mut world = World::new(1 << 20);
        world.cache.ahead = ReadAhead::new(10_000);
        world.head = 18;
        for offset in [5, 174, 183, 188] {
            world.find(&Account::COMMON, 0, offset);
            world.settle();
            assert_eq!(world.consume(&Account::COMMON, 0, offset), Some(offset));
        }
        let mut running = world.start_loads();
        assert!(!running.is_empty());
        if !has_running_loads {
            running.drain(..).for_each(|load| world.respond(&load));
        }
        // The object 170-200 replaces the last two, and has blocks of seven batches.
        let decode = |(entry, bytes): &(ObjectEntry, Bytes)| MergeInput::decode(KEY, entry, bytes).unwrap().unwrap();
        let inputs: Vec<_> = world.objects[17..19].iter().map(decode).collect();
        let (entry, object) = &world.objects[19];
        let (_, footer) = crate::decode_object(KEY, &entry.name, object).unwrap();
        let (merged, footer) = merge_objects(KEY, &inputs, (object, &footer), 30_000).unwrap().unwrap();
        (world.objects[19], world.head) = ((footer.entry, merged), 19);
        world.find(&Account::COMMON, 0, first_offset);
        world.round(0);
        world.round(0);
        for load in &running {
            world.respond(load);
        }
        world.settle();
        world.objects.drain(17..19);
        world.head = 17;
        for offset in (first_offset..200).chain(165..200) {
            assert!(!matches!(world.find(&Account::COMMON, 0, offset), Answer::Failed(_)), "offset {offset}");
            world.settle();
            assert_eq!(world.consume(&Account::COMMON, 0, offset), Some(offset));
        }
        assert!(matches!(world.find(&Account::COMMON, 0, 5), Answer::Ready { .. }), "blocks survive a merge");
    }
}

#[test]
fn consumers_get_each_batch_across_gaps_with_any_amount_of_memory() {
    let has_batch = |offset: &Offset| offset % 10 < 7 && !(23..125).contains(offset);
    for memory_bytes in [0, 3000, 9000, 20_000, 60_000, 1 << 20] {
        let mut world = World::with_batches(memory_bytes, has_batch);
        let mut consumers =
            [Account::COMMON, Account::user("a"), Account::user("b")].map(|account| (account, Vec::<Offset>::new()));
        for _ in 0..1000 {
            for (partition, (account, seen)) in (0..).zip(&mut consumers) {
                if let offset @ ..197 = seen.last().map_or(0, |last| last + 1) {
                    seen.extend(world.consume(account, partition, offset));
                }
            }
            world.settle();
        }
        for (account, seen) in consumers {
            assert_eq!(seen, (0..200).filter(has_batch).collect::<Vec<_>>(), "{account} with {memory_bytes} bytes");
        }
        world.find(&Account::COMMON, 0, 197);
        world.settle();
        assert!(matches!(world.find(&Account::COMMON, 0, 197), Answer::Ready { blocks: None, .. }));
    }
}

#[test]
fn a_thousand_partitions_are_served_within_the_budget_and_no_block_is_loaded_twice() {
    let (mut world, account) = (World::new(1 << 20), Account::user("a"));
    let (mut waiting, mut block_loads): (Vec<_>, _) = ((0..1000).collect(), 0);
    for _ in 0..60 {
        waiting.retain(|partition| world.consume(&account, *partition, 199).is_none());
        block_loads += world.round(2000).iter().filter(|load| matches!(load.part, LoadPart::Blocks(..))).count();
    }
    assert_eq!((waiting.len(), block_loads), (0, 1000));
}

#[test]
fn read_ahead_grows_with_consumption_and_crosses_objects() {
    let (mut world, mut offset, mut rounds) = (World::new(1 << 20), 0, Vec::new());
    while offset < 200 {
        match world.consume(&Account::COMMON, 0, offset) {
            Some(_) => offset += 1,
            None => rounds.push(world.round(50)),
        }
        assert!(rounds.len() < 40, "without read-ahead across objects, each object takes two rounds");
    }
    assert_eq!(rounds[2].iter().map(Load::end).collect::<Vec<_>>(), [2, 4], "one batch opens only a small window");
    let blocks = rounds.iter().flatten().filter(|load| matches!(load.part, LoadPart::Blocks(..)));
    assert_eq!(blocks.map(|load| load.end() - load.extent().base).sum::<Offset>(), 200);
}

#[test]
fn read_ahead_grows_for_a_reader_that_uses_only_a_part_of_each_read() {
    let mut world = World::new(1 << 20);
    for offset in 0..9 {
        let query = Query { max_bytes: 100_000, ..world.query(&Account::COMMON, 0, offset) };
        world.cache.find(&query, None, world.now);
        world.settle();
        let Answer::Ready { blocks: Some(blocks), .. } = world.find(&Account::COMMON, 0, offset) else {
            panic!("offset {offset} is not loaded");
        };
        let taken = blocks.read(offset..offset + 3, usize::MAX, true);
        world.cache.consume(&query, blocks.end(), &taken, world.now);
    }
    world.settle();
    assert_eq!(world.consume(&Account::COMMON, 0, 45), Some(45));
}

#[test]
fn accounts_take_turns_and_then_their_partitions() {
    let mut world = World::new(1 << 20);
    for (name, partition, offset) in [("a", 0, 0), ("a", 0, 190), ("a", 0, 50), ("a", 1, 0), ("b", 2, 0), ("b", 3, 0)] {
        world.find(&Account::user(name), partition, offset);
    }
    let partitions: Vec<_> = world.start_loads().iter().map(|load| load.partition().partition).collect();
    assert_eq!(partitions, [0, 2, 1, 3, 0, 0]);
}

#[test]
fn unclaimed_blocks_give_way_to_another_account_or_a_waiting_request_or_after_they_were_passed_over() {
    let cases =
        [("b", false, false, true), ("a", true, false, true), ("a", false, true, true), ("a", false, false, false)];
    for (account, is_passed_over, is_awaited, is_served) in cases {
        let (mut world, account) = (World::new(0), Account::user(account));
        let unclaimed = world.query(&Account::user("a"), 0, 0);
        world.cache.find(&unclaimed, None, world.now);
        world.settle();
        if is_passed_over {
            world.cache.pass_over(&unclaimed, 1);
        }
        let (query, waiter) = (world.query(&account, 1, 0), is_awaited.then(|| Arc::new(())));
        world.cache.find(&query, waiter.as_ref(), world.now);
        assert_eq!(world.settle(), 0);
        world.wait(1000);
        world.settle();
        assert_eq!(world.consume(&account, 1, 0).is_some(), is_served);
    }
}

#[test]
fn a_flood_of_readers_is_bounded_keeps_no_other_account_out_and_expires() {
    let (mut world, victim) = (World::new(200_000), Account::user("victim"));
    for partition in 1..5000 {
        world.find(&Account::COMMON, partition, 0);
    }
    assert_eq!(world.cache.readers.len(), MAX_READERS);
    world.settle();
    world.find(&victim, 0, 45);
    world.settle();
    assert_eq!(world.consume(&victim, 0, 45), Some(45));
    world.wait(EXPIRY_MS);
    assert!(world.cache.is_idle() && world.start_loads().is_empty());
}

#[test]
fn new_heads_do_not_restart_a_reader_but_an_adoption_does() {
    let mut world = World::new(1 << 20);
    for head in 10..15 {
        world.head = head;
        world.find(&Account::COMMON, 0, 45);
        world.round(2000);
    }
    assert_eq!(world.consume(&Account::COMMON, 0, 45), Some(45));
    for (is_adopted, leader_epoch) in [(true, 0), (false, 1 << 20)] {
        let mut query = world.query(&Account::COMMON, 0, 45);
        let objects = Arc::make_mut(&mut query.state).objects.as_mut().unwrap();
        (objects.is_adopted, objects.head.name.leader_epoch) = (is_adopted, leader_epoch);
        assert!(matches!(world.cache.find(&query, None, world.now), Answer::Pending));
    }
}

#[test]
fn a_failure_reaches_a_late_caller_and_is_retried_after_the_back_off() {
    let mut world = World::new(1 << 20);
    for error in [RemoteError::Unavailable("down".to_owned()), missing()] {
        assert!(matches!(world.find(&Account::COMMON, 0, 0), Answer::Pending));
        let load = world.start_loads().remove(0);
        world.cache.finish_load(&load, Err(error), world.now);
    }
    assert!(matches!(world.find(&Account::COMMON, 0, 1), Answer::Failed(_)));
    world.wait(500);
    assert!(matches!(world.find(&Account::COMMON, 0, 0), Answer::Failed(_)));
    assert!(matches!(world.find(&Account::COMMON, 0, 0), Answer::Pending));
    assert_eq!(world.settle(), 2);
}

#[test]
fn the_timestamp_for_lag_needs_no_block_and_outlasts_its_index() {
    let mut world = World::new(1 << 20);
    let query = Query { goal: Goal::Timestamp, ..world.query(&Account::COMMON, 0, 5) };
    assert_eq!(world.cache.find_timestamp(&query, world.now), None);
    assert_eq!(world.settle(), 1);
    world.wait(60_000);
    assert_eq!((world.cache.find_timestamp(&query, world.now), world.cache.memory_bytes()), (Some(5), 0));
    world.wait(TIMESTAMP_EXPIRY_MS);
    assert!(world.cache.is_idle());
}

/// All sizes are a 64th of the real ones: blocks of 256 KiB, reads of 1 MiB, and a cache of 128 MiB.
#[test]
fn a_consumer_of_48_partitions_advances_in_all_of_them_and_loads_each_byte_about_once_at_any_speed() {
    const SCALE: usize = 64;
    for account in [Account::COMMON, Account::user("a")] {
        for bytes_per_second in [100_000, 2_000_000, 20_000_000] {
            let mut world = World::with_default_expiry((128 << 20) / SCALE);
            let (mut positions, mut misses, mut delivered) = ([0; 48], [0; 48], 0);
            while positions != [200; 48] {
                let (before, mut running) = (positions, VecDeque::new());
                // As the broker does, the test responds as soon as one partition has records.
                let mut bytes = world.fetch(&account, &mut positions);
                while bytes == 0 {
                    running.extend(world.start_loads());
                    world.respond(&running.pop_front().expect("a request without records has a load"));
                    bytes = world.fetch(&account, &mut positions);
                }
                for load in &running {
                    world.respond(load);
                }
                world.settle();
                for ((missed, before), after) in misses.iter_mut().zip(before).zip(positions) {
                    *missed = if before == after && after < 200 { *missed + 1 } else { 0 };
                    assert!(*missed <= 2, "{account} waits at {after} with {bytes_per_second} bytes a second");
                }
                delivered += bytes;
                world.wait((bytes * SCALE * 1000 / bytes_per_second) as i64);
            }
            let ratio = world.loaded_bytes as f64 / delivered as f64;
            println!("{account} loads {ratio:.2} times the bytes at {bytes_per_second} bytes a second");
            assert!(ratio <= 1.3, "{account} loads {ratio} times the bytes at {bytes_per_second} bytes a second");
        }
    }
}

#[test]
fn blocks_wait_for_a_reader_that_pauses_for_minutes_and_an_idle_cache_frees_its_memory() {
    let mut world = World::with_default_expiry(1 << 20);
    assert_eq!(world.consume(&Account::COMMON, 0, 45), None);
    for offset in 45..55 {
        world.settle();
        world.wait(600_000);
        assert_eq!(world.consume(&Account::COMMON, 0, offset), Some(offset));
    }
    world.wait(world.cache.settings.expiry_ms);
    assert!(world.cache.is_idle());
}

#[test]
fn the_blocks_of_readers_that_have_left_give_way_to_a_quick_reader_and_its_read_ahead() {
    let mut world = World::with_default_expiry(200_000);
    for partition in 1..100 {
        world.find(&Account::COMMON, partition, 0);
    }
    world.settle();
    world.wait(MAX_IDLE_MS);
    let mut misses = 0;
    for offset in 0..100 {
        while world.consume(&Account::COMMON, 0, offset).is_none() {
            misses += 1;
            assert!(world.settle() > 0, "offset {offset} gets no memory");
        }
        world.settle();
    }
    assert!(misses <= 10, "{misses} reads had to wait");
}

#[test]
fn only_the_request_that_repeats_a_lost_load_is_told_to_wait_for_it() {
    let mut world = World::new(1 << 20);
    let query = world.query(&Account::COMMON, 0, 45);
    let ask = |world: &mut World| {
        let waiter = Arc::new(());
        let is_pending = matches!(world.cache.find(&query, Some(&waiter), world.now), Answer::Pending);
        is_pending.then(|| world.cache.earlier_misses(&waiter))
    };
    for earlier in 0..3 {
        world.settle();
        world.wait(1000 * EXPIRY_MS);
        assert_eq!((ask(&mut world), ask(&mut world)), (Some(earlier), Some(0)));
    }
    world.settle();
    assert_eq!(ask(&mut world), None);
    world.wait(EXPIRY_MS);
    assert_eq!(ask(&mut world), Some(0), "an answered read is forgotten");
}

#[test]
fn a_list_with_a_hole_is_read_again_long_before_other_results_expire() {
    let mut world = World::with_default_expiry(1 << 20);
    world.find(&Account::COMMON, 0, 45);
    let load = world.start_loads().remove(0);
    let nearest = NearestList { list: ObjectList::new(3), error: missing() };
    world.cache.finish_load(&load, Ok(Loaded::List(Arc::new(nearest))), world.now);
    assert!(matches!(world.find(&Account::COMMON, 0, 45), Answer::Failed(_)));
    world.wait(MAX_IDLE_MS);
    assert!(matches!(world.find(&Account::COMMON, 0, 45), Answer::Pending));
}
