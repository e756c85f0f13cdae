// SPDX-License-Identifier: Apache-2.0
//! Reconciles a Connect: its certificates, its User and its workers. The decisions are made in `odradek_plan::connect`.
//!
//! This reconciler never calls a worker, so an unresponsive worker cannot delay it. When a Connect is deleted,
//! garbage collection deletes its objects, but the topics with its settings and offsets remain.

use std::time::Duration;

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::{ListParams, PostParams};
use kube::runtime::controller::Action;
use kube::{Resource, ResourceExt};
use odradek_crds::{Cluster, Connect, User, names};
use odradek_plan::connect::revision::{MountedSecrets, REVISION_ANNOTATION, Revision, given_secrets};
use odradek_plan::connect::rollout::{self, Workers};
use odradek_plan::connect::status::{self, Outcome};
use odradek_plan::connect::validate::{self, cluster_key};
use odradek_plan::connect::{account, build, certificates, listener_change, pause};
use odradek_plan::failure::{PhaseFailure, WRITE_CONFLICT};
use odradek_plan::ownership::OwnershipError;
use odradek_plan::{OPERATOR, summary};

use crate::api_client::measure;
use crate::backoff::CONFLICT_RETRY;
use crate::calls::{CallError, with_timeout};
use crate::cluster::deletion::delete;
use crate::connect_workers::explain_budget;
use crate::context::Context;
use crate::owned_objects::{OwnedObjects, failed};
use crate::planted::PlantedBug;
use crate::random;
use crate::reconcile_error::ReconcileError;
use crate::resource_writes::update_status;
use crate::topic::create_for_workers;

/// The kind in metrics, logs and the back-off.
pub const KIND: &str = "Connect";

/// Interval for a ready Connect: renews certificates, and repairs the objects that have no watch.
const RESYNC: Duration = Duration::from_mins(5);
/// Maximum number of pods that are read. There are up to 65.
const MAX_PODS: u32 = 128;
/// Memory of a recorded revision, as a multiple of its estimate: a reconciliation holds up to four copies, and the structs of a
/// pod are twice as large as others.
const REVISION_WEIGHT: usize = 8;

/// Reconciles a Connect. `cluster` is the one that it refers to.
///
/// # Errors
/// Fails if the Connect or its workers cannot be read, or if its status cannot be written. Other problems are reported
/// in the status.
pub async fn reconcile(
    cached: &Connect,
    cluster: Option<&Cluster>,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let (namespace, name) = (cached.namespace().unwrap_or_default(), cached.name_any());
    let reader = context.connect_workers.reader(cached, &context.client);
    // The cache may lack the last status, or still have a Connect whose objects are being deleted.
    let live: Option<Connect> = reader.get(&name).await?;
    let is_current =
        |live: &Connect| live.metadata.deletion_timestamp.is_none() && cluster_key(live) == cluster_key(cached);
    let Some(connect) = &live.filter(is_current) else { return Ok(Action::await_change()) };
    let objects =
        OwnedObjects { context, owner: connect.object_ref(&()), ownership: build::ownership(connect), reader };
    let reconciler = Reconciler { connect, context, objects };
    let fetched = Box::pin(reconciler.fetch_workers()).await.or_else(|error| explain_budget(error).map(Err))?;
    let (outcome, workers) = match fetched {
        Ok(mut workers) => {
            let outcome = Box::pin(reconciler.converge(cluster, &mut workers)).await;
            (outcome.unwrap_or_else(Outcome::Failed), workers)
        }
        Err(failure) => (Outcome::Failed(failure), Box::default()),
    };
    if matches!(outcome, Outcome::Failed(PhaseFailure { reason: WRITE_CONFLICT, .. })) {
        return Ok(Action::requeue(CONFLICT_RETRY));
    }

    let mut status = status::status(connect, &outcome, &workers, &Context::now());
    if let Some(reported) = context.connect_workers.summary(connect) {
        (status.plugins, status.unmanaged_connectors) = (reported.plugins, reported.unmanaged_connectors);
    }
    let status = status.truncated();
    if update_status(connect, connect.status.as_ref(), &status, |status| &status.conditions, context).await? {
        context.backoff.reset(KIND, &namespace, &name);
    }
    let is_ready = summary::is_reconciled(&status.conditions);
    Ok(Action::requeue(if is_ready { RESYNC } else { context.backoff.next(KIND, &namespace, &name) }))
}

