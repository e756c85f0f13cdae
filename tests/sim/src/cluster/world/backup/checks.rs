// SPDX-License-Identifier: Apache-2.0
//! Reads a restored cluster or topic before any client writes to it, and then checks that it accepts and delivers new records.

use std::collections::BTreeMap;

use odradek_groups::{GroupRequest, GroupResponse, OffsetFetch};
use odradek_model::{BackupPhase, BrokerId, BucketPhase, Offset, TieredPhase, Timestamp, TopicIdPartition};
use odradek_records::Batches;

use super::{GROUPS, numbers};
use crate::cluster::message::{ClientError, Request, Response};
use crate::cluster::oracle::backup::{LogContent, Moment, Numbers};
use crate::cluster::oracle::entries;
use crate::cluster::process::Process;
use crate::cluster::workload::queue::{JOBS, Phase, Role, Worker};
use crate::cluster::workload::{
    PROCESSORS, STREAM_OUTPUT, STREAM_REPARTITION, TRANSACTIONAL, group_of, visible_records,
};
use crate::cluster::world::World;
use crate::{Happening, Violation, ViolationKind};

/// The records and the log end of each restored partition.
type RestoredLogs = BTreeMap<TopicIdPartition, (LogContent, Offset)>;

// === impl World: the steps ===

impl World {
    pub(super) fn check_restored_cluster(&mut self, has_source_lost_offsets: bool) -> Result<(), Violation> {
        let moment = self.check_restored_moment()?;
        let (moment, point_ms) = (moment.as_deref(), self.backup.history.reported_point_ms);
        self.backup.history.check_metadata(point_ms, &mut self.sim.tally)?;
        // The logs come first, so that their loss of power also shows whether the lowered offsets were fsynced.
        let logs = self.check_restored_logs(moment)?;
        self.check_restored_groups(moment, (!has_source_lost_offsets).then_some(point_ms))?;

        let (mut jobs, mut ends) = (BTreeMap::<TopicIdPartition, Numbers>::new(), Vec::new());
        for (&key, (log, log_end)) in &logs {
            if self.topic_name(key) == JOBS {
                // The queue may have finished other jobs at the offsets of the ones that the source had lost.
                let is_old_branch = self.backup.history.partitions[&key].has_restored_old_branch();
                jobs.insert(key, if is_old_branch { Numbers::new() } else { log.all.clone() });
            }
            ends.extend(
                (![STREAM_REPARTITION, STREAM_OUTPUT].contains(&self.topic_name(key))).then_some((key, *log_end)),
            );
        }
        let now_ms = self.wall_ms();
        self.backup.history.continue_from(logs, moment, now_ms);
        let awaited = self.unfinished_jobs(&jobs).len();
        self.sim.tally.add(Happening::RestoredJobAwaited, awaited as u64);
        for (key, log_end) in ends {
            let new = self.write_new_records(key, log_end)?;
            jobs.entry(key).and_modify(|jobs| jobs.extend(new));
        }
        if self.profile.transactions {
            self.create_transactions_topic()?;
        }
        self.drain_restored_queue(&jobs)?;
        self.finish_restored_stream()?;
        self.sim.tally.note(Happening::ClusterRestored);
        self.sim.tally.add(Happening::ClusterRestoredTwice, (self.backup.destroyed_clusters == 2).into());
        Ok(())
    }

    /// Checks the moment and the ends of a restored cluster whose mirror goes on at once. The checker of mirrors reads the records.
    pub(in crate::cluster::world) fn check_restored_ends(&mut self) -> Result<(), Violation> {
        let moment = self.check_restored_moment()?;
        let point_ms = self.backup.history.reported_point_ms;
        self.backup.history.check_metadata(point_ms, &mut self.sim.tally)?;
        for key in self.restored_keys() {
            let history = &self.backup.history.partitions[&key];
            let (end, cut) = (history.restored_end(), moment.as_ref().and_then(|moment| moment.cut.logs.get(&key)));
            let outcome = match cut {
                Some(cut) if cut.is_protected => cut.check_restored(end, &LogContent::default()),
                Some(_) => Ok(()),
                None => history.check_promised(point_ms, end, &Numbers::new(), &|_| None),
            };
            outcome.map_err(|violation| self.with_partition(key, violation))?;
            self.retry(|world| {
                let leader = world.leader_id(key).and_then(|id| world.machines[id].process.as_ref());
                let is_complete = leader.and_then(|leader| leader.ends(key)).is_some_and(|(log_end, _)| log_end >= end);
                let violation = Violation::new(ViolationKind::RestoredRecordMissing, format!("does not reach {end}"));
                if is_complete { Ok(()) } else { Err(world.with_partition(key, violation)) }
            })?;
        }
        Ok(())
    }

