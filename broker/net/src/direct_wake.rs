// SPDX-License-Identifier: Apache-2.0
//! Lets the thread that completes a waiting request write its response.
//!
//! Connections of clients and connections of other brokers run on separate runtimes. A replicated record crosses
//! between the runtimes twice: the append completes the followers' fetches, and their next fetches complete the Produce
//! request. Each crossing wakes two threads, which costs more than writing the response. So the waking thread polls the
//! other connection itself, and that connection is called its *guest*. The thread does this only once its own
//! connection has to wait. At that point it holds no lock, and all partitions of a Produce request can share one
//! response to each follower.
//!
//! The runtimes still stay isolated. Only a connection that waits in [`wake_directly`] can become a guest, a guest
//! starts no new request, and a thread polls at most [`MAX_GUESTS`] guests after each poll of its own connection. No
//! thread waits for another thread's poll, except when a runtime stops.
use std::cell::RefCell;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::{Pin, pin};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

use tokio::runtime::Handle;
use tokio::task::coop::has_budget_remaining;

/// The followers of five replicas. With more connections a wake-up of their own runtime pays off.
const MAX_GUESTS: usize = 4;

type ConnectionFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// A connection that any thread can poll.
struct SharedTask {
    /// `None` after its end.
    future: Mutex<Option<ConnectionFuture>>,
    /// Whether the task has found `future` locked. Only swapped, so that either the task gets the lock or its holder finds
    /// the flag.
    has_missed_poll: AtomicBool,
    runtime: Handle,
    /// Wakes the task on its own runtime.
    waker: Waker,
}

/// The poll that a thread is in.
struct CurrentPoll {
    task: Arc<SharedTask>,
    is_guest: bool,
    guests: Vec<Arc<SharedTask>>,
}

thread_local! {
    static CURRENT: RefCell<Option<CurrentPoll>> = const { RefCell::new(None) };
}

impl SharedTask {
    /// Polls the connection on its own runtime, and then the guests that it has woken.
    fn poll_as_task(self: &Arc<Self>) -> Poll<()> {
        self.has_missed_poll.swap(true, Ordering::AcqRel);
        let Ok(mut future) = self.future.try_lock() else { return Poll::Pending };
        self.has_missed_poll.swap(false, Ordering::AcqRel);
        let guests = self.poll_locked(&mut future, false);
        let has_ended = future.is_none();
        drop(future);
        guests.iter().for_each(Self::poll_as_guest);
        if has_ended { Poll::Ready(()) } else { Poll::Pending }
    }

    fn poll_as_guest(self: &Arc<Self>) {
        let Ok(mut future) = self.future.try_lock() else { return self.waker.wake_by_ref() };
        // Timers and blocking work belong to the connection's own runtime.
        let _entered = self.runtime.enter();
        self.poll_locked(&mut future, true);
        let has_ended = future.is_none();
        drop(future);
        // Without budget, tokio would wake the guest only after the other tasks of this thread.
        if self.has_missed_poll.swap(false, Ordering::AcqRel) || has_ended || !has_budget_remaining() {
            self.waker.wake_by_ref();
        }
    }

    /// Returns the guests. A guest has none.
    fn poll_locked(self: &Arc<Self>, future: &mut Option<ConnectionFuture>, is_guest: bool) -> Vec<Arc<Self>> {
        let Some(running) = future else { return Vec::new() };
        CURRENT.set(Some(CurrentPoll { task: Arc::clone(self), is_guest, guests: Vec::new() }));
        // As in a task, a panic ends only this connection.
        let polled = catch_unwind(AssertUnwindSafe(|| running.as_mut().poll(&mut Context::from_waker(&self.waker))));
        let guests = CURRENT.take().map_or_default(|current| current.guests);
        if !matches!(polled, Ok(Poll::Pending)) {
            *future = None;
        }
        guests
    }
}

impl CurrentPoll {
    /// Returns false if the task's own runtime has to poll it.
    fn add_guest(&mut self, task: &Arc<SharedTask>) -> bool {
        if self.guests.iter().any(|guest| Arc::ptr_eq(guest, task)) {
            return true;
        }
        let is_added = !self.is_guest && self.guests.len() < MAX_GUESTS && self.task.runtime.id() != task.runtime.id();
        if is_added {
            self.guests.push(Arc::clone(task));
        }
        is_added
    }
}

