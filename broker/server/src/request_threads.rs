// SPDX-License-Identifier: Apache-2.0
//! Threads for requests that need a lot of computation: long lists of names, large responses, or records that
//! decompress to many times their size.
//!
//! On the threads that serve sockets, such requests would delay all other clients.
//!
//! Clients take turns, so that a client with many expensive requests delays another client by only one request. At most
//! half of the processors do this work, and fewer if that would need too much memory. A client that does not read its
//! responses has to wait, since each response may be large.
//!
//! [`Cost`] marks the requests that are expensive whatever they contain. Any other request moves to one of these
//! threads if it contains long lists ([`has_long_lists`]) or if its handler asks for that
//! ([`crate::request::HandlerOutcome::Expensive`]).
use std::sync::Arc;
use std::time::Duration;

use odradek_net::Flow;
use odradek_net::budget::Budget;
use odradek_net::turns::Turns;
use odradek_platform::threads::{ThreadPool, finished};
use tokio::runtime::Handle;
use tokio::time::sleep;

/// Larger requests are decoded on a thread of this module: that alone takes up to 0.5 ms.
const SMALL_REQUEST: usize = 16 * 1024;
/// The lists of a small request in memory: some 500 names, whose handling takes less than a millisecond.
const SHORT_LISTS: usize = 32 * 1024;
/// A thread needs up to 64 MiB: 8 MiB for the lists of a request, as much for their copies, and 32 MiB for its response
/// ([`crate::request_memory`]). With half of that in the budget for responses, an eighth of the memory limit, all threads
/// need at most a quarter of the limit.
const RESPONSES_PER_THREAD: usize = 32 << 20;
/// Interval of the checks whether a client has read its responses.
const UNREAD_CHECK: Duration = Duration::from_millis(100);
/// With more partitions, a response that describes all of them takes longer than a millisecond.
pub(crate) const FEW_PARTITIONS: usize = 2_000;

#[derive(Debug)]
pub(crate) struct RequestThreads {
    turns: Arc<Turns<Flow>>,
    threads: ThreadPool,
    /// The budget for responses that clients have not read.
    responses: Arc<Budget>,
}

impl RequestThreads {
    /// Threads for half of the processors, or fewer.
    pub(crate) fn new(responses: Arc<Budget>) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        let count = processors.div_ceil(2).min(responses.total() / RESPONSES_PER_THREAD).max(1);
        Self { turns: Turns::new(count), threads: ThreadPool::new("request", count), responses }
    }

    /// Does the work of a client's request when it is this client's turn.
    pub(crate) async fn run<T: Send + 'static>(&self, flow: &Flow, work: impl FnOnce() -> T + Send + 'static) -> T {
        self.run_for_group(flow, &Arc::default(), work).await
    }

    /// The same for one of the client's groups, which share its turns.
    pub(crate) async fn run_for_group<T: Send + 'static>(
        &self,
        flow: &Flow,
        group: &Arc<str>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        // Its unread responses are written, or its connections closed, within a limited time.
        let has_unread = || self.responses.has_too_much_unread(flow) || self.responses.is_flooded_with_unread();
        let permit = loop {
            while has_unread() {
                sleep(UNREAD_CHECK).await;
            }
            let permit = self.turns.acquire_for_group(flow, group).await;
            // Requests that arrive together all pass the first check, before any of them has a response.
            if !has_unread() {
                break permit;
            }
        };
        // Handlers start timers and tasks of the threads that serve the connection.
        let connection = Handle::current();
        finished(self.threads.run(move || {
            let _permit = permit;
            let _context = connection.enter();
            work()
        }))
        .await
    }
}

/// What the requests of an API cost.
#[derive(Clone, Copy)]
pub(crate) enum Cost {
    /// Even a large request is decoded quickly, and its handler decides.
    ByHandler,
    /// In proportion to the size of the request.
    BySize,
    /// The response can be a thousand times as large as the request, or depends on the size of the cluster.
    High,
}

impl Cost {
    /// Whether a request is handled on such a thread from its beginning.
    pub(crate) fn is_expensive(self, request_bytes: usize) -> bool {
        match self {
            Self::ByHandler => false,
            Self::BySize => request_bytes > SMALL_REQUEST,
            Self::High => true,
        }
    }
}

/// Whether a request has enough names or partitions to be handled on such a thread. `decoded_bytes` is the memory
/// of its lists.
pub(crate) fn has_long_lists(decoded_bytes: usize) -> bool {
    decoded_bytes > SHORT_LISTS
}
