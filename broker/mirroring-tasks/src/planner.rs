// SPDX-License-Identifier: Apache-2.0
//! The planner of one mirror, which runs beside the active controller.
//!
//! It has three loops. `discovery` follows the source's topics, `groups` copies offsets, and this file polls the leaders and ends
//! checks, first copies and promotions. A new planner starts from the metadata alone.

mod discovery;
mod groups;
mod hidden_offsets;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use odradek_metadata::{AdvanceMirror, Image, MirrorImage, MirrorState, MirrorStep};
use odradek_mirroring::{PartitionReport, Problem, Progress, Reason, Reports, SyncPoint, copied_topics};
use odradek_model::{BrokerId, MonotonicTime, TopicId};
use odradek_peers::PeerLane;
use odradek_platform::task_set::TaskSet;
use odradek_wire::messages::{MirrorDescription, MirrorProblem, MirroredGroupDescription, MirroredTopicDescription};
use odradek_wire::private::{MirrorProgressRequest, MirrorProgressResponse, PartitionProgress};
use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc, oneshot, watch};
use tokio::time::{sleep, timeout};

pub(crate) use self::discovery::preview;
use crate::context::{Context, millis};
use crate::description::{self, MAX_TOPIC_PROBLEMS, wire_problem};
use crate::worker::ReportRequest;

/// The pause of each loop while a user is waiting for a check, a promotion or a short first copy.
const SHORT_PAUSE: Duration = Duration::from_millis(250);
/// How long a broker may take for its report. A broker that misses it only holds back the sync point.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);
/// The steps of one command. Each has at most a few records for each partition of its topic, and the controller rejects those that
/// do not fit into its batch, so that they are sent again.
const MAX_STEPS: usize = 200;

/// What the planner knows beyond the metadata. Each map has at most one entry for each listed or mirrored topic.
#[derive(Debug)]
struct State {
    progress: Progress,
    /// The last sync point that covered a topic, and the sync point of the last poll.
    shown_sync_point: Option<SyncPoint>,
    sync_point: Option<SyncPoint>,
    partition_problems: BTreeMap<TopicId, Vec<MirrorProblem>>,
    has_polled: bool,
    /// Whether the source was asked for its topics, with or without success.
    has_discovered: bool,
    /// The pause between two regular listings, which grows with their size.
    listing_pause: Duration,
    source_problem: Option<Problem>,
    topic_problems: BTreeMap<String, Problem>,
    groups: Vec<MirroredGroupDescription>,
    groups_problem: Option<Problem>,
}

#[derive(Debug)]
pub(crate) struct Planner {
    context: Arc<Context>,
    /// The mirror when the planner started. A new revision gets a new planner.
    mirror: Arc<MirrorImage>,
    /// The worker of this broker.
    worker: mpsc::Sender<ReportRequest>,
    state: Mutex<State>,
    /// Changes after each poll.
    polls: watch::Sender<()>,
    /// End the pauses of the three loops.
    wake_polling: Notify,
    wake_discovery: Notify,
    wake_groups: Notify,
    /// Notified after each listing of the source's topics.
    listed: Notify,
}

/// Asks the worker of this broker for its report.
pub(crate) async fn ask_worker(worker: &mpsc::Sender<ReportRequest>) -> Option<MirrorProgressResponse> {
    let (reply, response) = oneshot::channel();
    worker.try_send(reply).ok()?;
    timeout(REPORT_TIMEOUT, response).await.ok()?.ok()
}

impl Planner {
    pub(crate) fn new(context: Arc<Context>, mirror: Arc<MirrorImage>, worker: mpsc::Sender<ReportRequest>) -> Self {
        let timings = context.timings();
        let state = State {
            progress: Progress::new(millis(timings.quiet), millis(timings.unlisted), context.planted, context.now()),
            shown_sync_point: None,
            sync_point: None,
            partition_problems: BTreeMap::new(),
            has_polled: false,
            has_discovered: mirror.spec.is_paused,
            listing_pause: timings.discovery,
            source_problem: None,
            topic_problems: BTreeMap::new(),
            groups: Vec::new(),
            groups_problem: None,
        };
        Self {
            context,
            mirror,
            worker,
            state: Mutex::new(state),
            polls: watch::Sender::new(()),
            wake_polling: Notify::new(),
            wake_discovery: Notify::new(),
            wake_groups: Notify::new(),
            listed: Notify::new(),
        }
    }

