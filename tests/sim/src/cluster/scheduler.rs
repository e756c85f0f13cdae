// SPDX-License-Identifier: Apache-2.0
//! Runs futures and blocking work on one thread, in an order that depends only on the seed. Must not depend on brokers.
//!
//! Tokio's own scheduler cannot pause or kill one of several processes, and the order in which its channels wake their
//! receivers is random. So each process has a [`Scheduler`], and tokio only provides the [`Timers`] of all processes.
use std::cell::Cell;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Once};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use odradek_platform::simulation::{BlockingWork, Task, WorkKind};
use parking_lot::Mutex;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::time::{Instant, sleep_until};

/// Steps of one process within a millisecond. Applying a large image takes some hundreds; more are an endless loop.
const MAX_STEPS: u32 = 100_000;

thread_local! {
    /// Wakes [`Timers::advance`] while that waits.
    static ADVANCING: Cell<Option<Waker>> = const { Cell::new(None) };
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// A paused tokio clock with its timers.
#[derive(Debug)]
pub(super) struct Timers {
    runtime: Runtime,
    start: Instant,
    now: u64,
}

impl Timers {
    pub(super) fn new() -> Self {
        static HOOK: Once = Once::new();
        HOOK.call_once(|| {
            let print = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |panic| {
                HAS_PANICKED.set(true);
                print(panic);
            }));
        });
        HAS_PANICKED.set(false);
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().expect("a runtime");
        let start = runtime.block_on(async { Instant::now() });
        Self { runtime, start, now: 0 }
    }

    /// Code that uses the timers has to run within this handle's context.
    pub(super) fn handle(&self) -> Handle {
        self.runtime.handle().clone()
    }

    /// Advances the clock to `until`, but stops as soon as a timer wakes a task. Returns the new time, or `None` if the clock
    /// had already reached `until`.
    pub(super) fn advance(&mut self, until: u64) -> Option<u64> {
        if until <= self.now {
            return None;
        }
        let (mut sleep, mut has_waited) = (pin!(sleep_until(self.start + Duration::from_millis(until))), false);
        self.runtime.block_on(poll_fn(|context| {
            let is_woken = ADVANCING.replace(Some(context.waker().clone())).is_none();
            if std::mem::replace(&mut has_waited, true) && is_woken {
                Poll::Ready(())
            } else {
                sleep.as_mut().poll(context)
            }
        }));
        ADVANCING.set(None);
        self.now = self.start.elapsed().as_millis() as u64;
        assert!(self.now <= until, "the clock has passed an event");
        Some(self.now)
    }
}

/// The sorted ids of the tasks that have been woken.
type ReadyTasks = Arc<Mutex<Vec<u64>>>;

struct TaskWaker(u64, ReadyTasks);

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        let mut ready = self.1.lock();
        if let Err(place) = ready.binary_search(&self.0) {
            ready.insert(place, self.0);
        }
        if let Some(advancing) = ADVANCING.take() {
            advancing.wake();
        }
    }
}

#[derive(Default)]
struct Queues {
    last_id: u64,
    /// The entry is empty while its task runs.
    tasks: BTreeMap<u64, Option<(Task, Waker)>>,
    /// By the time at which it is due.
    work: BTreeMap<(u64, u64), (WorkKind, BlockingWork)>,
    /// The time of the last step, and the number of steps at that time.
    steps: (u64, u32),
}

/// The tasks and the blocking work of one process.
#[derive(Default)]
pub(super) struct Scheduler {
    queues: Mutex<Queues>,
    ready: ReadyTasks,
}

impl Scheduler {
    fn add(&self, task: Task) -> (u64, Waker) {
        let mut queues = self.queues.lock();
        queues.last_id += 1;
        let id = queues.last_id;
        let waker = Waker::from(Arc::new(TaskWaker(id, Arc::clone(&self.ready))));
        queues.tasks.insert(id, Some((task, waker.clone())));
        (id, waker)
    }

    pub(super) fn spawn(&self, task: Task) {
        self.add(task).1.wake();
    }

    /// Spawns a task, and runs it until its first wait.
    pub(super) fn start(&self, task: Task) {
        self.poll(self.add(task).0);
    }

    pub(super) fn spawn_blocking(&self, due: u64, kind: WorkKind, work: BlockingWork) {
        let mut queues = self.queues.lock();
        queues.last_id += 1;
        let id = queues.last_id;
        queues.work.insert((due, id), (kind, work));
    }

    pub(super) fn has_ready_task(&self) -> bool {
        !self.ready.lock().is_empty()
    }

    pub(super) fn next_work_at(&self) -> u64 {
        self.queues.lock().work.first_key_value().map_or(u64::MAX, |((due, _), _)| *due)
    }

    /// Whether the simulated disk still delays an fsync that the broker has requested.
    pub(super) fn has_pending_fsync(&self) -> bool {
        self.queues.lock().work.values().any(|(kind, _)| matches!(kind, WorkKind::Fsync | WorkKind::FsyncCompletion))
    }

    /// Polls the ready task that `choice` selects, or else runs work that is due. Returns false if there is neither.
    pub(super) fn run_next(&self, now: u64, choice: u64) -> bool {
        // A broker survives many panics, by closing a replica or reloading a coordinator. Each of them is still a bug.
        assert!(!HAS_PANICKED.get(), "the broker has caught a panic, whose message is printed above");
        let mut queues = self.queues.lock();
        queues.steps = (now, if queues.steps.0 == now { queues.steps.1 + 1 } else { 0 });
        assert!(queues.steps.1 < MAX_STEPS, "a task of the broker never waits");
        let mut ready = self.ready.lock();
        if let Some(place) = choice.checked_rem(ready.len() as u64) {
            let id = ready.remove(place as usize);
            drop((queues, ready));
            self.poll(id);
            return true;
        }
        let due = queues.work.first_entry().filter(|first| first.key().0 <= now).map(|first| first.remove().1);
        drop((queues, ready));
        due.map(|work| work()).is_some()
    }

    /// Runs the next work of one of these kinds before it is due. Returns false if there is none.
    pub(super) fn run_early(&self, kinds: &[WorkKind]) -> bool {
        let next = self.queues.lock().work.extract_if(.., |_, (kind, _)| kinds.contains(kind)).next();
        next.map(|(_, (_, work))| work()).is_some()
    }

    fn poll(&self, id: u64) {
        let Some((mut task, waker)) = self.queues.lock().tasks.get_mut(&id).and_then(Option::take) else { return };
        if task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending() {
            self.queues.lock().tasks.insert(id, Some((task, waker)));
        } else {
            self.queues.lock().tasks.remove(&id);
        }
    }

    /// Drops all tasks and work, including any that their destructors start.
    pub(super) fn close(&self) {
        loop {
            let queues = std::mem::take(&mut *self.queues.lock());
            if queues.tasks.is_empty() && queues.work.is_empty() {
                return;
            }
        }
    }
}
