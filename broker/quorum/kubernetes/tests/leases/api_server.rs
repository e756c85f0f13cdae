// SPDX-License-Identifier: Apache-2.0
//! The Leases on a real kube-apiserver and etcd, with the permissions of a broker: get, create, update and watch
//! by name, with the token of a service account from a file.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::ensure;
use k8s_openapi::api::authentication::v1::{TokenRequest, TokenRequestSpec};
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Api, DeleteParams, Patch, PatchParams, PostParams};
use kube::config::{AuthInfo, KubeConfigOptions, Kubeconfig};
use kube::{Client, Config};
use odradek_e2e::control_plane::ControlPlane;
use odradek_harness::{TIMEOUT, eventually_async};
use odradek_model::{BrokerIncarnation, ClusterId, DirectoryId, LogPosition};
use odradek_quorum::{LeaseChange, LeaseError, LeaseView, WriteOutcome};
use odradek_quorum_kubernetes::{
    BrokerLease, BrokerLeaseOutcome, DIRECTORY_ID_ANNOTATION, KubernetesLease, LeaseSettings, LeaseStore, LeaseWatch,
    LeaseWatchEvent, SEQUENCE_ANNOTATION, initial_controller_lease,
};
use serde_json::json;

const NAME: &str = "c-controller";
const BROKER: &str = "c-broker-1";
const DIRECTORY: DirectoryId = DirectoryId(uuid::Uuid::from_u128(1));
const SETTINGS: LeaseSettings = LeaseSettings { call_deadline: TIMEOUT, ..LeaseSettings::CONTROLLER };
const BROKER_SETTINGS: LeaseSettings =
    LeaseSettings { renew_interval: Duration::from_millis(200), call_deadline: TIMEOUT, ..LeaseSettings::BROKER };

fn cluster_id() -> ClusterId {
    ClusterId::new("one").unwrap()
}

fn holder(text: &str) -> BrokerIncarnation {
    text.parse().unwrap()
}

fn acquisition(view: &LeaseView, by: &str) -> LeaseChange {
    LeaseChange {
        epoch: view.epoch + 1,
        holder: Some(holder(by)),
        voters: view.voters.clone(),
        committed: view.committed,
    }
}

fn renewal(view: &LeaseView) -> LeaseChange {
    LeaseChange {
        epoch: view.epoch,
        holder: view.holder.clone(),
        voters: view.voters.clone(),
        committed: view.committed,
    }
}

fn written(outcome: Result<WriteOutcome, LeaseError>) -> LeaseView {
    match outcome {
        Ok(WriteOutcome::Written(view)) => view,
        other => panic!("{other:?}"),
    }
}

/// A namespace with a broker's role, and the token of its service account in a file.
struct TestNamespace {
    namespace: String,
    admin: Client,
    token: PathBuf,
    config: Config,
    _folder: tempfile::TempDir,
}

