// SPDX-License-Identifier: Apache-2.0
//! The threads that parse and compare schemas.
//!
//! Each thread allows a different budget, and a job that exhausts its budget restarts on the thread with the next
//! larger one. Cheap jobs therefore do not wait behind expensive ones, and only one job at a time can use the largest
//! budget.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, mpsc};
use std::time::Duration;
use std::{io, thread};

use axum::http::StatusCode;
use odradek_registry::Error;
use odradek_registry_formats::Budget;
use odradek_service::{Limit, LimitKey, Size};
use tokio::sync::oneshot;

use crate::error::ApiError;
use crate::formats::{BoundedFormats, Identities};

/// The largest input in bytes, and the steps of each thread: 4 ms, 60 ms and 1 s.
const THREADS: [(usize, usize); 3] =
    [(16 << 10, Budget::MAX_STEPS / 256), (256 << 10, Budget::MAX_STEPS / 16), (usize::MAX, Budget::MAX_STEPS)];
/// How long a job waits for a thread: a third of the 30 s after which clients give up.
const QUEUE_TIMEOUT: Duration = Duration::from_secs(10);
/// Four times what the budget's limit of recursion assumes. Unused pages take no memory.
const STACK_BYTES: usize = 8 << 20;

type Job = Box<dyn FnOnce(&mut BoundedFormats<'_>) + Send>;

struct Worker {
    max_input_bytes: usize,
    /// A running and a queued job, of different callers. So callers take turns.
    turns: Limit,
    /// Bounded by `turns`.
    jobs: mpsc::Sender<Job>,
}

/// The threads end when this is dropped.
pub(crate) struct Workers(Vec<Worker>);

impl Workers {
    pub(crate) fn start() -> io::Result<Self> {
        let identities = Arc::new(Identities::default());
        let mut workers = Vec::new();
        for (max_input_bytes, steps) in THREADS {
            let ((jobs, queue), identities) = (mpsc::channel::<Job>(), Arc::clone(&identities));
            thread::Builder::new().name("registry-worker".to_owned()).stack_size(STACK_BYTES).spawn(move || {
                for job in queue {
                    // The panic hook has logged it, and the caller gets an error.
                    let _ = catch_unwind(AssertUnwindSafe(|| job(&mut BoundedFormats::new(&identities, steps))));
                }
            })?;
            workers.push(Worker {
                max_input_bytes,
                turns: Limit::new("registry", "checks of schemas", Size::Count(2)),
                jobs,
            });
        }
        Ok(Self(workers))
    }

    /// Runs `work`, possibly several times. `input_bytes` selects the first thread.
    pub(crate) async fn run<T: Send + 'static>(
        &self,
        caller: &LimitKey,
        input_bytes: usize,
        work: impl Fn(&mut BoundedFormats<'_>) -> Result<T, Error> + Send + Sync + 'static,
    ) -> Result<T, ApiError> {
        let failed = || ApiError::of_status(StatusCode::INTERNAL_SERVER_ERROR, "The schema could not be processed.");
        let (work, mut last) = (Arc::new(work), None);
        for worker in self.0.iter().filter(|worker| input_bytes <= worker.max_input_bytes) {
            let turn = worker.turns.acquire(caller, 1, QUEUE_TIMEOUT).await?;
            let ((sender, receiver), work) = (oneshot::channel(), Arc::clone(&work));
            // The job has the permit, since it goes on if the caller disconnects.
            let job: Job = Box::new(move |formats| {
                if !sender.is_closed() {
                    let _ = sender.send((work(formats), formats.is_exhausted));
                }
                drop(turn);
            });
            worker.jobs.send(job).map_err(|_| failed())?;
            let (outcome, is_exhausted) = receiver.await.map_err(|_| failed())?;
            last = Some(outcome);
            if !is_exhausted {
                break;
            }
        }
        Ok(last.ok_or_else(failed)??)
    }
}
