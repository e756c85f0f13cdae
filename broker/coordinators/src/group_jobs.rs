// SPDX-License-Identifier: Apache-2.0
//! Runs the jobs of group coordinators, such as large assignments, on a thread that serves no clients.
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use odradek_groups::{GroupCoordinator, Job};
use odradek_process::threads::on_blocking_thread;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{Action, GroupCoordinators};

/// The queue of jobs. A group waits for at most one job of each kind.
pub type GroupJobs = mpsc::UnboundedReceiver<Action<GroupCoordinator>>;

impl GroupCoordinators {
    /// Runs the jobs until `stopping`, one at a time: all groups together get at most one core. Each round has all new jobs,
    /// and one step of a long search.
    pub async fn run_jobs(self: Arc<Self>, mut jobs: GroupJobs, stopping: CancellationToken) {
        let (mut received, mut continuations) = (Vec::new(), VecDeque::new());
        loop {
            let must_receive = continuations.is_empty() || !jobs.is_empty();
            if must_receive
                && let None | Some(0) = stopping.run_until_cancelled(jobs.recv_many(&mut received, usize::MAX)).await
            {
                return;
            }
            let (continued, new): (Vec<_>, Vec<_>) =
                received.drain(..).map(|(job, _)| job).partition(Job::is_continuation);
            continuations.extend(continued);
            for job in new.into_iter().chain(continuations.pop_front()) {
                if stopping.is_cancelled() {
                    return;
                }
                let this = Arc::clone(&self);
                on_blocking_thread(move || this.run_job(job)).await;
            }
        }
    }

    fn run_job(self: &Arc<Self>, job: Job) {
        let Some(hosted) = self.coordinator_of(job.group_id()) else { return };
        let result = catch_unwind(AssertUnwindSafe(|| job.run()));
        let mut state = self.lock(&hosted);
        let (now, wall_ms) = (self.clock.monotonic(), self.clock.now_ms());
        match result {
            Ok(result) => state.coordinator.change(now, wall_ms, |groups| groups.job_completed(result, now, wall_ms)),
            // The group would wait for ever. Its coordinator is replaced, as after its own panic.
            Err(_) => state.coordinator.abandon(),
        }
        self.carry_out(&hosted, &mut state);
    }
}
