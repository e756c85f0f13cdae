// SPDX-License-Identifier: Apache-2.0
//! Wrong manifests of a Connect and of a Connector: each has a message with its field, stops no worker, and can be corrected.
//! The REST port refuses a pod without a certificate. A running connector moves to another listener.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::api::Api;
use odradek_crds::names;
use odradek_e2e::clients::Clients;
use odradek_e2e::cluster::Cluster;
use odradek_e2e::command::system;
use odradek_e2e::product;
use odradek_e2e::wait::until;
use serde_json::{Value, json};

use crate::connect_fixtures::{self, Artifact, ROLLOUT_TIMEOUT, Repository, wait_until_ready, worker_pods};

const NAMESPACE: &str = "connect-mistakes";
/// Name of the Connect and of its Connector.
const NAME: &str = "etl";
/// Some mistakes show only once a worker has scanned its plugins.
const MESSAGE_TIMEOUT: Duration = Duration::from_mins(3);
/// In place of a reason: the API server refuses the manifest.
const REFUSED: &str = "refused";
/// Without TLS, so that a worker fails if it combines the protocol of one listener with the address of the other.
const SECOND_LISTENER: &str = "  - {name: clear, port: 9094, type: internal, authentication: {type: scram-sha-512}}\n";

/// The fields that replace those of the correct spec, the reason, and parts of the message.
type Mistake = (Value, &'static str, [&'static str; 2]);

pub(crate) async fn mistakes_in_connect_manifests_can_be_corrected(cluster: &Cluster) -> Result<()> {
    connect_fixtures::prepare(cluster, NAMESPACE).await?;
    let sample = connect_fixtures::sample("samples/cluster.yaml", NAMESPACE)?.replace("replicas: 3", "replicas: 1");
    cluster.apply(&sample.replace("  authorization:", &format!("{SECOND_LISTENER}  authorization:"))).await?;
    wait_until_ready(cluster, NAMESPACE, "clusters", "demo").await?;
    cluster.apply(&product::topic_manifest(NAMESPACE, "lines", "demo", 1)).await?;
    let repository = Repository::start().await?;
    let jar = repository.file_connectors().await?;
    let spec = json!({
        "clusterRef": {"name": "demo"},
        "config": {"plugin.discovery": "service_load"},
        "plugins": plugin(&jar.url, &jar.sha256)["plugins"],
        "acls": [{"resource": {"type": "topic", "name": "lines"}, "operations": ["Read", "Write"]}],
    });
    let connect = Manifest { cluster, kind: "Connect", plural: "connects", spec };
    let spec = json!({
        "connectRef": {"name": NAME},
        "class": "org.apache.kafka.connect.file.FileStreamSinkConnector",
        "config": {
            "topics": "lines",
            "file": "/tmp/lines",
            "value.converter": "org.apache.kafka.connect.storage.StringConverter",
        },
    });
    let connector = Manifest { cluster, kind: "Connector", plural: "connectors", spec };
    let of_connect = mistakes_of_connect(&repository, &jar).await?;

    // Before any worker or connector has run.
    connect.check(&of_connect[0]).await?;
    connector.check(&(json!({"connectRef": {"name": "none"}}), "ConnectNotFound", ["none", "create"])).await?;
    let before = worker(cluster).await?;
    for (manifest, mistakes) in [(&connect, of_connect), (&connector, mistakes_of_connector())] {
        for mistake in mistakes {
            manifest.check(&mistake).await?;
            ensure!(process(&worker(cluster).await?) == process(&before), "{} has restarted the worker", mistake.0);
        }
    }
    a_pod_needs_a_certificate(cluster, &before).await?;
    a_correct_change_leaves_a_worker_ready(&connect, &before).await?;
    wait_until_ready(cluster, NAMESPACE, connector.plural, NAME).await?;
    the_sink_works_on_the_second_listener(cluster).await?;
    cluster.kubectl(["delete", "namespace", NAMESPACE, "--wait=false"]).await.map(drop)
}

fn plugin(url: &str, sha256: &str) -> Value {
    json!({"plugins": [{"name": "file", "artifacts": [{"url": url, "sha256": sha256}]}]})
}

