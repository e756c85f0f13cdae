// SPDX-License-Identifier: Apache-2.0
//! `User`: a user of a Cluster, with a password, access control lists and quotas. Types and validation rules only.

// The schema derive repeats each struct inside of a function, where `pub` is unreachable.
#![allow(unreachable_pub)]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube_derive::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::schema;
use crate::template::ObjectTemplate;
use crate::topic::ClusterRef;

/// The desired state of a user. Its name in Kafka is metadata.name, unless its authentication says otherwise: it is
/// `CN=NAME` with tls, and `system:serviceaccount:NAMESPACE:NAME` with service-account.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "odradek.dev",
    version = "v1alpha1",
    kind = "User",
    plural = "users",
    singular = "user",
    shortname = "odu",
    category = "odradek",
    namespaced,
    status = "UserStatus",
    derive = "PartialEq",
    doc = "A user of a Kafka cluster managed by Odradek.",
    validation = Rule::new("!has(oldSelf.status) || !has(oldSelf.status.username) || self.spec.clusterRef == oldSelf.spec.clusterRef").message("clusterRef cannot change once the brokers know the user; create another User"),
    validation = Rule::new("self.spec.authentication.type != 'tls' || self.metadata.name.size() <= 64").message("the name of a user with a certificate has at most 64 characters"),
    validation = Rule::new("self.spec.authentication.type != 'service-account' || self.metadata.name.size() <= 63").message("the name of a user for a ServiceAccount has at most 63 characters"),
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.clusterRef.name"),
    printcolumn(name = "Auth", type_ = "string", json_path = ".spec.authentication.type"),
    printcolumn(
        name = "Secret",
        type_ = "string",
        json_path = ".status.secret",
        description = "Secret that contains everything a client needs."
    ),
    printcolumn(
        name = "Expires",
        type_ = "string",
        json_path = ".status.certificateExpiresAt",
        description = "When the certificate expires. It is renewed before then.",
        priority = 1
    ),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct UserSpec {
    /// The Cluster of the user. It cannot change once the user exists in Kafka.
    pub cluster_ref: ClusterRef,

    /// How the user proves its identity.
    pub authentication: Authentication,

    /// What the user may do. Without it, the user has no access control lists.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorization: Option<Authorization>,

    /// Quotas that all clients of the user share. They apply per broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quotas: Option<Quotas>,

    /// If true, the operator changes neither the user in Kafka nor its Secret. It still renews the certificate.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub paused: Option<bool>,

    /// Labels and annotations for the Secret that the operator creates.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub template: Option<UserTemplate>,
}

/// How a user proves its identity.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.password) || self.type.startsWith('scram-')").message("only scram-sha-256 and scram-sha-512 have a password"),
    validation = Rule::new("!has(self.username) || self.type == 'oauth'").message("username is for type oauth"),
    validation = Rule::new("!has(self.username) || !(self.username.startsWith('system:') || self.username.startsWith('Group:') || self.username.startsWith('User:') || self.username in ['*', 'ANONYMOUS'])").message("username is the name in the token, and cannot be * or ANONYMOUS or begin with User:, Group: or system:"),
    validation = Rule::new("self.type == 'tls' || (!has(self.validityDays) && !has(self.renewalDays))").message("validityDays and renewalDays are for type tls"),
    validation = Rule::new("!has(self.validityDays) || !has(self.renewalDays) || self.renewalDays < self.validityDays").message("renewalDays must be less than validityDays")
)]
pub struct Authentication {
    /// tls uses a certificate; scram-sha-256 and scram-sha-512 use a password. With oauth, an OAuth provider
    /// authenticates the user, and the operator manages only access control lists and quotas. With service-account,
    /// pods log in as the ServiceAccount that has the namespace and the name of this User, and the operator writes their client
    /// files to a ConfigMap with that name.
    #[serde(rename = "type")]
    pub type_: AuthenticationType,

    /// For oauth: the name that the listener takes from the user's tokens, such as alice@example.com. Defaults to
    /// metadata.name. A change revokes the access of the former name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 120))]
    pub username: Option<String>,

    /// The password. By default the operator generates one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<PasswordSource>,

    /// How many days the certificate is valid, at most as long as the clients CA. Defaults to the CA's validityDays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 2, max = 3650))]
    pub validity_days: Option<i32>,

    /// How many days before expiry the certificate is renewed. Defaults to the clients CA's renewalDays.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 3649))]
    pub renewal_days: Option<i32>,
}

/// How a user proves its identity.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AuthenticationType {
    /// A certificate signed by the clients CA.
    #[serde(rename = "tls")]
    Tls,
    /// A password, by SCRAM with SHA-256.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// A password, by SCRAM with SHA-512.
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// A token of an OAuth provider.
    #[serde(rename = "oauth")]
    OAuth,
    /// A token of the ServiceAccount with the User's namespace and name.
    #[serde(rename = "service-account")]
    ServiceAccount,
}

/// The source of a user's password.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct PasswordSource {
    /// A Secret in the namespace of the User.
    pub secret_key_ref: SecretKeyRef,
}

/// A key of a Secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct SecretKeyRef {
    /// Name of the Secret.
    #[schemars(length(min = 1, max = 253), regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"))]
    pub name: String,
    /// Key in the Secret.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
}

/// What a user may do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Authorization {
    /// simple stands for access control lists.
    #[serde(rename = "type")]
    pub type_: AuthorizationType,

    /// Abbreviations for the usual access control lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 32), extend("x-kubernetes-list-type" = "atomic"))]
    pub roles: Vec<RoleBinding>,

    /// Access control lists in addition to the roles. The operator removes any that neither field lists.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 128), extend("x-kubernetes-list-type" = "atomic"))]
    pub acls: Vec<AclRule>,
}

