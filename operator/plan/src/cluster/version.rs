// SPDX-License-Identifier: Apache-2.0
//! Decides which version the brokers of a Cluster run. Does no I/O.
//!
//! An operator supports all patch releases of its own minor version and of the previous one. Brokers of successive
//! minor versions work together, so a Cluster is upgraded through every minor version in turn. The pod template for a
//! given version is fixed, so updating the operator restarts no broker.

use kube_core::ResourceExt;
use odradek_crds::{Cluster, names};

use super::ObservedCluster;
use crate::failure::ValidationError;

/// The highest feature level that brokers support, by the first minor version that has it.
const FEATURE_LEVELS: [([u64; 2], i32); 1] = [([0, 1], 1)];

/// The version of a Cluster's brokers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetVersion {
    /// The version; that of the existing brokers, or else the newest one, if the spec has none.
    pub version: String,
    /// Why existing brokers must not change to it, and new ones must not start.
    pub refusal: Option<ValidationError>,
    /// The newest version, if it is a later one.
    pub newer: Option<String>,
}

/// Determines the version. `newest` is that of the operator. An image of the user may have any version.
pub fn target(cluster: &Cluster, observed: &ObservedCluster, newest: &str) -> TargetVersion {
    let present = || {
        let stateful_sets = observed.stateful_sets.values().map(ResourceExt::annotations);
        let claims = observed.volume_claims.values().map(ResourceExt::annotations);
        let known = |annotations: &std::collections::BTreeMap<String, String>| {
            annotations.get(names::VERSION_ANNOTATION).cloned()
        };
        let mut of_brokers: Vec<String> = stateful_sets.filter_map(known).collect();
        if of_brokers.is_empty() {
            of_brokers.extend(claims.filter_map(known));
        }
        of_brokers
    };
    let version = cluster.spec.version.clone();
    let version = version.or_else(|| present().into_iter().max_by_key(|found| order(found)));
    let version = version.unwrap_or_else(|| newest.to_owned());
    let status = cluster.status.as_ref();
    let reported = status.and_then(|status| status.version.clone());
    let running = reported.into_iter().chain(present()).min_by_key(|found| order(found));
    let has_image = cluster.spec.image.as_ref().is_some_and(|image| !image.is_empty());
    let level = status.and_then(|status| status.feature_level);
    let refusal = if has_image { None } else { refusal(&version, running.as_deref(), level, newest) };
    let newer = (order(&version) < order(newest)).then(|| newest.to_owned());
    TargetVersion { version, refusal, newer }
}

fn refusal(wanted: &str, running: Option<&str>, level: Option<i32>, newest: &str) -> Option<ValidationError> {
    let refuse = |reason, message| Some(ValidationError { reason, message });
    let (Some([major, minor]), Some(own)) = (minor_of(wanted), minor_of(newest)) else {
        return refuse("UnknownVersion", format!("spec.version: {wanted:?} is not a version number such as {newest}"));
    };
    let supported = supported_minors(own);
    if [major, minor] > own {
        return refuse(
            "UnknownVersion",
            format!(
                "spec.version: {wanted:?} is unknown to this operator; use a version of {}, update the operator, or set \
                 spec.image",
                listed(&supported)
            ),
        );
    }
    if !supported.contains(&[major, minor]) {
        return refuse(
            "UnsupportedVersion",
            format!(
                "spec.version: this operator does not support {wanted:?} any more, and leaves the brokers as they are; use \
                 a version of {}",
                listed(&supported[..1])
            ),
        );
    }
    if let Some([from_major, from_minor]) = running.and_then(minor_of)
        && major == from_major
        && minor > from_minor + 1
    {
        return refuse(
            "SkippedVersion",
            format!(
                "spec.version: the brokers run {}, and no minor version can be skipped; use a version of \
                 {from_major}.{} first",
                running.unwrap_or_default(),
                from_minor + 1
            ),
        );
    }
    let known = supported_level([major, minor]);
    let level = level.filter(|level| *level > known)?;
    refuse(
        "FeatureLevelTooHigh",
        format!(
            "spec.version: {wanted:?} supports feature levels up to {known}, and the cluster has level {level}, which \
             cannot be lowered; use a later version"
        ),
    )
}

/// The minor versions that an operator supports, the earlier one first.
fn supported_minors(own: [u64; 2]) -> Vec<[u64; 2]> {
    let [major, minor] = own;
    let previous = minor.checked_sub(1).map(|previous| [major, previous]);
    previous.into_iter().chain([own]).collect()
}

