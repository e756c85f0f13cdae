// SPDX-License-Identifier: Apache-2.0
//! The steps of a reconciliation that are specific to a `Topic`.

use std::sync::Arc;
use std::time::Duration;

use kube::Resource;
use kube::runtime::events::EventType;
use odradek_crds::Topic;
use odradek_plan::cluster::reference::{ClusterState, ReferencedCluster};
use odradek_plan::failure::ValidationError;
use odradek_plan::managed::outcome::KafkaChange;
use odradek_plan::managed::resource::cluster_key;
use odradek_plan::topic::status::{self, TopicOutcome, TopicState};
use odradek_plan::topic::validate::{self, ValidatedTopic};
use odradek_plan::topic::{limits, reconcile};

use crate::caches::Cache;
use crate::calls::CallError;
use crate::context::Context;
use crate::managed::{RESYNC, Reconcile};
use crate::resource_writes;

/// Requeue interval while replicas are copied.
const REASSIGNMENT_RETRY: Duration = Duration::from_secs(2);

impl Reconcile for Topic {
    type Valid = ValidatedTopic;
    type State = TopicState;

    fn cache(context: &Context) -> &Cache<Self> {
        &context.topics
    }

    fn validate(&self, siblings: &[Arc<Self>], cluster: &ClusterState) -> Result<ValidatedTopic, Vec<ValidationError>> {
        validate::validate(self, siblings, cluster)
    }

    async fn apply(
        &self,
        valid: ValidatedTopic,
        cluster: &ReferencedCluster,
        context: &Context,
        changes: &mut Vec<KafkaChange>,
    ) -> TopicOutcome {
        let is_neighbour = |other: &Self| {
            other.metadata.namespace == self.metadata.namespace
                && other.metadata.name != self.metadata.name
                && cluster_key(other) == valid.cluster
        };
        let state = ClusterState::Exists(cluster.clone());
        let Err(error) = limits::check(self, || context.topics.select(is_neighbour), &state) else {
            return reconcile::reconcile(self, &valid, cluster, &*context.kafka, changes)
                .await
                .unwrap_or_else(Into::into);
        };
        if let Some(rest) = limits::without_growth(self, valid) {
            // The status reports the limit, and its retries repeat what fails here.
            let _ = reconcile::reconcile(self, &rest, cluster, &*context.kafka, changes).await;
        }
        TopicOutcome::Rejected { reason: error.reason, message: error.message }
    }

    async fn write_status(&self, outcome: &TopicOutcome, context: &Context) -> Result<bool, CallError> {
        let status = status::status(self, outcome, &Context::now());
        let changed =
            resource_writes::update_status(self, self.status.as_ref(), &status, |of| &of.conditions, context).await?;
        let known = self.status.as_ref().and_then(|status| status.topic_id.as_ref());
        if let (Some(known), Some(found)) = (known, &status.topic_id)
            && known != found
        {
            let note =
                format!("the topic with id {known} was replaced; this Topic now manages the one with id {found}");
            context
                .publish_event(&self.object_ref(&()), None, EventType::Warning, "TopicReplaced", "Reconcile", note)
                .await;
        }
        Ok(changed)
    }

    fn interval(state: &TopicState) -> Option<Duration> {
        Some(match state {
            TopicState::Managed { .. } => RESYNC,
            TopicState::Reassigning { .. } => REASSIGNMENT_RETRY,
        })
    }
}
