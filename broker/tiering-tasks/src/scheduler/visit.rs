// SPDX-License-Identifier: Apache-2.0
//! One visit of a replica: finds out which jobs it needs, starts those whose turn it is, and publishes its status.
use std::sync::Arc;

use odradek_log::SegmentSpan;
use odradek_metadata::TieredProposal;
use odradek_model::{BackupPhase, MonotonicTime, Offset, Timestamp, TopicIdPartition, TopicSettings};
use odradek_platform::threads::finished;
use odradek_replication_tasks::events::{self, ReplicaEvent};
use odradek_replication_tasks::{Replica, ReplicaTask, Replicas, TieredFacts};
use odradek_tiering::Footer;
use odradek_tiering::bucket_manager::FlushStage;
use odradek_tiering::merge::MergeRules;
use odradek_tiering::retention::{local_expiry, needs_early_roll, segments_from};
use odradek_tiering::upload::{LeaderFacts, LeaderSteps, TieredLeader, UploadKind, UploadPlan};
use odradek_tiering::uploader::Uploader;
use tokio::time::Instant;

use super::outcomes::{JobResult, Outcome};
use super::{Leadership, Scheduler, Tracked};
use crate::context::Backlog;
use crate::uploads::Build;
use crate::{chain, fallback, inquiry, merges, replica_source};

/// A replica as one visit sees it.
pub(super) struct Visit {
    pub(super) key: TopicIdPartition,
    pub(super) replica: Arc<Replica>,
    pub(super) facts: TieredFacts,
    settings: Arc<TopicSettings>,
    /// The segments and the bytes above the tiered end are read only for a tiered partition.
    segments: Vec<SegmentSpan>,
    pending_bytes: u64,
    pub(super) now: MonotonicTime,
    now_ms: Timestamp,
}

impl Scheduler {
    /// Blocks. Each visit calls `admit` or `withdraw` on every queue, so that it uses up a turn that it was given.
    pub(super) fn visit(&mut self, key: TopicIdPartition) {
        let mut tracked = self.tracked.remove(&key).unwrap_or_default();
        if let Some(due_at) = tracked.due_at {
            self.due.remove(&(due_at, key));
        }
        let Some(visit) = self.observe(key) else {
            self.forget(key);
            return;
        };
        self.restore_head(&visit, &mut tracked);
        self.check_last_copies(key, &visit.facts, &mut tracked, visit.now);
        let local_due_ms = self.delete_segments(&visit, &mut tracked);
        let steps = self.lead(&visit, &mut tracked);
        self.start_searches(&visit, &steps);
        self.continue_switch(&visit, &steps);
        let upload = self.upload_after_failure(key, tracked.leadership.as_deref(), &steps, visit.now);
        if let Some(plan) = self.queues.builds.admit(key, upload, visit.now) {
            self.start_build(&visit, tracked.leadership.as_mut().expect("only a leader plans an upload"), plan);
        }
        self.publish(&visit, &tracked, &steps);
        self.watch_upload(key, tracked.leadership.as_deref(), visit.facts.state.version);

        let to_monotonic =
            |due_ms: Timestamp| MonotonicTime(visit.now.0.saturating_add(due_ms.saturating_sub(visit.now_ms)));
        let retries = self.queues.all().into_iter().filter_map(|queue| queue.retry_at(key, visit.now));
        let retries = retries.chain(self.failed_uploads.retry_at(key, visit.now));
        tracked.due_at = local_due_ms.into_iter().chain(steps.next_visit_ms).map(to_monotonic).chain(retries).min();
        tracked.seen = (visit.facts.state.version, visit.facts.leader_epoch);
        tracked.has_backlog = visit.facts.log_end > visit.facts.state.tiered_end();
        self.due.extend(tracked.due_at.map(|due_at| (due_at, key)));
        self.tracked.insert(key, tracked);
    }

