// SPDX-License-Identifier: Apache-2.0
//! Opens, changes and closes the replicas of this broker as the metadata requires (`ReplicaManager`), and runs their
//! periodic tasks.
mod creations;
mod metadata_applier;
mod repairs;
mod restores;
mod shortages;
mod stalls;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use odradek_disk::DiskError;
use odradek_metadata::{BrokerSettings, Image};
use odradek_model::{BALANCE_TIME_DIVISOR, BrokerId, TopicIdPartition, TopicPartition, TopicSettings};
use odradek_partition::LocalBroker;
use odradek_platform::clock::{Clock, Random};
use odradek_platform::disk_threads::DiskThreads;
use odradek_platform::failure::FatalFailure;
use odradek_platform::health::{Health, VitalThread};
use odradek_platform::threads::{on_blocking_thread, run_periodically};
use odradek_replication::{MetadataDelta, jobs};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use self::creations::DeferredCreations;
pub use self::creations::LOGS_PER_CREATION_STEP;
use self::metadata_applier::Applier;
use self::shortages::Shortages;
use crate::deletion_gate::{DeletionGate, MetadataBarrier};
use crate::events::{self, ReplicaEvent};
use crate::folder::{FolderReplicas as _, ReplicaFolder, Strays};
use crate::load::LoadMeter;
use crate::log_cleaner::CleanerTask;
use crate::metadata_cache::MetadataCache;
use crate::metrics::ReplicaMetrics;
use crate::parallel::in_parallel;
use crate::repair::RepairList;
use crate::replica::{ReplicaContext, VerificationQueue};
use crate::replicas::Replicas;
use crate::replication::{ControllerChannel, ReplicaClient, Replication, TaskContext};
use crate::worklists::PeriodicTask;

/// Interval of the checks for `flush.ms`.
const FLUSH_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A file is closed after one to two of these intervals without use. By then Linux has written its pages
/// (`vm.dirty_expire_centisecs`).
const IDLE_FILE_INTERVAL: Duration = Duration::from_secs(30);
/// How often the broker checks whether a person has deleted directories that were set aside, or emptied the data directory.
const DIRECTORY_CHECK_INTERVAL: Duration = Duration::from_secs(10);
/// Back-off after the directories of deleted partitions could not be removed for lack of open files.
const REMOVAL_BACK_OFF: Duration = Duration::from_secs(5);
/// Attempts of that removal, which take a day. A broker that lacks open files for longer needs a restart anyway.
const MAX_REMOVAL_ATTEMPTS: u32 = 17_280;

#[derive(Debug)]
pub struct ReplicaManager {
    pub replicas: Arc<Replicas>,
    /// Fetchers, ISR changes and read barriers.
    pub replication: Arc<Replication>,
    settings: BrokerSettings,
    metrics: Arc<ReplicaMetrics>,
    random: Arc<dyn Random>,
    health: Arc<Health>,
    runtime: Handle,
    /// Half of the memory for reads. The log cleaner may use as much.
    cleaner_bytes: usize,
    replica_context: Arc<ReplicaContext>,
    local: LocalBroker,
    /// Replicas whose last role change failed; it is retried.
    failed_role_changes: Mutex<BTreeSet<TopicIdPartition>>,
    /// Replicas whose logs recovery found damaged or missing.
    damaged: Mutex<Vec<TopicIdPartition>>,
    /// The replicas under repair.
    repairs: Arc<RepairList>,
    /// Elected replicas of tiered partitions whose logs have to be restored before they lead.
    waiting_leaders: Mutex<BTreeSet<TopicIdPartition>>,
    /// Replicas that could not be opened for lack of resources.
    shortages: Mutex<Shortages>,
    /// New replicas of the published image whose logs are still to be created.
    deferred_creations: Mutex<DeferredCreations>,
    /// The settings of the replica that was last opened or changed.
    last_settings: Mutex<Arc<TopicSettings>>,
}

/// The parts of a [`ReplicaManager`].
#[derive(Debug)]
pub struct ReplicaManagerParts {
    pub id: BrokerId,
    pub settings: BrokerSettings,
    pub clock: Arc<dyn Clock>,
    pub random: Arc<dyn Random>,
    pub metrics: Arc<ReplicaMetrics>,
    pub folder: Arc<ReplicaFolder>,
    pub health: Arc<Health>,
    pub failure: Arc<FatalFailure>,
    pub runtime: Handle,
    /// Where partitions ask transaction coordinators.
    pub verifications: VerificationQueue,
    /// Maximum decompressed size of a produced batch.
    pub decompressed_bytes_max: usize,
    /// Memory that the log cleaner may use by default.
    pub cleaner_bytes: usize,
    /// The number of replica fetchers for which the broker has cores and memory. Each leader gets at least one.
    pub fetcher_budget: usize,
}

