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
use odradek_plan::kafka::{KafkaError, KafkaFuture};
use odradek_plan::managed::limits;
use odradek_plan::managed::outcome::KafkaChange;
use odradek_plan::managed::resource::ManagedResource;
use odradek_plan::pause::Observation;

use crate::caches::Cache;
use crate::calls::CallError;
use crate::context::Context;
use crate::context::grants::Counts;
use crate::managed::{RESYNC, Reconcile, counted};
use crate::planted::Planted;
use crate::resource_writes;

impl Reconcile for Group {
    type Valid = ValidatedGroup;
    type State = GroupState;

    fn cache(context: &Context) -> &Cache<Self> {
        &context.groups
    }

    fn validate(
        &self,
        siblings: &[Arc<Self>],
        cluster: &ClusterState,
        _: Planted,
    ) -> Result<ValidatedGroup, Vec<ValidationError>> {
        validate::validate(self, siblings, cluster)
    }

    async fn apply(
        &self,
        valid: ValidatedGroup,
        cluster: &ReferencedCluster,
        context: &Context,
        changes: &mut Vec<KafkaChange>,
    ) -> GroupOutcome {
        apply_within_limit(self, &valid, cluster, context, changes)
            .await
            .unwrap_or_else(|error| GroupOutcome::of_error(&error))
    }

    async fn observe(&self, valid: &ValidatedGroup, context: &Context) -> Observation {
        reconcile::observe(self, valid, &*context.kafka).await.unwrap_or(Observation::Failed)
    }

    async fn write_status(
        &self,
        outcome: &GroupOutcome,
        signature: Option<String>,
        context: &Context,
    ) -> Result<bool, CallError> {
        let mut status = status::status(self, outcome, &Context::now());
        if signature.is_some() && status.group_name.as_deref() == Some(self.group_name()) {
            status.owner_signature = signature;
        }
        resource_writes::update_status(self, self.status.as_ref(), &status, |of| &of.conditions, context).await
    }

    fn interval(state: &GroupState) -> Option<Duration> {
        (*state == GroupState::Complete).then_some(RESYNC)
    }
}

/// Brings the settings in line with the spec, unless the group is new and its namespace has reached its limit.
async fn apply_within_limit(
    group: &Group,
    valid: &ValidatedGroup,
    cluster: &ReferencedCluster,
    context: &Context,
    changes: &mut Vec<KafkaChange>,
) -> Result<GroupOutcome, KafkaError> {
    let (kafka, name, limit) = (&*context.kafka, group.group_name(), limits::of(group, cluster).groups);
    let stays_empty = valid.config.is_empty() && group.fields().id.is_some();
    if limit.is_none() || stays_empty || !kafka.group_settings(&valid.cluster, name).await?.is_empty() {
        return Ok(reconcile::reconcile(group, valid, kafka, changes).await);
    }
    let count: KafkaFuture<'_, Counts> = Box::pin(async {
        let names = kafka.groups_with_settings(&valid.cluster).await?;
        Ok(counted(group, names.into_iter().map(|name| (name, 0)).collect(), cluster, context))
    });
    let check = |others: &Counts| limits::check_count::<Group>(others, limit);
    let grant = match context.grants.reserve(group, 0, count, &check).await? {
        Ok(grant) => grant,
        Err(problem) => return Ok(limits::exceeded(group, &problem)),
    };
    let outcome = reconcile::reconcile(group, valid, kafka, changes).await;
    grant.settle(!changes.is_empty() || !matches!(outcome, GroupOutcome::Rejected { .. })).await;
    Ok(outcome)
}
