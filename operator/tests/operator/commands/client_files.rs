// SPDX-License-Identifier: Apache-2.0
//! `client-files`. The operator writes the Secrets, and clients use the files with a real broker of `odradek dev`. That
//! broker has the CAs and the password of the resources, and the address of their load balancers.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::Arc;

use k8s_openapi::api::core::v1::{Secret, Service};
use kube::api::{ListParams, Patch, PatchParams};
use odradek_crds::{Cluster, User, names};
use odradek_harness::tools::TOPICS;
use odradek_harness::{DevBuilder, DevCluster, apache_kafka_classpath, kcat, programs};
use odradek_operator::controllers::{self, Scope};
use odradek_plan::cluster::certificates::authority_identity;
use serde_json::{Value, json};

use super::Shell;
use crate::scenario::scenario;
use crate::support::{PATIENCE, TestEnvironment, cluster_condition, nodes, small_cluster, until, user_condition};

const PASSWORD: &str = "never-printed";
const TOPIC: &str = "
apiVersion: odradek.dev/v1alpha1
kind: Topic
metadata: {name: orders}
spec: {clusterRef: {name: c}}";

/// The Cluster with an internal listener, and two on these ports of load balancers.
fn cluster(people: &str, machines: &str) -> String {
    let listeners =
        [("inside", "9093", "internal"), ("people", people, "loadbalancer"), ("machines", machines, "loadbalancer")];
    let listeners = listeners.map(|(name, port, type_)| {
        let login = if name == "machines" { "tls" } else { "scram-sha-512" };
        format!("{{name: {name}, port: {port}, type: {type_}, tls: true, authentication: {{type: {login}}}}}")
    });
    small_cluster("c").replace("{name: plain, port: 9092, type: internal}", &listeners.join(", "))
}

/// A User with a password, and one with a certificate.
fn users() -> [String; 2] {
    let password = "{type: scram-sha-512, password: {secretKeyRef: {name: chosen, key: password}}}";
    [("alice", password), ("robot", "{type: tls}")].map(|(name, authentication)| {
        format!(
            "apiVersion: odradek.dev/v1alpha1\nkind: User\nmetadata: {{name: {name}}}\n\
             spec: {{clusterRef: {{name: c}}, authentication: {authentication}}}"
        )
    })
}

fn secret(name: &str, data: &Value) -> String {
    json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}, "stringData": data}).to_string()
}

pub(super) async fn run(test: &TestEnvironment, shell: &Shell<'_>) {
    let chosen = secret("chosen", &json!({"password": PASSWORD}));
    let (_broker, [people, machines]) = start_broker(shell, &chosen);
    test.create::<Secret>(&chosen).await;
    for user in users() {
        test.create::<User>(&user).await;
    }
    shell.kubectl("odradek client-files alice").await.failed(1, "User alice has no Secret yet");
    let mut manifest = cluster(&people, &machines);
    for (field, name) in [("clusterCa", names::cluster_ca("c")), ("clientsCa", names::clients_ca("c"))] {
        let file = std::fs::read(shell.path("data-security").join(name).join(".secret.json")).unwrap();
        let authority = authority_identity(&serde_json::from_slice(&file).unwrap()).unwrap();
        let (name, data) = (field.to_lowercase(), json!({"tls.crt": authority.certificate, "tls.key": authority.key}));
        test.create::<Secret>(&secret(&name, &data)).await;
        manifest.extend(["  ", field, ": {generate: false, secretName: ", &name, "}\n"]);
    }
    test.create::<Cluster>(&manifest).await;
    let operator = tokio::spawn(controllers::run(Scope::Namespace(test.namespace.clone()), Arc::clone(&test.context)));
    until("the resources are ready", async || play_until_ready(test).await).await;
    scenario!(a_user_can_be_paused(test, shell));
    operator.abort();

    scenario!(the_files_are_sufficient_to_log_in(shell));
    scenario!(other_files_are_replaced_only_on_request(shell));
}

/// Starts the broker. Returns the ports of the listeners `people` and `machines`.
fn start_broker(shell: &Shell<'_>, password: &str) -> (DevCluster, [String; 2]) {
    let [alice, robot] = users();
    let documents = [&*cluster("9094", "9095"), &alice, &robot, password, TOPIC].join("\n---\n");
    std::fs::write(shell.path("all.yaml"), documents).unwrap();
    let builder = DevBuilder::default().args(["--no-console", "--file"]).args([shell.path("all.yaml")]);
    let broker = builder.args(["--data-dir"]).args([shell.path("data")]).start().unwrap();
    let port = |name| broker.ready["listeners"][name].as_str().unwrap().strip_prefix("127.0.0.1:").unwrap().to_owned();
    let ports = ["people", "machines"].map(port);
    (broker, ports)
}

