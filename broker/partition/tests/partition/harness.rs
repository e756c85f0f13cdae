// SPDX-License-Identifier: Apache-2.0
//! Replicas of one partition on simulated disks. The test decides who leads, who fetches and what the metadata has.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Mutex};

use odradek_disk::{Disk, SimulatedDisk};
use odradek_log::{CompactionSettings, Log, LogOptions, LogSettings, SegmentCache};
use odradek_model::{
    BrokerId, LeaderEpoch, MonotonicTime, NamedPartition, Offset, Timestamp, TopicId, TopicName, TopicPartition,
};
use odradek_partition::{
    Acks, BrokerStatus, Brokers, FetchPlan, FollowError, FollowerFetch, FollowerFetchError, FollowerFetchOutcome,
    FollowerStep, Followership, IsrChange, LeaderFetchResponse, LeaderInput, Leadership, LocalBroker, Partition,
    PartitionEffect, PartitionSettings, TieredRestart,
};
use odradek_records::{BatchBuilder, BatchOptions, Batches, ValidatedBatch};

pub(crate) const NOW: Timestamp = 1_700_000_000_000;
pub(crate) const LAG: i64 = 1_000;
pub(crate) const LOG_DIR: &str = "/data/orders-0";
const ROOM: usize = 1 << 20;

pub(crate) fn id(broker: i32) -> BrokerId {
    BrokerId(broker)
}

/// The broker statuses in all metadata. A broker's epoch is 10 + its id until a test changes it.
#[derive(Debug, Default)]
pub(crate) struct Registered(Mutex<BTreeMap<BrokerId, BrokerStatus>>);

impl Brokers for Registered {
    fn status(&self, broker: BrokerId) -> Option<BrokerStatus> {
        self.0.lock().expect("no test panics with it").get(&broker).copied()
    }
}

impl Registered {
    pub(crate) fn change(&self, broker: i32, change: impl FnOnce(&mut BrokerStatus)) {
        change(self.0.lock().expect("no test panics with it").get_mut(&id(broker)).expect("registered"));
    }
}

pub(crate) struct Replica {
    pub(crate) disk: SimulatedDisk,
    pub(crate) partition: Partition,
}

/// Replicas with the broker ids 0 and up.
pub(crate) struct Replicas {
    /// All logs share it.
    pub(crate) cache: Arc<SegmentCache>,
    pub(crate) registered: Arc<Registered>,
    pub(crate) each: Vec<Replica>,
    pub(crate) now: MonotonicTime,
    pub(crate) settings: PartitionSettings,
    /// The epoch of the last unclean election. Without one, followers give up whatever their leader lacks.
    pub(crate) unclean_epoch: Option<LeaderEpoch>,
    /// The input in the next elections.
    pub(crate) input: LeaderInput,
    /// The first leader epoch after the end of a mirror.
    pub(crate) ended_epoch: Option<LeaderEpoch>,
    /// Whether a restart opens the log as part of a tiered topic.
    pub(crate) is_tiered: bool,
    compaction: Option<CompactionSettings>,
}

/// Result of a follower's step.
#[derive(Debug)]
pub(crate) struct Round {
    pub(crate) step: FollowerStep,
    pub(crate) leader_effects: Vec<PartitionEffect>,
    pub(crate) follower_effects: Vec<PartitionEffect>,
    pub(crate) result: Result<(), FollowError>,
}

pub(crate) fn plain(min_insync_replicas: i32) -> PartitionSettings {
    PartitionSettings { min_insync_replicas, flush_messages: None, unclean_leader_election: false }
}

pub(crate) fn batch(records: usize) -> ValidatedBatch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for _ in 0..records {
        builder.append(NOW, None, Some(&[7; 100]), &[]);
    }
    builder.build_validated()
}

/// A batch of one record from an idempotent producer.
pub(crate) fn sequenced(base_sequence: i32) -> ValidatedBatch {
    let options = BatchOptions::idempotent(1, 0, base_sequence);
    let mut builder = BatchBuilder::new(options);
    builder.append(NOW, None, None, &[]);
    builder.build_validated()
}

