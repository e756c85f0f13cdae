// SPDX-License-Identifier: Apache-2.0
//! The Connect `etl` with two ready pods: the first one never responds, and the second one is a real worker.

use std::net::{Ipv4Addr, TcpListener};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{Pod, Secret};
use kube::Resource;
use kube::api::{Patch, PatchParams};
use odradek_client_tests::connect::{ConnectWorker, WorkerOptions};
use odradek_crds::{Cluster, Connect, names};
use odradek_harness::{DevCluster, ports};
use odradek_plan::cluster::certificates::text_of;
use odradek_plan::connect::certificates::{KEY_STORE, PASSWORD};
use serde_json::{Value, json};

use crate::support::{TestEnvironment, small_cluster, until};

/// The name of a folder. Its path is the value of the Secret `db`.
pub(super) const SECRET: &str = "s3cr3t";

pub(crate) struct Workers {
    real: ConnectWorker,
    _silent: TcpListener,
    broker: DevCluster,
}

impl Workers {
    /// Needs running controllers, which create the certificates and the template of the pods.
    pub(super) async fn start(test: &TestEnvironment) -> Self {
        let broker = DevCluster::start(1, &[("group.initial.rebalance.delay.ms", "0")]).unwrap();
        let folder = broker.folder().display().to_string();
        std::fs::write(format!("{folder}/db"), format!("path={folder}/{SECRET}")).unwrap();
        let secret = json!({"metadata": {"name": "db"}, "stringData": {"path": format!("{folder}/{SECRET}")}});
        test.create::<Secret>(&secret.to_string()).await;
        let stateful_set = create_connect(test).await;
        let (workers, addresses) = Self::start_without_pods(test, broker).await;
        for (index, address) in addresses.into_iter().enumerate() {
            start_pod(test, &stateful_set, &format!("etl-connect-{index}"), address).await;
        }
        workers
    }

    /// Returns the addresses of the silent worker and of the real one. Needs the certificates of the Connect.
    pub(crate) async fn start_without_pods(test: &TestEnvironment, broker: DevCluster) -> (Self, [Ipv4Addr; 2]) {
        let folder = broker.folder().display().to_string();
        // All pods have the same port, so a reserved port makes the addresses unique.
        let [high, low] = ports::free::<1>().unwrap()[0].to_be_bytes();
        let addresses = [1, 2].map(|last| Ipv4Addr::new(127, high, low, last));
        let port = names::CONNECT_PORT as u16;
        let silent = TcpListener::bind((addresses[0], port)).unwrap();
        let rest = test.api::<Secret>().get(&names::connect_rest_secret("etl")).await.unwrap();
        std::fs::write(format!("{folder}/{KEY_STORE}"), &rest.data.as_ref().unwrap()[KEY_STORE].0).unwrap();
        let mut properties = vec![
            "listeners.https.ssl.client.auth=required".to_owned(),
            // In place of `/secrets`, which a test cannot create.
            "config.providers=file".into(),
            "config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider".into(),
            format!("listeners=http://{{rest}},https://{}:{port}", addresses[1]),
        ];
        for store in ["listeners.https.ssl.keystore", "listeners.https.ssl.truststore"] {
            let password = text_of(&rest, PASSWORD).unwrap();
            properties.push(format!("{store}.type=PKCS12\n{store}.location={folder}/{KEY_STORE}"));
            properties.push(format!("{store}.password={password}"));
        }
        let options = WorkerOptions { replicas: 1, ..WorkerOptions::default() };
        let real = ConnectWorker::start_with(&broker.bootstrap(), options, &properties.join("\n"), broker.folder());
        let workers = Self { real: real.unwrap(), _silent: silent, broker };
        (workers, addresses)
    }

    /// The path of a file in the test's folder.
    pub(super) fn file(&self, name: &str) -> String {
        self.broker.folder().join(name).display().to_string()
    }

    /// A reference to the value of the Secret.
    pub(super) fn secret_reference(&self) -> String {
        format!("${{file:{}:path}}", self.file("db"))
    }

    /// Calls the worker as a person would; `None` after an error.
    pub(super) fn call(&self, method: &str, path: &str, body: &str) -> Option<Value> {
        let response = self.real.request(method, &format!("/connectors/{path}"), body).unwrap();
        (response.status < 300).then(|| serde_json::from_str(&response.body).unwrap_or_default())
    }

    pub(super) fn settings(&self, connector: &str) -> Option<Value> {
        self.call("GET", &format!("{connector}/config"), "")
    }
}

async fn create_connect(test: &TestEnvironment) -> StatefulSet {
    let api = test.api::<StatefulSet>();
    test.create::<Cluster>(&small_cluster("c")).await;
    test.kafka.serve(&test.namespace, "c");
    until("the broker's StatefulSet exists", async || api.get_opt("c-0").await.unwrap()).await;
    test.start_fake_pod("c").await;
    test.create::<Secret>(&format!("{{metadata: {{name: cloud}}, stringData: {{token: {SECRET}-token}}}}")).await;
    let connect = "{metadata: {name: etl}, spec: {clusterRef: {name: c}, replicas: 2, secrets: [db],
        template: {pod: {env: [{name: TOKEN, valueFrom: {secretKeyRef: {name: cloud, key: token}}}]}}}}";
    test.create::<Connect>(connect).await;
    until("the workers' StatefulSet exists", async || api.get_opt("etl-connect").await.unwrap()).await;
    let status = json!({"status": {"replicas": 2, "observedGeneration": 1, "updateRevision": "first"}});
    api.patch_status("etl-connect", &PatchParams::default(), &Patch::Merge(status)).await.unwrap()
}

async fn start_pod(test: &TestEnvironment, stateful_set: &StatefulSet, name: &str, address: Ipv4Addr) {
    let mut pod = json!(stateful_set.spec.as_ref().unwrap().template);
    pod["metadata"]["name"] = name.into();
    pod["metadata"]["labels"]["controller-revision-hash"] = "first".into();
    pod["metadata"]["ownerReferences"] = json!([stateful_set.controller_owner_ref(&())]);
    test.create::<Pod>(&pod.to_string()).await;
    let status = json!({"status": {"podIP": address}});
    test.api::<Pod>().patch_status(name, &PatchParams::default(), &Patch::Merge(status)).await.unwrap();
    test.report_fake_pod_ready(name).await.unwrap();
}
