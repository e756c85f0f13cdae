// SPDX-License-Identifier: Apache-2.0
//! Decides which snapshots a cluster with backups keeps (docs/protocol/backup.md, "History").
//!
//! Controllers may change more often than snapshots expire, so the ages come from the headers in the bucket. But the clocks behind
//! these headers may have jumped. An age is therefore the sum of the gaps between the later snapshots, and each gap has a limit.

use std::collections::BTreeMap;
use std::ops::Bound;

use odradek_metadata::{BrokerSettings, Image};
use odradek_model::{BACKUP_HISTORY, BrokerId, Planted, SPARSE_HISTORY, SPARSE_INTERVAL, SnapshotName, Timestamp};

use super::snapshot::{SnapshotHeader, SnapshotKind};
use crate::PlantedBug;

/// Maximum number of snapshots that are remembered: about 40 MB, or more than two years with the default interval. Newer snapshots
/// are ignored, and thus kept, until older ones are deleted.
pub const MAX_HISTORY_SNAPSHOTS: usize = 250_000;

/// How much history the user wants.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct HistorySettings {
    /// How long each snapshot is kept.
    pub length_ms: i64,
    /// How long the first cut of each period is kept, or 0 if that is no longer than `length_ms`.
    pub sparse_length_ms: i64,
    /// The length of these periods.
    pub sparse_interval_ms: i64,
}

impl HistorySettings {
    /// The values that apply to a broker with this configuration and this metadata.
    pub fn new(configured: &BrokerSettings, image: &Image, broker: BrokerId) -> Self {
        let [length_ms, sparse_length_ms, sparse_interval_ms] = [BACKUP_HISTORY, SPARSE_HISTORY, SPARSE_INTERVAL]
            .map(|name| configured.current_number(image, broker, name));
        let sparse_length_ms = if sparse_length_ms > length_ms { sparse_length_ms } else { 0 };
        Self { length_ms, sparse_length_ms, sparse_interval_ms }
    }
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    size: u64,
    state: HeaderState,
}

#[derive(Clone, Copy, Debug)]
enum HeaderState {
    Unread,
    /// The snapshot is damaged, or was written by another version.
    Unusable,
    Read(SnapshotHeader),
}

/// The snapshots in the bucket. Each intact header is read at most once in a term.
#[derive(Debug, Default)]
pub struct History {
    entries: BTreeMap<SnapshotName, Entry>,
    is_listed: bool,
}

/// A snapshot of the cluster's own line of metadata.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AgedSnapshot {
    /// Its name.
    pub name: SnapshotName,
    /// Its size in bytes.
    pub size: u64,
    /// How long ago it was taken, or less.
    pub age_ms: i64,
    /// The time of its cut, if it has one.
    pub cut_ms: Option<Timestamp>,
}

impl History {
    /// Notes a snapshot that this term has just uploaded, so that the status need not wait for the next listing.
    pub fn note_upload(&mut self, header: SnapshotHeader, size: u64) {
        if self.entries.len() < MAX_HISTORY_SNAPSHOTS {
            self.entries.insert(header.name, Entry { size, state: HeaderState::Read(header) });
        }
    }

    /// Takes the sizes from a listing. It may have missed the uploads from `uploading_number` on, so these are not forgotten.
    pub fn note_listing(&mut self, listed: &BTreeMap<SnapshotName, u64>, uploading_number: u64) {
        self.entries
            .retain(|name, entry| listed.get(name).map_or(name.number >= uploading_number, |size| *size == entry.size));
        for (&name, &size) in listed {
            self.entries.entry(name).or_insert(Entry { size, state: HeaderState::Unread });
        }
        self.is_listed = true;
    }

    /// The names and sizes of the snapshots whose headers have to be read. A person may have repaired the unusable ones.
    pub fn unread(&self) -> Vec<(SnapshotName, u64)> {
        let unread = self.entries.iter().filter(|(_, entry)| !matches!(entry.state, HeaderState::Read(_)));
        unread.map(|(name, entry)| (*name, entry.size)).collect()
    }

    /// Takes the header of a snapshot. `None` means that the snapshot is unusable.
    pub fn note_header(&mut self, name: SnapshotName, header: Option<SnapshotHeader>) {
        if let Some(entry) = self.entries.get_mut(&name) {
            entry.state = header.filter(|header| header.name == name).map_or(HeaderState::Unusable, HeaderState::Read);
        }
    }

    /// Forgets a deleted snapshot.
    pub fn forget(&mut self, name: SnapshotName) {
        self.entries.remove(&name);
    }

    /// The number of snapshots, or 0 before the first listing.
    pub fn count(&self) -> usize {
        if self.is_listed { self.entries.len() } else { 0 }
    }

    /// The size of all snapshots.
    pub fn bytes(&self) -> u64 {
        self.entries.values().map(|entry| entry.size).fold(0, u64::saturating_add)
    }

    /// The time of the oldest cut that a restore would accept. `None` if there is none, or if that is not known yet.
    pub fn oldest_point_ms(&self) -> Option<Timestamp> {
        let mut read =
            self.entries.values().take_while(|entry| self.is_listed && !matches!(entry.state, HeaderState::Unread));
        read.find_map(|entry| self.usable_header(entry).and_then(cut_time))
    }

    fn usable_header(&self, entry: &Entry) -> Option<SnapshotHeader> {
        let HeaderState::Read(header) = entry.state else { return None };
        let [first, last] = [0, u64::MAX].map(|id| SnapshotName { id, ..header.name });
        (!header.has_conflict && self.entries.range(first..=last).count() == 1).then_some(header)
    }

