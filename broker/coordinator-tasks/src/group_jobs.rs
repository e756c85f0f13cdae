// SPDX-License-Identifier: Apache-2.0
//! Runs the jobs of group coordinators, such as large assignments, on a thread that serves no clients.
use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;

use odradek_groups::{GroupCoordinator, Job, JobResult};
use odradek_platform::simulation::{self, WorkKind};
use odradek_platform::threads::on_blocking_thread;
use odradek_share_state::StateError;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

use super::{Action, GroupCoordinators};

/// The queue of jobs. A group waits for at most one job of each kind.
pub type GroupJobs = mpsc::UnboundedReceiver<Action<GroupCoordinator>>;

impl GroupCoordinators {
    /// Runs the jobs until `stopping`, one at a time: all groups together get at most one core. Each round has all new jobs,
    /// and one step of a long search. Jobs with [`Job::state_calls`] go to `state_jobs`, whose receiver reports to
    /// [`Self::state_calls_answered`].
    pub async fn run_jobs(
        self: Arc<Self>,
        mut jobs: GroupJobs,
        state_jobs: mpsc::UnboundedSender<Job>,
        stopping: CancellationToken,
    ) {
        let (mut received, mut continuations) = (Vec::new(), VecDeque::new());
        loop {
            let must_receive = continuations.is_empty() || !jobs.is_empty();
            if must_receive
                && let None | Some(0) = stopping.run_until_cancelled(jobs.recv_many(&mut received, usize::MAX)).await
            {
                return;
            }
            for (job, _) in received.extract_if(.., |(job, _)| !job.state_calls().is_empty()) {
                // Fails only if the broker stops.
                let _ = state_jobs.send(job);
            }
            let (continued, new): (Vec<_>, Vec<_>) =
                received.drain(..).map(|(job, _)| job).partition(Job::is_continuation);
            continuations.extend(continued);
            for job in new.into_iter().chain(continuations.pop_front()) {
                if stopping.is_cancelled() {
                    return;
                }
                simulation::take_time(WorkKind::GroupJob).await;
                let this = Arc::clone(&self);
                on_blocking_thread(move || this.complete_job(job, Job::run)).await;
            }
        }
    }

    /// Completes a job with the results of its calls, in their order.
    pub fn state_calls_answered(self: &Arc<Self>, job: Job, results: Vec<Result<(), StateError>>) {
        self.complete_job(job, |job| job.answered(results));
    }

    fn complete_job(self: &Arc<Self>, job: Job, run: impl FnOnce(Job) -> JobResult) {
        let Some(hosted) = self.coordinator_of(job.group_id()) else { return };
        let result = catch_unwind(AssertUnwindSafe(|| run(job)));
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
