// SPDX-License-Identifier: Apache-2.0
//! The command `odradek-broker recover`. It checks a request to exclude voters against the state of the broker, shows
//! the consequences, and writes the request into the data directory.
//!
//! The command changes nothing else, so it can be used while the broker is running.
use std::collections::BTreeSet;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use odradek_disk::{Disk, DiskError, RealDisk};
use odradek_metadata::{MetadataLogError, read_promise};
use odradek_model::{BrokerId, ControllerEpoch, Voter};
use odradek_quorum::quorum::{VoterSet, VoterSets};
use odradek_quorum::{DataFolder, DataFolderError, Identity, LeaseError, LeaseView};

use crate::config::Config;
use crate::coordination;
use crate::storage::METADATA_FOLDER;
use crate::voter_exclusion::VoterExclusion;

/// Why voters cannot be excluded.
#[derive(Debug, thiserror::Error)]
pub enum VoterExclusionError {
    /// The data folder belongs to another broker or cluster, or cannot be read.
    #[error(transparent)]
    Folder(#[from] DataFolderError),
    /// An I/O error.
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// The broker's promise file cannot be read.
    #[error(transparent)]
    Metadata(#[from] MetadataLogError),
    /// The Lease cannot be read or belongs to another cluster, so it is unknown whether recovery is needed.
    #[error("cannot read the controller Lease: {0}")]
    Lease(LeaseError),
    /// A file or argument has an invalid format.
    #[error("{what}: {problem}")]
    Unreadable {
        /// The file or the argument.
        what: String,
        /// The parse error.
        problem: String,
    },
    /// The data folder has never been used.
    #[error("the data folder {} is empty: this broker knows no voters", .0.display())]
    Empty(PathBuf),
    /// The Lease is intact.
    #[error(
        "no recovery needed: the controller Lease is intact (epoch {epoch}, voters {voters}). If too many of these \
         voters are permanently lost to elect a controller, delete the Lease while no broker is controller, and run \
         this command again"
    )]
    NotNeeded {
        /// The Lease's epoch.
        epoch: ControllerEpoch,
        /// The Lease's voters.
        voters: VoterList,
    },
    /// At least this broker has to remain.
    #[error("cannot exclude {0}: it is this broker")]
    Itself(Voter),
}

/// Formats voters as a comma-separated list.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VoterList(pub BTreeSet<Voter>);

impl fmt::Display for VoterList {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(if names.is_empty() { "none" } else { "" })?;
        f.write_str(&names.join(", "))
    }
}

fn unreadable(what: &str, problem: &dyn fmt::Display) -> VoterExclusionError {
    VoterExclusionError::Unreadable { what: what.to_owned(), problem: problem.to_string() }
}

/// A checked request to exclude voters. Its `Display` tells the administrator the consequences.
#[derive(Debug)]
pub struct VoterExclusionPlan {
    request: VoterExclusion,
    identity: Identity,
    known: KnownVoters,
    lease: Option<LeaseView>,
}

/// The voters and the promised epoch that the broker has stored.
#[derive(Debug)]
struct KnownVoters {
    epoch: ControllerEpoch,
    sets: VoterSets,
    voters: VoterSet,
}

impl VoterExclusionPlan {
    /// Checks a request against the broker's stored voters and the Lease. Writes nothing. `without` has voters as
    /// `<broker id>:<directory id>`.
    ///
    /// # Errors
    /// Fails if a voter in `without` is malformed, the data directory is empty or belongs to another broker, or the
    /// stored voters or the Lease cannot be read. Also fails if the exclusion is not needed, or names this broker.
    pub async fn prepare(config: &Config, without: &[String]) -> Result<Self, VoterExclusionError> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let parse = |text: &String| text.parse::<Voter>().map_err(|error| unreadable("--without", &error));
        let without = without.iter().map(parse).collect::<Result<BTreeSet<_>, _>>()?;
        let folder = &config.data_folder;
        let identity = DataFolder::identity_at(disk.as_ref(), folder)?
            .ok_or_else(|| VoterExclusionError::Empty(folder.clone()))?;
        if identity.broker_id != BrokerId(config.broker_id) {
            let (path, found, expected) = (folder.clone(), identity.broker_id, BrokerId(config.broker_id));
            return Err(DataFolderError::OtherBroker { path, found, expected }.into());
        }
        let known = KnownVoters::read(disk.as_ref(), folder)?;
        let lease = coordination::read_lease(config, &disk, &identity.cluster_id).await;
        let lease = lease.map_err(VoterExclusionError::Lease)?;
        known.check_exclusion(&identity, &without, lease.as_ref())?;
        Ok(Self { request: VoterExclusion::new(disk, folder, without), identity, known, lease })
    }

    /// Writes and fsyncs the file.
    ///
    /// # Errors
    /// Returns [`VoterExclusionError::Disk`] if the file cannot be written or fsynced.
    pub fn write(&self) -> Result<(), VoterExclusionError> {
        Ok(self.request.write()?)
    }
}

impl KnownVoters {
    fn read(disk: &dyn Disk, folder: &Path) -> Result<Self, VoterExclusionError> {
        let stored = read_promise(disk, &folder.join(METADATA_FOLDER))?;
        let sets = VoterSets::decode(&stored.voters).map_err(|error| unreadable("the promise file", &error))?;
        let voters = sets.newest.iter().chain(&sets.pending).flat_map(|set| set.voters.iter().copied()).collect();
        Ok(Self { epoch: stored.promise.epoch, sets, voters })
    }

