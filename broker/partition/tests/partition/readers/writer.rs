// SPDX-License-Identifier: Apache-2.0
//! Changes the log of a follower in all ways: it plays the leader, retention, the log cleaner and the metadata. As in a
//! broker, jobs run without the lock of the partition.

use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};

use odradek_disk::Disk;
use odradek_log::{
    CleanerOptions, CleaningState, CleaningStep, CompactionSettings, Log, LogOptions, LogSettings, SegmentCache,
};
use odradek_model::{BrokerId, LeaderEpoch, MonotonicTime, Offset, ProducerIdAndEpoch, TransactionVersion};
use odradek_partition::{
    FollowerStep, Followership, LeaderFetchResponse, LeaderInput, LeaderOffsets, LocalBroker, MaintenanceJob, Partition,
};
use odradek_records::{BatchBuilder, BatchOptions, TransactionMarker};

use crate::harness::{LAG, LOG_DIR, NOW, Registered, log_options, partition_id, plain};
use crate::readers::interleaving::Random;
use crate::readers::model::{Content, Model, Record};

/// The timestamps of records are within this time from [`NOW`].
pub(crate) const TIME_SPAN_MS: i64 = 1_000;

/// What the writer shares with the reader. Neither calls the disk while it holds the lock.
pub(crate) struct Shared {
    pub(crate) partition: Partition,
    pub(crate) model: Model,
    /// Rises before and after each truncation and each deletion of the topic.
    pub(crate) disruptions: u64,
}

pub(crate) fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().expect("no panic while it is locked")
}

pub(crate) struct Writer {
    disk: Arc<dyn Disk>,
    cache: Arc<SegmentCache>,
    plant: fn(&mut Partition),
    random: Random,
    pub(crate) shared: Arc<Mutex<Shared>>,
    /// Replicas of deleted topics, which requests keep alive.
    closed: Vec<Partition>,
    epoch: LeaderEpoch,
    next_number: i64,
    /// Nothing below it is truncated, since compaction has relied on these records.
    cleaned_end: Offset,
}

fn open(disk: &Arc<dyn Disk>, cache: &Arc<SegmentCache>, plant: fn(&mut Partition)) -> Partition {
    let settings = LogSettings {
        segment_bytes: 1_200,
        index_interval_bytes: 300,
        retention_bytes: Some(3_000),
        compaction: Some(CompactionSettings { delete_retention_ms: 0, ..CompactionSettings::default() }),
        ..LogSettings::default()
    };
    let options = LogOptions { had_clean_shutdown: true, ..log_options(settings) };
    let (log, _) = Log::open(Arc::clone(disk), Arc::clone(cache), options, NOW, &mut |_| {}).expect("opened");
    let local = LocalBroker { id: BrokerId(1), replica_lag_time_max_ms: LAG, brokers: Arc::<Registered>::default() };
    let mut partition = Partition::new(partition_id(), local, plain(1), log, 0);
    plant(&mut partition);
    partition
}

impl Writer {
    pub(crate) fn new(disk: Arc<dyn Disk>, plant: fn(&mut Partition), mut random: Random) -> Self {
        // So small that most reads of sealed segments open their files, and in some histories all others too.
        let cache = Arc::new(SegmentCache::new(2, usize::MAX).with_active_files(random.pick(&[0, 1, 8])));
        let shared = Shared { partition: open(&disk, &cache, plant), model: Model::default(), disruptions: 0 };
        let shared = Arc::new(Mutex::new(shared));
        let mut writer =
            Self { disk, cache, plant, random, shared, closed: Vec::new(), epoch: 0, next_number: 0, cleaned_end: 0 };
        writer.follow_next_epoch();
        writer
    }

    /// Makes one random change.
    pub(crate) fn change(&mut self) {
        match self.random.below(20) {
            0..8 => self.append(),
            8..11 => self.delete_records(),
            11 => _ = self.maintain(|job| job.apply_retention(NOW)).expect("retained"),
            12..15 => self.compact(),
            15..18 => self.disrupt(Self::truncate),
            18 => self.disrupt(Self::restart_log),
            _ => self.disrupt(Self::create_topic_again),
        }
    }

    fn disrupt(&mut self, change: fn(&mut Self)) {
        lock(&self.shared).disruptions += 1;
        change(self);
        lock(&self.shared).disruptions += 1;
        self.follow_next_epoch();
        self.append();
    }

    fn follow_next_epoch(&mut self) {
        self.epoch += 1;
        let following = Followership {
            leader: BrokerId(0),
            leader_epoch: self.epoch,
            partition_epoch: self.epoch,
            is_fully_replicated: true,
            unclean_epoch: i32::MAX,
            input: LeaderInput::Producers,
        };
        lock(&self.shared).partition.become_follower(following, MonotonicTime(0));
    }

    /// Log start, high watermark and log end.
    fn offsets(&self) -> (Offset, Offset, Offset) {
        let partition = &lock(&self.shared).partition;
        (partition.log_start_offset(), partition.high_watermark(), partition.log_end_offset())
    }

    /// The start of a batch in the range, or its end.
    fn pick_boundary(&mut self, range: RangeInclusive<Offset>) -> Offset {
        let shared = lock(&self.shared);
        let starts = shared.model.0.range(range.clone()).filter(|(_, record)| record.starts_batch);
        let boundaries: Vec<_> = starts.map(|(offset, _)| *offset).chain([*range.end()]).collect();
        self.random.pick(&boundaries)
    }