impl TestNamespace {
    async fn new(plane: &ControlPlane, namespace: &str) -> Self {
        let admin = plane.client().await.unwrap();
        let create = PostParams::default();
        let object: Namespace = serde_json::from_value(json!({"metadata": {"name": namespace}})).unwrap();
        Api::all(admin.clone()).create(&create, &object).await.unwrap();
        let account: ServiceAccount = serde_json::from_value(json!({"metadata": {"name": "c-broker"}})).unwrap();
        let accounts: Api<ServiceAccount> = Api::namespaced(admin.clone(), namespace);
        accounts.create(&create, &account).await.unwrap();
        let role: Role = serde_json::from_value(json!({
            "metadata": {"name": "c-broker"},
            "rules": [{
                "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "resourceNames": [NAME, BROKER],
                "verbs": ["get", "create", "update", "watch"],
            }],
        }))
        .unwrap();
        Api::namespaced(admin.clone(), namespace).create(&create, &role).await.unwrap();
        let binding: RoleBinding = serde_json::from_value(json!({
            "metadata": {"name": "c-broker"},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "c-broker"},
            "subjects": [{"kind": "ServiceAccount", "name": "c-broker", "namespace": namespace}],
        }))
        .unwrap();
        Api::namespaced(admin.clone(), namespace).create(&create, &binding).await.unwrap();
        let request = TokenRequest {
            spec: TokenRequestSpec { expiration_seconds: Some(3600), ..TokenRequestSpec::default() },
            ..TokenRequest::default()
        };
        let response = accounts.create_token_request("c-broker", &create, &request).await.unwrap();
        let folder = tempfile::tempdir().unwrap();
        let token = folder.path().join("token");
        std::fs::write(&token, response.status.unwrap().token).unwrap();
        let kubeconfig = Kubeconfig::read_from(plane.kubeconfig()).unwrap();
        let config = Config::from_custom_kubeconfig(kubeconfig, &KubeConfigOptions::default()).await.unwrap();
        let created = Self { namespace: namespace.to_owned(), admin, token, config, _folder: folder };
        // The API server notices the role a moment later.
        eventually_async(TIMEOUT, async || Ok(created.lease().read().await?)).await.unwrap();
        created
    }

    fn store(&self) -> LeaseStore {
        let mut config = self.config.clone();
        config.auth_info = AuthInfo { token_file: Some(self.token.display().to_string()), ..AuthInfo::default() };
        LeaseStore::connect(config, &self.namespace).unwrap()
    }

    fn lease(&self) -> KubernetesLease {
        KubernetesLease::new(self.store(), NAME, cluster_id(), SETTINGS)
    }

    fn leases(&self) -> Api<Lease> {
        Api::namespaced(self.admin.clone(), &self.namespace)
    }

    async fn create_first(&self) {
        self.leases().create(&PostParams::default(), &initial_controller_lease(NAME, &cluster_id())).await.unwrap();
    }

    /// Renews until the Lease has had this holder in three versions, so the process has seen its own writes.
    async fn renew_until_held(&self, lease: &BrokerLease, holder: &str) {
        let mut versions = BTreeSet::new();
        let renewed = eventually_async(TIMEOUT, async || {
            let live = self.leases().get(BROKER).await?;
            let found = live.spec.unwrap().holder_identity;
            ensure!(found.as_deref() == Some(holder), "the holder is {found:?}");
            versions.insert(live.metadata.resource_version);
            ensure!(versions.len() >= 3, "it had the versions {versions:?}");
            Ok(())
        });
        tokio::select! {
            other = lease.renew_until_lost() => panic!("{holder} stopped for {other:?}"),
            renewed = renewed => renewed.unwrap(),
        }
    }

    fn broker(&self, incarnation: &str, pod: &str) -> BrokerLease {
        let holder = holder(&format!("1/{incarnation}"));
        BrokerLease::new(self.store(), BROKER, cluster_id(), holder, DIRECTORY, pod, BROKER_SETTINGS)
    }
}

async fn seen(watch: &mut LeaseWatch, what: &str, wanted: impl Fn(&LeaseWatchEvent) -> bool) -> LeaseWatchEvent {
    let begun = Instant::now();
    loop {
        let left = TIMEOUT.saturating_sub(begun.elapsed());
        let seen = tokio::time::timeout(left, watch.next()).await.unwrap_or_else(|_| panic!("{what}: not seen"));
        if wanted(&seen) {
            return seen;
        }
    }
}

