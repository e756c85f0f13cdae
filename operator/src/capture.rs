// SPDX-License-Identifier: Apache-2.0
//! Reconciles a Capture: its User and its pod, whose report becomes the status. The decisions are made in
//! `odradek_plan::capture`.
//!
//! When a Capture is deleted, garbage collection deletes its objects. The operator never touches its tables.

use std::net::SocketAddr;
use std::time::Duration;

use hyper::body::Bytes;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::ListParams;
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use odradek_crds::{Capture, Cluster, Kind, User, names};
use odradek_http::{HttpClient, Request, header};
use odradek_plan::capture::build;
use odradek_plan::capture::report::{self, MAX_PAGE_BYTES, Report};
use odradek_plan::capture::secrets::{self, GivenSecrets};
use odradek_plan::capture::status::{self, Outcome};
use odradek_plan::capture::validate::{self, cluster_key};
use odradek_plan::conditions;
use odradek_plan::failure::{PhaseFailure, WRITE_CONFLICT};

use crate::backoff::CONFLICT_RETRY;
use crate::context::Context;
use crate::owned_objects::{OwnedObjects, failed};
use crate::random;
use crate::reconcile_error::ReconcileError;
use crate::resource_writes::update_status;

/// The kind in metrics, logs and the back-off.
pub const KIND: &str = Kind::Capture.name();

/// The longest time between two reports. It also repairs the objects that have no watch.
const POLL_INTERVAL: Duration = Duration::from_secs(30);
/// The pod responds from memory, but on the threads that also compress its files.
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);
/// Maximum number of pods that are read. There is one, apart from those that have been evicted.
const MAX_PODS: u32 = 16;

/// Reconciles a Capture. `cluster` is the one that it refers to.
///
/// # Errors
/// Fails if the Capture cannot be read, or if its status cannot be written. Other problems are reported in the status.
pub async fn reconcile(
    cached: &Capture,
    cluster: Option<&Cluster>,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let (namespace, name) = (cached.namespace().unwrap_or_default(), cached.name_any());
    let reader = context.connect_workers.reader(cached, &context.client);
    // The cache lacks most fields, and may still have a Capture whose objects are being deleted.
    let live: Option<Capture> = reader.get(&name).await?;
    let is_current =
        |live: &Capture| live.metadata.deletion_timestamp.is_none() && cluster_key(live) == cluster_key(cached);
    let Some(capture) = &live.filter(is_current) else { return Ok(Action::await_change()) };
    let objects =
        OwnedObjects { context, owner: capture.object_ref(&()), ownership: build::ownership(capture), reader };
    let (outcome, report) = match Box::pin(Reconciler::fetch(capture, objects)).await {
        Ok(mut reconciler) => {
            let outcome = Box::pin(reconciler.converge(cluster)).await.unwrap_or_else(Outcome::Failed);
            (outcome, Box::pin(reconciler.report()).await)
        }
        Err(failure) => (Outcome::Failed(failure), None),
    };
    if matches!(outcome, Outcome::Failed(PhaseFailure { reason: WRITE_CONFLICT, .. })) {
        return Ok(Action::requeue(CONFLICT_RETRY));
    }

    let (previous, status) =
        (capture.status.as_ref(), status::status(capture, &outcome, report.as_ref(), &Context::now()));
    update_status(capture, previous, &status, |status| &status.conditions, context).await?;
    // One change of state is often followed by another, while new figures are no reason to ask sooner.
    if !conditions::changed(previous.map_or_default(|status| status.conditions.as_slice()), &status.conditions)
        .is_empty()
    {
        context.backoff.reset(KIND, &namespace, &name);
    }
    Ok(Action::requeue(context.backoff.next(KIND, &namespace, &name).min(POLL_INTERVAL)))
}

struct Reconciler<'a> {
    capture: &'a Capture,
    objects: OwnedObjects<'a>,
    given: GivenSecrets,
    /// The Secret with the token for the status page, and the Deployment. Both may have another owner.
    status_secret: Option<Box<Secret>>,
    deployment: Option<Box<Deployment>>,
}

