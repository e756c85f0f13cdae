// SPDX-License-Identifier: Apache-2.0
//! The addresses, Services and certificate of a listener. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;

/// How clients reach a listener.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerConfiguration {
    /// The address to which clients connect first.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap: Option<ListenerBootstrap>,

    /// Additions to the Services of individual brokers. Ids of brokers that do not exist are ignored.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 200), extend("x-kubernetes-list-type" = "map", "x-kubernetes-list-map-keys" = ["broker"]))]
    pub brokers: Vec<ListenerBroker>,

    /// Annotations of each broker's Service and TLSRoute. {nodeId} in a value is replaced by the broker id.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schema::string_map")]
    pub per_broker_annotations_template: BTreeMap<String, String>,

    /// The certificate that the brokers present on this listener, instead of one signed by the cluster CA. Brokers load
    /// a renewed certificate without a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub broker_cert_chain_and_key: Option<CertificateSource>,

    /// Host that each broker advertises, such as broker-{nodeId}.example.com. {nodeId} is replaced by the broker id.
    /// Defaults to the address of the load balancer, or to the internal address of the broker's node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 240), regex(pattern = r"^([a-z0-9.-]|\{nodeId\})+$"))]
    pub advertised_host_template: Option<String>,

    /// Addresses from which the load balancers accept connections, such as 203.0.113.0/24. Defaults to all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64), inner(length(max = 64), regex(pattern = r"^[0-9a-fA-F.:]+/[0-9]{1,3}$")), extend("x-kubernetes-list-type" = "set"))]
    pub load_balancer_source_ranges: Vec<String>,

    /// Class of the load balancers (loadBalancerClass of the Services). It cannot change once the listener has an
    /// address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        length(min = 1, max = 317),
        regex(pattern = r"^([a-z0-9]([-a-z0-9.]*[a-z0-9])?/)?[A-Za-z0-9]([-A-Za-z0-9_.]*[A-Za-z0-9])?$")
    )]
    pub class: Option<String>,

    /// The Gateways of a listener of the type tlsroute. Every Gateway must accept a broker's route before the broker
    /// advertises it.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 8), extend("x-kubernetes-list-type" = "atomic"))]
    pub parent_refs: Vec<ParentReference>,

    /// Host of each broker's TLSRoute, such as broker-{nodeId}.kafka.example.com. {nodeId} is replaced by the broker id.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 240), regex(pattern = r"^([a-z0-9]|\{nodeId\})((-*|\.)([a-z0-9]|\{nodeId\}))*$"))]
    pub host_template: Option<String>,

    /// Port at which clients reach the Gateways. Defaults to 443.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub advertised_port: Option<i32>,
}

/// A Gateway with a listener that passes TLS through, as in the Gateway API.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ParentReference {
    /// API group. Defaults to gateway.networking.k8s.io.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub group: Option<String>,

    /// Kind. Defaults to Gateway.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub kind: Option<String>,

    /// Name of the Gateway.
    #[schemars(length(min = 1, max = 253))]
    pub name: String,

    /// Namespace of the Gateway. Defaults to the Cluster's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 63))]
    pub namespace: Option<String>,

    /// Name of a listener of the Gateway. Defaults to all listeners that allow the routes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub section_name: Option<String>,

    /// Selects the Gateway's listeners on this port.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub port: Option<i32>,
}

/// The address to which clients connect first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerBootstrap {
    /// Host of the TLSRoute to all ready brokers, such as bootstrap.kafka.example.com.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253), regex(pattern = r"^[a-z0-9]((-*|\.)[a-z0-9])*$"))]
    pub host: Option<String>,

    /// Additional names and IP addresses for the certificates of the brokers, for example a DNS name of the load
    /// balancer.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(length(max = 253), regex(pattern = r"^(\*\.)?[a-z0-9][a-z0-9.:-]*$")), extend("x-kubernetes-list-type" = "set"))]
    pub alternative_names: Vec<String>,

    /// Annotations of the listener's bootstrap Service and TLSRoute.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schema::string_map")]
    pub annotations: BTreeMap<String, String>,

    /// Node port of the bootstrap Service. Defaults to its current port, or to one that Kubernetes chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,
}

/// Additions to the Service of one broker.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerBroker {
    /// Broker id.
    #[schemars(range(min = 0))]
    pub broker: i32,

    /// Annotations. They take precedence over perBrokerAnnotationsTemplate.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "schema::string_map")]
    pub annotations: BTreeMap<String, String>,

    /// Node port of the broker's Service. Defaults to its current port, or to one that Kubernetes chooses.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 65535))]
    pub node_port: Option<i32>,
}

/// A certificate and its key in a Secret, both in PEM.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct CertificateSource {
    /// Name of the Secret, in the namespace of the Cluster. If it contains ca.crt, Users receive that entry as the
    /// certificate to trust.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub secret_name: String,

    /// Entry of the Secret that contains the certificate, followed by any intermediates. Defaults to tls.crt.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub certificate: Option<String>,

    /// Entry of the Secret that contains the private key. Defaults to tls.key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub key: Option<String>,
}
