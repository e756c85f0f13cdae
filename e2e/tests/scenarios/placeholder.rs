// SPDX-License-Identifier: Apache-2.0
//! Tests the Kubernetes cluster itself: the pod of a StatefulSet gets a volume, and its replacement gets the same
//! volume.

use std::time::Duration;

use anyhow::{Result, ensure};
use odradek_e2e::cluster::Cluster;
use odradek_e2e::product;
use odradek_e2e::wait::until;

pub(crate) const NAMESPACE: &str = "placeholder";
const TIMEOUT: Duration = Duration::from_mins(3);

const MANIFEST: &str = r"
apiVersion: v1
kind: Namespace
metadata: {name: placeholder}
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: placeholder}
spec: {clusterIP: None, selector: {app: web}, ports: [{port: 80}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: web, namespace: placeholder}
spec:
  serviceName: web
  replicas: 3
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      securityContext: {runAsNonRoot: true, runAsUser: 1000, fsGroup: 1000, seccompProfile: {type: RuntimeDefault}}
      topologySpreadConstraints:
      - {maxSkew: 1, topologyKey: topology.kubernetes.io/zone, whenUnsatisfiable: DoNotSchedule, labelSelector: {matchLabels: {app: web}}}
      containers:
      - name: pause
        image: localhost/odradek-pause:1
        imagePullPolicy: Never
        resources: {requests: {cpu: 10m, memory: 8Mi}, limits: {cpu: 100m, memory: 16Mi}}
        securityContext: {readOnlyRootFilesystem: true, allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
        volumeMounts: [{name: data, mountPath: /data}]
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 10Mi}}}
";

pub(crate) async fn stateful_set_keeps_its_volume(cluster: &Cluster) -> Result<()> {
    cluster.apply(MANIFEST).await?;
    let ready = async || {
        let count = product::object(cluster, NAMESPACE, "statefulset", "web").await?["status"]["readyReplicas"].take();
        ensure!(count == 3, "{count} of 3 pods are ready");
        Ok(())
    };
    until("three pods run", TIMEOUT, ready).await?;
    let nodes = get(cluster, "pods", "{.items[*].spec.nodeName}").await?;
    let mut nodes: Vec<&str> = nodes.split_whitespace().collect();
    nodes.sort_unstable();
    ensure!(nodes == ["node-1", "node-2", "node-3"], "the pods are not spread over the zones: {nodes:?}");

    let volume = get(cluster, "pvc/data-web-1", "{.spec.volumeName}").await?;
    let uid = get(cluster, "pod/web-1", "{.metadata.uid}").await?;
    cluster.kubectl(["-n", NAMESPACE, "delete", "pod", "web-1", "--wait=false"]).await?;
    until("the pod is replaced", TIMEOUT, async || {
        ensure!(get(cluster, "pod/web-1", "{.metadata.uid}").await? != uid, "the old pod still exists");
        ready().await
    })
    .await?;
    ensure!(get(cluster, "pvc/data-web-1", "{.spec.volumeName}").await? == volume, "the volume was replaced");

    let address = get(cluster, "pod/web-0", "{.status.podIP}").await?;
    until("DNS has the pod's address", TIMEOUT, async || {
        let mut getent = cluster.client_command("getent")?;
        getent.args(["hosts", "web-0.web.placeholder.svc"]);
        let found = odradek_e2e::command::output(getent, TIMEOUT).await?;
        ensure!(found.contains(&address), "the pod has {address}, DNS has {found:?}");
        Ok(())
    })
    .await?;
    Ok(())
}

async fn get(cluster: &Cluster, what: &str, path: &str) -> Result<String> {
    let path = format!("jsonpath={path}");
    cluster.kubectl(["-n", NAMESPACE, "get", what, "-o", &path]).await
}
