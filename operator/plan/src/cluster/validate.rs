// SPDX-License-Identifier: Apache-2.0
//! Validates a Cluster against its existing objects, and resolves images, settings and storage. Does no I/O.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube_core::{Resource, ResourceExt};
use odradek_crds::cluster::Listener;
use odradek_crds::security::CertificateAuthority;
use odradek_crds::storage::StorageType;
use odradek_crds::{Cluster, names};

use super::authority_source::AuthoritySource;
use super::broker_settings::BrokerSettings;
use super::brokers::BrokerSet;
use super::build::VERSION_SOURCE;
use super::external::ExternalAddresses;
use super::maintenance::WindowState;
use super::operator_settings::OperatorSettings;
use super::pod_additions::Additions;
use super::resolved::{Broker, Image, Storage};
use super::validated::{Pause, ValidatedCluster};
use super::version::{self, TargetVersion};
use super::volume_growth::size_of_new;
use super::{ObservedCluster, brokers, bucket, build, http_service, pod, restore, volume};
use crate::failure::ValidationError;
use crate::fingerprint;
use crate::quantity::{bytes, requirements};
use crate::request_history::RequestHistory;

/// Label of the nodes with their zone, unless the spec names another one.
const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// Maximum length of `status.rollout.restart`.
const MAX_RESTART_LENGTH: usize = 1024;

fn invalid(reason: &'static str, message: impl Into<String>) -> ValidationError {
    ValidationError { reason, message: message.into() }
}

/// Validates all fields, so that the user sees all errors at once. A refused field does not affect the others.
///
/// # Panics
/// If the Cluster has no uid. The API server gives one to every object.
pub fn validate(cluster: &Cluster, observed: &ObservedCluster, operator: &OperatorSettings) -> ValidatedCluster {
    let spec = &cluster.spec;
    let name = cluster.name_any();
    let owner = cluster.controller_owner_ref(&()).expect("objects of the API server have a uid");
    let mut errors = Vec::new();

    let set = brokers::determine(cluster, observed, &brokers::own_cluster_id(cluster));
    errors.extend(set.refusal.clone());
    let target = version::target(cluster, observed, &operator.version);
    errors.extend(target.refusal.clone());
    let mut settings = BrokerSettings::new(spec, cluster.annotations());
    errors.extend(settings.refusal().map(|message| invalid("InvalidConfig", message)));
    let needs_zones = spec.rack.as_ref().is_some_and(|rack| rack.zones.is_empty());
    let mut may_create = true;
    if needs_zones && set.zones.iter().any(|(id, zone)| zone.is_none() && !observed.stateful_sets.contains_key(id)) {
        errors.push(invalid(
            "NoZones",
            "spec.rack.zones: required, since the brokers cannot be scheduled on any node that has a zone (check \
             nodeSelector, tolerations and affinity in spec.template.pod), or the operator may not read nodes",
        ));
        may_create = false;
    }
    errors.extend(operator.omitted.refuse_peers(spec).map(|message| invalid("NoNetworkPolicy", message)));
    if spec.backup.as_ref().is_some_and(|backup| backup.ignore.contains(&set.cluster_id)) {
        let message = "spec.backup.ignore: contains the id of this Cluster, whose backup would not be restored after a loss; \
                       remove that entry";
        errors.push(invalid("OwnBackupIgnored", message));
    }
    let restore = restore::resolve(cluster, observed);
    let pod_additions = Additions::resolve(cluster, observed, &mut errors);
    may_create &= set.zones.keys().all(|id| pod_additions.of(*id).is_some());
    let storage = storage(cluster, &set, observed).unwrap_or_else(|error| {
        errors.push(error);
        may_create = false;
        Storage::Ephemeral { size: None }
    });

    let cluster_ca = authority(cluster, spec.cluster_ca.as_ref(), names::REPLACE_CLUSTER_CA_ANNOTATION, &mut errors);
    let clients_ca = authority(cluster, spec.clients_ca.as_ref(), names::REPLACE_CLIENTS_CA_ANNOTATION, &mut errors);
    let window = window(cluster, observed, &mut errors);

    let images = Images { cluster, observed, operator, target: &target };
    let external = ExternalAddresses { cluster: &name, listeners: &spec.listeners, observed };
    let external_hosts = external.bootstrap_hosts();
    let mut brokers = resolve_brokers(&set, &settings, &storage, &images, &external);
    let bucket_url = bucket::assign(cluster, observed, &mut brokers, &mut errors);
    settings.pauses_uploads =
        bucket::needs_confirmation(cluster, observed) || bucket::is_changing(bucket_url.as_deref(), observed);
    advise_restore(cluster, &set.cluster_id, &mut brokers);
    let pause = Pause::of(cluster);
    if pause == Pause::Everything {
        // There will be no new ones.
        brokers.retain(|broker| set.had_volume.contains(&broker.id));
    }
    let volume_to_read = set.unidentified.and_then(|id| Some((names::volume_claim(&name, id), images.of(id)?)));
    may_create &= brokers.iter().all(|broker| broker.image.is_some());
    ValidatedCluster {
        namespace: cluster.namespace().unwrap_or_default(),
        secret: shared_secret(observed).unwrap_or_else(|| names::cluster_secret(&name, &owner.uid)),
        owner,
        cluster_id: set.cluster_id,
        version_accepted: target.refusal.is_none(),
        version: target.version,
        newer_version: target.newer,
        listeners: spec.listeners.clone(),
        former_ports: former_ports(&spec.listeners, observed),
        metrics_peers: spec.metrics_network_policy_peers.clone(),
        external_hosts,
        changed_settings: changed_settings(&settings, observed),
        settings,
        authorization: spec.authorization.clone(),
        audit: spec.audit.clone(),
        cluster_ca,
        clients_ca,
        storage,
        bucket: spec.bucket.clone(),
        bucket_url,
        backup: spec.backup.clone(),
        restore,
        zone_label: spec.rack.is_some().then(|| zone_label(cluster)),
        host_spread: spec.host_spread.unwrap_or_default(),
        pod_additions,
        brokers,
        leaving: set.leaving,
        volume_to_read,
        may_create,
        resources: spec.resources.as_ref().map(requirements),
        template: spec.template.clone().unwrap_or_default(),
        restarts: restart_requests(cluster, observed),
        http_services: http_service::validate(cluster, observed, operator),
        pause,
        window,
        operator_namespace: operator.namespace.clone(),
        assigns_users: operator.assigns_users,
        omitted: operator.omitted,
        errors,
        name,
    }
}