    pub(super) fn check_restored_topic(&mut self) -> Result<(), Violation> {
        self.check_last_uploads()?;
        for (key, (_, log_end)) in self.check_restored_logs(None)? {
            self.write_new_records(key, log_end)?;
            self.write_as_old_producer(key, log_end)?;
        }
        self.sim.tally.note(Happening::TopicRestored);
        Ok(())
    }

    /// Checks that each partition of a deleted topic is restored up to its last committed upload.
    pub(super) fn check_last_uploads(&self) -> Result<(), Violation> {
        for (key, history) in &self.backup.history.partitions {
            // The image with the deletion may hide a change that has dropped the chain.
            let may_have_fallen = history.may_switch || !history.unclean_epochs.is_empty();
            let (end, uploaded) = (history.restored_end(), history.uploaded_end);
            if end.max(history.highest_start) < uploaded && !may_have_fallen {
                let reason = format!("{key:?} is restored up to {end}, but was uploaded up to {uploaded}");
                return Err(Violation::new(ViolationKind::RestoredRecordMissing, reason));
            }
        }
        Ok(())
    }

    pub(super) fn await_brokers(&mut self) -> Result<(), Violation> {
        self.retry(|world| {
            let outcome = if world.is_quiet() { world.check_brokers() } else { Err("a broker is down".to_owned()) };
            outcome.map_err(|reason| Violation::new(ViolationKind::ClusterUnavailable, reason))
        })
    }

    fn restored_keys(&self) -> Vec<TopicIdPartition> {
        let partitions = self.backup.history.partitions.iter();
        partitions.filter(|(_, history)| history.restored.is_some()).map(|(key, _)| *key).collect()
    }

    fn process_of_broker(&self, broker: BrokerId) -> Option<&Process> {
        self.machines[broker.0 as usize].process.as_ref()
    }

    /// Waits until all replicas are in sync and no transaction is open. Returns the log end.
    fn await_replicas(&mut self, key: TopicIdPartition) -> Result<Offset, Violation> {
        self.retry(|world| {
            // A loss of power may have cost a new leader its markers or other new records. The records are checked afterwards.
            for process in world.machines.iter_mut().filter_map(|machine| machine.process.as_mut()) {
                process.give_up_refused_records();
            }
            world.settled_log_end(key).map_err(|violation| world.with_partition(key, violation))
        })
    }

    fn settled_log_end(&self, key: TopicIdPartition) -> Result<Offset, Violation> {
        let partition = self.newest_image.partition(key).expect("no client deletes a restored topic");
        let ends: Vec<_> = partition.replicas.iter().map(|id| self.process_of_broker(*id)?.ends(key)).collect();
        let fail = |kind: ViolationKind, problem: &str| {
            Err(Violation::new(kind, format!("{problem}, with log ends and high watermarks {ends:?}: {partition:?}")))
        };
        let leader = partition.leader.and_then(|id| self.process_of_broker(id));
        let leader = leader.filter(|leader| leader.leader_epoch(key) == Some(partition.leader_epoch));
        let Some((end, _)) = leader.and_then(|leader| leader.ends(key)) else {
            return fail(ViolationKind::PartitionLeaderless, "has no leader");
        };
        let mut facts = partition.replicas.iter().filter_map(|id| self.process_of_broker(*id)?.tiered_facts(key));
        let restored_end = self.backup.history.partitions[&key].restored_end();
        if end < restored_end {
            fail(ViolationKind::RestoredRecordMissing, &format!("does not reach {restored_end}"))
        } else if partition.isr.len() < partition.replicas.len() || ends.iter().any(|ends| *ends != Some((end, end))) {
            fail(ViolationKind::ReplicaNotInSync, "is not in sync")
        } else if facts.any(|facts| facts.last_stable_offset < end) {
            fail(ViolationKind::HangingTransaction, "has an open transaction")
        } else {
            Ok(end)
        }
    }
}

