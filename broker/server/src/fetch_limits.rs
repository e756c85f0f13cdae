// SPDX-License-Identifier: Apache-2.0
//! Limits what Fetch and ShareFetch requests may hold besides records: memory while they wait, and open files until
//! their responses are sent (docs/design/memory.md, "Fetch").
//!
//! The size of a request says nothing about either, because a request of 50 bytes can stand for a fetch session with
//! thousands of partitions.
//!
//! Each client has an allowance of each limit. A client that exceeds its allowance is served more slowly, but gets no
//! error. Followers do not share a limit with consumers.
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use odradek_disk::FileRegion;
use odradek_net::shared_limit::{LimitPermit, SharedLimit};
use odradek_net::throttle::ConnectionThrottle;
use odradek_net::turns::Turns;
use odradek_net::{ConnectionContext, Flow};
use odradek_platform::threads::on_blocking_thread;

/// Memory of a waiting request without its partitions: its future and its timer.
const WAIT_BYTES: usize = 4 << 10;
/// Memory of each of its partitions: the position (180 bytes), and the entries in the replica's two lists of waiters with
/// their unused capacity.
const WAITING_PARTITION_BYTES: usize = 512;
/// What a request counts while it waits for the disk. With 512 MiB, at most 256 reads of one client are queued.
const DISK_READ_BYTES: usize = 64 << 10;
/// Memory of each of its partitions: the position, a view of the log, and the part of the response.
const READ_PARTITION_BYTES: usize = 1 << 10;
/// One request with this many partitions fits into the 64 KiB that each connection may have. So an ordinary consumer takes no
/// lock, and can wait even if other clients with its principal have used up the allowance.
const MAX_UNCHARGED_PARTITIONS: usize = 60;
/// The rack and the client id of such a request may have this many bytes together.
const MAX_UNCHARGED_NAME_BYTES: usize = 1 << 10;
/// The throttle of a client beyond its allowance. It would otherwise repeat its request at once.
const BACKOFF_MS: i64 = 100;
/// Reads of consumers, and of followers, that wait for the disk at the same time: half of the 16 blocking threads of their
/// runtime. Logins, coordinators and the requests of other brokers need these threads too.
const DISK_READ_THREADS: usize = 8;

/// The limits of one broker.
#[derive(Debug)]
pub struct FetchLimits {
    /// Bytes of the requests that wait for records.
    waits: Arc<SharedLimit>,
    /// Bytes of the requests that wait for the disk. They end soon, so idle consumers must not keep them out.
    disk_reads: Arc<SharedLimit>,
    /// File regions in responses to consumers. Each may keep a file open that the caches of the logs have closed.
    consumer_files: Arc<SharedLimit>,
    follower_files: Arc<SharedLimit>,
    /// The blocking threads that read from the disk.
    consumer_threads: Arc<Turns<Flow>>,
    follower_threads: Arc<Turns<Flow>>,
}

/// The client of a request, as far as the limits need it.
#[derive(Debug)]
pub(crate) struct FetchAccount {
    pub(crate) flow: Flow,
    pub(crate) throttle: Arc<ConnectionThrottle>,
    has_uncharged_wait: Arc<AtomicBool>,
    is_follower: bool,
}

/// The permission for a request to wait. Dropping it releases the memory.
#[derive(Debug, Default)]
pub(crate) struct WaitPermit {
    _permit: Option<LimitPermit>,
    /// The connection's flag, if this is its uncharged request.
    uncharged: Option<Arc<AtomicBool>>,
}

impl Drop for WaitPermit {
    fn drop(&mut self) {
        if let Some(has_uncharged_wait) = &self.uncharged {
            has_uncharged_wait.store(false, Ordering::Relaxed);
        }
    }
}

impl FetchAccount {
    pub(crate) fn new(connection: &ConnectionContext, is_follower: bool) -> Self {
        let (throttle, has_uncharged_wait) =
            (Arc::clone(&connection.throttle), Arc::clone(&connection.has_uncharged_wait));
        Self { flow: connection.flow(), throttle, has_uncharged_wait, is_follower }
    }

    /// Throttles the connection of a client that gets an early or empty response because it has used up an allowance.
    pub(crate) fn back_off(&self) {
        if !self.is_follower {
            self.throttle.throttle(BACKOFF_MS);
        }
    }
}

impl FetchLimits {
    /// Half of `memory_bytes` is for requests that wait for records, and half for those that wait for the disk. Responses may
    /// keep `open_files` open, of which followers have a quarter.
    pub fn new(memory_bytes: usize, open_files: usize) -> Self {
        Self {
            waits: SharedLimit::new(memory_bytes / 2),
            disk_reads: SharedLimit::new(memory_bytes / 2),
            consumer_files: SharedLimit::new(open_files - open_files / 4),
            follower_files: SharedLimit::new(open_files / 4),
            consumer_threads: Turns::new(DISK_READ_THREADS),
            follower_threads: Turns::new(DISK_READ_THREADS),
        }
    }

    /// Permits a request to wait for records of existing partitions. `name_bytes` is the memory of the rack and the client id
    /// that it keeps. `None` if it has to respond now.
    pub(crate) fn permit_wait(
        &self,
        account: &FetchAccount,
        partitions: usize,
        name_bytes: usize,
    ) -> Option<WaitPermit> {
        let bytes = WAIT_BYTES + partitions * WAITING_PARTITION_BYTES + name_bytes;
        let is_small = partitions <= MAX_UNCHARGED_PARTITIONS && name_bytes <= MAX_UNCHARGED_NAME_BYTES;
        permit(&self.waits, account, bytes, is_small)
    }

    /// Permits a request to wait for the disk. `name_bytes` is the memory of its rack, its client id and the names of unknown
    /// topics in it. `None` if it has to respond without records.
    pub(crate) fn permit_disk_read(
        &self,
        account: &FetchAccount,
        partitions: usize,
        name_bytes: usize,
    ) -> Option<WaitPermit> {
        let bytes = partitions * READ_PARTITION_BYTES + name_bytes;
        let is_small = bytes <= MAX_UNCHARGED_PARTITIONS * READ_PARTITION_BYTES;
        permit(&self.disk_reads, account, DISK_READ_BYTES + bytes, is_small)
    }

    /// Runs a read on a blocking thread when it is the client's turn.
    pub(crate) async fn read_from_disk<T: Send + 'static>(
        &self,
        account: &FetchAccount,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let threads = if account.is_follower { &self.follower_threads } else { &self.consumer_threads };
        let turn = threads.acquire(&account.flow).await;
        on_blocking_thread(move || {
            let _turn = turn;
            read()
        })
        .await
    }

    /// Counts a region until it is sent or dropped. `None` if the records have to be copied instead.
    pub(crate) fn hold_file(&self, account: &FetchAccount, region: FileRegion) -> Option<FileRegion> {
        let files = if account.is_follower { &self.follower_files } else { &self.consumer_files };
        files.try_take(&account.flow, 1).map(|permit| region.with_permit(permit))
    }
}

/// Followers always get a permit: they are few, and each of their connections has one request at a time.
fn permit(limit: &Arc<SharedLimit>, account: &FetchAccount, bytes: usize, is_small: bool) -> Option<WaitPermit> {
    if account.is_follower {
        Some(WaitPermit::default())
    } else if is_small && !account.has_uncharged_wait.swap(true, Ordering::Relaxed) {
        Some(WaitPermit { _permit: None, uncharged: Some(Arc::clone(&account.has_uncharged_wait)) })
    } else {
        limit.try_take(&account.flow, bytes).map(|permit| WaitPermit { _permit: Some(permit), uncharged: None })
    }
}
