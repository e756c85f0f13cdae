// SPDX-License-Identifier: Apache-2.0
//! `support-bundle`, with secrets in every place of Kubernetes that can hold one. The objects are the operator's own. No
//! kubelet runs, so a script in front of kubectl answers `logs` and `port-forward`.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::PermissionsExt as _;

use k8s_openapi::api::core::v1::Secret;
use kube::api::ListParams;
use odradek_e2e::control_plane::ControlPlaneOptions;
use odradek_e2e::tools;
use odradek_harness::SupportBundle;
use serde_json::json;

use super::Shell;
use crate::support::{TestEnvironment, small_cluster, start_api_server};

/// Each secret and record in this test contains this word.
const PLANTED: &str = "planted-";

const CLUSTER_ADDITIONS: &str = "  bucket: {url: 's3://records/kafka', credentialsSecret: bucket}
  template:
    pod:
      metadata: {annotations: {example.com/agent: planted-annotation}}
      env: [{name: AGENT_TOKEN, value: planted-variable}, {name: LICENCE, value: planted-licence}]
";

const OBJECTS: &str = "
{apiVersion: v1, kind: Secret, metadata: {name: bucket},
  stringData: {AWS_ACCESS_KEY_ID: planted-key-id, AWS_SECRET_ACCESS_KEY: planted-key}}
---
{apiVersion: odradek.dev/v1alpha1, kind: Topic, metadata: {name: orders},
  spec: {clusterRef: {name: c}, config: {retention.ms: 1234567, unknown: planted-setting}}}
---
{apiVersion: odradek.dev/v1alpha1, kind: Topic, metadata: {name: planted-of-another-cluster}, spec: {clusterRef: {name: d}}}
---
{apiVersion: odradek.dev/v1alpha1, kind: Connect, metadata: {name: etl},
  spec: {clusterRef: {name: c}, config: {producer.sasl.jaas.config: 'm required password=planted-jaas;'}}}
---
{apiVersion: odradek.dev/v1alpha1, kind: Connector, metadata: {name: sink}, spec: {connectRef: {name: etl}, class: a.Sink,
  config: {topics: orders, connection.password: planted-database, url: 'https://hooks/planted-hook', pin: 918273645}}}
---
{apiVersion: odradek.dev/v1alpha1, kind: Capture, metadata: {name: lake}, spec: {clusterRef: {name: c}, topics: [{name: orders}],
  storage: {url: 's3://lake/shop'}, template: {pod: {env: [{name: HTTPS_PROXY, value: planted-proxy}]}}}}
---
{apiVersion: v1, kind: ConfigMap, data: {client.properties: planted-file}, metadata: {name: c-extra,
  labels: {app.kubernetes.io/managed-by: odradek-operator, app.kubernetes.io/instance: c}}}
---
{apiVersion: v1, kind: Event, metadata: {name: pull}, involvedObject: {kind: Pod, name: c-7-0, namespace: shop},
  reason: Failed, message: 'cannot pull from https://robot:planted-registry@images/odradek'}
---
{apiVersion: v1, kind: Event, metadata: {name: row}, involvedObject: {kind: Connector, name: sink, namespace: shop},
  reason: TaskFailed, message: 'cannot insert planted-row'}
";

/// The log of each container. It quotes secrets of the objects without any sign that they are secrets.
const LOG: &str = r#"{"message":"started","environment":"planted-variable","connected":"planted-database"}
{"message":"login failed","header":"Authorization: Bearer planted-token"}
-----BEGIN PRIVATE KEY-----
cGxhbnRlZC1wcml2YXRlLWtleQ==
-----END PRIVATE KEY-----
"#;

/// Lets everything but the kubelet's part through to the real kubectl, and records all arguments.
const KUBECTL: &str = r#"#!/bin/sh
echo "$*" >> calls
case "$*" in
"logs "*=operator*) echo 'kind=Connector: cannot insert planted-row'; echo 'became leader' ;;
"logs "*=kafka*) /bin/cat log ;;
"logs "*) echo planted-foreign-log ;;
"port-forward "*) echo "Forwarding from ADDRESS -> 1"; exec /bin/sleep 120 ;;
*) exec REAL "$@" ;;
esac
"#;

/// A pod with a sidecar, which the restricted pod security standard admits.
fn pod(name: &str, container: &str, labels: &serde_json::Value) -> String {
    let security = json!({
        "allowPrivilegeEscalation": false, "runAsNonRoot": true, "capabilities": {"drop": ["ALL"]},
        "seccompProfile": {"type": "RuntimeDefault"},
    });
    let containers = ["agent", container].map(|name| {
        json!({
            "name": name, "image": "a", "securityContext": security, "command": ["planted-command"],
            "args": ["--login", "planted-argument"],
            "livenessProbe": {"httpGet": {
                "port": 1, "path": "/?k=planted-query", "httpHeaders": [{"name": "X-Key", "value": "planted-header"}],
            }},
        })
    });
    let metadata = json!({"name": name, "labels": labels});
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": {"containers": containers}}).to_string()
}