/// Where a CA comes from, with the step of its replacement that the annotation requests.
fn authority(
    cluster: &Cluster,
    spec: Option<&CertificateAuthority>,
    annotation: &str,
    errors: &mut Vec<ValidationError>,
) -> AuthoritySource {
    let (source, unknown) = AuthoritySource::new(spec, cluster.annotations().get(annotation).map(String::as_str));
    let message = |value| {
        format!("metadata.annotations[{annotation:?}]: {value:?} is unknown; use publish, use, finish or cancel")
    };
    errors.extend(unknown.map(|value| invalid("InvalidAnnotation", message(value))));
    source
}

/// The values of the annotation that requests a restart. Neither its removal, for example by a GitOps tool, nor a return to an
/// earlier value may restart the brokers again.
fn restart_requests(cluster: &Cluster, observed: &ObservedCluster) -> RequestHistory {
    let recorded = || cluster.status.as_ref().and_then(|status| status.rollout.as_ref()?.restart.clone());
    let of_brokers: Vec<RequestHistory> = observed.stateful_sets.values().filter_map(build::restarts_of).collect();
    // During a rollout, only some brokers have recorded the latest request.
    let is_superseded = |request: &str| of_brokers.iter().any(|history| history.is_earlier(request));
    let latest = of_brokers.iter().find(|history| !history.last.as_deref().is_some_and(is_superseded));
    let requested = cluster
        .annotations()
        .get(names::RESTART_ANNOTATION)
        .map(|request| fingerprint::shortened(request, MAX_RESTART_LENGTH));
    latest.cloned().unwrap_or_default().with(requested.or_else(recorded).as_deref())
}

fn former_ports(listeners: &[Listener], observed: &ObservedCluster) -> BTreeMap<i32, String> {
    let ports = observed.pods.values().flat_map(pod::ports);
    let current = || listeners.iter().map(|listener| listener.port).chain([names::PRIVATE_PORT, names::HTTP_PORT]);
    ports
        .filter(|(port, _)| current().all(|number| number != *port))
        .map(|(port, name)| (port, name.to_owned()))
        .collect()
}

fn window(cluster: &Cluster, observed: &ObservedCluster, errors: &mut Vec<ValidationError>) -> WindowState {
    let state = WindowState::at(cluster.spec.maintenance.as_ref(), observed.time_zone.as_ref(), observed.time);
    state.unwrap_or_else(|error| {
        errors.push(error);
        WindowState::Invalid
    })
}

