// SPDX-License-Identifier: Apache-2.0
//! The settings of a run in which the cluster mirrors a model of another cluster.

use std::time::Duration;

use odradek_mirroring_tasks::MirrorTimings;

use super::{BackupProfile, Emphasis, Profile, TieredProfile, TieredWorkload};
use crate::Random;

/// How the administrator ends the mirror.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum MirrorEnding {
    /// The source's producers stop, and the topics are promoted.
    Promotion,
    /// The source is lost, and the topics are failed over.
    Failover,
}

/// What has happened to the topic that the mirror is told to reuse, since the source has copied it from this cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReusedTopic {
    Unchanged,
    /// A producer keeps writing to it, so it has to fail its check.
    Written,
}

/// The source's faults, and the administrator's actions. A number without a unit is a chance per mille for each step of the source.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "independent settings")]
pub struct MirrorProfile {
    pub ending: MirrorEnding,
    /// The ending begins this long after the faults do. With `None`, it waits until the mirror has caught up after the faults.
    pub ends_after_ms: Option<u64>,
    /// The mirror is created this long after the source's producers have begun.
    pub starts_after_ms: u64,
    pub reused: Option<ReusedTopic>,
    /// The administrator pauses the mirror for a while.
    pub pauses: u64,
    /// The administrator deletes the mirror, and later creates it again.
    pub deletions: u64,
    /// The number of the source's brokers.
    pub brokers: usize,
    /// Whether the source has a share group, whose start offsets are the application's offsets.
    pub has_share_group: bool,
    /// Whether the source has only the oldest versions of the requests that a mirror accepts.
    pub has_old_versions: bool,
    /// Whether the source grants fetch sessions.
    pub has_sessions: bool,
    /// Whether the source's Metadata responses lack the leader epochs. Only `diverging_epoch` then reveals that a broker has been elected
    /// again with a shorter log. Nothing would reveal a lagging leader or a broker that is cut off, so such a source has neither.
    pub hides_leader_epochs: bool,
    /// Whether the source reports a retention of one millisecond until the faults end. It deletes nothing because of that, so the copy
    /// must not either. The mirror must not end before it has copied the later value.
    pub has_short_retention: bool,
    /// The longest time between the decision about a transaction and each of its markers.
    pub marker_delay_ms: u64,
    /// Whether a new leader at the source reports an old high watermark for a while.
    pub has_lagging_leaders: bool,
    /// The chance per mille that a partition commits its batches after a fetch has noted its high watermark.
    pub commits_during_reads: u64,
    /// The chances per mille that a Metadata response takes seconds: one for named topics, and one for all topics.
    pub slow_lookups: u64,
    pub slow_listings: u64,
    /// One of three brokers loses its cluster for a while or for ever, and keeps answering with its old state.
    pub cut_offs: u64,
    /// The source rejects the mirror's login for a while.
    pub rejected_logins: u64,
    /// The cleanup policy of a topic becomes `compact`.
    pub policy_changes: u64,
    /// One or all brokers of the source are unreachable for a while.
    pub outages: u64,
    /// The source deletes the beginning of a log.
    pub rising_starts: u64,
    pub unclean_elections: u64,
    /// The source returns to an earlier copy of its volumes.
    pub restores: u64,
    /// A topic is deleted and created again.
    pub recreations: u64,
    /// The mirror's account loses its permissions for a topic for a while.
    pub lost_permissions: u64,
    /// The chance per mille that a response is one that no correct broker sends.
    pub hostile_responses: u64,
}

