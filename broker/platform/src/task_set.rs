// SPDX-License-Identifier: Apache-2.0
//! A replacement for tokio's `JoinSet` whose tasks a simulation can schedule, pause and kill.
use std::pin::Pin;

use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use crate::failure::catch_panic;
use crate::threads::spawn_detached;

/// Tasks that are cancelled when the set is dropped. The result of a task that has panicked is the panic's message.
#[derive(Debug)]
pub struct TaskSet<T> {
    /// Holds at most one result for each task, so the caller's bound on [`Self::len`] also bounds this channel.
    results: mpsc::UnboundedReceiver<Result<T, String>>,
    sender: mpsc::UnboundedSender<Result<T, String>>,
    dropped: CancellationToken,
    len: usize,
}

impl<T> Default for TaskSet<T> {
    fn default() -> Self {
        let (sender, results) = mpsc::unbounded_channel();
        Self { results, sender, dropped: CancellationToken::new(), len: 0 }
    }
}

impl<T: Send + 'static> TaskSet<T> {
    /// Starts a task on the current runtime.
    pub fn spawn(&mut self, task: impl Future<Output = T> + Send + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// Without the box, each wrapper below would contain another copy of the task's state. Without `dyn`, tokio's code for
    /// tasks would be compiled again for each caller.
    fn spawn_boxed(&mut self, task: Pin<Box<dyn Future<Output = T> + Send>>) {
        let (sender, dropped) = (self.sender.clone(), self.dropped.clone());
        self.len += 1;
        spawn_detached(&Handle::current(), async move {
            tokio::select! {
                biased;
                () = dropped.cancelled() => {}
                result = catch_panic(task) => drop(sender.send(result)),
            }
        });
    }

    /// The number of tasks whose results have not been taken.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Whether all results have been taken.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Waits for the next task to end. Returns `None` if the set is empty. Cancelling the wait loses no result.
    pub async fn join_next(&mut self) -> Option<Result<T, String>> {
        if self.is_empty() {
            return None;
        }
        self.results.recv().await.inspect(|_| self.len -= 1)
    }

    /// Takes the result of a task that has already ended.
    pub fn try_join_next(&mut self) -> Option<Result<T, String>> {
        self.results.try_recv().ok().inspect(|_| self.len -= 1)
    }

    /// Waits for all tasks, and drops their results.
    ///
    /// # Panics
    /// If a task has panicked.
    pub async fn join_all(mut self) {
        while let Some(result) = self.join_next().await {
            result.expect("no task of the set panics");
        }
    }
}

impl<T> Drop for TaskSet<T> {
    fn drop(&mut self) {
        self.dropped.cancel();
    }
}

#[cfg(test)]
mod tests {
    use tokio::sync::oneshot;

    use super::*;

    #[tokio::test]
    async fn a_set_returns_results_and_panics_and_cancels_the_rest() {
        let mut tasks = TaskSet::default();
        tasks.spawn(async { 7 });
        assert_eq!(tasks.join_next().await, Some(Ok(7)));
        tasks.spawn(async { panic!("on purpose") });
        assert_eq!(tasks.join_next().await, Some(Err("on purpose".to_owned())));
        assert_eq!(tasks.join_next().await, None);
        let (sender, receiver) = oneshot::channel::<()>();
        tasks.spawn(async move {
            let _sender = sender;
            std::future::pending().await
        });
        assert_eq!((tasks.try_join_next(), tasks.len()), (None, 1));
        drop(tasks);
        receiver.await.expect_err("the task was dropped");
    }
}
