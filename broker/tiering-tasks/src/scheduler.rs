// SPDX-License-Identifier: Apache-2.0
//! Visits the tiered and backed-up replicas that have changed or are due, and starts the jobs that they need.
//!
//! The scheduler works in rounds. A round takes the outcomes of finished jobs, visits replicas, and returns new jobs. It
//! runs on a thread that may read an index from the disk, but leaves every request and every write to a job. Each kind of
//! job has its own queue, so a store that hangs delays no proposal, no deletion below the log start and no update of a backlog.
mod failed_uploads;
mod last_copies;
mod outcomes;
mod stalls;
mod switching_off;
mod visit;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::ops::Range;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{AlterTiered, Image, MAX_TIERED_PROPOSALS, TieredProposal};
use odradek_model::{LeaderEpoch, MonotonicTime, Offset, TopicIdPartition};
use odradek_platform::task_set::TaskSet;
use odradek_platform::threads::finished;
use odradek_replication::Throttle;
use odradek_tiering::Footer;
use odradek_tiering::retention::early_deletions;
use odradek_tiering::upload::{TieredLeader, UploadLane, UploadPlaces, UploadRules};
use tokio_util::sync::DropGuard;

use self::failed_uploads::FailedUploads;
use self::outcomes::Outcome;
use crate::context::Context;
use crate::footer_cache::FooterCache;
use crate::job_queue::{BackOff, JobQueue, MAX_RUNNING_JOBS, partitions_of};

/// How long the controller may take for a batch of proposals. Their leaders repeat them afterwards.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Due times are computed again once the wall clock has moved by more than this against the monotonic clock.
const MAX_CLOCK_STEP_MS: u64 = 1_000;

type Job = Pin<Box<dyn Future<Output = Outcome> + Send>>;

/// Runs the scheduler until the future is dropped, which cancels all jobs.
pub(crate) async fn run(context: Arc<Context>) {
    context.wait_until_used().await;
    let mut applied = context.replicas.metadata.applied();
    let mut scheduler = Box::new(Scheduler::new(Arc::clone(&context)));
    let mut jobs = TaskSet::default();
    let mut ended = None;
    loop {
        let results = ended.into_iter().chain(std::iter::from_fn(|| jobs.try_join_next()));
        let outcomes = results.collect::<Result<Vec<Outcome>, String>>().expect("no job of tiered storage panics");
        let metadata_end = *applied.borrow_and_update();
        let round = context.run_blocking(move || {
            scheduler.run_round(outcomes, metadata_end);
            scheduler
        });
        scheduler = finished(round).await;
        for job in take(&mut scheduler.new_jobs) {
            jobs.spawn(job);
        }
        let pause = scheduler.time_until_next_round();
        ended = tokio::select! {
            biased;
            Some(result) = jobs.join_next() => Some(result),
            () = context.round_requested.notified() => None,
            _ = applied.changed() => None,
            () = tokio::time::sleep(pause) => None,
        };
    }
}

/// What the scheduler remembers about a replica between visits.
#[derive(Default)]
struct Tracked {
    leadership: Option<Box<Leadership>>,
    /// The version of the state and the leader epoch at the last visit.
    seen: (i64, Option<LeaderEpoch>),
    /// The replica's entry in [`Scheduler::due`].
    due_at: Option<MonotonicTime>,
    /// Whether the log ends above the tiered end.
    has_backlog: bool,
    /// The end of the local segments that the bucket also has, if there are any.
    uploaded_end: Option<Offset>,
    /// Uploaded offsets that stay on the volume, because their objects may be unreadable.
    last_copies: Option<Range<Offset>>,
    confirmation: Option<Confirmation>,
    /// The highest end of all confirmations, including expired ones.
    confirmed_end: Offset,
    /// Why the last attempt to restore from the head has failed.
    restore_error: Option<String>,
}

/// The objects of a replica's local records below `end` were found in the bucket.
#[derive(Clone, Copy)]
struct Confirmation {
    generation: u32,
    end: Offset,
    /// When the confirmation was last known to go on.
    at: MonotonicTime,
}

