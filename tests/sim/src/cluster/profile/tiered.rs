// SPDX-License-Identifier: Apache-2.0
//! The settings of a run with tiered topics.
//!
//! These runs are short and dense, so that they cost little: few clients write to few partitions for eight seconds, faults
//! last a third of their usual time, and each task of tiered storage runs several times a second.

use std::time::Duration;

use odradek_objects::StoreFaults;

use super::{Emphasis, Profile, QueueProfile, RETENTION, RETENTION_BYTES};
use crate::Random;

/// The workload of a run.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum TieredWorkload {
    /// Producers write to a topic that is tiered from its creation on.
    Records,
    /// Producers commit and abort overlapping transactions.
    Transactions,
    /// Tiered storage is switched on and off, and uploads are stopped for a while. The topic may have transactions.
    Switches,
    /// A compacted topic becomes tiered in the middle of the run.
    Compacted,
    /// The jobs of a queue are tiered.
    Queue,
}

/// How much of an uploaded log stays on the volumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum LocalRetention {
    /// `local.retention.bytes`.
    Bytes(u64),
    /// `local.retention.ms`.
    Millis(u64),
}

/// A fault of the store that does not affect the probe.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum PartialFault {
    /// The uploads of each broker share a link on which a full object takes longer than the timeout of a request.
    SlowUplink,
    /// The reads of each broker share such a link.
    SlowDownlink,
    /// The store rejects uploads above some size.
    LargeUploads,
    /// The store denies all requests for the objects of one topic.
    DeniedTopic,
    /// The store does not respond to those requests.
    HangingTopic,
    /// The store denies the reads of one object.
    ArchivedObject,
    DeniedSnapshots,
    DeniedDeletions,
}

impl PartialFault {
    pub const ALL: [Self; 8] = [
        Self::SlowUplink,
        Self::SlowDownlink,
        Self::LargeUploads,
        Self::DeniedTopic,
        Self::HangingTopic,
        Self::ArchivedObject,
        Self::DeniedSnapshots,
        Self::DeniedDeletions,
    ];
}

/// The settings of tiered storage, and its faults. Chances are per mille.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct TieredProfile {
    pub workload: TieredWorkload,
    /// Whether the topic of the workload is created as a tiered topic.
    pub starts_tiered: bool,
    /// `remote.log.object.bytes`.
    pub object_bytes: usize,
    /// `remote.log.list.group.size`.
    pub group_size: usize,
    /// `remote.log.merge.min.objects`.
    pub min_merged_objects: usize,
    /// `remote.log.upload.interval.ms`.
    pub upload_interval_ms: usize,
    /// `remote.log.read.ahead.bytes`.
    pub read_ahead_bytes: usize,
    pub local_retention: LocalRetention,
    /// Whether [`Profile::retention`] limits the age of records instead of their size.
    pub expires_by_time: bool,
    /// A request to the store takes between this time and twice as long.
    pub store_latency_ms: u64,
    /// The chance of each fault of a single request: it is slow, fails, loses its response, or takes effect late.
    pub request_faults: u64,
    /// Whether listings have only a few keys in each page.
    pub has_short_pages: bool,
    /// Whether live objects are missing, truncated or corrupt for a while.
    pub damages_objects: bool,
    /// Whether the store loses single objects and runs of objects permanently.
    pub loses_objects: bool,
    /// The chance that a leader's proposals get no response until their deadline.
    pub lost_proposals: u64,
    /// The chance that they arrive a second time, much later.
    pub repeated_proposals: u64,
    /// Whether all machines lose all writes without an fsync, so that only the bucket has the newest records.
    pub loses_all_power: bool,
    /// Whether the topic allows unclean elections, and its two replicas run in turns.
    pub diverges: bool,
    /// Whether topics have four partitions, and the run ends with a consumer that pauses for long between its requests.
    pub has_slow_consumer: bool,
    /// A fault that begins once the cluster has recovered, and lasts until the brokers must have coped with it or reported it.
    pub lasting_fault: Option<PartialFault>,
    /// If set, all volumes are copied this long after the faults begin. The run ends with their restore and an adoption.
    pub copies_volumes_after_ms: Option<u64>,
}

