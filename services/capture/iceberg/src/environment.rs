// SPDX-License-Identifier: Apache-2.0
//! The port to the clock and to random numbers.
use std::pin::Pin;
use std::time::Duration;

/// The result of an asynchronous method of a port.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// The time and the random numbers of one writer.
pub trait Environment: Send + Sync {
    /// Milliseconds since 1970. The clock may jump, and may differ from the clocks of other writers.
    fn now_ms(&self) -> i64;

    /// A random number. It becomes a part of names and ids, so two writers must not share a sequence.
    fn random(&self) -> u64;

    /// Waits for this time.
    fn sleep(&self, duration: Duration) -> BoxFuture<'_, ()>;
}
