// SPDX-License-Identifier: Apache-2.0
//! Copies the partitions of one mirror that this broker leads.
//!
//! One task owns all state, and handles one [`Event`] at a time. Whatever may wait runs as a job that ends with an event. Only
//! partitions with an event or a timer are visited, so idle ones cost nothing between the planner's polls.

mod actions;
mod links;
mod routes;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{Image, MirrorImage, MirrorState, MirroredTopic, TopicImage};
use odradek_mirroring::{CopyRules, LocalLog, PartitionCopier, Problem, Reason};
use odradek_model::{MonotonicTime, Offset, TopicId, TopicIdPartition};
use odradek_platform::task_set::TaskSet;
use odradek_platform::threads::on_blocking_thread;
use odradek_records::BatchHeader;
use odradek_replication::Throttle;
use odradek_replication_tasks::{Replica, TopicReplicas};
use odradek_wire::Text;
use odradek_wire::private::{MirrorProgressResponse, PartitionProgress};
use tokio::sync::{mpsc, oneshot};

use self::links::{Link, LinkResult, ResponseBudget};
use self::routes::{Route, Routes, RoutesResult};
use crate::context::{Context, millis};
use crate::description::wire_problem;
use crate::session::Wanted;

/// The pause before a partition is visited again whose replica does not lead yet.
const RETRY_MS: i64 = 100;
/// How many last batches are read at once. Each read takes a blocking thread, or a request to the bucket.
const MAX_RUNNING_READS: usize = 32;
/// How often the volume's usage is read.
const VOLUME_INTERVAL_MS: i64 = 2_000;
/// No records are copied to a fuller volume. Tiered partitions free space from 80 % on.
const MAX_VOLUME_PERCENT: u64 = 90;

/// A question of the planner.
pub(crate) type ReportRequest = oneshot::Sender<MirrorProgressResponse>;

/// The end of a job.
enum Event {
    Routes(Box<RoutesResult>),
    Link(Box<LinkResult>),
    Volume {
        is_full: bool,
    },
    LastBatch(Target, Result<Option<BatchHeader>, String>),
    /// The new log end, after a write of these numbers of bytes and offsets that came through this link.
    Written(Target, Option<Arc<str>>, (usize, Offset), Result<Offset, String>),
    Deleted(Target, bool),
}

/// The copier for which a job was started, and its attempt at that time.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Target {
    key: TopicIdPartition,
    leader_epoch: i32,
    attempt: u64,
}

/// A mirrored partition that this broker leads.
struct Led {
    copier: PartitionCopier,
    name: Text,
    source_topic_id: TopicId,
    /// Whether its writes count as load. Those of a first copy would only cause useless moves.
    counts_as_load: bool,
    route: Option<Route>,
    /// The source's leader epoch in the last Metadata response that was believed, or -1.
    listed_epoch: i32,
    /// When this broker has become the leader.
    since: MonotonicTime,
    /// What its link asks for, and the number of the link's first request that does so.
    wanted: Option<(Wanted, u64)>,
    wake_up: Option<MonotonicTime>,
}

impl Led {
    fn target(&self, key: TopicIdPartition) -> Target {
        Target { key, leader_epoch: self.copier.leader_epoch(), attempt: self.copier.attempt() }
    }
}

pub(crate) struct Worker {
    context: Arc<Context>,
    mirror: Arc<MirrorImage>,
    image: Arc<Image>,
    /// The values are boxed because they are large, and the map's nodes are half empty.
    partitions: BTreeMap<TopicIdPartition, Box<Led>>,
    /// The partitions that have to be visited now, and those that have to be visited later.
    dirty: BTreeSet<TopicIdPartition>,
    timers: BTreeSet<(MonotonicTime, TopicIdPartition)>,
    routes: Routes,
    /// At most one for each broker of the source.
    links: BTreeMap<Arc<str>, Link>,
    /// At most one read or write and one deletion for each partition, one exchange for each link, and two others.
    jobs: TaskSet<Event>,
    running_reads: usize,
    /// The partitions whose last batch is read once another read has ended.
    waiting_for_reads: BTreeSet<TopicIdPartition>,
    has_promotion: bool,
    responses: ResponseBudget,
    uncommitted_bytes: usize,
    /// The offsets of all running writes.
    uncommitted_offsets: Offset,
    throttle: Option<Throttle>,
    is_volume_full: bool,
    /// `None` while the usage is being read.
    next_volume_check: Option<MonotonicTime>,
}

