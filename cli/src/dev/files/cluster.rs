// SPDX-License-Identifier: Apache-2.0
//! Adapts a Cluster resource to run on this machine. The operator's code determines the certificates and the
//! configuration of each broker; only addresses and directories differ from Kubernetes.
use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, Result, bail, ensure};
use k8s_openapi::jiff::Timestamp;
use odradek_assembly::config::Config;
use odradek_convert::validate::operator_settings;
use odradek_crds::backup::Backup;
use odradek_crds::cluster::{Listener, ListenerStatus, ListenerType};
use odradek_crds::http_service::ServiceStatus;
use odradek_crds::rest_proxy::RestProxy;
use odradek_crds::security::AuthenticationType;
use odradek_crds::topic::ClusterRef;
use odradek_crds::{Cluster, ClusterStatus, names};
use odradek_model::TIERED_STORAGE_ENABLE;
use odradek_plan::cluster::certificates::{self, trusted_certificates};
use odradek_plan::cluster::pod_layout::file_of;
use odradek_plan::cluster::resolved::Broker;
use odradek_plan::cluster::validate::validate;
use odradek_plan::cluster::validated::ValidatedCluster;
use odradek_plan::cluster::{ObservedCluster, build};
use odradek_plan::kafka::ClusterKey;
use serde_json::{Value, json};

use super::Overrides;
use super::resources::{Found, Resources, check_name};
use super::secrets::SecretFolder;
use crate::dev::{BROKER_DEFAULTS, MAX_BROKERS};

/// The fields of `spec` that matter on one machine.
const USED_FIELDS: [&str; 6] = ["replicas", "listeners", "config", "clientMetrics", "authorization", "access"];
/// Fields of `spec` that every Cluster has, so a note about them would say nothing.
const REQUIRED_FIELDS: [&str; 2] = ["version", "storage"];
/// The broker setting for `spec.rebalance.throttleBytesPerSec`.
const COPY_RATE: &str = "follower.replication.throttled.rate";

/// A Cluster whose brokers run in this process.
#[derive(Clone, Debug)]
pub(in crate::dev) struct LocalCluster {
    pub(in crate::dev) cluster: Cluster,
    /// File and document, for errors.
    source: String,
    /// Whether the files have no Cluster.
    pub(in crate::dev) is_default: bool,
    /// Number of brokers.
    pub(in crate::dev) brokers: u16,
    /// Whether the files expect more brokers, so that their Topics may have too many replicas.
    is_reduced: bool,
    /// Whether the files have `spec.schemaRegistry`. The registry runs in any case.
    has_registry: bool,
    /// The address of the registry for the files of Users.
    registry_url: Option<String>,
    /// `spec.restProxy` of the files. The proxy runs in any case.
    pub(in crate::dev) rest_proxy: Option<RestProxy>,
    /// The address of the proxy for the files of Users.
    rest_proxy_url: Option<String>,
    /// `spec.backup` of the files. Their `spec.bucket` does not apply, since a laptop must not use a real bucket unasked.
    backup: Option<Backup>,
}

