// SPDX-License-Identifier: Apache-2.0
//! Tells which of the backups in a store belong to a name, and which of them a later one has replaced.
//!
//! Each restore gives a cluster a new id, and with it a new prefix. So the backups of one name form a line, of which only the last
//! one is current. The clocks of two clusters need not agree, so no time decides anything here.

use odradek_model::ClusterId;

/// Maximum length of a cluster's name in bytes. A namespace and the name of a Cluster need 96.
pub const MAX_CLUSTER_NAME_BYTES: usize = 255;

/// What the snapshots of a cluster with a name say about its place among the other backups of that name.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Lineage {
    /// The name that outlives the cluster id, such as `NAMESPACE/NAME` of a Cluster. At most [`MAX_CLUSTER_NAME_BYTES`].
    pub name: String,
    /// The cluster from which this one was restored, and the number of its newest snapshot at that time.
    pub source: Option<(ClusterId, u64)>,
    /// Whether the snapshot is the plan of a restore. It precedes the first client, so it contains nothing that its source lacks.
    pub is_plan: bool,
}

/// The backup of one cluster id.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct NamedBackup {
    /// The cluster that has written the backup.
    pub cluster: ClusterId,
    /// The number of its newest snapshot.
    pub newest_snapshot: u64,
    /// The lineage in that snapshot.
    pub lineage: Lineage,
}

impl NamedBackup {
    /// Whether this backup is only the plan of an unfinished restore, or another one among `all` continues it.
    ///
    /// A backup that has grown since the other cluster was restored from it is not replaced. Both clusters have then run at the same
    /// time, as in a drill, and only a person knows which of them matters.
    pub fn is_outdated(&self, all: &[Self]) -> bool {
        let continues = |other: &Lineage| {
            let is_source = |(id, newest): &(ClusterId, u64)| *id == self.cluster && self.newest_snapshot <= *newest;
            !other.is_plan && other.name == self.lineage.name && other.source.as_ref().is_some_and(is_source)
        };
        self.lineage.is_plan || all.iter().any(|other| continues(&other.lineage))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn backup(cluster: &str, newest_snapshot: u64, name: &str, source: Option<(&str, u64)>) -> NamedBackup {
        let id = |text| ClusterId::new(text).unwrap();
        let source = source.map(|(cluster, number)| (id(cluster), number));
        let lineage = Lineage { name: name.to_owned(), source, is_plan: cluster == "plan" };
        NamedBackup { cluster: id(cluster), newest_snapshot, lineage }
    }

    #[test]
    fn only_the_end_of_a_line_is_current() {
        let first = backup("a", 9, "shop", None);
        for (others, current) in [
            (vec![backup("b", 2, "shop", Some(("a", 9))), backup("c", 2, "shop", Some(("b", 2)))], vec!["c"]),
            (vec![backup("plan", 1, "shop", Some(("a", 9)))], vec!["a"]),
            (vec![backup("unrelated", 20, "shop", None)], vec!["a", "unrelated"]),
            (vec![backup("beside", 2, "shop", Some(("a", 8)))], vec!["a", "beside"]),
            (vec![backup("copy", 2, "drill", Some(("a", 9)))], vec!["a", "copy"]),
            (vec![backup("b", 2, "shop", Some(("a", 9))), backup("c", 2, "shop", Some(("a", 9)))], vec!["b", "c"]),
        ] {
            let all = [vec![first.clone()], others].concat();
            let found = all.iter().filter(|backup| !backup.is_outdated(&all)).map(|backup| backup.cluster.as_str());
            assert_eq!(found.collect::<Vec<_>>(), current);
        }
    }
}
