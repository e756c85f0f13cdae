// SPDX-License-Identifier: Apache-2.0
//! Lists, chooses and reads the snapshots of one cluster.
//!
//! An older snapshot loses more records, so it is chosen automatically only if the newer ones have no cut. If the newest one is
//! unusable, the error names the best alternative, and a person decides. The same holds for an unusable snapshot that may contain a
//! later moment than the chosen one.
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::fmt::Display;
use std::sync::Arc;

use odradek_metadata::{Image, RestoreRecords};
use odradek_model::{BucketState, Offset, SnapshotName, Timestamp, TopicId, TopicIdPartition, check_format};
use odradek_platform::threads::on_blocking_thread;
use odradek_tiering::bucket_manager::{
    CutEnd, Lineage, MAX_LINEAGE_END, SNAPSHOT_HEADER_BYTES, SnapshotHeader, SnapshotKind, decode_cut, decode_lineage,
    decode_snapshot, decode_snapshot_header, snapshot_format,
};
use odradek_tiering::keys::{ParsedKey, SNAPSHOT_PREFIX, parse_key, snapshot_key};

use super::{BackupError, RestoreChoice, SnapshotFilter, SnapshotInfo, SnapshotList};
use crate::bucket::{Bucket, RemoteError};
use crate::parallel::{MAX_PARALLEL, in_parallel};

/// A listing keeps this number of snapshots, which take 32 MB. That is a history of nine years with the default interval.
const MAX_LISTED_SNAPSHOTS: usize = 1_000_000;
/// The search for an alternative to an unusable snapshot goes back this far, which covers a bucket conflict of three days.
const MAX_ALTERNATIVES: usize = 1000;
/// The search for a cluster's name gives up after this number of unreadable snapshots, which cannot all be damaged by chance.
const MAX_UNREADABLE_NAMES: usize = 10;
/// A moment that is this much older than the wanted one gets a warning. With the default interval, two cuts are then missing.
const MAX_GAP_MS: i64 = 15 * 60_000;

/// A snapshot in a listing.
#[derive(Clone, Copy)]
pub(super) struct ListedSnapshot {
    name: SnapshotName,
    size: u64,
    /// Whether another snapshot has the same number, because two copies of the cluster were running.
    is_ambiguous: bool,
}

/// A decoded snapshot: either its cut, or its newest data.
pub(crate) struct Snapshot {
    pub(crate) info: SnapshotInfo,
    pub(crate) image: Arc<Image>,
    /// Where the cut ends, for the chains that go beyond it or may have open transactions there.
    pub(crate) ends: BTreeMap<TopicIdPartition, CutEnd>,
    /// The topics that may lack records of the cut. In the newest data, they lack records of the last cut.
    pub(crate) incomplete: BTreeSet<TopicId>,
}

impl Snapshot {
    /// Where the restored records of a partition with this state end.
    pub(crate) fn end_of(&self, key: TopicIdPartition, state: &BucketState) -> Offset {
        self.ends.get(&key).map_or(state.tiered_end(), |cut| cut.end)
    }

    /// The topics with a partition that ends earlier than in an older cut, because its upload has started over since then.
    fn topics_behind(&self, cut: &Self) -> BTreeSet<TopicId> {
        let old_states = cut.image.topics().flat_map(|topic| topic.bucket_states());
        let behind = old_states.filter(|(key, old)| {
            self.image.bucket_state(*key).is_some_and(|state| state.tiered_end() < cut.end_of(*key, old))
        });
        behind.map(|(key, _)| key.topic).collect()
    }

    /// The metadata that a restore loads.
    pub(crate) async fn records(&self) -> Result<RestoreRecords, BackupError> {
        let (image, number) = (Arc::clone(&self.image), self.info.number);
        on_blocking_thread(move || RestoreRecords::new(&image))
            .await
            .map_err(|reason| BackupError::Unreadable(format!("snapshot {number} cannot be restored: {reason}")))
    }
}

/// Reads the snapshots of one cluster.
pub(crate) struct SnapshotReader {
    pub(crate) bucket: Arc<Bucket>,
    /// Larger snapshots are rejected before they are read.
    pub(crate) max_bytes: u64,
}

