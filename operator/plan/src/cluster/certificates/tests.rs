// SPDX-License-Identifier: Apache-2.0
//! Tests of the Secrets of a Cluster over time. `Store` stands for the API server.

use std::time::Duration;

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
use odradek_crds::Cluster;
use odradek_crds::cluster::ListenerType;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use serde_json::{Value, json};

use super::*;
use crate::certificates::{PROPAGATION, public_key};
use crate::cluster::operator_settings::OperatorSettings;
use crate::cluster::validate;

/// The Secrets that exist, and the time.
struct Store {
    cluster: Cluster,
    observed: ObservedCluster,
    secrets: BTreeMap<String, Secret>,
    /// The Secrets after each reconciliation, and its time.
    history: Vec<(Timestamp, BTreeMap<String, Secret>)>,
    now: Timestamp,
}

impl Store {
    fn new(spec: &Value) -> Self {
        let mut cluster = json!({
            "apiVersion": "odradek.dev/v1alpha1", "kind": "Cluster",
            "metadata": {"name": "events", "namespace": "shop", "uid": "6f0f9d3c-8a55-4f2e-9f0b-1b1d8f3c2a10"},
            "spec": {
                "version": env!("CARGO_PKG_VERSION"), "replicas": 2, "storage": {"type": "ephemeral"},
                "listeners": [{"name": "secure", "port": 9093, "type": "internal", "tls": true}],
            },
        });
        cluster["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        Self {
            cluster: serde_json::from_value(cluster).unwrap(),
            observed: ObservedCluster::default(),
            secrets: BTreeMap::new(),
            history: Vec::new(),
            now: "2026-01-01T00:00:00Z".parse().unwrap(),
        }
    }

    fn valid(&self) -> ValidatedCluster {
        validate::validate(&self.cluster, &self.observed, &OperatorSettings::for_tests())
    }

    /// Writes what is planned, and returns the names.
    fn reconcile(&mut self) -> (Vec<String>, CertificateState) {
        self.reconcile_partly(usize::MAX)
    }

    /// As [`Self::reconcile`], but the operator ends after this number of writes.
    fn reconcile_partly(&mut self, writes: usize) -> (Vec<String>, CertificateState) {
        let valid = self.valid();
        let known = secret_names(&valid);
        let found = self.secrets.iter().filter(|(name, _)| known.contains(name));
        let found = found.map(|(name, secret)| (name.clone(), secret.clone())).collect();
        let mut plan = plan(&valid, &self.observed, &found, self.now);
        plan.writes.truncate(writes);
        let written = plan.writes.iter().map(|secret| secret.metadata.name.clone().unwrap()).collect();
        for mut secret in plan.writes {
            let name = secret.metadata.name.clone().unwrap();
            assert_eq!(secret.metadata.resource_version.is_some(), self.secrets.contains_key(&name), "{name}");
            secret.metadata.resource_version = Some("1".into());
            self.secrets.insert(name, secret);
        }
        self.history.push((self.now, self.secrets.clone()));
        (written, plan.state)
    }

    fn pass(&mut self, time: Duration) {
        self.now = self.now.checked_add(time).unwrap();
    }

    fn annotate(&mut self, annotation: &str, value: Option<&str>) {
        let annotations = self.cluster.metadata.annotations.get_or_insert_default();
        annotations.remove(annotation);
        annotations.extend(value.map(|value| (annotation.to_owned(), value.to_owned())));
    }

    fn certificates(&self, secret: &str, file: &str) -> Vec<Certificate> {
        Certificate::parse_all(&text_of(&self.secrets[secret], file).unwrap()).unwrap()
    }

    /// Whether all brokers accept the certificates of each other and of the operator, although each of them may have
    /// the files of any time within [`PROPAGATION`].
    fn is_connected(&self) -> bool {
        let since = self.now.checked_sub(PROPAGATION).unwrap();
        let replaced = self.history.iter().skip(1).map(|(at, _)| *at).chain([Timestamp::MAX]);
        let recent = self.history.iter().zip(replaced).filter(|(_, end)| *end > since).map(|((_, secrets), _)| secrets);
        // Brokers do not start without them.
        let visible: Vec<_> = recent.filter(|secrets| secrets.contains_key("events-1-tls")).collect();
        !visible.is_empty()
            && visible.iter().all(|brokers| visible.iter().all(|clients| self.are_accepted(brokers, clients)))
    }