impl MirrorProfile {
    /// The names of all topics of the source begin like this. The usual producers and consumers ignore these topics.
    pub(in crate::cluster) const PREFIX: &str = "mirrored-";
    /// The application reads this topic.
    pub(in crate::cluster) const INPUT: &str = "mirrored-input";
    /// The application writes its results to this topic.
    pub(in crate::cluster) const OUTPUT: &str = "mirrored-output";
    /// The compacted topic.
    pub(in crate::cluster) const TABLE: &str = "mirrored-table";
    /// The source creates this topic later, and may compact it, or delete it and create it again.
    pub(in crate::cluster) const EVENTS: &str = "mirrored-events";
    pub(in crate::cluster) const REUSED: &str = "mirrored-reused";
    /// The application's group.
    pub(in crate::cluster) const GROUP: &str = "application";
    pub(in crate::cluster) const SHARE_GROUP: &str = "queue";
    pub(in crate::cluster) const DELETION_DELAY_MS: u64 = 1_500;
    /// A promotion relies on a source that commits its records, and shows them, within this time.
    pub(in crate::cluster) const QUIET_MS: u64 = 2_000;

    pub(in crate::cluster) fn timings() -> MirrorTimings {
        MirrorTimings {
            discovery: Duration::from_millis(400),
            settings: Duration::from_secs(5),
            groups: Duration::from_millis(200),
            share_groups: Duration::from_secs(2),
            deletion_delay: Duration::from_millis(Self::DELETION_DELAY_MS),
            unlisted: Duration::from_secs(2),
            quiet: Duration::from_millis(Self::QUIET_MS),
            store_sync_point: Duration::from_secs(2),
        }
    }

    /// The topics that this cluster has before the mirror is created. Only a topic's own settings can make it tiered.
    pub(in crate::cluster) fn existing_topics(&self, is_tiered: bool) -> Vec<&'static str> {
        let tiered = [Self::INPUT, Self::OUTPUT].into_iter().filter(|_| is_tiered);
        tiered.chain(self.reused.map(|_| Self::REUSED)).collect()
    }

    /// Leaves the source only its moving leaders, its compaction and its new topics and partitions.
    #[must_use]
    pub fn without_source_faults(self) -> Self {
        Self {
            has_lagging_leaders: false,
            slow_lookups: 0,
            slow_listings: 0,
            cut_offs: 0,
            rejected_logins: 0,
            policy_changes: 0,
            outages: 0,
            rising_starts: 0,
            unclean_elections: 0,
            restores: 0,
            recreations: 0,
            lost_permissions: 0,
            hostile_responses: 0,
            ..self
        }
    }

    fn random(random: &mut Random, faults_ms: u64) -> Self {
        use MirrorEnding::{Failover, Promotion};
        let (hides_leader_epochs, has_old_versions) = (random.per_mille(100), random.per_mille(300));
        Self {
            ending: random.pick(&[Promotion, Failover]),
            ends_after_ms: random.per_mille(600).then(|| random.between(faults_ms / 2, faults_ms)),
            starts_after_ms: random.pick(&[0, 0, 2_000]),
            reused: random.pick(&[None, None, Some(ReusedTopic::Unchanged), Some(ReusedTopic::Written)]),
            pauses: random.pick(&[0, 0, 8]),
            deletions: random.pick(&[0, 0, 6]),
            brokers: random.pick(&[2, 3, 3, 3]),
            has_share_group: !has_old_versions && random.per_mille(250),
            has_old_versions,
            has_sessions: random.per_mille(700),
            has_short_retention: false,
            marker_delay_ms: random.pick(&[100, 600, 2_500]),
            has_lagging_leaders: !hides_leader_epochs && random.per_mille(400),
            commits_during_reads: random.pick(&[0, 100, 400]),
            cut_offs: if hides_leader_epochs { 0 } else { random.pick(&[0, 8]) },
            rejected_logins: random.pick(&[0, 0, 0, 4]),
            policy_changes: random.pick(&[0, 0, 15]),
            outages: random.pick(&[0, 5, 12]),
            rising_starts: random.pick(&[0, 20, 80]),
            unclean_elections: random.pick(&[0, 0, 0, 10]),
            restores: random.pick(&[0, 0, 0, 0, 6]),
            recreations: random.pick(&[0, 0, 8]),
            lost_permissions: random.pick(&[0, 0, 8]),
            hostile_responses: random.pick(&[0, 0, 10]),
            hides_leader_epochs,
            slow_lookups: random.pick(&[0, 0, 50]),
            slow_listings: random.pick(&[0, 0, 100]),
        }
    }
}

