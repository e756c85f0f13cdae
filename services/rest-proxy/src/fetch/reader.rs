// SPDX-License-Identifier: Apache-2.0
//! Waits for records at given positions, and fetches them from one leader at a time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::select_all;
use odradek_client::{Error, Fetched, Isolation, Subject};
use odradek_model::{Offset, TopicId, TopicName, TopicPartition};
use odradek_wire::ErrorCode;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep, sleep_until, timeout, timeout_at};

use super::layout::Layout;
use super::leader::{MAX_FETCHES, PENDING, RETRY_INTERVAL, WATCH_TIMEOUT, Wanted};
use super::session::{self, MAX_LAYOUT_AGE};
use crate::call::Call;
use crate::error::ApiError;

/// Size of a Fetch response, Kafka's `max.partition.fetch.bytes`. A larger first batch is returned whole.
pub(crate) const MAX_FETCH_BYTES: usize = 1 << 20;
/// Responses that an account holds at a time: a third of their memory. A broker that hangs occupies half of them.
const MAX_TURNS: usize = 2 * MAX_FETCHES;
/// How long a reader waits behind the other readers of its account.
const TURN_TIMEOUT: Duration = Duration::from_secs(10);
/// A call that does not wait for records still waits this long for a new leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);
const _: () = assert!(MAX_LAYOUT_AGE.as_secs() < WATCH_TIMEOUT.as_secs());

/// Has [`MAX_TURNS`] permits.
struct Turns(Arc<Semaphore>);

impl Default for Turns {
    fn default() -> Self {
        Self(Arc::new(Semaphore::new(MAX_TURNS)))
    }
}

/// Batches of one leader. Other readers wait for their memory, so they are converted at once.
pub(crate) struct Batches {
    pub(super) fetched: Vec<Fetched>,
    _turn: OwnedSemaphorePermit,
}

/// The result of [`Reader::next`].
pub(crate) enum Next {
    Records(Batches),
    /// The deadline has passed.
    Empty,
    /// The position is before the log start offset, or behind the end.
    OutOfRange(TopicPartition),
    /// A topic has another id than before, so its positions are void. Reported once.
    Recreated,
    /// The topic, or one of its wanted partitions, does not exist.
    Deleted(TopicName),
}

type Positions = BTreeMap<TopicPartition, Offset>;
type Layouts = BTreeMap<TopicName, Arc<Layout>>;

/// What a reader keeps between two fetches, besides its positions.
#[derive(Debug)]
pub(crate) struct Reader {
    isolation: Isolation,
    /// Whether a record that was written just before a call may be left to the next call.
    is_stream: bool,
    /// Whether records that tiered storage does not supply in time are an error.
    reports_pending: bool,
    ids: BTreeMap<TopicName, TopicId>,
    /// The first partition of the last fetch. The next one begins behind it, so that no partition excludes others.
    last: Option<TopicPartition>,
}

/// The state of one call of [`Reader::next`].
#[derive(Default)]
struct Attempts {
    fetched: BTreeSet<TopicPartition>,
    /// Partitions that are left out until `resume`.
    paused: BTreeSet<TopicPartition>,
    resume: Option<Instant>,
    /// How many of them have failed, and the last cause.
    failures: usize,
    error: Option<Error>,
}

impl Attempts {
    fn pause(&mut self, wanted: &Wanted) {
        self.paused.insert(wanted.partition());
        self.resume = Some(Instant::now() + RETRY_INTERVAL);
    }

    fn fail(&mut self, wanted: &Wanted, error: Error) {
        self.pause(wanted);
        self.fetched.remove(&wanted.partition());
        wanted.layout.mark_stale();
        (self.failures, self.error) = (self.failures + 1, Some(error));
    }
}

impl Reader {
    /// Each call finds the records that were acknowledged before it, also if it does not wait.
    pub(crate) fn new(isolation: Isolation) -> Self {
        Self { isolation, is_stream: false, reports_pending: false, ids: BTreeMap::new(), last: None }
    }

