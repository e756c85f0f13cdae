// SPDX-License-Identifier: Apache-2.0
//! Names of resources on Kubernetes.

use std::fmt::Write as _;

use odradek_crds::cluster::MAX_CLUSTER_NAME_LENGTH;
use odradek_crds::connect::MAX_CONNECT_NAME_LENGTH;
use sha2::{Digest as _, Sha256};

/// Maximum length of a resource's name (RFC 1123 subdomain).
pub const MAX_NAME_LENGTH: usize = 253;
/// Maximum length of a namespace's name (RFC 1123 label).
const MAX_LABEL_LENGTH: usize = 63;
/// Bytes of the hash in a derived name. Two of 1,000 names that differ only in replaced characters have the same hash
/// with a probability below one in a million.
const HASH_BYTES: usize = 5;

/// Whether Kubernetes accepts the name for a Topic, a User or a Secret.
pub fn is_name(name: &str) -> bool {
    name.len() <= MAX_NAME_LENGTH && name.split('.').all(is_label)
}

/// Whether Kubernetes accepts the name for a namespace.
pub fn is_namespace(name: &str) -> bool {
    name.len() <= MAX_LABEL_LENGTH && is_label(name)
}

/// Whether a Cluster can have the name.
pub fn is_cluster_name(name: &str) -> bool {
    name.len() <= MAX_CLUSTER_NAME_LENGTH
        && is_label(name)
        && name.starts_with(|first: char| first.is_ascii_lowercase())
}

/// Whether Kubernetes accepts the key for a label or an annotation.
pub(crate) fn is_label_key(key: &str) -> bool {
    let (prefix, name) = key.split_once('/').map_or((None, key), |(prefix, name)| (Some(prefix), name));
    prefix.is_none_or(is_name) && !name.is_empty() && is_label_value(name)
}

/// Whether Kubernetes accepts the value for a label.
pub(crate) fn is_label_value(value: &str) -> bool {
    value.len() <= MAX_LABEL_LENGTH && has_key_characters(value) && value.trim_matches(['-', '_', '.']) == value
}

/// Whether Kubernetes accepts the key for an entry of a Secret.
pub(crate) fn is_secret_key(key: &str) -> bool {
    (1..=MAX_NAME_LENGTH).contains(&key.len()) && has_key_characters(key)
}

fn has_key_characters(text: &str) -> bool {
    text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte))
}

fn is_label(part: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    !part.is_empty() && part.bytes().all(is_allowed) && !part.starts_with('-') && !part.ends_with('-')
}

/// The name if Kubernetes accepts it. Otherwise a similar one that ends with a hash of it, so that `a_b` and `A_B` get
/// different names.
pub fn resource_name(name: &str) -> String {
    if is_name(name) { name.to_owned() } else { derived(name, MAX_NAME_LENGTH) }
}

/// As [`resource_name`], for a Cluster.
pub fn cluster_name(name: &str) -> String {
    if is_cluster_name(name) { name.to_owned() } else { derived(name, MAX_CLUSTER_NAME_LENGTH) }
}

/// As [`resource_name`], for a Connect.
pub(crate) fn connect_name(name: &str) -> String {
    let is_valid = is_label(name) && name.starts_with(|first: char| first.is_ascii_lowercase());
    if is_valid && name.len() <= MAX_CONNECT_NAME_LENGTH {
        name.to_owned()
    } else {
        derived(name, MAX_CONNECT_NAME_LENGTH)
    }
}

fn derived(name: &str, length_max: usize) -> String {
    let lower = name.to_ascii_lowercase();
    let words = lower.split(|character: char| !character.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut derived = words.collect::<Vec<_>>().join("-");
    if !derived.starts_with(|first: char| first.is_ascii_lowercase()) {
        derived.insert_str(0, "kafka-");
    }
    derived.truncate(length_max - 1 - 2 * HASH_BYTES);
    let mut derived = format!("{}-", derived.trim_end_matches('-'));
    for byte in &Sha256::digest(name)[..HASH_BYTES] {
        let _ = write!(derived, "{byte:02x}");
    }
    derived
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn valid_names_stay_and_others_get_valid_and_different_ones() {
        assert_eq!((resource_name("orders.v1").as_str(), cluster_name("shop").as_str()), ("orders.v1", "shop"));
        let long = "a".repeat(300);
        let given = ["a_b", "A_B", "a..b", "-a", "_", "", "größe", "1_", &long, &format!("{long}b")];
        let names: BTreeSet<String> = given.iter().map(|name| resource_name(name)).collect();
        assert!(names.len() == given.len() && names.iter().all(|name| is_name(name)), "{names:?}");
        for name in given.into_iter().chain(["1st", "a.b"]) {
            assert!(is_cluster_name(&cluster_name(name)), "{name}");
        }
    }
}
