// SPDX-License-Identifier: Apache-2.0
//! Limits the number of connections across all client listeners (`ConnectionQuotas` in Kafka): `max.connections`,
//! `max.connections.per.ip`, and a smaller limit for *new* connections.
//!
//! A connection counts as new until its client has authenticated itself or, on a listener without authentication, has
//! sent a request. When a limit is reached, an incoming connection displaces a new connection on which the broker is
//! waiting for the client. The broker picks the address with the most such connections and closes the oldest one. So
//! idle connections cannot keep other clients out, and a client is never displaced while it waits for the broker.
//!
//! Each client gets [`TIME_TO_SEND`] before it can be displaced, even when thousands connect at once. Until that time
//! has passed, the broker accepts no further connections.
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep_until};

use super::eviction::Eviction;
use super::{CloseReason, Flow};

/// Time for a client to send something before another connection displaces it. Longer than a round trip within a region;
/// with 1,000 new connections the broker still accepts 10,000 a second.
const TIME_TO_SEND: Duration = Duration::from_millis(100);

/// The maxima of a [`ConnectionQuota`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConnectionMaxima {
    /// All connections.
    pub all: usize,
    /// New connections.
    pub new: usize,
    /// Connections of one address (`max.connections.per.ip`).
    pub per_address: usize,
}

impl ConnectionMaxima {
    /// At most `all` connections, wherever they come from.
    pub fn of(all: usize) -> Self {
        Self { all, new: all, per_address: usize::MAX }
    }
}

#[derive(Debug)]
pub struct ConnectionQuota {
    max: ConnectionMaxima,
    state: Mutex<Connections>,
}

/// Bounded by the maximum of connections.
#[derive(Debug, Default)]
struct Connections {
    all: usize,
    new: usize,
    per_address: HashMap<IpAddr, usize>,
    idle: IdleConnections,
}

/// New connections whose clients have to send something next.
#[derive(Debug, Default)]
struct IdleConnections {
    next_id: u64,
    /// By source and age.
    by_source: HashMap<Flow, BTreeMap<u64, (Instant, Arc<Displaceable>)>>,
    /// The sources by their number of connections in `by_source`; of equal ones, that with the oldest connection is last.
    by_count: BTreeSet<(SourceRank, Flow)>,
}

/// Number of connections, and the id of the oldest.
type SourceRank = (usize, Reverse<u64>);

fn rank(connections: &BTreeMap<u64, (Instant, Arc<Displaceable>)>) -> Option<SourceRank> {
    connections.first_key_value().map(|(oldest, _)| (connections.len(), Reverse(*oldest)))
}

/// A new connection.
#[derive(Debug)]
struct Displaceable {
    eviction: Arc<Eviction>,
    /// Whether another connection has taken its place, so that it no longer counts.
    is_displaced: AtomicBool,
}

impl IdleConnections {
    fn add(&mut self, source: &Flow, connection: Arc<Displaceable>) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.change(source, |connections| connections.insert(id, (Instant::now(), connection)));
        id
    }

    fn remove(&mut self, source: &Flow, id: u64) {
        self.change(source, |connections| connections.remove(&id));
    }

    /// Removes the oldest connection of the source that has most. `None` if there is no connection.
    ///
    /// # Errors
    /// If the oldest connection's client has not had [`TIME_TO_SEND`] yet, returns the instant at which that time ends.
    fn take_oldest(&mut self) -> Result<Option<Arc<Displaceable>>, Instant> {
        let Some((_, source)) = self.by_count.last().cloned() else { return Ok(None) };
        self.change(&source, |connections| {
            let Some(oldest) = connections.first_entry() else { return Ok(None) };
            let end = oldest.get().0 + TIME_TO_SEND;
            if end > Instant::now() { Err(end) } else { Ok(Some(oldest.remove().1)) }
        })
    }

    fn change<T>(
        &mut self,
        source: &Flow,
        change: impl FnOnce(&mut BTreeMap<u64, (Instant, Arc<Displaceable>)>) -> T,
    ) -> T {
        let connections = self.by_source.entry(source.clone()).or_default();
        let before = rank(connections);
        let changed = change(connections);
        let after = rank(connections);
        if before != after {
            if let Some(before) = before {
                self.by_count.remove(&(before, source.clone()));
            }
            if let Some(after) = after {
                self.by_count.insert((after, source.clone()));
            }
        }
        if after.is_none() {
            self.by_source.remove(source);
        }
        changed
    }
}

