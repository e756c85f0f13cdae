// SPDX-License-Identifier: Apache-2.0
//! Applies the settings and log levels that need no restart to the running brokers.
//! `odradek_plan::cluster::broker_settings` decides which changes are needed.

use kube::Resource;
use kube::runtime::events::EventType;
use odradek_crds::Cluster;
use odradek_plan::cluster::restore;
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::failure::PhaseFailure;
use odradek_plan::kafka::{ClusterView, KafkaError};
use tracing::info;

use super::{KIND, key};
use crate::context::Context;

/// Changes the settings in which the brokers differ from the spec. Returns why that failed.
pub(super) async fn apply(
    cluster: &Cluster,
    valid: &ValidatedCluster,
    view: &ClusterView,
    context: &Context,
) -> Option<PhaseFailure> {
    let changes = valid.settings.changes(view);
    if changes.is_empty() {
        return None;
    }
    if let Some(refusal) = restore::settings_refusal(cluster, &valid.settings, view) {
        return Some(refusal);
    }
    let names = changes.keys().map(String::as_str).collect::<Vec<_>>().join(", ");
    if let Err(error) = context.kafka.alter_operator_settings(&key(cluster), broker_for_changes(view), &changes).await {
        return Some(failure(&names, &error));
    }
    context.metrics.count_write(KIND);
    info!(cluster = valid.name, namespace = valid.namespace, settings = names, "changed settings without a restart");
    let note = format!("changed these broker settings without a restart: {names}");
    context.publish_event(&cluster.object_ref(&()), None, EventType::Normal, "ChangedSettings", "Apply", note).await;
    None
}

/// The controller if there is one. Any other broker would forward a change to it.
pub(super) fn broker_for_changes(view: &ClusterView) -> i32 {
    view.controller.map(|controller| controller.id).or(view.brokers.first().map(|broker| broker.id)).unwrap_or(0)
}

fn failure(names: &str, error: &KafkaError) -> PhaseFailure {
    let message = format!("spec.config: cannot change {names}: {error}");
    match error {
        KafkaError::Refused { retriable: false, .. } | KafkaError::TooLarge(_) => PhaseFailure {
            reason: "SettingsRefused",
            message: format!("{message}; correct the spec, or the dynamic setting that contradicts it"),
            stalled: true,
        },
        _ => PhaseFailure { reason: "BrokersUnreachable", message, stalled: false },
    }
}
