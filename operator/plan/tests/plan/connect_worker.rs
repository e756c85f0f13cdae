// SPDX-License-Identifier: Apache-2.0
//! A real worker with the files, the probe and the permissions of its pod, beside a broker with TLS, SCRAM and ACLs.

use std::fs;
use std::process::{Command, Output};
use std::time::Duration;

use anyhow::ensure;
use k8s_openapi::api::core::v1::{PodTemplateSpec, Secret};
use k8s_openapi::jiff::Timestamp;
use odradek_harness::jars::connect_classpath;
use odradek_harness::{Process, ports, programs};
use odradek_plan::cluster::certificates::{text_of, trusted_certificates};
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::connect::certificates;
use odradek_plan::connect::revision::{MountedSecrets, Revision};
use odradek_plan::connect::validate::{cluster_key, validate};
use odradek_plan::kafka::users::KafkaUsers;
use odradek_plan::user;
use odradek_plan::user::client_files::{self, Login, Proof};
use odradek_plan::user::credential::{self, Entropy};
use serde_json::json;

use crate::connect::{cluster, connect};
use crate::local_broker::LocalBroker;
use crate::planned::settings;

/// A worker starts in 10 s on two idle processors.
const TIMEOUT: Duration = Duration::from_mins(3);
const HOST: &str = "etl-connect-0.etl-connect.shop.svc";

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Java and curl: make test-all"]
async fn a_worker_runs_with_the_files_of_its_pod() {
    let mut cluster = cluster();
    cluster.spec.replicas = 1;
    let broker = LocalBroker::start(&json!(cluster).to_string(), &["127.0.0.1"]).await;
    let connect = connect(
        "{config: {plugin.discovery: service_load, exactly.once.source.support: enabled},
          logging: {level: warn, loggers: [{name: org.apache.kafka.connect.cli, level: info}]},
          acls: [{resource: {type: topic, name: lines}, operations: [Read, Write, Create]}]}",
    );
    let mut valid = validate(&connect, Some(&cluster), &[], None).unwrap();
    valid.listener.bootstrap_servers = broker.running.address("people").unwrap().to_string();
    valid.listener.ca = trusted_certificates(&broker.secrets["c-cluster-ca-cert"]);

    let (mut account, kafka, key) = (valid.user.clone().unwrap(), broker.operator(), cluster_key(&connect));
    account.metadata.uid = Some("u2".into());
    let desired = user::validate::validate(&account, &[], &ClusterState::NotFound).unwrap().desired;
    let credential = credential::determine(&account, None, None, &Entropy { password: [7; 32], salt: [8; 32] });
    let changes = user::plan::changes(&desired, &kafka.user(&key, &desired.name).await.unwrap(), Some(&credential));
    kafka.alter_user(&key, &desired.name, &changes).await.unwrap();
    let login =
        Login { username: &desired.name, proof: Proof::Password(&credential.password, desired.mechanism.unwrap()) };
    let files = client_files::files(&login, Some(&valid.listener));
    let of_user = user::secret::build(&account, credential.annotations(), &files, None, &[9; 32]).unwrap();
    let rest = certificates::secret(&connect, None, &[1; 32], Timestamp::now()).unwrap();
    let secrets = MountedSecrets { rest: &rest, user: Some(&of_user), listed: &[] };
    let template = Revision::wanted(&connect, &valid, secrets, None, &settings()).template;
    let of_other = certificates::secret(&connect, None, &[2; 32], Timestamp::now()).unwrap();

    let folder = tempfile::tempdir().unwrap();
    let pod = LocalPod { root: folder.path().display().to_string(), ports: ports::free().unwrap(), template };
    tokio::task::block_in_place(|| {
        pod.mount(&[&rest, &of_user]);
        assert!(!pod.is_ready());
        let mut worker = pod.start();
        worker
            .eventually(TIMEOUT, || pod.is_ready().then_some(()).ok_or_else(|| anyhow::anyhow!("not ready")))
            .unwrap();
        fs::write(pod.path("/ca.crt"), text_of(&rest, certificates::CA).unwrap()).unwrap();
        assert_eq!(
            [Some(&rest), Some(&of_other), None].map(|of| pod.curl(of, "", &[]).status.success()),
            [true, false, false]
        );
        connectors_copy_a_file(&pod, &rest, &mut worker);
        worker.kill();
        a_fatal_error_is_the_termination_message(&pod);
    });
    broker.running.shutdown().await;
}

fn connectors_copy_a_file(pod: &LocalPod, rest: &Secret, worker: &mut Process) {
    fs::write(pod.path("/in"), "a line\n").unwrap();
    let source = json!({"connector.class": "FileStreamSource", "file": pod.path("/in"), "topic": "lines",
        "topic.creation.default.partitions": 1, "topic.creation.default.replication.factor": 1});
    let sink = json!({"connector.class": "FileStreamSink", "file": pod.path("/out"), "topics": "lines",
        "consumer.override.group.id": "shop.etl.sink", "consumer.override.metadata.max.age.ms": 500});
    for (path, config) in [("/source/config", source), ("/sink/config", sink)] {
        let put = || {
            let output =
                pod.curl(Some(rest), path, &["-XPUT", "-HContent-Type:application/json", "-d", &config.to_string()]);
            ensure!(output.status.success(), "{output:?}");
            Ok(())
        };
        worker.eventually(TIMEOUT, put).unwrap();
    }
    let is_copied = || {
        ensure!(fs::read_to_string(pod.path("/out"))?.starts_with("a line\n"));
        Ok(())
    };
    worker.eventually(TIMEOUT, is_copied).unwrap();
    assert!(fs::read_to_string(worker.log()).unwrap().contains(" INFO Kafka Connect worker initializing"));
}

