// SPDX-License-Identifier: Apache-2.0
//! What slow partitions leave in the bucket, and how deletions and adoptions treat merged objects.
#![allow(clippy::print_stdout, reason = "the figures are read, not only judged")]
use odradek_log::ProducerSnapshot;
use odradek_model::{BackupPhase, BucketPhase, ObjectEntry, TieredPhase, TopicSettings};
use odradek_tiering::merge::{MergeInput, MergeRules, merge_objects};

use super::*;

impl Test {
    /// Stores an object that contains these objects, of which only the last one is new.
    pub(super) fn merge(&self, inputs: &[ObjectEntry], new: &Footer) -> Footer {
        let key_of = |entry: &ObjectEntry| format!("c/{}", object_key(self.key, &entry.name));
        let read = |entry: &ObjectEntry| {
            MergeInput::decode(self.key, entry, &self.store.object(&key_of(entry)).unwrap()).unwrap().unwrap()
        };
        let inputs: Vec<_> = inputs.iter().map(read).collect();
        let object = self.store.remove(&self.path(new)).unwrap();
        let (bytes, footer) = merge_objects(self.key, &inputs, (&object, new), 256 << 10).unwrap().unwrap();
        self.store.insert(&self.path(&footer), bytes);
        footer
    }

    /// Replaces the objects 10-20 and 20-30 by one that ends at 40. Returns them.
    pub(super) fn merge_chain(&mut self) -> [Footer; 2] {
        let inputs = [1, 2].map(|index| self.chain[index].clone());
        let merged = self.merge(&inputs.each_ref().map(|input| input.entry), &self.chain[3]);
        self.chain[1..].fill(merged);
        inputs
    }
}

/// What one partition has in the bucket, including the objects that wait for their deletion.
#[derive(Clone, Copy, Default, Debug)]
struct Cost {
    objects: usize,
    bytes: usize,
    record_bytes: usize,
}

/// Uploads a batch of 1 kB from an idempotent producer in each interval, with the default settings except for `min_inputs`.
/// Returns the cost after each upload.
async fn run_slow_partition(phase: BucketPhase, interval_s: u64, uploads: i64, min_inputs: Option<usize>) -> Vec<Cost> {
    let defaults = BrokerSettings::default();
    let numbers = ["delete.delay", "full.listing.interval", "snapshot.interval"]
        .map(|name| format!("remote.log.{name}.ms"))
        .map(|name| (defaults.number(&name).to_string(), name));
    let mut settings: Vec<_> = numbers.iter().map(|(value, name)| (name.as_str(), value.as_str())).collect();
    settings.push((BACKUP_ENABLE, if phase.is_backup() { "true" } else { "false" }));
    let mut test = Test::with(phase, &settings);
    test.store.set_faults(StoreFaults::default());
    let min_inputs = min_inputs.unwrap_or(defaults.number("remote.log.merge.min.objects") as usize);
    let rules = MergeRules::new(min_inputs, 16 << 20, &TopicSettings::default());
    let mut list = ObjectList::new(defaults.number("remote.log.list.group.size") as usize);
    let (mut producers, mut oldest, mut costs) = (ProducerSnapshot::default(), ObjectEntry::default(), Vec::new());
    for base in 0..uploads {
        let now_ms = test.manager.parts.clock.now_ms();
        let options = BatchOptions { base_offset: base, partition_leader_epoch: 0, ..BatchOptions::default() };
        let mut batch = BatchBuilder::new(BatchOptions {
            producer_id: 7,
            producer_epoch: 0,
            base_sequence: base as i32,
            ..options
        });
        batch.append(now_ms, None, Some(&[7; 1_000]), &[]);
        let (batch, mut builder) = (batch.build(), ObjectBuilder::new(256 << 10, 0).for_backup(phase.is_backup()));
        builder.push(&batch).unwrap();
        producers.apply(&batch, now_ms);
        let (id, previous) = (base as u64 + 100, list.last().map_or(0, |last| last.name.id));
        let name = ObjectName { generation: 2, base, end: base + 1, leader_epoch: 0, id, previous };
        let state = FooterState { producers: producers.encode().into(), ..test.chain[0].state.clone() };
        let (bytes, mut footer) = builder.finish(test.key, name, &list, state, now_ms).unwrap();
        test.store.insert(&test.path(&footer), bytes);
        let inputs = rules.select(&list, LogStart(0), batch.len() as u64, now_ms);
        if !inputs.is_empty() {
            footer = test.merge(&inputs, &footer);
        }
        let head = footer.entry;
        (list, oldest) = (footer.list, if head.name.base == 0 { head } else { oldest });
        let objects = Some(TieredObjects { head, oldest, ..TieredObjects::default() });
        let state = BucketState { phase, generation: 2, version: base + 100, log_start: LogStart(0), objects };
        test.apply(&[TieredPartitionRecord::new(test.key, &state).into()]);
        *test.leaders.log_end.lock() = base + 1;
        // The bucket manager is idle between two snapshots, so most of that time can pass in one step.
        for _ in 0..interval_s / 300 {
            test.run_for(10).await;
            tokio::time::advance(Duration::from_secs(290)).await;
        }
        let mut stored = test.store.objects();
        stored.retain(|key, _| !key.starts_with("c/snapshots/"));
        let bytes = stored.values().map(Bytes::len).sum();
        costs.push(Cost { objects: stored.len(), bytes, record_bytes: state.remote_bytes() as usize });
        assert!(state.stored_bytes() as usize <= bytes);
    }
    assert!(test.manager.status().problems.is_empty() && test.manager.parts.bucket.stats().unreadable.is_empty());
    costs
}