pub(crate) fn partition_id() -> NamedPartition {
    let topic = TopicName::new("orders").expect("a name");
    NamedPartition { id: TopicId::ZERO, topic_partition: TopicPartition { topic, partition: 0 } }
}

/// The options of the partition's log after a killed process that has left no checkpoints.
pub(crate) fn log_options(settings: LogSettings) -> LogOptions {
    LogOptions {
        dir: LOG_DIR.into(),
        topic_id: TopicId::ZERO,
        settings,
        had_clean_shutdown: false,
        recovery_point: 0,
        log_start_offset: 0,
        expected: None,
        reserve: None,
    }
}

/// Opens the partition's log, as after a killed process.
pub(crate) fn open_log(disk: &SimulatedDisk, settings: LogSettings) -> Log {
    open_log_with_cache(disk, settings, Arc::default())
}

fn open_log_with_cache(disk: &SimulatedDisk, settings: LogSettings, cache: Arc<SegmentCache>) -> Log {
    disk.create_dir_all(Path::new("/data")).expect("created");
    Log::open(Arc::new(disk.clone()), cache, log_options(settings), NOW, &mut |_| {}).expect("opened").0
}

impl Replicas {
    pub(crate) fn new(count: i32, settings: PartitionSettings) -> Self {
        Self::with_compaction(count, settings, None)
    }

    pub(crate) fn with_compaction(
        count: i32,
        settings: PartitionSettings,
        compaction: Option<CompactionSettings>,
    ) -> Self {
        let status = |broker: i32| BrokerStatus { epoch: 10 + i64::from(broker), fenced: false, shutting_down: false };
        let registered = (0..count).map(|broker| (id(broker), status(broker))).collect();
        let registered = Arc::new(Registered(Mutex::new(registered)));
        let mut replicas = Self {
            cache: Arc::default(),
            registered,
            each: Vec::new(),
            now: MonotonicTime(0),
            settings,
            unclean_epoch: None,
            input: LeaderInput::Producers,
            ended_epoch: None,
            is_tiered: false,
            compaction,
        };
        for broker in 0..count {
            let disk = SimulatedDisk::new(1);
            let partition = replicas.open(broker, &disk, 0);
            replicas.each.push(Replica { disk, partition });
        }
        replicas
    }

    fn open(&self, broker: i32, disk: &SimulatedDisk, high_watermark: Offset) -> Partition {
        let settings = LogSettings {
            segment_bytes: 1_500,
            compaction: self.compaction,
            is_tiered: self.is_tiered,
            ..LogSettings::default()
        };
        let log = open_log_with_cache(disk, settings, Arc::clone(&self.cache));
        let brokers = Arc::clone(&self.registered) as Arc<dyn Brokers>;
        let local = LocalBroker { id: id(broker), replica_lag_time_max_ms: LAG, brokers };
        Partition::new(partition_id(), local, self.settings, log, high_watermark)
    }

    /// The process is killed and starts again with a checkpointed high watermark.
    pub(crate) fn restart(&mut self, broker: i32, high_watermark: Offset) {
        let disk = self.each[broker as usize].disk.clone();
        disk.restart(odradek_disk::Outage::ProcessDeath);
        self.each[broker as usize].partition = self.open(broker, &disk, high_watermark);
    }

    pub(crate) fn on(&mut self, broker: i32) -> &mut Partition {
        &mut self.each[broker as usize].partition
    }

    /// The leader deletes its records below `offset`.
    pub(crate) fn delete_records(&mut self, leader: i32, offset: Offset) {
        let offset = self.on(leader).deletion_offset(Some(offset)).expect("committed");
        self.on(leader).advance_log_start(offset).expect("deleted");
    }

    pub(crate) fn pass(&mut self, ms: i64) {
        self.now.0 += ms;
    }

    /// One replica becomes leader.
    pub(crate) fn become_leader(
        &mut self,
        leader: i32,
        epoch: LeaderEpoch,
        partition_epoch: i32,
        in_sync: &[i32],
    ) -> Vec<PartitionEffect> {
        let (leadership, now) = (self.leadership(epoch, partition_epoch, in_sync), self.now);
        self.on(leader).set_time_of_day(NOW);
        self.on(leader).become_leader(leadership, now).expect("leads")
    }

