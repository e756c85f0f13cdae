// SPDX-License-Identifier: Apache-2.0
//! Makes repeated passes over the partitions of a share session, until a pass acquires records or the wait ends.
//!
//! Once a pass has acquired records, it skips any work that it would have to await. No partition starves, since each
//! request of a session begins with a different partition.
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use odradek_disk::FileRegion;
use odradek_model::{Offset, ShareGroupConfig, TopicIdPartition};
use odradek_net::connection_end::ConnectionEnd;
use odradek_partition::Isolation;
use odradek_replication_tasks::Replica;
use odradek_share::{Acquired, Demand, ShareError};
use odradek_share_state::{ShareKey, StateError};
use odradek_wire::Records;
use tokio::task::yield_now;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::read::{Found, MAX_READ_BYTES, Read, ReadFailure, Thread};
use crate::api::share_sessions::{Failure, Session};
use crate::error_table::read_code;
use crate::fetch_limits::FetchAccount;
use crate::metrics::GaugeGuard;
use crate::queues::leader::{LedLog, Subscription, group_config};
use crate::tiered_reader::TieredReader;

/// Partitions after which a pass lets other connections run: under a millisecond. Also the most errors that it reports.
const PARTITIONS_IN_A_ROW: usize = 256;
/// The same for bytes from the page cache.
const BYTES_IN_A_ROW: usize = 4 * MAX_READ_BYTES;
/// The pause after a failure for whose end there is no wake-up. Clients would retry without one.
const RETRY_PAUSE: Duration = Duration::from_millis(100);
/// Ranges of one partition for which a pass asks tiered storage before it turns to the local records. Their loads run in
/// parallel, and take 2 MiB with blocks of the default size.
const MAX_REMOTE_RANGES: usize = 8;

/// A ShareFetch after its session was updated.
pub(super) struct Fetch {
    pub(super) session: Session,
    pub(super) partitions: Vec<TopicIdPartition>,
    pub(super) max_records: i32,
    /// The number of offsets that the client prefers in each acquired range.
    pub(super) batch_size: i32,
    pub(super) is_record_limit: bool,
    pub(super) min_bytes: usize,
    pub(super) max_bytes: usize,
    pub(super) deadline: Instant,
    pub(super) account: FetchAccount,
    pub(super) reader: TieredReader,
    pub(super) stopping: CancellationToken,
    pub(super) connection: Arc<ConnectionEnd>,
}

/// The acquired records of one partition.
pub(super) struct Delivery {
    pub(super) replica: Arc<Replica>,
    pub(super) acquired: Vec<Acquired>,
    pub(super) records: Records,
    /// The records, if they are sent from the file.
    pub(super) file: Option<FileRegion>,
}

/// The result of a pass.
#[derive(Default)]
pub(super) struct Acquisition {
    pub(super) deliveries: BTreeMap<TopicIdPartition, Delivery>,
    pub(super) failures: Vec<(TopicIdPartition, Failure)>,
    /// Of all deliveries.
    pub(super) bytes: usize,
    pub(super) lock_duration_ms: i32,
}

/// What follows a pass without records, by rising urgency.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Next {
    Wait,
    Pause,
    Repeat,
    Respond,
}

struct Pass<'a> {
    fetch: &'a Fetch,
    config: Arc<ShareGroupConfig>,
    /// The end of the metadata that `config` is known to reflect.
    metadata_end: Offset,
    demand: Demand,
    subscription: Subscription<'a>,
    /// While `min_bytes` are awaited, those that are missing. The pass then only measures, and locks nothing.
    missing_bytes: Option<usize>,
    /// Bytes read since other connections could run.
    read_bytes: usize,
    /// The ends of the logs as the pass has seen them.
    ends: Vec<(Arc<Replica>, Offset, Isolation)>,
    next: Next,
    result: Acquisition,
}

impl Fetch {
    pub(super) async fn acquire(&self) -> Acquisition {
        let broker = &self.session.broker;
        let (mut deadline, mut measures) = (self.deadline, self.min_bytes > 1);
        // Kept over the pause, after which the failed load may be in progress again.
        let mut failures = Vec::new();
        loop {
            let metadata_end = broker.image().end_offset();
            let (config, is_last) = (group_config(&broker.queues, &self.session.group), Instant::now() >= deadline);
            let result = Acquisition { lock_duration_ms: config.record_lock_duration_ms, ..Acquisition::default() };
            // A broker that stops, or a connection that closes, could not take the acknowledgements.
            let is_ending = self.stopping.is_cancelled() || self.connection.is_closing();
            if self.partitions.is_empty() || self.max_records <= 0 || is_ending {
                return result;
            }
            // Measuring would open delayed batches outside the rate for such reads.
            measures &= !config.delay_by_timestamp;
            let mut pass = Pass {
                fetch: self,
                demand: Demand::new(self.max_records, self.is_record_limit || config.is_record_limit),
                config,
                metadata_end,
                subscription: Subscription::new(self.session.driver()),
                missing_bytes: (measures && !is_last).then_some(self.min_bytes),
                read_bytes: 0,
                ends: Vec::new(),
                next: Next::Wait,
                result,
            };
            pass.run().await;
            if pass.missing_bytes.is_some_and(|missing| missing == 0 || pass.next == Next::Respond) {
                measures = false;
                continue;
            }
            if is_last || pass.has_records() || pass.next == Next::Respond {
                if pass.result.failures.is_empty() && !pass.has_records() {
                    pass.result.failures = failures;
                }
                return pass.result;
            }
            if !pass.result.failures.is_empty() {
                failures = std::mem::take(&mut pass.result.failures);
                deadline = deadline.min(Instant::now() + RETRY_PAUSE);
            }
            pass.wait(deadline).await;
        }
    }
}

