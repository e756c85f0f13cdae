// SPDX-License-Identifier: Apache-2.0
//! Java and librdkafka log in as the ServiceAccount of a pod, with only the files that the kubelet projects into it: while the API
//! server is down, and across a renewal of the token.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::load::Load;
use odradek_e2e::product;
use odradek_e2e::wait::until;
use odradek_harness::jars;

const NAMESPACE: &str = "pod-logins";
const OTHER_NAMESPACE: &str = "pod-logins-other";
const NAME: &str = "events";
/// The shortest lifetime of a token that Kubernetes allows.
const TOKEN_LIFETIME: Duration = Duration::from_mins(10);
/// The brokers accept a token for 30 s after its end.
const AFTER_EXPIRY: Duration = Duration::from_secs(45);
const TIMEOUT: Duration = Duration::from_mins(2);

/// The ServiceAccount `shop` with a pod, which has the volume of docs/guides/identities.md.
fn pod_manifest(namespace: &str) -> String {
    format!(
        r"apiVersion: v1
kind: ServiceAccount
metadata: {{name: shop, namespace: {namespace}}}
---
apiVersion: v1
kind: Pod
metadata: {{name: shop, namespace: {namespace}}}
spec:
  serviceAccountName: shop
  securityContext: {{runAsNonRoot: true, runAsUser: 1000, seccompProfile: {{type: RuntimeDefault}}}}
  containers:
  - name: shop
    image: localhost/odradek-pause:1
    imagePullPolicy: Never
    securityContext: {{allowPrivilegeEscalation: false, capabilities: {{drop: [ALL]}}}}
    volumeMounts: [{{name: kafka, mountPath: /var/run/odradek, readOnly: true}}]
  volumes:
  - name: kafka
    projected:
      sources:
      - configMap: {{name: shop}}
      - serviceAccountToken: {{path: token, audience: {NAME}.{NAMESPACE}.odradek.dev, expirationSeconds: {}}}
",
        TOKEN_LIFETIME.as_secs()
    )
}

/// Writes with librdkafka for this time, and returns the number of records.
async fn write_with_librdkafka(clients: &Clients<'_>, time: Duration) -> Result<String> {
    let mut python = clients.command(jars::registry_python()?)?;
    python.args(["-c", include_str!("service_accounts.py"), "pay.librdkafka", &time.as_secs().to_string()]);
    Ok(output(python, time + TIMEOUT).await?.trim().to_owned())
}

async fn ensure_rejected(clients: &Clients<'_>) -> Result<()> {
    let error = write_with_librdkafka(clients, Duration::ZERO).await.err().map(|error| format!("{error:#}"));
    ensure!(error.as_ref().is_some_and(|error| error.contains("invalid credentials")), "no rejected login: {error:?}");
    Ok(())
}

pub(crate) async fn pods_log_in_as_their_service_accounts(cluster: &Cluster) -> Result<()> {
    let listener = "port: 9093, type: internal, tls: true, authentication: {type: service-account}";
    let objects = [
        product::namespace_manifest(NAMESPACE),
        product::namespace_manifest(OTHER_NAMESPACE),
        product::cluster_manifest(NAMESPACE, NAME, 1).replace("port: 9092, type: internal", listener)
            + "  authorization: {type: simple}\n",
        product::topic_manifest(NAMESPACE, "pay.java", NAME, 1),
        product::topic_manifest(NAMESPACE, "pay.librdkafka", NAME, 1),
        product::user_manifest(NAMESPACE, "shop", NAME, "service-account")
            + "  authorization:
    type: simple
    roles: [{role: Writer, prefix: pay.}]
    acls: [{resource: {type: group, name: load}, operations: [Read]}]\n",
        pod_manifest(NAMESPACE),
    ];
    cluster.apply(&objects.join("---\n")).await?;
    for (kind, name) in [("users", "shop"), ("topics", "pay.java"), ("topics", "pay.librdkafka")] {
        product::wait_for_condition(cluster, NAMESPACE, &format!("{kind}.odradek.dev"), name, "Ready", "True").await?;
    }
    let clients = Clients::of_pod(cluster, NAMESPACE, "shop").await?;
    let (begun, first_token) = (Instant::now(), clients.file("token")?);
    let mut java = Load::start(&clients, "pay.java", 5).await?;
    let faults = async {
        another_namespace_is_rejected(cluster).await?;
        cluster.set_api_server_running(false).await?;
        let logins = async {
            write_with_librdkafka(&clients, Duration::from_secs(30)).await?;
            clients.produce_with_java("pay.librdkafka", &["during the outage".to_owned()]).await
        };
        let outcome = logins.await;
        cluster.set_api_server_running(true).await?;
        outcome.inspect(|()| println!("  both clients have logged in while the API server was down"))
    };
    let (written, outcome) = tokio::join!(write_with_librdkafka(&clients, TOKEN_LIFETIME + AFTER_EXPIRY), faults);
    outcome?;
    ensure!(clients.file("token")? != first_token, "the kubelet has not renewed the token");
    java.wait_for_progress().await?;
    java.check_no_errors()?;
    let (seconds, by_java) = (begun.elapsed().as_secs(), java.kill().await?.len());
    println!("  in {seconds} s, across a renewal: {} records by librdkafka, {by_java} by Java, no error", written?);

    cluster.kubectl(["delete", "users.odradek.dev", "shop", "--namespace", NAMESPACE, "--cascade=orphan"]).await?;
    until("the deleted User cannot log in", TIMEOUT, async || ensure_rejected(&clients).await).await?;
    let log = cluster.kubectl(["logs", &format!("{NAME}-0-0"), "--namespace", NAMESPACE]).await?;
    let principal = format!(r#""principal":"User:system:serviceaccount:{NAMESPACE}:shop""#);
    for parts in [[r#""type":"write""#, &principal], [r#""action":"DeleteAcls""#, "User pod-logins/shop"]] {
        ensure!(log.lines().any(|line| parts.iter().all(|part| line.contains(part))), "the audit log lacks {parts:?}");
    }
    Ok(())
}

/// Its pod has the same account name, the same files and the same audience.
async fn another_namespace_is_rejected(cluster: &Cluster) -> Result<()> {
    let files = product::object(cluster, NAMESPACE, "configmap", "shop").await?["data"].take();
    let copy = format!(
        "{{apiVersion: v1, kind: ConfigMap, metadata: {{name: shop, namespace: {OTHER_NAMESPACE}}}, data: {files}}}"
    );
    cluster.apply(&format!("{}---\n{copy}\n", pod_manifest(OTHER_NAMESPACE))).await?;
    ensure_rejected(&Clients::of_pod(cluster, OTHER_NAMESPACE, "shop").await?).await
}
