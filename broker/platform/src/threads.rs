// SPDX-License-Identifier: Apache-2.0
//! Threads for work that would delay the threads that serve sockets.
use std::time::Duration;

use tokio::runtime::{Builder, Runtime};
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

/// The blocking threads of a runtime that does nothing else.
#[derive(Debug)]
pub struct ThreadPool(Option<Runtime>);

impl ThreadPool {
    /// At most `threads`, which start when they are needed.
    pub fn new(name: &str, threads: usize) -> Self {
        let mut builder = Builder::new_current_thread();
        builder.thread_name(name).thread_stack_size(512 * 1024).max_blocking_threads(threads);
        Self(Some(builder.build().expect("a runtime without sockets and timers needs nothing of the system")))
    }

    /// Does the work on one of the threads.
    pub fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> JoinHandle<T> {
        self.0.as_ref().expect("only dropping the pool takes it").spawn_blocking(work)
    }
}

impl Drop for ThreadPool {
    fn drop(&mut self) {
        // Dropping a runtime would wait for its threads, which is not allowed in a task.
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Runs work that may wait for the disk on a blocking thread.
pub async fn on_blocking_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> T {
    finished(tokio::task::spawn_blocking(work)).await
}

/// Waits for the end of work on another thread.
pub async fn finished<T>(work: JoinHandle<T>) -> T {
    match work.await {
        Ok(done) => done,
        Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
        // The runtime is shutting down.
        Err(_) => std::future::pending().await,
    }
}

/// Runs work that may wait for the disk periodically, with a pause before each run, until `stopping`.
pub async fn run_periodically(pause: Duration, stopping: CancellationToken, work: impl Fn() + Clone + Send + 'static) {
    loop {
        tokio::select! {
            () = tokio::time::sleep(pause) => {}
            () = stopping.cancelled() => return,
        }
        on_blocking_thread(work.clone()).await;
    }
}
