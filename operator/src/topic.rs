// SPDX-License-Identifier: Apache-2.0
//! The steps of a reconciliation that are specific to a `Topic`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use kube::Resource;
use kube::runtime::events::EventType;
use odradek_crds::Topic;
use odradek_plan::cluster::reference::{ClusterState, ReferencedCluster};
use odradek_plan::failure::ValidationError;
use odradek_plan::kafka::KafkaError;
use odradek_plan::managed;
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
        apply_within_limits(self, valid, cluster, context, changes).await.unwrap_or_else(Into::into)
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

/// Brings the topic in line with the spec, as far as the limits of its namespace allow.
async fn apply_within_limits(
    topic: &Topic,
    valid: ValidatedTopic,
    cluster: &ReferencedCluster,
    context: &Context,
    changes: &mut Vec<KafkaChange>,
) -> Result<TopicOutcome, KafkaError> {
    let (kafka, allowed) = (&*context.kafka, managed::limits::of(topic, cluster));
    let is_counted = allowed.topics.or(allowed.partitions).is_some();
    if !is_counted && allowed.min_replicas.is_none() {
        return reconcile::reconcile(topic, &valid, cluster, kafka, changes).await;
    }
    let present = kafka.topic(&valid.cluster, topic.topic_name()).await?;
    let (mut grants, mut counted) = (None, BTreeMap::new());
    if is_counted && limits::grows(topic, present.as_ref()) {
        let grants = grants.insert(context.grants.lock(topic).await);
        let in_kafka = grants.add_to(kafka.partition_counts(&valid.cluster).await?);
        let others = context.topics.select(|other| cluster_key(other) == valid.cluster);
        counted = managed::limits::counted(topic, in_kafka, &others, cluster);
    }
    if let Err(problem) = limits::check(topic, present.as_ref(), &counted, cluster) {
        if let Some(rest) = present.and_then(|present| limits::without_growth(topic, &present, valid)) {
            // The status reports the limit, and its retries repeat what fails here.
            let _ = reconcile::reconcile(topic, &rest, cluster, kafka, changes).await;
        }
        return Ok(managed::limits::exceeded(topic, &problem));
    }
    let outcome = reconcile::reconcile(topic, &valid, cluster, kafka, changes).await;
    // A request that has failed may still take effect.
    if let Some(grants) = &mut grants
        && (!changes.is_empty() || outcome.is_err())
    {
        grants.record(topic.topic_name(), topic.spec.partitions.unwrap_or(0));
    }
    outcome
}