impl LocalCluster {
    /// Adapts the Cluster of the files to this machine, or creates one in clear text. Adds notes for the user.
    pub(in crate::dev) fn new(resources: &Resources, overrides: &Overrides, notes: &mut Vec<String>) -> Result<Self> {
        let Found { source, resource: mut cluster } = match &resources.cluster {
            Some(found) => found.clone(),
            None => Found {
                source: "the default Cluster".to_owned(),
                resource: default_cluster(resources, overrides.port)?,
            },
        };
        // The certificates of an earlier start belong to this id, also if the files had another Cluster, or none.
        cluster.metadata.uid = Some("local".to_owned());
        let replicas = u16::try_from(cluster.spec.replicas).unwrap_or(MAX_BROKERS);
        if overrides.brokers.is_none() && replicas > MAX_BROKERS {
            notes.push(format!("{source}: runs with {MAX_BROKERS} of {replicas} brokers, the maximum on one machine"));
        }
        let brokers = overrides.brokers.unwrap_or(replicas.min(MAX_BROKERS));
        let is_default = resources.cluster.is_none();
        let is_reduced = is_default || brokers < replicas;
        let has_registry = cluster.spec.schema_registry.take().is_some();
        let rest_proxy = cluster.spec.rest_proxy.take();
        let (backup, restore_from) = (cluster.spec.backup.take(), cluster.spec.restore_from.take());
        let rebalance = cluster.spec.rebalance.take_if(|_| overrides.rebalances);
        let mut ignored = keep_used_fields(&mut cluster, brokers)?;
        cluster.spec.rebalance = rebalance;
        if backup.as_ref().is_some_and(|backup| *backup != Backup::default()) {
            ignored.push("the fields of spec.backup".to_owned());
        }
        if restore_from.is_some() {
            notes.push(format!("{source}: spec.restoreFrom is not applied; use --restore-from"));
        }
        if !ignored.is_empty() {
            notes.push(format!("{source}: without effect on one machine: {}", ignored.join(", ")));
        }
        for listener in &cluster.spec.listeners {
            let authentication = listener.authentication.as_ref().map(|authentication| authentication.type_);
            ensure!(
                listener.tls == Some(true) || authentication != Some(AuthenticationType::Tls),
                "{source}: spec.listeners: authentication by tls needs tls: true in listener {}",
                listener.name
            );
        }
        let config = &mut cluster.spec.config;
        for (name, value) in BROKER_DEFAULTS {
            config.entry(name.to_owned()).or_insert_with(|| json!(value));
        }
        // A dynamic setting, as the operator uses, would stay in the data directory and throttle later runs.
        if let Some(rate) = rebalance.and_then(|rebalance| rebalance.throttle_bytes_per_sec) {
            config.insert(COPY_RATE.to_owned(), json!(rate));
        }
        // This setting decides whether `odradek dev` provides a store. The operator would reject it.
        let given = overrides.settings.iter().filter(|(name, _)| name != TIERED_STORAGE_ENABLE);
        config.extend(given.map(|(name, value)| (name.clone(), json!(value))));
        if let Some(factor) = config.get_mut("default.replication.factor")
            && factor.as_u64().is_some_and(|factor| factor > u64::from(brokers))
        {
            *factor = json!(brokers);
        }
        let local = Self {
            cluster,
            source,
            is_default,
            brokers,
            is_reduced,
            has_registry,
            registry_url: None,
            rest_proxy,
            rest_proxy_url: None,
            backup,
        };
        notes.extend(local.validate()?.settings.notices());
        Ok(local)
    }

    /// Whether the files set `spec.backup`.
    pub(in crate::dev) fn backs_up_all_topics(&self) -> bool {
        self.backup.is_some()
    }

    /// Namespace and name.
    pub(in crate::dev) fn key(&self) -> ClusterKey {
        let metadata = &self.cluster.metadata;
        ClusterKey {
            namespace: metadata.namespace.clone().unwrap_or_default(),
            name: metadata.name.clone().unwrap_or_default(),
        }
    }

    /// The replication factor of a Topic on the brokers that run here.
    pub(in crate::dev) fn limit_replicas(&self, replicas: i32) -> i32 {
        if self.is_reduced { replicas.min(i32::from(self.brokers)) } else { replicas }
    }

    /// The listener whose clients registry and proxy serve: one that is open to everyone, or else the first one with SASL.
    pub(in crate::dev) fn registry_listener(&self) -> Option<&Listener> {
        let spec = &self.cluster.spec;
        let has_sasl = |listener: &&Listener| {
            listener.authentication.as_ref().is_some_and(|login| login.type_ != AuthenticationType::Tls)
        };
        let open =
            spec.listeners.iter().find(|listener| listener.authentication.is_none() && spec.authorization.is_none());
        open.or_else(|| spec.listeners.iter().find(has_sasl))
    }

    /// Gives Users the address of the registry, if they get one on Kubernetes. Precedes [`Self::set_addresses`].
    pub(in crate::dev) fn set_registry_url(&mut self, url: String) {
        self.registry_url = self.has_registry.then_some(url);
    }

