// SPDX-License-Identifier: Apache-2.0
//! Converts a `Kafka` with its node pools.

use std::collections::BTreeSet;

use odradek_crds::Kind;
use odradek_crds::names as objects;
use odradek_model::SettingNotice;
use serde_json::{Map, Value, json};

use super::brokers::Brokers;
use super::context::Context;
use super::field::Field;
use super::secrets::Part;
use super::{listener, maintenance, metadata, services, setting, template, tiered_storage};
use crate::resource::compact;
use crate::{Severity, names, validate};

/// Defaults of a CA, with Strimzi and with Odradek.
const VALIDITY_DAYS: i64 = 365;
const RENEWAL_DAYS: i64 = 30;

/// Beginning of the annotations by which ExternalDNS publishes the address of a Service.
const EXTERNAL_DNS: &str = "external-dns.alpha.kubernetes.io/";

/// The setting by which a resource without an ACL is open to all clients.
const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";

/// The Cluster, unless a finding says why there is none. `users` are the names in Kafka that have a User.
pub(super) fn convert(context: &Context<'_>, brokers: &Brokers<'_>, users: &BTreeSet<String>) -> Option<Value> {
    let spec = context.spec();
    let kafka = spec.get("kafka");
    note_names(context);
    let mut listeners = listener::convert(context, &kafka.get("listeners"), brokers.count);
    let mut service = services::convert(&kafka, brokers, &mut listeners);
    if listeners.iter_mut().chain([&mut service]).map(remove_dns_names).sum::<usize>() > 0 {
        let message = format!(
            "the annotations {EXTERNAL_DNS}hostname are left out, since clients of the old cluster would reach the new \
             one; add them with other names, or after the move"
        );
        kafka.get("listeners").remark(Severity::Lost, &message);
    }
    let trusts_cluster_ca = listeners
        .iter()
        .any(|listener| listener["tls"] == true && listener["configuration"]["brokerCertChainAndKey"].is_null());
    let has_client_certificates = listeners.iter().any(|listener| listener["authentication"]["type"] == "tls");
    let resources = brokers.shared("resources");
    resources.get("claims").lose("spec.resources has no such field; check whether the brokers need it");
    let quantities = |name: &str| compact(resources.get(name).copy_as(Kind::Cluster, &format!("resources.{name}")));
    let new = json!({
        "replicas": brokers.count,
        "listeners": listeners,
        "authorization": authorization(&kafka.get("authorization"), users),
        "config": config(&kafka, brokers.count),
        "storage": brokers.storage(),
        "resources": compact(json!({"requests": quantities("requests"), "limits": quantities("limits")})),
        "rack": rack(&kafka.get("rack")),
        "logging": logging(&kafka.get("logging")),
        "rebalance": rebalance(&spec.get("cruiseControl")),
        "maintenance": maintenance::convert(&spec.get("maintenanceTimeWindows")),
        "clusterCa": authority(context, &spec.get("clusterCa"), "cluster-ca", trusts_cluster_ca),
        "clientsCa": authority(context, &spec.get("clientsCa"), "clients-ca", has_client_certificates),
        "template": template::convert(context, brokers, &service),
        "bucket": tiered_storage::convert(context, &kafka.get("tieredStorage")),
        "deletionPolicy": "Retain",
    });
    report_others(&spec, brokers);
    let lacking = if listeners.is_empty() { Some("listener") } else { new["storage"].is_null().then_some("storage") };
    let cluster = metadata::resource(context, Kind::Cluster, &context.cluster, new);
    if let Some(lacking) = lacking {
        let message = format!("no Cluster is written, since it would have no {lacking}; see the other lines");
        context.document.root().remark(Severity::Security, &message);
        return None;
    }
    Some(cluster)
}

/// Removes the annotations with names in DNS, and returns their number.
fn remove_dns_names(value: &mut Value) -> usize {
    match value {
        Value::Object(fields) => {
            let before = fields.len();
            fields.retain(|key, _| !(key.starts_with(EXTERNAL_DNS) && key.ends_with("hostname")));
            before - fields.len() + fields.values_mut().map(remove_dns_names).sum::<usize>()
        }
        Value::Array(items) => items.iter_mut().map(remove_dns_names).sum(),
        _ => 0,
    }
}

