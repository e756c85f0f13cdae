// SPDX-License-Identifier: Apache-2.0
//! The objects of one history, as JSON: actions and checks share no types with the operator.

use std::net::Ipv4Addr;
use std::sync::Arc;

use anyhow::Result;
use k8s_openapi::ByteString;
use kube::api::{
    ApiResource, DeleteParams, DynamicObject, GetParams, GroupVersionKind, ListParams, Patch, PatchParams, PostParams,
};
use kube::core::Request;
use kube::{Client, Resource as _};
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::features::{Feature, Features};
use super::tokens::Issuers;

/// Number of names with each prefix. They are few, so that resources compete for them.
pub(super) const NAMES: usize = 3;
/// The names of the *members*: the Topics, Groups and Users that well-behaved people write.
pub(super) const MEMBER_NAMES: [[&str; NAMES]; 3] =
    [["a-0", "a-1", "a-2"], ["s-0", "s-1", "s-2"], ["b-0", "b-1", "b-2"]];
/// The settings that Topics and Groups change.
pub(super) const TOPIC_SETTING: &str = "retention.ms";
pub(super) const GROUP_SETTING: &str = "consumer.session.timeout.ms";
/// A topic and a group, and a super user, which an administrator has created without resources.
pub(super) const MANUAL: &str = "manual";
pub(super) const ROOT: &str = "root";
/// A time zone that the schema accepts, but no database contains.
pub(super) const UNKNOWN_ZONE: &str = "Europe/Atlantis";
/// Both Clusters have this name, so their namespace identifies them.
pub(super) const CLUSTER: &str = "c";
pub(super) const CLAIM: &str = "data-c-0";
pub(super) const POD: &str = "c-0-0";
pub(super) const REGISTRY: &str = "c-schema-registry";
pub(super) const PROXY: &str = "c-rest-proxy";
pub(super) const CONNECT: &str = "e-etl";
/// The StatefulSet and the User of the Connect.
pub(super) const WORKERS: &str = "e-etl-connect";
pub(super) const SINKS: [&str; 3] = ["sink-0", "sink-1", "taken-over"];
/// The topic that the sinks read.
pub(super) const LINES: &str = "e-lines";
pub(super) const CAPTURE: &str = "e-lake";
/// The Deployment and the User of the Capture.
pub(super) const CAPTURE_POD: &str = "e-lake-capture";
/// The topic that the Capture reads, and the place of its files. Its Secret has the name of the Capture.
pub(super) const EVENTS: &str = "e-events";
pub(super) const LAKE_URL: &str = "s3://lake/shop";
/// The name of the Mirror and of its Secret, and the topics of its source. No action ends the last of them.
pub(super) const MIRROR: &str = "standby";
pub(super) const MIRRORED: [&str; 3] = ["m-0", "m-1", "m-2"];
/// A prefix of topics that the tenant gets only for a while.
pub(super) const WITHDRAWN: &str = "withdrawn";
/// The Secret with the chosen password, in each namespace.
pub(super) const CHOSEN: &str = "chosen";
/// The only bucket that exists is `records`.
pub(super) const BUCKET_URL: &str = "s3://records/home";
pub(super) const MISTYPED_URL: &str = "s3://recrods/home";
/// The Secret with the credentials for the bucket, its key with the password, and the beginning of each valid password.
pub(super) const BUCKET_SECRET: &str = "bucket";
pub(super) const BUCKET_KEY: &str = "AWS_SECRET_ACCESS_KEY";
pub(super) const VALID_KEY: &str = "valid-bucket-key";
/// The groups of people that well-behaved Teams compete for. The Cluster admits both for the tenant.
pub(super) const TEAM_GROUPS: [&str; 2] = ["payments", "shipping"];
/// The group of the administrators, and the name of their Team, which never changes. They may read [`MANUAL`].
pub(super) const ADMINS: &str = "admins";
/// The name of a ServiceAccount and of its User, in the first two namespaces.
pub(super) const APP: &str = "app";
/// The label of the hostile tenant's resources, which lists leave out.
pub(super) const HOSTILE: &str = "hostile";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Kind {
    Cluster,
    Topic,
    Group,
    User,
    Team,
    Connect,
    Connector,
    Capture,
    Mirror,
    StatefulSet,
    Lease,
    ConfigMap,
    PersistentVolumeClaim,
    Pod,
    Secret,
    Service,
    ServiceAccount,
}