impl SnapshotReader {
    /// Reads and checks a snapshot of `size` bytes. The result is its cut, if it has one.
    pub(crate) async fn read(&self, name: SnapshotName, size: u64) -> Result<Snapshot, BackupError> {
        self.read_part(name, size, false).await
    }

    async fn read_part(&self, name: SnapshotName, size: u64, takes_newest: bool) -> Result<Snapshot, BackupError> {
        if size > self.max_bytes {
            let reason = format!("it has {size} bytes, but the memory limit allows only {}", self.max_bytes);
            return Err(self.unreadable(name, reason));
        }
        let key = snapshot_key(name);
        let bytes = self.bucket.with_retries(|| self.bucket.get(&key, 0..size)).await?;
        let decoded = on_blocking_thread(move || {
            decode(name, &bytes, takes_newest).map_err(|reason| (reason, snapshot_format(&bytes)))
        })
        .await;
        decoded.map_err(|(reason, format)| match format.and_then(|format| check_format(format.into()).err()) {
            Some(other) => {
                BackupError::OtherFormat(format!("cannot use the backup {}: {other}", self.bucket.full_key(&key)))
            }
            None => self.unreadable(name, reason),
        })
    }

    /// Lists the newest snapshots, or only the snapshots with this number, newest first.
    pub(super) async fn list(&self, number: Option<u64>) -> Result<VecDeque<ListedSnapshot>, RemoteError> {
        let mut newest: VecDeque<ListedSnapshot> = VecDeque::new();
        let mut after: Option<String> = None;
        loop {
            let page = self.bucket.with_retries(|| self.bucket.list(SNAPSHOT_PREFIX, after.as_deref())).await?;
            let Some(last) = page.last() else { return Ok(newest) };
            after = Some(last.key.clone());
            for listed in page {
                if let ParsedKey::Snapshot(name) = parse_key(&listed.key)
                    && number.is_none_or(|number| number == name.number)
                {
                    let is_ambiguous = newest.front().is_some_and(|other| other.name.number == name.number);
                    if is_ambiguous {
                        newest[0].is_ambiguous = true;
                    }
                    newest.push_front(ListedSnapshot { name, size: listed.size, is_ambiguous });
                    newest.truncate(MAX_LISTED_SNAPSHOTS);
                }
            }
        }
    }

    /// Whether the bucket still contains a snapshot with this number.
    pub(crate) async fn contains(&self, number: u64) -> Result<bool, RemoteError> {
        Ok(!self.list(Some(number)).await?.is_empty())
    }

    /// The number of the newest snapshot, and the lineage in the newest readable one. `None` if the cluster has no name.
    pub(super) async fn read_lineage(&self) -> Result<Option<(u64, Lineage)>, BackupError> {
        let (listed, mut failure) = (self.list(None).await?, None);
        for (index, snapshot) in listed.iter().take(MAX_UNREADABLE_NAMES).enumerate() {
            match self.lineage_in(*snapshot).await {
                // A later snapshot shows that the restore has ended, even if it is damaged.
                Ok(found) => {
                    let with_number = |found: Lineage| {
                        (listed[0].name.number, Lineage { is_plan: found.is_plan && index == 0, ..found })
                    };
                    return Ok(found.map(with_number));
                }
                Err(error @ BackupError::Store(_)) => return Err(error),
                Err(error) => drop(failure.get_or_insert(error)),
            }
        }
        failure.map_or(Ok(None), Err)
    }

    async fn lineage_in(
        &self,
        ListedSnapshot { name, size, .. }: ListedSnapshot,
    ) -> Result<Option<Lineage>, BackupError> {
        let (key, length) = (snapshot_key(name), size.min(MAX_LINEAGE_END as u64));
        let bytes = match self.bucket.with_retries(|| self.bucket.get(&key, 0..length)).await {
            // An archived object is refused permanently, so a person has to be able to ignore its cluster.
            Err(error) if self.bucket.is_last_rejection(&error) => return Err(self.unreadable(name, error)),
            bytes => bytes?,
        };
        let lineage = decode_lineage(&bytes).map_err(|reason| self.unreadable(name, reason))?;
        if lineage.is_none() {
            self.read(name, size).await?;
        }
        Ok(lineage)
    }