struct Leadership {
    leader: TieredLeader,
    /// The id of the next object. It begins at random, and so names this [uploader](odradek_tiering::uploader).
    next_id: u64,
    /// The footers of the objects that are being stored. Dropping a guard cancels the PUT.
    puts: Vec<(Arc<Footer>, DropGuard)>,
    /// Why the last build has failed, unless the cause was transient.
    build_error: Option<String>,
    /// Whether the due upload waits because the store has none of the partition's objects.
    has_chain_vanished: bool,
    /// Whether the replica keeps its tombstones and markers for a new backup.
    holds_removals: bool,
}

struct Queues {
    restores: JobQueue,
    deletions: JobQueue,
    list_reads: JobQueue,
    inquiries: JobQueue,
    surveys: JobQueue,
    backfills: JobQueue,
    object_checks: JobQueue,
    confirmations: JobQueue,
    builds: JobQueue,
}

impl Queues {
    fn all(&mut self) -> [&mut JobQueue; 9] {
        [
            &mut self.restores,
            &mut self.deletions,
            &mut self.list_reads,
            &mut self.inquiries,
            &mut self.surveys,
            &mut self.backfills,
            &mut self.object_checks,
            &mut self.confirmations,
            &mut self.builds,
        ]
    }
}

/// Each collection has at most one entry for a replica.
struct Scheduler {
    context: Arc<Context>,
    tracked: BTreeMap<TopicIdPartition, Tracked>,
    /// The replicas that the current round still has to visit.
    to_visit: BTreeSet<TopicIdPartition>,
    /// The replicas whose changes can wait for the next periodic check.
    changed: BTreeSet<TopicIdPartition>,
    due: BTreeSet<(MonotonicTime, TopicIdPartition)>,
    requested_starts: BTreeMap<TopicIdPartition, (LeaderEpoch, Offset)>,
    requested_flushes: BTreeMap<TopicIdPartition, (LeaderEpoch, Offset)>,
    /// The local starts that would bring the volume back to its percentage.
    early_starts: BTreeMap<TopicIdPartition, Offset>,
    /// The proposals for the next request to the controller.
    proposals: BTreeMap<TopicIdPartition, TieredProposal>,
    is_proposing: bool,
    queues: Queues,
    new_jobs: Vec<Job>,
    rules: UploadRules,
    throttle: Throttle,
    footers: FooterCache,
    /// The objects that are being built or stored.
    places: UploadPlaces,
    failed_uploads: FailedUploads,
    /// When the periodic checks run next, and the image that they last saw.
    next_check_at: MonotonicTime,
    checked_image: Arc<Image>,
    metadata_end: Offset,
    /// The wall clock minus the monotonic clock, as the due times assume it.
    clock_offset_ms: i64,
}

impl Scheduler {
    fn new(context: Arc<Context>) -> Self {
        let back_off = BackOff::new(&context.settings);
        let queue = || JobQueue::new(back_off);
        let now = context.replicas.clock.monotonic();
        // An eighth of the memory is for cached footers. The rest holds at least two objects with their footers.
        let eighth = context.memory_bytes / 8;
        let rules = UploadRules {
            object_bytes: (context.settings.number("remote.log.object.bytes") as u64).min(3 * eighth as u64).max(1),
            pause_ms: context.settings.number("remote.log.manager.task.interval.ms"),
            retention_interval_ms: context.settings.number("log.retention.check.interval.ms"),
            started_ms: now.0,
            ..UploadRules::default()
        };
        Self {
            tracked: BTreeMap::new(),
            to_visit: BTreeSet::new(),
            changed: BTreeSet::new(),
            due: BTreeSet::new(),
            requested_starts: BTreeMap::new(),
            requested_flushes: BTreeMap::new(),
            early_starts: BTreeMap::new(),
            proposals: BTreeMap::new(),
            is_proposing: false,
            queues: Queues {
                restores: queue(),
                deletions: queue(),
                list_reads: queue(),
                inquiries: queue(),
                surveys: queue(),
                backfills: queue(),
                object_checks: queue(),
                confirmations: queue(),
                builds: queue(),
            },
            new_jobs: Vec::new(),
            rules,
            throttle: Throttle::new(u64::MAX, now),
            footers: FooterCache::new(eighth),
            places: UploadPlaces::new(rules.object_bytes as usize, context.memory_bytes),
            failed_uploads: FailedUploads::new(back_off),
            next_check_at: now,
            checked_image: context.replicas.image(),
            metadata_end: 0,
            clock_offset_ms: 0,
            context,
        }
    }