impl Worker {
    pub(crate) fn new(context: Arc<Context>, mirror: Arc<MirrorImage>) -> Self {
        let now = context.now();
        Self {
            throttle: mirror.spec.bytes_per_second.map(|rate| Throttle::new(rate, now)),
            context,
            mirror,
            image: Arc::new(Image::empty()),
            partitions: BTreeMap::new(),
            dirty: BTreeSet::new(),
            timers: BTreeSet::new(),
            routes: Routes::default(),
            links: BTreeMap::new(),
            jobs: TaskSet::default(),
            running_reads: 0,
            waiting_for_reads: BTreeSet::new(),
            has_promotion: false,
            responses: ResponseBudget::default(),
            uncommitted_bytes: 0,
            uncommitted_offsets: 0,
            is_volume_full: false,
            next_volume_check: Some(now),
        }
    }

    /// Runs until the sender of `requests` is dropped.
    pub(crate) async fn run(mut self, mut requests: mpsc::Receiver<ReportRequest>) {
        let mut applied = self.context.parts.replicas.metadata.applied();
        applied.mark_changed();
        loop {
            let pause =
                self.work().map(|until| Duration::from_millis(until.millis_since(self.context.now()).max(1) as u64));
            tokio::select! {
                biased;
                request = requests.recv() => match request {
                    Some(reply) => {
                        self.apply_image();
                        drop(reply.send(self.report()));
                    }
                    None => return,
                },
                Ok(()) = applied.changed() => self.apply_image(),
                Some(event) = self.jobs.join_next() => {
                    let mut next = Some(event);
                    while let Some(event) = next {
                        self.handle(event.expect("no job of a mirror panics"));
                        next = self.jobs.try_join_next();
                    }
                }
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
        }
    }

    /// Starts all work that is due, and returns when more of it will be.
    fn work(&mut self) -> Option<MonotonicTime> {
        let now = self.context.now();
        while let Some(&(time, key)) = self.timers.first().filter(|(time, _)| *time <= now) {
            self.timers.remove(&(time, key));
            self.dirty.insert(key);
        }
        while let Some(key) = self.dirty.pop_first() {
            self.visit(key, now);
        }
        while self.running_reads < MAX_RUNNING_READS
            && let Some(key) = self.waiting_for_reads.pop_first()
        {
            self.visit(key, now);
        }
        let timers = [self.check_volume(now), self.refresh_routes(now), self.start_links(now)];
        timers.into_iter().flatten().chain(self.timers.first().map(|(time, _)| *time)).min()
    }

    fn handle(&mut self, event: Event) {
        let now = self.context.now();
        match event {
            Event::Routes(result) => self.on_routes(*result, now),
            Event::Link(result) => self.on_link(*result, now),
            Event::Volume { is_full } => {
                (self.is_volume_full, self.next_volume_check) =
                    (is_full, Some(MonotonicTime(now.0 + VOLUME_INTERVAL_MS)));
            }
            Event::LastBatch(target, outcome) => {
                self.running_reads -= 1;
                self.with_copier(target, |copier| copier.on_last_batch(outcome, now));
            }
            Event::Written(target, address, (bytes, offsets), outcome) => {
                self.uncommitted_bytes -= bytes;
                self.uncommitted_offsets -= offsets;
                if let Some(link) = address.and_then(|address| self.links.get_mut(&address)) {
                    link.end_write();
                }
                self.with_copier(target, |copier| copier.on_written(outcome, now));
            }
            Event::Deleted(target, has_succeeded) => {
                let led = self.partitions.get_mut(&target.key);
                if let Some(led) = led.filter(|led| led.copier.leader_epoch() == target.leader_epoch) {
                    led.copier.on_deleted(has_succeeded, now);
                    self.dirty.insert(target.key);
                }
            }
        }
    }

    /// Passes an event to a copier, unless it has started over since. A new failure or warning is logged.
    fn with_copier(&mut self, target: Target, event: impl FnOnce(&mut PartitionCopier)) {
        self.dirty.insert(target.key);
        let Some(led) = self.partitions.get_mut(&target.key).filter(|led| led.target(target.key) == target) else {
            return;
        };
        let find = |copier: &PartitionCopier, reasons: &[Reason]| {
            copier.problems().find(|problem| reasons.contains(&problem.reason)).cloned()
        };
        let had_failed = find(&led.copier, &Reason::FAILURES).is_some();
        let had_warned = find(&led.copier, &[Reason::MayMissDeletions]).is_some();
        event(&mut led.copier);
        let (mirror, topic, partition) = (&self.mirror.name, &*led.name, target.key.partition);
        if let Some(problem) = find(&led.copier, &Reason::FAILURES).filter(|_| !had_failed) {
            tracing::warn!(
                mirror, topic, partition, reason = ?problem.reason, cause = problem.message(),
                "the source does not continue the partition; not copying it"
            );
        }
        if let Some(problem) = find(&led.copier, &[Reason::MayMissDeletions]).filter(|_| !had_warned) {
            let cause = problem.message();
            tracing::warn!(mirror, topic, partition, cause, "the copy may keep keys that the source lacks; copying on");
        }
    }

    fn check_volume(&mut self, now: MonotonicTime) -> Option<MonotonicTime> {
        if self.partitions.is_empty() || self.mirror.spec.is_paused {
            return None;
        }
        if self.next_volume_check.take_if(|time| *time <= now).is_some() {
            let replicas = Arc::clone(&self.context.parts.replicas);
            self.jobs.spawn(async move {
                let usage = on_blocking_thread(move || replicas.volume_usage()).await;
                Event::Volume { is_full: usage.is_some_and(|(used, total)| used > total / 100 * MAX_VOLUME_PERCENT) }
            });
        }
        self.next_volume_check
    }

    /// The replica and the state of its log, if it leads in the copier's epoch.
    fn log_of(&self, key: TopicIdPartition) -> Option<(Arc<Replica>, LocalLog)> {
        let replica = self.context.parts.replicas.replica(key)?;
        let log = self.read_log(&replica, self.partitions.get(&key)?)?;
        Some((replica, log))
    }

    fn read_log(&self, replica: &Replica, led: &Led) -> Option<LocalLog> {
        let position = replica.mirror_position(led.copier.leader_epoch()).ok()?;
        Some(LocalLog {
            log_start: position.log_start,
            log_end: position.log_end,
            high_watermark: position.high_watermark,
            last_stable_offset: position.last_stable_offset,
            open_transactions: position.open_transactions,
            producers: position.producers,
            has_enough_replicas: position.has_enough_replicas,
            is_volume_full: self.is_volume_full,
        })
    }

    fn apply_image(&mut self) {
        let image = self.context.parts.replicas.image();
        let earlier = std::mem::replace(&mut self.image, Arc::clone(&image));
        self.note_promotions();
        for id in image.topics_changed_since(&earlier) {
            // The list may contain all topics even if none has changed, and each poll gets here.
            if image.topic_by_id(id).zip(earlier.topic_by_id(id)).is_some_and(|(now, was)| Arc::ptr_eq(now, was)) {
                continue;
            }
            let topic =
                image.topic_by_id(id).filter(|topic| self.mirror.spec.topics.matches_topic(topic.name.as_str()));
            let mirrored = topic.and_then(|topic| topic.mirror.as_deref());
            let mirrored =
                mirrored.filter(|mirrored| mirrored.mirror_id == self.mirror.id && mirrored.state.is_read_only());
            if let Some((topic, mirrored)) = topic.zip(mirrored) {
                self.apply_topic(topic, mirrored);
                continue;
            }
            let range =
                TopicIdPartition { topic: id, partition: 0 }..=TopicIdPartition { topic: id, partition: i32::MAX };
            for key in self.partitions.range(range).map(|(key, _)| *key).collect::<Vec<_>>() {
                self.remove(key);
            }
        }
    }

    fn apply_topic(&mut self, topic: &TopicImage, mirrored: &MirroredTopic) {
        let setting = |name: &str| mirrored.settings.get(name).map(String::as_str);
        // Kafka's default, for a source that hides the setting.
        let tombstone_retention_ms =
            setting("delete.retention.ms").and_then(|value| value.parse().ok()).unwrap_or(86_400_000);
        for (index, partition) in (0..).zip(&topic.partitions) {
            let key = TopicIdPartition { topic: topic.id, partition: index };
            let is_led = partition.leader == Some(self.context.parts.broker_id);
            if self
                .partitions
                .get(&key)
                .is_some_and(|led| !is_led || led.copier.leader_epoch() != partition.leader_epoch)
            {
                self.remove(key);
            }
            if !is_led {
                continue;
            }
            let rules = CopyRules {
                state: mirrored.state,
                tombstone_retention_ms,
                started_ms: mirrored.started_ms,
                synced_ms: mirrored.synced_ms,
                deletion_delay_ms: millis(self.context.timings().deletion_delay),
                failure: mirrored.failures.get(&index).and_then(|name| Reason::failure(name)),
                is_warning_stored: mirrored.may_miss_deletions.contains(&index),
            };
            let led = self.partitions.entry(key).or_insert_with(|| {
                Box::new(Led {
                    copier: PartitionCopier::new(partition.leader_epoch, rules.clone(), self.context.planted),
                    name: topic.name.as_str().into(),
                    source_topic_id: mirrored.source_topic_id,
                    counts_as_load: false,
                    route: None,
                    listed_epoch: -1,
                    since: self.context.now(),
                    wanted: None,
                    wake_up: None,
                })
            });
            led.counts_as_load = mirrored.state == MirrorState::Mirroring;
            led.copier.set_rules(rules);
            if led.route.is_none() {
                self.routes.refresh_soon();
            }
            self.dirty.insert(key);
        }
    }

    fn remove(&mut self, key: TopicIdPartition) {
        self.set_wanted(key, None);
        self.set_wake_up(key, None);
        self.partitions.remove(&key);
    }

    fn set_wake_up(&mut self, key: TopicIdPartition, time: Option<MonotonicTime>) {
        let Some(led) = self.partitions.get_mut(&key) else { return };
        if let Some(earlier) = std::mem::replace(&mut led.wake_up, time) {
            self.timers.remove(&(earlier, key));
        }
        self.timers.extend(time.map(|time| (time, key)));
    }

    fn report(&mut self) -> MirrorProgressResponse {
        let now = self.context.now();
        self.routes.refresh_if_older(millis(self.context.timings().discovery), now);
        // This runs for all partitions in each poll, so it searches no map for a single one of them.
        let (mut all, mut topic) = (std::mem::take(&mut self.partitions), None::<Arc<TopicReplicas>>);
        let mut partitions = Vec::with_capacity(all.len());
        for (key, led) in &mut all {
            if topic.as_ref().is_none_or(|topic| topic.id != key.topic) {
                topic = self.context.parts.replicas.topic_by_id(key.topic);
            }
            if let Some(log) = topic.as_ref().and_then(|topic| self.read_log(topic.partition(key.partition)?, led)) {
                partitions.push(self.report_partition(*key, led, &log, now));
            }
        }
        self.partitions = all;
        MirrorProgressResponse { revision: self.mirror.revision, partitions }
    }

    fn report_partition(
        &mut self,
        key: TopicIdPartition,
        led: &mut Led,
        log: &LocalLog,
        now: MonotonicTime,
    ) -> PartitionProgress {
        let link = led.route.as_ref().and_then(|route| self.links.get(&route.address));
        if let Some((wanted, first_request)) =
            led.wanted.filter(|(wanted, _)| Some(wanted.plan) == led.copier.fetch_plan())
            && wanted.plan.is_copying()
            && let Some(asked) = link.and_then(|link| link.confirmed_since(first_request))
        {
            led.copier.on_unchanged(asked, now);
        }
        let attempt = led.copier.attempt();
        let report = led.copier.report(log, now);
        if attempt != led.copier.attempt() {
            self.dirty.insert(key);
        }
        let unrouted = self
            .routes
            .problem()
            .filter(|_| led.route.is_none() && report.failure.is_none() && !report.has_passed_check);
        let throttled = || link.filter(|_| led.wanted.is_some())?.quota_problem(now);
        let others: Option<Problem> = (unrouted.cloned().or_else(throttled))
            .or_else(|| led.copier.silent_problem(now))
            .or_else(|| self.routes.doubt(now).filter(|_| report.failure.is_none()));
        let (warnings, own): (Vec<_>, Vec<_>) =
            led.copier.problems().partition(|problem| problem.reason == Reason::MayMissDeletions);
        let problems = others.iter().chain(own).take(2 - warnings.len()).chain(warnings);
        PartitionProgress {
            topic_id: key.topic.0,
            partition: key.partition,
            leader_epoch: report.leader_epoch,
            high_watermark: report.high_watermark,
            source_high_watermark: report.source_high_watermark.unwrap_or(-1),
            sync_age_ms: report.sync_age_ms.unwrap_or(-1),
            complete_for_ms: report.complete_for_ms.unwrap_or(-1),
            has_open_transaction: report.has_open_transaction,
            has_passed_check: report.has_passed_check,
            problems: problems.map(|problem| wire_problem(problem, key.partition)).collect(),
        }
    }
}