    /// Whether brokers with the first Secrets accept the certificates in the second ones.
    fn are_accepted(&self, brokers: &BTreeMap<String, Secret>, clients: &BTreeMap<String, Secret>) -> bool {
        let file =
            |secrets: &BTreeMap<String, Secret>, secret: &str, file: &str| text_of(&secrets[secret], file).unwrap();
        let trusted = Certificate::parse_all(&file(brokers, "events-private-trust", "ca.crt")).unwrap();
        let operator_key = public_key(&file(clients, "events-operator-tls", "tls.key")).unwrap();
        let is_known = file(brokers, "events-private-trust", "operator.pub").contains(&operator_key);
        is_known
            && ["events-0-tls", "events-1-tls", "events-operator-tls"].iter().all(|secret| {
                let own = Certificate::parse_all(&file(clients, secret, "tls.crt")).unwrap().remove(0);
                trusted.iter().any(|authority| own.is_signed_by(authority)) && own.not_after > self.now
            })
    }
}

/// The root CA of a company.
struct Root(CertifiedIssuer<'static, KeyPair>);

impl Root {
    fn parameters(name: &str) -> CertificateParams {
        let mut parameters = CertificateParams::new(Vec::new()).unwrap();
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        parameters.distinguished_name.push(DnType::CommonName, name);
        parameters
    }

    fn new() -> Self {
        Self(CertifiedIssuer::self_signed(Self::parameters("root"), KeyPair::generate().unwrap()).unwrap())
    }

    /// A CA below this one.
    fn sign(&self, name: &str) -> Identity {
        let key = KeyPair::generate().unwrap();
        let certificate = Self::parameters(name).signed_by(&key, &self.0).unwrap();
        Identity { certificate: certificate.pem(), key: key.serialize_pem() }
    }
}

fn secret_with(files: &[(&str, &str)]) -> Secret {
    let data = files.iter().map(|(name, text)| ((*name).to_owned(), k8s_openapi::ByteString((*text).into())));
    Secret { data: Some(data.collect()), ..Secret::default() }
}

fn days(days: u64) -> Duration {
    Duration::from_hours(24 * days)
}

#[test]
fn a_new_cluster_gets_all_certificates_at_once_and_then_no_other_ones() {
    let mut store = Store::new(&json!({}));
    let (written, state) = store.reconcile();
    let expected = [
        "events-clients-ca",
        "events-clients-ca-cert",
        "events-cluster-ca",
        "events-cluster-ca-cert",
        "events-operator-tls",
        "events-private-trust",
        "events-0-tls",
        "events-1-tls",
    ];
    assert_eq!(written, expected);
    assert!(state.is_settled && state.failure.is_none());
    assert_eq!((state.brokers, state.authority.len()), ([0, 1].into(), 1));
    assert!(store.is_connected());
    assert_eq!(store.reconcile().0, Vec::<String>::new());
    store.pass(days(100));
    assert_eq!(store.reconcile().0, Vec::<String>::new());

    // The keys belong to the data, the other ones to the Cluster.
    for (name, secret) in &store.secrets {
        assert_eq!(secret.metadata.owner_references.is_none(), name.contains("-ca"), "{name}");
    }
    let broker = store.certificates("events-1-tls", "tls.crt").remove(0);
    for host in ["events-1.shop.svc", "events-bootstrap.shop.svc.cluster.local", "events-bootstrap.shop", "events-1"] {
        assert!(broker.hosts.contains(host), "{host}");
    }
    assert!(!broker.hosts.contains("events-0.shop.svc"));
}

#[test]
fn certificates_are_renewed_in_time_without_another_key_of_the_ca() {
    let mut store = Store::new(&json!({"clusterCa": {"validityDays": 90, "renewalDays": 10}}));
    store.reconcile();
    let first = store.secrets.clone();
    for _ in 0..100 {
        store.pass(days(9));
        assert!(store.reconcile().1.failure.is_none());
        assert!(store.is_connected(), "{}", store.now);
    }
    let key = |secrets: &BTreeMap<String, Secret>, name: &str, file: &str| text_of(&secrets[name], file).unwrap();
    assert_eq!(key(&store.secrets, "events-cluster-ca", "ca.key"), key(&first, "events-cluster-ca", "ca.key"));
    assert_ne!(store.secrets["events-0-tls"], first["events-0-tls"]);
    assert_ne!(key(&store.secrets, "events-operator-tls", "tls.key"), key(&first, "events-operator-tls", "tls.key"));
}

#[test]
fn the_operator_uses_a_key_that_all_brokers_know_also_if_it_is_interrupted() {
    for writes in 1..9 {
        let mut store = Store::new(&json!({"clusterCa": {"validityDays": 90, "renewalDays": 10}}));
        store.reconcile();
        let keys = |store: &Store| text_of(&store.secrets["events-private-trust"], "operator.pub").unwrap();
        let count = |store: &Store| keys(store).matches("BEGIN PUBLIC KEY").count();
        assert_eq!(count(&store), 2, "the present and the next one");
        let before = keys(&store);
        for _ in 0..20 {
            store.pass(days(9));
            store.reconcile_partly(writes);
            assert!(store.is_connected(), "{writes} writes, {}", store.now);
            // Another operator continues at once.
            store.reconcile();
            assert!(store.is_connected(), "{writes} writes, {}", store.now);
            store.pass(PROPAGATION);
            store.reconcile();
            assert!(store.is_connected(), "{writes} writes, {}", store.now);
            store.pass(PROPAGATION);
            assert!(store.reconcile().1.is_settled);
            assert_eq!(count(&store), 2);
        }
        assert_ne!(keys(&store), before);
    }
}

#[test]
fn a_stolen_key_of_the_operator_is_revoked_by_deleting_its_secret() {
    let mut store = Store::new(&json!({}));
    store.reconcile();
    let stolen = store.secrets.remove("events-operator-tls").unwrap();
    assert_eq!(store.reconcile().0, ["events-operator-tls", "events-private-trust"]);
    let known = text_of(&store.secrets["events-private-trust"], "operator.pub").unwrap();
    for key in ["tls.key", "next.key"] {
        assert!(!known.contains(&public_key(&text_of(&stolen, key).unwrap()).unwrap()), "{key}");
        assert!(known.contains(&public_key(&text_of(&store.secrets["events-operator-tls"], key).unwrap()).unwrap()));
    }
}

#[test]
fn a_new_broker_gets_a_certificate_and_changes_no_other_one() {
    let mut store = Store::new(&json!({}));
    store.reconcile();
    store.cluster.spec.replicas = 3;
    assert_eq!(store.reconcile().0, ["events-2-tls"]);
}

#[test]
fn a_replaced_key_is_trusted_by_all_brokers_before_one_uses_it() {
    let mut store = Store::new(&json!({}));
    store.reconcile();
    let annotation = names::REPLACE_CLUSTER_CA_ANNOTATION;
    store.pass(days(1));
    // The user skips the first step: the brokers still need time.
    store.annotate(annotation, Some("use"));
    let before = store.secrets["events-0-tls"].clone();
    let (written, state) = store.reconcile();
    assert_eq!(written, ["events-cluster-ca", "events-cluster-ca-cert", "events-private-trust"]);
    assert!(!state.is_settled);
    assert_eq!(state.condition(store.now).reason, "ReplacingKey");
    assert_eq!(store.certificates("events-cluster-ca-cert", "ca.crt").len(), 2);
    store.pass(PROPAGATION);
    let (written, _) = store.reconcile();
    assert_eq!(written, ["events-operator-tls", "events-private-trust", "events-0-tls", "events-1-tls"]);
    assert_ne!(store.secrets["events-0-tls"], before);
    assert!(store.is_connected());

    // A GitOps tool removes the annotation, which has no effect.
    store.annotate(annotation, None);
    let (written, state) = store.reconcile();
    assert_eq!(written, Vec::<String>::new());
    assert!(state.replacement.unwrap().contains("odradek.dev/replace-cluster-ca=finish"));

    // The user ends it too early: brokers may still present the old certificates.
    store.annotate(annotation, Some("finish"));
    let (written, state) = store.reconcile();
    assert_eq!((written.as_slice(), state.is_settled), (&["events-cluster-ca".to_owned()][..], false));
    assert_eq!(store.certificates("events-cluster-ca-cert", "ca.crt").len(), 2);
    store.pass(PROPAGATION);
    assert_eq!(store.reconcile().0, ["events-cluster-ca-cert", "events-private-trust"]);
    for secret in ["events-cluster-ca-cert", "events-private-trust"] {
        assert_eq!(store.certificates(secret, "ca.crt").len(), 1);
    }
    assert!(store.is_connected());
    assert_eq!(store.reconcile().0, Vec::<String>::new());
}

#[test]
fn a_lost_key_needs_a_decision_of_the_user() {
    let mut store = Store::new(&json!({}));
    store.reconcile();
    store.secrets.remove("events-cluster-ca");
    let (written, state) = store.reconcile();
    assert_eq!(written, Vec::<String>::new());
    let failure = state.failure.unwrap();
    assert!(failure.stalled && failure.message.contains("odradek.dev/replace-cluster-ca=use"), "{}", failure.message);
    store.annotate(names::REPLACE_CLUSTER_CA_ANNOTATION, Some("use"));
    store.reconcile();
    store.pass(PROPAGATION);
    store.reconcile();
    let key = store.secrets["events-cluster-ca"].clone();
    store.pass(PROPAGATION);
    store.reconcile();
    assert_eq!(store.secrets["events-cluster-ca"], key, "replaced only once");
    assert!(store.is_connected());
    store.secrets.remove("events-cluster-ca");
    assert_eq!(store.reconcile().0, Vec::<String>::new(), "the next loss needs another decision");
}

#[test]
fn an_own_ca_signs_and_its_problems_are_named() {
    let mut store = Store::new(&json!({"clusterCa": {"generate": false, "secretName": "company"}}));
    let (_, state) = store.reconcile();
    assert!(state.failure.unwrap().message.contains("Secret company: it does not exist"));
    assert!(state.brokers.is_empty());

    let authority = Root::new().sign("company");
    let files = [("tls.crt", authority.certificate.as_str()), ("tls.key", authority.key.as_str())];
    store.secrets.insert("company".into(), secret_with(&files[..1]));
    assert!(store.reconcile().1.failure.unwrap().message.contains("needs tls.crt and tls.key"));
    store.secrets.insert("company".into(), secret_with(&files));
    let (written, state) = store.reconcile();
    assert!(!written.contains(&"company".to_owned()) && !written.contains(&"events-cluster-ca".to_owned()));
    assert_eq!((state.failure, state.brokers.len()), (None, 2));
    assert!(store.is_connected());
}

#[test]
fn the_private_listener_trusts_the_ca_that_signs_for_brokers_and_not_its_root() {
    let mut store = Store::new(&json!({"clusterCa": {"generate": false, "secretName": "company"}}));
    let root = Root::new();
    let mut trusted = Vec::new();
    for name in ["first", "second"] {
        let authority = root.sign(name);
        let files =
            [("tls.crt", authority.certificate.as_str()), ("tls.key", &authority.key), ("ca.crt", &root.0.pem())];
        store.secrets.insert("company".into(), secret_with(&files));
        trusted.push(Certificate::parse_all(&authority.certificate).unwrap().remove(0));
        // The new one signs once all brokers trust it, and the former one is trusted until no broker uses it.
        for _ in 0..3 {
            assert_eq!(store.reconcile().1.failure, None);
            assert!(store.is_connected(), "{name}, {}", store.now);
            store.pass(PROPAGATION);
        }
        assert_eq!(store.certificates("events-private-trust", "ca.crt"), trusted[trusted.len() - 1..]);
        assert_eq!(store.certificates("events-0-tls", "tls.crt")[1..], trusted[trusted.len() - 1..]);
        assert_eq!(store.certificates("events-cluster-ca-cert", "ca.crt")[0].der(), root.0.der().as_ref());
    }
}

#[test]
fn secrets_of_others_are_not_touched() {
    let mut store = Store::new(&json!({}));
    let stranger = |name: &str| {
        let metadata =
            ObjectMeta { name: Some(name.into()), resource_version: Some("7".into()), ..ObjectMeta::default() };
        Secret { metadata, ..Secret::default() }
    };
    for name in ["events-0-tls", "events-clients-ca"] {
        store.secrets.insert(name.into(), stranger(name));
    }
    let (written, state) = store.reconcile();
    assert!(!written.iter().any(|name| name == "events-0-tls" || name.contains("clients")), "{written:?}");
    let failure = state.failure.unwrap();
    assert_eq!((failure.reason, failure.stalled), ("NameTaken", true));
    assert_eq!(state.brokers, [1].into(), "the other broker has a certificate");
}

#[test]
fn an_ephemeral_cluster_takes_over_restored_keys() {
    let mut store = Store::new(&json!({}));
    store.reconcile();
    store.cluster.metadata.uid = Some("00000000-0000-4000-8000-000000000001".into());
    store.secrets.retain(|name, _| name.contains("-ca"));
    for secret in store.secrets.values_mut() {
        secret.metadata.creation_timestamp = Some(Time(store.now));
    }
    let restored = store.secrets.clone();
    assert_eq!(store.reconcile().1.failure, None);
    let cluster_id = store.valid().cluster_id;
    for (name, secret) in &restored {
        assert_eq!(store.secrets[name].data, secret.data, "{name}");
        assert_eq!(annotation(&store.secrets[name], names::CLUSTER_ID_ANNOTATION), Some(cluster_id.as_str()));
    }
}

#[test]
fn a_cluster_that_is_restored_from_a_bucket_takes_over_all_saved_secrets() {
    let mut store =
        Store::new(&json!({"storage": {"type": "persistent-claim", "volumes": [{"id": 0, "size": "1Gi"}]}}));
    store.reconcile();
    let former_id = store.valid().cluster_id;
    store.cluster.metadata.uid = Some("00000000-0000-4000-8000-000000000001".into());
    for secret in store.secrets.values_mut() {
        secret.metadata.creation_timestamp = Some(Time(store.now));
        secret.metadata.owner_references = None;
    }
    let saved = store.secrets.clone();
    assert_eq!(store.reconcile().1.failure.unwrap().reason, VOLUMES_NOT_RESTORED);

    store.cluster.spec.bucket = serde_json::from_value(json!({"url": "s3://records"})).unwrap();
    store.cluster.spec.backup = serde_json::from_value(json!({})).unwrap();
    assert_eq!(store.reconcile().1.failure.unwrap().reason, VOLUMES_NOT_RESTORED, "the volumes may still come");
    store.cluster.spec.backup = serde_json::from_value(json!({"restore": "Automatic"})).unwrap();
    // The operator is interrupted after each write.
    for _ in 0..saved.len() {
        assert_eq!(store.reconcile_partly(1).1.failure, None);
    }
    (store.cluster.spec.bucket, store.cluster.spec.backup) = (None, None);
    let (written, state) = store.reconcile();
    assert!(written.is_empty() && state.failure.is_none(), "{written:?}, {state:?}");
    assert_ne!(store.valid().cluster_id, former_id);
    for (name, secret) in &saved {
        assert_eq!(store.secrets[name].data, secret.data, "{name}");
    }
}

#[test]
fn keys_of_a_cluster_whose_data_is_gone_are_replaced_and_others_are_kept() {
    let mut store = Store::new(&json!({}));
    store.reconcile();
    let first = store.secrets.clone();
    // The Cluster was deleted and created again. Garbage collection has deleted the Secrets that it owned.
    store.cluster.metadata.uid = Some("00000000-0000-4000-8000-000000000001".into());
    store.secrets.retain(|name, _| name.contains("-ca"));
    let kept = store.secrets.clone();
    assert!(store.reconcile().1.failure.is_none());
    assert_ne!(store.secrets["events-cluster-ca"].data, first["events-cluster-ca"].data);

    // With a volume, the new Cluster has the former cluster id and the former keys.
    store.secrets = kept;
    let cluster_id = annotation(&first["events-cluster-ca"], names::CLUSTER_ID_ANNOTATION).unwrap().to_owned();
    let claim = PersistentVolumeClaim {
        metadata: ObjectMeta {
            annotations: Some([(names::CLUSTER_ID_ANNOTATION.to_owned(), cluster_id)].into()),
            ..ObjectMeta::default()
        },
        ..PersistentVolumeClaim::default()
    };
    store.observed.volume_claims = [(0, claim.clone()), (1, claim)].into();
    assert!(store.reconcile().1.failure.is_none());
    assert_eq!(store.secrets["events-cluster-ca"], first["events-cluster-ca"]);
}

#[test]
fn an_unknown_step_is_refused_and_changes_nothing() {
    let mut store = Store::new(&json!({}));
    store.reconcile();
    store.annotate(names::REPLACE_CLUSTER_CA_ANNOTATION, Some("publish"));
    store.reconcile();
    store.annotate(names::REPLACE_CLUSTER_CA_ANNOTATION, Some("used"));
    let message = &store.valid().errors[0].message;
    assert!(message.contains("\"used\" is unknown; use publish, use, finish or cancel"), "{message}");
    assert_eq!(store.reconcile().0, Vec::<String>::new());
}

#[test]
fn the_certificates_have_the_addresses_of_all_nodes_and_a_restart_of_a_pod_changes_none() {
    let listener = json!({"name": "nodes", "port": 9094, "type": "nodeport", "tls": true});
    let mut store = Store::new(&json!({"listeners": [listener]}));
    let run = |store: &mut Store, broker: i32, node: Option<&str>| {
        store.observed.pods.remove(&broker);
        let pod = node.map(|node| serde_json::from_value(json!({"status": {"hostIP": node}})).unwrap());
        store.observed.pods.extend(pod.map(|pod| (broker, pod)));
    };
    run(&mut store, 0, Some("10.0.0.1"));
    run(&mut store, 1, Some("2001:DB8::0:2"));
    store.reconcile();
    let hosts =
        |store: &Store, broker: i32| store.certificates(&format!("events-{broker}-tls"), "tls.crt").remove(0).hosts;
    for broker in [0, 1] {
        assert!(["10.0.0.1", "2001:db8::2"].iter().all(|node| hosts(&store, broker).contains(*node)));
    }
    assert_eq!(store.reconcile().0, Vec::<String>::new());
    run(&mut store, 0, None);
    assert_eq!(store.reconcile().0, Vec::<String>::new(), "the pod restarts");
    run(&mut store, 0, Some("10.0.0.3"));
    assert_eq!(store.reconcile().0, ["events-0-tls", "events-1-tls"], "the pod has moved");
    assert!(hosts(&store, 1).contains("10.0.0.3"));
    store.cluster.spec.listeners[0].type_ = ListenerType::Internal;
    store.reconcile();
    assert!(!hosts(&store, 1).contains("10.0.0.3"));
}

#[test]
fn a_request_to_use_a_new_key_has_no_effect_when_it_returns_after_the_end() {
    let mut store = Store::new(&json!({}));
    store.reconcile();
    let mut key_after = |steps: &[&str]| {
        for step in steps {
            store.annotate(names::REPLACE_CLUSTER_CA_ANNOTATION, Some(step));
            store.reconcile();
            store.pass(days(1));
        }
        text_of(&store.secrets["events-cluster-ca"], "ca.key").unwrap()
    };
    let second = key_after(&["publish", "use", "finish"]);
    assert_eq!(key_after(&["use"]), second);
    assert_ne!(key_after(&["publish", "use"]), second);
}

#[test]
fn a_service_always_has_a_certificate_that_its_clients_trust() {
    let mut store = Store::new(&json!({"schemaRegistry": {}, "console": {}}));
    store.reconcile();
    assert!(!store.secrets.contains_key("events-console-server-tls"));
    let own = |store: &Store| store.certificates("events-schema-registry-server-tls", "tls.crt").remove(0);
    let first = own(&store);

    // Its pods go on during a pause, whatever the spec says.
    (store.cluster.spec.paused, store.cluster.spec.schema_registry) = (Some(true), None);
    store.pass(Duration::from_hours(24 * 340));
    store.reconcile();
    let renewed = own(&store);
    assert!(renewed.not_after > first.not_after);

    store.pass(PROPAGATION);
    store.annotate(names::REPLACE_CLUSTER_CA_ANNOTATION, Some("use"));
    let former = store.certificates("events-cluster-ca", "ca.crt").remove(0);
    for _ in 0..3 {
        let trusted_before = store.certificates("events-cluster-ca-cert", "ca.crt");
        store.reconcile();
        assert!(trusted_before.iter().any(|authority| own(&store).is_signed_by(authority)));
        store.pass(PROPAGATION);
    }
    assert!(renewed.is_signed_by(&former) && !own(&store).is_signed_by(&former));
}