impl Wake for SharedTask {
    fn wake(self: Arc<Self>) {
        let is_added =
            CURRENT.try_with(|current| current.borrow_mut().as_mut().is_some_and(|poll| poll.add_guest(&self)));
        if is_added != Ok(true) {
            self.waker.wake_by_ref();
        }
    }
}

/// Drops the connection with its task, although wakers still refer to it.
struct TaskOwner(Arc<SharedTask>);

impl Drop for TaskOwner {
    fn drop(&mut self) {
        *self.0.future.lock().unwrap_or_else(PoisonError::into_inner) = None;
    }
}

/// Runs a connection. Must be all that its task does, since it keeps its first waker.
pub(crate) async fn run_connection(future: ConnectionFuture) {
    let waker = poll_fn(|context| Poll::Ready(context.waker().clone())).await;
    let (future, has_missed_poll) = (Mutex::new(Some(future)), AtomicBool::new(false));
    let owner = TaskOwner(Arc::new(SharedTask { future, has_missed_poll, runtime: Handle::current(), waker }));
    poll_fn(|_| owner.0.poll_as_task()).await;
}

/// Whether a thread of the other runtime polls the calling connection.
pub(crate) fn is_guest() -> bool {
    CURRENT.with_borrow(|current| current.as_ref().is_some_and(|current| current.is_guest))
}

/// Leaves `work` to the connection's own runtime.
pub(crate) async fn on_own_runtime<T>(work: impl Future<Output = T>) -> T {
    let mut work = pin!(work);
    poll_fn(|context| {
        if is_guest() {
            context.waker().wake_by_ref();
            return Poll::Pending;
        }
        work.as_mut().poll(context)
    })
    .await
}

/// Waits in a request that has little left to do besides its response. Each poll of the connection has to reach this future.
/// Outside of a connection it is an ordinary wait.
pub async fn wake_directly<T>(wait: impl Future<Output = T>) -> T {
    let mut wait = pin!(wait);
    let direct = CURRENT.with_borrow(|current| Some(Waker::from(Arc::clone(&current.as_ref()?.task))));
    poll_fn(|context| wait.as_mut().poll(&mut Context::from_waker(direct.as_ref().unwrap_or(context.waker())))).await
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::AtomicUsize;
    use std::time::Duration;

    use tokio::runtime::{Builder, Runtime};
    use tokio::sync::{mpsc, oneshot};
    use tokio::task::{JoinHandle, yield_now};

    use super::*;

    fn runtime() -> Runtime {
        Builder::new_current_thread().enable_time().build().unwrap()
    }

    fn finish(runtime: &Runtime, task: JoinHandle<()>) {
        runtime.block_on(async { tokio::time::timeout(Duration::from_mins(1), task).await }).unwrap().unwrap();
    }

    #[test]
    fn the_waking_thread_polls_a_limited_number_of_guests() {
        let (waiting, waking, guests) = (runtime(), runtime(), Arc::new(AtomicUsize::new(0)));
        let start = |_| {
            let ((sender, receiver), guests) = (oneshot::channel::<()>(), Arc::clone(&guests));
            let connection = async move {
                let _ = wake_directly(receiver).await;
                guests.fetch_add(is_guest().into(), Ordering::Relaxed);
                on_own_runtime(async { guests.fetch_add(is_guest().into(), Ordering::Relaxed) }).await;
            };
            (sender, waiting.spawn(run_connection(Box::pin(connection))))
        };
        let (senders, tasks): (Vec<_>, Vec<_>) = (0..MAX_GUESTS + 2).map(start).unzip();
        waiting.block_on(yield_now());
        finish(&waking, waking.spawn(run_connection(Box::pin(async { drop(senders) }))));
        assert_eq!(guests.load(Ordering::Relaxed), MAX_GUESTS);
        for task in tasks {
            finish(&waiting, task);
        }
    }

    #[test]
    fn no_wake_up_is_lost_between_two_runtimes() {
        let ((ping, pinged), (pong, ponged)) = (mpsc::channel(2), mpsc::channel(2));
        std::thread::scope(|scope| {
            for (sender, mut receiver) in [(ping, ponged), (pong, pinged)] {
                let connection = async move {
                    for _ in 0..10_000 {
                        let _ = sender.send(()).await;
                        wake_directly(receiver.recv()).await;
                    }
                };
                scope.spawn(|| {
                    let runtime = runtime();
                    finish(&runtime, runtime.spawn(run_connection(Box::pin(connection))));
                });
            }
        });
    }
}