// === impl World: records ===

impl World {
    /// `moment` is `None` if the restore has taken the heads of the chains.
    fn check_restored_logs(&mut self, moment: Option<&Moment>) -> Result<RestoredLogs, Violation> {
        let snapshot_point_ms = moment.map_or(0, |moment| moment.cut.time_ms);
        if self.profile.backup.is_some_and(|backup| backup.loses_power_afterwards) {
            self.lose_power_after_restore();
            self.await_brokers()?;
        }
        let cluster = &self.backup.history;
        for (key, history) in cluster.partitions.iter().filter(|(_, history)| history.restored.is_none()) {
            if let Some(record) = history.promised(cluster.recovery_point(history, snapshot_point_ms)).next() {
                let reason = format!("{key:?} is not restored, but had {record:?} before the recovery point");
                return Err(Violation::new(ViolationKind::RecoveryPointMissed, reason));
            }
        }
        let mut logs = RestoredLogs::new();
        for key in self.restored_keys() {
            let log_end = self.await_replicas(key)?;
            let outcome = self.check_restored_log(key, log_end, moment);
            logs.insert(key, (outcome.map_err(|violation| self.with_partition(key, violation))?, log_end));
        }
        Ok(logs)
    }

    fn check_restored_log(
        &mut self,
        key: TopicIdPartition,
        log_end: Offset,
        moment: Option<&Moment>,
    ) -> Result<LogContent, Violation> {
        let state = self.backup.history.partitions[&key].restored_state();
        let phase = state.map(|state| state.phase);
        let mut logs = if phase == Some(BucketPhase::Tiered(TieredPhase::Active)) {
            vec![self.fetch_restored_log(key, log_end)?]
        } else {
            let unreadable = || Violation::new(ViolationKind::RestoredRecordMissing, "cannot be read".to_owned());
            self.retry(|world| world.read_all_replicas(key).ok_or_else(unreadable))?
        };
        let (cluster, history) = (&self.backup.history, &self.backup.history.partitions[&key]);
        let is_incomplete = moment.is_some_and(|moment| moment.cut.incomplete.contains(&key.topic));
        let point_ms = if is_incomplete {
            0
        } else {
            cluster.recovery_point(history, moment.map_or(0, |moment| moment.cut.time_ms))
        };
        let is_visible =
            |number| moment.map_or_else(|| cluster.is_visible(number), |at| cluster.is_visible_at(at, number));
        let (end, cut) = (history.restored_end(), moment.and_then(|moment| moment.cut.logs.get(&key)));
        let cut = cut.filter(|cut| cut.is_protected);
        for log in &logs {
            if let Some(cut) = cut {
                cut.check_restored(end, log)?;
            }
            if let Some(state) = &state {
                history.check_prefix(state, cut.map(|_| end), log, &is_visible)?;
            }
            history.check_promised(point_ms, end, &log.all, &is_visible)?;
        }
        let (log, has_transactions) = (logs.swap_remove(0), self.topic_name(key) == TRANSACTIONAL);
        let has_checked_keys = state.is_some_and(|state| history.promises_keys(&state, cut.is_some()));
        let knows_outcomes = moment.map_or(!cluster.may_have_lost_transactions, |moment| moment.transactions.is_some());
        let cases = [
            (Happening::PartitionDownloaded, phase == Some(BucketPhase::Backup(BackupPhase::Restoring))),
            (Happening::TieredPartitionRestored, phase == Some(BucketPhase::Tiered(TieredPhase::Active))),
            (Happening::UnprotectedPartitionRestored, history.restored.is_some_and(|restored| !restored.is_protected)),
            (Happening::RecoveryPointChecked, history.promised(point_ms).next().is_some()),
            (Happening::RestoredDeletionChecked, history.promised_start(point_ms) > 0),
            (Happening::NewestRecordsLost, history.acknowledged_end() > history.restored_end()),
            (Happening::RestoredTransactionEnded, log_end > history.restored_end()),
            (Happening::RestoredKeysChecked, history.is_compacted && has_checked_keys),
            (Happening::RestoredKeysExcused, history.is_compacted && !has_checked_keys),
            (Happening::RestoredOutcomesChecked, has_transactions && knows_outcomes),
            (Happening::RestoredOutcomesExcused, has_transactions && !knows_outcomes),
        ];
        for (happening, applies) in cases {
            self.sim.tally.add(happening, applies.into());
        }
        self.sim.tally.add(Happening::RestoredRecordChecked, log.all.range(history.highest_start..).count() as u64);
        Ok(log)
    }