fn a_fatal_error_is_the_termination_message(pod: &LocalPod) {
    let file = pod.path("/etc/odradek/worker.properties");
    fs::write(&file, fs::read_to_string(&file).unwrap() + "offset.flush.interval.ms=soon\n").unwrap();
    assert!(!pod.start().wait(TIMEOUT).unwrap().success());
    let message = fs::read_to_string(pod.path("/dev/termination-log")).unwrap();
    assert!(message.trim().lines().count() == 1 && message.contains("offset.flush.interval.ms"), "{message}");
}

/// A pod whose files are in a folder, and whose ports are free ones.
struct LocalPod {
    root: String,
    ports: [u16; 2],
    template: PodTemplateSpec,
}

impl LocalPod {
    fn path(&self, path: &str) -> String {
        format!("{}{path}", self.root)
    }

    fn localize(&self, text: &str) -> String {
        let text = text.replace("8083", "LOCAL_PORT").replace("8443", &self.ports[0].to_string());
        let text = text.replace("LOCAL_PORT", &self.ports[1].to_string());
        let paths = ["/secrets", "/plugins", "/etc/odradek", "/dev/termination-log"];
        paths.iter().fold(text, |text, path| text.replace(path, &self.path(path)))
    }

    /// Writes the files of the volumes, as the kubelet does.
    fn mount(&self, secrets: &[&Secret]) {
        let (spec, metadata) = (self.template.spec.as_ref().unwrap(), self.template.metadata.as_ref().unwrap());
        for mount in spec.containers[0].volume_mounts.iter().flatten() {
            let folder = self.path(&mount.mount_path);
            fs::create_dir_all(&folder).unwrap();
            let volume = spec.volumes.iter().flatten().find(|volume| volume.name == mount.name).unwrap();
            for item in volume.downward_api.iter().flat_map(|source| source.items.iter().flatten()) {
                let annotation = item.field_ref.as_ref().unwrap().field_path.split('\'').nth(1).unwrap();
                let text = self.localize(&metadata.annotations.as_ref().unwrap()[annotation]);
                fs::write(format!("{folder}/{}", item.path), text).unwrap();
            }
            let Some(source) = &volume.secret else { continue };
            let secret = secrets.iter().find(|secret| secret.metadata.name == source.secret_name).unwrap();
            for (key, content) in secret.data.iter().flatten() {
                if source.items.as_ref().is_none_or(|items| items.iter().any(|item| item.key == *key)) {
                    assert_ne!(key, "ca.key");
                    fs::write(format!("{folder}/{key}"), &content.0).unwrap();
                }
            }
        }
    }

    fn start(&self) -> Process {
        let container = &self.template.spec.as_ref().unwrap().containers[0];
        let logging = container.env.iter().flatten().find(|variable| variable.name == "KAFKA_LOG4J_OPTS").unwrap();
        let logging = self.localize(logging.value.as_ref().unwrap());
        let file = self.localize(&container.command.as_ref().unwrap()[1]);
        // The option of the JVM has to precede the main class.
        let arguments = ["org.apache.kafka.connect.cli.ConnectDistributed", &file];
        let mut command = programs::command(&connect_classpath().unwrap(), &logging, &arguments).unwrap();
        command.env("POD_NAME", "etl-connect-0");
        Process::start("Kafka Connect", command, self.path("/log").as_ref()).unwrap()
    }

    fn is_ready(&self) -> bool {
        let probe = self.template.spec.as_ref().unwrap().containers[0].readiness_probe.clone().unwrap();
        let words = probe.exec.unwrap().command.unwrap();
        Command::new("timeout")
            .arg("12")
            .args(words.iter().map(|word| self.localize(word)))
            .output()
            .unwrap()
            .status
            .success()
    }

    /// Calls a path below `/connectors`, with the operator's certificate of this Secret.
    fn curl(&self, secret: Option<&Secret>, path: &str, options: &[&str]) -> Output {
        let (mut curl, address) = (Command::new("curl"), format!("{HOST}:{}", self.ports[0]));
        curl.current_dir(&self.root).args(["-sS", "--fail-with-body", "-m60", "--noproxy", "*", "--cacert", "ca.crt"]);
        if let Some(secret) = secret {
            for (option, file) in
                [("--cert", certificates::OPERATOR_CERTIFICATE), ("--key", certificates::OPERATOR_KEY)]
            {
                fs::write(self.path(&format!("/{file}")), text_of(secret, file).unwrap()).unwrap();
                curl.args([option, file]);
            }
        }
        curl.args(["--resolve", &format!("{address}:127.0.0.1"), &format!("https://{address}/connectors{path}")]);
        curl.args(options).output().unwrap()
    }
}
