// SPDX-License-Identifier: Apache-2.0
//! Runs the processing of records on dedicated threads, because decompression and filtering must not occupy the threads
//! that serve pages.
use std::sync::Arc;
use std::time::Duration;

use axum::http::StatusCode;
use odradek_service::{Limit, Permit, Size};
use odradek_wire::via;
use tokio::runtime::Handle;
use tokio::task::{block_in_place, spawn_blocking};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use tracing::Instrument as _;

use crate::limits::SERVICE;
use crate::problem::Problem;
use crate::session::Caller;
use crate::state::Console;

/// Lists, single records and changes at the same time. Each has a thread.
const MAX_READS: usize = 8;
/// Filters that are parsed at the same time, each on a core.
const MAX_PARSES: usize = 2;
/// How long a request waits for a permit. Most reads take milliseconds.
const PERMIT_WAIT: Duration = Duration::from_secs(5);
/// Timeout of a read that is no stream. It includes an election, which takes at most 18 s in Kafka.
const READ_TIMEOUT: Duration = Duration::from_secs(30);

/// Bounds the work that is neither a search nor a tail. Sessions bound those.
#[derive(Clone, Debug)]
pub(super) struct Reads {
    requests: Arc<Limit>,
    parses: Arc<Limit>,
}

impl Default for Reads {
    fn default() -> Self {
        Self {
            requests: Arc::new(Limit::new(SERVICE, "requests for records", Size::Count(MAX_READS))),
            parses: Arc::new(Limit::new(SERVICE, "new filters", Size::Count(MAX_PARSES))),
        }
    }
}

impl Reads {
    pub(super) async fn permit(&self, caller: &Caller) -> Result<Permit, Problem> {
        Ok(self.requests.acquire(caller.limit_key(), 1, PERMIT_WAIT).await?)
    }

    /// Parses a selection while another thread serves the pages. A regular expression that ignores the case in large
    /// classes of Unicode takes seconds to compile.
    pub(super) async fn parse<T>(&self, caller: &Caller, parse: impl FnOnce() -> T) -> Result<T, Problem> {
        let _permit = self.parses.acquire(caller.limit_key(), 1, PERMIT_WAIT).await?;
        Ok(block_in_place(parse))
    }
}

/// Starts `work` on a thread of its own, on which it may block. It goes on when the returned future is dropped.
pub(super) fn spawn<T: Send + 'static>(
    work: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> impl Future<Output = Result<T, Problem>> {
    let (runtime, work) = (Handle::current(), via::scope(via::current(), work.in_current_span()));
    let thread = spawn_blocking(move || runtime.block_on(work));
    async { thread.await.map_err(|error| Problem::new(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()))? }
}

/// Like [`spawn`], for a read: it has a timeout, and ends when the returned future is dropped. `permit` is kept
/// until the thread is free.
pub(super) async fn read<T: Send + 'static>(
    console: &Console,
    caller: &Caller,
    permit: impl Send + 'static,
    work: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Result<T, Problem> {
    let (console, caller, closed) = (console.clone(), caller.clone(), CancellationToken::new());
    let _close_on_drop = closed.clone().drop_guard();
    spawn(async move {
        let _permit = permit;
        while_wanted(&console, &caller, &closed, in_time(work)).await
    })
    .await
}

/// Gives `work` the timeout of a read.
pub(super) async fn in_time<T>(work: impl Future<Output = Result<T, Problem>>) -> Result<T, Problem> {
    timeout(READ_TIMEOUT, Box::pin(work)).await.unwrap_or_else(|_| {
        Err(Problem::unavailable(format!(
            "the records did not arrive within {} s: a leader does not respond, or other readers use the console's memory \
             for records; the page Partitions shows the leaders",
            READ_TIMEOUT.as_secs()
        )))
    })
}

/// Cancels `work` when the connection is closed, the session ends or the console stops.
pub(super) async fn while_wanted<T>(
    console: &Console,
    caller: &Caller,
    closed: &CancellationToken,
    work: impl Future<Output = Result<T, Problem>>,
) -> Result<T, Problem> {
    tokio::select! {
        biased;
        () = console.stopping().cancelled() => Err(Problem::unavailable("the console stops; reload the page later")),
        () = closed.cancelled() => Err(Problem::unavailable("the connection is closed")),
        () = caller.ended() => Err(Problem::unauthorized("the session has ended; log in again")),
        outcome = work => outcome,
    }
}
