// SPDX-License-Identifier: Apache-2.0
//! Converts a `KafkaUser`.

use std::collections::{BTreeMap, BTreeSet};

use odradek_crds::Kind;
use odradek_crds::names as objects;
use serde_json::{Value, json};

use super::context::Context;
use super::field::Field;
use super::{metadata, template};
use crate::resource::compact;
use crate::{Severity, names, schema, validate};

/// Key of the password in the Secret of a user, with Strimzi and in the copy.
const PASSWORD_KEY: &str = "password";

/// The User, unless a finding says why there is none.
pub(super) fn convert(context: &Context<'_>) -> Option<Value> {
    let (document, spec) = (context.document, context.spec());
    if is_secret_of_cluster(&context.cluster, &document.name) {
        let message = "no User is written, since a Secret of the Cluster has its name; choose another --cluster";
        document.root().report(Severity::Security, message);
        return None;
    }
    let Some(authentication) = authentication(context, &spec.get("authentication")) else {
        spec.get("authentication").report_unused();
        let message = "no User is written, since its authentication cannot be converted; correct that";
        document.root().report(Severity::Security, message);
        return None;
    };
    let quotas = spec.get("quotas");
    quotas
        .get("requestPercentage")
        .lose("a User has no such quota; set request_percentage for the default user instead");
    let new = json!({
        "clusterRef": {"name": context.cluster},
        "authentication": authentication,
        "quotas": compact(quotas.copy_as(Kind::User, "quotas")),
        "template": compact(json!({"secret": template::object(&spec.at("template.secret"))})),
    });
    let mut user = metadata::resource(context, Kind::User, &document.name, new);
    let given = spec.get("authorization");
    let super_users = context.kafka_spec()["kafka"]["authorization"]["superUsers"].as_array();
    let rules = if super_users.is_some_and(|all| all.contains(&json!(principal(&user)))) {
        given.note("replaced by rules that allow everything, since this is a super user");
        all_permissions()
    } else {
        rules(&given)
    };
    if !rules.is_empty() {
        user["spec"]["authorization"] = json!({"type": "simple", "acls": rules});
    }
    Some(user)
}

/// The name of a User in Kafka.
pub(super) fn principal(user: &Value) -> String {
    let name = user["metadata"]["name"].as_str().unwrap_or_default();
    if user["spec"]["authentication"]["type"] == "tls" { format!("CN={name}") } else { name.to_owned() }
}

/// Adds one note for each namespace in which Strimzi's Secrets have the names that the Users need.
pub(super) fn note_taken_secrets(users: &[Context<'_>]) {
    let mut namespaces = BTreeSet::new();
    for user in users {
        let has_secret = user.spec().peek()["authentication"].is_object();
        if has_secret
            && secret_prefix(user).is_empty()
            && !user.changes_namespace()
            && namespaces.insert(user.namespace)
        {
            user.document.root().at("metadata.name").remark(
                Severity::Note,
                "this and the other Users are not ready while Strimzi's Secrets of the same names exist; to run beside \
                 Strimzi, use --namespace",
            );
        }
    }
}

/// Reports what the `spec` of a User needs, and that of its Cluster lacks.
pub(super) fn compare_with_cluster(context: &Context<'_>, user: &Value, cluster: &Value) {
    let type_ = &user["authentication"]["type"];
    let mut listeners = cluster["listeners"].as_array().into_iter().flatten();
    if type_ != "oauth" && !listeners.any(|listener| listener["authentication"]["type"] == *type_) {
        let message = "the User is not ready until a listener of the Cluster has this type; add one";
        context.spec().get("authentication").remark(Severity::Note, message);
    }
    if !user["authorization"].is_null() && cluster["authorization"].is_null() {
        let message = "the brokers check no rules, and the User is not ready; set spec.authorization of the Cluster";
        context.spec().get("authorization").remark(Severity::Security, message);
    }
}

fn secret_prefix<'a>(context: &Context<'a>) -> &'a str {
    context.kafka_spec()["entityOperator"]["userOperator"]["secretPrefix"].as_str().unwrap_or_default()
}

fn is_secret_of_cluster(cluster: &str, name: &str) -> bool {
    let secrets = [
        objects::cluster_ca,
        objects::cluster_ca_certificate,
        objects::clients_ca,
        objects::clients_ca_certificate,
        objects::operator_certificate,
        objects::private_trust,
    ];
    secrets.iter().any(|secret| secret(cluster) == name)
        || name.strip_suffix("-tls").is_some_and(|broker| objects::broker_of(cluster, broker).is_some())
}

fn authentication(context: &Context<'_>, given: &Field<'_>) -> Option<Value> {
    if !given.exists() {
        given.remark(Severity::Note, "missing, so the User has the type oauth: rules and quotas, but no Secret");
        return Some(json!({"type": "oauth"}));
    }
    let type_ = given.get("type");
    match type_.text()? {
        "tls" => {
            let days = |name: &str| given.get(name).copy_as(Kind::User, &format!("authentication.{name}")).as_i64();
            let (validity, mut renewal) = (days("validityDays"), days("renewalDays"));
            if validity.is_some() && renewal >= validity {
                given.get("renewalDays").refuse("not less than validityDays, so the default applies; lower it");
                renewal = None;
            }
            Some(json!({"type": "tls", "validityDays": validity, "renewalDays": renewal}))
        }
        "tls-external" => {
            type_.refuse(
                "written as tls: the rules hold for the same subject, but the operator also signs a certificate for it, for \
                 which it needs the key of the clients CA; restrict access to the User's Secret",
            );
            Some(json!({"type": "tls"}))
        }
        "scram-sha-512" => {
            Some(json!({"type": "scram-sha-512", "password": password(context, &given.get("password"))?}))
        }
        _ => {
            type_.refuse("unknown type; use tls, tls-external or scram-sha-512");
            None
        }
    }
}

