// SPDX-License-Identifier: Apache-2.0
//! Clients reach a listener through fixed node ports and verify its own certificate, which is renewed without a restart.
//! The network plugin of the tests ignores policies, so their objects are compared.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use odradek_e2e::certificates::Authority;
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::output;
use odradek_e2e::product;
use odradek_e2e::wait::until;
use serde_json::{Value, json};

const NAMESPACE: &str = "listener-options";
const NAME: &str = "open";
const KIND: &str = "clusters.odradek.dev";
const POD: &str = "open-0-0";
/// Name of the network policy and of the disruption budget.
const BROKERS: &str = "open-brokers";
/// Kubernetes chooses the lowest ports of the range last, so other scenarios do not have these.
const BOOTSTRAP_PORT: i32 = 30010;
const BROKER_PORT: i32 = 30020;
/// Timeout of a request, which kcat repeats for 3 s if it fails.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);

pub(crate) async fn listeners_have_their_certificates_ports_and_peers(cluster: &Cluster) -> Result<()> {
    cluster.apply(&product::namespace_manifest(NAMESPACE)).await?;
    let path = "jsonpath={.items[*].status.addresses[?(@.type==\"InternalIP\")].address}";
    let nodes = cluster.kubectl(["get", "nodes", "-o", path]).await?;
    let run = Run { cluster, nodes: nodes.split_whitespace().map(str::to_owned).collect() };
    let first = run.issue_certificate().await?;
    let mut manifest: Value = serde_yaml::from_str(&product::cluster_manifest(NAMESPACE, NAME, 1))?;
    manifest["spec"]["listeners"] = listeners("public", &peers("shop"));
    manifest["spec"]["metricsNetworkPolicyPeers"] = peers("monitoring");
    cluster.apply(&manifest.to_string()).await?;
    let ready = product::wait_for_condition(cluster, NAMESPACE, KIND, NAME, "Ready", "True").await?;
    let [named, web] = [0, 1].map(|index| &ready["status"]["listeners"][index]["certificates"][0]);
    ensure!(*web == first, "the status has the certificate {web}");

    run.connect_from_outside(&first).await?;
    run.an_alternative_name_is_certified(named.as_str().context("no certificate in the status")?).await?;
    run.compare_objects().await?;
    let renewed = run.a_renewal_restarts_no_broker().await?;
    run.a_missing_secret_keeps_no_broker_from_starting(&renewed).await?;
    let outcome = run.the_chart_switches_kinds_off().await;
    // Also after a failure, since the next scenarios need the default values.
    product::install_operator(cluster, product::VERSION).await?;
    outcome
}

fn peers(team: &str) -> Value {
    json!([{"namespaceSelector": {"matchLabels": {"team": team}}}])
}

fn listeners(secret: &str, peers: &Value) -> Value {
    let named = json!({"bootstrap": {"alternativeNames": [host("former")]}});
    json!([
        {"name": "named", "port": 9093, "type": "internal", "tls": true, "configuration": named},
        {"name": "web", "port": 9094, "type": "nodeport", "tls": true, "networkPolicyPeers": peers, "configuration": {
            "brokerCertChainAndKey": {"secretName": secret},
            "bootstrap": {"nodePort": BOOTSTRAP_PORT, "annotations": {"dns": "kafka"}},
            "perBrokerAnnotationsTemplate": {"dns": "b{nodeId}"},
            "brokers": [{"broker": 0, "nodePort": BROKER_PORT, "annotations": {"owner": "events"}}],
        }},
    ])
}

fn host(service: &str) -> String {
    format!("{service}.{NAMESPACE}.svc.cluster.local")
}

/// Asks for the brokers, and trusts only this CA.
async fn list_brokers(clients: &Clients<'_>, authority: &str) -> Result<String> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(file.path(), authority)?;
    let trusted = format!("ssl.ca.location={}", file.path().display());
    let mut arguments = vec!["-L", "-m", "3"];
    for setting in ["security.protocol=ssl", "ssl.endpoint.identification.algorithm=https", &trusted] {
        arguments.extend(["-X", setting]);
    }
    output(clients.kcat(&arguments)?, REQUEST_TIMEOUT).await
}

struct Run<'a> {
    cluster: &'a Cluster,
    /// The IP addresses of the nodes.
    nodes: Vec<String>,
}