    /// Reads committed records, and sends no request of its own while it is idle.
    pub(crate) fn for_stream() -> Self {
        Self { is_stream: true, ..Self::new(Isolation::ReadCommitted) }
    }

    /// Reads committed records of one partition, for a client that takes an empty page for the end.
    pub(crate) fn for_pages() -> Self {
        Self { reports_pending: true, ..Self::new(Isolation::ReadCommitted) }
    }

    /// Says to which topic the positions of the next call belong.
    pub(crate) fn expect_id(&mut self, topic: &TopicName, id: TopicId) {
        self.ids.insert(topic.clone(), id);
    }

    /// Fetches about `max_bytes`. A retriable error means that no partition could be read. Cancel safe.
    pub(crate) async fn next(
        &mut self,
        call: &Call,
        positions: &Positions,
        max_bytes: usize,
        deadline: Instant,
    ) -> Result<Next, ApiError> {
        if positions.is_empty() {
            sleep_until(deadline).await;
            return Ok(Next::Empty);
        }
        let (mut attempts, failure_deadline) = (Attempts::default(), deadline.max(Instant::now() + LEADER_TIMEOUT));
        loop {
            let mut layouts = Layouts::new();
            match self.load_layouts(call, positions, &mut layouts).await {
                Ok(None) => {}
                Ok(Some(change)) => return Ok(change),
                Err(error) if error.is_retriable() && Instant::now() < failure_deadline => {
                    sleep(RETRY_INTERVAL).await;
                    continue;
                }
                Err(error) => return Err(error.into()),
            }
            // These get each change from here on.
            let changes: Vec<_> = layouts.values().map(|layout| Box::pin(layout.ends.changed.notified())).collect();
            let wanted = self.choose(positions, &layouts, &attempts);
            if !wanted.is_empty() {
                match self.fetch(call, &wanted, max_bytes, &mut attempts).await? {
                    Next::Empty => continue,
                    next => return Ok(next),
                }
            }
            let error = attempts.error.as_ref().filter(|_| attempts.failures == positions.len());
            let (now, end) = (Instant::now(), if error.is_some() { failure_deadline } else { deadline });
            if now >= end {
                return error.map_or(Ok(Next::Empty), |error| Err(ApiError::unavailable(error.to_string())));
            }
            self.watch(call, positions, &layouts);
            let _ = timeout_at(end.min(attempts.resume.unwrap_or(now + MAX_LAYOUT_AGE)), select_all(changes)).await;
            if attempts.resume.is_some_and(|resume| resume <= Instant::now()) {
                attempts = Attempts { fetched: attempts.fetched, ..Attempts::default() };
            }
        }
    }

    /// Returns the first topic that was deleted or recreated.
    async fn load_layouts(
        &mut self,
        call: &Call,
        positions: &Positions,
        layouts: &mut Layouts,
    ) -> Result<Option<Next>, Error> {
        // The highest partition of each topic comes first.
        for TopicPartition { topic, partition } in positions.keys().rev() {
            if layouts.contains_key(topic) {
                continue;
            }
            let mut found = session::layout(&call.caller, topic).await;
            if found.as_ref().is_ok_and(|layout| *partition >= layout.partition_count) {
                found = session::current_layout(&call.caller, topic).await;
            }
            let layout = match found {
                Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => {
                    return Ok(Some(Next::Deleted(topic.clone())));
                }
                found => found?,
            };
            if self.ids.insert(topic.clone(), layout.id).is_some_and(|id| id != layout.id) {
                return Ok(Some(Next::Recreated));
            }
            if !(0..layout.partition_count).contains(partition) {
                return Ok(Some(Next::Deleted(topic.clone())));
            }
            layouts.insert(topic.clone(), layout);
        }
        self.ids.retain(|topic, _| layouts.contains_key(topic));
        Ok(None)
    }

