// SPDX-License-Identifier: Apache-2.0
//! Limits on the resources that callers share. As at the brokers, a caller may use half of what the other callers leave.
//! `docs/design/service-limits.md` lists the limits.

mod queue;

use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::Arc;
use std::time::Duration;

use axum::http::HeaderMap;
use bytes::Bytes;
use odradek_model::AllowanceHolder;
use odradek_wire::Text;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};

use crate::refusal::Refusal;
use crate::trusted_proxies::{Network, caller_address};
use queue::Queue;

/// What counts as one caller: an account with all its sessions, or without one an address. A header such as
/// `X-Forwarded-For` counts only by [`Peer::behind`], since each peer can forge it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum LimitKey {
    /// The user name, also for a token.
    Account(Arc<str>),
    /// An address of IPv4, or a network of IPv6.
    Address(IpAddr),
    /// All callers of a service that does not tell them apart. They may use the whole of a limit.
    Common,
}

impl AllowanceHolder for LimitKey {
    fn may_use_whole_limit(&self) -> bool {
        matches!(self, Self::Common)
    }
}

impl LimitKey {
    /// With IPv6 a machine can choose any address in its network of 64 bits.
    pub fn of_address(address: IpAddr) -> Self {
        Self::Address(match address.to_canonical() {
            IpAddr::V6(address) => Ipv6Addr::from_bits(address.to_bits() >> 64 << 64).into(),
            address @ IpAddr::V4(_) => address,
        })
    }
}

/// The other side of a connection. It is in the extensions of each request. Clones share it.
#[derive(Clone, Debug)]
pub struct Peer {
    /// Behind a proxy that is not trusted, that of the proxy.
    pub address: IpAddr,
    /// The sender of the last request, and its time. A proxy sends the requests of many accounts on one connection.
    last: Arc<Mutex<(LimitKey, Instant)>>,
    /// Reports the end of the session of the current request, if that has one.
    session: Arc<Mutex<Option<watch::Receiver<bool>>>>,
}

impl Peer {
    pub(crate) fn new(address: IpAddr) -> Self {
        let last = Arc::new(Mutex::new((LimitKey::of_address(address), Instant::now())));
        Self { address: address.to_canonical(), last, session: Arc::default() }
    }

    /// The sender of a request that may have passed `trusted` proxies. Precedes the login.
    #[must_use]
    pub fn behind(mut self, trusted: &[Network], headers: &HeaderMap) -> Self {
        if !trusted.is_empty() {
            self.address = caller_address(trusted, self.address, headers);
            self.note_request(None);
        }
        self
    }

    /// Names the service and this peer for the brokers' audit log, in a [`scope`](odradek_wire::via::scope).
    pub fn via(&self, service: &str) -> Text {
        format!("{service} {}", self.address).into()
    }

    fn last(&self) -> MutexGuard<'_, (LimitKey, Instant)> {
        self.last.lock()
    }

    /// Notes a request. It has no account until the login has found its session.
    pub(crate) fn note_request(&self, account: Option<&str>) {
        let limit_key =
            account.map_or_else(|| LimitKey::of_address(self.address), |name| LimitKey::Account(name.into()));
        *self.last() = (limit_key, Instant::now());
    }

    pub(crate) fn set_session(&self, has_ended: watch::Receiver<bool>) {
        *self.session.lock() = Some(has_ended);
    }

    pub(crate) fn take_session(&self) -> Option<watch::Receiver<bool>> {
        self.session.lock().take()
    }

    /// The sender of the last request.
    pub fn limit_key(&self) -> LimitKey {
        self.last().0.clone()
    }

    /// The time of the last request, or else of the connection.
    pub(crate) fn last_request(&self) -> Instant {
        self.last().1
    }
}

/// The size of a [`Limit`].
#[derive(Clone, Copy, Debug)]
pub enum Size {
    /// Things at the same time, at least 2.
    Count(usize),
    /// Bytes at the same time.
    Bytes(usize),
}

impl Size {
    /// The number of things or bytes.
    pub const fn permits(self) -> usize {
        let (Self::Count(permits) | Self::Bytes(permits)) = self;
        permits
    }

    fn with_permits(self, permits: usize) -> Self {
        match self {
            Self::Count(_) => Self::Count(permits),
            Self::Bytes(_) => Self::Bytes(permits),
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(formatter, "{count} at a time"),
            Self::Bytes(bytes) if *bytes < (1 << 20) => write!(formatter, "{} KiB", bytes >> 10),
            Self::Bytes(bytes) => write!(formatter, "{} MiB", bytes >> 20),
        }
    }
}