impl ReplicaManager {
    /// Without replicas. [`Self::begin_recovery`] precedes the first image.
    pub fn new(parts: ReplicaManagerParts) -> Self {
        let replication = Arc::new(Replication::new(&parts.settings, parts.fetcher_budget));
        let metadata = Arc::<MetadataCache>::default();
        let disk_threads = Arc::new(DiskThreads::new(&parts.runtime));
        let check_interval_ms = parts.settings.number("log.retention.check.interval.ms");
        let load = LoadMeter::new(parts.id, parts.settings.number(BALANCE_TIME_DIVISOR), check_interval_ms);
        Self {
            local: LocalBroker {
                id: parts.id,
                replica_lag_time_max_ms: parts.settings.number("replica.lag.time.max.ms"),
                brokers: Arc::clone(&metadata) as _,
            },
            replica_context: Arc::new(ReplicaContext {
                disk_threads: Arc::clone(&disk_threads),
                failure: parts.failure,
                replicator: Arc::clone(&replication) as _,
                verifications: parts.verifications,
                clock: Arc::clone(&parts.clock),
                metrics: Arc::clone(&parts.metrics),
                active_replicas: Arc::clone(&load.active_replicas),
                decompressed_bytes_max: parts.decompressed_bytes_max,
            }),
            replicas: Arc::new(Replicas::new(parts.id, parts.clock, metadata, parts.folder, disk_threads, load)),
            replication,
            settings: parts.settings,
            metrics: parts.metrics,
            random: parts.random,
            health: parts.health,
            runtime: parts.runtime,
            cleaner_bytes: parts.cleaner_bytes,
            failed_role_changes: Mutex::default(),
            damaged: Mutex::default(),
            repairs: Arc::default(),
            waiting_leaders: Mutex::default(),
            shortages: Mutex::default(),
            deferred_creations: Mutex::default(),
            last_settings: Mutex::default(),
        }
    }

    /// Prepares the first image of a process: removes or sets aside the folders without a replica here, and reports how
    /// much is to be recovered. [`Self::apply`] and [`Self::complete_recovery`] have to follow. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if a file or directory in the data directory cannot be read, renamed or removed.
    pub fn begin_recovery(&self, image: &Image) -> Result<(), DiskError> {
        let (id, folder) = (self.replicas.id, &self.replicas.folder);
        // Shows that the start is not stuck: without the page cache, 100,000 folders take a while.
        let progress = || self.health.begin_step(VitalThread::MetadataPublisher);
        let Strays { deleted, displaced } = folder.begin_recovery((image, id), progress, || self.random.uuid())?;
        self.damaged.lock().extend(displaced);
        // The delay before their removal ended with the previous process.
        self.remove_folders_later(deleted, Duration::ZERO);
        let logs = image.partitions_on(id).inspect(|_| self.health.begin_step(VitalThread::MetadataPublisher));
        let bytes = logs.map(|(key, topic, _)| folder.bytes_to_recover(&topic.name, key.partition));
        let (count, bytes) = bytes.fold((0, 0), |(count, sum), bytes| (count + 1, sum + bytes));
        self.health.expect(count, bytes);
        Ok(())
    }

    /// Ends the recovery. Returns the replicas whose logs are damaged or missing, which the controller must know before
    /// it elects this broker. Blocks on the disk.
    ///
    /// # Errors
    /// Fails if the process lacks file descriptors or memory for its logs, or if the boot id cannot be stored.
    pub fn complete_recovery(&self) -> Result<Vec<TopicIdPartition>, DiskError> {
        self.check_start()?;
        self.replicas.store_ids();
        self.replicas.folder.release_previous_offsets(self.replicas.offline_replicas());
        self.store_boot_id_if_recovered()?;
        let damaged = std::mem::take(&mut *self.damaged.lock());
        events::report(|| [ReplicaEvent::Recovered(damaged.clone())]);
        Ok(damaged)
    }

