// SPDX-License-Identifier: Apache-2.0
//! Tests the conversion with modified samples and with bad input. The results for the unmodified samples are checked by
//! the tests of `odradek convert`.

use serde_json::{Value, json};

use super::{File, Options, convert};
use crate::resource::Target;
use crate::{Conversion, Finding, Severity};

const SAMPLES: [&str; 4] = [
    include_str!("../../samples/pools.input.yaml"),
    include_str!("../../samples/zookeeper.input.yaml"),
    include_str!("../../samples/plugins.input.yaml"),
    include_str!("../../samples/tiered.input.yaml"),
];

const KAFKA: &str = "{apiVersion: kafka.strimzi.io/v1beta2, kind: Kafka, metadata: {name: a, namespace: one}, spec: \
    {kafka: {replicas: 1, storage: {type: ephemeral}, listeners: [{name: a, port: 9092, type: internal}]}}}";
const TOPIC: &str = "{apiVersion: kafka.strimzi.io/v1, kind: KafkaTopic, \
    metadata: {name: t, namespace: one, labels: {strimzi.io/cluster: a}}}";

fn run(documents: &[&str], target: Target) -> Result<Conversion, String> {
    let file = File { name: "f".to_owned(), text: documents.join("\n---\n") };
    convert(&[file], &Options { target, has_new_credentials: false }).map_err(|error| error.to_string())
}

fn new_namespace() -> Target {
    Target { namespace: Some("new".to_owned()), cluster: None }
}

/// The converted kinds in the samples, each with the other documents that it needs.
fn cases() -> Vec<(Value, Vec<String>)> {
    let mut cases = Vec::new();
    for sample in SAMPLES {
        let documents: Vec<Value> = serde_yaml::from_multiple(sample).unwrap();
        let documents = documents[0]["items"].as_array().unwrap_or(&documents);
        let is_cluster = |document: &Value| document["kind"] == "Kafka" || document["kind"] == "KafkaNodePool";
        for document in documents.iter().filter(|one| one["kind"] != "KafkaMirrorMaker" && one["kind"] != "Secret") {
            let others =
                documents.iter().filter(|other| *other != document && is_cluster(other) && is_cluster(document));
            cases.push((document.clone(), others.map(Value::to_string).collect()));
        }
    }
    cases
}

fn run_case(document: &Value, others: &[String]) -> Result<Conversion, String> {
    let document = document.to_string();
    let documents: Vec<&str> = others.iter().map(String::as_str).chain([document.as_str()]).collect();
    run(&documents, Target::default())
}

/// JSON pointer and path of the value and of all within it, except for those that no user writes.
fn places(value: &Value, pointer: &str, path: &str) -> Vec<(String, String)> {
    let mut all = vec![(pointer.to_owned(), path.to_owned())];
    for (name, value) in value.as_object().into_iter().flatten() {
        let step = if name.chars().all(char::is_alphanumeric) { format!(".{name}") } else { format!("[{name:?}]") };
        if !["status", "managedFields"].contains(&name.as_str()) {
            all.extend(places(value, &format!("{pointer}/{}", name.replace('/', "~1")), &format!("{path}{step}")));
        }
    }
    for (index, value) in value.as_array().into_iter().flatten().enumerate() {
        all.extend(places(value, &format!("{pointer}/{index}"), &format!("{path}[{index}]")));
    }
    all
}

/// Ends of the paths in the samples that one finding reports with all that is within them.
const REPORTED_WHOLE: &str = "jmxOptions jvmOptions livenessProbe metricsConfig kafka.quotas tieredStorage .logging \
    zookeeper entityOperator cruiseControl kafkaExporter .env .volumeMounts pod.volumes podDisruptionBudget podSet \
    bootstrapService.metadata.labels selector \
    topologySpreadConstraints listeners[2] listeners[3] listeners[4] listeners[5] listeners[6] kafka.authorization";

#[test]
fn an_unknown_field_at_any_place_is_reported() {
    let mut named = 0;
    for (document, others) in cases() {
        let name = document["metadata"]["name"].as_str().unwrap();
        let before = run_case(&document, &others).unwrap().findings;
        for (pointer, path) in places(&document, "", "") {
            let mut changed = document.clone();
            let Some(fields) = changed.pointer_mut(&pointer).unwrap().as_object_mut() else { continue };
            fields.insert("surprise".to_owned(), json!({"key": "hunter2"}));
            let conversion = run_case(&changed, &others).unwrap();
            assert!(!json!(conversion).to_string().contains("hunter2"), "{name}: {path}");
            let path = format!("{path}.surprise").split_off(1);
            let own = || conversion.findings.iter().filter(|finding| finding.object.ends_with(name));
            let exact = own().find(|finding| finding.path == path);
            named += usize::from(exact.is_some());
            let is_whole = |finding: &Finding| {
                let is_unused_pool =
                    [("controllers", "spec"), ("small", "spec.resources")].contains(&(name, &finding.path));
                let is_listed = REPORTED_WHOLE.split_whitespace().any(|end| finding.path.ends_with(end));
                let is_dropped_rack = finding.path == "spec.kafka.rack" && finding.severity == Severity::Lost;
                finding.path.is_empty() || is_unused_pool || is_listed || is_dropped_rack || !before.contains(finding)
            };
            let finding = exact.or_else(|| own().rfind(|finding| path.starts_with(&finding.path) && is_whole(finding)));
            let finding = finding.unwrap_or_else(|| panic!("{name}: {path}"));
            let protection = ["authentication", "authorization", "networkPolicyPeers", "Ca.", "brokerCert"];
            let is_protection = protection.iter().any(|word| path.contains(word));
            assert!(!is_protection || finding.severity == Severity::Security, "{name}: {path}");
        }
    }
    assert!(named > 150, "only {named} fields were named with their own path");
}

