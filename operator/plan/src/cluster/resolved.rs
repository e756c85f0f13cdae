// SPDX-License-Identifier: Apache-2.0
//! The values that validation resolves for one broker, such as its image and storage. Must not import the module of any
//! reconciliation phase.

use std::collections::{BTreeMap, BTreeSet};

use odradek_crds::backup::{RestoreFrom, RestorePolicy};
use odradek_crds::cluster::ListenerAddress;
use serde::{Deserialize, Serialize};

use crate::failure::PhaseFailure;

/// Validated storage.
#[derive(Clone, Debug, PartialEq)]
pub enum Storage {
    /// A PersistentVolumeClaim for each broker, which outlives the pod and the Cluster.
    PersistentClaim {
        /// Size in the spec.
        size: String,
        /// Size of a new volume: that in the spec, or with `autoGrow` that of the largest volume.
        size_of_new: String,
        /// StorageClass; `None` for the default one.
        class: Option<String>,
    },
    /// An emptyDir.
    Ephemeral {
        /// Size limit.
        size: Option<String>,
    },
}

/// The image of a broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Image {
    /// Name and tag.
    pub name: String,
    /// The field that determined it.
    pub source: String,
    pub pull_policy: String,
}

/// What `spec.backup` and `spec.restoreFrom` mean for a Cluster in its current state.
#[derive(Clone, Debug)]
pub struct Restore {
    /// What the brokers have to restore; `None` if they can start empty without a look at the bucket.
    pub source: Option<RestoreSource>,
    /// Whether the Cluster takes over the Secrets of a former Cluster with its name, although they carry another cluster id.
    pub takes_over_secrets: bool,
    /// Whether the spec says how a Cluster without volumes begins. Otherwise the restored key of a CA waits for its volumes.
    pub is_decided: bool,
}

/// The values of a restore that a broker's configuration file and pod depend on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreSource {
    /// The field of the spec, with the inherited endpoint and region. It names a Secret only if that needs its own mount.
    pub from: RestoreFrom,
    /// What to do with the backup of the Cluster's own name; `None` if the spec has `restoreFrom`.
    pub policy: Option<RestorePolicy>,
    /// `spec.backup.ignore`.
    pub ignored: Vec<String>,
    /// The hash by which the brokers later report that they have carried out this `restoreFrom`.
    pub request: Option<String>,
    /// Number of brokers that the restore waits for before it places the replicas.
    pub brokers: i32,
}

/// A broker with the values that its objects need. A refused field of the spec keeps its present value.
#[derive(Clone, Debug)]
pub struct Broker {
    /// Broker id.
    pub id: i32,
    pub zone: Option<String>,
    /// Hash of the pod template in its existing StatefulSet.
    pub present_spec_hash: Option<String>,
    /// The restore for which its existing StatefulSet was built, if the cluster no longer needs that restore.
    pub former_restore: Option<RestoreSource>,
    /// Version of the image that it has now, or gets first.
    pub version: Option<String>,
    /// The image; `None` if the version was refused and no broker has one yet, or if the spec lacks the bucket of the
    /// volumes. The broker's ConfigMap and StatefulSet are then neither created nor changed.
    pub image: Option<Image>,
    /// Kafka's broker settings in its configuration file: those that need a restart.
    pub config: BTreeMap<String, String>,
    /// Size to request for the volume: the larger one of the spec and the existing claim.
    pub volume_size: Option<String>,
    /// The class in the spec when its volume was created; empty for the default one.
    pub requested_class: String,
    /// The class and the access modes of its existing volume.
    pub volume_kind: Option<(Option<String>, Option<Vec<String>>)>,
    /// The value of [`odradek_crds::names::BUCKET_ANNOTATION`].
    pub bucket: Option<String>,
    /// A problem with the volume. Until it is fixed, the broker is neither started nor restarted.
    pub volume_fault: Option<PhaseFailure>,
    /// The value of [`odradek_crds::names::CLAIM_UID_ANNOTATION`].
    pub replacement_claim: Option<String>,
    /// The value of [`odradek_crds::names::CREATED_BY_ANNOTATION`]; `None` if the Cluster has not created the claim.
    pub claim_created_by: Option<String>,
    /// The last requests to give up its volume that have had their effect ([`super::volume::with_request`]).
    pub released: Option<String>,
    /// The same, and the request with which its missing volume is given up now. It has had its effect once the new claim exists.
    pub releasing: Option<String>,
    /// Whether to scale the StatefulSet to zero: the volume has a problem, and no scheduled pod uses it.
    pub held_back: bool,
    /// What it advertises to clients outside of Kubernetes, by listener, as far as it is known.
    pub advertised: BTreeMap<String, ListenerAddress>,
    /// Names and IP addresses outside of Kubernetes that its certificate needs.
    pub external_hosts: BTreeSet<String>,
}