    /// The readable snapshots that are known to precede the current `image`, oldest first. Those from before the end of a bucket
    /// conflict may come from other metadata, and so does the plan of a restore. `interval_ms` is the time between two snapshots.
    pub fn own_line(&self, image: &Image, now_ms: Timestamp, interval_ms: i64) -> Vec<AgedSnapshot> {
        let plan = image.cluster_restore().and_then(|restore| restore.plan);
        let foreign_through = image.bucket().adopted_through.max(plan.map_or(0, |plan| plan.number));
        let max_gap_ms = interval_ms.saturating_mul(2);
        let (mut later_number, mut later_ms) = (image.bucket().highest_number().saturating_add(1), now_ms);
        let (mut sum_ms, mut age_ms, mut line) = (0_i64, 0, Vec::new());
        for (&name, entry) in self.entries.iter().rev().take_while(|(name, _)| name.number > foreign_through) {
            let Some(header) = self.usable_header(entry) else { continue };
            // The numbers tell how many snapshots lay between two that the thinning has left.
            let steps = i64::try_from(later_number.saturating_sub(name.number)).unwrap_or(0);
            // Negative gaps count too, or two controllers with different clocks would add a full gap at every other election.
            let gap_ms =
                later_ms.saturating_sub(header.created_ms).clamp(-max_gap_ms, max_gap_ms.saturating_mul(steps));
            sum_ms = sum_ms.saturating_add(gap_ms);
            (later_number, later_ms) = (name.number, header.created_ms);
            // A jump of a clock adds at most one full gap, so that much is deducted.
            age_ms = sum_ms.saturating_sub(max_gap_ms).max(age_ms);
            line.push(AgedSnapshot { name, size: entry.size, age_ms, cut_ms: cut_time(header) });
        }
        line.reverse();
        line
    }

    /// Keeps each snapshot of the [line](Self::own_line) that any of the settings asks for, and all that are younger than the delay
    /// of deletions. `None` if nothing may be deleted yet.
    pub fn choose(&self, line: &[AgedSnapshot], settings: &[HistorySettings], delay_ms: i64) -> Option<KeptSnapshots> {
        let is_ignored = Planted::<PlantedBug>::default().has(PlantedBug::HistoryIgnored);
        let settings = if is_ignored { &[] } else { settings };
        let length_ms = settings.iter().map(|settings| settings.length_ms).fold(delay_ms, i64::max);
        let dense = line.iter().rposition(|snapshot| snapshot.cut_ms.is_some() && snapshot.age_ms >= length_ms)?;
        let mut kept =
            KeptSnapshots { dense: line[dense], sparse: Vec::new(), expired: Vec::new(), has_oldest_cut: true };
        let mut previous: Option<(SnapshotName, Timestamp)> = None;
        for cut in &line[..=dense] {
            let Some(cut_ms) = cut.cut_ms else { continue };
            let from = previous.map_or(Bound::Unbounded, |(name, _)| Bound::Excluded(name));
            let between = self.entries.range((from, Bound::Excluded(cut.name))).map(|(name, _)| *name);
            let (without_cut, unknown): (Vec<_>, Vec<_>) =
                between.partition(|name| line.binary_search_by_key(name, |snapshot| snapshot.name).is_ok());
            kept.expired.extend(without_cut);
            let mut wanting = settings.iter().filter(|settings| cut.age_ms < settings.sparse_length_ms).peekable();
            // A snapshot outside the line may be a sparse one. The next cut tells its age, and spares its objects.
            let guards_unknown = !unknown.is_empty() && wanting.peek().is_some();
            // The first cut of a period stays the first one after the others are deleted, so all controllers choose alike.
            let is_first = wanting.any(|settings| {
                let period = |time_ms: Timestamp| time_ms.checked_div_euclid(settings.sparse_interval_ms);
                previous.is_none_or(|(_, previous_ms)| period(previous_ms) != period(cut_ms))
            });
            if guards_unknown {
                kept.has_oldest_cut &= !kept.sparse.is_empty();
                kept.sparse.push(*cut);
            } else {
                kept.expired.extend(unknown);
                if *cut != kept.dense && is_first {
                    kept.sparse.push(*cut);
                } else if *cut != kept.dense {
                    kept.expired.push(cut.name);
                }
            }
            previous = Some((cut.name, cut_ms));
        }
        kept.expired.sort_unstable();
        Some(kept)
    }
}

fn cut_time(header: SnapshotHeader) -> Option<Timestamp> {
    (header.kind == SnapshotKind::WithCut).then(|| header.recovery_point_ms.unwrap_or(0))
}

/// The snapshots that stay in the bucket, and those that leave it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct KeptSnapshots {
    /// The newest cut that is older than the history. All later snapshots stay too.
    pub dense: AgedSnapshot,
    /// The cuts up to that one which the sparse history needs, oldest first.
    pub sparse: Vec<AgedSnapshot>,
    /// The snapshots that are no longer kept, oldest first.
    pub expired: Vec<SnapshotName>,
    /// False if the oldest snapshot that stays is outside the line.
    has_oldest_cut: bool,
}

impl KeptSnapshots {
    /// The cut that no kept snapshot precedes, so that whatever it does not need may be deleted.
    pub fn oldest(&self) -> Option<AgedSnapshot> {
        self.has_oldest_cut.then(|| self.sparse.first().copied().unwrap_or(self.dense))
    }

    /// The sparse cuts that together tell which objects all sparse cuts [may need](super::Evidence::may_need). The newest one is not
    /// enough, because a cut has no trace of a topic that was deleted during its uploads.
    pub fn newest_sparse(&self) -> Vec<AgedSnapshot> {
        let newest = self.sparse.last();
        let before = self.sparse.iter().rfind(|cut| newest.is_some_and(|newest| newest.cut_ms != cut.cut_ms));
        newest.into_iter().chain(before).copied().collect()
    }
}

#[cfg(test)]
mod tests;
