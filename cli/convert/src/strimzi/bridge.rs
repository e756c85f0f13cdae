// SPDX-License-Identifier: Apache-2.0
//! Converts a `KafkaBridge` to `spec.restProxy` of the Cluster that replaces its brokers.

use odradek_crds::{Kind, names};
use odradek_plan::cluster::http_service::ServiceKind;
use serde_json::{Value, json};

use super::context::Context;
use super::field::{Document, Field};
use super::{bootstrap, metadata, template};
use crate::resource::compact;
use crate::{Severity, schema, validate};

/// The `Kafka` to whose Service the bridge connects; `None` after a finding.
pub(super) fn find_kafka<'a>(bridge: &Document, kafkas: &[&'a Document]) -> Option<&'a Document> {
    let address = bootstrap::address(&bridge.root().peek()["spec"]);
    let found = address.and_then(|(host, _)| bootstrap::find_kafka(host, bridge, kafkas));
    if found.is_none() {
        bridge.root().lose(
            "not converted, since spec.bootstrapServers names the Service of no Kafka resource of the input; add that, or \
             write spec.restProxy of the Cluster by hand",
        );
    }
    found
}

/// Adds the proxy to the Cluster of the `Kafka` of `context`, unless a finding says why not.
pub(super) fn convert(context: &Context<'_>, bridge: &Document, cluster: Option<&mut Value>) {
    let root = bridge.root();
    let Some(cluster) = cluster else { return root.lose("not converted, since its Kafka resource is not") };
    let spec = root.get("spec");
    if !["producer", "consumer"].iter().all(|side| is_enabled(&spec.peek()[side])) {
        let message = "not converted, since the proxy cannot disable its producer or consumer; restrict the callers by \
                       their ACLs, and write spec.restProxy of the Cluster by hand";
        return root.report(Severity::Security, message);
    }
    let listener = match listener(bridge, cluster) {
        Ok(listener) => listener,
        Err(problem) => return root.lose(&format!("not converted: {problem}")),
    };
    metadata::discard(bridge, "a bridge");
    let has_login = !listener["authentication"].is_null();
    let own_tls = spec.at("http.tls");
    own_tls.lose("the proxy has a certificate of the cluster CA; let callers trust that, or end TLS at an Ingress");
    // Callers without a password keep their protocol.
    let has_tls = has_login || own_tls.exists();
    let copy = |path: &str| compact(spec.at(path).copy_as(Kind::Cluster, &format!("restProxy.{path}")));
    cluster["spec"]["restProxy"] = compact(json!({
        "replicas": copy("replicas"),
        "listener": listener["name"],
        "tls": has_tls,
        "dialect": "strimzi",
        "corsOrigins": origins(&spec.at("http.cors")),
        "resources": copy("resources"),
        "pod": pod(&spec.get("template")),
    }));
    let kind = ServiceKind::RestProxy;
    let host = context.namespace.map_or_else(|| kind.name(&context.cluster), |own| kind.host(&context.cluster, own));
    let message = format!("callers use {} in place of {}-bridge-service", kind.url(&host, has_tls), bridge.name);
    root.at("metadata.name").note(&message);
    report_access(&spec, &listener);
    report_others(&spec);
}

fn is_enabled(side: &Value) -> bool {
    side["enabled"].is_null() || side["enabled"] == true
}

/// The listener of the Cluster for the proxy, or why there is no proxy. Another listener might admit more callers.
fn listener(bridge: &Document, cluster: &Value) -> Result<Value, String> {
    if bridge.root().peek()["spec"]["replicas"] == 0 {
        return Err("it has no replicas; add spec.restProxy to the Cluster when you need it".into());
    }
    if !cluster["spec"]["restProxy"].is_null() {
        return Err("the Cluster has one proxy, which replaces an earlier bridge; let these callers use it too".into());
    }
    let port = bootstrap::address(&bridge.root().peek()["spec"]).map(|(_, port)| u64::from(port));
    let listeners = &cluster["spec"]["listeners"];
    let found = listeners.as_array().into_iter().flatten().find(|listener| listener["port"].as_u64() == port);
    let found = found.ok_or("the Cluster has no listener with its port; write spec.restProxy by hand")?;
    validate::proxy_listener(listeners, &found["name"])?;
    Ok(found.clone())
}

fn origins(cors: &Field<'_>) -> Value {
    let methods = cors.get("allowedMethods");
    let allowed: Vec<&str> = methods.items().iter().filter_map(Field::text).collect();
    if !["GET", "POST", "DELETE"].iter().all(|method| allowed.contains(method)) {
        let message = "left out, since an origin of restProxy.corsOrigins may use all methods; add those that may";
        cors.report(Severity::Security, message);
        return Value::Null;
    }
    let mut origins = Vec::new();
    for given in cors.get("allowedOrigins").items() {
        let Some(origin) = given.text().filter(|origin| !origins.contains(origin)) else { continue };
        origins.push(origin);
        if !schema::accepts(Kind::Cluster, "restProxy.corsOrigins", &json!(origins)) {
            origins.pop();
            given.lose("restProxy.corsOrigins has up to 64 exact origins, and no patterns; name each origin");
        }
    }
    compact(json!(origins))
}

fn pod(template: &Field<'_>) -> Value {
    let pod = template::of_client_pod(&template.get("pod"), Kind::Cluster, "restProxy.pod");
    for other in template.unused() {
        other.refuse("restProxy has no such field; check whether the proxy needs it");
    }
    compact(pod)
}

fn report_access(spec: &Field<'_>, listener: &Value) {
    let (servers, authentication) = (spec.get("bootstrapServers"), spec.get("authentication"));
    servers.accept();
    if listener["authentication"].is_null() {
        authentication.note("not needed, since the listener has no authentication");
    } else {
        authentication.accept();
        let message = "the proxy has no account for all callers; each sends its own in the header Authorization";
        authentication.remark(Severity::Lost, message);
    }
    if listener["networkPolicyPeers"].is_null() {
        servers.note("all pods reach the proxy, as they reach its listener; see restProxy.networkPolicyPeers");
    } else {
        servers
            .lose("only the peers of this listener reach the proxy; name its callers in restProxy.networkPolicyPeers");
    }
}

/// Reports the fields that no field of the proxy stands for.
fn report_others(spec: &Field<'_>) {
    let message = "the proxy serves every operation of the bridge except GET /metrics, which moves to port 9404; \
                   check the differences for callers (docs/reference/rest-proxy.md)";
    spec.remark(Severity::Note, message);
    spec.at("http.port").note(&format!("the proxy has port {}", names::REST_PROXY_PORT));
    spec.at("resources.limits.memory").note("the proxy needs up to 1Gi under load; check this limit");
    let message = "not needed; the operator sets image, probes, and the connection to the brokers";
    spec.report_each("image clientRackInitImage livenessProbe readinessProbe tls", Severity::Note, message);
    spec.report_each("jvmOptions logging", Severity::Note, "not needed, since the proxy has no JVM");
    spec.report_each(
        "enableMetrics metricsConfig",
        Severity::Note,
        "not needed; the proxy serves metrics on port 9404",
    );
    let message = "the proxy has no such setting; check whether callers depend on it";
    spec.report_each("adminClient config rack tracing", Severity::Lost, message);
    for side in [spec.get("producer"), spec.get("consumer")] {
        side.get("enabled").accept();
        side.report_each("config timeoutSeconds", Severity::Lost, message);
    }
}
