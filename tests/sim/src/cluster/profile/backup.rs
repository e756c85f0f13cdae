// SPDX-License-Identifier: Apache-2.0
//! The settings of a run in which all topics have a backup, and the cluster or a topic is lost and restored.

use std::collections::BTreeMap;

use odradek_model::{BACKUP_ENABLE, BACKUP_HISTORY, DELETED_TOPIC_RETENTION, SPARSE_HISTORY, SPARSE_INTERVAL};

use super::{Emphasis, Profile, QueueProfile, TieredProfile, TieredWorkload};
use crate::Random;

/// What the restore of a cluster asks for.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum RestoreTarget {
    NewestCut,
    /// The heads in the newest snapshot, which need not be consistent.
    NewestData,
    /// A random kept snapshot, by its number.
    Number,
    /// A random kept snapshot, by a time between its cut and the next one.
    Time,
}

/// What is lost, and what happens during its restore.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct BackupProfile {
    /// How often the cluster is destroyed. Each new cluster is restored from the backup of the previous one.
    pub cluster_restores: usize,
    pub target: RestoreTarget,
    /// Whether the clusters share a name. Each of them then has to find the newest cut of its predecessor by itself.
    pub has_name: bool,
    /// `remote.log.backup.history.ms`. It is so short that snapshots and objects expire within a run.
    pub history_ms: u64,
    /// `remote.log.backup.sparse.history.ms`.
    pub sparse_history_ms: u64,
    /// If set, a stream of exactly-once processors runs, and each pauses inside a transaction with this chance per mille.
    pub processor_pauses: Option<u64>,
    /// The chance per mille that a request of the bucket manager, such as a step of a cut, is late.
    pub late_steps: u64,
    /// If set, the run ends with the deletion of a topic, whose restore is requested this much later.
    pub restores_topic_after_ms: Option<u64>,
    /// Whether the only disaster is that a broker loses the only replicas of its partitions, which are then refilled.
    pub refills: bool,
    /// Whether the store copies the objects of a cluster. Otherwise they pass through the controller.
    pub copies_within_store: bool,
    /// The chance per mille that a fault of a broker interrupts a stage of a restore.
    pub interruptions: u64,
    /// Whether all machines lose power between the end of a restore and the checks of its records.
    pub loses_power_afterwards: bool,
    /// Whether a broker may lose its volume during the restore of the cluster.
    pub loses_volume: bool,
    /// The start and the duration of a first outage of the store, during which compaction overtakes the uploads.
    pub long_outage_ms: Option<(u64, u64)>,
    /// Whether one broker cannot read the store when the downloads begin, so that the other replicas finish first.
    pub delays_download: bool,
    /// Whether a disaster comes early if the newest data ends in the middle of a transaction.
    pub cuts_transaction: bool,
}

impl BackupProfile {
    /// `remote.log.backup.sparse.interval.ms`, which spans two or three snapshots.
    pub(in crate::cluster) const SPARSE_INTERVAL_MS: u64 = 2_000;

    pub(in crate::cluster) fn cluster_name(&self) -> Option<String> {
        self.has_name.then(|| "simulated/cluster".to_owned())
    }

    /// These settings override the ones of [`TieredProfile`].
    pub(in crate::cluster) fn broker_settings(&self) -> Vec<(String, String)> {
        let numbers = [
            (DELETED_TOPIC_RETENTION, if self.restores_topic_after_ms.is_some() { 86_400_000 } else { 0 }),
            (BACKUP_HISTORY, self.history_ms),
            (SPARSE_HISTORY, self.sparse_history_ms),
            (SPARSE_INTERVAL, Self::SPARSE_INTERVAL_MS),
            // A snapshot waits for its cut for three quarters of this time, which is enough for an upload and its commit.
            ("remote.log.snapshot.interval.ms", 800),
        ];
        // A restore by name waits for three of these intervals, and has to begin while the faults last.
        let probes = self.has_name.then_some(("remote.log.probe.interval.ms", 300));
        let settings = numbers.into_iter().chain(probes).map(|(name, value)| (name.to_owned(), value.to_string()));
        settings.chain([(BACKUP_ENABLE.to_owned(), "true".to_owned())]).collect()
    }
}

impl Profile {
    /// The brokers' settings for tiered storage and backups.
    pub(in crate::cluster) fn tiered_settings(&self) -> BTreeMap<String, String> {
        let overrides = self.backup.iter().flat_map(BackupProfile::broker_settings);
        self.tiered.iter().flat_map(TieredProfile::broker_settings).chain(overrides).collect()
    }