fn is_view(seen: &LeaseWatchEvent, wanted: &LeaseView) -> bool {
    matches!(seen, LeaseWatchEvent::View(view) if view == wanted)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: make test-all"]
async fn a_write_conflicts_if_the_lease_has_changed() {
    let plane = ControlPlane::start().await.unwrap();
    let namespace = TestNamespace::new(&plane, "compete").await;
    let (one, two) = (namespace.lease(), namespace.lease());
    assert_eq!(one.read().await.unwrap(), None);
    namespace.create_first().await;
    let first = one.read().await.unwrap().unwrap();
    assert_eq!((first.epoch, first.sequence, &first.holder), (0, 0, &None));
    assert_eq!(two.read().await.unwrap().unwrap(), first);

    // Of two concurrent acquisitions exactly one succeeds.
    let (a, b) = (acquisition(&first, "1/a"), acquisition(&first, "2/b"));
    let outcomes = tokio::join!(one.compare_and_set(&first, &a), two.compare_and_set(&first, &b));
    let outcomes = [outcomes.0.unwrap(), outcomes.1.unwrap()];
    assert!(outcomes.contains(&WriteOutcome::Conflict), "{outcomes:?}");
    let won = outcomes.into_iter().find_map(|outcome| match outcome {
        WriteOutcome::Written(view) => Some(view),
        _ => None,
    });
    let won = won.unwrap();
    assert_eq!((won.epoch, won.sequence, won.uid.as_str()), (1, 1, first.uid.as_str()));
    // Also without a remembered object.
    assert_eq!(namespace.lease().compare_and_set(&first, &b).await.unwrap(), WriteOutcome::Conflict);
    let renewed = written(namespace.lease().compare_and_set(&won, &renewal(&won)).await);
    assert_eq!((renewed.epoch, renewed.sequence), (1, 2));

    // Creating conflicts with an existing Lease. A write to a deleted Lease does not create it. A re-created one
    // has another uid.
    let again =
        LeaseChange { epoch: 2, holder: Some(holder("1/a")), voters: Vec::new(), committed: LogPosition::default() };
    assert_eq!(one.create(&again).await.unwrap(), WriteOutcome::Conflict);
    namespace.leases().delete(NAME, &DeleteParams::default()).await.unwrap();
    let remembers = namespace.lease();
    assert_eq!(one.compare_and_set(&won, &renewal(&won)).await.unwrap(), WriteOutcome::Conflict);
    assert_eq!(remembers.read().await.unwrap(), None);
    let other = written(one.create(&again).await);
    assert_ne!(other.uid, renewed.uid);
    assert_eq!(remembers.compare_and_set(&renewed, &renewal(&renewed)).await.unwrap(), WriteOutcome::Conflict);

    // A malformed object is reported, and not overwritten.
    let spoil = json!({"metadata": {"annotations": {SEQUENCE_ANNOTATION: "many"}}});
    let spoiled = namespace.leases().patch(NAME, &PatchParams::default(), &Patch::Merge(&spoil)).await.unwrap();
    let error = one.read().await.unwrap_err();
    assert!(matches!(&error, LeaseError::Malformed(text) if text.contains(SEQUENCE_ANNOTATION)), "{error}");
    let base = LeaseView { version: spoiled.metadata.resource_version.clone().unwrap(), ..other };
    let error = one.compare_and_set(&base, &renewal(&base)).await.unwrap_err();
    assert!(matches!(&error, LeaseError::Malformed(text) if text.contains(SEQUENCE_ANNOTATION)), "{error}");
    assert_eq!(namespace.leases().get(NAME).await.unwrap(), spoiled);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: make test-all"]
async fn a_watch_survives_a_deletion_and_an_outage_of_the_api_server() {
    let mut plane = ControlPlane::start().await.unwrap();
    let namespace = TestNamespace::new(&plane, "watch").await;
    namespace.create_first().await;
    let lease = namespace.lease();
    let mut watch = namespace.lease().watch();
    let first = lease.read().await.unwrap().unwrap();
    seen(&mut watch, "the first view", |seen| is_view(seen, &first)).await;
    let acquired = written(lease.compare_and_set(&first, &acquisition(&first, "1/a")).await);
    seen(&mut watch, "the acquisition", |seen| is_view(seen, &acquired)).await;

    namespace.leases().delete(NAME, &DeleteParams::default()).await.unwrap();
    seen(&mut watch, "the deletion", |seen| matches!(seen, LeaseWatchEvent::Missing)).await;
    let again =
        LeaseChange { epoch: 2, holder: Some(holder("1/a")), voters: Vec::new(), committed: LogPosition::default() };
    let other = written(lease.create(&again).await);
    seen(&mut watch, "the new Lease", |seen| is_view(seen, &other)).await;

    plane.stop_api_server();
    seen(&mut watch, "the outage", |seen| matches!(seen, LeaseWatchEvent::Unavailable(_))).await;
    // Not a conflict: the write may have acquired effect.
    let outcome = lease.compare_and_set(&other, &renewal(&other)).await.unwrap();
    assert!(matches!(outcome, WriteOutcome::Unknown(_)), "{outcome:?}");
    assert!(matches!(lease.read().await, Err(LeaseError::Unavailable(_))));
    plane.start_api_server().await.unwrap();
    let renewed = written(lease.compare_and_set(&other, &renewal(&other)).await);
    seen(&mut watch, "a change after the outage", |seen| is_view(seen, &renewed)).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: make test-all"]
async fn a_broker_holds_its_lease_until_it_sees_another_holder() {
    let plane = ControlPlane::start().await.unwrap();
    let namespace = TestNamespace::new(&plane, "broker").await;
    let first = namespace.broker("a", "pod-1");
    assert_eq!(first.acquire().await.unwrap(), BrokerLeaseOutcome::Held);
    // Another pod has to wait. Another incarnation in the same pod acquires the Lease, and the first one stops.
    let elsewhere = namespace.broker("x", "pod-2");
    assert_eq!(elsewhere.acquire().await.unwrap(), BrokerLeaseOutcome::HeldByOther(holder("1/a")));
    let second = namespace.broker("b", "pod-1");
    assert_eq!(second.acquire().await.unwrap(), BrokerLeaseOutcome::Held);
    let stopped = tokio::time::timeout(TIMEOUT, first.renew_until_lost()).await.unwrap();
    assert_eq!(stopped, holder("1/b"));
    first.release().await.unwrap();
    assert_eq!(elsewhere.acquire().await.unwrap(), BrokerLeaseOutcome::HeldByOther(holder("1/b")));
    // A released and an expired Lease are free.
    second.release().await.unwrap();
    assert_eq!(elsewhere.acquire().await.unwrap(), BrokerLeaseOutcome::Held);
    let old = json!({"spec": {"renewTime": "2020-01-01T00:00:00.000000Z"}});
    namespace.leases().patch(BROKER, &PatchParams::default(), &Patch::Merge(&old)).await.unwrap();
    assert_eq!(second.acquire().await.unwrap(), BrokerLeaseOutcome::Held);
}

/// A rollback of etcd shows a holder from before the acquisition of the running process. That holder has ended, and the
/// running process continues.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: make test-all"]
async fn a_rolled_back_lease_stops_no_running_process() {
    let plane = ControlPlane::start().await.unwrap();
    let namespace = TestNamespace::new(&plane, "rollback").await;
    let before = namespace.broker("a", "pod-1");
    assert_eq!(before.acquire().await.unwrap(), BrokerLeaseOutcome::Held);
    let old = namespace.leases().get(BROKER).await.unwrap();
    // The operator reads it, to know whose data folders are gone.
    let directory = old.metadata.annotations.as_ref().unwrap().get(DIRECTORY_ID_ANNOTATION);
    assert_eq!(directory, Some(&DIRECTORY.to_string()));
    let now = namespace.broker("b", "pod-1");
    assert_eq!(now.acquire().await.unwrap(), BrokerLeaseOutcome::Held);

    let mut rolled_back = namespace.leases().get(BROKER).await.unwrap();
    rolled_back.spec = old.spec;
    namespace.leases().replace(BROKER, &PostParams::default(), &rolled_back).await.unwrap();
    namespace.renew_until_held(&now, "1/b").await;
    // The earlier incarnation stops, should it still run.
    let stopped = tokio::time::timeout(TIMEOUT, before.renew_until_lost()).await.unwrap();
    assert_eq!(stopped, holder("1/b"));
}

/// A container that restarts in its pod does not wait for an unavailable API server. Later it finds the Lease held
/// by its earlier incarnation, which has ended.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs an API server: make test-all"]
async fn a_process_without_the_lease_acquires_it_only_from_an_earlier_incarnation_in_its_pod() {
    let plane = ControlPlane::start().await.unwrap();
    let namespace = TestNamespace::new(&plane, "without").await;
    let before = namespace.broker("a", "pod-1");
    assert_eq!(before.acquire().await.unwrap(), BrokerLeaseOutcome::Held);
    let elsewhere = namespace.broker("x", "pod-2");
    let stopped = tokio::time::timeout(TIMEOUT, elsewhere.renew_until_lost()).await.unwrap();
    assert_eq!(stopped, holder("1/a"));

    let now = namespace.broker("b", "pod-1");
    namespace.renew_until_held(&now, "1/b").await;
    // From then on the next incarnation in the same pod stops it.
    let next = namespace.broker("c", "pod-1");
    assert_eq!(next.acquire().await.unwrap(), BrokerLeaseOutcome::Held);
    assert_eq!(tokio::time::timeout(TIMEOUT, now.renew_until_lost()).await.unwrap(), holder("1/c"));
}