/// Each partition is merged by itself, so 1,000 of them leave at most 1,000 times the objects of the worst moment of one.
#[tokio::test(start_paused = true)]
async fn after_a_week_a_slow_partition_has_at_most_150_objects_and_half_as_many_bytes_again() {
    for (phase, interval_s) in
        [(BucketPhase::Backup(BackupPhase::Uploading), 300), (BucketPhase::Tiered(TieredPhase::Active), 900)]
    {
        let uploads_a_day = 86_400 / interval_s as usize;
        let costs = run_slow_partition(phase, interval_s, 7 * uploads_a_day as i64, None).await;
        let last_day = &costs[6 * uploads_a_day..];
        let objects = last_day.iter().map(|cost| cost.objects).max().unwrap();
        let per_cent = last_day.iter().map(|cost| 100 * cost.bytes / cost.record_bytes).max().unwrap();
        println!("{phase:?}: up to {objects} objects and {per_cent} % on day 7; after 520 uploads {:?}", costs[519]);
        assert!(objects <= 150 && per_cent <= 150);
    }
}

#[tokio::test(start_paused = true)]
async fn even_without_merges_a_footer_is_about_twice_as_large_as_a_kilobyte_of_records() {
    let cost = run_slow_partition(BucketPhase::Tiered(TieredPhase::Active), 900, 520, Some(0)).await[519];
    println!("{cost:?}");
    assert!(cost.objects == 520 && cost.bytes < cost.record_bytes * 7 / 2, "{cost:?}");
}

#[tokio::test(start_paused = true)]
async fn the_inputs_of_a_merge_are_deleted_after_the_delay_unless_the_result_is_damaged() {
    for is_damaged in [false, true] {
        let mut test = Test::new();
        test.run_for(2 * DELAY).await;
        let differing = test.upload(Some(&test.chain[0]), 25, Some(24));
        let inputs = test.merge_chain();
        test.commit(0, 40);
        let path = test.path(&test.chain[3]);
        let mut bytes = test.store.object(&path).unwrap().to_vec();
        bytes[70] ^= u8::from(is_damaged);
        test.store.insert(&path, bytes.into());
        test.run_for(DELAY - 1).await;
        assert!(inputs.iter().all(|input| test.is_stored(input)));
        test.run_for(2 * DELAY).await;
        assert_eq!(inputs.each_ref().map(|input| test.is_stored(input)), [is_damaged; 2]);
        assert_eq!(test.manager.parts.bucket.stats().unreadable.len(), usize::from(is_damaged));
        test.run_for(2 * FULL_INTERVAL).await;
        assert_eq!(inputs.each_ref().map(|input| test.is_stored(input)), [is_damaged; 2]);
        assert!(test.is_stored(&differing) && test.stored_bases().len() == 4);
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_takes_a_merge_that_is_newer_than_the_last_snapshot_if_it_contains_that_head() {
    for has_other_records in [false, true] {
        let mut test = Test::new();
        let old = test.image.clone();
        let committed = test.chain[2].entry;
        if has_other_records {
            test.chain[2] = test.upload(Some(&test.chain[1]), 30, Some(24));
            test.store.remove(&test.path(&test.chain[3]));
            test.chain[3] = test.upload(Some(&test.chain[2]), 40, None);
        }
        test.merge_chain();
        let conflict_id = test.restore_later(old).await;
        test.approve(conflict_id);
        test.run_for(DELAY).await;
        let head = test.image.bucket_state(test.key).unwrap().objects.unwrap().head;
        assert_eq!(head, if has_other_records { committed } else { test.chain[3].entry });
    }
}

#[tokio::test(start_paused = true)]
async fn an_adoption_replaces_a_head_that_the_other_cluster_has_merged_and_deleted() {
    for loses_first_object in [false, true] {
        let mut test = Test::new();
        let old = test.image.clone();
        let [_, old_head] = test.merge_chain();
        test.commit(0, 40);
        let conflict_id = test.restore_later(old).await;
        assert!(!test.is_stored(&old_head));
        if loses_first_object {
            // Only the restored head can then show that the hole is a lost object.
            test.store.remove(&test.path(&test.chain[0]));
            let newest = test.image.bucket().newest_unknown.unwrap();
            test.store.remove(&format!("c/{}", odradek_tiering::keys::snapshot_key(newest)));
        }
        test.approve(conflict_id);
        test.run_for(DELAY).await;
        assert_eq!(test.image.bucket_state(test.key).unwrap().objects.unwrap().head, test.chain[3].entry);
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_never_calls_an_input_unused_while_its_merged_object_is_unreadable() {
    for (is_missing, is_input_damaged) in [(false, false), (false, true), (true, false), (true, true)] {
        let mut test = Test::new();
        // This duplicate overlaps the inputs, as the result of an earlier merge does.
        let nested = test.upload(Some(&test.chain[0]), 30, None);
        let inputs = test.merge_chain();
        test.commit(0, 40);
        let merged = &test.chain[3];
        for object in is_input_damaged.then_some(&inputs[0]).into_iter().chain([merged]) {
            let mut bytes = test.store.object(&test.path(object)).unwrap().to_vec();
            bytes[70] ^= 1;
            test.store.insert(&test.path(object), bytes.into());
        }
        let path = test.path(merged);
        if is_missing {
            test.store.remove(&path);
        }
        test.run_for(2 * DELAY).await;
        let status = test.manager.status();
        let sentences = [status.problems, test.manager.parts.bucket.stats().unreadable].concat();
        assert!(status.kept_objects == 0 && inputs.iter().chain([&nested]).all(|input| test.is_stored(input)));
        assert!(sentences.iter().any(|text| text.contains(&path) && text.contains("may still serve")), "{sentences:?}");
    }
}
