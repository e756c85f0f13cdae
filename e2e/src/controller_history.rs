// SPDX-License-Identifier: Apache-2.0
//! Records which brokers report, in their metrics, that they are the active controller, and of which epoch. Must
//! not depend on the faults of a scenario.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write as _;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_harness::{ControllerMetrics, controller_metrics};
use parking_lot::{Mutex, MutexGuard};

use crate::wait::until;

const POLL_INTERVAL: Duration = Duration::from_millis(50);
/// An older report does not count as current.
const MAX_REPORT_AGE: Duration = Duration::from_secs(1);

/// The metrics of one broker at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerReport {
    pub broker: i32,
    pub at: Instant,
    pub is_active: bool,
    pub epoch: i64,
}

/// The reports of all brokers. Polls them until it is dropped.
#[derive(Debug)]
pub struct ControllerHistory {
    reports: Arc<Mutex<Vec<ControllerReport>>>,
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

impl ControllerHistory {
    /// Starts to poll the brokers 0, 1 and so on at their HTTP addresses. Writes each change to `file`.
    pub fn start(brokers: &[SocketAddr], file: &Path) -> Result<Self> {
        let begun = Instant::now();
        let file = Arc::new(File::create(file)?);
        let (reports, stop) = (Arc::<Mutex<Vec<ControllerReport>>>::default(), Arc::<AtomicBool>::default());
        let mut threads = Vec::new();
        for (broker, address) in (0..).zip(brokers.iter().copied()) {
            let (reports, stop, file) = (Arc::clone(&reports), Arc::clone(&stop), Arc::clone(&file));
            let mut previous = None;
            let poll = move || {
                while !stop.load(Ordering::Relaxed) {
                    let metrics = controller_metrics(address).ok();
                    let at = Instant::now();
                    if let Some(ControllerMetrics { is_active, epoch }) = metrics {
                        lock(&reports).push(ControllerReport { broker, at, is_active, epoch });
                    }
                    if previous.replace(metrics) != Some(metrics) {
                        let seconds = at.duration_since(begun).as_secs_f64();
                        let text = metrics.map_or("no response".to_owned(), |metrics| {
                            format!("active={} epoch={}", metrics.is_active, metrics.epoch)
                        });
                        // The file is only for people who diagnose a failure.
                        let _ = (&*file).write_all(format!("{seconds:.3} broker {broker} {text}\n").as_bytes());
                    }
                    pause();
                }
            };
            threads.push(std::thread::Builder::new().name(format!("controller-{broker}")).spawn(poll)?);
        }
        Ok(Self { reports, stop, threads })
    }

    /// The brokers that are active controllers now, with their epochs.
    pub fn current(&self) -> Vec<(i32, i64)> {
        let reports = lock(&self.reports);
        let mut newest = BTreeMap::new();
        for report in reports.iter() {
            newest.insert(report.broker, report);
        }
        let current = newest.values().filter(|report| report.is_active && report.at.elapsed() < MAX_REPORT_AGE);
        current.map(|report| (report.broker, report.epoch)).collect()
    }

    /// Waits until exactly one broker is the active controller. Returns its id and epoch.
    pub async fn wait_for_one(&self, limit: Duration) -> Result<(i32, i64)> {
        until("exactly one broker is the active controller", limit, async || {
            let current = self.current();
            ensure!(current.len() == 1, "active controllers and their epochs: {current:?}");
            Ok(current[0])
        })
        .await
    }

    /// Waits for an active controller with an epoch above `epoch`, and returns its first report.
    pub async fn wait_for_epoch_above(&self, epoch: i64, limit: Duration) -> Result<ControllerReport> {
        until(&format!("there is a controller with an epoch above {epoch}"), limit, async || {
            let first = lock(&self.reports).iter().find(|report| report.is_active && report.epoch > epoch).copied();
            first.with_context(|| format!("active controllers and their epochs: {:?}", self.current()))
        })
        .await
    }

    /// All brokers that have been the active controller.
    pub fn all(&self) -> BTreeSet<i32> {
        lock(&self.reports).iter().filter(|report| report.is_active).map(|report| report.broker).collect()
    }

    /// Checks that no two brokers were active in the same epoch.
    ///
    /// # Errors
    /// Two brokers were; with their ids.
    pub fn check(&self) -> Result<()> {
        check(&lock(&self.reports))
    }
}

impl Drop for ControllerHistory {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            // A panic of the thread has been printed already.
            let _ = thread.join();
        }
    }
}

fn lock(reports: &Mutex<Vec<ControllerReport>>) -> MutexGuard<'_, Vec<ControllerReport>> {
    reports.lock()
}

#[expect(clippy::disallowed_methods, reason = "the thread only polls")]
fn pause() {
    std::thread::sleep(POLL_INTERVAL);
}

fn check(reports: &[ControllerReport]) -> Result<()> {
    let mut controller_of = BTreeMap::new();
    for report in reports.iter().filter(|report| report.is_active && report.epoch > 0) {
        let first = *controller_of.entry(report.epoch).or_insert(report.broker);
        let (second, epoch) = (report.broker, report.epoch);
        ensure!(first == second, "brokers {first} and {second} are both the active controller of epoch {epoch}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_controllers_of_one_epoch_are_found() {
        let report = |broker, is_active, epoch| ControllerReport { broker, at: Instant::now(), is_active, epoch };
        let mut reports = vec![report(0, true, 1), report(1, false, 1), report(1, true, 2), report(0, true, 1)];
        check(&reports).unwrap();
        reports.push(report(2, true, 2));
        assert!(check(&reports).unwrap_err().to_string().contains("both the active controller of epoch 2"));
    }
}