impl Pass<'_> {
    fn has_records(&self) -> bool {
        !self.result.deliveries.is_empty()
    }

    async fn run(&mut self) {
        for (count, &partition) in (1..).zip(&self.fetch.partitions) {
            if let Err(failure) = self.visit(partition).await {
                self.next = Next::Respond;
                self.report(partition, failure);
            }
            let must_yield = count % PARTITIONS_IN_A_ROW == 0 || self.read_bytes >= BYTES_IN_A_ROW;
            let is_full = self.demand.is_met()
                || self.result.bytes >= self.fetch.max_bytes
                || self.fetch.session.broker.limits.reads.is_exceeded();
            if (self.has_records() && (must_yield || is_full)) || self.missing_bytes == Some(0) {
                return;
            }
            if must_yield {
                self.read_bytes = 0;
                yield_now().await;
            } else if !self.has_records() {
                // All requests of a connection share its turn, and a client can send 64 at once.
                tokio::task::consume_budget().await;
            }
        }
    }

    fn report(&mut self, partition: TopicIdPartition, failure: Failure) {
        if self.result.failures.len() < PARTITIONS_IN_A_ROW {
            self.result.failures.push((partition, failure));
        }
    }

    async fn visit(&mut self, partition: TopicIdPartition) -> Result<(), Failure> {
        let Fetch { session, account, max_bytes, max_records, .. } = self.fetch;
        let (broker, key) = (&session.broker, session.key(partition));
        // A pass may have waited for the disk, and must not bring older settings back to the share partition.
        let metadata_end = broker.image().end_offset();
        if metadata_end != self.metadata_end {
            (self.metadata_end, self.config) = (metadata_end, group_config(&broker.queues, &session.group));
        }
        let log = LedLog::new(session.replica(partition)?, &self.config)?;
        let bounds = log.bounds();
        self.ends.push((Arc::clone(&log.replica), bounds.end, log.isolation));
        let planned = self
            .subscription
            .poll(partition, |leader, now| leader.plan_read(session.id, &key, bounds, &self.config, now));
        let Some(plan) = planned.map_err(|error| self.note_refusal(partition, error)).ok().flatten() else {
            return Ok(());
        };
        if self.pause_if_withheld() {
            return Ok(());
        }
        let mut read = Read {
            log,
            reader: self.fetch.reader.clone().waking(&self.subscription.notify),
            plan,
            demand: self.demand,
            max_records: *max_records as usize,
            max_bytes: max_bytes.saturating_sub(self.result.bytes),
            is_first: !self.has_records(),
        };
        let Some(found) = self.read_available(&key, &mut read).await? else { return Ok(()) };
        self.read_bytes += found.read_bytes;
        if let Some(missing) = &mut self.missing_bytes {
            // A longer wait is of no use if the response cannot take all that the log has. Remote records might
            // have to be loaded again after it.
            *missing = if found.next_offset < bounds.end || found.has_remote {
                0
            } else {
                missing.saturating_sub(found.read_bytes)
            };
            return Ok(());
        }
        // Checked after the read, since the broker can also stall during it.
        if !broker.queues.stalls.may_deliver(&read.log.replica, bounds.leader_epoch) {
            self.next = self.next.max(Next::Pause);
            return Ok(());
        }
        let acquired =
            session.driver().call(|leader, now| leader.acquire(session.id, &key, &found.offer, &mut self.demand, now));
        if acquired.is_empty() {
            self.next = self.next.max(Next::Repeat);
        } else {
            let (records, file) =
                found.records_of(&acquired, &read.log, |file| broker.limits.fetches.hold_file(account, file));
            self.result.bytes += records.len();
            let acquired = if self.fetch.is_record_limit {
                acquired
            } else {
                found.split_at_batches(acquired, self.fetch.batch_size.into())
            };
            self.result.deliveries.insert(partition, Delivery { replica: read.log.replica, acquired, records, file });
        }
        Ok(())
    }

    /// Reads the plan. While its records are damaged or not loaded yet, reads later ranges instead, so that old jobs do not
    /// stop new ones. `None` if this pass gets nothing from the partition.
    async fn read_available(&mut self, key: &ShareKey, read: &mut Read) -> Result<Option<Found>, Failure> {
        let (driver, bounds) = (self.fetch.session.driver(), read.log.bounds());
        let (mut has_pending, mut unreadable) = (false, None);
        for tried in 1_usize.. {
            match self.read_plan(read).await {
                None => return Ok(None),
                Some(Ok(found)) => return Ok(Some(found)),
                Some(Err(ReadFailure::Pending)) => has_pending = true,
                Some(Err(ReadFailure::Unreadable(code))) => {
                    unreadable = Some(code);
                    // Postponed ranges form one interval, which must not enclose a range that is being loaded.
                    if !has_pending {
                        driver.call(|leader, now| leader.postpone_read(key, &read.plan, now));
                        self.next = self.next.max(Next::Repeat);
                    }
                }
                Some(Err(ReadFailure::Deleted)) => break,
                Some(Err(ReadFailure::Log(error))) => {
                    read.log.replica.metrics.failed_fetch_requests.inc();
                    return Err(read_code(&error).into());
                }
            }
            // The leader sends no wake-up for the later ranges while an earlier one is ready.
            self.next = self.next.max(Next::Pause);
            let from = if tried < MAX_REMOTE_RANGES { Some(read.plan.from + 1) } else { read.next_local_offset() };
            let plan = from.and_then(|from| driver.call(|leader, now| leader.plan_later_read(key, bounds, from, now)));
            let Some(plan) = plan else { break };
            read.plan = plan;
        }
        self.next = self.next.max(Next::Pause);
        if let Some(code) = unreadable {
            read.log.replica.metrics.failed_fetch_requests.inc();
            self.report(key.partition, code.into());
        }
        Ok(None)
    }

    /// Runs a read on the thread that it needs. `None` if the pass has to leave the partition out.
    async fn read_plan(&mut self, read: &Read) -> Option<Result<Found, ReadFailure>> {
        let Fetch { session, account, .. } = self.fetch;
        match read.run(&session.broker, Thread::Connection) {
            Ok(found) => Some(found),
            Err(_) if self.has_records() => None,
            Err(thread) => {
                let found = read.run_elsewhere(&session.broker, account, &session.group, thread).await;
                // Other requests of the client may have responded meanwhile.
                (!self.pause_if_withheld()).then_some(found)
            }
        }
    }

    /// Whether the client has too many unread responses to get records now. The pass is then repeated after a pause. Each pass
    /// has to ask, since one append can wake thousands of requests that would each copy its batch.
    fn pause_if_withheld(&mut self) -> bool {
        let is_withheld = self.fetch.session.broker.limits.reads.read_allowance(&self.fetch.account.flow).is_none();
        if is_withheld {
            self.next = self.next.max(Next::Pause);
        }
        is_withheld
    }

    /// Java's client throws at a partition with an error of the session or the coordinator, so these are not reported.
    fn note_refusal(&mut self, partition: TopicIdPartition, error: ShareError) {
        if let ShareError::State(
            StateError::NotInitialized | StateError::UnknownPartition | StateError::FencedLeaderEpoch,
        ) = error
        {
            self.report(partition, error.into());
        }
        self.next = self.next.max(if error == ShareError::SessionNotFound { Next::Respond } else { Next::Pause });
    }

    /// Waits until another pass may find more.
    async fn wait(mut self, mut until: Instant) {
        if self.next == Next::Repeat {
            return yield_now().await;
        }
        let notify = &self.subscription.notify;
        let wanted = self.missing_bytes.unwrap_or(1).div_ceil(self.fetch.partitions.len()) as u64;
        let mut waits = Vec::with_capacity(self.ends.len());
        let mut permits = Vec::new();
        let Fetch { session, account, .. } = self.fetch;
        for (replica, end, isolation) in self.ends.drain(..) {
            let permitted = session.broker.limits.waits.permit_fetch(&replica, &account.flow, &mut permits);
            match permitted.and_then(|()| replica.wait_fetch(notify, end, end, wanted, isolation)) {
                Ok(Some(wait)) => waits.push(wait),
                Ok(None) => notify.notify_one(),
                // Too many requests wait for the partition.
                Err(_) => self.next = Next::Pause,
            }
        }
        if self.next == Next::Pause {
            until = until.min(Instant::now() + RETRY_PAUSE);
        }
        let _counted = GaugeGuard::new(self.fetch.session.broker.metrics.waiting_fetches.clone());
        tokio::select! {
            biased;
            () = notify.notified() => {}
            () = sleep_until(until) => {}
            () = self.fetch.stopping.cancelled() => {}
        }
        // A `Notify` that is ready does not count against the task's turn by itself.
        tokio::task::consume_budget().await;
    }
}