impl TieredProfile {
    /// The topic of the workloads without transactions or a queue.
    pub(in crate::cluster) const TOPIC: &str = "topic-0";
    /// A second tiered topic in the runs with a lasting fault.
    pub(in crate::cluster) const OTHER_TOPIC: &str = "topic-1";
    pub(in crate::cluster) const ENABLE: &str = "remote.storage.enable";
    pub(in crate::cluster) const COPY_DISABLE: &str = "remote.log.copy.disable";
    pub(in crate::cluster) const RETENTION_TIME: &str = "retention.ms";
    /// `remote.log.delete.delay.ms`.
    pub(in crate::cluster) const DELETE_DELAY_MS: u64 = 400;
    /// Outages, pauses and late messages last this many times shorter than in other runs.
    pub(in crate::cluster) const FAULT_DIVISOR: u64 = 3;
    /// How long a leader waits after a switch for a replica that may have records which the leader lacks.
    pub(in crate::cluster) const SWITCH_GAP_DELAY_MS: u64 = 3_000;
    /// The longest delay of a slow request, and of a late write.
    const MAX_DELAY_MS: u64 = 1_000;

    pub(in crate::cluster) fn broker_settings(&self) -> Vec<(String, String)> {
        let numbers = [
            ("remote.log.block.bytes", 700),
            ("remote.log.delete.delay.ms", Self::DELETE_DELAY_MS as usize),
            // The checks expect the objects of a deleted topic to be gone at the end of a history.
            ("remote.log.deleted.topic.retention.ms", 0),
            ("remote.log.full.listing.interval.ms", 700),
            ("remote.log.list.group.size", self.group_size),
            // A backlog then takes long enough for a change of the leader to interrupt it.
            ("remote.log.manager.copy.max.bytes.per.second", 100_000),
            ("remote.log.manager.task.interval.ms", 150),
            ("remote.log.manager.task.retry.backoff.max.ms", 200),
            ("remote.log.manager.task.retry.backoff.ms", 40),
            ("remote.log.merge.min.objects", self.min_merged_objects),
            ("remote.log.object.bytes", self.object_bytes),
            ("remote.log.read.ahead.bytes", self.read_ahead_bytes),
            // Above the longest back-off of a dead letter that waits for its record.
            ("remote.log.read.expiry.ms", 2_500),
            // Below the longest delay, so that brokers give up some requests.
            ("remote.log.request.timeout.ms", 700),
            ("remote.log.snapshot.interval.ms", 400),
            ("remote.log.upload.interval.ms", self.upload_interval_ms),
        ];
        let gap_delay = (self.workload == TieredWorkload::Switches)
            .then_some(("remote.log.gap.delay.ms", Self::SWITCH_GAP_DELAY_MS as usize));
        let settings = numbers.into_iter().chain(gap_delay).map(|(name, value)| (name.to_owned(), value.to_string()));
        settings.chain([("remote.log.storage.system.enable".to_owned(), "true".to_owned())]).collect()
    }

    /// The settings that make a topic tiered. A topic without uploads may have no local retention of its own.
    pub(in crate::cluster) fn topic_settings(&self, uploads: bool) -> Vec<(String, Option<String>)> {
        let (local_name, local_value) = match self.local_retention {
            LocalRetention::Bytes(bytes) => ("local.retention.bytes", bytes),
            LocalRetention::Millis(ms) => ("local.retention.ms", ms),
        };
        vec![
            setting(Self::ENABLE, &true),
            setting(Self::COPY_DISABLE, &!uploads),
            setting("cleanup.policy", &"delete"),
            setting("remote.log.delete.on.disable", &true),
            setting(local_name, &(if uploads { local_value as i64 } else { -2 })),
        ]
    }

    /// The settings that [`Self::TOPIC`] gets at its creation, in addition to its usual ones.
    pub(in crate::cluster) fn initial_settings(&self, has_retention: bool) -> Vec<(String, Option<String>)> {
        let mut settings = if self.starts_tiered { self.topic_settings(true) } else { Vec::new() };
        if has_retention && self.expires_by_time {
            settings.push(setting(Self::RETENTION_TIME, &2_000));
        } else if has_retention {
            settings.push(setting(RETENTION, &RETENTION_BYTES));
        }
        settings.extend(self.diverges.then(|| setting("unclean.leader.election.enable", &true)));
        settings
    }

