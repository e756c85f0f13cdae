// SPDX-License-Identifier: Apache-2.0
//! A shared memory budget, which bounds the memory that clients can make the broker use.
//!
//! A [`Charge`] grows with the memory that a request really needs. Each flow (the connections of one principal or
//! address) has an allowance of the budget. The allowance depends on how much memory is still free, as in a switch with
//! dynamic thresholds (Choudhury and Hahne 1998), so that one flow never uses the whole budget:
//!
//! - A flow that is alone can charge half of the budget, and two flows can charge a third each. Small requests may go
//!   beyond this allowance.
//! - A single request can charge up to a quarter of the budget.
//! - A request that does not fit into its flow's allowance either waits or becomes the *large request*. There is only
//!   one large request at a time, and its bytes do not count towards the budget. So memory use stays below
//!   `total + largest request`, and requests that wait for each other's memory cannot block the broker.
//!
//! While requests wait for memory, connections that hold memory but receive their requests too slowly are closed
//! ([`close_slow_connections`](Budget::close_slow_connections)). Once a charge has stopped growing, its release never
//! depends on a further charge to the same budget.
use std::collections::{BTreeMap, HashMap};
use std::future::poll_fn;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, timeout};

use super::eviction::Eviction;
use super::{CloseReason, Flow};

/// Requests up to this size may use what other requests of their flow must leave free. Nearly all requests but Produce
/// are smaller.
const SMALL_REQUEST: usize = 64 * 1024;
/// Interval in which progress is measured. Longer than the pauses of a connection that has lost a packet.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);
/// A connection is slow if what it holds is more than it receives in this number of intervals: a client with 2 Mbit/s may
/// send 1 MiB.
const SLOW_INTERVALS: u64 = 5;

/// A memory budget.
#[derive(Debug)]
pub struct Budget {
    total: usize,
    /// Charged bytes, with those of the large request. Written under the lock, read without it by metrics.
    used: AtomicUsize,
    /// The part of them that is for unread responses.
    unread: AtomicUsize,
    state: Mutex<BudgetState>,
    flows: Mutex<HashMap<Flow, Weak<FlowUsage>>>,
}

/// Bounded by the number of connections, which have one incomplete frame each.
#[derive(Debug, Default)]
struct BudgetState {
    next_id: u64,
    growing: BTreeMap<u64, GrowingCharge>,
    /// Number of the charges in `growing` that wait.
    waiting: usize,
    large: Option<LargeRequest>,
    /// When progress was measured last.
    measured_at: Option<Instant>,
}

#[derive(Debug)]
struct GrowingCharge {
    connection: Arc<BudgetConnection>,
    bytes: usize,
    /// The next step and the task that waits for it.
    waits: Option<(usize, Waker)>,
    /// What the connection had received when progress was measured last.
    received_before: Option<u64>,
}

#[derive(Debug)]
struct LargeRequest {
    id: u64,
    bytes: usize,
}

/// The charged bytes of a flow.
#[derive(Debug, Default)]
struct FlowUsage {
    bytes: AtomicUsize,
    /// The part of them that is for the records in unread responses.
    records: AtomicUsize,
}

/// A connection whose requests are charged to a budget.
#[derive(Debug)]
pub struct BudgetConnection {
    budget: Arc<Budget>,
    usage: Arc<FlowUsage>,
    eviction: Arc<Eviction>,
    /// Received bytes of all requests.
    received: AtomicU64,
    /// Whether the broker reads from the connection.
    is_read: AtomicBool,
    /// Whether the broker has paused since progress was measured last.
    was_paused: AtomicBool,
}

impl BudgetConnection {
    /// Notes that the broker has received bytes of a request.
    pub fn record_received(&self, bytes: usize) {
        self.received.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    /// Notes whether the broker reads from the connection. If it does not, missing progress is not the client's fault.
    pub fn set_read(&self, is_read: bool) {
        if !is_read {
            self.was_paused.store(true, Ordering::Relaxed);
        }
        self.is_read.store(is_read, Ordering::Relaxed);
    }

    /// Starts an empty charge that can grow.
    pub fn start_charge(self: &Arc<Self>) -> Charge {
        let mut state = self.budget.lock();
        let id = state.next_id;
        state.next_id += 1;
        let growing = GrowingCharge { connection: Arc::clone(self), bytes: 0, waits: None, received_before: None };
        state.growing.insert(id, growing);
        drop(state);
        let request = RequestCharge { id, is_growing: true, connection: Arc::clone(self) };
        Charge { budget: Arc::clone(&self.budget), bytes: 0, request: Some(request), unread: None, records: 0 }
    }

    /// What the connection has received since the last measurement; `None` if that says nothing about the client.
    fn progress(&self, received_before: &mut Option<u64>) -> Option<u64> {
        let received = self.received.load(Ordering::Relaxed);
        let before = received_before.replace(received)?;
        let was_paused = self.was_paused.swap(false, Ordering::Relaxed) || !self.is_read.load(Ordering::Relaxed);
        (!was_paused).then_some(received - before)
    }
}

impl BudgetState {
    /// Bytes that are charged to the budget itself.
    fn shared_bytes(&self, budget: &Budget) -> usize {
        budget.used() - self.large.as_ref().map_or(0, |large| large.bytes)
    }

