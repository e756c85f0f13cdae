// SPDX-License-Identifier: Apache-2.0
//! Checks whether the API server or the operator would reject a resource, or a part of one.
//!
//! The checks reuse the schemas and the operator's validation unchanged. The API server also applies rules that compare
//! fields. This file repeats such a rule only if a conversion does not already satisfy it by the way it builds a
//! resource.

use std::collections::BTreeSet;

use odradek_crds::{Cluster, Group, Kind, Mirror, Topic, User};
use odradek_plan::cluster::omitted::OmittedKinds;
use odradek_plan::cluster::operator_settings::OperatorSettings;
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::cluster::{ObservedCluster, settings, validate as clusters};
use odradek_plan::failure::ValidationError;
use odradek_plan::managed::settings::INVALID_NEXT_STEP;
use odradek_plan::user::validate::INVALID_ACL_NEXT_STEP;
use odradek_plan::{group, mirror, topic, user};
use serde_json::{Map, Value, json};

use crate::{names, resource, schema};

/// Maximum length of the common name in a certificate (RFC 5280).
const MAX_COMMON_NAME_LENGTH: usize = 64;
/// Maximum size of all annotations of an object on Kubernetes.
const MAX_ANNOTATION_BYTES: usize = 256 << 10;

/// Why the resource would be refused, each with the path of a field; empty if it is accepted.
pub fn refusals(resource: &Value) -> Vec<String> {
    let spec = &resource["spec"];
    let Some(kind) = schema::kind_of(resource) else {
        return vec!["kind: unknown".to_owned()];
    };
    let mut errors = Vec::new();
    schema::check(spec, schema::of(kind), "spec", &mut errors);
    let metadata = &resource["metadata"];
    let name = metadata["name"].as_str().unwrap_or_default();
    if !(if kind == Kind::Cluster { names::is_cluster_name(name) } else { names::is_name(name) }) {
        errors.push(format!("metadata.name: not valid for a {kind}"));
    }
    if spec["authentication"]["type"] == "tls" && name.len() > MAX_COMMON_NAME_LENGTH {
        errors
            .push(format!("metadata.name: a User with a certificate has at most {MAX_COMMON_NAME_LENGTH} characters"));
    }
    if metadata["annotations"].to_string().len() > MAX_ANNOTATION_BYTES {
        errors.push(format!("metadata.annotations: at most {MAX_ANNOTATION_BYTES} bytes are allowed"));
    }
    for (index, rule) in spec["authorization"]["acls"].as_array().into_iter().flatten().enumerate() {
        errors.extend(compare_rule(rule).err().map(|error| format!("spec.authorization.acls[{index}]: {error}")));
    }
    if !errors.is_empty() {
        return errors;
    }
    match by_operator(kind, resource.clone()) {
        Ok(errors) => errors.into_iter().map(|error| error.message).collect(),
        Err(error) => vec![error.to_string()],
    }
}

fn by_operator(kind: Kind, resource: Value) -> serde_json::Result<Vec<ValidationError>> {
    let state = ClusterState::NotFound;
    Ok(match kind {
        Kind::Cluster => cluster(resource)?.errors,
        Kind::Topic => {
            let topic: Topic = serde_json::from_value(resource)?;
            topic::validate::validate(&topic, &[], &state).err().unwrap_or_default()
        }
        Kind::Group => {
            let group: Group = serde_json::from_value(resource)?;
            group::validate::validate(&group, &[], &state).err().unwrap_or_default()
        }
        Kind::User => {
            let user: User = serde_json::from_value(resource)?;
            user::validate::validate(&user, &[], &state).err().unwrap_or_default()
        }
        Kind::Team => {
            odradek_plan::team::validate(&serde_json::from_value(resource)?, &state).err().unwrap_or_default()
        }
        Kind::Connect => odradek_plan::connect::validate::check_fields(&serde_json::from_value(resource)?),
        Kind::Capture => odradek_plan::capture::validate::check_fields(&serde_json::from_value(resource)?),
        Kind::Mirror => {
            let mirror: Mirror = serde_json::from_value(resource)?;
            let checks = [mirror::validate::check_namespace(&mirror), mirror::validate::spec(&mirror, None).map(drop)];
            checks.into_iter().filter_map(Result::err).collect()
        }
        // Only the workers can validate its settings.
        Kind::Connector => Vec::new(),
    })
}

/// Validates a new Cluster, on nodes that have a zone.
fn cluster(resource: Value) -> serde_json::Result<ValidatedCluster> {
    let mut cluster: Cluster = serde_json::from_value(resource)?;
    cluster.metadata.uid = Some("new".to_owned());
    let observed = ObservedCluster { node_zones: BTreeSet::from(["zone".to_owned()]), ..ObservedCluster::default() };
    Ok(clusters::validate(&cluster, &observed, &operator_settings()))
}

/// The settings of an operator with the version of this program, for a validation without Kubernetes.
pub fn operator_settings() -> OperatorSettings {
    OperatorSettings {
        version: env!("CARGO_PKG_VERSION").into(),
        repository: String::new(),
        console_repository: String::new(),
        connect_repository: String::new(),
        pull_policy: None,
        namespace: String::new(),
        assigns_users: false,
        omitted: OmittedKinds::default(),
    }
}

