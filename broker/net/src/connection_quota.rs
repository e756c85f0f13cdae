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
//!
//! One account may use all *established* connections while no other account needs one. A full broker still lets clients log
//! in, and then closes a connection of the account that has the most (`Connections::flow_to_displace`).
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
    /// All connections, except for the spare ones.
    pub all: usize,
    /// Further new connections, on which a full broker learns who its clients are.
    pub spare: usize,
    /// New connections.
    pub new: usize,
    /// Connections of one address (`max.connections.per.ip`).
    pub per_address: usize,
}

impl ConnectionMaxima {
    /// At most `all` connections, wherever they come from.
    pub fn of(all: usize) -> Self {
        Self { all, spare: 0, new: all, per_address: usize::MAX }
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
    /// New connections whose clients have to send something next.
    idle: Candidates,
    /// Established connections of authenticated clients, by principal.
    authenticated: Candidates,
    /// The other established connections, by address.
    anonymous: Candidates,
}

impl Connections {
    fn established(&mut self, flow: &Flow) -> &mut Candidates {
        match flow {
            Flow::Principal(_) => &mut self.authenticated,
            Flow::Address(_) => &mut self.anonymous,
        }
    }

    /// The flow that has to give up a connection if the broker is full and `flow` needs another one. It must have at least two
    /// more than `flow`, or the two would displace each other for ever. An administrator gets a connection in any case.
    ///
    /// Addresses are easy to obtain, so all anonymous clients together count as one account against the authenticated ones.
    fn flow_to_displace(&self, flow: &Flow, is_administrator: bool) -> Option<Flow> {
        let (principal, address) = (self.authenticated.largest(), self.anonymous.largest());
        let exceeds = |own: usize| move |(count, _): &(usize, &Flow)| is_administrator || *count > own + 1;
        let displaced = match flow {
            Flow::Principal(_) => {
                let anonymous = address.map(|(_, address)| (self.anonymous.count, address));
                principal.max(anonymous).filter(exceeds(self.authenticated.count_of(flow)))
            }
            Flow::Address(_) => principal
                .filter(exceeds(self.anonymous.count))
                .or_else(|| address.filter(exceeds(self.anonymous.count_of(flow)))),
        };
        displaced.map(|(_, flow)| flow.clone())
    }

    /// Closes the oldest connection of a flow, which is the most likely one to have leaked.
    fn displace_established(&mut self, flow: &Flow) {
        if let Some((_, (_, connection))) = self.established(flow).change(flow, BTreeMap::pop_first) {
            connection.displace(CloseReason::TooManyOfAccount);
            self.all -= 1;
        }
    }
}

/// Connections that can be displaced.
#[derive(Debug, Default)]
struct Candidates {
    next_id: u64,
    count: usize,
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

/// An open connection.
#[derive(Debug)]
struct Displaceable {
    eviction: Arc<Eviction>,
    /// Whether another connection has taken its place, so that it no longer counts.
    is_displaced: AtomicBool,
}

impl Displaceable {
    /// Requires the lock of the quota.
    fn displace(&self, reason: CloseReason) {
        self.is_displaced.store(true, Ordering::Relaxed);
        self.eviction.evict(reason);
    }

    /// Requires the lock of the quota.
    fn is_displaced(&self) -> bool {
        self.is_displaced.load(Ordering::Relaxed)
    }
}

impl Candidates {
    fn count_of(&self, source: &Flow) -> usize {
        self.by_source.get(source).map_or(0, BTreeMap::len)
    }

    /// The source that has the most connections, and their number.
    fn largest(&self) -> Option<(usize, &Flow)> {
        self.by_count.last().map(|((count, _), source)| (*count, source))
    }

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
        self.count -= connections.len();
        let changed = change(connections);
        self.count += connections.len();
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

