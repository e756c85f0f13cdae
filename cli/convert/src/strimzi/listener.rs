// SPDX-License-Identifier: Apache-2.0
//! Converts the listeners. A listener is left out if its security settings cannot be converted.

use odradek_crds::Kind;
use odradek_crds::names::{HTTP_PORT, PRIVATE_PORT};
use serde_json::{Value, json};

use super::authentication;
use super::context::Context;
use super::field::Field;
use crate::resource::compact;
use crate::{Severity, names, schema};

/// The first port that a listener gets in place of one that is taken.
const FIRST_PORT: i64 = 9092;
/// Label that Kubernetes gives each namespace, with its name.
const NAMESPACE_LABEL: &str = "kubernetes.io/metadata.name";
/// The finding for a field without an equivalent.
const NO_FIELD: &str = "a listener has no such field; check whether clients depend on it (docs/guides/listeners.md)";
/// Findings for listeners of the type tlsroute.
const OWN_HOST: &str = "a broker advertises the host of its route; check hostTemplate";
const ONE_PORT: &str = "all brokers advertise one port, by default 443; check advertisedPort";
/// Makes the hosts of routes differ from Strimzi's, within the same wildcard.
const HOST_PREFIX: &str = "odradek-";

/// The listeners for this number of brokers.
pub(super) fn convert(context: &Context<'_>, given: &Field<'_>, brokers: i64) -> Vec<Value> {
    let all = given.items();
    let mut listeners: Vec<Value> = Vec::new();
    for given in &all {
        let Some(mut listener) = listener(context, given, brokers) else {
            given.report(
                Severity::Security,
                "the listener is left out, since its protection cannot be converted; write it by hand (docs/guides/listeners.md)",
            );
            continue;
        };
        let is_used = |name: &str, value: &Value| listeners.iter().any(|other| other[name] == *value);
        let is_free =
            |name: &str, value: &Value| !is_used(name, value) && all.iter().all(|other| other.peek()[name] != *value);
        let (name, port) = (given.get("name"), given.get("port"));
        listener["name"] = json!(name.text());
        listener["port"] = json!(port.integer());
        let is_valid = |name: &str, value: &Value| {
            schema::accepts(Kind::Cluster, &format!("listeners.{name}"), value)
                && !is_used(name, value)
                && *value != PRIVATE_PORT
                && *value != HTTP_PORT
        };
        // Each given listener takes at most two candidates.
        let candidates = || 0..=2 * all.len() as i64 + 1;
        if !is_valid("name", &listener["name"]) {
            let mut free = candidates().map(|number| json!(format!("listener{number}")));
            listener["name"] = free.find(|name| is_free("name", name)).unwrap_or_default();
            let message = format!("written as {}, since a name begins with a letter and is unique", listener["name"]);
            name.remark(Severity::Note, &message);
        }
        if !is_valid("port", &listener["port"]) {
            let mut free = candidates().map(|number| json!(FIRST_PORT + number));
            listener["port"] = free.find(|port| is_free("port", port)).unwrap_or_default();
            let message = format!("reserved or not valid, and written as {}; give clients that port", listener["port"]);
            port.remark(Severity::Lost, &message);
        }
        listeners.push(listener);
    }
    listeners
}

/// A listener without name and port.
fn listener(context: &Context<'_>, given: &Field<'_>, brokers: i64) -> Option<Value> {
    let settings = &given.peek()["configuration"];
    let is_readable = |value: &Value| value.is_null() || value.is_object();
    if !given.peek().is_object() || !is_readable(settings) || !is_readable(&settings["bootstrap"]) {
        given.remark(
            Severity::Security,
            "the listener, its configuration and its bootstrap must be objects; correct it",
        );
        return None;
    }
    let tls = given.get("tls").whole(Field::flag)?.unwrap_or_default();
    let authentication = authentication::convert(context, &given.get("authentication"), tls)?;
    let peers = given.get("networkPolicyPeers").whole(peers)?;
    let has_routes = given.peek()["type"] == "tlsroute";
    let routes = if has_routes && tls { routes(context, &given.get("configuration"), brokers) } else { None };
    let type_ = if let Some(same @ ("internal" | "nodeport" | "loadbalancer")) = given.get("type").text() {
        same
    } else if routes.is_some() {
        "tlsroute"
    } else if has_routes {
        let message = "written as internal, since tlsroute needs tls, parentRefs, bootstrap.host and a hostTemplate with \
            {nodeId}; add them";
        given.get("type").remark(Severity::Lost, message);
        "internal"
    } else {
        given.get("type").remark(
                Severity::Lost,
                "Odradek has no such type, and writes internal; for clients outside of Kubernetes use tlsroute, loadbalancer or nodeport",
            );
        "internal"
    };
    let configuration = configuration(context, &given.get("configuration"), type_, tls, brokers, routes)?;
    // Such a field may be a misspelled restriction.
    if given.unused().iter().any(Field::concerns_security) {
        given.get("name").accept();
        given.get("port").accept();
        given.report_unused();
        return None;
    }
    Some(json!({
        "type": type_,
        "tls": tls.then_some(true),
        "authentication": authentication,
        "configuration": configuration,
        "networkPolicyPeers": with_old_namespace(context, &given.get("networkPolicyPeers"), peers),
    }))
}