    /// Reads each log at one moment. With the short `delete.retention.ms`, a consumer could miss a tombstone between two fetches.
    fn read_all_replicas(&self, key: TopicIdPartition) -> Option<Vec<LogContent>> {
        let read = |broker: &BrokerId| {
            let process = self.process_of_broker(*broker)?;
            let all = numbers(entries(&process.read_log(key)?)).split_off(&process.log_start(key)?);
            Some(LogContent { all, visible: process.read_committed_from(key, 0)?.into_iter().collect() })
        };
        self.newest_image.partition(key)?.replicas.iter().map(read).collect()
    }

    /// Fetches a tiered partition from its leader.
    fn fetch_restored_log(&mut self, key: TopicIdPartition, log_end: Offset) -> Result<LogContent, Violation> {
        let history = &self.backup.history.partitions[&key];
        let state = history.restored_state().expect("a tiered partition");
        // A chain may end with offsets that have no record, and no fetch gets past those.
        let records_end = history.chain_records(&state).last_key_value().map_or(0, |(offset, _)| offset + 1);
        let end = if log_end > state.tiered_end() { log_end } else { records_end };
        let (mut log, mut position) = (LogContent::default(), state.log_start.0);
        while position < end {
            position = self.retry(|world| {
                let response = world.ask(world.leader_id(key), world.fetch_request(key, position));
                let next = match &response {
                    Some(Response::ConsumerFetch(Ok(fetched))) => {
                        log.all.extend(numbers(entries(&fetched.records)).split_off(&position));
                        log.visible.extend(visible_records(&fetched.records, fetched.aborted.clone(), position));
                        Batches::new(&fetched.records)
                            .map_while(Result::ok)
                            .last()
                            .map(|batch| batch.header.next_offset())
                    }
                    Some(Response::ConsumerFetch(Err(ClientError::OffsetOutOfRange { start, .. }))) => Some(*start),
                    _ => None,
                };
                next.filter(|next| *next > position).ok_or_else(|| {
                    let reason = format!("the fetch at {position} gets {response:?}");
                    Violation::new(ViolationKind::UploadedRecordUnreadable, reason)
                })
            })?;
        }
        Ok(log)
    }
}

// === impl World: groups and queues ===

