// SPDX-License-Identifier: Apache-2.0
//! A *link* fetches from one broker of the source, with one request at a time.
//!
//! A partition leaves its link's session while its last response is not committed. So a slow follower delays only its own
//! partitions, and at most one response of each partition is uncommitted.

use std::sync::Arc;

use odradek_mirroring::{FetchPlan, PartitionCopier, Problem, Reason};
use odradek_model::{MonotonicTime, Offset, TopicIdPartition};
use odradek_wire::Text;
use odradek_wire::messages::{EARLIEST_TIMESTAMP, LATEST_TIMESTAMP};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{Event, Led, Target, Worker};
use crate::session::{Changes, FetchOutcomes, Outcome, Session, Wanted};
use crate::source::{MAX_FETCH_RESPONSE_BYTES, Source};

/// How long the source may hold a fetch without records. A partition that joins the session waits at most as long.
const IDLE_WAIT_MS: i32 = 500;
/// How long a link waits for its writes before it fetches without their partitions, and how long the source may hold that fetch.
const WRITE_WAIT_MS: i32 = 50;
/// No fetch begins while the worker's uncommitted batches are larger. With the [`ResponseBudget`], this bounds its memory.
const MAX_UNCOMMITTED_BYTES: usize = 64 << 20;
/// The size of the [`ResponseBudget`]: eight full responses, or the largest possible one.
const MAX_RESPONSES_BYTES: usize = 128 << 20;
const _: () = assert!(MAX_RESPONSES_BYTES >= MAX_FETCH_RESPONSE_BYTES);
/// The longest `throttle_time_ms` that is obeyed.
const MAX_THROTTLE_MS: i32 = 30_000;
/// After this time, it is reported that the source's quota rejects all fetches. Kafka measures a quota over 11 s.
const QUOTA_TIMEOUT_MS: i64 = 30_000;
/// The pause after a response that was of no use, and after which the source may respond at once in the same way.
const USELESS_RESPONSE_PAUSE_MS: i32 = 20;

/// The memory that all links share for large responses. A source may have 256 brokers, which may all respond at once.
pub(super) struct ResponseBudget {
    free: Arc<Semaphore>,
    /// The shares of the responses that have arrived. They return only while the uncommitted batches are below their limit.
    held: Vec<OwnedSemaphorePermit>,
}

impl Default for ResponseBudget {
    fn default() -> Self {
        Self { free: Arc::new(Semaphore::new(MAX_RESPONSES_BYTES)), held: Vec::new() }
    }
}

/// An offset that ListOffsets returns.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Question {
    LogStart,
    HighWatermark,
}

/// What a link does in one job.
enum Job {
    /// Asks for these partitions, each with its name and its leader epoch at the source.
    Ask(Question, Vec<(Text, i32, i32)>),
    /// Fetches with these changes and this maximum wait.
    Fetch(Changes, i32),
}

#[derive(Default)]
pub(super) struct Link {
    /// `None` without a connection, and while a job has it.
    session: Option<Session>,
    is_running: bool,
    changes: Changes,
    questions: Vec<(Question, Target, (Text, i32, i32))>,
    /// Whether the last job has asked questions.
    has_asked: bool,
    /// The number of fetches that have begun.
    requests: u64,
    /// The number of the last successful fetch, and when it began.
    confirmed: Option<(u64, MonotonicTime)>,
    /// Since when the source has rejected each fetch because of its quota.
    throttled_since: Option<MonotonicTime>,
    writes: usize,
    responded: Option<MonotonicTime>,
    not_before: Option<MonotonicTime>,
}

pub(super) struct LinkResult {
    address: Arc<str>,
    asked: MonotonicTime,
    questions: Vec<(Question, Target)>,
    outcome: Result<Exchange, Problem>,
}

struct Exchange {
    session: Session,
    answers: Vec<Result<Offset, Problem>>,
    /// `None` if the job has only asked questions.
    fetched: Option<FetchOutcomes>,
}

