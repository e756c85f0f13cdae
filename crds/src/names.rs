// SPDX-License-Identifier: Apache-2.0
//! Names, ports, labels and annotations of the objects that belong to a Cluster. They must not change, since data
//! and clients refer to them.

/// Port of the private listener, for brokers and the operator.
pub const PRIVATE_PORT: i32 = 9090;
/// Port for probes and metrics.
pub const HTTP_PORT: i32 = 9404;
/// Port of the console and its Service.
pub const CONSOLE_PORT: i32 = 9080;
/// Port of the schema registry and its Service.
pub const SCHEMA_REGISTRY_PORT: i32 = 8081;
/// Port of the REST proxy and its Service.
pub const REST_PROXY_PORT: i32 = 8082;
/// Port of the REST API of Connect workers, with mutual TLS.
pub const CONNECT_PORT: i32 = 8443;
/// Port of the same API without TLS, on the loopback address of a pod: for probes and `kubectl port-forward`.
pub const CONNECT_LOCAL_PORT: i32 = 8083;
/// Port on which the pod of a Capture reports its tables to the operator.
pub const CAPTURE_PORT: i32 = 8084;

/// Label with the name of the Cluster.
pub const CLUSTER_LABEL: &str = "odradek.dev/cluster";
/// Label of the console's pod with the name of the Cluster, in place of [`CLUSTER_LABEL`].
pub const CONSOLE_LABEL: &str = "odradek.dev/console";
/// As [`CONSOLE_LABEL`], for the pods of the schema registry.
pub const SCHEMA_REGISTRY_LABEL: &str = "odradek.dev/schema-registry";
/// As [`CONSOLE_LABEL`], for the pods of the REST proxy.
pub const REST_PROXY_LABEL: &str = "odradek.dev/rest-proxy";
/// Label of the objects and pods of a Connect, with its name.
pub const CONNECT_LABEL: &str = "odradek.dev/connect";
/// Label of the objects and pods of a Capture, with its name.
pub const CAPTURE_LABEL: &str = "odradek.dev/capture";
/// Label of a Topic or Group that has lost a conflict. Unlike the status, it survives a restore from a backup.
pub const CONFLICT_LABEL: &str = "odradek.dev/conflict";
/// Label of the ConfigMap with the client files of a ServiceAccount. Its value is the name of the User.
pub const USER_LABEL: &str = "odradek.dev/user";