    pub(in crate::cluster) fn store_faults(&self) -> StoreFaults {
        StoreFaults {
            latency: Duration::from_millis(self.store_latency_ms),
            jitter: Duration::from_millis(self.store_latency_ms),
            slow_per_mille: self.request_faults,
            failure_per_mille: self.request_faults,
            lost_response_per_mille: self.request_faults,
            late_per_mille: self.request_faults,
            max_delay: Duration::from_millis(Self::MAX_DELAY_MS),
            has_short_pages: self.has_short_pages,
        }
    }

    /// The longest time between sending a write and its effect: the write may be both slow and late.
    pub(in crate::cluster) fn longest_write_ms(&self) -> u64 {
        2 * (self.store_latency_ms + Self::MAX_DELAY_MS)
    }

    /// Replicas keep their copies for longer, or most losses would come after the local deletion.
    pub(super) fn with_lost_objects(self, random: &mut Random) -> Self {
        use LocalRetention::{Bytes, Millis};
        let local_retention = random.pick(&[Bytes(6_000), Bytes(RETENTION_BYTES), Millis(2_000)]);
        let usual = Self { loses_objects: true, damages_objects: false, local_retention, ..self };
        if random.per_mille(250) { usual.with_lost_merges() } else { usual }
    }

    /// The inputs of a lost merged object are often the only copy of its records.
    #[must_use]
    pub fn with_lost_merges(self) -> Self {
        Self { loses_objects: true, local_retention: LocalRetention::Bytes(0), ..self.with_frequent_merges() }
    }

    fn random(random: &mut Random, workload: TieredWorkload) -> Self {
        use LocalRetention::{Bytes, Millis};
        use TieredWorkload::{Compacted, Queue, Records, Switches, Transactions};
        let usual = Self {
            workload,
            starts_tiered: workload != Compacted && (workload != Switches || random.per_mille(500)),
            // Small objects end in the middle of transactions.
            object_bytes: random.pick(if workload == Transactions { &[500, 1_500] } else { &[2_500, 8_000] }),
            group_size: random.pick(&[2, 3, 16]),
            upload_interval_ms: random.pick(&[150, 500]),
            read_ahead_bytes: random.pick(&[0, 16 << 10, 32 << 20]),
            local_retention: match workload {
                // A queue fills its segments so slowly that the active segment has to leave the volume too.
                Queue => random.pick(&[Bytes(0), Millis(100)]),
                Compacted => random.pick(&[Bytes(1), Bytes(6_000), Bytes(40_000)]),
                Records | Transactions | Switches => random.pick(&[Bytes(0), Bytes(1), Bytes(6_000), Millis(500)]),
            },
            expires_by_time: workload == Records && random.per_mille(300),
            store_latency_ms: random.pick(&[0, 5, 40]),
            request_faults: random.pick(&[10, 30, 100]),
            has_short_pages: random.per_mille(200),
            damages_objects: random.per_mille(300),
            loses_objects: false,
            lost_proposals: 3,
            repeated_proposals: 100,
            loses_all_power: random.per_mille(if workload == Queue { 100 } else { 250 }),
            diverges: workload == Records && random.per_mille(300),
            has_slow_consumer: false,
            lasting_fault: None,
            copies_volumes_after_ms: None,
            min_merged_objects: random.pick(&[0, 1, 2]),
        };
        if random.per_mille(300) { usual.with_frequent_merges() } else { usual }
    }

    /// Few records arrive between two uploads, compared with a full object, so that most uploads merge.
    #[must_use]
    pub fn with_frequent_merges(self) -> Self {
        Self { object_bytes: 8_000, group_size: 16, min_merged_objects: 1, upload_interval_ms: 50, ..self }
    }
}

fn setting(name: &str, value: &dyn ToString) -> (String, Option<String>) {
    (name.to_owned(), Some(value.to_string()))
}