    /// The number of the newest snapshot, or 0 if there is none.
    pub(crate) async fn newest_number(&self) -> Result<u64, RemoteError> {
        Ok(self.list(None).await?.front().map_or(0, |newest| newest.name.number))
    }

    /// Reads the headers of the newest snapshots.
    pub(crate) async fn describe_newest(&self, max_count: usize) -> Result<Vec<SnapshotInfo>, BackupError> {
        let listed = self.list(None).await?;
        let described = in_parallel(listed.len().min(max_count), |index| self.describe(listed[index])).await?;
        Ok(described.into_iter().flatten().collect())
    }

    /// Reads the headers of the snapshots that match the filter. A bisection finds the newest of them, so a long history costs
    /// few further requests.
    pub(super) async fn describe_matching(&self, filter: &SnapshotFilter) -> Result<SnapshotList, RemoteError> {
        let listed = Vec::from(self.list(filter.number).await?);
        let is_too_new = |info: &SnapshotInfo| filter.until_ms.is_some_and(|until_ms| info.created_ms > until_ms);
        let (mut first, mut end) = (0, if filter.until_ms.is_some() { listed.len() } else { 0 });
        while first < end {
            let middle = first.midpoint(end);
            // A snapshot without a readable time only makes the reads begin earlier than necessary.
            if self.describe(listed[middle]).await?.is_some_and(|info| is_too_new(&info)) {
                first = middle + 1;
            } else {
                end = middle;
            }
        }
        let mut found = SnapshotList::default();
        for chunk in listed[first..].chunks(MAX_PARALLEL) {
            let described = in_parallel(chunk.len(), |index| self.describe(chunk[index])).await?;
            for info in described.into_iter().flatten().filter(|info| !is_too_new(info)) {
                if info.has_readable_header() && filter.since_ms.is_some_and(|since_ms| info.created_ms < since_ms) {
                    return Ok(found);
                }
                if filter.max_count == Some(found.snapshots.len()) {
                    return Ok(SnapshotList { has_more: true, ..found });
                }
                found.snapshots.push(info);
            }
        }
        Ok(found)
    }

    /// Reads the snapshot that the choice selects, and adds the warnings about that choice.
    pub(crate) async fn choose(&self, choice: &RestoreChoice) -> Result<Snapshot, BackupError> {
        let mut chosen = Box::pin(self.select(choice)).await?;
        if choice.takes_newest && chosen.info.kind == SnapshotKind::WithoutCut {
            let last_cut = RestoreChoice { snapshot: choice.snapshot, ..RestoreChoice::default() };
            match Box::pin(self.select(&last_cut)).await {
                Ok(cut) => chosen.incomplete = chosen.topics_behind(&cut),
                Err(error @ BackupError::Store(_)) => return Err(error),
                // The newest data is also the way around a damaged cut.
                Err(_) => {}
            }
        }
        chosen.info.warnings.extend(describe_incomplete(&chosen.image, &chosen.incomplete));
        Ok(chosen)
    }