impl Profile {
    /// The profile of a seed with a mirror. Any 35 consecutive seeds combine each emphasis with ordinary topics, with tiered ones, and with a restore.
    pub fn of_mirror_seed(seed: u64) -> Self {
        use Emphasis::{Calm, Churn, Disks, Elections, Faultless, Network, Restarts};
        let emphases = [Calm, Restarts, Network, Disks, Churn, Elections, Faultless];
        let emphasis = emphases[seed as usize % emphases.len()];
        match seed % 5 {
            3 if emphasis != Faultless => Self::with_tiered_mirror(seed, emphasis),
            4 if emphasis != Faultless => Self::with_restored_mirror(seed, emphasis),
            _ => Self::with_mirror(seed, emphasis).with_random_stalls(seed),
        }
    }

    /// The profile of a seed with a mirror and that emphasis. The mirror replaces the usual topics and their clients, which keeps a
    /// history cheap.
    pub fn with_mirror(seed: u64, emphasis: Emphasis) -> Self {
        let (mut random, usual, faults_ms) = (Random::new(seed ^ 0x3177), Self::with(seed, emphasis), 16_000);
        Self {
            mirror: Some(MirrorProfile::random(&mut random, faults_ms)),
            brokers: if emphasis == Emphasis::Churn { 4 } else { 3 },
            joining: 0,
            leaving: false,
            // A mirror cannot add partitions while too many brokers are cordoned.
            cordons: false,
            replicas: 3,
            // A mirror creates its topics with the brokers' defaults.
            min_in_sync: 2,
            topics: 0,
            transactions: false,
            compacted: 0,
            delete_retention_ms: random.pick(&[1_000, 86_400_000]),
            sole: false,
            deletes_records: false,
            stalls: false,
            faults_ms,
            // A mirror needs several changes of the metadata and some seconds without them before it copies anything.
            pause_ms: (usual.pause_ms.0.max(700), usual.pause_ms.1.max(4_000)),
            admin_ms: (usual.admin_ms.0.max(200), usual.admin_ms.1.max(1_500)),
            delay: usual.delay.min(15),
            image_lag: usual.image_lag.min(100),
            ..usual
        }
    }

    /// As [`Self::with_mirror`], but the application's topics exist beforehand, as empty tiered topics.
    pub fn with_tiered_mirror(seed: u64, emphasis: Emphasis) -> Self {
        let usual = Self::with_tiering(seed, TieredWorkload::Records, emphasis);
        let tiered = usual.tiered.map(|tiered| TieredProfile { diverges: false, damages_objects: false, ..tiered });
        Self {
            tiered,
            brokers: 3,
            restores: false,
            retention: false,
            image_lag: usual.image_lag,
            lag_ms: usual.lag_ms,
            ..Self::with_mirror(seed, emphasis)
        }
    }

    /// As [`Self::with_mirror`], but all topics have a backup. The cluster is destroyed before the mirror ends, and is restored.
    pub fn with_restored_mirror(seed: u64, emphasis: Emphasis) -> Self {
        let usual = Self::with_tiered_mirror(seed, emphasis);
        let backup = Self::with_backup(seed, TieredWorkload::Records, emphasis).backup;
        Self {
            tiered: usual.tiered.map(|tiered| TieredProfile { starts_tiered: false, ..tiered }),
            backup: backup.map(|backup| BackupProfile { loses_volume: false, ..backup }),
            mirror: usual.mirror.map(|mirror| MirrorProfile {
                ends_after_ms: None,
                reused: None,
                has_share_group: false,
                ..mirror
            }),
            faults_ms: 8_000,
            ..usual
        }
    }
}
