// SPDX-License-Identifier: Apache-2.0
//! The replicas of one surviving broker, with real logs on the real disk. Only replicas that change exist, since the
//! others cost nothing.

use anyhow::{Result, ensure};
use odradek_disk::{Disk, RealDisk};
use odradek_log::{Log, LogOptions, LogSettings, SegmentCache};
use odradek_metadata::{Image, PartitionImage};
use odradek_model::{
    BrokerId, MonotonicTime, NamedPartition, TopicDefaults, TopicIdPartition, TopicOverrides, TopicPartition,
    TopicSettings,
};
use odradek_partition::{Followership, LeaderInput, Leadership, LocalBroker, Partition, PartitionSettings};
use std::path::Path;
use std::sync::Arc;

/// Threads of a broker that apply new metadata to its replicas (`broker/server/src/broker.rs`).
const DISK_THREADS: usize = 8;

/// Replicas of one broker.
pub(crate) struct Replicas {
    broker: BrokerId,
    partitions: Vec<(TopicIdPartition, Partition)>,
}

impl Replicas {
    /// Creates the broker's replicas of these partitions, as leaders or followers according to `image`.
    pub(crate) fn open(folder: &Path, broker: BrokerId, keys: &[TopicIdPartition], image: &Image) -> Result<Self> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let cache = Arc::new(SegmentCache::default());
        let settings =
            TopicSettings::resolve(&TopicOverrides::new(), &TopicDefaults { overrides: TopicOverrides::new() })?;
        let mut replicas = Self { broker, partitions: Vec::new() };
        for key in keys {
            let Some(topic) = image.topic_by_id(key.topic) else { continue };
            let options = LogOptions {
                dir: folder.join(format!("{}-{}", topic.name, key.partition)),
                topic_id: key.topic,
                settings: LogSettings::new(&settings),
                had_clean_shutdown: true,
                recovery_point: 0,
                log_start_offset: 0,
                expected: None,
                reserve: None,
            };
            let (log, _) = Log::open(Arc::clone(&disk), Arc::clone(&cache), options, 0, &mut |_| {})?;
            let topic_partition = TopicPartition { topic: topic.name.clone(), partition: key.partition };
            let id = NamedPartition { id: key.topic, topic_partition };
            let (local, rules) = (LocalBroker::alone(broker), PartitionSettings::new(&settings));
            replicas.partitions.push((*key, Partition::new(id, local, rules, log, 0)));
        }
        replicas.update(image, 0)?;
        Ok(replicas)
    }

    /// Applies a new image to all replicas, with the threads of a broker. Returns how many became leaders.
    pub(crate) fn update(&mut self, image: &Image, now_ms: i64) -> Result<usize> {
        let broker = self.broker;
        let share = self.partitions.len().div_ceil(DISK_THREADS).max(1);
        std::thread::scope(|scope| {
            let update_some = |some: &mut [(TopicIdPartition, Partition)]| -> Result<usize> {
                let mut elected = 0;
                for (key, replica) in some {
                    let Some(partition) = image.partition(*key) else { continue };
                    elected += usize::from(update_replica(replica, broker, partition, MonotonicTime(now_ms))?);
                }
                Ok(elected)
            };
            let threads: Vec<_> =
                self.partitions.chunks_mut(share).map(|some| scope.spawn(move || update_some(some))).collect();
            let elected = threads.into_iter().map(|thread| match thread.join() {
                Ok(elected) => elected,
                Err(panic) => std::panic::resume_unwind(panic),
            });
            elected.sum()
        })
    }

    pub(crate) fn count(&self) -> usize {
        self.partitions.len()
    }
}

/// Returns whether the replica became the leader.
fn update_replica(
    replica: &mut Partition,
    broker: BrokerId,
    image: &PartitionImage,
    now: MonotonicTime,
) -> Result<bool> {
    let led = replica.leadership().is_some();
    let (leader_epoch, partition_epoch) = (image.leader_epoch, image.partition_epoch);
    match image.leader {
        Some(leader) if leader == broker => {
            let (replicas, in_sync) = (image.replicas.clone(), image.isr.clone());
            replica.become_leader(
                Leadership {
                    leader_epoch,
                    partition_epoch,
                    unclean_epoch: 0,
                    input: LeaderInput::Producers,
                    ended_epoch: None,
                    replicas,
                    in_sync,
                    hand_over: None,
                },
                now,
            )?;
            ensure!(replica.leader_epoch() == leader_epoch, "the leader has the epoch of the image");
            Ok(!led)
        }
        Some(leader) => {
            replica.become_follower(
                Followership {
                    leader,
                    leader_epoch,
                    partition_epoch,
                    is_fully_replicated: false,
                    unclean_epoch: leader_epoch,
                    input: LeaderInput::Producers,
                },
                now,
            );
            Ok(false)
        }
        None => {
            replica.become_leaderless();
            Ok(false)
        }
    }
}
