// SPDX-License-Identifier: Apache-2.0
//! `spec.console`: from the YAML of a Cluster to the objects of its console, and to the condition `ConsoleReady`.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::Pod;
use odradek_crds::{Cluster, User, names};
use odradek_plan::cluster::http_service::ServiceKind::Console;
use odradek_plan::cluster::http_service::condition;
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::cluster::status::ReconcileReport;
use odradek_plan::cluster::{build, client_access};
use odradek_plan::user::{client_files, validate as validate_user};
use serde_json::{Value, json};

use crate::http_services::{Built, CLEAR, MACHINES, OPEN, OUTSIDE, SCRAM, TOKENS, running, step, text, with_peers};
use crate::planned::{created, status_of, validated, yaml};

/// The arguments after those for files, without those that every console has.
fn arguments(built: &Built) -> String {
    let all = built.arguments();
    let (before, after) = all[all.find("--listen").unwrap()..].split_once(" --cluster=c --namespace=shop").unwrap();
    format!("{before}{after}")
}

fn json(object: &impl serde::Serialize) -> Value {
    serde_json::to_value(object).unwrap()
}

#[test]
fn the_listener_is_the_named_one_or_the_best_for_a_login() {
    for (listeners, console, expected) in [
        (&[MACHINES, TOKENS, OPEN, OUTSIDE, CLEAR, SCRAM][..], "{}", "scram"),
        (&[MACHINES, TOKENS, OPEN, OUTSIDE, CLEAR], "{}", "clear"),
        (&[MACHINES, TOKENS, OPEN, OUTSIDE], "{allowAnonymous: true}", "outside"),
        (&[MACHINES, TOKENS, OPEN], "{}", "open"),
        (&[SCRAM, TOKENS], "{oidc: {clientId: console}}", "tokens"),
        (&[SCRAM, OPEN], "{listener: open}", "open"),
    ] {
        let cluster = running(listeners, &format!("console: {console}"));
        assert_eq!(step(Console, &cluster, &created(&cluster)), format!("Write {expected}"), "{console}");
    }
}

#[test]
fn a_refused_console_names_its_field_and_does_not_affect_the_brokers() {
    for (listeners, console, expected) in [
        (
            &[SCRAM, OPEN][..],
            "{listener: tls}",
            "UnknownListener: spec.console.listener: spec.listeners has no \"tls\"; use one of scram, open",
        ),
        (&[MACHINES], "{}", "NoLogin: spec.console.listener: listener machines"),
        (&[MACHINES, SCRAM], "{listener: machines, allowAnonymous: true}", "NoLogin: spec.console.listener"),
        (&[MACHINES, TOKENS], "{}", "OidcRequired: spec.console.oidc: required, since listener tokens"),
        (&[SCRAM], "{oidc: {clientId: a}}", "NoOAuthListener: spec.console.oidc: listener scram"),
        (&[SCRAM], "{publicUrl: 'http://k.example'}", "HttpsRequired: spec.console.publicUrl"),
        (&[OPEN], "{publicUrl: 'https://k.example'}", "AnonymousNotAllowed: spec.console.publicUrl"),
    ] {
        let (with, without) = (running(listeners, &format!("console: {console}")), running(listeners, ""));
        let observed = created(&with);
        let found = step(Console, &with, &observed);
        assert!(found.starts_with(&format!("False/{expected}")), "{found}");
        assert_eq!(observed.stateful_sets, created(&without).stateful_sets);

        let mut report = ReconcileReport { observed, ..ReconcileReport::default() };
        let before = status_of(&without, &report);
        report.http_services = vec![condition::not_ready(Console, "NoLogin", "refused")];
        let after = status_of(&with, &report);
        assert_eq!(crate::planned::condition(&after, "ConsoleReady").unwrap(), "False/NoLogin: refused");
        for type_ in ["Ready", "Stalled", "Reconciling", "ConfigurationApplied"] {
            assert_eq!(crate::planned::condition(&after, type_), crate::planned::condition(&before, type_));
        }
    }
}

