// SPDX-License-Identifier: Apache-2.0
//! Work that takes too long for a thread that serves clients.

use std::sync::Arc;

use odradek_coordinator_runtime::ClusterMetadata;

use super::assignment::{self, ExceededLimit, TargetAssignment};
use super::draft::Context;
use super::regex::Search;
use super::snapshot::Snapshot;
use crate::assignors::Assignor;
use crate::subscription::Subscription;

/// Identifies a job among those of all coordinators, by its address.
#[derive(Clone, Debug, Default)]
pub(super) struct JobId(Arc<()>);

impl PartialEq for JobId {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

/// A large assignment, or a step of a search for topics. A group waits for at most one of each.
#[derive(Clone, Debug)]
pub struct Job {
    pub(super) id: JobId,
    group_id: Arc<str>,
    metadata: Arc<dyn ClusterMetadata>,
    input: Input,
}

#[derive(Clone, Debug)]
pub(super) enum Input {
    Assignment(Box<Snapshot>, Assignor),
    Search(Box<Search>),
}

/// For [`GroupCoordinator::job_completed`](crate::GroupCoordinator::job_completed).
#[derive(Clone, Debug)]
pub struct JobResult {
    pub(super) id: JobId,
    group_id: Arc<str>,
    pub(super) output: Output,
}

#[derive(Clone, Debug)]
pub(super) enum Output {
    Assignment(Box<Result<TargetAssignment, ExceededLimit>>),
    /// With the topics if the search is complete.
    Search(Box<Search>, Option<Arc<Subscription>>),
    Cancelled,
}

impl Job {
    pub(super) fn new(input: Input, context: &Context<'_>) -> Self {
        Self {
            id: JobId::default(),
            group_id: Arc::clone(&context.group_id),
            metadata: Arc::clone(context.metadata),
            input,
        }
    }

    /// The group whose coordinator waits for the job.
    pub fn group_id(&self) -> &str {
        &self.group_id
    }

    /// Whether it continues a long search, and should let other jobs go first.
    pub fn is_continuation(&self) -> bool {
        matches!(&self.input, Input::Search(search) if search.position.is_some())
    }

    /// Computes for up to 400 ms, without I/O. Returns at once if its group no longer waits for it.
    pub fn run(self) -> JobResult {
        let output = match self.input {
            _ if Arc::strong_count(&self.id.0) == 1 => Output::Cancelled,
            Input::Assignment(group, assignor) => {
                Output::Assignment(Box::new(assignment::compute(&group, assignor, &*self.metadata)))
            }
            Input::Search(mut search) => {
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