/// The audience of the tokens with which pods log in to a Cluster. Such a token is useless at another Cluster, and at the API server.
pub fn token_audience(cluster: &str, namespace: &str) -> String {
    format!("{cluster}.{namespace}.odradek.dev")
}
/// Annotation of a Connector. With `true`, it takes over a connector that the operator has not created.
pub const TAKE_OVER_ANNOTATION: &str = "odradek.dev/take-over";
/// Annotation of a Topic or Cluster that confirms one change which could delete records. Its value is the code in the
/// message of `Stalled/WouldDeleteRecords`.
pub const CONFIRM_DELETION_ANNOTATION: &str = "odradek.dev/confirm-deletion";
/// Label with the broker id; on a PersistentVolumeClaim also an annotation.
pub const BROKER_ID: &str = "odradek.dev/broker-id";
/// Annotation with the Kafka cluster id: of a PersistentVolumeClaim that of its data, and of all objects of a Cluster. By
/// it the operator recognizes objects that have lost their owner references, as after a restore from a backup.
pub const CLUSTER_ID_ANNOTATION: &str = "odradek.dev/cluster-id";
/// Annotation with a hash of the object as the operator applied it last.
pub const APPLIED_ANNOTATION: &str = "odradek.dev/applied";
/// Annotation of a PersistentVolumeClaim: `active` or `retired`.
pub const BROKER_STATE_ANNOTATION: &str = "odradek.dev/broker-state";
/// Annotation of a PersistentVolumeClaim and a StatefulSet with the version of the broker.
pub const VERSION_ANNOTATION: &str = "odradek.dev/version";
/// Annotation of a PersistentVolumeClaim with the StorageClass in the spec of its Cluster; empty for the default one.
pub const CLASS_ANNOTATION: &str = "odradek.dev/storage-class";
/// Annotation of a claim with the URL of the bucket that holds the volume's older records.
pub const BUCKET_ANNOTATION: &str = "odradek.dev/bucket";
/// Annotation of a PersistentVolumeClaim and a StatefulSet with the zone of the broker.
pub const ZONE_ANNOTATION: &str = "odradek.dev/zone";
/// Annotation of a Cluster. Each new value restarts all brokers, one after the other.
pub const RESTART_ANNOTATION: &str = "odradek.dev/restart";
/// Annotation of a User. Each new value replaces the generated password. The User's Secret has the last value too.
pub const ROTATE_ANNOTATION: &str = "odradek.dev/rotate";
/// Annotation of a broker's StatefulSet and of a User's Secret: hashes of the values of [`RESTART_ANNOTATION`] or
/// [`ROTATE_ANNOTATION`] before the last one.
pub const EARLIER_REQUESTS_ANNOTATION: &str = "odradek.dev/earlier-requests";
/// Annotation of a User that selects the listener for its Secret. On that Secret, it records the chosen listener. On the
/// Service of an HTTP service, it names the listener of the callers.
pub const LISTENER_ANNOTATION: &str = "odradek.dev/listener";
/// Annotation of a User's Secret with the salt of the password.
pub const SALT_ANNOTATION: &str = "odradek.dev/salt";
/// Annotation of a User's Secret whose password the brokers may not have yet. Its value is the salt of that password.
pub const PENDING_ANNOTATION: &str = "odradek.dev/password-pending";
/// Annotation of a Cluster that replaces the key of its CA in steps: `publish`, then `use`, then `finish`; or `cancel`.
pub const REPLACE_CLUSTER_CA_ANNOTATION: &str = "odradek.dev/replace-cluster-ca";
/// As [`REPLACE_CLUSTER_CA_ANNOTATION`], for the CA that signs the certificates of clients.
pub const REPLACE_CLIENTS_CA_ANNOTATION: &str = "odradek.dev/replace-clients-ca";
/// Annotation of a Cluster. Each new value spreads the replicas evenly over the brokers; a value that begins with
/// `dry-run` only shows what would move.
pub const REBALANCE_ANNOTATION: &str = "odradek.dev/rebalance";
/// Annotation of a Cluster with the id of a broker whose volume is given up, even if it held the only copy of records.
pub const RELEASE_VOLUME_ANNOTATION: &str = "odradek.dev/release-volume";
/// Annotation of a Cluster that reuses volumes whose claims have no cluster id, as in a new Kubernetes cluster. Its value is
/// that id, or `true`: then the operator reads it from the first volume.
pub const REUSE_VOLUMES_ANNOTATION: &str = "odradek.dev/reuse-volumes";
/// Annotation of a Cluster with the id of a bucket conflict, which the cluster ends by adopting the records in the bucket.
pub const ADOPT_BUCKET_ANNOTATION: &str = "odradek.dev/adopt-bucket";
/// Annotation of a Cluster with the id of a bucket conflict, which the cluster ends by continuing with its own records.
pub const RESUME_BUCKET_ANNOTATION: &str = "odradek.dev/resume-bucket";
/// Annotation of a PersistentVolumeClaim that is younger than its StatefulSet: its own uid. A restored copy has another one.
pub const CLAIM_UID_ANNOTATION: &str = "odradek.dev/claim-uid";
/// Annotation of a PersistentVolumeClaim that the operator has created: `<uid of the Cluster>/<uid of the claim>`. A
/// restored copy has another uid. The second part is empty until the reconciliation that follows the creation.
pub const CREATED_BY_ANNOTATION: &str = "odradek.dev/created-by";
/// Annotation of a broker's PersistentVolumeClaim and StatefulSet: the last values of [`RELEASE_VOLUME_ANNOTATION`] that have
/// had their effect, one on each line.
pub const RELEASED_ANNOTATION: &str = "odradek.dev/released";
/// Annotation of a broker's Service: the operator has cordoned the broker. It leaves the cordon of an administrator alone.
pub const CORDONED_ANNOTATION: &str = "odradek.dev/cordoned";
/// Annotation of the bootstrap Service: the operator has throttled the replication. It leaves the throttle of an administrator alone.
pub const THROTTLED_ANNOTATION: &str = "odradek.dev/throttled";
/// Annotation of a Cluster. With `true`, brokers are restarted without a dry run of their next pod, for policies that admit
/// pods only from the controllers of Kubernetes.
pub const SKIP_DRY_RUN_ANNOTATION: &str = "odradek.dev/skip-pod-dry-run";
/// Finalizer of resources with `deletionPolicy: Delete`.
pub const FINALIZER: &str = "odradek.dev/deletion-policy";

/// Name of a broker's StatefulSet, Service and ConfigMap.
pub fn broker(cluster: &str, id: i32) -> String {
    format!("{cluster}-{id}")
}

/// Name of a broker's pod.
pub fn pod(cluster: &str, id: i32) -> String {
    format!("{cluster}-{id}-0")
}

/// Name of the pod that reads the cluster id from a volume.
pub fn volume_reader(cluster: &str) -> String {
    format!("{cluster}-volume-reader")
}

/// Name of a broker's PersistentVolumeClaim.
pub fn volume_claim(cluster: &str, id: i32) -> String {
    format!("data-{cluster}-{id}")
}