#[test]
fn a_console_with_passwords_has_a_user_that_may_only_describe() {
    let fields = "authorization: {type: simple},
        template: {pod: {imagePullSecrets: [{name: registry}], nodeSelector: {pool: kafka}}},
        console: {allowChanges: true, showRecords: false, masks: ['a*:value.$(HOME)'], publicUrl: 'https://k.example'}";
    let cluster = running(&[CLEAR, SCRAM], fields);
    let built = Built::of(Console, &cluster);
    assert_eq!(
        arguments(&built),
        "--listen=[::]:9080 --public-url=https://k.example --public-url=http://c-console.shop.svc:9080 --login \
         --allow-changes --no-records --mask=a*:value.$$(HOME)"
    );
    let spec = json(built.pod());
    assert_eq!(spec["containers"][0]["image"], concat!("registry.example/odradek:", env!("CARGO_PKG_VERSION")));
    assert_eq!(spec["containers"][0]["readinessProbe"]["httpGet"], json!({"path": "/readyz", "port": 9404}));
    assert_eq!((&spec["imagePullSecrets"], &spec["nodeSelector"]), (&json!([{"name": "registry"}]), &Value::Null));
    assert_eq!(spec["volumes"][0]["secret"]["secretName"], "c-console");
    assert_eq!(built.objects.config_map, None);
    let rules = "[{apiGroups: [odradek.dev], resources: [clusters], resourceNames: [c], verbs: [get]},
                  {apiGroups: [odradek.dev], resources: [topics, users, groups, connects, connectors], verbs: [list]}]";
    assert_eq!(json(&built.objects.role.unwrap().0.rules), yaml::<Value>(rules));

    let user = built.objects.user.unwrap();
    let acls = "[{resource: {type: cluster}, operations: [Describe]},
                 {resource: {type: topic, name: '*'}, operations: [Describe]},
                 {resource: {type: group, name: '*'}, operations: [Describe]}]";
    assert_eq!(json(&user.spec)["authorization"]["acls"], yaml::<Value>(acls));
    validate_user::validate(&user, &[], &ClusterState::of(&cluster)).unwrap();
    // Other Users get the first listener with their mechanism.
    let listeners = client_access::listeners(&cluster);
    assert_eq!(client_files::candidates(&user, &listeners), &listeners[1..]);
    assert_eq!(client_files::candidates(&User::new("other", user.spec), &listeners), listeners);

    let unauthorized = Built::of(Console, &running(&[SCRAM], "console: {}"));
    let user = unauthorized.objects.user.unwrap();
    assert_eq!(json(&user.spec)["authorization"]["acls"], yaml::<Value>(acls));
    assert!(validate_user::is_generated(&user));
}

#[test]
fn without_authentication_the_console_is_on_loopback_unless_everyone_is_admitted() {
    let private = Built::of(Console, &running(&[OPEN], "console: {resources: {limits: {memory: 1Gi}}}"));
    assert_eq!(arguments(&private), "--listen=127.0.0.1:9080");
    let container = &private.pod().containers[0];
    assert_eq!(json(&container.resources), json!({"limits": {"memory": "1Gi"}}));
    assert_eq!(private.objects.user, None);
    let file = &private.objects.config_map.unwrap().data.unwrap()["client.properties"];
    assert_eq!(file, "bootstrap.servers=c-bootstrap.shop.svc:9092\nsecurity.protocol=PLAINTEXT\n");

    let public = Built::of(Console, &running(&[OPEN], "console: {allowAnonymous: true}"));
    assert_eq!(arguments(&public), "--listen=[::]:9080 --public-url=http://c-console.shop.svc:9080 --allow-anonymous");
    let with_login = Built::of(Console, &running(&[OPEN, SCRAM], "console: {allowAnonymous: true}"));
    assert!(arguments(&with_login).ends_with(":9080 --login"));
}

