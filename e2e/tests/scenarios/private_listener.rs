// SPDX-License-Identifier: Apache-2.0
//! A Cluster with the CA of a company, whose root has other CAs below it. The private listener refuses their
//! certificates, also with the name of the operator. The operator changes to another key, and no broker restarts.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::Secret;
use kube::api::Api;
use odradek_e2e::certificates::{Authority, Identity};
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::product;
use odradek_e2e::wait::until;
use serde_json::json;

pub(crate) const NAMESPACE: &str = "company-ca";
const NAME: &str = "guarded";
/// Timeout of a request that the broker answers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// How long kcat repeats a request that has to fail.
const REFUSED: Duration = Duration::from_secs(5);

pub(crate) async fn only_a_known_key_has_the_rights_of_the_operator(cluster: &Cluster) -> Result<()> {
    let root = Authority::generate()?;
    let (company, other) = (root.sign_authority("brokers")?, root.sign_authority("others")?);
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    let secret = json!({
        "apiVersion": "v1",
        "kind": "Secret",
        "metadata": {"name": "company-ca", "namespace": NAMESPACE},
        "stringData": {"tls.crt": company.certificate(), "tls.key": company.key(), "ca.crt": root.certificate()},
    });
    cluster.apply(&secret.to_string()).await?;
    let plain = "  - {name: plain, port: 9092, type: internal}\n";
    let secured = "  - {name: people, port: 9093, type: internal, tls: true, authentication: {type: scram-sha-512}}
  clusterCa: {generate: false, secretName: company-ca, validityDays: 10, renewalDays: 1}
";
    cluster.apply(&product::cluster_manifest(NAMESPACE, NAME, 3).replace(plain, secured)).await?;
    product::wait_for_condition(cluster, NAMESPACE, "clusters.odradek.dev", NAME, "Ready", "True").await?;

    let run = Run { cluster, root: root.certificate() };
    let old = run.operator().await?;
    run.list_brokers(&old, 0, REQUEST_TIMEOUT).await.context("the operator is refused")?;
    if std::env::var_os("E2E_NETWORK_POLICIES").is_some_and(|value| value == "enforced") {
        let from_another_node = run.list_brokers(&old, 1, REFUSED).await;
        ensure!(from_another_node.is_err(), "the NetworkPolicy admits another node to the private listener");
    }
    for (authority, reason) in [(&other, "UnknownIssuer"), (&company, "neither a broker nor the operator")] {
        let mut forged = authority.client("odradek-operator", None)?;
        forged.certificate += &authority.certificate();
        run.is_refused(&forged, reason).await?;
    }
    run.the_operator_gets_another_key(&old).await
}

struct Run<'a> {
    cluster: &'a Cluster,
    /// The root of all certificates.
    root: String,
}

impl Run<'_> {
    /// The certificate and the key of the operator.
    async fn operator(&self) -> Result<Identity> {
        let secrets: Api<Secret> = Api::namespaced(self.cluster.client(), NAMESPACE);
        let data = secrets.get(&format!("{NAME}-operator-tls")).await?.data.unwrap_or_default();
        let file = |name: &str| -> Result<String> {
            Ok(String::from_utf8(data.get(name).with_context(|| format!("{name} is missing"))?.0.clone())?)
        };
        Ok(Identity { certificate: file("tls.crt")?, key: file("tls.key")? })
    }

    /// Asks the private listener of broker 0 for the brokers, with a certificate, from the node of broker `beside`.
    async fn list_brokers(&self, identity: &Identity, beside: i32, limit: Duration) -> Result<String> {
        let seconds = limit.as_secs().to_string();
        let files = tempfile::tempdir()?;
        let mut arguments: Vec<String> =
            ["-L", "-m", &seconds, "-X", "security.protocol=ssl"].map(str::to_owned).into();
        let contents = [("ca", &self.root), ("certificate", &identity.certificate), ("key", &identity.key)];
        for (name, content) in contents {
            let path = files.path().join(name);
            std::fs::write(&path, content)?;
            arguments.extend(["-X".to_owned(), format!("ssl.{name}.location={}", path.display())]);
        }
        let host = format!("{NAME}-0.{NAMESPACE}.svc.cluster.local:9090");
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        let pod = format!("{NAME}-{beside}-0");
        let clients = Clients::new(self.cluster, &host).await?.on_node_of(NAMESPACE, &pod).await?;
        output(clients.kcat(&arguments)?, limit + REQUEST_TIMEOUT).await
    }

    /// Waits until the broker has logged why it refuses a certificate.
    async fn is_refused(&self, identity: &Identity, reason: &str) -> Result<()> {
        until(&format!("the broker refuses the certificate: {reason}"), product::READY_TIMEOUT, async || {
            ensure!(self.list_brokers(identity, 0, REFUSED).await.is_err(), "the broker answers");
            let log = self.cluster.kubectl(["logs", &format!("{NAME}-0-0"), "-n", NAMESPACE]).await?;
            ensure!(log.contains(reason), "the broker has not logged the reason");
            Ok(())
        })
        .await
    }

    /// The uid of each pod, and how often its container has restarted.
    async fn pods(&self) -> Result<String> {
        let path = "jsonpath={range .items[*]}{.metadata.uid} {.status.containerStatuses[0].restartCount};{end}";
        self.cluster.kubectl(["get", "pods", "-n", NAMESPACE, "-o", path]).await
    }

    async fn the_operator_gets_another_key(&self, old: &Identity) -> Result<()> {
        let pods = self.pods().await?;
        ensure!(pods.matches(';').count() == 3, "the pods are {pods}");
        // The brokers have known the next key since their start. So this scenario does not have to wait for the five
        // minutes within which a changed Secret reaches running pods.
        let trust = format!("{NAME}-private-trust");
        let published = "odradek.dev/published=2020-01-01T00:00:00Z";
        self.cluster.kubectl(["annotate", "secret", &trust, "-n", NAMESPACE, "--overwrite", published]).await?;
        // Now all certificates expire too soon.
        let long = json!({"clusterCa": {"validityDays": 365, "renewalDays": 30}});
        product::edit_cluster(self.cluster, NAMESPACE, NAME, long).await?;
        let new = until("the operator has another key", product::READY_TIMEOUT, async || {
            let new = self.operator().await?;
            ensure!(new.key != old.key, "it has the old one");
            Ok(new)
        })
        .await?;
        // The operator may use the old one for another minute.
        for identity in [&new, old] {
            self.list_brokers(identity, 0, REQUEST_TIMEOUT).await.context("the operator is refused")?;
        }
        self.cluster.apply(&product::topic_manifest(NAMESPACE, "orders", NAME, 1)).await?;
        product::wait_for_condition(self.cluster, NAMESPACE, "topics.odradek.dev", "orders", "Ready", "True").await?;
        let after = self.pods().await?;
        ensure!(after == pods, "brokers have restarted: {pods} became {after}");
        Ok(())
    }
}
