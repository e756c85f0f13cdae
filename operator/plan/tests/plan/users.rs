// SPDX-License-Identifier: Apache-2.0
//! Tests of Users with a real broker and real clients: the files that the operator makes are sufficient to log in, and
//! the broker allows exactly what the User lists.

use std::collections::BTreeMap;

use odradek_assembly::RunningBroker;
use odradek_assembly::config::{Config, ListenerConfig, SaslMechanism};
use odradek_client_tests::native::RecordingProducer;
use odradek_crds::User;
use odradek_harness::tools::{CONSOLE_CONSUMER, CONSOLE_PRODUCER};
use odradek_harness::{JavaTools, ToolRun};
use odradek_plan::cluster::client_access::{ClientListener, ListenerAuthentication};
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::kafka::users::{KafkaUsers, UserView};
use odradek_plan::kafka::wire::WireKafka;
use odradek_plan::kafka::{ClusterKey, Kafka, NewTopic};
use odradek_plan::user::client_files::{self, Login, Proof};
use odradek_plan::user::credential::{self, Credential, Entropy};
use odradek_plan::user::plan;
use odradek_plan::user::validate::{DesiredUser, validate};
use odradek_security::sasl::ScramMechanism;

use crate::local_broker::LocalBroker;

const USER: &str = "
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: shop, namespace: kafka}
spec:
  clusterRef: {name: events}
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
    - {resource: {type: topic, name: orders}, operations: [Read, Write]}
    - {resource: {type: group, name: shop-, patternType: prefix}, operations: [Read]}
  quotas: {producerByteRate: 10485760}
";

const CLUSTER: &str = "
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: events, namespace: kafka, uid: 6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10}
spec:
  version: 0.1.0
  replicas: 1
  listeners: [{name: scram, port: 9092, type: internal, authentication: {type: scram-sha-512}}]
  authorization: {type: simple}
  config: {auto.create.topics.enable: false}
  storage: {type: ephemeral}
";

/// Starts a broker with another listener, where passwords are sent in clear text.
async fn start_broker() -> LocalBroker {
    let change = |config: &mut Config| {
        let mut plain = ListenerConfig { name: "plain".to_owned(), ..config.listeners[0].clone() };
        plain.sasl.as_mut().unwrap().mechanisms = vec![SaslMechanism::Plain];
        config.listeners.push(plain);
    };
    LocalBroker::start_with(CLUSTER, &["127.0.0.1"], change).await
}

fn key() -> ClusterKey {
    ClusterKey { namespace: "kafka".into(), name: "events".into() }
}

/// Brings the broker in line with the User, like a reconciliation. Returns what it had before.
async fn reconcile(kafka: &WireKafka, desired: &DesiredUser, credential: Option<&Credential>) -> UserView {
    let view = kafka.user(&key(), &desired.name).await.unwrap();
    kafka.alter_user(&key(), &desired.name, &plan::changes(desired, &view, credential)).await.unwrap();
    view
}

fn new_credential(user: &User, random: u8) -> Credential {
    credential::determine(user, None, None, &Entropy { password: [random; 32], salt: [random; 32] })
}

/// The files for a listener of the broker.
fn files(broker: &RunningBroker, listener: &str, credential: &Credential) -> BTreeMap<&'static str, String> {
    let mechanism = ScramMechanism::Sha512;
    let authentication = match listener {
        "plain" => ListenerAuthentication::Plain,
        _ => ListenerAuthentication::Scram(mechanism),
    };
    let bootstrap_servers = broker.address(listener).unwrap().to_string();
    let listener = ClientListener {
        name: listener.into(),
        bootstrap_servers,
        authentication,
        tls: false,
        ca: None,
        registry: None,
        rest_proxy: None,
    };
    let login = Login { username: "shop", proof: Proof::Password(&credential.password, mechanism) };
    client_files::files(&login, Some(&listener))
}

/// Kafka's console tools with `client.properties`.
struct Console {
    tools: JavaTools,
    properties: tempfile::NamedTempFile,
    bootstrap: String,
}

impl Console {
    fn new(files: &BTreeMap<&'static str, String>) -> Self {
        let properties = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(properties.path(), &files["client.properties"]).unwrap();
        Self { tools: JavaTools::start().unwrap(), properties, bootstrap: files["bootstrap-servers"].clone() }
    }