#[test]
fn a_console_has_tls_peers_and_a_placement_only_on_request() {
    let plain = Built::of(Console, &running(&[&with_peers(SCRAM)], "console: {}"));
    assert!(!plain.arguments().contains("--tls") && plain.objects.network_policy.is_none());
    let field = "console: {tls: true, networkPolicyPeers: [{podSelector: {}}], pod: {tolerations: [{key: web}]}}";
    let built = Built::of(Console, &running(&[SCRAM], field));
    let expected =
        "--tls-key-file=/etc/odradek/tls/tls.key --listen=[::]:9080 --public-url=https://c-console.shop.svc:9080";
    assert!(built.arguments().contains(expected), "{}", built.arguments());
    assert_eq!(json(built.pod())["tolerations"], json!([{"key": "web"}]));
    let rule: Value = yaml("{from: [{podSelector: {}}], ports: [{port: 9080, protocol: TCP}]}");
    assert_eq!(json(&built.objects.network_policy)["spec"]["ingress"][1], rule);
}

#[test]
fn a_console_with_a_provider_gets_its_secret_as_a_file() {
    let oidc = "console: {oidc: {clientId: console, scope: openid kafka, clientSecretRef: {name: sso, key: secret}}}";
    let cluster = running(&[TOKENS], oidc);
    let built = Built::of(Console, &cluster);
    assert!(built.arguments().contains(" --oidc-client-secret-file=/etc/odradek/oidc/secret "));
    let expected = "--login --oidc-issuer=https://id.example --oidc-client-id=console --oidc-scope=openid kafka";
    assert!(arguments(&built).ends_with(expected), "{}", arguments(&built));
    let spec = json(built.pod());
    let volume = "{name: oidc, secret: {secretName: sso, items: [{key: secret, path: secret}]}}";
    assert_eq!(spec["volumes"][1], yaml::<Value>(volume));
    let mount = json!({"name": "oidc", "mountPath": "/etc/odradek/oidc", "readOnly": true});
    assert_eq!(spec["containers"][0]["volumeMounts"][1], mount);
    assert_eq!(
        built.objects.config_map.unwrap().data.unwrap()["client.properties"],
        "bootstrap.servers=c-bootstrap.shop.svc:9097\nsecurity.protocol=SASL_SSL\nsasl.mechanism=OAUTHBEARER\n\
         ssl.truststore.type=PEM\nssl.truststore.certificates=-CA-\\nA\n"
    );

    let file = validated(&cluster, &created(&cluster)).http_services[&Console].clone().unwrap().secret_files.remove(0);
    let found = |data: &str| condition::of_secret_file(Console, &file, Some(&yaml(&format!("{{data: {data}}}"))));
    assert_eq!(found("{secret: YQ==}"), None);
    assert_eq!(found("{other: YQ==}").unwrap().reason, "SecretNotFound");
}

#[test]
fn the_network_policy_admits_the_pod_which_no_selector_of_brokers_matches() {
    let cluster = running(&[&with_peers(CLEAR), &with_peers(SCRAM), OPEN], "console: {}");
    let (built, valid) = (Built::of(Console, &cluster), validated(&cluster, &created(&cluster)));
    let labels = built.deployment.spec.unwrap().template.metadata.unwrap().labels.unwrap();
    let matches = |selector: &Value| {
        let selector: BTreeMap<String, String> = serde_json::from_value(selector.clone()).unwrap();
        selector.iter().all(|(name, value)| labels.get(name) == Some(value))
    };
    assert!(matches(&json(&built.objects.service)["spec"]["selector"]));

    let of_brokers = build::cluster(&valid);
    let policy = json(&of_brokers.network_policy);
    let admits = |rule: &&Value| {
        rule["from"].as_array().is_some_and(|from| from.iter().any(|peer| matches(&peer["podSelector"]["matchLabels"])))
    };
    let rules = policy["spec"]["ingress"].as_array().unwrap().iter().filter(admits);
    assert_eq!(rules.map(|rule| rule["ports"][0]["port"].as_i64().unwrap()).collect::<Vec<_>>(), [9094]);

    let monitor: Value =
        serde_yaml::from_str(include_str!("../../../../charts/odradek-operator/files/broker-pods.yaml")).unwrap();
    let mut selectors: Vec<Value> =
        of_brokers.services.iter().map(|service| json(service)["spec"]["selector"].clone()).collect();
    selectors.extend([
        policy["spec"]["podSelector"]["matchLabels"].clone(),
        json(&build::disruption_budget(&valid, 2))["spec"]["selector"]["matchLabels"].clone(),
        monitor["selector"]["matchLabels"].clone(),
        json!({names::CLUSTER_LABEL: "c"}),
    ]);
    for selector in selectors {
        assert!(!matches(&selector), "{selector}");
    }
}