impl Link {
    pub(super) fn begin_write(&mut self) {
        self.writes += 1;
    }

    pub(super) fn end_write(&mut self) {
        self.writes = self.writes.saturating_sub(1);
    }

    /// When the last successful fetch began, if it was the one with this number or a later one.
    pub(super) fn confirmed_since(&self, first_request: u64) -> Option<MonotonicTime> {
        self.confirmed.filter(|(number, _)| *number >= first_request).map(|(_, asked)| asked)
    }

    /// Kafka returns nothing instead of a response that exceeds the quota, so one large batch can stop all partitions of a link.
    pub(super) fn quota_problem(&self, now: MonotonicTime) -> Option<Problem> {
        let waited_ms = now.millis_since(self.throttled_since?);
        (waited_ms >= QUOTA_TIMEOUT_MS).then(|| {
            let cause = format!("the source's quota has rejected all fetches for {} s", waited_ms / 1000);
            let advice = "Raise consumer_byte_rate for the mirror there, to at least a fifth of the largest batch";
            Problem::new(Reason::SourceUnavailable, format!("{cause}. {advice}"))
        })
    }

    fn note_quota(&mut self, fetched: &FetchOutcomes, now: MonotonicTime) {
        let is_throttled = fetched.is_rejected && fetched.throttle_time_ms > 0;
        self.throttled_since = is_throttled.then(|| self.throttled_since.unwrap_or(now));
    }

    /// The next job, and the copiers that wait for its answers. A request may name a partition only once, so it has one kind of question.
    /// Questions and fetches take turns, so that neither can hold back the other.
    fn take_job(&mut self, may_fetch: bool) -> (Job, Vec<(Question, Target)>) {
        let first = self.questions.first().filter(|_| !(self.has_asked && may_fetch));
        self.has_asked = first.is_some();
        let Some(&(kind, ..)) = first else {
            self.requests += 1;
            let max_wait_ms = if self.writes > 0 { WRITE_WAIT_MS } else { IDLE_WAIT_MS };
            return (Job::Fetch(std::mem::take(&mut self.changes), max_wait_ms), Vec::new());
        };
        let taken = self.questions.extract_if(.., |(question, ..)| *question == kind);
        let (questions, partitions) =
            taken.map(|(question, target, partition)| ((question, target), partition)).unzip();
        (Job::Ask(kind, partitions), questions)
    }

    fn has_partitions(&self) -> bool {
        match &self.session {
            Some(session) => session.has_partitions(&self.changes),
            None => self.changes.values().any(Option::is_some),
        }
    }
}

impl Worker {
    /// Puts a partition into the next fetch of its link, or takes it out.
    pub(super) fn set_wanted(&mut self, key: TopicIdPartition, plan: Option<FetchPlan>) {
        let Some(led) = self.partitions.get_mut(&key) else { return };
        let Some(route) = &led.route else { return };
        let wanted = plan.map(|plan| Wanted { key, plan, source_epoch: route.leader_epoch });
        if wanted != led.wanted.map(|(wanted, _)| wanted) {
            let link = self.links.entry(Arc::clone(&route.address)).or_default();
            link.changes.insert(route.key, wanted);
            led.wanted = wanted.map(|wanted| (wanted, link.requests + 1));
        }
    }

    pub(super) fn ask(&mut self, question: Question, target: Target, now: MonotonicTime) {
        let led = &self.partitions[&target.key];
        let Some(route) = &led.route else {
            let problem = Problem::new(Reason::SourceUnavailable, "the partition has no leader at the source");
            return self.with_copier(target, |copier| copier.on_error(problem, now));
        };
        let partition = (led.name.clone(), route.key.partition, route.leader_epoch);
        let link = self.links.entry(Arc::clone(&route.address)).or_default();
        link.questions.push((question, target, partition));
    }

    pub(super) fn drop_unused_links(&mut self) {
        let routes = || self.partitions.values().filter_map(|led| led.route.as_ref());
        self.links.retain(|address, link| link.is_running || routes().any(|route| route.address == *address));
    }

