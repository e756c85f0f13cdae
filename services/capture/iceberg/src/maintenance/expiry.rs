// SPDX-License-Identifier: Apache-2.0
//! Removes old snapshots, and deletes the files that only they have used.
use std::cmp::Reverse;
use std::collections::BTreeSet;

use bytes::Bytes;
use odradek_objects::StoreErrorKind;
use tracing::warn;

use super::deletion::Candidates;
use crate::change::{Requirement, Update};
use crate::error::{Error, ErrorKind};
use crate::file_name::DAY_MS;
use crate::manifest::{parse_manifest, parse_manifest_list};
use crate::metadata::{Snapshot, TableMetadata};
use crate::position::encode;
use crate::storage::MAX_MANIFEST_BYTES;
use crate::table::{Limits, Table};

/// Each commit writes all snapshots again. This many cover an hour with a commit every two seconds, and a clock that was ahead.
const MAX_SNAPSHOTS: usize = 2000;
/// A topic with very many partitions keeps fewer snapshots, so that their positions take at most this much of the metadata.
const MAX_POSITION_BYTES: usize = 8 << 20;
/// Bounds the requests of one step.
const MAX_EXPIRED_SNAPSHOTS: usize = 256;

/// The snapshots that branches and tags need. A branch keeps the commits that the main branch lacks.
fn referenced(table: &TableMetadata) -> BTreeSet<i64> {
    let main: BTreeSet<i64> = table.ancestors(table.current_snapshot_id).map(|one| one.snapshot_id).collect();
    let mut ids = BTreeSet::new();
    for reference in table.refs.values() {
        ids.insert(reference.snapshot_id);
        if reference.kind == "branch" {
            let ancestors = table.ancestors(Some(reference.snapshot_id)).map(|one| one.snapshot_id);
            ids.extend(ancestors.take_while(|id| !main.contains(id)));
        }
    }
    ids
}

/// Chooses the snapshots to remove now. Snapshots before `cutoff_ms` go even if the table is idle, or else they would keep the
/// rows that retention has dropped.
fn choose(table: &Table, cutoff_ms: Option<i64>) -> BTreeSet<i64> {
    let Limits { kept_snapshots, snapshot_age, expiry_batch, .. } = table.config.limits;
    let capacity = (MAX_POSITION_BYTES / encode(&table.position()).len()).clamp(2, MAX_SNAPSHOTS);
    let young_ms = table.config.environment.now_ms().saturating_sub(snapshot_age.as_millis() as i64);
    let cutoff_ms = cutoff_ms.unwrap_or(i64::MIN).min(young_ms);
    let referenced = referenced(table.metadata());
    let mut newest_first: Vec<&Snapshot> = table.metadata().snapshots.iter().collect();
    newest_first.sort_by_key(|snapshot| Reverse(snapshot.sequence_number));
    let expired = newest_first.into_iter().enumerate().rev().filter(|(rank, snapshot)| {
        let age_limit_ms = if *rank < kept_snapshots { cutoff_ms } else { young_ms };
        (*rank >= capacity || snapshot.timestamp_ms < age_limit_ms) && !referenced.contains(&snapshot.snapshot_id)
    });
    let expired: Vec<&Snapshot> = expired.map(|(_, snapshot)| snapshot).take(MAX_EXPIRED_SNAPSHOTS).collect();
    let is_due = (table.schedule.is_dirty && expired.len() >= expiry_batch.min(capacity / 2))
        || expired.iter().any(|snapshot| snapshot.timestamp_ms < cutoff_ms.saturating_sub(DAY_MS));
    expired.into_iter().filter(|_| is_due).map(|snapshot| snapshot.snapshot_id).collect()
}

/// Returns the numbers of expired snapshots and of deleted files.
pub(super) async fn expire(table: &mut Table, cutoff_ms: Option<i64>) -> Result<(usize, usize), Error> {
    let ids = choose(table, cutoff_ms);
    if ids.is_empty() {
        return Ok((0, 0));
    }
    // Once the snapshots are gone, nothing names their files, so a failure here has to come before the commit.
    let candidates = find_candidates(table, &ids).await?;
    // A catalog removes a branch or tag together with its snapshot, so none of them may have moved.
    let refs = table.metadata().refs.iter();
    let mut requirements: Vec<Requirement> = refs
        .map(|(name, one)| Requirement::AssertRefSnapshotId { name: name.clone(), snapshot_id: Some(one.snapshot_id) })
        .collect();
    if table.metadata().current_snapshot_id.is_none() {
        requirements.push(table.main_is_unchanged());
    }
    let count = ids.len();
    table.send(requirements, &[Update::RemoveSnapshots { snapshot_ids: ids }]).await?;
    Ok((count, candidates.delete_unused(table).await?))
}

/// A file of an expiring snapshot is missing if another expiry has raced with this one, or if the catalog has lost an earlier one.
async fn read_if_present(table: &Table, url: &str) -> Result<Option<Bytes>, Error> {
    let storage = &table.config.storage;
    match storage.store.get(storage.key_of(url)?, MAX_MANIFEST_BYTES).await {
        Err(error) if error.kind == StoreErrorKind::NotFound => Ok(None),
        result => Ok(Some(result?)),
    }
}

/// The lists and manifests of the expiring snapshots, and the files that their children have removed.
async fn find_candidates(table: &Table, expiring: &BTreeSet<i64>) -> Result<Candidates, Error> {
    let mut candidates = Candidates::new(table);
    for snapshot in &table.metadata().snapshots {
        match add_candidates(table, snapshot, expiring, &mut candidates).await {
            // One damaged file must not end all expiry.
            Err(error) if error.kind == ErrorKind::Stopped => {
                warn!(table = table.config.name, %error, "cannot read a snapshot during expiry; some unused files may remain");
            }
            result => result?,
        }
    }
    Ok(candidates)
}

async fn add_candidates(
    table: &Table,
    snapshot: &Snapshot,
    expiring: &BTreeSet<i64>,
    candidates: &mut Candidates,
) -> Result<(), Error> {
    let is_expiring = expiring.contains(&snapshot.snapshot_id);
    let is_child = snapshot.parent_snapshot_id.is_some_and(|parent| expiring.contains(&parent));
    if is_expiring {
        candidates.add_manifest(table, &snapshot.manifest_list);
    } else if !is_child {
        return Ok(());
    }
    let Some(list) = read_if_present(table, &snapshot.manifest_list).await? else { return Ok(()) };
    for manifest in parse_manifest_list(&snapshot.manifest_list, list)? {
        if is_expiring {
            candidates.add_manifest(table, &manifest.path);
        }
        if !is_child || manifest.snapshot_id != snapshot.snapshot_id || !manifest.has_removed_files() {
            continue;
        }
        let Some(content) = read_if_present(table, &manifest.path).await? else { continue };
        let has_days = manifest.spec_id == i64::from(table.metadata().default_spec_id);
        for entry in parse_manifest(&manifest, content)? {
            let entry = entry?;
            if !entry.is_live() {
                candidates.add_content(table, &entry.file.path, entry.file.day.filter(|_| has_days));
            }
        }
    }
    Ok(())
}
