// SPDX-License-Identifier: Apache-2.0
//! Validates the fields of `spec.template.pod` that use Kubernetes' own types: affinity, environment variables, volumes
//! and sidecars. Does no I/O.
//!
//! The schema of these fields is open, so the API server accepts any content in them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Component, Path};

use k8s_openapi::api::apps::v1::StatefulSet;
use k8s_openapi::api::core::v1::{
    Affinity, Container, EnvVar, PodSecurityContext, TopologySpreadConstraint, Volume, VolumeMount,
};
use kube_core::ResourceExt;
use odradek_crds::connect::WorkerPod;
use odradek_crds::template::ServicePod;
use odradek_crds::{Cluster, names};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::ObservedCluster;
use super::pod::CONTAINER;
use super::pod_layout::{DATA_VOLUME, RESERVED_PATHS, RESERVED_VARIABLES, RESERVED_VOLUMES};
use crate::failure::ValidationError;

/// Annotation of a StatefulSet with its additions as JSON, if it has some. They stay while the spec is refused.
pub const ADDITIONS_ANNOTATION: &str = "odradek.dev/pod-additions";

/// Path of the fields in a Cluster.
const PATH: &str = "spec.template.pod";
/// Maximum number of faults in a message.
const MAX_NAMED: usize = 10;

/// What the user adds to the pod of a broker.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PodAdditions {
    /// Holds in addition to the operator's affinity.
    pub affinity: Affinity,
    pub topology_spread_constraints: Vec<TopologySpreadConstraint>,
    /// Its fields replace those of the operator.
    pub security_context: PodSecurityContext,
    /// Variables of the broker's container.
    pub env: Vec<EnvVar>,
    /// Volumes of the pod.
    pub volumes: Vec<Volume>,
    /// Mounts of the broker's container.
    pub volume_mounts: Vec<VolumeMount>,
    /// Containers beside that of the broker.
    pub sidecars: Vec<Container>,
}

/// The additions of all brokers.
#[derive(Clone, Debug)]
pub enum Additions {
    /// Those of the spec.
    Accepted(Box<PodAdditions>),
    /// The spec was refused. These are the current ones, by broker.
    Present(BTreeMap<i32, PodAdditions>),
}

impl Additions {
    /// Validates the spec. The fields depend on each other, so an error refuses all of them.
    pub fn resolve(cluster: &Cluster, observed: &ObservedCluster, errors: &mut Vec<ValidationError>) -> Self {
        match parse(cluster) {
            Ok(additions) => Self::Accepted(Box::new(additions)),
            Err(faults) => {
                errors.push(refusal(faults));
                let present = observed.stateful_sets.iter();
                Self::Present(present.filter_map(|(id, live)| Some((*id, recorded(live)?))).collect())
            }
        }
    }

    /// The additions of a broker. A new broker is like the existing ones. `None` if the spec was refused and there are
    /// no brokers yet.
    pub fn of(&self, broker: i32) -> Option<&PodAdditions> {
        match self {
            Self::Accepted(additions) => Some(additions),
            Self::Present(present) => present.get(&broker).or_else(|| present.values().next()),
        }
    }
}

fn recorded(live: &StatefulSet) -> Option<PodAdditions> {
    match live.annotations().get(ADDITIONS_ANNOTATION) {
        Some(json) => serde_json::from_str(json).ok(),
        None => Some(PodAdditions::default()),
    }
}

/// The additions in the spec.
///
/// # Errors
/// One message for each field that a pod does not have, or that conflicts with what the operator puts into the pod.
pub fn parse(cluster: &Cluster) -> Result<PodAdditions, Vec<String>> {
    let Some(given) = cluster.spec.template.as_ref().and_then(|template| template.pod.as_ref()) else {
        return Ok(PodAdditions::default());
    };
    let mut faults = Faults::default();
    let additions = PodAdditions {
        affinity: faults.optional("affinity", given.affinity.as_ref()),
        topology_spread_constraints: faults.list("topologySpreadConstraints", &given.topology_spread_constraints),
        security_context: faults.optional("securityContext", given.security_context.as_ref()),
        env: faults.list("env", &given.env),
        volumes: faults.list("volumes", &given.volumes),
        volume_mounts: faults.list("volumeMounts", &given.volume_mounts),
        sidecars: faults.list("sidecars", &given.sidecars),
    };
    // Otherwise entries are missing, and more faults would only follow from that.
    if faults.0.is_empty() {
        faults.check_names(cluster, &additions);
        faults.check_mounts(&additions);
        faults.check_sidecars(cluster, &additions);
    }
    if faults.0.is_empty() { Ok(additions) } else { Err(faults.within(PATH)) }
}