    /// Runs until it is dropped.
    pub(crate) async fn run(&self) {
        let with_source = async {
            if self.mirror.spec.is_paused {
                return;
            }
            let source = loop {
                match self.context.source_of(&self.mirror).await {
                    Ok(source) => break source,
                    Err(problem) => self.set_source_problem(Some(problem)),
                }
                sleep(self.context.timings().discovery).await;
            };
            tokio::join!(biased; self.follow_topics(source.clone()), self.copy_groups(source));
        };
        tokio::join!(biased; self.poll_leaders(), with_source);
    }

    /// Makes the planner look at metadata that an administrator has changed.
    pub(crate) fn wake(&self) {
        self.wake_polling.notify_one();
    }

    /// The newest metadata, and the mirror in it.
    fn current(&self) -> (Arc<Image>, Arc<MirrorImage>) {
        let image = self.context.parts.replicas.image();
        let mirror = image.mirror_by_id(self.mirror.id).filter(|mirror| mirror.revision == self.mirror.revision);
        let mirror = Arc::clone(mirror.unwrap_or(&self.mirror));
        (image, mirror)
    }

    fn set_source_problem(&self, problem: Option<Problem>) {
        let mut state = self.state.lock();
        let (mirror, reason) =
            (&self.mirror.name, |problem: &Option<Problem>| problem.as_ref().map(|problem| problem.reason));
        match &problem {
            _ if reason(&problem) == reason(&state.source_problem) => {}
            Some(problem) => {
                tracing::warn!(mirror, cause = problem.message(), "cannot list the topics of the source; retrying");
            }
            None => tracing::info!(mirror, "the source lists the mirror's topics again"),
        }
        (state.source_problem, state.has_discovered) = (problem, true);
    }

    /// Sends steps to the controller, and waits until this broker has applied them. The result has one entry for each step.
    async fn advance(&self, steps: Vec<MirrorStep>) -> Vec<Result<(), String>> {
        let mut results = Vec::with_capacity(steps.len());
        for steps in steps.chunks(MAX_STEPS) {
            let command =
                AdvanceMirror { mirror_id: self.mirror.id, revision: self.mirror.revision, steps: steps.to_vec() };
            match self.context.parts.controller.execute(command).await {
                Ok(committed) => {
                    self.context.parts.replicas.metadata.wait_until_applied(committed.end).await;
                    results.extend(committed.reply);
                }
                Err(error) => results.extend(steps.iter().map(|_| Err(error.to_string()))),
            }
        }
        results
    }

    async fn poll_leaders(&self) {
        let timings = self.context.timings();
        let (mut stored, mut stored_topics) = (self.context.now(), BTreeSet::new());
        let mut pause = SHORT_PAUSE;
        loop {
            let (polled, polled_ms) = (self.context.now(), self.context.parts.clock.now_ms());
            let (steps, sync_point, is_awaited) = self.take_reports(&self.collect_reports().await, polled);
            self.polls.send_replace(());
            let has_steps = !steps.is_empty();
            for (step, result) in steps.iter().zip(self.advance(steps.clone()).await) {
                match (step, result) {
                    (MirrorStep::EndPromotion { topic, .. }, Ok(())) => {
                        tracing::info!(mirror = self.mirror.name, %topic, "promoted a mirrored topic; it is writable now");
                    }
                    (MirrorStep::EndCheck { .. }, Ok(())) => self.wake_discovery.notify_one(),
                    _ => {}
                }
            }
            let is_due = polled.millis_since(stored) >= millis(timings.store_sync_point);
            if let Some(point) =
                sync_point.filter(|point| !point.topics.is_empty() && (is_due || stored_topics.is_empty()))
            {
                let at_ms = polled_ms - polled.millis_since(point.at);
                let topics: Vec<_> = point.topics.iter().copied().collect();
                let steps =
                    topics.chunks(1_000).map(|topics| MirrorStep::StoreSyncPoint { at_ms, topics: topics.to_vec() });
                for step in steps {
                    self.advance(vec![step]).await;
                }
                (stored, stored_topics) = (polled, point.topics);
            }
            // A report takes time for each partition, so the polls become rare unless something is about to end.
            let longest = if is_awaited { SHORT_PAUSE } else { self.state.lock().listing_pause * 2 };
            pause = if has_steps { SHORT_PAUSE } else { pause * 2 }.min(longest);
            tokio::select! {
                biased;
                () = self.wake_polling.notified() => {
                    pause = SHORT_PAUSE / 2;
                    sleep(SHORT_PAUSE / 5).await;
                }
                // The sync point is never later than the listing, so it can advance now.
                () = self.listed.notified() => {}
                () = sleep(pause) => {}
            }
        }
    }

