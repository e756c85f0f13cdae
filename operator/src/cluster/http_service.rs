// SPDX-License-Identifier: Apache-2.0
//! Writes and deletes the objects of the HTTP services, after the brokers' objects have been written.
//! `odradek_plan::cluster::service_step` decides what to do.
//!
//! The objects are read by name and are not watched separately, so that they cost nothing for Clusters without such
//! services.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::networking::v1::NetworkPolicy;
use k8s_openapi::api::policy::v1::PodDisruptionBudget;
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Api, ListParams};
use kube::{Resource, ResourceExt};
use odradek_crds::User;
use odradek_plan::cluster::build::{self, ServiceObjects};
use odradek_plan::cluster::http_service::{HttpService, ServiceKind, ServiceListeners, condition};
use odradek_plan::cluster::pod::is_ready;
use odradek_plan::cluster::service_step::{self, Step};
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::conditions::NewCondition;
use odradek_plan::ownership::check_owner;
use odradek_plan::user::client_files::has_other_address;
use serde::de::DeserializeOwned;

use super::deletion::delete;
use super::objects::Writer;
use super::startup::get_from_pod;
use crate::apply::{ApplyError, phase_failure};
use crate::calls::{CallError, with_timeout};

/// Maximum number of pods that are read to explain why a service is not ready. There are up to 17, beside evicted ones.
const MAX_PODS: u32 = 40;
/// Maximum size of the metrics of a registry: 50 routes with 80 series of 128 bytes each.
const MAX_METRICS_BYTES: usize = 512 << 10;

