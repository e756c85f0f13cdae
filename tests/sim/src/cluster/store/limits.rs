// SPDX-License-Identifier: Apache-2.0
//! What limits one machine's access to the bucket, apart from outages: a link with a bandwidth in each direction, and a rule
//! by which the store refuses some requests while the probe succeeds.

use std::time::Duration;

use odradek_objects::{Activity, Operation, StoreError, StoreErrorKind};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// The store's own message in a refusal, which the brokers have to pass on to people.
pub(in crate::cluster) const REFUSAL_MESSAGE: &str = "the simulated store refuses this request";
/// The transfers on a link take turns, each for this time.
const TURN_MS: u64 = 20;

/// The requests that the store refuses.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(in crate::cluster) enum Refusal {
    /// Uploads of more than this number of bytes, as a proxy rejects them.
    LargeUploads(usize),
    /// All requests for the keys that contain this text.
    Prefix(String),
    /// The same, but the requests get no response.
    HangingPrefix(String),
    /// The reads of the object with this key.
    ArchivedObject(String),
    Deletions,
}

impl Refusal {
    fn applies_to(&self, operation: Operation, key: &str, bytes: usize) -> bool {
        match self {
            Self::LargeUploads(max_bytes) => bytes > *max_bytes,
            Self::Prefix(prefix) | Self::HangingPrefix(prefix) => key.contains(prefix),
            Self::ArchivedObject(archived) => operation == Operation::Get && key == archived,
            Self::Deletions => operation == Operation::Delete,
        }
    }
}

/// One direction of a link, which all requests of a machine share.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::cluster) struct Link {
    /// `None` if transfers take no time.
    pub(in crate::cluster) bytes_per_second: Option<u64>,
    /// The bytes that the link has carried while it was slow.
    pub(in crate::cluster) carried_bytes: u64,
    /// The part of them that belongs to transfers which the broker has given up.
    pub(in crate::cluster) abandoned_bytes: u64,
    free_at: Option<Instant>,
}

impl Link {
    /// Reserves the next turn. Returns its bytes and its end, or `None` if the link is fast.
    fn reserve(&mut self, max_bytes: u64) -> Option<(u64, Instant)> {
        let rate = self.bytes_per_second?;
        let bytes = (rate * TURN_MS / 1000).clamp(1, max_bytes);
        let start = self.free_at.map_or_else(Instant::now, |free_at| free_at.max(Instant::now()));
        Some((bytes, *self.free_at.insert(start + Duration::from_millis(bytes * 1000 / rate))))
    }
}

/// Counts its bytes as abandoned when it is dropped.
struct Transfer<'a> {
    link: &'a Mutex<Link>,
    bytes: u64,
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        self.link.lock().abandoned_bytes += self.bytes;
    }
}

/// Carries bytes over a link. Returns whether that took any time.
pub(super) async fn transfer(link: &Mutex<Link>, bytes: usize) -> bool {
    let mut transfer = Transfer { link, bytes: 0 };
    while transfer.bytes < bytes as u64 {
        let Some((part, end)) = link.lock().reserve(bytes as u64 - transfer.bytes) else { break };
        sleep_until(end).await;
        Activity::current().note();
        link.lock().carried_bytes += part;
        transfer.bytes += part;
    }
    std::mem::take(&mut transfer.bytes) > 0
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct Limits {
    pub(in crate::cluster) uplink: Mutex<Link>,
    pub(in crate::cluster) downlink: Mutex<Link>,
    pub(in crate::cluster) refusal: Mutex<Option<Refusal>>,
}

impl Limits {
    pub(super) fn refuses(&self, operation: Operation, key: &str, bytes: usize) -> bool {
        self.refusal.lock().as_ref().is_some_and(|refusal| refusal.applies_to(operation, key, bytes))
    }

    /// Fails or hangs if the store refuses the request, which sends this number of bytes.
    pub(super) async fn admit(&self, operation: Operation, key: &str, bytes: usize) -> Result<(), StoreError> {
        if !self.refuses(operation, key, bytes) {
            return Ok(());
        }
        let hangs = matches!(*self.refusal.lock(), Some(Refusal::HangingPrefix(_)));
        if hangs {
            std::future::pending::<()>().await;
        }
        Err(StoreErrorKind::Denied.because(REFUSAL_MESSAGE).during(operation, "memory://bucket", key))
    }
}
