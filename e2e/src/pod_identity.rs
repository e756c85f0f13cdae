// SPDX-License-Identifier: Apache-2.0
//! What Kubernetes gives to the pods of a cluster's brokers, for brokers that run as processes on a
//! [`crate::site::Site`]: a namespace, a service account with exactly the permissions in `docs/reference/rights.md`,
//! addresses and environment variables.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use k8s_openapi::api::authentication::v1::TokenRequest;
use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::api::core::v1::{Namespace, ServiceAccount};
use k8s_openapi::api::rbac::v1::{Role, RoleBinding};
use kube::api::{Api, PostParams};
use odradek_harness::BrokerHost;
use serde_json::json;

use crate::control_plane::ControlPlane;
use crate::{daemon, network, tools};

const CLIENT_PORT: u16 = 9092;
const PRIVATE_PORT: u16 = 9090;
const HTTP_PORT: u16 = 9404;

/// Lifetime of the token, longer than any run. A kubelet would replace it in time.
const TOKEN_SECONDS: i64 = 4 * 3600;

/// Mounts the service account's folder at the path that it has in every pod. The process has its own mount
/// namespace, so nothing of that is visible on this machine.
const MOUNT_SERVICE_ACCOUNT: &str = "\
mount -t tmpfs tmpfs /run
mkdir -p /run/secrets/kubernetes.io/serviceaccount
mount --bind \"$1\" /run/secrets/kubernetes.io/serviceaccount
shift
exec \"$@\"";

/// The identity of all brokers of one cluster.
#[derive(Debug)]
pub struct PodIdentity {
    folder: PathBuf,
    namespace: String,
    cluster: String,
    environment: Vec<(String, String)>,
}

impl PodIdentity {
    /// Creates the namespace, the service account, its permissions for the Leases of `cluster` with `brokers`
    /// brokers, and the controller Lease as the operator creates it: epoch 0, no holder, no voters. Writes the
    /// account's files into `folder`.
    pub async fn create(
        plane: &ControlPlane,
        namespace: &str,
        cluster: &str,
        cluster_id: &str,
        brokers: i32,
        folder: &Path,
    ) -> Result<Self> {
        let client = plane.client().await?;
        let create = PostParams::default();
        let object: Namespace = serde_json::from_value(json!({"metadata": {"name": namespace}}))?;
        Api::all(client.clone()).create(&create, &object).await?;
        let account = format!("{cluster}-broker");
        let object: ServiceAccount = serde_json::from_value(json!({"metadata": {"name": account}}))?;
        let accounts: Api<ServiceAccount> = Api::namespaced(client.clone(), namespace);
        accounts.create(&create, &object).await?;
        let leases: Vec<String> = std::iter::once(controller_lease(cluster))
            .chain((0..brokers).map(|broker| format!("{cluster}-broker-{broker}")))
            .collect();
        let role: Role = serde_json::from_value(json!({
            "metadata": {"name": account},
            "rules": [{
                "apiGroups": ["coordination.k8s.io"], "resources": ["leases"], "resourceNames": leases,
                "verbs": ["get", "create", "update", "watch"],
            }],
        }))?;
        Api::namespaced(client.clone(), namespace).create(&create, &role).await?;
        let binding: RoleBinding = serde_json::from_value(json!({
            "metadata": {"name": account},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": account},
            "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": namespace}],
        }))?;
        Api::namespaced(client.clone(), namespace).create(&create, &binding).await?;
        let first: Lease = serde_json::from_value(first_controller_lease(cluster, cluster_id))?;
        Api::namespaced(client.clone(), namespace).create(&create, &first).await?;

        let request: TokenRequest = serde_json::from_value(
            json!({"metadata": {}, "spec": {"audiences": [], "expirationSeconds": TOKEN_SECONDS}}),
        )?;
        let response = accounts.create_token_request(&account, &create, &request).await?;
        std::fs::create_dir_all(folder)?;
        std::fs::write(folder.join("token"), response.status.context("no token")?.token)?;
        std::fs::write(folder.join("ca.crt"), plane.authority().certificate())?;
        std::fs::write(folder.join("namespace"), namespace)?;
        let server = plane.server().trim_start_matches("https://");
        let (host, port) = server.rsplit_once(':').context("the API server's URL has no port")?;
        let environment =
            [("KUBERNETES_SERVICE_HOST", host), ("KUBERNETES_SERVICE_PORT", port), ("POD_NAMESPACE", namespace)];
        let environment = environment.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
        Ok(Self {
            folder: folder.to_owned(),
            namespace: namespace.to_owned(),
            cluster: cluster.to_owned(),
            environment,
        })
    }

    pub fn namespace(&self) -> &str {
        &self.namespace
    }

    /// The name of a broker's Lease.
    pub fn broker_lease(&self, broker: i32) -> String {
        format!("{}-broker-{broker}", self.cluster)
    }

    /// The folder that pods have at `/var/run/secrets/kubernetes.io/serviceaccount`.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// The pod `pod_uid` of a broker, on the machine of broker `machine`.
    pub fn broker_host(&self, broker: i32, machine: i32, pod_uid: &str) -> Result<BrokerHost> {
        // Machines are nodes of the network, which are counted from 1.
        let node = machine as u8 + 1;
        let address = |port: u16| SocketAddr::from((network::node_address(node), port));
        let mut launcher = daemon::launcher(Some(&network::node_namespace(node)))?;
        launcher.push(tools::system("unshare")?.into());
        let mount = ["--mount", "--propagation", "private", "--", "sh", "-ec", MOUNT_SERVICE_ACCOUNT, "sh"];
        launcher.extend(mount.map(Into::into));
        launcher.push(self.folder.clone().into());
        let mut environment = self.environment.clone();
        environment.push(("POD_NAME".to_owned(), format!("{}-{broker}-0", self.cluster)));
        environment.push((POD_UID.to_owned(), pod_uid.to_owned()));
        let (client, private, http) = (address(CLIENT_PORT), address(PRIVATE_PORT), address(HTTP_PORT));
        Ok(BrokerHost { client, authenticated: None, private, http, launcher, environment })
    }
}

/// The environment variable with the pod's uid. A container that restarts in its pod keeps it.
pub const POD_UID: &str = "POD_UID";

/// The name of a cluster's controller Lease.
pub fn controller_lease(cluster: &str) -> String {
    format!("{cluster}-controller")
}

fn first_controller_lease(cluster: &str, cluster_id: &str) -> serde_json::Value {
    json!({
        "metadata": {
            "name": controller_lease(cluster),
            "annotations": {
                "odradek.dev/cluster-id": cluster_id,
                "odradek.dev/sequence": "0",
                "odradek.dev/voters": "",
            },
        },
        "spec": {"leaseTransitions": 0},
    })
}
