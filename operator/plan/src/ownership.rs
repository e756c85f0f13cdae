// SPDX-License-Identifier: Apache-2.0
//! Checks whether an existing object belongs to a resource, so that the operator never changes an object of another
//! owner. Does no I/O.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube_core::{Resource, ResourceExt};
use odradek_crds::names;
use thiserror::Error;

/// How to recognize an object that belongs to a resource.
#[derive(Clone, Debug)]
pub enum Ownership {
    /// By its controller reference.
    Controlled(OwnerReference),
    /// By its annotation with the Kafka cluster id, for objects that outlive the resource.
    ClusterId(String),
    /// By its controller reference, or, without one, by its annotation with the Kafka cluster id. Backups restore objects
    /// without references, and brokers create a deleted Lease without one.
    ControlledOrClusterId(OwnerReference, String),
    /// By its controller reference, or, without one, by the operator's labels, of which this one has the owner's name.
    ControlledOrLabelled(OwnerReference, &'static str),
}

impl Ownership {
    /// Whether the object looks like one of the operator that has lost its controller reference.
    pub fn is_restored(&self, live: &impl Resource) -> bool {
        let has = |label: &str, value: &str| live.labels().get(label).is_some_and(|found| found == value);
        match self {
            Self::Controlled(_) | Self::ClusterId(_) => false,
            Self::ControlledOrClusterId(..) => is_orphan(live),
            Self::ControlledOrLabelled(owner, label) => {
                controller(live).is_none()
                    && has(label, &owner.name)
                    && has("app.kubernetes.io/managed-by", crate::OPERATOR)
            }
        }
    }
}

/// Why an existing object must not be used.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum OwnershipError {
    /// The object belongs to another owner.
    #[error("{kind} {name} exists and {reason}")]
    NameTaken {
        /// Kind of the object.
        kind: String,
        /// Name of the object.
        name: String,
        /// Description of the owner.
        reason: String,
    },
    /// The object is being deleted, or belongs to a deleted resource with the same name.
    #[error("{kind} {name} of a deleted resource with this name is still being deleted")]
    Deleting {
        /// Kind of the object.
        kind: String,
        /// Name of the object.
        name: String,
    },
}

/// Whether a person has confirmed that the resource may take over its connector.
pub(crate) fn may_take_over(resource: &impl Resource) -> bool {
    resource.annotations().get(names::TAKE_OVER_ANNOTATION).is_some_and(|value| value == "true")
}

/// Whether the owner with this uid controls the object.
pub fn is_controlled_by(object: &impl Resource, owner: Option<&str>) -> bool {
    controller(object).is_some_and(|reference| Some(reference.uid.as_str()) == owner)
}

/// Whether the object has no controller, but names a Kafka cluster. The Cluster with that id takes it over.
pub fn is_orphan(object: &impl Resource) -> bool {
    controller(object).is_none() && object.annotations().contains_key(names::CLUSTER_ID_ANNOTATION)
}

fn controller(object: &impl Resource) -> Option<&OwnerReference> {
    object.owner_references().iter().find(|reference| reference.controller == Some(true))
}