/// A role for the topics, consumer groups and transactional ids with one name or prefix.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(validation = Rule::new("has(self.name) != has(self.prefix)").message("a role needs either name or prefix"))]
pub struct RoleBinding {
    /// Viewer describes topics and consumer groups with their settings. Reader also reads topics; to join a consumer group, it
    /// needs a rule in acls, since that permission can reset offsets. Writer also writes to topics and uses transactional ids.
    /// Owner may do everything.
    pub role: Role,

    /// The name of the resources; * for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub name: Option<String>,

    /// The prefix of the names of the resources.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 255))]
    pub prefix: Option<String>,
}

/// A set of permissions. Each role includes the one before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Role {
    /// Describe and DescribeConfigs on topics and consumer groups.
    Viewer,
    /// Also Read on topics.
    Reader,
    /// Also Write on topics and transactional ids.
    Writer,
    /// All on topics, consumer groups and transactional ids.
    Owner,
}

/// How brokers decide what a user may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AuthorizationType {
    /// By access control lists.
    Simple,
}

/// Allows or denies operations on a resource.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.operations.all(o, o == 'All' || o in {'topic': ['Read', 'Write', 'Create', 'Describe', 'Delete', 'Alter', 'DescribeConfigs', 'AlterConfigs'], 'group': ['Read', 'Describe', 'Delete', 'DescribeConfigs', 'AlterConfigs'], 'cluster': ['Create', 'ClusterAction', 'DescribeConfigs', 'AlterConfigs', 'IdempotentWrite', 'Alter', 'Describe'], 'transactionalId': ['Describe', 'Write']}[self.resource.type])").message("an operation does not exist for this type of resource")
)]
pub struct AclRule {
    /// Whether the operations are allowed or denied. Defaults to allow. A denial takes precedence.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub type_: Option<AclRuleType>,

    /// The resource.
    pub resource: AclResource,

    /// The operations. Read, Write, Delete and Alter include Describe; AlterConfigs includes DescribeConfigs.
    #[schemars(length(min = 1, max = 12), extend("x-kubernetes-list-type" = "set"))]
    pub operations: Vec<AclOperation>,

    /// IP address or network of the clients, such as 10.1.0.0/16. Defaults to all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 64))]
    pub host: Option<String>,
}

/// Whether operations are allowed or denied.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AclRuleType {
    /// Allowed.
    #[default]
    Allow,
    /// Denied, whatever other lists allow.
    Deny,
}

/// The resource to which an access control list applies.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.type == 'cluster' ? (!has(self.name) || self.name == '') : (has(self.name) && self.name != '')").message("topic, group and transactionalId need a name, and cluster has none"),
    validation = Rule::new("self.type != 'cluster' || !has(self.patternType)").message("cluster has no patternType")
)]
pub struct AclResource {
    /// Type of the resource.
    #[serde(rename = "type")]
    pub type_: AclResourceType,

    /// Name or prefix of the resources; * for all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 255))]
    pub name: Option<String>,

    /// literal for one name, prefix for all names that begin with it. Defaults to literal.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pattern_type: Option<AclPatternType>,
}

/// Type of a resource in an access control list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub enum AclResourceType {
    /// Topics.
    Topic,
    /// Consumer groups.
    Group,
    /// The whole cluster.
    Cluster,
    /// Transactional ids.
    TransactionalId,
}

/// How an access control list names resources.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum AclPatternType {
    /// One name, or * for all.
    #[default]
    Literal,
    /// All names that begin with the prefix.
    Prefix,
}

/// An operation, with Kafka's name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum AclOperation {
    All,
    Read,
    Write,
    Create,
    Delete,
    Alter,
    Describe,
    ClusterAction,
    DescribeConfigs,
    AlterConfigs,
    IdempotentWrite,
}

/// Quotas that all clients of a user share. They apply per broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Quotas {
    /// Bytes per second that the clients may produce.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub producer_byte_rate: Option<i64>,

    /// Bytes per second that the clients may consume.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub consumer_byte_rate: Option<i64>,

    /// Partitions per second that the clients may create and delete.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0.001))]
    pub controller_mutation_rate: Option<f64>,
}

/// Additions to the objects that the operator creates for a User.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserTemplate {
    /// Additions to the Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret: Option<ObjectTemplate>,
}

/// The observed state of a user.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct UserStatus {
    /// Generation of the spec that this status describes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// Name of the user in Kafka, once the operator manages it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub username: Option<String>,

    /// Name of the Secret that contains everything a client needs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub secret: Option<String>,

    /// Name of the ConfigMap that contains the client files for a ServiceAccount.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub config_map: Option<String>,

    /// When the user's certificate expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "schema::time")]
    pub certificate_expires_at: Option<Time>,

    /// Ready, Reconciling and Stalled.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(schema_with = "schema::conditions")]
    pub conditions: Vec<Condition>,
}

impl User {
    /// Name of the user in Kafka. With tls authentication, this is the certificate's subject.
    pub fn username(&self) -> String {
        let name = self.metadata.name.as_deref().unwrap_or_default();
        match self.spec.authentication.type_ {
            AuthenticationType::Tls => format!("CN={name}"),
            AuthenticationType::ServiceAccount => {
                format!("system:serviceaccount:{}:{name}", self.metadata.namespace.as_deref().unwrap_or_default())
            }
            AuthenticationType::OAuth => self.spec.authentication.username.as_deref().unwrap_or(name).to_owned(),
            AuthenticationType::ScramSha256 | AuthenticationType::ScramSha512 => name.to_owned(),
        }
    }
}