async fn mistakes_of_connect(repository: &Repository, jar: &Artifact) -> Result<Vec<Mistake>> {
    let folder = tempfile::tempdir()?;
    std::fs::write(folder.path().join("a.jar"), "a")?;
    std::os::unix::fs::symlink("/secrets", folder.path().join("b.jar"))?;
    let archive = async |name: &str, arguments: &[&str]| {
        let (root, path) = (folder.path().display().to_string(), folder.path().join(name).display().to_string());
        system("tar", [&["-C", &root, "-Pczf", &path], arguments].concat()).await?;
        let served = repository.add(name, &std::fs::read(path)?).await?;
        anyhow::Ok(plugin(&served.url, &served.sha256))
    };
    let (field, failed) = ("spec.plugins[0].artifacts[0]", "PluginDownloadFailed");
    let maven = json!([{"name": "file", "artifacts": [{"maven": "a:b:1", "sha256": jar.sha256}]}]);
    let unreadable = json!({"plugin.discovery": "service_load", "offset.flush.interval.ms": "soon"});
    Ok(vec![
        (plugin(&jar.url, &"0".repeat(64)), "ChecksumMismatch", [field, "sha256"]),
        (plugin(&format!("{}/none.jar", repository.url()), &jar.sha256), failed, [field, "404"]),
        (archive("a.tar.gz", &["--transform=s,^,../,", "a.jar"]).await?, failed, [field, "../a.jar"]),
        (archive("b.tar.gz", &["b.jar"]).await?, failed, [field, "link"]),
        (json!({"plugins": maven}), REFUSED, ["spec.mavenRepository", "no default"]),
        (json!({"groupId": "other"}), REFUSED, ["groupId cannot change", "create another"]),
        (json!({"secrets": ["none"]}), "SecretMissing", ["spec.secrets[0]", "create it"]),
        (json!({"image": "localhost/none:1"}), "ImageNotAvailable", ["spec.image", "localhost/none:1"]),
        (json!({"listener": "none"}), "UnknownListener", ["spec.listener", "use one of tls"]),
        (json!({"config": {"group.id": "other"}}), "InvalidConfig", ["spec.config[group.id]", "use spec.groupId"]),
        (json!({"config": unreadable}), "WorkerFailed", ["spec.config", "offset.flush.interval.ms"]),
        (json!({"resources": {"requests": {"cpu": 5000}}}), "Unschedulable", ["spec.resources", "Insufficient cpu"]),
        (
            json!({"template": {"pod": {"securityContext": {"runAsUser": 0}}}}),
            "PodRefused",
            ["spec.template.pod", "runAsUser"],
        ),
    ])
}

fn mistakes_of_connector() -> Vec<Mistake> {
    vec![
        (json!({"class": "org.example.None"}), "UnknownClass", ["spec.class", "FileStreamSinkConnector"]),
        (json!({"config": {"file": "/tmp/lines"}}), "InvalidConfig", ["spec.config", "topics"]),
        (
            json!({"config": {"topics": "lines", "file": "${secret:/secrets/none:file}"}}),
            "SecretMissing",
            ["spec.config", "spec.secrets"],
        ),
    ]
}

/// A resource with its correct spec.
struct Manifest<'a> {
    cluster: &'a Cluster,
    kind: &'static str,
    plural: &'static str,
    spec: Value,
}

impl Manifest<'_> {
    async fn apply(&self, fields: &Value) -> Result<()> {
        let mut spec = self.spec.clone();
        for (field, value) in fields.as_object().into_iter().flatten() {
            spec[field] = value.clone();
        }
        let metadata = json!({"name": NAME, "namespace": NAMESPACE});
        let object =
            json!({"apiVersion": "odradek.dev/v1alpha1", "kind": self.kind, "metadata": metadata, "spec": spec});
        self.cluster.apply(&object.to_string()).await
    }

    /// The resource, once its status is that of its spec.
    async fn observed(&self) -> Result<Value> {
        let object = product::object(self.cluster, NAMESPACE, &format!("{}.odradek.dev", self.plural), NAME).await?;
        ensure!(object["status"]["observedGeneration"] == object["metadata"]["generation"], "the status is outdated");
        Ok(object)
    }

    /// Makes the mistake, and corrects it.
    async fn check(&self, (fields, reason, parts): &Mistake) -> Result<()> {
        let (begun, applied) = (Instant::now(), self.apply(fields).await);
        let message = if *reason == REFUSED {
            format!("{:#}", applied.err().with_context(|| format!("{fields} was accepted"))?)
        } else {
            applied?;
            until(&format!("{fields} leads to {reason}"), MESSAGE_TIMEOUT, async || {
                let ready = product::condition(&self.observed().await?, "Ready").context("no condition Ready")?;
                ensure!(ready.0 == "False" && ready.1 == *reason, "Ready is {ready:?}");
                Ok(ready.2)
            })
            .await?
        };
        println!("{} {reason} after {:.0?}: {}", self.kind, begun.elapsed(), message.trim());
        ensure!(parts.iter().all(|part| message.contains(part)), "{fields}: expected {parts:?} in: {message}");
        self.apply(&json!({})).await?;
        wait_until_ready(self.cluster, NAMESPACE, self.plural, NAME).await.map(drop)
    }
}