/// The fields of listeners and rules that restrict access.
const PROTECTION: &str =
    "/tls /authentication /networkPolicyPeers /configuration/loadBalancerSourceRanges /resource /host";

/// The listeners and rules of all resources.
fn access(conversion: &Conversion) -> Vec<&Value> {
    let lists = conversion
        .resources()
        .iter()
        .flat_map(|one| [&one["spec"]["listeners"], &one["spec"]["authorization"]["acls"]]);
    lists.filter_map(Value::as_array).flatten().collect()
}

#[test]
fn a_value_of_another_type_is_reported_and_opens_no_access() {
    for (document, others) in cases() {
        let before = run_case(&document, &others).unwrap();
        for (pointer, path) in
            places(&document["spec"], "/spec", "spec").into_iter().filter(|_| document["spec"].is_object())
        {
            let mut changed = document.clone();
            let value = changed.pointer_mut(&pointer).unwrap();
            *value = if value.is_array() { json!({"key": 1}) } else { json!([[1]]) };
            let Ok(after) = run_case(&changed, &others) else { continue };
            let is_reported = after.findings != before.findings || path.starts_with("spec.cruiseControl");
            assert!(is_reported || after.resources() == before.resources(), "{path}");
            for new in access(&after) {
                let is_same = |old: &&Value| PROTECTION.split(' ').all(|at| old.pointer(at) == new.pointer(at));
                let is_internal = new["type"] == "internal" && path.rsplit('.').next() == Some("type");
                assert!(is_internal || access(&before).iter().any(is_same), "{path}: {new}");
            }
            let has_denial = |conversion| access(conversion).iter().any(|rule| rule["type"] == "deny");
            assert!(!has_denial(&before) || has_denial(&after) || access(&after).is_empty(), "{path}");
            for (old, new) in
                before.resources().iter().zip(after.resources()).filter(|(old, _)| old["kind"] == "Cluster")
            {
                assert_eq!(old["spec"]["authorization"]["type"], new["spec"]["authorization"]["type"], "{path}");
            }
        }
    }
}