fn note_names(context: &Context<'_>) {
    let (name, old, new) = (context.document.root().at("metadata.name"), context.old_cluster, &context.cluster);
    if old != new && context.options.target.cluster.is_none() {
        name.note(&format!("written as {new}, since a Cluster cannot have this name; choose one with --cluster"));
    }
    if old == new && !context.changes_namespace() {
        name.note(
            "the Cluster does not start while Strimzi's Secrets for its CAs exist; to run beside Strimzi, use --namespace",
        );
    }
    let host =
        context.namespace.map_or_else(|| objects::bootstrap_service(new), |own| objects::bootstrap_host(new, own));
    name.note(&format!("clients connect to {host} in place of {old}-kafka-bootstrap"));
}

/// Reports the fields that no field of a Cluster stands for.
fn report_others(spec: &Field<'_>, brokers: &Brokers<'_>) {
    let kafka = spec.get("kafka");
    let message = "not needed; the Cluster gets the version and the image of Odradek's operator";
    kafka.report_each("version metadataVersion image brokerRackInitImage", Severity::Note, message);
    for options in brokers.each("jvmOptions").into_iter().chain([kafka.get("jmxOptions"), spec.get("jmxTrans")]) {
        options.note("not needed, since the brokers have no JVM");
    }
    kafka.report_each("livenessProbe readinessProbe", Severity::Note, "not needed; the operator sets the probes");
    let message =
        "not needed; the brokers serve metrics and the lag of groups on port 9404 (docs/reference/metrics.md)";
    kafka.get("metricsConfig").note(message);
    spec.get("kafkaExporter").note(message);
    if !kafka.get("metricsConfig").exists() {
        let message =
            "missing, but the brokers serve metrics to all pods; restrict that by spec.metricsNetworkPolicyPeers";
        kafka.get("metricsConfig").remark(Severity::Note, message);
    }
    spec.get("zookeeper").note("not needed, since the brokers keep the metadata themselves");
    spec.get("entityOperator").note("not needed, since Odradek's operator manages Topics and Users");
    kafka
        .get("quotas")
        .lose("a Cluster has no default quotas; set them with `odradek quota alter` (docs/guides/security.md)");
}

/// Any authorizer becomes that of ACLs, so that a client has no permission unless a rule gives it.
fn authorization(given: &Field<'_>, users: &BTreeSet<String>) -> Value {
    if !given.exists() {
        return Value::Null;
    }
    let mut super_users = given.get("superUsers").copy_as(Kind::Cluster, "authorization.superUsers");
    given.get("superUsers").report_unused();
    let has_user = |name: &Value| name.as_str().is_some_and(|name| users.contains(name));
    // Strimzi puts `User:` before each name, so one that has it already stood for no client.
    let has_prefix = |name: &Value| name.as_str().is_some_and(|name| name.starts_with("User:"));
    for field in given.get("superUsers").items() {
        if has_user(field.peek()) {
            field.note("a User cannot be a super user, so its User has rules that allow everything");
        } else if has_prefix(field.peek()) {
            field.refuse(
                "left out, since Strimzi adds another User: and the entry had no effect; write it without User:",
            );
        }
    }
    if let Some(names) = super_users.as_array_mut() {
        names.retain(|name| !has_user(name) && !has_prefix(name));
    }
    if given.get("type").text() != Some("simple") {
        given.refuse(
            "Odradek runs no plugins, and writes simple: clients may do only what ACLs allow; give each User its rules",
        );
    }
    json!({"type": "simple", "superUsers": compact(super_users)})
}

fn config(kafka: &Field<'_>, brokers: i64) -> Value {
    let given = kafka.get("config");
    let mut config = Map::new();
    for (name, field) in given.entries() {
        let is_false = field.peek() == false || field.peek() == "false";
        if name == ALLOW_EVERYONE && !is_false && kafka.get("authorization").exists() {
            field.refuse(
                "left out, since it would open each resource whose rules are lost or not applied yet; give each User its \
                 rules, or add the setting once the new cluster has all ACLs",
            );
        } else if ["inter.broker.protocol.version", "log.message.format.version"].contains(&name) {
            field.note("not needed, since the operator manages versions");
        } else if name == "remote.log.storage.system.enable" {
            field.note("not needed, since spec.bucket switches tiered storage on");
        } else if let Some(value) =
            setting::convert(name, &field, |value| validate::broker_setting(name, value, brokers))
        {
            let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            match SettingNotice::of(name, &text) {
                Some(notice @ SettingNotice::NoEffect(_)) => {
                    field.note(&format!("left out, since it {notice}"));
                    continue;
                }
                Some(notice) => field.note(&notice.to_string()),
                None => {}
            }
            config.insert(name.to_owned(), value);
        }
    }
    for name in validate::refused_broker_settings(&config, brokers) {
        given.get(&name).refuse("not converted, since it contradicts another setting; see docs/reference/settings.md");
        config.remove(&name);
    }
    setting::report_broker_differences(&config, brokers, &given);
    compact(Value::Object(config))
}