/// A limit of the service, of which each [`LimitKey`] has an allowance.
#[derive(Debug)]
pub struct Limit {
    service: &'static str,
    what: &'static str,
    size: Size,
    queue: Arc<Mutex<Queue<LimitKey>>>,
}

/// Counts in a [`Limit`] until it is dropped.
#[derive(Debug)]
pub struct Permit {
    queue: Arc<Mutex<Queue<LimitKey>>>,
    limit_key: LimitKey,
    amount: usize,
    /// Set while [`Limit::acquire`] waits, so that a cancelled request leaves the queue.
    ticket: Option<u64>,
}

impl Drop for Permit {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

impl Permit {
    /// The number of things or bytes.
    pub fn amount(&self) -> usize {
        self.amount
    }

    /// Releases what exceeds `amount`.
    pub fn shrink_to(&mut self, amount: usize) {
        if amount < self.amount {
            self.queue.lock().release(&self.limit_key, self.amount - amount, self.ticket);
            self.amount = amount;
        }
    }

    /// Adds a permit, which must be of the same limit and key.
    pub fn merge(&mut self, mut other: Self) {
        assert!(Arc::ptr_eq(&self.queue, &other.queue) && self.limit_key == other.limit_key, "the permits differ");
        self.amount += std::mem::take(&mut other.amount);
    }

    /// The same bytes, which keep the permit until their last slice is dropped.
    pub fn attach(self, bytes: Bytes) -> Bytes {
        Bytes::from_owner(Counted { bytes, _permit: self })
    }
}

struct Counted {
    bytes: Bytes,
    _permit: Permit,
}

impl AsRef<[u8]> for Counted {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl Limit {
    /// Messages name the `service`, and `what` is limited: a noun in the plural.
    pub fn new(service: &'static str, what: &'static str, size: Size) -> Self {
        Self { service, what, size, queue: Arc::new(Mutex::new(Queue::new(size.permits()))) }
    }

    /// The sum of all permits.
    pub fn used(&self) -> usize {
        self.queue.lock().allowances().used()
    }

    /// Acquires `amount` without waiting.
    ///
    /// # Errors
    /// Fails with 429 if `amount` exceeds what is left of the key's allowance or of the total. The error says which
    /// limit is reached.
    pub fn try_acquire(&self, limit_key: &LimitKey, amount: usize) -> Result<Permit, Refusal> {
        let is_taken = self.queue.lock().try_take(limit_key, amount);
        if is_taken { Ok(self.permit(limit_key, amount, None)) } else { Err(self.refusal(limit_key)) }
    }

    /// Waits for at most `wait`. The requests that exceed a key's allowance wait behind none but its own.
    ///
    /// # Errors
    /// Fails with 429 if `amount` exceeds the largest possible allowance, or does not become free within `wait`.
    pub async fn acquire(&self, limit_key: &LimitKey, amount: usize, wait: Duration) -> Result<Permit, Refusal> {
        let queued = {
            let mut queue = self.queue.lock();
            if queue.try_take(limit_key, amount) {
                return Ok(self.permit(limit_key, amount, None));
            }
            // An amount that never fits must not hold up the queue.
            (amount <= queue.largest_allowance(limit_key)).then(|| queue.push(limit_key, amount))
        };
        let (ticket, granted) = queued.ok_or_else(|| self.refusal(limit_key))?;
        let mut permit = self.permit(limit_key, amount, Some(ticket));
        let Ok(Ok(())) = timeout(wait, granted).await else { return Err(self.refusal(limit_key)) };
        permit.ticket = None;
        Ok(permit)
    }

    fn permit(&self, limit_key: &LimitKey, amount: usize, ticket: Option<u64>) -> Permit {
        Permit { queue: Arc::clone(&self.queue), limit_key: limit_key.clone(), amount, ticket }
    }