impl Run<'_> {
    async fn object(&self, kind: &str, name: &str) -> Result<Value> {
        product::object(self.cluster, NAMESPACE, kind, name).await
    }

    /// Writes a certificate of a new CA into the Secret, as cert-manager does. Returns the certificate of the CA.
    async fn issue_certificate(&self) -> Result<String> {
        let authority = Authority::generate()?;
        let identity = authority.server("kafka", &self.nodes)?;
        let secret = json!({
            "apiVersion": "v1",
            "kind": "Secret",
            "metadata": {"name": "public", "namespace": NAMESPACE},
            "stringData": {"tls.crt": identity.certificate, "tls.key": identity.key, "ca.crt": authority.certificate()},
        });
        self.cluster.apply(&secret.to_string()).await?;
        Ok(authority.certificate())
    }

    /// Waits until both node ports present a certificate of this CA.
    async fn connect_from_outside(&self, authority: &str) -> Result<()> {
        for port in [BOOTSTRAP_PORT, BROKER_PORT] {
            let address = format!("{}:{port}", self.nodes.first().context("there is no node")?);
            let clients = Clients::new(self.cluster, &address).await?.outside(&address);
            let ask = async || list_brokers(&clients, authority).await;
            let brokers = until(&format!("a broker answers at {address}"), product::READY_TIMEOUT, ask).await?;
            let advertised = format!(":{BROKER_PORT}");
            let is_listed = brokers.lines().any(|line| line.contains("broker 0 at") && line.contains(&advertised));
            ensure!(is_listed, "the broker advertises another port: {brokers}");
        }
        Ok(())
    }

    /// Two more Services lead to the broker, and the certificate has the name of one.
    async fn an_alternative_name_is_certified(&self, authority: &str) -> Result<()> {
        for name in ["unknown", "former"] {
            let service = json!({
                "apiVersion": "v1",
                "kind": "Service",
                "metadata": {"name": name, "namespace": NAMESPACE},
                "spec": {"selector": {"odradek.dev/cluster": NAME}, "ports": [{"port": 9093}]},
            });
            self.cluster.apply(&service.to_string()).await?;
        }
        let former = Clients::new(self.cluster, &format!("{}:9093", host("former"))).await?;
        let ask = async || list_brokers(&former, authority).await;
        until("the alternative name is accepted", product::READY_TIMEOUT, ask).await?;
        let unknown = Clients::new(self.cluster, &format!("{}:9093", host("unknown"))).await?;
        ensure!(list_brokers(&unknown, authority).await.is_err(), "the client accepts every name");
        Ok(())
    }

    async fn compare_objects(&self) -> Result<()> {
        for (service, expected) in [
            ("open-web-bootstrap-external", json!(["kafka", null])),
            ("open-web-0-external", json!(["b0", "events"])),
            ("open-bootstrap", json!([null, null])),
        ] {
            let annotations = self.object("service", service).await?["metadata"]["annotations"].take();
            ensure!(json!([annotations["dns"], annotations["owner"]]) == expected, "{service} has {annotations}");
        }
        let ingress = self.object("networkpolicy", BROKERS).await?["spec"]["ingress"].take();
        let ports = |port: i32| json!([{"port": port, "protocol": "TCP"}]);
        let is_expected = ingress[0] == json!({"ports": ports(9093)})
            && ingress[1] == json!({"ports": ports(9094), "from": peers("shop")})
            && ingress[2]["ports"] == ports(9404)
            && ingress[2]["from"][0] == peers("monitoring")[0];
        ensure!(is_expected, "the network policy has the rules {ingress}");
        Ok(())
    }

    /// Returns the certificate of the new CA.
    async fn a_renewal_restarts_no_broker(&self) -> Result<String> {
        let before = product::broker_process(self.cluster, NAMESPACE, POD).await?;
        let authority = self.issue_certificate().await?;
        until("the operator has copied the certificate", product::READY_TIMEOUT, async || {
            let trusted = self.object(KIND, NAME).await?["status"]["listeners"][1]["certificates"][0].take();
            ensure!(trusted == authority, "the status has the former CA");
            Ok(())
        })
        .await?;
        // After a change of the pod, the kubelet updates its files at once instead of within a minute.
        self.cluster.kubectl(["annotate", "pod", POD, "-n", NAMESPACE, "renewed=true"]).await?;
        self.connect_from_outside(&authority).await?;
        ensure!(product::broker_process(self.cluster, NAMESPACE, POD).await? == before, "the broker has restarted");
        Ok(authority)
    }

    async fn a_missing_secret_keeps_no_broker_from_starting(&self, authority: &str) -> Result<()> {
        let missing = json!({"listeners": listeners("missing", &peers("shop"))});
        product::edit_cluster(self.cluster, NAMESPACE, NAME, missing).await?;
        let stalled = product::wait_for_condition(self.cluster, NAMESPACE, KIND, NAME, "Stalled", "True").await?;
        let (.., message) = product::condition(&stalled, "Stalled").unwrap_or_default();
        ensure!(message.contains("Secret missing: it does not exist"), "Stalled says: {message}");
        self.cluster.kubectl(["delete", "pod", POD, "-n", NAMESPACE, "--timeout=60s"]).await?;
        self.connect_from_outside(authority).await
    }

    async fn the_chart_switches_kinds_off(&self) -> Result<()> {
        let chart = product::chart("odradek-operator").display().to_string();
        let values = "networkPolicies.enabled=false,podDisruptionBudgets.enabled=false";
        let mut upgrade = vec!["upgrade", "odradek-operator", &chart, "--namespace", product::OPERATOR_NAMESPACE];
        upgrade.extend(["--reuse-values", "--set", values, "--wait", "--timeout", "100s"]);
        let notes = self.cluster.helm(&upgrade).await?;
        ensure!(notes.contains("kubectl delete pdb --all-namespaces"), "helm prints: {notes}");

        self.cluster.kubectl(["delete", "pdb,networkpolicy", BROKERS, "-n", NAMESPACE]).await?;
        let open = json!({"listeners": listeners("public", &json!([])), "metricsNetworkPolicyPeers": null});
        product::edit_cluster(self.cluster, NAMESPACE, NAME, open).await?;
        until("the new operator has reconciled the Cluster", product::READY_TIMEOUT, async || {
            let ready = product::wait_for_condition(self.cluster, NAMESPACE, KIND, NAME, "Ready", "True").await?;
            let (.., message) = product::condition(&ready, "ConfigurationApplied").unwrap_or_default();
            ensure!(message.contains("kubectl delete pdb open-brokers"), "ConfigurationApplied says: {message}");
            Ok(())
        })
        .await?;
        let left = self.cluster.kubectl(["get", "pdb,networkpolicy", "-n", NAMESPACE, "-o", "name"]).await?;
        ensure!(left.trim().is_empty(), "the operator has written {left}");
        Ok(())
    }
}