#[test]
fn bad_input_is_refused_with_its_place() {
    let other_namespace = KAFKA.replace("one", "two");
    let other_cluster = TOPIC.replace("cluster: a", "cluster: b");
    let aliases =
        (1..30).fold("a0: &a0 [1]".to_owned(), |text, n| format!("{text}\na{n}: &a{n} [*a{0}, *a{0}]", n - 1));
    for (documents, target, expected) in [
        (&[KAFKA, KAFKA][..], Target::default(), "f, document 2: Kafka one/a is also in f, document 1"),
        (&[KAFKA, &other_namespace], new_namespace(), "different clusters, which --namespace would merge"),
        (&[TOPIC, &other_cluster.replace("one", "two")], new_namespace(), "would get the same name in one namespace"),
        (&[KAFKA, &other_cluster], Target { namespace: None, cluster: Some("c".to_owned()) }, "--cluster would merge"),
        (&[&KAFKA.replace("replicas: 1, ", "")], Target::default(), "Kafka a (f, document 1) has no brokers"),
        (&[&KAFKA.replace("replicas: 1", "replicas: 201")], Target::default(), "a Cluster at most 200"),
        (&[&KAFKA.replace("v1beta2", "v1beta1")], Target::default(), "f, document 1: apiVersion:"),
        (&[&TOPIC.replace("KafkaTopic", "Kafkatopic")], Target::default(), "has no \"Kafkatopic\""),
        (&[&KAFKA.replace("name: a,", "name: $(a),")], Target::default(), "f, document 1: metadata.name:"),
        (&[&KAFKA.replace("one", "a;b")], Target::default(), "f, document 1: metadata.namespace:"),
        (&[&"[".repeat(10_000)], Target::default(), "too deeply nested"),
        (&[&aliases], Target::default(), "not valid YAML"),
    ] {
        let error = run(documents, target).unwrap_err();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn a_topic_in_a_watched_namespace_moves_to_its_cluster() {
    let kafka = KAFKA.replace("{kafka:", "{entityOperator: {topicOperator: {watchedNamespace: two}}, kafka:");
    let conversion = run(&[&kafka, &TOPIC.replace("one", "two")], Target::default()).unwrap();
    assert_eq!(conversion.resources()[1]["metadata"]["namespace"], "one");
    assert_eq!(conversion.findings.last().unwrap().path, "metadata.namespace");
}

#[test]
fn a_kafka_without_a_convertible_listener_gives_no_cluster() {
    let conversion =
        run(&[&KAFKA.replace("internal", "internal, authentication: {type: x}")], Target::default()).unwrap();
    assert_eq!((conversion.resources().len(), conversion.count(Severity::Security)), (0, 3), "{conversion:?}");
}

#[test]
fn a_user_that_its_cluster_cannot_serve_is_reported() {
    let spec = "a}}, spec: {authentication: {type: tls}, authorization: {type: simple, acls: [{resource: {type: cluster}, \
        operations: [All]}]}}}";
    let user = TOPIC.replace("KafkaTopic", "KafkaUser").replace("a}}}", spec);
    let findings = run(&[KAFKA, &user], Target::default()).unwrap().findings;
    let last: Vec<_> = findings.iter().rev().take(2).map(|finding| (finding.severity, finding.path.as_str())).collect();
    assert_eq!(last, [(Severity::Security, "spec.authorization"), (Severity::Note, "spec.authentication")]);
}

#[test]
fn a_url_of_keys_with_a_variable_or_a_password_is_replaced() {
    for uri in
        ["https://${HOST}/keys", "https://a:hunter2@login.example/keys", "https://login.example/keys?key=hunter2"]
    {
        let oauth = json!({"type": "oauth", "validIssuerUri": "i", "jwksEndpointUri": uri, "checkAudience": true, "clientId": "k"});
        let kafka = KAFKA.replace("internal", &format!("internal, authentication: {oauth}"));
        let conversion = run(&[&kafka], Target::default()).unwrap();
        assert!(conversion.yaml().contains(".invalid") && conversion.count(Severity::Security) == 1, "{conversion:?}");
    }
}

/// Converts a listener with this authentication. Returns its `oauth`, which is null if the listener is left out.
fn oauth_of(authentication: &Value, target: Target) -> (Value, Conversion) {
    let second = format!("internal}}, {{name: b, port: 9093, type: internal, authentication: {authentication}");
    let conversion = run(&[&KAFKA.replace("internal", &second)], target).unwrap();
    (conversion.resources()[0]["spec"]["listeners"][1]["authentication"]["oauth"].clone(), conversion)
}

#[test]
fn claims_and_trusted_certificates_are_kept_or_reported() {
    let given = json!({
        "type": "oauth", "validIssuerUri": "i", "jwksEndpointUri": "https://id/keys", "checkAudience": true, "clientId": "k",
        "userNameClaim": "['user'].['name']", "userNamePrefix": "p-", "fallbackUserNameClaim": "client_id",
        "fallbackUserNamePrefix": "c-", "groupsClaim": "$.realm_access.roles",
        "tlsTrustedCertificates": [{"secretName": "company", "certificate": "ca.crt"}],
    });
    let mut expected = json!({
        "issuer": "i", "jwksUri": "https://id/keys", "audience": ["k"], "userNameClaim": "[user].[name]",
        "userNamePrefix": "p-", "fallbackUserNameClaim": "client_id", "fallbackUserNamePrefix": "c-",
        "groupsClaim": "[realm_access].[roles]", "caSecret": "company",
    });
    let (oauth, conversion) = oauth_of(&given, Target::default());
    assert_eq!((&oauth, conversion.count(Severity::Security)), (&expected, 0));
    let (oauth, conversion) = oauth_of(&given, new_namespace());
    assert!(oauth["caSecret"] == "a-strimzi-company" && conversion.commands.concat().contains("get secret company"));

    // Each change, and the JSON pointer of what it removes from the result.
    for (field, value, lost) in [
        ("tlsTrustedCertificates", json!([{"secretName": "company", "pattern": "*.crt"}]), "/caSecret"),
        ("groupsClaim", json!("$..roles"), "/groupsClaim"),
        ("groupsClaimDelimiter", json!(","), "/groupsClaimDelimiter"),
        ("userNamePrefix", json!("${env:PREFIX}"), "/issuer"),
        ("userNameClaim", Value::Null, "/issuer"),
    ] {
        let mut changed = given.clone();
        changed[field] = value;
        let (oauth, conversion) = oauth_of(&changed, Target::default());
        assert!(oauth.pointer(lost).is_none() && conversion.count(Severity::Security) > 0, "{field}: {conversion:?}");
        assert_eq!(oauth.is_null(), lost == "/issuer", "{field}");
    }

    let custom = |handler: &str, jaas: &str, mut settings: Value| {
        settings["sasl.enabled.mechanisms"] = json!("OAUTHBEARER");
        settings["oauthbearer.sasl.server.callback.handler.class"] = json!(handler);
        settings["oauthbearer.sasl.jaas.config"] = json!(format!("Module required {jaas};"));
        oauth_of(&json!({"type": "custom", "sasl": true, "listenerConfig": settings}), Target::default())
    };
    let jaas = r#"oauth.valid.issuer.uri="i" oauth.jwks.endpoint.uri="https://id/keys" oauth.check.audience="true"
        oauth.client.id="k" oauth.username.claim="[user].[name]" oauth.username.prefix="p-"
        oauth.fallback.username.claim="client_id" oauth.fallback.username.prefix="c-"
        oauth.groups.claim="$['realm_access']['roles']" oauth.ssl.truststore.location="/mnt/ca.crt""#;
    let (oauth, conversion) =
        custom("io.strimzi.kafka.oauth.server.JaasServerOauthValidatorCallbackHandler", jaas, json!({}));
    expected.as_object_mut().unwrap().remove("caSecret");
    assert_eq!(oauth, expected);
    assert!(conversion.findings.iter().any(|finding| finding.message.contains("oauth.caSecret")));
    let settings = json!({
        "sasl.oauthbearer.jwks.endpoint.url": "https://id/keys", "sasl.oauthbearer.expected.issuer": "i",
        "sasl.oauthbearer.sub.claim.name": "email",
    });
    let handler = "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";
    assert_eq!(custom(handler, "", settings).0["userNameClaim"], "email");
}

#[test]
fn two_secrets_are_not_copied_to_one() {
    let listeners = "internal, tls: true}, {name: b, port: 9093, type: internal, tls: true, \
        configuration: {brokerCertChainAndKey: {secretName: cluster-ca, certificate: tls.crt, key: tls.key}}";
    let error = run(&[&KAFKA.replace("internal", listeners)], new_namespace()).unwrap_err();
    assert!(error.contains("Secret a-strimzi-cluster-ca would be a copy of two"), "{error}");
}

#[test]
fn more_documents_than_the_parser_allows_by_default_are_converted() {
    let topics: Vec<String> = (0..1100).map(|number| TOPIC.replace("name: t", &format!("name: t{number}"))).collect();
    let conversion = run(&topics.iter().map(String::as_str).collect::<Vec<_>>(), Target::default()).unwrap();
    assert_eq!(conversion.resources().len(), topics.len());
}

fn topic(name: &str, spec: &str) -> String {
    TOPIC.replace("name: t", &format!("name: {name}")).replace("a}}}", &format!("a}}}}, spec: {spec}}}"))
}

fn user(name: &str, spec: &str) -> String {
    topic(name, spec).replace("KafkaTopic", "KafkaUser")
}

/// `spec` of the first resource.
fn spec_of(document: &str) -> Value {
    run(&[document], Target::default()).unwrap().resources()[0]["spec"].clone()
}

#[test]
fn a_list_in_a_setting_is_joined() {
    let spec = spec_of(&topic("t", "{config: {cleanup.policy: [compact, delete]}}"));
    assert_eq!(spec["config"], json!({"cleanup.policy": "compact,delete"}));
}

#[test]
fn a_retention_that_cannot_be_converted_deletes_no_records() {
    let spec = spec_of(&topic("t", "{config: {cleanup.policy: x, retention.ms: 30d, retention.hours: 1}}"));
    assert_eq!(spec["config"], json!({"cleanup.policy": "", "retention.ms": -1}));
    let spec = spec_of(&KAFKA.replace("replicas", "config: {log.retention.hours: '${strimzienv:HOURS}'}, replicas"));
    assert_eq!(spec["config"], json!({"log.retention.hours": -1}));
}

#[test]
fn a_default_that_differs_from_kafka_is_reported() {
    for (fields, notes) in
        [("replicas: 1", 0), ("replicas: 3", 2), ("replicas: 3, config: {min.insync.replicas: 1}", 1)]
    {
        let findings = run(&[&KAFKA.replace("replicas: 1", fields)], Target::default()).unwrap().findings;
        assert_eq!(findings.iter().filter(|one| one.path.starts_with("spec.kafka.config")).count(), notes, "{fields}");
    }
}

#[test]
fn the_oldest_resource_for_a_topic_is_converted() {
    let dated = |name: &str, year: u32| {
        topic(&format!("{name}, creationTimestamp: '{year}-01-01T00:00:00Z'"), "{topicName: orders}")
    };
    let conversion = run(&[&dated("a", 2025), &dated("b", 2024), &dated("c", 2026)], Target::default()).unwrap();
    let names: Vec<_> = conversion.resources().iter().map(|topic| &topic["metadata"]["name"]).collect();
    assert_eq!(names, ["b"]);
}

#[test]
fn numbers_are_read_as_kubectl_reads_them() {
    let spec = spec_of(&topic("t", "{partitions: 010, config: {segment.ms: 0x10, retention.ms: 1_000}}"));
    assert_eq!((&spec["partitions"], &spec["config"]), (&json!(8), &json!({"segment.ms": 16, "retention.ms": 1000})));
}

#[test]
fn resources_without_rules_do_not_become_open() {
    for (value, config, losses) in
        [("true", Value::Null, 1), ("false", json!({"allow.everyone.if.no.acl.found": false}), 0)]
    {
        let fields = format!("authorization: {{type: simple}}, config: {{allow.everyone.if.no.acl.found: {value}}}");
        let conversion = run(&[&KAFKA.replace("replicas", &format!("{fields}, replicas"))], Target::default()).unwrap();
        assert_eq!(
            (&conversion.resources()[0]["spec"]["config"], conversion.count(Severity::Security)),
            (&config, losses)
        );
    }
}

#[test]
fn a_rule_that_allows_a_range_of_addresses_is_reported() {
    for (type_, losses) in [("allow", 1), ("deny", 0)] {
        let rule = format!("{{type: {type_}, resource: {{type: cluster}}, operations: [All], host: 10.0.0.0/8}}");
        let user = user("u", &format!("{{authorization: {{type: simple, acls: [{rule}]}}}}"));
        assert_eq!(run(&[&user], Target::default()).unwrap().count(Severity::Security), losses);
    }
}

#[test]
fn the_new_services_do_not_take_the_dns_names_of_the_old_ones() {
    let annotations = "{annotations: {external-dns.alpha.kubernetes.io/hostname: kafka.example, other: kept}}";
    let listener = KAFKA.replace("internal", &format!("loadbalancer, configuration: {{bootstrap: {annotations}}}"));
    let template =
        format!("{{bootstrapService: {{metadata: {annotations}}}, brokersService: {{metadata: {annotations}}}}}");
    for kafka in [listener, KAFKA.replace("replicas", &format!("template: {template}, replicas"))] {
        let conversion = run(&[&kafka], Target::default()).unwrap();
        let yaml = conversion.yaml();
        assert!(yaml.contains("kept") && !yaml.contains("kafka.example"), "{yaml}");
        assert_eq!(conversion.count(Severity::Lost), 1);
    }
}

#[test]
fn no_command_writes_a_secret_with_the_name_of_an_old_one() {
    let certificate =
        "internal, tls: true, configuration: {brokerCertChainAndKey: {secretName: s, certificate: c, key: k}}";
    let spec = "{authentication: {type: scram-sha-512, password: {valueFrom: {secretKeyRef: {name: s, key: k}}}}}";
    let conversion = run(&[&KAFKA.replace("internal", certificate), &user("app", spec)], new_namespace()).unwrap();
    assert_eq!(conversion.commands.len(), 2);
    for (command, name) in conversion.commands.iter().zip(["a-strimzi-s", "app-strimzi-password"]) {
        assert!(command.contains("get secret s ") && command.contains(&format!(r#""name":"{name}""#)), "{command}");
        assert!(conversion.yaml().contains(name));
    }
}

/// The pod template for this one, and the highest severity of the findings about it.
fn convert_pod(pod: &Value) -> (Value, Option<Severity>) {
    let kafka = KAFKA.replace("replicas", &format!("template: {{pod: {pod}}}, replicas"));
    let kafka = kafka.replace("namespace: one", "namespace: one, labels: {team: shop}");
    let conversion = run(&[&kafka], Target { cluster: Some("b".to_owned()), ..new_namespace() }).unwrap();
    let findings = conversion.findings.iter().filter(|finding| finding.path.contains("template.pod"));
    (conversion.resources()[0]["spec"]["template"]["pod"].clone(), findings.map(|finding| finding.severity).max())
}

/// A pod template with a rule for nodes, and with the selector in each kind of rule for pods.
fn pod_with(selector: Option<&Value>) -> Value {
    let nodes = json!([{"matchExpressions": [{"key": "strimzi.io/node", "operator": "Exists"}]}]);
    let required = "requiredDuringSchedulingIgnoredDuringExecution";
    let mut pod = json!({"affinity": {"nodeAffinity": {required: {"nodeSelectorTerms": nodes}}}});
    if let Some(selector) = selector {
        let term = json!({"topologyKey": "row", "labelSelector": selector});
        pod["affinity"]["podAntiAffinity"][required] = json!([term]);
        pod["affinity"]["podAffinity"]["preferredDuringSchedulingIgnoredDuringExecution"] =
            json!([{"weight": 1, "podAffinityTerm": term}]);
        pod["topologySpreadConstraints"] = json!([{"maxSkew": 1, "topologyKey": "row", "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector}]);
    }
    pod
}

#[test]
fn a_selector_of_the_old_brokers_selects_the_new_ones() {
    let (own, all) = (("odradek.dev/cluster", "b"), ("app.kubernetes.io/name", "odradek"));
    for (old, new) in [
        (("strimzi.io/name", "a-kafka"), own),
        (("strimzi.io/pool-name", "kafka"), own),
        (("app.kubernetes.io/part-of", "strimzi-a"), own),
        (("app.kubernetes.io/instance", "a"), own),
        (("team", "shop"), own),
        (("app.kubernetes.io/name", "kafka"), all),
        (("app.kubernetes.io/managed-by", "strimzi-cluster-operator"), all),
        (("strimzi.io/component-type", "kafka"), all),
    ] {
        let forms = |(key, value): (&str, &str)| {
            let expression = json!({"key": key, "operator": "In", "values": [value]});
            [json!({"matchLabels": {key: value}}), json!({"matchExpressions": [expression]})]
        };
        for (old, new) in forms(old).iter().zip(&forms(new)) {
            assert_eq!(convert_pod(&pod_with(Some(old))), (pod_with(Some(new)), Some(Severity::Note)), "{old}");
        }
    }
}

#[test]
fn a_selector_of_other_pods_is_kept_or_reported() {
    let name = "app.kubernetes.io/name";
    let names = |operator, values: &[&str]| json!({"matchExpressions": [{"key": name, "operator": operator, "values": values}]});
    let other = json!({"matchLabels": {name: "redis", "app.kubernetes.io/instance": "a"}});
    assert_eq!(convert_pod(&pod_with(Some(&other))), (pod_with(Some(&other)), None));
    for (old, new) in [
        (names("In", &["kafka", "zookeeper"]), Some(names("In", &["odradek"]))),
        (names("NotIn", &["kafka"]), None),
        (json!({"matchLabels": {name: "zookeeper", "strimzi.io/cluster": "a"}}), None),
        (json!({"matchLabels": {"app.kubernetes.io/part-of": "strimzi-other"}}), None),
    ] {
        assert_eq!(convert_pod(&pod_with(Some(&old))), (pod_with(new.as_ref()), Some(Severity::Lost)), "{old}");
    }
}

#[test]
fn the_namespaces_and_label_keys_of_a_rule_are_converted_or_reported() {
    let term = "/affinity/podAntiAffinity/requiredDuringSchedulingIgnoredDuringExecution/0";
    for (field, value, namespaces, severity) in [
        ("namespaces", "one", Some(json!(["one", "new"])), Severity::Note),
        ("namespaces", "other", None, Severity::Lost),
        ("matchLabelKeys", "strimzi.io/pool-name", None, Severity::Lost),
    ] {
        let mut pod = pod_with(Some(&json!({"matchLabels": {"strimzi.io/cluster": "a"}})));
        pod.pointer_mut(term).unwrap()[field] = json!([value]);
        let (pod, highest) = convert_pod(&pod);
        assert_eq!((pod.pointer(term).map(|term| term["namespaces"].clone()), highest), (namespaces, Some(severity)));
    }
}

#[test]
fn a_defect_in_a_skipped_document_does_not_stop_the_others() {
    let expected = run(&[KAFKA, TOPIC], Target::default()).unwrap();
    for (document, severity) in [
        ("kind: PodMonitor\nlabels: {strimzi.io/kind: Kafka}\nlabels: hunter2", Severity::Note),
        ("apiVersion: kafka.strimzi.io/v1\nkind: KafkaRebalance\nspec: [\"hunter2", Severity::Lost),
        ("password: hunter2: [", Severity::Lost),
        (&KAFKA.replace("strimzi.io", "example.com"), Severity::Lost),
        (&topic("Upper_Case", "{}"), Severity::Lost),
        (&user("u", "{}").replace("/v1", "/v1alpha1"), Severity::Security),
        (&TOPIC.replace("KafkaTopic", "Kafkauser"), Severity::Security),
    ] {
        let conversion = run(&[KAFKA, document, TOPIC], Target::default()).unwrap();
        assert_eq!(conversion.resources(), expected.resources(), "{document}");
        assert_eq!(conversion.count(severity), expected.count(severity) + 1, "{document}");
        assert!(!json!(conversion).to_string().contains("hunter2"));
    }
    // The first one lacks the marker between two documents.
    for document in ["kind: Secret\nkind: KafkaUser", "apiVersion: kafka.strimzi.io/v1\nkind: $KIND: a"] {
        let error = run(&[KAFKA, document], Target::default()).unwrap_err();
        assert!(error.starts_with("f, line 4,"), "{error}");
    }
}

const USER_WITH_RULES: &str = "{authentication: {type: scram-sha-512}, \
    authorization: {type: simple, acls: [{resource: {type: cluster}, operations: [All]}]}}";

#[test]
fn the_result_is_the_same_whichever_documents_name_the_namespace() {
    let documents = [KAFKA.to_owned(), topic("t", "{replicas: 3}"), user("u", USER_WITH_RULES)];
    for target in [Target::default(), new_namespace()] {
        let without = |mask: usize| {
            let [kafka, topic, user] =
                [0, 1, 2].map(|at| documents[at].replacen(", namespace: one", "", (mask >> at) & 1));
            run(&[&kafka, &topic, &user], target.clone()).unwrap()
        };
        assert_eq!(without(0).count(Severity::Security), 1);
        for mask in 1..7 {
            assert_eq!(without(mask), without(0), "{mask:03b}");
        }
    }
}

#[test]
fn resources_are_checked_against_a_kafka_whose_namespace_is_unknown() {
    let kafka = KAFKA.replace(", namespace: one", "");
    let (topic, user) = (topic("t", "{replicas: 3}").replace("one", "two"), user("u", USER_WITH_RULES));
    let conversion = run(&[&kafka, &topic, &user], Target::default()).unwrap();
    assert!(conversion.resources()[0]["metadata"]["namespace"].is_null());
    for path in ["metadata.namespace", "spec.replicas", "spec.authorization"] {
        assert!(conversion.findings.iter().any(|finding| finding.path == path), "{path}");
    }
}

/// `spec.restProxy` and the findings for bridges with these fields, beside a Kafka with three listeners.
fn bridges(specs: &[&str]) -> (Value, String) {
    let listeners = "type: internal}, {name: b, port: 9093, type: internal, tls: true, authentication: {type: tls}}, \
        {name: c, port: 9094, type: internal, authentication: {type: scram-sha-512}}";
    let mut documents = vec![KAFKA.replace("type: internal}", listeners)];
    documents.extend(specs.iter().enumerate().map(|(index, spec)| {
        let metadata = format!("metadata: {{name: b{index}, namespace: one}}");
        format!(
            "{{apiVersion: kafka.strimzi.io/v1, kind: KafkaBridge, {metadata}, spec: {{bootstrapServers: {spec}}}}}"
        )
    }));
    let conversion = run(&documents.iter().map(String::as_str).collect::<Vec<_>>(), new_namespace()).unwrap();
    let own = conversion.findings.iter().filter(|finding| finding.object.starts_with("KafkaBridge"));
    let lines: Vec<_> =
        own.map(|finding| format!("{:?} {}: {}", finding.severity, finding.path, finding.message)).collect();
    (conversion.resources()[0]["spec"]["restProxy"].clone(), lines.join("\n"))
}

#[test]
fn the_first_bridge_becomes_the_proxy() {
    let first = "'a-kafka-bootstrap.one.svc:9094', replicas: 3, surprise: 1, template: {pod: {priorityClassName: web}}, \
        http: {cors: {allowedOrigins: ['https://a.example', 'https://.*'], allowedMethods: [GET, POST, DELETE]}}";
    let (proxy, findings) = bridges(&[first, "'a-kafka-bootstrap:9092'"]);
    let expected = json!({"replicas": 3, "listener": "c", "tls": true, "dialect": "strimzi",
        "corsOrigins": ["https://a.example"], "pod": {"priorityClassName": "web"}});
    assert_eq!(proxy, expected);
    for expected in [
        "https://a-rest-proxy.new.svc:8082 in place of b0-bridge-service",
        "Lost spec.authentication",
        "Lost spec.http.cors.allowedOrigins[1]",
        "Lost spec.surprise",
        "an earlier bridge",
        "every operation of the bridge except GET /metrics",
    ] {
        assert!(findings.contains(expected), "{expected}: {findings}");
    }
}

#[test]
fn a_proxy_keeps_the_restrictions_of_its_bridge_or_is_left_out() {
    for (spec, expected) in [
        ("'a-kafka-bootstrap.two:9092'", "no Kafka resource"),
        ("'a-kafka-bootstrap.one.example.com:9092'", "no Kafka resource"),
        ("'a-kafka-bootstrap:9093'", "client certificates"),
        ("'a-kafka-bootstrap:9099'", "no listener with its port"),
        ("'a-kafka-bootstrap:9092', replicas: 0", "no replicas"),
        ("'a-kafka-bootstrap:9092', consumer: {enabled: false}", "Security : not converted"),
    ] {
        let (proxy, findings) = bridges(&[spec]);
        assert!(proxy.is_null() && findings.contains(expected), "{spec}: {findings}");
    }
    let read_only =
        "'a-kafka-bootstrap:9092', http: {cors: {allowedOrigins: ['https://a.example'], allowedMethods: [GET]}}";
    let (proxy, findings) = bridges(&[read_only]);
    assert_eq!(proxy, json!({"listener": "a", "tls": false, "dialect": "strimzi"}));
    assert!(findings.contains("Security spec.http.cors"), "{findings}");
}

/// `spec.bucket` for a backend of Aiven's plugin with these settings, and the highest severity of the findings.
fn bucket(backend: &str, settings: &str) -> (Value, Severity) {
    let field = format!(
        "replicas: 1, tieredStorage: {{type: custom, remoteStorageManager: {{\
         className: io.aiven.kafka.tieredstorage.RemoteStorageManager, \
         config: {{storage.backend.class: io.aiven.kafka.tieredstorage.storage.{backend}, {settings}}}}}}}"
    );
    let conversion = run(&[&KAFKA.replace("replicas: 1", &field)], Target::default()).unwrap();
    assert!(!json!(conversion).to_string().contains("hunter2"), "{settings}");
    let severity = conversion.findings.iter().map(|finding| finding.severity).max().unwrap();
    (conversion.resources()[0]["spec"]["bucket"].clone(), severity)
}

#[test]
fn buckets_of_google_and_azure_are_converted_without_their_credentials() {
    let google = bucket("gcs.GcsStorage", "storage.gcs.bucket.name: b, encryption.enabled: 'false'");
    assert_eq!(google, (json!({"url": "gs://b/odradek"}), Severity::Note));
    let azure = "storage.azure.container.name: b, storage.azure.account.name: shop, storage.azure.account.key: hunter2";
    let endpoint = "https://shop.blob.core.windows.net";
    let expected = json!({"url": "az://b/odradek", "endpoint": endpoint, "credentialsSecret": "a-bucket"});
    assert_eq!(bucket("azure.AzureBlobStorage", azure), (expected, Severity::Lost));
}

#[test]
fn the_bucket_stays_in_the_host_name_if_the_plugin_had_it_there() {
    for (name, endpoint, path_style, is_hosted) in [
        ("records", "'https://store'", "'false'", true),
        ("records", "'https://store'", "null", true),
        ("records", "null", "false", true),
        ("records", "null", "null", false),
        ("records", "'https://store'", "'true'", false),
        ("records", "'http://10.0.0.1:9000'", "'false'", false),
        ("my.records", "'https://store'", "'false'", false),
    ] {
        let settings = format!(
            "storage.s3.bucket.name: {name}, storage.s3.endpoint.url: {endpoint}, \
             storage.s3.path.style.access.enabled: {path_style}"
        );
        let (converted, severity) = bucket("s3.S3Storage", &settings);
        assert_eq!(severity, Severity::Note, "{settings}");
        assert_eq!(converted["addressingStyle"] == "virtual-hosted", is_hosted, "{settings}");
    }
}

#[test]
fn records_go_neither_to_another_server_nor_into_a_bucket_without_their_encryption() {
    for (setting, severity) in [
        ("storage.s3.endpoint.url: '${env:ENDPOINT}'", Severity::Lost),
        ("storage.s3.endpoint.url: 'https://kafka:hunter2@minio'", Severity::Lost),
        ("storage.s3.endpoint.url: [minio]", Severity::Lost),
        ("storage.s3.path.style.access.enabled: '${env:STYLE}'", Severity::Lost),
        ("encryption.enabled: 'true'", Severity::Security),
    ] {
        let settings = format!("storage.s3.bucket.name: b, {setting}");
        assert_eq!(bucket("s3.S3Storage", &settings), (Value::Null, severity), "{setting}");
    }
}

fn rebalance(name: &str, spec: &str) -> String {
    topic(name, spec).replace("KafkaTopic", "KafkaRebalance")
}

/// Converts a cluster with three topics and these rebalances. Returns the throttle, the names of the pinned Topics, and
/// the paths of the rebalances' losses.
fn convert_rebalances(kafka: &str, rebalances: &[&str]) -> Value {
    let topics = [topic("logs", "{}"), topic("logs-old", "{}"), topic("renamed", "{topicName: Audit}")];
    let mut documents = vec![kafka];
    documents.extend(topics.iter().map(String::as_str));
    documents.extend_from_slice(rebalances);
    let conversion = run(&documents, Target::default()).unwrap();
    let resources = conversion.resources();
    assert_eq!(resources.len(), 4, "{:?}", conversion.findings);
    let pinned = resources.iter().filter(|resource| resource["spec"]["config"]["placement.pinned"] == true);
    let pinned: Vec<_> = pinned.map(|resource| &resource["metadata"]["name"]).collect();
    let own = conversion.findings.iter().filter(|finding| finding.object.starts_with("KafkaRebalance"));
    let lost: Vec<_> = own.filter(|finding| finding.severity != Severity::Note).map(|finding| &finding.path).collect();
    json!([resources[0]["spec"]["rebalance"]["throttleBytesPerSec"], pinned, lost])
}

#[test]
fn a_rebalance_sets_the_throttle_and_pins_the_topics_that_match_in_full() {
    for (spec, expected) in [
        ("{replicationThrottle: 5000, goals: [RackAwareGoal], mode: full}", json!([5000, [], []])),
        ("{replicationThrottle: 0, excludedTopics: ''}", json!([null, [], []])),
        ("{replicationThrottle: 5, surprise: 1}", json!([null, [], ["spec.replicationThrottle", "spec.surprise"]])),
        ("{excludedTopics: 'logs|A.*'}", json!([null, ["logs", "renamed"], ["spec.excludedTopics"]])),
        ("{excludedTopics: 'logs)|(x'}", json!([null, [], ["spec.excludedTopics"]])),
    ] {
        assert_eq!(convert_rebalances(KAFKA, &[&rebalance("r", spec)]), expected, "{spec}");
    }
}

#[test]
fn conflicting_rebalances_are_reported_and_the_cautious_one_applies() {
    let fast = rebalance("fast", "{replicationThrottle: 9000}");
    let slow = rebalance("slow", "{replicationThrottle: 2000, excludedTopics: logs}");
    let lost = ["spec.replicationThrottle", "spec.excludedTopics", "spec.excludedTopics"];
    assert_eq!(convert_rebalances(KAFKA, &[&fast, &slow]), json!([2000, ["logs"], lost]));
}

#[test]
fn a_rebalance_applies_only_to_its_own_cluster() {
    let labelled = rebalance("r", "{replicationThrottle: 2000}");
    let template = labelled.replace("strimzi.io/cluster: a", "");
    for foreign in [&template, &labelled.replace("namespace: one", "namespace: two")] {
        assert_eq!(convert_rebalances(KAFKA, &[foreign.as_str()]), json!([null, [], [""]]));
    }
    let kafka = KAFKA.replace("{kafka:", "{cruiseControl: {autoRebalance: [{template: {name: r}}]}, kafka:");
    assert_eq!(convert_rebalances(&kafka, &[&template]), json!([2000, [], []]));
}