    fn now(&self) -> MonotonicTime {
        self.context.replicas.clock.monotonic()
    }

    fn start(&mut self, job: impl Future<Output = Outcome> + Send + 'static) {
        self.new_jobs.push(Box::pin(job));
    }

    /// Blocks.
    fn run_round(&mut self, outcomes: Vec<Outcome>, metadata_end: Offset) {
        let (now, image, old_rules) = (self.now(), self.context.replicas.image(), self.rules);
        for outcome in outcomes {
            self.handle(outcome);
        }
        self.find_last_copies();
        let is_check_due = now >= self.next_check_at;
        if is_check_due || metadata_end != self.metadata_end {
            self.metadata_end = metadata_end;
            self.read_settings(&image);
            self.take_worklist();
        }
        if is_check_due {
            self.to_visit.append(&mut self.changed);
            self.find_removed_replicas(&image);
            self.check_clock();
            self.check_volume(&image);
            self.watch_reads();
        }
        if self.rules != old_rules {
            self.to_visit.extend(self.tracked.iter().filter(|(_, tracked)| tracked.has_backlog).map(|(key, _)| *key));
        }
        self.requested_starts = take(&mut *self.context.requested_starts.lock());
        self.requested_flushes = take(&mut *self.context.requested_flushes.lock());
        self.to_visit.extend(self.requested_starts.keys().chain(self.requested_flushes.keys()));
        self.to_visit.extend(self.due.iter().take_while(|(due_at, _)| *due_at <= now).map(|(_, key)| *key));
        while let Some(key) = self.to_visit.pop_first().or_else(|| self.next_turn()) {
            self.visit(key);
        }
        self.send_proposals(&image);
        self.context.report.lock().upload_memory_bytes = self.places.bytes() + self.footers.bytes();
        if is_check_due {
            self.next_check_at = MonotonicTime(self.now().0.saturating_add(self.rules.pause_ms));
        }
    }

    fn time_until_next_round(&mut self) -> Duration {
        let now = self.now();
        let times = self.due.first().map(|(due_at, _)| *due_at).into_iter().chain(self.throttle.wait_until(now));
        Duration::from_millis(times.fold(self.next_check_at, MonotonicTime::min).millis_since(now).max(1) as u64)
    }

    /// The next replica that may start a job for which it has been waiting.
    fn next_turn(&mut self) -> Option<TopicIdPartition> {
        let now = self.now();
        let is_throttled = self.throttle.wait_until(now).is_some();
        // The failing topics get at most half of the builds, as they do of the places.
        let lanes = self.queues.builds.running().map(|key| self.failed_uploads.lane_of(key.topic));
        let has_share = lanes.filter(|lane| *lane == UploadLane::Failing).count() < MAX_RUNNING_JOBS / 2;
        let has_room = |lane| {
            !is_throttled
                && (lane == UploadLane::Healthy || has_share)
                && self.places.has_room(lane, self.footers.bytes())
        };
        let has_failing_room = has_room(UploadLane::Failing) && !self.failed_uploads.is_empty();
        let may_build = has_room(UploadLane::Healthy) || has_failing_room;
        let [others @ .., builds] = self.queues.all();
        let turn = others.into_iter().find_map(JobQueue::next_turn);
        if turn.is_some() || !may_build {
            return turn;
        }
        builds.next_turn_among(|topic| has_room(self.failed_uploads.lane_of(topic)))
    }

    fn current_number(&self, image: &Image, name: &str) -> i64 {
        self.context.settings.current_number(image, self.context.replicas.id, name)
    }