fn peers(given: &Field<'_>) -> Value {
    for peer in given.items() {
        let has = |name: &str| !peer.peek()[name].is_null();
        if has("ipBlock") == (has("podSelector") || has("namespaceSelector")) {
            peer.remark(Severity::Security, "needs either ipBlock, or podSelector or namespaceSelector; correct it");
        }
        if super::selectors::names_strimzi(&peer.peek()["podSelector"]) {
            peer.remark(
                Severity::Note,
                "kept, and admits only pods with Strimzi's labels; change it if they leave Strimzi",
            );
        }
    }
    compact(given.copy_as(Kind::Cluster, "listeners.networkPolicyPeers"))
}

/// A peer without a namespace selects pods beside the brokers, which would be others in a new namespace.
fn with_old_namespace(context: &Context<'_>, given: &Field<'_>, mut peers: Value) -> Value {
    let all = peers.as_array_mut().into_iter().flatten().zip(given.items());
    for (peer, given) in all.filter(|_| context.changes_namespace()) {
        if peer["podSelector"].is_null() || !peer["namespaceSelector"].is_null() {
            continue;
        }
        if let Some(old) = &context.document.namespace {
            peer["namespaceSelector"] = json!({"matchLabels": {NAMESPACE_LABEL: old}});
        } else {
            let message =
                "now selects pods in the new namespace; add a namespaceSelector, or metadata.namespace to the input";
            given.remark(Severity::Security, message);
        }
    }
    peers
}

/// Copies a field below `configuration`, which has the same path in a Cluster.
fn copy(configuration: &Field<'_>, path: &str) -> Value {
    compact(configuration.at(path).copy_as(Kind::Cluster, &format!("listeners.configuration.{path}")))
}

/// `None` if a field is lost that may keep the listener private.
fn configuration(
    context: &Context<'_>,
    given: &Field<'_>,
    type_: &str,
    tls: bool,
    brokers: i64,
    routes: Option<Value>,
) -> Option<Value> {
    let whole = |path: &str| given.at(path).whole(|_| copy(given, path));
    let bootstrap = given.get("bootstrap");
    let mut new = routes.unwrap_or_default();
    new["bootstrap"]["alternativeNames"] = copy(given, "bootstrap.alternativeNames");
    if tls {
        new["brokerCertChainAndKey"] = certificate(context, &given.get("brokerCertChainAndKey"));
    } else {
        given.get("brokerCertChainAndKey").note("has no effect without tls");
    }
    if type_ == "loadbalancer" {
        new["loadBalancerSourceRanges"] = whole("loadBalancerSourceRanges")?;
        new["class"] = whole("class")?;
    } else {
        given.report_each(
            "loadBalancerSourceRanges class",
            Severity::Lost,
            "only for the type loadbalancer; check the type",
        );
    }
    if type_ == "internal" {
        let message = "not for the type internal; check the type";
        given.report_each("brokers advertisedHostTemplate perBrokerAnnotationsTemplate", Severity::Lost, message);
        bootstrap.report_each("annotations nodePort", Severity::Lost, message);
    } else {
        new["perBrokerAnnotationsTemplate"] = whole("perBrokerAnnotationsTemplate")?;
        new["bootstrap"]["annotations"] = whole("bootstrap.annotations")?;
        if type_ == "tlsroute" {
            bootstrap.get("nodePort").lose(NO_FIELD);
        } else {
            new["bootstrap"]["nodePort"] = copy(given, "bootstrap.nodePort");
            new["advertisedHostTemplate"] = host_template(given, type_, brokers);
        }
        new["brokers"] = single_brokers(&given.get("brokers"), type_, brokers)?;
        let has_port = |service: &Value| !service["nodePort"].is_null();
        if has_port(&new["bootstrap"]) || new["brokers"].as_array().is_some_and(|all| all.iter().any(has_port)) {
            let message = "Strimzi's Services hold these node ports; to run beside Strimzi, choose others";
            given.remark(Severity::Note, message);
        }
    }
    if type_ != "tlsroute" {
        bootstrap.get("host").lose(NO_FIELD);
        given.report_each("hostTemplate advertisedPortTemplate parentRefs", Severity::Lost, NO_FIELD);
    }
    bootstrap.report_each("loadBalancerIP labels externalIPs", Severity::Lost, NO_FIELD);
    given.report_each(
        "externalTrafficPolicy ipFamilyPolicy ipFamilies createBootstrapService finalizers preferredNodePortAddressType \
         publishNotReadyAddresses perBrokerLabelsTemplate allocateLoadBalancerNodePorts useServiceDnsDomain",
        Severity::Lost,
        NO_FIELD,
    );
    let message = "a listener has no limit of its own; see max.connections and the quotas in docs/guides/security.md";
    given.report_each("maxConnections maxConnectionCreationRate", Severity::Lost, message);
    new["bootstrap"] = compact(new["bootstrap"].take());
    Some(compact(new))
}

