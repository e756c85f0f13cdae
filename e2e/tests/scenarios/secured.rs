// SPDX-License-Identifier: Apache-2.0
//! Clients of a Cluster with authentication: they need nothing but the Secret of a User, may do what it lists, and lose
//! their access with it. Brokers refuse unauthenticated clients on all ports except the HTTP port.

use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures::future::try_join_all;
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::documented::DocumentedCommands;
use odradek_e2e::product;
use odradek_e2e::tools;
use odradek_e2e::wait::until;
use odradek_harness::checkout;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;
use tokio::time::timeout;

pub(crate) const NAMESPACE: &str = "secured";
const NAME: &str = "safe";
const POD: &str = "safe-0-0";
/// Timeout of a client. A JVM starts within 2 s, or within 10 s while compilers run.
const CLIENT_TIMEOUT: Duration = Duration::from_mins(2);
/// Timeout of a request without credentials.
const REFUSAL_TIMEOUT: Duration = Duration::from_mins(1);

/// The resources of the scenario: as the samples, with a listener for certificates.
fn manifests() -> String {
    let user = |name: &str, authentication: &str| {
        format!(
            "---
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {{name: {name}, namespace: {NAMESPACE}}}
spec:
  clusterRef: {{name: {NAME}}}
  authentication: {{type: {authentication}}}
  authorization:
    type: simple
    acls:
    - {{resource: {{type: topic, name: orders}}, operations: [Read, Write]}}
    - {{resource: {{type: group, name: shop-, patternType: prefix}}, operations: [Read]}}
"
        )
    };
    let cluster = product::cluster_manifest(NAMESPACE, NAME, 1).replace(
        "  - {name: plain, port: 9092, type: internal}\n",
        "  - {name: people, port: 9093, type: internal, tls: true, authentication: {type: scram-sha-512}}
  - {name: machines, port: 9094, type: internal, tls: true, authentication: {type: tls}}
  - {name: outside, port: 9095, type: nodeport, tls: true, authentication: {type: scram-sha-512}}
  authorization: {type: simple}
",
    );
    let topics =
        ["orders", "secrets"].map(|name| format!("---\n{}", product::topic_manifest(NAMESPACE, name, NAME, 1)));
    [cluster, topics.concat(), user("shop", "scram-sha-512"), user("machine", "tls")].concat()
}

pub(crate) async fn a_user_needs_only_its_secret(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.apply(&manifests()).await?;
    for (kind, name) in [("users", "shop"), ("users", "machine"), ("topics", "orders"), ("topics", "secrets")] {
        let kind = format!("{kind}.odradek.dev");
        product::wait_for_condition(cluster, NAMESPACE, &kind, name, "Ready", "True").await?;
    }
    for user in ["shop", "machine"] {
        let clients = Clients::of_user(cluster, NAMESPACE, user).await?;
        let lines = vec![format!("from {user}")];
        clients.produce_with_java("orders", &lines).await.with_context(|| user.to_owned())?;
        clients.produce_with_kcat("orders", &lines).await.with_context(|| user.to_owned())?;
        let records = clients.consume_with_java("orders", &format!("shop-{user}"), 2).await?;
        ensure!(records.len() == 2, "{user} has read {records:?}");
        refused(write(&clients, "secrets")?, "Not authorized to access topics: [secrets]").await?;
        refused(read(&clients, "other")?, "Not authorized to access group: other").await?;
    }
    a_late_worker_gets_all_jobs(cluster).await.context("the sample of a queue")?;
    clients_connect_from_outside(cluster).await?;
    strangers_get_no_answer(cluster).await?;
    a_new_password_replaces_the_old_one(cluster).await?;
    access_ends_with_the_user(cluster).await
}

/// Applies `manifests/queue.yaml` as the guide does, and writes jobs before the group has ever had a member.
async fn a_late_worker_gets_all_jobs(cluster: &Cluster) -> Result<()> {
    let sample = std::fs::read_to_string(checkout().join("manifests/queue.yaml"))?.replace("demo", NAME);
    let commands = DocumentedCommands::new(cluster, "guides/queues.md", NAMESPACE).await?;
    commands.run_text(&format!("mkdir manifests; cat >manifests/queue.yaml <<'END'\n{sample}END")).await?;
    commands.run("On Kubernetes", 0).await?;
    let clients = Clients::of_user(cluster, NAMESPACE, "mailer").await?;
    let jobs: Vec<String> = (0..100).map(|number| format!("job {number:02}")).collect();
    clients.produce_with_kcat("emails", &jobs).await?;
    let mut taken = clients.take_jobs("emails", "mailers", jobs.len()).await?;
    taken.sort();
    ensure!(taken == jobs, "the worker got {taken:?}");
    Ok(())
}

/// A console producer.
fn write(clients: &Clients<'_>, topic: &str) -> Result<Command> {
    let mut command = clients.java("org.apache.kafka.tools.ConsoleProducer")?;
    command.args(["--topic", topic]);
    Ok(command)
}

/// A console consumer of the topic `orders`, which continues until it fails.
fn read(clients: &Clients<'_>, group: &str) -> Result<Command> {
    let mut command = clients.java("org.apache.kafka.tools.consumer.ConsoleConsumer")?;
    command.args(["--topic", "orders", "--group", group, "--from-beginning"]);
    Ok(command)
}