    /// Answers the follower's next request. A request for the leader's offsets gets those of an empty log after the end.
    fn respond(&self, response: impl FnOnce(Option<LeaderEpoch>) -> LeaderFetchResponse) {
        let job = {
            let partition = &mut lock(&self.shared).partition;
            partition.complete_checkpoint();
            let after_end = partition.log_end_offset() + 3;
            match partition.next_step() {
                FollowerStep::Fetch(plan) => partition.start_fetch_response(&plan, response(plan.last_fetched_epoch)),
                FollowerStep::ListOffsets(plan) => partition.start_offsets_response(
                    &plan,
                    LeaderOffsets { log_start: after_end, start_epoch: None, log_end: after_end },
                ),
                step => panic!("{step:?}"),
            }
        };
        let Some(job) = job.expect("a valid response") else { return };
        let completed = job.run(NOW);
        let mut shared = lock(&self.shared);
        shared.partition.complete_response(completed).1.expect("applied");
        let end = shared.partition.log_end_offset();
        shared.model.0.split_off(&end);
    }

    fn append(&mut self) {
        let (log_start_offset, high_watermark, mut end) = self.offsets();
        let mut records = Vec::new();
        for _ in 0..4 + self.random.below(12) {
            end = self.add_batch(end, &mut records);
        }
        let high_watermark = if self.random.below(3) == 0 { self.pick_boundary(high_watermark..=end) } else { end };
        self.respond(|_| LeaderFetchResponse::Records { records: records.into(), high_watermark, log_start_offset });
    }

    /// Adds a batch to the model and to `bytes`. Returns the offset after it.
    fn add_batch(&mut self, base_offset: Offset, bytes: &mut Vec<u8>) -> Offset {
        let producer = self.random.pick(&[None, Some(1), Some(1), Some(2)]);
        let timestamp = NOW + self.random.below(TIME_SPAN_MS);
        let mut contents = Vec::new();
        let mut batch = if let Some(id) = producer.filter(|_| self.random.below(5) < 2) {
            let is_commit = self.random.below(3) == 0;
            contents.push(Content::Marker { is_commit });
            let (producer, version) = (ProducerIdAndEpoch { id, epoch: 0 }, TransactionVersion::V1);
            BatchBuilder::marker(TransactionMarker { producer, coordinator_epoch: 0, is_commit, version }, timestamp)
        } else {
            let mut builder = BatchBuilder::new(
                producer
                    .map_or_else(BatchOptions::default, |producer_id| BatchOptions::transactional(producer_id, 0, 0)),
            );
            for _ in 0..=self.random.below(3) {
                self.next_number += 1;
                let (number, has_own_key) = (self.next_number, self.random.below(2) == 0);
                let key = if has_own_key { number } else { 0 }.to_be_bytes();
                builder.append(timestamp, Some(&key), Some(&number.to_be_bytes().repeat(6)), &[]);
                contents.push(Content::Data { number, has_own_key });
            }
            builder.build_validated()
        };
        batch.assign(base_offset, self.epoch, None);
        bytes.extend(batch.to_vec());
        let record =
            |(offset, content)| (offset, Record { content, timestamp, producer, starts_batch: offset == base_offset });
        lock(&self.shared).model.0.extend((base_offset..).zip(contents).map(record));
        batch.header().next_offset()
    }

    fn delete_records(&mut self) {
        let (start, high_watermark, _) = self.offsets();
        let offset = self.pick_boundary(start..=high_watermark);
        self.maintain(|job| job.advance_log_start(offset)).expect("deleted");
    }

    fn maintain<T>(&self, work: impl FnOnce(&mut MaintenanceJob) -> T) -> T {
        let mut job = lock(&self.shared).partition.start_maintenance().expect("open");
        let done = work(&mut job);
        drop(job.take_deleted_files());
        lock(&self.shared).partition.complete_maintenance(job);
        done
    }

    fn compact(&mut self) {
        let flush = lock(&self.shared).partition.start_flush();
        if let Some(flushed) = flush.map(odradek_log::FlushHandle::run) {
            lock(&self.shared).partition.complete_flush(flushed);
        }
        self.cleaned_end = self.offsets().1;
        let options = CleanerOptions { offset_map_bytes: 10_000, hash_secret: [1, 2] };
        let Some(mut pass) = self.maintain(|job| job.start_cleaning(NOW, options)).expect("readable") else { return };
        while pass.run_step().expect("copied") != CleaningStep::Commit
            || self.maintain(|job| job.commit_cleaning(&mut pass)).expect("replaced") == CleaningState::Running
        {
        }
    }

    /// Also below the high watermark, as after an unclean election.
    fn truncate(&mut self) {
        let (start, _, end) = self.offsets();
        let end_offset = self.pick_boundary(start.max(self.cleaned_end)..=end);
        while self.offsets().2 > end_offset {
            self.respond(|epoch| LeaderFetchResponse::Diverging { epoch: epoch.expect("of records"), end_offset });
        }
        // A compacted log that loses committed records starts again at 0.
        self.cleaned_end = self.cleaned_end.min(self.offsets().2);
    }

    fn restart_log(&mut self) {
        let end = self.offsets().2;
        while self.offsets().2 == end {
            self.respond(|_| LeaderFetchResponse::OutOfRange);
        }
    }

    fn create_topic_again(&mut self) {
        lock(&self.shared).partition.close();
        let deleted = format!("{LOG_DIR}.{}-delete", self.closed.len());
        self.disk.rename(Path::new(LOG_DIR), Path::new(&deleted)).expect("renamed");
        let partition = open(&self.disk, &self.cache, self.plant);
        let mut shared = lock(&self.shared);
        self.closed.push(std::mem::replace(&mut shared.partition, partition));
        (shared.model, self.cleaned_end) = (Model::default(), 0);
    }
}