    /// The reports of all brokers that respond in time, and that work with the current settings.
    async fn collect_reports(&self) -> Vec<MirrorProgressResponse> {
        let (image, mirror) = self.current();
        let partitions = copied_topics(&image, &mirror).flat_map(|(topic, _)| topic.partitions.iter());
        let mut leaders = BTreeSet::<BrokerId>::new();
        leaders.extend(partitions.filter_map(|partition| partition.leader));
        let mut calls = TaskSet::default();
        for leader in leaders {
            let (context, worker) = (Arc::clone(&self.context), self.worker.clone());
            let request = MirrorProgressRequest { mirror_id: mirror.id.0 };
            calls.spawn(async move {
                if leader == context.parts.broker_id {
                    return ask_worker(&worker).await;
                }
                context.parts.peers.call(leader, PeerLane::MirrorProgress, &request, REPORT_TIMEOUT).await.ok()
            });
        }
        let mut reports = Vec::new();
        while let Some(response) = calls.join_next().await {
            reports.extend(
                response.expect("a call does not panic").filter(|response| response.revision == mirror.revision),
            );
        }
        reports
    }

    /// Returns the steps, the sync point, and whether a user is waiting for a check or a promotion.
    fn take_reports(
        &self,
        received: &[MirrorProgressResponse],
        polled: MonotonicTime,
    ) -> (Vec<MirrorStep>, Option<SyncPoint>, bool) {
        let (image, mirror) = self.current();
        let (mut reports, mut problems) = (Reports::new(), BTreeMap::<TopicId, Vec<MirrorProblem>>::new());
        let of_one_topic = |one: &PartitionProgress, next: &PartitionProgress| one.topic_id == next.topic_id;
        for partitions in received.iter().flat_map(|response| response.partitions.chunk_by(of_one_topic)) {
            let Some(topic) = image.topic_by_id(TopicId(partitions[0].topic_id)) else { continue };
            let reports = reports.entry(topic.id).or_insert_with(|| vec![None; topic.partitions.len()]);
            for progress in partitions {
                let Ok(index) = usize::try_from(progress.partition) else { continue };
                if topic.partitions.get(index).is_some_and(|partition| partition.leader_epoch == progress.leader_epoch)
                {
                    reports[index] = Some(report_of(progress));
                    if !progress.problems.is_empty() {
                        problems.entry(topic.id).or_default().extend_from_slice(&progress.problems);
                    }
                }
            }
        }
        problems.values_mut().for_each(keep_most_important);
        let mut state = self.state.lock();
        state.progress.set_reports(reports, polled);
        let steps = state.progress.steps(&image, &mirror, self.context.now());
        let sync_point = state.progress.sync_point(&image, &mirror);
        if let Some(point) = &sync_point {
            let earlier = state.shown_sync_point.as_ref().map(|earlier| earlier.at);
            // Without a covered topic, nothing is known about any later moment.
            let at = if point.topics.is_empty() { earlier } else { Some(point.at) };
            state.shown_sync_point = at.map(|at| SyncPoint { at, topics: point.topics.clone() });
        }
        (state.sync_point, state.partition_problems, state.has_polled) = (sync_point.clone(), problems, true);
        if state.progress.awaiting_groups().next().is_some() {
            self.wake_groups.notify_one();
            self.wake_discovery.notify_one();
        }
        let is_awaited = copied_topics(&image, &mirror).any(|(_, mirrored)| {
            matches!(mirrored.state, MirrorState::Checking(_) | MirrorState::Promoting) && mirrored.failures.is_empty()
        });
        (steps, sync_point, is_awaited && state.source_problem.is_none())
    }