/// The Secret that most of the existing brokers mount. They trust only those that have the same, so a Cluster that reuses
/// them keeps it.
fn shared_secret(observed: &ObservedCluster) -> Option<String> {
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for secret in observed.stateful_sets.values().filter_map(build::secret_of) {
        *counts.entry(secret).or_default() += 1;
    }
    counts.into_iter().max_by_key(|(_, count)| *count).map(|(secret, _)| secret.to_owned())
}

fn changed_settings(settings: &BrokerSettings, observed: &ObservedCluster) -> BTreeSet<String> {
    let files = observed.config_maps.values().filter_map(build::settings_of);
    files.flat_map(|file| settings.changed_in_file(&file)).collect()
}

/// Resolves the values of all brokers.
fn resolve_brokers(
    set: &BrokerSet,
    settings: &BrokerSettings,
    storage: &Storage,
    images: &Images<'_>,
    external: &ExternalAddresses<'_>,
) -> Vec<Broker> {
    let ExternalAddresses { cluster, observed, .. } = *external;
    let has_data = restore::has_data(images.cluster, observed);
    set.zones
        .iter()
        .map(|(id, zone)| {
            let claim = observed.volume_claims.get(id);
            let volume_fault = match storage {
                Storage::PersistentClaim { .. } => {
                    volume::find_fault(cluster, *id, &set.cluster_id, set.had_volume.contains(id), claim)
                }
                Storage::Ephemeral { .. } => None,
            };
            let is_own = claim.is_none_or(|claim| volume::is_created_by(images.cluster, claim));
            let is_scheduled = observed.pods.get(id).is_some_and(pod::is_scheduled);
            Broker {
                id: *id,
                zone: zone.clone(),
                present_spec_hash: observed.stateful_sets.get(id).and_then(build::spec_hash).map(str::to_owned),
                former_restore: observed.stateful_sets.get(id).filter(|_| has_data).and_then(build::restore_of),
                version: images.version_of(*id),
                image: images.of(*id),
                config: settings
                    .for_file(&present(&observed.config_maps, *id).and_then(build::settings_of).unwrap_or_default()),
                volume_size: volume_size(storage, claim, is_own),
                requested_class: requested_class(storage, claim),
                volume_kind: claim
                    .and_then(|claim| claim.spec.as_ref())
                    .map(|spec| (spec.storage_class_name.clone(), spec.access_modes.clone())),
                released: (claim.map(ResourceExt::annotations).into_iter())
                    .chain(observed.stateful_sets.get(id).map(ResourceExt::annotations))
                    .find_map(|annotations| annotations.get(names::RELEASED_ANNOTATION).cloned()),
                releasing: None,
                bucket: claim.and_then(|claim| claim.annotations().get(names::BUCKET_ANNOTATION)).cloned(),
                replacement_claim: volume::replacement_claim(*id, observed),
                claim_created_by: is_own.then(|| volume::creation_record(images.cluster, claim)),
                held_back: volume_fault.is_some() && !is_scheduled,
                volume_fault,
                advertised: external.advertised(*id),
                external_hosts: external.broker_hosts(*id),
            }
        })
        .collect()
}

/// If all volumes are gone, no broker can be refilled from another one, but the backup still has the records.
fn advise_restore(cluster: &Cluster, cluster_id: &str, brokers: &mut [Broker]) {
    let is_gone = |broker: &Broker| {
        broker.volume_fault.as_ref().is_some_and(|fault| [volume::MISSING, volume::LOST].contains(&fault.reason))
    };
    if (cluster.spec.backup.is_none() && cluster.spec.restore_from.is_none()) || !brokers.iter().all(is_gone) {
        return;
    }
    for fault in brokers.iter_mut().filter_map(|broker| broker.volume_fault.as_mut()) {
        fault.message = format!(
            "all volumes of this Cluster are gone; bring them back if you can, with the annotation {}: {cluster_id} on each \
             claim; as a last resort, restore the backup, which loses what was written after status.backup.recoveryPoint: {}",
            names::CLUSTER_ID_ANNOTATION,
            restore::how_to_begin_again(cluster)
        );
    }
}

/// The label of the nodes with their zone.
pub fn zone_label(cluster: &Cluster) -> String {
    cluster.spec.rack.as_ref().and_then(|rack| rack.topology_key.clone()).unwrap_or_else(|| ZONE_LABEL.into())
}

/// The object of a broker, or else that of the first one: a new broker is like the existing ones.
fn present<T>(objects: &BTreeMap<i32, T>, id: i32) -> Option<&T> {
    objects.get(&id).or_else(|| objects.values().next())
}