/// The additions to the pods of the HTTP service whose field has this path.
pub(super) fn of_service(path: &str, given: &ServicePod) -> Result<PodAdditions, ValidationError> {
    let mut faults = Faults::default();
    let additions = PodAdditions {
        affinity: faults.optional("affinity", given.affinity.as_ref()),
        topology_spread_constraints: faults.list("topologySpreadConstraints", &given.topology_spread_constraints),
        security_context: faults.optional("securityContext", given.security_context.as_ref()),
        ..PodAdditions::default()
    };
    if faults.0.is_empty() { Ok(additions) } else { Err(refusal(faults.within(&format!("{path}.pod")))) }
}

/// The additions to the pods of a Connect.
pub(crate) fn of_workers(given: &WorkerPod) -> Result<PodAdditions, ValidationError> {
    let mut faults = Faults::default();
    let additions = PodAdditions { env: faults.list("env", &given.env), ..of_service("spec.template", &given.common)? };
    for (index, variable) in additions.env.iter().enumerate() {
        faults.refuse_reserved(&format!("env[{index}].name"), &variable.name, &["POD_NAME"]);
    }
    if faults.0.is_empty() { Ok(additions) } else { Err(refusal(faults.within(PATH))) }
}

fn refusal(mut faults: Vec<String>) -> ValidationError {
    faults.truncate(MAX_NAMED);
    ValidationError { reason: "InvalidPodTemplate", message: faults.join("; ") }
}

/// The messages about refused fields.
#[derive(Default)]
struct Faults(Vec<String>);

impl Faults {
    /// The messages, for fields within the one with this path.
    fn within(&self, path: &str) -> Vec<String> {
        self.0.iter().map(|fault| format!("{path}.{fault}")).collect()
    }

    fn refuse(&mut self, field: &str, problem: &str) {
        self.0.push(format!("{field}: {problem}"));
    }

    fn optional<T: DeserializeOwned + Serialize + Default>(&mut self, field: &str, given: Option<&Value>) -> T {
        given.and_then(|given| self.typed(field, given)).unwrap_or_default()
    }

    fn list<T: DeserializeOwned + Serialize>(&mut self, field: &str, given: &[Value]) -> Vec<T> {
        given.iter().enumerate().filter_map(|(index, item)| self.typed(&format!("{field}[{index}]"), item)).collect()
    }

    fn typed<T: DeserializeOwned + Serialize>(&mut self, field: &str, given: &Value) -> Option<T> {
        match T::deserialize(given) {
            Ok(typed) => {
                let known = serde_json::to_value(&typed).expect("Kubernetes objects are plain JSON");
                self.refuse_unknown(field, given, &known);
                Some(typed)
            }
            Err(error) => {
                self.refuse(field, &format!("{error}; write it as in a pod (kubectl explain pod.spec)"));
                None
            }
        }
    }