    /// Describes the mirror with all that the planner knows. `None` if it was deleted.
    pub(crate) fn describe(&self) -> Option<MirrorDescription> {
        let (image, mirror) = self.current();
        let stored = description::stored(&image, &mirror.name, self.context.parts.clock.now_ms());
        let mut description = stored.filter(|description| description.id == mirror.id.0)?;
        let state = self.state.lock();
        description.has_progress = state.has_polled && state.has_discovered;
        description.problems =
            state.source_problem.iter().chain(&state.groups_problem).map(|problem| wire_problem(problem, -1)).collect();
        description.groups.clone_from(&state.groups);
        if let Some(point) = &state.shown_sync_point {
            description.sync_point_age_ms = self.context.now().millis_since(point.at);
        }
        for described in &mut description.topics {
            describe_topic(&state, &image, described);
        }
        let known: BTreeSet<String> = description.topics.iter().map(|topic| topic.name.to_string()).collect();
        for (name, problem) in state.topic_problems.iter().filter(|(name, _)| !known.contains(*name)) {
            let listed = state.progress.listing().and_then(|listing| listing.topics.get(name));
            description.topics.push(description::skipped_topic(
                name,
                listed.map_or(0, |topic| topic.partitions),
                problem,
            ));
        }
        description.topics.sort_by(|one, other| (*one.name).cmp(&other.name));
        Some(description)
    }
}

fn describe_topic(state: &State, image: &Image, described: &mut MirroredTopicDescription) {
    let Some((topic, mirrored)) =
        image.topic(&described.name).and_then(|topic| Some((topic, topic.mirror.as_deref()?)))
    else {
        return;
    };
    let is_copied = described.is_read_only() && *described.state != *MirroredTopicDescription::STOPPED;
    if is_copied {
        let summary = state.progress.summary(topic, mirrored.state);
        (described.lag, described.waits_for) =
            (summary.lag.unwrap_or(-1), summary.waits_for.unwrap_or_default().into());
        if let Some(point) = &state.shown_sync_point {
            described.is_in_sync_point = point.topics.contains(&topic.id);
        }
        // A leader's own words are more precise than the stored reason.
        let reported = state.partition_problems.get(&topic.id).map_or(&[][..], Vec::as_slice);
        described.problems.retain(|stored| {
            let is_alike = |problem: &MirrorProblem| {
                problem.reason == stored.reason || (problem.is_failure() && stored.is_failure())
            };
            !reported.iter().any(|problem| problem.partition == stored.partition && is_alike(problem))
        });
        described.problems.extend_from_slice(reported);
    }
    described.problems.extend(state.topic_problems.get(&*described.name).map(|problem| wire_problem(problem, -1)));
    keep_most_important(&mut described.problems);
}

fn keep_most_important(problems: &mut Vec<MirrorProblem>) {
    problems.sort_by_key(|problem| (!problem.is_failure(), problem.is_warning(), problem.partition));
    problems.truncate(MAX_TOPIC_PROBLEMS);
}

fn report_of(progress: &PartitionProgress) -> PartitionReport {
    let known = |value: i64| (value >= 0).then_some(value);
    // A worker that only cannot find the right cluster has no failure of its own.
    let mut failures = progress.problems.iter().filter_map(|problem| Reason::failure(&problem.reason));
    PartitionReport {
        leader_epoch: progress.leader_epoch,
        high_watermark: progress.high_watermark,
        source_high_watermark: known(progress.source_high_watermark),
        sync_age_ms: known(progress.sync_age_ms),
        complete_for_ms: known(progress.complete_for_ms),
        has_open_transaction: progress.has_open_transaction,
        has_passed_check: progress.has_passed_check,
        failure: failures.find(|reason| *reason != Reason::SourceChanged),
        may_miss_deletions: progress
            .problems
            .iter()
            .any(|problem| *problem.reason == *MirrorProblem::MAY_MISS_DELETIONS),
    }
}