    /// Removes the markers of damaged logs after they were reported to the controller, so that the next start does
    /// not report them again. Must be called before these replicas can rejoin the ISR. Blocks on the disk.
    pub fn clear_damage_markers(&self, reported: &[TopicIdPartition]) {
        events::report(|| [ReplicaEvent::DamageReported(reported.to_vec())]);
        let image = self.replicas.image();
        in_parallel(reported, |key| {
            // The folder of a deleted topic is deleted too.
            let Some(topic) = image.topic_by_id(key.topic) else { return };
            let at = TopicPartition { topic: topic.name.clone(), partition: key.partition };
            if let Err(error) = self.replicas.folder.clear_damage_marker(&at) {
                // Otherwise the next start would report a replica as damaged that is in sync again.
                self.replica_context.failure.fail(format!("cannot remove the marker of a damaged log: {error}"));
            }
        });
    }

    /// Applies a new image to the replicas and publishes it. Images must be applied one after another. `is_new` is false
    /// for the first image of a process, whose replicas may have logs. `update_coordinators` is called before the image
    /// is published. If a later image has many new replicas, [`Self::create_next_logs`] has to follow. Blocks on the disk.
    pub fn apply(&self, delta: &MetadataDelta<'_>, image: &Arc<Image>, is_new: bool, update_coordinators: impl Fn()) {
        self.replicas.folder.reserve_for_metadata(image.size());
        delta.apply(&mut Applier::new(self, image, is_new, update_coordinators));
        self.replication.leadership_changed();
    }

    /// The replicas that are offline although the broker runs, and that others can replace: they were closed after a
    /// panic, or could not be opened, and the metadata has them in an ISR with other members. Without those that only
    /// lack resources for a log from before the start: its records are not lost. Also the replicas whose repair
    /// requires a report to the controller. Offline replicas are passed to the repair task here.
    pub fn replaceable_offline_replicas(&self) -> Vec<TopicIdPartition> {
        let image = self.replicas.image();
        let mut offline = Vec::new();
        for replica in self.replicas.take_worklist(PeriodicTask::OfflineCheck) {
            if replica.is_offline() {
                replica.worklists.join(PeriodicTask::OfflineCheck);
                offline.push(replica.key());
            }
        }
        if self.replicas.offline() > 0 {
            for topic in self.replicas.topics() {
                offline.extend(topic.offline.iter().map(|&partition| TopicIdPartition { topic: topic.id, partition }));
            }
        }
        offline.retain(|key| !self.awaits_recovery(*key));
        for key in offline.iter().filter(|key| !self.is_postponed(**key)) {
            self.repairs
                .lock()
                .found
                .entry(*key)
                .or_insert_with(|| "the replica is offline after a failure".to_owned());
        }
        let id = self.replicas.id;
        offline.retain(|key| image.partition(*key).is_some_and(|p| p.isr.contains(&id) && p.isr.len() > 1));
        offline.extend(&self.repairs.lock().report.to_report);
        offline.sort_unstable();
        offline.dedup();
        offline
    }

    /// Starts the fetchers and the tasks that send ISR changes and read barriers to other brokers, until `stopping`.
    /// May be called before there is an image. Further calls have no effect.
    pub fn start_replication(
        &self,
        client: Arc<dyn ReplicaClient>,
        controller: Arc<dyn ControllerChannel>,
        tasks: &TaskTracker,
        stopping: &CancellationToken,
    ) {
        self.replication.start(&TaskContext {
            replication: Arc::downgrade(&self.replication),
            append_turns: Arc::new(Semaphore::new(self.replicas.disk_threads.max_in_place())),
            replicas: Arc::downgrade(&self.replicas),
            client,
            controller,
            tasks: tasks.clone(),
            runtime: self.runtime.clone(),
            failure: Arc::clone(&self.replica_context.failure),
            stopping: stopping.clone(),
        });
    }

