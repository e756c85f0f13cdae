// SPDX-License-Identifier: Apache-2.0
//! The settings of a run: the number of brokers, the faults to inject, and the bug to plant, if any.

mod backup;
mod mirror;
mod queue;
mod tiered;

use odradek_coordinator::PlantedBug as CoordinatorBug;
use odradek_groups::PlantedBug as GroupBug;
use odradek_log::PlantedBug as LogBug;
use odradek_metadata::PlantedBug as ControllerBug;
use odradek_mirroring::PlantedBug as MirrorBug;
use odradek_model::{ProducerEpoch, Timestamp};
use odradek_partition::PlantedBug as PartitionBug;
use odradek_quorum::quorum::PlantedBug as QuorumBug;
use odradek_replication::PlantedBug as ReplicationBug;
use odradek_server::planted::PlantedBug as ServerBug;
use odradek_share::PlantedBug as ShareBug;
use odradek_share_state::PlantedBug as ShareStateBug;
use odradek_tiering::PlantedBug as TieringBug;
use odradek_transactions::PlantedBug as TransactionBug;

pub use self::backup::{BackupProfile, RestoreTarget};
pub use self::mirror::{MirrorEnding, MirrorProfile, ReusedTopic};
pub use self::queue::QueueProfile;
pub use self::tiered::{LocalRetention, PartialFault, TieredProfile, TieredWorkload};
use crate::Random;
use crate::groups::{Application, Profile as GroupProfile};

/// The time of day when a run begins.
pub(super) const WALL_MS: Timestamp = 1_700_000_000_000;
/// The retention setting and its value: a few segments, which are written in seconds.
pub(super) const RETENTION: &str = "retention.bytes";
pub(super) const RETENTION_BYTES: u64 = 12_288;
/// The setting for tombstones.
pub(super) const DELETE_RETENTION: &str = "delete.retention.ms";

/// A planted bug that a run must find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Planted {
    /// In the partitions.
    Partition(PartitionBug),
    /// In the controller's decisions.
    Controller(ControllerBug),
    /// In the quorum.
    Quorum(QuorumBug),
    /// In the coordinators.
    Coordinator(CoordinatorBug),
    /// In the group coordinators.
    Groups(GroupBug),
    /// In the transaction coordinators.
    Transactions(TransactionBug),
    /// In logs.
    Log(LogBug),
    /// In fetchers, fetch sessions, background jobs and the start of a broker.
    Replication(ReplicationBug),
    /// In the leaders of share partitions.
    Share(ShareBug),
    /// In the share coordinators.
    ShareState(ShareStateBug),
    /// In the handling of requests.
    Server(ServerBug),
    /// In the uploads and the bucket manager of tiered storage.
    Tiering(TieringBug),
    /// In the leaders and the planner of a mirror.
    Mirror(MirrorBug),
}

/// The faults that are most frequent. Each profile but [`Self::Faultless`] has all the others too.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Emphasis {
    /// None.
    Calm,
    /// Processes are killed, paused and stopped.
    Restarts,
    /// Links are cut in one or both directions; messages are lost and late.
    Network,
    /// Machines lose power; disks are full, and crash in the middle of a call.
    Disks,
    /// Partitions are reassigned, leaders elected, topics created and deleted.
    Churn,
    /// Leaders change often, some brokers apply the metadata late, and messages of earlier leader epochs arrive.
    Elections,
    /// As [`Self::Elections`] over slow links, with fetches that leaders read long after the followers gave them up,
    /// and with losses of power.
    Stale,
    /// Losses beyond the budget. They must show.
    Beyond,
    /// No process, disk or link fails, so no transaction may. Either leaders move, or single partitions are stalled.
    Faultless,
    /// Transaction coordinators move often, while the old ones do not know it for seconds. Batches and markers of
    /// transactions arrive late.
    Coordinators,
    /// Brokers stay away for longer than `delete.retention.ms`, and replicas that catch up are slow. All topics are
    /// compacted, also the one with transactions.
    Absences,
    /// Links have little bandwidth, also after the faults, or fail in one direction for long.
    Links,
}