    fn observe(&self, key: TopicIdPartition) -> Option<Visit> {
        let replica = self.context.replicas.replica(key)?;
        let facts = replica.tiered_facts().filter(|facts| facts.state.phase != BackupPhase::Restoring)?;
        let (segments, pending_bytes) = if facts.state.phase.is_tiered() {
            (facts.reader.segment_spans(), facts.reader.bytes_from(facts.state.tiered_end()))
        } else {
            (Vec::new(), 0)
        };
        let (settings, now, now_ms) = (replica.settings(), self.now(), self.context.replicas.clock.now_ms());
        Some(Visit { key, replica, facts, settings, segments, pending_bytes, now, now_ms })
    }

    fn forget(&mut self, key: TopicIdPartition) {
        for queue in self.queues.all() {
            queue.withdraw(key);
        }
        self.footers.remove(key);
        self.proposals.remove(&key);
        self.failed_uploads.remove(key);
        self.failed_uploads.set_hanging(key, false);
        self.finish_tasks(key);
        let mut report = self.context.report.lock();
        report.backlogs.remove(&key);
        report.blocked.remove(&key);
    }

    fn restore_head(&mut self, visit: &Visit, tracked: &mut Tracked) {
        let Visit { key, ref facts, .. } = *visit;
        let wanted = facts.state.objects.filter(|_| facts.needs_head && facts.state.phase.is_tiered());
        if wanted.is_none() {
            tracked.restore_error = None;
        }
        if let Some(objects) = self.queues.restores.admit(key, wanted, visit.now) {
            let context = Arc::clone(&self.context);
            self.start(async move {
                Outcome::of(key, JobResult::Restored(replica_source::from_head(context, key, objects).await))
            });
        }
    }

    /// Applies the log start, the local retention and early deletion to the volume. Returns when the next segment expires.
    fn delete_segments(&mut self, visit: &Visit, tracked: &mut Tracked) -> Option<Timestamp> {
        let Visit { key, ref facts, ref segments, now_ms, .. } = *visit;
        let (log_start, tiered_end, local_start) =
            (facts.state.log_start.0, facts.state.tiered_end(), facts.local_start.0);
        // Below the removal offset, this replica would have to upload its whole log again if it became the leader.
        let limit =
            if facts.removal_offset > tiered_end || facts.state.phase.is_backup() { log_start } else { tiered_end };
        let limit = if facts.needs_head { 0 } else { limit.min(facts.high_watermark) };
        let limit = tracked.last_copies.as_ref().map_or(limit, |kept| limit.min(kept.start));
        let ends = segments.iter().map(|segment| segment.end);
        tracked.uploaded_end = ends.filter(|end| *end > local_start && *end <= limit).max();

        let expiry = local_expiry(segments, limit, &visit.settings, now_ms);
        let regular = expiry.end.max(log_start).min(limit);
        let start = self.early_starts.get(&key).map_or(regular, |early| (*early).clamp(regular, limit));
        self.watch_local_deletion(key, local_start, tracked.confirmed_end, start);
        let start = self.confirm_objects(key, facts, segments, start, tracked, visit.now);
        let rolls = self.rules.is_volume_filling && needs_early_roll(segments, limit, self.rules.object_bytes);
        let wanted = (start > local_start || rolls).then_some(start);
        if let Some(start) = self.queues.deletions.admit(key, wanted, visit.now) {
            let early = segments_from(segments, regular).iter().take_while(|segment| segment.end <= start);
            let early_bytes: u64 = early.map(|segment| segment.bytes).sum();
            let (replicas, replica) = (Arc::clone(&self.context.replicas), Arc::clone(&visit.replica));
            let deletion = self.context.run_blocking(move || delete_below(&replicas, &replica, start, rolls, now_ms));
            self.start(async move {
                let is_deleted = finished(deletion).await;
                Outcome::of(key, JobResult::Deleted { is_deleted, early_bytes })
            });
        }
        expiry.due_ms
    }

