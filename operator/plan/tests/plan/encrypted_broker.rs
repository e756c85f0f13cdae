// SPDX-License-Identifier: Apache-2.0
//! Tests of a real broker with the operator's configuration and certificates: authentication and authorization on each
//! listener, and the reload of certificates.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use k8s_openapi::api::core::v1::Secret;
use k8s_openapi::jiff::Timestamp;
use odradek_crds::User;
use odradek_harness::tools::CONSOLE_PRODUCER;
use odradek_harness::{JavaTools, TIMEOUT, eventually_async};
use odradek_plan::certificates::{CertificateRequest, public_key, sign, sign_key};
use odradek_plan::cluster::certificates::{authority_identity, text_of, trusted_certificates};
use odradek_plan::cluster::client_access::{ClientListener, ClientsAuthority, ListenerAuthentication};
use odradek_plan::cluster::reference::ClusterState;
use odradek_plan::kafka::users::KafkaUsers;
use odradek_plan::kafka::wire::{TlsClient, TlsFiles, WireKafka};
use odradek_plan::kafka::{ClusterKey, Kafka, KafkaError, NewTopic};
use odradek_plan::user::certificate::Signer;
use odradek_plan::user::client_files::{self, Login, Proof};
use odradek_plan::user::{self, validate::validate as validate_user};
use odradek_wire::client::{ClientError, ClientOptions, Connection};
use odradek_wire::{ErrorCode, requests};

use crate::local_broker::{LocalBroker, files};

const CLUSTER: &str = "
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: events, namespace: shop, uid: 6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10}
spec:
  version: 0.1.0
  replicas: 1
  listeners:
  - {name: machines, port: 9093, type: internal, tls: true, authentication: {type: tls}}
  - {name: people, port: 9094, type: internal, tls: true, authentication: {type: scram-sha-512}}
  authorization: {type: simple, superUsers: [CN=admin]}
  storage: {type: ephemeral}
";

const USER: &str = "
apiVersion: odradek.dev/v1alpha1
kind: User
metadata: {name: shop, namespace: shop, uid: 0d7f6a35-6a3e-4b56-a0a9-0c6c57a1f4de}
spec:
  clusterRef: {name: events}
  authentication: {type: tls}
  authorization: {type: simple, acls: [{resource: {type: topic, name: orders}, operations: [Write]}]}
";

fn key() -> ClusterKey {
    ClusterKey { namespace: "shop".into(), name: "events".into() }
}

/// Waits until the broker has read a changed file, which it does every two seconds.
async fn until(condition: impl AsyncFn() -> Result<(), String>) {
    eventually_async(TIMEOUT, async || condition().await.map_err(anyhow::Error::msg)).await.unwrap();
}

