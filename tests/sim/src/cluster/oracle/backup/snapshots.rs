// SPDX-License-Identifier: Apache-2.0
//! Follows the snapshots of the running cluster, and checks that the bucket manager keeps the cuts of the history restorable.
//!
//! A deletion is judged when it is sent, since the store may apply it whatever the response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use odradek_model::{Timestamp, TopicIdPartition};
use odradek_objects::MemoryStore;
use odradek_tiering::bucket_manager::decode_cut;
use odradek_tiering::keys::ParsedKey;

use super::ClusterHistory;
use super::consistency::Moment;
use super::cut::CutContent;
use crate::cluster::profile::BackupProfile;
use crate::cluster::store::{describe_key, parse_full_key};
use crate::{Happening, Tally, Violation, ViolationKind};

/// A snapshot with a cut.
#[derive(Debug)]
struct Snapshot {
    full_key: String,
    moment: Arc<Moment>,
    sent_ms: Timestamp,
    arrival: Arrival,
    is_deletion_sent: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Arrival {
    Pending,
    InTime,
    /// The snapshot was still missing when a later one had become old enough to justify deletions. A round that has listed the
    /// snapshots by then cannot know this one.
    Late,
}

/// The times after which the settings demand that cuts are kept.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) struct KeptTimes {
    /// Each later cut is kept.
    pub(in crate::cluster) dense_ms: Timestamp,
    /// Each later period of the sparse history keeps one cut.
    pub(in crate::cluster) sparse_ms: Timestamp,
}

#[derive(Debug, Default)]
pub(in crate::cluster) struct Snapshots {
    by_number: BTreeMap<u64, Snapshot>,
    /// The partitions and ids of the objects whose deletion was sent.
    deleted_objects: BTreeSet<(TopicIdPartition, u64)>,
}

impl Snapshots {
    pub(in crate::cluster) fn moment(&self, number: u64) -> Option<Arc<Moment>> {
        self.by_number.get(&number).map(|snapshot| Arc::clone(&snapshot.moment))
    }

    /// The time of the first cut after this time.
    pub(in crate::cluster) fn next_time(&self, time_ms: Timestamp) -> Option<Timestamp> {
        self.by_number.values().map(|snapshot| snapshot.moment.cut.time_ms).filter(|other| *other > time_ms).min()
    }

    /// Notes which snapshots have reached the bucket. Those that were sent by `settled_ms` have passed the delay of deletions.
    pub(in crate::cluster) fn note_arrivals(&mut self, bucket: &MemoryStore, settled_ms: Timestamp) {
        let mut is_overtaken = false;
        for snapshot in self.by_number.values_mut().rev() {
            if snapshot.arrival == Arrival::Pending && bucket.object(&snapshot.full_key).is_some() {
                snapshot.arrival = Arrival::InTime;
            } else if snapshot.arrival == Arrival::Pending && is_overtaken {
                snapshot.arrival = Arrival::Late;
            }
            is_overtaken |= snapshot.arrival == Arrival::InTime && snapshot.sent_ms <= settled_ms;
        }
    }

    /// The snapshots that are in the bucket and will stay there, oldest first.
    fn stored(&self, bucket: &MemoryStore) -> Vec<(u64, Arc<Moment>)> {
        let stored =
            self.by_number.iter().filter(|(_, one)| !one.is_deletion_sent && bucket.object(&one.full_key).is_some());
        stored.map(|(number, snapshot)| (*number, Arc::clone(&snapshot.moment))).collect()
    }

    /// The numbers and the times of the snapshots that can be restored, even after the deletions that are on their way.
    pub(in crate::cluster) fn restorable(&self, bucket: &MemoryStore) -> Vec<(u64, Timestamp)> {
        let stored = self.stored(bucket).into_iter();
        let complete = stored.filter(|(_, moment)| moment.cut.objects.is_disjoint(&self.deleted_objects));
        complete.map(|(number, moment)| (number, moment.cut.time_ms)).collect()
    }