fn certificate(context: &Context<'_>, given: &Field<'_>) -> Value {
    let mut new = given.copy_as(Kind::Cluster, "listeners.configuration.brokerCertChainAndKey");
    let Some(name) = new["secretName"].as_str() else { return new };
    let keys = [new["certificate"].as_str().unwrap_or("tls.crt"), new["key"].as_str().unwrap_or("tls.key")];
    if !names::is_name(name) || !keys.into_iter().all(names::is_secret_key) {
        given.refuse("no valid name or key of a Secret, so the cluster CA signs the certificate; correct it");
        return Value::Null;
    }
    if context.changes_namespace() {
        let copy = context.secret_name(&format!("{}-strimzi-{name}", context.cluster));
        for key in keys {
            context.copy_secret((name, key), (&copy, key));
        }
        let message = format!("the copy {copy} is not renewed; let the issuer write a Secret into the new namespace");
        given.remark(Severity::Note, &message);
        new["secretName"] = json!(copy);
    }
    given.remark(Severity::Note, "check that the certificate has the names of the new brokers");
    new
}

/// The ids of the single brokers that have a host in this field, with that host.
fn single_hosts<'a>(configuration: &Field<'a>, field: &str) -> Vec<(String, &'a str)> {
    let entries = configuration.peek()["brokers"].as_array().into_iter().flatten();
    entries.filter_map(|entry| Some((entry["broker"].as_i64()?.to_string(), entry[field].as_str()?))).collect()
}

fn yields(template: &str, hosts: &[(String, &str)]) -> bool {
    hosts.iter().all(|(id, host)| template.replace("{nodeId}", id) == *host)
}

/// A template that yields the hosts, if all brokers have one.
fn template_of(hosts: &[(String, &str)], brokers: i64) -> Option<String> {
    let (id, host) = hosts.first().filter(|_| hosts.len() as i64 == brokers)?;
    let with_id = host.match_indices(id).map(|(at, _)| format!("{}{{nodeId}}{}", &host[..at], &host[at + id.len()..]));
    // With one broker, any digit of its host could be taken for the id.
    let mut candidates = with_id.filter(|_| brokers > 1).chain([(*host).to_owned()]);
    candidates.find(|template| accepts("advertisedHostTemplate", &json!(template)) && yields(template, hosts))
}

fn accepts(path: &str, value: &Value) -> bool {
    schema::accepts(Kind::Cluster, &format!("listeners.configuration.{path}"), value)
}

/// The fields that only the type tlsroute has; `None` if a required one cannot be converted.
fn routes(context: &Context<'_>, given: &Field<'_>, brokers: i64) -> Option<Value> {
    let hosts = single_hosts(given, "host");
    let stated = given.get("hostTemplate").text().map(|template| template.replace("{nodePodName}", "broker-{nodeId}"));
    let template = stated.or_else(|| template_of(&hosts, brokers)).filter(|template| template.contains("{nodeId}"))?;
    let [bootstrap, of_brokers] =
        [given.at("bootstrap.host").text()?, &template].map(|host| json!(format!("{HOST_PREFIX}{host}")));
    // Without one of its fields, a reference may select more listeners of the Gateway.
    let mut parents = given.get("parentRefs").whole(|_| copy(given, "parentRefs"))?;
    if !(accepts("parentRefs", &parents)
        && accepts("bootstrap.host", &bootstrap)
        && accepts("hostTemplate", &of_brokers))
    {
        return None;
    }
    if context.changes_namespace() {
        for parent in parents.as_array_mut()?.iter_mut().filter(|parent| parent["namespace"].is_null()) {
            parent["namespace"] = json!(context.document.namespace);
        }
        let message = "check the namespaces of the Gateways, and that their allowedRoutes admit the new namespace";
        given.get("parentRefs").remark(Severity::Note, message);
    }
    let message = format!(
        "the hosts are {bootstrap} and {of_brokers}, since equal ones would lead Strimzi's clients to the new brokers; check \
         that DNS and the Gateway have them"
    );
    given.remark(Severity::Note, &message);
    given.get("advertisedHostTemplate").lose(OWN_HOST);
    let entries = given.get("brokers").items();
    let stated = given.get("advertisedPortTemplate");
    let port = stated.text().and_then(|port| port.trim().parse::<i64>().ok());
    let port = port.or_else(|| entries.first()?.peek()["advertisedPort"].as_i64());
    let port = port.filter(|port| accepts("advertisedPort", &json!(port)));
    if stated.text().is_some_and(|text| port.is_none_or(|port| text.trim() != port.to_string())) {
        stated.lose(ONE_PORT);
    }
    for entry in &entries {
        entry.get("advertisedHost").lose(OWN_HOST);
        if entry.get("host").text().is_some() && !yields(&template, &hosts) {
            entry.get("host").lose("all brokers get their hosts from hostTemplate; check it");
        }
        if entry.get("advertisedPort").integer().is_some_and(|own| Some(own) != port) {
            entry.get("advertisedPort").lose(ONE_PORT);
        }
    }
    Some(
        json!({"parentRefs": parents, "bootstrap": {"host": bootstrap}, "hostTemplate": of_brokers, "advertisedPort": port}),
    )
}

