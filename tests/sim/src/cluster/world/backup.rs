// SPDX-License-Identifier: Apache-2.0
//! Shows a run with backups to its checker. docs/design/testing-simulation.md lists the properties.
//!
//! A *disaster* is the loss of the whole cluster, or the deletion of a topic. `disasters` leads the run through them and their
//! restores, `moments` chooses what they restore, `checks` examines what has come back, `stream` runs the exactly-once
//! processors, and `requests` sends the requests that they all need.
//!
//! The checkers of records,
//! groups, queues and tiered storage assume that nothing is lost, so they stop at the first disaster.

mod checks;
mod disasters;
mod moments;
mod requests;
mod stream;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use odradek_metadata::RestoreStage;
use odradek_model::{ClusterId, LeaderEpoch, ObjectName, Offset, ProducerId, Timestamp, TopicIdPartition};
use odradek_objects::StoreUrl;
use odradek_records::Batches;
use odradek_tiering::keys::ParsedKey;
use odradek_tiering_tasks::backups::{RestoreChoice, RestoreMode, RestorePolicy, RestoreSource};

use self::moments::RequestedMoment;
use self::requests::OpenCall;
use super::World;
use crate::ViolationKind;
use crate::cluster::folder::log_folder;
use crate::cluster::message::{CallId, Response};
use crate::cluster::observation::ProcessObservation;
use crate::cluster::oracle::backup::{Acknowledged, CAUGHT_UP_GROUP, ClusterHistory, Numbers};
use crate::cluster::oracle::{Entry, entries, entries_on_disk};
use crate::cluster::profile::{RETENTION, TieredProfile, WALL_MS};
use crate::cluster::store::{StoreEvent, parse_full_key};
use crate::cluster::workload::{Observation, TRANSACTIONAL};

/// Two groups, and how far their offsets are ahead of the acknowledged records. A cut has no offsets above its ends
/// otherwise, so the second group provides them in every run.
const GROUPS: [(&str, Offset); 2] = [(CAUGHT_UP_GROUP, 0), ("ahead", 1_000)];

#[derive(Debug, Default)]
pub(in crate::cluster) struct BackupRun {
    /// Switches the usual checkers off. The ending with a last copy sets it too.
    pub(in crate::cluster) has_had_disaster: bool,
    /// The stage of the cluster's latest restore.
    pub(in crate::cluster) stage: Option<RestoreStage>,
    destroyed_clusters: usize,
    /// Whether a queue has got its start offsets. It may skip the jobs that were sent before.
    has_queue_started: bool,
    /// The producers that have an open transaction at the end of each object, by the object's id.
    open_transactions: BTreeMap<u64, BTreeSet<ProducerId>>,
    /// Whether a chain ended in the middle of a transaction when the last snapshot was sent. No check relies on this.
    snapshot_cuts_transaction: bool,
    history: ClusterHistory,
    requested: RequestedMoment,
    calls: BTreeMap<CallId, OpenCall>,
    responses: BTreeMap<CallId, Response>,
    /// Counts the requests and the records that the run sends itself.
    sequence: u64,
}

fn cluster_id_after(destroyed_clusters: usize) -> ClusterId {
    let name = if destroyed_clusters == 0 { "simulated".to_owned() } else { format!("restored-{destroyed_clusters}") };
    ClusterId::new(&name).expect("a valid id")
}

fn numbers(entries: impl IntoIterator<Item = Entry>) -> Numbers {
    entries.into_iter().map(|entry| (entry.offset, entry.value)).collect()
}

impl World {
    pub(in crate::cluster) fn cluster_id(&self) -> ClusterId {
        cluster_id_after(self.backup.destroyed_clusters)
    }

    /// The `restoreFrom` of a broker. It stays in the configuration after the restore.
    pub(super) fn restore_source(&self, id: usize) -> Option<RestoreSource> {
        let (backup, source) = (self.profile.backup?, self.backup.destroyed_clusters.checked_sub(1)?);
        // A cluster that keeps its deleted topics would ask about those that the administrator has just deleted.
        let is_automatic = backup.has_name
            && backup.restores_topic_after_ms.is_none()
            && self.backup.requested.choice == RestoreChoice::default();
        let mode = if is_automatic { RestoreMode::Automatic } else { RestoreMode::Requested };
        // The first restore of a cluster without a name has to find the only backup by itself.
        let names_source = !is_automatic && (source > 0 || backup.has_name);
        Some(RestoreSource {
            store: Arc::new(self.machines[id].store.clone()),
            copy_url: backup.copies_within_store.then(|| StoreUrl::Directory("/bucket".into())),
            choice: RestoreChoice {
                cluster_id: names_source.then(|| cluster_id_after(source)),
                ..self.backup.requested.choice.clone()
            },
            policy: RestorePolicy { mode, ..RestorePolicy::default() },
            brokers: self.machines.len(),
            shares_volume: false,
        })
    }

