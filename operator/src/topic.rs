// SPDX-License-Identifier: Apache-2.0
//! The steps of a reconciliation that are specific to a `Topic`.

use std::sync::Arc;
use std::time::Duration;

use kube::Resource;
use kube::runtime::events::EventType;
use odradek_crds::{Cluster, Connect, Topic};
use odradek_plan::cluster::reference::{ClusterState, ReferencedCluster};
use odradek_plan::cluster::settings::MAX_VALUE_BYTES;
use odradek_plan::failure::{PhaseFailure, ValidationError};
use odradek_plan::kafka::{KafkaError, KafkaFuture};
use odradek_plan::managed;
use odradek_plan::managed::outcome::KafkaChange;
use odradek_plan::pause::Observation;
use odradek_plan::topic::status::{self, TopicOutcome, TopicState};
use odradek_plan::topic::validate::{self, ValidatedTopic};
use odradek_plan::topic::{limits, reconcile};
use serde_json::Value;

use crate::caches::Cache;
use crate::calls::CallError;
use crate::context::Context;
use crate::context::grants::Counts;
use crate::managed::{RESYNC, Reconcile, counted};
use crate::planted::{Planted, PlantedBug};
use crate::resource_writes;

/// Requeue interval while replicas are copied.
const REASSIGNMENT_RETRY: Duration = Duration::from_secs(2);

impl Reconcile for Topic {
    type Valid = ValidatedTopic;
    type State = TopicState;

    fn cache(context: &Context) -> &Cache<Self> {
        &context.topics
    }

    fn validate(
        &self,
        siblings: &[Arc<Self>],
        cluster: &ClusterState,
        planted: Planted,
    ) -> Result<ValidatedTopic, Vec<ValidationError>> {
        if planted.has(PlantedBug::LongSettingSent) {
            let mut short = self.clone();
            let is_long = |value: &Value| value.as_str().is_some_and(|text| text.len() > MAX_VALUE_BYTES);
            let long: Vec<_> = short.spec.config.extract_if(.., |_, value| is_long(value)).collect();
            let mut valid = validate::validate(&short, siblings, cluster)?;
            valid.new.config.extend(long.into_iter().filter_map(|(name, value)| Some((name, value.as_str()?.into()))));
            return Ok(valid);
        }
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

    async fn observe(&self, valid: &ValidatedTopic, context: &Context) -> Observation {
        reconcile::observe(valid, &*context.kafka).await.unwrap_or(Observation::Failed)
    }

    async fn write_status(
        &self,
        outcome: &TopicOutcome,
        signature: Option<String>,
        context: &Context,
    ) -> Result<bool, CallError> {
        let mut status = status::status(self, outcome, &Context::now());
        if signature.is_some() && status.topic_id.is_some() {
            status.owner_signature = signature;
        }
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

/// Creates the missing topics of a Connect within the limits of its namespace, if its workers may not create them.
pub(crate) async fn create_for_workers(
    connect: &Connect,
    cluster: Option<&Cluster>,
    context: &Context,
) -> Result<(), PhaseFailure> {
    let state = cluster.map_or(ClusterState::NotFound, ClusterState::of);
    let ClusterState::Exists(cluster @ ReferencedCluster { has_ready_broker: true, is_paused: false, .. }) = &state
    else {
        return Ok(());
    };
    for topic in odradek_plan::connect::topics::to_create(connect, cluster) {
        // The Connect reports invalid names itself, and an outage of the brokers must not stop a rollout of the workers.
        let Ok(valid) = validate::validate(&topic, &[], &state) else { continue };
        let Ok(present) = context.kafka.topic(&valid.cluster, topic.topic_name()).await else { break };
        if present.is_some() {
            continue;
        }
        let mut changes = Vec::new();
        let (reason, message, stalled) = match topic.apply(valid, cluster, context, &mut changes).await {
            TopicOutcome::Rejected { reason, message } => (reason, message, true),
            TopicOutcome::Retrying { reason, message } => (reason, message, false),
            _ => continue,
        };
        let message = format!("cannot create the workers' topic {}: {message}", topic.topic_name());
        return Err(PhaseFailure { reason, message, stalled });
    }
    Ok(())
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
    let present = kafka.topic(&valid.cluster, topic.topic_name()).await?;
    let check = |others: &Counts| limits::check(topic, present.as_ref(), others, cluster);
    let granted = if allowed.topics.or(allowed.partitions).is_some() && limits::grows(topic, present.as_ref()) {
        let count: KafkaFuture<'_, Counts> = Box::pin(async {
            let in_kafka = kafka.partition_counts(&valid.cluster).await?;
            Ok(counted(topic, in_kafka, cluster, context))
        });
        context.grants.reserve(topic, topic.spec.partitions.unwrap_or(0), count, &check).await?.map(Some)
    } else {
        check(&Counts::new()).map(|()| None)
    };
    let grant = match granted {
        Ok(grant) => grant,
        Err(problem) => {
            let rest = present.as_ref().and_then(|present| limits::without_growth(topic, present, valid));
            if let Some(rest) = rest {
                // The status reports the limit, and its retries repeat what fails here.
                let _ = reconcile::reconcile_described(topic, &rest, present, cluster, kafka, changes).await;
            }
            return Ok(managed::limits::exceeded(topic, &problem));
        }
    };
    let outcome = reconcile::reconcile_described(topic, &valid, present, cluster, kafka, changes).await;
    if let Some(grant) = grant {
        // A request that has timed out may still take effect.
        let is_certain = matches!(outcome, Ok(_) | Err(KafkaError::Refused { retriable: false, .. }));
        grant.settle(!changes.is_empty() || !is_certain).await;
    }
    outcome
}