/// Checks the owner of an existing object.
///
/// # Errors
/// Returns [`OwnershipError::NameTaken`] if the object does not belong to this owner, and [`OwnershipError::Deleting`]
/// if it is being deleted or belongs to an earlier owner of the same name.
pub fn check_owner<K>(live: &K, ownership: &Ownership) -> Result<(), OwnershipError>
where
    K: Resource<DynamicType = ()>,
{
    let (kind, name, metadata) = (K::kind(&()).into_owned(), live.name_any(), live.meta());
    let controller = controller(live);
    let by_controller = |owner: &OwnerReference| match controller {
        Some(found) if found.uid == owner.uid => Ok(None),
        Some(found) if found.kind == owner.kind && found.name == owner.name => {
            Err(OwnershipError::Deleting { kind: kind.clone(), name: name.clone() })
        }
        Some(found) => Ok(Some(format!("is controlled by {} {}", found.kind, found.name))),
        None => Ok(Some("has no controller".to_owned())),
    };
    let by_cluster_id = |id: &String| match live.annotations().get(names::CLUSTER_ID_ANNOTATION) {
        Some(found) if found == id => None,
        Some(found) => Some(format!("belongs to the Kafka cluster {found}, not to {id}")),
        None => Some(format!("has no annotation {}", names::CLUSTER_ID_ANNOTATION)),
    };
    let foreign_because = match ownership {
        Ownership::ControlledOrLabelled(..) if ownership.is_restored(live) => None,
        Ownership::Controlled(owner) | Ownership::ControlledOrLabelled(owner, _) => by_controller(owner)?,
        // Without an id it is not one of ours that has lost its owner.
        Ownership::ControlledOrClusterId(owner, _) if !is_orphan(live) => by_controller(owner)?,
        Ownership::ClusterId(id) | Ownership::ControlledOrClusterId(_, id) => by_cluster_id(id),
    };
    match foreign_because {
        Some(reason) => Err(OwnershipError::NameTaken { kind, name, reason }),
        None if metadata.deletion_timestamp.is_some() => Err(OwnershipError::Deleting { kind, name }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::ConfigMap;
    use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time};
    use k8s_openapi::jiff::Timestamp;

    fn owner(uid: &str) -> OwnerReference {
        OwnerReference {
            api_version: "odradek.dev/v1alpha1".into(),
            kind: "Cluster".into(),
            name: "events".into(),
            uid: uid.into(),
            controller: Some(true),
            ..OwnerReference::default()
        }
    }

    fn object(metadata: ObjectMeta) -> ConfigMap {
        ConfigMap { metadata, ..ConfigMap::default() }
    }

    fn owned_by(owner: OwnerReference) -> ConfigMap {
        object(ObjectMeta { owner_references: Some(vec![owner]), ..ObjectMeta::default() })
    }

    #[test]
    fn ownership_needs_a_matching_controller_reference() {
        let ours = Ownership::Controlled(owner("new"));
        assert_eq!(check_owner(&owned_by(owner("new")), &ours), Ok(()));
        assert!(matches!(check_owner(&owned_by(owner("old")), &ours), Err(OwnershipError::Deleting { .. })));
        let stranger = OwnerReference { kind: "Redis".into(), ..owner("other") };
        let merely_listed = OwnerReference { controller: None, ..owner("new") };
        for foreign in [owned_by(stranger), owned_by(merely_listed), ConfigMap::default()] {
            assert!(matches!(check_owner(&foreign, &ours), Err(OwnershipError::NameTaken { .. })), "{foreign:?}");
        }
    }

    #[test]
    fn a_volume_belongs_to_the_cluster_with_its_cluster_id() {
        let ours = Ownership::ClusterId("abc".into());
        let with = |id: &str| {
            let annotations = [(names::CLUSTER_ID_ANNOTATION.to_owned(), id.to_owned())].into();
            object(ObjectMeta { annotations: Some(annotations), ..ObjectMeta::default() })
        };
        assert_eq!(check_owner(&with("abc"), &ours), Ok(()));
        for foreign in [with("xyz"), ConfigMap::default()] {
            assert!(matches!(check_owner(&foreign, &ours), Err(OwnershipError::NameTaken { .. })), "{foreign:?}");
        }
    }

    #[test]
    fn an_object_without_a_controller_is_recognized_by_its_cluster_id() {
        let ours = Ownership::ControlledOrClusterId(owner("new"), "abc".into());
        let with = |id: &str, owner_references| {
            let annotations = Some([(names::CLUSTER_ID_ANNOTATION.to_owned(), id.to_owned())].into());
            object(ObjectMeta { annotations, owner_references, ..ObjectMeta::default() })
        };
        assert_eq!(check_owner(&with("abc", None), &ours), Ok(()));
        assert_eq!(check_owner(&with("xyz", Some(vec![owner("new")])), &ours), Ok(()), "the id is outdated");
        let stranger = OwnerReference { kind: "Redis".into(), ..owner("other") };
        for foreign in [with("xyz", None), with("abc", Some(vec![stranger])), ConfigMap::default()] {
            assert!(matches!(check_owner(&foreign, &ours), Err(OwnershipError::NameTaken { .. })), "{foreign:?}");
        }
    }

    #[test]
    fn an_object_that_is_being_deleted_is_not_usable() {
        let mut terminating = owned_by(owner("new"));
        terminating.metadata.deletion_timestamp = Some(Time(Timestamp::UNIX_EPOCH));
        let checked = check_owner(&terminating, &Ownership::Controlled(owner("new")));
        assert!(matches!(checked, Err(OwnershipError::Deleting { .. })));
    }
}