fn storage(cluster: &Cluster, set: &BrokerSet, observed: &ObservedCluster) -> Result<Storage, ValidationError> {
    let spec = &cluster.spec.storage;
    let volume = spec.volumes.first();
    let size = volume.and_then(|volume| volume.size.clone());
    if spec.type_ == StorageType::Ephemeral {
        return Ok(Storage::Ephemeral { size });
    }
    let Some(size) = size else {
        let message = "spec.storage.volumes[0].size: required for persistent-claim, for example 10Gi";
        return Err(invalid("InvalidStorage", message));
    };
    let class = volume.and_then(|volume| volume.class.clone()).filter(|class| !class.is_empty());
    let claims: Vec<_> = set.zones.keys().filter_map(|id| observed.volume_claims.get(id)).collect();
    let max_size = spec.auto_grow.as_ref().map_or(&size, |auto_grow| &auto_grow.max_size);
    Ok(Storage::PersistentClaim { size_of_new: size_of_new(&size, max_size, &claims), size, class })
}

fn requested_class(storage: &Storage, claim: Option<&PersistentVolumeClaim>) -> String {
    let recorded = claim.and_then(|claim| claim.annotations().get(names::CLASS_ANNOTATION)).cloned();
    let Storage::PersistentClaim { class, .. } = storage else { return String::new() };
    recorded.unwrap_or_else(|| class.clone().unwrap_or_default())
}

/// The size that a claim has to request. A volume cannot shrink, so a larger one keeps its size. But a growth that does not
/// end can be replaced by a smaller one.
fn volume_size(storage: &Storage, claim: Option<&PersistentVolumeClaim>, is_own: bool) -> Option<String> {
    let Storage::PersistentClaim { size, size_of_new, .. } = storage else { return None };
    let Some(claim) = claim else { return Some(size_of_new.clone()) };
    if !is_own && volume::capacity(claim).is_none() {
        // Kubernetes rejects another size until the claim is bound, and binding may have to wait for the broker's pod.
        return Some(volume::requested_size(claim).unwrap_or(size).to_owned());
    }
    let requested = volume::requested_size(claim).filter(|requested| bytes(requested) > bytes(size));
    let is_growing = || volume::capacity(claim).is_some_and(|capacity| bytes(capacity) < bytes(size));
    Some(requested.filter(|_| !is_growing()).unwrap_or(size).to_owned())
}

/// Determines the images of the brokers.
struct Images<'a> {
    cluster: &'a Cluster,
    observed: &'a ObservedCluster,
    operator: &'a OperatorSettings,
    target: &'a TargetVersion,
}

impl Images<'_> {
    fn version_of(&self, id: i32) -> Option<String> {
        let present = self.observed.stateful_sets.get(&id);
        let present = present.and_then(|live| live.annotations().get(names::VERSION_ANNOTATION)).cloned();
        present.or_else(|| Some(build::version_of(&self.of(id)?, &self.target.version).to_owned()))
    }

    /// Keeps the image and its pull policy as long as the version and spec.image stay the same. Otherwise an update of
    /// the operator, or another registry, would restart all brokers.
    fn of(&self, id: i32) -> Option<Image> {
        let present = present(&self.observed.stateful_sets, id).and_then(build::image_of);
        let (name, source) = match self.cluster.spec.image.as_ref().filter(|image| !image.is_empty()) {
            Some(name) => (name.clone(), "spec.image".to_owned()),
            None if self.target.refusal.is_some() => return present,
            None => {
                let version = &self.target.version;
                (self.operator.broker_image(version), format!("{VERSION_SOURCE}{version}"))
            }
        };
        // A corrected registry has to reach a broker that could not start.
        let is_missing = self.observed.pods.get(&id).is_some_and(pod::lacks_image);
        let is_same = |present: &Image| {
            present.source == source && (present.name == name || source != "spec.image" && !is_missing)
        };
        let pull_policy = self.operator.pull_policy.clone().unwrap_or_else(|| default_pull_policy(&name).into());
        Some(present.filter(is_same).unwrap_or(Image { name, source, pull_policy }))
    }
}

/// The default of Kubernetes. It is written explicitly, since it is read back from the pod template.
fn default_pull_policy(image: &str) -> &'static str {
    let last = image.rsplit('/').next().unwrap_or_default();
    let is_latest = last.ends_with(":latest") || !last.contains([':', '@']);
    if is_latest { "Always" } else { "IfNotPresent" }
}
