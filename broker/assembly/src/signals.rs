// SPDX-License-Identifier: Apache-2.0
//! Waits for SIGTERM, SIGINT or SIGHUP.
use std::io;
use std::path::Path;

use rustix::process::Signal as SignalNumber;
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::memory;

/// Receives the signals that stop the process.
#[derive(Debug)]
pub struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
    /// The terminal was closed. `None` if the process was started with `nohup`, which ignores this signal.
    hangup: Option<Signal>,
}

impl StopSignals {
    /// Installs handlers for the signals, so that they no longer kill the process.
    ///
    /// # Errors
    /// Fails if the operating system does not allow a signal handler to be registered.
    pub fn listen() -> io::Result<Self> {
        Ok(Self {
            terminate: signal(SignalKind::terminate())?,
            interrupt: signal(SignalKind::interrupt())?,
            hangup: (!is_hangup_ignored()).then(|| signal(SignalKind::hangup())).transpose()?,
        })
    }

    /// Waits for one of the signals, and returns it.
    pub async fn requested(&mut self) -> SignalNumber {
        let hangup = async {
            match &mut self.hangup {
                Some(hangup) => hangup.recv().await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            _ = self.terminate.recv() => SignalNumber::TERM,
            _ = self.interrupt.recv() => SignalNumber::INT,
            _ = hangup => SignalNumber::HUP,
        }
    }
}

/// Whether the process was started with SIGHUP ignored. Without `/proc` that is unknown.
fn is_hangup_ignored() -> bool {
    let status = memory::read(Path::new("/proc/self/status")).unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    let signals = ignored.and_then(|signals| u64::from_str_radix(signals.trim(), 16).ok());
    // The lowest bit is signal 1, SIGHUP.
    signals.is_some_and(|signals| signals & 1 != 0)
}