impl World {
    /// Checks that each group continues at its offset in the cut, but neither above the first new record nor above its own last
    /// commit. `point_ms` is `None` if the source may have lost commits.
    fn check_restored_groups(&mut self, moment: Option<&Moment>, point_ms: Option<Timestamp>) -> Result<(), Violation> {
        let mut ends = Vec::new();
        for key in self.restored_keys() {
            ends.push((key, self.await_replicas(key)?));
        }
        let of_transactions = ["single", "other"].map(group_of);
        let of_transactions =
            of_transactions.iter().map(|group| &**group).chain(PROCESSORS).map(|group| (group, Offset::MAX));
        let groups: Vec<(&str, Offset)> = of_transactions.filter(|_| self.profile.transactions).chain(GROUPS).collect();
        for (group, lead) in groups {
            let offsets = self.retry(|world| world.fetch_stable_offsets(group))?;
            for &(key, log_end) in &ends {
                let (history, offset) =
                    (&self.backup.history.partitions[&key], offsets.get(&key).copied().unwrap_or(-1));
                let commits =
                    history.commits.iter().filter(|(name, at_ms, _)| *name == group && Some(*at_ms) < point_ms);
                let promised = commits.map(|(.., offset)| *offset).max().unwrap_or(-1);
                let highest_sent = point_ms.map_or(Offset::MAX, |_| history.acknowledged_end().saturating_add(lead));
                let in_cut = moment.map(|moment| moment.cut.offset(group, key));
                let highest = highest_sent.min(log_end).min(in_cut.unwrap_or(Offset::MAX));
                let allowed = promised.max(in_cut.unwrap_or(-1)).min(history.restored_end())..=highest;
                if !allowed.contains(&offset) {
                    let kind = if offset > highest {
                        ViolationKind::GroupSkipsRecords
                    } else {
                        ViolationKind::RecoveryPointMissed
                    };
                    let reason = format!("the group {group} continues at {offset} instead of {allowed:?}");
                    return Err(self.with_partition(key, Violation::new(kind, reason)));
                }
                self.sim.tally.add(Happening::RestoredOffsetChecked, (offset >= 0).into());
                self.sim.tally.add(Happening::OffsetLowered, (offset < promised).into());
            }
        }
        Ok(())
    }

    /// Fails while an open transaction contains an offset of the group.
    fn fetch_stable_offsets(&mut self, group: &str) -> Result<BTreeMap<TopicIdPartition, Offset>, Violation> {
        let fetch = OffsetFetch { group_id: group.into(), member: None, topics: None, require_stable: true };
        let request = Request::Group(group.to_owned(), GroupRequest::Fetch(fetch));
        let fetched = match self.ask(self.group_coordinator_id(group), request) {
            Some(Response::Group(Ok(GroupResponse::Fetch(fetched)))) if fetched.error.is_none() => fetched,
            other => {
                return Err(Violation::new(ViolationKind::ClientStuck, format!("the group {group} gets {other:?}")));
            }
        };
        let mut offsets = BTreeMap::new();
        for topic in &fetched.topics {
            for found in &topic.partitions {
                if found.error.is_some() {
                    return Err(Violation::new(
                        ViolationKind::HangingTransaction,
                        format!("the group {group} gets {found:?}"),
                    ));
                }
                if let Some(topic) = self.newest_image.topic(&topic.topic) {
                    offsets.insert(TopicIdPartition { topic: topic.id, partition: found.partition }, found.offset);
                }
            }
        }
        Ok(offsets)
    }

    fn unfinished_jobs(&self, jobs: &BTreeMap<TopicIdPartition, Numbers>) -> Vec<(TopicIdPartition, Offset)> {
        let (history, mut unfinished) = (&self.backup.history, Vec::new());
        for (key, jobs) in jobs {
            let retained = jobs.range(history.partitions[key].highest_start..);
            let left = retained.filter(|(_, number)| !history.finished_jobs.contains_key(*number));
            unfinished.extend(left.map(|(offset, _)| (*key, *offset)));
        }
        unfinished
    }

    /// Checks that a new worker gets each of these jobs that no earlier worker can have finished.
    fn drain_restored_queue(&mut self, jobs: &BTreeMap<TopicIdPartition, Numbers>) -> Result<(), Violation> {
        if self.profile.queue.is_none() {
            return Ok(());
        }
        self.add_queue_client(Role::Worker(Worker::default()), Phase::Draining);
        self.retry(|world| {
            let Some((key, offset)) = world.unfinished_jobs(jobs).first().copied() else { return Ok(()) };
            let reason = format!("the restored queue does not deliver job {offset}");
            Err(world.with_partition(key, Violation::new(ViolationKind::JobLost, reason)))
        })?;
        self.sim.tally.note(Happening::RestoredQueueDrained);
        Ok(())
    }
}
