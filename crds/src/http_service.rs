// SPDX-License-Identifier: Apache-2.0
//! The fields that the HTTP services of a `Cluster` share: console, schema registry and REST proxy. Types and validation rules
//! only. The operator checks what depends on the listeners.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::network::NetworkPolicyPeer;
use crate::template::{Resources, ServicePod};

/// The pods of an HTTP service.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceWorkload {
    /// The sources that may connect to the pods. By default, the schema registry and REST proxy use their listener's
    /// sources, and the console has no NetworkPolicy.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub network_policy_peers: Vec<NetworkPolicyPeer>,

    /// Compute resources of each container. Defaults to requests of 50m CPU and 64Mi memory, and a limit of 512Mi (1Gi
    /// for the REST proxy).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,

    /// Labels, annotations, scheduling options and security context of the pods.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<ServicePod>,
}

/// An HTTP service with several instances.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ReplicatedService {
    /// Number of instances. Defaults to 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 16))]
    pub replicas: Option<i32>,

    /// Name of the listener whose accounts are used to log in. Defaults to one with passwords, or else one without
    /// authentication. Prefers internal listeners. An existing service keeps its current listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 11))]
    pub listener: Option<String>,

    /// Whether the service uses HTTPS, with a certificate signed by the cluster CA. Defaults to true if the listener
    /// has TLS or authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tls: Option<bool>,

    /// The address of your Ingress, such as `https://service.example.com`. Clients of nodeport and loadbalancer
    /// listeners are given this address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512), regex(pattern = r"^https?://[^/?#@\s]+/?$"))]
    pub public_url: Option<String>,

    /// Allows publicUrl on a listener without authentication, and allows the service to drop its login when its
    /// listener does. Defaults to false.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub allow_anonymous: Option<bool>,

    /// The fields that all HTTP services have.
    #[serde(flatten)]
    pub workload: ServiceWorkload,
}

/// How clients reach an HTTP service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ServiceStatus {
    /// The address for clients inside Kubernetes.
    #[schemars(length(max = 512))]
    pub url: String,
    /// The address for clients outside Kubernetes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 512))]
    pub public_url: Option<String>,
    /// Name of the listener whose accounts are used to log in.
    #[schemars(length(max = 11))]
    pub listener: String,
    /// The certificates that clients of url have to trust, in PEM, if the service has TLS.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 8), inner(length(max = 16384)), extend("x-kubernetes-list-type" = "atomic"))]
    pub certificates: Vec<String>,
}