/// The reference to the current password; null for a new one.
fn password(context: &Context<'_>, given: &Field<'_>) -> Option<Value> {
    let document = context.document;
    let (old, key) = if given.exists() {
        let source = given.at("valueFrom.secretKeyRef");
        // Strimzi needs the Secret whatever this says.
        source.get("optional").flag();
        let name = source.get("name").text().filter(|name| names::is_name(name))?;
        let key = source.get("key").text().filter(|key| names::is_secret_key(key))?;
        if !context.changes_namespace() {
            return Some(json!({"secretKeyRef": {"name": name, "key": key}}));
        }
        (name.to_owned(), key)
    } else if context.options.has_new_credentials {
        return Some(Value::Null);
    } else {
        let recorded = document.root().peek()["status"]["secret"].as_str().map(str::to_owned);
        (recorded.unwrap_or_else(|| format!("{}{}", secret_prefix(context), document.name)), PASSWORD_KEY)
    };
    let name = context.secret_name(&format!("{}-strimzi-password", document.name));
    names::is_name(&old).then(|| {
        context.copy_secret((&old, key), (&name, PASSWORD_KEY));
        json!({"secretKeyRef": {"name": name, "key": PASSWORD_KEY}})
    })
}

fn all_permissions() -> Vec<Value> {
    let named = ["topic", "group", "transactionalId"].map(|type_| json!({"type": type_, "name": "*"}));
    let resources = named.into_iter().chain([json!({"type": "cluster"})]);
    resources.map(|resource| json!({"resource": resource, "operations": ["All"]})).collect()
}

/// The rules that can be converted, which never allow more than the given ones say.
fn rules(authorization: &Field<'_>) -> Vec<Value> {
    let type_ = authorization.get("type");
    if authorization.exists() && type_.text() != Some("simple") {
        authorization.refuse("the type is not simple, so the User has no permissions; write its rules by hand");
        return Vec::new();
    }
    let mut rules: Vec<(Value, Vec<Value>)> = Vec::new();
    let mut positions = BTreeMap::new();
    let mut lacks_denial = false;
    for given in authorization.get("acls").items() {
        let Some((rule, operations)) = given.whole(rule).flatten() else {
            lacks_denial |= may_deny(given.peek());
            given.remark(
                Severity::Security,
                "the rule is left out, since a part of it cannot be converted; correct that",
            );
            continue;
        };
        if rule["type"] != "deny" && rule["host"].as_str().is_some_and(|host| host.contains('/')) {
            let message = "allows a range of addresses, which matched no client before Kafka 4.4; check that it should";
            given.get("host").remark(Severity::Security, message);
        }
        // Old resources have a rule for each operation, and a User has a limited number of rules.
        let position = *positions.entry(rule.to_string()).or_insert(rules.len());
        if position == rules.len() {
            rules.push((rule, Vec::new()));
        }
        for operation in operations {
            if !rules[position].1.contains(&operation) {
                rules[position].1.push(operation);
            }
        }
    }
    if lacks_denial {
        let message = "the User has no permissions, since a rule that may deny access is left out; correct that rule";
        authorization.get("acls").remark(Severity::Security, message);
        return Vec::new();
    }
    rules.retain(|(_, operations)| !operations.is_empty());
    let complete = |(mut rule, operations): (Value, Vec<Value>)| {
        rule["operations"] = Value::Array(operations);
        rule
    };
    rules.into_iter().map(complete).collect()
}

/// Whether a rule that is not understood may be a denial, also by a misspelled `type`.
fn may_deny(rule: &Value) -> bool {
    let Some(fields) = rule.as_object() else { return true };
    fields.get("type").is_some_and(|type_| type_ != "allow") || fields.values().any(|value| value == "deny")
}

/// A rule without its operations, and these.
fn rule(given: &Field<'_>) -> Option<(Value, Vec<Value>)> {
    let copy = |name: &str| given.get(name).copy_as(Kind::User, &format!("authorization.acls.{name}"));
    let (type_, mut resource, host) = (copy("type"), copy("resource"), copy("host"));
    let resource_type = resource["type"].as_str().unwrap_or_default().to_owned();
    if resource_type == "cluster" {
        // Strimzi ignores the other fields too.
        resource = json!({"type": "cluster"});
    } else if resource["patternType"] == "literal" {
        resource["patternType"] = Value::Null;
    }
    let mut fields = given.get("operations").items();
    fields.extend(Some(given.get("operation")).filter(Field::exists));
    let mut operations = Vec::new();
    for field in &fields {
        let operation = field.copy(&schema::of_field(Kind::User, "authorization.acls.operations")["items"]);
        let Some(name) = operation.as_str().filter(|_| !resource.is_null()) else { continue };
        if validate::has_operation(&resource_type, name) {
            operations.push(operation);
        } else if type_ != "deny" && ["Read", "Write", "Delete", "Alter"].contains(&name) {
            field.note(&format!("a {resource_type} has no operation {name}; written as Describe, which it includes"));
            operations.push(json!("Describe"));
        } else {
            field.note(&format!("left out, since a {resource_type} has no operation {name}"));
        }
    }
    let rule = compact(json!({
        "type": (type_ == "deny").then_some("deny"),
        "resource": resource,
        "host": host.as_str().filter(|host| *host != "*"),
    }));
    let mut probe = rule.clone();
    probe["operations"] = json!(if fields.is_empty() { &[][..] } else { &["All"] });
    if let Err(problem) = validate::acl_rule(&probe) {
        given.remark(Severity::Security, &format!("not valid here: {problem}"));
        return None;
    }
    Some((rule, operations))
}