/// Gives the load balancers their address, and starts the pod. Returns whether the Cluster and both Users are ready.
async fn play_until_ready(test: &TestEnvironment) -> Option<()> {
    let services = test.api::<Service>();
    let address = Patch::Merge(json!({"status": {"loadBalancer": {"ingress": [{"ip": "127.0.0.1"}]}}}));
    let all = services.list(&ListParams::default()).await.unwrap();
    for name in all.into_iter().filter_map(|found| found.metadata.name).filter(|name| names::is_external_service(name))
    {
        services.patch_status(&name, &PatchParams::default(), &address).await.unwrap();
    }
    nodes::play(test, "c", None).await.unwrap();
    let users = test.api::<User>().list(&ListParams::default()).await.unwrap();
    let conditions = users.iter().map(|user| user_condition(user, "Ready"));
    let cluster = cluster_condition(&test.cluster("c").await, "Ready");
    conditions.chain([cluster]).all(|ready| ready == "True/Reconciled").then_some(())
}

async fn the_files_are_sufficient_to_log_in(shell: &Shell<'_>) {
    // The Secret of alice has the internal listener.
    for (user, listener) in [("alice", "people"), ("robot", "machines")] {
        let run = shell.kubectl(&format!("odradek client-files {user}")).await.succeeded();
        assert!(
            run.stdout.contains(&format!("(listener {listener}): 127.0.0.1:")) && run.stderr.is_empty(),
            "{run:#?}"
        );
        assert!(!run.stdout.contains(PASSWORD) && !run.stdout.contains("PRIVATE KEY"), "{run:#?}");
        let mode = |path: &Path| path.metadata().unwrap().permissions().mode() & 0o777;
        assert_eq!(mode(&shell.path(user)), 0o700);
        assert!(shell.path(user).read_dir().unwrap().all(|file| mode(&file.unwrap().path()) == 0o600));

        let path = |name: &str| shell.path(user).join(name).display().to_string();
        let bootstrap = std::fs::read_to_string(path("bootstrap-servers")).unwrap();
        let arguments = ["--list", "--bootstrap-server", &bootstrap, "--command-config", &path("client.properties")];
        // `JavaTools` would first compile the checks of the clients, which takes longer than this test.
        let java = programs::command(&apache_kafka_classpath().unwrap(), TOPICS, &arguments).unwrap();
        let listed = odradek_e2e::command::output(java.into(), PATIENCE).await.unwrap();
        assert!(listed.lines().any(|line| line == "orders"), "{listed}");
        // kcat runs in another folder.
        let listed = kcat::kcat(&["-F", &path("librdkafka.conf"), "-L", "-m", "30"], &shell.path("kcat")).unwrap();
        assert!(listed.contains("topic \"orders\""), "{listed}");
    }
}

async fn other_files_are_replaced_only_on_request(shell: &Shell<'_>) {
    let inside = "c-bootstrap.bank.svc:9093";
    let bootstrap = || std::fs::read_to_string(shell.path("alice/bootstrap-servers")).unwrap();
    shell
        .kubectl("odradek client-files alice --listener machines")
        .await
        .failed(1, "choose --listener inside or people");
    shell.kubectl("odradek client-files alice --listener inside").await.failed(1, "replace them with --overwrite");
    assert_ne!(bootstrap(), inside);
    let run = shell.kubectl("odradek client-files alice --listener inside --overwrite").await.succeeded();
    assert!(run.stderr.starts_with(&format!("warning: only clients inside Kubernetes reach {inside}")), "{run:#?}");
    assert_eq!(bootstrap(), inside);

    // Without the right to read the Cluster, the files are those of the Secret, which are the same.
    let reader = shell.reader("users.odradek.dev,secrets").await;
    let outcome = until("the API server has noticed the Role", async || {
        let run = shell.kubectl_with(&reader, "odradek client-files alice -o json").await;
        (!run.stderr.contains("may get users")).then(|| run.json())
    })
    .await;
    assert_eq!((&outcome["listener"], &outcome["internal"]), (&Value::Null, &json!(true)), "{outcome}");
}

async fn a_user_can_be_paused(test: &TestEnvironment, shell: &Shell<'_>) {
    shell.kubectl("odradek pause user/alice --timeout 1m").await.succeeded();
    assert_eq!(user_condition(&test.api::<User>().get("alice").await.unwrap(), "Paused"), "True/SpecPaused");
    let resumed = shell.kubectl("odradek resume user/alice --timeout 1m").await.succeeded();
    assert!(
        resumed.stdout.starts_with("User alice in namespace bank: resumed\nUser alice: ready after "),
        "{resumed:#?}"
    );
}
