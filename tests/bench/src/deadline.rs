// SPDX-License-Identifier: Apache-2.0
//! Ends a measurement that exceeds its time, by killing the processes that this program has started.

use anyhow::{Result, bail};
use rustix::process::{Pid, Signal, kill_process};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

/// After the loss of its brokers, a measurement gets this time to fail and to remove its files.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the result of `work`, or an error after `timeout`. The work may then still run, so the program must end.
pub(crate) fn run_within<T: Send + 'static>(
    timeout: Duration,
    work: impl FnOnce() -> Result<T> + Send + 'static,
) -> Result<T> {
    let (sender, receiver) = mpsc::sync_channel(1);
    let worker = std::thread::spawn(move || sender.send(work()).is_ok());
    match receiver.recv_timeout(timeout) {
        Ok(result) => result,
        Err(RecvTimeoutError::Disconnected) => bail!("the measurement panicked"),
        Err(RecvTimeoutError::Timeout) => {
            let begun = Instant::now();
            while !worker.is_finished() && begun.elapsed() < CLEANUP_TIMEOUT {
                std::thread::sleep(Duration::from_millis(100));
                kill_children()?;
            }
            bail!(
                "the time is over; run this part with --only, and remove any folders odradek-check-* that remain in TMPDIR"
            )
        }
    }
}

fn kill_children() -> Result<()> {
    let parent = format!("PPid:\t{}", std::process::id());
    for entry in std::fs::read_dir("/proc")? {
        let entry = entry?;
        let Some(pid) = entry.file_name().to_string_lossy().parse().ok().and_then(Pid::from_raw) else { continue };
        // Reading and killing fail if the process has ended meanwhile.
        if std::fs::read_to_string(entry.path().join("status"))
            .is_ok_and(|text| text.lines().any(|line| line == parent))
        {
            let _ = kill_process(pid, Signal::KILL);
        }
    }
    Ok(())
}
