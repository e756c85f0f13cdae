// SPDX-License-Identifier: Apache-2.0
//! Stops work at a timeout or when this process is asked to exit. The caller then continues and removes its cluster.

use std::time::Duration;

use anyhow::{Result, anyhow};
use tokio::signal::unix::{Signal, SignalKind, signal};

/// Receives the signals that would end this process: from a user, a closed terminal, or a CI whose time is up.
#[derive(Debug)]
pub struct Interruption {
    interrupt: Signal,
    hang_up: Signal,
    terminate: Signal,
}

impl Interruption {
    /// From now on the signals no longer end the process.
    pub fn listen() -> Result<Self> {
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            hang_up: signal(SignalKind::hangup())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    /// Waits for a signal and returns its description.
    pub async fn wait(&mut self) -> &'static str {
        tokio::select! {
            _ = self.interrupt.recv() => "interrupted",
            _ = self.hang_up.recv() => "the terminal was closed",
            _ = self.terminate.recv() => "terminated",
        }
    }

    /// The result of `work`, or an error after `limit` or a signal. The second value says whether it was a signal.
    pub async fn run<T>(&mut self, limit: Duration, work: impl Future<Output = Result<T>>) -> (Result<T>, bool) {
        tokio::select! {
            result = tokio::time::timeout(limit, work) => {
                (result.unwrap_or_else(|_| Err(anyhow!("not done within {limit:?}"))), false)
            }
            signal = self.wait() => (Err(anyhow!(signal)), true),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::process::{Signal as SignalName, getpid, kill_process};

    const LONG: Duration = Duration::from_mins(1);

    #[tokio::test]
    async fn work_ends_at_its_timeout_or_at_a_signal() {
        let mut interruption = Interruption::listen().unwrap();
        let (result, is_interrupted) = interruption.run(LONG, async { Ok(7) }).await;
        assert_eq!((result.unwrap(), is_interrupted), (7, false));

        let pending = std::future::pending::<Result<()>>;
        let (result, is_interrupted) = interruption.run(Duration::from_millis(20), pending()).await;
        assert!(result.unwrap_err().to_string().contains("not done within 20ms"));
        assert!(!is_interrupted);

        for (signal, expected) in [(SignalName::HUP, "terminal"), (SignalName::TERM, "terminated")] {
            kill_process(getpid(), signal).unwrap();
            let (result, is_interrupted) = interruption.run(LONG, pending()).await;
            assert!(result.unwrap_err().to_string().contains(expected));
            assert!(is_interrupted);
        }
    }
}