impl ConnectionQuota {
    /// A quota with these maxima.
    pub fn new(max: ConnectionMaxima) -> Arc<Self> {
        Arc::new(Self { max, state: Mutex::default() })
    }

    fn lock(&self) -> MutexGuard<'_, Connections> {
        self.state.lock()
    }

    /// Number of open connections.
    pub fn open(&self) -> usize {
        self.lock().all
    }

    /// Counts a new connection, and displaces another one if necessary.
    ///
    /// # Errors
    /// Returns [`CloseReason::TooManyFromAddress`] if the address has reached its limit, and
    /// [`CloseReason::TooManyConnections`] if a total limit is reached and no connection can be displaced.
    pub async fn admit(
        self: &Arc<Self>,
        address: IpAddr,
        eviction: &Arc<Eviction>,
    ) -> Result<ConnectionPermit, CloseReason> {
        while let Err(end) = self.make_space(address)? {
            sleep_until(end).await;
        }
        let connection = Displaceable { eviction: Arc::clone(eviction), is_displaced: AtomicBool::new(false) };
        let mut permit = ConnectionPermit {
            quota: Arc::clone(self),
            address,
            source: Flow::new(None, address),
            new: Some(Arc::new(connection)),
            idle_id: None,
        };
        permit.wait_for_client();
        Ok(permit)
    }

    /// Counts a new connection. The inner error says when to try again.
    fn make_space(&self, address: IpAddr) -> Result<Result<(), Instant>, CloseReason> {
        let mut state = self.lock();
        if state.per_address.get(&address).is_some_and(|open| *open >= self.max.per_address) {
            return Err(CloseReason::TooManyFromAddress);
        }
        if state.all >= self.max.all || state.new >= self.max.new {
            let displaced = match state.idle.take_oldest() {
                Ok(displaced) => displaced.ok_or(CloseReason::TooManyConnections)?,
                Err(end) => return Ok(Err(end)),
            };
            displaced.is_displaced.store(true, Ordering::Relaxed);
            displaced.eviction.evict(CloseReason::Displaced);
            state.all -= 1;
            state.new -= 1;
        }
        state.all += 1;
        state.new += 1;
        *state.per_address.entry(address).or_default() += 1;
        Ok(Ok(()))
    }
}

/// The place of an open connection.
#[derive(Debug)]
pub struct ConnectionPermit {
    quota: Arc<ConnectionQuota>,
    address: IpAddr,
    source: Flow,
    /// `None` when the connection is no longer new.
    new: Option<Arc<Displaceable>>,
    /// Its id in [`IdleConnections`].
    idle_id: Option<u64>,
}

impl ConnectionPermit {
    /// Where the client connects from.
    pub fn source(&self) -> &Flow {
        &self.source
    }

    /// Whether the client has neither authenticated itself nor sent a request that needs no authentication.
    pub fn is_new(&self) -> bool {
        self.new.is_some()
    }

    /// The client has to send something next. Until then a new connection can be displaced.
    pub fn wait_for_client(&mut self) {
        if let (Some(connection), None) = (&self.new, self.idle_id) {
            let mut state = self.quota.lock();
            if !connection.is_displaced.load(Ordering::Relaxed) {
                self.idle_id = Some(state.idle.add(&self.source, Arc::clone(connection)));
            }
        }
    }

    /// The broker has to respond next.
    pub fn serve_client(&mut self) {
        if let Some(id) = self.idle_id.take() {
            self.quota.lock().idle.remove(&self.source, id);
        }
    }

    /// The connection is no longer new.
    pub fn establish(&mut self) {
        self.serve_client();
        if let Some(connection) = self.new.take_if(|new| !new.is_displaced.load(Ordering::Relaxed)) {
            drop(connection);
            self.quota.lock().new -= 1;
        }
    }
}