    fn refusal(&self, limit_key: &LimitKey) -> Refusal {
        let (service, what, size) = (self.service, self.what, self.size);
        let allowance = self.queue.lock().allowances().allowance_of(limit_key);
        if allowance == 0 || limit_key.may_use_whole_limit() {
            return Refusal::too_many(format!(
                "the {service} has reached its limit for {what} ({size}); try again later"
            ));
        }
        let kind = if matches!(limit_key, LimitKey::Account(_)) { "account" } else { "address" };
        Refusal::too_many(format!(
            "your {kind} has reached its limit for {what} ({}), which is half of what other callers leave; try again \
             when one ends",
            size.with_permits(allowance)
        ))
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const WAIT: Duration = Duration::from_mins(1);

    fn keys<const N: usize>() -> [LimitKey; N] {
        std::array::from_fn(|number| LimitKey::Account(number.to_string().into()))
    }

    #[tokio::test]
    async fn a_key_gets_half_of_what_the_others_leave_and_the_error_says_which_limit_is_reached() {
        let (limit, keys) = (Limit::new("console", "tails", Size::Count(8)), keys::<5>());
        let take_all = |key: &LimitKey| std::iter::from_fn(|| limit.try_acquire(key, 1).ok()).collect::<Vec<_>>();
        let permits = keys.each_ref().map(take_all);
        assert_eq!(permits.each_ref().map(Vec::len), [4, 2, 1, 1, 0]);
        let own = limit.acquire(&keys[0], 1, Duration::ZERO).await.unwrap_err().detail;
        assert!(own.starts_with("your account has reached its limit for tails (2 at a time)"), "{own}");
        let all = limit.try_acquire(&keys[4], 1).unwrap_err().detail;
        assert!(all.starts_with("the console has reached its limit for tails (8 at a time)"), "{all}");
        drop(permits);
        assert_eq!(limit.used(), 0);
    }

    #[test]
    fn a_single_large_request_may_exceed_the_allowance_but_leaves_a_reserve() {
        let (limit, [alice, bob, carol]) = (Limit::new("console", "copies", Size::Bytes(64)), keys());
        assert!(limit.try_acquire(&alice, 33).is_err());
        let _permits = [limit.try_acquire(&alice, 4).unwrap(), limit.try_acquire(&bob, 32).unwrap()];
        assert!(limit.try_acquire(&bob, 1).is_err() && limit.try_acquire(&carol, 25).is_err());
        assert!(limit.try_acquire(&carol, 24).is_ok());
    }

    #[tokio::test]
    async fn waiting_keys_take_turns_and_cancelled_requests_keep_nothing() {
        let (limit, [alice, bob, carol]) = (Limit::new("registry", "checks", Size::Count(2)), keys());
        let [running, _other] = [&alice, &bob].map(|key| limit.try_acquire(key, 1).unwrap());
        let mut waiting = [&alice, &alice, &bob, &carol].map(|key| Box::pin(limit.acquire(key, 1, WAIT)));
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        let [first, second, of_bob, of_carol] = waiting;
        drop(running);
        drop(first.now_or_never().unwrap().unwrap());
        drop(of_carol.now_or_never().unwrap().unwrap());
        assert_eq!(limit.used(), 2, "the second request of alice is granted, but does not know it yet");
        drop((second, of_bob));
        assert_eq!(limit.used(), 1);
    }

    #[tokio::test]
    async fn small_requests_do_not_overtake_a_large_one_of_their_key() {
        let (limit, [alice, bob]) = (Limit::new("proxy", "bodies", Size::Bytes(64)), keys());
        let _held = limit.try_acquire(&alice, 8).unwrap();
        let mut waiting = [32, 1].map(|amount| Box::pin(limit.acquire(&alice, amount, WAIT)));
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        assert!(limit.try_acquire(&bob, 1).is_ok());
        let [large, small] = waiting;
        drop(large);
        assert!(small.now_or_never().unwrap().is_ok());
    }

    #[test]
    fn a_permit_grows_and_shrinks_and_lasts_as_long_as_a_slice_of_its_bytes() {
        let (limit, key) = (Limit::new("test", "bodies", Size::Bytes(10)), LimitKey::Common);
        let mut permit = limit.try_acquire(&key, 6).unwrap();
        permit.merge(limit.try_acquire(&key, 4).unwrap());
        assert!(limit.try_acquire(&key, 1).is_err());
        permit.shrink_to(3);
        let slice = permit.attach(Bytes::from_static(b"abc")).slice(1..);
        assert!(limit.used() == 3 && limit.try_acquire(&key, 7).is_ok());
        drop(slice);
        assert_eq!(limit.used(), 0);
    }

    #[test]
    fn a_network_of_ipv6_is_one_address() {
        let of = |text: &str| LimitKey::of_address(text.parse().unwrap());
        assert_eq!((of("fd00:0:0:1::1"), of("::ffff:10.0.0.1")), (of("fd00:0:0:1:2::"), of("10.0.0.1")));
        assert!(of("fd00:0:0:1::1") != of("fd00:0:0:2::1") && of("::ffff:10.0.0.1") != of("::ffff:10.0.0.2"));
    }
}