    /// Runs the leader's state machine, and collects its proposal. A follower has no steps.
    fn lead(&mut self, visit: &Visit, tracked: &mut Tracked) -> LeaderSteps {
        let Visit { key, ref facts, .. } = *visit;
        if tracked.leadership.take_if(|known| Some(known.leader.epoch()) != facts.leader_epoch).is_some() {
            self.footers.remove(key);
            self.proposals.remove(&key);
            self.failed_uploads.set_hanging(key, false);
        }
        let Some(leader_epoch) = facts.leader_epoch else { return LeaderSteps::default() };
        let begin = || {
            Box::new(Leadership {
                leader: TieredLeader::new(leader_epoch),
                next_id: self.context.random.number(),
                puts: Vec::new(),
                build_error: None,
                has_chain_vanished: false,
                holds_removals: false,
            })
        };
        let Leadership { leader, puts, build_error, has_chain_vanished, holds_removals, .. } =
            &mut **tracked.leadership.get_or_insert_with(begin);
        if let Some((_, offset)) = self.requested_starts.remove(&key).filter(|(epoch, _)| *epoch == leader_epoch) {
            leader.retention.raise_start(offset.min(facts.high_watermark));
        }
        if let Some((_, end)) = self.requested_flushes.remove(&key).filter(|(epoch, _)| *epoch == leader_epoch) {
            leader.request_flush(facts.local_start, end);
        }
        let damage: Vec<_> = facts.reader.damage().into_iter().map(|damage| damage.offsets).collect();
        let (image, id) = (self.context.replicas.image(), self.context.replicas.id);
        let (partition_epoch, is_being_added) = image
            .partition(key)
            .map_or((-1, false), |partition| (partition.partition_epoch, partition.adding.contains(&id)));
        let leader_facts = LeaderFacts {
            state: &facts.state,
            partition_epoch,
            is_being_added,
            settings: &visit.settings,
            rules: &self.rules,
            local_start: facts.local_start,
            intact_start: facts.intact_start,
            high_watermark: facts.high_watermark,
            last_stable_offset: facts.last_stable_offset,
            removal_offset: facts.removal_offset,
            compacted_end: facts.compacted_end,
            log_end: facts.log_end,
            epochs: &facts.epochs,
            waits_for_flush: FlushStage::of(&visit.replica.topic, facts.state.phase) < FlushStage::Records,
            segments: &visit.segments,
            pending_bytes: visit.pending_bytes,
            damage: &damage,
            needs_head: facts.needs_head,
            has_failed_build: build_error.is_some(),
            now: visit.now,
            now_ms: visit.now_ms,
        };
        let mut steps = leader.visit(&leader_facts, &|offset| facts.reader.bytes_from(offset));
        // The leader may still accept the object of a running build.
        let is_held = steps.holds_removals || (*holds_removals && self.queues.builds.is_running(key));
        if std::mem::replace(holds_removals, is_held) != is_held {
            visit.replica.hold_removals_for_backup(leader_epoch, is_held);
        }
        puts.retain(|(footer, _)| leader.uncommitted().rev().any(|name| *name == footer.entry.name));
        if steps.upload.is_none() {
            *build_error = None;
            *has_chain_vanished = false;
        }
        if let Some(start) = steps.retention.expired_below {
            events::report(|| [ReplicaEvent::RetentionApplied { key, start, size_bytes: None }]);
        }
        if let Some(change) = steps.proposal.take() {
            let version = facts.state.version;
            self.proposals.insert(key, TieredProposal { key, leader_epoch, partition_epoch, version, change });
        }
        steps
    }

    /// Starts the jobs that look for list entries and for missing records.
    fn start_searches(&mut self, visit: &Visit, steps: &LeaderSteps) {
        let (key, epoch) = (visit.key, visit.facts.leader_epoch);
        if let Some((offset, epoch)) =
            self.queues.list_reads.admit(key, steps.retention.needs_entries_from.zip(epoch), visit.now)
        {
            let (bucket, state) = (Arc::clone(&self.context.bucket), Arc::clone(&visit.facts.state));
            self.start(async move {
                let entries = chain::entries_from(&bucket, key, &state, offset).await;
                let entries = entries.inspect_err(|error| bucket.report_unreadable(error)).ok();
                if entries.is_none()
                    && let Ok(Some(group)) = Box::pin(fallback::find_unlisted_group(&bucket, key, &state, offset)).await
                {
                    return Outcome::of(key, JobResult::ListLost { epoch, offset, group });
                }
                Outcome::of(key, JobResult::ListRead { epoch, state, offset, entries })
            });
        }
        if let Some((question, epoch)) = self.queues.inquiries.admit(key, steps.inquiry.zip(epoch), visit.now) {
            let (context, state) = (Arc::clone(&self.context), Arc::clone(&visit.facts.state));
            self.start(async move {
                let verdict = inquiry::run(&context, key, &state, question).await;
                Outcome::of(key, JobResult::Inquired { epoch, missing: question.missing, verdict })
            });
        }
    }

