// SPDX-License-Identifier: Apache-2.0
//! A hash of everything that decides future events, so that no state is searched twice.

use std::hash::{DefaultHasher, Hash, Hasher};

use super::{Cluster, Response, RunningWrite, all_brokers};
use crate::{FetchPlan, LeaderFetchResponse};

/// Hashes a response without what does not influence future events.
fn hash_response(response: Option<&Response>, hasher: &mut impl Hasher) {
    let Some(Response { plan, response }) = response else { return 0.hash(hasher) };
    hash_plan(plan, hasher);
    match response {
        LeaderFetchResponse::Records { records, high_watermark, .. } => (1, records, high_watermark).hash(hasher),
        LeaderFetchResponse::Diverging { epoch, end_offset } => (2, epoch, end_offset).hash(hasher),
        LeaderFetchResponse::OutOfRange => 3.hash(hasher),
        LeaderFetchResponse::Fenced => 4.hash(hasher),
    }
}

fn hash_plan(plan: &FetchPlan, hasher: &mut impl Hasher) {
    (plan.leader, plan.leader_epoch, plan.fetch_offset, plan.last_fetched_epoch).hash(hasher);
}

impl Cluster {
    /// The hash of this state.
    pub(in crate::tests) fn fingerprint(&self) -> u64 {
        let mut hasher = DefaultHasher::new();
        let alive = || self.brokers.iter().filter(|broker| broker.partition.is_some());
        let oldest = alive().map(|broker| broker.seen).min().unwrap_or(self.history.len());
        for broker in &self.brokers {
            broker.log.contents().hash(&mut hasher);
            broker.epoch.hash(&mut hasher);
            match &broker.partition {
                Some(partition) => {
                    (broker.seen - oldest).hash(&mut hasher);
                    partition.fingerprint(&mut hasher);
                }
                None => u64::MAX.hash(&mut hasher),
            }
            match &broker.running {
                Some(RunningWrite::Leader(job)) => job.fingerprint(&mut hasher),
                Some(RunningWrite::Follower(job)) => job.fingerprint(&mut hasher),
                None => {}
            }
        }
        self.history[oldest.min(self.history.len() - 1)..].hash(&mut hasher);
        self.controller.hash(&mut hasher);
        for requests in [&self.requests, &self.old_requests] {
            for (id, fetch) in requests {
                id.hash(&mut hasher);
                hash_plan(&fetch.plan, &mut hasher);
                fetch.request.hash(&mut hasher);
            }
            u64::MAX.hash(&mut hasher);
        }
        for id in all_brokers() {
            hash_response(self.responses.get(&id), &mut hasher);
            hash_response(self.late_responses.get(&id), &mut hasher);
            // Whether the replica still waits for the response to what is in flight.
            let pending = self.requests.get(&id).map(|fetch| fetch.plan);
            let response =
                [&self.responses, &self.late_responses].map(|all| all.get(&id).map(|response| response.plan));
            let waits = |plan: Option<FetchPlan>| {
                plan.is_some() && self.replica(id).is_some_and(|partition| partition.has_pending_fetch(plan))
            };
            (waits(pending), response.map(waits)).hash(&mut hasher);
        }
        (&self.isr_changes, &self.isr_outcomes, &self.source_responses).hash(&mut hasher);
        (self.now, self.budget, &self.committed, &self.producers).hash(&mut hasher);
        hasher.finish()
    }
}