    pub(crate) fn leadership(&self, epoch: LeaderEpoch, partition_epoch: i32, in_sync: &[i32]) -> Leadership {
        let replicas = (0..self.each.len() as i32).map(id).collect();
        let in_sync = in_sync.iter().copied().map(id).collect();
        let (unclean_epoch, input) = (self.unclean_epoch.unwrap_or(0), self.input);
        Leadership {
            leader_epoch: epoch,
            partition_epoch,
            unclean_epoch,
            input,
            ended_epoch: self.ended_epoch,
            replicas,
            in_sync,
            hand_over: None,
        }
    }

    /// One replica becomes follower.
    pub(crate) fn become_follower(
        &mut self,
        follower: i32,
        leader: i32,
        leader_epoch: LeaderEpoch,
        partition_epoch: i32,
    ) -> Vec<PartitionEffect> {
        let (now, unclean_epoch, input) = (self.now, self.unclean_epoch.unwrap_or(LeaderEpoch::MAX), self.input);
        self.on(follower).become_follower(
            Followership {
                leader: id(leader),
                leader_epoch,
                partition_epoch,
                is_fully_replicated: false,
                unclean_epoch,
                input,
            },
            now,
        )
    }

    /// All replicas apply the election of a leader.
    pub(crate) fn elect(&mut self, leader: i32, epoch: LeaderEpoch, partition_epoch: i32, in_sync: &[i32]) {
        self.become_leader(leader, epoch, partition_epoch, in_sync);
        for follower in (0..self.each.len() as i32).filter(|follower| *follower != leader) {
            self.become_follower(follower, leader, epoch, partition_epoch);
        }
    }

    pub(crate) fn append(&mut self, leader: i32, records: usize) -> Vec<PartitionEffect> {
        self.on(leader).append(batch(records), Acks::Leader, None, NOW).expect("appended").1
    }

    /// The next fetch of a follower.
    pub(crate) fn plan(&mut self, follower: i32) -> FetchPlan {
        match self.on(follower).next_step() {
            FollowerStep::Fetch(plan) => plan,
            step => panic!("{step:?} instead of a fetch"),
        }
    }

    pub(crate) fn request(&self, follower: i32, plan: &FetchPlan) -> FollowerFetch {
        FollowerFetch {
            replica: id(follower),
            broker_epoch: self.registered.status(id(follower)).expect("registered").epoch,
            leader_epoch: plan.leader_epoch,
            fetch_offset: plan.fetch_offset,
            last_fetched_epoch: plan.last_fetched_epoch,
            log_start_offset: plan.log_start_offset,
        }
    }

    /// The leader validates a fetch and reads records for it.
    pub(crate) fn serve(
        &mut self,
        leader: i32,
        request: &FollowerFetch,
    ) -> Result<(LeaderFetchResponse, Vec<PartitionEffect>), FollowerFetchError> {
        let now = self.now;
        let (fetched, effects) = self.on(leader).follower_fetch(request, now)?;
        let response = match fetched {
            FollowerFetchOutcome::Diverging { epoch, end_offset } => {
                LeaderFetchResponse::Diverging { epoch, end_offset }
            }
            FollowerFetchOutcome::Read(view) => {
                let fetched = view.read_for_follower(request.fetch_offset, ROOM, true).expect("readable");
                LeaderFetchResponse::Records {
                    records: fetched.records,
                    high_watermark: fetched.high_watermark,
                    log_start_offset: fetched.log_start_offset,
                }
            }
        };
        Ok((response, effects))
    }

    /// The leader's answer to a follower whose next records are in the bucket.
    pub(crate) fn tiered_restart(&mut self, leader: i32) -> TieredRestart {
        let leader = self.on(leader);
        let offset = leader.follower_restart_offset().expect("records have moved");
        let producers = leader.reader().producers_at(offset, NOW).map_or_default(|known| known.encode());
        let generation = leader.tiered().expect("tiered").generation.into();
        TieredRestart {
            generation,
            offset,
            producers: producers.into(),
            epochs: leader.leader_epochs().entries().to_vec(),
        }
    }