    /// The next partition that may have records, and all others of that kind with the same leader.
    fn choose(&mut self, positions: &Positions, layouts: &Layouts, attempts: &Attempts) -> Vec<Wanted> {
        let start = self.last.as_ref().map_or(0, |last| positions.range(..=last).count());
        let (mut wanted, mut chosen) = (Vec::new(), None);
        for (partition, &offset) in positions.iter().skip(start).chain(positions.iter().take(start)) {
            let (layout, index) = (&layouts[&partition.topic], partition.partition);
            let is_due = match layout.ends.get(self.isolation, index) {
                Some(end) if offset == end && self.is_stream => false,
                Some(end) if offset >= end => !attempts.fetched.contains(partition),
                _ => true,
            };
            let leader = layout.leader(index);
            if is_due && !attempts.paused.contains(partition) && *chosen.get_or_insert(leader) == leader {
                wanted.push(Wanted { layout: Arc::clone(layout), index, offset });
            }
        }
        if let Some(first) = wanted.first() {
            self.last = Some(first.partition());
        }
        wanted
    }

    /// `wanted` is not empty, and has one leader or none.
    async fn fetch(
        &self,
        call: &Call,
        wanted: &[Wanted],
        max_bytes: usize,
        attempts: &mut Attempts,
    ) -> Result<Next, ApiError> {
        let Some(broker) = wanted[0].layout.leader(wanted[0].index) else {
            for one in wanted {
                attempts.fail(one, Error::refused(Subject::Partition(one.partition()), ErrorCode::LeaderNotAvailable));
            }
            return Ok(Next::Empty);
        };
        let leader = session::leader(&call.caller, broker, &call.proxy.memory);
        let _connection = acquire(&leader.fetches).await?;
        let turn = acquire(&call.account.part::<Turns>().0).await?;
        let max_bytes = max_bytes.clamp(1, MAX_FETCH_BYTES) as i32;
        let results = leader.fetch(&call.caller, self.isolation, wanted, max_bytes, 0).await;
        let (mut fetched, mut empty) = (Vec::new(), Vec::new());
        for (one, result) in wanted.iter().zip(results) {
            match result {
                Ok(Some(batches)) => fetched.push(batches),
                Ok(None) => empty.push(one),
                Err(error) if error.code() == Some(PENDING) && !self.reports_pending => empty.push(one),
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => {
                    return Ok(Next::OutOfRange(one.partition()));
                }
                Err(error) if error.is_retriable() => attempts.fail(one, error),
                Err(error) => return Err(error.into()),
            }
        }
        if !fetched.is_empty() {
            return Ok(Next::Records(Batches { fetched, _turn: turn }));
        }
        for one in empty {
            let is_repeated = !attempts.fetched.insert(one.partition());
            // The first time a record may just have arrived. Then the account is throttled, or the log was truncated.
            if is_repeated && one.layout.ends.get(self.isolation, one.index).is_none_or(|end| one.offset < end) {
                one.layout.ends.forget(self.isolation, one.index);
                attempts.pause(one);
            }
        }
        Ok(Next::Empty)
    }

    fn watch(&self, call: &Call, positions: &Positions, layouts: &Layouts) {
        let leaders = positions.keys().filter_map(|one| Some((&one.topic, layouts[&one.topic].leader(one.partition)?)));
        for (topic, broker) in leaders.collect::<BTreeSet<_>>() {
            let leader = session::leader(&call.caller, broker, &call.proxy.memory);
            leader.watch(&call.caller, self.isolation, &layouts[topic]);
        }
    }
}

async fn acquire(permits: &Arc<Semaphore>) -> Result<OwnedSemaphorePermit, ApiError> {
    let permit = timeout(TURN_TIMEOUT, Arc::clone(permits).acquire_owned()).await.ok().and_then(Result::ok);
    permit.ok_or_else(|| ApiError::new(429, "your account has too many reads at a time; try again later"))
}
