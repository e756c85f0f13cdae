// SPDX-License-Identifier: Apache-2.0
//! The jobs of a partition that leaves tiered storage: the leader's surveys, and the start of each replica's backfill.
use std::sync::Arc;

use odradek_platform::threads::finished;
use odradek_tiering::upload::LeaderSteps;

use super::Scheduler;
use super::outcomes::{JobResult, Outcome};
use super::visit::Visit;
use crate::inquiry;

impl Scheduler {
    pub(super) fn continue_switch(&mut self, visit: &Visit, steps: &LeaderSteps) {
        let Visit { key, ref facts, now, .. } = *visit;
        if let Some((survey, epoch)) = self.queues.surveys.admit(key, steps.survey.zip(facts.leader_epoch), now) {
            let context = Arc::clone(&self.context);
            self.start(async move {
                let answers = inquiry::survey(&context, key, &survey).await;
                Outcome::of(key, JobResult::Surveyed { epoch, survey, answers })
            });
        }
        if let Some(replica) = self.queues.backfills.admit(key, facts.needs_backfill.then_some(&visit.replica), now) {
            let replica = Arc::clone(replica);
            let job = self.context.run_blocking(move || {
                if let Err(error) = replica.start_backfill() {
                    tracing::warn!(
                        topic = %replica.topic, partition = replica.index, %error,
                        "cannot lower the local start after tiered storage was switched off; retrying later"
                    );
                }
            });
            self.start(async move {
                finished(job).await;
                Outcome::of(key, JobResult::BackfillAttempted)
            });
        }
    }
}