/// Stands in for the HTTP port of all pods.
fn serve_metrics() -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    std::thread::spawn(move || {
        for mut stream in listener.incoming().flatten() {
            let (mut request, mut byte) = (Vec::new(), [0]);
            while !request.ends_with(b"\r\n\r\n") && stream.read_exact(&mut byte).is_ok() {
                request.extend(byte);
            }
            stream.write_all(b"HTTP/1.0 200 OK\r\n\r\nup 1\n").ok();
        }
    });
    address
}

/// Creates the objects with `kubectl apply`, which repeats each of them in an annotation.
async fn plant(test: &TestEnvironment, shell: &Shell<'_>) {
    let cluster = small_cluster("c").replace("type: internal", "type: internal, tls: true") + CLUSTER_ADDITIONS;
    let worker = json!({"app.kubernetes.io/managed-by": "odradek-operator", "odradek.dev/connect": "etl"});
    let pods = [
        pod("etl-connect-0", "connect", &worker),
        pod("operator", "operator", &json!({"app.kubernetes.io/name": "odradek-operator"})),
    ];
    std::fs::write(shell.path("all.yaml"), [OBJECTS, &cluster, &pods[0], &pods[1]].join("\n---\n")).unwrap();
    shell.kubectl("apply --filename=all.yaml").await.succeeded();
    for _ in 0..3 {
        test.reconcile("c").await;
    }
    test.start_fake_pod("c").await;
    let cause = r#"--patch={"status":{"cause":"planted-row"}}"#;
    shell.kubectl(&format!("patch odctr/sink --subresource=status --type=merge {cause}")).await.succeeded();
    let tables = r#"--patch={"status":{"tables":[{"topic":"orders","state":"Stopped","reason":"planted-row"}]}}"#;
    shell.kubectl(&format!("patch odcp/lake --subresource=status --type=merge {tables}")).await.succeeded();

    let script = KUBECTL.replace("ADDRESS", &serve_metrics().to_string());
    let script = script.replace("REAL", tools::kubernetes("kubectl").unwrap().to_str().unwrap());
    std::fs::remove_file(shell.path("kubectl")).unwrap();
    std::fs::write(shell.path("kubectl"), script).unwrap();
    std::fs::set_permissions(shell.path("kubectl"), std::fs::Permissions::from_mode(0o755)).unwrap();
    std::fs::write(shell.path("log"), LOG).unwrap();
}

#[tokio::test]
#[ignore = "needs an API server: make test-all"]
async fn a_support_bundle_has_the_objects_of_a_cluster_and_none_of_their_secrets() -> anyhow::Result<()> {
    let (plane, client) = start_api_server(ControlPlaneOptions::default()).await;
    let (test, shell) = (TestEnvironment::new(&client, "shop").await, Shell::new(&plane, "shop"));
    Box::pin(plant(&test, &shell)).await;
    shell.kubectl("odradek support-bundle c --file=all.tar.gz").await.succeeded();
    let bundle = SupportBundle::unpack(&shell.path("all.tar.gz"))?;

    bundle.check_absent(PLANTED)?;
    bundle.check_absent("918273645")?;
    let mut private_keys = 0;
    for secret in test.api::<Secret>().list(&ListParams::default()).await? {
        for (key, value) in secret.data.iter().flatten().filter(|(key, _)| !key.contains("crt")) {
            let text = String::from_utf8_lossy(&value.0);
            private_keys += usize::from(text.contains("PRIVATE KEY"));
            let mut lines = text.lines().filter(|line| line.len() >= 16 && !line.starts_with("-----"));
            lines.try_for_each(|line| bundle.check_absent(line)).map_err(|error| error.context(key.clone()))?;
        }
    }
    assert!(private_keys > 0, "the operator has created no certificates");
    assert!(!std::fs::read_to_string(shell.path("calls"))?.contains("secret"));

    for (file, text) in [
        ("versions.json", "v1."),
        ("clusters.json", "s3://records/kafka"),
        ("topics.json", "1234567"),
        ("connectors.json", "a.Sink"),
        ("captures.json", "Stopped"),
        ("statefulsets.json", "AGENT_TOKEN"),
        ("configmaps.json", "0.0.0.0:9092"),
        ("pods.json", "etl-connect-0"),
        ("events.json", "cannot pull from https://[removed]@images/odradek"),
        ("events.json", "TaskFailed"),
        ("pods/shop/c-0-0/log.txt", "login failed"),
        ("pods/shop/c-0-0/metrics.txt", "up 1"),
        ("pods/shop/operator/log.txt", "became leader"),
    ] {
        let found = bundle.text(&format!("kubernetes/{file}"))?;
        assert!(found.contains(text), "{text:?} is not in {file}: {found}");
    }
    assert_eq!(bundle.json("summary.json")?["missing"].as_array().map(Vec::len), Some(1), "only Kafka's protocol");

    let reader = shell.reader("clusters.odradek.dev").await;
    let report = shell.kubectl_with(&reader, "odradek support-bundle c --file=little.tar.gz -o json").await.json();
    assert!(report["files"].as_array().unwrap().contains(&json!("kubernetes/clusters.json")), "{report}");
    let pods = report["missing"].as_array().unwrap().iter().find(|missing| missing["part"] == "kubernetes/pods.json");
    assert!(pods.is_some_and(|missing| missing["reason"].to_string().contains("forbidden")), "{report}");
    Ok(())
}
