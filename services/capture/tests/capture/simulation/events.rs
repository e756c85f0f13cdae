// SPDX-License-Identifier: Apache-2.0
//! What happens to the topic, the registry, the network and the clocks while the writers run.

use super::journal::{DAY_MS, START_MS};
use super::other_program;
use super::profile::Event;
use super::topic::{Log, Loss};
use super::values::{SCHEMA_COUNT, UNUSABLE_SCHEMA, Value};
use super::world::{Outage, Service, WRITERS, World};

fn any_partition(world: &mut World) -> usize {
    world.random.between(0, world.topic.logs.len() as u64) as usize
}

pub(super) fn produce(world: &mut World, is_transactional: bool) {
    let partition = any_partition(world);
    produce_to(world, partition, is_transactional);
}

fn produce_to(world: &mut World, partition: usize, is_transactional: bool) {
    repeat(world, partition);
    let (now_ms, reuses_keys) = (world.journal.now_ms, world.profile.mode.is_latest());
    let (has_true_times, has_many_leaders) = (world.profile.compacts_restored_logs, world.profile.has_many_leaders);
    let (random, registered) = (&mut world.random, world.registered_ms.len() as i32);
    let contents: Vec<(i64, Value)> = (0..random.within(1, 3))
        .map(|_| {
            let hostile = [-1, 0, i64::MAX, i64::MIN, now_ms * 1000, now_ms - DAY_MS, START_MS - 400 * DAY_MS];
            let timestamp_ms = if !has_true_times && random.one_in(15) { random.pick(&hostile) } else { now_ms };
            let value = match random.within(0, 39) {
                0 | 1 => Value::Tombstone,
                2 if registered >= 2 => Value::Truncated,
                3 => Value::WithoutSchemaId,
                4 => Value::Undecodable(random.pick(&[UNUSABLE_SCHEMA, 99])),
                5 if registered < SCHEMA_COUNT => Value::Early(registered + 1),
                6..=13 if reuses_keys => Value::Tombstone,
                14 if reuses_keys => Value::WithoutKey,
                // The partitions of several leaders then often wait for the same id.
                15..=29 if has_many_leaders => Value::Undecodable(99),
                _ => Value::Valid(random.within(1, registered.into()) as i32),
            };
            (timestamp_ms, value)
        })
        .collect();
    let offsets = world.topic.produce(partition, is_transactional, &contents);
    let event = if contents.iter().any(|(_, value)| value.is_bad()) { "batch with a bad record" } else { "batch" };
    let keys = Vec::from_iter(world.topic.records.iter().rev().take(contents.len()).rev().map(|record| &record.key));
    let details = format_args!("{partition}: {offsets:?}, transactional {is_transactional}, {contents:?}, {keys:?}");
    world.journal.count(event, details);
}

fn begin_outage(world: &mut World, partition: usize) {
    use Service::{Brokers, Commit, Copy, Delete, Get, Leader, List, Load, Put, Registry};
    let random = &mut world.random;
    let outage = Outage {
        service: random.pick(&[
            Get,
            List,
            Put,
            Delete,
            Copy,
            Load,
            Commit,
            Brokers,
            Leader(partition as i32),
            Registry,
            Registry,
        ]),
        writer: random.pick(&[None, None, Some(0), Some(1)]),
        until_ms: world.journal.now_ms + random.within(1_000, 20_000),
    };
    world.journal.count("outage", format_args!("{outage:?}"));
    world.outages.push(outage);
}

fn diverge(world: &mut World, partition: usize, loss: Loss) {
    let log = &world.topic.logs[partition];
    let (old_end, old_epoch) = (log.offsets.end, log.last_batch_epoch());
    let Some(end) = world.topic.truncate(partition, world.random.pick(&[1, 2, 4, 8]), loss) else { return };
    world.journal.now_ms += 1;
    world.journal.count("truncation", format_args!("{partition}: to {end}"));
    match loss {
        Loss::Election => {}
        Loss::OldLeader => world.journal.count("old leader elected", ""),
        Loss::Restore => world.journal.count("restore", ""),
    }
    // A leader accepts an old position once it has reached that position's epoch and offset again.
    if loss == Loss::Restore && world.profile.compacts_restored_logs && world.topic.logs[partition].epoch() <= old_epoch
    {
        while world.topic.logs[partition].epoch() < old_epoch {
            world.topic.logs[partition].elect();
        }
        while world.topic.logs[partition].offsets.end < old_end + 3 {
            produce_to(world, partition, false);
        }
        world.journal.count("epoch reused up to the old end", partition);
    }
    // The log may pass its old end before any writer sees it.
    for _ in 0..world.random.pick(&[0, 0, 6]) {
        produce_to(world, partition, false);
    }
    // The records that the writers would compare may be deleted by then too.
    let World { random, journal, topic, profile, .. } = world;
    if loss != Loss::Restore || random.one_in(4) {
        return;
    }
    if profile.events.contains(&Event::Compaction) {
        (0..3).for_each(|_| topic.compact(partition, random));
        journal.count("restored log compacted", partition);
    } else if profile.events.contains(&Event::Retention) {
        let start = topic.delete_up_to(partition, end + random.within(1, 3));
        journal.count("retention in a restored log", format_args!("{partition}: to {start}"));
        if random.one_in(2) {
            topic.logs[partition].elect();
            journal.count("election", partition);
        }
    }
}