    /// Checks that a deletion spares the newest cut, and the cuts of the history.
    pub(in crate::cluster) fn check_deletion(
        &mut self,
        full_keys: &[String],
        bucket: &MemoryStore,
        kept: KeptTimes,
        tally: &mut Tally,
    ) -> Result<(), Violation> {
        let (stored, before) = (self.stored(bucket), self.restorable(bucket));
        for full_key in full_keys {
            match parse_full_key(full_key) {
                ParsedKey::Object(key, name) => _ = self.deleted_objects.insert((key, name.id)),
                ParsedKey::Snapshot(name) => {
                    self.by_number.entry(name.number).and_modify(|snapshot| snapshot.is_deletion_sent = true);
                }
                ParsedKey::Substitute(..) | ParsedKey::Probe | ParsedKey::Unknown => {}
            }
        }
        let (after, newest_ms) = (self.restorable(bucket), stored.last().map(|(_, moment)| moment.cut.time_ms));
        let period = |time_ms: Timestamp| time_ms - time_ms % BackupProfile::SPARSE_INTERVAL_MS as i64;
        for (number, moment) in &stored {
            let time_ms = moment.cut.time_ms;
            let is_kept = if Some(time_ms) == newest_ms || time_ms > kept.dense_ms {
                tally.add(Happening::OlderCutKept, (Some(time_ms) != newest_ms).into());
                after.iter().any(|(_, other_ms)| *other_ms == time_ms)
            } else if period(time_ms) > kept.sparse_ms
                && before.contains(&(*number, time_ms))
                && self.by_number[number].arrival != Arrival::Late
            {
                tally.note(Happening::SparseCutKept);
                // A snapshot that stays is useless without its objects.
                let stays = !self.by_number[number].is_deletion_sent;
                after.iter().any(|other| if stays { other.0 == *number } else { period(other.1) == period(time_ms) })
            } else {
                true
            };
            if !is_kept {
                let keys: Vec<_> = full_keys.iter().map(|full_key| describe_key(full_key)).collect();
                let reason =
                    format!("the cut of {time_ms} in snapshot {number} is lost, despite {kept:?}, with {keys:?}");
                return Err(Violation::new(ViolationKind::SnapshotIncomplete, reason));
            }
        }
        Ok(())
    }
}

impl ClusterHistory {
    /// Checks the cut of a snapshot that a broker sends, unless an earlier snapshot had the same one.
    pub(in crate::cluster) fn note_snapshot(
        &mut self,
        (number, full_key): (u64, &str),
        content: &[u8],
        now_ms: Timestamp,
        tally: &mut Tally,
    ) -> Result<(), Violation> {
        let cut = decode_cut(content).map_err(|reason| Violation::new(ViolationKind::InvalidObject, reason))?;
        let Some(cut) = cut.filter(|_| !self.snapshots.by_number.contains_key(&number)) else { return Ok(()) };
        let known = self.snapshots.by_number.values().find(|snapshot| snapshot.moment.cut.time_ms == cut.time_ms);
        let moment = if let Some(known) = known {
            Arc::clone(&known.moment)
        } else if self.is_paused || cut.time_ms <= self.began_ms {
            Arc::new(Moment { cut: CutContent::read(&cut, &self.objects), sent_ms: now_ms, transactions: None })
        } else {
            let checked = self.check_cut(CutContent::read(&cut, &self.objects), now_ms, tally);
            Arc::new(checked.map_err(|Violation { kind, reason }| {
                Violation::new(kind, format!("the cut of {} in snapshot {number} {reason}", cut.time_ms))
            })?)
        };
        let snapshot = Snapshot {
            full_key: full_key.to_owned(),
            moment,
            sent_ms: now_ms,
            arrival: Arrival::Pending,
            is_deletion_sent: false,
        };
        self.snapshots.by_number.insert(number, snapshot);
        Ok(())
    }
}