    /// Starts a job for each link that has work and may do it, and returns when another one may.
    pub(super) fn start_links(&mut self, now: MonotonicTime) -> Option<MonotonicTime> {
        let has_room = self.uncommitted_bytes < MAX_UNCOMMITTED_BYTES;
        if has_room {
            self.responses.held.clear();
        }
        let source = self.routes.source()?;
        let throttled = self.throttle.as_mut().and_then(|throttle| throttle.wait_until(now));
        let mut idle: Vec<_> = self.links.iter_mut().filter(|(_, link)| !link.is_running).collect();
        idle.sort_by_key(|(_, link)| link.responded);
        let mut next = Vec::new();
        for (address, link) in idle {
            let writes_awaited =
                link.responded.filter(|_| link.writes > 0).map(|time| MonotonicTime(time.0 + i64::from(WRITE_WAIT_MS)));
            let not_before =
                [throttled, link.not_before, writes_awaited].into_iter().flatten().max().filter(|time| now < *time);
            let wants_fetch = link.has_partitions() && has_room;
            // The copiers that have started over since they asked would name their partitions twice.
            let is_current =
                |target: &Target| self.partitions.get(&target.key).is_some_and(|led| led.target(target.key) == *target);
            link.questions.retain(|(_, target, _)| is_current(target));
            if link.questions.is_empty() && (!wants_fetch || not_before.is_some()) {
                next.extend(not_before.filter(|_| wants_fetch));
                continue;
            }
            let (job, questions) = link.take_job(wants_fetch && not_before.is_none());
            link.is_running = true;
            let (source, session, address) = (source.clone(), link.session.take(), Arc::clone(address));
            let budget = Arc::clone(&self.responses.free);
            self.jobs.spawn(async move {
                let outcome = exchange(&source, &address, session, budget, job).await;
                Event::Link(Box::new(LinkResult { address, asked: now, questions, outcome }))
            });
        }
        next.into_iter().min()
    }

    pub(super) fn on_link(
        &mut self,
        LinkResult { address, asked, questions, outcome }: LinkResult,
        now: MonotonicTime,
    ) {
        let link = self.links.get_mut(&address).expect("a running link is kept");
        (link.is_running, link.responded) = (false, Some(now));
        let Exchange { mut session, answers, fetched } = match outcome {
            Ok(exchange) => exchange,
            Err(problem) => return self.on_lost_link(&address, &problem, now),
        };
        self.responses.held.extend(session.connection.take_reservation());
        link.session = Some(session);
        if let Some(fetched) = fetched {
            let pause_ms = fetched.throttle_time_ms.clamp(0, MAX_THROTTLE_MS);
            link.not_before = Some(MonotonicTime(now.0 + i64::from(pause_ms)));
            link.note_quota(&fetched, now);
            if !fetched.is_rejected {
                link.confirmed = Some((link.requests, asked));
            }
            if let Some(throttle) = &mut self.throttle {
                throttle.record(fetched.bytes, now);
            }
            let mut has_progress = false;
            for (wanted, outcome) in fetched.partitions {
                has_progress |= self.on_outcome(wanted, outcome, asked, now);
            }
            if !has_progress && now.millis_since(asked) < i64::from(USELESS_RESPONSE_PAUSE_MS) {
                let link = self.links.get_mut(&address).expect("only new routes remove a link");
                link.not_before =
                    link.not_before.max(Some(MonotonicTime(asked.0 + i64::from(USELESS_RESPONSE_PAUSE_MS))));
            }
        }
        for ((question, target), outcome) in questions.into_iter().zip(answers) {
            if outcome.is_err() {
                self.routes.refresh_soon();
            }
            self.with_copier(target, |copier| match (question, outcome) {
                (Question::HighWatermark, outcome) => copier.on_high_watermark(outcome, now),
                (Question::LogStart, Ok(log_start)) => copier.on_log_start(log_start, now),
                (Question::LogStart, Err(problem)) => copier.on_error(problem, now),
            });
        }
    }

