// SPDX-License-Identifier: Apache-2.0
//! Limits on the resources that callers share. One caller can take at most half of a limit, so that the service can
//! still serve the others.
use std::collections::HashMap;
use std::fmt;
use std::net::{IpAddr, Ipv6Addr};
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::http::HeaderMap;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, timeout_at};

use crate::refusal::Refusal;
use crate::trusted_proxies::{Network, caller_address};

/// What counts as one caller: an account with all its sessions, or without one an address. A header such as
/// `X-Forwarded-For` counts only by [`Peer::behind`], since each peer can forge it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum LimitKey {
    /// The user name, or the subject of a token.
    Account(Arc<str>),
    /// An address of IPv4, or a network of IPv6.
    Address(IpAddr),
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
    /// Bytes at the same time, less than 4 GiB.
    Bytes(usize),
}

impl Size {
    /// The number of things or bytes.
    pub const fn permits(self) -> usize {
        let (Self::Count(permits) | Self::Bytes(permits)) = self;
        permits
    }

    fn half(self) -> Self {
        match self {
            Self::Count(count) => Self::Count(count / 2),
            Self::Bytes(bytes) => Self::Bytes(bytes / 2),
        }
    }
}

impl fmt::Display for Size {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Count(count) => write!(formatter, "{count} at a time"),
            Self::Bytes(bytes) => write!(formatter, "{} MiB", bytes >> 20),
        }
    }
}

/// A limit of the service, of which each [`LimitKey`] can have half.
#[derive(Debug)]
pub struct Limit {
    service: &'static str,
    what: &'static str,
    size: Size,
    /// What one key can have.
    share: Size,
    all: Arc<Semaphore>,
    /// Of those that have a permit or wait for one, which needs a connection or a thread.
    shares: Mutex<HashMap<LimitKey, Weak<Semaphore>>>,
}

/// Counts in a [`Limit`] until it is dropped.
#[derive(Debug)]
pub struct Permit {
    /// Of the key's share, and of the whole limit.
    permits: [OwnedSemaphorePermit; 2],
}

impl Permit {
    /// The number of things or bytes.
    pub fn amount(&self) -> usize {
        self.permits[0].num_permits()
    }

    /// Releases what exceeds `amount`.
    pub fn shrink_to(&mut self, amount: usize) {
        let excess = self.amount().saturating_sub(amount);
        for permit in &mut self.permits {
            drop(permit.split(excess));
        }
    }

    /// Adds a permit, which must be of the same limit and key.
    pub fn merge(&mut self, other: Self) {
        for (own, other) in self.permits.iter_mut().zip(other.permits) {
            own.merge(other);
        }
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
        Self {
            service,
            what,
            size,
            share: size.half(),
            all: Arc::new(Semaphore::new(size.permits())),
            shares: Mutex::default(),
        }
    }

    /// Lets one key have all, for a service whose callers are one account.
    #[must_use]
    pub fn undivided(self) -> Self {
        Self { share: self.size, ..self }
    }

    /// The sum of all permits.
    pub fn used(&self) -> usize {
        self.size.permits() - self.all.available_permits()
    }

    fn share(&self, limit_key: &LimitKey) -> Arc<Semaphore> {
        let mut shares = self.shares.lock();
        shares.get(limit_key).and_then(Weak::upgrade).unwrap_or_else(|| {
            shares.retain(|_, share| share.strong_count() > 0);
            let share = Arc::new(Semaphore::new(self.share.permits()));
            shares.insert(limit_key.clone(), Arc::downgrade(&share));
            share
        })
    }

    /// Acquires `amount` without waiting.
    ///
    /// # Errors
    /// Fails with 429 if `amount` exceeds what is left of the key's share or of the total. The error says which limit
    /// is reached.
    pub fn try_acquire(&self, limit_key: &LimitKey, amount: usize) -> Result<Permit, Refusal> {
        let amount = u32::try_from(amount).unwrap_or(u32::MAX);
        let own = self.share(limit_key).try_acquire_many_owned(amount).map_err(|_| self.share_is_used(limit_key))?;
        let all = Arc::clone(&self.all).try_acquire_many_owned(amount).map_err(|_| self.all_is_used())?;
        Ok(Permit { permits: [own, all] })
    }

    /// Waits for at most `wait`. The requests that exceed a key's share wait behind none but its own.
    ///
    /// # Errors
    /// Fails with 429 if `amount` exceeds a key's whole share, or does not become free within `wait`.
    pub async fn acquire(&self, limit_key: &LimitKey, amount: usize, wait: Duration) -> Result<Permit, Refusal> {
        // An amount that never fits must not hold up the queue.
        if amount > self.share.permits() {
            return Err(self.share_is_used(limit_key));
        }
        let (amount, deadline) = (u32::try_from(amount).unwrap_or(u32::MAX), Instant::now() + wait);
        let own = timeout_at(deadline, self.share(limit_key).acquire_many_owned(amount)).await;
        let Ok(Ok(own)) = own else { return Err(self.share_is_used(limit_key)) };
        let all = timeout_at(deadline, Arc::clone(&self.all).acquire_many_owned(amount)).await;
        let Ok(Ok(all)) = all else { return Err(self.all_is_used()) };
        Ok(Permit { permits: [own, all] })
    }

    fn share_is_used(&self, limit_key: &LimitKey) -> Refusal {
        if self.share.permits() == self.size.permits() {
            return self.all_is_used();
        }
        let kind = if matches!(limit_key, LimitKey::Account(_)) { "account" } else { "address" };
        let (what, share) = (self.what, self.share);
        Refusal::too_many(format!("your {kind} has reached its limit for {what} ({share}); try again when one ends"))
    }

    fn all_is_used(&self) -> Refusal {
        Refusal::too_many(format!(
            "the {} has reached its limit for {} ({}); try again later",
            self.service, self.what, self.size
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_key_gets_half_and_the_error_says_which_limit_is_reached() {
        let limit = Limit::new("console", "downloads", Size::Bytes(4 << 20));
        let [alice, bob, carol] = ["alice", "bob", "carol"].map(|name| LimitKey::Account(name.into()));
        let first = limit.try_acquire(&alice, 2 << 20).unwrap();
        let own = limit.acquire(&alice, 1, Duration::ZERO).await.unwrap_err().detail;
        assert!(own.starts_with("your account has reached its limit for downloads (2 MiB)"), "{own}");
        let second = limit.acquire(&bob, 2 << 20, Duration::ZERO).await.unwrap();
        let all = limit.try_acquire(&carol, 1).unwrap_err().detail;
        assert!(all.starts_with("the console has reached its limit for downloads (4 MiB)"), "{all}");
        drop((first, second));
        assert!(limit.try_acquire(&carol, 2 << 20).is_ok());
        assert_eq!(limit.shares.lock().len(), 1);
    }

    #[test]
    fn a_permit_grows_and_shrinks_and_lasts_as_long_as_a_slice_of_its_bytes() {
        let (limit, key) = (Limit::new("test", "bodies", Size::Bytes(10)).undivided(), LimitKey::Account("a".into()));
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
