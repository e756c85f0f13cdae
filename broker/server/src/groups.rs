// SPDX-License-Identifier: Apache-2.0
//! Holds the group coordinators of this broker. All decisions about groups are made in `odradek-groups`.
//!
//! This part needs only settings and a clock: the coordinators receive their replicas and the metadata when an image is
//! applied. `streams_creations` tracks the attempts to create the internal topics of streams groups.
mod streams_creations;

use std::sync::Arc;

use odradek_coordinator_tasks::{GroupCoordinators, GroupJobs, group_settings};
use odradek_metadata::BrokerSettings;
use odradek_platform::clock::Clock;
use parking_lot::Mutex;
use tokio::runtime::Handle;

pub(crate) use self::streams_creations::CreationError;
use self::streams_creations::StreamsCreations;

/// The groups that one broker coordinates.
#[derive(Debug)]
pub struct Groups {
    pub coordinators: Arc<GroupCoordinators>,
    pub(crate) streams_creations: StreamsCreations,
    /// The long computations that the coordinators request, until the task that runs them starts.
    jobs: Mutex<Option<GroupJobs>>,
}

impl Groups {
    /// `memory_bytes` is the memory for all groups.
    pub(crate) fn new(settings: &BrokerSettings, memory_bytes: usize, clock: Arc<dyn Clock>, runtime: Handle) -> Self {
        let (coordinators, jobs) = GroupCoordinators::new(group_settings(settings, memory_bytes), clock, runtime);
        Self { coordinators, streams_creations: StreamsCreations::default(), jobs: Mutex::new(Some(jobs)) }
    }

    /// Returns the queue of jobs to the first caller.
    pub(crate) fn take_jobs(&self) -> Option<GroupJobs> {
        self.jobs.lock().take()
    }
}