async fn create_topic(address: SocketAddr, files: &TlsFiles, name: &str) -> Result<i16, ClientError> {
    let tls = TlsClient::new(files, false).unwrap();
    let mut client = Connection::connect_encrypted(&address.to_string(), &tls, ClientOptions::default()).await?;
    let request = requests::create_topic(name, Some(1), Some(1), [], 30_000);
    Ok(client.call(request).await?.topics[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "needs Java: make test-all"]
async fn a_broker_knows_the_operator_by_its_key_and_clients_by_their_certificates() {
    let broker = LocalBroker::start(CLUSTER, &[]).await;
    let (private, secrets) = (broker.private(), &broker.secrets);
    let trusted = || trusted_certificates(&secrets["events-cluster-ca-cert"]).unwrap();

    // The operator refuses a certificate with other names. The broker uses a new one without a restart.
    let of_operator = broker.files_of_operator();
    let operator = broker.operator();
    let refused = operator.bootstrap(&key()).await.unwrap_err().to_string();
    assert!(refused.contains("not valid for name"), "{refused}");
    let day = Duration::from_hours(24);
    let request = |name: &str, hosts: &[&str]| {
        let hosts = hosts.iter().map(|host| (*host).to_owned()).collect();
        CertificateRequest { name: name.into(), hosts, validity: day * 9, renewal: day }
    };
    let authority = |ca: &str| authority_identity(&secrets[ca]).unwrap();
    let sign =
        |ca: &str, name: &str, hosts: &[&str]| sign(&authority(ca), &request(name, hosts), Timestamp::now()).unwrap();
    broker.replace_certificate(&sign("events-cluster-ca", "events-0", &["127.0.0.1"]));
    until(async || operator.bootstrap(&key()).await.map(drop).map_err(|error| error.to_string())).await;

    // The operator may do everything, without any ACL.
    assert_eq!(operator.view(&key(), &[0]).await.unwrap().brokers.len(), 1);
    assert!(operator.may_stop(&key(), &[0], 0).await.unwrap().is_some());
    assert_eq!(operator.may_stop(&key(), &[0], 7).await.unwrap(), None);
    let orders = NewTopic { name: "orders".into(), ..NewTopic::default() };
    operator.create_topic(&key(), &orders).await.unwrap();

    // Others get no answer: neither in clear text, nor with a certificate of the same CA and the operator's name.
    assert!(Connection::connect(private, ClientOptions::default()).await.is_err());
    let forged = broker.files_of(&sign("events-cluster-ca", "odradek-operator", &[]));
    let forged = broker.connections_of(&forged);
    assert!(matches!(forged.view(&key(), &[0]).await, Err(KafkaError::Unreachable { .. })));
    assert!(matches!(forged.topic(&key(), "orders").await, Err(KafkaError::Unreachable { .. })));

    // The broker knows the operator's next key already, and forgets the former one without a restart.
    let next = text_of(&secrets["events-operator-tls"], "next.key").unwrap();
    let renewed = sign_key(&authority("events-cluster-ca"), &request("odradek-operator", &[]), &next, Timestamp::now());
    let renewed = broker.connections_of(&broker.files_of(&renewed.unwrap()));
    assert_eq!(renewed.bootstrap(&key()).await.unwrap(), [0]);
    std::fs::write(broker.path("operator.pub"), public_key(&next).unwrap()).unwrap();
    until(async || match operator.bootstrap(&key()).await {
        Ok(_) => Err("the former key is still known".to_owned()),
        Err(_) => Ok(()),
    })
    .await;
    assert_eq!(renewed.bootstrap(&key()).await.unwrap(), [0]);

    // Clients have certificates of the other CA, and the rights of their names.
    let machines = broker.running.address("machines").unwrap();
    let client = |name: &str| files(&sign("events-clients-ca", name, &[]), trusted());
    assert_eq!(create_topic(machines, &client("admin"), "of-admin").await.unwrap(), 0);
    let denied = create_topic(machines, &client("shop"), "of-shop").await.unwrap();
    assert_eq!(denied, ErrorCode::TopicAuthorizationFailed.code());
    assert!(create_topic(machines, &of_operator, "of-operator").await.is_err(), "not of the clients CA");
    assert!(create_topic(private, &client("odradek-operator"), "forged").await.is_err(), "not of the cluster CA");
    a_user_writes_with_the_files_in_its_secret(&renewed, secrets, machines).await;
    broker.running.shutdown().await;
}

/// Kafka's console producer uses the certificate of a User: in PEM, and in PKCS #12.
async fn a_user_writes_with_the_files_in_its_secret(
    operator: &WireKafka,
    secrets: &BTreeMap<String, Secret>,
    machines: SocketAddr,
) {
    let user: User = serde_yaml::from_str(USER).unwrap();
    let desired = validate_user(&user, &[], &ClusterState::NotFound).unwrap().desired;
    let view = operator.user(&key(), &desired.name).await.unwrap();
    operator.alter_user(&key(), &desired.name, &user::plan::changes(&desired, &view, None)).await.unwrap();

    let day = Duration::from_hours(24);
    let authority = ClientsAuthority { validity: day * 9, renewal: day, ..ClientsAuthority::default() };
    let identity = authority_identity(&secrets["events-clients-ca"]).unwrap();
    let signer = Signer { identity, replaces_other_issuers: true };
    let signed = user::certificate::determine(&user, &authority, &signer, None, Timestamp::now()).unwrap();
    let listener = ClientListener {
        registry: None,
        rest_proxy: None,
        name: "machines".into(),
        bootstrap_servers: machines.to_string(),
        authentication: ListenerAuthentication::Certificate,
        tls: true,
        ca: trusted_certificates(&secrets["events-cluster-ca-cert"]),
    };
    let login = Login { username: &desired.name, proof: Proof::Certificate(&signed.identity) };
    let files = client_files::files(&login, Some(&listener));
    let secret = user::secret::build(&user, signed.annotations(), &files, None, &[7; 32]).unwrap();
    let again = user::secret::build(&user, signed.annotations(), &files, Some(&secret), &[8; 32]).unwrap();
    assert_eq!(again, secret, "the key store is kept");

    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    for (name, content) in secret.data.unwrap() {
        std::fs::write(path(&name), content.0).unwrap();
    }
    let store = |kind: &str| {
        format!(
            "ssl.{kind}.type=PKCS12\nssl.{kind}.location={}\nssl.{kind}.password={}\n",
            path("user.p12"),
            std::fs::read_to_string(path("user.password")).unwrap()
        )
    };
    let stores = format!("security.protocol=SSL\n{}{}", store("keystore"), store("truststore"));
    std::fs::write(path("stores.properties"), stores).unwrap();
    let settings = ["client.properties", "stores.properties"].map(path);
    let bootstrap = machines.to_string();
    let runs = tokio::task::spawn_blocking(move || {
        let mut tools = JavaTools::start().unwrap();
        settings.map(|settings| {
            let mut write = |topic| {
                let arguments = ["--bootstrap-server", &bootstrap, "--command-config", &settings, "--topic", topic];
                tools.run(CONSOLE_PRODUCER, &arguments, "a\n").unwrap()
            };
            write("orders").succeeded(&settings).unwrap();
            write("of-admin")
        })
    });
    for refused in runs.await.unwrap() {
        assert!(refused.stderr.contains("Not authorized to access topics: [of-admin]"), "{refused:?}");
    }
}