async fn worker(cluster: &Cluster) -> Result<Pod> {
    worker_pods(cluster, NAMESPACE, NAME).await?.pop().context("there is no worker")
}

/// Differs after each restart of the worker.
fn process(pod: &Pod) -> Option<&String> {
    pod.status.as_ref()?.container_statuses.as_ref()?.first()?.container_id.as_ref()
}

/// Calls the worker from the network of the broker's pod. These nodes enforce no NetworkPolicy, so only TLS protects the port.
async fn a_pod_needs_a_certificate(cluster: &Cluster, worker: &Pod) -> Result<()> {
    let folder = tempfile::tempdir()?;
    let path = |file: &str| folder.path().join(file).display().to_string();
    let secret = Api::<Secret>::namespaced(cluster.client(), NAMESPACE).get(&names::connect_rest_secret(NAME)).await?;
    for (file, content) in secret.data.unwrap_or_default() {
        std::fs::write(path(&file), content.0)?;
    }
    let ip = worker.status.as_ref().and_then(|status| status.pod_ip.as_ref()).context("the worker has no address")?;
    let address = format!("{}:{}", names::connect_worker_host(NAME, NAMESPACE, "etl-connect-0"), names::CONNECT_PORT);
    let broker = product::broker_process(cluster, NAMESPACE, "demo-0-0").await?.as_raw_nonzero();
    let start = format!("--target {broker} --net curl -sS -m60 --noproxy * --resolve {address}:{ip} --cacert");
    let curl = async |arguments: &[&str]| {
        system("nsenter", [&start.split(' ').collect::<Vec<_>>()[..], &[&path("ca.crt")], arguments].concat()).await
    };
    let secured = format!("https://{address}/connectors");
    let listed = curl(&[&secured, "--cert", &path("operator.crt"), "--key", &path("operator.key")]).await?;
    ensure!(listed.trim() == r#"["etl"]"#, "with the operator's certificate: {listed}");
    for url in [secured, format!("http://{ip}:{}/connectors", names::CONNECT_LOCAL_PORT)] {
        let refusal = curl(&[&url]).await.err().with_context(|| format!("{url} responds without a certificate"))?;
        println!("without a certificate: {refusal:#}");
    }
    Ok(())
}

/// The only worker is replaced, and the canary runs its tasks meanwhile. Both new pods start while the Secret of their User
/// still describes the former listener, so the kubelet has to prefer the address in their annotations.
async fn a_correct_change_leaves_a_worker_ready(connect: &Manifest<'_>, before: &Pod) -> Result<()> {
    connect.apply(&json!({"listener": "clear", "logging": {"level": "warn"}})).await?;
    let mut outage = None;
    until("the worker is replaced", ROLLOUT_TIMEOUT, async || {
        let object = connect.observed().await?;
        if object["status"]["readyPods"].is_null() {
            outage = Some(object["status"].clone());
        }
        ensure!(product::condition(&object, "Ready").is_some_and(|ready| ready.0 == "True"), "{}", object["status"]);
        Ok(())
    })
    .await?;
    ensure!(outage.is_none(), "no worker was ready: {outage:?}");
    ensure!(process(&worker(connect.cluster).await?) != process(before), "the worker has not restarted");
    Ok(())
}

async fn the_sink_works_on_the_second_listener(cluster: &Cluster) -> Result<()> {
    let clients = Clients::of_user(cluster, NAMESPACE, &names::connect(NAME)).await?;
    let address = clients.file("bootstrap-servers")?;
    ensure!(address.ends_with(":9094"), "the Secret of the workers' User still contains {address}");
    let pod = worker(cluster).await?;
    ensure!(json!(pod.spec).to_string().contains("user-and-listener"), "the worker lacks the projected volume");
    clients.produce_with_kcat("lines", &["moved".to_owned()]).await?;
    let uid = pod.metadata.uid.unwrap_or_default();
    until("the sink has written the record", product::READY_TIMEOUT, async || {
        let java = cluster.processes_in_pod(&uid, "java").pop().context("the pod has no JVM")?;
        let written = std::fs::read_to_string(format!("/proc/{java}/root/tmp/lines"))?;
        ensure!(written.contains("moved"), "its file contains {written:?}");
        Ok(())
    })
    .await
}
