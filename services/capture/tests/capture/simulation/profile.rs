// SPDX-License-Identifier: Apache-2.0
//! The settings of one history. Each seed switches only some faults on, because a fault that is always present hides others.

use std::time::Duration;

use odradek_capture::{BadRecordPolicy, FileFormat, Limits, Maintenance, Mode};
use odradek_harness::Random;

use super::topic::Loss;

pub(super) const INTERVAL: Duration = Duration::from_secs(4);
/// If the table has a retention, it drops only the records that the topic has given a much older timestamp.
pub(super) const RETENTION: Duration = Duration::from_hours(365 * 24);
/// Seeds that differ by a multiple of this have the same target and mode.
pub(super) const SEED_CYCLE: u64 = 24;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Target {
    /// An Iceberg table with the product's catalog in the store.
    StoreCatalog,
    /// An Iceberg table in a catalog that another program uses too.
    SharedCatalog,
    /// An Iceberg table in a catalog that may acknowledge two racing commits, and keep one of them.
    RacyCatalog,
    Files(FileFormat),
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Bug {
    Writer(odradek_capture::PlantedBug),
    Table(odradek_capture_iceberg::PlantedBug),
}

/// What the world does besides producing records.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Event {
    Transaction,
    NewSchema,
    NewPartition,
    Election,
    Compaction,
    Retention,
    /// A restore continues without some records in the middle of a log.
    GiveUp,
    Divergence(Loss),
    /// Another unclean election or restore brings lost records back.
    Return,
    /// A restore loses the last epoch, a shorter one gets its number, and retention deletes that one's first record.
    ReplacedEpoch,
    /// A restore loses the last epoch and reuses its number, and a producer repeats its first or last record among other ones.
    Repetition,
    Recreation,
    /// A copy with the same records and another id replaces the topic.
    Mirror,
    Outage,
    /// No writer reaches the brokers for a while, so that compaction can overtake them.
    Absence,
    ClockChange,
    /// Both writers are paused for days.
    LongPause,
    OtherProgram,
}

#[derive(Clone, Debug)]
pub(super) struct Profile {
    pub(super) target: Target,
    pub(super) mode: Mode,
    pub(super) maintenance: Maintenance,
    pub(super) on_bad_record: BadRecordPolicy,
    pub(super) limits: Limits,
    /// How long the faults last.
    pub(super) duration_ms: i64,
    /// An event is in the list several times if it is more frequent.
    pub(super) events: Vec<Event>,
    /// Compaction can remove all records whose hashes a position has. A restore then shows only in the stored epochs and in
    /// later timestamps, so these histories forget no epoch, and their timestamps ascend.
    pub(super) compacts_restored_logs: bool,
    /// Whether each partition has a leader of its own, so that a response contains only one of them.
    pub(super) has_many_leaders: bool,
    /// One of this many changes fails, and a fifth as many reads do.
    pub(super) failure_odds: i64,
    /// A writer is paused at one of this many awaits around a change, and is killed half as often.
    pub(super) pause_odds: i64,
    pub(super) bug: Option<Bug>,
}