    fn read_settings(&mut self, image: &Image) {
        self.rules.interval_ms = self.current_number(image, "remote.log.upload.interval.ms");
        self.rules.flush_interval_ms = self.current_number(image, "remote.log.snapshot.interval.ms");
        self.rules.gap_delay_ms = self.current_number(image, "remote.log.gap.delay.ms");
        self.rules.are_uploads_stopped = image.bucket_conflict().is_some() || image.are_uploads_paused();
        let rate = self.current_number(image, "remote.log.manager.copy.max.bytes.per.second").max(1) as u64;
        if rate != self.throttle.bytes_per_second() {
            self.throttle = Throttle::new(rate, self.now());
        }
    }

    /// Only a new state or role is urgent. Otherwise each commit in the cluster would cost a visit of every busy replica.
    fn take_worklist(&mut self) {
        for replica in self.context.replicas.take_tiering_worklist() {
            let key = replica.key();
            let is_seen = self.tracked.get(&key).zip(replica.tiered_facts()).is_some_and(|(tracked, facts)| {
                tracked.seen == (facts.state.version, facts.leader_epoch) && !facts.needs_head
            });
            let list = if is_seen { &mut self.changed } else { &mut self.to_visit };
            list.insert(key);
        }
    }

    /// A replica that was deleted or moved away is on no worklist, but needs a last visit to be forgotten.
    fn find_removed_replicas(&mut self, image: &Arc<Image>) {
        for topic in image.topics_changed_since(&self.checked_image) {
            let keys = partitions_of(topic);
            let local = self.context.replicas.topic_by_id(topic);
            let is_removed =
                |key: &TopicIdPartition| local.as_ref().is_none_or(|local| local.partition(key.partition).is_none());
            self.to_visit.extend(self.tracked.range(keys).map(|(key, _)| *key).filter(is_removed));
        }
        self.checked_image = Arc::clone(image);
    }

    fn check_clock(&mut self) {
        let offset_ms = self.context.replicas.clock.now_ms().saturating_sub(self.now().0);
        if offset_ms.abs_diff(self.clock_offset_ms) > MAX_CLOCK_STEP_MS {
            self.clock_offset_ms = offset_ms;
            self.to_visit.extend(self.due.iter().map(|(_, key)| *key));
        }
    }

    /// Chooses uploaded segments to delete if the volume is above `remote.log.early.deletion.percent`.
    fn check_volume(&mut self, image: &Image) {
        let percent = self.current_number(image, "remote.log.early.deletion.percent") as u64;
        let usage = if percent < 100 && !self.tracked.is_empty() { self.context.replicas.volume_usage() } else { None };
        let excess_bytes = usage.map_or(0, |(used, total)| used.saturating_sub(total / 100 * percent));
        self.rules.is_volume_filling = excess_bytes > 0;
        self.early_starts.clear();
        if excess_bytes > 0 {
            let uploaded = self.tracked.iter().filter_map(|(key, tracked)| {
                let end = tracked.uploaded_end?;
                let mut segments = self.context.replicas.replica(*key)?.tiered_facts()?.reader.segment_spans();
                segments.retain(|segment| segment.end <= end);
                Some((*key, segments))
            });
            self.early_starts = early_deletions(uploaded, excess_bytes);
            self.to_visit.extend(self.early_starts.keys());
        }
    }

    /// Sends the collected proposals, unless a request is still on its way. Leaders learn the outcomes from the metadata.
    fn send_proposals(&mut self, image: &Image) {
        let broker_id = self.context.replicas.id;
        let Some(broker_epoch) = image.broker(broker_id).map(|broker| broker.epoch) else { return };
        if self.is_proposing || self.proposals.is_empty() {
            return;
        }
        self.is_proposing = true;
        let client = Arc::clone(&self.context.controller_client);
        let proposals: Vec<_> = take(&mut self.proposals).into_values().collect();
        self.start(async move {
            for batch in proposals.chunks(MAX_TIERED_PROPOSALS) {
                let command = AlterTiered { broker_id, broker_epoch, proposals: batch.to_vec() };
                if let Err(error) = client.alter_tiered(&command, PROPOSAL_TIMEOUT).await {
                    tracing::debug!(%error, "changes of tiered partitions not accepted; retrying");
                    break;
                }
            }
            Outcome::Proposed
        });
    }
}
