// SPDX-License-Identifier: Apache-2.0
//! The settings of a run: the number of brokers, the faults to inject, and the bug to plant, if any.

use odradek_quorum::quorum::PlantedBug;

use crate::Random;

/// A planted bug that a run must find.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Planted {
    /// In the quorum's members.
    Member(PlantedBug),
    /// The Lease is written without compare-and-set.
    LeaseWithoutCompareAndSet,
    /// A folder that is lost keeps its directory id (coordination.md, "Directory identity").
    LostFolderKeepsIdentity,
}

/// Chances are per mille.
#[derive(Clone, PartialEq, Eq, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "kinds of faults, each there or not")]
pub struct Profile {
    pub brokers: usize,
    /// Time of faults.
    pub faults_ms: u64,
    /// Shortest and longest pause between two faults.
    pub pause_ms: (u64, u64),
    /// Chance that a message is lost.
    pub loss: u64,
    /// Chance that a message is late.
    pub delay: u64,
    /// Chance that a response of the API server is lost. Most of those writes still take effect, some late.
    pub lease_loss: u64,
    /// `session_timeout_ms` of the members.
    pub session_timeout_ms: u64,
    /// `replace_voter_after_ms` of the members.
    pub replace_voter_after_ms: u64,
    /// `min_response_bytes` of the members. Larger batches are sent in parts.
    pub min_response_bytes: usize,
    /// Whether the run begins with slow links alone, and some batches take longer than all timeouts on a slow link.
    pub large_batches: bool,
    /// `max_response_bytes` of the members.
    pub max_response_bytes: usize,
    /// Chance that a fault hits the holder right after an acquisition, or the writer of a change of voters.
    pub targeted: u64,
    /// Whether the brokers have the real metadata log, on disks that crash in the middle of calls and lose what was
    /// not fsynced.
    pub real_log: bool,
    /// Whether data folders are lost.
    pub loses_folders: bool,
    /// Whether the storage of a broker is replaced by an earlier copy.
    pub restores_storage: bool,
    /// Whether the Lease is deleted and restored from backups.
    pub loses_lease: bool,
    /// Whether other software writes to the Lease.
    pub overwrites_lease: bool,
    /// Whether brokers are cordoned, and no longer.
    pub cordons: bool,
    /// The planted bug.
    pub planted: Option<Planted>,
}

impl Profile {
    /// The profile of a seed.
    pub fn of_seed(seed: u64) -> Self {
        let mut random = Random::new(seed ^ 0x5eed);
        let calm = Self {
            brokers: random.between(1, 6) as usize,
            faults_ms: 60_000,
            pause_ms: (500, 8_000),
            loss: 2,
            delay: 5,
            lease_loss: 10,
            session_timeout_ms: random.pick(&[6_000, 6_000, 1_500]),
            replace_voter_after_ms: 10_000,
            // A batch in memory has at most 48 bytes.
            min_response_bytes: 48,
            large_batches: false,
            max_response_bytes: random.pick(&[1, 64, 256]),
            targeted: random.pick(&[0, 0, 500, 900]),
            real_log: random.per_mille(300),
            loses_folders: random.per_mille(300),
            loses_lease: random.per_mille(300),
            overwrites_lease: random.per_mille(300),
            restores_storage: false,
            cordons: false,
            planted: None,
        };
        if seed % 8 == 7 {
            // One acquisition after another by the same three voters, which fetch one record at a time.
            return Self {
                brokers: 3,
                pause_ms: (20, 1_000),
                loss: 20,
                max_response_bytes: 1,
                targeted: 900,
                real_log: false,
                loses_folders: false,
                loses_lease: false,
                overwrites_lease: false,
                replace_voter_after_ms: 60_000,
                ..calm
            };
        }
        let profile = match random.between(0, 2) {
            0 => calm,
            1 => Self { pause_ms: (20, 1_500), loss: 50, delay: 50, lease_loss: 100, ..calm },
            // Voters change all the time, and the outcomes of these changes are unknown for long.
            _ => Self {
                brokers: random.pick(&[2, 2, 3, 4, 5]),
                pause_ms: (100, 4_000),
                loss: 20,
                delay: 20,
                lease_loss: 350,
                replace_voter_after_ms: 500,
                ..calm
            },
        };
        // A snapshot of the real log has 10 kB, which no broker would fetch byte by byte within the time for recovery.
        let max_response_bytes = if profile.real_log { 256 } else { profile.max_response_bytes };
        // A restore relies on the Lease, and on the copy of another broker.
        let restores_storage = seed.is_multiple_of(2) && !profile.loses_folders && !profile.loses_lease;
        let profile = Self { cordons: random.per_mille(300), max_response_bytes, restores_storage, ..profile };
        if seed % 8 == 3 {
            return Self {
                brokers: random.pick(&[2, 3, 3, 4, 5]),
                large_batches: true,
                real_log: true,
                min_response_bytes: 128,
                max_response_bytes: 4_096,
                session_timeout_ms: 6_000,
                replace_voter_after_ms: 10_000,
                ..profile
            };
        }
        let min_response_bytes = if max_response_bytes > 1 { random.pick(&[20, 48]) } else { 48 };
        Self { min_response_bytes, ..profile }
    }
}