/// Runs a client, whose exit code may be 0 in spite of errors, and looks for this one.
async fn refused(mut command: Command, expected: &str) -> Result<()> {
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).kill_on_drop(true);
    let mut child = command.spawn()?;
    let mut input = child.stdin.take().context("it is piped")?;
    // The client may have failed before it reads its input.
    let _ = input.write_all(b"a\n").await;
    drop(input);
    let output = timeout(CLIENT_TIMEOUT, child.wait_with_output()).await.context("no refusal in time")??;
    let errors = String::from_utf8_lossy(&output.stderr);
    ensure!(errors.contains(expected), "expected {expected:?}, not {errors:?}");
    Ok(())
}

/// Connects to the nodes, from a machine that is none of them, and verifies the names in the certificates.
async fn clients_connect_from_outside(cluster: &Cluster) -> Result<()> {
    let object = product::object(cluster, NAMESPACE, "clusters.odradek.dev", NAME).await?;
    let listeners = object["status"]["listeners"].as_array().cloned().unwrap_or_default();
    let outside =
        listeners.iter().find(|listener| listener["name"] == "outside").context("no status of the listener")?;
    let bootstrap = outside["bootstrapServers"].as_str().filter(|servers| !servers.is_empty()).context("no address")?;
    let clients = Clients::of_user(cluster, NAMESPACE, "shop").await?.outside(bootstrap);
    let lines = ["from outside".to_owned()];
    // After a change of the pod, the kubelet mounts the certificate with the node's address at once, not within a minute.
    cluster.kubectl(["annotate", "pod", POD, "-n", NAMESPACE, "odradek.dev/e2e=certificate"]).await?;
    until("the certificate names the node", product::READY_TIMEOUT, async || {
        clients.produce_with_java("orders", &lines).await.with_context(|| format!("writing to {bootstrap}"))
    })
    .await?;
    clients.produce_with_kcat("orders", &lines).await.with_context(|| format!("writing to {bootstrap}"))
}

/// Tries each port of the broker without a password or certificate.
async fn strangers_get_no_answer(cluster: &Cluster) -> Result<()> {
    let host = format!("{NAME}-0.{NAMESPACE}.svc.cluster.local");
    let attempt = async |port: u16, protocol: &str| {
        let clients = Clients::new(cluster, &format!("{host}:{port}")).await?.on_node_of(NAMESPACE, POD).await?;
        let settings = [format!("security.protocol={protocol}"), "enable.ssl.certificate.verification=false".into()];
        let mut arguments = vec!["-L", "-m", "5"];
        arguments.extend(settings.iter().flat_map(|setting| ["-X", setting]));
        if let Ok(text) = output(clients.kcat(&arguments)?, REFUSAL_TIMEOUT).await {
            bail!("port {port} answers a stranger with {protocol}: {text}");
        }
        Ok(())
    };
    let ports = [9090, 9093, 9094].into_iter();
    try_join_all(ports.flat_map(|port| [attempt(port, "plaintext"), attempt(port, "ssl")])).await?;
    let get = async |path: &str| {
        let mut command = cluster.client_command(tools::system("curl")?)?;
        let url = format!("http://{host}:9404{path}");
        command.args(["--silent", "--max-time", "30", "--output", "/dev/null", "--write-out", "%{http_code}", &url]);
        output(command, REFUSAL_TIMEOUT).await
    };
    for (path, expected) in [("/readyz", "200"), ("/cluster", "403"), ("/may-stop", "403")] {
        let status = get(path).await?;
        ensure!(status == expected, "{path} returns {status} to a stranger, expected {expected}");
    }
    Ok(())
}

async fn a_new_password_replaces_the_old_one(cluster: &Cluster) -> Result<()> {
    let old = Clients::of_user(cluster, NAMESPACE, "shop").await?;
    cluster.kubectl(["annotate", "users.odradek.dev", "shop", "-n", NAMESPACE, "odradek.dev/rotate=1"]).await?;
    let settings = old.java_settings()?;
    let new = until("the Secret has another password", product::READY_TIMEOUT, async || {
        let new = Clients::of_user(cluster, NAMESPACE, "shop").await?;
        ensure!(new.java_settings()? != settings, "it has the old one");
        Ok(new)
    })
    .await?;
    // The Secret is written first.
    until("the broker accepts the new password", product::READY_TIMEOUT, async || {
        output(new.kcat(&["-L", "-m", "5"])?, REFUSAL_TIMEOUT).await
    })
    .await?;
    let lines = ["after the rotation".to_owned()];
    new.produce_with_java("orders", &lines).await?;
    refused(write(&old, "orders")?, "invalid credentials").await
}

async fn access_ends_with_the_user(cluster: &Cluster) -> Result<()> {
    let clients = Clients::of_user(cluster, NAMESPACE, "shop").await?;
    let reader = refused(read(&clients, "shop-reader")?, "invalid credentials");
    let deletion = async {
        until("the consumer is a member of its group", product::READY_TIMEOUT, async || {
            let mut groups = clients.java("org.apache.kafka.tools.consumer.group.ConsumerGroupCommand")?;
            groups.args(["--describe", "--group", "shop-reader", "--members"]);
            let members = output(groups, Duration::from_mins(1)).await?;
            // The group's name is also in the message that it does not exist.
            ensure!(members.contains("console-consumer"), "members: {members}");
            Ok(())
        })
        .await?;
        cluster.kubectl(["delete", "users.odradek.dev", "shop", "-n", NAMESPACE, "--timeout=60s"]).await
    };
    // The consumer ends by itself, since its connections are closed and its password is refused.
    let (outcome, deleted) = tokio::join!(reader, deletion);
    deleted?;
    outcome
}
