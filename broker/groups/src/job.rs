// SPDX-License-Identifier: Apache-2.0
//! Jobs: work that the coordinator hands to its caller, because it would take too long on a thread that serves clients,
//! or because it needs other brokers.

use std::sync::Arc;

use odradek_coordinator::ClusterMetadata;
use odradek_share_state::StateError;

use crate::consumer::{self, Consumer, ConsumerJob, Search};
use crate::modern::{ComputedTarget, Context, JobId};
use crate::share::{self, Share, ShareJob, StateCall, StateResults};
use crate::streams::{AssignmentInput, Streams};
use crate::subscription::Subscription;

/// A large assignment, a step of a search for topics, or calls to share coordinators. A group waits for at most one of each.
#[derive(Clone, Debug)]
pub struct Job {
    id: JobId,
    group_id: Arc<str>,
    metadata: Arc<dyn ClusterMetadata>,
    input: Input,
}

#[derive(Clone, Debug)]
pub(crate) enum Input {
    Consumer(ConsumerJob),
    Streams(Box<AssignmentInput>),
    Share(ShareJob),
}

/// For [`GroupCoordinator::job_completed`](crate::GroupCoordinator::job_completed).
#[derive(Clone, Debug)]
pub struct JobResult {
    pub(crate) id: JobId,
    group_id: Arc<str>,
    pub(crate) output: Output,
}

#[derive(Clone, Debug)]
pub(crate) enum Output {
    ConsumerTarget(Box<ComputedTarget<Consumer>>),
    StreamsTarget(Box<ComputedTarget<Streams>>),
    ShareTarget(Box<ComputedTarget<Share>>),
    StateResults(StateResults),
    /// With the topics if the search is complete.
    Search(Box<Search>, Option<Arc<Subscription>>),
    Cancelled,
}

impl Job {
    pub(crate) fn new(id: JobId, input: Input, context: &Context<'_>) -> Self {
        Self { id, group_id: Arc::clone(&context.group_id), metadata: Arc::clone(context.metadata), input }
    }

    /// The group whose coordinator waits for the job.
    pub fn group_id(&self) -> &str {
        &self.group_id
    }

    /// Whether it continues a long search, and should let other jobs go first.
    pub fn is_continuation(&self) -> bool {
        matches!(&self.input, Input::Consumer(ConsumerJob::Search(search)) if search.position.is_some())
    }

    /// If there are any, the caller makes these calls in any order, and then uses [`Self::answered`] instead of [`Self::run`].
    pub fn state_calls(&self) -> &[StateCall] {
        if let Input::Share(ShareJob::StateCalls(calls)) = &self.input { calls } else { &[] }
    }

    /// Takes the results in the order of [`Self::state_calls`]. A call without one has failed.
    pub fn answered(self, results: Vec<Result<(), StateError>>) -> JobResult {
        let results = results.into_iter().chain(std::iter::repeat(Err(StateError::Unavailable)));
        let output = Output::StateResults(self.state_calls().iter().cloned().zip(results).collect());
        JobResult { id: self.id, group_id: self.group_id, output }
    }

    /// Computes for up to 400 ms, without I/O. Returns at once if its group no longer waits for it.
    pub fn run(self) -> JobResult {
        let output = match self.input {
            _ if self.id.is_cancelled() => Output::Cancelled,
            Input::Share(ShareJob::StateCalls(_)) => return self.answered(Vec::new()),
            Input::Share(ShareJob::Assignment(group)) => {
                Output::ShareTarget(Box::new(Ok(share::compute(&group, &*self.metadata))))
            }
            Input::Streams(input) => Output::StreamsTarget(Box::new(input.compute())),
            Input::Consumer(ConsumerJob::Assignment(group, assignor)) => {
                Output::ConsumerTarget(Box::new(consumer::compute(&group, assignor, &*self.metadata)))
            }
            Input::Consumer(ConsumerJob::Search(mut search)) => {
                let topics = search.step(&*self.metadata);
                Output::Search(search, topics)
            }
        };
        JobResult { id: self.id, group_id: self.group_id, output }
    }
}

impl PartialEq for Job {
    fn eq(&self, other: &Self) -> bool {
        self.id == other.id
    }
}

impl Eq for Job {}

impl JobResult {
    /// The group whose coordinator has to get the result.
    pub fn group_id(&self) -> &str {
        &self.group_id
    }
}
