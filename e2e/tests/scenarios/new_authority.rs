// SPDX-License-Identifier: Apache-2.0
//! The cluster CA is renewed, and then gets another key, while clients write and read. All brokers restart after each
//! step, so that each client has to accept their new certificates. Then both CAs are replaced under a client with a certificate.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::load::Load;
use odradek_e2e::product;
use odradek_e2e::tools;
use odradek_e2e::wait::until;
use serde_json::{Value, json};

const NAMESPACE: &str = "new-authority";
const NAME: &str = "trust";
const RECORDS_PER_SECOND: u32 = 200;
/// Timeout of a step. Another key signs five minutes after its publication, and a rollout takes one.
const STEP_TIMEOUT: Duration = Duration::from_mins(10);
const RECORD_INTERVAL: Duration = Duration::from_secs(3);
const REPLACE: &str = "odradek.dev/replace-cluster-ca";

pub(crate) async fn clients_survive_another_authority(cluster: &Cluster) -> Result<()> {
    let listener = "  - {name: people, port: 9093, type: internal, tls: true, authentication: {type: scram-sha-512}}
  authorization: {type: simple}
  clusterCa: {validityDays: 10, renewalDays: 1}
";
    let plain = "  - {name: plain, port: 9092, type: internal}\n";
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    cluster.apply(&product::cluster_manifest(NAMESPACE, NAME, 3).replace(plain, listener)).await?;
    for topic in ["first", "second"] {
        cluster.apply(&product::topic_manifest(NAMESPACE, topic, NAME, 3)).await?;
    }
    cluster
        .apply(&format!(
            "apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {{name: shop, namespace: {NAMESPACE}}}
spec:
  clusterRef: {{name: {NAME}}}
  authentication: {{type: scram-sha-512}}
  authorization:
    type: simple
    acls:
    - {{resource: {{type: topic, name: '*'}}, operations: [Read, Write]}}
    - {{resource: {{type: group, name: '*'}}, operations: [Read]}}
"
        ))
        .await?;
    for (kind, name) in [("topics", "first"), ("topics", "second"), ("users", "shop")] {
        product::wait_for_condition(cluster, NAMESPACE, &format!("{kind}.odradek.dev"), name, "Ready", "True").await?;
    }
    let run = Run { cluster, namespace: NAMESPACE };
    let old = run.authorities().await?;

    let clients = Clients::of_user(cluster, NAMESPACE, "shop").await?;
    let mut load = Load::start(&clients, "first", RECORDS_PER_SECOND).await?;
    let begun = Instant::now();
    // Now all certificates expire too soon.
    product::edit_cluster(cluster, NAMESPACE, NAME, json!({"clusterCa": {"validityDays": 365, "renewalDays": 30}}))
        .await?;
    run.certificates_signed_by(async || {
        let renewed = run.authorities().await?;
        ensure!(renewed.len() == 1 && renewed != old, "the CA is not renewed yet");
        Ok(renewed[0].clone())
    })
    .await?;
    run.restart("1").await?;
    load.check()?;
    let checked = load.finish().await.context("the CA was renewed with the same key")?;
    println!(
        "  renewed with the same key in {:.0?}: {} records, 0 errors",
        begun.elapsed(),
        checked.acknowledged.len()
    );

    let begun = Instant::now();
    run.annotate(&format!("{REPLACE}=publish")).await?;
    let published = until("the new certificate is published", STEP_TIMEOUT, async || {
        let published = run.authorities().await?;
        ensure!(published.len() == 2, "{} certificates are published", published.len());
        Ok(published)
    })
    .await?;
    until("the User's Secret has it", STEP_TIMEOUT, async || {
        let text = Clients::of_user(cluster, NAMESPACE, "shop").await?.java_settings()?;
        ensure!(text.matches("BEGIN CERTIFICATE").count() == 2, "it has only the old one");
        Ok(())
    })
    .await?;
    let clients = Clients::of_user(cluster, NAMESPACE, "shop").await?;
    let mut load = Load::start(&clients, "second", RECORDS_PER_SECOND).await?;
    run.annotate(&format!("{REPLACE}=use")).await?;
    run.certificates_signed_by(async || Ok(published[1].clone())).await?;
    run.restart("2").await?;
    load.check()?;
    run.annotate(&format!("{REPLACE}=finish")).await?;
    until("the old certificate is gone", STEP_TIMEOUT, async || {
        let left = run.authorities().await?;
        ensure!(left == published[1..], "{} certificates are published", left.len());
        Ok(())
    })
    .await?;
    run.restart("3").await?;
    let checked = load.finish().await.context("the CA got another key")?;
    println!("  key replaced in {:.0?}: {} records, 0 errors", begun.elapsed(), checked.acknowledged.len());
    Ok(())
}

