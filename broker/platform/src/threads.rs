// SPDX-License-Identifier: Apache-2.0
//! Threads for work that would delay the threads that serve sockets.
use std::time::Duration;

use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::oneshot;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;

use crate::simulation::{self, WorkKind};

/// Work that another thread does. It continues if this handle is dropped; [`finished`] waits for its result.
#[derive(Debug)]
pub struct RunningWork<T>(Worker<T>);

#[derive(Debug)]
enum Worker<T> {
    Thread(JoinHandle<T>),
    Simulator(oneshot::Receiver<T>),
}

/// Passes work to `spawn`, or to the simulator if there is one.
fn start_work<T: Send + 'static, W: FnOnce() -> T + Send + 'static>(
    kind: WorkKind,
    work: W,
    spawn: impl FnOnce(W) -> JoinHandle<T>,
) -> RunningWork<T> {
    let Some(simulator) = simulation::current() else { return RunningWork(Worker::Thread(spawn(work))) };
    let (sender, result) = oneshot::channel();
    simulator.spawn_blocking(kind, Box::new(move || drop(sender.send(work()))));
    RunningWork(Worker::Simulator(result))
}

/// Runs work in a task of the current runtime.
#[expect(clippy::disallowed_methods, reason = "`finished` passes a panic on to the caller")]
pub(crate) fn start_task<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> RunningWork<T> {
    start_work(WorkKind::Other, work, |work| tokio::spawn(async { work() }))
}

/// Spawns a task whose panic affects nothing else. Tasks that the broker depends on use
/// [`FatalFailure::spawn`](crate::failure::FatalFailure::spawn).
#[expect(clippy::disallowed_methods, reason = "the wrapper that all other tasks use")]
pub fn spawn_detached(runtime: &Handle, task: impl Future<Output = ()> + Send + 'static) {
    match simulation::current() {
        Some(simulator) => simulator.spawn(Box::pin(task)),
        None => drop(runtime.spawn(task)),
    }
}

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
    pub fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> RunningWork<T> {
        self.run_as(WorkKind::Other, work)
    }

    pub(crate) fn run_as<T: Send + 'static>(
        &self,
        kind: WorkKind,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> RunningWork<T> {
        start_work(kind, work, |work| self.0.as_ref().expect("only dropping the pool takes it").spawn_blocking(work))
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
    finished(start_work(WorkKind::Other, work, tokio::task::spawn_blocking)).await
}

/// Waits for the end of work on another thread.
pub async fn finished<T>(work: RunningWork<T>) -> T {
    let result = match work.0 {
        Worker::Thread(thread) => match thread.await {
            Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
            result => result.ok(),
        },
        Worker::Simulator(result) => result.await.ok(),
    };
    match result {
        Some(done) => done,
        // The runtime is shutting down.
        None => std::future::pending().await,
    }
}

/// Runs work that may wait for the disk periodically, with a pause before each run, until `stopping`.
pub async fn run_periodically(pause: Duration, stopping: CancellationToken, work: impl Fn() + Clone + Send + 'static) {
    loop {
        tokio::select! {
            biased;
            () = stopping.cancelled() => return,
            () = tokio::time::sleep(pause) => {}
        }
        on_blocking_thread(work.clone()).await;
    }
}