/// Parses the broker id from the name of a PersistentVolumeClaim, if the name matches this Cluster.
pub fn broker_of_volume_claim(cluster: &str, claim: &str) -> Option<i32> {
    broker_of(cluster, claim.strip_prefix("data-")?)
}

/// Name of the Service with all ready brokers, for bootstrapping clients.
pub fn bootstrap_service(cluster: &str) -> String {
    format!("{cluster}-bootstrap")
}

/// Name of the headless Service that gives each pod a DNS name.
pub fn brokers_service(cluster: &str) -> String {
    format!("{cluster}-brokers")
}

/// Name of the brokers' ServiceAccount.
pub fn service_account(cluster: &str) -> String {
    format!("{cluster}-broker")
}

/// Name of the Lease that elects the active controller.
pub fn controller_lease(cluster: &str) -> String {
    format!("{cluster}-controller")
}

/// Name of the Lease that prevents two processes from running with one broker id.
pub fn broker_lease(cluster: &str, id: i32) -> String {
    format!("{cluster}-broker-{id}")
}

/// Name of the Secret that authenticates the brokers to each other. The uid of the Cluster makes the name unique, so
/// that the operator can create the Secret without the right to read any.
pub fn cluster_secret(cluster: &str, uid: &str) -> String {
    format!("{cluster}-secret-{uid}")
}

/// Name of the Secret with the names of the users that the brokers may know from Users. It belongs to the data, so the next
/// Cluster with this name finds it.
pub fn known_users(cluster: &str) -> String {
    format!("{cluster}-known-users")
}

// The names of the CAs' Secrets are those of Strimzi, so that clients that mount one can move.

/// Name of the Secret with the keys of the CA that signs the certificates of brokers.
pub fn cluster_ca(cluster: &str) -> String {
    format!("{cluster}-cluster-ca")
}

/// Name of the Secret with the certificates that clients have to trust, in `ca.crt`.
pub fn cluster_ca_certificate(cluster: &str) -> String {
    format!("{cluster}-cluster-ca-cert")
}

/// Name of the Secret with the keys of the CA that signs the certificates of clients.
pub fn clients_ca(cluster: &str) -> String {
    format!("{cluster}-clients-ca")
}

/// Name of the Secret with the certificates that brokers trust when clients connect, in `ca.crt`.
pub fn clients_ca_certificate(cluster: &str) -> String {
    format!("{cluster}-clients-ca-cert")
}

/// Name of the Secret with the certificate of a broker.
pub fn broker_certificate(cluster: &str, id: i32) -> String {
    format!("{cluster}-{id}-tls")
}

/// Name of the Secret with the operator's certificate for the private listeners, and its keys.
pub fn operator_certificate(cluster: &str) -> String {
    format!("{cluster}-operator-tls")
}

/// Name of the Secret with what the private listeners trust: the CA certificates that sign for brokers, and the public
/// keys of the operator.
pub fn private_trust(cluster: &str) -> String {
    format!("{cluster}-private-trust")
}

/// Name of the NetworkPolicy that protects the private port.
pub fn network_policy(cluster: &str) -> String {
    format!("{cluster}-brokers")
}

/// Name of the brokers' PodDisruptionBudget.
pub fn disruption_budget(cluster: &str) -> String {
    format!("{cluster}-brokers")
}

/// Name of the objects of an HTTP service. `component` is `console`, `schema-registry` or `rest-proxy`.
pub fn http_service(cluster: &str, component: &str) -> String {
    format!("{cluster}-{component}")
}

/// Name of the Secret with the certificate of an HTTP service. `<service>-tls` is left for that of the user's Ingress.
pub fn http_service_certificate(cluster: &str, component: &str) -> String {
    format!("{cluster}-{component}-server-tls")
}

// Services of listeners for clients outside of Kubernetes. All other Services end with a broker id, `bootstrap`, `brokers`,
// `console`, `registry`, `proxy` or `peers`, and neither the name of a listener nor an id has a `-`. So no other Cluster has a
// Service of this name.

/// Last part of these names. With it, the longest one has 63 characters.
const EXTERNAL: &str = "-external";

/// Name of the Service through which clients outside of Kubernetes reach one broker.
pub fn external_service(cluster: &str, listener: &str, id: i32) -> String {
    format!("{cluster}-{listener}-{id}{EXTERNAL}")
}

/// Name of the Service with all ready brokers, for bootstrapping clients outside of Kubernetes.
pub fn external_bootstrap_service(cluster: &str, listener: &str) -> String {
    format!("{cluster}-{listener}-bootstrap{EXTERNAL}")
}

/// Whether a Service of a Cluster is for clients outside of Kubernetes.
pub fn is_external_service(name: &str) -> bool {
    name.ends_with(EXTERNAL)
}

