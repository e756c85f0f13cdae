// SPDX-License-Identifier: Apache-2.0
//! Writes and deletes the objects of the console, after those of the brokers. `odradek_plan::cluster::console` decides.
//!
//! The objects are read by name and have no watches of their own, so that Clusters without a console cost nothing.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{ConfigMap, Pod, Secret, Service, ServiceAccount};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::Resource;
use kube::api::{Api, ListParams};
use odradek_crds::{User, names};
use odradek_plan::cluster::client_access::ClientListener;
use odradek_plan::cluster::console::{self, Access, Step, ValidatedConsole, condition};
use odradek_plan::cluster::{ObservedCluster, build};
use odradek_plan::conditions::NewCondition;
use odradek_plan::ownership::check_owner;
use serde::de::DeserializeOwned;

use super::deletion::delete;
use super::objects::Writer;
use crate::apply::{ApplyError, phase_failure};
use crate::calls::{CallError, with_timeout};

/// Maximum number of pods that are read to explain why the console is not ready. There is one, beside evicted ones.
const MAX_PODS: u32 = 20;

impl Writer<'_> {
    /// Brings the console in line with the spec. Returns the condition `ConsoleReady`; `None` if there is no console.
    pub(super) async fn reconcile_console(&self, observed: &ObservedCluster) -> Option<NewCondition> {
        let result = match console::step(self.cluster, self.valid, observed) {
            Step::Nothing => Ok(None),
            Step::Report(condition) => Ok(Some(condition)),
            Step::Remove => Box::pin(self.remove_console()).await.map(|()| None).map_err(ApplyError::from),
            Step::Write(console, listener) => {
                Box::pin(self.write_console(console, &listener, observed)).await.map(Some)
            }
        };
        result.unwrap_or_else(|error| match &error {
            ApplyError::Ownership(foreign) => Some(condition::of_foreign_object(foreign)),
            ApplyError::Call(_) => Some(condition::not_ready(phase_failure(&error).reason, error.to_string())),
        })
    }

    /// Stops at the first failure: later objects refer to earlier ones by name, and must not use those of another owner.
    async fn write_console(
        &self,
        console: &ValidatedConsole,
        listener: &ClientListener,
        observed: &ObservedCluster,
    ) -> Result<NewCondition, ApplyError> {
        let objects = build::console(self.valid, console, listener);
        match observed.services.get(&names::console(&self.valid.name)) {
            Some(live) => self.write(&objects.service, Some(live)).await?,
            None => self.write_unlisted(&objects.service).await?,
        };
        self.write_unlisted(&objects.service_account).await?;
        self.write_unlisted(&objects.role).await?;
        match self.write_unlisted(&objects.role_binding).await {
            Err(ApplyError::Call(call)) if call.code() == Some(404) => {
                return Ok(condition::not_ready(condition::STARTING, "the API server does not know the new Role yet"));
            }
            written => written?,
        };
        let mut user_problem = None;
        if let Some(user) = &objects.user {
            let live = self.write_unlisted(user).await?;
            match condition::of_user(&live) {
                Some(problem) if !condition::has_secret(&live) => return Ok(problem),
                problem => user_problem = problem,
            }
        }
        if let Some(config_map) = &objects.config_map {
            self.write_unlisted(config_map).await?;
        }
        let deployment = self.write_unlisted(&objects.deployment).await?;
        // What a listener with another authentication has needed.
        if objects.user.is_some() {
            self.delete_console_object::<ConfigMap>().await?;
        } else {
            self.delete_console_object::<User>().await?;
        }
        match user_problem.or_else(|| condition::of_available(self.valid, console, &deployment)) {
            Some(condition) => Ok(condition),
            None => Ok(self.explain_unavailable(console, &deployment).await?),
        }
    }

    async fn explain_unavailable(
        &self,
        console: &ValidatedConsole,
        live: &Deployment,
    ) -> Result<NewCondition, CallError> {
        if let Access::Oidc { client_secret: Some(reference), .. } = &console.access {
            let (secrets, name) = (self.api::<Secret>(), &reference.name);
            let secret = with_timeout(format!("get Secret {name}"), secrets.get_opt(name)).await?;
            if let Some(missing) = condition::of_client_secret(reference, secret.as_ref()) {
                return Ok(missing);
            }
        }
        let selector = format!("{}={}", names::CONSOLE_LABEL, self.valid.name);
        let (pods, params) = (self.api::<Pod>(), ListParams::default().labels(&selector).limit(MAX_PODS));
        let pods = with_timeout("list the pods of the console", pods.list(&params)).await?;
        Ok(condition::of_unavailable(live, &pods.items))
    }

    /// Garbage collection deletes the pod and the User's Secret. The Service is last, since it shows that others may be left.
    async fn remove_console(&self) -> Result<(), CallError> {
        self.delete_console_object::<Deployment>().await?;
        self.delete_console_object::<User>().await?;
        self.delete_console_object::<ConfigMap>().await?;
        self.delete_console_object::<RoleBinding>().await?;
        self.delete_console_object::<Role>().await?;
        self.delete_console_object::<ServiceAccount>().await?;
        self.delete_console_object::<Service>().await
    }

    /// Deletes the object of this kind with the console's name, if it belongs to the Cluster.
    async fn delete_console_object<K>(&self) -> Result<(), CallError>
    where
        K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
    {
        let (api, name) = (self.api::<K>(), names::console(&self.valid.name));
        let live = with_timeout(format!("get {} {name}", K::kind(&())), api.get_opt(&name)).await?;
        if let Some(live) = live.filter(|live| check_owner(live, &self.ownership()).is_ok()) {
            delete(&api, live.meta()).await?;
            self.publish_write("Deleted", &live).await;
        }
        Ok(())
    }

    fn api<K: Resource<DynamicType = (), Scope = NamespaceResourceScope>>(&self) -> Api<K> {
        Api::namespaced(self.context.client.clone(), &self.valid.namespace)
    }
}