    fn start_build(&mut self, visit: &Visit, leadership: &mut Leadership, plan: UploadPlan) {
        let id = leadership.next_id;
        leadership.next_id = id.wrapping_add(1);
        let (key, epoch, max_bytes) = (visit.key, leadership.leader.epoch(), self.rules.object_bytes as usize);
        let available =
            if plan.kind == UploadKind::Gap { 0 } else { visit.facts.reader.bytes_from(plan.position.base) as usize };
        let reserved_bytes = available.min(max_bytes.max(visit.settings.max_message_bytes as usize));
        let mut known = leadership.puts.iter().map(|(footer, _)| footer).chain(self.footers.get(key));
        let previous = known.find(|footer| Some(footer.entry) == plan.position.previous).cloned();
        let merge = self.plan_merge(visit, &plan, Uploader::of(id), previous.as_deref(), available as u64);
        let reserved_bytes = reserved_bytes + merge.map_or(0, |(_, bytes)| bytes);
        let build = Build {
            context: Arc::clone(&self.context),
            replica: Arc::clone(&visit.replica),
            facts: visit.facts.clone(),
            leader_epoch: epoch,
            id,
            plan,
            previous,
            failed: self.failed_uploads.object(key),
            max_bytes,
            expected_bytes: available.min(max_bytes),
            merge: merge.map(|(rules, _)| rules),
        };
        let place = self.places.take(self.failed_uploads.lane_of(key.topic), reserved_bytes);
        let timeout = self.context.bucket.timeout().min(merges::READ_TIMEOUT);
        self.start(async move {
            let started = Instant::now();
            let object = Box::pin(build.run()).await.map(|(bytes, footer)| (bytes, Arc::new(footer)));
            Outcome::of(key, JobResult::Built { epoch, plan, place, object, has_hung: started.elapsed() >= timeout })
        });
    }

    /// The rules by which an upload may replace the small objects before it, and an estimate of the further memory for that.
    /// Only committed objects are merged, and an adopted head stays, since replicas compare their logs with it.
    fn plan_merge(
        &self,
        visit: &Visit,
        plan: &UploadPlan,
        uploader: Uploader,
        previous: Option<&Footer>,
        new_bytes: u64,
    ) -> Option<(MergeRules, usize)> {
        let state = &visit.facts.state;
        let objects = state.objects.filter(|objects| Some(objects.head) == plan.position.previous)?;
        // The retry of a failed upload keeps its key, which a merge would change.
        if plan.kind != UploadKind::Partial || objects.is_adopted || self.failed_uploads.object(visit.key).is_some() {
            return None;
        }
        let min_inputs = self.context.settings.number("remote.log.merge.min.objects") as usize;
        let rules = MergeRules::new(min_inputs, self.rules.object_bytes, &visit.settings).only_from(uploader);
        let bytes = match previous {
            Some(head) => merges::memory_bytes(&rules.select(&head.list, plan.log_start, new_bytes, visit.now_ms)),
            None => 2 * rules.max_bytes().min(state.stored_bytes()) as usize,
        };
        (bytes > 0).then_some((rules, bytes))
    }

