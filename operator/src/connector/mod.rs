// SPDX-License-Identifier: Apache-2.0
//! Reconciles a `Connector`: poll the workers -> plan -> requests -> status. `odradek_plan::connector` decides.

pub(crate) mod sweep;

use std::time::Duration;

use k8s_openapi::jiff::Timestamp;
use kube::api::Api;
use kube::runtime::controller::Action;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_crds::{Connect, Connector, Kind};
use odradek_plan::conditions;
use odradek_plan::connector::redaction::Redactor;
use odradek_plan::connector::requests::{self, Request};
use odradek_plan::connector::status::{self, APPLYING, Report};
use odradek_plan::connector::{owner, settings};
use odradek_plan::failure::PhaseFailure;
use tokio::sync::Semaphore;
use tracing::info;

use self::sweep::until_next_poll;
use crate::backoff::MIN_INTERVAL;
use crate::calls::{CallError, with_timeout};
use crate::connect_workers::Poll;
use crate::context::Context;
use crate::planted::PlantedBug;
use crate::reconcile_error::ReconcileError;
use crate::resource_writes;

pub(crate) const KIND: &str = Kind::Connector.name();
/// Requeue interval if a cache is too old.
const CACHE_RETRY: Duration = Duration::from_secs(1);

/// One reconciliation.
struct Reconciliation<'a> {
    /// With the status that was written last.
    resource: Connector,
    /// Whether the API server has confirmed that the cache had the latest version.
    is_confirmed: bool,
    context: &'a Context,
    api_calls: &'a Semaphore,
}

/// Reconciles a cached resource. Any number may wait for workers; `api_calls` limits those that call the API server.
pub(crate) async fn reconcile(
    cached: &Connector,
    context: &Context,
    api_calls: &Semaphore,
) -> Result<Action, ReconcileError> {
    if cached.metadata.deletion_timestamp.is_some() {
        return Ok(Action::await_change());
    }
    context.connectors.wait_until_ready().await;
    context.connects.wait_until_ready().await;
    let mut reconciliation = Reconciliation { resource: cached.clone(), is_confirmed: false, context, api_calls };
    let (namespace, name) = (cached.namespace().unwrap_or_default(), &cached.spec.connect_ref.name);
    let Some(connect) = context.connects.select(|connect| owner::belongs_to(cached, connect)).pop() else {
        let message =
            format!("spec.connectRef.name: Connect {name} does not exist in namespace {namespace}; create it");
        return Ok(reconciliation
            .fail(PhaseFailure { reason: "ConnectNotFound", message, stalled: false }, None)
            .await?);
    };
    let pause = (cached.spec.paused == Some(true)).then(|| "spec.paused is true".to_owned());
    let pause = pause.or_else(|| owner::pause(&connect));
    let is_rival =
        |other: &Connector| other.connector_name() == cached.connector_name() && owner::belongs_to(other, &connect);
    if let Err(conflict) = owner::check_rivals(cached, &context.connectors.select(is_rival)) {
        return Ok(reconciliation.fail(conflict, None).await?);
    }
    Ok(match context.connect_workers.poll(&connect, &context.client, context.planted).await? {
        Ok(poll) => Box::pin(reconciliation.apply(&connect, &poll, pause)).await?,
        Err(_) if !reconciliation.has_new_spec() && context.connect_workers.tolerates_silence(&connect) => {
            Action::requeue(until_next_poll())
        }
        Err(failure) => reconciliation.fail(failure, pause).await?,
    })
}

