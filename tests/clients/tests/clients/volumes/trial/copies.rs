// SPDX-License-Identifier: Apache-2.0
//! Damages several replicas of a partition, and finds out from the files alone which records have no intact copy left.

use super::super::case::{Load, Places, Start};
use super::super::damage::{Damage, Volume};
use super::super::files::{targets, topic_of};
use super::super::wire::crc32c;
use super::{Trial, Wound};
use anyhow::{Context, Result};
use odradek_client_tests::tiered::local_segments;
use odradek_harness::Random;
use odradek_harness::codec::FrameReader;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::{Path, PathBuf};

/// Attempts to find a place whose batches are intact on another replica. At least a third of them succeed if there is one.
const PLACEMENT_ATTEMPTS: usize = 40;
/// More records than the clients of a busy case write before the brokers notice that their open files were deleted.
const UNNOTICED_RECORDS: i64 = 1_000;

/// The offsets without an intact copy, for each topic that has any.
pub(super) type LostOffsets = BTreeMap<String, BTreeSet<i64>>;

/// A segment of one replica before the damage.
struct SegmentCopy {
    path: PathBuf,
    bytes: Vec<u8>,
    /// The bytes of each batch, and its offsets together with the gap that compaction has left before it.
    batches: Vec<(Range<usize>, Range<i64>)>,
}

impl SegmentCopy {
    fn read(mut offset: i64, path: &Path) -> Result<Self> {
        let (bytes, mut batches, mut position) = (std::fs::read(path)?, Vec::new(), 0);
        while position < bytes.len() {
            let mut header = FrameReader(&bytes[position..]);
            let (base, length, _, last_delta) = (header.int64()?, header.int32()?, header.take(11)?, header.int32()?);
            let (end, next_offset) = (position + 12 + length as usize, base + i64::from(last_delta) + 1);
            batches.push((position..end, offset..next_offset));
            (position, offset) = (end, next_offset);
        }
        Ok(Self { path: path.to_owned(), bytes, batches })
    }
}

/// The offsets of these segments that no file contains unchanged any more.
///
/// A compacted segment that ends early with a whole batch cannot be told from an older copy, which may contain deleted values.
/// With `is_all_or_nothing`, none of the batches of a changed file counts.
fn lost_offsets(copies: &[SegmentCopy], is_all_or_nothing: bool) -> BTreeSet<i64> {
    let (mut intact, mut changed) = (BTreeSet::new(), BTreeSet::new());
    for copy in copies {
        let now = std::fs::read(&copy.path).unwrap_or_default();
        for (bytes, offsets) in &copy.batches {
            let is_intact = if is_all_or_nothing {
                now == copy.bytes
            } else {
                now.get(bytes.clone()) == copy.bytes.get(bytes.clone())
            };
            if is_intact { &mut intact } else { &mut changed }.extend(offsets.clone());
        }
    }
    &changed - &intact
}

impl Trial<'_> {
    /// Applies each damage to each victim. No broker may change its files meanwhile.
    pub(super) fn damage_replicas(&mut self) -> Result<LostOffsets> {
        let (case, mut all_lost, mut volumes) = (self.case, LostOffsets::new(), Vec::new());
        for id in case.victim_ids() {
            let data = self.cluster.brokers.data_dir(id);
            volumes.push((id, targets(&data)?, Volume { data, ..self.fixture.volume(id) }));
        }
        for (target, damage) in &case.damages {
            let topic = topic_of(target).context("such a case damages only partitions")?;
            let mut copies = Vec::new();
            for id in self.cluster.brokers.ids() {
                for (base, path) in local_segments(&self.cluster.brokers.data_dir(id), topic, 0)? {
                    copies.push(SegmentCopy::read(base, &path)?);
                }
            }
            let looks_outdated =
                topic.starts_with("compacted") && *damage == Damage::Shorten && !target.ends_with("/last.log");
            let is_different = case.places == Places::Different;
            for (id, targets, volume) in &volumes {
                let salt = if is_different { (*id as u64) << 32 } else { 0 };
                let mut random = Random::new(case.seed ^ u64::from(crc32c(target.as_bytes())) ^ salt);
                // The brokers have changed their files since the case was planned.
                let paths: Vec<_> =
                    targets.get(target).into_iter().flatten().filter(|path| damage.changes(volume, path)).collect();
                for attempt in (1..=PLACEMENT_ATTEMPTS).take_while(|_| !paths.is_empty()) {
                    let path = random.pick(&paths).clone();
                    let original = copies.iter().find(|copy| copy.path == volume.data.join(&path));
                    let place = damage.apply(volume, &path, &mut random)?;
                    // A running broker would keep writing to a deleted active segment, and not to its replacement.
                    let may_retry =
                        is_different && attempt < PLACEMENT_ATTEMPTS && (paths.len() > 1 || damage.needs_scrubber());
                    if let Some(original) =
                        original.filter(|_| may_retry && !lost_offsets(&copies, looks_outdated).is_empty())
                    {
                        std::fs::write(&original.path, &original.bytes)?;
                        continue;
                    }
                    let description = format!("{damage:?} of ./{} on broker {id}: {place}", path.display());
                    self.wounds.push(Wound { target: target.clone(), damage: *damage, path, description });
                    break;
                }
            }
            let start = self.ledger.topics.iter().find(|known| known.name == topic).map_or(0, |known| known.start);
            let mut lost = lost_offsets(&copies, looks_outdated).split_off(&start);
            let is_unlinked = target.ends_with('/') || (target.ends_with("/last.log") && *damage == Damage::Delete);
            if is_unlinked && case.victims == case.brokers && (case.start, case.load) == (Start::Running, Load::Busy) {
                lost.extend(lost.last().map_or_default(|last| *last..last + UNNOTICED_RECORDS));
            }
            all_lost.extend((!lost.is_empty()).then(|| (topic.to_owned(), lost)));
        }
        Ok(all_lost)
    }
}