    fn publish(&self, visit: &Visit, tracked: &Tracked, steps: &LeaderSteps) {
        let Visit { key, ref replica, ref facts, .. } = *visit;
        let build_error = tracked.leadership.as_ref().and_then(|leadership| leadership.build_error.as_ref());
        let problem = if facts.needs_head {
            let cause = tracked.restore_error.as_deref().unwrap_or("the store has not answered yet");
            Some(format!("the replica needs the footer of the newest object: {cause}"))
        } else if let Some((missing, id)) = steps.missing.zip(steps.adoption_id) {
            Some(format!(
                "uploads are blocked, because {missing}, and only uncommitted objects contain such records; to \
                 adopt the bucket, which can discard newer records of any tiered topic, stop the producers and set \
                 remote.log.adopt.stall.id={id} for all brokers; to give the records up, run `odradek topic trim`; \
                 an adoption also replaces all backups, whereas a new cluster with restoreFrom keeps them"
            ))
        } else if let Some(missing) = steps.missing {
            Some(format!(
                "uploads are blocked, because {missing}; start the brokers of all its replicas, or restore or \
                 delete these records"
            ))
        } else if steps.is_backfill_late {
            Some(format!(
                "switching tiered storage off waits, because the leader makes no progress in copying the records below \
                 offset {} from another replica; start all brokers, and repair what `odradek health` reports; if it \
                 names offsets of which no replica has an intact copy, restore them, or run `odradek topic trim` only \
                 up to their end; trim further only if the replica with these records is lost permanently",
                facts.intact_start
            ))
        } else if let Some(broker) = steps.switch_waits_for {
            Some(format!(
                "switching tiered storage off waits until the replica on broker {broker} is in sync and has all records \
                 from offset {}; the partition is neither compacted nor uploaded meanwhile; if that broker is down, \
                 start it, or move the partition to another one",
                facts.state.log_start.0
            ))
        } else if tracked.leadership.as_ref().is_some_and(|leadership| leadership.has_chain_vanished) {
            Some(describe_vanished_chain(facts))
        } else {
            build_error
                .map(|error| format!("uploads are blocked: {error}; elect another leader, or delete these records"))
        };
        let mut report = self.context.report.lock();
        if facts.state.phase.is_tiered() {
            let sealed = visit.segments.split_last().map_or(&[][..], |(_, sealed)| sealed);
            let segments = segments_from(sealed, facts.state.tiered_end()).len() as u64;
            let backlog = Backlog { bytes: visit.pending_bytes, segments, age_ms: 0, is_overdue: steps.is_overdue };
            report.backlogs.insert(key, (backlog, steps.pending_since_ms));
        } else {
            report.backlogs.remove(&key);
        }
        let Some(problem) = problem else {
            report.blocked.remove(&key);
            return;
        };
        let is_new = report.blocked.insert(key, format!("{}-{}: {problem}", replica.topic, replica.index)).is_none();
        drop(report);
        if is_new {
            tracing::warn!(
                topic = %replica.topic, partition = replica.index, %problem,
                "a tiered partition is blocked; retrying"
            );
        }
    }
}

/// Advises giving up only the records that the leader cannot upload again.
fn describe_vanished_chain(facts: &TieredFacts) -> String {
    let lacking_end = facts.local_start.0.min(facts.state.tiered_end());
    let advice = if lacking_end <= facts.state.log_start.0 {
        "the leader is trying to upload their records again".to_owned()
    } else {
        format!(
            "correct the store's endpoint, restore the objects, or elect a replica that has older records; as a last \
             resort, give up the records below offset {lacking_end} with `odradek topic trim`, and the leader uploads \
             the others again"
        )
    };
    format!("uploads are blocked, because the store has none of the partition's objects; {advice}")
}

/// Returns whether the local start has reached `start`, and the only segment is sealed if `rolls` asks for that. Blocks.
fn delete_below(replicas: &Replicas, replica: &Arc<Replica>, start: Offset, rolls: bool, now_ms: Timestamp) -> bool {
    let deleted = replica.delete_local_below(start, now_ms);
    if let Err(error) = deleted.and_then(|()| if rolls { replica.seal_uploaded(now_ms) } else { Ok(()) }) {
        tracing::warn!(
            topic = %replica.topic, partition = replica.index, %error,
            "cannot delete local segments; retrying later"
        );
        replicas.explain_stall(replica.key(), ReplicaTask::LocalDeletion, &error);
        return false;
    }
    replica
        .tiered_facts()
        .is_some_and(|facts| facts.local_start.0 >= start && (!rolls || facts.reader.segment_spans().len() > 1))
}