struct Reconciler<'a> {
    connect: &'a Connect,
    context: &'a Context,
    objects: OwnedObjects<'a>,
}

impl Reconciler<'_> {
    /// The inner result says whether the recorded revision fits into the budget. A tenant can edit that annotation.
    async fn fetch_workers(&self) -> Result<Result<Box<Workers>, PhaseFailure>, CallError> {
        let name = self.connect.name_any();
        let stateful_set: Option<StatefulSet> = self.objects.reader.get(&names::connect(&name)).await?;
        let params = ListParams::default().labels(&format!("{}={name}", names::CONNECT_LABEL)).limit(MAX_PODS);
        let pods = self.objects.reader.list::<Pod>(&params).await?;
        let recorded = stateful_set.as_ref().and_then(|live| live.annotations().get(REVISION_ANNOTATION));
        let memory = recorded.map_or(0, |json| REVISION_WEIGHT * measure(json.as_bytes()).memory_as_structs());
        Ok(self.objects.reader.reserve(memory).map(|()| Box::new(Workers::new(self.connect, stateful_set, pods.items))))
    }

    /// Stops at an object of another owner: later objects refer to earlier ones by name.
    async fn converge(&self, cluster: Option<&Cluster>, workers: &mut Workers) -> Result<Outcome, PhaseFailure> {
        let (connect, settings) = (self.connect, &self.context.settings);
        if connect.spec.paused.unwrap_or_default() {
            if workers.stateful_set.is_some() {
                self.write_certificates().await?;
            }
            let user: Option<User> = self.objects.get(&names::connect(&connect.name_any())).await?;
            return Ok(Outcome::Paused(pause::ready(connect, cluster, user.as_ref(), workers)));
        }
        let rest = self.write_certificates().await?;
        self.objects.write(&build::service(connect)).await?;
        self.objects.write(&build::service_account(connect)).await?;
        if !settings.omitted.network_policies {
            self.objects.write(&build::policy(connect, &settings.namespace)).await?;
        }
        if !settings.omitted.disruption_budgets {
            self.objects.write(&build::budget(connect)).await?;
        }
        let wanted = Box::pin(self.prepare_revision(cluster, &rest, workers)).await;
        Box::pin(self.roll_out(wanted.as_deref(), workers)).await?;
        let wanted = wanted?;
        if workers.revision().is_some_and(|present| present.inputs == wanted.inputs) {
            if workers.pods.len() < connect.spec.replicas as usize {
                // A StatefulSet reports the refusal of its pods only in events.
                Box::pin(self.create_pod(&wanted.canary(connect), true)).await?;
            } else if !wanted.has_user && workers.is_settled(connect.spec.replicas) {
                // It belongs to a former listener.
                self.objects.delete::<User>(&names::connect(&connect.name_any())).await?;
            }
        }
        Ok(Outcome::Applied(wanted))
    }

    async fn write_certificates(&self) -> Result<Secret, PhaseFailure> {
        let name = names::connect_rest_secret(&self.connect.name_any());
        let present: Option<Secret> = self.objects.get(&name).await?;
        let own = present.as_ref().filter(|live| self.objects.is_own(*live));
        let desired = certificates::secret(self.connect, own, &random::bytes(), Context::now().0).map_err(|error| {
            let message =
                format!("Secret {name}: {error}; delete the Secret to make the workers restart with new certificates");
            PhaseFailure { reason: "InvalidCertificate", message, stalled: true }
        })?;
        self.objects.write_over(&desired, present.as_ref()).await
    }

    /// Validates the spec, writes the User, and reads the Secrets.
    async fn prepare_revision(
        &self,
        cluster: Option<&Cluster>,
        rest: &Secret,
        workers: &Workers,
    ) -> Result<Box<Revision>, PhaseFailure> {
        let (connect, key) = (self.connect, cluster_key(self.connect));
        let siblings = self.context.connects.select(|other| cluster_key(other) == key);
        let present = workers.revision();
        let present = present.as_ref();
        let mut valid =
            validate::validate(connect, cluster, &siblings, present.map(|present| present.listener.as_str()))?;
        let live: Option<User> = self.objects.get(&names::connect(&connect.name_any())).await?;
        if let Some((cluster, live)) = cluster.zip(live.as_ref()) {
            listener_change::keep_former_listener(&mut valid, connect, cluster, live, workers)?;
        }
        if self.context.planted.has(PlantedBug::WorkerAclsFollowAuthorization)
            && let Some(user) = &mut valid.user
            && cluster.is_some_and(|cluster| cluster.spec.authorization.is_none())
        {
            user.spec.authorization = None;
        }
        // Before `spec.secrets`, so that a missing Secret does not delay the removal of a permission.
        let user = match &valid.user {
            Some(desired) => Some(self.objects.write_over(desired, live.as_ref()).await?),
            None => None,
        };
        let mut listed = Vec::new();
        for (index, name) in given_secrets(connect).iter().enumerate() {
            match self.objects.get(name).await? {
                Some(secret) => listed.push(secret),
                None if index < connect.spec.secrets.len() => return Err(validate::missing_secret(index, name)),
                // That of a variable may be optional. Otherwise the kubelet reports it.
                None => {}
            }
        }
        let mut of_user = None;
        if let Some(user) = &user {
            of_user = self.objects.get(&user.name_any()).await?;
            account::check(user, of_user.as_ref(), valid.former_listener.as_ref().unwrap_or(&valid.listener))?;
            Box::pin(create_for_workers(connect, cluster, self.context)).await?;
        }
        let secrets = MountedSecrets { rest, user: of_user.as_ref(), listed: &listed };
        Ok(Box::new(Revision::wanted(connect, &valid, secrets, present, &self.context.settings)))
    }

    async fn roll_out(
        &self,
        wanted: Result<&Revision, &PhaseFailure>,
        workers: &mut Workers,
    ) -> Result<(), PhaseFailure> {
        let step = rollout::step(self.connect, wanted, workers);
        let Some(desired) = &step.stateful_set else { return Ok(()) };
        let live = self.objects.write_over(desired, workers.stateful_set.as_ref()).await?;
        for pod in step.obsolete {
            delete(&self.objects.api::<Pod>(), &pod.metadata).await.map_err(failed)?;
            self.objects.publish("Deleted", pod).await;
        }
        if let Some(canary) = &step.canary {
            self.create_pod(canary, false).await?;
            self.objects.publish("Created", canary).await;
        }
        workers.stateful_set = Some(live);
        Ok(())
    }

    async fn create_pod(&self, pod: &Pod, dry_run: bool) -> Result<(), PhaseFailure> {
        let params = PostParams { dry_run, field_manager: Some(OPERATOR.into()) };
        let Err(error) = with_timeout("create a worker's pod", self.objects.api().create(&params, pod)).await else {
            return Ok(());
        };
        match error.code() {
            Some(409) if dry_run => Ok(()),
            Some(409) => {
                let reason = "does not belong to this Connect".into();
                Err((&OwnershipError::NameTaken { kind: "Pod".into(), name: pod.name_any(), reason }).into())
            }
            Some(400 | 403 | 422) => Err(status::refused_pod(&error.to_string(), !dry_run)),
            _ => Err(failed(error)),
        }
    }
}