    fn is_large(&self, id: u64) -> bool {
        self.large.as_ref().is_some_and(|large| large.id == id)
    }

    /// Whether a charge may grow by `more` bytes within the allowance of its flow.
    fn has_space(&self, budget: &Budget, growing: &GrowingCharge, more: usize) -> bool {
        let free = budget.total.saturating_sub(self.shared_bytes(budget));
        let size = growing.bytes + more;
        let of_flow = growing.connection.usage.bytes.load(Ordering::Relaxed) + more;
        if size <= SMALL_REQUEST {
            more <= free && of_flow <= free.saturating_mul(3)
        } else {
            size <= budget.total / 4 && of_flow <= free
        }
    }

    /// Measures the progress of all growing charges. Returns the slow ones: held bytes for each received one, held
    /// bytes, and how to close the connection.
    fn measure_progress(&mut self) -> Vec<(u64, usize, Arc<Eviction>)> {
        let now = Instant::now();
        if self.measured_at.is_some_and(|at| now < at + MEASURE_INTERVAL) {
            return Vec::new();
        }
        self.measured_at = Some(now);
        let slow = self.growing.values_mut().filter_map(|growing| {
            let progress = growing.connection.progress(&mut growing.received_before)?;
            let held = growing.bytes as u64;
            let is_slow = growing.waits.is_none() && held > progress.saturating_mul(SLOW_INTERVALS);
            is_slow.then(|| (held / (progress + 1), growing.bytes, Arc::clone(&growing.connection.eviction)))
        });
        slow.collect()
    }

    fn stop_waiting(&mut self, id: u64) {
        if self.growing.get_mut(&id).and_then(|growing| growing.waits.take()).is_some() {
            self.waiting -= 1;
        }
    }

    /// The tasks of waiting charges that may grow now. All of them could become the large request, since the task of
    /// one may be busy.
    fn wakers(&self, budget: &Budget) -> Vec<Waker> {
        if self.waiting == 0 {
            return Vec::new();
        }
        let may_grow = |growing: &GrowingCharge| {
            let (more, waker) = growing.waits.as_ref()?;
            (self.large.is_none() || self.has_space(budget, growing, *more)).then(|| waker.clone())
        };
        self.growing.values().filter_map(may_grow).collect()
    }
}

impl Budget {
    /// A budget of `total` bytes.
    pub fn new(total: usize) -> Arc<Self> {
        Arc::new(Self {
            total,
            used: AtomicUsize::new(0),
            unread: AtomicUsize::new(0),
            state: Mutex::default(),
            flows: Mutex::default(),
        })
    }

    /// Charged bytes.
    pub fn used(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }

    /// Size of the budget in bytes.
    pub fn total(&self) -> usize {
        self.total
    }

    /// A connection of a flow. It is closed by `eviction` if it is too slow while other requests wait.
    pub fn connection(self: &Arc<Self>, flow: Flow, eviction: &Arc<Eviction>) -> Arc<BudgetConnection> {
        Arc::new(BudgetConnection {
            budget: Arc::clone(self),
            usage: self.usage(flow),
            eviction: Arc::clone(eviction),
            received: AtomicU64::new(0),
            is_read: AtomicBool::new(true),
            was_paused: AtomicBool::new(false),
        })
    }

    fn usage(&self, flow: Flow) -> Arc<FlowUsage> {
        let mut flows = self.flows.lock();
        if let Some(usage) = flows.get(&flow).and_then(Weak::upgrade) {
            return usage;
        }
        // Flows without connections are removed whenever the map is full, so there are at most twice as many as
        // connections.
        if flows.len() == flows.capacity() {
            flows.retain(|_, usage| usage.strong_count() > 0);
        }
        let usage = Arc::<FlowUsage>::default();
        flows.insert(flow, Arc::downgrade(&usage));
        usage
    }