fn listed(minors: &[[u64; 2]]) -> String {
    minors.iter().map(|[major, minor]| format!("{major}.{minor}")).collect::<Vec<_>>().join(" or ")
}

fn supported_level(minor: [u64; 2]) -> i32 {
    FEATURE_LEVELS.iter().rev().find(|(first, _)| *first <= minor).map_or(0, |(_, level)| *level)
}

fn minor_of(version: &str) -> Option<[u64; 2]> {
    let [major, minor, _] = numbers(version)?;
    Some([major, minor])
}

fn numbers(version: &str) -> Option<[u64; 3]> {
    let release = version.split('-').next()?;
    let parsed: Option<Vec<u64>> = release.split('.').map(|number| number.parse().ok()).collect();
    parsed?.try_into().ok()
}

/// The order of versions. A pre-release comes before its release, and a text that is no version before all others.
pub fn order(version: &str) -> impl Ord + use<> {
    (numbers(version), !version.contains('-'), version.to_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn refused(wanted: &str, running: &str, level: i32, newest: &str) -> Option<&'static str> {
        refusal(wanted, Some(running), Some(level), newest).map(|refusal| refusal.reason)
    }

    #[test]
    fn all_patches_of_the_last_two_minor_versions_are_supported() {
        for version in ["0.4.0", "0.4.17", "0.3.0", "0.3.2-rc.1"] {
            assert_eq!(refused(version, "0.3.5", 1, "0.4.1"), None, "{version}");
        }
        for (version, reason) in [
            ("0.5.0", "UnknownVersion"),
            ("1.0.0", "UnknownVersion"),
            ("latest", "UnknownVersion"),
            ("0.2.9", "UnsupportedVersion"),
        ] {
            assert_eq!(refused(version, "0.3.5", 1, "0.4.1"), Some(reason), "{version}");
        }
        let message = refusal("0.2.9", Some("0.2.9"), None, "0.4.1").unwrap().message;
        assert!(message.ends_with("use a version of 0.3"), "{message}");
    }

    #[test]
    fn no_minor_version_is_skipped_and_no_feature_level_is_lowered() {
        assert_eq!(refused("0.4.0", "0.2.9", 1, "0.4.1"), Some("SkippedVersion"));
        assert_eq!(refused("0.3.0", "0.2.9", 1, "0.4.1"), None);
        assert_eq!(refused("0.3.0", "0.4.0", 1, "0.4.1"), None, "a way back");
        assert_eq!(refused("0.3.0", "0.4.0", 2, "0.4.1"), Some("FeatureLevelTooHigh"));
    }

    fn cluster(version: Option<&str>) -> Cluster {
        serde_json::from_value(json!({
            "apiVersion": "odradek.dev/v1alpha1", "kind": "Cluster", "metadata": {"name": "c"},
            "spec": {"version": version, "replicas": 1, "listeners": [], "storage": {"type": "ephemeral"}},
        }))
        .unwrap()
    }

    #[test]
    fn without_a_version_a_new_cluster_gets_the_newest_one_and_keeps_it() {
        let mut observed = ObservedCluster::default();
        assert_eq!(target(&cluster(None), &observed, "0.3.0").version, "0.3.0");
        let annotated = json!({"metadata": {"annotations": {"odradek.dev/version": "0.3.0"}}});
        observed.stateful_sets.insert(0, serde_json::from_value(annotated.clone()).unwrap());
        let kept = target(&cluster(None), &observed, "0.4.0");
        assert_eq!((kept.version.as_str(), kept.refusal, kept.newer.as_deref()), ("0.3.0", None, Some("0.4.0")));
        // The volumes of a deleted Cluster remember it too.
        let volume_claims = [(0, serde_json::from_value(annotated).unwrap())].into();
        let deleted = ObservedCluster { volume_claims, ..ObservedCluster::default() };
        assert_eq!(target(&cluster(None), &deleted, "0.4.0").version, "0.3.0");
        assert_eq!(target(&cluster(Some("0.5.0")), &deleted, "0.5.0").refusal.unwrap().reason, "SkippedVersion");
    }

    #[test]
    fn versions_are_ordered_by_their_numbers() {
        let ordered = ["nightly", "0.1.9", "0.1.10-rc.1", "0.1.10", "0.2.0"];
        assert!(ordered.is_sorted_by_key(|version| order(version)));
    }

    #[test]
    fn the_feature_level_of_this_version_is_known() {
        let own = minor_of(env!("CARGO_PKG_VERSION")).unwrap();
        assert_eq!(u32::try_from(supported_level(own)), Ok(odradek_metadata::SUPPORTED_FEATURE_LEVEL));
    }
}