    /// One step of a follower, with the leader's response.
    pub(crate) fn round(&mut self, follower: i32) -> Round {
        let step = self.on(follower).next_step();
        let mut leader_effects = Vec::new();
        let (follower_effects, result) = match step {
            FollowerStep::Fetch(plan) => {
                let request = self.request(follower, &plan);
                let response = match self.serve(plan.leader.0, &request) {
                    Ok((response, effects)) => {
                        leader_effects = effects;
                        response
                    }
                    Err(FollowerFetchError::OffsetOutOfRange { .. }) => LeaderFetchResponse::OutOfRange,
                    Err(FollowerFetchError::MovedToTieredStorage) => {
                        let restart = self.tiered_restart(plan.leader.0);
                        let partition = self.on(follower);
                        let (follower_effects, result) = match partition.start_tiered_restart(&plan, restart) {
                            Ok(Some(job)) => partition.complete_response(job.run(NOW)),
                            started => (Vec::new(), started.map(drop)),
                        };
                        return Round { step, leader_effects, follower_effects, result };
                    }
                    Err(error) => panic!("{error}"),
                };
                self.on(follower).handle_fetch_response(&plan, response, NOW)
            }
            FollowerStep::ListOffsets(plan) => {
                let leader = self.on(plan.leader.0);
                let offsets = leader.view(None).expect("it leads").leader_offsets();
                self.on(follower).handle_offsets_response(&plan, offsets, NOW)
            }
            FollowerStep::AwaitCheckpoint => {
                self.on(follower).complete_checkpoint();
                (Vec::new(), Ok(()))
            }
            FollowerStep::AwaitFlush | FollowerStep::AwaitWrite | FollowerStep::Nothing => (Vec::new(), Ok(())),
        };
        Round { step, leader_effects, follower_effects, result }
    }

    /// Repeats steps until the follower has the leader's records. Returns the number of steps.
    pub(crate) fn catch_up(&mut self, follower: i32) -> usize {
        for rounds in 1..20 {
            let round = self.round(follower);
            round.result.expect("acted upon");
            let FollowerStep::Fetch(plan) = round.step else { continue };
            let leader = plan.leader.0;
            if self.batches(follower) == self.batches(leader) && plan.fetch_offset == self.end(leader) {
                return rounds;
            }
        }
        panic!("does not catch up: {:?}", self.batches(follower));
    }

    pub(crate) fn end(&self, broker: i32) -> Offset {
        self.each[broker as usize].partition.log_end_offset()
    }

    pub(crate) fn high_watermark(&self, broker: i32) -> Offset {
        self.each[broker as usize].partition.high_watermark()
    }

    /// Next offset and leader epoch of each batch in the log. Checks all checksums.
    pub(crate) fn batches(&self, broker: i32) -> Vec<(Offset, LeaderEpoch)> {
        let partition = &self.each[broker as usize].partition;
        let view = partition.replica_view(None).expect("has a role");
        let (mut from, mut batches) = (partition.log_start_offset(), Vec::new());
        while from < partition.log_end_offset() {
            // A read ends with its segment.
            let read = view.read_for_follower(from, ROOM, true).expect("readable");
            for batch in Batches::new(&read.records) {
                let batch = batch.expect("whole");
                batch.verify().expect("undamaged");
                from = batch.header.next_offset();
                batches.push((from, batch.header.partition_leader_epoch));
            }
        }
        batches
    }
}

/// The one ISR change among the effects.
pub(crate) fn proposed(effects: &[PartitionEffect]) -> IsrChange {
    let changes: Vec<_> = effects
        .iter()
        .filter_map(|effect| match effect {
            PartitionEffect::ProposeIsr(change) => Some(change.clone()),
            _ => None,
        })
        .collect();
    let [change] = &changes[..] else { panic!("{} changes in {effects:?}", changes.len()) };
    change.clone()
}

/// The brokers of a proposed ISR.
pub(crate) fn members(change: &IsrChange) -> Vec<i32> {
    change.in_sync.iter().map(|member| member.broker.0).collect()
}