impl Kind {
    pub(super) fn of_members(features: &Features) -> Vec<Self> {
        [Self::Topic, Self::User]
            .into_iter()
            .chain(features.contains(&Feature::Groups).then_some(Self::Group))
            .collect()
    }

    /// The field of the spec for a name in Kafka that differs from the resource's name.
    pub(super) fn name_field(self) -> Option<&'static str> {
        match self {
            Self::Topic => Some("topicName"),
            Self::Group => Some("groupName"),
            _ => None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Namespace {
    /// Contains the first Cluster.
    Home,
    /// Uses the same names as `Home`. Contains the second Cluster, the Connect and the Capture.
    Tenant,
    Shop,
    Bank,
}

impl Namespace {
    /// The tenants with a prefix of their own and with low limits.
    pub(super) const LIMITED: [Self; 2] = [Self::Shop, Self::Bank];

    fn all(features: &Features) -> Vec<Self> {
        let limited = Self::LIMITED.into_iter().filter(|_| features.contains(&Feature::Limits));
        [Self::Home, Self::Tenant].into_iter().chain(limited).collect()
    }

    fn member_names(self) -> [&'static str; NAMES] {
        match self {
            Self::Home | Self::Tenant => MEMBER_NAMES[0],
            Self::Shop => MEMBER_NAMES[1],
            Self::Bank => MEMBER_NAMES[2],
        }
    }

    pub(super) fn prefix(self) -> &'static str {
        &self.member_names()[0][..2]
    }
}

pub(super) fn is_member_name(name: &str) -> bool {
    MEMBER_NAMES.as_flattened().contains(&name)
}

/// The place of a Topic, Group or User.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Slot {
    pub(super) kind: Kind,
    pub(super) namespace: Namespace,
    pub(super) number: usize,
}

impl Slot {
    pub(super) fn all(features: &Features) -> Vec<Self> {
        let mut all = Vec::new();
        for kind in Kind::of_members(features) {
            for namespace in Namespace::all(features) {
                all.extend((0..NAMES).map(|number| Self { kind, namespace, number }));
            }
        }
        all
    }

    pub(super) fn name(self) -> &'static str {
        self.namespace.member_names()[self.number]
    }
}

impl std::fmt::Debug for Slot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {:?}/{}", self.kind, self.namespace, self.name())
    }
}

/// The namespaces of a history, and the addresses of their pods.
#[derive(Clone)]
pub(super) struct Namespaces {
    pub(super) client: Client,
    pub(super) issuers: Arc<Issuers>,
    pub(super) run: u32,
    pub(super) features: Features,
    /// A reserved port number, which makes the addresses unique on this machine.
    pub(super) subnet: u16,
}

impl Namespaces {
    pub(super) fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    pub(super) fn all(&self) -> Vec<Namespace> {
        Namespace::all(&self.features)
    }

    /// The address of a pod. The broker always has the number 0.
    pub(super) fn address(&self, namespace: Namespace, number: u8) -> Ipv4Addr {
        let [high, low] = self.subnet.to_be_bytes();
        Ipv4Addr::new(127, high, low, if namespace == Namespace::Home { 1 } else { 128 } + number)
    }

    /// Replaces the names of the bootstrap Services with the addresses of their brokers.
    pub(super) fn resolve(&self, text: &str) -> String {
        [Namespace::Home, Namespace::Tenant].into_iter().fold(text.to_owned(), |text, place| {
            text.replace(&format!("c-bootstrap.{}.svc", self.name(place)), &self.address(place, 0).to_string())
        })
    }

    pub(super) fn name(&self, namespace: Namespace) -> String {
        format!("{namespace:?}-{}", self.run).to_lowercase()
    }