    /// As [`Self::set_registry_url`], for the REST proxy.
    pub(in crate::dev) fn set_rest_proxy_url(&mut self, url: String) {
        self.rest_proxy_url = self.rest_proxy.is_some().then_some(url);
    }

    fn validate(&self) -> Result<ValidatedCluster> {
        let valid = validate(&self.cluster, &ObservedCluster::default(), &operator_settings());
        let errors: Vec<&str> = valid.errors.iter().map(|error| error.message.as_str()).collect();
        ensure!(errors.is_empty(), "{}: {}", self.source, errors.join("; "));
        Ok(valid)
    }

    /// The operator's configuration of each broker. Creates or renews the certificates, whose names are these hosts.
    /// The addresses and folders are still those on Kubernetes.
    pub(in crate::dev) fn configurations(&self, folder: &Path, hosts: &[String]) -> Result<Vec<Config>> {
        let secrets = &SecretFolder(folder.to_owned());
        let mut valid = self.validate()?;
        valid.external_hosts = hosts.iter().cloned().collect();
        let mut present = BTreeMap::new();
        for name in certificates::secret_names(&valid) {
            if let Some(secret) = secrets.read(&name)? {
                present.insert(name, secret);
            }
        }
        let plan = certificates::plan(&valid, &ObservedCluster::default(), &present, Timestamp::now());
        if let Some(failure) = plan.state.failure {
            bail!("certificates in {}: {}", secrets.0.display(), failure.message);
        }
        for secret in &plan.writes {
            secrets.write(secret)?;
        }
        valid.brokers.iter().map(|broker| self.configuration(&valid, broker, secrets)).collect()
    }

    fn configuration(&self, valid: &ValidatedCluster, broker: &Broker, secrets: &SecretFolder) -> Result<Config> {
        // No operator follows with the settings that need no restart, so the file has all.
        let broker = &Broker { config: valid.settings.accepted().clone(), ..broker.clone() };
        let workload = build::broker(valid, broker).workload;
        let yaml = workload.as_ref().and_then(|workload| file_of(&workload.config_map));
        let yaml = yaml.context("the broker has no configuration")?;
        let mut config = Config::parse(yaml).with_context(|| self.source.clone())?;
        let name = &valid.name;
        for tls in config.listeners.iter_mut().filter_map(|listener| listener.tls.as_mut()) {
            let own = secrets.path(&names::broker_certificate(name, broker.id));
            (tls.certificate, tls.key) = (own.join("tls.crt"), own.join("tls.key"));
            // The private listener trusts the operator and the CA of the brokers, others the CA of clients.
            let trusted = match tls.operator_keys {
                Some(_) => secrets.path(&names::private_trust(name)),
                None => secrets.path(&names::clients_ca_certificate(name)),
            };
            tls.client_ca = tls.client_ca.is_some().then(|| trusted.join("ca.crt"));
            tls.operator_keys = tls.operator_keys.is_some().then(|| trusted.join(certificates::OPERATOR_KEYS_FILE));
        }
        Ok(config)
    }

    /// Records the addresses of the listeners, by name, in the status, as the operator does once brokers are ready.
    pub(in crate::dev) fn set_addresses(
        &mut self,
        addresses: &[(String, String)],
        secrets: &SecretFolder,
    ) -> Result<()> {
        let authority = secrets.read(&names::cluster_ca_certificate(&self.key().name))?;
        let certificates: Vec<String> = authority.as_ref().and_then(trusted_certificates).into_iter().collect();
        let listeners = addresses.iter().map(|(name, bootstrap_servers)| ListenerStatus {
            name: name.clone(),
            bootstrap_servers: bootstrap_servers.clone(),
            certificates: certificates.clone(),
            ..ListenerStatus::default()
        });
        let service = |url: &Option<String>| {
            let listener = self.registry_listener()?.name.clone();
            Some(ServiceStatus { url: url.clone()?, listener, ..ServiceStatus::default() })
        };
        self.cluster.status = Some(ClusterStatus {
            schema_registry: service(&self.registry_url),
            rest_proxy: service(&self.rest_proxy_url),
            ready_replicas: Some(i32::from(self.brokers)),
            listeners: listeners.collect(),
            ..ClusterStatus::default()
        });
        Ok(())
    }
}

