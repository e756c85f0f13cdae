// SPDX-License-Identifier: Apache-2.0
//! Determines which annotation or field a request sets, and checks the request before it is sent. Does no I/O.
use anyhow::{bail, ensure};
use clap::ValueEnum;
use jiff::Timestamp;
use odradek_crds::names::{REBALANCE_ANNOTATION, RESTART_ANNOTATION};
use odradek_plan::request_history::RequestHistory;
use serde_json::{Value, json};

use crate::kubectl::resource::{ManagedFields, Resource};
use crate::kubectl::{FIELD_MANAGER, KubectlOptions, Object};

/// Begins a value of [`REBALANCE_ANNOTATION`] that moves nothing.
const DRY_RUN: &str = "dry-run";

/// Work of the operator that can be paused by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(super) enum Part {
    /// Restarts of brokers (spec.rollout.paused).
    Rollout,
    /// Moves of replicas (spec.rebalance.paused).
    Rebalance,
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Rollout => "rollout",
            Self::Rebalance => "rebalance",
        }
    }
}

/// What the user requests. A pause without a part is that of the whole resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Restart,
    RestartConnector,
    Rebalance,
    PreviewRebalance,
    Pause(Option<Part>),
    Resume(Option<Part>),
}

impl Action {
    /// For "the … of Cluster orders".
    pub(super) fn noun(self) -> &'static str {
        match self {
            Self::Restart | Self::RestartConnector => "restart",
            Self::Rebalance => "rebalance",
            Self::PreviewRebalance => "preview of a rebalance",
            Self::Pause(_) => "pause",
            Self::Resume(_) => "resumption",
        }
    }

    /// The result of sending the request.
    pub(super) fn requested(self, changed: bool) -> String {
        let (part, state) = match self {
            Self::Pause(part) => (part, if changed { "paused" } else { "already paused" }),
            Self::Resume(part) => (part, if changed { "resumed" } else { "not paused" }),
            _ => return format!("{} requested", self.noun()),
        };
        part.map_or_else(|| state.to_owned(), |part| format!("{} {state}", part.name()))
    }

    /// The result of waiting for it.
    pub(super) fn completed(self) -> &'static str {
        match self {
            Self::Restart => "all brokers restarted",
            Self::RestartConnector => "restarted and ready",
            Self::Rebalance | Self::Resume(Some(Part::Rebalance)) => "balanced",
            Self::PreviewRebalance => "preview computed",
            Self::Pause(_) => "pause observed by the operator",
            Self::Resume(_) => "ready",
        }
    }

    /// The pauses that keep the operator from completing the request.
    fn blocking_pauses(self) -> &'static [Option<Part>] {
        match self {
            Self::Restart => &[None, Some(Part::Rollout)],
            Self::Rebalance => &[None, Some(Part::Rebalance)],
            Self::RestartConnector | Self::PreviewRebalance | Self::Resume(Some(_)) => &[None],
            Self::Pause(_) | Self::Resume(None) => &[],
        }
    }
}

/// A request to the operator.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) object: Object,
    pub(super) action: Action,
    pub(super) kubectl: KubectlOptions,
    /// The value of the annotation, if the action has one. The operator reports it in the status.
    pub(super) id: String,
}

impl Change {
    /// `now` has nanoseconds, so that each request has a new id.
    pub(super) fn new(object: Object, action: Action, kubectl: KubectlOptions, now: Timestamp) -> Self {
        let id = if action == Action::PreviewRebalance { format!("{DRY_RUN} {now}") } else { now.to_string() };
        Self { object, action, kubectl, id }
    }