/// The template that the listener has, or one that yields the hosts of all single brokers.
fn host_template(configuration: &Field<'_>, type_: &str, brokers: i64) -> Value {
    let entries = configuration.get("brokers").items();
    let hosts = single_hosts(configuration, "advertisedHost");
    let stated = copy(configuration, "advertisedHostTemplate").as_str().map(str::to_owned);
    let mut template = stated.or_else(|| template_of(&hosts, brokers));
    if type_ == "loadbalancer" && template.take_if(|template| !template.contains("{nodeId}")).is_some() {
        let message = "needs {nodeId}, since each broker has its own load balancer; correct it";
        configuration.get("advertisedHostTemplate").lose(message);
    }
    let is_covered = template.as_ref().is_some_and(|template| yields(template, &hosts));
    for host in entries.iter().map(|entry| entry.get("advertisedHost")) {
        if is_covered {
            host.text();
        } else {
            host.lose("no single pattern yields the hosts of all brokers; set advertisedHostTemplate");
        }
    }
    if template.is_some() {
        configuration.remark(
            Severity::Note,
            "the advertised hosts lead clients to Strimzi's brokers, and the new ids begin at 0; to run beside Strimzi, \
             choose other hosts",
        );
    }
    json!(template)
}

/// The additions for single brokers. If all are listed, they get the new ids in the order of their old ones.
fn single_brokers(given: &Field<'_>, type_: &str, brokers: i64) -> Option<Value> {
    let entries = given.items();
    let mut ids: Vec<i64> = entries.iter().filter_map(|entry| entry.get("broker").integer()).collect();
    ids.sort_unstable();
    ids.dedup();
    let mut new: Vec<Value> = Vec::new();
    for entry in &entries {
        let copy =
            |name: &str| entry.get(name).copy_as(Kind::Cluster, &format!("listeners.configuration.brokers.{name}"));
        let annotations = compact(entry.get("annotations").whole(|_| copy("annotations"))?);
        let (node_port, lost) =
            if type_ == "tlsroute" { (Value::Null, "nodePort") } else { (copy("nodePort"), "advertisedPort host") };
        entry.report_each(lost, Severity::Lost, NO_FIELD);
        entry.report_each("loadBalancerIP labels externalIPs", Severity::Lost, NO_FIELD);
        if annotations.is_null() && node_port.is_null() {
            continue;
        }
        let old = entry.get("broker").integer();
        let rank = old.and_then(|old| ids.binary_search(&old).ok()).map(|rank| rank as i64);
        let id = if ids.len() as i64 == brokers { rank } else { old };
        let Some(id) = id.filter(|id| (0..brokers).contains(id) && new.iter().all(|other| other["broker"] != *id))
        else {
            let message = "matches none of the new brokers, whose ids begin at 0; correct the id";
            entry
                .get("broker")
                .remark(if annotations.is_null() { Severity::Lost } else { Severity::Security }, message);
            if annotations.is_null() {
                continue;
            }
            return None;
        };
        if Some(id) != old {
            entry.get("broker").note(&format!("written as {id}, since the new ids begin at 0"));
        }
        new.push(json!({"broker": id, "annotations": annotations, "nodePort": node_port}));
    }
    // A value that is no list may have had annotations.
    (!given.exists() || given.peek().is_array()).then(|| compact(Value::Array(new)))
}