    async fn select(&self, choice: &RestoreChoice) -> Result<Snapshot, BackupError> {
        let (number, at_ms) = (choice.snapshot, choice.at_ms.filter(|_| choice.snapshot.is_none()));
        let takes_newest = choice.takes_newest && at_ms.is_none();
        let listed = Vec::from(self.list(number).await?);
        if listed.is_empty() {
            let (prefix, wanted) = (self.bucket.full_key(SNAPSHOT_PREFIX), number.map(|number| format!(" {number}")));
            return Err(BackupError::Choice(format!(
                "{prefix} contains no snapshot{}; `odradek backup list` shows the clusters and their snapshots",
                wanted.unwrap_or_default()
            )));
        }
        let mut index = match at_ms {
            Some(at_ms) => Box::pin(self.find_moment(&listed, at_ms)).await?,
            None => 0,
        };
        let mut outcome = self.read_usable(listed[index], number.is_some(), takes_newest).await;
        let mut newest_ms = None;
        if let Ok(Snapshot { info: newest, .. }) = &outcome
            && newest.kind == SnapshotKind::WithoutCut
            && number.is_none()
            && !takes_newest
        {
            // A cut from before the backups were switched off says nothing about this cluster's records.
            let ends_search = |info: &SnapshotInfo| {
                !info.has_readable_header() || (!info.has_conflict && info.kind != SnapshotKind::WithoutCut)
            };
            if let Some((found, info)) = self.find(&listed, ends_search).await?
                && (info.kind == SnapshotKind::WithCut || !info.has_readable_header())
            {
                (index, newest_ms) = (found, Some(newest.created_ms));
                outcome = self.read_usable(listed[index], false, false).await;
            }
        }
        match &mut outcome {
            Ok(Snapshot { info, .. }) => info.warnings = describe_shortcomings(info, at_ms, newest_ms),
            Err(BackupError::Choice(message) | BackupError::Unreadable(message)) => {
                let advice = match self.first_usable(&listed[index + 1..]).await? {
                    Some(usable) if at_ms.is_some() => advise_moment(&usable),
                    Some(usable) => format!("specify snapshot {}, which is the newest usable one", usable.number),
                    None => "specify one of the snapshots that `odradek backup list` shows".to_owned(),
                };
                *message = format!("{message}; {advice}");
            }
            Err(BackupError::Store(_) | BackupError::OtherFormat(_)) => {}
        }
        outcome
    }