    /// The profile of a seed with backups. Any 210 consecutive seeds combine each workload with each emphasis and each ending.
    pub fn of_backup_seed(seed: u64) -> Self {
        use Emphasis::{Calm, Churn, Disks, Elections, Network, Restarts};
        use TieredWorkload::{Compacted, Queue, Records, Switches, Transactions};
        let workloads = [Records, Transactions, Queue, Switches, Compacted];
        let emphases = [Calm, Churn, Elections, Restarts, Network, Disks];
        let endings = [(1, false), (2, false), (1, false), (1, false), (1, true), (1, false), (0, true)];
        let index = seed as usize;
        let profile = Self::with_backup(seed, workloads[index % workloads.len()], emphases[index % emphases.len()]);
        let (cluster_restores, restores_topic) = endings[index % endings.len()];
        let restores_topic_after_ms = restores_topic.then(|| Random::new(seed ^ 0x70b1).pick(&[0, 300, 3_000]));
        let backup = profile.backup.map(|backup| BackupProfile { cluster_restores, restores_topic_after_ms, ..backup });
        // Only tiered objects get substitutes, and the checks of lost objects expect a single generation.
        let mut random = Random::new(seed ^ 0x1057);
        let tiered = profile.tiered.map(|tiered| {
            let is_always_tiered = tiered.starts_tiered && matches!(tiered.workload, Records | Transactions);
            if is_always_tiered && random.per_mille(500) { tiered.with_lost_objects(&mut random) } else { tiered }
        });
        Self { tiered, backup, ..profile }
    }

    /// The profile of a seed with that workload and emphasis, and with one restore of the cluster.
    pub fn with_backup(seed: u64, workload: TieredWorkload, emphasis: Emphasis) -> Self {
        use RestoreTarget::{NewestCut, NewestData, Number, Time};
        let (mut random, usual) = (Random::new(seed ^ 0xbac0), Self::with_tiering(seed, workload, emphasis));
        let tiered = usual.tiered.expect("a run with a store");
        let tiered = TieredProfile {
            starts_tiered: tiered.starts_tiered && random.per_mille(400),
            // Otherwise all records would expire during the restore.
            expires_by_time: false,
            damages_objects: false,
            store_latency_ms: tiered.store_latency_ms.min(20),
            ..tiered
        };
        let target = random.pick(&[NewestCut, NewestCut, NewestData, Number, Number, Time, Time]);
        let has_transactions = workload == TieredWorkload::Transactions;
        let loses_power_afterwards = random.per_mille(200);
        let backup = BackupProfile {
            cluster_restores: 1,
            has_name: Random::new(seed ^ 0x4a3e).per_mille(400),
            target,
            late_steps: random.pick(&[0, 0, 30, 150]),
            history_ms: random.pick(&[0, 1_500, 3_000, 6_000]),
            sparse_history_ms: random.pick(&[0, 0, 6_000]),
            processor_pauses: (has_transactions && random.per_mille(750)).then(|| random.pick(&[0, 10, 40])),
            restores_topic_after_ms: None,
            refills: false,
            copies_within_store: random.per_mille(500),
            interruptions: random.pick(&[200, 400, 700]),
            loses_power_afterwards,
            // A replica may still be copying its log when the restore ends, and does not fsync the copy.
            loses_volume: !loses_power_afterwards && random.per_mille(400),
            long_outage_ms: (workload == TieredWorkload::Records && random.per_mille(600)).then_some((600, 2_800)),
            delays_download: random.per_mille(250),
            cuts_transaction: has_transactions && target == NewestData && random.per_mille(750),
        };
        // These runs need time for a new chain after the outage, or for several snapshots.
        let shortest_ms = if backup.long_outage_ms.is_some() || has_transactions { 5_000 } else { 1_200 };
        // A reset skips jobs on purpose. Delays and blocked letters would keep the restored queue from draining.
        let adjust = |queue: QueueProfile| QueueProfile {
            resets: false,
            has_delays: false,
            blocks_dead_letters: false,
            ..queue
        };
        let compacted_topics = usize::from(workload == TieredWorkload::Records);
        Self {
            tiered: Some(tiered),
            backup: Some(backup),
            queue: usual.queue.map(adjust),
            // Transactions commit offsets for the first topic.
            topics: usual.topics.max(usize::from(usual.transactions)) + compacted_topics,
            compacted: usual.compacted + compacted_topics,
            compacts_transactions: has_transactions && !tiered.starts_tiered && random.per_mille(700),
            // Without an fsync for each write, nothing is promised about transactions after a loss of all power.
            flushes: usual.flushes || (has_transactions && tiered.loses_all_power && random.per_mille(750)),
            // The checks ignore records that may be deleted.
            deletes_records: usual.deletes_records && random.per_mille(500),
            faults_ms: random.between(shortest_ms, 7_000),
            ..usual
        }
    }
}
