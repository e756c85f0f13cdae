// SPDX-License-Identifier: Apache-2.0
//! Polls the futures of rare events only after they have woken their task.
//!
//! Each connection waits for events such as the shutdown of the broker. Polling these futures takes locks that all
//! connections share, and without this module that would happen after every request.
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll, Wake, Waker};

use tokio::time::Sleep;

use crate::CloseReason;

/// What may end a connection from outside.
#[derive(Clone, Copy)]
pub(super) enum Interruption {
    Alarm,
    Close(CloseReason),
}

/// The sources of [`Interruption`]s. Those that have happened are not polled again.
pub(super) struct Interruptions<'a> {
    pub(super) events: RareEvents,
    /// May be reset only after an interruption.
    pub(super) alarm: Pin<&'a mut Sleep>,
    pub(super) reconnect: Pin<&'a mut (dyn Future<Output = CloseReason> + Send)>,
    /// Registered once per connection, because each registration takes the token's locks.
    pub(super) stopping: Pin<&'a mut (dyn Future<Output = ()> + Send)>,
}

impl Interruptions<'_> {
    pub(super) fn poll(&mut self, context: &Context<'_>, read_end: Option<CloseReason>) -> Poll<Interruption> {
        self.events.poll(context, |context| {
            if self.alarm.as_mut().poll(context).is_ready() {
                Poll::Ready(Interruption::Alarm)
            } else if read_end.is_none()
                && let Poll::Ready(reason) = self.reconnect.as_mut().poll(context)
            {
                Poll::Ready(Interruption::Close(reason))
            } else if read_end == Some(CloseReason::Stopping) {
                Poll::Pending
            } else {
                self.stopping.as_mut().poll(context).map(|()| Interruption::Close(CloseReason::Stopping))
            }
        })
    }
}

struct WakeFlag {
    is_woken: AtomicBool,
    task: Waker,
}

impl Wake for WakeFlag {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake_by_ref();
    }
}

/// Remembers whether a group of futures has to be polled.
#[derive(Default)]
pub(super) struct RareEvents(Option<Arc<WakeFlag>>);

impl RareEvents {
    /// Calls `poll`, unless its last call was pending and has caused no wake-up. So the futures that it polls may be replaced
    /// only after it was ready.
    fn poll<T>(&mut self, context: &Context<'_>, poll: impl FnOnce(&mut Context<'_>) -> Poll<T>) -> Poll<T> {
        let task = context.waker();
        if self.0.as_ref().is_some_and(|flag| flag.task.will_wake(task) && !flag.is_woken.load(Ordering::Acquire)) {
            return Poll::Pending;
        }
        let flag = Arc::new(WakeFlag { is_woken: AtomicBool::new(false), task: task.clone() });
        let polled = poll(&mut Context::from_waker(&Waker::from(Arc::clone(&flag))));
        self.0 = polled.is_pending().then_some(flag);
        polled
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    #[expect(clippy::disallowed_methods, reason = "the test awaits the task")]
    async fn a_future_is_polled_once_for_each_wake_up() {
        let task = tokio::spawn(std::future::poll_fn(|context| {
            let (mut events, mut wakers) = (RareEvents::default(), Vec::new());
            for round in 0..100 {
                let _ = events.poll::<()>(context, |context| {
                    wakers.push(context.waker().clone());
                    Poll::Pending
                });
                if round == 50 {
                    wakers[0].wake_by_ref();
                }
            }
            Poll::Ready(wakers.len())
        }));
        assert_eq!(task.await.expect("no panic"), 2);
    }
}