    pub(super) fn of(&self, kind: Kind, namespace: Namespace) -> Objects {
        let (group, version) = match kind {
            Kind::Cluster
            | Kind::Topic
            | Kind::Group
            | Kind::User
            | Kind::Team
            | Kind::Connect
            | Kind::Connector
            | Kind::Capture
            | Kind::Mirror => ("odradek.dev", "v1alpha1"),
            Kind::StatefulSet => ("apps", "v1"),
            Kind::Lease => ("coordination.k8s.io", "v1"),
            _ => ("", "v1"),
        };
        let resource = ApiResource::from_gvk(&GroupVersionKind::gvk(group, version, &format!("{kind:?}")));
        let requests = Request::new(DynamicObject::url_path(&resource, Some(&self.name(namespace))));
        Objects { client: self.client.clone(), requests, resource }
    }

    pub(super) fn home(&self, kind: Kind) -> Objects {
        self.of(kind, Namespace::Home)
    }
}

/// The objects of one kind in one namespace. A call returns `None` if the object is missing, or exists already.
pub(super) struct Objects {
    client: Client,
    requests: Request,
    resource: ApiResource,
}

impl Objects {
    pub(super) async fn get(&self, name: &str) -> Result<Option<Value>> {
        self.send(self.requests.get(name, &GetParams::default())?).await
    }

    pub(super) async fn list(&self) -> Result<Vec<Value>> {
        let list = self.send(self.requests.list(&ListParams::default().labels(&format!("!{HOSTILE}")))?).await?;
        Ok(list.unwrap_or_default()["items"].as_array_mut().map_or_default(std::mem::take))
    }

    /// Creates an object, or a copy of one without its identity, owners and status.
    pub(super) async fn create(&self, name: &str, object: &Value) -> Result<Option<Value>> {
        let (mut new, metadata) = (object.clone(), &object["metadata"]);
        (new["apiVersion"], new["kind"]) = (json!(self.resource.api_version), json!(self.resource.kind));
        new["metadata"] = json!({"name": name, "labels": metadata["labels"], "annotations": metadata["annotations"]});
        new.as_object_mut().unwrap().remove("status");
        self.send(self.requests.create(&PostParams::default(), new.to_string().into())?).await
    }

    pub(super) async fn patch(&self, name: &str, patch: Value) -> Result<Option<Value>> {
        self.send(self.requests.patch(name, &PatchParams::default(), &Patch::Merge(patch))?).await
    }

    pub(super) async fn patch_status(&self, name: &str, patch: Value) -> Result<Option<Value>> {
        self.send(self.requests.patch_subresource("status", name, &PatchParams::default(), &Patch::Merge(patch))?).await
    }

    pub(super) async fn delete(&self, name: &str, params: &DeleteParams) -> Result<()> {
        self.send(self.requests.delete(name, params)?).await.map(drop)
    }

    /// Avoids the library's generic parsing, which is several times slower in a debug build.
    async fn send(&self, request: hyper::Request<Vec<u8>>) -> Result<Option<Value>> {
        match self.client.request_text(request).await {
            Err(kube::Error::Api(status)) if [404, 409].contains(&status.code) => Ok(None),
            result => Ok(Some(result?.parse()?)),
        }
    }
}

/// Treats a write that a rule of the schema rejects as one that has found no object.
pub(super) fn unless_invalid(result: Result<Option<Value>>) -> Result<Option<Value>> {
    match result {
        Err(error) if matches!(error.downcast_ref(), Some(kube::Error::Api(status)) if status.code == 422) => Ok(None),
        result => result,
    }
}

pub(super) fn name(object: &Value) -> &str {
    text(&object["metadata"]["name"])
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
    String::from_utf8_lossy(&bytes(&secret["data"][key])).into_owned()
}

pub(super) fn bytes(base64: &Value) -> Vec<u8> {
    ByteString::deserialize(base64).unwrap_or_default().0
}

/// Null if the resource has no such condition.
pub(super) fn condition<'a>(resource: &'a Value, type_: &str) -> &'a Value {
    items(&resource["status"]["conditions"]).find(|condition| condition["type"] == type_).unwrap_or(&Value::Null)
}

pub(super) fn is_true(resource: &Value, type_: &str) -> bool {
    condition(resource, type_)["status"] == "True"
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
    let message = text(&condition(resource, "Ready")["message"]);
    format!("{kind} {}/{} ({}: {message})", text(&metadata["namespace"]), text(&metadata["name"]), state(resource))
}