impl Drop for ConnectionPermit {
    fn drop(&mut self) {
        self.serve_client();
        let mut state = self.quota.lock();
        if let Some(open) = state.per_address.get_mut(&self.address) {
            *open -= 1;
            if *open == 0 {
                state.per_address.remove(&self.address);
            }
        }
        match &self.new {
            Some(connection) if connection.is_displaced.load(Ordering::Relaxed) => {}
            new => {
                state.all -= 1;
                state.new -= usize::from(new.is_some());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: ConnectionMaxima = ConnectionMaxima { all: 4, new: 3, per_address: 3 };

    type Admitted = (Result<ConnectionPermit, CloseReason>, Arc<Eviction>);

    async fn admit(quota: &Arc<ConnectionQuota>, address: &str) -> Admitted {
        let eviction = Arc::<Eviction>::default();
        (quota.admit(address.parse().unwrap(), &eviction).await, eviction)
    }

    fn is_evicted(eviction: &Eviction) -> bool {
        let requested = std::pin::pin!(eviction.requested());
        let mut context = std::task::Context::from_waker(std::task::Waker::noop());
        requested.poll(&mut context).is_ready()
    }

    #[tokio::test]
    async fn the_oldest_idle_connection_of_the_address_with_most_is_displaced() {
        let started = Instant::now();
        let quota = ConnectionQuota::new(MAX);
        let (victim, client) = admit(&quota, "10.0.0.1").await;
        let (_first, first) = admit(&quota, "10.0.0.2").await;
        let (_second, second) = admit(&quota, "10.0.0.2").await;
        let (third, _) = admit(&quota, "10.0.0.3").await;
        assert!(started.elapsed() >= TIME_TO_SEND, "the clients have some time");
        assert!(third.is_ok() && is_evicted(&first) && !is_evicted(&second) && !is_evicted(&client));
        assert_eq!(quota.open(), 3);
        drop((victim, third));
        assert_eq!(quota.open(), 1, "the displaced connection no longer counts");
    }

    #[tokio::test]
    async fn connections_that_wait_for_the_broker_or_are_established_are_not_displaced() {
        let quota = ConnectionQuota::new(MAX);
        let mut open = Vec::new();
        for address in ["10.0.0.1", "10.0.0.2", "10.0.0.3"] {
            let (permit, eviction) = admit(&quota, address).await;
            let mut permit = permit.unwrap();
            permit.serve_client();
            open.push((permit, eviction));
        }
        assert_eq!(admit(&quota, "10.0.0.9").await.0.unwrap_err(), CloseReason::TooManyConnections);
        open[0].0.establish();
        let (fourth, _) = admit(&quota, "10.0.0.9").await;
        assert!(fourth.is_ok(), "only two are new");
        open[1].0.wait_for_client();
        drop(fourth);
        let (fourth, _) = admit(&quota, "10.0.0.9").await;
        fourth.as_ref().unwrap();
        let (fifth, _) = admit(&quota, "10.0.0.10").await;
        assert!(fifth.is_ok() && is_evicted(&open[1].1) && !is_evicted(&open[0].1) && !is_evicted(&open[2].1));
        // The displaced connection may still receive something.
        open[1].0.establish();
        open[1].0.wait_for_client();
        drop(open);
        drop((fourth, fifth));
        let state = quota.lock();
        assert_eq!((state.all, state.new, state.per_address.len()), (0, 0, 0));
        assert!(state.idle.by_source.is_empty() && state.idle.by_count.is_empty());
    }

    #[tokio::test]
    async fn an_address_has_a_maximum() {
        let quota = ConnectionQuota::new(ConnectionMaxima { per_address: 3, ..ConnectionMaxima::of(100) });
        let mut open = Vec::new();
        for _ in 0..3 {
            open.push(admit(&quota, "10.0.0.1").await.0.unwrap());
        }
        assert_eq!(admit(&quota, "10.0.0.1").await.0.unwrap_err(), CloseReason::TooManyFromAddress);
        assert!(admit(&quota, "10.0.0.2").await.0.is_ok());
        drop(open);
        assert!(admit(&quota, "10.0.0.1").await.0.is_ok());
    }
}