impl Writer<'_> {
    /// Brings the services in line with the spec. Returns the conditions of those that exist.
    pub(super) async fn reconcile_http_services(&self, report: &ReconcileReport) -> Vec<NewCondition> {
        let mut conditions = Vec::new();
        for kind in ServiceKind::ALL {
            let result = match service_step::step(kind, self.cluster, self.valid, &report.observed) {
                Step::Nothing => Ok(None),
                Step::Report(condition) => Ok(Some(condition)),
                Step::Remove => Box::pin(self.remove_service(kind)).await.map(|()| None).map_err(ApplyError::from),
                Step::Write(service, listeners) => {
                    Box::pin(self.write_service(service, &listeners, report)).await.map(Some)
                }
            };
            conditions.extend(result.unwrap_or_else(|error| match &error {
                ApplyError::Ownership(foreign) => Some(condition::of_foreign_object(kind, foreign)),
                ApplyError::Call(_) => {
                    Some(condition::not_ready(kind, phase_failure(&error).reason, error.to_string()))
                }
            }));
        }
        conditions
    }

    /// Stops at the first failure: later objects refer to earlier ones by name, and must not use those of another owner.
    async fn write_service(
        &self,
        service: &HttpService,
        listeners: &ServiceListeners,
        report: &ReconcileReport,
    ) -> Result<NewCondition, ApplyError> {
        let (kind, objects) = (service.kind, build::http_service(self.valid, service, listeners));
        if !Box::pin(self.write_prerequisites(&objects, report)).await? {
            return Ok(condition::not_ready(
                kind,
                condition::STARTING,
                "the API server does not know the new Role yet",
            ));
        }
        // Problems with which existing pods go on.
        let failure = report.certificates.service_failures.get(&kind);
        let mut problem = failure.map(|failure| condition::not_ready(kind, failure.reason, failure.message.clone()));
        if service.has_tls {
            let name = kind.certificate(&self.valid.name);
            let Some(live) = self.get_named::<Secret>(&name).await? else {
                return Ok(problem.unwrap_or_else(|| condition::of_missing_certificate(kind, &name)));
            };
            check_owner(&live, &self.ownership())?;
        }
        let mut secret = None;
        if let Some(user) = &objects.user {
            let live = self.write_unlisted(user).await?;
            match condition::of_user(kind, &live) {
                Some(of_user) if !condition::has_secret(&live) => return Ok(of_user),
                of_user => problem = problem.or(of_user),
            }
            let files = self.get_named::<Secret>(&live.name_any()).await?;
            // Pods that started now would be ready, but could not reach the brokers until the kubelet updates their files.
            if files.as_ref().is_some_and(|files| has_other_address(files, &listeners.own)) {
                let message = format!("Secret {} does not have the listener's address yet", live.name_any());
                return Ok(problem.unwrap_or_else(|| condition::not_ready(kind, condition::STARTING, message)));
            }
            secret = files.filter(|_| kind.uses_registry());
        }
        if let Some(config_map) = &objects.config_map {
            self.write_unlisted(config_map).await?;
        }
        let desired = Box::new(build::deployment(self.valid, service, listeners, secret.as_ref()));
        let live = self.write_unlisted(&*desired).await?;
        let available = condition::of_available(service, &live);
        // During a rolling update, the old pods still need the objects of their spec.
        if available.is_some() || !kind.is_replicated() {
            Box::pin(self.delete_unused(kind, Some(&objects), service.has_tls)).await?;
        }
        if kind == ServiceKind::SchemaRegistry && problem.is_none() && available.is_some() {
            problem = Box::pin(self.check_registry_topic()).await?;
        }
        match problem.or(available) {
            Some(condition) => Ok(condition),
            None => Ok(self.explain_unavailable(service, &live).await?),
        }
    }

    /// Writes the objects that no pod mounts. Returns false if the API server does not know the new Role yet.
    async fn write_prerequisites(
        &self,
        objects: &ServiceObjects,
        report: &ReconcileReport,
    ) -> Result<bool, ApplyError> {
        for service in std::iter::once(&objects.service).chain(&objects.peers_service) {
            match report.observed.services.get(&service.name_any()) {
                Some(live) => self.write(service, Some(live)).await?,
                None => self.write_unlisted(service).await?,
            };
        }
        self.write_unlisted(&objects.service_account).await?;
        if let Some((role, binding)) = &objects.role {
            self.write_unlisted(role).await?;
            match self.write_unlisted(binding).await {
                Err(ApplyError::Call(call)) if call.code() == Some(404) => return Ok(false),
                written => written?,
            };
        }
        if let Some(policy) = &objects.network_policy {
            self.write_unlisted(policy).await?;
        }
        if let Some(budget) = &objects.disruption_budget {
            self.write_unlisted(budget).await?;
        }
        Ok(true)
    }

    async fn explain_unavailable(&self, service: &HttpService, live: &Deployment) -> Result<NewCondition, CallError> {
        let kind = service.kind;
        for file in &service.secret_files {
            let secret = self.get_named::<Secret>(&file.source.name).await?;
            if let Some(missing) = condition::of_secret_file(kind, file, secret.as_ref()) {
                return Ok(missing);
            }
        }
        Ok(condition::of_unavailable(service, live, &self.list_service_pods(kind).await?))
    }

    /// A registry that has lost its topic stays ready, because its memory may hold the last copy of the schemas that
    /// consumers need. Only an instance that ran before the loss knows about it, so this asks the oldest one.
    async fn check_registry_topic(&self) -> Result<Option<NewCondition>, CallError> {
        let pods = self.list_service_pods(ServiceKind::SchemaRegistry).await?;
        let serving = pods.into_iter().filter(|pod| is_ready(pod) && pod.metadata.deletion_timestamp.is_none());
        let address = serving.min_by_key(ResourceExt::creation_timestamp).and_then(|pod| pod.status?.pod_ip);
        let metrics = match address {
            Some(address) => get_from_pod(&address, "/metrics", MAX_METRICS_BYTES).await,
            None => None,
        };
        Ok(condition::of_registry_topic(self.cluster, metrics.as_deref()))
    }

    async fn list_service_pods(&self, kind: ServiceKind) -> Result<Vec<Pod>, CallError> {
        let selector = format!("{}={}", kind.label(), self.valid.name);
        let (pods, params) = (self.api::<Pod>(), ListParams::default().labels(&selector).limit(MAX_PODS));
        let pods = with_timeout(format!("list the pods of the {}", kind.title()), pods.list(&params)).await?;
        Ok(pods.items)
    }

    /// Garbage collection deletes the pods and the User's Secret. The Service is last, since it shows that others may be left.
    /// What the service has stored in Kafka stays.
    async fn remove_service(&self, kind: ServiceKind) -> Result<(), CallError> {
        let name = &kind.name(&self.valid.name);
        self.delete_owned::<Deployment>(name).await?;
        self.delete_unused(kind, None, false).await?;
        if kind.is_replicated() && !self.valid.omitted.disruption_budgets {
            self.delete_owned::<PodDisruptionBudget>(name).await?;
        }
        if kind.reads_resources() {
            self.delete_owned::<RoleBinding>(name).await?;
            self.delete_owned::<Role>(name).await?;
        }
        self.delete_owned::<ServiceAccount>(name).await?;
        if let Some(peers) = kind.peers_service(&self.valid.name) {
            self.delete_owned::<Service>(&peers).await?;
        }
        self.delete_owned::<Service>(name).await
    }

    /// Deletes the objects that only some specs need, except for those of the current one.
    async fn delete_unused(
        &self,
        kind: ServiceKind,
        used: Option<&ServiceObjects>,
        has_tls: bool,
    ) -> Result<(), CallError> {
        let name = &kind.name(&self.valid.name);
        if used.is_none_or(|used| used.user.is_none()) {
            self.delete_owned::<User>(name).await?;
        }
        if used.is_none_or(|used| used.config_map.is_none()) {
            self.delete_owned::<ConfigMap>(name).await?;
        }
        if !has_tls {
            self.delete_owned::<Secret>(&kind.certificate(&self.valid.name)).await?;
        }
        if used.is_none_or(|used| used.network_policy.is_none()) && !self.valid.omitted.network_policies {
            self.delete_owned::<NetworkPolicy>(name).await?;
        }
        Ok(())
    }

    /// Deletes an object if it belongs to the Cluster.
    async fn delete_owned<K>(&self, name: &str) -> Result<(), CallError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let live = self.get_named::<K>(name).await?;
        if let Some(live) = live.filter(|live| check_owner(live, &self.ownership()).is_ok()) {
            delete(&self.api::<K>(), live.meta()).await?;
            self.publish_write("Deleted", &live).await;
        }
        Ok(())
    }

    fn api<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.context.client.clone(), &self.valid.namespace)
    }
}
