// SPDX-License-Identifier: Apache-2.0
//! Limits the memory and the threads that all requests of a broker share (docs/design/memory.md).
//!
//! [`crate::client_quotas`] applies the limits that administrators set for individual clients.
use std::net::Ipv4Addr;
use std::sync::Arc;

use odradek_model::{Account, Principal};
use odradek_net::Flow;
use odradek_net::budget::Budget;
use odradek_net::turns::Turns;
use odradek_platform::threads::on_blocking_thread;
use tokio::sync::Semaphore;

use crate::fetch_limits::FetchLimits;
use crate::producer_limit::ProducerLimit;
use crate::refused_batches::RefusedBatches;
use crate::request_memory::RequestMemory;
use crate::request_threads::RequestThreads;
use crate::wait_limit::WaitLimit;

/// The limits of one broker.
#[derive(Debug)]
pub struct RequestLimits {
    /// Memory budget for responses.
    pub reads: Arc<Budget>,
    /// Allows one lookup of offsets by timestamp at a time.
    pub time_lookups: Arc<Turns<Flow>>,
    /// The memory of waiting fetches, and the files that their responses keep open.
    pub(crate) fetches: FetchLimits,
    /// The requests that wait for the same partition.
    pub(crate) waits: WaitLimit,
    /// The producer state that each account adds.
    pub(crate) producers: ProducerLimit,
    /// The threads for expensive requests of clients.
    pub(crate) threads: RequestThreads,
    /// The memory that one request may need.
    pub(crate) memory: RequestMemory,
    /// Batches that were refused before they reached a partition.
    pub(crate) refused_batches: RefusedBatches,
    /// The dry runs of mirrors. Each holds the metadata of a whole source, so two may run at a time.
    pub(crate) mirror_previews: Semaphore,
    /// The requests that are collecting descriptions of mirrors. Each may fill a whole response, so two may do so at a time.
    pub(crate) mirror_descriptions: Arc<Turns<Flow>>,
}

impl RequestLimits {
    /// The number of threads and the memory of one request follow from the size of `reads`.
    pub(crate) fn new(reads: Arc<Budget>, fetches: FetchLimits, producers: ProducerLimit) -> Self {
        let (threads, memory) = (RequestThreads::new(Arc::clone(&reads)), RequestMemory::new(reads.total()));
        Self {
            reads,
            time_lookups: Turns::new(1),
            fetches,
            waits: WaitLimit::new(),
            producers,
            threads,
            memory,
            refused_batches: RefusedBatches::default(),
            mirror_previews: Semaphore::new(2),
            mirror_descriptions: Turns::new(2),
        }
    }

    pub(crate) fn background_reads(&self) -> BackgroundReads {
        BackgroundReads(Arc::clone(&self.time_lookups))
    }
}

/// Runs the broker's own work that reads and decompresses batches, such as copying records into dead letters. That work
/// needs as much memory as a lookup by timestamp, so it takes turns with the clients of ListOffsets.
#[derive(Debug)]
pub(crate) struct BackgroundReads(Arc<Turns<Flow>>);

impl BackgroundReads {
    /// Waits for a turn, and then runs `work` on a thread that may block.
    pub(crate) async fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.run_for_group(&Account::COMMON, &Arc::default(), work).await
    }

    /// The same on behalf of an account, whose groups share its turns.
    pub(crate) async fn run_for_group<T: Send + 'static>(
        &self,
        account: &Account,
        group: &Arc<str>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        let turn = self.0.acquire_for_group(&flow_of(account), group).await;
        on_blocking_thread(move || {
            let _turn = turn;
            work()
        })
        .await
    }
}

/// The flow of the work that the broker does for an account without a connection.
pub(crate) fn flow_of(account: &Account) -> Flow {
    Flow::new(account.name().map(Principal::user).as_ref(), Ipv4Addr::UNSPECIFIED.into())
}
