// SPDX-License-Identifier: Apache-2.0
//! The addresses at which browsers reach the console, and the path of each cluster below them.
use std::collections::BTreeSet;

use odradek_service::PublicUrl;

use crate::base_path::{BasePath, is_segment};
use crate::limits::MAX_CLUSTERS;

/// The longest name of a cluster: the length of a label in DNS, and so of most names on Kubernetes.
const MAX_NAME_BYTES: usize = 63;

/// Where a console is served. The default is the root of a loopback address.
#[derive(Clone, Debug, Default)]
pub struct Site {
    /// Origins that browsers use besides loopback. Requests for any other host are refused.
    pub public_urls: Vec<PublicUrl>,
    /// The path below which all pages are served, on each of these hosts.
    pub base_path: BasePath,
}

impl Site {
    /// The path of the pages of one of several clusters. `name` must have passed [`check_cluster_names`].
    pub(crate) fn cluster_path(&self, name: &str) -> BasePath {
        self.base_path.join("clusters").join(name)
    }
}

/// Checks the names of the clusters of one console. They appear in URLs and in the names of cookies.
///
/// # Errors
/// Returns a message if there are no names or too many, or if a name is invalid or repeated.
pub fn check_cluster_names(names: &[String]) -> Result<(), String> {
    if !(1..=MAX_CLUSTERS).contains(&names.len()) {
        return Err(format!("a console serves 1 to {MAX_CLUSTERS} clusters, not {}", names.len()));
    }
    let mut seen = BTreeSet::new();
    for name in names {
        if !is_segment(name) || name.len() > MAX_NAME_BYTES {
            return Err(format!(
                "{name:?} cannot be the name of a cluster; use up to {MAX_NAME_BYTES} letters, digits, '.', '_' and \
                 '-', and begin with a letter or a digit"
            ));
        }
        if !seen.insert(name) {
            return Err(format!("two clusters have the name {name}"));
        }
    }
    Ok(())
}

/// Where the pages of one cluster are served.
#[derive(Clone, Debug, Default)]
pub(crate) struct Place {
    pub(crate) site: Site,
    /// `None` in a console that was started for a single cluster.
    pub(crate) name: Option<String>,
    /// The names of all clusters of the console. Empty if it was started for a single one.
    pub(crate) names: Vec<String>,
}

impl Place {
    /// The path that precedes each URL of the cluster's pages.
    pub(crate) fn path(&self) -> BasePath {
        self.name.as_ref().map_or_else(|| self.site.base_path.clone(), |name| self.site.cluster_path(name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cluster_needs_a_plain_name_of_its_own() {
        let check =
            |names: &[&str]| check_cluster_names(&names.iter().map(|name| (*name).to_owned()).collect::<Vec<_>>());
        assert_eq!(check(&["production", "eu-1.test"]), Ok(()));
        for wrong in [&[][..], &[""], &[".."], &["a/b"], &["a=b"], &["a", "b", "a"], &[&"a".repeat(64)]] {
            assert!(check(wrong).is_err(), "{wrong:?}");
        }
        assert!(check_cluster_names(&(0..=MAX_CLUSTERS).map(|number| number.to_string()).collect::<Vec<_>>()).is_err());
    }
}
