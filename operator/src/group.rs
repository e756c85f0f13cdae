// SPDX-License-Identifier: Apache-2.0
//! The steps of a reconciliation that are specific to a `Group`.

use std::sync::Arc;
use std::time::Duration;

use odradek_crds::Group;
use odradek_plan::cluster::reference::{ClusterState, ReferencedCluster};
use odradek_plan::failure::ValidationError;
use odradek_plan::group::reconcile;
use odradek_plan::group::status::{self, GroupOutcome, GroupState};
use odradek_plan::group::validate::{self, ValidatedGroup};
use odradek_plan::managed::outcome::KafkaChange;

use crate::caches::Cache;
use crate::calls::CallError;
use crate::context::Context;
use crate::managed::{RESYNC, Reconcile};
use crate::resource_writes;

impl Reconcile for Group {
    type Valid = ValidatedGroup;
    type State = GroupState;

    fn cache(context: &Context) -> &Cache<Self> {
        &context.groups
    }

    fn validate(&self, siblings: &[Arc<Self>], cluster: &ClusterState) -> Result<ValidatedGroup, Vec<ValidationError>> {
        validate::validate(self, siblings, cluster)
    }

    async fn apply(
        &self,
        valid: ValidatedGroup,
        _: &ReferencedCluster,
        context: &Context,
        changes: &mut Vec<KafkaChange>,
    ) -> GroupOutcome {
        reconcile::reconcile(self, &valid, &*context.kafka, changes).await
    }

    async fn write_status(&self, outcome: &GroupOutcome, context: &Context) -> Result<bool, CallError> {
        let status = status::status(self, outcome, &Context::now());
        resource_writes::update_status(self, self.status.as_ref(), &status, |of| &of.conditions, context).await
    }

    fn interval(state: &GroupState) -> Option<Duration> {
        (*state == GroupState::Complete).then_some(RESYNC)
    }
}