    /// Charges `requested` bytes, or fewer if fewer are free, but at least `minimum`. Never waits.
    ///
    /// Used for reads, whose first batch is always allowed.
    pub fn charge_available(self: &Arc<Self>, requested: usize, minimum: usize) -> Charge {
        let state = self.lock();
        let free = self.total.saturating_sub(self.used());
        let bytes = requested.min(free).max(minimum);
        self.used.fetch_add(bytes, Ordering::Relaxed);
        drop(state);
        Charge { budget: Arc::clone(self), bytes, request: None, unread: None, records: 0 }
    }

    /// Charges a response that a client of this flow does not read as fast as it is written. Never waits.
    pub fn charge_unread(self: &Arc<Self>, flow: Flow, bytes: usize) -> Charge {
        self.charge_unread_with_records(flow, bytes, 0)
    }

    /// As [`Self::charge_unread`], for a response of which up to `records` bytes are records.
    pub fn charge_unread_with_records(self: &Arc<Self>, flow: Flow, bytes: usize, records: usize) -> Charge {
        let (usage, records) = (self.usage(flow), records.min(bytes));
        usage.records.fetch_add(records, Ordering::Relaxed);
        usage.bytes.fetch_add(bytes, Ordering::Relaxed);
        self.unread.fetch_add(bytes, Ordering::Relaxed);
        self.used.fetch_add(bytes, Ordering::Relaxed);
        Charge { budget: Arc::clone(self), bytes, request: None, unread: Some(usage), records }
    }

    /// The responses that the clients of a flow have not read.
    pub fn unread_of(&self, flow: &Flow) -> usize {
        let flows = self.flows.lock();
        flows.get(flow).and_then(Weak::upgrade).map_or(0, |usage| usage.bytes.load(Ordering::Relaxed))
    }

    /// Whether the unread responses of a flow take more than half of the budget. Its expensive requests then wait.
    ///
    /// Records do not count: [`Self::read_allowance`] limits them, and ordinary consumers leave them unread between two polls.
    pub fn has_too_much_unread(&self, flow: &Flow) -> bool {
        let flows = self.flows.lock();
        flows.get(flow).and_then(Weak::upgrade).is_some_and(|usage| {
            let records = usage.records.load(Ordering::Relaxed);
            usage.bytes.load(Ordering::Relaxed).saturating_sub(records) > self.total / 2
        })
    }

    /// How many bytes of records the next response to a flow may contain: half of the budget, less the flow's unread
    /// responses. `None` if it must not even contain the first batch, which is otherwise always allowed: the flow leaves three
    /// quarters of the budget unread, or has a part in a flood of unread responses.
    pub fn read_allowance(&self, flow: &Flow) -> Option<usize> {
        // Usually little is unread, and the lookup with its lock is not needed.
        let unread = if self.unread.load(Ordering::Relaxed) > self.total / 8 { self.unread_of(flow) } else { 0 };
        let is_withheld = unread > self.total / 4 * 3 || (unread > 0 && self.is_flooded_with_unread());
        // Reads in progress do not count for their flow yet, and two large ones could take the whole budget. So its last
        // eighth is given out in small parts, which are enough for twice as many reads as there are blocking threads.
        let available = self.total.saturating_sub(self.used()).saturating_sub(self.total / 8).max(self.total / 256);
        (!is_withheld).then(|| (self.total / 2).saturating_sub(unread).min(available))
    }

    /// Whether the unread responses of all flows take more than twice the budget. All expensive requests then wait, until
    /// these responses are read or their connections closed.
    pub fn is_flooded_with_unread(&self) -> bool {
        self.unread.load(Ordering::Relaxed) > self.total.saturating_mul(2)
    }

    /// Whether more is charged than the budget has.
    pub fn is_exceeded(&self) -> bool {
        self.used() > self.total
    }

    fn lock(&self) -> MutexGuard<'_, BudgetState> {
        self.state.lock()
    }

    /// Lets a charge grow, or registers its task.
    fn poll_grow(&self, request: &RequestCharge, more: usize, context: &mut Context<'_>) -> Poll<()> {
        let mut state = self.lock();
        let id = request.id;
        let is_large = state.is_large(id);
        let growing = state.growing.get(&id).expect("the charge grows");
        let has_space = is_large || state.has_space(self, growing, more);
        if !has_space && state.large.is_some() {
            let waits = Some((more, context.waker().clone()));
            let growing = state.growing.get_mut(&id).expect("the charge grows");
            if std::mem::replace(&mut growing.waits, waits).is_none() {
                state.waiting += 1;
                // The measurement with which the next one is compared.
                state.measure_progress();
            }
            return Poll::Pending;
        }
        state.stop_waiting(id);
        let growing = state.growing.get_mut(&id).expect("the charge grows");
        let before = growing.bytes;
        growing.bytes += more;
        self.used.fetch_add(more, Ordering::Relaxed);
        let mut wakers = Vec::new();
        if let Some(large) = state.large.as_mut().filter(|_| is_large) {
            large.bytes += more;
        } else if has_space {
            request.connection.usage.bytes.fetch_add(more, Ordering::Relaxed);
        } else {
            // The bytes that it has charged so far are free for others.
            request.connection.usage.bytes.fetch_sub(before, Ordering::Relaxed);
            state.large = Some(LargeRequest { id, bytes: before + more });
            wakers = state.wakers(self);
        }
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
        Poll::Ready(())
    }

