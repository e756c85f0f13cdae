// SPDX-License-Identifier: Apache-2.0
//! Chooses what a history contains besides one Cluster with Topics and Users. Each history gets only a few features (swarm
//! testing): that is cheaper, and the actions of these features meet each other more often.

use std::collections::BTreeSet;

use odradek_harness::Random;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feature {
    Hostile,
    /// The tenant has a Cluster of its own, with the same name.
    SecondCluster,
    /// Two more tenants, whose limits are lower than what they ask for.
    Limits,
    Groups,
    Registry,
    Proxy,
    /// A Connect with Connectors.
    Connect,
    /// That Connect has a real worker instead of `replicas: 0`.
    Worker,
    /// Edits of the listener with passwords.
    Listeners,
    /// Edits during a reconciliation.
    Races,
    Ephemeral,
    Restores,
    CaReplacement,
    /// The Cluster gets tiered storage, whose credentials change. It may also be lost, and restored from its bucket.
    Bucket,
    /// Listeners for people and for pods, with Teams and ServiceAccounts.
    Identities,
    /// A Capture with a real pod, which writes plain files.
    Capture,
    /// A Mirror of a real source.
    Mirror,
}

pub(super) type Features = BTreeSet<Feature>;

/// The features of the first seeds, which `make test-all` runs. Other seeds choose from the same features at random.
pub(super) const FIRST: [&[Feature]; 4] = [
    &[Feature::Registry, Feature::Proxy, Feature::Listeners],
    &[Feature::SecondCluster, Feature::Races, Feature::Restores],
    &[Feature::Connect, Feature::Worker, Feature::Groups],
    &[Feature::Limits, Feature::Ephemeral, Feature::CaReplacement],
];

/// Odd seeds have the hostile tenant. Every tenth odd seed and every tenth even seed has a real worker. Every fifth seed
/// has a bucket. Half of the odd seeds and half of the even seeds have identities. Every third seed without a bucket has a Capture,
/// and most seeds of another third have a Mirror.
pub(super) fn choose(seed: u64, random: &mut Random) -> Features {
    let mut features: Features = match FIRST.get(seed as usize) {
        Some(features) => features.iter().copied().collect(),
        None => FIRST.concat().into_iter().filter(|_| random.between(0, 5) == 0).collect(),
    };
    features.remove(&Feature::Worker);
    if [2, 13].contains(&(seed % 20)) {
        features.extend([Feature::Connect, Feature::Worker]);
        // These would start several more JVMs, and each start costs as much as a whole history.
        features.retain(|feature| ![Feature::Listeners, Feature::Ephemeral, Feature::Restores].contains(feature));
    }
    if features.contains(&Feature::Ephemeral) {
        // A registry that has lost its topic refuses writes until a person restores the records.
        features.remove(&Feature::Registry);
    }
    features.extend((seed % 5 == 1).then_some(Feature::Bucket));
    features.extend((seed % 4 < 2).then_some(Feature::Identities));
    // A restore from the bucket loses the newest records, which the checks of the files do not expect.
    features.extend((seed.is_multiple_of(3) && !features.contains(&Feature::Bucket)).then_some(Feature::Capture));
    // The checks of the Mirror do not expect a loss of the Cluster's data, which the first seeds never have with a bucket.
    let loses_data =
        features.contains(&Feature::Ephemeral) || (features.contains(&Feature::Bucket) && seed >= FIRST.len() as u64);
    features.extend((seed % 3 == 1 && !loses_data).then_some(Feature::Mirror));
    features.extend((seed % 2 == 1).then_some(Feature::Hostile));
    features
}
