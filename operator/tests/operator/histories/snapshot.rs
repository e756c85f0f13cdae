// SPDX-License-Identifier: Apache-2.0
//! What the API server and the broker contain for one Cluster at one moment.

use std::sync::Arc;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::inventory::Inventory;
use super::kubelet::{BrokerInfo, Kubelet};
use super::resources::{CLAIM, CLUSTER, Kind, Namespace, Namespaces, is_deleted, items, name, state, text};

/// The states of a resource that the brokers know as its spec describes it. Our kubelet gives them a new CA at once.
pub(super) const WORKING: [&str; 3] = ["Ready", "NoAuthorization", "WaitingForTrust"];

/// The states of a Cluster whose broker runs its spec. Only a problem with the bucket or with a restore may be left.
const ROLLED_OUT: [&str; 5] = ["Ready", "BucketSecretMissing", "BucketConflict", "BackupFailing", "RestoreIgnored"];

/// A Cluster with the Topics, Groups and Users that refer to its namespace.
#[derive(Clone, Default)]
pub(super) struct Resources {
    pub(super) cluster: Value,
    pub(super) members: Vec<Value>,
}

/// The kind, and the name in Kafka.
pub(super) fn subject(member: &Value) -> (Kind, &str) {
    let kind = match text(&member["kind"]) {
        "Topic" => Kind::Topic,
        "Group" => Kind::Group,
        _ => Kind::User,
    };
    (kind, kind.name_field().and_then(|field| member["spec"][field].as_str()).unwrap_or(name(member)))
}

impl Resources {
    pub(super) fn includes(&self, member: &Value) -> bool {
        member["spec"]["clusterRef"]["namespace"] == self.cluster["metadata"]["namespace"]
    }

    pub(super) fn admits_tenants(&self) -> bool {
        !self.cluster["spec"]["access"].is_null()
    }

    pub(super) fn is_admitted(&self, member: &Value) -> bool {
        let is_home = member["metadata"]["namespace"] == self.cluster["metadata"]["namespace"];
        member["spec"]["clusterRef"]["name"] == CLUSTER && (is_home || self.admits_tenants())
    }

    pub(super) fn is_paused(&self, member: &Value) -> bool {
        member["spec"]["paused"] == true || self.cluster["spec"]["paused"] == true
    }

    /// Whether the spec has a listener with passwords.
    pub(super) fn accepts_passwords(&self) -> bool {
        items(&self.cluster["spec"]["listeners"]).any(|listener| listener["authentication"]["type"] == "scram-sha-512")
    }

    pub(super) fn is_rolled_out(&self) -> bool {
        ROLLED_OUT.contains(&state(&self.cluster))
    }

    /// Whether nothing about the Cluster can keep its services and its Connect from being ready.
    pub(super) fn is_healthy(&self) -> bool {
        self.is_rolled_out() && self.accepts_passwords()
    }

    /// The admitted resources for a topic, group or user.
    pub(super) fn claimants(&self, of: (Kind, &str)) -> Vec<&Value> {
        self.members.iter().filter(|member| subject(member) == of && self.is_admitted(member)).collect()
    }

    /// The deleted resources that ask for the deletion of their topic or group now.
    pub(super) fn deleters(&self) -> impl Iterator<Item = &Value> {
        self.members.iter().filter(|member| {
            member["spec"]["deletionPolicy"] == "Delete"
                && self.is_admitted(member)
                && !self.is_paused(member)
                && self.claimants(subject(member)).into_iter().all(is_deleted)
        })
    }

    pub(super) fn users(&self) -> impl Iterator<Item = &Value> {
        self.members.iter().filter(|member| member["kind"] == "User")
    }
}

pub(super) fn is_working(member: &Value) -> bool {
    WORKING.contains(&state(member))
}

pub(super) struct Snapshot {
    pub(super) namespaces: Namespaces,
    pub(super) place: Namespace,
    pub(super) resources: Resources,
    /// The Secrets of all namespaces.
    pub(super) secrets: Arc<[Value]>,
    pub(super) broker: BrokerInfo,
    pub(super) kafka: Inventory,
    /// Null for ephemeral storage.
    pub(super) claim: Value,
    pub(super) bootstrap_service: Value,
}

impl Snapshot {
    /// Reads the state of one Cluster. `members` and `secrets` contain the objects of all namespaces.
    pub(super) async fn read(
        namespaces: &Namespaces,
        place: Namespace,
        kubelet: &Kubelet,
        members: &[Value],
        secrets: Arc<[Value]>,
    ) -> Result<Self> {
        let broker = kubelet.broker().await?;
        let get = async |kind, name| namespaces.of(kind, place).get(name).await.map(Option::unwrap_or_default);
        let mut resources = Resources { cluster: get(Kind::Cluster, CLUSTER).await?, members: Vec::new() };
        resources.members = members.iter().filter(|member| resources.includes(member)).cloned().collect();
        let kafka = Inventory::read(namespaces, place).await?;
        ensure!(kubelet.broker().await?.pod == broker.pod, "the broker has restarted during the check");
        Ok(Self {
            namespaces: namespaces.clone(),
            place,
            resources,
            secrets,
            broker,
            kafka,
            claim: get(Kind::PersistentVolumeClaim, CLAIM).await?,
            bootstrap_service: get(Kind::Service, "c-bootstrap").await?,
        })
    }

    pub(super) fn secret(&self, beside: &Value, wanted: &str) -> Option<&Value> {
        let namespace = &beside["metadata"]["namespace"];
        self.secrets.iter().find(|secret| secret["metadata"]["namespace"] == *namespace && name(secret) == wanted)
    }

    pub(super) fn enforces_acls(&self) -> bool {
        self.resources.is_rolled_out() && !self.resources.cluster["spec"]["authorization"].is_null()
    }
}