/// Takes the documented steps for both CAs without a pause between `use` and `finish`.
pub(crate) async fn a_certificate_works_while_both_authorities_are_replaced(cluster: &Cluster) -> Result<()> {
    let (namespace, user, topic) = ("both-authorities", "machine", "orders");
    let manifest = product::cluster_manifest(namespace, NAME, 1);
    cluster.apply(&product::namespace_manifest(namespace)).await?;
    cluster
        .apply(&manifest.replace("type: internal", "type: internal, tls: true, authentication: {type: tls}"))
        .await?;
    cluster.apply(&product::topic_manifest(namespace, topic, NAME, 1)).await?;
    cluster.apply(&product::user_manifest(namespace, user, NAME, "tls")).await?;
    for (kind, name) in [("topics.odradek.dev", topic), ("users.odradek.dev", user)] {
        product::wait_for_condition(cluster, namespace, kind, name, "Ready", "True").await?;
    }
    let run = Run { cluster, namespace };
    let (first, old) = (Clients::of_user(cluster, namespace, user).await?, run.authorities().await?);
    let (begun, mut written) = (Instant::now(), Vec::new());
    for (step, message) in
        [("publish", "is published"), ("use", "signs certificates"), ("finish", "first certificate to expire")]
    {
        run.annotate(&format!("odradek.dev/replace-clients-ca={step}")).await?;
        run.annotate(&format!("{REPLACE}={step}")).await?;
        loop {
            // A new connection for each record, with the files that the Secret had a moment ago.
            let clients = Clients::of_user(cluster, namespace, user).await?;
            tokio::time::sleep(RECORD_INTERVAL).await;
            let record = [written.len().to_string()];
            clients.produce_within(topic, &record, 10_000).await.with_context(|| format!("after {step}"))?;
            written.extend(record);
            let object = product::object(cluster, namespace, "clusters.odradek.dev", NAME).await?;
            let (_, _, found) = product::condition(&object, "CertificatesValid").context("no condition")?;
            if found.contains(message) && (step != "finish" || !run.authorities().await?.contains(&old[0])) {
                break;
            }
            ensure!(begun.elapsed() < 2 * STEP_TIMEOUT, "{step} does not end: {found}");
        }
    }
    ensure!(
        Clients::of_user(cluster, namespace, user).await?.read_all(topic).await? == written,
        "other records were read"
    );
    ensure!(first.produce_within(topic, &written[..1], 5_000).await.is_err(), "the old files still work");
    println!("  both CAs replaced in {:.0?}: {} records, 0 errors", begun.elapsed(), written.len());
    Ok(())
}

struct Run<'a> {
    cluster: &'a Cluster,
    namespace: &'a str,
}

impl Run<'_> {
    /// The certificates that clients have to trust.
    async fn authorities(&self) -> Result<Vec<String>> {
        let object = product::object(self.cluster, self.namespace, "clusters.odradek.dev", NAME).await?;
        let listed = object["status"]["listeners"][0]["certificates"].as_array().cloned().unwrap_or_default();
        Ok(listed.iter().filter_map(Value::as_str).map(str::to_owned).collect())
    }

    async fn annotate(&self, annotation: &str) -> Result<()> {
        let command = ["annotate", "clusters.odradek.dev", NAME, "-n", self.namespace, "--overwrite", annotation];
        self.cluster.kubectl(command).await?;
        Ok(())
    }

    /// Waits until all brokers present a certificate that this CA certificate verifies.
    async fn certificates_signed_by(&self, authority: impl AsyncFn() -> Result<String>) -> Result<()> {
        until("all brokers have new certificates", STEP_TIMEOUT, async || {
            let file = tempfile::NamedTempFile::new()?;
            std::fs::write(file.path(), authority().await?)?;
            for broker in 0..3 {
                let host = format!("{NAME}-{broker}.{}.svc.cluster.local:9093", self.namespace);
                let mut command = self.cluster.client_command(tools::system("openssl")?)?;
                command.args(["s_client", "-verify_return_error", "-connect", &host, "-CAfile"]).arg(file.path());
                output(command, Duration::from_secs(20)).await?;
            }
            Ok(())
        })
        .await
    }

    /// Restarts all brokers, one after the other.
    async fn restart(&self, value: &str) -> Result<()> {
        self.annotate(&format!("odradek.dev/restart={value}")).await?;
        until("all brokers have restarted", STEP_TIMEOUT, async || {
            let object = product::object(self.cluster, self.namespace, "clusters.odradek.dev", NAME).await?;
            let pods = ["get", "pods", "-n", self.namespace, "-o", "jsonpath={.items[*].metadata.annotations}"];
            let restarted = self.cluster.kubectl(pods).await?;
            ensure!(
                restarted.matches(&format!("\"odradek.dev/restart\":\"{value}\"")).count() == 3,
                "the pods have the annotations {restarted}"
            );
            let ready = product::condition(&object, "Ready");
            ensure!(ready.as_ref().is_some_and(|ready| ready.0 == "True"), "Ready is {ready:?}");
            Ok(())
        })
        .await
    }
}
