// SPDX-License-Identifier: Apache-2.0
//! The objects of one history, as JSON: actions and checks share no types with the operator.

use anyhow::Result;
use k8s_openapi::ByteString;
use kube::Client;
use kube::api::{
    Api, ApiResource, DeleteParams, DynamicObject, GroupVersionKind, ListParams, Patch, PatchParams, PostParams,
};
use serde_json::{Value, json};

/// The topics in Kafka. They are few, so that resources compete for them.
pub(super) const TOPICS: [&str; 3] = ["a-0", "a-1", "a-2"];
pub(super) const CLUSTER: &str = "c";
pub(super) const CLAIM: &str = "data-c-0";
/// The Secret with the chosen password, in each namespace.
pub(super) const CHOSEN: &str = "chosen";
/// The label of the hostile tenant's resources, which lists leave out.
pub(super) const HOSTILE: &str = "hostile";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Cluster,
    Topic,
    User,
    StatefulSet,
    ConfigMap,
    PersistentVolumeClaim,
    Pod,
    Secret,
    Service,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Namespace {
    /// That of the Cluster.
    Home,
    Tenant,
}

/// The place of a Topic or User.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) kind: Kind,
    pub(super) namespace: Namespace,
    pub(super) number: usize,
}

impl Slot {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let places =
            [Kind::Topic, Kind::User].into_iter().flat_map(|kind| [(kind, Namespace::Home), (kind, Namespace::Tenant)]);
        places.flat_map(|(kind, namespace)| (0..TOPICS.len()).map(move |number| Self { kind, namespace, number }))
    }

    pub(super) fn name(self) -> &'static str {
        TOPICS[self.number]
    }
}

impl std::fmt::Debug for Slot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {:?}/{}", self.kind, self.namespace, self.name())
    }
}

/// The two namespaces of a history.
#[derive(Clone)]
pub(super) struct Namespaces {
    pub(super) client: Client,
    pub(super) run: u32,
}

impl Namespaces {
    pub(super) fn name(&self, namespace: Namespace) -> String {
        format!("{namespace:?}-{}", self.run).to_lowercase()
    }

    pub(super) fn of(&self, kind: Kind, namespace: Namespace) -> Objects {
        let (group, version) = match kind {
            Kind::Cluster | Kind::Topic | Kind::User => ("odradek.dev", "v1alpha1"),
            Kind::StatefulSet => ("apps", "v1"),
            _ => ("", "v1"),
        };
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, &format!("{kind:?}")));
        Objects { api: Api::namespaced_with(self.client.clone(), &self.name(namespace), &resource), resource }
    }

    pub(super) fn home(&self, kind: Kind) -> Objects {
        self.of(kind, Namespace::Home)
    }
}

/// The objects of one kind in one namespace. A call returns `None` if the object is missing, or exists already.
pub(super) struct Objects {
    api: Api<DynamicObject>,
    resource: ApiResource,
}

impl Objects {
    pub(super) async fn get(&self, name: &str) -> Result<Option<Value>> {
        found(self.api.get(name).await)
    }

    pub(super) async fn list(&self) -> Result<Vec<Value>> {
        Ok(self
            .api
            .list(&ListParams::default().labels(&format!("!{HOSTILE}")))
            .await?
            .iter()
            .map(|object| json!(object))
            .collect())
    }

    /// Creates an object, or a copy of one without its identity, owners and status.
    pub(super) async fn create(&self, name: &str, object: &Value) -> Result<Option<Value>> {
        let (mut new, metadata) = (object.clone(), &object["metadata"]);
        (new["apiVersion"], new["kind"]) = (json!(self.resource.api_version), json!(self.resource.kind));
        new["metadata"] = json!({"name": name, "labels": metadata["labels"], "annotations": metadata["annotations"]});
        new.as_object_mut().unwrap().remove("status");
        found(self.api.create(&PostParams::default(), &serde_json::from_value(new)?).await)
    }

    pub(super) async fn patch(&self, name: &str, patch: Value) -> Result<Option<Value>> {
        found(self.api.patch(name, &PatchParams::default(), &Patch::Merge(patch)).await)
    }

    pub(super) async fn patch_status(&self, name: &str, patch: Value) -> Result<Option<Value>> {
        found(self.api.patch_status(name, &PatchParams::default(), &Patch::Merge(patch)).await)
    }

    pub(super) async fn delete(&self, name: &str, params: &DeleteParams) -> Result<()> {
        found(self.api.delete(name, params).await.map(drop)).map(drop)
    }
}

fn found(result: kube::Result<impl serde::Serialize>) -> Result<Option<Value>> {
    match result {
        Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => Ok(None),
        result => Ok(Some(json!(result?))),
    }
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

pub(super) fn items(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

pub(super) fn uid(object: &Value) -> &str {
    text(&object["metadata"]["uid"])
}

pub(super) fn is_deleted(object: &Value) -> bool {
    !object["metadata"]["deletionTimestamp"].is_null()
}

/// A value of a Secret; empty if it is missing.
pub(super) fn file(secret: &Value, key: &str) -> String {
    let bytes = serde_json::from_value::<ByteString>(secret["data"][key].clone()).unwrap_or_default();
    String::from_utf8_lossy(&bytes.0).into_owned()
}

/// One word for the status of this generation: `Paused`, `Ready`, or the reason why it is not.
pub(super) fn state(resource: &Value) -> &str {
    let status = &resource["status"];
    let holds = |type_: &str| items(&status["conditions"]).find(|one| one["type"] == type_ && one["status"] == "True");
    match ["Paused", "Stalled", "Reconciling", "Ready"].into_iter().find_map(|type_| Some((type_, holds(type_)?))) {
        _ if status["observedGeneration"] != resource["metadata"]["generation"] => "Outdated",
        Some((type_ @ ("Paused" | "Ready"), _)) => type_,
        Some((_, condition)) => text(&condition["reason"]),
        None => "Unknown",
    }
}

/// Name and status of a resource, for the message of a failed check.
pub(super) fn describe(resource: &Value) -> String {
    let (kind, metadata) = (text(&resource["kind"]), &resource["metadata"]);
    let ready = items(&resource["status"]["conditions"]).find(|condition| condition["type"] == "Ready");
    let message = ready.map(|ready| text(&ready["message"])).unwrap_or_default();
    format!("{kind} {}/{} ({}: {message})", text(&metadata["namespace"]), text(&metadata["name"]), state(resource))
}