/// Parses the broker id from the name of a StatefulSet, Service or ConfigMap, if the name matches this Cluster.
pub fn broker_of(cluster: &str, name: &str) -> Option<i32> {
    let id: i32 = name.strip_prefix(cluster)?.strip_prefix('-')?.parse().ok()?;
    // Accepts only the canonical name, so that two objects cannot stand for the same broker.
    (id >= 0 && name == broker(cluster, id)).then_some(id)
}

/// Parses the broker id from the name of a pod, if the name matches this Cluster.
pub fn broker_of_pod(cluster: &str, name: &str) -> Option<i32> {
    broker_of(cluster, name.strip_suffix("-0")?)
}

/// Parses the broker id from the name of a broker Lease, if the name matches this Cluster.
pub fn broker_of_lease(cluster: &str, name: &str) -> Option<i32> {
    broker_of(&format!("{cluster}-broker"), name)
}

/// Advertised host name of a broker.
pub fn advertised_host(cluster: &str, namespace: &str, id: i32) -> String {
    format!("{cluster}-{id}.{namespace}.svc")
}

/// Host name with the addresses of all brokers.
pub fn brokers_host(cluster: &str, namespace: &str) -> String {
    format!("{cluster}-brokers.{namespace}.svc")
}

/// Host name of the bootstrap Service.
pub fn bootstrap_host(cluster: &str, namespace: &str) -> String {
    format!("{cluster}-bootstrap.{namespace}.svc")
}

/// The StatefulSet, headless Service and User of a Connect, and the Secret of that User.
pub fn connect(connect: &str) -> String {
    format!("{connect}-connect")
}

/// The Secret with the CA and the certificates for the REST API of a Connect.
pub fn connect_rest_secret(connect: &str) -> String {
    format!("{connect}-connect-rest")
}

/// The pod of the additional worker that tries a change of a Connect before the others get it.
pub fn connect_canary(connect: &str) -> String {
    format!("{connect}-connect-canary")
}

/// DNS name of a worker's pod.
pub fn connect_worker_host(connect: &str, namespace: &str, pod: &str) -> String {
    format!("{pod}.{connect}-connect.{namespace}.svc")
}

/// The Deployment, ServiceAccount and User of a Capture, and the Secret or ConfigMap of that User.
pub fn capture(capture: &str) -> String {
    format!("{capture}-capture")
}

/// The Secret with the token for the status page of a Capture's pod.
pub fn capture_status_secret(capture: &str) -> String {
    format!("{capture}-capture-status")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::MAX_CLUSTER_NAME_LENGTH;

    #[test]
    fn the_broker_id_is_parsed_only_from_names_of_the_same_cluster() {
        assert_eq!(broker_of_volume_claim("events", &volume_claim("events", 7)), Some(7));
        assert_eq!(broker_of_volume_claim("events", "data-events-eu-7"), None);
        assert_eq!(broker_of_volume_claim("events-eu", "data-events-7"), None);
        assert_eq!(broker_of_volume_claim("events", "data-events-"), None);
        assert_eq!(broker_of_volume_claim("events", "data-events--1"), None);
        assert_eq!(broker_of_volume_claim("events", "data-events-007"), None);
        assert_eq!(broker_of_pod("events", &pod("events", 12)), Some(12));
        assert_eq!(broker_of_pod("events", "events-eu-1-0"), None);
        assert_eq!(broker_of("events", "events-bootstrap"), None);
    }

    #[test]
    fn services_of_different_clusters_and_listeners_have_different_names() {
        let mut all = std::collections::BTreeSet::new();
        let mut count = 0;
        for cluster in ["c", "c-web", "c-0", "c-web-0", "c-bootstrap", "c-web-0-external", "c-web-bootstrap"] {
            let [console, registry, proxy] =
                ["console", "schema-registry", "rest-proxy"].map(|component| http_service(cluster, component));
            let own =
                [bootstrap_service(cluster), brokers_service(cluster), broker(cluster, 0), console, registry, proxy];
            assert!(own.iter().all(|name| !is_external_service(name)));
            let listeners = ["web", "bootstrap", "brokers", "external"];
            let external = listeners.iter().flat_map(|listener| {
                let brokers = [external_service(cluster, listener, 0), external_service(cluster, listener, 1)];
                brokers.into_iter().chain([external_bootstrap_service(cluster, listener)])
            });
            for name in own.into_iter().chain(external) {
                count += 1;
                all.insert(name);
            }
        }
        assert_eq!(all.len(), count);
        let (cluster, listener) = ("c".repeat(MAX_CLUSTER_NAME_LENGTH), "l".repeat(11));
        assert_eq!(external_bootstrap_service(&cluster, &listener).len(), 63);
        assert!(external_service(&cluster, &listener, 99_999_999).len() <= 63);
    }
}