#[test]
fn objects_are_removed_while_the_service_or_the_condition_is_left() {
    let mut without = running(&[SCRAM], "");
    let mut observed = created(&without);
    assert_eq!(step(Console, &without, &observed), "Nothing");
    let report = ReconcileReport {
        http_services: vec![condition::not_ready(Console, "Starting", "")],
        ..ReconcileReport::default()
    };
    let reported = Cluster { status: Some(status_of(&without, &report)), ..without.clone() };
    assert_eq!(step(Console, &reported, &observed), "Remove");

    let mut with = running(&[SCRAM], "console: {}");
    observed.services.insert("c-console".into(), Built::of(Console, &with).objects.service);
    assert_eq!(step(Console, &without, &observed), "Remove");
    with.status = None;
    assert!(step(Console, &with, &observed).starts_with("False/WaitingForBrokers: listener scram"));
    for cluster in [&mut with, &mut without] {
        cluster.spec.paused = Some(true);
        assert!(step(Console, cluster, &observed).starts_with("Unknown/Paused"));
    }
}

#[test]
fn a_console_below_a_path_names_that_path_in_its_address() {
    for (public_url, address) in [
        ("", "open http://localhost:9080/tools/kafka/ after"),
        (", publicUrl: 'https://k.example/'", "open https://k.example/tools/kafka/"),
    ] {
        let cluster = running(&[SCRAM], &format!("console: {{basePath: /tools/kafka{public_url}}}"));
        assert!(arguments(&Built::of(Console, &cluster)).ends_with(" --base-path=/tools/kafka"));
        let console = validated(&cluster, &created(&cluster)).http_services[&Console].clone().unwrap();
        assert!(console.usage.contains(address), "{}", console.usage);
    }
}

#[test]
fn the_condition_says_why_the_console_does_not_run() {
    let cluster = running(&[SCRAM], "console: {}");
    let valid = validated(&cluster, &created(&cluster));
    let console = valid.http_services[&Console].clone().unwrap();
    let deployment = |status: &str| -> Deployment {
        yaml(&format!("{{metadata: {{name: c-console, generation: 2}}, status: {status}}}"))
    };
    let available = |status: &str| condition::of_available(&console, &deployment(status)).as_ref().map(text);
    assert_eq!(
        available("{observedGeneration: 2, replicas: 1, updatedReplicas: 1, availableReplicas: 1}").unwrap(),
        "True/Available: visitors log in with their accounts for listener scram; open http://localhost:9080 after kubectl \
         port-forward -n shop service/c-console 9080"
    );
    assert_eq!(available("{observedGeneration: 1, replicas: 1, updatedReplicas: 1, availableReplicas: 1}"), None);
    assert_eq!(available("{observedGeneration: 2, replicas: 1, availableReplicas: 1}"), None);

    let refused = deployment("{conditions: [{type: ReplicaFailure, status: 'True', message: exceeded quota}]}");
    let expected = "False/PodRejected: Deployment c-console cannot create its pod: exceeded quota";
    assert_eq!(text(&condition::of_unavailable(&console, &refused, &[])), expected);
    let pods: Vec<Pod> = yaml(
        "[{metadata: {name: new, creationTimestamp: '2026-01-02T00:00:00Z'}, status: {containerStatuses: [{name: console,
           image: i, imageID: i, ready: false, restartCount: 3, state: {waiting: {reason: CrashLoopBackOff}},
           lastState: {terminated: {exitCode: 2, message: invalid mask}}}]}},
          {metadata: {name: evicted, creationTimestamp: '2026-01-01T00:00:00Z'}}]",
    );
    let expected = "False/PodNotReady: pod new is CrashLoopBackOff: invalid mask";
    assert_eq!(text(&condition::of_unavailable(&console, &deployment("{}"), &pods)), expected);
}