    /// Returns whether the partition will ask for something else now.
    fn on_outcome(&mut self, wanted: Wanted, outcome: Outcome, asked: MonotonicTime, now: MonotonicTime) -> bool {
        let key = wanted.key;
        let is_current = |led: &&Led| {
            led.copier.fetch_plan() == Some(wanted.plan) && led.wanted.is_some_and(|(now, _)| now == wanted)
        };
        let Some(target) = self.partitions.get(&key).map(Box::as_ref).filter(is_current).map(|led| led.target(key))
        else {
            return false;
        };
        let Some((_, log)) = self.log_of(key) else {
            // The response is dropped, so the copier must not vouch for what it has heard before.
            self.with_copier(target, PartitionCopier::start_over);
            return true;
        };
        if matches!(outcome, Outcome::Error(_)) {
            self.routes.refresh_soon();
        }
        let now_ms = self.context.parts.clock.now_ms();
        self.with_copier(target, |copier| match outcome {
            Outcome::Response(response) => copier.on_response(response, &log, asked, (now, now_ms)),
            Outcome::OutOfRange => copier.on_out_of_range(),
            Outcome::Diverged(end_offset) => copier.on_diverging_epoch(end_offset, &log, now),
            Outcome::Error(problem) => copier.on_error(problem, now),
        });
        self.partitions[&key].copier.fetch_plan() != Some(wanted.plan)
    }

    /// The source may have been restored meanwhile, so each partition of the link is compared again.
    fn on_lost_link(&mut self, address: &Arc<str>, problem: &Problem, now: MonotonicTime) {
        tracing::debug!(
            mirror = self.mirror.name,
            cause = problem.message(),
            "fetch from the source failed; backing off"
        );
        self.routes.refresh_soon();
        for (key, led) in &mut self.partitions {
            if led.route.as_ref().is_some_and(|route| route.address == *address) {
                led.wanted = None;
                led.copier.on_error(problem.clone(), now);
                self.dirty.insert(*key);
            }
        }
        if let Some(link) = self.links.get_mut(address) {
            *link = Link { writes: link.writes, responded: Some(now), ..Link::default() };
        }
    }
}

async fn exchange(
    source: &Source,
    address: &str,
    session: Option<Session>,
    budget: Arc<Semaphore>,
    job: Job,
) -> Result<Exchange, Problem> {
    let mut session = match session {
        Some(session) => session,
        None => Session::new(source.connect(address).await?.with_budget(budget)),
    };
    if !session.connection.is_open() {
        return Err(Problem::new(
            Reason::SourceUnavailable,
            format!("the connection to {address} has ended; connecting again"),
        ));
    }
    let (answers, fetched) = match job {
        Job::Ask(question, partitions) => {
            let timestamp = if question == Question::LogStart { EARLIEST_TIMESTAMP } else { LATEST_TIMESTAMP };
            (session.connection.list_offsets(&partitions, timestamp).await?, None)
        }
        Job::Fetch(changes, max_wait_ms) => (Vec::new(), Some(session.fetch(changes, max_wait_ms).await?)),
    };
    Ok(Exchange { session, answers, fetched })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quota_is_reported_while_it_has_rejected_all_recent_fetches() {
        let (mut link, late) = (Link::default(), MonotonicTime(QUOTA_TIMEOUT_MS));
        let throttled = FetchOutcomes { throttle_time_ms: 5_000, is_rejected: true, ..FetchOutcomes::default() };
        link.note_quota(&throttled, MonotonicTime(0));
        assert_eq!(link.quota_problem(MonotonicTime(5_000)), None);
        link.note_quota(&throttled, late);
        assert!(link.quota_problem(late).is_some_and(|problem| problem.message().contains("consumer_byte_rate")));
        link.note_quota(&FetchOutcomes::default(), late);
        assert_eq!(link.quota_problem(late), None);
    }
}