impl Emphasis {
    pub const ALL: [Self; 12] = [
        Self::Calm,
        Self::Restarts,
        Self::Network,
        Self::Disks,
        Self::Churn,
        Self::Elections,
        Self::Stale,
        Self::Beyond,
        Self::Faultless,
        Self::Coordinators,
        Self::Absences,
        Self::Links,
    ];
}

/// Chances per mille that a batch of a producer is refused, while the next one may succeed.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub struct Refusals {
    /// Before it reaches the partition.
    pub early: u64,
    /// The connection to the transaction coordinator is broken.
    pub verification: u64,
    /// Its write fails.
    pub write: u64,
}

impl Refusals {
    fn of(emphasis: Emphasis) -> Self {
        match emphasis {
            Emphasis::Network => Self { early: 20, verification: 150, write: 0 },
            Emphasis::Disks => Self { write: 20, ..Self::default() },
            _ => Self::default(),
        }
    }
}

/// Commands that the administrator sends only in special profiles.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum SpecialCommands {
    /// All reassignments name the replicas that the administrator saw last. No broker may leave, and no leader be moved.
    ConditionalMoves,
    /// `min.insync.replicas` changes. [`Profile::min_in_sync`] must be 1, because the budget of faults depends on it.
    MinIsrChanges,
}

/// Chances are per mille.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "each is there or not, whatever the others")]
pub struct Profile {
    pub emphasis: Emphasis,
    /// Brokers at the start.
    pub brokers: usize,
    /// Brokers that join during the faults.
    pub joining: usize,
    /// Whether the brokers are in three racks, and consumers fetch from their own.
    pub racks: bool,
    /// Whether one broker leaves during the faults: its replicas are moved away, then it is stopped and unregistered.
    pub leaving: bool,
    /// Topics with two partitions each that exist for the whole run.
    pub topics: usize,
    /// Replicas of each partition.
    pub replicas: usize,
    /// `min.insync.replicas`.
    pub min_in_sync: usize,
    /// Whether the first topic has `flush.messages=1`, and all topics that transactions use.
    pub flushes: bool,
    /// Whether flushes wait for seconds, so that the cleaner overtakes them, and all machines often lose power.
    pub slow_flushes: bool,
    /// Whether the second topic has retention by bytes.
    pub retention: bool,
    /// Whether a client deletes records.
    pub deletes_records: bool,
    /// Whether an in-sync replica loses power at the moment at which such a deletion is acknowledged.
    pub loses_power_after_deletions: bool,
    /// How many of the topics are compacted, the last ones first.
    pub compacted: usize,
    /// `delete.retention.ms`.
    pub delete_retention_ms: i64,
    /// Whether the topic with transactions is compacted too, and the journals have that `delete.retention.ms`.
    pub compacts_transactions: bool,
    /// Whether one broker after another stays away for longer than that.
    pub absences: bool,
    /// Whether volumes are restored from snapshots.
    pub restores: bool,
    /// Whether the history ends with damage on one replica and an older copy of the other one. Needs two replicas and three brokers.
    pub endangers_last_copy: bool,
    /// Chance that a fetch is slow if the follower is not in sync.
    pub slow_copies: u64,
    /// Whether there is another topic, whose partitions have one replica each.
    pub sole: bool,
    /// Time of faults.
    pub faults_ms: u64,
    /// Shortest and longest pause between two faults.
    pub pause_ms: (u64, u64),
    /// Chance that a message is lost.
    pub loss: u64,
    /// Chance that a message is late.
    pub delay: u64,
    /// Shortest and longest latency of the others.
    pub latency_ms: (u64, u64),
    /// Chance that the connection of a follower's fetch breaks, and the leader still reads the fetch later. It is also
    /// the chance, up to 10, that a fetch arrives twice, and that the leader loses its fetch sessions.
    pub stale_fetches: u64,
    /// Chances that a batch of a transaction and that a marker is late, in addition to [`Self::delay`].
    pub late_transaction_writes: (u64, u64),
    /// Chance that a coordinator's answer to a verification is so late that the transaction may have ended.
    pub late_verifications: u64,
    /// Chances that a single batch is refused.
    pub refusals: Refusals,
    /// Bytes of one partition in a fetch response. Small, so that a follower needs many.
    pub response_bytes: usize,
    /// Chance that a response of the API server is lost.
    pub lease_loss: u64,
    /// `replica.lag.time.max.ms`.
    pub lag_ms: i64,
    /// Shortest and longest pause between two commands of the administrator.
    pub admin_ms: (u64, u64),
    /// Chance that a broker applies a metadata image late.
    pub image_lag: u64,
    /// Whether brokers stop applying the metadata for seconds, while settings change.
    pub stalls_metadata: bool,
    /// Whether every second producer names librdkafka as its software, for which the brokers have stricter rules about retries.
    pub names_librdkafka: bool,
    /// Chance that a transaction coordinator learns of its successor only after seconds.
    pub coordinator_lag: u64,
    /// Whether the administrator mostly moves leaders.
    pub moves_leaders: bool,
    /// Whether the administrator only moves transaction coordinators.
    pub moves_coordinators: bool,
    /// Whether the only disturbances are the administrator's commands and clean stops. Requires [`Emphasis::Faultless`].
    pub only_planned_changes: bool,
    /// Whether one partition after another commits nothing for seconds, while the administrator does nothing.
    pub stalls: bool,
    /// Whether the administrator cordons brokers that stay.
    pub cordons: bool,
    /// Further commands of the administrator.
    pub special_commands: Option<SpecialCommands>,
    /// Whether there are producers with transactions.
    pub transactions: bool,
    /// Chance that a new instance of such a producer begins, each time it acts.
    pub producer_restarts: u64,
    /// The first epoch of their transactional ids.
    pub first_producer_epoch: ProducerEpoch,
    /// With one, the group is a streams group.
    pub application: Option<Application>,
    /// The members of the group.
    pub members: usize,
    /// Whether some of them use the classic protocol.
    pub migrates: bool,
    /// The queue, if the run has one.
    pub queue: Option<QueueProfile>,
    /// Tiered storage, if the brokers have a store.
    pub tiered: Option<TieredProfile>,
    /// Backups and restores, which need [`Self::tiered`].
    pub backup: Option<BackupProfile>,
    /// The mirror and its source, if the run has one.
    pub mirror: Option<MirrorProfile>,
    /// The planted bug.
    pub planted: Option<Planted>,
}