fn rack(given: &Field<'_>) -> Value {
    if given.get("type").text().is_some_and(|type_| type_ != "topology-label") {
        given.lose("the rack of a broker is a label of its node; set spec.rack.topologyKey");
        return Value::Null;
    }
    given.get("envVarName").note("has no effect on this type of rack");
    let key = given.get("topologyKey").copy_as(Kind::Cluster, "rack.topologyKey");
    if !key.is_null() {
        given.remark(
            Severity::Note,
            "add spec.rack.zones, unless the operator watches all namespaces and can read nodes",
        );
    }
    compact(json!({"topologyKey": key}))
}

fn logging(given: &Field<'_>) -> Value {
    if given.get("type").text() != Some("inline") {
        given.lose("the brokers read no configuration of Log4j; set spec.logging");
        return Value::Null;
    }
    given.get("valueFrom").note("has no effect on this type of logging");
    let mut level = None;
    for (name, field) in given.get("loggers").entries() {
        let value = field.peek().as_str().unwrap_or_default().to_ascii_lowercase();
        let is_root = ["rootLogger.level", "kafka.root.logger.level"].contains(&name);
        if is_root && level.is_none() && ["error", "warn", "info", "debug", "trace"].contains(&value.as_str()) {
            field.accept();
            level = Some(value);
        } else {
            field.lose("the brokers have other loggers and levels; see spec.logging");
        }
    }
    compact(json!({"level": level}))
}

fn rebalance(cruise_control: &Field<'_>) -> Value {
    let modes = cruise_control.peek()["autoRebalance"].as_array();
    cruise_control.note("not needed; the operator balances replicas and their load, without goals (spec.rebalance)");
    json!(modes.map(|modes| json!({"onScale": modes.iter().any(|mode| mode["mode"] == "add-brokers")})))
}

/// A CA, whose Secrets end with `suffix`. If clients depend on it, the Cluster uses a copy of Strimzi's.
fn authority(context: &Context<'_>, given: &Field<'_>, suffix: &str, is_used: bool) -> Value {
    let days = |name: &str| given.get(name).copy_as(Kind::Cluster, &format!("clusterCa.{name}")).as_i64();
    let (mut validity, mut renewal) = (days("validityDays"), days("renewalDays"));
    if renewal.unwrap_or(RENEWAL_DAYS) >= validity.unwrap_or(VALIDITY_DAYS) {
        let message = "renewalDays is not less than validityDays, so the defaults of both apply; correct them";
        given.remark(Severity::Security, message);
        (validity, renewal) = (None, None);
    }
    given.get("generateSecretOwnerReference").note("not needed; Odradek has no such option");
    let policy = given.get("certificateExpirationPolicy");
    if policy.text().is_some_and(|policy| policy != "renew-certificate") {
        policy.refuse(&format!("a renewal keeps the key; replace it with the annotation odradek.dev/replace-{suffix}"));
    }
    let is_own = given.get("generateCertificateAuthority").flag() == Some(false);
    let mut new = json!({"validityDays": validity, "renewalDays": renewal});
    let old = format!("{}-{suffix}", context.old_cluster);
    let old_certificate = format!("{old}-cert");
    if (is_own || is_used && !context.options.has_new_credentials) && names::is_name(&old_certificate) {
        let name = context.secret_name(&format!("{}-strimzi-{suffix}", context.cluster));
        context.copy_secret((&old_certificate, "ca.crt"), (&name, "tls.crt"));
        context.copy_secret((&old, "ca.key"), (&name, "tls.key"));
        if is_own && suffix == "clients-ca" {
            // Strimzi's brokers trust only the first CA of a chain. Without `ca.crt` ours would trust the root too, and
            // accept each certificate below it.
            context.copy_part((&old_certificate, "ca.crt"), (&name, "ca.crt"), Part::FirstCertificate);
        }
        let message = format!(
            "certificates stay valid, since Secret {name} is a copy of this CA; no operator renews the copy, so renew or \
             replace it before it expires (docs/guides/convert.md)"
        );
        given.remark(Severity::Note, &message);
        new["generate"] = json!(false);
        new["secretName"] = json!(name);
    }
    compact(new)
}