impl Reconciliation<'_> {
    async fn fail(&mut self, failure: PhaseFailure, pause: Option<String>) -> Result<Action, CallError> {
        let report = Report { failure: Some(failure), pause, ..Report::default() };
        let is_written = self.write_status(&report, &Redactor::default()).await?;
        Ok(Action::requeue(if is_written { until_next_poll() } else { CACHE_RETRY }))
    }

    async fn apply(&mut self, connect: &Connect, poll: &Poll, pause: Option<String>) -> Result<Action, CallError> {
        let observed = poll.connectors.get(self.resource.connector_name());
        if let Some(Err(taken)) = observed.map(|observed| owner::check_existing(&self.resource, observed)) {
            return self.fail(taken, None).await;
        }
        let withholding = Redactor::default();
        let is_quoting = observed.is_some_and(|observed| status::quotes_workers(&self.resource, observed));
        let mounted = if is_quoting { poll.secrets(connect).await?.ok() } else { None };
        let redactor = mounted.map_or(&withholding, |mounted| &mounted.redactor);
        let existing = observed.filter(|_| !self.context.planted.has(PlantedBug::SinkGroupReplaced));
        let settings = settings::build(&self.resource, connect, &poll.plugins, existing);
        let planned = match pause {
            Some(_) => Vec::new(),
            None => requests::plan(&self.resource, observed, settings.as_ref().ok(), Timestamp::now()),
        };
        if !planned.is_empty() && !self.confirm().await? {
            return Ok(Action::requeue(CACHE_RETRY));
        }
        if planned.iter().any(Request::has_settings) && self.has_new_spec() {
            let message = "the workers are validating the connector's settings".to_owned();
            let failure = Some(PhaseFailure { reason: APPLYING, message, stalled: false });
            self.write_status(&Report { observed, failure, ..Report::default() }, redactor).await?;
        }
        let mut report = Report { observed, done: &[], failure: settings.as_ref().err().cloned(), pause };
        let mut is_refused = false;
        for (position, request) in planned.iter().enumerate() {
            if let Err(failure) = self.send(*request, connect, poll).await? {
                (is_refused, report.failure) = (failure.stalled, Some(failure));
                break;
            }
            report.done = &planned[..=position];
        }
        if let Some(failure) = &mut report.failure {
            failure.stalled &= !status::is_changing(connect);
        }
        let is_written = self.write_status(&report, redactor).await?;
        Ok(Action::requeue(if is_written { self.interval(is_refused) } else { CACHE_RETRY }))
    }

    async fn send(
        &self,
        request: Request<'_>,
        connect: &Connect,
        poll: &Poll,
    ) -> Result<Result<(), PhaseFailure>, CallError> {
        let Self { resource, context, .. } = self;
        if request.has_settings() {
            let mounted = poll.secrets(connect).await?;
            if let Err(failure) = mounted.and_then(|of| settings::check_references(resource, connect, &of.secrets)) {
                return Ok(Err(failure));
            }
        }
        let sent = poll.change(resource.connector_name(), request, connect).await;
        if sent.is_ok() {
            let (reason, note) = request.event();
            context.metrics.count_write(KIND);
            info!(kind = KIND, name = resource.name_any(), namespace = resource.namespace(), "{note}");
            let _permit = self.api_calls.acquire().await;
            context.publish_event(&resource.object_ref(&()), None, EventType::Normal, reason, "Reconcile", note).await;
        }
        Ok(sent)
    }

    fn has_new_spec(&self) -> bool {
        self.resource.status.as_ref().and_then(|status| status.observed_generation) != self.resource.metadata.generation
    }

    /// Whether the resource is the latest version. An older status would repeat a restart.
    async fn confirm(&mut self) -> Result<bool, CallError> {
        if !self.is_confirmed {
            let (name, namespace) = (self.resource.name_any(), self.resource.namespace().unwrap_or_default());
            let api: Api<Connector> = Api::namespaced(self.context.client.clone(), &namespace);
            let _permit = self.api_calls.acquire().await;
            let live = with_timeout(format!("get {KIND} {name}"), api.get_opt(&name)).await?;
            self.is_confirmed = live.is_some_and(|live| live.resource_version() == self.resource.resource_version());
        }
        Ok(self.is_confirmed)
    }

    /// Writes the status if it has changed; false if the cached resource is too old for that.
    async fn write_status(&mut self, report: &Report<'_>, redactor: &Redactor) -> Result<bool, CallError> {
        let status = status::derive(&self.resource, report, redactor, &Context::now());
        if self.resource.status.as_ref() == Some(&status) {
            return Ok(true);
        }
        if !self.confirm().await? {
            return Ok(false);
        }
        let (resource, previous) = (&self.resource, self.resource.status.as_ref());
        let _permit = self.api_calls.acquire().await;
        resource_writes::update_status(resource, previous, &status, |status| &status.conditions, self.context).await?;
        // Not for another message: that of a database can differ at each attempt.
        if previous.is_none_or(|previous| !conditions::changed(&previous.conditions, &status.conditions).is_empty()) {
            self.context.backoff.reset(KIND, &resource.namespace().unwrap_or_default(), &resource.name_any());
        }
        self.resource.status = Some(status);
        Ok(true)
    }

    /// Refused settings have the whole back-off, since each validation can be a failed login to a database.
    fn interval(&self, is_refused: bool) -> Duration {
        let Self { resource, context, .. } = self;
        let backoff = context.backoff.next(KIND, &resource.namespace().unwrap_or_default(), &resource.name_any());
        let restarts = resource.status.as_ref().and_then(|status| status.restarts.as_ref());
        let seconds = restarts.map(|past| requests::seconds_to_restart(past, Timestamp::now()));
        let restart = seconds.filter(|seconds| *seconds > 0).map(|seconds| Duration::from_secs(seconds.unsigned_abs()));
        // The first interval is never shortened: the states lag behind a change.
        let poll = (!is_refused && backoff > MIN_INTERVAL).then(until_next_poll);
        [restart, poll].into_iter().flatten().fold(backoff, Duration::min)
    }
}