    /// The first of these snapshots whose header fulfils the condition, with its index.
    async fn find(
        &self,
        listed: &[ListedSnapshot],
        is_wanted: impl Fn(&SnapshotInfo) -> bool,
    ) -> Result<Option<(usize, SnapshotInfo)>, RemoteError> {
        for (chunk, first) in listed.chunks(MAX_PARALLEL).zip((0..).step_by(MAX_PARALLEL)) {
            let described = in_parallel(chunk.len(), |index| self.describe(chunk[index])).await?;
            let mut described = (first..).zip(described).filter_map(|(index, info)| Some((index, info?)));
            if let Some(found) = described.find(|(_, info)| is_wanted(info)) {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// The index of the newest snapshot whose cut is not after `at_ms`. The clock of a controller may have jumped, so a
    /// bisection could miss it.
    async fn find_moment(&self, listed: &[ListedSnapshot], at_ms: Timestamp) -> Result<usize, BackupError> {
        let found = self.find(listed, |info| info.cut_ms().is_some_and(|time| time <= at_ms)).await?;
        if let Some((index, info)) = &found
            && info.cut_ms() == Some(at_ms)
        {
            return Ok(*index);
        }
        // The next cut shows that no later moment qualifies. A header has no checksum of its own, so that snapshot is read too.
        let end = found.as_ref().map_or(listed.len(), |(index, _)| *index);
        let newer: Vec<_> = listed[..end].iter().rev().copied().collect();
        let may_have_cut = |info: &SnapshotInfo| {
            !info.has_readable_header() || info.recovery_point_ms.is_some() || info.kind == SnapshotKind::WithCut
        };
        let next = self.find(&newer, may_have_cut).await?;
        if let Some((index, _)) = &next {
            match self.read(newer[*index].name, newer[*index].size).await {
                Ok(_) => {}
                Err(error @ BackupError::Store(_)) => return Err(error),
                Err(error) => {
                    let advice = match &found {
                        Some((_, earlier)) => advise_moment(earlier),
                        None => "specify a later recovery point that `odradek backup list` shows".to_owned(),
                    };
                    let time = format_time(at_ms);
                    let message = format!("{error}. That snapshot may contain the last moment up to {time}; {advice}");
                    return Err(BackupError::Unreadable(message));
                }
            }
        }
        match (found, next) {
            (Some((index, _)), _) => Ok(index),
            (None, Some((_, oldest))) => Err(BackupError::Choice(format!(
                "the history does not reach back to {}; its oldest moment is {}, in snapshot {}",
                format_time(at_ms),
                format_time(oldest.recovery_point_ms.unwrap_or(0)),
                oldest.number
            ))),
            (None, None) => Err(BackupError::Choice(
                "no snapshot has a recovery point, which needs a cluster with backups; specify one of the snapshots \
                 that `odradek backup list` shows instead of a time"
                    .to_owned(),
            )),
        }
    }

    async fn read_usable(
        &self,
        listed: ListedSnapshot,
        accepts_conflict: bool,
        takes_newest: bool,
    ) -> Result<Snapshot, BackupError> {
        let number = listed.name.number;
        if listed.is_ambiguous {
            return Err(BackupError::Choice(describe_ambiguity(number)));
        }
        let snapshot = self.read_part(listed.name, listed.size, takes_newest).await?;
        if snapshot.info.has_conflict && !accepts_conflict {
            return Err(BackupError::Choice(format!(
                "snapshot {number} was taken during a bucket conflict and may be outdated, so it is only used if \
                 its number is specified"
            )));
        }
        Ok(snapshot)
    }

    async fn first_usable(&self, candidates: &[ListedSnapshot]) -> Result<Option<SnapshotInfo>, BackupError> {
        for &listed in candidates.iter().take(MAX_ALTERNATIVES) {
            // The header rules most candidates out, and is much cheaper to read.
            if self.describe(listed).await?.is_some_and(|info| !info.has_conflict && info.problem.is_none()) {
                match self.read_usable(listed, false, false).await {
                    Ok(snapshot) => return Ok(Some(snapshot.info)),
                    Err(error @ BackupError::Store(_)) => return Err(error),
                    Err(BackupError::Choice(_) | BackupError::Unreadable(_) | BackupError::OtherFormat(_)) => {}
                }
            }
        }
        Ok(None)
    }

    /// Returns `None` if the snapshot was deleted after the listing.
    async fn describe(&self, listed: ListedSnapshot) -> Result<Option<SnapshotInfo>, RemoteError> {
        let ListedSnapshot { name, size, is_ambiguous } = listed;
        let (key, length) = (snapshot_key(name), size.min(SNAPSHOT_HEADER_BYTES as u64));
        let header = match self.bucket.with_retries(|| self.bucket.get(&key, 0..length)).await {
            Ok(bytes) => decode_header(name, &bytes),
            Err(RemoteError::Damaged { reason, .. }) => Err(reason),
            Err(RemoteError::Missing { .. }) => return Ok(None),
            Err(error @ RemoteError::Unavailable(_)) => return Err(error),
        };
        Ok(Some(match header {
            Ok(info) => SnapshotInfo { problem: is_ambiguous.then(|| describe_ambiguity(name.number)), ..info },
            Err(reason) => SnapshotInfo {
                number: name.number,
                created_ms: 0,
                recovery_point_ms: None,
                kind: SnapshotKind::default(),
                has_conflict: false,
                problem: Some(reason),
                warnings: Vec::new(),
            },
        }))
    }

    fn unreadable(&self, name: SnapshotName, reason: impl Display) -> BackupError {
        BackupError::Unreadable(format!("cannot read {}: {reason}", self.bucket.full_key(&snapshot_key(name))))
    }
}

/// A time in the form that `--at` accepts.
pub fn format_time(time_ms: Timestamp) -> String {
    jiff::Timestamp::from_millisecond(time_ms).map_or_else(|_| time_ms.to_string(), |time| format!("{time:.3}"))
}

/// Parses a time with its zone, such as one from [`format_time`].
pub fn parse_time(text: &str) -> Option<Timestamp> {
    text.parse().ok().map(jiff::Timestamp::as_millisecond)
}

/// The restore of a topic accepts only a time, so the advice includes one.
fn advise_moment(usable: &SnapshotInfo) -> String {
    let time = usable.cut_ms().map(|time_ms| format!(", or the time {}", format_time(time_ms)));
    format!("to restore an earlier moment, specify snapshot {}{}", usable.number, time.unwrap_or_default())
}

/// The warning about [`Snapshot::incomplete`].
fn describe_incomplete(image: &Image, incomplete: &BTreeSet<TopicId>) -> Option<String> {
    let first = &incomplete.iter().find_map(|id| image.topic_by_id(*id))?.name;
    Some(format!(
        "some topics lack records of this moment ({} in total), such as {first}; another moment may be complete",
        incomplete.len()
    ))
}

/// How the chosen snapshot falls short of what a person may expect. `newest_ms` is the time of the newest snapshot, if the choice
/// has passed over that one because it has no cut.
fn describe_shortcomings(info: &SnapshotInfo, at_ms: Option<Timestamp>, newest_ms: Option<Timestamp>) -> Vec<String> {
    const NEWEST: &str = "`newest` or --newest chooses that data instead, although it may be inconsistent";
    let Some(cut_ms) = info.cut_ms() else {
        let created = format_time(info.created_ms);
        return vec![if info.kind == SnapshotKind::WithoutBackups {
            format!("the cluster had no backups at {created}, so only the uploaded records of tiered topics return")
        } else {
            format!(
                "the data of {created} is not a consistent cut: transactions may be incomplete, and the offsets of \
                 groups may not match their output"
            )
        }];
    };
    let (cut, minutes_until) = (format_time(cut_ms), |time_ms: Timestamp| time_ms.saturating_sub(cut_ms) / 60_000);
    let is_far = |time_ms: Timestamp| time_ms.saturating_sub(cut_ms) > MAX_GAP_MS;
    Vec::from_iter(match (at_ms, newest_ms) {
        (Some(at_ms), _) => is_far(at_ms).then(|| {
            let minutes = minutes_until(at_ms);
            format!("the chosen moment {cut} is {minutes} minutes before the requested time; no cut lies in between")
        }),
        (None, Some(newest_ms)) => Some(format!(
            "the newest snapshots have no consistent cut, so the last one is used, from {cut}. The backup has data up \
             to {}; {NEWEST}",
            format_time(newest_ms)
        )),
        (None, None) => is_far(info.created_ms).then(|| {
            let minutes = minutes_until(info.created_ms);
            format!("the cut of {cut} is {minutes} minutes older than the snapshot's newest data; {NEWEST}")
        }),
    })
}

fn describe_ambiguity(number: u64) -> String {
    format!("two copies of the cluster have each uploaded a snapshot with the number {number}")
}

fn decode_header(expected: SnapshotName, bytes: &[u8]) -> Result<SnapshotInfo, String> {
    let SnapshotHeader { name, created_ms, recovery_point_ms, has_conflict, kind, .. } = decode_snapshot_header(bytes)?;
    if name != expected {
        return Err(format!("its header belongs to {}", snapshot_key(name)));
    }
    let (number, warnings) = (name.number, Vec::new());
    Ok(SnapshotInfo { number, created_ms, recovery_point_ms, kind, has_conflict, problem: None, warnings })
}

/// Decodes a whole snapshot. Blocks.
fn decode(name: SnapshotName, bytes: &[u8], takes_newest: bool) -> Result<Snapshot, String> {
    let (image, ends, incomplete) = match if takes_newest { None } else { decode_cut(bytes)? } {
        Some(cut) => (cut.image, cut.ends, cut.incomplete),
        None => (Arc::new(decode_snapshot(bytes)?), BTreeMap::new(), BTreeSet::new()),
    };
    let mut info = decode_header(name, bytes)?;
    if takes_newest && info.kind == SnapshotKind::WithCut {
        // The chain of a partition may have started over since the cut.
        (info.kind, info.recovery_point_ms) = (SnapshotKind::WithoutCut, None);
    }
    // A restore adds to these numbers, and the jump of the producer ids is a multiple of the epoch.
    if u32::try_from(image.epoch()).is_err() || image.end_offset().max(image.next_producer_id()) > i64::MAX / 2 {
        return Err("its controller epoch, end offset or next producer id is out of range".to_owned());
    }
    Ok(Snapshot { info, image, ends, incomplete })
}