    /// Closes connections that hold much more memory than they receive in a few seconds, the worst first. One call stops
    /// once the connections that it has closed hold more than a quarter of the budget. The free memory does not matter,
    /// because a request may also be waiting for its flow's allowance, or for the large request to end. To be called
    /// while a request waits; does nothing if progress was measured a moment ago.
    ///
    /// Connections that wait for memory, or from which the broker does not read, are not slow.
    fn close_slow_connections(&self) {
        let mut state = self.lock();
        let mut slow = state.measure_progress();
        drop(state);
        slow.sort_unstable_by_key(|(slowness, ..)| std::cmp::Reverse(*slowness));
        let mut released = 0;
        for (_, bytes, eviction) in slow {
            if released > self.total / 4 {
                return;
            }
            released += bytes;
            eviction.evict(CloseReason::SlowRequest);
        }
    }
}

/// Charged memory. Released when dropped.
#[derive(Debug)]
pub struct Charge {
    budget: Arc<Budget>,
    bytes: usize,
    /// `None` for reads.
    request: Option<RequestCharge>,
    /// The flow of an unread response.
    unread: Option<Arc<FlowUsage>>,
    /// The part of `bytes` that is for the records in an unread response.
    records: usize,
}

/// The part of a charge for a request.
#[derive(Debug)]
struct RequestCharge {
    id: u64,
    is_growing: bool,
    connection: Arc<BudgetConnection>,
}

impl Charge {
    /// Charged bytes.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Charges `more` bytes. Waits while there is no space for them. Cancel safe.
    ///
    /// # Panics
    /// If the charge no longer grows.
    pub async fn grow(&mut self, more: usize) {
        let request = self.request.as_ref().filter(|request| request.is_growing).expect("the charge grows");
        while timeout(MEASURE_INTERVAL, poll_fn(|context| self.budget.poll_grow(request, more, context))).await.is_err()
        {
            self.budget.close_slow_connections();
        }
        self.bytes += more;
    }

    /// Charges `more` bytes that are already allocated.
    pub fn add(&mut self, more: usize) {
        self.budget.used.fetch_add(more, Ordering::Relaxed);
        self.bytes += more;
    }

    /// Ends the growth of the charge. Its bytes stay charged.
    pub fn stop_growing(&mut self) {
        if let Some(request) = &mut self.request
            && std::mem::replace(&mut request.is_growing, false)
        {
            let mut state = self.budget.lock();
            state.stop_waiting(request.id);
            state.growing.remove(&request.id);
        }
    }

    /// Releases the bytes above `bytes`.
    pub fn shrink_to(&mut self, bytes: usize) {
        if bytes < self.bytes {
            self.release(self.bytes - bytes);
        }
    }

    fn release(&mut self, surplus: usize) {
        self.bytes -= surplus;
        let mut state = self.budget.lock();
        self.budget.used.fetch_sub(surplus, Ordering::Relaxed);
        if let Some(usage) = &self.unread {
            self.budget.unread.fetch_sub(surplus, Ordering::Relaxed);
            usage.bytes.fetch_sub(surplus, Ordering::Relaxed);
            let records = self.records.min(surplus);
            self.records -= records;
            usage.records.fetch_sub(records, Ordering::Relaxed);
        }
        if let Some(request) = &self.request {
            match &mut state.large {
                Some(large) if large.id == request.id => large.bytes -= surplus,
                _ => {
                    request.connection.usage.bytes.fetch_sub(surplus, Ordering::Relaxed);
                }
            }
            if self.bytes == 0 && state.is_large(request.id) {
                state.large = None;
            }
        }
        let wakers = state.wakers(&self.budget);
        drop(state);
        wakers.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Charge {
    fn drop(&mut self) {
        self.stop_growing();
        if self.bytes > 0 {
            self.release(self.bytes);
        }
    }
}

#[cfg(test)]
mod tests;