impl Profile {
    /// The profile of a seed with tiered topics. Any 42 consecutive seeds combine each workload with each emphasis.
    pub fn of_tiered_seed(seed: u64) -> Self {
        use Emphasis::{Calm, Churn, Disks, Elections, Network, Restarts};
        use TieredWorkload::{Compacted, Queue, Records, Switches, Transactions};
        let workloads = [Records, Transactions, Switches, Compacted, Queue, Records, Transactions];
        let emphases = [Churn, Calm, Elections, Restarts, Network, Disks];
        let profile = Self::with_tiering(
            seed,
            workloads[seed as usize % workloads.len()],
            emphases[seed as usize % emphases.len()],
        );
        // These numbers have their own sequence, so that the history before the restore does not depend on them.
        let mut random = Random::new(seed ^ 0xad09);
        let copies_volumes_after_ms = random.per_mille(125).then(|| random.between(200, profile.faults_ms));
        let tiered = profile.tiered.map(|tiered| TieredProfile { copies_volumes_after_ms, ..tiered });
        let profile = Self { tiered, ..profile };
        let has_switches = tiered.is_some_and(|tiered| tiered.workload == Switches);
        let profile =
            if has_switches && random.per_mille(400) { profile.with_switched_transactions() } else { profile };
        if tiered.is_some_and(|tiered| tiered.workload == Records && !tiered.diverges) && random.per_mille(400) {
            return profile.with_lasting_fault(random.pick(&PartialFault::ALL));
        }
        // A queue has its own ending, which expects a complete bucket.
        let loses_objects = profile.queue.is_none() && random.per_mille(350);
        Self {
            tiered: tiered.map(|tiered| if loses_objects { tiered.with_lost_objects(&mut random) } else { tiered }),
            ..profile
        }
    }

    /// Lets a profile with switches apply them to a topic with transactions.
    #[must_use]
    pub fn with_switched_transactions(self) -> Self {
        Self { transactions: true, topics: 0, ..self }
    }

    /// Adds a lasting fault and a second topic to a profile with plain records. Retention would hide a partition that is stuck.
    #[must_use]
    pub fn with_lasting_fault(self, fault: PartialFault) -> Self {
        let tiered = self.tiered.map(|tiered| TieredProfile { lasting_fault: Some(fault), ..tiered });
        Self { tiered, topics: 2, retention: false, ..self }
    }

    /// The profile of a seed with that workload and emphasis.
    pub fn with_tiering(seed: u64, workload: TieredWorkload, emphasis: Emphasis) -> Self {
        let mut random = Random::new(seed ^ 0x405);
        let tiered = TieredProfile::random(&mut random, workload);
        let profile = if workload == TieredWorkload::Queue {
            let usual = Self::with_queue(seed, emphasis);
            let adjust = |queue: QueueProfile| QueueProfile {
                is_compacted: false,
                workers: queue.workers.min(2),
                lock_ms: 1_000,
                ..queue
            };
            Self { queue: usual.queue.map(adjust), topics: 0, ..usual }
        } else {
            let usual = Self::with(seed, emphasis);
            // With two replicas on three brokers, a reassignment creates a new replica.
            let has_two_replicas = emphasis == Emphasis::Churn || (!usual.moves_leaders && random.per_mille(500));
            let replicas = if tiered.diverges || has_two_replicas { 2 } else { 3 };
            let (transactions, is_compacted) =
                (workload == TieredWorkload::Transactions, workload == TieredWorkload::Compacted);
            Self {
                replicas,
                min_in_sync: if replicas == 3 { random.pick(&[1, 2]) } else { 1 },
                topics: usize::from(!transactions),
                transactions,
                compacted: usize::from(is_compacted),
                delete_retention_ms: 100,
                retention: usual.retention && !is_compacted,
                deletes_records: usual.deletes_records && !is_compacted,
                ..usual
            }
        };
        Self {
            tiered: Some(tiered),
            brokers: 3,
            joining: 0,
            leaving: false,
            cordons: false,
            sole: false,
            // A restore needs more time than these runs have, and metadata that stays the same for a while.
            restores: false,
            faults_ms: 8_000,
            pause_ms: if emphasis == Emphasis::Calm { (2_000, 6_000) } else { (700, 3_000) },
            admin_ms: if matches!(emphasis, Emphasis::Churn | Emphasis::Elections) { (100, 800) } else { (500, 2_500) },
            delay: profile.delay.min(15),
            // Each upload changes the metadata. With the usual chances, the brokers would lag all the time.
            image_lag: if profile.moves_leaders { 50 } else { 8 },
            lag_ms: profile.lag_ms.min(1_500),
            response_bytes: random.pick(&[2_048, 8_192]),
            ..profile
        }
    }
}