impl<'a> Reconciler<'a> {
    async fn fetch(capture: &'a Capture, objects: OwnedObjects<'a>) -> Result<Self, PhaseFailure> {
        let (name, mut given) = (capture.name_any(), Vec::new());
        for secret in secrets::names(capture) {
            given.extend(objects.get::<Secret>(secret).await?);
        }
        let status_secret = objects.get(&names::capture_status_secret(&name)).await?.map(Box::new);
        let deployment = objects.get(&names::capture(&name)).await?.map(Box::new);
        Ok(Self { capture, objects, given: GivenSecrets(given), status_secret, deployment })
    }

    fn own_deployment(&self) -> Option<&Deployment> {
        self.deployment.as_deref().filter(|live| self.objects.is_own(*live))
    }

    /// Stops at an object of another owner: later objects refer to earlier ones by name.
    async fn converge(&mut self, cluster: Option<&Cluster>) -> Result<Outcome, PhaseFailure> {
        let (capture, objects, settings) = (self.capture, &self.objects, &self.objects.context.settings);
        if capture.spec.paused.unwrap_or_default() {
            return Ok(Outcome::Paused);
        }
        let name = names::capture(&capture.name_any());
        let valid = validate::validate(capture, cluster, self.own_deployment().and_then(build::present_listener))?;
        objects.write(&build::service_account(capture)).await?;
        // Before the check of the Secrets, so that a missing one does not delay the removal of a permission.
        let user = match &valid.user {
            Some(desired) => Some(Box::new(objects.write(desired).await?)),
            None => None,
        };
        self.given.check(capture)?;
        let connection = match &user {
            None => valid.without_login(),
            Some(user) if valid.has_config_map() => valid.with_login(user, None, objects.get(&name).await?.as_ref())?,
            Some(user) => valid.with_login(user, objects.get(&name).await?.as_ref(), None)?,
        };
        if !settings.omitted.network_policies {
            objects.write(&build::policy(capture, &settings.namespace)).await?;
        }
        let present = self.status_secret.as_deref();
        let secret = objects.write_over(&build::status_secret(capture, present, &random::bytes()), present).await?;
        let desired = Box::new(build::deployment(capture, &connection, &self.given, &secret, settings)?);
        self.status_secret = Some(Box::new(secret));
        self.deployment = Some(Box::new(objects.write_over(&*desired, self.deployment.as_deref()).await?));
        if user.is_none() {
            // It belongs to a former listener.
            objects.delete::<User>(&name).await?;
        }
        Ok(Outcome::Applied)
    }

    /// `None` if there is no Deployment.
    async fn report(&self) -> Option<Report> {
        Some(self.ask_pod(self.own_deployment()?).await)
    }

    async fn ask_pod(&self, live: &Deployment) -> Report {
        let selector = format!("{}={}", names::CAPTURE_LABEL, self.capture.name_any());
        let params = ListParams::default().labels(&selector).fields("status.phase!=Failed").limit(MAX_PODS);
        let pods = self.objects.reader.list::<Pod>(&params).await.map_err(failed)?.items;
        let redactor = self.given.redactor();
        self.objects.reader.reserve(redactor.size())?;
        let (pod, address) = report::running_pod(live, &pods, &redactor, &Context::now())?;
        // The Secret of another owner must not be sent anywhere.
        let secret = self.status_secret.as_deref().filter(|live| self.objects.is_own(*live));
        let page = read_page(&address, &secret.and_then(build::status_token).unwrap_or_default()).await;
        report::parse(&pod, page.as_deref(), self.capture, &redactor)
    }
}

async fn read_page(pod_ip: &str, token: &str) -> Option<Bytes> {
    let address = SocketAddr::new(pod_ip.parse().ok()?, u16::try_from(names::CAPTURE_PORT).ok()?);
    let request =
        Request::get(format!("http://{address}/status")).header(header::AUTHORIZATION, format!("Bearer {token}"));
    let response =
        HttpClient::direct(None, REPORT_TIMEOUT).send(request.body(Bytes::new()).ok()?, MAX_PAGE_BYTES).await;
    response.ok().filter(|response| response.status().is_success()).map(odradek_http::Response::into_body)
}