fn replace_last_epoch(world: &mut World, partition: usize) {
    let log = &world.topic.logs[partition];
    let (epoch, batches) = (log.last_batch_epoch(), log.batches_in_last_epoch());
    if epoch == 0 || batches < 3 {
        return;
    }
    let Some(end) = world.topic.truncate(partition, batches, Loss::Restore) else { return };
    while world.topic.logs[partition].epoch() < epoch {
        world.topic.logs[partition].elect();
    }
    (0..2).for_each(|_| produce_to(world, partition, false));
    world.topic.logs[partition].elect();
    world.topic.delete_up_to(partition, end + 1);
    for event in ["truncation", "restore", "epoch replaced by a shorter one"] {
        world.journal.count(event, format_args!("{partition}: at {end}"));
    }
}

/// The producer repeats the records at once, or before its next batch, so that a writer may see the shorter log first.
fn restore_and_repeat(world: &mut World, partition: usize) {
    let World { random, journal, topic, .. } = world;
    let later_ms = random.one_in(4).then_some(journal.now_ms + 1);
    let Some(mut repetition) = topic.plan_repetition(partition, later_ms) else { return };
    (repetition.repeats_first, repetition.repeats_last) =
        random.pick(&[(true, true), (true, true), (true, false), (false, true)]);
    let (epoch, batches) = (topic.logs[partition].last_batch_epoch(), topic.logs[partition].batches_in_last_epoch());
    let Some(end) = topic.truncate(partition, batches, Loss::Restore) else { return };
    while topic.logs[partition].epoch() < epoch {
        topic.logs[partition].elect();
    }
    topic.logs[partition].planned_repetition = Some(repetition);
    for event in ["truncation", "restore"] {
        journal.count(event, format_args!("{partition}: at {end}"));
    }
    if random.one_in(3) {
        repeat(world, partition);
    }
}

fn repeat(world: &mut World, partition: usize) {
    let Some(repetition) = world.topic.repeat(partition) else { return };
    let event = match (repetition.repeats_first, repetition.repeats_last) {
        (true, true) => "first and last lost record repeated",
        (true, false) => "first lost record repeated",
        (false, _) => "last lost record repeated",
    };
    world.journal.count(event, format_args!("{partition}: {repetition:?}"));
}

fn bring_back(world: &mut World) {
    for partition in 0..world.topic.logs.len() {
        let Some(ids) = world.topic.bring_back(partition, &mut world.random) else { continue };
        let has_row = ids.iter().any(|id| world.lake.content().ids.contains(id));
        let event = if has_row { "records with rows returned" } else { "lost records returned" };
        let offsets = &world.topic.logs[partition].offsets;
        world.journal.count(event, format_args!("{partition}: {ids:?}, with the log at {offsets:?}"));
    }
}

pub(super) fn cause(world: &mut World, event: Event) {
    let partition = any_partition(world);
    let World { random, journal, topic, .. } = world;
    match event {
        Event::Transaction => {
            let is_commit = random.one_in(2);
            if !random.one_in(4) && topic.end_transaction(partition, is_commit) {
                journal.count(if is_commit { "transaction committed" } else { "transaction aborted" }, partition);
            } else {
                produce(world, true);
            }
        }
        Event::NewSchema => {
            // Two writers that meet two new schemas in different partitions race to add different columns.
            let registered = world.registered_ms.len() as i32;
            for id in registered + 1..=SCHEMA_COUNT.min(registered + 2) {
                world.registered_ms.insert(id, journal.now_ms);
                journal.count("schema registered", id);
            }
        }
        Event::NewPartition if topic.logs.len() < 4 => {
            topic.logs.push(Log::default());
            journal.count("new partition", "");
        }
        Event::Election => {
            topic.logs[partition].elect();
            topic.connection += 1;
            journal.count("election", partition);
        }
        Event::Compaction => {
            topic.compact(partition, random);
            journal.count("compaction", partition);
        }
        Event::GiveUp => {
            topic.give_up(partition, random);
            journal.count("records given up", partition);
        }
        Event::Retention => {
            let start = topic.delete_oldest(partition, random);
            journal.count("retention", format_args!("{partition}: to {start}"));
        }
        Event::Divergence(loss) => diverge(world, partition, loss),
        Event::ReplacedEpoch => replace_last_epoch(world, partition),
        Event::Repetition => restore_and_repeat(world, partition),
        Event::Return => bring_back(world),
        Event::Recreation if random.one_in(4) => {
            topic.recreate(random.within(1, 3));
            journal.count("topic recreated", "");
        }
        Event::Mirror => {
            topic.replace_with_copy();
            journal.count("topic replaced by a copy", "");
        }
        Event::Outage => begin_outage(world, partition),
        Event::Absence => {
            let until_ms = journal.now_ms + random.within(5_000, 15_000);
            journal.count("absence", until_ms - START_MS);
            world.outages.push(Outage { service: Service::Brokers, writer: None, until_ms });
        }
        Event::ClockChange => {
            let skew_ms = random.pick(&[-2 * DAY_MS, -60_000, 0, 3_000, 7_200_000, 2 * DAY_MS]);
            world.processes[random.between(0, WRITERS as u64) as usize].skew_ms = skew_ms;
            journal.count("clock change", skew_ms);
        }
        Event::OtherProgram => other_program::act(world),
        Event::NewPartition | Event::Recreation | Event::LongPause => {}
    }
}
