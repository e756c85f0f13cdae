// SPDX-License-Identifier: Apache-2.0
//! A virtual process holds the threads and the disk access of one broker when several brokers run in one
//! operating-system process.
//!
//! It can be paused, killed and restarted like a real process. This module must not depend on the broker.
//!
//! Differences from a real process:
//! - A kill takes effect at the next disk call and at the next poll of a task. A task that is being polled may
//!   still send a response, while its disk calls fail. So a client may, very rarely, get an error instead of a
//!   closed connection.
//! - Memory is shared: a broker that exhausts it ends all brokers.
//! - The page cache survives, as with a killed process. Power loss is not simulated.
use std::cell::RefCell;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use odradek_disk::{Disk, Gate, GateClosed, GateState, GatedDisk, RealDisk};
use odradek_platform::failure::FatalFailure;
use parking_lot::Mutex;
use tokio::runtime::{Handle, Runtime};
use tokio::sync::{mpsc, watch};
use tokio::task::JoinHandle;

use crate::threads;

/// How long a pause or a kill waits until all worker threads are blocked. A poll takes milliseconds; a worker that
/// takes longer is blocked by the gate at its next disk call instead.
const BLOCK_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a kill waits for threads to end. They end at their next step, unless a system call hangs.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// Dropping it kills without waiting.
#[derive(Debug)]
pub struct VirtualProcess {
    runtimes: Mutex<Option<[Runtime; 2]>>,
    /// Runs the broker's own tasks.
    handle: Handle,
    /// Serves the broker's clients, as in a process of its own (`HostResources::clients`).
    clients: Handle,
    /// Threads of each of the two.
    workers: usize,
    shared: SharedState,
    thread_count: watch::Receiver<usize>,
}

/// State that all threads of the virtual process share.
#[derive(Debug, Clone)]
struct SharedState {
    /// The broker's name in log lines, if there are several brokers.
    name: Option<Arc<str>>,
    disk: GatedDisk,
    /// Blocks the worker threads. Separate from the disk's gate, which may close only once no task runs.
    worker_gate: Arc<Gate>,
    thread_count: Arc<watch::Sender<usize>>,
}

/// Thread-local state of a thread of the virtual process.
struct ThreadState {
    shared: SharedState,
    /// Adds the broker to every log line of the thread.
    _span: Option<tracing::span::EnteredSpan>,
}

thread_local! {
    static THREAD_STATE: RefCell<Option<ThreadState>> = const { RefCell::new(None) };
}

impl SharedState {
    fn count_thread(&self) {
        self.thread_count.send_modify(|count| *count += 1);
    }

    fn begin_thread(&self) {
        let span = self.name.as_ref().map(|name| tracing::error_span!("broker", id = &**name).entered());
        THREAD_STATE.set(Some(ThreadState { shared: self.clone(), _span: span }));
    }

    fn end_thread(&self) {
        // Exits the span here, since the subscriber's thread-local state may be destroyed before this one.
        drop(THREAD_STATE.take());
        self.thread_count.send_modify(|count| *count -= 1);
    }
}

/// Counts a thread until it ends, also if it panics.
struct CountedThread(SharedState);

impl Drop for CountedThread {
    fn drop(&mut self) {
        self.0.end_thread();
    }
}

/// Spawns a thread in the virtual process of the calling thread, if it has one. A kill waits until the thread
/// ends, so the thread has to end when its disk calls fail. A panic in it is a fatal error of the broker.
#[expect(clippy::disallowed_methods, reason = "the wrapper that all other threads use")]
pub(crate) fn spawn_thread(
    name: &'static str,
    failure: Arc<FatalFailure>,
    work: impl FnOnce() + Send + 'static,
) -> io::Result<()> {
    let shared = THREAD_STATE.with_borrow(|state| state.as_ref().map(|state| state.shared.clone()));
    // Counted before it runs, so that a concurrent kill waits for it. If the spawn fails, dropping the closure
    // uncounts it.
    let counted = shared.inspect(SharedState::count_thread).map(CountedThread);
    let run = move || {
        if let Some(CountedThread(shared)) = &counted {
            shared.begin_thread();
        }
        failure.run(name, work);
        drop(counted);
    };
    std::thread::Builder::new().name(name.to_owned()).spawn(run).map(drop)
}

/// The name of the calling thread's virtual process, if there are several.
pub(crate) fn name() -> Option<Arc<str>> {
    THREAD_STATE.with_borrow(|state| state.as_ref()?.shared.name.clone())
}

/// Whether the calling thread belongs to a killed virtual process.
pub(crate) fn is_killed() -> bool {
    THREAD_STATE
        .with_borrow(|state| state.as_ref().is_some_and(|state| state.shared.disk.gate().state() == GateState::Closed))
}