    fn run(&mut self, class: &str, arguments: &[&str], input: &str) -> ToolRun {
        let properties = self.properties.path().to_str().unwrap();
        let common = ["--bootstrap-server", &self.bootstrap, "--command-config", properties];
        self.tools.run(class, &[&common, arguments].concat(), input).unwrap()
    }

    fn write(&mut self, topic: &str) -> ToolRun {
        self.run(CONSOLE_PRODUCER, &["--topic", topic], "from java\n")
    }

    fn read(&mut self, group: &str) -> ToolRun {
        let arguments = ["--topic", "orders", "--group", group, "--from-beginning", "--max-messages", "1"];
        self.run(CONSOLE_CONSUMER, &[&arguments[..], &["--timeout-ms", "30000"]].concat(), "")
    }
}

/// Sends a record with librdkafka and the settings of `librdkafka.conf`. Returns the error.
fn send_with_librdkafka(files: &BTreeMap<&'static str, String>, topic: &str) -> Option<String> {
    let settings: Vec<(&str, &str)> =
        files["librdkafka.conf"].lines().map(|line| line.split_once('=').unwrap()).collect();
    let limit = ("delivery.timeout.ms", "30000");
    let producer = RecordingProducer::new(&files["bootstrap-servers"], &[&settings[..], &[limit]].concat()).unwrap();
    producer.send(topic, 0, b"key", b"from librdkafka").unwrap();
    producer.flush().unwrap();
    let deliveries = producer.deliveries();
    assert_eq!(deliveries.acknowledged.len() + deliveries.failed.len(), 1);
    deliveries.failed.first().map(|(_, error)| error.clone())
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Java: make test-all"]
async fn a_user_logs_in_and_may_do_what_its_rules_allow() {
    let broker = start_broker().await;
    let kafka = broker.operator();
    for name in ["orders", "secrets"] {
        let topic = NewTopic { name: name.into(), partitions: Some(1), replicas: Some(1), ..NewTopic::default() };
        kafka.create_topic(&key(), &topic).await.unwrap();
    }
    let user: User = serde_yaml::from_str(USER).unwrap();
    let desired = validate(&user, &[], &ClusterState::NotFound).unwrap().desired;
    let credential = new_credential(&user, 1);
    let unknown = UserView { acls: Some([].into()), ..UserView::default() };
    assert_eq!(reconcile(&kafka, &desired, Some(&credential)).await, unknown);
    let known = reconcile(&kafka, &desired, Some(&credential)).await;
    assert_eq!(known.mechanisms, [ScramMechanism::Sha512].into());
    assert_eq!((known.acls.as_ref(), &known.quotas), (Some(&desired.acls), &desired.quotas));

    let (scram, plain) = (files(&broker.running, "scram", &credential), files(&broker.running, "plain", &credential));
    let clients = tokio::task::spawn_blocking(move || {
        let mut console = Console::new(&scram);
        console.write("orders").succeeded("writing to orders").unwrap();
        let read = console.read("shop-1").succeeded("reading from orders").unwrap();
        assert_eq!(read.stdout, "from java\n");
        let refused = console.write("secrets");
        assert!(refused.stderr.contains("Not authorized to access topics: [secrets]"), "{refused:?}");
        let refused = console.read("other");
        assert!(refused.stderr.contains("Not authorized to access group: other"), "{refused:?}");

        assert_eq!(send_with_librdkafka(&plain, "orders"), None);
        let refused = send_with_librdkafka(&plain, "secrets").unwrap();
        assert!(refused.contains("authorization failed"), "{refused}");
        console
    });
    let mut console = clients.await.unwrap();

    // A new password replaces the old one, and the deletion of the User revokes everything.
    reconcile(&kafka, &desired, Some(&new_credential(&user, 2))).await;
    let (refused, _console) = tokio::task::spawn_blocking(move || (console.write("orders"), console)).await.unwrap();
    assert!(refused.stderr.contains("invalid credentials"), "{refused:?}");
    reconcile(&kafka, &DesiredUser { name: "shop".into(), ..DesiredUser::default() }, None).await;
    assert_eq!(kafka.user(&key(), "shop").await.unwrap(), unknown);
    broker.running.shutdown().await;
}