    /// Whether a client at this address would be refused after its first request, unless it authenticates itself.
    pub fn is_full_for_anonymous(&self, address: IpAddr) -> bool {
        let state = self.lock();
        state.all - state.new >= self.max.all && state.flow_to_displace(&Flow::new(None, address), false).is_none()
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
            connection: Arc::new(connection),
            established: None,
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
        if state.all >= self.max.all.saturating_add(self.max.spare) || state.new >= self.max.new {
            let displaced = match state.idle.take_oldest() {
                Ok(displaced) => displaced.ok_or(CloseReason::TooManyConnections)?,
                Err(end) => return Ok(Err(end)),
            };
            displaced.displace(CloseReason::Displaced);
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
    connection: Arc<Displaceable>,
    /// Its flow and its id among the established connections, once it is no longer new.
    established: Option<(Flow, u64)>,
    /// Its id among the idle connections.
    idle_id: Option<u64>,
}

impl ConnectionPermit {
    /// Where the client connects from.
    pub fn source(&self) -> &Flow {
        &self.source
    }

    /// Whether the client has neither authenticated itself nor sent a request that needs no authentication.
    pub fn is_new(&self) -> bool {
        self.established.is_none()
    }

    /// The client has to read a response or send something next. Until then a new connection can be displaced.
    pub fn wait_for_client(&mut self) {
        if self.is_new() && self.idle_id.is_none() {
            let mut state = self.quota.lock();
            if !self.connection.is_displaced() {
                self.idle_id = Some(state.idle.add(&self.source, Arc::clone(&self.connection)));
            }
        }
    }

    /// The broker has to respond next.
    pub fn serve_client(&mut self) {
        if let Some(id) = self.idle_id.take() {
            self.quota.lock().idle.remove(&self.source, id);
        }
    }

    /// Counts a new connection for `flow` from now on. If the broker is full, that displaces an established connection.
    ///
    /// # Errors
    /// Returns why the connection must be closed: it was displaced, or the broker is full and its flow has its part.
    pub fn establish(&mut self, flow: Flow, is_administrator: bool) -> Result<(), CloseReason> {
        assert!(self.is_new(), "a connection is established only once");
        self.serve_client();
        let mut state = self.quota.lock();
        if self.connection.is_displaced() {
            return Err(CloseReason::Displaced);
        }
        if state.all - state.new >= self.quota.max.all {
            let displaced = state.flow_to_displace(&flow, is_administrator).ok_or(CloseReason::TooManyConnections)?;
            state.displace_established(&displaced);
        }
        state.new -= 1;
        let id = state.established(&flow).add(&flow, Arc::clone(&self.connection));
        self.established = Some((flow, id));
        Ok(())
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
        if self.connection.is_displaced() {
            return;
        }
        state.all -= 1;
        match &self.established {
            Some((flow, id)) => state.established(flow).remove(flow, *id),
            None => state.new -= 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: ConnectionMaxima = ConnectionMaxima { all: 4, spare: 0, new: 3, per_address: 3 };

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
        open[0].0.establish(user("a"), false).unwrap();
        let (fourth, _) = admit(&quota, "10.0.0.9").await;
        assert!(fourth.is_ok(), "only two are new");
        open[1].0.wait_for_client();
        drop(fourth);
        let (fourth, _) = admit(&quota, "10.0.0.9").await;
        fourth.as_ref().unwrap();
        let (fifth, _) = admit(&quota, "10.0.0.10").await;
        assert!(fifth.is_ok() && is_evicted(&open[1].1) && !is_evicted(&open[0].1) && !is_evicted(&open[2].1));
        // The displaced connection may still receive something.
        assert_eq!(open[1].0.establish(user("a"), false), Err(CloseReason::Displaced));
        open[1].0.wait_for_client();
        drop(open);
        drop((fourth, fifth));
        let state = quota.lock();
        assert_eq!((state.all, state.new, state.per_address.len()), (0, 0, 0));
        assert!(state.idle.by_source.is_empty() && state.idle.by_count.is_empty());
    }

    fn user(name: &str) -> Flow {
        Flow::Principal(odradek_model::Principal::user(name))
    }

    /// Returns `None` if the quota refuses the client.
    async fn log_in(quota: &Arc<ConnectionQuota>, flow: Flow, is_administrator: bool) -> Option<ConnectionPermit> {
        let mut permit = admit(quota, "10.0.0.1").await.0.unwrap();
        permit.establish(flow, is_administrator).ok().map(|()| permit)
    }

    #[tokio::test]
    async fn a_lone_account_gets_all_connections_and_several_get_equal_parts() {
        let quota = ConnectionQuota::new(ConnectionMaxima { spare: 1, ..ConnectionMaxima::of(12) });
        let address = |host| Flow::new(None, [10, 0, 0, host].into());
        let mut held: Vec<Vec<ConnectionPermit>> = Vec::new();
        for (flow, expected) in
            [(user("a"), &[12][..]), (address(1), &[6, 6]), (address(2), &[6, 3, 3]), (user("b"), &[4, 2, 2, 4])]
        {
            let mut permits = Vec::new();
            for _ in 0..20 {
                permits.extend(log_in(&quota, flow.clone(), false).await);
            }
            held.push(permits);
            let open = held.iter().map(|all| all.iter().filter(|one| !is_evicted(&one.connection.eviction)).count());
            assert_eq!((&open.collect::<Vec<_>>()[..], quota.open()), (expected, 12));
        }
        drop(held);
        let state = quota.lock();
        assert_eq!([state.all, state.new, state.authenticated.count, state.anonymous.count], [0; 4]);
    }

    #[tokio::test]
    async fn only_an_administrator_takes_the_last_connection_of_an_account() {
        let quota = ConnectionQuota::new(ConnectionMaxima { spare: 1, ..ConnectionMaxima::of(1) });
        let first = log_in(&quota, user("a"), false).await.unwrap();
        assert!(log_in(&quota, user("b"), false).await.is_none());
        let second = log_in(&quota, user("admin"), true).await.unwrap();
        assert!(log_in(&quota, user("admin"), true).await.is_some());
        assert!(is_evicted(&first.connection.eviction) && is_evicted(&second.connection.eviction));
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