/// Removes the fields that only Kubernetes needs. Returns them, except for those that every Cluster has.
fn keep_used_fields(cluster: &mut Cluster, brokers: u16) -> Result<Vec<String>> {
    let mut spec = serde_json::to_value(&cluster.spec)?;
    let fields = spec.as_object_mut().context("spec is no object")?;
    let all = [&USED_FIELDS[..], &REQUIRED_FIELDS].concat();
    let ignored = fields.keys().filter(|name| !all.contains(&name.as_str())).map(|name| format!("spec.{name}"));
    let ignored = ignored.collect();
    fields.retain(|name, _| USED_FIELDS.contains(&name.as_str()));
    fields.insert("version".to_owned(), json!(env!("CARGO_PKG_VERSION")));
    fields.insert("storage".to_owned(), json!({"type": "ephemeral"}));
    fields.insert("replicas".to_owned(), json!(brokers));
    cluster.spec = serde_json::from_value(spec)?;
    for listener in &mut cluster.spec.listeners {
        (listener.type_, listener.configuration) = (ListenerType::Internal, None);
    }
    Ok(ignored)
}

/// One broker with a listener in clear text, for files without a Cluster. It has the name to which the first other
/// resource refers.
fn default_cluster(resources: &Resources, port: u16) -> Result<Cluster> {
    // Port 0 selects a free one later, but the configuration has to have a port.
    let port = if port == 0 { 9092 } else { port };
    let topics = resources.topics.iter().map(|found| (&found.resource.spec.cluster_ref, &found.resource.metadata));
    let groups = resources.groups.iter().map(|found| (&found.resource.spec.cluster_ref, &found.resource.metadata));
    let users = resources.users.iter().map(|found| (&found.resource.spec.cluster_ref, &found.resource.metadata));
    let mirrors = resources.mirrors.iter().map(|found| (&found.resource.spec.cluster_ref, &found.resource.metadata));
    let (ClusterRef { name, namespace }, metadata) = topics
        .chain(groups)
        .chain(users)
        .chain(mirrors)
        .next()
        .context("--file: found no Cluster, Topic, Group, User or Mirror of odradek.dev/v1alpha1")?;
    check_name("spec.clusterRef.name", name)?;
    let namespace = namespace.as_ref().or(metadata.namespace.as_ref());
    let cluster: Value = json!({
        "apiVersion": "odradek.dev/v1alpha1",
        "kind": "Cluster",
        "metadata": {"name": name, "namespace": namespace},
        "spec": {
            "version": env!("CARGO_PKG_VERSION"),
            "replicas": 1,
            "listeners": [{"name": "plain", "port": port, "type": "internal"}],
            "storage": {"type": "ephemeral"},
        },
    });
    Ok(serde_json::from_value(cluster)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: &str = "
apiVersion: odradek.dev/v1alpha1
kind: Cluster
metadata: {name: demo}
spec:
  version: 9.9.9
  replicas: 3
  listeners: [{name: a, port: 9092, type: internal}]
  config: {default.replication.factor: 3, num.partitions: 6}
  storage: {type: ephemeral}
  rack: {zones: [a, b]}
";

    fn local(yaml: &str, brokers: Option<u16>) -> Result<(LocalCluster, Vec<String>)> {
        let resources = Resources::parse(&[("f.yaml".into(), yaml.to_owned())])?;
        let mut notes = Vec::new();
        let settings = vec![("num.partitions".to_owned(), "2".to_owned())];
        let overrides = Overrides { brokers, settings, ..Overrides::default() };
        Ok((LocalCluster::new(&resources, &overrides, &mut notes)?, notes))
    }

    #[test]
    fn the_command_line_takes_precedence_and_ignored_fields_are_named() {
        let (cluster, notes) = local(CLUSTER, None).unwrap();
        assert_eq!((cluster.brokers, &cluster.cluster.spec.config["num.partitions"]), (3, &json!("2")));
        assert_eq!(notes, ["f.yaml, document 1, Cluster demo: without effect on one machine: spec.rack"]);
        let (cluster, _) = local(CLUSTER, Some(1)).unwrap();
        assert_eq!((cluster.brokers, &cluster.cluster.spec.config["default.replication.factor"]), (1, &json!(1)));
        let (cluster, notes) = local(&CLUSTER.replace("replicas: 3", "replicas: 50"), None).unwrap();
        assert!(cluster.brokers == 16 && notes[0].contains("16 of 50 brokers"), "{notes:?}");
    }

    #[test]
    fn the_rebalance_of_the_spec_applies_only_with_the_option() {
        let yaml = format!("{CLUSTER}  rebalance: {{throttleBytesPerSec: 5000}}");
        let resources = Resources::parse(&[("f.yaml".into(), yaml)]).unwrap();
        for rebalances in [false, true] {
            let (overrides, mut notes) = (Overrides { rebalances, ..Overrides::default() }, Vec::new());
            let local = LocalCluster::new(&resources, &overrides, &mut notes).unwrap();
            assert_eq!(local.cluster.spec.rebalance.is_some(), rebalances);
            let folder = tempfile::tempdir().unwrap();
            let configs = local.configurations(folder.path(), &["localhost".to_owned()]).unwrap();
            assert_eq!(configs[0].settings.number(COPY_RATE), if rebalances { 5000 } else { i64::MAX });
            assert_eq!(notes[0].contains("spec.rebalance"), !rebalances, "{notes:?}");
        }
    }

    #[test]
    fn the_backup_applies_but_the_buckets_of_the_files_are_not_used() {
        assert!(!local(CLUSTER, None).unwrap().0.backs_up_all_topics());
        let field = "  bucket: {url: 's3://new'}\n  backup: {}\n  restoreFrom: {url: 's3://old'}";
        let (cluster, notes) = local(&format!("{CLUSTER}{field}"), None).unwrap();
        assert!(cluster.backs_up_all_topics() && cluster.cluster.spec.bucket.is_none());
        assert!(notes[0].contains("restoreFrom is not applied") && notes[1].contains("spec.bucket"), "{notes:?}");
    }

    #[test]
    fn invalid_fields_are_refused_as_by_the_operator() {
        for (from, to, expected) in [
            ("num.partitions", "num.partition", "f.yaml, document 1, Cluster demo: spec.config[\"num.partition\"]"),
            ("type: internal", "type: internal, authentication: {type: tls}", "needs tls: true in listener a"),
            ("type: internal", "type: internal, authentication: {type: plain}", "clear text"),
        ] {
            let hosts = ["localhost".to_owned()];
            let folder = tempfile::tempdir().unwrap();
            let configurations = local(&CLUSTER.replace(from, to), None)
                .and_then(|(cluster, _)| cluster.configurations(folder.path(), &hosts));
            let error = format!("{:#}", configurations.unwrap_err());
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn brokers_start_with_the_settings_that_need_no_restart() {
        let folder = tempfile::tempdir().unwrap();
        let (cluster, _) = local(&CLUSTER.replace("num.partitions: 6", "log.retention.ms: 5"), None).unwrap();
        let configurations = cluster.configurations(folder.path(), &["localhost".to_owned()]).unwrap();
        assert_eq!(configurations[0].settings.configured["log.retention.ms"], "5");
    }

    #[test]
    fn certificates_are_kept_as_long_as_their_hosts_are_the_same() {
        let folder = tempfile::tempdir().unwrap();
        let (cluster, _) = local(CLUSTER, None).unwrap();
        let certificate = |host: &str| {
            let hosts = [host.to_owned()];
            let configurations = cluster.configurations(folder.path(), &hosts).unwrap();
            std::fs::read(&configurations[2].listeners[1].tls.as_ref().unwrap().certificate).unwrap()
        };
        assert_eq!(certificate("localhost"), certificate("localhost"));
    }
}
