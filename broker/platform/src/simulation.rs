// SPDX-License-Identifier: Apache-2.0
//! Lets a simulation run the tasks and the blocking work of a broker on a single thread, in an order that it chooses
//! (docs/decisions/0031-the-simulation-runs-the-whole-broker.md).
//!
//! Only tests enable the feature `simulation`. Without it there is never a [`Simulator`], and the compiler removes each call
//! of this module.
use std::any::Any;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

/// A task of a broker.
pub type Task = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Work for a thread that may block.
pub type BlockingWork = Box<dyn FnOnce() + Send>;

/// Work that takes time in a real broker, so that other things happen before it is done.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum WorkKind {
    /// A write to a log. It owns the log while it waits for a thread.
    Append,
    /// An fsync that has not begun.
    Fsync,
    /// The rest of an fsync that has begun.
    FsyncCompletion,
    /// The recovery of the logs when the broker starts.
    Recovery,
    /// Applying a metadata image to the replicas.
    MetadataImage,
    /// A long computation for a group, such as an assignment.
    GroupJob,
    /// Any other work on a blocking thread.
    Other,
}

/// Takes the place of tokio's scheduler and of the threads of one broker.
pub trait Simulator: Send + Sync {
    /// Runs a task later.
    fn spawn(&self, task: Task);

    /// Runs blocking work later, without an interruption.
    fn spawn_blocking(&self, kind: WorkKind, work: BlockingWork);

    /// Completes one append or one fsync that is in progress. The caller would otherwise block until one of them ends.
    fn complete_disk_work(&self);

    /// Chooses how long work of this kind takes.
    fn duration_of(&self, kind: WorkKind) -> Duration;

    /// May change settings, if the simulator knows their type.
    fn adjust(&self, settings: &mut dyn Any);

    /// Passes an event to the checkers.
    fn observe(&self, event: Box<dyn Any + Send>);
}

#[cfg(feature = "simulation")]
thread_local! {
    static CURRENT: std::cell::RefCell<Option<Arc<dyn Simulator>>> = const { std::cell::RefCell::new(None) };
}

/// Runs code of the broker that belongs to this simulator.
#[cfg(feature = "simulation")]
pub fn enter<T>(simulator: Arc<dyn Simulator>, work: impl FnOnce() -> T) -> T {
    struct Restore(Option<Arc<dyn Simulator>>);
    impl Drop for Restore {
        fn drop(&mut self) {
            CURRENT.set(self.0.take());
        }
    }
    let _restore = Restore(CURRENT.replace(Some(simulator)));
    work()
}

/// The simulator that runs the calling code. `None` in a real broker.
#[inline]
pub fn current() -> Option<Arc<dyn Simulator>> {
    #[cfg(feature = "simulation")]
    return CURRENT.try_with(|current| current.borrow().clone()).ok().flatten();
    #[cfg(not(feature = "simulation"))]
    None
}

/// Returns the settings, which a simulation may have changed. A history lasts for less than a minute, so it needs smaller
/// sizes and shorter times than users can configure.
#[inline]
pub fn adjusted<T: Any>(mut settings: T) -> T {
    if let Some(simulator) = current() {
        simulator.adjust(&mut settings);
    }
    settings
}

/// In a simulation, lets the time pass that the following work would take. Otherwise returns at once.
pub async fn take_time(kind: WorkKind) {
    if let Some(simulator) = current() {
        Box::pin(tokio::time::sleep(simulator.duration_of(kind))).await;
    }
}

/// Runs the rest of some blocking work. A simulation runs other work first, as other threads would.
#[inline]
pub fn continue_with(kind: WorkKind, rest: impl FnOnce() + Send + 'static) {
    match current() {
        Some(simulator) => simulator.spawn_blocking(kind, Box::new(rest)),
        None => rest(),
    }
}
