// SPDX-License-Identifier: Apache-2.0
//! Work that takes too long for a thread that serves clients.

use std::sync::Arc;

use odradek_coordinator_runtime::ClusterMetadata;

use crate::consumer::{self, Consumer, ConsumerJob, Search};
use crate::modern::{ComputedTarget, Context, JobId};
use crate::streams::{AssignmentInput, Streams};
use crate::subscription::Subscription;

/// A large assignment, or a step of a search for topics. A group waits for at most one of each.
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

    /// Computes for up to 400 ms, without I/O. Returns at once if its group no longer waits for it.
    pub fn run(self) -> JobResult {
        let output = match self.input {
            _ if self.id.is_cancelled() => Output::Cancelled,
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
