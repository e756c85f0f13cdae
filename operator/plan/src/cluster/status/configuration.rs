// SPDX-License-Identifier: Apache-2.0
//! Derives the condition `ConfigurationApplied`: whether the objects match the spec, and whether the brokers use the
//! settings in the spec.

use std::collections::BTreeSet;

use odradek_crds::Cluster;
use odradek_crds::cluster::RolloutStatus;

use super::ReconcileReport;
use crate::cluster::broker_settings::DynamicSetting;
use crate::cluster::settings;
use crate::cluster::validated::{Pause, ValidatedCluster};
use crate::cluster::{build, restore};
use crate::conditions::{self, ConditionStatus, NewCondition, new_condition};
use crate::kafka::ClusterView;

const TYPE: &str = "ConfigurationApplied";
/// Maximum number of overrides in a message, each of which has about 200 characters.
const MAX_OVERRIDES: usize = 3;
/// Maximum number of notices about settings in a message, each of which has about 100 characters.
const MAX_NOTICES: usize = 5;

/// Whether the operator could write everything. This part of the condition is a part of `Ready`.
pub(super) fn written(valid: &ValidatedCluster, report: &ReconcileReport) -> NewCondition {
    match &report.configuration {
        Some(failure) => new_condition(TYPE, false, failure.reason, failure.message.clone()),
        None if valid.pause == Pause::Everything => {
            new_condition(TYPE, ConditionStatus::Unknown, "Paused", "spec.paused is true")
        }
        None => new_condition(TYPE, true, "Applied", applied_message(valid)),
    }
}

fn applied_message(valid: &ValidatedCluster) -> String {
    let notices = valid.settings.notices();
    let mut messages = vec![valid.omitted.applied_message(&valid.name)];
    messages.extend(notices.iter().take(MAX_NOTICES).cloned());
    if notices.len() > MAX_NOTICES {
        messages.push(format!("and {} more", notices.len() - MAX_NOTICES));
    }
    messages.join("; ")
}

/// Reason and message for the refused fields; `None` if there are none.
pub(super) fn refused(valid: &ValidatedCluster, report: &ReconcileReport) -> Option<(&'static str, String)> {
    let reason = valid.errors.first()?.reason;
    let mut messages: Vec<String> = valid.errors.iter().map(|error| error.message.clone()).collect();
    let files = report.observed.config_maps.values().filter_map(build::settings_of);
    let present = files.chain(view(report).map(|view| view.operator_settings.clone()));
    let kept: BTreeSet<String> = present.flat_map(|present| valid.settings.postponed_removals(&present)).collect();
    if !kept.is_empty() {
        let kept = Vec::from_iter(kept);
        messages.push(format!("until then the brokers keep {}, which spec.config no longer contains", kept.join(", ")));
    }
    Some((reason, messages.join("; ")))
}

/// The whole condition. A refused field is visible at once, although the other phases go on.
pub(super) fn condition(
    cluster: &Cluster,
    valid: &ValidatedCluster,
    report: &ReconcileReport,
    rollout: &RolloutStatus,
) -> NewCondition {
    let written = written(valid, report);
    if written.status != ConditionStatus::True {
        return written;
    }
    let overridden = view(report).and_then(|view| overridden(valid, view)).map(|message| ("Overridden", message));
    let restart = (!rollout.settings.is_empty()).then(|| {
        let names = rollout.settings.join(", ");
        (
            "RestartRequired",
            format!("spec.config: changes of {names} need a restart of each broker; see RolloutComplete"),
        )
    });
    let problems = [refused(valid, report), overridden, restart].into_iter().flatten();
    if let Some((reason, message)) = problems.reduce(|(reason, all), (_, next)| (reason, format!("{all}; {next}"))) {
        return new_condition(TYPE, false, reason, message);
    }
    if report.is_restoring() {
        let message = "all objects match the spec; settings that need no restart are applied after the restore";
        return new_condition(TYPE, ConditionStatus::Unknown, restore::RESTORING, message);
    }
    let Some(view) = view(report) else { return without_brokers(cluster, valid, written) };
    let additions = Vec::from_iter(valid.settings.additions(view)).join(", ");
    if additions.is_empty() {
        return written;
    }
    let message =
        format!("{}; an administrator has set {additions}, which spec.config does not contain", written.message);
    new_condition(TYPE, true, written.reason, message)
}

/// The view that shows which settings the brokers use. During a restore, the operator has not applied any yet.
fn view(report: &ReconcileReport) -> Option<&ClusterView> {
    report.view.as_ref()?.as_ref().ok().filter(|_| !report.is_restoring())
}

/// Names the keys of `spec.config` that dynamic settings override.
fn overridden(valid: &ValidatedCluster, view: &ClusterView) -> Option<String> {
    let overrides = valid.settings.overrides(view);
    let describe = |(key, DynamicSetting { name, broker }): &(&str, DynamicSetting)| {
        let (brokers, argument) = match broker {
            Some(id) => (format!("broker {id}"), id.to_string()),
            None => ("all brokers".to_owned(), "all".to_owned()),
        };
        let source = settings::annotation_of(key)
            .map_or_else(|| format!("spec.config[{key:?}]"), |annotation| format!("annotation {annotation}"));
        format!(
            "{source}: a dynamic setting of {brokers} takes precedence; remove that setting with \
             `odradek broker alter {argument} --unset {name}`"
        )
    };
    let mut messages: Vec<String> = overrides.iter().take(MAX_OVERRIDES).map(describe).collect();
    if overrides.len() > MAX_OVERRIDES {
        messages.push("and more".to_owned());
    }
    (!messages.is_empty()).then(|| messages.join("; "))
}

/// The condition while no broker answers. What the brokers have confirmed for this generation still holds.
fn without_brokers(cluster: &Cluster, valid: &ValidatedCluster, written: NewCondition) -> NewCondition {
    let status = cluster.status.as_ref();
    let previous = status.and_then(|status| conditions::find(&status.conditions, TYPE));
    let is_confirmed = previous
        .is_some_and(|before| before.status == "True" && before.observed_generation == cluster.metadata.generation);
    let has_never_answered = status.is_none_or(|status| status.feature_level.is_none());
    if is_confirmed || has_never_answered && valid.settings.changes(&ClusterView::default()).is_empty() {
        return written;
    }
    let message = "all objects match the spec; settings that need no restart are applied once the brokers answer";
    new_condition(TYPE, ConditionStatus::Unknown, "WaitingForBrokers", message)
}