    /// The time on all clocks, which never jump in these runs.
    fn wall_ms(&self) -> Timestamp {
        WALL_MS + self.sim.now as i64
    }

    pub(super) fn observe_backup_client(&mut self, observation: &Observation) {
        if self.profile.backup.is_none() {
            return;
        }
        if let Observation::Sent { values, .. } = observation
            && !self.backup.has_queue_started
            && self.profile.queue.is_some_and(|queue| queue.starts_at_latest)
        {
            self.backup.history.finished_jobs.extend(values.iter().map(|number| (*number, 0)));
        }
        let now_ms = self.wall_ms();
        self.backup.history.observe_client(observation, now_ms);
    }

    /// Notes a stable record that a mirror has copied. Each later recovery point has to include it, like an acknowledged record.
    pub(super) fn expect_in_backup(&mut self, key: TopicIdPartition, record: Option<(Offset, u64)>) {
        let (at_ms, is_paused) = (self.wall_ms(), self.backup.history.is_paused);
        if let Some((offset, number)) = record.filter(|_| !is_paused)
            && let Some(history) = self.backup.history.partitions.get_mut(&key)
            && let Some(leader_epoch) = self.newest_image.partition(key).map(|partition| partition.leader_epoch)
        {
            history.acknowledged.push(Acknowledged { at_ms, leader_epoch, offset, number });
        }
    }

    /// Tells the checker what the source of a mirrored partition may have removed.
    pub(super) fn allow_removals_in_backup(&mut self, key: TopicIdPartition, log_start: Offset, is_compacted: bool) {
        self.backup.history.allow_log_start(key, log_start);
        self.backup.history.partitions.entry(key).and_modify(|history| history.is_compacted |= is_compacted);
    }

    pub(super) fn observe_backup(&mut self, id: usize, observation: &ProcessObservation) {
        if self.profile.backup.is_none() {
            return;
        }
        if matches!(observation, ProcessObservation::Store(_)) {
            let settled_ms = self.wall_ms() - TieredProfile::DELETE_DELAY_MS as i64;
            self.backup.history.snapshots.note_arrivals(&self.tiered.bucket, settled_ms);
        }
        match observation {
            ProcessObservation::Image(_) if !Arc::ptr_eq(&self.newest_image, &self.backup.history.image) => {
                let before = Arc::clone(&self.backup.history.image);
                self.plan_volume_loss(&before);
                let outcome = self.backup.history.observe_image(&self.newest_image, &mut self.sim.tally);
                self.sim.check(outcome);
                self.follow_restore();
            }
            ProcessObservation::Store(StoreEvent::PutSent(full_key, content)) => {
                self.check_own_key(id, full_key);
                match parse_full_key(full_key) {
                    ParsedKey::Object(key, name) => self.note_upload(id, key, name, content),
                    ParsedKey::Snapshot(name) => {
                        self.backup.snapshot_cuts_transaction = self.chain_cuts_transaction();
                        let (snapshot, now_ms) = ((name.number, full_key.as_str()), self.wall_ms());
                        let outcome = self.backup.history.note_snapshot(snapshot, content, now_ms, &mut self.sim.tally);
                        self.sim.check(outcome);
                    }
                    ParsedKey::Substitute(..) | ParsedKey::Probe | ParsedKey::Unknown => {}
                }
            }
            ProcessObservation::Store(StoreEvent::DeleteSent(full_keys)) => {
                for full_key in full_keys {
                    self.check_own_key(id, full_key);
                }
                self.check_history(full_keys);
            }
            ProcessObservation::LogStartRaised { key, start, .. }
                if self
                    .newest_image
                    .topic_by_id(key.topic)
                    .is_some_and(|topic| topic.overrides.contains_key(RETENTION)) =>
            {
                self.backup.history.allow_log_start(*key, *start);
            }
            ProcessObservation::CompactionStarted { key, high_watermark, .. } => {
                let histories = &mut self.backup.history.partitions;
                histories
                    .entry(*key)
                    .and_modify(|history| history.compacted_end = history.compacted_end.max(*high_watermark));
                self.note_committed_log(id, *key, None, *high_watermark);
            }
            _ => {}
        }
    }