impl Profile {
    pub(super) fn of(seed: u64) -> Self {
        let random = &mut Random::new(!seed);
        let target = match seed % 8 {
            0 | 4 => Target::StoreCatalog,
            1 | 3 | 5 => Target::SharedCatalog,
            2 => Target::Files(FileFormat::Parquet),
            6 => Target::Files(FileFormat::JsonLines),
            _ => Target::RacyCatalog,
        };
        let [election, old_leader, restore] = [Loss::Election, Loss::OldLeader, Loss::Restore].map(Event::Divergence);
        let repetition = Event::Repetition;
        // Three tenths of the histories consist mostly of restores that deletions or repetitions hide, and of records that return.
        let losses: &[Event] = match (seed / SEED_CYCLE % 10, random.within(0, 6)) {
            (5, 0..=2) => &[restore, restore, restore, Event::Retention, Event::Retention, Event::Return],
            (5, _) => &[restore, restore, restore, Event::Compaction, Event::Compaction, Event::Election],
            (6, 0 | 1) => &[restore, restore, election, Event::Return, Event::Return, Event::Return],
            (6, 2) => &[election, old_leader, Event::Return, Event::Return, Event::Retention, Event::Compaction],
            (6, _) => &[election, election, election, Event::Return, Event::Return, Event::Compaction],
            // Deletions and returning records would remove the only records that show a repetition.
            (8, 0..=2) => &[repetition, repetition, repetition, repetition, Event::Election, Event::Election],
            (8, 3 | 4) => &[repetition, repetition, repetition, repetition, Event::Election, election, restore],
            (9, 0..=2) => &[Event::ReplacedEpoch, Event::ReplacedEpoch, Event::ReplacedEpoch, Event::Election],
            // A copy is recognised by its last records, so these must still exist.
            (_, 0) => &[Event::Mirror, election],
            (_, 1) => &[restore, restore, election, Event::Election, Event::Recreation],
            (_, 2) => &[Event::GiveUp, Event::GiveUp, Event::Retention],
            _ => &[Event::Compaction, Event::Retention, election, old_leader, Event::Recreation],
        };
        let faults = [Event::NewPartition, Event::Election, Event::Outage, Event::ClockChange, Event::LongPause];
        let mut events = vec![Event::Transaction, Event::Transaction, Event::Transaction, Event::NewSchema];
        events.extend(losses.iter().chain(&faults).filter(|_| !random.one_in(3)));
        if target == Target::SharedCatalog {
            events.extend([Event::OtherProgram; 4]);
        }
        let is_latest = seed % SEED_CYCLE >= 16 && !matches!(target, Target::Files(_));
        if is_latest && events.contains(&Event::Compaction) {
            events.extend([Event::Compaction; 5].into_iter().chain([Event::Absence]));
        }
        // The checker takes the order of a key's records from their ids, which a returning record would contradict.
        events.retain(|event| !is_latest || !matches!(event, Event::Return | Event::Repetition));
        let compacts_restored_logs = events.contains(&restore) && events.contains(&Event::Compaction);
        // The files of a racing commit and of its base must outlive the commits that it overwrites.
        let is_racy = target == Target::RacyCatalog;
        let table = odradek_capture_iceberg::Limits {
            commit_window: if is_racy { 12 } else { random.pick(&[1, 2, 5]) },
            kept_snapshots: if is_racy { 4 } else { random.pick(&[1, 2, 6]) },
            snapshot_age: Duration::from_secs(random.pick(&[0, 10])),
            expiry_batch: random.pick(&[1, 3]),
            merged_files: random.pick(&[2, 4]),
            small_manifests: random.pick(&[2, 5]),
        };
        let own = |retention| Maintenance::Own { retention };
        Self {
            target,
            mode: if is_latest { Mode::Latest { max_keys: 1000 } } else { Mode::Append },
            maintenance: random.pick(&[
                Maintenance::External,
                own(None),
                own(None),
                own((!is_latest).then_some(RETENTION)),
            ]),
            on_bad_record: if random.one_in(5) { BadRecordPolicy::Skip } else { BadRecordPolicy::Keep },
            limits: Limits {
                buffer_bytes: random.pick(&[2000, 1 << 20, 1 << 20]),
                open_buffers: random.pick(&[1, 2, 100]),
                commit_entries: random.pick(&[2, 100]),
                commit_keys: if is_latest { random.pick(&[3, 1000]) } else { 1 },
                scan_pause: 2 * INTERVAL,
                kept_claims: random.pick(&[1, 1, 3]),
                kept_epochs: if compacts_restored_logs { 100 } else { random.pick(&[1, 4, 4]) },
                table,
            },
            duration_ms: random.within(30_000, 90_000),
            events,
            compacts_restored_logs,
            has_many_leaders: seed / SEED_CYCLE % 10 == 3,
            failure_odds: random.pick(&[6, 15, 100]),
            pause_odds: random.pick(&[20, 60, 300]),
            bug: None,
        }
    }
}
