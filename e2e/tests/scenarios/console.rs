// SPDX-License-Identifier: Apache-2.0
//! `spec.console`: the field creates a console that a User can log in to, and after its removal no object is left.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::wait::until;
use odradek_e2e::{product, tools};
use serde_json::json;

const NAMESPACE: &str = "console";
const NAME: &str = "shown";
const KIND: &str = "clusters.odradek.dev";
/// Name of all objects of the console.
const CONSOLE: &str = "shown-console";
/// The header of a browser that uses `kubectl port-forward`.
const FORWARDED_HOST: &str = "Host: localhost:9080";
/// The header of a script in another pod.
const SERVICE_HOST: &str = "Host: shown-console.console.svc:9080";
/// Timeout of a request. Pages take milliseconds, and a login in a build for tests takes seconds.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);

/// A Cluster with TLS and ACLs, whose listener has peers, two Topics, and a User who may see one of them.
fn manifests() -> String {
    let cluster = product::cluster_manifest(NAMESPACE, NAME, 1).replace(
        "  - {name: plain, port: 9092, type: internal}\n",
        "  - name: people
    port: 9093
    type: internal
    tls: true
    authentication: {type: scram-sha-512}
    networkPolicyPeers: [{podSelector: {matchLabels: {app: shop}}}]
  authorization: {type: simple}
",
    );
    let user = format!(
        "apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {{name: alice, namespace: {NAMESPACE}}}
spec:
  clusterRef: {{name: {NAME}}}
  authentication: {{type: scram-sha-512}}
  authorization:
    type: simple
    acls: [{{resource: {{type: topic, name: orders}}, operations: [Read]}}]
"
    );
    let [orders, salaries] = ["orders", "salaries"].map(|name| product::topic_manifest(NAMESPACE, name, NAME, 1));
    [cluster, user, orders, salaries].join("---\n")
}

pub(crate) async fn a_console_comes_and_goes_with_its_field(cluster: &Cluster) -> Result<()> {
    cluster.import(&product::image_archive("odradek", product::VERSION)?).await?;
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.apply(&manifests()).await?;
    for (kind, name) in [("clusters", NAME), ("users", "alice"), ("topics", "orders"), ("topics", "salaries")] {
        product::wait_for_condition(cluster, NAMESPACE, &format!("{kind}.odradek.dev"), name, "Ready", "True").await?;
    }
    let (before, broker) = (objects(cluster).await?, broker_pod(cluster).await?);

    product::edit_cluster(cluster, NAMESPACE, NAME, json!({"console": {}})).await?;
    product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "ConsoleReady", "True").await?;
    let secret = Api::<Secret>::namespaced(cluster.client(), NAMESPACE).get("alice").await?;
    let password = secret.data.unwrap_or_default().remove("password").context("the Secret has no password")?;
    let password = String::from_utf8(password.0)?;
    a_script_sees_what_its_account_may_see(cluster, &password).await?;
    a_browser_logs_in_with_the_form(cluster, &password).await?;

    product::edit_cluster(cluster, NAMESPACE, NAME, json!({"console": null})).await?;
    until("no object of the console is left", product::READY_TIMEOUT, async || {
        let mut left = objects(cluster).await?;
        left.retain(|object| !before.contains(object));
        ensure!(left.is_empty(), "left: {}", left.join(", "));
        Ok(())
    })
    .await?;
    let object = product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await?;
    ensure!(product::condition(&object, "ConsoleReady").is_none(), "the status still has the console");
    ensure!(broker_pod(cluster).await? == broker, "the console has restarted the broker");
    Ok(())
}

async fn a_script_sees_what_its_account_may_see(cluster: &Cluster, password: &str) -> Result<()> {
    let topics = async |options: &[&str]| request(cluster, SERVICE_HOST, "/api/v1/topics", options).await;
    // The Service gets its endpoint shortly after the pod is ready.
    let listed = until("the API answers", product::READY_TIMEOUT, async || {
        expect(topics(&["--user", &format!("alice:{password}")]).await?, 200)
    })
    .await?;
    ensure!(listed.contains("\"orders\"") && !listed.contains("salaries"), "alice sees {listed}");
    expect(topics(&[]).await?, 401).context("without an account")?;
    expect(topics(&["--user", "alice:wrong"]).await?, 401).context("with a wrong password")?;
    Ok(())
}

async fn a_browser_logs_in_with_the_form(cluster: &Cluster, password: &str) -> Result<()> {
    let password = format!("password={password}");
    let form = ["--header", "Origin: http://localhost:9080", "--data", "username=alice", "--data-urlencode", &password];
    let response = expect(request(cluster, FORWARDED_HOST, "/login", &form).await?, 303)?;
    let cookie = response.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
    let cookie = format!("Cookie: {}", cookie.with_context(|| format!("no cookie in {response}"))?);
    let page = async |path: &str| expect(request(cluster, FORWARDED_HOST, path, &["--header", &cookie]).await?, 200);
    let topics = page("/topics").await?;
    ensure!(topics.contains("/topics/orders") && !topics.contains("salaries"), "alice sees {topics}");
    let health = page("/").await?;
    ensure!(health.contains("BrokersReady"), "the console has not read the conditions of its Cluster: {health}");
    Ok(())
}

/// Sends a request to the console's Service with these options of curl. Returns the response with its head.
async fn request(cluster: &Cluster, host: &str, path: &str, options: &[&str]) -> Result<String> {
    let mut command = cluster.client_command(tools::system("curl")?)?;
    command.args([
        "--silent",
        "--show-error",
        "--include",
        "--noproxy",
        "*",
        "--connect-timeout",
        "5",
        "--header",
        host,
    ]);
    command.args(options).arg(format!("http://{CONSOLE}.{NAMESPACE}.svc.cluster.local:9080{path}"));
    output(command, REQUEST_TIMEOUT).await
}

fn expect(response: String, status: u16) -> Result<String> {
    ensure!(response.starts_with(&format!("HTTP/1.1 {status} ")), "expected status {status}, not {response}");
    Ok(response)
}

/// Kind and name of all objects of the namespace, except for events.
async fn objects(cluster: &Cluster) -> Result<Vec<String>> {
    let kinds = cluster.kubectl(["api-resources", "--namespaced", "--verbs=list", "--output=name"]).await?;
    let kinds: Vec<&str> = kinds.lines().filter(|kind| !kind.starts_with("events")).collect();
    let listed = cluster.kubectl(["get", &kinds.join(","), "--namespace", NAMESPACE, "--output=name"]).await?;
    Ok(listed.lines().map(str::to_owned).collect())
}

/// The uid of the broker's pod.
async fn broker_pod(cluster: &Cluster) -> Result<String> {
    Ok(product::object(cluster, NAMESPACE, "pod", &format!("{NAME}-0-0")).await?["metadata"]["uid"].to_string())
}
