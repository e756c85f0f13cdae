// SPDX-License-Identifier: Apache-2.0
//! A trait for the operations that a broker performs on all of its coordinators, whatever their kind.
use std::pin::Pin;
use std::sync::Arc;

use odradek_coordinator::CoordinatorMachine;
use odradek_model::TopicId;
use odradek_replication_tasks::Replica;
use tokio_util::sync::CancellationToken;

use super::{Coordinators, LoadMode, MetadataChange};

/// The methods of [`Coordinators`] with the same names, without the type of the machine.
pub trait AnyCoordinators {
    fn set_metadata(&self, change: &MetadataChange);
    fn apply_leadership(&self, replicas: &[Option<Arc<Replica>>], mode: LoadMode);
    fn run_timers(&self, stopping: CancellationToken) -> Pin<Box<dyn Future<Output = ()> + Send>>;
    fn unload_topic(&self, id: TopicId);
    fn unload(&self);
}

impl<M: CoordinatorMachine> AnyCoordinators for Arc<Coordinators<M>> {
    fn set_metadata(&self, change: &MetadataChange) {
        Coordinators::set_metadata(self, change);
    }

    fn apply_leadership(&self, replicas: &[Option<Arc<Replica>>], mode: LoadMode) {
        Coordinators::apply_leadership(self, replicas, mode);
    }

    fn run_timers(&self, stopping: CancellationToken) -> Pin<Box<dyn Future<Output = ()> + Send>> {
        let this = Self::clone(self);
        Box::pin(async move { Coordinators::run_timers(&this, stopping).await })
    }

    fn unload_topic(&self, id: TopicId) {
        Coordinators::unload_topic(self, id);
    }

    fn unload(&self) {
        Coordinators::unload(self);
    }
}