    /// The annotation that the request sets; `None` if it sets a field of the spec.
    pub(super) fn annotation(&self) -> Option<&'static str> {
        match self.action {
            Action::Restart | Action::RestartConnector => Some(RESTART_ANNOTATION),
            Action::Rebalance | Action::PreviewRebalance => Some(REBALANCE_ANNOTATION),
            Action::Pause(_) | Action::Resume(_) => None,
        }
    }

    /// The path of the annotation or field.
    fn path(&self) -> Vec<&'static str> {
        match self.action {
            Action::Pause(part) | Action::Resume(part) => pause_path(part),
            _ => ["metadata", "annotations"].into_iter().chain(self.annotation()).collect(),
        }
    }

    /// The annotation or field, for messages.
    pub(super) fn field(&self) -> String {
        self.annotation().map_or_else(|| self.path().join("."), |name| format!("the annotation {name}"))
    }

    /// The JSON merge patch. A resumption removes the field. With `false` our field manager would keep owning it, and a
    /// later server-side apply of `true` would conflict.
    pub(super) fn patch(&self) -> Value {
        let value = match self.action {
            Action::Pause(_) => json!(true),
            Action::Resume(_) => Value::Null,
            _ => json!(self.id),
        };
        self.path().into_iter().rfold(value, |inner, name| json!({name: inner}))
    }

    /// Whether the resource has what [`Self::patch`] sets.
    pub(super) fn is_set(&self, resource: &Resource) -> bool {
        match self.action {
            Action::Pause(part) => is_paused(resource, part),
            Action::Resume(part) => !is_paused(resource, part),
            _ => self.annotation().and_then(|name| resource.metadata.annotations.get(name)) == Some(&self.id),
        }
    }

    /// Refuses a request that would have its effect at an unexpected time, or another effect.
    pub(super) fn check(&self, resource: &Resource) -> anyhow::Result<()> {
        if self.annotation().is_none() {
            return Ok(());
        }
        let refused = format!("no {} of {} was requested", self.action.noun(), self.object);
        ensure!(resource.metadata.deletion_timestamp.is_none(), "{refused}: it is being deleted");
        if let Some(pause) = self.blocking_pause(resource) {
            bail!("{refused}: {pause}");
        }
        if self.action == Action::RestartConnector && resource.status.connector_name.is_none() {
            bail!("{refused}: the workers do not have it; `{}` shows why", self.status_command());
        }
        if self.action != Action::PreviewRebalance {
            return Ok(());
        }
        // Both kinds of requests have one annotation.
        let requested = resource.metadata.annotations.get(REBALANCE_ANNOTATION);
        let requested = requested.filter(|id| !id.is_empty() && !id.starts_with(DRY_RUN));
        let status = resource.status.rebalance.clone().unwrap_or_default();
        let completed = RequestHistory { last: status.request, earlier: status.earlier_requests };
        ensure!(
            !completed.is_new(requested.map(String::as_str)),
            "{refused}: it would cancel the rebalance that is in progress; `{}` shows what is left",
            self.status_command()
        );
        Ok(())
    }

    /// What the user should know before the request is sent.
    pub(super) fn warnings(&self, resource: &Resource) -> Vec<String> {
        let (object, mut warnings) = (&self.object, Vec::new());
        if let Some(tool) = self.applied_by(resource).filter(|_| !self.is_set(resource)) {
            warnings.push(format!(
                "{tool} applies a manifest of {object} that sets {}; its next apply can restore that value; \
                 change it in the manifest, or remove it there",
                self.field()
            ));
        }
        if self.deletes_records(resource) {
            warnings.push(format!(
                "{object} has ephemeral storage: each broker loses its data, and records without another replica are lost"
            ));
        }
        if self.action == Action::Restart && resource.spec.replicas == Some(1) {
            warnings.push(format!("{object} has one broker, so clients cannot use it during the restart"));
        }
        if let Action::Resume(resumed) = self.action {
            let others = [None, Some(Part::Rollout), Some(Part::Rebalance)].into_iter().filter(|part| *part != resumed);
            warnings.extend(others.filter(|part| is_paused(resource, *part)).map(|part| self.describe_pause(part)));
        }
        warnings
    }

    /// Whether the request deletes data together with the pods.
    pub(super) fn deletes_records(&self, resource: &Resource) -> bool {
        self.action == Action::Restart && resource.spec.storage.type_ == "ephemeral"
    }

    /// Describes the pause that keeps the operator from completing the request.
    pub(super) fn blocking_pause(&self, resource: &Resource) -> Option<String> {
        let part = self.action.blocking_pauses().iter().find(|part| is_paused(resource, **part))?;
        Some(self.describe_pause(*part))
    }

    /// Names the field of a pause, and the command that ends it.
    pub(super) fn describe_pause(&self, part: Option<Part>) -> String {
        let resume = self.kubectl.command("resume", &self.object.argument()).options("--only", part.map(Part::name));
        format!("{} is true; `{resume}` ends that pause", pause_path(part).join("."))
    }

    /// The command that shows the state of the resource.
    pub(super) fn status_command(&self) -> String {
        let Object { kind, name } = &self.object;
        if self.object.is_cluster() {
            return self.kubectl.command("status", name).flag("--watch").to_string();
        }
        let namespace = self.kubectl.namespace().map_or_default(|name| format!(" --namespace {name}"));
        format!("kubectl describe {} {name}{namespace}", kind.resource())
    }

    /// The tool whose manifest has the annotation or field. Such tools leave other fields as they are.
    fn applied_by(&self, resource: &Resource) -> Option<String> {
        let path = self.path();
        let owns = |entry: &&ManagedFields| {
            path.iter().try_fold(&entry.fields_v1, |fields, name| fields.get(format!("f:{name}"))).is_some()
        };
        resource.metadata.managed_fields.iter().filter(owns).find_map(|entry| match entry.manager.as_str() {
            "argocd-controller" | "argocd-application-controller" => Some("Argo CD".to_owned()),
            "kustomize-controller" | "helm-controller" => Some("Flux".to_owned()),
            "helm" => Some("Helm".to_owned()),
            "kubectl" | "kubectl-client-side-apply" => Some("kubectl".to_owned()),
            FIELD_MANAGER => None,
            // An `Update` is a single change, as by `kubectl edit`.
            other => (entry.operation == "Apply").then(|| format!("the field manager {other}")),
        })
    }
}

fn pause_path(part: Option<Part>) -> Vec<&'static str> {
    ["spec"].into_iter().chain(part.map(Part::name)).chain(["paused"]).collect()
}

fn is_paused(resource: &Resource, part: Option<Part>) -> bool {
    match part {
        None => resource.spec.paused,
        Some(Part::Rollout) => resource.spec.rollout.paused,
        Some(Part::Rebalance) => resource.spec.rebalance.paused,
    }
}
