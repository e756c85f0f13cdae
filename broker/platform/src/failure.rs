// SPDX-License-Identifier: Apache-2.0
//! Reports fatal errors to the binary, which then ends the process so that the cluster fails over.
//!
//! A failed fsync is fatal, as are a corrupt metadata log and a panic in a task or thread that the broker cannot work
//! without. A panic in a request handler only closes the connection of that request ([`catch_panic`]).
use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::task::Poll;

use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

use crate::simulation::Task;
use crate::threads::spawn_detached;

/// A fatal error of the broker, set once.
#[derive(Debug, Default)]
pub struct FatalFailure {
    reason: OnceLock<String>,
    occurred: CancellationToken,
}

impl FatalFailure {
    /// Reports a fatal error. Only the first reason is kept.
    pub fn fail(&self, reason: String) {
        tracing::error!(%reason, "fatal error; stopping the broker");
        let _ = self.reason.set(reason);
        self.occurred.cancel();
    }

    /// Spawns a task without which the broker does not work. A panic in it is a fatal error.
    pub fn spawn(
        self: &Arc<Self>,
        runtime: &Handle,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.spawn_boxed(runtime, name, Box::pin(task));
    }

    /// Not generic, so that tokio's code for tasks is compiled once, and not for each caller.
    fn spawn_boxed(self: &Arc<Self>, runtime: &Handle, name: &'static str, task: Task) {
        let failure = Arc::clone(self);
        spawn_detached(runtime, async move {
            if let Err(message) = catch_panic(task).await {
                failure.fail(format!("panic in task \"{name}\": {message}"));
            }
        });
    }

    /// Does the work of a thread without which the broker does not work. A panic in it is a fatal error; then there is
    /// no result.
    pub fn run<T>(&self, name: &str, work: impl FnOnce() -> T) -> Option<T> {
        let fail = |panic: Box<dyn Any + Send>| {
            self.fail(format!("panic in thread \"{name}\": {}", panic_message(&*panic)));
        };
        catch_unwind(AssertUnwindSafe(work)).map_err(fail).ok()
    }

    /// The reason, if there was a fatal error.
    pub fn reason(&self) -> Option<&str> {
        self.reason.get().map(String::as_str)
    }

    /// Waits for a fatal error and returns its reason.
    pub async fn wait(&self) -> String {
        self.occurred.cancelled().await;
        self.reason().unwrap_or_default().to_owned()
    }
}

/// Runs a task until it ends or panics.
///
/// # Errors
/// Returns the panic's message if the task panics.
pub async fn catch_panic<T>(task: impl Future<Output = T>) -> Result<T, String> {
    let mut task = pin!(task);
    poll_fn(|context| match catch_unwind(AssertUnwindSafe(|| task.as_mut().poll(context))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(panic_message(&*panic))),
    })
    .await
}

fn panic_message(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().copied().or_else(|| panic.downcast_ref::<String>().map(String::as_str));
    text.unwrap_or("no message").to_owned()
}