    /// Plans a fault for each stage when it begins, since a fault at a random time would rarely hit the short stages.
    fn follow_restore(&mut self) {
        let of_cluster = self.newest_image.cluster_restore().map(|restore| restore.stage);
        let stage = self.newest_image.topic_restore().map(|restore| restore.stage).or(of_cluster);
        if std::mem::replace(&mut self.backup.stage, stage) == stage {
            return;
        }
        self.sim.trace(|| format!("backup: the stage of the restore is {stage:?}"));
        if stage == Some(RestoreStage::Done) && self.profile.mirror.is_some() {
            // A mirror adds the partitions that the backup lacks again, under the same ids.
            self.backup.history.partitions.retain(|_, history| history.restored.is_some());
        }
        let within_ms = match stage {
            Some(RestoreStage::Copying) => self.sim.random.pick(&[300, 1_500]),
            Some(RestoreStage::Loading) => 30,
            Some(RestoreStage::Downloading) => {
                self.delay_download();
                self.sim.random.pick(&[60, 600])
            }
            Some(RestoreStage::Done | RestoreStage::Failed) | None => return,
        };
        self.plan_interruption(within_ms);
    }

    fn chain_cuts_transaction(&self) -> bool {
        let keys = self.partitions_of(&[TRANSACTIONAL]);
        let mut heads = keys.iter().filter_map(|key| Some(self.newest_image.bucket_state(*key)?.objects?.head.name.id));
        heads.any(|id| self.backup.open_transactions.get(&id).is_some_and(|open| !open.is_empty()))
    }

    fn check_own_key(&mut self, id: usize, full_key: &str) {
        let cluster = self.cluster_id();
        if !full_key.starts_with(&format!("{cluster}/")) {
            self.sim.violate(ViolationKind::SourceChanged, format!("broker {id} of {cluster} changes {full_key}"));
        }
    }

    fn note_upload(&mut self, id: usize, key: TopicIdPartition, name: ObjectName, content: &Bytes) {
        // The store may copy a known object whose batches it has damaged. A restore stores a text in place of a damaged object
        // that substitutes cover, and the restored records are checked like all others.
        if self.backup.history.has_object(key, &name) || content == "replaced" {
            return;
        }
        let batches = match odradek_tiering::decode_object(key, &name, content) {
            Ok((batches, _)) => batches,
            Err(error) => return self.sim.violate(ViolationKind::InvalidObject, format!("{name:?}: {error}")),
        };
        self.backup.history.note_object(key, name, batches.clone());
        let Some(history) = self.backup.history.partitions.get_mut(&key) else { return };
        history.objects.insert(name.id, (name, numbers(entries(&batches))));
        let mut open = self.backup.open_transactions.get(&name.previous).cloned().unwrap_or_default();
        for header in Batches::new(&batches).map_while(Result::ok).map(|batch| batch.header) {
            if header.is_control() {
                open.remove(&header.producer_id);
            } else if header.is_transactional() {
                open.insert(header.producer_id);
            }
        }
        self.backup.open_transactions.insert(name.id, open);
        let is_known = history.last_read.0 == name.leader_epoch && history.last_read.1 >= name.end;
        if !is_known
            && let Some(process) = &self.machines[id].process
            && let Some((_, high_watermark)) = process.ends(key)
            && process.leader_epoch(key) == Some(name.leader_epoch)
        {
            history.last_read = (name.leader_epoch, high_watermark);
            self.note_committed_log(id, key, Some(name.leader_epoch), high_watermark);
        }
    }

    fn note_committed_log(
        &mut self,
        id: usize,
        key: TopicIdPartition,
        leader_epoch: Option<LeaderEpoch>,
        high_watermark: Offset,
    ) {
        let (disk, is_damaged) = (&self.machines[id].disk, self.was_ever_damaged(id, key));
        if self.backup.history.is_paused || disk.is_crashed() {
            return;
        }
        let Some(topic) = self.newest_image.topic_by_id(key.topic) else { return };
        let Some(history) = self.backup.history.partitions.get_mut(&key) else { return };
        history.has_unread_log |= is_damaged;
        if !is_damaged {
            let log = entries_on_disk(disk, &log_folder(&topic.name, key.partition));
            history
                .note_committed(leader_epoch, numbers(log.into_iter().filter(|entry| entry.offset < high_watermark)));
        }
    }
}