    /// Refuses the fields that the types of Kubernetes have dropped. A typing error must not go unnoticed.
    fn refuse_unknown(&mut self, field: &str, given: &Value, known: &Value) {
        match given {
            Value::Object(fields) => {
                for (name, value) in fields.iter().filter(|(_, value)| !value.is_null()) {
                    let field = format!("{field}.{name}");
                    match known.get(name) {
                        Some(known) => self.refuse_unknown(&field, value, known),
                        None => self.refuse(&field, "unknown field; correct its name (kubectl explain pod.spec)"),
                    }
                }
            }
            Value::Array(items) => {
                for (index, item) in items.iter().enumerate() {
                    self.refuse_unknown(&format!("{field}[{index}]"), item, &known[index]);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }

    fn refuse_reserved(&mut self, field: &str, name: &str, reserved: &[&str]) {
        if reserved.contains(&name) {
            self.refuse(field, &format!("{name} is reserved; choose a name other than {}", reserved.join(", ")));
        }
    }

    fn check_names(&mut self, cluster: &Cluster, additions: &PodAdditions) {
        for (index, variable) in additions.env.iter().enumerate() {
            self.refuse_reserved(&format!("env[{index}].name"), &variable.name, &RESERVED_VARIABLES);
        }
        for (index, volume) in additions.volumes.iter().enumerate() {
            self.refuse_reserved(&format!("volumes[{index}].name"), &volume.name, &RESERVED_VOLUMES);
            let claim = volume.persistent_volume_claim.as_ref().map(|source| source.claim_name.as_str());
            if let Some(id) = claim.and_then(|claim| names::broker_of_volume_claim(&cluster.name_any(), claim)) {
                let problem = format!(
                    "this is the volume of broker {id}; remove the entry, and let a sidecar mount {DATA_VOLUME} with \
                     readOnly: true"
                );
                self.refuse(&format!("volumes[{index}].persistentVolumeClaim.claimName"), &problem);
            }
        }
    }

    fn check_volume_exists(&mut self, field: &str, mount: &VolumeMount, additions: &PodAdditions) {
        if additions.volumes.iter().all(|volume| volume.name != mount.name) {
            self.refuse(&format!("{field}.name"), &format!("{:?} is not in {PATH}.volumes; add it there", mount.name));
        }
    }

    /// The mounts of the broker's container must not hide its own files.
    fn check_mounts(&mut self, additions: &PodAdditions) {
        let mut used = BTreeSet::new();
        for (index, mount) in additions.volume_mounts.iter().enumerate() {
            let field = format!("volumeMounts[{index}]");
            self.check_volume_exists(&field, mount, additions);
            let path = Path::new(&mount.mount_path);
            let overlaps = |own: &&str| path.starts_with(own) || Path::new(own).starts_with(path);
            let problem = if !path.has_root() || path.components().any(|part| part == Component::ParentDir) {
                "is not an absolute path without ..".to_owned()
            } else if let Some(own) = RESERVED_PATHS.into_iter().find(overlaps) {
                format!("overlaps {own}, which the broker needs")
            } else if !used.insert(path) {
                "is already used by another mount".to_owned()
            } else {
                continue;
            };
            let problem = format!("{:?} {problem}; choose another path, for example below /mnt", mount.mount_path);
            self.refuse(&format!("{field}.mountPath"), &problem);
        }
    }

    fn check_sidecars(&mut self, cluster: &Cluster, additions: &PodAdditions) {
        let listeners = cluster.spec.listeners.iter().map(|listener| listener.port);
        let taken: BTreeSet<i32> = listeners.chain([names::PRIVATE_PORT, names::HTTP_PORT]).collect();
        for (index, sidecar) in additions.sidecars.iter().enumerate() {
            let field = format!("sidecars[{index}]");
            self.refuse_reserved(&format!("{field}.name"), &sidecar.name, &[CONTAINER]);
            if sidecar.image.as_deref().is_none_or(str::is_empty) {
                self.refuse(&format!("{field}.image"), "required");
            }
            let ports = sidecar.ports.iter().flatten().map(|port| port.container_port);
            for port in ports.filter(|port| taken.contains(port)) {
                self.refuse(&format!("{field}.ports"), &format!("the broker listens on {port}; choose another port"));
            }
            for (index, mount) in sidecar.volume_mounts.iter().flatten().enumerate() {
                let field = format!("{field}.volumeMounts[{index}]");
                if mount.name == DATA_VOLUME {
                    if mount.read_only != Some(true) {
                        self.refuse(&field, "only the broker may write to its volume; add readOnly: true");
                    }
                } else if RESERVED_VOLUMES.contains(&mount.name.as_str()) {
                    self.refuse(&field, &format!("only the broker may mount {}; remove the entry", mount.name));
                } else {
                    self.check_volume_exists(&field, mount, additions);
                }
            }
        }
    }
}