    /// Starts the periodic tasks: compaction, retention, checkpoints, fsyncs.
    pub fn spawn_tasks(&self, barrier: Arc<dyn MetadataBarrier>, tasks: &TaskTracker, stopping: &CancellationToken) {
        let gate = Arc::new(DeletionGate::new(barrier, Arc::clone(&self.replicas)));
        let hash_secret = [self.random.number(), self.random.number()];
        let cleaner = CleanerTask::new(
            Arc::clone(&self.replicas),
            Arc::clone(&gate),
            self.settings.clone(),
            Arc::clone(&self.metrics),
            hash_secret,
            self.cleaner_bytes,
        );
        let cleaner = tasks.track_future(cleaner.run(stopping.clone()));
        self.replica_context.failure.spawn(&self.runtime, "log cleaner", cleaner);
        let every = |name: &str| self.settings.time(name);
        self.schedule(tasks, stopping, every("replica.high.watermark.checkpoint.interval.ms"), |replicas| {
            if let Err(error) = replicas.refresh_high_watermark_checkpoint() {
                tracing::warn!(%error, "cannot write the high watermark checkpoint; retrying later");
            }
            replicas.store_ids();
        });
        self.schedule(tasks, stopping, every("log.flush.offset.checkpoint.interval.ms"), |replicas| {
            if let Err(error) = replicas.refresh_log_checkpoints() {
                tracing::warn!(%error, "cannot write the recovery point checkpoint; retrying later");
            }
        });
        self.schedule(tasks, stopping, DIRECTORY_CHECK_INTERVAL, |replicas| {
            replicas.folder.refresh_set_aside();
            stalls::watch_data_directory(replicas);
        });
        let stall_timeout = self.stall_timeout();
        self.schedule(tasks, stopping, stall_timeout / 4, move |replicas| {
            stalls::watch_followers(replicas, stall_timeout);
        });
        self.schedule(tasks, stopping, FLUSH_CHECK_INTERVAL, Replicas::flush_due_logs);
        // Retention also removes the expired producers.
        let mut retention_interval = every("log.retention.check.interval.ms");
        if let Some(ms) = self.settings.configured_number("producer.id.expiration.check.interval.ms") {
            retention_interval = retention_interval.min(Duration::from_millis(ms.unsigned_abs()));
        }
        let retention = tasks.track_future(gate.run_retention(retention_interval, stopping.clone()));
        self.replica_context.failure.spawn(&self.runtime, "retention", retention);
        let (failure, stop) = (Arc::clone(&self.replica_context.failure), stopping.clone());
        self.schedule(tasks, stopping, IDLE_FILE_INTERVAL, move |replicas| {
            if let Err(error) = replicas.folder.cache().close_idle_files(&|| stop.is_cancelled()) {
                failure.fail(format!("cannot fsync an idle log: {error}"));
            }
        });
    }

    /// Runs blocking work periodically, with a pause after each run.
    fn schedule(
        &self,
        tasks: &TaskTracker,
        stopping: &CancellationToken,
        pause: Duration,
        work: impl Fn(&Replicas) + Clone + Send + 'static,
    ) {
        let replicas = Arc::clone(&self.replicas);
        let periodic = run_periodically(pause, stopping.clone(), move || work(&replicas));
        self.replica_context.failure.spawn(&self.runtime, "periodic maintenance", tasks.track_future(periodic));
    }

    /// Lets the leaders check their ISR.
    pub fn tick_leaders(&self) {
        for replica in self.replicas.take_worklist(PeriodicTask::Tick) {
            replica.tick();
        }
    }

    /// Removes renamed folders after a delay. The next start removes those that a stop leaves.
    fn remove_folders_later(&self, folders: Vec<PathBuf>, delay: Duration) {
        if folders.is_empty() {
            return;
        }
        let folder = Arc::clone(&self.replicas.folder);
        let removal = async move {
            tokio::time::sleep(delay).await;
            let mut left = folders;
            for attempt in 0..MAX_REMOVAL_ATTEMPTS {
                let folder = Arc::clone(&folder);
                left = on_blocking_thread(move || folder.remove_renamed(left)).await;
                if left.is_empty() {
                    return;
                }
                if attempt == 0 {
                    tracing::warn!(
                        directories = left.len(),
                        "cannot remove the directories of deleted partitions for lack of resources; retrying later"
                    );
                }
                tokio::time::sleep(REMOVAL_BACK_OFF).await;
            }
        };
        self.replica_context.failure.spawn(&self.runtime, "removal of deleted partitions", removal);
    }

    /// Fsyncs and closes all logs, and writes the clean-shutdown marker. Blocks.
    pub fn close(&self) {
        self.replicas.store_ids();
        if let Err(error) = jobs::close_logs(&mut &*self.replicas) {
            tracing::error!(%error, "unclean stop; the next start recovers the logs");
        }
    }
}