impl Profile {
    /// The profile of a seed.
    pub fn of_seed(seed: u64) -> Self {
        let profile =
            Self::with(seed, Emphasis::ALL[(seed % Emphasis::ALL.len() as u64) as usize]).with_random_stalls(seed);
        // On links that stay slow, a copy of a whole log has no deadline.
        let has_pairs = profile.replicas == 2 && profile.brokers > 2 && profile.emphasis != Emphasis::Links;
        let profile = Self { endangers_last_copy: has_pairs && Random::new(seed ^ 0x1a67).per_mille(500), ..profile };
        if Random::new(seed ^ 0x6709).per_mille(250) {
            profile.with_group(&GroupProfile::of_seed(seed))
        } else {
            profile
        }
    }

    /// Lets the metadata stall in a quarter of the histories with faults.
    fn with_random_stalls(self, seed: u64) -> Self {
        let stalls_metadata = self.emphasis != Emphasis::Faultless && Random::new(seed ^ 0x1a6).per_mille(250);
        Self { stalls_metadata, ..self }
    }

    /// Adds the members of that group.
    #[must_use]
    pub fn with_group(self, group: &GroupProfile) -> Self {
        Self { application: group.application, members: group.members, migrates: group.migrates, ..self }
    }

    /// The profile of a seed with that emphasis.
    pub fn with(seed: u64, emphasis: Emphasis) -> Self {
        let mut random = Random::new(seed ^ 0xc1a5);
        let brokers = random.pick(&[1, 2, 3, 3, 3, 3, 4, 5, 7]);
        let replicas = if brokers > 2 { random.pick(&[3, 3, 3, 2]) } else { brokers };
        let calm = Self {
            emphasis,
            brokers,
            joining: usize::from(brokers < 7 && random.per_mille(200)),
            racks: random.per_mille(500),
            leaving: brokers > replicas && random.per_mille(300),
            topics: 2,
            replicas,
            min_in_sync: if replicas == 3 { random.pick(&[2, 2, 2, 1]) } else { 1 },
            flushes: random.per_mille(250),
            retention: random.per_mille(300),
            deletes_records: Random::new(seed ^ 0xde1e).per_mille(350),
            loses_power_after_deletions: false,
            compacted: random.pick(&[0, 1, 1, 2]),
            delete_retention_ms: random.pick(&[1_500, 6_000, 86_400_000]),
            compacts_transactions: false,
            absences: false,
            restores: emphasis != Emphasis::Faultless && Random::new(seed ^ 0x5a47).per_mille(400),
            endangers_last_copy: false,
            slow_copies: 0,
            slow_flushes: false,
            sole: brokers > 1 && random.per_mille(200),
            faults_ms: 30_000,
            pause_ms: (1_000, 6_000),
            loss: 1,
            delay: 5,
            latency_ms: (1, 3),
            stale_fetches: 2,
            late_transaction_writes: (0, 0),
            late_verifications: 0,
            refusals: Refusals::of(emphasis),
            response_bytes: 2_048,
            lease_loss: 10,
            lag_ms: random.pick(&[1_500, 4_000, 10_000]),
            admin_ms: (2_000, 8_000),
            image_lag: 50,
            stalls_metadata: false,
            names_librdkafka: true,
            coordinator_lag: 0,
            moves_leaders: false,
            moves_coordinators: false,
            only_planned_changes: false,
            stalls: false,
            cordons: false,
            special_commands: None,
            transactions: false,
            producer_restarts: 15,
            first_producer_epoch: 0,
            application: None,
            members: 0,
            migrates: false,
            queue: None,
            tiered: None,
            backup: None,
            mirror: None,
            planted: None,
        };
        // To move all replicas away takes a dozen commands.
        let calm = if calm.leaving { Self { admin_ms: (100, 900), ..calm } } else { calm };
        // To move leaders, every broker has a replica of each partition.
        let moving = Self {
            brokers: calm.replicas.max(2),
            replicas: calm.replicas.max(2),
            joining: 0,
            leaving: false,
            image_lag: 300,
            moves_leaders: true,
            pause_ms: (200, 2_000),
            ..calm.clone()
        };
        let profile = match emphasis {
            Emphasis::Calm => calm,
            Emphasis::Faultless => moving.without_faults(random.per_mille(500)),
            Emphasis::Restarts => Self { pause_ms: (200, 2_500), ..calm },
            Emphasis::Network => Self { pause_ms: (300, 3_000), loss: 10, delay: 30, lease_loss: 100, ..calm },
            Emphasis::Disks | Emphasis::Beyond => Self { pause_ms: (300, 3_000), ..calm },
            Emphasis::Elections => {
                Self { lag_ms: random.pick(&[300, 1_500]), delay: 60, admin_ms: (50, 500), ..moving }
            }
            Emphasis::Stale => Self {
                lag_ms: random.pick(&[300, 1_500]),
                delay: 20,
                latency_ms: random.pick(&[(1, 3), (2, 10), (5, 25)]),
                stale_fetches: 100,
                response_bytes: random.pick(&[1_000, 2_048]),
                admin_ms: (50, 800),
                ..moving
            },
            Emphasis::Coordinators => moving.with_moving_coordinators(),
            Emphasis::Absences => calm.with_absences(&mut random),
            Emphasis::Links => Self { brokers: calm.brokers.max(3), response_bytes: 8_192, ..calm },
            Emphasis::Churn if calm.leaving => Self { pause_ms: (500, 4_000), ..calm },
            Emphasis::Churn => Self { admin_ms: (100, 1_500), pause_ms: (500, 4_000), ..calm },
        };
        profile.with_random_features(&mut random)
    }