/// A Cluster that is valid unless one of these fields of `spec` is not.
fn cluster_with(fields: &[(&str, Value)]) -> Value {
    let listeners = json!([{"name": "plain", "port": 9092, "type": "internal"}]);
    let mut spec = json!({"replicas": 1, "listeners": listeners, "storage": {"type": "ephemeral"}});
    for (name, value) in fields {
        spec[name] = value.clone();
    }
    resource::new(Kind::Cluster, "cluster", None, spec)
}

/// Whether a REST proxy can serve the callers of the listener with this name.
pub(crate) fn proxy_listener(listeners: &Value, name: &Value) -> Result<(), String> {
    let resource = cluster_with(&[("listeners", listeners.clone()), ("restProxy", json!({"listener": name}))]);
    let services = cluster(resource).map_err(|error| error.to_string())?.http_services;
    services.into_values().try_for_each(|service| service.map(drop).map_err(|error| error.message))
}

/// The first refusal, without `path`.
fn first_refusal(resource: &Value, path: &str) -> Result<(), String> {
    let Some(refusal) = refusals(resource).into_iter().next() else { return Ok(()) };
    let problem = refusal.strip_prefix(path).unwrap_or(&refusal).trim_start_matches([':', '.', ' ']);
    Err(problem.to_owned())
}

/// Checks one setting of a Cluster with this number of brokers. The error has the value only if the brokers know the
/// setting, and they know none with a secret. Only [`refused_broker_settings`] compares it with other settings.
pub(crate) fn broker_setting(name: &str, value: &Value, brokers: i64) -> Result<(), String> {
    settings::broker_setting(name, value, i32::try_from(brokers).unwrap_or(i32::MAX)).map(drop)
}

/// The names of the settings that the operator refuses together.
pub(crate) fn refused_broker_settings(config: &Map<String, Value>, brokers: i64) -> Vec<String> {
    let valid = cluster(cluster_with(&[("config", json!(config)), ("replicas", json!(brokers))]));
    let is_refused = |name: &&String| valid.as_ref().is_ok_and(|valid| !valid.settings.accepted().contains_key(*name));
    config.keys().filter(is_refused).cloned().collect()
}

/// Checks a field of `spec.template.pod` of a Cluster.
pub(crate) fn pod_field(name: &str, value: &Value) -> Result<(), String> {
    first_refusal(&cluster_with(&[("template", json!({"pod": {name: value}}))]), "spec.template.pod")
}

/// Checks one setting of a Topic.
///
/// # Errors
/// Returns the reason if the setting is unknown or its value is not allowed.
pub fn topic_setting(name: &str, value: &Value) -> Result<(), String> {
    setting(Kind::Topic, name, value)
}

/// Checks one setting of a Topic or a Group. The error says what is wrong.
pub(crate) fn setting(kind: Kind, name: &str, value: &Value) -> Result<(), String> {
    let spec = json!({"clusterRef": {"name": "cluster"}, "config": {name: value}});
    let checked = first_refusal(&resource::new(kind, "name", None, spec), &format!("spec.config[{name:?}]"));
    // The list of all settings is too long for a line of a report.
    checked.map_err(|problem| {
        problem.trim_end_matches(INVALID_NEXT_STEP).split("; known:").next().unwrap_or_default().to_owned()
    })
}

/// Whether the brokers create the topic for themselves, so that no Topic may have its name.
pub fn is_internal_topic(name: &str) -> bool {
    odradek_model::TopicName::new(name).is_ok_and(|name| name.belongs_to_brokers())
}

/// Checks one entry of `spec.authorization.acls` of a User.
///
/// # Errors
/// Returns the first reason for which a User with this rule would be rejected.
pub fn acl_rule(rule: &Value) -> Result<(), String> {
    let spec = json!({
        "clusterRef": {"name": "cluster"},
        "authentication": {"type": "oauth"},
        "authorization": {"type": "simple", "acls": [rule]},
    });
    first_refusal(&resource::new(Kind::User, "user", None, spec), "spec.authorization.acls[0]")
        .map_err(|problem| problem.trim_end_matches(INVALID_ACL_NEXT_STEP).to_owned())
}

/// Whether a rule for this type of resource can have the operation, as in the rule of `AclRule`.
pub fn has_operation(resource_type: &str, operation: &str) -> bool {
    let operations = match resource_type {
        "topic" => "Read Write Create Delete Alter DescribeConfigs AlterConfigs",
        "group" => "Read Delete DescribeConfigs AlterConfigs",
        "cluster" => "Create ClusterAction DescribeConfigs AlterConfigs IdempotentWrite Alter",
        _ => "Write",
    };
    ["All", "Describe"].into_iter().chain(operations.split(' ')).any(|known| known == operation)
}

fn compare_rule(rule: &Value) -> Result<(), String> {
    let resource = &rule["resource"];
    let type_ = resource["type"].as_str().unwrap_or_default();
    let has_name = resource["name"].as_str().is_some_and(|name| !name.is_empty());
    if type_ == "cluster" && (has_name || !resource["patternType"].is_null()) {
        return Err("a rule for the cluster has no name and no patternType".to_owned());
    }
    if type_ != "cluster" && !has_name {
        return Err("the resource needs a name".to_owned());
    }
    let mut operations = rule["operations"].as_array().into_iter().flatten().filter_map(Value::as_str);
    match operations.find(|operation| !has_operation(type_, operation)) {
        Some(operation) => Err(format!("a {type_} has no operation {operation}")),
        None => Ok(()),
    }
}