impl VirtualProcess {
    /// Starts `workers` threads for tasks and as many for clients, by default one per core. `name` identifies the broker in
    /// log lines.
    ///
    /// # Errors
    /// If the system cannot start threads.
    pub fn new(name: Option<&str>, workers: Option<usize>) -> io::Result<Self> {
        let (thread_count, receiver) = watch::channel(0);
        let shared = SharedState {
            name: name.map(Arc::from),
            disk: GatedDisk::new(Arc::new(RealDisk)),
            worker_gate: Arc::default(),
            thread_count: Arc::new(thread_count),
        };
        let workers = match workers {
            Some(workers) => workers,
            None => std::thread::available_parallelism()?.get(),
        };
        let runtime = || {
            let (starting, stopping) = (shared.clone(), shared.clone());
            threads::builder(Some(workers))
                .on_thread_start(move || {
                    starting.count_thread();
                    starting.begin_thread();
                })
                .on_thread_stop(move || stopping.end_thread())
                .build()
        };
        let runtimes = [runtime()?, runtime()?];
        let [handle, clients] = runtimes.each_ref().map(|runtime| runtime.handle().clone());
        Ok(Self { runtimes: Mutex::new(Some(runtimes)), handle, clients, workers, shared, thread_count: receiver })
    }

    /// The threads for the broker's clients.
    pub fn clients(&self) -> Handle {
        self.clients.clone()
    }

    /// The disk, whose calls fail after a kill.
    pub fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.shared.disk.clone())
    }

    /// The gate that blocks while paused and fails after a kill, for threads that do not call the disk in each step.
    pub fn gate(&self) -> Arc<Gate> {
        Arc::clone(self.shared.disk.gate())
    }

    /// Runs a task on the worker threads. A kill cancels it.
    #[expect(clippy::disallowed_methods, reason = "the caller gets the panic from the handle")]
    pub fn spawn<T: Send + 'static>(&self, task: impl Future<Output = T> + Send + 'static) -> JoinHandle<T> {
        self.handle.spawn(task)
    }

    /// Pauses all threads, as SIGSTOP does: sockets stay open without responses. The kernel still accepts
    /// connections and receives bytes until its buffers are full.
    pub async fn pause(&self) {
        if self.is_killed() {
            return;
        }
        self.block_workers().await;
        let gate = self.gate();
        // Blocks until running disk calls have returned.
        let _ = tokio::task::spawn_blocking(move || gate.pause()).await;
    }

    /// Resumes all threads, as SIGCONT does.
    pub fn resume(&self) {
        self.shared.disk.gate().resume();
        self.shared.worker_gate.resume();
    }

    /// Whether it was killed or has shut down.
    pub fn is_killed(&self) -> bool {
        self.runtimes().is_none()
    }

    /// Ends all threads in the middle of their work, as SIGKILL does, also if paused. Afterwards nothing is
    /// written, no lock is held, and sockets are closed. `held` is the caller's handle of the broker; it is
    /// dropped once its disk calls fail. False if a thread has not ended after ten seconds: then a socket may
    /// still be open.
    pub async fn kill<T>(&self, held: T) -> bool {
        self.block_workers().await;
        self.end();
        let closing = self.shared.disk.clone();
        let _ = tokio::task::spawn_blocking(move || closing.close()).await;
        self.shared.worker_gate.close();
        drop(held);
        self.wait_for_threads().await
    }

    /// Ends the threads after the broker has shut down, when no task is left.
    pub async fn shutdown(&self) -> bool {
        self.end();
        self.wait_for_threads().await
    }

    fn runtimes(&self) -> parking_lot::MutexGuard<'_, Option<[Runtime; 2]>> {
        self.runtimes.lock()
    }

    /// Tells the threads to end. Blocked workers end once their gate opens or closes.
    fn end(&self) {
        for runtime in self.runtimes().take().into_iter().flatten() {
            runtime.shutdown_background();
        }
    }

    /// Waits until all threads have ended; false after a timeout.
    async fn wait_for_threads(&self) -> bool {
        let mut count = self.thread_count.clone();
        let ended = tokio::time::timeout(EXIT_TIMEOUT, count.wait_for(|count| *count == 0)).await;
        ended.is_ok()
    }

    /// Occupies every worker with a task that blocks at the gate, so that no other task is polled. Does nothing if
    /// the workers are blocked already.
    #[expect(clippy::disallowed_methods, reason = "short tasks without anything that could panic")]
    async fn block_workers(&self) {
        if self.is_killed() || self.shared.worker_gate.state() != GateState::Open {
            return;
        }
        let (blocked, mut blocked_workers) = mpsc::channel(2 * self.workers);
        self.shared.worker_gate.pause();
        for handle in [&self.handle, &self.clients].into_iter().cycle().take(2 * self.workers) {
            let (blocked, gate) = (blocked.clone(), Arc::clone(&self.shared.worker_gate));
            handle.spawn(async move {
                let _ = blocked.try_send(());
                // Blocks the thread on purpose, until the gate opens or closes.
                let _: Result<(), GateClosed> = gate.wait();
            });
        }
        let all = async {
            for _ in 0..2 * self.workers {
                blocked_workers.recv().await;
            }
        };
        let _ = tokio::time::timeout(BLOCK_TIMEOUT, all).await;
    }
}

impl Drop for VirtualProcess {
    fn drop(&mut self) {
        self.end();
        self.shared.disk.close();
        self.shared.worker_gate.close();
    }
}