    /// Adds cordons and transactions to some of the histories.
    fn with_random_features(self, random: &mut Random) -> Self {
        // A run that moves leaders needs replicas everywhere, and a broker that leaves stays cordoned.
        let cordons = !self.moves_leaders && !self.leaving && random.per_mille(300);
        let transactions = random.per_mille(250) || self.transactions;
        Self { cordons, transactions, first_producer_epoch: random.pick(&[0, 32_760]), ..self }
    }

    /// A profile in which no producer may lose or repeat a record: leaders move all the time, but nothing fails.
    pub fn with_planned_changes(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x4a9d);
        Self {
            brokers: random.pick(&[3, 4]),
            replicas: 3,
            min_in_sync: 2,
            lag_ms: 10_000,
            latency_ms: random.pick(&[(1, 3), (2, 10), (5, 25)]),
            pause_ms: (1_000, 5_000),
            admin_ms: (100, 500),
            image_lag: 0,
            coordinator_lag: 0,
            transactions: false,
            only_planned_changes: true,
            ..Self::with(seed, Emphasis::Faultless).without_faults(false)
        }
    }

    /// Whether the administrator also moves leaders without waiting for their hand-overs. A leader that is replaced while it is
    /// alive and unaware is the hardest case for replication, and failures alone cause it too rarely.
    pub(super) fn forces_moves(&self) -> bool {
        self.moves_leaders && self.emphasis != Emphasis::Faultless
    }

    /// See [`Emphasis::Coordinators`].
    fn with_moving_coordinators(self) -> Self {
        Self {
            lag_ms: 300,
            delay: 1,
            late_transaction_writes: (100, 60),
            late_verifications: 30,
            image_lag: 0,
            coordinator_lag: 700,
            producer_restarts: 2,
            topics: 1,
            compacted: 0,
            moves_coordinators: true,
            admin_ms: (300, 1_500),
            pause_ms: (5_000, 20_000),
            transactions: true,
            ..self
        }
    }

    /// See [`Emphasis::Absences`]. With a fourth broker, replicas leave an absent one and return to it.
    fn with_absences(self, random: &mut Random) -> Self {
        let brokers = random.pick(&[3, 4]);
        Self {
            brokers,
            joining: 0,
            leaving: false,
            topics: 1,
            replicas: 3,
            min_in_sync: random.pick(&[2, 1]),
            compacted: 1,
            delete_retention_ms: random.pick(&[100, 1_000]),
            compacts_transactions: true,
            absences: true,
            slow_copies: random.pick(&[0, 800]),
            sole: false,
            pause_ms: (3_000, 12_000),
            lag_ms: 1_500,
            admin_ms: if brokers > 3 { (50, 400) } else { (500, 3_000) },
            transactions: true,
            producer_restarts: 2,
            ..self
        }
    }

    /// See [`Emphasis::Faultless`].
    fn without_faults(self, stalls: bool) -> Self {
        let lag = if stalls { 0 } else { 150 };
        // With two brokers many transactions share their requests, and markers are appended to a stalled partition
        // until its ISR shrinks.
        let profile =
            if stalls { Self { brokers: 2, replicas: 2, min_in_sync: 2, lag_ms: 10_000, ..self } } else { self };
        Self {
            topics: 1,
            compacted: 0,
            sole: false,
            faults_ms: 20_000,
            response_bytes: 16_384,
            late_transaction_writes: (0, 300),
            loss: 0,
            delay: 0,
            stale_fetches: 0,
            lease_loss: 0,
            image_lag: lag,
            coordinator_lag: 2 * lag,
            admin_ms: (100, 1_000),
            stalls,
            transactions: true,
            producer_restarts: 5,
            ..profile
        }
    }
}
