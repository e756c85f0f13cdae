// SPDX-License-Identifier: Apache-2.0
//! Random histories in which partitions lose their only replica, and are refilled from their backups.
//! `ODRADEK_REFILL_SEEDS=from..to` runs others.

use odradek_sim::Happening;
use odradek_sim::cluster::Emphasis::{Calm, Network, Restarts};
use odradek_sim::cluster::TieredWorkload::{Records, Transactions};
use odradek_sim::cluster::{BackupProfile, Profile, TieredProfile, run};

use crate::histories::check_all;

#[test]
fn a_partition_that_loses_its_only_replica_gets_all_uploaded_records_back() {
    let profile_of = |seed: u64| {
        let index = seed as usize;
        let usual =
            Profile::with_backup(seed, [Records, Transactions][index % 2], [Calm, Restarts, Network][index % 3]);
        Profile {
            tiered: usual.tiered.map(|tiered| TieredProfile { starts_tiered: false, diverges: false, ..tiered }),
            backup: usual.backup.map(|backup| BackupProfile { refills: true, ..backup }),
            brokers: 3,
            replicas: 1,
            min_in_sync: 1,
            ..usual
        }
    };
    let expected = [Happening::PartitionDownloaded, Happening::RestoredRecordChecked];
    check_all(("ODRADEK_REFILL_SEEDS", 6), profile_of, run, &[&expected]);
}