    fn check_exclusion(
        &self,
        identity: &Identity,
        without: &BTreeSet<Voter>,
        lease: Option<&LeaseView>,
    ) -> Result<(), VoterExclusionError> {
        let own = Voter { broker_id: identity.broker_id, directory_id: identity.directory_id };
        if without.contains(&own) {
            return Err(VoterExclusionError::Itself(own));
        }
        let newest = self.sets.newest.as_ref().map(|set| &set.revision);
        match lease {
            Some(lease) if newest.is_none_or(|newest| newest.is_followed_by(lease)) && lease.epoch >= self.epoch => {
                let voters = VoterList(lease.voters.iter().copied().collect());
                Err(VoterExclusionError::NotNeeded { epoch: lease.epoch, voters })
            }
            _ => Ok(()),
        }
    }
}

impl fmt::Display for VoterExclusionPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { request: VoterExclusion { voters: without, .. }, identity, known, lease } = self;
        let found = match lease {
            None => "is missing".to_owned(),
            Some(lease) => {
                format!("has epoch {}, and is older than the one that this broker knows", lease.epoch)
            }
        };
        let left = VoterList(known.voters.difference(without).copied().collect());
        let (id, cluster, epoch, all) =
            (identity.broker_id, &identity.cluster_id, known.epoch, VoterList(known.voters.clone()));
        let excluded = VoterList(without.clone());
        let unknown = VoterList(without.difference(&known.voters).copied().collect());
        let note = if unknown.0.is_empty() {
            String::new()
        } else {
            format!("\nUnknown to this broker: {unknown}. Compare with the voters in the logs of the other brokers.\n")
        };
        write!(
            f,
            "Broker {id} of cluster {cluster} has promised epoch {epoch} and knows these voters: {all}.\n\
             The controller Lease {found}. A new controller needs a response from each of these voters.\n{note}\
             \n\
             Without {excluded}:\n\
             - Metadata that only the excluded voters had is lost: topics, settings, brokers and elections.\n\
             - Every partition loses its leader, and no replica counts as complete. The only replica of a partition\n\
             \x20 becomes leader again if its log is intact. All other partitions need an unclean election\n\
             \x20 (kafka-leader-election.sh --election-type unclean --all-topic-partitions), which loses the\n\
             \x20 acknowledged records that the elected replica does not have.\n\
             - Leader epochs, broker epochs and producer ids continue above all values that may have been assigned.\n\
             - If an excluded voter is still running behind a network partition, there may be two controllers, and\n\
             \x20 the commits of one of them are lost. Make sure that no excluded voter ever starts again with the\n\
             \x20 directory named here.\n\
             \n\
             Run the same command on every remaining broker, then restart these brokers.\n\
             Remaining voters that this broker knows: {left}.\n"
        )
    }
}

#[cfg(test)]
mod tests {
    use odradek_model::{ClusterId, DirectoryId};
    use odradek_quorum::quorum::{LeaseRevision, StoredVoterSet};
    use uuid::Uuid;

    use super::*;

    fn voter(id: i32) -> Voter {
        Voter { broker_id: BrokerId(id), directory_id: DirectoryId(Uuid::from_u128(id as u128)) }
    }

    fn known() -> KnownVoters {
        let revision = LeaseRevision { uid: "life".into(), epoch: 3, sequence: 7 };
        let voters: VoterSet = [1, 2, 3].map(voter).into();
        let newest = Some(StoredVoterSet { revision, voters: voters.clone() });
        KnownVoters { epoch: 3, sets: VoterSets { newest, pending: Vec::new() }, voters }
    }

    fn lease(epoch: i64, sequence: i64) -> LeaseView {
        LeaseView {
            uid: "life".into(),
            version: "1".into(),
            epoch,
            sequence,
            holder: None,
            voters: vec![voter(1), voter(2)],
            committed: odradek_model::LogPosition::default(),
            cluster_id: ClusterId::new("c").unwrap(),
        }
    }

    #[test]
    fn an_exclusion_is_refused_if_the_lease_is_intact_or_it_names_this_broker() {
        let identity = |id| Identity {
            cluster_id: ClusterId::new("c").unwrap(),
            broker_id: BrokerId(id),
            directory_id: voter(id).directory_id,
            last_holder: None,
        };
        let check = |id, without: &[i32], lease: Option<&LeaseView>| {
            let without = without.iter().map(|id| voter(*id)).collect();
            known().check_exclusion(&identity(id), &without, lease).map_err(|error| error.to_string())
        };
        assert_eq!(check(1, &[2, 3], None), Ok(()));
        assert_eq!(check(1, &[3], Some(&lease(2, 9))), Ok(()), "an older Lease");
        assert_eq!(check(1, &[3], Some(&lease(3, 6))), Ok(()), "an older Lease");
        assert_eq!(check(1, &[3], Some(&lease(4, 6))), Ok(()), "an older Lease whose epoch other software raised");
        for intact in [lease(3, 7), lease(4, 7)] {
            let refused = check(1, &[3], Some(&intact)).unwrap_err();
            assert!(refused.starts_with("no recovery needed"), "{refused}");
        }
        let refused = check(1, &[1], None).unwrap_err();
        assert!(refused.ends_with("it is this broker"), "{refused}");
        assert_eq!(check(1, &[4], None), Ok(()), "another broker may know more");
        assert_eq!(check(4, &[3], None), Ok(()), "its stored voter sets may predate its own addition");
    }
}
