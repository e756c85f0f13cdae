// SPDX-License-Identifier: Apache-2.0
//! Reads and writes the objects that belong to a Connect or a Capture, and reports each change in an event.

use std::fmt::Debug;

use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::core::v1::ObjectReference;
use kube::api::Api;
use kube::runtime::events::EventType;
use kube::{Resource, ResourceExt};
use odradek_plan::failure::PhaseFailure;
use odradek_plan::ownership::{Ownership, check_owner};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::apply::{ApplyOutcome, apply, phase_failure};
use crate::calls::CallError;
use crate::cluster::deletion::delete;
use crate::connect_workers::{Reader, explain_budget};
use crate::context::Context;

/// The objects of one resource, during one reconciliation.
pub(crate) struct OwnedObjects<'a> {
    pub(crate) context: &'a Context,
    pub(crate) owner: ObjectReference,
    pub(crate) ownership: Ownership,
    pub(crate) reader: Reader,
}

impl OwnedObjects<'_> {
    /// Reads an object of any owner.
    pub(crate) async fn get<K: Object>(&self, name: &str) -> Result<Option<K>, PhaseFailure> {
        self.reader.get(name).await.map_err(failed)
    }

    pub(crate) fn is_own<K: Object>(&self, live: &K) -> bool {
        check_owner(live, &self.ownership).is_ok()
    }

    pub(crate) async fn write<K: Object>(&self, desired: &K) -> Result<K, PhaseFailure> {
        let present = self.get(&desired.name_any()).await?;
        self.write_over(desired, present.as_ref()).await
    }

    pub(crate) async fn write_over<K: Object>(&self, desired: &K, present: Option<&K>) -> Result<K, PhaseFailure> {
        let applied = Box::pin(apply(&self.context.client, desired, &self.ownership, present)).await;
        let (outcome, live) = applied.map_err(|error| phase_failure(&error))?;
        match outcome {
            ApplyOutcome::Created => self.publish("Created", &live).await,
            ApplyOutcome::Updated => self.publish("Updated", &live).await,
            ApplyOutcome::Unchanged => {}
        }
        Ok(live)
    }

    /// Deletes the object with this name, unless it has another owner.
    pub(crate) async fn delete<K: Object>(&self, name: &str) -> Result<(), PhaseFailure> {
        if let Some(live) = self.get::<K>(name).await?.filter(|live| self.is_own(live)) {
            delete(&self.api::<K>(), live.meta()).await.map_err(failed)?;
            self.publish("Deleted", &live).await;
        }
        Ok(())
    }

    pub(crate) async fn publish<K: Object>(&self, reason: &str, object: &K) {
        let note = format!("{} {} {}", reason.to_lowercase(), K::kind(&()), object.name_any());
        let related = Some(object.object_ref(&()));
        self.context.publish_event(&self.owner, related, EventType::Normal, reason, "Reconcile", note).await;
    }

    pub(crate) fn api<K: Object>(&self) -> Api<K> {
        Api::namespaced(self.context.client.clone(), self.owner.namespace.as_deref().unwrap_or_default())
    }
}

/// An object in the namespace of the resource.
pub(crate) trait Object:
    Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned
{
}

impl<K> Object for K where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Serialize + DeserializeOwned
{
}

pub(crate) fn failed(error: CallError) -> PhaseFailure {
    explain_budget(error).unwrap_or_else(|error| phase_failure(&error.into()))
}
